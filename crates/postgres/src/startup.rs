//! The start of a connection: TLS, the password and the tenant. Nothing but a cancellation is read without TLS.

use crate::backend::ApiBackend;
use crate::cancel::CancelRegistry;
use crate::connection::Connection;
use crate::error::{INVALID_VALUE, NO_DATABASE, NOT_AUTHORISED, PROTOCOL_VIOLATION, PgError, Result};
use crate::limits::{ConnectionQuota, PortLimits};
use crate::session::Session;
use crate::settings::Settings;
use crate::wire::MessageStream;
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
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte of a TLS handshake, with which a client may begin at once.
const TLS_HANDSHAKE: u8 = 0x16;

pub(crate) struct PostgresServer {
    pub(crate) tls: TlsAcceptor,
    pub(crate) gateway: Arc<dyn Gateway>,
    pub(crate) router: Router,
    pub(crate) limits: PortLimits,
    pub(crate) cancel_registry: Arc<CancelRegistry>,
}

impl PostgresServer {
    pub(crate) async fn serve(
        self: Arc<Self>,
        mut stream: TcpStream,
        mut admission: ConnectionGuard,
        stopped: watch::Receiver<()>,
    ) {
        let _ = stream.set_nodelay(true);
        let encrypted = async {
            let client = admission.read_client_address(&mut stream).await?;
            Some((client, self.accept_tls(stream).await?))
        };
        let Ok(Some((client, stream))) = timeout(STARTUP_TIMEOUT, encrypted).await else { return };
        let mut wire = MessageStream::new(stream);
        match timeout(STARTUP_TIMEOUT, self.log_in(&mut wire, client.map_err(PgError::from))).await {
            Ok(Ok(Some((backend, quota, mut settings)))) => {
                let cancel = self.cancel_registry.register(self.gateway.request_id());
                settings.set_connection_id(cancel.key.0);
                Connection::new(wire, backend, quota, Session::new(settings), cancel).run(stopped).await;
            }
            // After a cancellation, libpq waits for the proper end of TLS.
            Ok(Ok(None)) => wire.close(None).await,
            Err(_) => {}
            Ok(Err(error)) => wire.close(Some(error)).await,
        }
    }

    async fn accept_tls(&self, stream: TcpStream) -> Option<TlsStream<TcpStream>> {
        let mut first_byte = [0];
        stream.peek(&mut first_byte).await.ok()?;
        let mut wire = MessageStream::new(stream);
        match if first_byte == [TLS_HANDSHAKE] { Ok(true) } else { self.negotiate_tls(&mut wire).await } {
            Ok(true) => return self.tls.accept(wire.stream).await.ok(),
            Ok(false) => {}
            Err(error) => wire.close(Some(error)).await,
        }
        None
    }

    /// Returns whether a TLS handshake follows.
    async fn negotiate_tls(&self, wire: &mut MessageStream<TcpStream>) -> Result<bool> {
        loop {
            match wire.receive().await? {
                // A man in the middle may have injected these bytes, so that they pass for the client's.
                Incoming::SslNegotiation(Encryption::PostgresSsl(_)) if wire.has_input() => {
                    return Err(protocol_error());
                }
                Incoming::SslNegotiation(Encryption::PostgresSsl(_)) => {
                    wire.enqueue(&SslResponse::Accept)?;
                    return wire.flush().await.map(|()| true);
                }
                Incoming::SslNegotiation(Encryption::PostgresGss(_)) => {
                    wire.enqueue(&GssEncResponse::Refuse)?;
                    wire.flush().await?;
                    wire.context.awaiting_frontend_ssl = true;
                }
                Incoming::SslNegotiation(Encryption::None) => {}
                Incoming::CancelRequest(request) => {
                    self.cancel_registry.cancel((request.pid, request.secret_key.as_i32().unwrap_or_default()));
                    return Ok(false);
                }
                _ => return Err(PgError::new(NOT_AUTHORISED, "this port needs TLS: connect with sslmode=verify-full")),
            }
        }
    }

    /// Returns `None` for a cancellation.
    async fn log_in(
        &self,
        wire: &mut MessageStream<TlsStream<TcpStream>>,
        client: Result<IpAddr>,
    ) -> Result<Option<(ApiBackend, ConnectionQuota, Settings)>> {
        wire.context.awaiting_frontend_ssl = false;
        let startup = match wire.receive().await? {
            Incoming::Startup(startup) => startup,
            Incoming::CancelRequest(request) => {
                self.cancel_registry.cancel((request.pid, request.secret_key.as_i32().unwrap_or_default()));
                return Ok(None);
            }
            _ => return Err(protocol_error()),
        };
        let address = client?;
        let password = request_password(wire, &startup).await?;
        let mut parameters = startup.parameters;
        let tenant = parameters.remove("database").filter(|name| !name.is_empty());
        let tenant = tenant.or(parameters.remove("user")).filter(|name| !name.is_empty()).ok_or_else(protocol_error)?;
        let backend =
            ApiBackend { gateway: Arc::clone(&self.gateway), router: self.router.clone(), address, password, tenant };
        backend.run(&Statement::default(), &Settings::default()).await.map_err(|error| match error.sqlstate {
            NO_DATABASE | INVALID_VALUE => {
                let name = &backend.tenant;
                PgError::new(
                    NO_DATABASE,
                    format!("database \"{name:.64}\" does not exist: name the tenant of your account"),
                )
            }
            _ => error,
        })?;
        let quota = self.limits.admit(&backend.tenant)?;
        wire.context.authentication_in_progress = false;
        wire.enqueue(&Authentication::Ok)?;
        Ok(Some((backend, quota, Settings::from_startup(&parameters)?)))
    }
}

/// Asks the client for its password in clear text. SCRAM is not possible, because the node stores only hashes of
/// secrets, and no tokens.
async fn request_password(wire: &mut MessageStream<TlsStream<TcpStream>>, startup: &Startup) -> Result<String> {
    let extensions: Vec<String> = startup.parameters.keys().filter(|name| name.starts_with("_pq_.")).cloned().collect();
    if startup.protocol_number_minor > 0 || !extensions.is_empty() {
        wire.enqueue(&NegotiateProtocolVersion::new(Startup::PROTOCOL_VERSION_3_0, extensions))?;
    }
    wire.enqueue(&Authentication::CleartextPassword)?;
    wire.flush().await?;
    wire.context.awaiting_frontend_startup = false;
    wire.context.authentication_in_progress = true;
    let Incoming::PasswordMessageFamily(message) = wire.receive().await? else { return Err(protocol_error()) };
    Ok(message.into_password().map_err(|_| protocol_error())?.password)
}

fn protocol_error() -> PgError {
    PgError::new(PROTOCOL_VIOLATION, "unexpected message at the start of the connection")
}
