//! The rule language: placeholders, combined modifiers, filters, pipelines that change rule metadata, and errors for
//! rules that would silently match everything or nothing.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;
use crate::support::hits;

use detection::engine::{Detector, DetectorOptions};
use detection::report::{self, EventCatalog, FindingKind};
use detection::rules::{RuleSet, load_texts_with};
use detection::sigma::Pipeline;
use serde_json::{Value, json};
use support::{NOW_MS, plain_event, run_detector};

fn load(text: &str, pipeline: &str) -> (RuleSet, Vec<String>) {
    let pipeline = Pipeline::parse(&"p.yml".into(), pipeline).unwrap();
    let (rules, errors) = load_texts_with(vec![("r.yml".to_owned(), text.to_owned())], &pipeline);
    (rules, errors.iter().map(ToString::to_string).collect())
}

#[track_caller]
fn load_clean(text: &str, pipeline: &str) -> RuleSet {
    let (rules, errors) = load(text, pipeline);
    assert!(errors.is_empty(), "{errors:?}");
    rules
}

/// Returns the errors of a rule with one selection, whose lines are indented to fit.
fn selection_errors(selection: &str, pipeline: &str) -> Vec<String> {
    let text = format!("title: t\nlogsource: {{}}\ndetection:\n  s:\n    {selection}\n  condition: s\n");
    load(&text, pipeline).1
}

const EMPTY_PIPELINE: &str = "name: nothing\n";

#[test]
fn rule_with_undefined_placeholder_is_rejected() {
    let rule = |selection: &str, condition: &str| {
        format!(
            "title: t\nlogsource: {{}}\ndetection:\n  all: {{a: 1}}\n  filter:\n    {selection}\n  condition: {condition}\n"
        )
    };
    let unfilled = "r.yml:6: placeholder %home% has no values";
    for (selection, condition) in [
        ("place|expand: '%home%'", "not filter"),
        ("place|expand: '%home%'", "all and not filter"),
        ("place|neq|expand: '%home%'", "filter"),
        ("place|expand|contains: ['x', 'a%home%b']", "filter"),
        ("place|re|expand: '^%home%$'", "not filter"),
    ] {
        let text = rule(selection, condition);
        let (rules, errors) = load(&text, EMPTY_PIPELINE);
        assert_eq!((rules.rules().len(), errors), (0, vec![unfilled.to_owned()]), "{selection}");
        let filled = "vars: {home: [berlin]}\ntransformations: [{type: value_placeholders}]\n";
        assert_eq!(load_clean(&text, filled).rules().len(), 1);
        let wildcard = "transformations: [{type: wildcard_placeholders}]\n";
        assert_eq!(load_clean(&text, wildcard).rules().len(), 1);
    }
    let error = Pipeline::parse(&"p.yml".into(), "vars: {home: []}\n").unwrap_err();
    assert_eq!(error.to_string(), "p.yml:1: home must be a value or a list of 1 to 10000");
}

#[test]
fn escaped_percent_sign_in_expanded_value_matches_literally() {
    let text = "title: t\nlogsource: {}\ndetection:\n  s: {field|expand: '\\%plain%name%'}\n  condition: s\n";
    let rules = load_clean(text, "vars: {name: [x, y]}\ntransformations: [{type: value_placeholders}]\n");
    assert_eq!(hits(&rules, &json!({"field": "%plainx"})), [0]);
    assert!(hits(&rules, &json!({"field": "\\%plainx"})).is_empty());
    let (_, errors) = load(text, EMPTY_PIPELINE);
    assert_eq!(errors, ["r.yml:4: placeholder %name% has no values"]);
}

/// The modifiers, tested in pairs with a value that fits.
const MODIFIERS: [&str; 26] = [
    "contains",
    "startswith",
    "endswith",
    "all",
    "cased",
    "neq",
    "windash",
    "expand",
    "re",
    "i",
    "cidr",
    "exists",
    "fieldref",
    "gt",
    "lte",
    "minute",
    "year",
    "base64",
    "base64offset",
    "wide",
    "utf16",
    "utf16be",
    "m",
    "s",
    "gte",
    "week",
];

