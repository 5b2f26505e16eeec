//! A node: its groups with their state machines, and the shared state that request handlers use.

use crate::driver::raft::proposer::{ProposeFailed, Proposer};
use crate::driver::refusals::Refusals;
use crate::driver::views::Views;
use crate::handlers::hashing::Hashing;
use crate::handlers::verification::Verifier;
use crate::problems::failed;
use crate::telemetry::metrics::Metrics;
use crate::world::World;
use api::core::Answer;
use bytes::Bytes;
use consensus::Group;
use identity::{Capability, Policy, Session, SessionKeys};
use keyring::SigningKey;
use machine::command::{Command, Outcome};
use machine::control::{Control, ControlCommand, ControlMachine, ControlOutcome};
use machine::data::DataMachine;
use machine::draft::AuditDraft;
use model::cluster::{Cluster, Node as NodeConfig, Region};
use model::codec::{decode, encode, encode_sized};
use model::{GroupId, NodeId, TenantId, UserId};
use parking_lot::Mutex;
use pipeline::transform::enrich::Addresses;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The maximum number of cached capabilities. When it is reached, the cache is cleared.
const CAPABILITIES_MAX: usize = 10_000;

/// The usual size of a tenant's encoded command, in bytes.
const COMMAND_BYTES: usize = 512;

/// The longest time that a request waits until this node has applied its own change.
const SEE_WAIT: Duration = Duration::from_secs(2);

/// Waits until the entry is applied here, for a limited time. The command is durable already, so a node that lags
/// answers anyway.
async fn see(group: &Group, index: u64) {
    let _ = tokio::time::timeout(SEE_WAIT, group.wait_applied(index)).await;
}

/// A data group on this node.
pub struct DataGroup {
    /// The Raft group.
    pub group: Group,
    /// The state machine.
    pub machine: Arc<DataMachine>,
    /// The sender of commands to the group's leader.
    pub proposer: Proposer,
    /// The reads that this node has answered, on their way to the audit log.
    pub views: Views,
}

/// The control group on this node.
pub struct ControlGroup {
    /// The Raft group.
    pub group: Group,
    /// The state machine.
    pub machine: Arc<ControlMachine>,
    /// The sender of commands to the group's leader.
    pub proposer: Proposer,
}

