//! A node: its groups with their state machines, and the shared state that request handlers use.

use crate::audit_log::pending::PendingReads;
use crate::audit_log::refusals::RefusalCounter;
use crate::auth::AuthState;
use crate::call::CallRegistry;
use crate::groups::GroupTable;
use crate::ledger::Ledger;
use crate::locate::GroupLocator;
use crate::partitioning::{LocalRegion, Partitioning};
use crate::problems::{control_submit_problem, submit_problem};
use crate::raft::batch::SubmitError;
use crate::raft::clocks::ClusterClock;
use crate::raft::log_clock::LogClock;
use crate::raft::proposer::{LEADER_TIMEOUT, Proposer, RETRY_DELAY};
use crate::rollback_check::{Divergence, RollbackCheck};
use crate::telemetry::metrics::Metrics;
use crate::world::World;
use api::ApiResult;
use bytes::Bytes;
use consensus::RaftGroup;
use keyring::SigningKey;
use machine::command::{Command, Outcome};
use machine::control::{ControlCommand, ControlMachine, ControlOutcome, ControlState};
use machine::data::DataMachine;
use machine::draft::AuditDraft;
use machine::state::known_topology::KnownTopology;
use model::cluster::{Cluster, Node as NodeConfig};
use model::codec::{decode, encode, encode_with_capacity};
use model::sql::Dialect;
use model::{GroupId, NodeId, TenantId};
use parking_lot::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// The initial buffer capacity for a tenant's encoded command, in bytes.
const COMMAND_CAPACITY_BYTES: usize = 512;
/// The longest time that a request waits until this node has applied its own change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits at most [`APPLY_TIMEOUT`] until the entry is applied here. It is durable, so a timeout is no error.
async fn await_applied(group: &RaftGroup, index: u64) {
    let _ = tokio::time::timeout(APPLY_TIMEOUT, group.wait_applied(index)).await;
}

