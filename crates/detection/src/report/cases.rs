//! Tests of rules: cases of events with the exact set of alerts that they must raise.
//!
//! The rule pack's `README.md` describes the format of the files.

use crate::engine::{Detector, DetectorOptions, Effect, Input};
use crate::rules::RuleSet;
use crate::sigma::yaml::check_weight;
use events::normalise::normalise;
use events::{Position, RawEvent, SourceKind};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum size of a file of cases in bytes.
pub const CASES_FILE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The maximum size of a file after its aliases are resolved.
const CASES_WEIGHT_MAX: usize = 16 * CASES_FILE_BYTES_MAX;
/// The maximum number of cases in one run.
pub const CASES_MAX: usize = 10_000;
/// The maximum number of events in one case.
const EVENTS_MAX: u64 = 100_000;
/// The maximum total size of a case's events in bytes, because a case may repeat a long event many times.
const EVENTS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The time of the first event of each case: 2026-11-23 10:00:00 UTC.
const START_MS: u64 = 1_795_428_000_000;
/// The time of receipt of all events. Any time after the last event will do.
const NOW_MS: u64 = START_MS + 366 * 86_400_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TestReport {
    pub passed: usize,
    pub failed: usize,
    pub cases: Vec<CaseResult>,
    /// Rules and correlations that raise alerts and that no case expects.
    pub untested: Vec<String>,
    /// Rules and correlations that no case names under `near`, so that no test shows whether they match too much.
    #[serde(rename = "unspared")]
    pub without_near_miss: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CaseResult {
    pub file: String,
    /// The name of the case, or of the file if it cannot be read.
    pub name: String,
    /// Expected alerts that were not raised.
    pub missing: Vec<String>,
    /// Raised alerts that were not expected.
    pub unexpected: Vec<String>,
    /// An error in the case itself.
    pub error: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TestCase {
    name: String,
    expect: Vec<String>,
    /// Rules that the events almost match and that must not raise alerts. They are named so that rules without such a
    /// case can be reported.
    #[serde(default)]
    near: Vec<String>,
    events: Vec<EventSpec>,
}

/// `count` events (default 1) of one kind. They begin `after_s` later than the next free time and are `every_s` apart
/// (default 1). `{n}` and `{time}` in their text are replaced by their number and time.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct EventSpec {
    #[serde(default)]
    after_s: u64,
    every_s: Option<u64>,
    count: Option<u64>,
    audit: Option<Value>,
    syslog: Option<String>,
    json: Option<Value>,
}

/// Maps each rule's id and name to its canonical name: the name, or the id if it has none. Cases may use either.
struct RuleNames<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> RuleNames<'a> {
    fn new(rules: &'a RuleSet) -> Self {
        let mut names = BTreeMap::new();
        for header in rules.headers() {
            let id = &*header.reference.id;
            let name = header.name.as_deref().unwrap_or(id);
            names.entry(id).or_insert(name);
            names.entry(name).or_insert(name);
        }
        Self(names)
    }

    /// Returns the canonical name of a rule, also within `tenant/rule`. An unknown name is returned unchanged.
    fn canonical(&self, rule: &str) -> String {
        if let Some(name) = self.0.get(rule) {
            return (*name).to_owned();
        }
        let tenant_rule = rule.split_once('/').and_then(|(tenant, rule)| Some((tenant, self.0.get(rule)?)));
        tenant_rule.map_or_else(|| rule.to_owned(), |(tenant, name)| format!("{tenant}/{name}"))
    }
}

/// Runs the cases of files, given as pairs of name and text.
pub fn run_tests(rules: &RuleSet, files: &[(String, String)]) -> TestReport {
    let mut report = TestReport::default();
    let names = RuleNames::new(rules);
    let alerting = alerting_rules(rules, &names);
    let mut tested = BTreeSet::new();
    let mut near_tested = BTreeSet::new();
    for (file, text) in files {
        let cases: Vec<TestCase> = match parse_cases(text) {
            Ok(cases) => cases,
            Err(error) => {
                let error = Some(error);
                report.cases.push(CaseResult {
                    file: file.clone(),
                    name: file.clone(),
                    error,
                    ..CaseResult::default()
                });
                continue;
            }
        };
        for mut case in cases {
            case.expect.iter_mut().chain(&mut case.near).for_each(|rule| *rule = names.canonical(rule));
            if report.cases.len() >= CASES_MAX {
                let error = Some(format!("more than {CASES_MAX} cases"));
                report.cases.push(CaseResult { file: file.clone(), name: case.name, error, ..CaseResult::default() });
                break;
            }
            let mut result = run_case(rules, &names, file, &case);
            if let Some(rule) = case.near.iter().find(|rule| !alerting.contains(rule) || case.expect.contains(rule)) {
                result.error = Some(format!("'{rule}' is listed under near, but raises no alerts or is also expected"));
            }
            report.cases.push(result);
            // A tenant's alert is expected as `tenant/rule`.
            tested.extend(case.expect.iter().filter_map(|name| Some(name.split_once('/')?.1.to_owned())));
            tested.extend(case.expect);
            near_tested.extend(case.near);
        }
    }
    let has_passed = |case: &&CaseResult| case.error.is_none() && case.missing.is_empty() && case.unexpected.is_empty();
    report.passed = report.cases.iter().filter(has_passed).count();
    report.failed = report.cases.len() - report.passed;
    let rules_not_in =
        |covered: &BTreeSet<String>| alerting.iter().filter(|rule| !covered.contains(*rule)).cloned().collect();
    report.untested = rules_not_in(&tested);
    report.without_near_miss = rules_not_in(&near_tested);
    report
}

