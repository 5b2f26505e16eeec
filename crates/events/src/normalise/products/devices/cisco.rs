//! Cisco's IOS, NX-OS, ASA and FTD, whose messages begin with `%FACILITY-SEVERITY-KIND:`, and Meraki.

use super::text::{between, is_name, leading_address, user_and_address, write_firewall_connection};
use crate::normalise::draft::EventDraft;
use crate::normalise::products::action::{NetworkEndpoint, UserAction};

/// The firewalls' messages about connections that name the source and then the destination.
const CONNECTION_CODES: [&str; 11] =
    ["106001", "106006", "106007", "106010", "106014", "106015", "106023", "106100", "302013", "302015", "710003"];
/// The beginnings of Meraki's messages about connections.
const MERAKI_FLOW_KINDS: [&str; 7] =
    ["flows", "firewall", "vpn_firewall", "cellular_firewall", "l7_firewall", "ip_flow_start", "ip_flow_end"];

pub(super) fn parse_message(message: &str, draft: &mut EventDraft) -> bool {
    let Some((code, text)) = message.strip_prefix('%').and_then(|rest| rest.split_once(':')) else { return false };
    if !is_name(code) || !code.split('-').skip(1).any(|part| matches!(part.as_bytes(), [b'0'..=b'7'])) {
        return false;
    }
    let kind = code.rsplit('-').next().unwrap_or_default();
    draft.set("metadata.event_code", code);
    let service = if let Some((action, is_attempt)) = parse_login(kind, text) {
        action.write_login(draft, "cisco", is_attempt);
        Some("aaa")
    } else if let Some(action) = parse_command(kind, text) {
        action.write_fields(draft);
        Some("aaa")
    } else if code.starts_with("BGP") || kind == "BADAUTH" {
        Some("bgp")
    } else {
        write_traffic(kind, text, draft);
        None
    };
    draft.add_log_source(Some("cisco"), None, service.as_slice());
    if message.contains("LDP") {
        draft.add_log_source(None, None, &["ldp"]);
    }
    true
}

