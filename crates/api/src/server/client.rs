//! Finds the client behind a connection or a request, and counts it within the limit of its address.
//!
//! A trusted proxy that names no client is never taken for the client: all its clients would share one address.

use crate::peer::ClientAddress;
use crate::peer::NoClientAddress;
use crate::problem::Problem;
use crate::proxy::header::ProxyHeader;
use crate::proxy::protocol::{PROXY_HEADER_BYTES_MAX, Preamble, parse_preamble};
use crate::proxy::{ClientAddressError, ProxyMechanism, TrustedProxies};
use crate::server::limit::{AddressPermit, ConnectionLimit};
use http::{Extensions, HeaderMap, Request};
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

/// The time after which to retry if a client has too many requests in flight.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The maximum number of unlisted proxies that a listener warns of. Any client can send forwarding headers, so an
/// unbounded number could flood the log.
const UNLISTED_WARNINGS_MAX: usize = 64;

/// The trusted proxies and the limits of a listener.
pub(crate) struct ClientResolver {
    pub(crate) proxies: TrustedProxies,
    pub(crate) limit: ConnectionLimit,
    /// The clients that have sent the header of a proxy.
    warned_addresses: Mutex<BTreeSet<IpAddr>>,
}

/// The sender of a connection's requests.
#[derive(Clone)]
pub(crate) enum RequestSender {
    /// One client, directly or by the PROXY protocol.
    Client(IpAddr),
    /// A proxy that names the client of each request in this header.
    Proxy(ProxyHeader, Arc<ClientResolver>),
    /// A proxy of the PROXY protocol that named no client.
    ProxyWithoutClient,
}

impl ClientResolver {
    pub(crate) fn new(proxies: TrustedProxies) -> Self {
        Self { proxies, limit: ConnectionLimit::new(), warned_addresses: Mutex::default() }
    }

    /// Logs one warning for each client that sends a forwarding header without being a trusted proxy. Returns whether
    /// this call logged it.
    pub(crate) fn warn_if_unlisted(&self, sender: &RequestSender, headers: &HeaderMap) -> bool {
        let RequestSender::Client(address) = sender else { return false };
        if !headers.contains_key("x-forwarded-for") && !headers.contains_key(http::header::FORWARDED) {
            return false;
        }
        let mut warned_addresses = self.warned_addresses.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = warned_addresses.len() < UNLISTED_WARNINGS_MAX && warned_addresses.insert(*address);
        if is_new {
            tracing::warn!(
                %address,
                "a forwarding header is ignored: if this is your proxy, list it in api.proxies, or all its clients \
                 share its address and its lockouts"
            );
        }
        is_new
    }

    /// Reads the PROXY protocol header if the peer is trusted to send one, and then takes a permit for the client.
    /// Returns `None` if the connection must be closed. The caller limits the time.
    pub(crate) async fn resolve_sender(
        self: &Arc<Self>,
        peer: IpAddr,
        stream: &mut TcpStream,
    ) -> Option<(RequestSender, Option<AddressPermit>)> {
        match self.proxies.mechanism(peer) {
            None => return Some((RequestSender::Client(peer), None)),
            Some(ProxyMechanism::Header(header)) => {
                return Some((RequestSender::Proxy(header, Arc::clone(self)), None));
            }
            Some(ProxyMechanism::ProxyProtocol) => {}
        }
        let source = match read_source(stream).await {
            Ok(source) => source,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::warn!(%peer, %error, "a connection from a proxy in api.proxies.proxy_protocol was refused");
                return None;
            }
            // Health checks of TCP connect and close.
            Err(_) => return None,
        };
        // An HTTP proxy may reach the node through a TCP proxy.
        if let Some(ProxyMechanism::Header(header)) = source.and_then(|source| self.proxies.mechanism(source)) {
            return Some((RequestSender::Proxy(header, Arc::clone(self)), None));
        }
        let permit = self.limit.try_acquire_for(source.unwrap_or(peer))?;
        Some((source.map_or(RequestSender::ProxyWithoutClient, RequestSender::Client), Some(permit)))
    }
}

