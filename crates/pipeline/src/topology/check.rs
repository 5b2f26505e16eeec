//! Checks of a topology, the graph of sources, transforms and sinks. Each finding has a line, the error and advice.
//!
//! Consumers are transforms and sinks; each of their inputs names an output, `component` or `component.output`.
//! `AUDIT`, `ALERTS` and `INCIDENTS` are built-in sources, and `DETECTOR` is a built-in sink.

pub use super::finding::{Finding, Problem};

use super::parts::{ALERTS, AUDIT, BUILTIN_SINKS, BUILTIN_SOURCES, COPIES_MAX, DETECTOR, INCIDENTS, Kind, Topology};
use crate::resource::Resource;
use crate::sink::SinkConfig;
use crate::transform::TransformConfig;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Checks a component's name. Names appear in metric labels, folder names and in `component.output`.
pub(super) fn name_problem(name: &str, section: &str) -> Option<Problem> {
    let fits = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_' || byte == b'-';
    if name.is_empty() || name.len() > 64 || !name.bytes().all(fits) {
        return Some(Problem::BadName);
    }
    let is_builtin_sink = BUILTIN_SINKS.contains(&name);
    // A built-in sink may appear among the sinks, which sets its inputs and buffer.
    (BUILTIN_SOURCES.contains(&name) || (is_builtin_sink && section != "sinks")).then_some(Problem::ReservedName)
}

/// Runs all checks and appends their findings to those of the parser.
pub(super) fn check(topology: &Topology, file: &str, findings: &mut Vec<Finding>) {
    let mut checker = Checker { topology, file: file.into(), findings: Vec::new() };
    checker.names();
    // If a component could not be read, these checks would blame the components that read from it.
    if findings.is_empty() {
        checker.inputs();
        checker.cycles();
        // These checks assume valid inputs and no cycles.
        if checker.findings.is_empty() {
            checker.unused_outputs();
            checker.copies();
            checker.feedback();
        }
        checker.settings();
        checker.transforms();
        checker.missing_lists();
        checker.tests();
    }
    findings.append(&mut checker.findings);
}

struct Checker<'a> {
    topology: &'a Topology,
    file: Arc<str>,
    findings: Vec<Finding>,
}

