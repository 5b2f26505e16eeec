//! Execution plans: a checked topology, ready to process records. Pure, except for the list files that transforms read.
//!
//! A plan processes a whole batch from the source to the sinks, transform by transform in topological order. There are
//! no queues between transforms that would need a limit, and tests compute the same as nodes.

mod way;

use crate::record::Record;
use crate::topology::Finding;
use crate::topology::parts::{BUILTIN_SOURCES, Input, Topology};
use crate::transform::exchange::Joiner;
use crate::transform::{BadTransform, Outputs, Refusal, Transform};
use std::collections::BTreeMap;
use std::sync::Arc;
use way::{Hop, PathId, Streams};

/// A topology that is ready to process records.
pub struct Plan {
    /// The transforms in topological order.
    steps: Vec<Step>,
    /// For each source, the components that read from it.
    sources: BTreeMap<Arc<str>, Vec<Target>>,
    sinks: Vec<Arc<str>>,
    /// For each source, whether more than one path leads to each sink, indexed like `sinks`.
    forked: BTreeMap<Arc<str>, Vec<bool>>,
}

struct Step {
    name: Arc<str>,
    transform: Box<dyn Transform>,
    /// For each output, the components that read from it.
    outputs: Vec<Vec<Target>>,
    /// For each output, the hash of its name, which it adds to the path of a record.
    hops: Vec<Hop>,
}

/// A consumer of records, as an index into the plan's `steps` or `sinks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Step(usize),
    Sink(usize),
}

/// The point at which records enter the plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// After the named source.
    From(Arc<str>),
    /// In front of the named transform or sink.
    Into(Arc<str>),
}

/// The result of processing a batch.
#[derive(Debug, Default)]
pub struct Processed {
    /// For each sink, the records that arrived, in order. Sinks without records are missing.
    pub arrived: BTreeMap<Arc<str>, Vec<Record>>,
    /// Records that could not be processed, each with the component and the reason.
    pub refused: Vec<(Arc<str>, Record, Refusal)>,
    /// For each transform that received records, how many it processed.
    pub counts: BTreeMap<Arc<str>, StepCounts>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StepCounts {
    pub received: u64,
    /// Records passed on.
    pub sent: u64,
    /// Records filtered out as configured.
    pub left_out: u64,
    /// Records whose timestamp could not be read.
    pub untimed: u64,
    /// Records with another field that could not be read.
    pub unread: u64,
    /// Records that became dead letters.
    pub refused: u64,
}

/// The reason why there is no plan.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The topology has errors.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Faults(Vec<Finding>),
    /// A transform cannot be opened.
    #[error("{name}: {why}")]
    Transform { name: Arc<str>, why: BadTransform },
}

impl Plan {
    /// See [`Transform::attach`].
    pub(crate) fn attach(&self, joiner: &Joiner) {
        self.steps.iter().for_each(|step| step.transform.attach(joiner, &step.name));
    }

    /// Prepares a topology that was checked without findings.
    ///
    /// # Errors
    /// A transform cannot be opened.
    pub fn new(topology: &Topology) -> Result<Self, PlanError> {
        let order = topology.in_order();
        let find_transform = |name: &Arc<str>| topology.transforms.iter().find(|transform| transform.name == *name);
        let sinks: Vec<Arc<str>> = topology.sinks.iter().map(|sink| Arc::clone(&sink.name)).collect();
        let mut steps: Vec<Step> = Vec::new();
        // First creates the steps, then connects each step and sink to its inputs, then counts the paths to sinks.
        let mut targets = Vec::new();
        for (name, inputs) in order {
            let target = match find_transform(name) {
                Some(entry) => {
                    let transform = topology.open(entry);
                    let transform = transform.map_err(|why| PlanError::Transform { name: Arc::clone(name), why })?;
                    let names = entry.config.outputs();
                    let hops = match names.is_empty() {
                        true => vec![Hop::new(name, "")],
                        false => names.iter().map(|output| Hop::new(name, output)).collect(),
                    };
                    let outputs = vec![Vec::new(); hops.len()];
                    steps.push(Step { name: Arc::clone(name), transform, outputs, hops });
                    Target::Step(steps.len() - 1)
                }
                None => Target::Sink(sinks.iter().position(|sink| sink == name).expect("component is a sink")),
            };
            targets.push((target, inputs));
        }
        let builtin = BUILTIN_SOURCES.into_iter().map(Arc::from);
        let names = builtin.chain(topology.sources.iter().map(|source| Arc::clone(&source.name)));
        let sources = names.map(|name| (name, Vec::new())).collect();
        let mut plan = Self { steps, sources, sinks, forked: BTreeMap::new() };
        for (target, inputs) in targets {
            for input in inputs {
                plan.connect(topology, input, target);
            }
        }
        let forked = |(name, targets): (&Arc<str>, &Vec<Target>)| (Arc::clone(name), plan.find_forks(targets));
        plan.forked = plan.sources.iter().map(forked).collect();
        Ok(plan)
    }

