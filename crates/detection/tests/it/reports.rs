//! Reports on rules: explanations, checks, tests, coverage and backtests. Also parts of the rule language: filters,
//! pipelines, placeholders, parts of times and conditions of correlations.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;
use crate::support::{hits, load_rules, raw_json};

use detection::report::{
    self, EventCatalog, FindingKind, NodeExplanation, backtest, check, coverage, explain, explain_all,
};
use detection::rules::{RuleSet, load_dir, load_texts, load_texts_with};
use detection::sigma::{
    Aggregate, CorrelationKind, FieldNames, LogSourceFilter, Pipeline, RuleDocument, RuleErrorKind, RuleExpression,
    parse,
};
use events::normalise::normalise;
use events::{Event, LogSource, RawEvent};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use support::{NOW_MS, pack_path, test_data_path, unpack_archive};

fn event(body: &Value) -> Event {
    normalise(&raw_json(body)).unwrap()
}

const SHELL: &str = "title: Shell\nname: shell\nlogsource: {product: p}\ntags: [attack.execution, attack.t1086, attack.g0007]\n\
     detection:\n  selection:\n    Image|endswith: ['\\sh', '\\bash']\n    User: root\n  filter:\n    Parent: cron\n  \
     condition: selection and not filter\n";
const NO_ADMINS: &str = "---\ntitle: No admins\nlogsource: {product: p}\nfilter:\n  rules: [shell]\n  admins:\n    \
     Host|startswith: adm\n  condition: not admins\n";

#[test]
fn rule_explanation_lists_selections_with_event_values() {
    let rules = load_rules(SHELL);
    let event = event(&json!({"product": "p", "Image": "C:\\bash", "User": "ann"}));
    let explanation = explain(&rules, 0, &event).unwrap();
    assert!(!explanation.matches && explanation.source_fits && !explanation.conditions[0].holds);
    assert_eq!(
        explanation.selections.iter().map(|selection| (selection.name.as_str(), selection.holds)).collect::<Vec<_>>(),
        [("selection", false), ("filter", false)]
    );
    let NodeExplanation::All { parts, .. } = &explanation.selections[0].part else { panic!("{explanation:?}") };
    let fields: BTreeMap<&str, _> =
        parts
            .iter()
            .map(|part| {
                if let NodeExplanation::Field(field) = part {
                    (field.field.as_str(), field)
                } else {
                    panic!("{part:?}")
                }
            })
            .collect();
    assert!(fields["Image"].holds && !fields["User"].holds);
    assert_eq!(fields["Image"].met, ["ends with \"\\\\bash\""]);
    assert_eq!(
        (&*fields["User"].unmet, &*fields["User"].values),
        (&["is \"root\"".to_owned()][..], &["ann".to_owned()][..])
    );
    assert!(serde_json::to_string(&explanation).unwrap().contains("\"kind\":\"field\""));
    let other = explain(&rules, 0, &self::event(&json!({"product": "q"}))).unwrap();
    assert!(!other.source_fits && !other.matches);
    assert_eq!(explain_all(&rules, Some("shell"), &event).len(), 1);
    assert!(explain_all(&rules, None, &event).is_empty() && explain(&rules, 1, &event).is_none());
}

#[test]
fn sigma_filter_suppresses_match_and_appears_in_explanation() {
    let filtered = load_rules(&(SHELL.to_owned() + NO_ADMINS));
    let body = |host: &str| json!({"product": "p", "Image": "C:\\bash", "User": "root", "Host": host});
    assert_eq!((hits(&filtered, &body("web1")), hits(&filtered, &body("adm1"))), (vec![0], vec![]));
    let explanation = explain(&filtered, 0, &event(&body("adm1"))).unwrap();
    assert!(explanation.conditions[0].holds_alone && !explanation.conditions[0].holds);
    let [added] = explanation.added.as_slice() else { panic!("{explanation:?}") };
    assert_eq!((added.is_filter, added.selection.holds, added.selection.name.as_str()), (true, false, "No admins"));
    let hash = |rules: &RuleSet| rules.rules()[0].header.reference.semantic_hash;
    assert_ne!(hash(&filtered), hash(&load_rules(SHELL)));
    let any_rule_filter = NO_ADMINS.replace("[shell]", "any");
    assert_eq!(hits(&load_rules(&(SHELL.to_owned() + &any_rule_filter)), &body("adm1")), Vec::<usize>::new());
    let other_source_filter = any_rule_filter.replace("product: p", "product: q");
    assert_eq!(hits(&load_rules(&(SHELL.to_owned() + &other_source_filter)), &body("adm1")), vec![0]);
    let (_, errors) = load_texts(vec![("f.yml".to_owned(), SHELL.to_owned() + &NO_ADMINS.replace("shell", "nobody"))]);
    assert_eq!(errors[0].reason, RuleErrorKind::UnknownRule { name: "nobody".to_owned() });
}