impl Checker<'_> {
    fn report(&mut self, line: u32, component: &str, problem: Problem) {
        let component = Some(component.into());
        self.findings.push(Finding { file: Arc::clone(&self.file), line: line.max(1), component, problem });
    }

    fn line_of(&self, name: &str) -> u32 {
        let topology = self.topology;
        let sources = topology.sources.iter().map(|source| (&source.name, source.line));
        let transforms = topology.transforms.iter().map(|transform| (&transform.name, transform.line));
        let sinks = topology.sinks.iter().map(|sink| (&sink.name, sink.line));
        let found = sources.chain(transforms).chain(sinks).find(|(other, _)| ***other == *name);
        found.map_or(1, |(_, line)| line)
    }

    fn names(&mut self) {
        let topology = self.topology;
        let sources = topology.sources.iter().map(|source| (&source.name, source.line));
        let transforms = topology.transforms.iter().map(|transform| (&transform.name, transform.line));
        let sinks = topology.sinks.iter().map(|sink| (&sink.name, sink.line));
        let mut seen = BTreeSet::new();
        let mut all: Vec<_> = sources.chain(transforms).chain(sinks).collect();
        all.sort_by_key(|(_, line)| *line);
        for (name, line) in all {
            if !seen.insert(name) {
                self.report(line, name, Problem::Duplicate);
            }
        }
    }

    fn inputs(&mut self) {
        let outputs: BTreeSet<Arc<str>> = self.topology.outputs().map(|(name, _)| name).collect();
        for (consumer, inputs) in self.topology.consumers() {
            let mut seen = BTreeSet::new();
            for input in inputs {
                let name = input.name.to_string();
                if !outputs.contains(&input.name) {
                    let near = nearest(&input.name, &outputs);
                    self.report(input.line, consumer, Problem::UnknownInput { name, near });
                } else if !seen.insert(&input.name) {
                    self.report(input.line, consumer, Problem::RepeatedInput { name });
                }
            }
        }
    }

    /// Finds cycles by following the inputs of every transform backwards.
    fn cycles(&mut self) {
        let inputs: BTreeMap<&str, Vec<&str>> = self
            .topology
            .transforms
            .iter()
            .map(|transform| (&*transform.name, transform.inputs.iter().map(|input| input.component()).collect()))
            .collect();
        let mut visited = BTreeSet::new();
        for start in inputs.keys() {
            let mut path = Vec::new();
            if let Some(mut cycle) = find_cycle(start, &inputs, &mut visited, &mut path) {
                cycle.reverse();
                let path = format!("{} → {}", cycle.join(" → "), cycle[0]);
                self.report(self.line_of(start), start, Problem::Cycle { path });
            }
        }
    }

    fn unused_outputs(&mut self) {
        let consumed: BTreeSet<&str> =
            self.topology.consumers().flat_map(|(_, inputs)| inputs.iter().map(|input| &*input.name)).collect();
        for (name, kind) in self.topology.outputs() {
            if kind == Kind::BuiltinSource || consumed.contains(&*name) {
                continue;
            }
            let component = name.split_once('.').map_or(&*name, |(component, _)| component);
            let more = if name.ends_with(".unmatched") { ", or set unmatched = \"leave_out\"" } else { "" };
            self.report(self.line_of(component), component, Problem::UnusedOutput { name: name.to_string(), more });
        }
    }

    /// Limits the number of paths from a source to each component, because each path delivers a copy of the event.
    fn copies(&mut self) {
        let order = self.topology.in_order();
        let configured = self.topology.sources.iter().map(|source| &*source.name);
        for source in BUILTIN_SOURCES.into_iter().chain(configured) {
            let mut path_counts: BTreeMap<&str, u64> = BTreeMap::from([(source, 1)]);
            for (consumer, inputs) in &order {
                let each = inputs.iter().map(|input| path_counts.get(input.component()).copied().unwrap_or(0));
                let copies = each.fold(0_u64, u64::saturating_add);
                if copies > COPIES_MAX {
                    self.report(self.line_of(consumer), consumer, Problem::TooManyCopies { copies });
                    return;
                }
                path_counts.insert(consumer, copies);
            }
        }
    }

    /// Reports built-in sources that reach the detector, and alerts or incidents that reach a Parquet sink.
    fn feedback(&mut self) {
        for (source, why) in [
            (ALERTS, "an alert fed back as an event would raise alerts for ever"),
            (INCIDENTS, "an incident fed back as an event would raise alerts for ever"),
            (AUDIT, "it reads the audit stream by itself, and each entry would count twice"),
        ] {
            let reached = self.topology.downstream(source);
            if reached.contains(DETECTOR) {
                let problem = Problem::Feedback { source_name: source.into(), why };
                self.report(self.line_of(DETECTOR), DETECTOR, problem);
            }
            let takes_events = |sink: &&super::parts::SinkEntry| matches!(sink.config, Some(SinkConfig::Parquet(_)));
            for sink in self.topology.sinks.iter().filter(takes_events) {
                if source != AUDIT && reached.contains(&*sink.name) {
                    self.report(sink.line, &sink.name, Problem::NoEvents { source_name: source.into() });
                }
            }
        }
    }

    /// Reports invalid settings, and resources that two components claim.
    fn settings(&mut self) {
        let sources = self.topology.sources.iter().map(|source| {
            let config = &source.config;
            (&source.name, source.line, &source.lines, config.problems(), config.resources())
        });
        let sinks = self.topology.sinks.iter().filter_map(|sink| {
            let config = sink.config.as_ref()?;
            let mut problems = config.problems();
            if let (SinkConfig::Parquet(config), None) = (config, &sink.buffer) {
                problems.extend(config.problem_unbuffered());
            }
            Some((&sink.name, sink.line, &sink.lines, problems, config.resources()))
        });
        let mut taken: Vec<(Resource, &str)> = Vec::new();
        let mut problems = Vec::new();
        for (name, line, lines, invalid, resources) in sources.chain(sinks) {
            for problem in invalid {
                let line = lines.get(problem.field).copied().unwrap_or(line);
                problems.push((line, name, Problem::BadSettings { why: problem.to_string() }));
            }
            for resource in resources {
                if let Some((_, other)) = taken.iter().find(|(other, _)| other.clashes(&resource)) {
                    let conflict = Problem::Taken { what: resource.to_string(), other: (*other).to_owned() };
                    problems.push((line, name, conflict));
                }
                taken.push((resource, name));
            }
        }
        for (line, name, problem) in problems {
            self.report(line, name, problem);
        }
    }

    fn transforms(&mut self) {
        for transform in &self.topology.transforms {
            if let Err(error) = self.topology.open(transform) {
                self.report(transform.line, &transform.name, Problem::DoesNotOpen { why: error.to_string() });
            }
        }
    }

    /// Reports a missing list, which a node otherwise tolerates, if the condition of a `redact` may depend on it.
    fn missing_lists(&mut self) {
        let topology = self.topology;
        if !topology.lists.all().iter().any(|list| list.is_missing()) {
            return;
        }
        for transform in &topology.transforms {
            let TransformConfig::Enrich(config) = &transform.config else { continue };
            let Ok(enrich) = config.open_in(&topology.folder, &topology.lists) else { continue };
            let Some(fault) = enrich.file().verdict().fault.filter(|_| enrich.file().is_missing()) else { continue };
            // `conditional` has the transforms downstream of the list that have a condition, or read from one that
            // does.
            let mut behind = BTreeSet::from([&*transform.name]);
            let mut chosen = BTreeSet::<&str>::new();
            for (name, inputs) in topology.in_order() {
                let Some(next) = topology.transforms.iter().find(|next| next.name == *name) else { continue };
                if !inputs.iter().any(|input| behind.contains(input.component())) {
                    continue;
                }
                behind.insert(&*next.name);
                let has_condition = next.lines.contains_key("where") || !next.config.outputs().is_empty();
                if has_condition || inputs.iter().any(|input| chosen.contains(input.component())) {
                    chosen.insert(&*next.name);
                }
                if matches!(next.config, TransformConfig::Redact(_)) && chosen.contains(&*next.name) {
                    let why = format!("{fault}; without this list '{name}' might not redact");
                    self.report(transform.line, &transform.name, Problem::DoesNotOpen { why });
                }
            }
        }
    }

    fn tests(&mut self) {
        let mut problems = Vec::new();
        for case in &self.topology.tests {
            for name in case.names().filter(|name| !self.topology.has_name(name)) {
                let problem = Problem::UnknownInTest { test: case.name.clone(), name: name.to_owned() };
                problems.push((case.line, problem));
            }
        }
        for (line, problem) in problems {
            self.report(line, "tests", problem);
        }
    }
}

