//! The packet filters of pfSense, OPNsense and Linux, and the web interfaces of the first two.

use super::text::{address, between, filtered};
use crate::normalise::draft::Draft;
use crate::normalise::products::action::{Action, End};

/// The beginnings of the web interfaces' messages, up to the user's name, and whether they report a success.
const LOGINS: [(&str, bool); 3] = [
    ("Successful login for user '", true),
    ("webConfigurator authentication error for user '", false),
    ("Web GUI authentication error for '", false),
];
/// The words by which the prefixes of ufw, firewalld and hand-written rules name their verdicts.
const VERDICTS: [&str; 6] = ["block", "drop", "reject", "deny", "allow", "accept"];

pub(super) fn read(program: &str, message: &str, draft: &mut Draft) -> bool {
    match program {
        "filterlog" => filterlog(message, draft),
        "kernel" | "ulogd" => netfilter(message, draft),
        _ => web_login(message, draft),
    }
    .is_some()
}

fn end(address: &str, port: Option<&str>) -> Option<End> {
    Some(End { address: address.parse().ok()?, port: port.and_then(|port| port.parse().ok()) })
}

/// Reads the columns of `filterlog`, whose positions depend on the version of IP.
fn filterlog(message: &str, draft: &mut Draft) -> Option<()> {
    let columns: Vec<&str> = message.split(',').take(22).collect();
    let (protocol, source) = if *columns.get(8)? == "4" { (16, 18) } else { (12, 15) };
    let protocol = columns.get(protocol)?.to_ascii_lowercase();
    let has_ports = matches!(protocol.as_str(), "tcp" | "udp");
    let at = |index: usize| end(columns.get(index)?, columns.get(index + 2).copied().filter(|_| has_ports));
    filtered(draft, at(source)?, at(source + 1), columns[6]);
    draft.text("connection_info.protocol_name", Some(&protocol));
    draft.text("src_endpoint.interface_name", Some(columns[4]));
    draft.label(Some("pfsense"), None, &[]);
    Some(())
}

/// Reads `PREFIX IN=eth0 OUT= … SRC=… DST=… PROTO=TCP SPT=… DPT=…`.
fn netfilter(message: &str, draft: &mut Draft) -> Option<()> {
    let (prefix, packet) = message.split_once("IN=").filter(|(_, packet)| packet.contains(" OUT="))?;
    // An ICMP error quotes the packet that caused it.
    let packet = packet.split(" [").next()?;
    let value = |name: &str| between(packet, name, " ");
    let prefix = prefix.to_ascii_lowercase();
    let verdict = VERDICTS.into_iter().find(|word| prefix.contains(word)).unwrap_or_default();
    filtered(draft, end(value(" SRC=")?, value(" SPT="))?, end(value(" DST=")?, value(" DPT=")), verdict);
    draft.text("connection_info.protocol_name", value(" PROTO=").map(str::to_ascii_lowercase).as_deref());
    draft.label(None, None, &["netfilter"]);
    Some(())
}

/// Reads `/index.php: Successful login for user 'ann' from: 192.0.2.7 (Local Database)`.
fn web_login(message: &str, draft: &mut Draft) -> Option<()> {
    let (page, text) = message.strip_prefix('/')?.split_once(": ")?;
    let (rest, has_succeeded) =
        LOGINS.iter().find_map(|(start, outcome)| Some((text.strip_prefix(start)?, *outcome)))?;
    let (user, origin) = rest.rsplit_once("' from").filter(|_| !page.contains(' '))?;
    let address = address(origin.trim_start_matches(": ").trim_start());
    let action = Action { user: Some(user.into()), address, has_succeeded: Some(has_succeeded), ..Action::default() };
    action.login(draft, "pfsense", true);
    draft.label(Some("pfsense"), None, &[]);
    Some(())
}
