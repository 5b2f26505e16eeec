//! The nftables rule set of a node: the existing flows pass, and everything else is dropped.
//!
//! Only checked names, addresses and numbers are written, so no text of a file can become a rule.

use super::analysis::Bia;
use super::entries::{EntryStatus, Flow, Port, SpannedName};
use model::address::Host;
use model::cluster::{Cluster, Node, PROTECTED_ZONE};
use std::net::IpAddr;

/// The rules that every machine needs: replies on established connections, and IPv6 neighbour discovery.
const BASE_RULES: &str = "    ct state established,related accept\n    icmpv6 type { nd-router-solicit, \
    nd-router-advert, nd-neighbor-solicit, nd-neighbor-advert, mld-listener-query, mld-listener-report, \
    mld2-listener-report } accept\n";

/// The port at which nodes test each other's firewalls. It is the port of the discard service.
pub const CLOSED_PORT: u16 = 9;

/// Returns the ports of a node's machine to which a flow leads.
pub fn open_ports(bia: &Bia, node: &Node) -> Vec<Port> {
    let inbound = bia.flows.iter().filter(|flow| flow.status == EntryStatus::Existing && flow.is_inbound());
    inbound.filter_map(|flow| flow.port_at(node)).collect()
}

/// Returns the rule set of a node, for `nft -f`. Loading it again replaces it, and leaves other tables alone.
pub fn firewall_rules(bia: &Bia, cluster: &Cluster, node: &Node) -> String {
    let mut input = String::new();
    let mut output = String::new();
    let peers = || cluster.nodes().map(|(_, peer)| peer).filter(|peer| peer.id != node.id);
    for flow in bia.flows.iter().filter(|flow| flow.status == EntryStatus::Existing) {
        let port = flow.port_at(node);
        if flow.is_inbound() {
            let mut sources = zone_addresses(bia, &flow.from);
            if flow.is_outbound() {
                sources.extend(peers().map(|peer| host_address(&peer.link.host)));
            }
            input.extend(sources.iter().filter_map(|source| format_rule(flow, "saddr", source, port)));
        }
        if flow.is_outbound() {
            output.extend(
                zone_addresses(bia, &flow.to).iter().filter_map(|target| format_rule(flow, "daddr", target, port)),
            );
            if flow.is_inbound() {
                output.extend(
                    peers().filter_map(|to| format_rule(flow, "daddr", &host_address(&to.link.host), flow.port_at(to))),
                );
            }
        }
    }
    for (family, address) in peers().map(|peer| host_address(&peer.link.host)) {
        let test_rule =
            |protocol| format!("    {family} daddr {address} {protocol} dport {CLOSED_PORT} accept comment \"test\"\n");
        output.extend(["tcp", "udp"].map(test_rule));
    }
    let chains = [
        format_chain("input", &format!("    iif \"lo\" accept\n{BASE_RULES}{input}")),
        format_chain("forward", ""),
        format_chain("output", &format!("    oif \"lo\" accept\n{BASE_RULES}{output}")),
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
type RuleAddress = (&'static str, String);

fn format_chain(hook: &str, rules: &str) -> String {
    let head = format!("type filter hook {hook} priority filter; policy drop;");
    format!("  chain {hook} {{\n    {head}\n{rules}    counter comment \"dropped\"\n  }}\n")
}

fn format_rule(flow: &Flow, address_key: &str, (family, address): &RuleAddress, port: Option<Port>) -> Option<String> {
    let Port { protocol, number } = port?;
    Some(format!("    {family} {address_key} {address} {protocol} dport {number} accept comment \"{}\"\n", flow.name))
}

fn zone_addresses(bia: &Bia, zone: &SpannedName) -> Vec<RuleAddress> {
    let networks = bia
        .zones
        .iter()
        .filter(|candidate| candidate.name.get_ref() == zone.get_ref())
        .flat_map(|candidate| &candidate.networks);
    networks.map(|cidr| (address_family(cidr.0.parts().0), cidr.0.to_string())).collect()
}

/// `nft` resolves a name when it loads the rules. A node that is described by name listens on IPv4.
fn host_address(host: &Host) -> RuleAddress {
    match host {
        Host::Ip(address) => (address_family(*address), address.to_string()),
        Host::Name(name) => ("ip", format!("\"{name}\"")),
    }
}

const fn address_family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "ip" } else { "ip6" }
}
