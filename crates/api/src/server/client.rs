//! Finds the client behind a connection or a request, and counts it within the limit of its address.
//!
//! A trusted proxy that names no client is never taken for the client: all its clients would share one address.

use crate::peer::NoPeer;
use crate::peer::Peer;
use crate::problem::Problem;
use crate::proxy::header::Header;
use crate::proxy::protocol::{PROXY_HEADER_BYTES_MAX, Preamble, parse_preamble};
use crate::proxy::{ClientError, Mechanism, Proxies};
use crate::server::limit::{ConnectionLimit, Permit};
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
const UNLISTED_MAX: usize = 64;

/// The trusted proxies and the limits of a listener.
pub(crate) struct Clients {
    pub(crate) proxies: Proxies,
    pub(crate) limit: ConnectionLimit,
    /// The clients that have sent the header of a proxy.
    unlisted: Mutex<BTreeSet<IpAddr>>,
}

/// The sender of a connection's requests.
#[derive(Clone)]
pub(crate) enum Sender {
    /// One client, directly or by the PROXY protocol.
    Client(IpAddr),
    /// A proxy that names the client of each request in this header.
    Proxy(Header, Arc<Clients>),
    /// A proxy of the PROXY protocol that named no client.
    Unnamed,
}

impl Clients {
    pub(crate) fn new(proxies: Proxies) -> Self {
        Self { proxies, limit: ConnectionLimit::new(), unlisted: Mutex::default() }
    }

