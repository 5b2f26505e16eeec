//! Assigns the region's leased tasks to its nodes, and runs those of this node.
//!
//! The leader of the home group assigns each task to a live node. A lease is a command in the log, so all nodes agree
//! on it. A node claims a lease for its current boot, and works under it until it sees a newer one.
//!
//! Invariant: a task starts only under a lease that this process has claimed. Checkpoints under an outdated lease are
//! rejected when their log entry is applied, so no result is stored twice.

use super::handle::{self, AlertBuilder, LeaseHandle, LeasedTask, RETRY_DELAY};
use crate::node::Node;
use machine::command::{Command, Lease};
use model::NodeId;
use model::topology::NodeState;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::Instant;

/// The interval at which the leader checks which nodes are alive.
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// A node loses its leased tasks after this long without a response to the leader's heartbeats (several a second).
const LIVENESS_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Tasks move to balance the load only if the set of live nodes has not changed for this long.
const REBALANCE_DELAY: Duration = Duration::from_secs(10);
/// The first pause before a task that ended unexpectedly is restarted. It doubles each time, up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The maximum pause. A task that ran for longer than this starts with the shortest pause again.
const BACKOFF_MAX: Duration = Duration::from_secs(300);

/// Runs this node's leased tasks, and assigns tasks while this node leads the home group. Runs until the node stops.
pub async fn run(node: Arc<Node>, leased_tasks: Vec<Arc<dyn LeasedTask>>, alert: AlertBuilder) {
    let (_sender, leased_tasks) = watch::channel(leased_tasks);
    run_dynamic(node, leased_tasks, watch::channel(TaskOffers::new()).1, alert).await;
}

/// Like [`run`], for tasks that come and go. A task that keeps its name and revision is not interrupted.
pub async fn run_dynamic(
    node: Arc<Node>,
    leased_tasks: LeasedTasks,
    offers: watch::Receiver<TaskOffers>,
    alert: AlertBuilder,
) {
    tokio::join!(
        assign_leases(Arc::clone(&node), leased_tasks.clone(), offers),
        run_assigned(node, leased_tasks, alert)
    );
}

/// The current leased tasks of a node.
pub type LeasedTasks = watch::Receiver<Vec<Arc<dyn LeasedTask>>>;

/// The tasks that each node has, and whether it has all that they need. A node that is not listed counts as equal to
/// the leader.
pub type TaskOffers = BTreeMap<NodeId, BTreeMap<String, bool>>;

/// A spawned job under a lease: the task itself, or the claim or restart that precedes it.
struct LeaseJob {
    revision: u64,
    epoch: u64,
    handle: AbortHandle,
    started_at: Instant,
    is_task: bool,
    /// The number of times in a row that the task has ended by itself.
    exit_count: u32,
}

/// Claims the leases assigned to this node, and runs the tasks that it has claimed in this boot. Each round gives every
/// task the job that its lease calls for, then waits until a lease changes or a job ends.
async fn run_assigned(node: Arc<Node>, mut current_tasks: LeasedTasks, alert: AlertBuilder) {
    let mut random = [0; 8];
    node.world.entropy.fill(&mut random);
    let boot_id = u64::from_be_bytes(random);
    let mut assignments = node.home_group().machine.subscribe_leases();
    let mut jobs = JoinSet::new();
    let mut running: BTreeMap<String, LeaseJob> = BTreeMap::new();
    loop {
        assignments.mark_unchanged();
        let leased_tasks = current_tasks.borrow_and_update().clone();
        abort_removed_tasks(&mut running, &leased_tasks);
        match node.home_group().machine.leases() {
            Ok(leases) => {
                for leased_task in &leased_tasks {
                    let task = leased_task.name();
                    let revision = leased_task.revision();
                    let lease = leases.get(&task).filter(|lease| lease.holder == node.local.id).copied();
                    // Nothing to do: the job runs under this lease, or there is neither a job nor a lease here.
                    if running.get(&task).map(|job| job.epoch) == lease.map(|lease| lease.epoch) {
                        continue;
                    }
                    let previous = running.remove(&task);
                    if let Some(previous) = &previous {
                        previous.handle.abort();
                    }
                    let Some(lease) = lease else { continue };
                    let node = Arc::clone(&node);
                    let leased_task = Arc::clone(leased_task);
                    let name = task.clone();
                    // A new lease is claimed first. That raises its epoch, so a later round starts the task.
                    let is_task = previous.is_some() && lease.boot_id == Some(boot_id);
                    let handle = if is_task {
                        tracing::info!(task, epoch = lease.epoch, "this node starts a leased task");
                        let runtime = leased_task.runtime(&node.world).cloned().unwrap_or_else(Handle::current);
                        let run_task = async move {
                            leased_task.run(LeaseHandle::new(node, name, lease, alert)).await;
                        };
                        jobs.spawn_on(run_task, &runtime)
                    } else {
                        jobs.spawn(claim(node, name, lease.epoch, boot_id))
                    };
                    let exit_count = previous.map_or(0, |previous| previous.exit_count);
                    let started_at = Instant::now();
                    running.insert(
                        task,
                        LeaseJob { revision, epoch: lease.epoch, handle, started_at, is_task, exit_count },
                    );
                }
            }
            Err(error) => tracing::error!(%error, "the leases cannot be read"),
        }
        tokio::select! {
            biased;
            changed = assignments.changed() => if changed.is_err() {
                return;
            },
            Ok(()) = current_tasks.changed() => {}
            Some(joined) = jobs.join_next_with_id() => {
                let (id, reason) = exit_reason(joined);
                // Only a current task is restarted. Claims, restarts and aborted jobs are expected to end.
                let finished = running.iter_mut().find(|(_, job)| job.is_task && job.handle.id() == id);
                if let Some((task, job)) = finished {
                    let exit = job.record_exit(reason);
                    let restarting = restart(Arc::clone(&node), task.clone(), (job.epoch, boot_id), exit, alert);
                    (job.handle, job.is_task) = (jobs.spawn(restarting), false);
                }
            }
        }
    }
}

