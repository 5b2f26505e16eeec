//! Execution plans: a checked topology, ready to process records. Pure, except for the list files that transforms read.
//!
//! A plan processes a whole batch from the source to the sinks, transform by transform in topological order. There are
//! no queues between transforms that would need a limit, and tests compute the same as nodes.

mod path;

use crate::record::Record;
use crate::topology::TopologyFinding;
use crate::topology::types::{BUILTIN_SOURCES, ComponentInput, Topology};
use crate::transform::exchange::CallJoiner;
use crate::transform::{DeadLetterReason, Transform, TransformOpenError, TransformOutput};
use path::{Hop, PathId, StreamNames};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A topology that is ready to process records.
pub struct Plan {
    /// The transforms in topological order.
    steps: Vec<TransformStep>,
    /// For each source, the components that read from it.
    sources: BTreeMap<Arc<str>, Vec<Consumer>>,
    sinks: Vec<Arc<str>>,
    /// For each source, whether more than one path leads to each sink, indexed like `sinks`.
    has_multiple_paths: BTreeMap<Arc<str>, Vec<bool>>,
}

struct TransformStep {
    name: Arc<str>,
    transform: Box<dyn Transform>,
    /// For each output, the components that read from it.
    outputs: Vec<Vec<Consumer>>,
    /// For each output, the hash of its name, which it adds to the path of a record.
    hops: Vec<Hop>,
}

/// A consumer of records, as an index into the plan's `steps` or `sinks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Consumer {
    Step(usize),
    Sink(usize),
}

/// The point at which records enter the plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryPoint {
    /// After the named source.
    After(Arc<str>),
    /// In front of the named transform or sink.
    Before(Arc<str>),
}

/// The result of processing a batch.
#[derive(Debug, Default)]
pub struct PlanOutput {
    /// For each sink, the records that arrived, in order. Sinks without records are missing.
    pub by_sink: BTreeMap<Arc<str>, Vec<Record>>,
    /// Records that could not be processed, each with the component and the reason.
    pub rejected: Vec<(Arc<str>, Record, DeadLetterReason)>,
    /// For each transform that received records, how many it processed.
    pub counts: BTreeMap<Arc<str>, StepCounts>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StepCounts {
    pub received: u64,
    /// Records passed on.
    pub sent: u64,
    /// Records filtered out as configured.
    pub filtered: u64,
    /// Records whose timestamp could not be read.
    pub missing_time: u64,
    /// Records with another field that could not be read.
    pub unreadable_field: u64,
    /// Records that became dead letters.
    pub rejected: u64,
}

/// The reason why there is no plan.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The topology has errors.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    InvalidTopology(Vec<TopologyFinding>),
    /// A transform cannot be opened.
    #[error("{name}: {error}")]
    Transform { name: Arc<str>, error: TransformOpenError },
}

impl Plan {
    /// See [`Transform::attach_joiner`].
    pub(crate) fn attach_joiner(&self, joiner: &CallJoiner) {
        self.steps.iter().for_each(|step| step.transform.attach_joiner(joiner, &step.name));
    }

