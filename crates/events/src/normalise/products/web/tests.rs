//! Lines as nginx, Apache and Caddy write them.

use crate::normalise::draft::EventDraft;
use crate::normalise::{shipper, syslog};
use proptest::prelude::*;
use serde_json::{Value, json};

const NOW_MS: u64 = 1_781_489_104_000;
const LOG_TIME: &str = "[15/Jun/2026:04:04:59 +0200]";

#[track_caller]
fn assert_fields(line: &str, expected: &Value) -> EventDraft {
    let parse = if line.starts_with('{') { shipper::to_draft } else { syslog::to_draft };
    let draft = parse(line.as_bytes(), NOW_MS).unwrap();
    assert_eq!(draft.get_text("unmapped.parser"), Some("web"), "{line}");
    for (field, value) in expected.as_object().unwrap() {
        assert_eq!(draft.fields.get(field).unwrap_or(&Value::Null), value, "{field} of {line}");
    }
    draft
}

#[test]
fn web_request_parses_identically_from_every_access_log_format() {
    let expected = json!({"src_endpoint.ip": "2001:db8::9", "cs-method": "GET", "cs-uri-stem": "/a", "sc-status": 200,
        "cs-uri-query": ["/a?f=1", "f=1"], "sc-bytes": 512, "cs-user-agent": "curl \"8\"", "cs-referer": null});
    let common = format!("2001:db8::9 - - {LOG_TIME} \"GET /a?f=1 HTTP/1.1\" 200 512");
    let nginx = json!({"time_iso8601": "2026-06-15T04:04:59+02:00", "remote_addr": "2001:db8::9", "status": "200",
        "request": "GET /a?f=1 HTTP/1.1", "body_bytes_sent": "512", "http_referer": "",
        "http_user_agent": "curl \"8\""});
    let caddy = json!({"ts": 1_781_489_099, "msg": "handled request", "status": 200, "size": 512, "request": {
        "remote_ip": "2001:db8::9", "method": "GET", "uri": "/a?f=1", "headers": {"User-Agent": ["curl \"8\""]}}});
    for line in [
        format!(r#"{common} "-" "curl \x228\x22" "1.1.1.1" 0.004"#),
        format!(r#"shop.example:443 {common} "-" "curl \"8\"""#),
        format!(r#"<190>Jun 15 04:04:59 web1 nginx: {common} "-" "curl \x228\x22""#),
        nginx.to_string(),
        caddy.to_string(),
    ] {
        let draft = assert_fields(&line, &expected);
        assert_eq!((draft.class_uid, draft.activity_id, draft.time_ms), (4002, 3, 1_781_489_099_000), "{line}");
        assert_eq!(draft.logsource.category.as_deref(), Some("webserver"));
    }
    assert_fields(&format!("shop.example:443 {common}"), &json!({"cs-host": "shop.example", "cs-user-agent": null}));
}

#[test]
fn access_log_parser_keeps_address_and_text_of_malformed_request() {
    for (request, method, target) in [
        ("", None, None),
        ("-", None, None),
        (r"\x16\x03\x01", None, Some(r"\x16\x03\x01")),
        ("GET /a/../../../etc/passwd", Some("GET"), Some("/a/../../../etc/passwd")),
        (r#"GET /a b\" 200 1 \\ HTTP/1.1"#, Some("GET"), Some(r#"/a b" 200 1 \"#)),
    ] {
        let expected = json!({"c-ip": "192.0.2.9", "cs-method": method, "cs-uri-query": target, "sc-status": 400});
        assert_fields(&format!("192.0.2.9 - - {LOG_TIME} \"{request}\" 400 - \"-\" \"-\""), &expected);
    }
}

#[test]
fn only_http_401_with_user_name_counts_as_failed_login() {
    let line = |user: &str| format!("192.0.2.9 - {user} {LOG_TIME} \"GET /admin HTTP/1.1\" 401 179");
    let expected = json!({"user.name": "Ann [x] \"Lee", "status_id": 2, "cs-uri-stem": "/admin", "c-ip": "192.0.2.9"});
    let draft = assert_fields(&line(r"Ann [x] \x22Lee"), &expected);
    assert_eq!((draft.class_uid, draft.activity_id), (3002, 1));
    assert_eq!(assert_fields(&line("-"), &json!({"status_id": null})).class_uid, 4002);
}

#[test]
fn error_log_parser_extracts_service_client_and_user() {
    let nginx = "2026/06/15 02:04:59 [error] 12#12: *1";
    let apache = "[Mon Jun 15 02:04:59.000123 2026] [auth_basic:error] [pid 1:tid 2]";
    for (line, service, client, user) in [
        (format!("{nginx} user \"ann\": password mismatch, client: ::2, server: a"), "nginx", Some("::2"), Some("ann")),
        (format!("{nginx} open() \"/, client: 1.1.1.1,\" failed, client: ::2, server: a"), "nginx", None, None),
        (format!("{apache} [client ::2:4022] AH01618: user ann not found: /"), "apache", Some("::2"), Some("ann")),
        ("[Mon Jun 15 02:04:59 2026] [notice] child pid 7 exit signal".to_owned(), "apache", None, None),
    ] {
        let draft = assert_fields(&line, &json!({"src_endpoint.ip": client, "user.name": user}));
        assert_eq!(draft.time_ms, 1_781_489_099_000, "{line}");
        assert!(draft.logsource.services.iter().any(|name| &**name == service), "{line}");
    }
}

proptest! {
    #[test]
    fn user_name_and_request_cannot_forge_address_in_access_log(user in "(\\] | \\[|\\PC){1,9}", request in "(\\\\|\"|\\PC){0,20}") {
        let escape = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
        let line = format!("192.0.2.9 - {} {LOG_TIME} \"{}\" 404 7", escape(&user), escape(&request));
        assert_fields(&line, &json!({"src_endpoint.ip": "192.0.2.9", "sc-status": 404, "sc-bytes": 7}));
    }
    #[test]
    fn malformed_web_logs_never_panic(text in "(2026/|\\[|\\] |\"| - |error|1#1: |\\\\x|\\PC){1,24}") {
        let _ = syslog::to_draft(text.as_bytes(), NOW_MS);
    }
}