/// Aborts the jobs of tasks that are gone. A task that comes back claims its lease again.
fn abort_removed_tasks(running: &mut BTreeMap<String, LeaseJob>, current_tasks: &[Arc<dyn LeasedTask>]) {
    running.retain(|task, job| {
        let is_wanted = current_tasks
            .iter()
            .any(|leased_task| leased_task.name() == *task && leased_task.revision() == job.revision);
        if !is_wanted {
            job.handle.abort();
        }
        is_wanted
    });
}

/// A task that has ended by itself.
struct TaskExit {
    reason: String,
    backoff: Duration,
    /// Whether an alert is raised: after the first, second, fourth, eighth … time in a row.
    should_alert: bool,
}

impl LeaseJob {
    fn record_exit(&mut self, reason: String) -> TaskExit {
        let previous_exits = if self.started_at.elapsed() > BACKOFF_MAX { 0 } else { self.exit_count };
        self.exit_count = previous_exits.saturating_add(1);
        let backoff = BACKOFF_MIN.saturating_mul(1 << previous_exits.min(16)).min(BACKOFF_MAX);
        TaskExit { reason, backoff, should_alert: self.exit_count.is_power_of_two() }
    }
}

fn exit_reason(joined: Result<(Id, ()), JoinError>) -> (Id, String) {
    match joined {
        Ok((id, ())) => (id, "the task returned".to_owned()),
        Err(error) => (error.id(), error.to_string()),
    }
}

/// Restarts a task that ended by itself: after a pause, claims its lease again, unless it has changed meanwhile. No
/// other node would take the task over. It continues from the stored state.
async fn restart(node: Arc<Node>, task: String, (epoch, boot_id): (u64, u64), exit: TaskExit, alert: AlertBuilder) {
    let TaskExit { reason, backoff, should_alert } = exit;
    tokio::time::sleep(backoff).await;
    let leases = node.home_group().machine.leases();
    if leases.is_ok_and(|leases| leases.get(&task).is_none_or(|lease| lease.epoch != epoch)) {
        return;
    }
    tracing::error!(task, reason, "a leased task exited unexpectedly; restarting");
    node.metrics.leased_task_failures.with_label_values(&[task.as_str(), "taken_up_again"]).inc();
    if should_alert {
        let message = format!("{task} on {} exited and is restarted: {reason}", node.local.name);
        handle::raise_degraded_alert(&node, alert, &task, message).await;
    }
    claim(node, task, epoch, boot_id).await;
}

