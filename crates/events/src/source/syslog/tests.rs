use super::*;
use proptest::prelude::*;

/// 2026-06-15 02:05:04 UTC.
const NOW_MS: u64 = 1_781_489_104_000;
/// Five seconds before.
const SENT_MS: u64 = 1_781_489_099_000;

/// The time, host, program and message of a line.
type LineSummary<'a> = (Option<u64>, Option<&'a str>, Option<&'a str>, &'a str);

fn summarise(line: &SyslogLine) -> LineSummary<'_> {
    (line.time_ms, line.host.as_deref(), line.program.as_deref(), &line.message)
}

#[test]
fn syslog_parser_reads_rfc_5424_examples() {
    let line = br#"<165>1 2003-10-11T22:14:15.003Z mymachine.example.com evntslog - ID47 [exampleSDID@32473 iut="3" eventSource="App\"lication"][x@1 a="b"] An application event"#;
    let parsed = parse(line, NOW_MS).unwrap();
    assert_eq!((parsed.facility, parsed.severity), (Some(20), Some(5)));
    let expected = (Some(1_065_910_455_003), Some("mymachine.example.com"), Some("evntslog"), "An application event");
    assert_eq!(summarise(&parsed), expected);
    assert_eq!(parsed.message_id.as_deref(), Some("ID47"));
    assert_eq!(parsed.parameters[1], ("exampleSDID@32473".into(), "eventSource".into(), "App\"lication".into()));
    assert_eq!(parse(b"<34>1 - h p - - -", NOW_MS).unwrap().message, "");
}

#[test]
fn syslog_parser_reads_server_log_formats() {
    let sent = Some(SENT_MS);
    for (line, expected) in [
        ("<38>Jun 15 02:04:59 h sshd[1]: Failed", (sent, Some("h"), Some("sshd"), "Failed")),
        // Containers, busybox and FreeBSD send syslog(3) without a host.
        ("<38>Jun 15 02:04:59 sshd[1]: Failed", (sent, None, Some("sshd"), "Failed")),
        ("<30>Jun 15 02:04:59 charon: 13[MGR] up", (sent, None, Some("charon"), "13[MGR] up")),
        ("Jun 15 02:04:59 combo su(pam_unix)[2]: x", (sent, Some("combo"), Some("su(pam_unix)"), "x")),
        ("Jun 15 02:04:59 combo syslogd 1.4.1: restart.", (sent, Some("combo"), Some("syslogd"), "restart.")),
        ("<13>Jun 15 02:04:59 mac com.apple.xpc[1] (x): y", (sent, Some("mac"), Some("com.apple.xpc"), "(x): y")),
        ("<38>Jun 15 02:04:59 big1 info sshd[1]: Failed", (sent, Some("big1"), Some("sshd"), "Failed")),
        ("<38>Jun 15 02:04:59 aix1 auth|security:info sshd[1]: x", (sent, Some("aix1"), Some("sshd"), "x")),
        ("<38>Jun 15 02:04:59 Message forwarded from aix1: su: x", (sent, Some("aix1"), Some("su"), "x")),
        ("<38>2026-06-15T04:04:59+02:00 h go[1]: x", (sent, Some("h"), Some("go"), "x")),
        ("<14>2026-06-15T02:04:59.000Z esx1 Hostd: info x", (sent, Some("esx1"), Some("Hostd"), "info x")),
        ("<13>Jun 15 02:04:59 2001:db8::1 sshd[1]: x", (sent, Some("2001:db8::1"), Some("sshd"), "x")),
        ("<13>Jun 15 02:04:59 fd00:1::1 kernel: x", (sent, Some("fd00:1::1"), Some("kernel"), "x")),
        (
            "<13>Jun 15 02:04:59 h last message repeated 2 times",
            (sent, Some("h"), None, "last message repeated 2 times"),
        ),
        ("<13>Jun 15 02:04:59 last message repeated 2 times", (sent, None, None, "last message repeated 2 times")),
        (
            "[Jun 15 02:04:59] SECURITY[7] res_security_log.c: x",
            (sent, None, Some("SECURITY"), "res_security_log.c: x"),
        ),
        ("[Mon Jun 15 02:04:59.000123 2026] [core:error] x", (sent, None, None, "[core:error] x")),
        ("2026/06/15 02:04:59 [error] 12#0: *1 x", (sent, None, None, "[error] 12#0: *1 x")),
        ("<14>myapp: up", (None, None, Some("myapp"), "up")),
        ("<14>up\0", (None, None, None, "up")),
        ("hello", (None, None, None, "hello")),
        ("<999>x", (None, None, None, "<999>x")),
        ("<13>", (None, None, None, "")),
        ("<13>Jun 15 02:04:59 h", (sent, None, None, "h")),
    ] {
        assert_eq!(summarise(&parse(line.as_bytes(), NOW_MS).unwrap()), expected, "{line}");
    }
}