/// A running node. All request handlers and background tasks share it.
pub struct Node {
    /// The cluster's description.
    pub cluster: Arc<Cluster>,
    /// The region of this node.
    pub region: Region,
    /// The description of this node.
    pub place: NodeConfig,
    /// The environment of this node. Its wall clock is the time that the nodes agree on.
    pub world: World,
    /// The control group, which spans all regions.
    pub control: ControlGroup,
    /// The data groups of this node's region.
    pub data: BTreeMap<GroupId, DataGroup>,
    /// The metrics of this node.
    pub metrics: Arc<Metrics>,
    /// The main metrics of all nodes over the last hours. Nodes of the simulator take no samples.
    pub(crate) history: Mutex<crate::telemetry::history::History>,
    /// The key that signs this region's audit checkpoints.
    pub audit_key: Arc<SigningKey>,
    /// The lifetime of sessions in milliseconds.
    pub session_ms: u64,
    /// The password hashing, which limits how many passwords are hashed at once.
    pub(crate) hashing: Hashing,
    /// The refusals that anybody can cause at will. The audit log gets repeated ones as a count.
    pub(crate) refusals: Refusals,
    /// The permits for building pages of the audit log.
    pub(crate) audit_pages: Arc<Semaphore>,
    /// The verifier of the audit logs.
    pub(crate) verifier: Verifier,
    /// Whether the node is stopping and should get no more requests.
    pub stopping: Arc<AtomicBool>,
    /// The detection rules that this node has loaded.
    pub(crate) rules: tokio::sync::watch::Receiver<crate::driver::detection::rule_snapshot::RuleSnapshot>,
    /// The list that locates addresses, if one is configured.
    pub(crate) addresses: Option<Arc<Addresses>>,
    /// The archive of past events. Nodes of the simulator have none.
    pub(crate) archive: std::sync::OnceLock<crate::driver::archive::ArchiveWorker>,
    /// The place of the region's backups, if there is one.
    pub backup: std::sync::OnceLock<Arc<crate::driver::backup::Destination>>,
    /// The operator's list of leaked passwords, if there is one.
    pub(crate) leaked: std::sync::OnceLock<Arc<crate::leaked::Leaked>>,
    /// The settings of logins and sessions. Nodes of the simulator have none.
    pub(crate) logins: std::sync::OnceLock<crate::logins::Logins>,
    /// The running pipeline. Nodes of the simulator have none.
    pub(crate) piped: std::sync::OnceLock<crate::intake::Piped>,
    /// The traffic of tenants that have a quota.
    pub(crate) usage: crate::handlers::quota::Usage,
    /// The ids of the next requests.
    pub(crate) request_ids: Mutex<Vec<u128>>,
    /// The permissions that were used lately.
    pub(crate) uses: crate::driver::access::uses::Uses,
    /// The patterns of fields that were used.
    pub(crate) patterns: crate::handlers::change::Patterns,
    pub(crate) policy: Arc<Policy>,
    pub(crate) capabilities: Mutex<BTreeMap<(UserId, u32, bool, bool), Arc<Capability>>>,
    pub(crate) session_keys: Mutex<Option<(u64, Arc<SessionKeys>)>>,
    /// The cache of incidents, which commands on incidents use.
    pub(crate) incidents: tokio::sync::Mutex<crate::driver::incidents::cache::IncidentCache>,
    /// The clocks of all nodes.
    pub(crate) clocks: Arc<crate::driver::raft::clocks::Clocks>,
    /// The log clock: the time according to the entries of the region's log.
    pub(crate) log_clock: Arc<crate::driver::raft::log_clock::LogClock>,
    /// The sinks that notifications are sent to.
    pub(crate) sinks: Vec<Arc<dyn pipeline::sink::Sink>>,
    /// The name of a region that has changes of this region which this region itself has lost.
    pub(crate) forgotten: std::sync::OnceLock<String>,
    /// The state of the links to other regions. The driver of each link updates its entry.
    pub(crate) links: Mutex<BTreeMap<(GroupId, model::RegionId), crate::driver::replication::pull::LinkView>>,
}

impl Node {
    /// Returns the control plane's state on this node.
    pub fn control(&self) -> Arc<Control> {
        self.control.machine.control()
    }

    /// Returns the present time in Unix milliseconds, once this node has every change that the control plane has made
    /// until then; `None` if no majority confirms that. Data whose time was over by then is under no hold that this node
    /// does not know.
    pub(crate) async fn confirmed_now(&self) -> Option<u64> {
        // Until then this node goes by its own clock.
        self.clocks.asked().await;
        let (now_ms, group) = (self.world.clock.wall_ms(), &self.control.group);
        let confirmed = async { group.wait_applied(group.read_index().await?).await.ok() };
        tokio::time::timeout(SEE_WAIT, confirmed).await.ok().flatten().map(|_| now_ms)
    }

    /// Returns the group that holds a tenant.
    pub fn data_of(&self, tenant: TenantId) -> &DataGroup {
        self.data.get(&self.cluster.group(tenant)).expect("a node has every data group of its region")
    }

    /// Returns the group that holds the platform's own records and the leases of this region.
    pub fn home(&self) -> &DataGroup {
        self.data_of(TenantId::PLATFORM)
    }

    /// Returns the sender of commands to a group's leader.
    pub fn proposer(&self, group: GroupId) -> Option<&Proposer> {
        if group == GroupId::CONTROL {
            return Some(&self.control.proposer);
        }
        self.data.get(&group).map(|group| &group.proposer)
    }

    /// Sends a command to a data group and returns its outcome.
    pub async fn propose(&self, group: GroupId, command: &Command) -> Result<Outcome, ProposeFailed> {
        self.propose_for(command.tenant(), group, command).await
    }

