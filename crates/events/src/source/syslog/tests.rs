use super::*;
use proptest::prelude::*;

/// 2026-06-15 02:05:04 UTC.
const NOW_MS: u64 = 1_781_489_104_000;
/// Five seconds before.
const THEN_MS: u64 = 1_781_489_099_000;

/// The time, host, program and message of a line.
type Said<'a> = (Option<u64>, Option<&'a str>, Option<&'a str>, &'a str);

fn said(line: &Syslog) -> Said<'_> {
    (line.time_ms, line.host.as_deref(), line.program.as_deref(), &line.message)
}

#[test]
fn the_examples_of_rfc_5424_parse() {
    let line = br#"<165>1 2003-10-11T22:14:15.003Z mymachine.example.com evntslog - ID47 [exampleSDID@32473 iut="3" eventSource="App\"lication"][x@1 a="b"] An application event"#;
    let parsed = parse(line, NOW_MS).unwrap();
    assert_eq!((parsed.facility, parsed.severity), (Some(20), Some(5)));
    let expect = (Some(1_065_910_455_003), Some("mymachine.example.com"), Some("evntslog"), "An application event");
    assert_eq!(said(&parsed), expect);
    assert_eq!(parsed.message_id.as_deref(), Some("ID47"));
    assert_eq!(parsed.parameters[1], ("exampleSDID@32473".into(), "eventSource".into(), "App\"lication".into()));
    assert_eq!(parse(b"<34>1 - h p - - -", NOW_MS).unwrap().message, "");
}

#[test]
fn what_servers_send_is_read() {
    let then = Some(THEN_MS);
    for (line, expect) in [
        ("<38>Jun 15 02:04:59 h sshd[1]: Failed", (then, Some("h"), Some("sshd"), "Failed")),
        // Containers, busybox and FreeBSD send syslog(3) without a host.
        ("<38>Jun 15 02:04:59 sshd[1]: Failed", (then, None, Some("sshd"), "Failed")),
        ("<30>Jun 15 02:04:59 charon: 13[MGR] up", (then, None, Some("charon"), "13[MGR] up")),
        ("Jun 15 02:04:59 combo su(pam_unix)[2]: x", (then, Some("combo"), Some("su(pam_unix)"), "x")),
        ("Jun 15 02:04:59 combo syslogd 1.4.1: restart.", (then, Some("combo"), Some("syslogd"), "restart.")),
        ("<13>Jun 15 02:04:59 mac com.apple.xpc[1] (x): y", (then, Some("mac"), Some("com.apple.xpc"), "(x): y")),
        ("<38>Jun 15 02:04:59 big1 info sshd[1]: Failed", (then, Some("big1"), Some("sshd"), "Failed")),
        ("<38>Jun 15 02:04:59 aix1 auth|security:info sshd[1]: x", (then, Some("aix1"), Some("sshd"), "x")),
        ("<38>Jun 15 02:04:59 Message forwarded from aix1: su: x", (then, Some("aix1"), Some("su"), "x")),
        ("<38>2026-06-15T04:04:59+02:00 h go[1]: x", (then, Some("h"), Some("go"), "x")),
        ("<14>2026-06-15T02:04:59.000Z esx1 Hostd: info x", (then, Some("esx1"), Some("Hostd"), "info x")),
        ("<13>Jun 15 02:04:59 2001:db8::1 sshd[1]: x", (then, Some("2001:db8::1"), Some("sshd"), "x")),
        ("<13>Jun 15 02:04:59 fd00:1::1 kernel: x", (then, Some("fd00:1::1"), Some("kernel"), "x")),
        (
            "<13>Jun 15 02:04:59 h last message repeated 2 times",
            (then, Some("h"), None, "last message repeated 2 times"),
        ),
        ("<13>Jun 15 02:04:59 last message repeated 2 times", (then, None, None, "last message repeated 2 times")),
        (
            "[Jun 15 02:04:59] SECURITY[7] res_security_log.c: x",
            (then, None, Some("SECURITY"), "res_security_log.c: x"),
        ),
        ("[Mon Jun 15 02:04:59.000123 2026] [core:error] x", (then, None, None, "[core:error] x")),
        ("2026/06/15 02:04:59 [error] 12#0: *1 x", (then, None, None, "[error] 12#0: *1 x")),
        ("<14>myapp: up", (None, None, Some("myapp"), "up")),
        ("<14>up\0", (None, None, None, "up")),
        ("hello", (None, None, None, "hello")),
        ("<999>x", (None, None, None, "<999>x")),
        ("<13>", (None, None, None, "")),
        ("<13>Jun 15 02:04:59 h", (then, None, None, "h")),
    ] {
        assert_eq!(said(&parse(line.as_bytes(), NOW_MS).unwrap()), expect, "{line}");
    }
}