    /// Prepares a topology that was checked without findings.
    ///
    /// # Errors
    /// A transform cannot be opened.
    pub fn new(topology: &Topology) -> Result<Self, PlanError> {
        let order = topology.topological_order();
        let find_transform = |name: &Arc<str>| topology.transforms.iter().find(|transform| transform.name == *name);
        let sinks: Vec<Arc<str>> = topology.sinks.iter().map(|sink| Arc::clone(&sink.name)).collect();
        let mut steps: Vec<TransformStep> = Vec::new();
        // First creates the steps, then connects each step and sink to its inputs, then counts the paths to sinks.
        let mut targets = Vec::new();
        for (name, inputs) in order {
            let target = match find_transform(name) {
                Some(entry) => {
                    let transform = topology.open_transform(entry);
                    let transform =
                        transform.map_err(|error| PlanError::Transform { name: Arc::clone(name), error })?;
                    let names = entry.config.outputs();
                    let hops = match names.is_empty() {
                        true => vec![Hop::new(name, "")],
                        false => names.iter().map(|output| Hop::new(name, output)).collect(),
                    };
                    let outputs = vec![Vec::new(); hops.len()];
                    steps.push(TransformStep { name: Arc::clone(name), transform, outputs, hops });
                    Consumer::Step(steps.len() - 1)
                }
                None => Consumer::Sink(sinks.iter().position(|sink| sink == name).expect("component is a sink")),
            };
            targets.push((target, inputs));
        }
        let builtin = BUILTIN_SOURCES.into_iter().map(Arc::from);
        let names = builtin.chain(topology.sources.iter().map(|source| Arc::clone(&source.name)));
        let sources = names.map(|name| (name, Vec::new())).collect();
        let mut plan = Self { steps, sources, sinks, has_multiple_paths: BTreeMap::new() };
        for (target, inputs) in targets {
            for input in inputs {
                plan.connect(topology, input, target);
            }
        }
        let forked = |(name, targets): (&Arc<str>, &Vec<Consumer>)| {
            (Arc::clone(name), plan.find_sinks_with_multiple_paths(targets))
        };
        plan.has_multiple_paths = plan.sources.iter().map(forked).collect();
        Ok(plan)
    }

    /// Returns for each sink whether more than one path leads from `from` to it.
    fn find_sinks_with_multiple_paths(&self, from: &[Consumer]) -> Vec<bool> {
        let mut step_paths = vec![0_u64; self.steps.len()];
        let mut sink_paths = vec![0_u64; self.sinks.len()];
        let mut add_paths = |target: &Consumer, paths: u64, step_paths: &mut [u64]| {
            let count = match target {
                Consumer::Step(index) => &mut step_paths[*index],
                Consumer::Sink(index) => &mut sink_paths[*index],
            };
            *count = count.saturating_add(paths);
        };
        from.iter().for_each(|target| add_paths(target, 1, &mut step_paths));
        // Steps are in topological order, so all paths to this step have been counted.
        for (index, step) in self.steps.iter().enumerate() {
            let paths = step_paths[index];
            step.outputs.iter().flatten().for_each(|target| add_paths(target, paths, &mut step_paths));
        }
        sink_paths.into_iter().map(|paths| paths > 1).collect()
    }

    /// Adds `target` to the consumers of the source or output that `input` names.
    fn connect(&mut self, topology: &Topology, input: &ComponentInput, target: Consumer) {
        let component = input.component();
        if let Some(consumers) = self.sources.get_mut(component) {
            consumers.push(target);
            return;
        }
        let outputs = topology.transforms.iter().find(|transform| *transform.name == *component);
        let outputs = outputs.map(|transform| transform.config.outputs()).unwrap_or_default();
        let output = input.name.split_once('.').map_or("", |(_, output)| output);
        let index = outputs.iter().position(|name| **name == *output).unwrap_or(0);
        if let Some(step) = self.steps.iter_mut().find(|step| *step.name == *component) {
            step.outputs[index].push(target);
        }
    }

    pub fn sinks(&self) -> &[Arc<str>] {
        &self.sinks
    }

    /// Returns the entry point for replaying a component's records, or `None` if there is no such component.
    pub fn entry_point(&self, name: &Arc<str>) -> Option<EntryPoint> {
        if self.sources.contains_key(name) {
            return Some(EntryPoint::After(Arc::clone(name)));
        }
        let exists = self.steps.iter().any(|step| step.name == *name) || self.sinks.contains(name);
        exists.then(|| EntryPoint::Before(Arc::clone(name)))
    }

    /// Returns the sinks that records of a source can reach.
    pub fn reachable_sinks(&self, source: &str) -> Vec<Arc<str>> {
        let mut reached = vec![false; self.sinks.len()];
        let mut visited = vec![false; self.steps.len()];
        let mut stack: Vec<Consumer> = self.sources.get(source).cloned().unwrap_or_default();
        while let Some(target) = stack.pop() {
            match target {
                Consumer::Sink(index) => reached[index] = true,
                Consumer::Step(index) if visited[index] => {}
                Consumer::Step(index) => {
                    visited[index] = true;
                    stack.extend(self.steps[index].outputs.iter().flatten());
                }
            }
        }
        self.sinks.iter().zip(reached).filter(|(_, reached)| *reached).map(|(name, _)| Arc::clone(name)).collect()
    }