#[test]
fn rule_check_reports_rules_that_can_never_match() {
    let rule = |title: &str, detection: &str| {
        format!("title: {title}\nlogsource: {{product: holdfast}}\ndetection: {{{detection}}}\n---\n")
    };
    let text = [
        rule("right", "s: {status: Failure, user.name|contains: a}, condition: s"),
        rule("itself", "s: {status: a}, condition: s and not s"),
        rule("two values", "s: {status: a}, t: {status: b}, condition: s and t"),
        rule("part", "s: {status: abc}, t: {status|contains: z}, condition: s and t"),
        rule("absent", "s: {status: a}, t: {status: null}, condition: all of them"),
        rule("field", "s: {stauts: a}, condition: s"),
        rule("part of it", "s: {stauts: a}, t: {status: a}, condition: s or t"),
        rule("always", "s: {status: a}, condition: not s"),
    ]
    .concat();
    let (rules, errors) = load_texts(vec![("r.yml".to_owned(), text)]);
    let report = check(&rules, &errors, &EventCatalog::platform());
    let findings: Vec<(&str, &FindingKind)> =
        report.findings.iter().map(|finding| (finding.rule.as_str(), &finding.kind)).collect();
    let unknown = FindingKind::UnknownField { field: "stauts".to_owned(), never: true };
    let partly_unknown = FindingKind::UnknownField { field: "stauts".to_owned(), never: false };
    assert_eq!(
        findings,
        [
            ("itself", &FindingKind::Contradiction),
            ("two values", &FindingKind::Contradiction),
            ("part", &FindingKind::Contradiction),
            ("absent", &FindingKind::Contradiction),
            ("field", &unknown),
            ("part of it", &partly_unknown),
            ("always", &FindingKind::EvaluatedAlways),
        ]
    );
    let sources = vec![LogSource { product: Some("linux".into()), ..LogSource::default() }];
    let report = check(&rules, &errors, &EventCatalog { sources, ..EventCatalog::default() });
    let unmatched =
        report.findings.iter().filter(|finding| matches!(finding.kind, FindingKind::UnmatchedSource { .. })).count();
    assert_eq!((unmatched, report.rules, report.matcher.rules), (8, 8, 8));
    let event = normalise(&raw_json(&json!({"product": "linux", "Image": "sh", "time": NOW_MS}))).unwrap();
    let catalog = EventCatalog::platform().with_samples([&event]);
    let text = |source: &str, field: &str| {
        format!(
            "title: {field} of {source}\nlogsource: {{product: {source}}}\ndetection: {{s: {{{field}: a}}, condition: s}}\n---\n"
        )
    };
    let (rules, errors) = load_texts(vec![(
        "r.yml".to_owned(),
        text("linux", "Image") + &text("linux", "Imago") + &text("macos", "Image") + &text("holdfast", "status"),
    )]);
    let findings: Vec<String> =
        check(&rules, &errors, &catalog).findings.into_iter().map(|finding| finding.rule).collect();
    assert_eq!(findings, ["Imago of linux", "Image of macos"]);
}

#[test]
fn built_in_pack_passes_rule_check_and_test_runner() {
    let (rules, errors) = load_dir(&pack_path());
    let report = check(&rules, &errors, &EventCatalog::platform());
    assert!(report.is_clean(), "{:?}", report.findings);
    let file = |name: &str| (name.to_owned(), std::fs::read_to_string(pack_path().join("tests").join(name)).unwrap());
    let test_report = report::run_tests(
        &rules,
        &["api-data.yml", "api-logins.yml", "api-sessions.yml", "linux-ssh.yml", "platform.yml"].map(file),
    );
    assert_eq!(test_report.failed, 0, "{:?}", test_report.cases);
    assert!(test_report.passed > 10);
    let failing_cases = "- name: nothing\n  expect: [api_brute_force]\n  events: [{audit: {action: login, outcome: success}}]\n\
                 - name: broken\n  expect: []\n  events: [{audit: {action: login, outcome: perhaps}}]\n";
    let test_report = report::run_tests(
        &rules,
        &[("w.yml".to_owned(), failing_cases.to_owned()), ("x.yml".to_owned(), "{".to_owned())],
    );
    assert_eq!(
        (test_report.passed, test_report.failed, &*test_report.cases[0].missing),
        (0, 3, &["api_brute_force".to_owned()][..])
    );
    assert!(
        test_report.cases[1].error.is_some()
            && test_report.cases[2].error.is_some()
            && !test_report.untested.is_empty()
    );
}

