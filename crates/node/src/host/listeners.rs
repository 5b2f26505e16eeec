//! Compares the sockets on which this process listens with its configuration, and publishes them for `holdfast bia`.
//!
//! The sockets are read from the kernel, so a port that a library has opened is found too.

use super::hardening::CheckOutcome;
use crate::config::ListenAddresses;
use bia::{Listener, Port, Protocol};
use controls::continuity;
use model::TenantId;
use pipeline::resource::Resource;
use pipeline::topology::Topology;
use replica::Node;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The kernel's tables of sockets, each with the state of one that listens: `TCP_LISTEN`, and for UDP `TCP_CLOSE`,
/// which means that it is not connected.
const SOCKET_TABLES: [(&str, Protocol, &str); 4] = [
    ("tcp", Protocol::Tcp, "0A"),
    ("tcp6", Protocol::Tcp, "0A"),
    ("udp", Protocol::Udp, "07"),
    ("udp6", Protocol::Udp, "07"),
];

type Socket = (Protocol, SocketAddr);

/// A listener of the configuration.
struct ConfiguredListener {
    service: String,
    socket: Socket,
    /// Whether strict mode closes it.
    is_exposed: bool,
}

impl ConfiguredListener {
    /// Port 0 stands for any free one.
    fn matches(&self, (protocol, address): &Socket) -> bool {
        let (configured_protocol, configured) = self.socket;
        configured_protocol == *protocol
            && configured.ip() == address.ip()
            && [0, address.port()].contains(&configured.port())
    }
}

/// Returns the listeners of a configuration.
fn configured_listeners(addresses: ListenAddresses, topology: &Topology) -> Vec<ConfiguredListener> {
    let built_in =
        |service: &str, socket: Socket| ConfiguredListener { service: service.to_owned(), socket, is_exposed: false };
    let mut listeners = vec![
        built_in("link", (Protocol::Udp, addresses.link)),
        built_in("api", (Protocol::Tcp, addresses.api)),
        built_in("metrics", (Protocol::Tcp, addresses.metrics)),
    ];
    listeners.extend(addresses.s3.map(|address| built_in("s3", (Protocol::Tcp, address))));
    listeners.extend(addresses.postgres.map(|address| built_in("postgres", (Protocol::Tcp, address))));
    for source in &topology.sources {
        let is_exposed = pipeline::exposure::check_source(&source.config).is_some();
        for resource in source.config.resources() {
            let socket = match resource {
                Resource::Tcp(address) => (Protocol::Tcp, address),
                Resource::Udp(address) => (Protocol::Udp, address),
                Resource::Folder(_) => continue,
            };
            listeners.push(ConfiguredListener { service: format!("sources.{}", source.name), socket, is_exposed });
        }
    }
    listeners
}

/// Stores the observation `listeners`, and publishes the listeners with the analysis of this node's configuration.
/// Runs until the node stops.
pub(crate) async fn run(
    node: Arc<Node>,
    addresses: ListenAddresses,
    topologies: watch::Receiver<Topology>,
    backups: Arc<backup::schedule::BackupScheduler>,
) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if !continuity::needs_node_reports(&node) {
            continue;
        }
        let actual =
            tokio::task::spawn_blocking(process_sockets).await.unwrap_or_else(|error| Err(io::Error::other(error)));
        let configured = configured_listeners(addresses, &topologies.borrow());
        let is_strict = node.control().is_strict(TenantId::PLATFORM);
        let finding = match actual {
            Ok(actual) => {
                // The next round repeats a write that has failed.
                let _ =
                    continuity::publish_node_report(&node, name_listeners(&configured, &actual), &backups.objectives())
                        .await;
                check_listeners(&configured, &actual, is_strict)
            }
            Err(error) => Err(format!("the sockets cannot be read from /proc/self: {error}")),
        };
        let _ = node.store_observation("listeners", &node.local.name, finding).await;
    }
}

fn to_port((protocol, address): &Socket) -> Port {
    Port { protocol: *protocol, number: address.port() }
}

fn name_listeners(configured: &[ConfiguredListener], actual: &BTreeSet<Socket>) -> Vec<Listener> {
    let listener = |socket: &Socket| {
        let service = configured
            .iter()
            .find(|candidate| candidate.matches(socket))
            .map_or("unknown", |candidate| candidate.service.as_str());
        Listener { service: service.to_owned(), port: to_port(socket) }
    };
    actual.iter().map(listener).collect()
}

/// Compares the actual sockets with the configured listeners. Tenants see the finding, so it names ports but no
/// addresses.
fn check_listeners(configured: &[ConfiguredListener], actual: &BTreeSet<Socket>, is_strict: bool) -> CheckOutcome {
    let expected: Vec<&ConfiguredListener> =
        configured.iter().filter(|listener| !(listener.is_exposed && is_strict)).collect();
    let extra = actual.iter().filter(|socket| !expected.iter().any(|listener| listener.matches(socket)));
    let mut errors: Vec<String> =
        extra.map(|socket| format!("{} is open and should not be", to_port(socket))).collect();
    let missing = expected.iter().filter(|listener| !actual.iter().any(|socket| listener.matches(socket)));
    errors.extend(
        missing.map(|listener| format!("{} does not listen on {}", listener.service, to_port(&listener.socket))),
    );
    if !errors.is_empty() {
        return Err(errors.join("; "));
    }
    let descriptions: Vec<String> = name_listeners(configured, actual)
        .iter()
        .map(|listener| format!("{} {}", listener.service, listener.port))
        .collect();
    Ok(format!("listens only as configured: {}", descriptions.join(", ")))
}

