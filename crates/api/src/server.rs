//! The TLS listener: [`serve`] accepts connections within [`limit`], and runs each [`connection`] in its own task.

mod client;
mod connection;
mod drain;
mod limit;
mod stream;

use crate::gateway::Gateway;
use crate::limit::{ACCEPT_RETRY_DELAY, SHUTDOWN_TIME_MAX, STALL_TIME_MAX};
use crate::problem::Problem;
use crate::proxy::TrustedProxies;
use axum::Router;
use client::ClientResolver;
use connection::{Connection, PROTOCOLS};
use limit::{AddressPermit, GlobalPermit};
use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

pub use client::client_address;

/// The settings in which listeners differ.
#[derive(Clone, Copy, Debug)]
pub struct ListenerConfig {
    /// Whether HTTP/2 is offered beside HTTP/1.
    pub has_http2: bool,
    /// The time after which a connection is closed if the client reads nothing of what is written to it.
    pub stall_timeout: Duration,
    /// The time that running requests get to finish at shutdown.
    pub drain_timeout: Duration,
}

/// Serves the API until `shutdown` completes, then lets running requests finish for at most [`SHUTDOWN_TIME_MAX`].
///
/// `tls` provides the certificate; its ALPN protocols are replaced by the supported ones. Only `proxies` may
/// report a client's address.
pub async fn serve(
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    proxies: TrustedProxies,
    gateway: Arc<dyn Gateway>,
    router: Router,
    shutdown: impl Future<Output = ()>,
) {
    let config = ListenerConfig { has_http2: true, stall_timeout: STALL_TIME_MAX, drain_timeout: SHUTDOWN_TIME_MAX };
    serve_with(config, listener, tls, proxies, gateway, router, shutdown).await;
}

/// Like [`serve`], for another protocol on HTTP. Its router gets each request's sender from [`client_address`].
pub async fn serve_with(
    config: ListenerConfig,
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    proxies: TrustedProxies,
    gateway: Arc<dyn Gateway>,
    router: Router,
    shutdown: impl Future<Output = ()>,
) {
    let mut tls = rustls::ServerConfig::clone(&tls);
    tls.alpn_protocols = PROTOCOLS[usize::from(!config.has_http2)..].iter().map(|name| name.to_vec()).collect();
    let acceptor = TlsAcceptor::from(Arc::new(tls));
    let clients = Arc::new(ClientResolver::new(proxies));
    let (stop, stop_signal) = watch::channel(());
    let mut connections = JoinSet::new();
    let mut shutdown = pin!(shutdown);
    loop {
        let (stream, peer, slot, permit) = tokio::select! {
            biased;
            () = &mut shutdown => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            accepted = accept(&listener, &clients) => accepted,
        };
        let gateway = Arc::clone(&gateway);
        let router = router.clone();
        let stop_signal = stop_signal.clone();
        let clients = Arc::clone(&clients);
        let stall_timeout = config.stall_timeout;
        let connection =
            Connection { peer, clients, gateway, router, stall_timeout, stop_signal, _slot: slot, _permit: permit };
        connections.spawn(connection.run(stream, acceptor.clone()));
    }
    drop(listener);
    // Dropping the sender tells every connection to stop accepting requests.
    drop(stop);
    let drained = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(config.drain_timeout, drained).await.is_err() {
        tracing::warn!(connections = connections.len(), "requests in flight were aborted");
        connections.shutdown().await;
    }
}

/// A listener for another protocol than HTTP, with the limits on connections and the trusted proxies of [`serve`].
pub struct StreamListener {
    listener: TcpListener,
    clients: Arc<ClientResolver>,
}

/// Counts a connection towards the limits of its [`StreamListener`] until it is dropped.
pub struct ConnectionGuard {
    peer: IpAddr,
    clients: Arc<ClientResolver>,
    permit: Option<AddressPermit>,
    _slot: GlobalPermit,
}

impl StreamListener {
    /// Only `proxies` may report a client's address.
    pub fn new(listener: TcpListener, proxies: TrustedProxies) -> Self {
        Self { listener, clients: Arc::new(ClientResolver::new(proxies)) }
    }

    /// Waits for the next connection that the limits allow.
    pub async fn accept(&self) -> (TcpStream, ConnectionGuard) {
        let (stream, peer, slot, permit) = accept(&self.listener, &self.clients).await;
        (stream, ConnectionGuard { peer, clients: Arc::clone(&self.clients), permit, _slot: slot })
    }
}

impl ConnectionGuard {
    /// Reads a trusted proxy's PROXY protocol header. Returns the client's address or the reason why it has none, and
    /// `None` if the connection must be closed. The caller limits the time.
    pub async fn read_client_address(&mut self, stream: &mut TcpStream) -> Option<Result<IpAddr, Problem>> {
        let (sender, permit) = self.clients.resolve_sender(self.peer, stream).await?;
        self.permit = permit.or(self.permit.take());
        let mut request = http::Request::new(());
        sender.attach_client_address(&mut request);
        Some(client_address(request.extensions()))
    }
}

/// Waits for a slot within the total limit, then accepts connections, closing those whose address is at its own limit.
/// A trusted proxy gets no permit here: its clients are counted instead, once it has named them.
async fn accept(
    listener: &TcpListener,
    clients: &ClientResolver,
) -> (TcpStream, IpAddr, GlobalPermit, Option<AddressPermit>) {
    let slot = clients.limit.acquire_global().await;
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let peer = peer.ip().to_canonical();
                if clients.proxies.mechanism(peer).is_some() {
                    return (stream, peer, slot, None);
                }
                if let Some(permit) = clients.limit.try_acquire_for(peer) {
                    return (stream, peer, slot, Some(permit));
                }
            }
            // The client disconnected before its connection was accepted.
            Err(error) if matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset) => {
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}
