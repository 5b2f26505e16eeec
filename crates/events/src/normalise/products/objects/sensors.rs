//! Sensors on the network and on hosts: Zeek, Suricata and osquery.

use crate::event::HOST_FIELD;
use crate::normalise::draft::Draft;
use crate::normalise::products::action::{Action, End, connection, label};
use crate::normalise::products::fields::{alias, first, has, outcome_of};

/// Zeek's logs, each with fields that tell it from those after it. A line does not name its log, unless `_path` does.
const ZEEK_LOGS: [(&str, &[&str]); 14] = [
    ("conn", &["conn_state"]),
    ("x509", &["certificate.serial"]),
    ("notice", &["note"]),
    ("dns", &["query", "qtype_name", "rcode", "trans_id"]),
    ("dce_rpc", &["endpoint", "named_pipe", "operation"]),
    ("kerberos", &["request_type"]),
    ("ssh", &["auth_attempts", "auth_success"]),
    ("rdp", &["cookie", "security_protocol", "keyboard_layout", "cert_count"]),
    ("sip", &["call_id"]),
    ("smtp", &["mailfrom", "helo"]),
    ("http", &["uri", "method", "trans_depth"]),
    ("ssl", &["established", "server_name"]),
    ("ntlm", &["domainname", "server_nb_computer_name"]),
    ("smb_files", &["action", "times.modified", "path"]),
];

pub(super) fn zeek(draft: &mut Draft) -> bool {
    if !has(draft, &["ts", "uid", "_path"]) {
        return false;
    }
    let by_fields = || ZEEK_LOGS.iter().find(|(_, fields)| has(draft, fields)).map(|(log, _)| (*log).to_owned());
    let log = first(draft, &["_path"]).or_else(by_fields).unwrap_or_default();
    // Zeek's own field `service` is a protocol or a Kerberos service, and does not name the log.
    if matches!(log.as_str(), "conn" | "kerberos") && !has(draft, &["logsource.service"]) {
        draft.logsource.services.clear();
    }
    let source = End::of(draft, "id.orig_h", "id.orig_p");
    let destination = End::of(draft, "id.resp_h", "id.resp_p");
    let mut action = Action { user: first(draft, &["username", "user"]), ..Action::default() };
    if log == "kerberos" {
        action.user = draft.get("client").and_then(|client| client.split('/').next()).map(str::to_owned);
        action.detail = first(draft, &["error_msg"]);
    }
    let is_challenge = action.detail.as_deref() == Some("KDC_ERR_PREAUTH_REQUIRED");
    let outcome = first(draft, &["auth_success", "success"]).filter(|_| !is_challenge);
    action.has_succeeded = outcome.and_then(|outcome| outcome_of(&outcome));
    if let Some(source) = source {
        let fate = match draft.get("conn_state") {
            Some("REJ") => "rejected",
            Some("SF" | "S1" | "S2" | "S3" | "RSTO" | "RSTR") => "allowed",
            _ => "",
        };
        connection(draft, source, destination, fate);
        action.address = Some(source.address.to_string());
    }
    let is_login = matches!(log.as_str(), "ssh" | "ntlm") || draft.get("request_type") == Some("AS");
    if is_login && (action.has_succeeded.is_some() || is_challenge) {
        let is_machine = action.user.as_deref().is_some_and(|user| user.ends_with('$'));
        action.login(draft, &log, !is_machine);
    } else {
        action.describe(draft);
    }
    let services: Vec<&str> = [log.as_str()].into_iter().filter(|log| !log.is_empty()).collect();
    label(draft, "zeek", Some(if log == "dns" { "dns" } else { "network_connection" }), &services);
    match log.as_str() {
        "dns" => alias(draft, &[("record_type", "qtype_name"), ("answer", "answers")]),
        "http" => alias(draft, &[("c-uri", "uri"), ("c-useragent", "user_agent")]),
        _ => {}
    }
    true
}

pub(super) fn suricata(draft: &mut Draft) -> bool {
    let source = End::of(draft, "src_ip", "src_port");
    let (Some(kind), Some(source)) = (first(draft, &["event_type"]), source) else { return false };
    // Other products use these names too, but not with a flow or an object named after the type.
    let own = format!("{kind}.");
    if !has(draft, &["flow_id"]) && !draft.fields.keys().any(|field| field.starts_with(&own)) {
        return false;
    }
    let destination = End::of(draft, "dest_ip", "dest_port");
    let action = first(draft, &["verdict.action", "alert.action", "flow.action"]).unwrap_or_default();
    connection(draft, source, destination, if kind == "drop" { "drop" } else { action.as_str() });
    label(draft, "suricata", Some(if kind == "dns" { "dns" } else { "network_connection" }), &[&kind]);
    alias(draft, &[("message", "alert.signature"), ("query", "dns.rrname"), ("query", "dns.queries.rrname")]);
    alias(
        draft,
        &[("record_type", "dns.rrtype"), ("record_type", "dns.queries.rrtype"), ("answer", "dns.answers.rdata")],
    );
    true
}

pub(super) fn osquery(draft: &mut Draft) -> bool {
    if !has(draft, &["unixTime", "calendarTime"]) {
        return false;
    }
    let action = Action {
        user: first(draft, &["columns.username", "columns.user"]),
        // The tables of logins call the remote end `host`.
        address: first(draft, &["columns.remote_address", "columns.host"])
            .filter(|address| address.parse::<std::net::IpAddr>().is_ok_and(|address| !address.is_unspecified())),
        ..Action::default()
    };
    action.describe(draft);
    let host = first(draft, &["decorations.hostname", "hostIdentifier"]);
    draft.device(HOST_FIELD, host.as_deref());
    label(draft, "osquery", None, &[]);
    true
}
