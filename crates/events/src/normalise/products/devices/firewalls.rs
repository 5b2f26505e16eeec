//! FortiGate, Check Point's Log Exporter and Palo Alto Networks. Their own field names are kept.

use super::text::{address, between, filtered_by_fields, keep, pairs};
use crate::event::{Fields, HOST_FIELD};
use crate::normalise::draft::Draft;
use crate::normalise::ocsf::class;
use crate::normalise::products::action::Action;
use crate::normalise::products::fields::{first, outcome_of};

/// The columns that all of Palo Alto's logs begin with. Those named `-` are left out.
const COLUMNS: &str = "- - serial type subtype - time_generated";
/// Palo Alto's logs, each with its further columns.
const LOGS: [(&[&str], &str); 5] = [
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

pub(super) fn fortigate(message: &str, draft: &mut Draft) -> bool {
    let begins = ["date=", "logver=", "devname=", "time="].iter().any(|start| message.starts_with(*start));
    if !begins || !message.contains("logid=") {
        return false;
    }
    let fields = pairs(message, '=');
    let has_zone = fields.contains_key("eventtime") || fields.contains_key("tz");
    keep(draft, fields, has_zone);
    let given = |field: &str| first(draft, &[field]).filter(|text| text != "N/A");
    let kind = given("type").unwrap_or_default();
    let host = given("devname");
    let text = given("msg");
    let mut action = Action {
        user: given("xauthuser").or_else(|| given("user")),
        address: given("remip").or_else(|| given("srcip")).or_else(|| address(between(draft.get("ui")?, "(", ")")?)),
        has_succeeded: draft.get("status").and_then(outcome_of),
        detail: given("reason"),
        ..Action::default()
    };
    match (kind.as_str(), given("action").unwrap_or_default().as_str()) {
        ("event", "login" | "authentication") => action.login(draft, "fortigate", true),
        ("event", vpn @ ("ssl-login-fail" | "tunnel-up")) if vpn != "tunnel-up" || action.user.is_some() => {
            action.has_succeeded = Some(vpn == "tunnel-up");
            action.login(draft, "fortigate", true);
        }
        ("event", _) => action.describe(draft),
        _ => {
            filtered_by_fields(draft, ["srcip", "srcport", "dstip", "dstport", "action"]);
            draft.text("user.name", action.user.as_deref());
        }
    }
    draft.device(HOST_FIELD, host.as_deref());
    draft.text("message", text.as_deref());
    let services: Vec<&str> = [kind.as_str()].into_iter().filter(|kind| !kind.is_empty()).collect();
    draft.label(Some("fortigate"), None, &services);
    true
}

pub(super) fn check_point(message: &str, program: Option<&str>, draft: &mut Draft) -> bool {
    if !message.starts_with('[') || program != Some("CheckPoint") && !is_check_point(message) {
        return false;
    }
    keep(draft, pairs(message, ':'), true);
    // Users of a directory are written `Ann Lee (ann)`.
    let account = |user: String| between(&user, "(", ")").unwrap_or(user.trim()).to_owned();
    let mut action = Action {
        user: first(draft, &["user", "src_user_name", "administrator"]).map(account),
        address: first(draft, &["src", "client_ip"]),
        has_succeeded: first(draft, &["status", "audit_status"]).and_then(|status| outcome_of(&status)),
        detail: first(draft, &["reason"]),
        ..Action::default()
    };
    let is = |name: &str| draft.get("action") == Some(name) || draft.get("operation") == Some(name);
    let is_login = is("Log In");
    let has_failed = is("Failed Log In");
    if is_login || has_failed {
        action.has_succeeded = Some(!has_failed && action.has_succeeded != Some(false));
        action.login(draft, "checkpoint", true);
    } else {
        action.describe(draft);
        filtered_by_fields(draft, ["src", "s_port", "dst", "service", "action"]);
    }
    draft.label(Some("checkpoint"), None, &[]);
    true
}

fn is_check_point(message: &str) -> bool {
    message.split('"').next().is_some_and(|start| start.ends_with(':') && !start.contains(' '))
        && message.contains("; origin:\"")
}

pub(super) fn palo_alto(message: &str, draft: &mut Draft) -> bool {
    let kind = message.strip_prefix("1,").and_then(|rest| rest.split(',').nth(2)).unwrap_or_default();
    let Some((_, further)) = LOGS.iter().find(|(kinds, _)| kinds.contains(&kind)) else { return false };
    let named = COLUMNS.split(' ').chain(further.split_whitespace()).zip(columns(message));
    let given = named.filter(|(name, value)| *name != "-" && !value.is_empty());
    keep(draft, given.map(|(name, value)| (name.to_owned(), value.into())).collect::<Fields>(), false);
    let event = first(draft, &["eventid"]).unwrap_or_default();
    let mut action = Action { user: first(draft, &["srcuser", "admin"]), ..Action::default() };
    match (kind, event.as_str()) {
        ("SYSTEM", "auth-fail" | "auth-success") => {
            action.user = between(message, "user '", "'").map(str::to_owned);
            action.address = message.rsplit_once("From: ").and_then(|(_, rest)| address(rest));
            action.has_succeeded = Some(event == "auth-success");
            action.login(draft, "paloalto", true);
        }
        ("GLOBALPROTECT" | "CONFIG", _) => {
            let address = |field: &str| first(draft, &[field]).filter(|address| address != "0.0.0.0");
            action.address = address("public_ip").or_else(|| address("public_ipv6")).or_else(|| address("admin_host"));
            action.has_succeeded = first(draft, &["status", "result"]).and_then(|status| outcome_of(&status));
            action.detail = first(draft, &["error"]);
            if event.ends_with("-auth") {
                action.login(draft, "globalprotect", true);
            } else {
                action.describe(draft);
            }
        }
        _ => {
            action.describe(draft);
            filtered_by_fields(draft, ["src", "sport", "dst", "dport", "action"]);
        }
    }
    // The system's log, the portal and the gateway each report one login, and have no id in common.
    if draft.class_uid == class::AUTHENTICATION {
        let parts = [action.user.unwrap_or_default(), action.address.unwrap_or_default()];
        draft.set("metadata.uid", format!("{}/{}", parts.join("/"), action.has_succeeded == Some(true)));
    }
    draft.label(Some("paloalto"), None, &[&kind.to_ascii_lowercase()]);
    true
}

/// Splits a line at the commas outside quotation marks.
fn columns(line: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let is_end = move |character: char| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    };
    line.split(is_end).map(|column| column.trim_matches('"'))
}