#[test]
fn coverage_report_uses_current_mitre_technique_ids() {
    let report = coverage(&load_rules(SHELL));
    assert_eq!(report.techniques.keys().collect::<Vec<_>>(), ["T1059.001"]);
    assert_eq!(report.tactics.keys().collect::<Vec<_>>(), ["execution"]);
    assert_eq!((report.techniques["T1059.001"].alerting, report.sources["p/*/*"]), (1, 1));
    assert_eq!(report.renamed["t1086"], "T1059.001");
}

#[test]
fn backtest_counts_matching_and_rejected_events() {
    let rules = load_rules(SHELL);
    let body = |user: &str| raw_json(&json!({"product": "p", "Image": "\\sh", "User": user, "time": NOW_MS}));
    let bad = RawEvent { bytes: "{".into(), ..body("root") };
    let report = backtest(&rules, &[body("root"), body("ann"), body("ROOT"), bad]);
    assert_eq!((report.events, report.rules[0].hits, report.rules[0].first_ms), (4, 2, NOW_MS));
    assert_eq!(report.rejected["not_json"], 1);
}

#[test]
fn sigma_pipeline_transformations_are_applied_to_rules() {
    let text = "name: mine\nvars: {admins: [ann, bob]}\ntransformations:\n  - {type: value_placeholders}\n  - type: field_name_mapping\n    \
                mapping: {User: [actor.user.name, user.name], Image: process.file.path}\n    rule_conditions: [{type: logsource, product: p}]\n  \
                - {type: add_condition, conditions: {tenant: acme}}\n  - {type: drop_detection_item, fields: [Noise]}\n  \
                - {type: change_logsource, product: q}\n  - {type: rule_failure, message: no macOS here, rule_conditions: [{type: logsource, product: macos}]}\n";
    let pipeline = Pipeline::parse(&"p.yml".into(), text).unwrap();
    let rule = "title: t\nlogsource: {product: p}\ndetection:\n  s: {User|expand: '%admins%', Image|contains|expand: 'x%admins%y', Noise: 1}\n  condition: s\n";
    let load = |text: &str, pipeline: &Pipeline| load_texts_with(vec![("r.yml".to_owned(), text.to_owned())], pipeline);
    let (rules, errors) = load(rule, &pipeline);
    assert!(errors.is_empty(), "{errors:?}");
    let body = |field: &str, user: &str| json!({"product": "q", "tenant": "acme", field: user, "process": {"file": {"path": "-XbobY-"}}});
    assert_eq!(hits(&rules, &body("user.name", "Ann")), [0]);
    assert_eq!(hits(&rules, &body("actor.user.name", "bob")), [0]);
    assert!(hits(&rules, &body("User", "bob")).is_empty() && hits(&rules, &body("user.name", "eve")).is_empty());
    let (_, errors) = load(&rule.replace("product: p", "product: macos"), &pipeline);
    assert_eq!(errors[0].to_string(), "r.yml:2: refused by the pipeline: no macOS here");
    let source = LogSourceFilter { product: Some("p".into()), ..LogSourceFilter::default() };
    assert_eq!(pipeline.event_names(&source, "User"), ["actor.user.name", "user.name"]);
    assert_eq!(pipeline.rule_names(&source, "user.name"), ["User"]);
    let error = Pipeline::parse(&"p.yml".into(), "name: x\ntransformations:\n  - type: magic\n").unwrap_err();
    assert_eq!(error.to_string(), "p.yml:3: transformation magic is not supported");
}

#[test]
fn ocsf_field_mapping_round_trips() {
    let pipeline = Pipeline::ocsf();
    let source = LogSourceFilter { category: Some("process_creation".into()), ..LogSourceFilter::default() };
    for field in ["Image", "CommandLine", "ParentImage", "User", "Hashes"] {
        let event_names = pipeline.event_names(&source, field);
        assert_ne!(event_names, [field]);
        assert!(
            event_names.iter().all(|name| pipeline.rule_names(&source, name) == [field]),
            "{field} {event_names:?}"
        );
    }
    assert_eq!(pipeline.event_names(&LogSourceFilter::default(), "Image"), ["Image"]);
}

#[test]
fn hour_and_day_modifiers_match_parts_of_timestamps() {
    let text = "title: t\nlogsource: {}\ndetection:\n  night: {at|hour|gte: 22}\n  early: {at|hour|lt: 5}\n  monday: {at|day: [23, 30]}\n  condition: monday and (night or early)\n";
    let rules = load_rules(text);
    for (time, expected) in [
        ("2026-11-23T23:10:00Z", true),
        ("2026-11-23T04:59:59Z", true),
        ("2026-11-23T05:00:00Z", false),
        ("2026-11-24T23:00:00Z", false),
        ("never", false),
    ] {
        assert_eq!(!hits(&rules, &json!({"at": time})).is_empty(), expected, "{time}");
    }
}