impl RequestSender {
    /// Stores the client's address in a request, or the reason why there is none. The clients of an HTTP proxy share
    /// its connections, so each of their requests counts as one connection while the returned permit is held.
    pub(crate) fn attach_client_address<B>(&self, request: &mut Request<B>) -> Option<AddressPermit> {
        let client = match self {
            Self::Client(address) => Ok((*address, None)),
            Self::ProxyWithoutClient => Err(to_no_client_address(&ClientAddressError::NoSource)),
            Self::Proxy(header, clients) => match clients.proxies.client_address(*header, request.headers()) {
                Ok(address) => match clients.limit.try_acquire_for(address) {
                    Some(permit) => Ok((address, Some(permit))),
                    None => Err(NoClientAddress::Rejected(Problem::TooManyRequests { retry_after: RETRY_AFTER })),
                },
                Err(error) => Err(to_no_client_address(&error)),
            },
        };
        match client {
            // Detection skips what comes from these addresses.
            Ok((address, _)) if model::probe::is_probe(address) => {
                let problem =
                    Problem::malformed(format!("the address {address} is reserved for the node's own probes"));
                request.extensions_mut().insert(NoClientAddress::Rejected(problem));
                None
            }
            Ok((address, permit)) => {
                request.extensions_mut().insert(ClientAddress(address));
                permit
            }
            Err(reason) => {
                request.extensions_mut().insert(reason);
                None
            }
        }
    }
}

/// Returns the address of a request's client, or the problem if its proxy named no client or the client was rejected.
pub fn client_address(extensions: &Extensions) -> Result<IpAddr, Problem> {
    match (extensions.get::<ClientAddress>(), extensions.get::<NoClientAddress>()) {
        (Some(ClientAddress(address)), _) => Ok(*address),
        (None, Some(NoClientAddress::NotReported(problem) | NoClientAddress::Rejected(problem))) => {
            Err(problem.clone())
        }
        (None, None) => Err(Problem::Internal),
    }
}

fn to_no_client_address(error: &ClientAddressError) -> NoClientAddress {
    let problem = Problem::malformed(error.to_string());
    match error {
        ClientAddressError::NoSource | ClientAddressError::MissingHeader(_) | ClientAddressError::Hidden(_) => {
            NoClientAddress::NotReported(problem)
        }
        ClientAddressError::Malformed(..) | ClientAddressError::MixedMechanisms(_) => {
            NoClientAddress::Rejected(problem)
        }
    }
}