/// Returns a login, and whether it counts as the attempt. A firewall reports most attempts in several messages.
fn parse_login(kind: &str, text: &str) -> Option<(UserAction, bool)> {
    let address_first = |address_start: &str, user_start: &str| {
        let user = text.split_once(user_start).map(|(_, user)| user.trim().trim_matches('"').to_owned());
        (user, text.split_once(address_start).and_then(|(_, rest)| leading_address(rest)))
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
    let is_duplicate = matches!(kind, "113004" | "113012" | "716038" | "716039" | "611101" | "611102")
        || kind == "605004" && user.as_deref().is_some_and(|user| !user.is_empty());
    // A firewall writes stars for a name that it does not know, which may be a mistyped password.
    let user = user.map(|user| user.trim_matches(['<', '>']).to_owned()).filter(|user| !user.starts_with("***"));
    Some((UserAction { user, address, has_succeeded: Some(!has_failed), ..UserAction::default() }, !is_duplicate))
}

/// Returns an administrator's command or change.
fn parse_command(kind: &str, text: &str) -> Option<UserAction> {
    let (user, origin) = match kind {
        "CFGLOG_LOGGEDCMD" => (between(text, "User:", " "), None),
        "CONFIG_I" => (between(text, " by ", " "), between(text, "(", ")")),
        "111008" | "111009" => (between(text, "User '", "'"), None),
        "111010" => (between(text, "User '", "'"), between(text, " from IP ", ",")),
        _ => return None,
    };
    Some(UserAction {
        user: user.map(str::to_owned),
        address: origin.and_then(leading_address),
        ..UserAction::default()
    })
}

fn write_traffic(kind: &str, text: &str, draft: &mut EventDraft) {
    if matches!(kind, "430002" | "430003") {
        let endpoint =
            |address: &str, port: &str| endpoint_from_parts(between(text, address, ","), between(text, port, ","));
        if let Some(source) = endpoint("SrcIP: ", "SrcPort: ") {
            let action = between(text, "AccessControlRuleAction: ", ",").unwrap_or_default();
            write_firewall_connection(draft, source, endpoint("DstIP: ", "DstPort: "), action);
        }
    } else if CONNECTION_CODES.contains(&kind) || kind.starts_with("IPACCESSLOG") {
        let mut endpoints = text.split(' ').filter_map(parse_endpoint);
        let (Some(first), second) = (endpoints.next(), endpoints.next()) else { return };
        let action = text.split(' ').find(|word| matches!(*word, "Deny" | "denied" | "permitted" | "Built"));
        // An outbound connection names its destination first.
        match second.filter(|_| text.trim_start().starts_with("Built outbound")) {
            Some(source) => write_firewall_connection(draft, source, Some(first), "built"),
            None => write_firewall_connection(draft, first, second, action.unwrap_or_default()),
        }
    }
}

/// Reads `outside:192.0.2.7/22` or `outside/192.0.2.7(22)`, in which interface and port may be missing.
fn parse_endpoint(word: &str) -> Option<NetworkEndpoint> {
    let (head, in_brackets) = word.trim_end_matches(',').split_once('(').unwrap_or((word, ""));
    let (head, port) = match head.rsplit_once('/').filter(|(_, port)| port.parse::<u16>().is_ok()) {
        Some(parts) => parts,
        None => (head, in_brackets.trim_end_matches(')')),
    };
    endpoint_from_parts(Some(head), Some(port))
        .or_else(|| endpoint_from_parts(Some(head.split_once([':', '/'])?.1), Some(port)))
}

fn endpoint_from_parts(address: Option<&str>, port: Option<&str>) -> Option<NetworkEndpoint> {
    Some(NetworkEndpoint { address: address?.parse().ok()?, port: port.and_then(|port| port.parse().ok()) })
}

pub(super) fn parse_meraki(message: &str, draft: &mut EventDraft) -> bool {
    let Some((kind, text)) = message.split_once(' ') else { return false };
    if kind == "events" {
        let Some((action, is_attempt)) = parse_meraki_login(text) else { return false };
        action.write_login(draft, "meraki", is_attempt);
    } else if MERAKI_FLOW_KINDS.contains(&kind) {
        let endpoint = |address: &str, port: &str| {
            endpoint_from_parts(between(message, address, " "), between(message, port, " "))
        };
        let Some(source) = endpoint(" src=", " sport=") else { return false };
        let action = match between(text, "pattern: ", " ").or_else(|| between(text, "decision=", " ")) {
            Some("0") => "allow",
            Some("1") => "deny",
            Some(word) => word,
            None => text.split(' ').next().unwrap_or_default(),
        };
        write_firewall_connection(draft, source, endpoint(" dst=", " dport="), action);
    } else {
        return false;
    }
    draft.add_log_source(Some("meraki"), None, &[]);
    true
}

/// Returns a login to the VPN, and whether it counts as the attempt. Only the connection names the user.
fn parse_meraki_login(text: &str) -> Option<(UserAction, bool)> {
    let kind = text.split(' ').next()?.trim_start_matches("type=");
    let (user, address) = match kind {
        "anyconnect_vpn_auth_failure" | "anyconnect_vpn_auth_success" => {
            (None, text.split_once("Peer IP=").and_then(|(_, rest)| leading_address(rest)))
        }
        "anyconnect_vpn_connect" | "client_vpn_connect" => {
            let origin = text.rsplit_once("connected from ").and_then(|(_, rest)| leading_address(rest));
            (between(text, "user id '", "' local ip").map(str::to_owned), origin)
        }
        _ => return None,
    };
    let action = UserAction { user, address, has_succeeded: Some(!kind.ends_with("failure")), ..UserAction::default() };
    Some((action, !kind.ends_with("success")))
}
