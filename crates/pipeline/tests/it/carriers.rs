//! A message is the same event whatever carried it: for transforms, for live detection, and in a backtest.

use detection::engine::{Detector, DetectorOptions, Effect};
use detection::report::backtest;
use detection::rules::load_texts;
use events::{Position, RawEvent, SourceKind};
use pipeline::plan::{EntryPoint, Plan};
use pipeline::record::Record;
use pipeline::topology::Topology;
use proptest::prelude::*;
use serde_json::json;

/// 2026-06-15 02:04:59 UTC.
const EVENT_TIME_MS: u64 = 1_781_489_099_000;

/// A program, its message with `{user}` and `{address}`, and the `status_id` if it has an outcome.
const MESSAGES: [(&str, &str, Option<u64>); 9] = [
    ("sshd", "Failed password for invalid user {user} from {address} port 4022 ssh2", Some(2)),
    ("sshd", "Accepted publickey for {user} from {address} port 4022 ssh2: ED25519 SHA256:abc", Some(1)),
    ("sshd-session", "Connection closed by authenticating user {user} {address} port 40 [preauth]", Some(2)),
    (
        "audispd",
        "type=USER_AUTH msg=audit(1781489099.000:47): pid=8 uid=0 auid=4294967295 ses=4294967295 msg='op=PAM:authentication grantors=? acct=\"{user}\" exe=\"/usr/sbin/sshd\" hostname={address} addr={address} terminal=ssh res=failed'",
        Some(2),
    ),
    (
        "nginx",
        "{address} - {user} [15/Jun/2026:04:04:59 +0200] \"GET /a?b=c HTTP/1.1\" 401 150 \"-\" \"curl/8.5\"",
        Some(2),
    ),
    (
        "asterisk",
        "[2026-06-15 02:04:59] NOTICE[19] res_pjsip/pjsip_distributor.c: Request 'REGISTER' from '<sip:{user}@192.0.2.1>' failed for '{address}:5071' (callid: c1) - Failed to authenticate",
        Some(2),
    ),
    (
        "asterisk",
        "[2026-06-15 02:04:59] SECURITY[12] res_security_log.c: SecurityEvent=\"SuccessfulAuth\",EventTV=\"2026-06-15T04:04:59.000+0200\",Severity=\"Informational\",Service=\"PJSIP\",EventVersion=\"1\",AccountID=\"{user}\",SessionID=\"a\",LocalAddress=\"IPV4/UDP/192.0.2.1/5060\",RemoteAddress=\"IPV4/UDP/{address}/5062\"",
        Some(1),
    ),
    (
        "freeswitch",
        "2026-06-15 02:04:59.000000 82.43% [WARNING] sofia_reg.c:1861 SIP auth failure (REGISTER) on sofia profile 'internal' for [{user}@192.0.2.1] from ip {address}",
        Some(2),
    ),
    (
        "okta",
        r#"{"uuid":"1","published":"2026-06-15T02:04:59.000Z","eventType":"user.session.start","outcome":{"result":"FAILURE"},"client":{"ipAddress":"{address}"},"actor":{"type":"User","alternateId":"{user}"}}"#,
        Some(2),
    ),
];

/// Returns a message of a program in each carrier.
fn in_every_carrier(program: &str, message: &str) -> Vec<(&'static str, SourceKind, String)> {
    let time = "2026-06-15T02:04:59Z";
    let file = format!("Jun 15 02:04:59 web1 {program}[812]: {message}");
    let lines = [
        ("RFC 3164", format!("<38>{file}")),
        ("rsyslog's forward format", format!("<38>{time} web1 {program}[812]: {message}")),
        ("RFC 5424", format!("<38>1 {time} web1 {program} 812 - - {message}")),
        ("rsyslog's RFC 5424", format!("<38>1 {time} web1 {program} 812 - -  {message}\n")),
        ("structured data", format!("<38>1 {time} web1 {program} 812 - [meta sequenceId=\"1\"] \u{feff}{message}")),
        ("a file of syslog", file.clone()),
        ("a program's own file", message.to_owned()),
        ("a forwarded file", format!("<133>1 {time} relay files - - - {file}")),
    ];
    let objects = [
        (
            "journald",
            json!({"__REALTIME_TIMESTAMP": "1781489099000000", "MESSAGE": message, "SYSLOG_IDENTIFIER": program, "_PID": "812"}),
        ),
        (
            "Vector's journald",
            json!({"timestamp": time, "message": message, "SYSLOG_IDENTIFIER": program, "host": "web1", "source_type": "journald"}),
        ),
        (
            "Vector's syslog",
            json!({"timestamp": time, "message": message, "appname": program, "procid": 812, "hostname": "web1"}),
        ),
        (
            "syslog-ng",
            json!({"ISODATE": time, "MESSAGE": message, "PROGRAM": program, "PID": "812", "HOST": "web1", "PRIORITY": "info"}),
        ),
        (
            "rsyslog",
            json!({"timereported": time, "msg": format!(" {message}"), "syslogtag": format!("{program}[812]:"), "hostname": "web1"}),
        ),
        ("Fluent Bit's syslog", json!({"date": 1_781_489_099.0, "message": message, "ident": program, "pid": "812"})),
        ("Fluent Bit's tail", json!({"date": 1_781_489_099.0, "log": file})),
        (
            "Filebeat",
            json!({"@timestamp": time, "message": file, "log": {"file": {"path": "/var/log/a"}}, "host": {"name": "web1"}}),
        ),
        ("Docker", json!({"time": time, "log": format!("{message}\n"), "stream": "stderr"})),
        ("GELF", json!({"timestamp": 1_781_489_099, "short_message": message, "host": "web1", "version": "1.1"})),
    ];
    let record = |body, service: &str| json!({"time_unix_nano": EVENT_TIME_MS * 1_000_000, "body": body, "resource": {"service.name": service, "os.type": "linux"}});
    let records = [
        ("OTLP", record(json!(message), program)),
        ("OTLP from a file", record(json!(file), "unknown_service")),
        ("OTLP from a program's own file", record(json!(message), "pbx")),
        ("OTLP from journald", record(json!({"MESSAGE": message, "SYSLOG_IDENTIFIER": program}), "collector")),
    ];
    let lines = lines.into_iter().map(|(name, line)| (name, SourceKind::Syslog, line));
    let objects = objects.into_iter().map(|(name, object)| (name, SourceKind::Ndjson, object.to_string()));
    let records = records.into_iter().map(|(name, record)| (name, SourceKind::Otlp, record.to_string()));
    lines.chain(objects).chain(records).collect()
}

