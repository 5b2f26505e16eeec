//! Assigns the region's leased tasks to its nodes, and runs those of this node.
//!
//! The leader of the home group assigns each task to a live node. A lease is a command in the log, so all nodes agree
//! on it. A node claims a lease for its current boot, and works under it until it sees a newer one. Reports under an
//! outdated lease are refused when their log entry is applied, so no result is stored twice.

use super::handle::{self, Alert, LeaseHandle, LeasedTask, RETRY_AFTER};
use crate::node::Node;
use machine::command::{Command, Lease};
use model::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::Instant;

/// The interval at which the leader checks which nodes are alive.
const LOOK_EVERY: Duration = Duration::from_millis(400);
/// A node loses its leased tasks if the leader has not heard it for this long. Heartbeats come several times a second.
const LIVES_WITHIN: Duration = Duration::from_millis(1_500);
/// Tasks move to balance the load only if the set of live nodes has not changed for this long.
const SETTLED_AFTER: Duration = Duration::from_secs(10);
/// The first pause before a task that ended unexpectedly is restarted. It doubles each time, up to the longest one.
const AGAIN_AFTER_MIN: Duration = Duration::from_secs(1);
/// See [`AGAIN_AFTER_MIN`]. A task that ran for longer than this starts with the shortest pause again.
const AGAIN_AFTER_MAX: Duration = Duration::from_secs(300);

/// Runs this node's leased tasks, and assigns tasks while this node leads the home group. Runs until the node stops.
pub async fn run(node: Arc<Node>, works: Vec<Arc<dyn LeasedTask>>, alert: Alert) {
    let tasks: BTreeSet<String> = works.iter().map(|work| work.task()).collect();
    tokio::join!(assign_leases(Arc::clone(&node), tasks), run_assigned(node, works, alert));
}

/// A background job under a lease: the task itself, or the claim of the lease.
struct Busy {
    epoch: u64,
    job: AbortHandle,
    since: Instant,
    /// Whether the job is the task itself.
    works: bool,
    /// The number of times in a row that the task has ended by itself.
    ended: u32,
}

/// Claims the leases assigned to this node, and runs the tasks that it has claimed in this boot.
async fn run_assigned(node: Arc<Node>, works: Vec<Arc<dyn LeasedTask>>, alert: Alert) {
    let mut drawn = [0; 8];
    node.world.entropy.fill(&mut drawn);
    let boot_id = u64::from_be_bytes(drawn);
    let mut assigned = node.home().machine.assignments();
    let mut jobs = JoinSet::new();
    let mut busy: BTreeMap<String, Busy> = BTreeMap::new();
    loop {
        assigned.mark_unchanged();
        match node.home().machine.leases() {
            Ok(leases) => {
                for work in &works {
                    let task = work.task();
                    let lease = leases.get(&task).filter(|lease| lease.holder == node.local.id).copied();
                    if busy.get(&task).map(|busy| busy.epoch) == lease.map(|lease| lease.epoch) {
                        continue;
                    }
                    let before = busy.remove(&task);
                    if let Some(before) = &before {
                        before.job.abort();
                    }
                    let Some(lease) = lease else { continue };
                    let (node, work, name) = (Arc::clone(&node), Arc::clone(work), task.clone());
                    let works = lease.boot_id == Some(boot_id);
                    let job = if works {
                        tracing::info!(task, epoch = lease.epoch, "this node starts a leased task");
                        let runtime =
                            if work.is_background() { node.world.background.clone() } else { Handle::current() };
                        let working = async move {
                            work.work(LeaseHandle::new(node, name, lease, alert)).await;
                        };
                        jobs.spawn_on(working, &runtime)
                    } else {
                        jobs.spawn(claim(node, name, lease.epoch, boot_id))
                    };
                    let ended = before.map_or(0, |before| before.ended);
                    let since = Instant::now();
                    busy.insert(task, Busy { epoch: lease.epoch, job, since, works, ended });
                }
            }
            Err(error) => tracing::error!(%error, "the leases cannot be read"),
        }
        tokio::select! {
            biased;
            changed = assigned.changed() => if changed.is_err() {
                return;
            },
            Some(ended) = jobs.join_next_with_id() => {
                let (id, why) = how_it_ended(ended);
                let found = busy.iter_mut().find(|(_, busy)| busy.works && busy.job.id() == id);
                if let Some((task, busy)) = found {
                    let ended = busy.ended(why);
                    let again = restart(Arc::clone(&node), task.clone(), (busy.epoch, boot_id), ended, alert);
                    (busy.job, busy.works) = (jobs.spawn(again), false);
                }
            }
        }
    }
}

