//! Tests of sinks with receivers that accept, fail, respond late or close the connection.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::Severity;
use keyring::{MacKey, mac::Tag};
use opentelemetry_proto::tonic::collector::logs::v1::{
    ExportLogsPartialSuccess, ExportLogsServiceRequest, ExportLogsServiceResponse,
};
use pipeline::sink::{Notification, Sink, SinkConfig, SinkError, Topic};
use prost::Message;
use std::time::Duration;
use support::receiver::{MockAction, MockHttpServer};
use support::tls::TestAuthority;
use support::{NOW_MS, clock};
use tokio::io::AsyncReadExt;

const SECRET: &str = "a secret that both sides know";

fn sample_notification(key: &str) -> Notification {
    Notification {
        key: key.to_owned(),
        topic: Topic::Incident,
        tenant: "acme".to_owned(),
        at_ms: NOW_MS,
        severity: Severity::High,
        subject: "Brute force".to_owned(),
        to: Vec::new(),
        body: r#"{"class_uid":2005}"#.to_owned(),
    }
}

fn open_sink(config: &str) -> Box<dyn Sink> {
    let config: SinkConfig = toml::from_str(config).unwrap();
    assert_eq!(config.validate(), []);
    config.open("sink", &clock()).unwrap()
}

fn expect_temporary(outcome: (usize, Result<(), SinkError>)) -> usize {
    assert!(matches!(outcome.1, Err(SinkError::Temporary(_) | SinkError::TemporaryForItem(_))), "{outcome:?}");
    outcome.0
}

fn expect_permanent(outcome: (usize, Result<(), SinkError>)) -> usize {
    assert!(matches!(outcome.1, Err(SinkError::Permanent(_))), "{outcome:?}");
    outcome.0
}

/// A time limit in seconds that is long enough for a busy machine.
const TIMEOUT_SECONDS: u64 = 30;

async fn start_webhook(authority: &TestAuthority, script: Vec<MockAction>) -> (MockHttpServer, Box<dyn Sink>) {
    start_webhook_with_timeout(authority, script, TIMEOUT_SECONDS).await
}

async fn start_webhook_with_timeout(
    authority: &TestAuthority,
    script: Vec<MockAction>,
    seconds: u64,
) -> (MockHttpServer, Box<dyn Sink>) {
    let receiver = MockHttpServer::start(authority, script).await;
    std::fs::write(authority.path("secret"), format!("{SECRET}\n")).unwrap();
    let sink = open_sink(&format!(
        "type = 'webhook'\nurl = '{}'\nsecret = '{}'\ntimeout_seconds = {seconds}\ntls = {{ ca = '{}' }}",
        receiver.url("/hook"),
        authority.path("secret").display(),
        authority.path("ca.pem").display()
    ));
    (receiver, sink)
}

#[tokio::test]
async fn webhook_signs_requests_and_retries_with_same_idempotency_key() {
    let authority = TestAuthority::new();
    let script = [MockAction::Respond(503, vec![]), MockAction::HangUp, MockAction::Respond(429, vec![])];
    let (receiver, sink) = start_webhook(&authority, script.to_vec()).await;
    for _ in 0..3 {
        assert_eq!(expect_temporary(sink.deliver(&[sample_notification("incident/1/2")]).await), 0);
    }
    assert_eq!(
        sink.deliver(&[sample_notification("incident/1/2"), sample_notification("incident/1/3")]).await,
        (2, Ok(()))
    );
    let requests = receiver.requests();
    let keys: Vec<&str> = requests.iter().map(|request| request.headers["idempotency-key"].as_str()).collect();
    assert_eq!(keys, [["incident/1/2"; 4].as_slice(), &["incident/1/3"]].concat());
    for request in &requests {
        // Verifies the signature as the module's documentation describes it.
        let (time, tag) = request.headers["holdfast-signature"].split_once(",v1=").unwrap();
        let seconds = time.strip_prefix("t=").unwrap();
        assert_eq!(seconds, (NOW_MS / 1_000).to_string());
        let signed = [seconds.as_bytes(), b".", &request.body].concat();
        let tag = Tag::from_slice(&hex::decode(tag).unwrap()).unwrap();
        MacKey::from_bytes(SECRET.as_bytes()).verify(&signed, &tag).unwrap();
        let body: serde_json::Value = serde_json::from_slice(&request.body).unwrap();
        assert_eq!((&body["topic"], &body["body"]["class_uid"]), (&"incident".into(), &2005.into()));
    }
}