fn parse_kind(kind: &str, condition: &str) -> Result<CorrelationKind, RuleErrorKind> {
    let text = format!(
        "title: c\ncorrelation:\n  type: {kind}\n  rules: [a, b, c]\n  group-by: [x]\n  timespan: 5m\n{condition}"
    );
    let (documents, errors) = parse(&"c.yml".into(), &text, &mut FieldNames::default());
    match (documents.into_iter().next(), errors.into_iter().next()) {
        (Some(RuleDocument::Correlation(correlation)), None) => Ok(correlation.kind),
        (_, Some(error)) => Err(error.reason),
        (document, None) => panic!("{document:?}"),
    }
}

#[test]
fn correlation_type_and_condition_parse_into_expected_kind() {
    use RuleExpression::{All, Any, Not, Rule};
    assert_eq!(parse_kind("event_count", "  condition: {gt: 9}"), Ok(CorrelationKind::EventCount { at_least: 10 }));
    assert!(
        matches!(parse_kind("event_count", "  condition: {gte: 3, lte: 5}"), Ok(CorrelationKind::BoundedCount { bounds, .. }) if bounds.len() == 2)
    );
    assert!(
        matches!(parse_kind("value_count", "  condition: {field: [u, v], neq: 5}"), Ok(CorrelationKind::BoundedCount { fields, .. }) if fields.len() == 2)
    );
    assert!(matches!(
        parse_kind("value_sum", "  condition: {field: n, gt: 1000000}"),
        Ok(CorrelationKind::Aggregation { aggregate: Aggregate::Sum, .. })
    ));
    assert!(matches!(
        parse_kind("value_avg", "  condition: {field: n, lt: 1.5}"),
        Ok(CorrelationKind::Aggregation { aggregate: Aggregate::Average, .. })
    ));
    assert!(matches!(
        parse_kind("value_percentile", "  condition: {field: n, percentile: 95, gt: 4}"),
        Ok(CorrelationKind::Aggregation { aggregate: Aggregate::Percentile(95.0), .. })
    ));
    assert_eq!(parse_kind("temporal", ""), Ok(CorrelationKind::Temporal { at_least: 3 }));
    let condition = All(vec![Rule(0), Any(vec![Rule(1), Not(Box::new(Rule(2)))])]);
    let expected = Ok(CorrelationKind::Expression { condition, ordered: false });
    assert_eq!(parse_kind("temporal", "  condition: a and (b or not c)"), expected);
    assert_eq!(parse_kind("temporal", "  condition: {expression: a and (b or not c)}"), expected);
    assert_eq!(
        parse_kind("temporal", "  condition: a and d"),
        Err(RuleErrorKind::UnknownSelection { name: "d".to_owned() })
    );
    assert_eq!(
        parse_kind("temporal", "  condition: a and"),
        Err(RuleErrorKind::BadCondition { word: "end of input".to_owned() })
    );
    assert!(
        parse_kind("value_sum", "  condition: {gt: 1}").is_err()
            && parse_kind("event_count", "  condition: {more: 1}").is_err()
    );
}

#[test]
#[ignore = "needs HOLDFAST_TEST_DATA"]
fn examples_from_sigma_specification_parse_without_errors() {
    let folder = test_data_path("sigma/schema");
    let mut parsed = 0;
    for kind in ["correlation", "filter", "rules"] {
        for file in std::fs::read_dir(folder.join(kind)).unwrap() {
            let path = file.unwrap().path();
            let text = std::fs::read_to_string(&path).unwrap();
            let (documents, errors) = parse(&path.display().to_string().into(), &text, &mut FieldNames::default());
            assert!(errors.is_empty() && documents.len() == 1, "{errors:?}");
            parsed += 1;
        }
    }
    assert_eq!(parsed, 12);
}

#[test]
#[ignore = "needs HOLDFAST_TEST_DATA"]
fn errors_for_unsupported_sigmahq_rules_include_file_and_line() {
    let archive = unpack_archive("sigma/sigmahq-rules.tar.gz");
    let mut error_counts = BTreeMap::<String, usize>::new();
    for folder in ["unsupported", "deprecated"] {
        let (_, errors) = detection::rules::load_tree(&archive.path().join(folder), &Pipeline::default());
        for error in errors {
            assert!(error.line > 0 && error.file.ends_with(".yml"), "{error}");
            *error_counts.entry(error.reason.to_string()).or_default() += 1;
        }
    }
    eprintln!("{error_counts:?}");
    assert!(error_counts.keys().any(|reason| reason.starts_with("aggregation in a condition")), "{error_counts:?}");
}
