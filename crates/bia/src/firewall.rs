//! The nftables rule set of a node: the existing flows pass, and everything else is dropped.
//!
//! Only checked names, addresses and numbers are written, so no text of a file can become a rule.

use super::analysis::Bia;
use super::entries::{Flow, Name, Port, Status};
use model::address::Host;
use model::cluster::{Cluster, Node, PROTECTED_ZONE};
use std::net::IpAddr;

/// The rules that every machine needs: replies on established connections, and IPv6 neighbour discovery.
const ESSENTIALS: &str = "    ct state established,related accept\n    icmpv6 type { nd-router-solicit, \
    nd-router-advert, nd-neighbor-solicit, nd-neighbor-advert, mld-listener-query, mld-listener-report, \
    mld2-listener-report } accept\n";

/// The port at which nodes test each other's firewalls: that of the discard service.
pub const CLOSED_PORT: u16 = 9;

/// Returns the ports of a node's machine to which a flow leads.
pub fn open_ports(bia: &Bia, node: &Node) -> Vec<Port> {
    let inbound = bia.flows.iter().filter(|flow| flow.status == Status::Existing && flow.is_inbound());
    inbound.filter_map(|flow| flow.port_at(node)).collect()
}

/// Returns the rule set of a node, for `nft -f`. Loading it again replaces it, and leaves other tables alone.
pub fn firewall(bia: &Bia, cluster: &Cluster, node: &Node) -> String {
    let mut input = String::new();
    let mut output = String::new();
    let peers = || cluster.nodes().map(|(_, peer)| peer).filter(|peer| peer.id != node.id);
    for flow in bia.flows.iter().filter(|flow| flow.status == Status::Existing) {
        let port = flow.port_at(node);
        if flow.is_inbound() {
            let mut sources = networks(bia, &flow.from);
            if flow.is_outbound() {
                sources.extend(peers().map(|peer| host(&peer.link.host)));
            }
            input.extend(sources.iter().filter_map(|source| rule(flow, "saddr", source, port)));
        }
        if flow.is_outbound() {
            output.extend(networks(bia, &flow.to).iter().filter_map(|target| rule(flow, "daddr", target, port)));
            if flow.is_inbound() {
                output.extend(peers().filter_map(|to| rule(flow, "daddr", &host(&to.link.host), flow.port_at(to))));
            }
        }
    }
    for (family, address) in peers().map(|peer| host(&peer.link.host)) {
        let test =
            |protocol| format!("    {family} daddr {address} {protocol} dport {CLOSED_PORT} accept comment \"test\"\n");
        output.extend(["tcp", "udp"].map(test));
    }
    let chains = [
        chain("input", &format!("    iif \"lo\" accept\n{ESSENTIALS}{input}")),
        chain("forward", ""),
        chain("output", &format!("    oif \"lo\" accept\n{ESSENTIALS}{output}")),
    ];
    format!(
        "# Zone {PROTECTED_ZONE}, from the business impact analysis {}.\n\
         # Everything else is dropped: check that your own way to this machine is among the flows.\n\
         table inet holdfast\ndelete table inet holdfast\ntable inet holdfast {{\n{}}}\n",
        bia.sha256,
        chains.concat()
    )
}

/// The protocol of an address in a rule, `ip` or `ip6`, and the address.
type Remote = (&'static str, String);

fn chain(hook: &str, rules: &str) -> String {
    let head = format!("type filter hook {hook} priority filter; policy drop;");
    format!("  chain {hook} {{\n    {head}\n{rules}    counter comment \"dropped\"\n  }}\n")
}

fn rule(flow: &Flow, end: &str, (family, address): &Remote, port: Option<Port>) -> Option<String> {
    let Port { protocol, number } = port?;
    Some(format!("    {family} {end} {address} {protocol} dport {number} accept comment \"{}\"\n", flow.name))
}

fn networks(bia: &Bia, zone: &Name) -> Vec<Remote> {
    let all = bia.zones.iter().filter(|one| one.name.get_ref() == zone.get_ref()).flat_map(|one| &one.networks);
    all.map(|cidr| (family(cidr.0.parts().0), cidr.0.to_string())).collect()
}

/// `nft` resolves a name when it loads the rules. A node that is described by name listens on IPv4.
fn host(host: &Host) -> Remote {
    match host {
        Host::Ip(address) => (family(*address), address.to_string()),
        Host::Name(name) => ("ip", format!("\"{name}\"")),
    }
}

const fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "ip" } else { "ip6" }
}