/// Searches depth first from `at` through the inputs. Returns the components of the first cycle, consumers first.
fn find_cycle<'a>(
    at: &'a str,
    inputs: &BTreeMap<&'a str, Vec<&'a str>>,
    visited: &mut BTreeSet<&'a str>,
    path: &mut Vec<&'a str>,
) -> Option<Vec<&'a str>> {
    if let Some(index) = path.iter().position(|name| *name == at) {
        return Some(path[index..].to_vec());
    }
    if !visited.insert(at) {
        return None;
    }
    path.push(at);
    // The recursion depth is at most the number of components, which is limited.
    let found = inputs.get(at).into_iter().flatten().find_map(|next| find_cycle(next, inputs, visited, path));
    path.pop();
    found
}

/// Returns an output if `name` is a transform with named outputs; otherwise the closest name within two edits.
fn nearest(name: &str, names: &BTreeSet<Arc<str>>) -> Option<String> {
    let first_output = names.iter().find(|other| other.split_once('.').is_some_and(|(component, _)| component == name));
    if let Some(output) = first_output {
        return Some(output.to_string());
    }
    let distances = names.iter().map(|other| (distance(name, other), other));
    distances.min().filter(|(distance, _)| *distance <= 2).map(|(_, other)| other.to_string())
}

/// Returns the number of edits between two texts (Levenshtein, 1965). Compares at most 128 characters.
fn distance(one: &str, other: &str) -> usize {
    let other: Vec<char> = other.chars().take(128).collect();
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (index, character) in one.chars().take(128).enumerate() {
        let mut diagonal = row[0];
        row[0] = index + 1;
        for (column, against) in other.iter().enumerate() {
            let next = (diagonal + usize::from(character != *against)).min(row[column] + 1).min(row[column + 1] + 1);
            diagonal = row[column + 1];
            row[column + 1] = next;
        }
    }
    row[other.len()]
}