/// Retries a request to a leader for as long as a proposal would wait for an election.
pub async fn retry_during_election<T, F: Future<Output = Option<T>>>(request: impl Fn() -> F) -> Option<T> {
    let deadline = tokio::time::Instant::now() + LEADER_TIMEOUT;
    loop {
        let response = request().await;
        if response.is_some() || tokio::time::Instant::now() >= deadline {
            return response;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn decode_outcome(result: &[u8]) -> Result<Outcome, SubmitError> {
    match decode(result) {
        Ok(Outcome::Moved) => Err(SubmitError::Moved),
        Ok(outcome) => Ok(outcome),
        Err(_) => Err(SubmitError::OutcomeUnknown),
    }
}

/// A data group on this node.
pub struct DataGroup {
    pub group: RaftGroup,
    pub machine: Arc<DataMachine>,
    /// The sender of commands to the group's leader.
    pub proposer: Proposer,
    /// The reads that this node has served, on their way to the audit log.
    pub reads: PendingReads,
}

/// The control group on this node.
pub struct ControlGroup {
    pub group: RaftGroup,
    pub machine: Arc<ControlMachine>,
    /// The sender of commands to the group's leader.
    pub proposer: Proposer,
}

/// A running node. All request handlers and background tasks share it.
pub struct Node {
    pub known_topology: KnownTopology,
    /// The cache of [`Node::cluster`], with its epoch.
    pub cluster_cache: Mutex<Option<(u64, Arc<Cluster>)>>,
    pub partitioning: Partitioning,
    pub region: LocalRegion,
    pub locator: Arc<GroupLocator>,
    /// The handlers of this node's topics, for calls to itself.
    pub calls: OnceLock<Weak<CallRegistry>>,
    /// The description of this node.
    pub local: NodeConfig,
    /// The environment of this node. Its wall clock is the time that the nodes agree on.
    pub world: World,
    /// The control group, which spans all regions.
    pub control: ControlGroup,
    /// The data groups of this node's region, also those that it does not hold: see [`crate::placement`].
    pub data_groups: GroupTable<DataGroup>,
    pub metrics: Arc<Metrics>,
    /// The key that signs this region's audit checkpoints.
    pub audit_key: Arc<SigningKey>,
    /// The refusals that anybody can cause at will. The audit log gets repeated ones as a count.
    pub refusals: RefusalCounter,
    /// Whether the node is stopping and should get no more requests.
    pub stopping: Arc<AtomicBool>,
    pub auth: AuthState,
    /// The deliveries and uses of tables that this node has counted.
    pub ledger: Ledger,
    pub write_delay: crate::write_delay::WriteDelay,
    pub clocks: Arc<ClusterClock>,
    pub rollback_check: Arc<RollbackCheck>,
    /// The log clock: the time according to the entries of the region's log.
    pub log_clock: Arc<LogClock>,
    /// The setting `api.sql_dialect`, if the node has it.
    pub sql_dialect: OnceLock<Dialect>,
}

impl Node {
    /// Returns the control plane's state on this node.
    pub fn control(&self) -> Arc<ControlState> {
        self.control.machine.control()
    }

    /// Returns the reason why this node must not serve its data any more, if there is one.
    pub fn divergence(&self) -> Option<Divergence> {
        let mut groups = self.data_groups.values().map(|data_group| &data_group.group).chain([&self.control.group]);
        let log_divergence = groups.find_map(|group| Some(Divergence::Log(group.id().name(), group.divergence()?)));
        self.rollback_check.divergence().or(log_divergence)
    }

    /// Returns the dialect of a query in SQL: the one that it names, or else the default.
    pub fn resolve_dialect(&self, requested: Option<Dialect>) -> Dialect {
        requested.or(self.sql_dialect.get().copied()).unwrap_or_else(|| self.control().sql_dialect())
    }

    /// Returns the current time in Unix milliseconds, once this node has applied every change that the control plane
    /// made before that time; `None` if no majority confirms that. A caller that deletes expired data thus knows every
    /// legal hold that was placed before the expiry.
    pub async fn confirmed_now_ms(&self) -> Option<u64> {
        // Before the first round of clock requests, this node has only its own clock, which may be wrong.
        self.clocks.wait_first_poll().await;
        let now_ms = self.world.clock.wall_ms();
        let group = &self.control.group;
        let confirmed = async { group.wait_applied(group.read_index().await?).await.ok() };
        tokio::time::timeout(APPLY_TIMEOUT, confirmed).await.ok().flatten().map(|_| now_ms)
    }

    /// Like [`Self::confirmed_now_ms`] before a change, which waits for an election as its proposal would.
    pub async fn confirm_control(&self) -> ApiResult<()> {
        retry_during_election(|| self.confirmed_now_ms())
            .await
            .map(drop)
            .ok_or_else(|| control_submit_problem(SubmitError::NoLeader))
    }

    /// Like [`Self::confirm_control`], if a request has conditions: their tag may come from a node that is ahead.
    pub async fn confirm_control_if_conditional(&self, conditions: &api::headers::ConditionalHeaders) -> ApiResult<()> {
        if conditions.has_condition() { self.confirm_control().await } else { Ok(()) }
    }

    /// Returns the group that holds a tenant.
    pub fn tenant_group(&self, tenant: TenantId) -> &DataGroup {
        self.data_groups.get(&self.tenant_group_id(tenant)).expect("a node has every data group of its region")
    }

    /// Returns the group that holds the platform's own records and the leases of this region.
    pub fn home_group(&self) -> &DataGroup {
        &self.data_groups[&self.home_group_id()]
    }

    pub fn proposer(&self, group: GroupId) -> Option<&Proposer> {
        if group == GroupId::CONTROL {
            return Some(&self.control.proposer);
        }
        self.data_groups.get(&group).map(|group| &group.proposer)
    }

    /// Sends a command to a data group and returns its outcome.
    pub async fn propose(&self, group: GroupId, command: &Command) -> Result<Outcome, SubmitError> {
        self.propose_for(command.tenant(), group, command).await
    }

    /// Like [`Node::propose`], but queues the command as `tenant`'s for fair queuing.
    pub async fn propose_for(
        &self,
        tenant: TenantId,
        group: GroupId,
        command: &Command,
    ) -> Result<Outcome, SubmitError> {
        let group = self.data_groups.get(&group).ok_or(SubmitError::NoLeader)?;
        let encoded = encode_with_capacity(command, COMMAND_CAPACITY_BYTES);
        if let Some(delay_ms) = self.known_topology.with(|topology| topology.write_delay_ms(tenant))
            && matches!(command, Command::Write(_) | Command::Diff(_) | Command::Guarded(_) | Command::WriteV2(_))
        {
            Box::pin(self.write_delay.wait(Duration::from_millis(delay_ms), encoded.len())).await?;
        }
        let executed = group.proposer.propose(tenant, encoded.into()).await?;
        decode_outcome(&executed.result)
    }

    /// Like [`Node::propose`], and waits until this node has applied the command, so that the next request sees it.
    pub async fn propose_and_apply(&self, group: GroupId, command: &Command) -> Result<Outcome, SubmitError> {
        let group = self.data_groups.get(&group).ok_or(SubmitError::NoLeader)?;
        let executed = group.proposer.propose(command.tenant(), Bytes::from(encode(command))).await?;
        if self.holds(group.group.id()) {
            await_applied(&group.group, executed.index).await;
        }
        decode_outcome(&executed.result)
    }

    /// Sends a command to the control group, and waits until this node has applied it.
    pub async fn propose_control(&self, command: &ControlCommand) -> Result<ControlOutcome, SubmitError> {
        let executed = self.control.proposer.propose(TenantId::PLATFORM, Bytes::from(encode(command))).await?;
        await_applied(&self.control.group, executed.index).await;
        decode(&executed.result).map_err(|_| SubmitError::OutcomeUnknown)
    }

    /// Waits until any group of this node has applied something.
    pub async fn wait_for_change(&self) {
        let mut changes: Vec<_> = self.data_groups.values().map(|data_group| data_group.machine.subscribe()).collect();
        changes.push(self.control.machine.subscribe());
        let _ = futures::future::select_all(changes.iter_mut().map(|changes| Box::pin(changes.changed()))).await;
    }

    /// Returns the name of a region, or its id if the region is unknown.
    pub fn region_name(&self, id: model::RegionId) -> String {
        self.known_topology.with(|topology| topology.region_name(id))
    }

    /// Returns the name of a node, or its id if the node is unknown.
    pub fn node_name(&self, id: NodeId) -> String {
        self.known_topology.with(|topology| topology.node_name(id))
    }

    pub fn tenant_name(&self, id: TenantId) -> Option<String> {
        self.control().tenants.get(&id).map(|tenant| tenant.name.clone())
    }

    /// Writes an entry to the audit log of a tenant's group.
    pub async fn write_audit(&self, tenant: TenantId, draft: AuditDraft) -> ApiResult<()> {
        let group = self.tenant_group_id(tenant);
        // Boxed, because most requests never get here, and each would copy the memory for it.
        let proposal = async move { self.propose_for(tenant, group, &Command::Audit(draft)).await };
        Box::pin(proposal).await.map(|_| ()).map_err(submit_problem)
    }

    /// Returns the time for incidents, escalations and tickets, in milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.log_clock.now_ms(&*self.world.clock)
    }

    /// Returns by how much this node's clock is ahead of the other nodes' clocks, in milliseconds. If none is known,
    /// the region's log serves for comparison.
    pub fn clock_ahead_ms(&self) -> i64 {
        self.clocks.ahead_ms().unwrap_or_else(|| self.log_clock.ahead_ms(&*self.world.clock))
    }

    /// Returns the key that signs this region's checkpoints now. Backups keep using `audit_key`, because a restore has
    /// only that key.
    pub fn audit_signer(&self) -> SigningKey {
        match self.control().secrets.audit_keys.get(&self.region.id) {
            Some(rotated) => self.derived_audit_key(&rotated.salt.0),
            None => SigningKey::clone(&self.audit_key),
        }
    }

    /// Returns the audit key that a rotation with this salt gives the region.
    pub fn derived_audit_key(&self, salt: &str) -> SigningKey {
        SigningKey::from_seed(self.audit_key.seed().derive(&format!("holdfast audit key 1 {salt}")))
    }

    /// Returns a secret for page tokens from each session key that has not ended. The first one seals.
    pub fn page_secrets(&self) -> Vec<keyring::Secret> {
        let control = self.control();
        let mut keys = Vec::from_iter(&control.session_keys);
        if control.feature_version >= machine::compat::since::ROTATED_PAGE_TOKENS {
            keys.reverse();
        }
        // Another node may seal with the announced key already.
        keys.extend(control.secrets.announced_key.as_ref().map(|(key, _)| key));
        keys.into_iter().map(|key| key.secret.derive("holdfast page token 1")).collect()
    }
}