/// Reads a PROXY protocol header and no byte of the TLS handshake after it. A malformed header is `InvalidData`.
async fn read_source(stream: &mut TcpStream) -> io::Result<Option<IpAddr>> {
    // The parser accepts or refuses a header before it exceeds this buffer.
    let mut bytes = vec![0_u8; PROXY_HEADER_BYTES_MAX];
    let mut consumed = 0_usize;
    loop {
        let available = consumed + stream.peek(&mut bytes[consumed..]).await?;
        if available == consumed {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match parse_preamble(&bytes[..available])
            .map_err(|reason| io::Error::new(io::ErrorKind::InvalidData, reason))?
        {
            // Taking the bytes makes the next `peek` wait for new ones.
            Preamble::Partial => consumed += stream.read_exact(&mut bytes[consumed..available]).await?,
            Preamble::Complete { source, size_bytes } => {
                stream.read_exact(&mut bytes[consumed..size_bytes]).await?;
                return Ok(source);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limit::CONNECTIONS_PER_ADDRESS_MAX;
    use serde_json::json;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    const TCP_PROXY: [u8; 4] = [10, 0, 0, 1];

    fn test_resolver() -> Arc<ClientResolver> {
        let section = json!({"proxy_protocol": ["10.0.0.1"], "x_forwarded_for": ["10.0.0.2"]});
        Arc::new(ClientResolver::new(serde_json::from_value(section).unwrap()))
    }

    /// Returns both ends of a connection.
    async fn socket_pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client_end = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client_end.set_nodelay(true).unwrap();
        (client_end, listener.accept().await.unwrap().0)
    }

    /// Takes all permits of 192.0.2.1 but one.
    fn take_all_permits_but_one(clients: &ClientResolver) -> Vec<AddressPermit> {
        (1..CONNECTIONS_PER_ADDRESS_MAX)
            .map(|_| clients.limit.try_acquire_for([192, 0, 2, 1].into()).unwrap())
            .collect()
    }

    #[tokio::test]
    async fn proxy_protocol_header_is_read_without_consuming_tls_bytes() {
        let sent = b"PROXY TCP4 192.0.2.1 10.0.0.1 56324 443\r\n\x16\x03";
        for size in [1, 7, sent.len()] {
            let (mut client_end, mut server_end) = socket_pair().await;
            let write = async move {
                for piece in sent.chunks(size) {
                    client_end.write_all(piece).await.unwrap();
                    tokio::task::yield_now().await;
                }
            };
            let (source, ()) = tokio::join!(read_source(&mut server_end), write);
            assert_eq!(source.unwrap(), Some(IpAddr::from([192, 0, 2, 1])));
            let mut rest = Vec::new();
            server_end.read_to_end(&mut rest).await.unwrap();
            assert_eq!(rest, [0x16, 0x03]);
        }
    }

    #[tokio::test]
    async fn connection_limit_applies_per_client_behind_proxy_protocol() {
        let clients = test_resolver();
        let _others = take_all_permits_but_one(&clients);
        let connect = async |source: &str| {
            let (mut client_end, mut server_end) = socket_pair().await;
            client_end.write_all(format!("PROXY TCP4 {source} 10.0.0.1 1 2\r\n").as_bytes()).await.unwrap();
            clients.resolve_sender(TCP_PROXY.into(), &mut server_end).await
        };
        let last = connect("192.0.2.1").await;
        assert!(last.is_some() && connect("192.0.2.1").await.is_none());
        assert!(connect("192.0.2.2").await.is_some());
        drop(last);
        assert!(connect("192.0.2.1").await.is_some());
    }

    #[test]
    fn request_limit_applies_per_client_behind_http_proxy() {
        let clients = test_resolver();
        let _others = take_all_permits_but_one(&clients);
        let sender = RequestSender::Proxy(ProxyHeader::XForwardedFor, clients);
        let send = |client: &str| {
            let mut request = Request::builder().header("x-forwarded-for", client).body(()).unwrap();
            let permit = sender.attach_client_address(&mut request);
            (permit, request.extensions_mut().remove::<NoClientAddress>())
        };
        let last = send("192.0.2.1");
        assert!(matches!(last, (Some(_), None)));
        assert!(matches!(send("192.0.2.1"), (None, Some(NoClientAddress::Rejected(Problem::TooManyRequests { .. })))));
        assert!(matches!(send("192.0.2.2"), (Some(_), None)));
        drop(last);
        assert!(matches!(send("192.0.2.1"), (Some(_), None)));
    }

    #[test]
    fn client_addresses_reserved_for_probes_are_rejected() {
        for address in [model::probe::ADDRESS, model::probe::OTHER_ADDRESS] {
            let mut request = Request::new(());
            assert!(RequestSender::Client(address).attach_client_address(&mut request).is_none());
            assert!(request.extensions().get::<ClientAddress>().is_none());
            assert!(matches!(request.extensions().get::<NoClientAddress>(), Some(NoClientAddress::Rejected(_))));
        }
    }

    #[test]
    fn forwarding_header_from_untrusted_proxy_is_logged_once() {
        let clients = test_resolver();
        let unlisted = RequestSender::Client([10, 0, 0, 3].into());
        let request = Request::builder().header("X-Forwarded-For", "192.0.2.1").body(()).unwrap();
        assert!(!clients.warn_if_unlisted(&unlisted, &HeaderMap::new()));
        assert!(
            !clients.warn_if_unlisted(
                &RequestSender::Proxy(ProxyHeader::XForwardedFor, clients.clone()),
                request.headers()
            )
        );
        assert_eq!([(); 2].map(|()| clients.warn_if_unlisted(&unlisted, request.headers())), [true, false]);
    }
}
