//! Checks of a topology, the graph of sources, transforms and sinks. Each finding has a line, the error and advice.
//!
//! Consumers are transforms and sinks; each of their inputs names an output, `component` or `component.output`.
//! `AUDIT`, `ALERTS` and `INCIDENTS` are built-in sources, and `DETECTOR` is a built-in sink.

pub use super::finding::{TopologyFileError, TopologyFinding};

use super::types::{
    ALERTS, AUDIT, BUILTIN_SINKS, BUILTIN_SOURCES, COPIES_MAX, ComponentKind, DETECTOR, INCIDENTS, Topology,
};
use crate::resource::Resource;
use crate::sink::SinkConfig;
use crate::transform::TransformConfig;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Checks a component's name. Names appear in metric labels, folder names and in `component.output`.
pub(super) fn check_name(name: &str, section: &str) -> Option<TopologyFileError> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_' || byte == b'-';
    if name.is_empty() || name.len() > 64 || !name.bytes().all(is_allowed) {
        return Some(TopologyFileError::InvalidName);
    }
    let is_builtin_sink = BUILTIN_SINKS.contains(&name);
    // A built-in sink may appear among the sinks, which sets its inputs and buffer.
    (BUILTIN_SOURCES.contains(&name) || (is_builtin_sink && section != "sinks"))
        .then_some(TopologyFileError::ReservedName)
}

/// Runs all checks and appends their findings to those of the parser.
pub(super) fn check(topology: &Topology, file: &str, findings: &mut Vec<TopologyFinding>) {
    let mut checker = TopologyChecker { topology, file: file.into(), findings: Vec::new() };
    checker.check_duplicate_names();
    // If a component could not be read, these checks would blame the components that read from it.
    if findings.is_empty() {
        checker.check_inputs();
        checker.check_cycles();
        // These checks assume valid inputs and no cycles.
        if checker.findings.is_empty() {
            checker.check_unused_outputs();
            checker.check_path_counts();
            checker.check_feedback();
        }
        checker.check_settings();
        checker.check_transforms();
        checker.check_missing_lists();
        checker.check_tests();
    }
    findings.append(&mut checker.findings);
}

struct TopologyChecker<'a> {
    topology: &'a Topology,
    file: Arc<str>,
    findings: Vec<TopologyFinding>,
}