/// Returns topologies whose transforms must change nothing that is known of an event.
fn neutral_plans(address: &str) -> Vec<Plan> {
    let filter = format!("type = 'filter'\nwhere = {{ 'src_endpoint.ip' = '{address}' }}");
    let steps = [
        &filter,
        "type = 'normalise'",
        "type = 'parse'\nformat = 'regex'\npattern = '(?P<digit>[0-9])'",
        "type = 'redact'\nmask = ['absent']",
    ];
    let plan = |step: &str| {
        let text = format!(
            "[sources.lines]\ntype = 'syslog'\nmode = 'tcp'\naddress = '127.0.0.1:6514'\n\
             [transforms.first]\ninputs = ['lines']\n{step}\n[transforms.second]\ninputs = ['first']\n{filter}\n\
             [sinks.detector]\ninputs = ['second']"
        );
        let (topology, findings) = Topology::read("t.toml", &text, ".".into());
        assert_eq!(findings, []);
        Plan::new(&topology).unwrap()
    };
    steps.into_iter().map(plan).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4))]
    #[test]
    fn message_yields_same_event_from_every_log_shipper_format(user in "[a-z][a-z0-9._]{2,10}[0-9]", host in 1..255_u8) {
        let address = format!("203.0.113.{host}");
        let plans = neutral_plans(&format!("203.0.113.{host}"));
        for (program, message, status) in MESSAGES {
            let message = message.replace("{user}", &user).replace("{address}", &address);
            let outcome = status.map_or_else(String::new, |status| format!(", status_id: {status}"));
            let rule = format!(
                "title: t\nname: t\nlogsource: {{}}\ndetection:\n  it: {{user.name: '{user}', src_endpoint.ip: {address}{outcome}}}\n  condition: it"
            );
            let rules = load_texts(vec![("t.yml".to_owned(), rule)]).0;
            let mut first = None;
            for (carrier, source, text) in in_every_carrier(program, &message) {
                let position = Some(Position { stream: "s".into(), sequence: 1 });
                let received = RawEvent { source, received_ms: EVENT_TIME_MS + 5_000, position, bytes: text.clone().into() };
                prop_assert_eq!(backtest(&rules, [&received]).alerts.get("t").map(|result| result.alerts), Some(1), "{}: {}", carrier, text);
                for (index, plan) in plans.iter().enumerate() {
                    let records = vec![Record::from(received.clone())];
                    let arrived = plan.run(&EntryPoint::After("lines".into()), records).unwrap().by_sink.remove("detector");
                    prop_assert!(arrived.is_some(), "topology {index}, {carrier}: {text}");
                    let (stored, event, _) = arrived.unwrap()[0].to_event().unwrap();
                    let mut effects = Vec::new();
                    Detector::new(rules.clone(), DetectorOptions::default()).process_raw(EVENT_TIME_MS + 5_000, &stored, &mut effects).unwrap();
                    prop_assert!(matches!(effects[..], [Effect::Alert(_)]), "topology {index}, {carrier}: {text}");
                    prop_assert_eq!(&event.raw, &text, "the original is kept");
                    // A line without a timestamp gets its time of receipt.
                    let time_ms = if event.time_ms == event.received_ms && text == message { EVENT_TIME_MS } else { event.time_ms };
                    let source = event.logsource;
                    let signature = (event.class_uid, event.activity_id, time_ms, source.category);
                    prop_assert_eq!(&signature, first.get_or_insert_with(|| signature.clone()), "topology {}, {}: {}", index, carrier, text);
                }
            }
        }
    }
}