#[test]
fn log_level_is_not_parsed_as_host() {
    for message in ["ERROR billing run failed", "WARNING billing: late", "Info [main] up", "fatal out of memory"] {
        let line = parse(format!("2026-06-15 02:04:59,000 {message}").as_bytes(), NOW_MS).unwrap();
        assert_eq!(summarise(&line), (Some(SENT_MS), None, None, message));
    }
    assert_eq!(parse(b"Jun 15 02:04:59 info sshd[1]: x", NOW_MS).unwrap().host.as_deref(), Some("info"));
}

#[test]
fn rsyslog_and_syslog_ng_templates_parse_identically() {
    for line in [
        "Jun 15 02:04:59 h sshd[1]: Failed",
        "2026-06-15T04:04:59.000000+02:00 h sshd[1]: Failed",
        "<38>Jun 15 02:04:59 h sshd[1]: Failed\n",
        "<38>2026-06-15T04:04:59.000000+02:00 h sshd[1]: Failed",
        "<38>1 2026-06-15T04:04:59.000000+02:00 h sshd 1 - -  Failed\n",
        "<38>1 2026-06-15T04:04:59+02:00 h sshd 1 - [meta sequenceId=\"1\"] \u{feff}Failed",
        "2026 Jun 15 02:04:59 h sshd[1]: Failed",
    ] {
        let expected = (Some(SENT_MS), Some("h"), Some("sshd"), "Failed");
        assert_eq!(summarise(&parse(line.as_bytes(), NOW_MS).unwrap()), expected, "{line}");
    }
}