#[test]
fn a_level_is_no_host() {
    for message in ["ERROR billing run failed", "WARNING billing: late", "Info [main] up", "fatal out of memory"] {
        let line = parse(format!("2026-06-15 02:04:59,000 {message}").as_bytes(), NOW_MS).unwrap();
        assert_eq!(said(&line), (Some(THEN_MS), None, None, message));
    }
    assert_eq!(parse(b"Jun 15 02:04:59 info sshd[1]: x", NOW_MS).unwrap().host.as_deref(), Some("info"));
}

#[test]
fn the_templates_of_rsyslog_and_syslog_ng_give_the_same_line() {
    for line in [
        "Jun 15 02:04:59 h sshd[1]: Failed",
        "2026-06-15T04:04:59.000000+02:00 h sshd[1]: Failed",
        "<38>Jun 15 02:04:59 h sshd[1]: Failed\n",
        "<38>2026-06-15T04:04:59.000000+02:00 h sshd[1]: Failed",
        "<38>1 2026-06-15T04:04:59.000000+02:00 h sshd 1 - -  Failed\n",
        "<38>1 2026-06-15T04:04:59+02:00 h sshd 1 - [meta sequenceId=\"1\"] \u{feff}Failed",
        "2026 Jun 15 02:04:59 h sshd[1]: Failed",
    ] {
        let expect = (Some(THEN_MS), Some("h"), Some("sshd"), "Failed");
        assert_eq!(said(&parse(line.as_bytes(), NOW_MS).unwrap()), expect, "{line}");
    }
}