/// Returns whether one modifier may precede another, judged by their effects.
fn is_allowed(first: &str, second: &str) -> bool {
    let membership = |set: &[&str]| [first, second].map(|word| set.contains(&word));
    let is_pair = |left: &[&str], right: &[&str]| {
        left.contains(&first) && right.contains(&second) || right.contains(&first) && left.contains(&second)
    };
    let parts = ["contains", "startswith", "endswith"];
    let numbers = ["gt", "lte", "gte"];
    let times = ["minute", "year", "week"];
    let encodings = ["base64", "base64offset", "wide", "utf16", "utf16be"];
    let flags = ["i", "m", "s"];
    if first == second {
        return encodings.contains(&first);
    }
    // Flags follow the regular expression that they belong to.
    if membership(&flags) != [false, false] {
        return first == "re" && flags.contains(&second);
    }
    // Only one comparison is allowed, and modifiers that transform text need a text comparison.
    let comparisons = [&["re", "cidr", "exists", "fieldref"][..], &numbers].concat();
    let is_both = |set: &[&str]| membership(set) == [true, true];
    if is_both(&parts) || is_both(&comparisons) || is_both(&times) || is_pair(&comparisons, &encodings) {
        return false;
    }
    !(is_pair(&parts, &["re", "cidr", "exists"])
        || is_pair(&parts, &numbers)
        || is_pair(&times, &[&["re", "cidr", "exists", "fieldref", "cased", "windash", "expand"][..], &parts, &encodings].concat())
        || is_pair(&["windash"], &comparisons)
        || is_pair(&["cased"], &["cidr", "exists"])
        || is_pair(&["cased", "expand"], &numbers)
        || is_pair(&["expand"], &["exists"])
        || is_pair(&["all"], &["neq", "exists"])
        // Encoded text has no dashes or placeholders left.
        || encodings.contains(&first) && ["windash", "expand"].contains(&second))
}

#[test]
fn incompatible_pairs_of_sigma_modifiers_are_rejected() {
    let filled = "vars: {x: [value]}\ntransformations: [{type: value_placeholders}]\n";
    for first in MODIFIERS {
        for second in MODIFIERS {
            let has = |word: &str| first == word || second == word;
            let value = if has("exists") {
                "true"
            } else if ["gt", "lte", "gte", "minute", "year", "week"].into_iter().any(has) {
                "7"
            } else if has("cidr") {
                "10.0.0.0/8"
            } else if has("expand") {
                "'%x%value'"
            } else {
                "value"
            };
            let errors = selection_errors(&format!("f|{first}|{second}: {value}"), filled);
            // UTF-16 without Base64 begins with a byte order mark, which is not text.
            let has_byte_order_mark = has("utf16") && !has("base64") && !has("base64offset")
                || first.starts_with("base64") && second == "utf16";
            let message = errors.first().map_or("", String::as_str);
            if is_allowed(first, second) && !has_byte_order_mark {
                assert!(errors.is_empty(), "{first}|{second}: {errors:?}");
            } else {
                assert!(
                    message.contains("cannot be used here") || message.contains("must be"),
                    "{first}|{second}: {errors:?}"
                );
            }
        }
    }
}

#[test]
fn encoding_modifiers_apply_after_unescaping_and_dash_expansion() {
    let hits = |selection: &str, text: &str| {
        let rule = format!("title: t\nlogsource: {{}}\ndetection:\n  s:\n    {selection}\n  condition: s\n");
        !hits(&load_clean(&rule, EMPTY_PIPELINE), &json!({"x": text})).is_empty()
    };
    let base64 = |text: &str| {
        use base64::Engine as _;
        base64::engine::general_purpose::STANDARD.encode(text)
    };
    for dash in ["-enc", "/enc", "\u{2013}enc"] {
        assert!(hits("x|windash|base64offset|contains: '-enc'", &base64(&format!("a {dash} b"))), "{dash}");
    }
    assert!(hits(r"x|base64: '\\\\srv\*'", &base64(r"\\srv*")) && !hits(r"x|base64: '\\\\srv'", &base64(r"\\\\srv")));
    assert!(hits("x|wide: ab", "a\0b\0"));
    for (selection, expected) in [
        ("x|base64: 'a*b'", "r.yml:5: x|base64 must be without wildcards, which have no meaning in encoded text"),
        (
            "x|base64offset|contains: a",
            "r.yml:5: x|base64offset|contains must be long enough to encode independently of the surrounding text",
        ),
        ("x|utf16: ab", "r.yml:5: x|utf16 must be ASCII, or encoded with base64 as well"),
        ("x|wide: ä", "r.yml:5: x|wide must be ASCII, or encoded with base64 as well"),
    ] {
        assert_eq!(selection_errors(selection, EMPTY_PIPELINE), [expected], "{selection}");
    }
}

