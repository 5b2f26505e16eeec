//! The stored state of strict mode: a tenant's switch, and the proposals by which a second person approves an action.

use model::duration::DAY_MS;
use model::{TenantId, UserId};
use serde::{Deserialize, Serialize};

/// The time within which a proposal must be approved and carried out.
pub const PROPOSAL_LIFETIME_MS: u64 = 7 * DAY_MS;
/// The longest time for which a tenant can delegate to the platform, in hours.
pub const DELEGATION_HOURS_MAX: u32 = 366 * 24;

/// The strict mode of a tenant. That of the platform's tenant applies to the whole cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrictMode {
    pub is_enabled: bool,
    /// Whether the tenant has ever had two approvers in strict mode. It is never reset: otherwise an administrator
    /// could disable the others, and appoint new ones alone.
    pub is_set_up: bool,
    /// The end of the delegation of [`DelegationScope::Accounts`], in Unix milliseconds.
    pub accounts_until_ms: u64,
    /// The end of the delegation of [`DelegationScope::Values`], in Unix milliseconds.
    pub values_until_ms: u64,
}

/// A right that a strict tenant can delegate to the platform's staff for a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DelegationScope {
    /// Managing its accounts, under the same rules as its own administrators.
    Accounts,
    /// Seeing its events and the values in its audit log.
    Values,
}

/// A change of a tenant's strict mode. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StrictChange {
    Enable,
    Disable,
    /// Delegates a right for a number of hours from now on; 0 ends the delegation.
    Delegate(DelegationScope, u32),
}

/// An action that waits for a second person. After the approval, its author repeats the request, which then succeeds
/// once. The request itself is not stored, so a proposal holds no password and no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The number, never reused.
    pub id: u64,
    pub tenant: TenantId,
    /// The author.
    pub author: UserId,
    /// The effects that need approval, in words.
    pub effects: Vec<String>,
    /// The proposed access policy in JSON, while the proposal is open; empty for other actions.
    pub document: String,
    /// The hash of the effects, by which a repeated request is recognised.
    pub digest: [u8; 32],
    /// The time of the first request, in Unix milliseconds.
    pub created_ms: u64,
    pub stage: ProposalStage,
    /// The person who approved or refused it.
    pub decided_by: Option<UserId>,
    /// The group whose members decide on it instead of the approvers, for the sign-off of a release.
    pub signers: Option<String>,
}

/// The state of a proposal. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProposalStage {
    Waiting,
    Approved,
    Refused,
    /// The action was carried out.
    Done,
}

impl DelegationScope {
    /// Returns the name, as in the API and in the audit log.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Accounts => "accounts",
            Self::Values => "values",
        }
    }
}

impl StrictMode {
    /// Returns the end of a delegation, unless it is over.
    pub fn delegated_until(&self, scope: DelegationScope, now_ms: u64) -> Option<u64> {
        let until_ms = match scope {
            DelegationScope::Accounts => self.accounts_until_ms,
            DelegationScope::Values => self.values_until_ms,
        };
        (now_ms < until_ms).then_some(until_ms)
    }
}

impl Proposal {
    pub const fn expires_ms(&self) -> u64 {
        self.created_ms.saturating_add(PROPOSAL_LIFETIME_MS)
    }

    /// Returns whether it can still be decided or carried out.
    pub const fn is_open(&self, now_ms: u64) -> bool {
        matches!(self.stage, ProposalStage::Waiting | ProposalStage::Approved) && now_ms < self.expires_ms()
    }
}
