//! The user's tests of a topology: input lines at a source, and the events expected at each sink.
//!
//! Pure: tests run the same computation as a node, without network access. Only the list files of transforms are read.

pub use crate::topology::types::{TEST_CASES_MAX, TopologyTest};

use crate::plan::{EntryPoint, Plan, PlanOutput};
use crate::record::{Record, event_fields, nest_fields};
use crate::source::RepeatExpander;
use crate::source::SourceConfig;
use crate::topology::TopologyFinding;
use crate::topology::properties::source_kind;
use crate::topology::types::{ALERTS, AUDIT, DETECTOR, INCIDENTS, Topology};
use crate::validate::validate;
use events::SourceKind;
use events::event::Fields;
use events::source::text;
use serde::Serialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The results of a test run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TopologyTestReport {
    pub passed: usize,
    pub failed: usize,
    pub failures: Vec<TopologyTestFailure>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TopologyTestFailure {
    pub name: String,
    /// The line of the test in its file.
    pub line: u32,
    /// The differences between expected and actual results.
    pub differences: Vec<String>,
}

impl TopologyTest {
    /// Returns the names of all components that the test mentions.
    pub(crate) fn component_names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&*self.input)
            .chain(self.expect.keys().map(AsRef::as_ref))
            .chain(self.dead_letters.keys().map(AsRef::as_ref))
    }

    /// Runs the test. Returns the differences from the expected results; none if it passes.
    fn run(&self, topology: &Topology, plan: &Plan) -> Vec<String> {
        let source = topology.sources.iter().find(|source| source.name == self.input);
        // Built-in sources (audit, alerts, incidents) have no entry in `sources`.
        let kind = source.map_or(SourceKind::Ndjson, |source| source_kind(&source.config));
        let kind = if &*self.input == AUDIT { SourceKind::Audit } else { kind };
        // Conditions can read the fields of alerts and incidents, which are JSON objects, as they do in notifications.
        let is_notification = [ALERTS, INCIDENTS].contains(&&*self.input);
        let mut records = Vec::new();
        let mut expander = RepeatExpander::default();
        let lines = match source.map(|source| &source.config) {
            Some(SourceConfig::File(file)) => file.join_lines(&self.lines),
            _ => self.lines.clone(),
        };
        for line in &lines {
            // As in a real source, a line may give several events: a JSON list, or a repeated syslog message.
            expander.for_each_event(kind, line.clone().into(), |raw| {
                records.push(Record {
                    source: kind,
                    received_ms: self.received_ms,
                    position: None,
                    tenant: source.and_then(|source| source.tenant.clone()),
                    fields: if is_notification { json_fields(line) } else { None },
                    raw,
                });
            });
        }
        let Some(mut output) = plan.run(&EntryPoint::After(Arc::clone(&self.input)), records) else {
            return vec![format!("there is no source '{}'", self.input)];
        };
        reject_invalid_detector_events(&mut output);
        let mut differences = Vec::new();
        let empty = Vec::new();
        for sink in plan.sinks() {
            let arrived = output.by_sink.get(sink).unwrap_or(&empty);
            match self.expect.get(sink) {
                Some(expected) => compare_sink_output(sink, expected, arrived, &mut differences),
                None if arrived.is_empty() => {}
                None => differences.push(format!("{sink}: {} events arrived, none were expected", arrived.len())),
            }
        }
        let mut dead_letters: BTreeMap<Arc<str>, Vec<String>> = BTreeMap::new();
        for (component, _, reason) in &output.rejected {
            dead_letters.entry(Arc::clone(component)).or_default().push(reason.label().to_owned());
        }
        if dead_letters != self.dead_letters {
            differences.push(format!("dead letters are {dead_letters:?}, expected {:?}", self.dead_letters));
        }
        differences
    }
}

/// Turns events that detection would reject into dead letters. `DETECTOR` is the built-in sink that detection reads.
fn reject_invalid_detector_events(output: &mut PlanOutput) {
    let Some(arrived) = output.by_sink.get_mut(DETECTOR) else { return };
    for record in std::mem::take(arrived) {
        match validate(&record) {
            Ok(_) => arrived.push(with_detector_fields(record)),
            Err(reason) => output.rejected.push((DETECTOR.into(), record, reason)),
        }
    }
}

/// Gives a record the fields that rules see in it.
fn with_detector_fields(record: Record) -> Record {
    let Ok((_, event, missing_parts)) = record.to_event() else { return record };
    let time_ms = event.time_ms;
    let mut fields = event_fields(event, missing_parts);
    fields.entry("time".to_owned()).or_insert(time_ms.into());
    Record { fields: Some(fields), ..record }
}

fn json_fields(line: &str) -> Option<Fields> {
    let mut fields = Fields::new();
    events::normalise::flatten(&serde_json::from_str(line).ok()?, &mut fields);
    Some(fields)
}

fn compare_sink_output(sink: &str, expected: &[Map<String, Value>], arrived: &[Record], differences: &mut Vec<String>) {
    if expected.len() != arrived.len() {
        differences.push(format!("{sink}: {} events arrived, {} were expected", arrived.len(), expected.len()));
    }
    for (number, (expected, record)) in (1..).zip(expected.iter().zip(arrived)) {
        for (field, value) in expected {
            let actual = match (field.as_str(), &record.fields) {
                ("raw", _) => Some(text::decode_line(&record.raw).into()),
                (field, Some(fields)) => fields.get(field).cloned().or_else(|| nest_fields(fields).remove(field)),
                (_, None) => None,
            };
            if actual.as_ref() != Some(value) {
                let actual = actual.map_or_else(|| "missing".to_owned(), |actual| actual.to_string());
                differences.push(format!("{sink}, event {number}: {field} is {actual}, expected {value}"));
            }
        }
    }
}

/// Runs tests on a topology that was checked without findings.
///
/// # Errors
/// A transform cannot be opened.
pub fn run(topology: &Topology, cases: &[TopologyTest]) -> Result<TopologyTestReport, crate::plan::PlanError> {
    let plan = Plan::new(topology)?;
    let mut report = TopologyTestReport::default();
    for case in cases {
        let differences = case.run(topology, &plan);
        if differences.is_empty() {
            report.passed += 1;
        } else {
            report.failed += 1;
            report.failures.push(TopologyTestFailure { name: case.name.clone(), line: case.line, differences });
        }
    }
    Ok(report)
}

/// Reads a file that contains only tests.
pub fn read(file: &str, text: &str) -> (Vec<TopologyTest>, Vec<TopologyFinding>) {
    crate::topology::read_tests(file, text)
}
