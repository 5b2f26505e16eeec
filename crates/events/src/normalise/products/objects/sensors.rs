//! Sensors on the network and on hosts: Zeek, Suricata and osquery.

use crate::event::HOST_FIELD;
use crate::normalise::draft::EventDraft;
use crate::normalise::products::action::{NetworkEndpoint, UserAction, set_product, write_connection};
use crate::normalise::products::fields::{add_aliases, first_text, has_any, parse_outcome};

/// Zeek's logs, each with fields that distinguish it from the logs later in this list. A line names its log only if it
/// has `_path`.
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

pub(super) fn parse_zeek(draft: &mut EventDraft) -> bool {
    if !has_any(draft, &["ts", "uid", "_path"]) {
        return false;
    }
    let infer_log = || ZEEK_LOGS.iter().find(|(_, fields)| has_any(draft, fields)).map(|(log, _)| (*log).to_owned());
    let log = first_text(draft, &["_path"]).or_else(infer_log).unwrap_or_default();
    // Zeek's own field `service` is a protocol or a Kerberos service, and does not name the log.
    if matches!(log.as_str(), "conn" | "kerberos") && !has_any(draft, &["logsource.service"]) {
        draft.logsource.services.clear();
    }
    let source = NetworkEndpoint::from_fields(draft, "id.orig_h", "id.orig_p");
    let destination = NetworkEndpoint::from_fields(draft, "id.resp_h", "id.resp_p");
    let mut action = UserAction { user: first_text(draft, &["username", "user"]), ..UserAction::default() };
    if log == "kerberos" {
        action.user = draft.get_text("client").and_then(|client| client.split('/').next()).map(str::to_owned);
        action.detail = first_text(draft, &["error_msg"]);
    }
    let is_challenge = action.detail.as_deref() == Some("KDC_ERR_PREAUTH_REQUIRED");
    let outcome = first_text(draft, &["auth_success", "success"]).filter(|_| !is_challenge);
    action.has_succeeded = outcome.and_then(|outcome| parse_outcome(&outcome));
    if let Some(source) = source {
        let verdict = match draft.get_text("conn_state") {
            Some("REJ") => "rejected",
            Some("SF" | "S1" | "S2" | "S3" | "RSTO" | "RSTR") => "allowed",
            _ => "",
        };
        write_connection(draft, source, destination, verdict);
        action.address = Some(source.address.to_string());
    }
    let is_login = matches!(log.as_str(), "ssh" | "ntlm") || draft.get_text("request_type") == Some("AS");
    if is_login && (action.has_succeeded.is_some() || is_challenge) {
        let is_machine = action.user.as_deref().is_some_and(|user| user.ends_with('$'));
        action.write_login(draft, &log, !is_machine);
    } else {
        action.write_fields(draft);
    }
    let services: Vec<&str> = [log.as_str()].into_iter().filter(|log| !log.is_empty()).collect();
    set_product(draft, "zeek", Some(if log == "dns" { "dns" } else { "network_connection" }), &services);
    match log.as_str() {
        "dns" => add_aliases(draft, &[("record_type", "qtype_name"), ("answer", "answers")]),
        "http" => add_aliases(draft, &[("c-uri", "uri"), ("c-useragent", "user_agent")]),
        _ => {}
    }
    true
}

pub(super) fn parse_suricata(draft: &mut EventDraft) -> bool {
    let source = NetworkEndpoint::from_fields(draft, "src_ip", "src_port");
    let (Some(kind), Some(source)) = (first_text(draft, &["event_type"]), source) else { return false };
    // Other products use these names too, but not with a flow or an object named after the type.
    let type_prefix = format!("{kind}.");
    if !has_any(draft, &["flow_id"]) && !draft.fields.keys().any(|field| field.starts_with(&type_prefix)) {
        return false;
    }
    let destination = NetworkEndpoint::from_fields(draft, "dest_ip", "dest_port");
    let action = first_text(draft, &["verdict.action", "alert.action", "flow.action"]).unwrap_or_default();
    write_connection(draft, source, destination, if kind == "drop" { "drop" } else { action.as_str() });
    set_product(draft, "suricata", Some(if kind == "dns" { "dns" } else { "network_connection" }), &[&kind]);
    add_aliases(draft, &[("message", "alert.signature"), ("query", "dns.rrname"), ("query", "dns.queries.rrname")]);
    add_aliases(
        draft,
        &[("record_type", "dns.rrtype"), ("record_type", "dns.queries.rrtype"), ("answer", "dns.answers.rdata")],
    );
    true
}

pub(super) fn parse_osquery(draft: &mut EventDraft) -> bool {
    if !has_any(draft, &["unixTime", "calendarTime"]) {
        return false;
    }
    let action = UserAction {
        user: first_text(draft, &["columns.username", "columns.user"]),
        // The tables of logins call the remote end `host`.
        address: first_text(draft, &["columns.remote_address", "columns.host"])
            .filter(|address| address.parse::<std::net::IpAddr>().is_ok_and(|address| !address.is_unspecified())),
        ..UserAction::default()
    };
    action.write_fields(draft);
    let host = first_text(draft, &["decorations.hostname", "hostIdentifier"]);
    draft.add_device_field(HOST_FIELD, host.as_deref());
    set_product(draft, "osquery", None, &[]);
    true
}