#[test]
fn rule_with_empty_selection_is_rejected() {
    let rule = |detection: &str| format!("title: t\nlogsource: {{}}\ndetection: {{{detection}}}\n");
    let noise = "transformations: [{type: drop_detection_item, fields: [Noise]}]\n";
    for (detection, pipeline, expected) in [
        ("s: {}, condition: s", EMPTY_PIPELINE, "s must be a mapping of at least one field"),
        ("s: [{}, {x: 1}], condition: s", EMPTY_PIPELINE, "s must be a mapping of at least one field"),
        ("s: [], condition: s", EMPTY_PIPELINE, "s must be a mapping or a list"),
        ("s: {x: 1}, t: {Noise: 1}, condition: s and not t", noise, "the pipeline drops every field of 't'"),
        ("s: [{x: 1}, {Noise: 1}], condition: s", noise, "the pipeline drops every field of 's'"),
    ] {
        let (rules, errors) = load(&rule(detection), pipeline);
        assert_eq!((rules.rules().len(), errors), (0, vec![format!("r.yml:3: {expected}")]), "{detection}");
    }
    assert_eq!(load_clean(&rule("s: {x: 1, Noise: 1}, condition: s"), noise).rules().len(), 1);
}

const BASE_RULE: &str = "title: r\nname: r\nlogsource: {product: p}\ndetection: {s: {x: 1}, condition: s}\n";

#[test]
fn sigma_filter_without_target_rules_is_rejected() {
    let filter = |rules: &str| {
        format!(
            "{BASE_RULE}---\ntitle: f\nlogsource: {{product: p}}\nfilter:\n{rules}  only: {{y: 1}}\n  condition: only\n"
        )
    };
    let body = json!({"product": "p", "x": 1});
    for (rules, expected) in [
        ("", "r.yml:6: rules is missing"),
        ("  rules:\n", "r.yml:6: rules is missing"),
        ("  rules: []\n", "r.yml:9: rules must be any, or a list of ids or names"),
    ] {
        let (set, errors) = load(&filter(rules), EMPTY_PIPELINE);
        assert_eq!(errors, [expected]);
        assert_eq!(hits(&set, &body), [0], "a filter that is refused narrows nothing");
    }
    assert!(hits(&load_clean(&filter("  rules: any\n"), EMPTY_PIPELINE), &body).is_empty());
    let other_source =
        filter("  rules: [r]\n").replace("title: f\nlogsource: {product: p}", "title: f\nlogsource: {product: q}");
    let report = report::check(&load_clean(&other_source, EMPTY_PIPELINE), &[], &EventCatalog::default());
    let findings: Vec<_> = report.findings.iter().map(|finding| (finding.rule.as_str(), &finding.kind)).collect();
    assert_eq!((report.filters, findings), (1, vec![("f", &FindingKind::NarrowsNothing)]));
    let broken = filter("  rules: [r]\n").replace("condition: only\n", "condition: only and more\n");
    assert_eq!(load(&broken, EMPTY_PIPELINE).1, ["r.yml:11: unknown selection 'more'"]);
}

const RENAMING_PIPELINE: &str = "transformations:\n  - {type: field_name_mapping, mapping: {User: actor.user.name, Bytes: traffic.bytes, Path: [one.path, two.path]}}\n";

fn alerting_rules(rules: &RuleSet, bodies: &[Value]) -> Vec<String> {
    let events = (0..).zip(bodies).map(|(n, body)| plain_event(n, NOW_MS - 10_000_000 + n * 1_000, body.clone()));
    let result = run_detector(&mut Detector::new(rules.clone(), DetectorOptions::default()), events);
    let mut ids: Vec<String> = result.alerts.values().map(|alert| alert.rule.id.to_string()).collect();
    ids.sort();
    ids
}