/// A task that has ended by itself.
struct Ended {
    why: String,
    /// The pause before the restart.
    pause: Duration,
    /// Whether an alert is raised: after the first, second, fourth, eighth … time in a row.
    is_told: bool,
}

impl Busy {
    fn ended(&mut self, why: String) -> Ended {
        let before = if self.since.elapsed() > AGAIN_AFTER_MAX { 0 } else { self.ended };
        self.ended = before.saturating_add(1);
        let pause = AGAIN_AFTER_MIN.saturating_mul(1 << before.min(16)).min(AGAIN_AFTER_MAX);
        Ended { why, pause, is_told: self.ended.is_power_of_two() }
    }
}

fn how_it_ended(ended: Result<(Id, ()), JoinError>) -> (Id, String) {
    match ended {
        Ok((id, ())) => (id, "it gave up".to_owned()),
        Err(error) => (error.id(), error.to_string()),
    }
}

/// Restarts a task that ended by itself, after a pause. Does nothing if its lease has changed meanwhile. Otherwise no
/// other node would do the task, so the lease is claimed again. The task continues from the stored state.
async fn restart(node: Arc<Node>, task: String, (epoch, boot_id): (u64, u64), ended: Ended, alert: Alert) {
    let Ended { why, pause, is_told } = ended;
    tokio::time::sleep(pause).await;
    let leases = node.home().machine.leases();
    if leases.is_ok_and(|leases| leases.get(&task).is_none_or(|lease| lease.epoch != epoch)) {
        return;
    }
    tracing::error!(task, why, "a leased task ended by itself and is restarted");
    node.metrics.duties.with_label_values(&[task.as_str(), "taken_up_again"]).inc();
    if is_told {
        let text = format!("{task} on {} ended and is taken up again: {why}", node.local.name);
        handle::degraded(&node, alert, &task, text).await;
    }
    claim(node, task, epoch, boot_id).await;
}

