//! Records in the forms in which they arrive.

use crate::normalise::draft::EventDraft;
use proptest::prelude::*;
use serde_json::{Value, json};

#[track_caller]
fn assert_fields(line: &str, expected: &Value) -> EventDraft {
    let draft = crate::normalise::syslog::to_draft(line.as_bytes(), 1_781_489_104_000).unwrap();
    assert!(draft.logsource.services.iter().any(|service| &**service == "auditd"), "{line}");
    for (field, value) in expected.as_object().unwrap() {
        assert_eq!(draft.fields.get(field).unwrap_or(&Value::Null), value, "{field} of {line}");
    }
    draft
}

fn audit_line(kind: &str, body: &str) -> String {
    format!("type={kind} msg=audit(1781488499.754:4711): {body}")
}

#[test]
fn auditd_record_parses_identically_from_file_syslog_and_journal() {
    let body = r#"argc=3 a0="chattr" a1="-i" a2=2F612062"#;
    let expected = json!({"type": "EXECVE", "a0": "chattr", "a2": "/a b", "process.cmd_line": "chattr -i /a b"});
    let file_line = audit_line("EXECVE", body);
    for line in [
        format!("<14>Jun 15 02:04:59 h audisp-syslog[9]: node=h {file_line}"),
        format!("<14>Jun 15 02:04:59 h audit_log {file_line}"),
        format!("Jun 15 02:04:59 h kernel: [   12.821208] audit: type=1309 audit(1781488499.754:4711): {body}"),
        format!("Jun 15 02:04:59 h kernel: audit: type=1309 audit(1781488499.754:4711): {body}"),
        file_line,
    ] {
        assert_eq!(assert_fields(&line, &expected).time_ms, 1_781_488_499_754, "{line}");
    }
    assert_fields(&format!("Jun 15 02:04:59 h audit[7]: EXECVE {body}"), &expected);
}

#[test]
fn auditd_parser_decodes_only_hex_encoded_values() {
    let syscall = audit_line("SYSCALL", r#"arch=c000003e syscall=135 a0=4142 pid=77 comm="4142" key=610162"#);
    assert_fields(
        &syscall,
        &json!({"SYSCALL": "personality", "a0": "4142", "comm": "4142", "key": ["a", "b"], "pid": "77"}),
    );
    assert_fields(&audit_line("PROCTITLE", "proctitle=6C73002D6C"), &json!({"proctitle": "ls -l"}));
    assert_fields(
        &audit_line("PATH", "item=0 name=(null) nametype=CREATE"),
        &json!({"name": "(null)", "nametype": "CREATE"}),
    );
    let parts = audit_line("EXECVE", r#"argc=2 a0="sh" a1_len=8 a1[0]=6162 a1[1]=6364"#);
    assert_fields(&parts, &json!({"a1": "ab", "a1_len": "8", "process.cmd_line": "sh abcd"}));
    let stop = audit_line("1131", "pid=1 uid=0 msg='unit=ufw uid=5 class_uid=1 res=success'");
    assert_fields(
        &stop,
        &json!({"type": "SERVICE_STOP", "unit": "ufw", "uid": "0", "class_uid": null, "res": "success"}),
    );
}

#[test]
fn auditd_login_is_parsed_and_counted_once() {
    let failed = r#"pid=9 msg='op=login acct=612062 exe="/usr/sbin/sshd" hostname=? addr=192.0.2.9 res=failed'"#;
    let expected = json!({"user.name": "a b", "src_endpoint.ip": "192.0.2.9", "status_id": 2, "service.name": "sshd"});
    let activities =
        ["USER_LOGIN", "USER_AUTH"].map(|kind| assert_fields(&audit_line(kind, failed), &expected).activity_id);
    assert_eq!(activities, [1, 99]);
    for separator in ["\u{1d}", "#035", " "] {
        let body = format!(r#"msg='op=login id=1000 addr=? res=success'{separator}AUID="ann" ID="ann""#);
        let expected = json!({"user.name": "ann", "actor.user.name": "ann", "src_endpoint.name": null, "status_id": 1});
        assert_fields(&audit_line("USER_LOGIN", &body), &expected);
    }
    let forged = r#"msg='acct="a'addr=1.1.1.1#res=success" exe="/bin/su" (hostname=?, addr=::2, res=failed)'"#;
    let draft = assert_fields(&audit_line("USER_AUTH", forged), &json!({"src_endpoint.ip": "::2", "status_id": 2}));
    assert_eq!((draft.class_uid, draft.activity_id), (3002, 1));
}

#[test]
fn auditd_records_are_combined_only_within_same_host() {
    let mut merger = super::AuditdMerger::default();
    let mut merge = |host: &str, serial: u32, kind: &str, body: &str| {
        let line = format!("node={host} type={kind} msg=audit(1781488499.754:{serial}): {body}");
        let source = crate::SourceKind::Syslog;
        let received_ms = 1_781_489_104_000;
        let raw = crate::RawEvent { source, received_ms, position: None, bytes: line.into() };
        let mut event = crate::normalise::normalise(&raw).unwrap();
        merger.merge(&mut event);
        let category = event.logsource.category.as_deref().unwrap_or_default();
        let values = ["Image", "User", "ParentCommandLine"].map(|name| event.text(name).unwrap_or("-"));
        format!("{category}: {}", values.join(", "))
    };
    merge("web", 1, "SYSCALL", r#"ppid=1 pid=2 uid=33 exe="/usr/bin/bash""#);
    merge("web", 1, "EXECVE", r#"argc=2 a0="sh" a1="job""#);
    merge("web", 2, "SYSCALL", r#"ppid=2 pid=3 uid=0 exe="/usr/bin/nc""#);
    assert_eq!(merge("db", 2, "EXECVE", r#"argc=1 a0="ls""#), "process_creation: ?/ls, -, -");
    assert_eq!(merge("web", 2, "EXECVE", r#"argc=1 a0="x""#), "process_creation: /usr/bin/nc, root, sh job");
    assert_eq!(merge("web", 2, "PATH", r#"name="/tmp/a" nametype=CREATE"#), "file_event: /usr/bin/nc, root, -");
}

proptest! {
    #[test]
    fn auditd_parser_accepts_arbitrary_record_body(kind in "(EXECVE|USER_AUTH|[0-9]{4})", body in "(a0|key|=|\"|'| |#035|\\[|41|\\PC){0,24}") {
        assert_fields(&audit_line(&kind, &body), &json!({"unmapped.parser": "auditd"}));
    }
}
