//! Plans and steps: the next topology for a change, with its description for the operator. Nothing here does input or
//! output.

mod check;
mod wait;

pub(crate) use check::{FILL_PERCENT_MAX, review_plan};
pub(crate) use wait::{group_waits, partition_waits, region_waits};

use crate::survey::Survey;
use crate::types::OnlyCopy;
use machine::control::ControlState;
use machine::control::topology::TopologyUpdate;
use model::topology::{ChangeKind, FinishedChange, HEALING_AUTHOR, RunningChange};
use model::{NodeId, RegionId, Topology};

/// The number of ended changes that the topology keeps. The audit log has all.
const FINISHED_MAX: usize = 20;

/// The reason why a change is impossible, for the operator.
pub(crate) type PlanError = String;

/// A value, or the reasons to wait for it.
pub(crate) type WaitResult<T> = Result<T, Vec<String>>;

/// Succeeds if there is no reason to wait.
pub(crate) fn wait_if_any(wait_reasons: Vec<String>) -> WaitResult<()> {
    if wait_reasons.is_empty() { Ok(()) } else { Err(wait_reasons) }
}

/// The inputs of a plan or a step.
#[derive(Clone, Copy)]
pub(crate) struct ClusterFacts<'a> {
    pub control: &'a ControlState,
    /// The topology of `control`, unless the plan is for one that is not committed yet.
    pub topology: &'a Topology,
    pub survey: &'a Survey,
    pub now_ms: u64,
}

impl ClusterFacts<'_> {
    /// Returns the nodes of a region that have responded to the survey.
    pub fn reachable_nodes(self, region: RegionId) -> Vec<NodeId> {
        self.topology.nodes_in(region).into_iter().filter(|node| self.survey.is_reachable(*node)).collect()
    }
}

pub(crate) struct ChangePlan {
    /// The description of the change, such as `remove node eu-2`. It names everything that a second person has to
    /// approve.
    pub title: String,
    /// The topology with which the change begins; `running` is set when it does.
    pub update: TopologyUpdate,
    /// The steps besides the moves of replicas and partitions, which [`review_plan`] adds.
    pub steps: Vec<String>,
    pub warnings: Vec<String>,
    /// The bytes to be copied.
    pub copy_bytes: u64,
    /// The failures that the cluster survives afterwards.
    pub fault_tolerance: Vec<String>,
    pub only_copies: Vec<OnlyCopy>,
}

impl ChangePlan {
    pub fn new(title: String, next: Topology) -> Self {
        Self {
            title,
            update: next.into(),
            steps: Vec::new(),
            warnings: Vec::new(),
            copy_bytes: 0,
            fault_tolerance: Vec::new(),
            only_copies: Vec::new(),
        }
    }
}

/// The next thing to do for the running change.
pub(crate) enum ChangeStep {
    /// Nothing, for these reasons. They change whenever there is progress.
    Wait(Vec<String>),
    /// Commits a topology in which the change goes on. The text is for the audit log.
    Advance(Box<TopologyUpdate>, String),
    /// Commits a topology, and ends the change with it.
    Finish(Box<TopologyUpdate>),
}

impl ChangeStep {
    /// Waits if there are reasons to, and otherwise takes the step.
    pub fn wait_or(wait_reasons: Vec<String>, step: impl FnOnce() -> Self) -> Self {
        if wait_reasons.is_empty() { step() } else { Self::Wait(wait_reasons) }
    }

    /// Adds reasons to wait, if there are any.
    pub fn also_wait_for(self, reasons: Vec<String>) -> Self {
        match self {
            Self::Wait(wait_reasons) => Self::Wait([wait_reasons, reasons].concat()),
            step => Self::wait_or(reasons, || step),
        }
    }

    /// Goes on to the next stage with this topology.
    pub fn next_stage(update: impl Into<TopologyUpdate>, text: impl Into<String>) -> Self {
        let mut update: TopologyUpdate = update.into();
        if let Some(running) = &mut update.topology.running {
            running.stage += 1;
        }
        Self::Advance(Box::new(update), text.into())
    }

    pub fn finish(update: impl Into<TopologyUpdate>) -> Self {
        Self::Finish(Box::new(update.into()))
    }
}

/// Ends the running change of a topology that is about to be committed.
pub(crate) fn end_change(next: &mut Topology, ended_ms: u64, is_cancelled: bool) {
    let Some(RunningChange { id, title, author, started_ms, .. }) = next.running.take() else { return };
    record_finished(next, FinishedChange { id, title, author, started_ms, ended_ms, is_cancelled });
}

/// Adds a change to the history of finished ones, and drops the oldest.
pub(crate) fn record_finished(next: &mut Topology, change: FinishedChange) {
    next.finished.push(change);
    next.finished.drain(..next.finished.len().saturating_sub(FINISHED_MAX));
}

/// Returns the topology without a running change of healing, which gives way to any other. Its moves go on.
pub(crate) fn without_healing(topology: &Topology, now_ms: u64) -> Topology {
    let mut topology = topology.clone();
    // Groups that may not exist yet must get neither partitions nor other voters.
    let gives_way = |running: &&mut RunningChange| {
        running.author == HEALING_AUTHOR && !matches!(running.change, ChangeKind::AddGroups(_))
    };
    if let Some(running) = topology.running.as_mut().filter(gives_way) {
        running.title.push_str(" (superseded)");
        end_change(&mut topology, now_ms, false);
    }
    topology
}

/// Notes the groups that partitions are leaving, so that regions go on pulling from them.
pub(crate) fn mark_unsettled(before: &Topology, next: &mut Topology) {
    for partition in (0..before.cluster.partitions).map(model::PartitionId::new) {
        let from = before.partition_group(partition);
        if from != next.partition_group(partition) {
            next.unsettled.entry(partition).or_default().insert(from);
        }
    }
}

/// Formats a size in decimal units.
pub(crate) fn format_size(bytes: u64) -> String {
    match bytes {
        0..1_000_000 => format!("{} kB", bytes.div_ceil(1_000)),
        1_000_000..1_000_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        _ => format!("{:.1} GB", bytes as f64 / 1e9),
    }
}
