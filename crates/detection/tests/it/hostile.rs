//! Hostile rule files, pipelines and test cases are parsed or refused quickly and in bounded memory.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use detection::report;
use detection::rules::{RuleSet, load_texts};
use detection::sigma::{Pipeline, RuleErrorKind};
use events::normalise::normalise;
use events::{RawEvent, SourceKind};
use proptest::prelude::*;
use serde_json::{Value, json};

/// Returns YAML with nested aliases: small as text, gigabytes when expanded.
fn alias_bomb() -> String {
    let ones = vec!["1"; 16_000].join(",");
    let items = vec!["*a"; 10_000].join(",");
    format!("x: &a [{ones}]\ny: [{items}]\n")
}

#[test]
fn yaml_alias_bomb_is_rejected_before_expansion() {
    let good = "title: good\nlogsource: {}\ndetection:\n  s: &s {x: ['*a*']}\n  t: *s\n  condition: s and t\n---\n";
    let (rules, errors) = load_texts(vec![("r.yml".into(), format!("{good}{}", alias_bomb()))]);
    assert_eq!((rules.rules().len(), errors.len()), (1, 1));
    assert_eq!((errors[0].line, &errors[0].reason), (8, &RuleErrorKind::TooLarge));
    assert_eq!(Pipeline::parse(&"p.yml".into(), &alias_bomb()).unwrap_err().reason, RuleErrorKind::TooLarge);
    let case = alias_bomb().replace("\ny:", "\n  y:").replace("x:", "- x:");
    let test_report = report::run_tests(&RuleSet::default(), &[("c.yml".to_owned(), case)]);
    assert_eq!(test_report.cases[0].error.as_deref(), Some("the file is too large"));
}

#[test]
fn rule_test_case_with_oversized_events_is_rejected() {
    let case = |size: usize| {
        let text = "x".repeat(size);
        format!("- {{name: n, expect: [], events: [{{json: {{x: {text}}}, count: 100000}}]}}\n")
    };
    let case_error =
        |size| report::run_tests(&RuleSet::default(), &[("c.yml".to_owned(), case(size))]).cases.remove(0).error;
    assert_eq!(case_error(1_000_000).as_deref(), Some("too many or too large events in the case"));
    assert_eq!(case_error(100), None);
}

#[track_caller]
fn assert_refused(text: &str, expected: &str) {
    let (_, errors) = load_texts(vec![("r.yml".into(), text.into())]);
    let messages: Vec<String> = errors.iter().map(|error| error.reason.to_string()).collect();
    assert!(messages.iter().any(|reason| reason.contains(expected)), "{messages:?}");
}

fn rule_yaml(detection: &str) -> String {
    format!("title: t\nlogsource: {{}}\ndetection:\n{detection}\n")
}

// Invariant (input): A small rule file never becomes large in memory.
#[test]
fn small_rule_files_that_need_excessive_memory_are_rejected() {
    // A condition that names many selections many times.
    let selections: String = (0..15_000).map(|n| format!("  s{n}: {{x: 1}}\n")).collect();
    let condition = vec!["1 of s*"; 5_000].join(" or ");
    assert_refused(&rule_yaml(&format!("{selections}  condition: {condition}")), "exceed the memory limit");
    // Many regular expressions that each compile to a large program, and single ones beyond the limits.
    let regexes: Vec<String> = (0..5_000).map(|n| format!("'(a{n}{{9}}){{99}}'")).collect();
    assert_refused(
        &rule_yaml(&format!("  s: {{x|re: [{}]}}\n  condition: s", regexes.join(","))),
        "exceed the memory limit",
    );
    assert_refused(&rule_yaml("  s: {x|re: '((a{99}){99}){99}'}\n  condition: s"), "bad regular expression");
    assert_refused(
        &rule_yaml(&format!("  s: {{x|re: '{}'}}\n  condition: s", "a".repeat(5_000))),
        "longer than 4096 bytes",
    );
    // A pattern that compares each of its characters with each of the text.
    assert_refused(
        &rule_yaml(&format!("  s: {{x: '{}'}}\n  condition: s", "a?".repeat(2_000))),
        "at most 2048 characters",
    );
    assert_refused(
        &rule_yaml(&format!("  s: {{x|windash|base64offset|contains: '{}'}}\n  condition: s", " -a".repeat(20))),
        "fewer dashes",
    );
    assert_refused(
        &rule_yaml(&format!("  s: {{x|{}base64: a}}\n  condition: s", "base64offset|".repeat(30))),
        "cannot be used here",
    );
    let values: Vec<String> = (0..10_000).map(|n| format!("v{n}")).collect();
    let pipeline = Pipeline::default().with_values("v", values);
    let items = vec!["'%v%'"; 20_000].join(",");
    let text = rule_yaml(&format!("  s: {{x|expand: [{items}]}}\n  condition: s"));
    let (_, errors) = detection::rules::load_texts_with(vec![("r.yml".into(), text)], &pipeline);
    assert_eq!(errors[0].reason, RuleErrorKind::TooCostly);
}

