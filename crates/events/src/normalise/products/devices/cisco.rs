//! Cisco's IOS, NX-OS, ASA and FTD, whose messages begin with `%FACILITY-SEVERITY-KIND:`, and Meraki.

use super::text::{address, between, filtered, is_name, user_and_address};
use crate::normalise::draft::Draft;
use crate::normalise::products::action::{Action, End};

/// The firewalls' messages about connections that name the source and then the destination.
const CONNECTIONS: [&str; 11] =
    ["106001", "106006", "106007", "106010", "106014", "106015", "106023", "106100", "302013", "302015", "710003"];
/// The beginnings of Meraki's messages about connections.
const FLOWS: [&str; 7] =
    ["flows", "firewall", "vpn_firewall", "cellular_firewall", "l7_firewall", "ip_flow_start", "ip_flow_end"];

pub(super) fn read(message: &str, draft: &mut Draft) -> bool {
    let Some((code, text)) = message.strip_prefix('%').and_then(|rest| rest.split_once(':')) else { return false };
    if !is_name(code) || !code.split('-').skip(1).any(|part| matches!(part.as_bytes(), [b'0'..=b'7'])) {
        return false;
    }
    let kind = code.rsplit('-').next().unwrap_or_default();
    draft.set("metadata.event_code", code);
    let service = if let Some((action, is_attempt)) = login(kind, text) {
        action.login(draft, "cisco", is_attempt);
        Some("aaa")
    } else if let Some(action) = command(kind, text) {
        action.describe(draft);
        Some("aaa")
    } else if code.starts_with("BGP") || kind == "BADAUTH" {
        Some("bgp")
    } else {
        traffic(kind, text, draft);
        None
    };
    draft.label(Some("cisco"), None, service.as_slice());
    if message.contains("LDP") {
        draft.label(None, None, &["ldp"]);
    }
    true
}

/// Returns a login, and whether it counts as the attempt. A firewall reports most attempts in several messages.
fn login(kind: &str, text: &str) -> Option<(Action, bool)> {
    let address_first = |address_start: &str, user_start: &str| {
        let user = text.split_once(user_start).map(|(_, user)| user.trim().trim_matches('"').to_owned());
        (user, text.split_once(address_start).and_then(|(_, rest)| address(rest)))
    };
    let (user, address) = match kind {
        "LOGIN_FAILED" | "LOGIN_SUCCESS" | "WEBLOGIN_FAILED" | "WEBLOGIN_SUCCESS" => {
            user_and_address(text, "[user: ", "] [Source: ")
        }
        "SYSTEM_MSG" if text.trim_start().starts_with("pam_aaa:Authentication failed") => {
            user_and_address(text, "for user ", " from ")
        }
        "113005" | "113015" => user_and_address(text, "user = ", " : user IP = "),
        "113004" | "113012" => (text.split_once("user = ").map(|(_, user)| user.trim().to_owned()), None),
        "113039" | "716001" | "716038" | "716039" => user_and_address(text, " User ", " IP <"),
        "605004" | "605005" => address_first(" from ", " for user "),
        "611101" | "611102" => address_first("IP address: ", "Uname: "),
        _ => return None,
    };
    let has_failed =
        kind.ends_with("FAILED") || matches!(kind, "SYSTEM_MSG" | "113005" | "113015" | "716039" | "605004" | "611102");
    // A refused administrator who has given a name was checked by AAA, which reports that itself.
    let is_repeated = matches!(kind, "113004" | "113012" | "716038" | "716039" | "611101" | "611102")
        || kind == "605004" && user.as_deref().is_some_and(|user| !user.is_empty());
    // A firewall writes stars for a name that it does not know, which may be a mistyped password.
    let user = user.map(|user| user.trim_matches(['<', '>']).to_owned()).filter(|user| !user.starts_with("***"));
    Some((Action { user, address, has_succeeded: Some(!has_failed), ..Action::default() }, !is_repeated))
}