    /// Does the same as [`Node::propose`], in the turn of a tenant.
    pub(crate) async fn propose_for(
        &self,
        tenant: TenantId,
        group: GroupId,
        command: &Command,
    ) -> Result<Outcome, ProposeFailed> {
        let group = self.data.get(&group).expect("a node has every data group of its region");
        let done = group.proposer.propose(tenant, encode_sized(command, COMMAND_BYTES).into()).await?;
        decode(&done.result).map_err(|_| ProposeFailed::Unknown)
    }

    /// Does the same as [`Node::propose`], and waits until this node has applied the command, so that the next request
    /// sees its effects.
    pub async fn propose_and_see(&self, group: GroupId, command: &Command) -> Result<Outcome, ProposeFailed> {
        let group = self.data.get(&group).expect("a node has every data group of its region");
        let done = group.proposer.propose(command.tenant(), Bytes::from(encode(command))).await?;
        see(&group.group, done.index).await;
        decode(&done.result).map_err(|_| ProposeFailed::Unknown)
    }

    /// Sends a command to the control group, and waits until this node has applied it.
    pub async fn propose_control(&self, command: &ControlCommand) -> Result<ControlOutcome, ProposeFailed> {
        let done = self.control.proposer.propose(TenantId::PLATFORM, Bytes::from(encode(command))).await?;
        see(&self.control.group, done.index).await;
        decode(&done.result).map_err(|_| ProposeFailed::Unknown)
    }

    /// Returns the permissions of a session. Every request takes the lock, so Cedar is not asked under it.
    pub fn capability(&self, session: &Session) -> Arc<Capability> {
        let account = session.account();
        // A password expires without a change of the account.
        let key = (account.id, account.epoch, session.second_factor(), account.must_change);
        let mut known = self.capabilities.lock();
        // The roles of groups change without a change of the account too.
        if let Some(capability) = known.get(&key).filter(|capability| capability.is_of(&account.grants)) {
            return Arc::clone(capability);
        }
        let alike = known.values().find_map(|other| other.for_alike(session.subject()));
        if known.len() >= CAPABILITIES_MAX {
            known.clear();
        }
        let capability = Arc::new(alike.unwrap_or_else(|| Capability::new(&self.policy, session.subject())));
        known.insert(key, Arc::clone(&capability));
        capability
    }

    /// Returns the current session keys of the control plane, or `None` before the cluster is set up.
    pub fn session_keys(&self) -> Option<Arc<SessionKeys>> {
        let control = self.control();
        let mut known = self.session_keys.lock();
        if let Some((version, keys)) = &*known
            && *version == control.version
        {
            return Some(Arc::clone(keys));
        }
        let keys = Arc::new(SessionKeys::new(&control.keys).ok()?);
        *known = Some((control.version, Arc::clone(&keys)));
        Some(keys)
    }

    /// Waits until any group of this node has applied something.
    pub(crate) async fn changed(&self) {
        let mut changes: Vec<_> = self.data.values().map(|data| data.machine.changes()).collect();
        changes.push(self.control.machine.changes());
        let _ = futures::future::select_all(changes.iter_mut().map(|changes| Box::pin(changes.changed()))).await;
    }

    /// Returns the name of a region, or its id if the region is unknown.
    pub fn region_name(&self, id: model::RegionId) -> String {
        self.cluster.region(id).map_or_else(|| id.to_string(), |region| region.name.clone())
    }

    /// Returns the name of a node, or its id if the node is unknown.
    pub(crate) fn node_name(&self, id: NodeId) -> String {
        self.cluster.node(id).map_or_else(|| id.to_string(), |(_, node)| node.name.clone())
    }

    /// Returns the name of a tenant, if this node knows it.
    pub(crate) fn tenant_name(&self, id: TenantId) -> Option<String> {
        self.control().tenants.get(&id).map(|tenant| tenant.name.clone())
    }

    /// Writes an entry to the audit log of a tenant's group.
    pub(crate) async fn record(&self, tenant: TenantId, draft: AuditDraft) -> Answer<()> {
        let group = self.cluster.group(tenant);
        // Boxed, because most requests never get here, and each would copy the memory for it.
        let note = async move { self.propose_for(tenant, group, &Command::Note(draft)).await };
        Box::pin(note).await.map(|_| ()).map_err(failed)
    }
}
