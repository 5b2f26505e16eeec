//! Policy documents: valid ones are parsed, errors are reported with their line, and no input causes a panic.

use detection::Severity;
use incidents::escalation::{Channel, ERRORS_MAX, EscalationConfig, PolicyErrorKind, Target, parse};
use proptest::prelude::*;

const DOCUMENT: &str = r#"version = 1

[[webhook]]
name = "pager"
url = "https://pager.example/in"

[[person]]
login = "ann"
email = "ann@example.org"
webhook = "pager"

[[person]]
login = "bob"
email = "bob@example.org"

[[team]]
name = "soc"
members = ["ann", "bob"]

[[schedule]]
name = "primary"
time_zone = "Europe/Berlin"
[[schedule.layer]]
members = ["ann", "bob"]
from = "2026-01-05"
hand_over = "09:00"
every_days = 7
days = ["monday", "tuesday"]
hours = ["22:00", "06:00"]
[[schedule.override]]
login = "bob"
from = "2026-12-24T09:00"
to = "2026-12-26T09:00"

[[policy]]
name = "grave"
severity_min = "high"
tenants = ["acme"]
repeats = 2
fallback = ["team:soc"]
[[policy.step]]
notify = ["schedule:primary", "webhook:pager"]
acknowledge_within = "15m"
[[policy.step]]
notify = ["person:bob"]
acknowledge_within = "90s"

[[policy]]
name = "all"
severity_min = "informational"
[[policy.step]]
notify = ["person:ann"]
acknowledge_within = "1h"
"#;

fn parse_valid(text: &str) -> EscalationConfig {
    parse("soc.toml", text.as_bytes()).unwrap_or_else(|errors| panic!("{errors:?}"))
}

/// Replaces a text of the document and expects one error at a line.
fn assert_error(original: &str, replacement: &str, line: u32, is_expected: impl Fn(&PolicyErrorKind) -> bool) {
    assert!(DOCUMENT.contains(original), "{original}");
    let text = DOCUMENT.replacen(original, replacement, 1);
    let errors = parse("soc.toml", text.as_bytes()).expect_err(replacement);
    assert!(errors.len() == 1 && is_expected(&errors[0].reason) && errors[0].line == line, "{replacement}: {errors:?}");
    assert!(errors[0].to_string().starts_with(&format!("soc.toml:{line}: ")));
}

#[test]
fn escalation_document_parser_reads_policies_and_recipients() {
    let config = parse_valid(DOCUMENT);
    let policy = config.policy("acme", Severity::High).unwrap();
    assert_eq!((&*policy.name, policy.repeats, policy.round_ms()), ("grave", 2, 990_000));
    assert_eq!(policy.steps[0].notify[0], Target::Schedule("primary".into()));
    assert_eq!(&*config.policy("other", Severity::Critical).unwrap().name, "all");
    let ann = &config.resolve(&Target::Person("ann".into()), 0)[0];
    assert!(matches!(&ann.channels[..], [Channel::Email { .. }, Channel::Webhook { .. }]));
    let bob = &config.resolve(&Target::Team("soc".into()), 0)[1];
    assert_eq!((bob.target.as_str(), bob.person.as_deref()), ("team:soc/bob", Some("bob")));
    for loopback_url in ["http://127.0.0.1:9000/in", "http://localhost", "http://[::1]:80/"] {
        parse_valid(&DOCUMENT.replacen("https://pager.example/in", loopback_url, 1));
    }
}

#[test]
fn escalation_document_errors_include_kind_and_line() {
    assert_error("version = 1", "version = 2", 1, |reason| {
        matches!(reason, PolicyErrorKind::UnsupportedVersion { found: 2 })
    });
    assert_error("https://pager", "http://pager", 5, |reason| matches!(reason, PolicyErrorKind::NotHttps { .. }));
    assert_error("ann@example.org", "ann at example", 9, |reason| matches!(reason, PolicyErrorKind::BadAddress { .. }));
    assert_error("webhook = \"pager\"", "webhook = \"none\"", 10, |reason| {
        matches!(reason, PolicyErrorKind::Unknown { .. })
    });
    assert_error("\nemail = \"bob@example.org\"", "", 13, |reason| {
        matches!(reason, PolicyErrorKind::Unreachable { .. })
    });
    assert_error("members = [\"ann\", \"bob\"]", "members = []", 18, |reason| {
        matches!(reason, PolicyErrorKind::Empty { .. })
    });
    assert_error("login = \"bob\"\nfrom", "login = \"eve\"\nfrom", 31, |reason| {
        matches!(reason, PolicyErrorKind::Unknown { .. })
    });
    for remote_url in ["http://127.0.0.1.example/in", "http://127.0.0.1@evil.example/", "http://10.0.0.1/in"] {
        assert_error("https://pager.example/in", remote_url, 5, |reason| {
            matches!(reason, PolicyErrorKind::NotHttps { .. })
        });
    }
    assert_error("2026-01-05", "2026-02-30", 25, |reason| matches!(reason, PolicyErrorKind::BadTime { .. }));
    assert_error("hand_over = \"09:00\"", "hand_over = \"9\"", 26, |reason| {
        matches!(reason, PolicyErrorKind::BadTime { .. })
    });
    assert_error("every_days = 7", "every_days = 0", 27, |reason| matches!(reason, PolicyErrorKind::OutOfRange { .. }));
    assert_error("\"tuesday\"", "\"tue\"", 28, |reason| matches!(reason, PolicyErrorKind::BadTime { .. }));
    assert_error("[\"22:00\", \"06:00\"]", "[\"22:00\"]", 29, |reason| {
        matches!(reason, PolicyErrorKind::OutOfRange { .. })
    });
    assert_error("2026-12-26", "2026-12-23", 33, |reason| matches!(reason, PolicyErrorKind::EndBeforeStart));
    assert_error("severity_min = \"high\"", "severity_min = \"dire\"", 37, |reason| {
        matches!(reason, PolicyErrorKind::Unknown { .. })
    });
    assert_error("repeats = 2", "repeats = 11", 39, |reason| matches!(reason, PolicyErrorKind::OutOfRange { .. }));
    assert_error("fallback = [\"team:soc\"]", "", 36, |reason| matches!(reason, PolicyErrorKind::NoFallback { .. }));
    assert_error("\"webhook:pager\"", "\"pager\"", 42, |reason| matches!(reason, PolicyErrorKind::BadTarget { .. }));
    assert_error("person:bob", "person:eve", 45, |reason| matches!(reason, PolicyErrorKind::Unknown { .. }));
    assert_error("\"15m\"", "\"15\"", 43, |reason| matches!(reason, PolicyErrorKind::OutOfRange { .. }));
    assert_error("\"90s\"", "\"25h\"", 46, |reason| matches!(reason, PolicyErrorKind::OutOfRange { .. }));
    assert_error("name = \"all\"", "name = \"grave\"", 49, |reason| {
        matches!(reason, PolicyErrorKind::Duplicate { .. })
    });
    assert_error("repeats = 2", "repeat = 2", 39, |reason| matches!(reason, PolicyErrorKind::NotToml { .. }));
    assert_error("repeats = 2", "repeats = [", 40, |reason| matches!(reason, PolicyErrorKind::NotToml { .. }));
}