#[test]
fn pipeline_field_mapping_also_applies_to_correlation_fields() {
    let rule = "title: r\nname: r\nlogsource: {}\ndetection: {s: {User|exists: true}, condition: s}\n---\n";
    let correlation = |name: &str, body: &str| {
        format!("title: {name}\nname: {name}\ncorrelation: {{rules: r, timespan: 60s, {body}}}\n---\n")
    };
    let text = [
        rule.to_owned(),
        correlation("grouped", "type: event_count, group-by: [User], condition: {gte: 2}"),
        correlation("summed", "type: value_sum, condition: {field: Bytes, gte: 10}"),
        correlation("aliased", "type: event_count, group-by: [who], aliases: {who: {r: User}}, condition: {gte: 2}"),
        correlation("either", "type: event_count, group-by: [Path], condition: {gte: 2}"),
        "title: above\nname: above\ncorrelation: {type: event_count, rules: grouped, group-by: [User], timespan: 60s, condition: {gte: 1}}\n".to_owned(),
    ]
    .concat();
    let body = |path: &str| json!({"actor.user.name": "ann", "traffic.bytes": 6, path: "p"});
    let rules = load_clean(&text, RENAMING_PIPELINE);
    assert_eq!(alerting_rules(&rules, &[body("one.path"), body("two.path")]), ["above", "aliased", "either", "summed"]);
    assert_eq!(alerting_rules(&rules, &[json!({"User": "ann"})]), Vec::<String>::new());
}

#[test]
fn field_mapped_to_several_names_is_null_only_if_all_absent() {
    let rule =
        |selection: &str| format!("title: t\nlogsource: {{}}\ndetection: {{s: {{{selection}}}, condition: s}}\n");
    let holds =
        |selection: &str, body: &Value| !hits(&load_clean(&rule(selection), RENAMING_PIPELINE), body).is_empty();
    let no_path = json!({"z": 1});
    let one_path = json!({"two.path": "a"});
    let both_paths = json!({"one.path": "a", "two.path": "b"});
    for (selection, expected) in [
        ("Path: null", [true, false, false]),
        ("Path|exists: false", [true, false, false]),
        ("Path|exists: true", [false, true, true]),
        ("Path: [null, b]", [true, false, true]),
        ("Path|neq: b", [true, true, false]),
        ("Path: a", [false, true, true]),
    ] {
        assert_eq!([&no_path, &one_path, &both_paths].map(|body| holds(selection, body)), expected, "{selection}");
    }
}

#[test]
fn sigma_filter_accepts_original_or_mapped_field_names() {
    let pipeline = format!(
        "{RENAMING_PIPELINE}  - {{type: change_logsource, product: q, rule_conditions: [{{type: logsource, product: p}}]}}\n"
    );
    let filter = |field: &str, product: &str| {
        let rule =
            "title: r\nname: r\nlogsource: {product: p, category: c}\ndetection: {s: {x: 1}, condition: s}\n---\n";
        format!(
            "{rule}title: f\nlogsource: {{product: {product}}}\nfilter:\n  rules: [r]\n  s: {{{field}: adm}}\n  condition: not s\n"
        )
    };
    let body = |user: &str| json!({"product": "q", "x": 1, "actor.user.name": user});
    for (field, product) in [("User", "p"), ("actor.user.name", "q")] {
        let rules = load_clean(&filter(field, product), &pipeline);
        assert_eq!((hits(&rules, &body("adm")).len(), hits(&rules, &body("ann")).len()), (0, 1), "{field}");
    }
}