    /// Processes records from an entry point on. Returns `None` if the component does not exist.
    ///
    /// Records that take the same path arrive in order. If several paths lead from the source to a sink, each becomes a
    /// stream of its own. Each position then occurs once per stream and in order, so that duplicates can be detected by
    /// position.
    pub fn run(&self, entry: &EntryPoint, records: Vec<Record>) -> Option<PlanOutput> {
        let mut result = PlanOutput::default();
        // The records that wait at each step and sink, each with a hash of the outputs that it has passed.
        let mut inboxes: Vec<Vec<(PathId, Record)>> = vec![Vec::new(); self.steps.len()];
        let mut sinks: Vec<Vec<(PathId, Record)>> = vec![Vec::new(); self.sinks.len()];
        let records = records.into_iter().map(|record| (PathId::START, record));
        match entry {
            EntryPoint::After(source) => {
                let targets = self.sources.get(source)?;
                for (path, record) in records {
                    fan_out(path, record, targets, &mut inboxes, &mut sinks);
                }
            }
            EntryPoint::Before(name) => match self.steps.iter().position(|step| step.name == *name) {
                Some(index) => inboxes[index] = records.collect(),
                None => sinks[self.sinks.iter().position(|sink| sink == name)?] = records.collect(),
            },
        }
        for (index, step) in self.steps.iter().enumerate() {
            let mut records = std::mem::take(&mut inboxes[index]);
            if records.is_empty() {
                continue;
            }
            let mut counts = StepCounts { received: records.len() as u64, ..StepCounts::default() };
            let mut out = TransformOutput::default();
            records.iter_mut().for_each(|(_, record)| step.transform.preview(record));
            for (path, record) in records {
                step.transform.apply(record, &mut out);
                counts.sent += out.passed.len() as u64;
                for (output, record) in out.passed.drain(..) {
                    fan_out(path.through(step.hops[output]), record, &step.outputs[output], &mut inboxes, &mut sinks);
                }
            }
            counts.filtered = out.filtered;
            counts.rejected = out.rejected.len() as u64;
            counts.missing_time = out.missing_time;
            counts.unreadable_field = out.unreadable_field;
            result
                .rejected
                .extend(out.rejected.into_iter().map(|(record, reason)| (Arc::clone(&step.name), record, reason)));
            result.counts.insert(Arc::clone(&step.name), counts);
        }
        // Collects the arrivals. At a sink with several paths, the path is appended to the name of each stream.
        let forked = match entry {
            EntryPoint::After(source) => self.has_multiple_paths.get(source).map_or(&[][..], Vec::as_slice),
            EntryPoint::Before(_) => &[],
        };
        for (index, (name, records)) in self.sinks.iter().zip(sinks).enumerate() {
            if records.is_empty() {
                continue;
            }
            let is_forked = forked.get(index).copied().unwrap_or(false);
            let mut streams = StreamNames::default();
            let record = |(path, record)| if is_forked { streams.rename(path, record) } else { record };
            result.by_sink.insert(Arc::clone(name), records.into_iter().map(record).collect());
        }
        Some(result)
    }
}

/// Appends a record to the inbox of every target. The last one gets the original, the others copies.
fn fan_out(
    path: PathId,
    record: Record,
    targets: &[Consumer],
    inboxes: &mut [Vec<(PathId, Record)>],
    sinks: &mut [Vec<(PathId, Record)>],
) {
    let Some((last, others)) = targets.split_last() else { return };
    let mut push = |target: Consumer, record: Record| match target {
        Consumer::Step(index) => inboxes[index].push((path, record)),
        Consumer::Sink(index) => sinks[index].push((path, record)),
    };
    for target in others {
        push(*target, record.clone());
    }
    push(*last, record);
}