#[test]
fn schedule_with_unknown_time_zone_is_rejected() {
    let text = DOCUMENT.replace("Europe/Berlin", "Mars/Base");
    let errors = parse("soc.toml", text.as_bytes()).unwrap_err();
    assert!(
        matches!(&errors[0].reason, PolicyErrorKind::BadZone { name } if name == "Mars/Base") && errors[0].line == 22
    );
}

#[test]
fn escalation_document_size_and_count_limits_are_enforced() {
    assert_eq!(parse("x", &vec![b' '; 600_000]).unwrap_err()[0].reason, PolicyErrorKind::TooLarge);
    assert_eq!(parse("x", b"\xff").unwrap_err()[0].reason, PolicyErrorKind::NotUtf8);
    let many_errors = format!("version = 1\n{}", "[[team]]\nname = \"a\"\nmembers = [\"nobody\"]\n".repeat(1_000));
    assert_eq!(parse("x", many_errors.as_bytes()).unwrap_err().len(), ERRORS_MAX);
    let too_many_teams = format!("version = 1\n{}", "[[team]]\nname = \"a\"\nmembers = []\n".repeat(1_025));
    assert!(matches!(parse("x", too_many_teams.as_bytes()).unwrap_err()[0].reason, PolicyErrorKind::TooMany { .. }));
    let deeply_nested = format!("version = {}", "[".repeat(40_000));
    assert!(matches!(parse("x", deeply_nested.as_bytes()).unwrap_err()[0].reason, PolicyErrorKind::NotToml { .. }));
    let steps = "[[policy.step]]\nnotify = [\"person:ann\"]\nacknowledge_within = \"1h\"\n".repeat(17);
    let errors = parse("x", format!("{DOCUMENT}{steps}").as_bytes()).unwrap_err();
    assert!(matches!(errors[0].reason, PolicyErrorKind::TooMany { what: "steps", .. }));
}

proptest! {
    #[test]
    fn escalation_document_parser_never_panics_on_arbitrary_bytes(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
        let _ = parse("x", &bytes);
    }

    #[test]
    fn corrupted_escalation_document_errors_have_valid_line_numbers(
        offset in 0..DOCUMENT.len(),
        length in 0..40usize,
        replacement in "\\PC{0,20}|[\\[\\]{}\"=\\n,.:0-9-]{0,20}",
    ) {
        let end = (offset + length).min(DOCUMENT.len());
        let text = format!("{}{replacement}{}", &DOCUMENT[..offset], &DOCUMENT[end..]);
        if let Err(errors) = parse("x", text.as_bytes()) {
            let lines = text.lines().count() as u32 + 1;
            prop_assert!(!errors.is_empty() && errors.iter().all(|error| (1..=lines).contains(&error.line)), "{:?}", errors);
        }
    }
}

#[test]
fn escalation_document_parser_reads_alert_grouping_and_risk_settings() {
    let extra = "[joining]\nnever = [\"address:10.0.0.9\"]\nwindow = \"2h\"\n[risk]\nhalf_life = \"12h\"\n";
    let config = parse_valid(&format!("{DOCUMENT}{extra}"));
    assert_eq!(config.join_stop_list.iter().map(|entity| &*entity.name).collect::<Vec<_>>(), ["10.0.0.9"]);
    assert_eq!((config.join_window_ms, config.half_life_ms), (Some(7_200_000), Some(43_200_000)));
    let invalid = format!("{DOCUMENT}[joining]\nnever = [\"10.0.0.9\"]\nwindow = \"3s\"\n");
    let errors = parse("soc.toml", invalid.as_bytes()).unwrap_err();
    let reasons: Vec<&PolicyErrorKind> = errors.iter().map(|error| &error.reason).collect();
    assert!(
        matches!(reasons[..], [PolicyErrorKind::BadEntity { .. }, PolicyErrorKind::OutOfRange { .. }]),
        "{reasons:?}"
    );
}

#[test]
fn escalation_policy_without_fallback_is_accepted_with_warning() {
    let warnings = parse_valid(DOCUMENT).warnings();
    assert_eq!(warnings, ["policy all has no fallback: nobody is paged if its last step is not acknowledged"]);
}