#[test]
fn what_network_devices_send_is_read() {
    let then = Some(THEN_MS);
    let built = "%ASA-6-302013: Built";
    for (line, expect) in [
        ("<166>%ASA-6-302013: Built", (None, None, None, built)),
        ("<166>Jun 15 2026 02:04:59: %ASA-6-302013: Built", (then, None, None, built)),
        ("<166>Jun 15 2026 02:04:59 fw1 : %ASA-6-302013: Built", (then, Some("fw1"), None, built)),
        ("<166>2026-06-15T02:04:59Z fw1 : %ASA-6-302013: Built", (then, Some("fw1"), None, built)),
        ("<166>:Jun 15 04:04:59 CEST: %ASA-6-302013: Built", (then, None, None, built)),
        ("<189>45: *Jun 15 02:04:59.000: %SYS-5-CONFIG_I: x", (then, None, None, "%SYS-5-CONFIG_I: x")),
        (
            "<189>000045: R1: 000044: .Jun 15 02:04:59.000 UTC: %SYS-5-CONFIG_I: x",
            (then, Some("R1"), None, "%SYS-5-CONFIG_I: x"),
        ),
        ("<189>45: 192.0.2.1: Jun 15 02:04:59.000: %SYS-5-X: x", (then, Some("192.0.2.1"), None, "%SYS-5-X: x")),
        ("192.0.2.1 45: Jun 15 02:04:59.000: %SYS-5-X: x", (then, Some("192.0.2.1"), None, "%SYS-5-X: x")),
        // The clock was not set since the start.
        ("<189>45: *Mar  1 00:01:23.456: %SYS-5-CONFIG_I: x", (None, None, None, "%SYS-5-CONFIG_I: x")),
        ("<189>45: 3w2d: %SYS-5-CONFIG_I: x", (None, None, None, "%SYS-5-CONFIG_I: x")),
        ("<189>: 2026 Jun 15 02:04:59 UTC: %ETHPORT-5-IF_UP: x", (then, None, None, "%ETHPORT-5-IF_UP: x")),
        (
            "<134>WLC1: *Dot1x_Task_0: Jun 15 02:04:59.000: #DOT1X-3-ABORT: x",
            (then, Some("WLC1"), None, "#DOT1X-3-ABORT: x"),
        ),
        (
            "<134>1 1781489099.000247467 MX84 flows allow src=192.0.2.7",
            (then, Some("MX84"), None, "flows allow src=192.0.2.7"),
        ),
        (
            "<189>date=2026-06-15 time=02:04:59 devname=\"FGT\"",
            (None, None, None, "date=2026-06-15 time=02:04:59 devname=\"FGT\""),
        ),
        (
            "<134>1 2026-06-15T02:04:59Z gw CheckPoint 18160 - [action:\"Accept\"; flags:\"1\";]",
            (then, Some("gw"), Some("CheckPoint"), "[action:\"Accept\"; flags:\"1\";]"),
        ),
        (
            "<134>1 2026-06-15 02:04:59 gw CheckPoint 18160 - [action:\"Accept\"; ]",
            (then, Some("gw"), Some("CheckPoint"), "[action:\"Accept\"; ]"),
        ),
        (
            "<14>Jun 15 02:04:59 PA-VM 1,2026/06/15 02:04:59,01,TRAFFIC",
            (then, Some("PA-VM"), None, "1,2026/06/15 02:04:59,01,TRAFFIC"),
        ),
        (
            "<14>Jun 15 02:04:59 1,2026/06/15 02:04:59,01,TRAFFIC",
            (then, None, None, "1,2026/06/15 02:04:59,01,TRAFFIC"),
        ),
        (
            "<134>Jun 15 02:04:59 fw CEF:0|Acme|Wall|1|100|refused|5|src=192.0.2.7",
            (then, Some("fw"), None, "CEF:0|Acme|Wall|1|100|refused|5|src=192.0.2.7"),
        ),
        (
            "<13>Jun 15 02:04:59 h LEEF:1.0|Acme|Wall|1.0|100|src=192.0.2.7",
            (then, Some("h"), None, "LEEF:1.0|Acme|Wall|1.0|100|src=192.0.2.7"),
        ),
        ("<189> JUN 15 02:04:59 10.1.1.1-1 TRAPMGR[1]: x", (then, Some("10.1.1.1-1"), Some("TRAPMGR"), "x")),
        ("<190>Jun 15 02:04:59 2026 sw1 %%10SHELL/6/CMD: x", (then, Some("sw1"), None, "%%10SHELL/6/CMD: x")),
        ("<30>system,info,account user ann logged in", (None, None, None, "system,info,account user ann logged in")),
        ("<13>Jun 15 02:04:59 h User login: ann failed", (then, Some("h"), None, "User login: ann failed")),
        ("<38>Jun 15 02:04:59 app1 Link down: port 3", (then, Some("app1"), None, "Link down: port 3")),
        ("<38>Jun 15 02:04:59 app1 [error] upstream: x", (then, Some("app1"), None, "[error] upstream: x")),
        ("<134>2026-06-15 02:04:59 sw1 61209 login failed", (then, Some("sw1"), None, "61209 login failed")),
    ] {
        assert_eq!(said(&parse(line.as_bytes(), NOW_MS).unwrap()), expect, "{line}");
    }
    let id = |line: &str| parse(line.as_bytes(), NOW_MS).unwrap().message_id;
    assert_eq!(id("<166>%ASA-6-302013: Built").as_deref(), Some("ASA-6-302013"));
    assert_eq!(
        id("<189>Jun 15 02:04:59 192.0.2.1 45: *Jun 15 02:04:59: %SYS-5-CONFIG_I: x").as_deref(),
        Some("SYS-5-CONFIG_I")
    );
    assert_eq!(id("<13>Jun 15 02:04:59 h p: 100%: done"), None);
}