#[tokio::test]
async fn timed_out_webhook_is_retried_with_same_idempotency_key() {
    let authority = TestAuthority::new();
    // No request gets a response. There may be many attempts, because a slow handshake uses up the time limit.
    let (receiver, sink) = start_webhook_with_timeout(&authority, vec![MockAction::Stall; 1_000], 1).await;
    let retrying = async {
        while receiver.requests().len() < 2 {
            assert_eq!(expect_temporary(sink.deliver(&[sample_notification("incident/1/2")]).await), 0);
        }
    };
    tokio::time::timeout(Duration::from_secs(60), retrying).await.unwrap();
    assert!(receiver.requests().iter().all(|request| request.headers["idempotency-key"] == "incident/1/2"));
}

#[tokio::test]
async fn webhook_retries_conflicts_and_honours_retry_after() {
    let authority = TestAuthority::new();
    let conflict = MockAction::Respond(409, b"the first attempt is not done".to_vec());
    let busy = MockAction::RespondWithHeader(429, "Retry-After: 300", vec![]);
    let (receiver, sink) = start_webhook(&authority, vec![conflict, MockAction::Respond(423, vec![]), busy]).await;
    let batch = [sample_notification("a")];
    let reason = "status 409 Conflict: the first attempt is not done".to_owned();
    assert_eq!(sink.deliver(&batch).await, (0, Err(SinkError::Temporary(reason))));
    assert_eq!(expect_temporary(sink.deliver(&batch).await), 0);
    let retry_after = SinkError::RetryAfter(Duration::from_secs(300), "status 429 Too Many Requests".to_owned());
    assert_eq!(sink.deliver(&batch).await, (0, Err(retry_after)));
    assert_eq!(sink.deliver(&batch).await, (1, Ok(())));
    assert_eq!(receiver.requests().len(), 4);
}