impl TopologyChecker<'_> {
    fn report(&mut self, line: u32, component: &str, error: TopologyFileError) {
        let component = Some(component.into());
        self.findings.push(TopologyFinding {
            file: Arc::clone(&self.file),
            line: line.max(1),
            component,
            problem: error,
        });
    }

    fn line_of(&self, name: &str) -> u32 {
        let topology = self.topology;
        let sources = topology.sources.iter().map(|source| (&source.name, source.line));
        let transforms = topology.transforms.iter().map(|transform| (&transform.name, transform.line));
        let sinks = topology.sinks.iter().map(|sink| (&sink.name, sink.line));
        let component = sources.chain(transforms).chain(sinks).find(|(other, _)| ***other == *name);
        component.map_or(1, |(_, line)| line)
    }

    fn check_duplicate_names(&mut self) {
        let topology = self.topology;
        let sources = topology.sources.iter().map(|source| (&source.name, source.line));
        let transforms = topology.transforms.iter().map(|transform| (&transform.name, transform.line));
        let sinks = topology.sinks.iter().map(|sink| (&sink.name, sink.line));
        let mut seen = BTreeSet::new();
        let mut components: Vec<_> = sources.chain(transforms).chain(sinks).collect();
        components.sort_by_key(|(_, line)| *line);
        for (name, line) in components {
            if !seen.insert(name) {
                self.report(line, name, TopologyFileError::DuplicateName);
            }
        }
    }

    fn check_inputs(&mut self) {
        let outputs: BTreeSet<Arc<str>> = self.topology.outputs().map(|(name, _)| name).collect();
        for (consumer, inputs) in self.topology.consumers() {
            let mut seen = BTreeSet::new();
            for input in inputs {
                let name = input.name.to_string();
                if !outputs.contains(&input.name) {
                    let suggestion = suggest_name(&input.name, &outputs);
                    self.report(input.line, consumer, TopologyFileError::UnknownInput { name, suggestion });
                } else if !seen.insert(&input.name) {
                    self.report(input.line, consumer, TopologyFileError::RepeatedInput { name });
                }
            }
        }
    }

    /// Finds cycles by following the inputs of every transform backwards.
    fn check_cycles(&mut self) {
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
                self.report(self.line_of(start), start, TopologyFileError::Cycle { path });
            }
        }
    }

    fn check_unused_outputs(&mut self) {
        let consumed: BTreeSet<&str> =
            self.topology.consumers().flat_map(|(_, inputs)| inputs.iter().map(|input| &*input.name)).collect();
        for (name, kind) in self.topology.outputs() {
            if kind == ComponentKind::BuiltinSource || consumed.contains(&*name) {
                continue;
            }
            let component = name.split_once('.').map_or(&*name, |(component, _)| component);
            let advice = if name.ends_with(".unmatched") { ", or set unmatched = \"leave_out\"" } else { "" };
            self.report(
                self.line_of(component),
                component,
                TopologyFileError::UnusedOutput { name: name.to_string(), advice },
            );
        }
    }

    /// Limits the number of paths from a source to each component, because each path delivers a copy of the event.
    fn check_path_counts(&mut self) {
        let order = self.topology.topological_order();
        let configured = self.topology.sources.iter().map(|source| &*source.name);
        for source in BUILTIN_SOURCES.into_iter().chain(configured) {
            let mut path_counts: BTreeMap<&str, u64> = BTreeMap::from([(source, 1)]);
            for (consumer, inputs) in &order {
                let input_counts = inputs.iter().map(|input| path_counts.get(input.component()).copied().unwrap_or(0));
                let copies = input_counts.fold(0_u64, u64::saturating_add);
                if copies > COPIES_MAX {
                    self.report(self.line_of(consumer), consumer, TopologyFileError::TooManyCopies { copies });
                    return;
                }
                path_counts.insert(consumer, copies);
            }
        }
    }

    /// Reports built-in sources that reach the detector, and alerts or incidents that reach a Parquet sink.
    fn check_feedback(&mut self) {
        for (source, reason) in [
            (ALERTS, "an alert fed back as an event would raise alerts for ever"),
            (INCIDENTS, "an incident fed back as an event would raise alerts for ever"),
            (AUDIT, "it reads the audit stream by itself, and each entry would count twice"),
        ] {
            let reached = self.topology.downstream(source);
            if reached.contains(DETECTOR) {
                let error = TopologyFileError::Feedback { source_name: source.into(), reason };
                self.report(self.line_of(DETECTOR), DETECTOR, error);
            }
            let takes_events = |sink: &&super::types::SinkEntry| matches!(sink.config, Some(SinkConfig::Parquet(_)));
            for sink in self.topology.sinks.iter().filter(takes_events) {
                if source != AUDIT && reached.contains(&*sink.name) {
                    self.report(
                        sink.line,
                        &sink.name,
                        TopologyFileError::EventsOnlySink { source_name: source.into() },
                    );
                }
            }
        }
    }

    /// Reports invalid settings, and resources that two components claim.
    fn check_settings(&mut self) {
        let sources = self.topology.sources.iter().map(|source| {
            let config = &source.config;
            (&source.name, source.line, &source.setting_lines, config.validate(), config.resources())
        });
        let sinks = self.topology.sinks.iter().filter_map(|sink| {
            let config = sink.config.as_ref()?;
            let mut errors = config.validate();
            if let (SinkConfig::Parquet(config), None) = (config, &sink.buffer) {
                errors.extend(config.validate_unbuffered());
            }
            Some((&sink.name, sink.line, &sink.setting_lines, errors, config.resources()))
        });
        let mut claimed: Vec<(Resource, &str)> = Vec::new();
        let mut errors = Vec::new();
        for (name, line, lines, setting_errors, resources) in sources.chain(sinks) {
            for error in setting_errors {
                let line = lines.get(error.field).copied().unwrap_or(line);
                errors.push((line, name, TopologyFileError::InvalidSettings { reason: error.to_string() }));
            }
            for resource in resources {
                if let Some((_, other)) = claimed.iter().find(|(other, _)| other.conflicts_with(&resource)) {
                    let conflict = TopologyFileError::ResourceConflict {
                        resource: resource.to_string(),
                        other: (*other).to_owned(),
                    };
                    errors.push((line, name, conflict));
                }
                claimed.push((resource, name));
            }
        }
        for (line, name, error) in errors {
            self.report(line, name, error);
        }
    }

    fn check_transforms(&mut self) {
        for transform in &self.topology.transforms {
            if let Err(error) = self.topology.open_transform(transform) {
                self.report(
                    transform.line,
                    &transform.name,
                    TopologyFileError::OpenFailed { reason: error.to_string() },
                );
            }
        }
    }

    /// Reports a missing list, which a node otherwise tolerates, if the condition of a `redact` may depend on it.
    fn check_missing_lists(&mut self) {
        let topology = self.topology;
        if !topology.lists.files().iter().any(|list| list.is_missing()) {
            return;
        }
        for transform in &topology.transforms {
            let TransformConfig::Enrich(config) = &transform.config else { continue };
            let Ok(enrich) = config.open_with_lists(&topology.folder, &topology.lists) else { continue };
            let Some(list_error) = enrich.file().load_status().error.filter(|_| enrich.file().is_missing()) else {
                continue;
            };
            // `conditional` has the transforms downstream of the list that have a condition, or read from one that
            // does.
            let mut downstream = BTreeSet::from([&*transform.name]);
            let mut conditional = BTreeSet::<&str>::new();
            for (name, inputs) in topology.topological_order() {
                let Some(next) = topology.transforms.iter().find(|next| next.name == *name) else { continue };
                if !inputs.iter().any(|input| downstream.contains(input.component())) {
                    continue;
                }
                downstream.insert(&*next.name);
                let has_condition = next.setting_lines.contains_key("where") || !next.config.outputs().is_empty();
                if has_condition || inputs.iter().any(|input| conditional.contains(input.component())) {
                    conditional.insert(&*next.name);
                }
                if matches!(next.config, TransformConfig::Redact(_)) && conditional.contains(&*next.name) {
                    let reason = format!("{list_error}; without this list '{name}' might not redact");
                    self.report(transform.line, &transform.name, TopologyFileError::OpenFailed { reason });
                }
            }
        }
    }

    fn check_tests(&mut self) {
        let mut errors = Vec::new();
        for case in &self.topology.tests {
            for name in case.component_names().filter(|name| !self.topology.has_name(name)) {
                let error = TopologyFileError::UnknownInTest { test: case.name.clone(), name: name.to_owned() };
                errors.push((case.line, error));
            }
        }
        for (line, error) in errors {
            self.report(line, "tests", error);
        }
    }
}

