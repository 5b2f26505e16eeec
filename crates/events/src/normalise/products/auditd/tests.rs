//! Records in the forms in which they arrive.

use crate::normalise::draft::Draft;
use proptest::prelude::*;
use serde_json::{Value, json};

#[track_caller]
fn check(line: &str, expect: &Value) -> Draft {
    let draft = crate::normalise::syslog::draft(line.as_bytes(), 1_781_489_104_000).unwrap();
    assert!(draft.logsource.services.iter().any(|service| &**service == "auditd"), "{line}");
    for (field, value) in expect.as_object().unwrap() {
        assert_eq!(draft.fields.get(field).unwrap_or(&Value::Null), value, "{field} of {line}");
    }
    draft
}

fn record(kind: &str, body: &str) -> String {
    format!("type={kind} msg=audit(1781488499.754:4711): {body}")
}

#[test]
fn a_record_is_the_same_from_file_syslog_kernel_and_journal() {
    let body = r#"argc=3 a0="chattr" a1="-i" a2=2F612062"#;
    let expect = json!({"type": "EXECVE", "a0": "chattr", "a2": "/a b", "process.cmd_line": "chattr -i /a b"});
    let own = record("EXECVE", body);
    for line in [
        format!("<14>Jun 15 02:04:59 h audisp-syslog[9]: node=h {own}"),
        format!("<14>Jun 15 02:04:59 h audit_log {own}"),
        format!("Jun 15 02:04:59 h kernel: [   12.821208] audit: type=1309 audit(1781488499.754:4711): {body}"),
        format!("Jun 15 02:04:59 h kernel: audit: type=1309 audit(1781488499.754:4711): {body}"),
        own,
    ] {
        assert_eq!(check(&line, &expect).time_ms, 1_781_488_499_754, "{line}");
    }
    check(&format!("Jun 15 02:04:59 h audit[7]: EXECVE {body}"), &expect);
}

#[test]
fn only_encoded_values_are_decoded() {
    let call = record("SYSCALL", r#"arch=c000003e syscall=135 a0=4142 pid=77 comm="4142" key=610162"#);
    check(&call, &json!({"SYSCALL": "personality", "a0": "4142", "comm": "4142", "key": ["a", "b"], "pid": "77"}));
    check(&record("PROCTITLE", "proctitle=6C73002D6C"), &json!({"proctitle": "ls -l"}));
    check(&record("PATH", "item=0 name=(null) nametype=CREATE"), &json!({"name": "(null)", "nametype": "CREATE"}));
    let parts = record("EXECVE", r#"argc=2 a0="sh" a1_len=8 a1[0]=6162 a1[1]=6364"#);
    check(&parts, &json!({"a1": "ab", "a1_len": "8", "process.cmd_line": "sh abcd"}));
    let stop = record("1131", "pid=1 uid=0 msg='unit=ufw uid=5 class_uid=1 res=success'");
    check(&stop, &json!({"type": "SERVICE_STOP", "unit": "ufw", "uid": "0", "class_uid": null, "res": "success"}));
}

#[test]
fn a_login_has_user_address_and_outcome_and_counts_once() {
    let failed = r#"pid=9 msg='op=login acct=612062 exe="/usr/sbin/sshd" hostname=? addr=192.0.2.9 res=failed'"#;
    let expect = json!({"user.name": "a b", "src_endpoint.ip": "192.0.2.9", "status_id": 2, "service.name": "sshd"});
    let activities = ["USER_LOGIN", "USER_AUTH"].map(|kind| check(&record(kind, failed), &expect).activity_id);
    assert_eq!(activities, [1, 99]);
    for separator in ["\u{1d}", "#035", " "] {
        let body = format!(r#"msg='op=login id=1000 addr=? res=success'{separator}AUID="ann" ID="ann""#);
        let expect = json!({"user.name": "ann", "actor.user.name": "ann", "src_endpoint.name": null, "status_id": 1});
        check(&record("USER_LOGIN", &body), &expect);
    }
    let forged = r#"msg='acct="a'addr=1.1.1.1#res=success" exe="/bin/su" (hostname=?, addr=::2, res=failed)'"#;
    let draft = check(&record("USER_AUTH", forged), &json!({"src_endpoint.ip": "::2", "status_id": 2}));
    assert_eq!((draft.class_uid, draft.activity_id), (3002, 1));
}

#[test]
fn a_process_gets_its_program_and_parent_from_earlier_records_of_its_host() {
    let mut actions = super::Actions::default();
    let mut merged = |host: &str, serial: u32, kind: &str, body: &str| {
        let line = format!("node={host} type={kind} msg=audit(1781488499.754:{serial}): {body}");
        let source = crate::SourceKind::Syslog;
        let received_ms = 1_781_489_104_000;
        let raw = crate::RawEvent { source, received_ms, position: None, bytes: line.into() };
        let mut event = crate::normalise::normalise(&raw).unwrap();
        actions.merge(&mut event);
        let category = event.logsource.category.as_deref().unwrap_or_default();
        let values = ["Image", "User", "ParentCommandLine"].map(|name| event.text(name).unwrap_or("-"));
        format!("{category}: {}", values.join(", "))
    };
    merged("web", 1, "SYSCALL", r#"ppid=1 pid=2 uid=33 exe="/usr/bin/bash""#);
    merged("web", 1, "EXECVE", r#"argc=2 a0="sh" a1="job""#);
    merged("web", 2, "SYSCALL", r#"ppid=2 pid=3 uid=0 exe="/usr/bin/nc""#);
    assert_eq!(merged("db", 2, "EXECVE", r#"argc=1 a0="ls""#), "process_creation: ?/ls, -, -");
    assert_eq!(merged("web", 2, "EXECVE", r#"argc=1 a0="x""#), "process_creation: /usr/bin/nc, root, sh job");
    assert_eq!(merged("web", 2, "PATH", r#"name="/tmp/a" nametype=CREATE"#), "file_event: /usr/bin/nc, root, -");
}

proptest! {
    #[test]
    fn any_body_is_a_record(kind in "(EXECVE|USER_AUTH|[0-9]{4})", body in "(a0|key|=|\"|'| |#035|\\[|41|\\PC){0,24}") {
        check(&record(&kind, &body), &json!({"unmapped.parser": "auditd"}));
    }
}
