//! Tests that all delivered events and findings conform to OCSF's own schema with its types, enumerations and
//! constraints.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::ocsf_schema as ocsf;

use events::{RawEvent, SourceKind};
use ocsf::schema_errors;
use pipeline::record::Record;
use pipeline::transform::{TransformConfig, TransformOutput};
use serde_json::{Value, json};
use std::path::Path;

const NOW_MS: u64 = 1_795_467_600_000;

/// Normalises a line without settings and returns the body that sinks receive.
fn sink_body(source: SourceKind, line: &str) -> Value {
    let raw = RawEvent { source, received_ms: NOW_MS, position: None, bytes: line.to_owned().into() };
    let config: TransformConfig = toml::from_str("type = 'normalise'").unwrap();
    let mut out = TransformOutput::default();
    config.open(Path::new(".")).unwrap().apply(Record::from(raw), &mut out);
    let rejected: Vec<String> = out.rejected.iter().map(|(_, reason)| reason.to_string()).collect();
    let [(_, record)] = &out.passed[..] else { panic!("{line}: {rejected:?}") };
    serde_json::from_str(&record.to_notification("platform").body).unwrap()
}

#[track_caller]
fn assert_valid_ocsf(source: SourceKind, lines: impl IntoIterator<Item = String>) {
    let mut messages = Vec::new();
    for line in lines {
        let event = sink_body(source, &line);
        messages.extend(schema_errors(&event).into_iter().map(|error| format!("{error}\n    {line}\n    {event}")));
    }
    messages.truncate(20);
    assert!(messages.is_empty(), "{}", messages.join("\n"));
}

/// The platform's actions, and possible future ones.
const ACTIONS: [&str; 34] = [
    "login",
    "login.failed",
    "logout",
    "session.refused",
    "record.view",
    "record.query",
    "record.put",
    "record.patch",
    "record.delete",
    "transaction",
    "conflict.view",
    "request.replay",
    "tenant.create",
    "tenant.update",
    "table.create",
    "user.create",
    "user.update",
    "user.password",
    "user.lock",
    "role.grant",
    "role.revoke",
    "denied",
    "audit.view",
    "audit.anchor",
    "incident.update",
    "alert.raised",
    "ingest",
    "archive.expire",
    "archive.full",
    "config.update",
    "cluster.bootstrap",
    "replication.silence",
    "something",
    "x.y",
];

#[test]
fn all_audit_entries_are_valid_ocsf() {
    let mut lines = Vec::new();
    for action in ACTIONS {
        for outcome in ["success", "failure", "denied"] {
            let minimal = json!({"v": 1, "time_ms": NOW_MS, "region": "eu", "node": "eu-1", "group": 0, "action": action,
                "outcome": outcome});
            let mut full = minimal.clone();
            for (name, value) in [
                ("reason", json!("password")),
                ("tenant", json!("acme")),
                ("user", json!("ann")),
                ("session", json!("s-1")),
                ("address", json!("203.0.113.9")),
                ("resource", json!("tenants/acme/users/ann")),
                ("fields", json!(["a", "b"])),
                ("request_id", json!("r-1")),
                ("detail_digest", json!("00ff")),
            ] {
                let mut partial = minimal.clone();
                partial[name] = value.clone();
                full[name] = value;
                lines.push(partial.to_string());
            }
            lines.extend([minimal.to_string(), full.to_string()]);
        }
    }
    assert_valid_ocsf(SourceKind::Audit, lines);
}

#[test]
fn syslog_lines_normalise_to_valid_ocsf() {
    let lines = [
        "<38>Jun 15 02:04:59 h sshd[1]: Failed password for ann from 203.0.113.9 port 4 ssh2",
        "<38>Jun 15 02:04:59 h sshd[1]: Accepted publickey for ann from gate.example port 4 ssh2",
        "Jun 14 15:16:01 combo sshd(pam_unix)[19939]: authentication failure; logname= uid=0 euid=0 tty=NODEVssh ruser= rhost=218.188.2.4 ",
        "Jun 14 15:16:02 combo sshd(pam_unix)[19937]: check pass; user unknown",
        "Jun 15 04:06:18 combo su(pam_unix)[21416]: session opened for user cyrus by (uid=0)",
        "Jun 15 04:06:19 combo su(pam_unix)[21416]: session closed for user cyrus",
        "Jun 15 04:06:20 combo logrotate: ALERT exited abnormally with [1]",
        "Jun 15 04:06:20 combo a[b]: no number",
        "Jun 15 04:06:20 combo 1",
        "<165>1 2003-10-11T22:14:15.003Z m.example.com evntslog 8710 ID47 [exampleSDID@32473 iut=\"3\"] An event",
        "<165>1 - - - - - - nothing",
    ];
    assert_valid_ocsf(SourceKind::Syslog, lines.map(str::to_owned));
}

#[test]
#[ignore = "needs HOLDFAST_TEST_DATA"]
fn real_linux_syslog_sample_normalises_to_valid_ocsf() {
    let folder = std::env::var_os("HOLDFAST_TEST_DATA").expect("HOLDFAST_TEST_DATA is set");
    let path = Path::new(&folder).join("loghub/Linux_2k.log");
    assert!(path.is_absolute(), "HOLDFAST_TEST_DATA must be an absolute path");
    let text = std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    assert_valid_ocsf(SourceKind::Syslog, String::from_utf8_lossy(&text).lines().map(str::to_owned));
}

#[test]
fn badge_and_otlp_records_are_valid_ocsf() {
    let badge = json!({"time_ms": 9, "badge": "00-12", "person": "ann", "person_kind": "visitor", "door": "D4",
        "site": "Berlin", "region": "eu", "direction": "in", "outcome": "denied", "reason": "expired", "host": "bob",
        "other": {"floor": "3"}});
    let minimal = json!({"time_ms": 9, "badge": "00-12"});
    assert_valid_ocsf(SourceKind::Badge, [badge.to_string(), minimal.to_string()]);
    let record = json!({"time_unix_nano": 1_795_467_600_123_456_789_u64, "severity_number": 17, "severity_text": "ERROR",
        "body": "login failed", "trace_id": "5b8a", "event_name": "login",
        "attributes": {"enduser.id": "ann", "client.address": "203.0.113.9"},
        "resource": {"service.name": "shop", "host.name": "h1", "os.type": "linux", "k8s": {"pod": "p"}},
        "scope": {"name": "auth"}});
    let attributes = json!({"client.address": "gate.example", "process.executable.name": "x"});
    let unusual = json!({"body": {"a": 1}, "attributes": attributes});
    for record in [record, unusual, json!({"body": "x"})] {
        let mut errors = schema_errors(&sink_body(SourceKind::Otlp, &record.to_string()));
        // An application's own attributes keep their names.
        errors.retain(|error| !error.ends_with(": is not in the schema"));
        assert_eq!(errors, Vec::<String>::new(), "{record}");
    }
}
