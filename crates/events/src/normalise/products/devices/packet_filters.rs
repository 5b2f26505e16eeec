//! The packet filters of pfSense, OPNsense and Linux, and the web interfaces of the first two.

use super::text::{between, leading_address, write_firewall_connection};
use crate::normalise::draft::EventDraft;
use crate::normalise::products::action::{NetworkEndpoint, UserAction};

/// The beginnings of the web interfaces' messages, up to the user's name, and whether they report a success.
const LOGIN_PREFIXES: [(&str, bool); 3] = [
    ("Successful login for user '", true),
    ("webConfigurator authentication error for user '", false),
    ("Web GUI authentication error for '", false),
];
/// The words by which the prefixes of ufw, firewalld and hand-written rules name their verdicts.
const VERDICTS: [&str; 6] = ["block", "drop", "reject", "deny", "allow", "accept"];

pub(super) fn parse_message(program: &str, message: &str, draft: &mut EventDraft) -> bool {
    match program {
        "filterlog" => parse_filterlog(message, draft),
        "kernel" | "ulogd" => parse_netfilter(message, draft),
        _ => parse_web_login(message, draft),
    }
    .is_some()
}

fn parse_endpoint(address: &str, port: Option<&str>) -> Option<NetworkEndpoint> {
    Some(NetworkEndpoint { address: address.parse().ok()?, port: port.and_then(|port| port.parse().ok()) })
}

/// Reads the columns of a `filterlog` line, whose positions depend on the version of IP.
fn parse_filterlog(message: &str, draft: &mut EventDraft) -> Option<()> {
    let columns: Vec<&str> = message.split(',').take(22).collect();
    let (protocol, source_column) = if *columns.get(8)? == "4" { (16, 18) } else { (12, 15) };
    let protocol = columns.get(protocol)?.to_ascii_lowercase();
    let has_ports = matches!(protocol.as_str(), "tcp" | "udp");
    let endpoint_at =
        |index: usize| parse_endpoint(columns.get(index)?, columns.get(index + 2).copied().filter(|_| has_ports));
    write_firewall_connection(draft, endpoint_at(source_column)?, endpoint_at(source_column + 1), columns[6]);
    draft.add_text("connection_info.protocol_name", Some(&protocol));
    draft.add_text("src_endpoint.interface_name", Some(columns[4]));
    draft.add_log_source(Some("pfsense"), None, &[]);
    Some(())
}

/// Reads `PREFIX IN=eth0 OUT= … SRC=… DST=… PROTO=TCP SPT=… DPT=…`.
fn parse_netfilter(message: &str, draft: &mut EventDraft) -> Option<()> {
    let (prefix, packet) = message.split_once("IN=").filter(|(_, packet)| packet.contains(" OUT="))?;
    // An ICMP error quotes the packet that caused it.
    let packet = packet.split(" [").next()?;
    let value = |name: &str| between(packet, name, " ");
    let prefix = prefix.to_ascii_lowercase();
    let verdict = VERDICTS.into_iter().find(|word| prefix.contains(word)).unwrap_or_default();
    write_firewall_connection(
        draft,
        parse_endpoint(value(" SRC=")?, value(" SPT="))?,
        parse_endpoint(value(" DST=")?, value(" DPT=")),
        verdict,
    );
    draft.add_text("connection_info.protocol_name", value(" PROTO=").map(str::to_ascii_lowercase).as_deref());
    draft.add_log_source(None, None, &["netfilter"]);
    Some(())
}

/// Reads `/index.php: Successful login for user 'ann' from: 192.0.2.7 (Local Database)`.
fn parse_web_login(message: &str, draft: &mut EventDraft) -> Option<()> {
    let (page, text) = message.strip_prefix('/')?.split_once(": ")?;
    let (rest, has_succeeded) =
        LOGIN_PREFIXES.iter().find_map(|(prefix, outcome)| Some((text.strip_prefix(prefix)?, *outcome)))?;
    let (user, origin) = rest.rsplit_once("' from").filter(|_| !page.contains(' '))?;
    let address = leading_address(origin.trim_start_matches(": ").trim_start());
    let action =
        UserAction { user: Some(user.into()), address, has_succeeded: Some(has_succeeded), ..UserAction::default() };
    action.write_login(draft, "pfsense", true);
    draft.add_log_source(Some("pfsense"), None, &[]);
    Some(())
}