#[test]
fn rules_used_by_correlations_raise_alerts_only_on_opt_in() {
    let rule = |extra_keys: &str| {
        format!("title: r\nname: r\nlogsource: {{}}\n{extra_keys}detection: {{s: {{x: 1}}, condition: s}}\n---\n")
    };
    let correlation = |top_level: &str, nested: &str| {
        format!(
            "title: c\nname: c\n{top_level}correlation: {{type: event_count, rules: r, timespan: 60s, condition: {{gte: 1}}{nested}}}\n---\n\
            title: d\nname: d\ncorrelation: {{type: event_count, rules: c, timespan: 60s, condition: {{gte: 1}}}}\n"
        )
    };
    for (rule_keys, top_level, nested, expected) in [
        ("", "", "", vec!["d"]),
        ("", "generate: true\n", "", vec!["d", "r"]),
        ("", "", ", generate: true", vec!["d", "r"]),
        ("alerts: true\n", "", "", vec!["d", "r"]),
        ("", "alerts: true\n", "", vec!["c", "d"]),
    ] {
        let rules = load_clean(&(rule(rule_keys) + &correlation(top_level, nested)), EMPTY_PIPELINE);
        assert_eq!(alerting_rules(&rules, &[json!({"x": 1})]), expected, "{rule_keys}{top_level}{nested}");
    }
    for (text, expected) in [
        (rule("generate: true\n"), "r.yml:4: generate outside a correlation (use alerts) is not supported"),
        (rule("shadow: 'yes'\n"), "r.yml:4: shadow must be true or false"),
        (rule("alerts: 'true'\n"), "r.yml:4: alerts must be true or false"),
        (rule("") + &correlation("generate: 'true'\n", ""), "r.yml:8: generate must be true or false"),
    ] {
        assert_eq!(load(&text, EMPTY_PIPELINE).1[0], expected);
    }
}

#[test]
fn correlation_condition_must_use_all_listed_rules() {
    let rule = |name: &str| {
        format!("title: {name}\nname: {name}\nlogsource: {{}}\ndetection: {{s: {{x: {name}}}, condition: s}}\n---\n")
    };
    let text = |rules: &str, condition: &str| {
        format!(
            "{}{}{}title: t\nname: t\ncorrelation: {{type: temporal, {rules}timespan: 60s, condition: {condition}}}\n",
            rule("a"),
            rule("b"),
            rule("c")
        )
    };
    let without_list = load_clean(&text("", "a and (b or not c)"), EMPTY_PIPELINE);
    assert_eq!(alerting_rules(&without_list, &[json!({"x": "a"}), json!({"x": "b"})]), ["t"]);
    assert_eq!(
        load(&text("rules: [a, b, c], ", "a and b"), EMPTY_PIPELINE).1,
        ["r.yml:18: rule 'c' is listed but not used in the condition"]
    );
}

#[test]
fn rule_errors_point_at_offending_line() {
    let text = "title: no condition without a selection\ndescription: the condition is wrong\nlogsource: {}\ndetection:\n  s: {x: 1}\n  condition: s and t\n\
        --- {title: u, name: u, logsource: {}, detection: {s: {x: 1}, condition: s}}\n---\n%YAML 1.2\n---\n\
        title: v\nname: v\nlogsource: {}\ndetection: {s: {x: 1}, condition: s}\n---\n\
        title: above\nname: above\ncorrelation: {type: temporal, rules: [below], timespan: 1m}\n---\n\
        title: below\nname: below\ncorrelation: {type: temporal, rules: [nobody], timespan: 1m}\n";
    let (rules, errors) = load(text, EMPTY_PIPELINE);
    assert_eq!(rules.rules().len(), 2);
    assert_eq!(
        errors,
        [
            "r.yml:6: unknown selection 't'",
            "r.yml:20: unknown rule 'nobody'",
            "r.yml:16: depends on rule 'below', which was refused",
        ]
    );
}

#[test]
fn rule_with_overlong_title_id_or_tag_is_rejected() {
    let rule_with = |key: &str, value: &str| {
        format!("title: t\n{key}: {value}\nlogsource: {{}}\ndetection: {{s: {{f: 1}}, condition: s}}\n")
            .replace("title: t\ntitle:", "title:")
    };
    let cases = [("title", "a string"), ("id", "a string"), ("name", "a string"), ("tags", "a list of strings")];
    for (key, expected) in cases {
        let value = |length: usize| {
            let text = "ä".repeat(length);
            if key == "tags" { format!("[{text}]") } else { text }
        };
        assert_eq!(load(&rule_with(key, &value(256)), EMPTY_PIPELINE).1, [] as [&str; 0]);
        let errors = load(&rule_with(key, &value(257)), EMPTY_PIPELINE).1;
        assert!(
            errors.len() == 1 && errors[0].ends_with(&format!("{expected} of at most 256 characters")),
            "{errors:?}"
        );
    }
}