#[tokio::test]
async fn webhook_idempotency_key_can_be_quoted() {
    let authority = TestAuthority::new();
    let receiver = MockHttpServer::start(&authority, vec![]).await;
    std::fs::write(authority.path("secret"), SECRET).unwrap();
    let sink = open_sink(&format!(
        "type = 'webhook'\nurl = '{}'\nsecret = '{}'\nquoted_key = true\ntls = {{ ca = '{}' }}",
        receiver.url("/hook"),
        authority.path("secret").display(),
        authority.path("ca.pem").display()
    ));
    assert_eq!(sink.deliver(&[sample_notification("incident/1/2")]).await, (1, Ok(())));
    assert_eq!(receiver.requests()[0].headers["idempotency-key"], r#""incident/1/2""#);
}

#[tokio::test]
async fn webhook_does_not_retry_invalid_requests() {
    let authority = TestAuthority::new();
    let redirect_target = MockHttpServer::start(&authority, vec![]).await;
    let script = vec![
        MockAction::Respond(200, vec![]),
        MockAction::Respond(422, vec![]),
        MockAction::Redirect(redirect_target.url("/stolen")),
    ];
    let (receiver, sink) = start_webhook(&authority, script).await;
    assert_eq!(
        expect_permanent(
            sink.deliver(&[sample_notification("a"), sample_notification("b"), sample_notification("c")]).await
        ),
        1
    );
    assert_eq!(expect_temporary(sink.deliver(&[sample_notification("c")]).await), 0);
    assert_eq!((receiver.requests().len(), redirect_target.requests().len()), (3, 0));
    assert_eq!(
        expect_permanent(sink.deliver(&[Notification { body: "not json".into(), ..sample_notification("d") }]).await),
        0
    );
    assert_eq!(expect_permanent(sink.deliver(&[sample_notification("a\r\nx: y")]).await), 0);
}

#[tokio::test]
async fn webhook_sends_nothing_to_untrusted_server() {
    let authority = TestAuthority::new();
    let other = TestAuthority::new();
    let (receiver, _) = start_webhook(&authority, vec![]).await;
    std::fs::write(other.path("secret"), SECRET).unwrap();
    let sink = open_sink(&format!(
        "type = 'webhook'\nurl = '{}'\nsecret = '{}'\ntls = {{ ca = '{}' }}",
        receiver.url("/hook"),
        other.path("secret").display(),
        other.path("ca.pem").display()
    ));
    expect_temporary(sink.deliver(&[sample_notification("a")]).await);
    assert_eq!(receiver.requests().len(), 0);
}

#[tokio::test]
async fn syslog_sink_uses_tls_and_reconnects() {
    let authority = TestAuthority::new();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let sink = open_sink(&format!(
        "type = 'syslog'\nhost = 'localhost'\nport = {}\ntimeout_seconds = {TIMEOUT_SECONDS}\ntls = {{ ca = '{}' }}",
        listener.local_addr().unwrap().port(),
        authority.path("ca.pem").display()
    ));
    let acceptor = authority.acceptor();
    let receive_line = async || {
        let (tcp, _) = listener.accept().await.unwrap();
        let mut stream = acceptor.accept(tcp).await.unwrap();
        let mut bytes = vec![0; 4096];
        let size = stream.read(&mut bytes).await.unwrap();
        String::from_utf8(bytes[..size].to_vec()).unwrap()
    };
    let check = |line: String, key: &str| {
        let (size, line) = line.split_once(' ').unwrap();
        assert_eq!(size.parse::<usize>().unwrap(), line.len());
        let parsed = events::source::syslog::parse(line.as_bytes(), NOW_MS).unwrap();
        assert_eq!((parsed.message.as_str(), parsed.parameters[0].2.as_str()), ("Brute force", key));
    };
    let first = [sample_notification("a")];
    let second = [sample_notification("b")];
    let (outcome, line) = tokio::join!(sink.deliver(&first), receive_line());
    assert_eq!(outcome, (1, Ok(())));
    check(line, "a");
    // The receiver has closed the connection. As documented, lines are lost until the sink notices that.
    let mut receiving = std::pin::pin!(receive_line());
    let line = loop {
        tokio::select! {
            biased;
            line = &mut receiving => break line,
            _ = sink.deliver(&second) => {}
        }
    };
    check(line, "b");
}

async fn start_mail(
    authority: &TestAuthority,
    security: &str,
    data_replies: Vec<Option<&'static str>>,
) -> (support::smtp::MockSmtpServer, Box<dyn Sink>) {
    let server = support::smtp::MockSmtpServer::start(authority, security == "starttls", data_replies).await;
    std::fs::write(authority.path("password"), "secret").unwrap();
    let sink = open_sink(&format!(
        "type = 'smtp'\nhost = 'localhost'\nport = {}\nsecurity = '{security}'\nca = '{}'\nusername = 'soc'\n\
         password = '{}'\nfrom = 'Holdfast <soc@example.org>'\nto = ['duty@example.org']\ntimeout_seconds = {TIMEOUT_SECONDS}",
        server.address.port(),
        authority.path("ca.pem").display(),
        authority.path("password").display()
    ));
    (server, sink)
}

#[tokio::test]
async fn mail_retry_over_tls_reuses_message_id() {
    let authority = TestAuthority::new();
    for security in ["tls", "starttls"] {
        let (server, sink) = start_mail(&authority, security, vec![Some("451 not now"), None, Some("250 taken")]).await;
        let malicious = Notification {
            subject: "x\r\nBcc: eve@example.org\r\n.\r\nMAIL FROM:<eve@x.org>".into(),
            ..sample_notification("k")
        };
        for _ in 0..2 {
            assert_eq!(expect_temporary(sink.deliver(std::slice::from_ref(&malicious)).await), 0);
        }
        assert_eq!(sink.deliver(std::slice::from_ref(&malicious)).await, (1, Ok(())));
        let mails = server.mails();
        assert_eq!(mails.len(), 3, "one transaction for each attempt, whatever the subject says");
        for mail in &mails {
            assert_eq!(
                (mail.to.as_slice(), mail.login.is_some()),
                (["<duty@example.org>".to_owned()].as_slice(), true)
            );
            assert!(!mail.text.lines().any(|line| line.starts_with("Bcc")), "{}", mail.text);
            let id = |text: &str| text.lines().find(|line| line.starts_with("Message-ID")).unwrap().to_owned();
            assert_eq!(id(&mail.text), id(&mails[0].text));
        }
    }
}

#[tokio::test]
async fn mail_reaches_only_valid_recipients() {
    let authority = TestAuthority::new();
    let (server, sink) = start_mail(&authority, "tls", vec![]).await;
    let to =
        |to: &[&str]| Notification { to: to.iter().map(|to| (*to).to_owned()).collect(), ..sample_notification("k") };
    assert_eq!(sink.deliver(&[to(&["nobody@example.org", "ann@example.org"])]).await, (1, Ok(())));
    assert_eq!(server.mails()[0].to, ["<ann@example.org>"]);
    assert_eq!(expect_permanent(sink.deliver(&[to(&["nobody@example.org"])]).await), 0);
    assert_eq!(expect_permanent(sink.deliver(&[to(&["ann@example.org\r\nRCPT TO:<eve@example.org>"])]).await), 0);
    sink.send_test_page(&to(&["ann@example.org"])).await.unwrap();
    assert!(sink.send_test_page(&to(&["ann@example.org", "nobody@example.org"])).await.is_err());
    assert_eq!(server.mails().len(), 1);
}

#[tokio::test]
async fn full_mailbox_does_not_block_other_recipients() {
    let authority = TestAuthority::new();
    let (server, sink) = start_mail(&authority, "tls", vec![]).await;
    let to = ["duty@example.org", "full@example.org", "nobody@example.org", "lead@example.org"];
    let batch = [Notification { to: to.map(str::to_owned).to_vec(), ..sample_notification("k") }];
    let recipients = || server.mails().iter().flat_map(|mail| mail.to.clone()).collect::<Vec<_>>();
    let is_postponed = |(accepted, outcome)| accepted == 0 && matches!(outcome, Err(SinkError::TemporaryForItem(_)));
    for _ in 0..2 {
        assert!(is_postponed(sink.deliver(&batch).await));
        assert_eq!(recipients(), ["<duty@example.org>", "<lead@example.org>"], "each once");
    }
    // Another notification is sent to all recipients again.
    assert!(is_postponed(sink.deliver(&[Notification { key: "l".into(), ..batch[0].clone() }]).await));
    assert_eq!(recipients().len(), 4);
}

#[tokio::test]
async fn wrong_smtp_password_is_temporary_error() {
    let authority = TestAuthority::new();
    let (server, sink) = start_mail(&authority, "tls", vec![]).await;
    sink.send_test_page(&sample_notification("k")).await.unwrap();
    std::fs::write(authority.path("password"), "wrong").unwrap();
    let sink = open_sink(&format!(
        "type = 'smtp'\nhost = 'localhost'\nport = {}\nca = '{}'\nusername = 'soc'\npassword = '{}'\n\
         from = 'soc@example.org'\nto = ['duty@example.org']",
        server.address.port(),
        authority.path("ca.pem").display(),
        authority.path("password").display()
    ));
    assert_eq!(expect_temporary(sink.deliver(&[sample_notification("k")]).await), 0);
    assert!(sink.send_test_page(&sample_notification("k")).await.is_err());
    assert_eq!(server.mails().len(), 0);
}

#[tokio::test]
async fn otlp_sink_does_not_retry_partial_success() {
    let authority = TestAuthority::new();
    let partial = |count: i64| {
        let error_message = "too old".to_owned();
        let partial_success = Some(ExportLogsPartialSuccess { rejected_log_records: count, error_message });
        MockAction::Respond(200, ExportLogsServiceResponse { partial_success }.encode_to_vec())
    };
    let bad_request = || MockAction::Respond(400, vec![]);
    let script =
        vec![MockAction::Respond(503, vec![]), partial(1), partial(0), bad_request(), partial(0), bad_request()];
    let receiver = MockHttpServer::start(&authority, script).await;
    std::fs::write(authority.path("token"), "Bearer abc\n").unwrap();
    let sink = open_sink(&format!(
        "type = 'otlp'\nurl = '{}'\nauthorization = '{}'\ntls = {{ ca = '{}' }}",
        receiver.url("/v1/logs"),
        authority.path("token").display(),
        authority.path("ca.pem").display()
    ));
    let notifications = [sample_notification("a"), sample_notification("b"), sample_notification("c")];
    assert_eq!(expect_temporary(sink.deliver(&notifications).await), 0);
    // Two notifications count as accepted. The third is rejected with the receiver's message.
    let reason = "1 of 3 records that were sent together: too old".to_owned();
    assert_eq!(sink.deliver(&notifications).await, (2, Err(SinkError::Permanent(reason))));
    assert_eq!(sink.deliver(&notifications).await, (3, Ok(())), "it rejected none");
    // If a whole request is rejected, separate requests show which notification is wrong.
    assert_eq!(expect_permanent(sink.deliver(&notifications).await), 1);
    let requests = receiver.requests();
    let records = |index: usize| {
        let request = ExportLogsServiceRequest::decode(requests[index].body.as_slice()).unwrap();
        request.resource_logs[0].scope_logs[0].log_records.clone()
    };
    assert_eq!((0..requests.len()).map(|index| records(index).len()).collect::<Vec<_>>(), [3, 3, 3, 3, 1, 1]);
    assert_eq!(records(0)[0].severity_number, 17);
    assert!(requests.iter().all(|request| request.headers["authorization"] == "Bearer abc"));
}

#[tokio::test]
async fn directory_sink_writes_files_per_notification_type_and_day() {
    let folder = tempfile::tempdir().unwrap();
    let filter = "wants = { topics = ['incident', 'event'], severity_min = 'medium', tenants = ['acme'] }";
    let sink = open_sink(&format!("type = 'directory'\nfolder = '{}'\n{filter}", folder.path().display()));
    assert!(sink.accepts(&sample_notification("a")));
    assert!(!sink.accepts(&Notification { topic: Topic::Alert, ..sample_notification("a") }));
    assert!(!sink.accepts(&Notification { severity: Severity::Low, ..sample_notification("a") }));
    assert!(!sink.accepts(&Notification { tenant: "other".into(), ..sample_notification("a") }));
    let event = Notification {
        topic: Topic::Event,
        at_ms: NOW_MS + 86_400_000,
        body: "{\n}".into(),
        ..sample_notification("b")
    };
    let broken = Notification { body: "{".into(), ..sample_notification("c") };
    assert_eq!(expect_permanent(sink.deliver(&[sample_notification("a"), event, broken]).await), 2);
    let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    let line: serde_json::Value = serde_json::from_str(&read("incident/2026-11-23-0000.ndjson")).unwrap();
    assert_eq!((&line["key"], &line["body"]["class_uid"]), (&"a".into(), &2005.into()));
    assert_eq!(read("event/2026-11-24-0000.ndjson").lines().count(), 1);
}

#[test]
fn sink_config_errors_name_the_setting() {
    let check = |config: &str, field: &str| {
        let config: SinkConfig = toml::from_str(config).unwrap();
        let errors = config.validate();
        assert!(errors.iter().any(|error| error.field == field), "{config:?}: {errors:?}");
    };
    check("type = 'webhook'\nurl = 'http://soc.example/hook'\nsecret = 's'", "url");
    check("type = 'webhook'\nurl = 'https://a:b@soc.example/hook'\nsecret = 's'", "url");
    check("type = 'webhook'\nurl = 'https://soc.example'\nsecret = 's'\ntls = { key = 'k' }", "tls");
    check("type = 'webhook'\nurl = 'https://soc.example'", "secret");
    check("type = 'webhook'\nurl = 'https://soc.example'\nurl_file = 'u'", "url");
    check("type = 'webhook'\nurl_file = 'u'\nformat = 'pagerduty'", "routing_key");
    check("type = 'webhook'\nurl_file = 'u'\nheaders = { 'a b' = 'c' }", "headers");
    check("type = 'webhook'\nurl = 'http://localhost'\nsecret = 's'\nproxy = 'http://proxy.example'", "proxy");
    check("type = 'otlp'\nurl = 'ftp://soc.example'", "url");
    check("type = 'syslog'\nhost = 'a:1'\nport = 1", "host");
    check("type = 'smtp'\nhost = 'mail.example'\nport = 25\nsecurity = 'none'\nfrom = 'a@example.org'", "security");
    check("type = 'smtp'\nhost = 'localhost'\nport = 25\nfrom = 'nobody'", "from");
    check("type = 'directory'\nfolder = 'f'\nsegment_size_bytes_max = 1", "segment_size_bytes_max");
    let unknown = toml::from_str::<SinkConfig>("type = 'directory'\nfolder = 'f'\ncolour = 'red'").unwrap_err();
    assert!(unknown.to_string().contains("colour"));
    for loopback in ["http://127.0.0.1:1/x", "http://[::1]/x", "http://localhost/x", "https://soc.example/x"] {
        let config: SinkConfig =
            toml::from_str(&format!("type = 'webhook'\nurl = '{loopback}'\nsecret = 's'")).unwrap();
        assert_eq!(config.validate(), [], "{loopback}");
    }
}

#[tokio::test]
async fn webhook_secrets_never_appear_in_errors() {
    let authority = TestAuthority::new();
    let echo = MockAction::Respond(404, b"no /hook/hidden-path for hidden-token".to_vec());
    let script =
        vec![echo, MockAction::Respond(400, b"Invalid routing key".to_vec()), MockAction::Respond(400, vec![])];
    let receiver = MockHttpServer::start(&authority, script).await;
    let url = receiver.url("/hook/hidden-path");
    for (name, text) in [("url", url.as_str()), ("key", "hidden-key"), ("login", "Bearer hidden-token")] {
        std::fs::write(authority.path(name), text).unwrap();
    }
    let mut config: SinkConfig = toml::from_str(
        "type = 'webhook'\nformat = 'pagerduty'\nurl_file = 'url'\nrouting_key = 'key'\ntls = { ca = 'ca.pem' }\n\
         headers = { X-Team = 'soc', Authorization = { file = 'login' } }",
    )
    .unwrap();
    config.resolve_paths(authority.path("url").parent().unwrap());
    let sink = config.open("pager", &clock()).unwrap();
    let batch = [sample_notification("incident/1/2")];
    let reason = "status 404 Not Found: no /hook/… for …".to_owned();
    assert_eq!(sink.deliver(&batch).await, (0, Err(SinkError::Temporary(reason))));
    expect_temporary(sink.deliver(&batch).await);
    expect_permanent(sink.deliver(&batch).await);
    assert_eq!(sink.deliver(&batch).await, (1, Ok(())));
    let request = receiver.requests().remove(3);
    assert_eq!(request.line, "POST /hook/hidden-path HTTP/1.1");
    assert_eq!([&request.headers["x-team"], &request.headers["authorization"]], ["soc", "Bearer hidden-token"]);
    let body: serde_json::Value = serde_json::from_slice(&request.body).unwrap();
    assert_eq!([&body["routing_key"], &body["dedup_key"]], ["hidden-key", "incident/1"]);
    std::fs::write(authority.path("url"), "hidden-path").unwrap();
    let error = config.open("pager", &clock()).err().unwrap().to_string();
    assert!(error.starts_with("url_file: ") && !error.contains("hidden"), "{error}");
}

#[tokio::test]
async fn webhook_proxy_sees_proxy_login_but_not_request() {
    let authority = TestAuthority::new();
    let (receiver, _) = start_webhook(&authority, vec![]).await;
    let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    std::fs::write(authority.path("login"), "soc:secret").unwrap();
    let sink = open_sink(&format!(
        "type = 'webhook'\nformat = 'slack'\nurl = '{}'\nproxy = 'http://{}'\nproxy_login = '{}'\n\
         timeout_seconds = {TIMEOUT_SECONDS}\ntls = {{ ca = '{}' }}",
        receiver.url("/hook"),
        proxy.local_addr().unwrap(),
        authority.path("login").display(),
        authority.path("ca.pem").display()
    ));
    let tunnel = async {
        let (mut client, _) = proxy.accept().await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(char::from(client.read_u8().await.unwrap()));
        }
        assert!(head.starts_with("CONNECT localhost:") && head.contains("c29jOnNlY3JldA=="), "{head}");
        tokio::io::AsyncWriteExt::write_all(&mut client, b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        let mut server = tokio::net::TcpStream::connect(receiver.address).await.unwrap();
        tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
    };
    let batch = [sample_notification("a")];
    let (outcome, _) = tokio::join!(sink.deliver(&batch), tokio::time::timeout(support::TEST_TIMEOUT, tunnel));
    assert_eq!(outcome, (1, Ok(())));
    let body: serde_json::Value = serde_json::from_slice(&receiver.requests()[0].body).unwrap();
    assert_eq!(body["text"], "Brute force");
}

#[tokio::test]
async fn mail_is_retried_with_new_oauth_token_after_account_error() {
    let authority = TestAuthority::new();
    let token =
        |name: &str| MockAction::Respond(200, format!(r#"{{"access_token":"{name}","expires_in":3599}}"#).into_bytes());
    let provider =
        MockHttpServer::start(&authority, vec![MockAction::Respond(400, vec![]), token("old"), token("new")]).await;
    let account_error = "550 5.7.30 Basic authentication is not supported for Client Submission";
    let server = support::smtp::MockSmtpServer::start(&authority, true, vec![Some(account_error)]).await;
    std::fs::write(authority.path("secret"), "a&b").unwrap();
    let ca = authority.path("ca.pem");
    let secret = authority.path("secret");
    let ca = ca.display();
    let secret = secret.display();
    let port = server.address.port();
    let base = format!(
        "type = 'smtp'\nhost = 'localhost'\nport = {port}\nsecurity = 'starttls'\nca = '{ca}'\nusername = 'soc'\n\
         from = 'soc@example.org'\nto = ['duty@example.org']\ntimeout_seconds = {TIMEOUT_SECONDS}\n"
    );
    let sink = open_sink(&format!(
        "{base}[oauth]\nurl = '{}'\nclient_id = 'app'\nclient_secret = '{secret}'\n\
         scope = 'mail'\ntls = {{ ca = '{ca}' }}",
        provider.url("/token")
    ));
    let batch = [sample_notification("a"), sample_notification("b")];
    assert_eq!((expect_temporary(sink.deliver(&batch).await), expect_temporary(sink.deliver(&batch).await)), (0, 0));
    assert_eq!(sink.deliver(&batch).await, (2, Ok(())));
    assert_eq!(provider.requests().len(), 3, "a good token is used again");
    assert_eq!(
        provider.requests()[0].body,
        b"grant_type=client_credentials&client_id=app&client_secret=a%26b&scope=mail"
    );

    let sink = open_sink(&format!("{base}token = '{secret}'\nhello_name = 'soc.example.org'"));
    std::fs::write(authority.path("secret"), "renewed").unwrap();
    assert_eq!(sink.deliver(&batch[..1]).await, (1, Ok(())));
    let mails = server.mails();
    let login = |token: &str| Some(format!("user=soc\x01auth=Bearer {token}\x01\x01"));
    let logins: Vec<_> = mails.iter().map(|mail| mail.login.clone()).collect();
    assert_eq!(logins, ["old", "new", "new", "renewed"].map(login));
    assert_eq!([&mails[0].hello, &mails[3].hello], ["example.org", "soc.example.org"]);
    assert!(mails[0].text.lines().any(|line| line.starts_with("Date: ")));
}

#[tokio::test]
async fn only_smtp_errors_about_message_or_recipient_are_permanent() {
    let authority = TestAuthority::new();
    for (reply, expected) in [
        ("554 5.2.0 STOREDRV.Submission.Exception:SubmissionQuotaExceededException", "temporary error: "),
        ("554 5.2.2 mailbox full", "temporary error: "),
        ("554 5.2.252 SendAsDenied", "temporary error: "),
        ("550 5.1.8 Access denied, bad outbound sender", "temporary error for this notification"),
        ("550 5.1.1 Sender address rejected", "temporary error for this notification"),
        ("554 Sending paused for this account", "temporary error for this notification"),
        ("550 5.1.10 Recipient not found", "refused"),
        ("552 5.3.4 Message too big", "refused"),
    ] {
        let (_server, sink) = start_mail(&authority, "tls", vec![Some(reply)]).await;
        let error = sink.deliver(&[sample_notification("k")]).await.1.unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[tokio::test]
async fn oauth_token_request_uses_proxy() {
    let authority = TestAuthority::new();
    let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    std::fs::write(authority.path("secret"), SECRET).unwrap();
    let address = proxy.local_addr().unwrap();
    let sink = open_sink(&format!(
        "type = 'smtp'\nhost = 'localhost'\nport = {}\nusername = 'soc'\nfrom = 'soc@example.org'\n[oauth]\n\
         url = 'https://{address}'\nclient_id = 'app'\nclient_secret = '{}'\nscope = 'mail'\nproxy = 'http://{address}'",
        address.port(),
        authority.path("secret").display()
    ));
    let page = Notification { to: vec!["ann@example.org".into()], ..sample_notification("k") };
    tokio::select! {
        result = sink.send_test_page(&page) => panic!("the proxy was not asked: {result:?}"),
        first = async { proxy.accept().await.unwrap().0.read_u64().await.unwrap() } => {
            assert_eq!(&first.to_be_bytes(), b"CONNECT ");
        }
    }
}
