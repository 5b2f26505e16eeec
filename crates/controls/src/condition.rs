//! Conditions: checks that read the current state of the cluster, such as whether a tenant is in strict mode.
//!
//! Each folder has its own in a file `conditions.rs`, and `status` looks them up by name.

use crate::types::CheckState;
use identity::Account;
use machine::control::ControlState;
use model::cluster::{Node as NodeConfig, Region};
use model::topology::{NodeState, RegionState};
use model::{Tenant, TenantId, Topology, UserId};
use replica::Node;

/// The finding of a check that nobody has observed.
pub(crate) const NO_RESULT: &str = "no result yet";

pub struct Condition {
    /// The name in the catalogue.
    pub name: &'static str,
    /// The claim that is true if the condition passes.
    pub claim: &'static str,
    /// The advice to the operator if it does not pass.
    pub remedy: &'static str,
    pub test: ConditionTest,
}

pub enum ConditionTest {
    Cluster(fn(&AssessmentContext<'_>) -> Finding),
    /// Like `Cluster`, with a finding that names the provider's entries. Tenants get only its result.
    Provider(fn(&AssessmentContext<'_>) -> Finding),
    /// Runs for each customer's tenant, so it must not scan the accounts or grants of all tenants.
    Tenant(fn(&AssessmentContext<'_>, &Tenant) -> Finding),
    /// Like `Tenant`, and also runs for the platform's own tenant.
    TenantAndPlatform(fn(&AssessmentContext<'_>, &Tenant) -> Finding),
}

/// The state that one assessment reads.
pub struct AssessmentContext<'a> {
    pub node: &'a Node,
    pub control: &'a ControlState,
    /// The time, in Unix milliseconds.
    pub now_ms: u64,
    /// The tenants whose tables differ from the business impact analysis, once a check has needed them.
    pub tenants_with_bia_drift: std::cell::OnceCell<Option<std::collections::BTreeSet<String>>>,
}

impl AssessmentContext<'_> {
    /// Returns whether an account has a role that counts now.
    pub(crate) fn has_effective_role(&self, account: &Account) -> bool {
        self.control.roles(account, self.now_ms).iter().any(|role| role.withheld.is_none())
    }
}

/// The result of a check, with the reason in words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub state: CheckState,
    pub detail: String,
}

impl Finding {
    pub fn passed(detail: impl Into<String>) -> Self {
        Self { state: CheckState::Passed, detail: detail.into() }
    }

    /// Returns the finding that there is no evidence, or that it is too old.
    pub fn missing(detail: impl Into<String>) -> Self {
        Self { state: CheckState::Missing, detail: detail.into() }
    }

    pub fn failed(detail: impl Into<String>) -> Self {
        Self { state: CheckState::Failed, detail: detail.into() }
    }
}

/// Returns the nodes that must have results: all but those that join or leave. A node that is down or fenced counts.
pub(crate) fn established_nodes(topology: &Topology) -> Vec<&NodeConfig> {
    let nodes = established_regions(topology).into_iter().flat_map(|region| &region.nodes);
    nodes
        .filter(|node| !matches!(topology.node_state(node.id), Some(NodeState::Joining | NodeState::Leaving)))
        .collect()
}

/// Returns the regions that neither join nor leave.
pub(crate) fn established_regions(topology: &Topology) -> Vec<&Region> {
    let is_established =
        |region: &&Region| matches!(topology.regions.get(&region.id), None | Some(RegionState::Fenced { .. }));
    topology.cluster.regions.iter().filter(is_established).collect()
}

/// Returns a tenant's enabled accounts, without service accounts.
pub(crate) fn enabled_people(control: &ControlState, tenant: TenantId) -> impl Iterator<Item = &Account> {
    let is_service =
        move |id: UserId| control.profiles.get(&id).is_some_and(|profile| profile.service_account.is_some());
    let accounts = control.accounts_in(tenant).map(|account| &**account);
    accounts.filter(move |account| !account.disabled && !is_service(account.id))
}
