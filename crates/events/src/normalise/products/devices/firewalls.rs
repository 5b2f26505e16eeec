//! FortiGate, Check Point's Log Exporter and Palo Alto Networks. Their own field names are kept.

use super::text::{add_device_fields, between, leading_address, parse_pairs, write_firewall_connection_from_fields};
use crate::event::{Fields, HOST_FIELD};
use crate::normalise::draft::EventDraft;
use crate::normalise::ocsf::class;
use crate::normalise::products::action::UserAction;
use crate::normalise::products::fields::{first_text, parse_outcome};

/// The columns that all of Palo Alto's logs begin with. Those named `-` are left out.
const PALO_ALTO_COMMON_COLUMNS: &str = "- - serial type subtype - time_generated";
/// Palo Alto's logs, each with its further columns.
const PALO_ALTO_LOGS: [(&[&str], &str); 5] = [
    (
        &["TRAFFIC", "THREAT", "DECRYPTION"],
        "src dst natsrc natdst rule srcuser dstuser app vsys from to inbound_if outbound_if logset - sessionid \
         repeatcnt sport dport natsport natdport flags proto action",
    ),
    (&["SYSTEM"], "vsys eventid object - - module severity opaque"),
    (&["CONFIG"], "admin_host vsys cmd admin client result path"),
    (
        &["GLOBALPROTECT"],
        "vsys eventid stage auth_method tunnel_type srcuser srcregion machinename public_ip public_ipv6 private_ip \
         private_ipv6 hostid serialnumber client_ver client_os client_os_ver repeatcnt reason error opaque status",
    ),
    (&["USERID", "HIPMATCH", "HIP-MATCH", "AUTHENTICATION", "CORRELATION", "IPTAG"], ""),
];

pub(super) fn parse_fortigate(message: &str, draft: &mut EventDraft) -> bool {
    let has_prefix = ["date=", "logver=", "devname=", "time="].iter().any(|prefix| message.starts_with(*prefix));
    if !has_prefix || !message.contains("logid=") {
        return false;
    }
    let fields = parse_pairs(message, '=');
    let has_zone = fields.contains_key("eventtime") || fields.contains_key("tz");
    add_device_fields(draft, fields, has_zone);
    let value = |field: &str| first_text(draft, &[field]).filter(|text| text != "N/A");
    let kind = value("type").unwrap_or_default();
    let host = value("devname");
    let text = value("msg");
    let mut action = UserAction {
        user: value("xauthuser").or_else(|| value("user")),
        address: value("remip")
            .or_else(|| value("srcip"))
            .or_else(|| leading_address(between(draft.get_text("ui")?, "(", ")")?)),
        has_succeeded: draft.get_text("status").and_then(parse_outcome),
        detail: value("reason"),
        ..UserAction::default()
    };
    match (kind.as_str(), value("action").unwrap_or_default().as_str()) {
        ("event", "login" | "authentication") => action.write_login(draft, "fortigate", true),
        ("event", vpn @ ("ssl-login-fail" | "tunnel-up")) if vpn != "tunnel-up" || action.user.is_some() => {
            action.has_succeeded = Some(vpn == "tunnel-up");
            action.write_login(draft, "fortigate", true);
        }
        ("event", _) => action.write_fields(draft),
        _ => {
            write_firewall_connection_from_fields(draft, ["srcip", "srcport", "dstip", "dstport", "action"]);
            draft.add_text("user.name", action.user.as_deref());
        }
    }
    draft.add_device_field(HOST_FIELD, host.as_deref());
    draft.add_text("message", text.as_deref());
    let services: Vec<&str> = [kind.as_str()].into_iter().filter(|kind| !kind.is_empty()).collect();
    draft.add_log_source(Some("fortigate"), None, &services);
    true
}

