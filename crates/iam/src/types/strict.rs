//! Strict mode, and the proposals by which a second person approves an act.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The strict mode of a tenant, or for the tenant `platform` of the whole cluster.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct StrictView {
    /// The tenant's name.
    pub tenant: String,
    /// Whether strict mode applies, by the tenant's own switch or that of the cluster.
    pub strict: bool,
    /// Whether the tenant's own switch is on.
    pub enabled: bool,
    /// Whether the tenant has had two approvers, so that changes of approvers and of the policy need a second person.
    pub set_up: bool,
    /// The logins of the people who can be the second person.
    pub approvers: Vec<String>,
    /// The time until which the platform may manage the tenant's accounts, in Unix milliseconds.
    pub accounts_delegated_until_ms: Option<u64>,
    /// The time until which the platform may see the tenant's events and audit values, in Unix milliseconds.
    pub values_delegated_until_ms: Option<u64>,
    /// Everything that strict mode refuses, or would refuse, in the present state.
    pub refusals: Vec<StrictRefusal>,
}

/// Something that works only without strict mode.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct StrictRefusal {
    /// The tenant's name.
    pub tenant: String,
    /// The account, group or node.
    pub subject: String,
    /// The refusal, and its reason.
    pub reason: String,
}

/// A change of strict mode. Exactly one member is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(min_properties = 1, example = json!({"enabled": true}))]
pub struct StrictChanges {
    /// Turns it on or off. Turning it off needs a second person, and opens an incident.
    pub enabled: Option<bool>,
    /// Lets the platform manage the tenant's accounts for this many hours; 0 ends that.
    #[serde(deserialize_with = "api::number::optional_integer")]
    #[schema(maximum = 8784)]
    pub delegate_accounts_hours: Option<u32>,
    /// Lets the platform see the tenant's events and audit values for this many hours; 0 ends that.
    #[serde(deserialize_with = "api::number::optional_integer")]
    #[schema(maximum = 8784)]
    pub delegate_values_hours: Option<u32>,
}

/// A request that strict mode has put off. Once it is approved, its author repeats it.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ProposalView {
    /// The number.
    pub id: u64,
    /// The name of the tenant that it acts on.
    pub tenant: String,
    /// The login of its author.
    pub author: String,
    /// The effects that need approval.
    pub effects: Vec<String>,
    /// The hash of the act, in hexadecimal. Only a request with the same hash can use the approval.
    #[serde(default)]
    pub hash: String,
    /// The proposed access policy, while the proposal is open.
    pub policy: Option<super::AccessPolicyView>,
    /// The proposed change of the settings as a unified diff, while the proposal is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diff: Option<String>,
    /// How far it has come: `waiting`, `approved`, `done`, `refused` or `expired`.
    pub stage: String,
    /// The login of the person who approved or refused it.
    pub decided_by: Option<String>,
    /// The time of the first request, in Unix milliseconds.
    pub at_ms: u64,
    /// The time until which it can be approved and carried out, in Unix milliseconds.
    pub expires_ms: u64,
    /// Whether the session's user can approve it now.
    pub waits_for_you: bool,
}

/// A list of proposals.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ProposalList {
    /// The proposals, newest first: all open ones, and the latest of the others.
    pub proposals: Vec<ProposalView>,
}

/// A decision about a proposal.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProposalDecision {
    /// Whether it is approved. Its author can only refuse it, which withdraws it.
    pub approve: bool,
    /// The reason.
    #[serde(default)]
    #[schema(max_length = 2048)]
    pub why: Option<String>,
}

/// Requests that one approval is to cover.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"tenant": "acme", "steps": [{"method": "DELETE", "path": "/v1/tenants/acme/tables/old"}]}))]
pub struct NewPlan {
    /// The tenant whose approvers decide.
    pub tenant: String,
    /// The requests, of 256 KiB in all.
    pub steps: Vec<PlanStep>,
    /// Whether a proposal is opened even if the tenant does not control its changes.
    #[serde(default)]
    pub always: bool,
}

/// A request of a plan.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanStep {
    /// The method, such as `PUT`.
    pub method: String,
    /// The path with its query.
    pub path: String,
    /// The body.
    #[serde(default, skip_serializing_if = "serde_json::Value::is_null")]
    #[schema(value_type = Object)]
    pub body: serde_json::Value,
}

/// A plan that may be carried out.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ApprovedPlan {
    /// The value of the header `Holdfast-Proposal` for its requests; absent if they need no approval.
    pub proposal: Option<u64>,
}