/// Searches depth first from `current` through the inputs. Returns the components of the first cycle, consumers first.
fn find_cycle<'a>(
    current: &'a str,
    inputs: &BTreeMap<&'a str, Vec<&'a str>>,
    visited: &mut BTreeSet<&'a str>,
    path: &mut Vec<&'a str>,
) -> Option<Vec<&'a str>> {
    if let Some(index) = path.iter().position(|name| *name == current) {
        return Some(path[index..].to_vec());
    }
    if !visited.insert(current) {
        return None;
    }
    path.push(current);
    // The recursion depth is at most the number of components, which is limited.
    let cycle = inputs.get(current).into_iter().flatten().find_map(|next| find_cycle(next, inputs, visited, path));
    path.pop();
    cycle
}

/// Returns an output if `name` is a transform with named outputs; otherwise the closest name within two edits.
fn suggest_name(name: &str, names: &BTreeSet<Arc<str>>) -> Option<String> {
    let first_output = names.iter().find(|other| other.split_once('.').is_some_and(|(component, _)| component == name));
    if let Some(output) = first_output {
        return Some(output.to_string());
    }
    let distances = names.iter().map(|other| (edit_distance(name, other), other));
    distances.min().filter(|(distance, _)| *distance <= 2).map(|(_, other)| other.to_string())
}

/// Returns the number of edits between two texts (Levenshtein, 1965). Compares at most 128 characters.
fn edit_distance(text: &str, other: &str) -> usize {
    let other: Vec<char> = other.chars().take(128).collect();
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (index, character) in text.chars().take(128).enumerate() {
        let mut diagonal = row[0];
        row[0] = index + 1;
        for (column, other_character) in other.iter().enumerate() {
            let next =
                (diagonal + usize::from(character != *other_character)).min(row[column] + 1).min(row[column + 1] + 1);
            diagonal = row[column + 1];
            row[column + 1] = next;
        }
    }
    row[other.len()]
}