#[test]
fn correlation_with_too_many_rule_combinations_is_rejected() {
    let names: Vec<String> = (0..256).map(|n| format!("r{n}")).collect();
    let rules: String = names
        .iter()
        .map(|name| format!("title: {name}\nlogsource: {{}}\ndetection: {{s: {{x: 1}}, condition: s}}\n---\n"))
        .collect();
    let sequence_of = |count: usize| {
        let list = names.join(", ");
        format!(
            "title: c\ncorrelation: {{type: temporal_ordered, rules: [{list}], timespan: 1m, condition: {{gte: {count}}}}}\n"
        )
    };
    assert_refused(&(rules.clone() + &sequence_of(128)), "more than 1024 combinations of rules");
    for count in [1, 255, 256] {
        let (set, errors) = load_texts(vec![("r.yml".into(), rules.clone() + &sequence_of(count))]);
        assert!(errors.is_empty() && set.correlations().len() == 1, "{count}: {errors:?}");
    }
}

#[test]
fn filters_per_rule_are_limited_and_do_not_overflow_stack() {
    let filter = "---\ntitle: f\nlogsource: {}\nfilter:\n  rules: any\n  s: {y: 1}\n  condition: not s\n";
    let text = rule_yaml("  s: {x: 1}\n  condition: s")
        + &(0..5_000).map(|n| filter.replace("title: f", &format!("title: f{n}"))).collect::<String>();
    // The smallest stack of any thread that parses or runs rules.
    let loader = std::thread::Builder::new().stack_size(512 * 1024).spawn(move || {
        let (rules, errors) = load_texts(vec![("r.yml".into(), text)]);
        let report = report::check(&rules, &errors, &report::EventCatalog::default());
        (rules.rules().len(), errors.len(), report.filters)
    });
    assert_eq!(loader.unwrap().join().unwrap(), (1, 5_000 - 256, 5_000));
}

#[test]
fn long_correlation_chain_loads_when_defined_in_reverse_order() {
    let mut text = String::new();
    for n in (1..5_000).rev() {
        text += &format!(
            "title: c{n}\ncorrelation: {{type: event_count, rules: c{}, timespan: 1m, condition: {{gte: 1}}}}\n---\n",
            n - 1
        );
    }
    text += "title: c0\nlogsource: {}\ndetection: {s: {x: 1}, condition: s}\n";
    let (rules, errors) = load_texts(vec![("r.yml".into(), text)]);
    assert!(errors.is_empty() && rules.correlations().len() == 4_999, "{errors:?}");
}

#[test]
fn rule_folder_scan_reports_skipped_files_and_folders() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &[u8]| {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    let good = rule_yaml("  s: {x: 1}\n  condition: s");
    write("a/good.yml", good.as_bytes());
    write(".hidden/good.yml", good.as_bytes());
    write("large.yml", &vec![b'#'; 1024 * 1024 + 1]);
    write("bytes.yml", b"title: \xff");
    std::os::unix::fs::symlink(folder.path().join("a"), folder.path().join("link")).unwrap();
    let deep = "d/".repeat(20);
    write(&format!("{deep}deep.yml"), good.as_bytes());
    let (rules, errors) = detection::rules::load_tree(folder.path(), &Pipeline::default());
    let reasons: Vec<&RuleErrorKind> = errors.iter().map(|error| &error.reason).collect();
    assert_eq!(rules.rules().len(), 1);
    assert_eq!(reasons.len(), 4, "{reasons:?}");
    for reason in [RuleErrorKind::TooLarge, RuleErrorKind::SymlinkedFolder, RuleErrorKind::TooDeep] {
        assert!(reasons.contains(&&reason), "{reasons:?}");
    }
}

