//! Checks of a topology. Each finding has a line, the error and advice.

pub use super::finding::{Finding, Problem};

use super::parts::{ALERTS, AUDIT, COPIES_MAX, DETECTOR, INCIDENTS, Kind, OWN_SINKS, OWN_SOURCES, Topology};
use crate::resource::Resource;
use crate::sink::SinkConfig;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Checks a component's name. Names appear in metric labels, folder names and in `component.output`.
pub(super) fn name_fault(name: &str, section: &str) -> Option<Problem> {
    let fits = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_' || byte == b'-';
    if name.is_empty() || name.len() > 64 || !name.bytes().all(fits) {
        return Some(Problem::BadName);
    }
    let is_own_sink = OWN_SINKS.contains(&name);
    (OWN_SOURCES.contains(&name) || (is_own_sink && section != "sinks")).then_some(Problem::OwnName)
}

pub(super) fn check(topology: &Topology, file: &str, findings: &mut Vec<Finding>) {
    let mut checking = Checking { topology, file: file.into(), findings: Vec::new() };
    checking.names();
    // If a component could not be read, these checks would blame the components that listen to it.
    if findings.is_empty() {
        checking.inputs();
        checking.cycles();
        if checking.findings.is_empty() {
            checking.listeners();
            checking.copies();
            checking.feedback();
        }
        checking.settings();
        checking.transforms();
        checking.tests();
    }
    findings.append(&mut checking.findings);
}

struct Checking<'a> {
    topology: &'a Topology,
    file: Arc<str>,
    findings: Vec<Finding>,
}

