//! Starts openraft and its background tasks on the stored log and state of one group.
//!
//! Invariant: openraft starts only after an interrupted deletion is completed, and after checks show that the log has
//! no gaps and that no committed entry is missing from both the log and the state.

use crate::defects;
use crate::error::StartError;
use crate::gate::Gate;
use crate::joining::Joining;
use crate::load::Commits;
use crate::log::LogStore;
use crate::machine::Machine;
use crate::network::{Factory, Shipping};
use crate::options::GroupOptions;
use crate::read_index::{Lease, ReadIndexClient};
use crate::resume::hand_back;
use crate::serve::Inbound;
use crate::state::{Raft, StateMachine};
use crate::status::{Pulse, pulse};
use crate::upkeep::{Upkeep, maintain};
use crate::voting::Voting;
use crate::witness::Witness;
use futures::future::OptionFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use storage::Log;
use tokio::sync::watch;
use tokio::task::JoinSet;
use transport::Link;

/// The parts of a group that are replaced when its replica on this node is deleted.
pub(crate) struct Instance {
    pub joining: Arc<Joining>,
    pub options: GroupOptions,
    pub raft: Raft,
    pub machine: Arc<dyn Machine>,
    /// Closed while this leader gets no response from a quorum, so that the others can elect a new one.
    pub gate: Arc<Gate>,
    pub inbound: Arc<Inbound>,
    /// The time for which a quorum has promised this leader to vote for no other node.
    pub lease: Arc<Lease>,
    /// Delays votes and campaigns after a start, until a lease granted before it has expired.
    pub voting: Arc<Voting>,
    pub witness: Witness,
    pub read_index_client: ReadIndexClient,
    pub commits: Arc<Commits>,
    pub shipping: Arc<Shipping>,
    pub applied: watch::Receiver<Option<u64>>,
    /// The last log index at the start of this node.
    pub last_at_start: Option<u64>,
    pub tasks: Mutex<JoinSet<()>>,
}

impl Instance {
    /// Starts a replica. `sender` publishes its role, term and leader.
    pub async fn start(
        options: GroupOptions,
        log: Arc<dyn Log>,
        link: Arc<dyn Link>,
        machine: Arc<dyn Machine>,
        sender: watch::Sender<Pulse>,
    ) -> Result<Self, StartError> {
        let group = options.group;
        let config = options.config().validate();
        let config = config.map_err(|error| StartError::Options { group, reason: error.to_string() })?;
        let joining = Arc::new(Joining::open(&options, &log, &*machine).await?);
        let mut store = LogStore::open(group, log)?;
        store.syncs_commits = options.syncs_commits && !options.defect.has(defects::COMMIT_FORGOTTEN);
        let (state, applied) =
            StateMachine::open(Arc::clone(&machine)).map_err(|source| StartError::Disk { group, source })?;
        store.check_reaches(state.applied())?;
        let last_at_start = store.last();
        let gate = Arc::new(Gate::default());
        let shipping = Arc::new(Shipping::default());
        let factory =
            Factory::new(&options, Arc::clone(&machine), Arc::clone(&link), Arc::clone(&gate), Arc::clone(&shipping));
        let commits = Arc::clone(&factory.commits);
        let lease = Arc::clone(&factory.lease);
        let is_whole = joining.has_joined() && !options.has_lost_log;
        let witness = Witness::new(store.clone(), state.applied(), is_whole, Arc::clone(&factory.forgotten));
        let voting = Arc::new(Voting::new(&options, last_at_start.is_some(), store.lease_ms()?));
        let raft = Raft::new(options.node.get(), Arc::new(config), factory, store.clone(), state).await;
        let raft = raft.map_err(|error| StartError::Refused { group, reason: error.to_string() })?;
        sender.send_replace(pulse(&raft));
        let pulse = sender.subscribe();
        let mut tasks = JoinSet::new();
        let inbound = Arc::new(Inbound::default());
        // A replica that joins counts as held only once it has caught up.
        inbound.has_caught_up.store(!joining.has_joined(), std::sync::atomic::Ordering::Relaxed);
        tasks.spawn({
            let voting = Arc::clone(&voting);
            let raft = raft.clone();
            let store = store.clone();
            let campaigns = !options.has_lost_log;
            let joining = Arc::clone(&joining);
            let inbound = Arc::clone(&inbound);
            async move {
                let campaigning = async {
                    joining.end_when_caught_up(&raft, &inbound).await;
                    OptionFuture::from(campaigns.then(|| voting.begin_campaigns(&raft))).await
                };
                futures::join!(voting.store_lease(&store), campaigning);
            }
        });
        if is_whole && last_at_start.is_some() && !options.defect.has(defects::VOTERS_UNASKED) {
            tasks.spawn(Arc::clone(&witness.forgotten).ask_voters(raft.clone(), Arc::clone(&link), group));
        }
        let upkeep = Upkeep {
            inbound: Arc::clone(&inbound),
            options: options.clone(),
            raft: raft.clone(),
            machine: Arc::clone(&machine),
            store,
            gate: Arc::clone(&gate),
            shipping: Arc::clone(&shipping),
        };
        tasks.spawn(maintain(upkeep, applied.clone(), sender));
        tasks.spawn(hand_back(
            raft.clone(),
            Arc::clone(&lease),
            shipping.awaited.subscribe(),
            Arc::clone(&inbound.transferred_term),
        ));
        let leader = pulse.clone();
        let (read_index_client, read_index_task) = ReadIndexClient::new(group, link, move || leader.borrow().leader);
        tasks.spawn(read_index_task);
        Ok(Self {
            joining,
            options,
            raft,
            machine,
            gate,
            inbound,
            lease,
            voting,
            witness,
            read_index_client,
            commits,
            shipping,
            applied,
            last_at_start,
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