/// Claims an assigned lease for this boot. This creates a lease with a new epoch, under which the task starts.
async fn claim(node: Arc<Node>, task: String, epoch: u64, boot_id: u64) {
    let command = Command::ClaimLease { task, epoch, boot_id };
    while node.propose(node.home_group_id(), &command).await.is_err() {
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Assigns tasks to live nodes while this node leads the home group.
async fn assign_leases(node: Arc<Node>, current_tasks: LeasedTasks, offers: watch::Receiver<TaskOffers>) {
    let mut scheduler: Option<LeaseScheduler> = None;
    loop {
        tokio::time::sleep(node.world.until_next_tick(POLL_INTERVAL)).await;
        let group = &node.home_group().group;
        if !group.is_leader() {
            scheduler = None;
            continue;
        }
        let now = Instant::now();
        let scheduler = scheduler.get_or_insert_with(|| LeaseScheduler {
            leader_since: now,
            live: BTreeSet::new(),
            changed_at: now,
        });
        let last_contact_ms = group.status().ack_age_ms;
        let is_live = |id: &NodeId| {
            *id == node.local.id
                || last_contact_ms.get(id).is_some_and(|ms| Duration::from_millis(*ms) < LIVENESS_TIMEOUT)
        };
        let topology = node.topology();
        let live: BTreeSet<NodeId> = topology.nodes_in(node.region.id).into_iter().filter(is_live).collect();
        let is_active = |id: &NodeId| topology.node_state(*id) == Some(NodeState::Active);
        let Ok(leases) = node.home_group().machine.leases() else { continue };
        let tasks: BTreeSet<String> = current_tasks.borrow().iter().map(|leased_task| leased_task.name()).collect();
        let mut tasks = candidate_nodes(&live, is_active, (&tasks, &offers.borrow()), &leases);
        let archive_nodes = BTreeSet::from_iter(node.archive_nodes());
        for leased_task in current_tasks.borrow().iter().filter(|leased_task| leased_task.needs_archive()) {
            if let Some(nodes) = tasks.get_mut(&leased_task.name()).filter(|nodes| !nodes.is_disjoint(&archive_nodes)) {
                nodes.retain(|id| archive_nodes.contains(id));
            }
        }
        if let Some((task, to)) = scheduler.next_assignment(now, live, &tasks, &leases) {
            let command = Command::AssignLease { task: task.clone(), to };
            // A failed proposal is repeated in the next round.
            if node.propose_and_apply(node.home_group_id(), &command).await.is_ok() {
                tracing::info!(task, to = node.node_name(to), "a leased task was assigned");
            }
        }
    }
}

/// Returns the best live nodes for each task: those that can run it, and among them the active ones. The lease of a
/// task that is gone moves too, or its holder could never be removed.
fn candidate_nodes(
    live: &BTreeSet<NodeId>,
    is_active: impl Fn(&NodeId) -> bool,
    (local_tasks, offers): (&BTreeSet<String>, &TaskOffers),
    leases: &BTreeMap<String, Lease>,
) -> BTreeMap<String, BTreeSet<NodeId>> {
    let best_nodes = |task: &String| {
        let fitness =
            |id| offers.get(id).map_or(local_tasks.contains(task).then_some(true), |offer| offer.get(task).copied());
        let rank = |id| (fitness(id), is_active(id));
        let best_rank = live.iter().map(rank).max();
        (task.clone(), live.iter().filter(|id| Some(rank(id)) == best_rank).copied().collect())
    };
    let all_tasks: BTreeSet<_> =
        local_tasks.iter().chain(offers.values().flat_map(BTreeMap::keys)).chain(leases.keys()).collect();
    all_tasks.into_iter().map(best_nodes).collect()
}

/// The state of a leader that assigns tasks.
struct LeaseScheduler {
    /// The time at which this node became the leader.
    leader_since: Instant,
    live: BTreeSet<NodeId>,
    /// The time at which `live` last changed.
    changed_at: Instant,
}

impl LeaseScheduler {
    /// Returns the next task to assign and its new holder: orphaned tasks first, then one to balance the load.
    fn next_assignment(
        &mut self,
        now: Instant,
        live: BTreeSet<NodeId>,
        tasks: &BTreeMap<String, BTreeSet<NodeId>>,
        leases: &BTreeMap<String, Lease>,
    ) -> Option<(String, NodeId)> {
        if live != self.live {
            self.live = live;
            self.changed_at = now;
        }
        let holder = |task: &String| leases.get(task).map(|lease| lease.holder);
        let mut counts: BTreeMap<NodeId, usize> = self.live.iter().map(|id| (*id, 0)).collect();
        for id in tasks.keys().filter_map(holder) {
            if let Some(count) = counts.get_mut(&id) {
                *count += 1;
            }
        }
        let least_loaded = |nodes: &BTreeSet<NodeId>| nodes.iter().copied().min_by_key(|id| (counts[id], *id));
        // A newly elected leader may not have heard from all live nodes yet.
        let knows_liveness = now.duration_since(self.leader_since) >= LIVENESS_TIMEOUT;
        let is_orphaned = |(task, nodes): &(&String, &BTreeSet<NodeId>)| match holder(task) {
            None => true,
            Some(holder) => knows_liveness && !nodes.contains(&holder),
        };
        if let Some((task, nodes)) = tasks.iter().find(is_orphaned) {
            return Some((task.clone(), least_loaded(nodes)?));
        }
        if now.duration_since(self.changed_at) < REBALANCE_DELAY || !knows_liveness {
            return None;
        }
        let (busiest, busiest_count) =
            counts.iter().map(|(id, count)| (*id, *count)).max_by_key(|(id, count)| (*count, *id))?;
        // With a difference of one, a move would only swap the two loads.
        let mut held = tasks.iter().filter(|(task, _)| holder(task) == Some(busiest));
        held.find_map(|(task, nodes)| {
            Some((task.clone(), least_loaded(nodes).filter(|to| counts[to] + 2 <= busiest_count)?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_ids(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().map(|id| NodeId::new(*id)).collect()
    }

    fn leases_held_by(holders: &[(&str, u64)]) -> BTreeMap<String, Lease> {
        holders
            .iter()
            .map(|(task, id)| {
                ((*task).to_owned(), Lease { holder: NodeId::new(*id), epoch: 2, boot_id: Some(7), last_checkpoint: 0 })
            })
            .collect()
    }

    #[test]
    fn task_is_assigned_to_draining_node_if_no_other_can_run_it() {
        let offer = |id, tasks: &[(&str, bool)]| {
            (NodeId::new(id), tasks.iter().map(|(task, is_capable)| (task.to_string(), *is_capable)).collect())
        };
        let offers = [
            offer(1, &[("detect", false)]),
            offer(2, &[("detect", true)]),
            offer(3, &[("backup", true), ("detect", true)]),
        ];
        let actual = candidate_nodes(
            &node_ids(&[1, 2, 3]),
            |id| id.get() != 3,
            (&BTreeSet::new(), &offers.into()),
            &leases_held_by(&[("gone", 3)]),
        );
        assert_eq!(
            ["backup", "detect", "gone"].map(|task| actual[task].clone()),
            [node_ids(&[3]), node_ids(&[2]), node_ids(&[1, 2])]
        );
    }

    #[test]
    fn scheduler_reassigns_tasks_of_dead_nodes_and_rebalances_later() {
        let start = Instant::now();
        let tasks: BTreeSet<String> = ["a", "b", "c", "d"].map(str::to_owned).into();
        let scheduler = || LeaseScheduler { leader_since: start, live: BTreeSet::new(), changed_at: start };
        let at = |ms| start + Duration::from_millis(ms);
        let next = |scheduler: &mut LeaseScheduler, ms, live: &[u64], held: &[(&str, u64)]| {
            let tasks = candidate_nodes(&node_ids(live), |_| true, (&tasks, &TaskOffers::new()), &leases_held_by(held));
            scheduler
                .next_assignment(at(ms), node_ids(live), &tasks, &leases_held_by(held))
                .map(|(task, to)| (task, to.get()))
        };
        assert_eq!(
            next(&mut scheduler(), 0, &[1], &[]),
            Some(("a".into(), 1)),
            "an unassigned task is assigned at once"
        );
        let held = [("a", 1), ("b", 2), ("c", 1), ("d", 2)];
        let mut new_leader = scheduler();
        assert_eq!(next(&mut new_leader, 100, &[1], &held), None, "a new leader does not know yet who is alive");
        assert_eq!(next(&mut new_leader, 1_600, &[1], &held), Some(("b".into(), 1)), "2 is dead");
        assert_eq!(next(&mut new_leader, 1_700, &[1, 2, 3], &held), None, "3 has just joined");
        assert_eq!(next(&mut new_leader, 12_000, &[1, 2, 3], &held), Some(("b".into(), 3)));
        let balanced = [("a", 1), ("b", 2), ("c", 3), ("d", 2)];
        assert_eq!(next(&mut new_leader, 13_000, &[1, 2, 3], &balanced), None, "a difference of one is balanced");
    }
}