/// Returns an administrator's command or change.
fn command(kind: &str, text: &str) -> Option<Action> {
    let (user, origin) = match kind {
        "CFGLOG_LOGGEDCMD" => (between(text, "User:", " "), None),
        "CONFIG_I" => (between(text, " by ", " "), between(text, "(", ")")),
        "111008" | "111009" => (between(text, "User '", "'"), None),
        "111010" => (between(text, "User '", "'"), between(text, " from IP ", ",")),
        _ => return None,
    };
    Some(Action { user: user.map(str::to_owned), address: origin.and_then(address), ..Action::default() })
}

fn traffic(kind: &str, text: &str, draft: &mut Draft) {
    if matches!(kind, "430002" | "430003") {
        let end = |address: &str, port: &str| named_end(between(text, address, ","), between(text, port, ","));
        if let Some(source) = end("SrcIP: ", "SrcPort: ") {
            let action = between(text, "AccessControlRuleAction: ", ",").unwrap_or_default();
            filtered(draft, source, end("DstIP: ", "DstPort: "), action);
        }
    } else if CONNECTIONS.contains(&kind) || kind.starts_with("IPACCESSLOG") {
        let mut ends = text.split(' ').filter_map(end);
        let (Some(first), second) = (ends.next(), ends.next()) else { return };
        let action = text.split(' ').find(|word| matches!(*word, "Deny" | "denied" | "permitted" | "Built"));
        // An outbound connection names its destination first.
        match second.filter(|_| text.trim_start().starts_with("Built outbound")) {
            Some(source) => filtered(draft, source, Some(first), "built"),
            None => filtered(draft, first, second, action.unwrap_or_default()),
        }
    }
}

/// Reads `outside:192.0.2.7/22` or `outside/192.0.2.7(22)`, in which interface and port may be missing.
fn end(word: &str) -> Option<End> {
    let (head, in_brackets) = word.trim_end_matches(',').split_once('(').unwrap_or((word, ""));
    let (head, port) = match head.rsplit_once('/').filter(|(_, port)| port.parse::<u16>().is_ok()) {
        Some(parts) => parts,
        None => (head, in_brackets.trim_end_matches(')')),
    };
    named_end(Some(head), Some(port)).or_else(|| named_end(Some(head.split_once([':', '/'])?.1), Some(port)))
}

fn named_end(address: Option<&str>, port: Option<&str>) -> Option<End> {
    Some(End { address: address?.parse().ok()?, port: port.and_then(|port| port.parse().ok()) })
}

pub(super) fn meraki(message: &str, draft: &mut Draft) -> bool {
    let Some((kind, text)) = message.split_once(' ') else { return false };
    if kind == "events" {
        let Some((action, is_attempt)) = meraki_login(text) else { return false };
        action.login(draft, "meraki", is_attempt);
    } else if FLOWS.contains(&kind) {
        let end = |address: &str, port: &str| named_end(between(message, address, " "), between(message, port, " "));
        let Some(source) = end(" src=", " sport=") else { return false };
        let action = match between(text, "pattern: ", " ").or_else(|| between(text, "decision=", " ")) {
            Some("0") => "allow",
            Some("1") => "deny",
            Some(word) => word,
            None => text.split(' ').next().unwrap_or_default(),
        };
        filtered(draft, source, end(" dst=", " dport="), action);
    } else {
        return false;
    }
    draft.label(Some("meraki"), None, &[]);
    true
}

/// Returns a login to the VPN, and whether it counts as the attempt. Only the connection names the user.
fn meraki_login(text: &str) -> Option<(Action, bool)> {
    let kind = text.split(' ').next()?.trim_start_matches("type=");
    let (user, address) = match kind {
        "anyconnect_vpn_auth_failure" | "anyconnect_vpn_auth_success" => {
            (None, text.split_once("Peer IP=").and_then(|(_, rest)| address(rest)))
        }
        "anyconnect_vpn_connect" | "client_vpn_connect" => {
            let origin = text.rsplit_once("connected from ").and_then(|(_, rest)| address(rest));
            (between(text, "user id '", "' local ip").map(str::to_owned), origin)
        }
        _ => return None,
    };
    let action = Action { user, address, has_succeeded: Some(!kind.ends_with("failure")), ..Action::default() };
    Some((action, !kind.ends_with("success")))
}