/// Fragments of rule files, chosen so that random combinations often pass the first checks.
const FRAGMENTS: [&str; 48] = [
    "title: t\n",
    "name: n\n",
    "logsource: {product: p}\n",
    "logsource: {}\n",
    "detection:\n",
    "  s: {x: 1}\n",
    "  s:\n    x|contains: [a, 'b*']\n",
    "  t: [a, b]\n",
    "  condition: s\n",
    "  condition: s and not 1 of t*\n",
    "  condition: ((s or t)\n",
    "filter:\n",
    "  rules: any\n",
    "  rules: [t]\n",
    "correlation:\n",
    "  type: event_count\n",
    "  type: temporal\n",
    "  type: value_percentile\n",
    "  timespan: 5m\n",
    "  timespan: 9999999999999999999y\n",
    "  condition: {gte: 2}\n",
    "  condition: {gte: -1e400, lt: .nan}\n",
    "  condition: t and not u\n",
    "  group-by: [x]\n",
    "  aliases: {a: {t: x}}\n",
    "---\n",
    "--- ",
    "...\n",
    "%YAML 1.2\n",
    "&a ",
    "*a",
    "!tag ",
    "- ",
    "? ",
    ": ",
    "|\n",
    ">\n",
    "{",
    "}",
    "[",
    "]",
    "'",
    "\"",
    "\\",
    "\u{feff}",
    "é\n",
    "\0",
    "x|re|expand: '%a%('\n",
];

fn fragment_text() -> impl Strategy<Value = String> {
    let fragment = prop_oneof![9 => proptest::sample::select(&FRAGMENTS[..]).prop_map(str::to_owned), 1 => "\\PC{0,6}"];
    proptest::collection::vec(fragment, 0..24).prop_map(|fragments| fragments.concat())
}

/// Returns nested values of every kind.
fn arbitrary_value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        "\\PC{0,8}|[*?\\\\%a./:-]{0,8}|%v%|10.0.0.0/[0-9]{1,3}|[0-9]{1,3}[smhdwMy]".prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 12, 4, |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::Array),
            proptest::collection::vec((arbitrary_key(), inner), 0..4)
                .prop_map(|fields| Value::Object(fields.into_iter().collect())),
        ]
    })
}

/// Returns keys of rule documents, and fields with modifiers.
fn arbitrary_key() -> impl Strategy<Value = String> {
    let words = [
        "title",
        "name",
        "id",
        "level",
        "tags",
        "status",
        "references",
        "logsource",
        "product",
        "detection",
        "filter",
        "rules",
        "condition",
        "correlation",
        "type",
        "group-by",
        "timespan",
        "aliases",
        "generate",
        "alerts",
        "shadow",
        "field",
        "gte",
        "percentile",
        "expression",
        "vars",
        "transformations",
        "mapping",
        "conditions",
        "fields",
        "message",
        "rule_conditions",
        "expect",
        "events",
        "count",
        "every_s",
        "json",
        "audit",
        "syslog",
        "action",
    ];
    let modified = "[a-z]?(\\|(contains|all|re|i|m|expand|windash|base64offset|wide|utf16|cidr|gt|exists|fieldref|hour|week|neq|cased)){1,3}";
    prop_oneof![
        3 => proptest::sample::select(words.to_vec()).prop_map(str::to_owned),
        1 => modified,
        1 => "\\PC{0,4}",
    ]
}

