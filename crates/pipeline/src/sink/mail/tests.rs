//! Tests of the headers and recipients of mails.

use super::*;
use detection::Severity;
use proptest::prelude::*;

fn notice(subject: &str, key: &str) -> Notification {
    Notification {
        key: key.to_owned(),
        topic: Topic::Page,
        tenant: "acme".to_owned(),
        at_ms: 1_795_467_600_000,
        severity: Severity::High,
        subject: subject.to_owned(),
        to: Vec::new(),
        body: "{}".to_owned(),
    }
}

/// Returns the names of a mail's headers, in order.
fn headers(notice: &Notification) -> Vec<String> {
    let from: Mailbox = "Holdfast <soc@example.org>".parse().unwrap();
    let to: Mailbox = "ann@example.org".parse().unwrap();
    let mail = String::from_utf8(message(notice, &from, &[to]).unwrap().formatted()).unwrap();
    let (head, _) = mail.split_once("\r\n\r\n").unwrap();
    let lines = head.split("\r\n").filter(|line| !line.starts_with([' ', '\t']));
    lines.map(|line| line.split(':').next().unwrap().to_owned()).collect()
}

#[test]
fn a_subject_cannot_add_a_header() {
    let plain = headers(&notice("plain", "k"));
    assert!(plain.contains(&"Message-ID".to_owned()) && plain.contains(&"Auto-Submitted".to_owned()));
    for evil in ["x\r\nBcc: eve@example.org", "x\nBcc: eve@example.org", "x\r\n\r\nbody", "é\r\nBcc: e@example.org"] {
        assert_eq!(headers(&notice(evil, "k")), plain, "{evil:?}");
        assert_eq!(headers(&notice("plain", evil)), plain, "{evil:?}");
    }
}

#[test]
fn a_call_to_a_webhook_is_not_written_to_whoever_is_written_to_otherwise() {
    let config = SmtpConfig {
        host: "localhost".to_owned(),
        port: 25,
        security: Security::None,
        ca: None,
        username: None,
        password: None,
        token: None,
        oauth: None,
        hello_name: None,
        from: "soc@example.org".to_owned(),
        to: vec!["duty@example.org".to_owned()],
        timeout_seconds: 1,
        wants: Wants::default(),
    };
    let mail = Mail::open("mail", &config).unwrap();
    let page = notice("s", "k");
    assert!(!mail.wants(&page));
    assert!(mail.wants(&Notification { to: vec!["ann@example.org".to_owned()], ..page.clone() }));
    assert!(mail.wants(&Notification { topic: Topic::Incident, ..page }));
}

#[test]
fn an_address_with_a_line_break_is_none() {
    assert!("ann@example.org\r\nRCPT TO:<eve@example.org>".parse::<Mailbox>().is_err());
    assert!("ann@example.org>\r\nDATA".parse::<Mailbox>().is_err());
}

#[test]
fn one_notice_has_one_message_id() {
    let id = |key: &str| {
        let from: Mailbox = "soc@example.org".parse().unwrap();
        let mail = message(&notice("s", key), &from, std::slice::from_ref(&from)).unwrap();
        mail.headers().get_raw("Message-ID").unwrap().to_owned()
    };
    assert_eq!(id("a"), id("a"));
    assert_ne!(id("a"), id("b"));
    assert!(id("a").ends_with("@example.org>"));
}

proptest! {
    #[test]
    fn no_subject_and_no_key_add_headers(subject in "(?s).{0,300}", key in "(?s).{0,100}") {
        prop_assert_eq!(headers(&notice(&subject, &key)), headers(&notice("plain", "k")));
    }
}