/// Claims an assigned lease for this boot. This creates a lease with a new epoch, under which the task starts.
async fn claim(node: Arc<Node>, task: String, epoch: u64, boot_id: u64) {
    let command = Command::Claim { task, epoch, boot_id };
    while node.propose(node.cluster.home(), &command).await.is_err() {
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Assigns tasks to live nodes while this node leads the home group.
async fn assign_leases(node: Arc<Node>, tasks: BTreeSet<String>) {
    let mut share: Option<Share> = None;
    loop {
        tokio::time::sleep(node.world.until_beat(LOOK_EVERY)).await;
        let group = &node.home().group;
        if !group.is_leader() {
            share = None;
            continue;
        }
        let now = Instant::now();
        let share = share.get_or_insert_with(|| Share { since: now, living: BTreeSet::new(), settled: now });
        let heard = group.status().heard_ms;
        let lives = |id: &NodeId| {
            *id == node.local.id || heard.get(id).is_some_and(|ms| Duration::from_millis(*ms) < LIVES_WITHIN)
        };
        let living: BTreeSet<NodeId> = node.region.nodes.iter().map(|node| node.id).filter(lives).collect();
        let Ok(leases) = node.home().machine.leases() else { continue };
        if let Some((task, to)) = share.next(now, living, &tasks, &leases) {
            let command = Command::Assign { task: task.clone(), to };
            // A failed proposal is repeated in the next round.
            if node.propose_and_see(node.cluster.home(), &command).await.is_ok() {
                tracing::info!(task, to = node.node_name(to), "a leased task was assigned");
            }
        }
    }
}

/// The view of a leader that assigns tasks.
struct Share {
    /// The time at which this node began to lead.
    since: Instant,
    living: BTreeSet<NodeId>,
    /// The time at which `living` last changed.
    settled: Instant,
}

impl Share {
    /// Returns the next task to reassign and its new holder. One task moves at a time.
    fn next(
        &mut self,
        now: Instant,
        living: BTreeSet<NodeId>,
        tasks: &BTreeSet<String>,
        leases: &BTreeMap<String, Lease>,
    ) -> Option<(String, NodeId)> {
        if living != self.living {
            (self.living, self.settled) = (living, now);
        }
        let holder = |task: &String| leases.get(task).map(|lease| lease.holder);
        let mut counts: BTreeMap<NodeId, usize> = self.living.iter().map(|id| (*id, 0)).collect();
        for id in tasks.iter().filter_map(holder) {
            if let Some(count) = counts.get_mut(&id) {
                *count += 1;
            }
        }
        let (least, few) = counts.iter().map(|(id, count)| (*id, *count)).min_by_key(|(id, count)| (*count, *id))?;
        // A newly elected leader may not have heard all live nodes yet.
        let knows = now.duration_since(self.since) >= LIVES_WITHIN;
        let is_free = |task: &&String| match holder(task) {
            None => true,
            Some(holder) => knows && !self.living.contains(&holder),
        };
        if let Some(task) = tasks.iter().find(is_free) {
            return Some((task.clone(), least));
        }
        if now.duration_since(self.settled) < SETTLED_AFTER || !knows {
            return None;
        }
        let (most, many) = counts.iter().map(|(id, count)| (*id, *count)).max_by_key(|(id, count)| (*count, *id))?;
        if many < few + 2 {
            return None;
        }
        tasks.iter().find(|task| holder(task) == Some(most)).map(|task| (task.clone(), least))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().map(|id| NodeId::new(*id)).collect()
    }

    fn leases(of: &[(&str, u64)]) -> BTreeMap<String, Lease> {
        of.iter()
            .map(|(task, id)| {
                ((*task).to_owned(), Lease { holder: NodeId::new(*id), epoch: 2, boot_id: Some(7), number: 0 })
            })
            .collect()
    }

    #[test]
    fn duties_go_to_those_that_live_and_move_only_once_things_are_settled() {
        let begin = Instant::now();
        let tasks: BTreeSet<String> = ["a", "b", "c", "d"].map(str::to_owned).into();
        let share = || Share { since: begin, living: BTreeSet::new(), settled: begin };
        let at = |ms| begin + Duration::from_millis(ms);
        let next = |share: &mut Share, ms, living: &[u64], held: &[(&str, u64)]| {
            share.next(at(ms), ids(living), &tasks, &leases(held)).map(|(task, to)| (task, to.get()))
        };
        assert_eq!(next(&mut share(), 0, &[1], &[]), Some(("a".into(), 1)), "what nobody has is given at once");
        let held = [("a", 1), ("b", 2), ("c", 1), ("d", 2)];
        let mut new = share();
        assert_eq!(next(&mut new, 100, &[1], &held), None, "a new leader has not heard the others yet");
        assert_eq!(next(&mut new, 1_600, &[1], &held), Some(("b".into(), 1)), "2 is dead");
        assert_eq!(next(&mut new, 1_700, &[1, 2, 3], &held), None, "3 has just come");
        assert_eq!(next(&mut new, 12_000, &[1, 2, 3], &held), Some(("b".into(), 3)));
        let even = [("a", 1), ("b", 2), ("c", 3), ("d", 2)];
        assert_eq!(next(&mut new, 13_000, &[1, 2, 3], &even), None, "one more is even enough");
    }
}
