//! The life cycle of a replica: joining, joined, or being deleted. A deletion is recorded first, so that a restart
//! completes it.
//!
//! A node keeps its Raft id when it gets a replica of a group again. With an empty or partial log, it could give a
//! majority to a node that still believes in earlier members.
//!
//! Invariant: an emptied replica neither votes nor campaigns until it has applied a leader's commit index, also across
//! restarts. Its stored vote is never deleted, so it refuses the leaders of earlier terms.

use crate::error::StartError;
use crate::log::{COMMITTED_KEY, PURGED_KEY, read_meta, write_durably};
use crate::machine::StateMachine;
use crate::options::GroupOptions;
use crate::serve::InboundState;
use crate::snapshot_content::block_in_place;
use crate::state_machine::Raft;
use crate::wire::is_vote_request;
use model::{GroupId, codec};
use openraft::async_runtime::watch::WatchReceiver;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage::{Log, LogWrite};

/// The name under which the log stores the [`ReplicaStage`].
const STAGE_KEY: &str = "replica";

/// The longest time between two checks of a replica that catches up.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The stage of a replica. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum ReplicaStage {
    Joined,
    Joining,
    Deleting,
}

pub(crate) struct ReplicaLifecycle {
    group: GroupId,
    log: Arc<dyn Log>,
    is_joining: AtomicBool,
    is_closed: AtomicBool,
}

impl ReplicaLifecycle {
    /// Reads the stage, and completes an interrupted deletion.
    pub async fn open(
        options: &GroupOptions,
        log: &Arc<dyn Log>,
        machine: &dyn StateMachine,
    ) -> Result<Self, StartError> {
        let group = options.group;
        let disk_error = |source| StartError::Disk { group, source };
        let stage = read_meta::<ReplicaStage>(group, &**log, STAGE_KEY)?;
        let is_new = stage.is_none()
            && options.waits_to_be_added
            && log.bounds(group).map_err(disk_error)?.is_none()
            && machine.position().map_err(disk_error)?.is_none();
        let is_joining = AtomicBool::new(is_new || stage.is_some_and(|stage| stage != ReplicaStage::Joined));
        let lifecycle = Self { group, log: Arc::clone(log), is_joining, is_closed: AtomicBool::new(false) };
        if stage == Some(ReplicaStage::Deleting) {
            lifecycle.delete(machine).await.map_err(disk_error)?;
        } else if is_new {
            lifecycle.store_stage(ReplicaStage::Joining, Vec::new()).await.map_err(disk_error)?;
        }
        Ok(lifecycle)
    }

    pub fn has_joined(&self) -> bool {
        !self.is_joining.load(Ordering::SeqCst) && !self.is_closed()
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    pub fn set_closed(&self, is_closed: bool) {
        self.is_closed.store(is_closed, Ordering::SeqCst);
    }

    pub fn accepts_request(&self, request: &[u8]) -> bool {
        self.has_joined() || !self.is_closed() && !is_vote_request(request)
    }

    /// Returns once the replica has joined. If the disk fails, it never does.
    pub async fn join_when_caught_up(&self, raft: &Raft, inbound: &InboundState) {
        let mut target = None;
        let mut changes = raft.metrics();
        while self.is_joining.load(Ordering::SeqCst) {
            target = target.or_else(|| inbound.leader_commit());
            let applied = changes.borrow_watched().last_applied.map(|last| last.index());
            let has_caught_up = target.is_some() && applied >= target && !self.is_closed();
            if has_caught_up && self.store_stage(ReplicaStage::Joined, Vec::new()).await.is_ok() {
                self.is_joining.store(false, Ordering::SeqCst);
            } else if matches!(tokio::time::timeout(POLL_INTERVAL, changes.changed()).await, Ok(Err(_))) {
                // The group has stopped. Returning would let the caller enable elections.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Durably records the deletion, which the next [`ReplicaLifecycle::open`] carries out.
    pub async fn mark_for_deletion(&self) -> io::Result<()> {
        self.set_closed(true);
        self.store_stage(ReplicaStage::Deleting, Vec::new()).await
    }

    async fn delete(&self, machine: &dyn StateMachine) -> io::Result<()> {
        // A checkpoint without files is an empty store.
        block_in_place(|| machine.state_store().start_install()?.finish(&[]))?;
        machine.reload()?;
        let group = self.group;
        let clear = |key| LogWrite::Meta { group, key, value: Vec::new() };
        let writes = vec![LogWrite::TruncateAfter { group, after: None }, clear(COMMITTED_KEY), clear(PURGED_KEY)];
        self.store_stage(ReplicaStage::Joining, writes).await
    }

    /// Durably stores `writes`, followed by the stage.
    async fn store_stage(&self, stage: ReplicaStage, mut writes: Vec<LogWrite>) -> io::Result<()> {
        writes.push(LogWrite::Meta { group: self.group, key: STAGE_KEY, value: codec::encode(&stage) });
        write_durably(&*self.log, writes).await
    }
}