fn one_of(names: &'static [&'static str]) -> impl Strategy<Value = String> {
    proptest::sample::select(names).prop_map(str::to_owned)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, ..ProptestConfig::default() })]

    // Invariant (input): No rule file, pipeline or test case causes a panic, and each error names a line.
    #[test]
    fn errors_for_arbitrary_rule_files_have_valid_line_numbers(text in fragment_text(), noise in "\\PC{0,80}") {
        for text in [text, noise] {
            let (_, errors) = load_texts(vec![("r.yml".into(), text.clone())]);
            for error in errors {
                prop_assert!(error.line >= 1 && error.line as usize <= text.lines().count() + 1, "{error} of {text:?}");
            }
        }
    }

    #[test]
    fn loading_and_checking_arbitrary_rule_documents_never_panics(
        detection in arbitrary_value(), condition in "(s|t|1 of s\\*|all of them|not|and|or|\\(|\\)| ){0,9}", correlation in arbitrary_value(), extra in (arbitrary_key(), arbitrary_value()),
    ) {
        let mut rule = json!({"title": "r", "logsource": {}, "detection": {"s": detection, "t": {"x": 1}, "condition": condition}});
        rule[extra.0.as_str()] = extra.1.clone();
        let mut filter = json!({"title": "f", "logsource": {}, "filter": {"rules": "any", "s": detection, "condition": condition}});
        filter[extra.0.as_str()] = extra.1.clone();
        let mut document_with_correlation = json!({"title": "c", "correlation": {"type": "temporal", "rules": ["r"], "timespan": "5m", "condition": correlation}});
        document_with_correlation["correlation"][extra.0.as_str()] = extra.1;
        let text = [rule, filter, document_with_correlation].map(|document| document.to_string()).join("\n---\n");
        let (rules, errors) = load_texts(vec![("r.yml".into(), text)]);
        report::check(&rules, &errors, &report::EventCatalog::platform());
    }

    #[test]
    fn arbitrary_correlation_loads_or_reports_exactly_one_error(
        kind in one_of(&["event_count", "value_count", "temporal", "temporal_ordered", "value_sum", "value_avg", "value_median", "value_percentile", "x"]),
        bounds in proptest::collection::vec((one_of(&["gt", "gte", "lt", "lte", "eq", "neq", "field", "percentile", "expression", "x"]), arbitrary_value()), 0..4),
        timespan in "[0-9]{0,20}[smhdwMyx]?|\\PC{0,3}",
        expression in "(r|u|not|and|or|\\(|\\)| ){0,12}",
    ) {
        let base = |name: &str| json!({"title": name, "logsource": {}, "detection": {"s": {"x": name}, "condition": "s"}});
        let bounds: Value = bounds.into_iter().collect::<serde_json::Map<_, _>>().into();
        for condition in [bounds, expression.into()] {
            let document_with_correlation = json!({"title": "c", "correlation": {"type": kind, "rules": ["r", "u"], "group-by": "g", "timespan": timespan, "condition": condition}});
            let text = [base("r"), base("u"), document_with_correlation].map(|document| document.to_string()).join("\n---\n");
            let (rules, errors) = load_texts(vec![("r.yml".into(), text)]);
            report::check(&rules, &errors, &report::EventCatalog::platform());
            prop_assert_eq!(rules.correlations().len() + errors.len(), 1);
        }
    }

    #[test]
    fn parsing_and_applying_arbitrary_sigma_pipelines_never_panics(
        steps in proptest::collection::vec((one_of(&["field_name_mapping", "field_name_prefix", "field_name_suffix", "change_logsource", "value_placeholders",
            "wildcard_placeholders", "add_condition", "drop_detection_item", "rule_failure", "x"]), proptest::collection::vec((arbitrary_key(), arbitrary_value()), 0..4)), 0..4),
        vars in arbitrary_value(), noise in fragment_text(),
    ) {
        let steps: Vec<Value> = steps
            .into_iter()
            .map(|(kind, fields)| {
                let mut step = json!({"type": kind, "prefix": "p.", "suffix": ".s", "message": "no", "mapping": {"x": ["y", "z"]}});
                step.as_object_mut().unwrap().extend(fields);
                step
            })
            .collect();
        let _ = Pipeline::parse(&"p.yml".into(), &noise);
        if let Ok(pipeline) = Pipeline::parse(&"p.yml".into(), &json!({"vars": vars, "transformations": steps}).to_string()) {
            let text = rule_yaml("  s: {x|expand: ['%v%', a], y: 1}\n  condition: s");
            let _ = detection::rules::load_texts_with(vec![("r.yml".into(), text)], &pipeline);
        }
    }

    #[test]
    fn rule_test_runner_reports_result_for_every_arbitrary_case(case in arbitrary_value(), step in (arbitrary_key(), arbitrary_value()), noise in fragment_text()) {
        let (rules, _) = load_texts(vec![("r.yml".into(), rule_yaml("  s: {x: 1}\n  condition: s"))]);
        let cases = json!([{"name": "n", "expect": [], "events": [{"json": case}, {step.0.as_str(): step.1}]}]);
        let test_report = report::run_tests(&rules, &[("a".to_owned(), cases.to_string()), ("b".to_owned(), noise)]);
        prop_assert_eq!(test_report.passed + test_report.failed, test_report.cases.len());
    }

    #[test]
    fn rule_explanations_agree_with_compiled_matcher(rule_parts in arbitrary_value(), event in arbitrary_value()) {
        let text = json!({"title": "r", "logsource": {}, "detection": {"s": rule_parts, "t": {"x": null}, "condition": "s or not t"}});
        let (rules, _) = load_texts(vec![("r.yml".into(), text.to_string())]);
        let bytes = json!({"x": event}).to_string();
        let raw = RawEvent { source: SourceKind::Ndjson, received_ms: 1_795_467_600_000, position: None, bytes: bytes.into() };
        if let Ok(event) = normalise(&raw) {
            let explanations = report::explain_all(&rules, Some("r"), &event);
            let mut worker = rules.matcher().new_worker();
            rules.matcher().run(&mut worker, &event);
            prop_assert!(explanations.iter().all(|explanation| explanation.matches == (worker.hits().len() > 0)));
        }
    }
}

#[test]
fn deeply_nested_yaml_is_rejected_before_parsing() {
    for (text, reaches_parser) in [("[".repeat(60_000), false), ("{a: ".repeat(60_000), false), ("[".repeat(300), true)]
    {
        let (_, errors) = load_texts(vec![("a.yml".to_owned(), text)]);
        assert_eq!(errors.len(), 1, "{errors:?}");
        assert_eq!(!errors[0].to_string().contains("opening brackets"), reaches_parser, "{errors:?}");
    }
}
