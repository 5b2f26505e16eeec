//! Tests of sinks with receivers that accept, fail, respond late or close the connection.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::Severity;
use keyring::{MacKey, mac::Tag};
use opentelemetry_proto::tonic::collector::logs::v1::{
    ExportLogsPartialSuccess, ExportLogsServiceRequest, ExportLogsServiceResponse,
};
use pipeline::sink::{Notification, Refused, Sink, SinkConfig, Topic};
use prost::Message;
use std::time::Duration;
use support::receiver::{Deed, Receiver};
use support::tls::Authority;
use support::{NOW_MS, clock};
use tokio::io::AsyncReadExt;

const SECRET: &str = "a secret that both sides know";

fn notice(key: &str) -> Notification {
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

fn open(config: &str) -> Box<dyn Sink> {
    let config: SinkConfig = toml::from_str(config).unwrap();
    assert_eq!(config.problems(), []);
    config.open("sink", &clock()).unwrap()
}

fn later(outcome: (usize, Result<(), Refused>)) -> usize {
    assert!(matches!(outcome.1, Err(Refused::Later(_) | Refused::Aside(_))), "{outcome:?}");
    outcome.0
}

fn never(outcome: (usize, Result<(), Refused>)) -> usize {
    assert!(matches!(outcome.1, Err(Refused::Never(_))), "{outcome:?}");
    outcome.0
}

/// A time limit in seconds that is long enough for a busy machine.
const PATIENCE: u64 = 30;

async fn webhook(authority: &Authority, deeds: Vec<Deed>) -> (Receiver, Box<dyn Sink>) {
    webhook_within(authority, deeds, PATIENCE).await
}

async fn webhook_within(authority: &Authority, deeds: Vec<Deed>, seconds: u64) -> (Receiver, Box<dyn Sink>) {
    let receiver = Receiver::start(authority, deeds).await;
    std::fs::write(authority.path("secret"), format!("{SECRET}\n")).unwrap();
    let sink = open(&format!(
        "type = 'webhook'\nurl = '{}'\nsecret = '{}'\ntimeout_seconds = {seconds}\ntls = {{ ca = '{}' }}",
        receiver.url("/hook"),
        authority.path("secret").display(),
        authority.path("ca.pem").display()
    ));
    (receiver, sink)
}

#[tokio::test]
async fn a_webhook_signs_and_repeats_under_the_same_key_until_it_is_taken() {
    let authority = Authority::new();
    let deeds = [Deed::Answer(503, vec![]), Deed::HangUp, Deed::Answer(429, vec![])];
    let (receiver, sink) = webhook(&authority, deeds.to_vec()).await;
    for _ in 0..3 {
        assert_eq!(later(sink.deliver(&[notice("incident/1/2")]).await), 0);
    }
    assert_eq!(sink.deliver(&[notice("incident/1/2"), notice("incident/1/3")]).await, (2, Ok(())));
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
async fn a_webhook_that_does_not_answer_in_time_is_asked_again_under_the_same_key() {
    let authority = Authority::new();
    // No request gets a response. There may be many attempts, because a slow handshake uses up the time limit.
    let (receiver, sink) = webhook_within(&authority, vec![Deed::Wait; 1_000], 1).await;
    let asked = async {
        while receiver.requests().len() < 2 {
            assert_eq!(later(sink.deliver(&[notice("incident/1/2")]).await), 0);
        }
    };
    tokio::time::timeout(Duration::from_secs(60), asked).await.unwrap();
    assert!(receiver.requests().iter().all(|request| request.headers["idempotency-key"] == "incident/1/2"));
}

#[tokio::test]
async fn a_webhook_that_is_still_at_work_is_asked_again_and_one_that_is_busy_when_it_says() {
    let authority = Authority::new();
    let conflict = Deed::Answer(409, b"the first attempt is not done".to_vec());
    let busy = Deed::AnswerWith(429, "Retry-After: 300", vec![]);
    let (receiver, sink) = webhook(&authority, vec![conflict, Deed::Answer(423, vec![]), busy]).await;
    let one = [notice("a")];
    let why = "status 409 Conflict: the first attempt is not done".to_owned();
    assert_eq!(sink.deliver(&one).await, (0, Err(Refused::Later(why))));
    assert_eq!(later(sink.deliver(&one).await), 0);
    let after = Refused::After(Duration::from_secs(300), "status 429 Too Many Requests".to_owned());
    assert_eq!(sink.deliver(&one).await, (0, Err(after)));
    assert_eq!(sink.deliver(&one).await, (1, Ok(())));
    assert_eq!(receiver.requests().len(), 4);
}

#[tokio::test]
async fn a_receiver_may_have_the_key_in_quotes() {
    let authority = Authority::new();
    let receiver = Receiver::start(&authority, vec![]).await;
    std::fs::write(authority.path("secret"), SECRET).unwrap();
    let sink = open(&format!(
        "type = 'webhook'\nurl = '{}'\nsecret = '{}'\nquoted_key = true\ntls = {{ ca = '{}' }}",
        receiver.url("/hook"),
        authority.path("secret").display(),
        authority.path("ca.pem").display()
    ));
    assert_eq!(sink.deliver(&[notice("incident/1/2")]).await, (1, Ok(())));
    assert_eq!(receiver.requests()[0].headers["idempotency-key"], r#""incident/1/2""#);
}

#[tokio::test]
async fn a_webhook_gives_up_on_a_wrong_request_and_goes_where_no_redirect_leads() {
    let authority = Authority::new();
    let elsewhere = Receiver::start(&authority, vec![]).await;
    let deeds = vec![Deed::Answer(200, vec![]), Deed::Answer(422, vec![]), Deed::Redirect(elsewhere.url("/stolen"))];
    let (receiver, sink) = webhook(&authority, deeds).await;
    assert_eq!(never(sink.deliver(&[notice("a"), notice("b"), notice("c")]).await), 1);
    assert_eq!(later(sink.deliver(&[notice("c")]).await), 0);
    assert_eq!((receiver.requests().len(), elsewhere.requests().len()), (3, 0));
    assert_eq!(never(sink.deliver(&[Notification { body: "not json".into(), ..notice("d") }]).await), 0);
    assert_eq!(never(sink.deliver(&[notice("a\r\nx: y")]).await), 0);
}

#[tokio::test]
async fn a_server_of_another_authority_is_told_nothing() {
    let authority = Authority::new();
    let other = Authority::new();
    let (receiver, _) = webhook(&authority, vec![]).await;
    std::fs::write(other.path("secret"), SECRET).unwrap();
    let sink = open(&format!(
        "type = 'webhook'\nurl = '{}'\nsecret = '{}'\ntls = {{ ca = '{}' }}",
        receiver.url("/hook"),
        other.path("secret").display(),
        other.path("ca.pem").display()
    ));
    later(sink.deliver(&[notice("a")]).await);
    assert_eq!(receiver.requests().len(), 0);
}

#[tokio::test]
async fn syslog_goes_over_tls_and_finds_its_receiver_again() {
    let authority = Authority::new();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let sink = open(&format!(
        "type = 'syslog'\nhost = 'localhost'\nport = {}\ntimeout_seconds = {PATIENCE}\ntls = {{ ca = '{}' }}",
        listener.local_addr().unwrap().port(),
        authority.path("ca.pem").display()
    ));
    let acceptor = authority.acceptor();
    let take = async || {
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
    let first = [notice("a")];
    let second = [notice("b")];
    let (outcome, line) = tokio::join!(sink.deliver(&first), take());
    assert_eq!(outcome, (1, Ok(())));
    check(line, "a");
    // The receiver has closed the connection. As documented, lines are lost until the sink notices that.
    let mut taken = std::pin::pin!(take());
    let line = loop {
        tokio::select! {
            biased;
            line = &mut taken => break line,
            _ = sink.deliver(&second) => {}
        }
    };
    check(line, "b");
}

async fn mail(
    authority: &Authority,
    security: &str,
    ends: Vec<Option<&'static str>>,
) -> (support::smtp::Server, Box<dyn Sink>) {
    let server = support::smtp::Server::start(authority, security == "starttls", ends).await;
    std::fs::write(authority.path("password"), "secret").unwrap();
    let sink = open(&format!(
        "type = 'smtp'\nhost = 'localhost'\nport = {}\nsecurity = '{security}'\nca = '{}'\nusername = 'soc'\n\
         password = '{}'\nfrom = 'Holdfast <soc@example.org>'\nto = ['duty@example.org']\ntimeout_seconds = {PATIENCE}",
        server.address.port(),
        authority.path("ca.pem").display(),
        authority.path("password").display()
    ));
    (server, sink)
}

#[tokio::test]
async fn a_mail_goes_over_tls_or_starttls_and_keeps_its_message_id_when_repeated() {
    let authority = Authority::new();
    for security in ["tls", "starttls"] {
        let (server, sink) = mail(&authority, security, vec![Some("451 not now"), None, Some("250 taken")]).await;
        let evil =
            Notification { subject: "x\r\nBcc: eve@example.org\r\n.\r\nMAIL FROM:<eve@x.org>".into(), ..notice("k") };
        for _ in 0..2 {
            assert_eq!(later(sink.deliver(std::slice::from_ref(&evil)).await), 0);
        }
        assert_eq!(sink.deliver(std::slice::from_ref(&evil)).await, (1, Ok(())));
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
async fn a_mail_reaches_those_who_exist_and_nobody_else() {
    let authority = Authority::new();
    let (server, sink) = mail(&authority, "tls", vec![]).await;
    let to = |to: &[&str]| Notification { to: to.iter().map(|to| (*to).to_owned()).collect(), ..notice("k") };
    assert_eq!(sink.deliver(&[to(&["nobody@example.org", "ann@example.org"])]).await, (1, Ok(())));
    assert_eq!(server.mails()[0].to, ["<ann@example.org>"]);
    assert_eq!(never(sink.deliver(&[to(&["nobody@example.org"])]).await), 0);
    assert_eq!(never(sink.deliver(&[to(&["ann@example.org\r\nRCPT TO:<eve@example.org>"])]).await), 0);
    sink.test(&to(&["ann@example.org"])).await.unwrap();
    assert!(sink.test(&to(&["ann@example.org", "nobody@example.org"])).await.is_err());
    assert_eq!(server.mails().len(), 1);
}

#[tokio::test]
async fn one_full_mailbox_keeps_nobody_else_from_being_told() {
    let authority = Authority::new();
    let (server, sink) = mail(&authority, "tls", vec![]).await;
    let to = ["duty@example.org", "full@example.org", "nobody@example.org", "lead@example.org"];
    let one = [Notification { to: to.map(str::to_owned).to_vec(), ..notice("k") }];
    let told = || server.mails().iter().flat_map(|mail| mail.to.clone()).collect::<Vec<_>>();
    let is_aside = |(taken, outcome)| taken == 0 && matches!(outcome, Err(Refused::Aside(_)));
    for _ in 0..2 {
        assert!(is_aside(sink.deliver(&one).await));
        assert_eq!(told(), ["<duty@example.org>", "<lead@example.org>"], "each once");
    }
    // Another notification is sent to all recipients again.
    assert!(is_aside(sink.deliver(&[Notification { key: "l".into(), ..one[0].clone() }]).await));
    assert_eq!(told().len(), 4);
}

#[tokio::test]
async fn a_wrong_password_keeps_mails_for_later() {
    let authority = Authority::new();
    let (server, sink) = mail(&authority, "tls", vec![]).await;
    sink.test(&notice("k")).await.unwrap();
    std::fs::write(authority.path("password"), "wrong").unwrap();
    let sink = open(&format!(
        "type = 'smtp'\nhost = 'localhost'\nport = {}\nca = '{}'\nusername = 'soc'\npassword = '{}'\n\
         from = 'soc@example.org'\nto = ['duty@example.org']",
        server.address.port(),
        authority.path("ca.pem").display(),
        authority.path("password").display()
    ));
    assert_eq!(later(sink.deliver(&[notice("k")]).await), 0);
    assert!(sink.test(&notice("k")).await.is_err());
    assert_eq!(server.mails().len(), 0);
}

#[tokio::test]
async fn otlp_repeats_nothing_of_which_a_part_was_taken() {
    let authority = Authority::new();
    let partial = |count: i64| {
        let error_message = "too old".to_owned();
        let partial_success = Some(ExportLogsPartialSuccess { rejected_log_records: count, error_message });
        Deed::Answer(200, ExportLogsServiceResponse { partial_success }.encode_to_vec())
    };
    let wrong = || Deed::Answer(400, vec![]);
    let deeds = vec![Deed::Answer(503, vec![]), partial(1), partial(0), wrong(), partial(0), wrong()];
    let receiver = Receiver::start(&authority, deeds).await;
    std::fs::write(authority.path("token"), "Bearer abc\n").unwrap();
    let sink = open(&format!(
        "type = 'otlp'\nurl = '{}'\nauthorization = '{}'\ntls = {{ ca = '{}' }}",
        receiver.url("/v1/logs"),
        authority.path("token").display(),
        authority.path("ca.pem").display()
    ));
    let notices = [notice("a"), notice("b"), notice("c")];
    assert_eq!(later(sink.deliver(&notices).await), 0);
    // Two notifications count as accepted. The third is rejected with the receiver's message.
    let why = "1 of 3 records that were sent together: too old".to_owned();
    assert_eq!(sink.deliver(&notices).await, (2, Err(Refused::Never(why))));
    assert_eq!(sink.deliver(&notices).await, (3, Ok(())), "it rejected none");
    // If a whole request is rejected, separate requests show which notification is wrong.
    assert_eq!(never(sink.deliver(&notices).await), 1);
    let requests = receiver.requests();
    let records = |place: usize| {
        let request = ExportLogsServiceRequest::decode(requests[place].body.as_slice()).unwrap();
        request.resource_logs[0].scope_logs[0].log_records.clone()
    };
    assert_eq!((0..requests.len()).map(|place| records(place).len()).collect::<Vec<_>>(), [3, 3, 3, 3, 1, 1]);
    assert_eq!(records(0)[0].severity_number, 17);
    assert!(requests.iter().all(|request| request.headers["authorization"] == "Bearer abc"));
}

#[tokio::test]
async fn a_folder_holds_each_topic_by_day() {
    let folder = tempfile::tempdir().unwrap();
    let wants = "wants = { topics = ['incident', 'event'], severity_min = 'medium', tenants = ['acme'] }";
    let sink = open(&format!("type = 'directory'\nfolder = '{}'\n{wants}", folder.path().display()));
    assert!(sink.wants(&notice("a")));
    assert!(!sink.wants(&Notification { topic: Topic::Alert, ..notice("a") }));
    assert!(!sink.wants(&Notification { severity: Severity::Low, ..notice("a") }));
    assert!(!sink.wants(&Notification { tenant: "other".into(), ..notice("a") }));
    let event = Notification { topic: Topic::Event, at_ms: NOW_MS + 86_400_000, body: "{\n}".into(), ..notice("b") };
    let broken = Notification { body: "{".into(), ..notice("c") };
    assert_eq!(never(sink.deliver(&[notice("a"), event, broken]).await), 2);
    let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    let line: serde_json::Value = serde_json::from_str(&read("incident/2026-11-23-0000.ndjson")).unwrap();
    assert_eq!((&line["key"], &line["body"]["class_uid"]), (&"a".into(), &2005.into()));
    assert_eq!(read("event/2026-11-24-0000.ndjson").lines().count(), 1);
}

#[test]
fn a_description_that_cannot_be_says_what_to_do() {
    let check = |config: &str, field: &str| {
        let config: SinkConfig = toml::from_str(config).unwrap();
        let problems = config.problems();
        assert!(problems.iter().any(|problem| problem.field == field), "{config:?}: {problems:?}");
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
        assert_eq!(config.problems(), [], "{loopback}");
    }
}

#[tokio::test]
async fn a_service_gets_the_secrets_from_files_and_no_error_repeats_them() {
    let authority = Authority::new();
    let echo = Deed::Answer(404, b"no /hook/hidden-path for hidden-token".to_vec());
    let deeds = vec![echo, Deed::Answer(400, b"Invalid routing key".to_vec()), Deed::Answer(400, vec![])];
    let receiver = Receiver::start(&authority, deeds).await;
    let url = receiver.url("/hook/hidden-path");
    for (name, text) in [("url", url.as_str()), ("key", "hidden-key"), ("login", "Bearer hidden-token")] {
        std::fs::write(authority.path(name), text).unwrap();
    }
    let mut config: SinkConfig = toml::from_str(
        "type = 'webhook'\nformat = 'pagerduty'\nurl_file = 'url'\nrouting_key = 'key'\ntls = { ca = 'ca.pem' }\n\
         headers = { X-Team = 'soc', Authorization = { file = 'login' } }",
    )
    .unwrap();
    config.resolve(authority.path("url").parent().unwrap());
    let sink = config.open("pager", &clock()).unwrap();
    let one = [notice("incident/1/2")];
    let why = "status 404 Not Found: no /hook/… for …".to_owned();
    assert_eq!(sink.deliver(&one).await, (0, Err(Refused::Later(why))));
    later(sink.deliver(&one).await);
    never(sink.deliver(&one).await);
    assert_eq!(sink.deliver(&one).await, (1, Ok(())));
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
async fn a_proxy_gets_its_login_and_nothing_of_the_request() {
    let authority = Authority::new();
    let (receiver, _) = webhook(&authority, vec![]).await;
    let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    std::fs::write(authority.path("login"), "soc:secret").unwrap();
    let sink = open(&format!(
        "type = 'webhook'\nformat = 'slack'\nurl = '{}'\nproxy = 'http://{}'\nproxy_login = '{}'\n\
         timeout_seconds = {PATIENCE}\ntls = {{ ca = '{}' }}",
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
    let one = [notice("a")];
    let (outcome, _) = tokio::join!(sink.deliver(&one), tokio::time::timeout(support::SOON, tunnel));
    assert_eq!(outcome, (1, Ok(())));
    let body: serde_json::Value = serde_json::from_slice(&receiver.requests()[0].body).unwrap();
    assert_eq!(body["text"], "Brute force");
}

#[tokio::test]
async fn a_mail_waits_while_the_account_is_refused_and_then_has_a_new_token() {
    let authority = Authority::new();
    let token =
        |name: &str| Deed::Answer(200, format!(r#"{{"access_token":"{name}","expires_in":3599}}"#).into_bytes());
    let provider = Receiver::start(&authority, vec![Deed::Answer(400, vec![]), token("old"), token("new")]).await;
    let refusal = "550 5.7.30 Basic authentication is not supported for Client Submission";
    let server = support::smtp::Server::start(&authority, true, vec![Some(refusal)]).await;
    std::fs::write(authority.path("secret"), "a&b").unwrap();
    let ca = authority.path("ca.pem");
    let secret = authority.path("secret");
    let ca = ca.display();
    let secret = secret.display();
    let port = server.address.port();
    let base = format!(
        "type = 'smtp'\nhost = 'localhost'\nport = {port}\nsecurity = 'starttls'\nca = '{ca}'\nusername = 'soc'\n\
         from = 'soc@example.org'\nto = ['duty@example.org']\ntimeout_seconds = {PATIENCE}\n"
    );
    let sink = open(&format!(
        "{base}[oauth]\nurl = '{}'\nclient_id = 'app'\nclient_secret = '{secret}'\n\
         scope = 'mail'\ntls = {{ ca = '{ca}' }}",
        provider.url("/token")
    ));
    let two = [notice("a"), notice("b")];
    assert_eq!((later(sink.deliver(&two).await), later(sink.deliver(&two).await)), (0, 0));
    assert_eq!(sink.deliver(&two).await, (2, Ok(())));
    assert_eq!(provider.requests().len(), 3, "a good token is used again");
    assert_eq!(
        provider.requests()[0].body,
        b"grant_type=client_credentials&client_id=app&client_secret=a%26b&scope=mail"
    );

    let sink = open(&format!("{base}token = '{secret}'\nhello_name = 'soc.example.org'"));
    std::fs::write(authority.path("secret"), "renewed").unwrap();
    assert_eq!(sink.deliver(&two[..1]).await, (1, Ok(())));
    let mails = server.mails();
    let login = |token: &str| Some(format!("user=soc\x01auth=Bearer {token}\x01\x01"));
    let logins: Vec<_> = mails.iter().map(|mail| mail.login.clone()).collect();
    assert_eq!(logins, ["old", "new", "new", "renewed"].map(login));
    assert_eq!([&mails[0].hello, &mails[3].hello], ["example.org", "soc.example.org"]);
    assert!(mails[0].text.lines().any(|line| line.starts_with("Date: ")));
}

#[tokio::test]
async fn a_mail_is_given_up_only_if_it_or_its_recipient_is_at_fault() {
    let authority = Authority::new();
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
        let (_server, sink) = mail(&authority, "tls", vec![Some(reply)]).await;
        let refused = sink.deliver(&[notice("k")]).await.1.unwrap_err().to_string();
        assert!(refused.starts_with(expected), "{refused}");
    }
}

#[tokio::test]
async fn the_token_for_a_mail_is_asked_for_through_the_proxy() {
    let authority = Authority::new();
    let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    std::fs::write(authority.path("secret"), SECRET).unwrap();
    let address = proxy.local_addr().unwrap();
    let sink = open(&format!(
        "type = 'smtp'\nhost = 'localhost'\nport = {}\nusername = 'soc'\nfrom = 'soc@example.org'\n[oauth]\n\
         url = 'https://{address}'\nclient_id = 'app'\nclient_secret = '{}'\nscope = 'mail'\nproxy = 'http://{address}'",
        address.port(),
        authority.path("secret").display()
    ));
    let page = Notification { to: vec!["ann@example.org".into()], ..notice("k") };
    tokio::select! {
        done = sink.test(&page) => panic!("the proxy was not asked: {done:?}"),
        first = async { proxy.accept().await.unwrap().0.read_u64().await.unwrap() } => {
            assert_eq!(&first.to_be_bytes(), b"CONNECT ");
        }
    }
}
