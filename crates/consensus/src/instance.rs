//! Starts openraft and its background tasks on the stored log and state of one group.
//!
//! Invariant: openraft starts only after an interrupted deletion is completed, and after checks show that the log has
//! no gaps and that no committed entry is missing from both the log and the state.

use crate::coalesce::CommitNotifier;
use crate::defects;
use crate::error::StartError;
use crate::gate::SendGate;
use crate::lifecycle::ReplicaLifecycle;
use crate::log::LogStore;
use crate::machine::StateMachine;
use crate::maintenance::{Maintenance, run_maintenance};
use crate::network::{NetworkFactory, SnapshotSends};
use crate::options::GroupOptions;
use crate::read_index::{LeaderLease, ReadIndexClient};
use crate::resume::return_leadership_to_sender;
use crate::rollback_guard::RollbackGuard;
use crate::serve::InboundState;
use crate::state_machine::{MachineAdapter, Raft};
use crate::status::{LeadershipState, current_leadership};
use crate::vote_delay::VoteDelay;
use futures::future::OptionFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use storage::Log;
use tokio::sync::watch;
use tokio::task::JoinSet;
use transport::Link;

/// The parts of a group that are replaced when its replica on this node is deleted.
pub(crate) struct RaftInstance {
    pub lifecycle: Arc<ReplicaLifecycle>,
    pub options: GroupOptions,
    pub raft: Raft,
    pub machine: Arc<dyn StateMachine>,
    /// Closed while this leader gets no response from a quorum, so that the others can elect a new one.
    pub gate: Arc<SendGate>,
    pub inbound: Arc<InboundState>,
    /// The time for which a quorum has promised this leader to vote for no other node.
    pub lease: Arc<LeaderLease>,
    /// Delays votes and campaigns after a start, until a lease granted before it has expired.
    pub vote_delay: Arc<VoteDelay>,
    pub rollback_guard: RollbackGuard,
    pub read_index_client: ReadIndexClient,
    pub commits: Arc<CommitNotifier>,
    pub snapshot_sends: Arc<SnapshotSends>,
    pub applied: watch::Receiver<Option<u64>>,
    /// The last log index at the start of this node.
    pub last_index_at_start: Option<u64>,
    pub tasks: Mutex<JoinSet<()>>,
}

impl RaftInstance {
    /// Starts a replica. `sender` publishes its role, term and leader.
    pub async fn start(
        options: GroupOptions,
        log: Arc<dyn Log>,
        link: Arc<dyn Link>,
        machine: Arc<dyn StateMachine>,
        sender: watch::Sender<LeadershipState>,
    ) -> Result<Self, StartError> {
        let group = options.group;
        let config = options.raft_config().validate();
        let config = config.map_err(|error| StartError::InvalidOptions { group, reason: error.to_string() })?;
        let lifecycle = Arc::new(ReplicaLifecycle::open(&options, &log, &*machine).await?);
        let mut store = LogStore::open(group, log)?;
        store.syncs_commits = options.syncs_commits && !options.defect.has(defects::COMMIT_FORGOTTEN);
        let (adapter, applied) =
            MachineAdapter::open(Arc::clone(&machine)).map_err(|source| StartError::Disk { group, source })?;
        store.check_no_lost_entries(adapter.applied())?;
        let last_index_at_start = store.last_index();
        let gate = Arc::new(SendGate::default());
        let snapshot_sends = Arc::new(SnapshotSends::default());
        let factory = NetworkFactory::new(
            &options,
            Arc::clone(&machine),
            Arc::clone(&link),
            Arc::clone(&gate),
            Arc::clone(&snapshot_sends),
        );
        let commits = Arc::clone(&factory.commits);
        let lease = Arc::clone(&factory.lease);
        let has_full_log = lifecycle.has_joined() && !options.has_lost_log;
        let rollback_guard =
            RollbackGuard::new(store.clone(), adapter.applied(), has_full_log, Arc::clone(&factory.lost_entries));
        let vote_delay = Arc::new(VoteDelay::new(&options, last_index_at_start.is_some(), store.lease_ms()?));
        let raft = Raft::new(options.node.get(), Arc::new(config), factory, store.clone(), adapter).await;
        let raft = raft.map_err(|error| StartError::Refused { group, reason: error.to_string() })?;
        sender.send_replace(current_leadership(&raft));
        let leadership = sender.subscribe();
        let mut tasks = JoinSet::new();
        let inbound = Arc::new(InboundState::default());
        // A joining replica counts as a member only once it has caught up, so it needs no separate check here.
        inbound.has_caught_up.store(!lifecycle.has_joined(), std::sync::atomic::Ordering::Relaxed);
        tasks.spawn({
            let vote_delay = Arc::clone(&vote_delay);
            let raft = raft.clone();
            let store = store.clone();
            let may_campaign = !options.has_lost_log;
            let lifecycle = Arc::clone(&lifecycle);
            let inbound = Arc::clone(&inbound);
            async move {
                let campaigning = async {
                    lifecycle.join_when_caught_up(&raft, &inbound).await;
                    OptionFuture::from(may_campaign.then(|| vote_delay.enable_elections(&raft))).await
                };
                futures::join!(vote_delay.store_lease(&store), campaigning);
            }
        });
        if has_full_log && last_index_at_start.is_some() && !options.defect.has(defects::VOTERS_UNASKED) {
            tasks.spawn(Arc::clone(&rollback_guard.lost_entries).poll_voters(raft.clone(), Arc::clone(&link), group));
        }
        let maintenance = Maintenance {
            inbound: Arc::clone(&inbound),
            options: options.clone(),
            raft: raft.clone(),
            machine: Arc::clone(&machine),
            store,
            gate: Arc::clone(&gate),
            snapshot_sends: Arc::clone(&snapshot_sends),
        };
        tasks.spawn(run_maintenance(maintenance, applied.clone(), sender));
        tasks.spawn(return_leadership_to_sender(
            raft.clone(),
            Arc::clone(&lease),
            snapshot_sends.awaited_sender.subscribe(),
            Arc::clone(&inbound.transferred_term),
        ));
        let leader = leadership.clone();
        let (read_index_client, read_index_task) = ReadIndexClient::new(group, link, move || leader.borrow().leader);
        tasks.spawn(read_index_task);
        Ok(Self {
            lifecycle,
            options,
            raft,
            machine,
            gate,
            inbound,
            lease,
            vote_delay,
            rollback_guard,
            read_index_client,
            commits,
            snapshot_sends,
            applied,
            last_index_at_start,
            tasks: Mutex::new(tasks),
        })
    }

    pub async fn stop(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::error!(group = %self.options.group, %error, "the group did not stop cleanly");
        }
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
    }
}