#[test]
fn syslog_parser_reads_network_device_formats() {
    let sent = Some(SENT_MS);
    let built = "%ASA-6-302013: Built";
    for (line, expected) in [
        ("<166>%ASA-6-302013: Built", (None, None, None, built)),
        ("<166>Jun 15 2026 02:04:59: %ASA-6-302013: Built", (sent, None, None, built)),
        ("<166>Jun 15 2026 02:04:59 fw1 : %ASA-6-302013: Built", (sent, Some("fw1"), None, built)),
        ("<166>2026-06-15T02:04:59Z fw1 : %ASA-6-302013: Built", (sent, Some("fw1"), None, built)),
        ("<166>:Jun 15 04:04:59 CEST: %ASA-6-302013: Built", (sent, None, None, built)),
        ("<189>45: *Jun 15 02:04:59.000: %SYS-5-CONFIG_I: x", (sent, None, None, "%SYS-5-CONFIG_I: x")),
        (
            "<189>000045: R1: 000044: .Jun 15 02:04:59.000 UTC: %SYS-5-CONFIG_I: x",
            (sent, Some("R1"), None, "%SYS-5-CONFIG_I: x"),
        ),
        ("<189>45: 192.0.2.1: Jun 15 02:04:59.000: %SYS-5-X: x", (sent, Some("192.0.2.1"), None, "%SYS-5-X: x")),
        ("192.0.2.1 45: Jun 15 02:04:59.000: %SYS-5-X: x", (sent, Some("192.0.2.1"), None, "%SYS-5-X: x")),
        // The clock was not set since the start.
        ("<189>45: *Mar  1 00:01:23.456: %SYS-5-CONFIG_I: x", (None, None, None, "%SYS-5-CONFIG_I: x")),
        ("<189>45: 3w2d: %SYS-5-CONFIG_I: x", (None, None, None, "%SYS-5-CONFIG_I: x")),
        ("<189>: 2026 Jun 15 02:04:59 UTC: %ETHPORT-5-IF_UP: x", (sent, None, None, "%ETHPORT-5-IF_UP: x")),
        (
            "<134>WLC1: *Dot1x_Task_0: Jun 15 02:04:59.000: #DOT1X-3-ABORT: x",
            (sent, Some("WLC1"), None, "#DOT1X-3-ABORT: x"),
        ),
        (
            "<134>1 1781489099.000247467 MX84 flows allow src=192.0.2.7",
            (sent, Some("MX84"), None, "flows allow src=192.0.2.7"),
        ),
        (
            "<189>date=2026-06-15 time=02:04:59 devname=\"FGT\"",
            (None, None, None, "date=2026-06-15 time=02:04:59 devname=\"FGT\""),
        ),
        (
            "<134>1 2026-06-15T02:04:59Z gw CheckPoint 18160 - [action:\"Accept\"; flags:\"1\";]",
            (sent, Some("gw"), Some("CheckPoint"), "[action:\"Accept\"; flags:\"1\";]"),
        ),
        (
            "<134>1 2026-06-15 02:04:59 gw CheckPoint 18160 - [action:\"Accept\"; ]",
            (sent, Some("gw"), Some("CheckPoint"), "[action:\"Accept\"; ]"),
        ),
        (
            "<14>Jun 15 02:04:59 PA-VM 1,2026/06/15 02:04:59,01,TRAFFIC",
            (sent, Some("PA-VM"), None, "1,2026/06/15 02:04:59,01,TRAFFIC"),
        ),
        (
            "<14>Jun 15 02:04:59 1,2026/06/15 02:04:59,01,TRAFFIC",
            (sent, None, None, "1,2026/06/15 02:04:59,01,TRAFFIC"),
        ),
        (
            "<134>Jun 15 02:04:59 fw CEF:0|Acme|Wall|1|100|refused|5|src=192.0.2.7",
            (sent, Some("fw"), None, "CEF:0|Acme|Wall|1|100|refused|5|src=192.0.2.7"),
        ),
        (
            "<13>Jun 15 02:04:59 h LEEF:1.0|Acme|Wall|1.0|100|src=192.0.2.7",
            (sent, Some("h"), None, "LEEF:1.0|Acme|Wall|1.0|100|src=192.0.2.7"),
        ),
        ("<189> JUN 15 02:04:59 10.1.1.1-1 TRAPMGR[1]: x", (sent, Some("10.1.1.1-1"), Some("TRAPMGR"), "x")),
        ("<190>Jun 15 02:04:59 2026 sw1 %%10SHELL/6/CMD: x", (sent, Some("sw1"), None, "%%10SHELL/6/CMD: x")),
        ("<30>system,info,account user ann logged in", (None, None, None, "system,info,account user ann logged in")),
        ("<13>Jun 15 02:04:59 h User login: ann failed", (sent, Some("h"), None, "User login: ann failed")),
        ("<38>Jun 15 02:04:59 app1 Link down: port 3", (sent, Some("app1"), None, "Link down: port 3")),
        ("<38>Jun 15 02:04:59 app1 [error] upstream: x", (sent, Some("app1"), None, "[error] upstream: x")),
        ("<134>2026-06-15 02:04:59 sw1 61209 login failed", (sent, Some("sw1"), None, "61209 login failed")),
    ] {
        assert_eq!(summarise(&parse(line.as_bytes(), NOW_MS).unwrap()), expected, "{line}");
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
fn syslog_parser_keeps_valid_parts_of_malformed_header() {
    let sent = Some(SENT_MS);
    for (line, expected) in [
        ("<13>1 2026-13-45T02:04:59Z h p 7 - - x", (None, Some("h"), Some("p"), "x")),
        ("<13>1 1970-01-01T00:00:07Z h p 7 - - x", (None, Some("h"), Some("p"), "x")),
        ("<13>2  2026-06-15T02:04:59Z h p 7 - - x", (sent, Some("h"), Some("p"), "x")),
        ("<13>1 2026-06-15T02:04:59Z h p 7 - no data", (sent, Some("h"), Some("p"), "no data")),
        ("<13>1 2026-06-15T02:04:59Z h p - - [a b=\"c", (sent, Some("h"), Some("p"), "[a b=\"c")),
        ("<13>1 2026-06-15T02:04:59Z h p - - [a b=\"c\"][warn] [x] y", (sent, Some("h"), Some("p"), "[x] y")),
        (
            "<13>1 2026-06-15T02:04:59Z h LEEF:1.0|A|B C|1 2|3|x=a b c",
            (sent, Some("h"), None, "LEEF:1.0|A|B C|1 2|3|x=a b c"),
        ),
        ("<13>1 2026-06-15T02:04:59Z h short one", (sent, Some("h"), None, "short one")),
        ("<13>5 packets lost", (None, None, None, "5 packets lost")),
        ("<13>Foo 99 x", (None, None, None, "Foo 99 x")),
        ("<13>Feb 30 02:04:59 h p: x", (None, None, None, "Feb 30 02:04:59 h p: x")),
    ] {
        assert_eq!(summarise(&parse(line.as_bytes(), NOW_MS).unwrap()), expected, "{line}");
    }
    assert_eq!(parse(b"  ", NOW_MS), Err(RejectReason::Empty));
    let latin = parse(b"<38>Jun 15 02:04:59 h login[1]: FAILED LOGIN for M\xfcller", NOW_MS).unwrap();
    assert_eq!(latin.message, "FAILED LOGIN for Müller");
    let many_parameters = format!("<13>1 - h p - - [a {}] x", "k=\"v\" ".repeat(500).trim_end());
    let parsed = parse(many_parameters.as_bytes(), NOW_MS).unwrap();
    assert_eq!((parsed.parameters.len(), parsed.message.as_str()), (PARAMETERS_MAX, "x"));
}

#[test]
fn syslog_parser_reads_count_of_repeated_message() {
    let line =
        b"<38>Jun 15 02:04:59 h sshd[1]: message repeated 5 times: [ Failed password for root from ::1 port 4 ssh2]";
    let parsed = parse(line, NOW_MS).unwrap();
    assert_eq!(
        (parsed.repeat_count, parsed.message.as_str()),
        (Some(5), "Failed password for root from ::1 port 4 ssh2")
    );
    assert_eq!((count_repeats(line, b"", 100), count_repeats(line, b"", 3)), ((5, false), (3, false)));
    // A user who can choose a name must not be able to change the count.
    let forged =
        b"<38>Jun 15 02:04:59 h sshd[1]: Failed password for message repeated 9 times: [ x] from ::1 port 4 ssh2";
    assert_eq!(count_repeats(forged, b"", 100), (1, false));
    assert_eq!(count_repeats(b"<38>Jun 15 02:04:59 h sshd[1]: message repeated 0 times: [ x]", b"", 100), (1, false));
    let previous = b"<38>Jun 15 02:04:59 h sshd[1]: Failed password for root from ::1 port 4 ssh2";
    for (line, expected) in [
        ("<38>Jun 15 02:05:03 h last message repeated 5 times", (5, true)),
        ("Jun 15 02:05:03 h --- last message repeated 1 time ---", (1, true)),
        ("<38>Jun 15 02:05:03 other last message repeated 5 times", (1, false)),
        ("<38>Jun 15 02:05:03 h sshd[1]: login of last message repeated 5 times", (1, false)),
    ] {
        assert_eq!(count_repeats(line.as_bytes(), previous, 100), expected, "{line}");
    }
}

proptest! {
    #[test]
    fn syslog_parser_accepts_every_non_blank_line(bytes: Vec<u8>, received_ms: u64) {
        let is_empty = text::decode_line(&bytes).trim_matches(|c: char| c.is_whitespace() || c == '\0').is_empty();
        prop_assert!(is_empty || parse(&bytes, received_ms).is_ok());
    }
    #[test]
    fn malformed_syslog_never_panics(text in "<[0-9]{1,3}>(1 )?([A-Z][a-z]{2} {1,2}[0-9]{1,2} )?[0-9:.]{0,9}\\PC*") {
        prop_assert!(parse(text.as_bytes(), NOW_MS).is_ok());
    }
}