    /// Returns for each sink whether more than one path leads from `from` to it.
    fn find_forks(&self, from: &[Target]) -> Vec<bool> {
        let mut steps = vec![0_u64; self.steps.len()];
        let mut sinks = vec![0_u64; self.sinks.len()];
        let mut add = |target: &Target, paths: u64, steps: &mut [u64]| {
            let count = match target {
                Target::Step(index) => &mut steps[*index],
                Target::Sink(index) => &mut sinks[*index],
            };
            *count = count.saturating_add(paths);
        };
        from.iter().for_each(|target| add(target, 1, &mut steps));
        // Steps are in topological order, so all paths to this step have been counted.
        for (index, step) in self.steps.iter().enumerate() {
            let paths = steps[index];
            step.outputs.iter().flatten().for_each(|target| add(target, paths, &mut steps));
        }
        sinks.into_iter().map(|paths| paths > 1).collect()
    }

    /// Adds `target` to the consumers of the source or output that `input` names.
    fn connect(&mut self, topology: &Topology, input: &Input, target: Target) {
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
    pub fn entry(&self, name: &Arc<str>) -> Option<Entry> {
        if self.sources.contains_key(name) {
            return Some(Entry::From(Arc::clone(name)));
        }
        let exists = self.steps.iter().any(|step| step.name == *name) || self.sinks.contains(name);
        exists.then(|| Entry::Into(Arc::clone(name)))
    }

    /// Returns the sinks that records of a source can reach.
    pub fn reached_from(&self, source: &str) -> Vec<Arc<str>> {
        let mut reached = vec![false; self.sinks.len()];
        let mut steps = vec![false; self.steps.len()];
        let mut waiting: Vec<Target> = self.sources.get(source).cloned().unwrap_or_default();
        while let Some(target) = waiting.pop() {
            match target {
                Target::Sink(index) => reached[index] = true,
                Target::Step(index) if steps[index] => {}
                Target::Step(index) => {
                    steps[index] = true;
                    waiting.extend(self.steps[index].outputs.iter().flatten());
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
    pub fn run(&self, entry: &Entry, records: Vec<Record>) -> Option<Processed> {
        let mut result = Processed::default();
        // The records that wait at each step and sink, each with a hash of the outputs that it has passed.
        let mut inboxes: Vec<Vec<(PathId, Record)>> = vec![Vec::new(); self.steps.len()];
        let mut sinks: Vec<Vec<(PathId, Record)>> = vec![Vec::new(); self.sinks.len()];
        let records = records.into_iter().map(|record| (PathId::START, record));
        match entry {
            Entry::From(source) => {
                let targets = self.sources.get(source)?;
                for (path, record) in records {
                    fan_out(path, record, targets, &mut inboxes, &mut sinks);
                }
            }
            Entry::Into(name) => match self.steps.iter().position(|step| step.name == *name) {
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
            let mut out = Outputs::default();
            records.iter_mut().for_each(|(_, record)| step.transform.preview(record));
            for (path, record) in records {
                step.transform.apply(record, &mut out);
                counts.sent += out.passed.len() as u64;
                for (output, record) in out.passed.drain(..) {
                    fan_out(path.through(step.hops[output]), record, &step.outputs[output], &mut inboxes, &mut sinks);
                }
            }
            counts.left_out = out.left_out;
            counts.refused = out.refused.len() as u64;
            counts.untimed = out.untimed;
            counts.unread = out.unread;
            result.refused.extend(out.refused.into_iter().map(|(record, why)| (Arc::clone(&step.name), record, why)));
            result.counts.insert(Arc::clone(&step.name), counts);
        }
        // Collects the arrivals. At a sink with several paths, the path is appended to the name of each stream.
        let forked = match entry {
            Entry::From(source) => self.forked.get(source).map_or(&[][..], Vec::as_slice),
            Entry::Into(_) => &[],
        };
        for (index, (name, records)) in self.sinks.iter().zip(sinks).enumerate() {
            if records.is_empty() {
                continue;
            }
            let is_forked = forked.get(index).copied().unwrap_or(false);
            let mut streams = Streams::default();
            let record = |(path, record)| if is_forked { streams.rename(path, record) } else { record };
            result.arrived.insert(Arc::clone(name), records.into_iter().map(record).collect());
        }
        Some(result)
    }
}

/// Appends a record to the inbox of every target. The last one gets the original, the others copies.
fn fan_out(
    path: PathId,
    record: Record,
    targets: &[Target],
    inboxes: &mut [Vec<(PathId, Record)>],
    sinks: &mut [Vec<(PathId, Record)>],
) {
    let Some((last, others)) = targets.split_last() else { return };
    let mut put = |target: Target, record: Record| match target {
        Target::Step(index) => inboxes[index].push((path, record)),
        Target::Sink(index) => sinks[index].push((path, record)),
    };
    for target in others {
        put(*target, record.clone());
    }
    put(*last, record);
}