#[test]
fn a_part_of_the_header_that_cannot_be_read_costs_that_part() {
    let then = Some(THEN_MS);
    for (line, expect) in [
        ("<13>1 2026-13-45T02:04:59Z h p 7 - - x", (None, Some("h"), Some("p"), "x")),
        ("<13>1 1970-01-01T00:00:07Z h p 7 - - x", (None, Some("h"), Some("p"), "x")),
        ("<13>2  2026-06-15T02:04:59Z h p 7 - - x", (then, Some("h"), Some("p"), "x")),
        ("<13>1 2026-06-15T02:04:59Z h p 7 - no data", (then, Some("h"), Some("p"), "no data")),
        ("<13>1 2026-06-15T02:04:59Z h p - - [a b=\"c", (then, Some("h"), Some("p"), "[a b=\"c")),
        ("<13>1 2026-06-15T02:04:59Z h p - - [a b=\"c\"][warn] [x] y", (then, Some("h"), Some("p"), "[x] y")),
        (
            "<13>1 2026-06-15T02:04:59Z h LEEF:1.0|A|B C|1 2|3|x=a b c",
            (then, Some("h"), None, "LEEF:1.0|A|B C|1 2|3|x=a b c"),
        ),
        ("<13>1 2026-06-15T02:04:59Z h short one", (then, Some("h"), None, "short one")),
        ("<13>5 packets lost", (None, None, None, "5 packets lost")),
        ("<13>Foo 99 x", (None, None, None, "Foo 99 x")),
        ("<13>Feb 30 02:04:59 h p: x", (None, None, None, "Feb 30 02:04:59 h p: x")),
    ] {
        assert_eq!(said(&parse(line.as_bytes(), NOW_MS).unwrap()), expect, "{line}");
    }
    assert_eq!(parse(b"  ", NOW_MS), Err(RejectReason::Empty));
    let latin = parse(b"<38>Jun 15 02:04:59 h login[1]: FAILED LOGIN for M\xfcller", NOW_MS).unwrap();
    assert_eq!(latin.message, "FAILED LOGIN for Müller");
    let many = format!("<13>1 - h p - - [a {}] x", "k=\"v\" ".repeat(500).trim_end());
    let parsed = parse(many.as_bytes(), NOW_MS).unwrap();
    assert_eq!((parsed.parameters.len(), parsed.message.as_str()), (PARAMETERS_MAX, "x"));
}

#[test]
fn a_message_that_was_repeated_counts_as_often() {
    let line =
        b"<38>Jun 15 02:04:59 h sshd[1]: message repeated 5 times: [ Failed password for root from ::1 port 4 ssh2]";
    let parsed = parse(line, NOW_MS).unwrap();
    assert_eq!((parsed.repeated, parsed.message.as_str()), (Some(5), "Failed password for root from ::1 port 4 ssh2"));
    assert_eq!((count(line, b"", 100), count(line, b"", 3)), ((5, false), (3, false)));
    // A user who can choose a name must not be able to change the count.
    let forged =
        b"<38>Jun 15 02:04:59 h sshd[1]: Failed password for message repeated 9 times: [ x] from ::1 port 4 ssh2";
    assert_eq!(count(forged, b"", 100), (1, false));
    assert_eq!(count(b"<38>Jun 15 02:04:59 h sshd[1]: message repeated 0 times: [ x]", b"", 100), (1, false));
    let last = b"<38>Jun 15 02:04:59 h sshd[1]: Failed password for root from ::1 port 4 ssh2";
    for (line, expect) in [
        ("<38>Jun 15 02:05:03 h last message repeated 5 times", (5, true)),
        ("Jun 15 02:05:03 h --- last message repeated 1 time ---", (1, true)),
        ("<38>Jun 15 02:05:03 other last message repeated 5 times", (1, false)),
        ("<38>Jun 15 02:05:03 h sshd[1]: login of last message repeated 5 times", (1, false)),
    ] {
        assert_eq!(count(line.as_bytes(), last, 100), expect, "{line}");
    }
}

proptest! {
    #[test]
    fn whatever_holds_anything_is_an_event(bytes: Vec<u8>, received_ms: u64) {
        let is_empty = text::line(&bytes).trim_matches(|c: char| c.is_whitespace() || c == '\0').is_empty();
        prop_assert!(is_empty || parse(&bytes, received_ms).is_ok());
    }
    #[test]
    fn nearly_syslog_never_panics(text in "<[0-9]{1,3}>(1 )?([A-Z][a-z]{2} {1,2}[0-9]{1,2} )?[0-9:.]{0,9}\\PC*") {
        prop_assert!(parse(text.as_bytes(), NOW_MS).is_ok());
    }
}
