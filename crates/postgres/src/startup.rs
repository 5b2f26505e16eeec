//! The start of a connection: TLS, the password and the tenant. Nothing but a cancellation is read without TLS.

use crate::backend::Backend;
use crate::cancel::Cancels;
use crate::connection::Connection;
use crate::error::{Error, INVALID_VALUE, NO_DATABASE, NOT_AUTHORISED, PROTOCOL_VIOLATION, Result};
use crate::session::Session;
use crate::settings::Settings;
use crate::shares::{Share, Shares};
use crate::wire::Wire;
use api::{ConnectionGuard, Gateway, Router};
use model::sql::port::Statement;
use pgwire::messages::response::{GssEncResponse, SslResponse};
use pgwire::messages::startup::{Authentication, NegotiateProtocolVersion, Startup};
use pgwire::messages::{PgWireFrontendMessage as Incoming, SslNegotiationMetaMessage as Encryption};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// The time limit for setting up TLS, and again for logging in.
const STARTUP_TIME_MAX: Duration = Duration::from_secs(10);
/// The first byte of a TLS handshake, with which a client may begin at once.
const TLS_HANDSHAKE: u8 = 0x16;

pub(crate) struct Port {
    pub(crate) tls: TlsAcceptor,
    pub(crate) gateway: Arc<dyn Gateway>,
    pub(crate) router: Router,
    pub(crate) shares: Shares,
    pub(crate) cancels: Arc<Cancels>,
}

impl Port {
    pub(crate) async fn serve(
        self: Arc<Self>,
        mut stream: TcpStream,
        mut admission: ConnectionGuard,
        stopped: watch::Receiver<()>,
    ) {
        let _ = stream.set_nodelay(true);
        let encrypted = async {
            let client = admission.read_client_address(&mut stream).await?;
            Some((client, self.encrypt(stream).await?))
        };
        let Ok(Some((client, stream))) = timeout(STARTUP_TIME_MAX, encrypted).await else { return };
        let mut wire = Wire::new(stream);
        match timeout(STARTUP_TIME_MAX, self.log_in(&mut wire, client.map_err(Error::from))).await {
            Ok(Ok(Some((backend, share, mut settings)))) => {
                let cancel = self.cancels.register(self.gateway.request_id());
                settings.set_connection(cancel.key.0);
                Connection::new(wire, backend, share, Session::new(settings), cancel).run(stopped).await;
            }
            // After a cancellation, libpq waits for the proper end of TLS.
            Ok(Ok(None)) => wire.close(None).await,
            Err(_) => {}
            Ok(Err(error)) => wire.close(Some(error)).await,
        }
    }

    async fn encrypt(&self, stream: TcpStream) -> Option<TlsStream<TcpStream>> {
        let mut first = [0];
        stream.peek(&mut first).await.ok()?;
        let mut wire = Wire::new(stream);
        match if first == [TLS_HANDSHAKE] { Ok(true) } else { self.negotiate(&mut wire).await } {
            Ok(true) => return self.tls.accept(wire.stream).await.ok(),
            Ok(false) => {}
            Err(error) => wire.close(Some(error)).await,
        }
        None
    }

    /// Returns whether a TLS handshake follows.
    async fn negotiate(&self, wire: &mut Wire<TcpStream>) -> Result<bool> {
        loop {
            match wire.receive().await? {
                // A man in the middle may have injected these bytes, so that they pass for the client's.
                Incoming::SslNegotiation(Encryption::PostgresSsl(_)) if wire.has_input() => return Err(unexpected()),
                Incoming::SslNegotiation(Encryption::PostgresSsl(_)) => {
                    wire.put(&SslResponse::Accept)?;
                    return wire.flush().await.map(|()| true);
                }
                Incoming::SslNegotiation(Encryption::PostgresGss(_)) => {
                    wire.put(&GssEncResponse::Refuse)?;
                    wire.flush().await?;
                    wire.context.awaiting_frontend_ssl = true;
                }
                Incoming::SslNegotiation(Encryption::None) => {}
                Incoming::CancelRequest(request) => {
                    self.cancels.cancel((request.pid, request.secret_key.as_i32().unwrap_or_default()));
                    return Ok(false);
                }
                _ => return Err(Error::new(NOT_AUTHORISED, "this port needs TLS: connect with sslmode=verify-full")),
            }
        }
    }

    /// Returns `None` for a cancellation.
    async fn log_in(
        &self,
        wire: &mut Wire<TlsStream<TcpStream>>,
        client: Result<IpAddr>,
    ) -> Result<Option<(Backend, Share, Settings)>> {
        wire.context.awaiting_frontend_ssl = false;
        let startup = match wire.receive().await? {
            Incoming::Startup(startup) => startup,
            Incoming::CancelRequest(request) => {
                self.cancels.cancel((request.pid, request.secret_key.as_i32().unwrap_or_default()));
                return Ok(None);
            }
            _ => return Err(unexpected()),
        };
        let address = client?;
        let password = ask_password(wire, &startup).await?;
        let mut parameters = startup.parameters;
        let tenant = parameters.remove("database").filter(|name| !name.is_empty());
        let tenant = tenant.or(parameters.remove("user")).filter(|name| !name.is_empty()).ok_or_else(unexpected)?;
        let backend =
            Backend { gateway: Arc::clone(&self.gateway), router: self.router.clone(), address, password, tenant };
        backend.run(&Statement::default(), &Settings::default()).await.map_err(|error| match error.state {
            NO_DATABASE | INVALID_VALUE => {
                let name = &backend.tenant;
                Error::new(
                    NO_DATABASE,
                    format!("database \"{name:.64}\" does not exist: name the tenant of your account"),
                )
            }
            _ => error,
        })?;
        let share = self.shares.admit(&backend.tenant)?;
        wire.context.authentication_in_progress = false;
        wire.put(&Authentication::Ok)?;
        Ok(Some((backend, share, Settings::from_startup(&parameters)?)))
    }
}

/// The node keeps only hashes of secrets and no tokens, so it cannot take part in SCRAM.
async fn ask_password(wire: &mut Wire<TlsStream<TcpStream>>, startup: &Startup) -> Result<String> {
    let extensions: Vec<String> = startup.parameters.keys().filter(|name| name.starts_with("_pq_.")).cloned().collect();
    if startup.protocol_number_minor > 0 || !extensions.is_empty() {
        wire.put(&NegotiateProtocolVersion::new(Startup::PROTOCOL_VERSION_3_0, extensions))?;
    }
    wire.put(&Authentication::CleartextPassword)?;
    wire.flush().await?;
    wire.context.awaiting_frontend_startup = false;
    wire.context.authentication_in_progress = true;
    let Incoming::PasswordMessageFamily(message) = wire.receive().await? else { return Err(unexpected()) };
    Ok(message.into_password().map_err(|_| unexpected())?.password)
}

fn unexpected() -> Error {
    Error::new(PROTOCOL_VIOLATION, "unexpected message at the start of the connection")
}
