//! The nodes of a new cluster, and the file of machines that `holdfast init --machines` reads.

use model::address::{Address, Host};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// The number of ports of each node in the cluster's description: for other nodes, for clients, and for metrics.
pub(super) const PORTS_PER_NODE: u16 = 3;
/// The maximum size of the file in bytes. A thousand nodes take a tenth of it.
const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// The default parent of the data folders.
pub(super) const DEFAULT_DATA_PARENT: &str = "/var/lib/holdfast";

/// The addresses at which others reach a node.
pub(super) struct Endpoints {
    pub link: Address,
    pub api: Address,
    pub metrics: Address,
}

pub(super) struct NodeSpec {
    pub name: String,
    pub zone: Option<String>,
    pub endpoints: Endpoints,
    /// The names and addresses in the API's certificate.
    pub names: Vec<Host>,
    /// The addresses to listen on for nodes, clients and metrics, if they differ from `endpoints`.
    pub listen: [Option<SocketAddr>; PORTS_PER_NODE as usize],
    /// The port of the S3 endpoint, which is only in the node's own configuration.
    pub s3_port: u16,
    pub data: PathBuf,
}

impl NodeSpec {
    /// Returns the address on which the S3 endpoint listens: the API's, with its own port.
    pub fn s3_address(&self) -> SocketAddr {
        let api = self.listen[1].or_else(|| self.endpoints.api.socket_address());
        SocketAddr::new(api.map_or(Ipv6Addr::UNSPECIFIED.into(), |api| api.ip()), self.s3_port)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MachinesFile {
    regions: Vec<RegionEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RegionEntry {
    name: String,
    nodes: Vec<MachineEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MachineEntry {
    /// The address for the other nodes.
    address: Host,
    /// The node's name; by default the region's name and a number.
    name: Option<String>,
    /// The addresses for clients. All are in the API's certificate, and the first is in the cluster's description.
    #[serde(default)]
    clients: Vec<Host>,
    /// The address to listen on, if it is not `address`: behind address translation, or `0.0.0.0` for all addresses.
    listen: Option<IpAddr>,
    /// The first of the node's four ports.
    port: Option<u16>,
    zone: Option<String>,
    data: Option<PathBuf>,
}

/// Reads the file. Returns the regions in order, each with its nodes.
pub(super) fn read(path: &Path, base_port: u16) -> anyhow::Result<Vec<(String, Vec<NodeSpec>)>> {
    let with_path = |reason: String| anyhow::anyhow!("{}: {reason}", path.display());
    parse(&read_text(path)?, base_port).map_err(with_path)
}

/// Reads a hand-written text file of limited size, in UTF-8 or UTF-16.
pub fn read_text(path: &Path) -> anyhow::Result<String> {
    let with_path = |reason: String| anyhow::anyhow!("{}: {reason}", path.display());
    let size_bytes = std::fs::metadata(path).map_err(|error| with_path(error.to_string()))?.len();
    if size_bytes > FILE_BYTES_MAX {
        return Err(with_path(format!("{size_bytes} bytes; a description has at most {FILE_BYTES_MAX}")));
    }
    let bytes = std::fs::read(path).map_err(|error| with_path(error.to_string()))?;
    decode_text(bytes).map_err(with_path)
}

/// Decodes a text file as editors save it: UTF-8 with or without a byte order mark, or UTF-16 with one.
fn decode_text(bytes: Vec<u8>) -> Result<String, String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.chunks_exact(2).map(|pair| unit([pair[0], pair[1]])).collect();
        String::from_utf16(&units).map_err(|_| "this is not text".to_owned())
    };
    match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8(rest.to_vec()).map_err(|_| "this is not UTF-8".to_owned()),
        _ => String::from_utf8(bytes).map_err(|_| "this is not UTF-8".to_owned()),
    }
}

fn parse(text: &str, base_port: u16) -> Result<Vec<(String, Vec<NodeSpec>)>, String> {
    let document: MachinesFile = toml::from_str(text).map_err(|error| error.to_string())?;
    let mut owners: BTreeMap<Address, String> = BTreeMap::new();
    let count: usize = document.regions.iter().map(|region| region.nodes.len()).sum();
    let mut regions: Vec<(String, Vec<NodeSpec>)> = Vec::new();
    for region in document.regions {
        let mut members = Vec::new();
        for (number, machine) in (1..).zip(region.nodes) {
            let name = machine.name.clone().unwrap_or_else(|| format!("{}-{number}", region.name));
            let member = node_spec(name, machine, base_port, count > 1)?;
            let endpoints = &member.endpoints;
            for address in [&endpoints.link, &endpoints.api, &endpoints.metrics] {
                if let Some(other) = owners.insert(address.clone(), member.name.clone()) {
                    return Err(format!("{other} and {} have the same address, {address}", member.name));
                }
            }
            members.push(member);
        }
        regions.push((region.name, members));
    }
    for member in regions.iter_mut().flat_map(|(_, members)| members) {
        member.s3_port = take_s3_port(member, &mut owners)?;
    }
    Ok(regions)
}

/// Returns a node's fourth port, or the next free one: the nodes of one machine may be described three ports apart.
fn take_s3_port(member: &NodeSpec, owners: &mut BTreeMap<Address, String>) -> Result<u16, String> {
    let Endpoints { link, api, .. } = &member.endpoints;
    let addresses = |port: u16| [link, api].map(|address| Address { host: address.host.clone(), port });
    let is_free = |port: &u16| addresses(*port).iter().all(|address| !owners.contains_key(address));
    let port = (member.s3_port..=u16::MAX).find(is_free).ok_or_else(|| format!("{}: no port is left", member.name))?;
    owners.extend(addresses(port).map(|address| (address, member.name.clone())));
    Ok(port)
}

fn node_spec(name: String, machine: MachineEntry, base_port: u16, has_peers: bool) -> Result<NodeSpec, String> {
    // The name is also the name of a folder.
    if model::schema::check_name(&name).is_err() {
        return Err(format!("node name '{name}' must be lower-case letters, digits, '_' or '-'"));
    }
    let first_port = machine.port.unwrap_or(base_port);
    if first_port == 0 || first_port > u16::MAX - PORTS_PER_NODE {
        return Err(format!(
            "{name}: port {first_port}: {} ports are needed from there on, and 0 is none",
            PORTS_PER_NODE + 1
        ));
    }
    for host in std::iter::once(&machine.address).chain(&machine.clients) {
        if matches!(host, Host::Ip(ip) if ip.is_unspecified()) {
            return Err(format!(
                "{name}: nobody can connect to {host}; say that in `listen`, and in `address` where it is"
            ));
        }
    }
    let is_local = match &machine.address {
        Host::Ip(ip) => ip.is_loopback(),
        Host::Name(name) => name == "localhost",
    };
    if is_local && has_peers {
        return Err(format!("{name}: other machines cannot reach {}", machine.address));
    }
    let to_address = |host: &Host, port: u16| Address { host: host.clone(), port };
    let clients = if machine.clients.is_empty() { vec![machine.address.clone()] } else { machine.clients };
    let endpoints = Endpoints {
        link: to_address(&machine.address, first_port),
        api: to_address(&clients[0], first_port + 1),
        metrics: to_address(&machine.address, first_port + 2),
    };
    // If clients use another address than nodes do, the API listens on all addresses.
    let api = match (machine.listen, clients.as_slice()) {
        (Some(ip), _) => Some(ip),
        (None, [only]) if *only == machine.address => None,
        (None, _) if matches!(machine.address, Host::Ip(IpAddr::V4(_))) => Some(Ipv4Addr::UNSPECIFIED.into()),
        // For a name the node does so by itself, in the families that its machine has.
        (None, [Host::Name(_), ..]) => None,
        (None, _) => Some(Ipv6Addr::UNSPECIFIED.into()),
    };
    let socket = |ip: Option<IpAddr>, port: u16| ip.map(|ip| SocketAddr::new(ip, port));
    let listen =
        [socket(machine.listen, first_port), socket(api, first_port + 1), socket(machine.listen, first_port + 2)];
    let data = machine.data.unwrap_or_else(|| Path::new(DEFAULT_DATA_PARENT).join(&name));
    // Clients may also connect from the machine itself, or over the nodes' network.
    let mut names = clients;
    if !names.contains(&machine.address) {
        names.push(machine.address);
    }
    Ok(NodeSpec { name, zone: machine.zone, endpoints, names, listen, s3_port: first_port + PORTS_PER_NODE, data })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_error(text: &str) -> String {
        parse(text, 7400).map(|_| ()).unwrap_err()
    }

    #[test]
    fn machines_file_yields_advertised_and_listen_addresses() {
        let text = "[[regions]]\r\nname = \"eu\"\r\nnodes = [{ address = \"10.1.0.11\", clients = [\"EU.example.com\", \"203.0.113.11\"] },\r\n\
                    { address = \"eu-b.internal\", name = \"b\", listen = \"0.0.0.0\", port = 9000 }]\r\n";
        let regions = parse(text, 7400).unwrap();
        let [first, second] = &regions[0].1[..] else { panic!("two nodes") };
        assert_eq!(regions[0].0, "eu");
        assert_eq!(first.name, "eu-1");
        assert_eq!(first.endpoints.link.to_string(), "10.1.0.11:7400");
        assert_eq!(first.endpoints.api.to_string(), "eu.example.com:7401");
        assert_eq!(
            first.names.iter().map(ToString::to_string).collect::<Vec<_>>(),
            ["eu.example.com", "203.0.113.11", "10.1.0.11"]
        );
        assert_eq!(first.listen[1], Some("0.0.0.0:7401".parse().unwrap()));
        assert_eq!(first.listen[0], None);
        assert_eq!(second.endpoints.metrics.to_string(), "eu-b.internal:9002");
        assert_eq!(second.listen[2], Some("0.0.0.0:9002".parse().unwrap()));
        assert_eq!(second.data, Path::new("/var/lib/holdfast/b"));
    }

    #[test]
    fn default_s3_port_skips_ports_used_by_other_nodes() {
        let text = "[[regions]]\nname = 'eu'\nnodes = [{ address = '10.1.0.11' }, \
                    { address = '10.1.0.11', port = 7403 }, { address = 'eu-3.internal' }]";
        let regions = parse(text, 7400).unwrap();
        let addresses: Vec<String> = regions[0].1.iter().map(|member| member.s3_address().to_string()).collect();
        assert_eq!(addresses, ["10.1.0.11:7406", "10.1.0.11:7407", "[::]:7403"]);
    }

    #[test]
    fn decode_text_accepts_utf8_and_utf16() {
        let plain = "[[regions]]\nname = \"eu\"\nnodes = [{ address = \"10.1.0.11\" }]\n";
        let utf16: Vec<u8> = "\u{feff}".chars().chain(plain.chars()).flat_map(|c| (c as u16).to_le_bytes()).collect();
        let with_bom = [b"\xef\xbb\xbf", plain.as_bytes()].concat();
        for bytes in [plain.as_bytes().to_vec(), with_bom, utf16] {
            assert_eq!(decode_text(bytes).unwrap(), plain);
        }
        assert!(decode_text(vec![0xff, 0xfe, 0x00, 0xd8]).is_err());
    }

    #[test]
    fn invalid_machines_file_is_rejected_with_reason() {
        let region = |nodes: &str| format!("[[regions]]\nname = \"eu\"\nnodes = [{nodes}]\n");
        for (nodes, expected) in [
            (
                "{ address = \"10.1.0.11\" }, { address = \"10.1.0.11\" }",
                "eu-1 and eu-2 have the same address, 10.1.0.11:7400",
            ),
            ("{ address = \"127.0.0.1\" }, { address = \"10.1.0.11\" }", "other machines cannot reach 127.0.0.1"),
            ("{ address = \"0.0.0.0\" }", "nobody can connect to 0.0.0.0"),
            ("{ address = \"https://eu-1\" }", "'https://eu-1' is neither an IP address nor a host name"),
            ("{ address = \"10.1.0.11\", name = \"../x\" }", "node name '../x' must be"),
            ("{ address = \"10.1.0.11\", ports = 1 }", "unknown field `ports`"),
            ("{ address = \"10.1.0.11\", port = 65534 }", "4 ports are needed"),
        ] {
            assert!(parse_error(&region(nodes)).contains(expected), "{nodes}: {}", parse_error(&region(nodes)));
        }
        assert!(parse_error("").contains("regions"), "{}", parse_error(""));
    }
}
