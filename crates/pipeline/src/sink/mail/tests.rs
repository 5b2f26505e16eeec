//! Tests of the headers and recipients of mails.

use super::*;
use detection::Severity;
use proptest::prelude::*;

fn sample_notification(subject: &str, key: &str) -> Notification {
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
fn header_names(notification: &Notification) -> Vec<String> {
    let from: Mailbox = "Holdfast <soc@example.org>".parse().unwrap();
    let to: Mailbox = "ann@example.org".parse().unwrap();
    let mail = String::from_utf8(build_message(notification, &from, &[to]).unwrap().formatted()).unwrap();
    let (head, _) = mail.split_once("\r\n\r\n").unwrap();
    let lines = head.split("\r\n").filter(|line| !line.starts_with([' ', '\t']));
    lines.map(|line| line.split(':').next().unwrap().to_owned()).collect()
}

#[test]
fn mail_subject_cannot_inject_header() {
    let expected = header_names(&sample_notification("plain", "k"));
    assert!(expected.contains(&"Message-ID".to_owned()) && expected.contains(&"Auto-Submitted".to_owned()));
    for malicious in
        ["x\r\nBcc: eve@example.org", "x\nBcc: eve@example.org", "x\r\n\r\nbody", "é\r\nBcc: e@example.org"]
    {
        assert_eq!(header_names(&sample_notification(malicious, "k")), expected, "{malicious:?}");
        assert_eq!(header_names(&sample_notification("plain", malicious)), expected, "{malicious:?}");
    }
}

#[test]
fn mail_sink_sends_on_call_pages_only_to_explicit_recipients() {
    let config = SmtpConfig {
        host: "localhost".to_owned(),
        port: 25,
        security: SmtpSecurity::None,
        ca: None,
        username: None,
        password: None,
        token: None,
        oauth: None,
        hello_name: None,
        from: "soc@example.org".to_owned(),
        to: vec!["duty@example.org".to_owned()],
        timeout_seconds: 1,
        wants: NotificationFilter::default(),
    };
    let mail = MailSink::open("mail", &config).unwrap();
    let page = sample_notification("s", "k");
    assert!(!mail.accepts(&page));
    assert!(mail.accepts(&Notification { to: vec!["ann@example.org".to_owned()], ..page.clone() }));
    assert!(mail.accepts(&Notification { topic: Topic::Incident, ..page }));
}

#[test]
fn mail_address_with_line_break_is_invalid() {
    assert!("ann@example.org\r\nRCPT TO:<eve@example.org>".parse::<Mailbox>().is_err());
    assert!("ann@example.org>\r\nDATA".parse::<Mailbox>().is_err());
}

#[test]
fn mail_message_id_depends_only_on_notification_key() {
    let id = |key: &str| {
        let from: Mailbox = "soc@example.org".parse().unwrap();
        let mail = build_message(&sample_notification("s", key), &from, std::slice::from_ref(&from)).unwrap();
        mail.headers().get_raw("Message-ID").unwrap().to_owned()
    };
    assert_eq!(id("a"), id("a"));
    assert_ne!(id("a"), id("b"));
    assert!(id("a").ends_with("@example.org>"));
}

proptest! {
    #[test]
    fn arbitrary_subject_and_key_cannot_inject_mail_headers(subject in "(?s).{0,300}", key in "(?s).{0,100}") {
        prop_assert_eq!(header_names(&sample_notification(&subject, &key)), header_names(&sample_notification("plain", "k")));
    }
}