    /// Warns once of a client that sends the header of a proxy. Returns whether it did.
    pub(crate) fn warn_if_unlisted(&self, sender: &Sender, headers: &HeaderMap) -> bool {
        let Sender::Client(address) = sender else { return false };
        if !headers.contains_key("x-forwarded-for") && !headers.contains_key(http::header::FORWARDED) {
            return false;
        }
        let mut unlisted = self.unlisted.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = unlisted.len() < UNLISTED_MAX && unlisted.insert(*address);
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
    pub(crate) async fn sender(
        self: &Arc<Self>,
        peer: IpAddr,
        stream: &mut TcpStream,
    ) -> Option<(Sender, Option<Permit>)> {
        match self.proxies.mechanism(peer) {
            None => return Some((Sender::Client(peer), None)),
            Some(Mechanism::Header(header)) => return Some((Sender::Proxy(header, Arc::clone(self)), None)),
            Some(Mechanism::Protocol) => {}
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
        if let Some(Mechanism::Header(header)) = source.and_then(|source| self.proxies.mechanism(source)) {
            return Some((Sender::Proxy(header, Arc::clone(self)), None));
        }
        let permit = self.limit.permit(source.unwrap_or(peer))?;
        Some((source.map_or(Sender::Unnamed, Sender::Client), Some(permit)))
    }
}

impl Sender {
    /// Stores the client's address in a request, or the reason why there is none. The clients of an HTTP proxy share
    /// its connections, so each of their requests counts as one connection while the returned permit is held.
    pub(crate) fn identify<B>(&self, request: &mut Request<B>) -> Option<Permit> {
        let found = match self {
            Self::Client(address) => Ok((*address, None)),
            Self::Unnamed => Err(no_peer(&ClientError::NoSource)),
            Self::Proxy(header, clients) => match clients.proxies.client(*header, request.headers()) {
                Ok(address) => match clients.limit.permit(address) {
                    Some(permit) => Ok((address, Some(permit))),
                    None => Err(NoPeer::Refused(Problem::TooMany { retry_after: RETRY_AFTER })),
                },
                Err(error) => Err(no_peer(&error)),
            },
        };
        match found {
            // Detection skips what comes from these addresses.
            Ok((address, _)) if model::probe::is_probe(address) => {
                let problem =
                    Problem::malformed(format!("the address {address} is reserved for the node's own probes"));
                request.extensions_mut().insert(NoPeer::Refused(problem));
                None
            }
            Ok((address, permit)) => {
                request.extensions_mut().insert(Peer(address));
                permit
            }
            Err(reason) => {
                request.extensions_mut().insert(reason);
                None
            }
        }
    }
}

/// Returns the address of a request's client, or the reason why its proxy has reported none that is served.
pub fn client_address(extensions: &Extensions) -> Result<IpAddr, Problem> {
    match (extensions.get::<Peer>(), extensions.get::<NoPeer>()) {
        (Some(Peer(address)), _) => Ok(*address),
        (None, Some(NoPeer::Unnamed(problem) | NoPeer::Refused(problem))) => Err(problem.clone()),
        (None, None) => Err(Problem::Internal),
    }
}

fn no_peer(error: &ClientError) -> NoPeer {
    let problem = Problem::malformed(error.to_string());
    match error {
        ClientError::NoSource | ClientError::Missing(_) | ClientError::Hidden(_) => NoPeer::Unnamed(problem),
        ClientError::Malformed(..) | ClientError::Mixed(_) => NoPeer::Refused(problem),
    }
}

/// Reads a PROXY protocol header and no byte of the TLS handshake after it. A malformed header is `InvalidData`.
async fn read_source(stream: &mut TcpStream) -> io::Result<Option<IpAddr>> {
    // The parser accepts or refuses a header before it exceeds this buffer.
    let mut bytes = vec![0_u8; PROXY_HEADER_BYTES_MAX];
    let mut taken = 0_usize;
    loop {
        let seen = taken + stream.peek(&mut bytes[taken..]).await?;
        if seen == taken {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match parse_preamble(&bytes[..seen]).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))? {
            // Taking the bytes makes the next `peek` wait for new ones.
            Preamble::Partial => taken += stream.read_exact(&mut bytes[taken..seen]).await?,
            Preamble::Complete { source, size_bytes } => {
                stream.read_exact(&mut bytes[taken..size_bytes]).await?;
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

    fn clients() -> Arc<Clients> {
        let section = json!({"proxy_protocol": ["10.0.0.1"], "x_forwarded_for": ["10.0.0.2"]});
        Arc::new(Clients::new(serde_json::from_value(section).unwrap()))
    }

    /// Returns both ends of a connection.
    async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        near.set_nodelay(true).unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    /// Takes all permits of 192.0.2.1 but one.
    fn fill(clients: &Clients) -> Vec<Permit> {
        (1..CONNECTIONS_PER_ADDRESS_MAX).map(|_| clients.limit.permit([192, 0, 2, 1].into()).unwrap()).collect()
    }

    #[tokio::test]
    async fn a_header_is_read_in_any_pieces_and_nothing_after_it() {
        let sent = b"PROXY TCP4 192.0.2.1 10.0.0.1 56324 443\r\n\x16\x03";
        for size in [1, 7, sent.len()] {
            let (mut near, mut far) = pair().await;
            let write = async move {
                for piece in sent.chunks(size) {
                    near.write_all(piece).await.unwrap();
                    tokio::task::yield_now().await;
                }
            };
            let (source, ()) = tokio::join!(read_source(&mut far), write);
            assert_eq!(source.unwrap(), Some(IpAddr::from([192, 0, 2, 1])));
            let mut rest = Vec::new();
            far.read_to_end(&mut rest).await.unwrap();
            assert_eq!(rest, [0x16, 0x03]);
        }
    }

    #[tokio::test]
    async fn connections_by_the_proxy_protocol_count_for_their_client() {
        let clients = clients();
        let _others = fill(&clients);
        let connect = async |source: &str| {
            let (mut near, mut far) = pair().await;
            near.write_all(format!("PROXY TCP4 {source} 10.0.0.1 1 2\r\n").as_bytes()).await.unwrap();
            clients.sender(TCP_PROXY.into(), &mut far).await
        };
        let last = connect("192.0.2.1").await;
        assert!(last.is_some() && connect("192.0.2.1").await.is_none());
        assert!(connect("192.0.2.2").await.is_some());
        drop(last);
        assert!(connect("192.0.2.1").await.is_some());
    }

    #[test]
    fn requests_through_an_http_proxy_count_for_their_client() {
        let clients = clients();
        let _others = fill(&clients);
        let sender = Sender::Proxy(Header::XForwardedFor, clients);
        let send = |client: &str| {
            let mut request = Request::builder().header("x-forwarded-for", client).body(()).unwrap();
            let permit = sender.identify(&mut request);
            (permit, request.extensions_mut().remove::<NoPeer>())
        };
        let last = send("192.0.2.1");
        assert!(matches!(last, (Some(_), None)));
        assert!(matches!(send("192.0.2.1"), (None, Some(NoPeer::Refused(Problem::TooMany { .. })))));
        assert!(matches!(send("192.0.2.2"), (Some(_), None)));
        drop(last);
        assert!(matches!(send("192.0.2.1"), (Some(_), None)));
    }

    #[test]
    fn no_client_gets_an_address_of_the_probes() {
        for address in [model::probe::ADDRESS, model::probe::OTHER_ADDRESS] {
            let mut request = Request::new(());
            assert!(Sender::Client(address).identify(&mut request).is_none());
            assert!(request.extensions().get::<Peer>().is_none());
            assert!(matches!(request.extensions().get::<NoPeer>(), Some(NoPeer::Refused(_))));
        }
    }

    #[test]
    fn an_unlisted_proxy_is_warned_of_once() {
        let clients = clients();
        let unlisted = Sender::Client([10, 0, 0, 3].into());
        let request = Request::builder().header("X-Forwarded-For", "192.0.2.1").body(()).unwrap();
        assert!(!clients.warn_if_unlisted(&unlisted, &HeaderMap::new()));
        assert!(!clients.warn_if_unlisted(&Sender::Proxy(Header::XForwardedFor, clients.clone()), request.headers()));
        assert_eq!([(); 2].map(|()| clients.warn_if_unlisted(&unlisted, request.headers())), [true, false]);
    }
}