/// Returns the sockets on which this process listens.
fn process_sockets() -> io::Result<BTreeSet<Socket>> {
    let mut inodes = BTreeSet::new();
    for entry in std::fs::read_dir("/proc/self/fd")? {
        // A descriptor may have been closed meanwhile.
        let target = std::fs::read_link(entry?.path()).unwrap_or_default();
        let inode = target.to_str().and_then(|target| target.strip_prefix("socket:[")?.strip_suffix(']'));
        inodes.extend(inode.map(str::to_owned));
    }
    read_sockets(&|inode| inodes.contains(inode))
}

/// Checks that a flow of the business impact analysis allows each non-loopback port on which the machine listens.
pub(super) fn check_machine_ports(allowed: &[Port]) -> io::Result<CheckOutcome> {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range")?;
    let ephemeral = range.split_whitespace().next().and_then(|first| first.parse().ok()).unwrap_or(u16::MAX);
    // Clients of DNS, NTP and DHCP look like listeners.
    let is_client =
        |port: &Port| port.protocol == Protocol::Udp && (port.number >= ephemeral || [68, 546].contains(&port.number));
    let listening = read_sockets(&|_| true)?;
    let open = listening.iter().filter(|(_, address)| !address.ip().to_canonical().is_loopback()).map(to_port);
    let extra: BTreeSet<String> =
        open.filter(|port| !is_client(port) && !allowed.contains(port)).map(|port| port.to_string()).collect();
    Ok(match extra.is_empty() {
        true => Ok("a flow leads to each port on which the machine listens".into()),
        false => Err(format!("the machine listens without a flow on {}", Vec::from_iter(extra).join(", "))),
    })
}

/// Returns the listening sockets whose inodes `includes_inode` selects.
fn read_sockets(includes_inode: &dyn Fn(&str) -> bool) -> io::Result<BTreeSet<Socket>> {
    let mut listening = BTreeSet::new();
    for (name, protocol, state) in SOCKET_TABLES {
        let table = match std::fs::read_to_string(format!("/proc/self/net/{name}")) {
            // The kernel may lack IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound && name.ends_with('6') => continue,
            table => table?,
        };
        let addresses = table.lines().filter_map(|line| parse_local_address(line, state, includes_inode));
        listening.extend(addresses.map(|address| (protocol, address)));
    }
    Ok(listening)
}

/// Returns the local address in a line of a table, if the socket is in this state and has a wanted inode.
fn parse_local_address(line: &str, state: &str, includes_inode: &dyn Fn(&str) -> bool) -> Option<SocketAddr> {
    let columns: Vec<&str> = line.split_whitespace().take(10).collect();
    let &[_, local, _, actual_state, _, _, _, _, _, inode] = columns.as_slice() else { return None };
    if actual_state != state || !includes_inode(inode) {
        return None;
    }
    let (ip, port) = local.split_once(':')?;
    // The kernel prints each four bytes of the address as a number in the machine's byte order.
    let mut bytes = hex::decode(ip).ok()?;
    if cfg!(target_endian = "little") {
        bytes.chunks_mut(4).for_each(<[u8]>::reverse);
    }
    let ip = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes.as_slice()).ok()?),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::net::{TcpListener, TcpStream, UdpSocket};

    #[test]
    fn process_socket_list_contains_only_listening_sockets() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(tcp.local_addr().unwrap()).unwrap();
        let actual = process_sockets().unwrap();
        assert!(actual.contains(&(Protocol::Tcp, tcp.local_addr().unwrap())));
        assert!(actual.contains(&(Protocol::Udp, udp.local_addr().unwrap())));
        assert!(!actual.contains(&(Protocol::Tcp, client.local_addr().unwrap())));
        let tcp6 = TcpListener::bind("[::1]:0").expect("the loopback interface has IPv6");
        assert!(process_sockets().unwrap().contains(&(Protocol::Tcp, tcp6.local_addr().unwrap())));
    }

    #[test]
    fn listener_check_reports_unexpected_and_missing_sockets() {
        let tcp = |address: &str| (Protocol::Tcp, address.parse::<SocketAddr>().unwrap());
        let configured = [
            ConfiguredListener { service: "api".into(), socket: tcp("10.0.0.1:7401"), is_exposed: false },
            ConfiguredListener { service: "sources.a".into(), socket: tcp("0.0.0.0:514"), is_exposed: true },
        ];
        let check = |actual: &[&str], is_strict: bool| {
            check_listeners(&configured, &actual.iter().map(|address| tcp(address)).collect(), is_strict)
        };
        assert_eq!(check(&["10.0.0.1:7401"], true).unwrap(), "listens only as configured: api tcp/7401");
        assert_eq!(check(&["10.0.0.1:7401"], false).unwrap_err(), "sources.a does not listen on tcp/514");
        let both = ["10.0.0.1:7401", "0.0.0.0:514"];
        assert!(check(&both, false).is_ok());
        assert_eq!(check(&both, true).unwrap_err(), "tcp/514 is open and should not be");
        assert!(check(&["0.0.0.0:7401"], true).unwrap_err().starts_with("tcp/7401 is open"));
    }

    proptest! {
        #[test]
        fn socket_table_parser_never_panics_on_arbitrary_addresses(local in "[0-9A-F:]{0,40}|\\PC{0,40}") {
            let _ = parse_local_address(&format!("0: {local} 0:0 0A 0:0 0:0 0 0 0 7"), "0A", &|_| true);
        }
    }
}