pub(super) fn parse_check_point(message: &str, program: Option<&str>, draft: &mut EventDraft) -> bool {
    if !message.starts_with('[') || program != Some("CheckPoint") && !is_check_point(message) {
        return false;
    }
    add_device_fields(draft, parse_pairs(message, ':'), true);
    // Users of a directory are written `Ann Lee (ann)`.
    let account = |user: String| between(&user, "(", ")").unwrap_or(user.trim()).to_owned();
    let mut action = UserAction {
        user: first_text(draft, &["user", "src_user_name", "administrator"]).map(account),
        address: first_text(draft, &["src", "client_ip"]),
        has_succeeded: first_text(draft, &["status", "audit_status"]).and_then(|status| parse_outcome(&status)),
        detail: first_text(draft, &["reason"]),
        ..UserAction::default()
    };
    let is_action = |name: &str| draft.get_text("action") == Some(name) || draft.get_text("operation") == Some(name);
    let is_login = is_action("Log In");
    let has_failed = is_action("Failed Log In");
    if is_login || has_failed {
        action.has_succeeded = Some(!has_failed && action.has_succeeded != Some(false));
        action.write_login(draft, "checkpoint", true);
    } else {
        action.write_fields(draft);
        write_firewall_connection_from_fields(draft, ["src", "s_port", "dst", "service", "action"]);
    }
    draft.add_log_source(Some("checkpoint"), None, &[]);
    true
}

fn is_check_point(message: &str) -> bool {
    message.split('"').next().is_some_and(|prefix| prefix.ends_with(':') && !prefix.contains(' '))
        && message.contains("; origin:\"")
}

pub(super) fn parse_palo_alto(message: &str, draft: &mut EventDraft) -> bool {
    let kind = message.strip_prefix("1,").and_then(|rest| rest.split(',').nth(2)).unwrap_or_default();
    let Some((_, extra_columns)) = PALO_ALTO_LOGS.iter().find(|(kinds, _)| kinds.contains(&kind)) else { return false };
    let named_columns =
        PALO_ALTO_COMMON_COLUMNS.split(' ').chain(extra_columns.split_whitespace()).zip(split_columns(message));
    let non_empty = named_columns.filter(|(name, value)| *name != "-" && !value.is_empty());
    add_device_fields(draft, non_empty.map(|(name, value)| (name.to_owned(), value.into())).collect::<Fields>(), false);
    let event = first_text(draft, &["eventid"]).unwrap_or_default();
    let mut action = UserAction { user: first_text(draft, &["srcuser", "admin"]), ..UserAction::default() };
    match (kind, event.as_str()) {
        ("SYSTEM", "auth-fail" | "auth-success") => {
            action.user = between(message, "user '", "'").map(str::to_owned);
            action.address = message.rsplit_once("From: ").and_then(|(_, rest)| leading_address(rest));
            action.has_succeeded = Some(event == "auth-success");
            action.write_login(draft, "paloalto", true);
        }
        ("GLOBALPROTECT" | "CONFIG", _) => {
            let address = |field: &str| first_text(draft, &[field]).filter(|address| address != "0.0.0.0");
            action.address = address("public_ip").or_else(|| address("public_ipv6")).or_else(|| address("admin_host"));
            action.has_succeeded = first_text(draft, &["status", "result"]).and_then(|status| parse_outcome(&status));
            action.detail = first_text(draft, &["error"]);
            if event.ends_with("-auth") {
                action.write_login(draft, "globalprotect", true);
            } else {
                action.write_fields(draft);
            }
        }
        _ => {
            action.write_fields(draft);
            write_firewall_connection_from_fields(draft, ["src", "sport", "dst", "dport", "action"]);
        }
    }
    // The system's log, the portal and the gateway each report one login, and have no id in common.
    if draft.class_uid == class::AUTHENTICATION {
        let parts = [action.user.unwrap_or_default(), action.address.unwrap_or_default()];
        draft.set("metadata.uid", format!("{}/{}", parts.join("/"), action.has_succeeded == Some(true)));
    }
    draft.add_log_source(Some("paloalto"), None, &[&kind.to_ascii_lowercase()]);
    true
}

/// Splits a line at the commas outside quotation marks.
fn split_columns(line: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let is_end = move |character: char| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    };
    line.split(is_end).map(|column| column.trim_matches('"'))
}