impl Checking<'_> {
    fn found(&mut self, line: u32, component: &str, problem: Problem) {
        let component = Some(component.into());
        self.findings.push(Finding { file: Arc::clone(&self.file), line: line.max(1), component, problem });
    }

    fn line_of(&self, name: &str) -> u32 {
        let topology = self.topology;
        let sources = topology.sources.iter().map(|source| (&source.name, source.line));
        let transforms = topology.transforms.iter().map(|transform| (&transform.name, transform.line));
        let sinks = topology.sinks.iter().map(|sink| (&sink.name, sink.line));
        let found = sources.chain(transforms).chain(sinks).find(|(found, _)| ***found == *name);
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
                self.found(line, name, Problem::Duplicate);
            }
        }
    }

    fn inputs(&mut self) {
        let voices: BTreeSet<Arc<str>> = self.topology.voices().map(|(name, _)| name).collect();
        for (listener, inputs) in self.topology.listeners() {
            let mut seen = BTreeSet::new();
            for input in inputs {
                let name = input.name.to_string();
                if !voices.contains(&input.name) {
                    let near = nearest(&input.name, &voices);
                    self.found(input.line, listener, Problem::UnknownInput { name, near });
                } else if !seen.insert(&input.name) {
                    self.found(input.line, listener, Problem::RepeatedInput { name });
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
        let mut done = BTreeSet::new();
        for start in inputs.keys() {
            let mut path = Vec::new();
            if let Some(mut circle) = circle(start, &inputs, &mut done, &mut path) {
                circle.reverse();
                let path = format!("{} → {}", circle.join(" → "), circle[0]);
                self.found(self.line_of(start), start, Problem::Cycle { path });
            }
        }
    }

    fn listeners(&mut self) {
        let heard: BTreeSet<&str> =
            self.topology.listeners().flat_map(|(_, inputs)| inputs.iter().map(|input| &*input.name)).collect();
        for (name, kind) in self.topology.voices() {
            if kind == Kind::OwnSource || heard.contains(&*name) {
                continue;
            }
            let component = name.split_once('.').map_or(&*name, |(component, _)| component);
            let more = if name.ends_with(".unmatched") { ", or set unmatched = \"leave_out\"" } else { "" };
            self.found(self.line_of(component), component, Problem::Unheard { name: name.to_string(), more });
        }
    }

    /// Limits the number of paths from a source to each component, because each path delivers a copy of the event.
    fn copies(&mut self) {
        let order = self.topology.in_order();
        let described = self.topology.sources.iter().map(|source| &*source.name);
        for source in OWN_SOURCES.into_iter().chain(described) {
            let mut ways: BTreeMap<&str, u64> = BTreeMap::from([(source, 1)]);
            for (listener, inputs) in &order {
                let each = inputs.iter().map(|input| ways.get(input.component()).copied().unwrap_or(0));
                let copies = each.fold(0_u64, u64::saturating_add);
                if copies > COPIES_MAX {
                    self.found(self.line_of(listener), listener, Problem::TooManyCopies { copies });
                    return;
                }
                ways.insert(listener, copies);
            }
        }
    }

    fn feedback(&mut self) {
        let order = self.topology.in_order();
        for (source, why) in [
            (ALERTS, "an alert that is an event again would raise alerts for ever"),
            (INCIDENTS, "an incident that is an event again would raise alerts for ever"),
            (AUDIT, "it reads the audit stream by itself, and each entry would count twice"),
        ] {
            let mut reached: BTreeSet<&str> = BTreeSet::from([source]);
            for (listener, inputs) in &order {
                if inputs.iter().any(|input| reached.contains(input.component())) {
                    reached.insert(listener);
                }
            }
            if reached.contains(DETECTOR) {
                let problem = Problem::Feedback { source_name: source.into(), why };
                self.found(self.line_of(DETECTOR), DETECTOR, problem);
            }
            let takes_events = |sink: &&super::parts::SinkEntry| matches!(sink.config, Some(SinkConfig::Parquet(_)));
            for sink in self.topology.sinks.iter().filter(takes_events) {
                if source != AUDIT && reached.contains(&*sink.name) {
                    self.found(sink.line, &sink.name, Problem::NoEvents { source_name: source.into() });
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
                    let taken = Problem::Taken { what: resource.to_string(), other: (*other).to_owned() };
                    problems.push((line, name, taken));
                }
                taken.push((resource, name));
            }
        }
        for (line, name, problem) in problems {
            self.found(line, name, problem);
        }
    }

    fn transforms(&mut self) {
        for transform in &self.topology.transforms {
            if let Err(error) = transform.config.open(&self.topology.folder) {
                self.found(transform.line, &transform.name, Problem::DoesNotOpen { why: error.to_string() });
            }
        }
    }

    fn tests(&mut self) {
        let mut problems = Vec::new();
        for case in &self.topology.tests {
            for name in case.names().filter(|name| !self.topology.is_there(name)) {
                let problem = Problem::UnknownInTest { test: case.name.clone(), name: name.to_owned() };
                problems.push((case.line, problem));
            }
        }
        for (line, problem) in problems {
            self.found(line, "tests", problem);
        }
    }
}

fn circle<'a>(
    at: &'a str,
    inputs: &BTreeMap<&'a str, Vec<&'a str>>,
    done: &mut BTreeSet<&'a str>,
    path: &mut Vec<&'a str>,
) -> Option<Vec<&'a str>> {
    if let Some(place) = path.iter().position(|name| *name == at) {
        return Some(path[place..].to_vec());
    }
    if !done.insert(at) {
        return None;
    }
    path.push(at);
    // The recursion depth is at most the number of components, which is limited.
    let found = inputs.get(at).into_iter().flatten().find_map(|next| circle(next, inputs, done, path));
    path.pop();
    found
}

/// Returns an output if `name` is a transform with named outputs; otherwise the closest name within two edits.
fn nearest(name: &str, names: &BTreeSet<Arc<str>>) -> Option<String> {
    let outputs = names.iter().find(|other| other.split_once('.').is_some_and(|(component, _)| component == name));
    if let Some(output) = outputs {
        return Some(output.to_string());
    }
    let distances = names.iter().map(|other| (distance(name, other), other));
    distances.min().filter(|(distance, _)| *distance <= 2).map(|(_, other)| other.to_string())
}

/// Returns the number of edits between two texts (Levenshtein, 1965). Compares at most 128 characters.
fn distance(one: &str, other: &str) -> usize {
    let other: Vec<char> = other.chars().take(128).collect();
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (place, character) in one.chars().take(128).enumerate() {
        let mut diagonal = row[0];
        row[0] = place + 1;
        for (column, against) in other.iter().enumerate() {
            let next = (diagonal + usize::from(character != *against)).min(row[column] + 1).min(row[column + 1] + 1);
            diagonal = row[column + 1];
            row[column + 1] = next;
        }
    }
    row[other.len()]
}