fn parse_cases(text: &str) -> Result<Vec<TestCase>, String> {
    if text.len() > CASES_FILE_BYTES_MAX {
        return Err(format!("larger than {CASES_FILE_BYTES_MAX} bytes"));
    }
    check_weight(text, CASES_WEIGHT_MAX).map_err(|reason| reason.to_string())?;
    serde_yaml_ng::from_str(text).map_err(|error| error.to_string())
}

fn alerting_rules(rules: &RuleSet, names: &RuleNames<'_>) -> Vec<String> {
    let single_event = rules.rules().iter().enumerate().filter(|(index, _)| rules.raises_alerts(*index));
    let correlations = rules.correlations().iter().filter(|correlation| correlation.raises_alerts);
    let single_event = single_event.map(|(_, rule)| &rule.header);
    single_event
        .chain(correlations.map(|plan| &plan.header))
        .map(|header| names.canonical(&header.reference.id))
        .collect()
}

fn run_case(rules: &RuleSet, names: &RuleNames<'_>, file: &str, case: &TestCase) -> CaseResult {
    let mut result = CaseResult { file: file.to_owned(), name: case.name.clone(), ..CaseResult::default() };
    let mut raised: BTreeSet<(String, crate::AlertId)> = BTreeSet::new();
    let mut detector = Detector::new(rules.clone(), DetectorOptions::default());
    let mut effects = Vec::new();
    match generate_events(case) {
        Ok(events) => {
            for raw in events {
                match normalise(&raw) {
                    Ok(event) => detector.step(NOW_MS, Input::Event(event), &mut effects),
                    Err(reject) => result.error = Some(format!("event rejected: {}", reject.reason)),
                }
            }
        }
        Err(error) => result.error = Some(error),
    }
    detector.finish(NOW_MS, &mut effects);
    for effect in effects {
        match effect {
            Effect::Alert(alert) => {
                let is_platform = alert.tenant == DetectorOptions::default().tenant;
                let rule = names.canonical(&alert.rule.id);
                let name = if is_platform { rule } else { format!("{}/{rule}", alert.tenant) };
                raised.insert((name, alert.id));
            }
            Effect::Superseded { old, .. } => raised.retain(|(_, id)| *id != old),
            Effect::Extended { .. } => {}
        }
    }
    let raised: BTreeSet<String> = raised.into_iter().map(|(rule, _)| rule).collect();
    let expected: BTreeSet<String> = case.expect.iter().cloned().collect();
    result.missing = expected.difference(&raised).cloned().collect();
    result.unexpected = raised.difference(&expected).cloned().collect();
    result
}

fn generate_events(case: &TestCase) -> Result<Vec<RawEvent>, String> {
    let mut events = Vec::new();
    let mut size_bytes = 0;
    let mut time_ms = START_MS;
    for spec in &case.events {
        time_ms = time_ms.saturating_add(spec.after_s.saturating_mul(1_000));
        for number in 0..spec.count.unwrap_or(1) {
            if events.len() as u64 >= EVENTS_MAX || size_bytes > EVENTS_BYTES_MAX {
                return Err("too many or too large events in the case".to_owned());
            }
            let (source, text) = render_event(spec, time_ms, number)?;
            size_bytes += text.len();
            let position = Some(Position { stream: "test".into(), sequence: events.len() as u64 });
            events.push(RawEvent { source, received_ms: NOW_MS, position, bytes: text.into() });
            time_ms = time_ms.saturating_add(spec.every_s.unwrap_or(1).saturating_mul(1_000));
        }
    }
    Ok(events)
}

fn render_event(spec: &EventSpec, time_ms: u64, number: u64) -> Result<(SourceKind, String), String> {
    let time = jiff::Timestamp::from_millisecond(i64::try_from(time_ms).unwrap_or(i64::MAX))
        .map_err(|error| error.to_string())?;
    let fill = |text: &str| text.replace("{n}", &number.to_string()).replace("{time}", &time.to_string());
    match (&spec.audit, &spec.syslog, &spec.json) {
        (Some(body), None, None) => {
            let mut body = body.clone();
            let fields = body.as_object_mut().ok_or("audit must be a mapping")?;
            fields.insert("time_ms".to_owned(), time_ms.into());
            for (key, value) in [("region", "eu"), ("node", "eu-1")] {
                fields.entry(key).or_insert_with(|| value.into());
            }
            Ok((SourceKind::Audit, fill(&body.to_string())))
        }
        (None, Some(line), None) => Ok((SourceKind::Syslog, fill(line))),
        (None, None, Some(body)) => {
            let mut body = body.clone();
            body.as_object_mut().ok_or("json must be a mapping")?.entry("time").or_insert_with(|| time_ms.into());
            Ok((SourceKind::Ndjson, fill(&body.to_string())))
        }
        _ => Err("each event needs exactly one of audit, syslog and json".to_owned()),
    }
}
