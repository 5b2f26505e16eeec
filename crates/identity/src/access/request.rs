//! The state of an access request, the actions that change it, and queries on it. `decide` has the transitions.

use super::policy::{AccessPolicy, NamedRole};
use keyring::mac::sha256;
use model::{TenantId, UserId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A request for membership of a group, and the grant that follows from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessGrant {
    /// The number, never reused.
    pub id: u64,
    pub tenant: TenantId,
    /// The requester. Nobody can request access for somebody else.
    pub user: UserId,
    /// The content of the request.
    #[serde(rename = "wish")]
    pub request: AccessRequest,
    /// Increased by every edit of `request`.
    pub revision: u32,
    pub stage: WorkflowStage,
    /// Everything that was done with it, oldest first.
    pub steps: Vec<WorkflowStep>,
    /// Whether the person took the access in an emergency, without approval.
    pub is_emergency: bool,
    /// The time of the last review, in Unix milliseconds.
    pub reviewed_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRequest {
    pub group: String,
    /// The purpose, one of the group's.
    pub purpose: String,
    pub why: String,
    /// The time at which the access ends, in Unix milliseconds.
    pub until_ms: u64,
}

/// The state of a request. New variants go last.
///
/// The normal path is (`Draft` →) `Submitted` → `Signed` → `Approved` → `Granted`; emergencies and automatic groups
/// skip the approvals. Before the grant, an edit voids the approvals, and the request can end as `Refused` or
/// `Withdrawn`. A grant can be `Suspended` and resumed, and ends as `Revoked`, or expires without a change of state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkflowStage {
    /// It waits for the superior.
    Submitted,
    /// The superior has signed it; it waits for the CIO or CTO.
    Signed,
    /// The CIO or CTO has approved it; it waits for the owner of the group.
    Approved,
    /// Access is granted from this time on, in Unix milliseconds, until the end that was asked for.
    Granted(u64),
    Refused,
    /// It was withdrawn before it was granted.
    Withdrawn,
    /// Access was taken away at this time, in Unix milliseconds.
    Revoked(u64),
    /// The person has not submitted it yet, and nobody else sees it.
    Draft,
    /// Access is suspended until the owner of the group resumes it. It was granted at this time, in Unix milliseconds.
    Suspended(u64),
}

/// An action on a request. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkflowAction {
    Request,
    /// Takes access in an emergency.
    Take,
    /// Replaces the content of the request. All approvals are void.
    Edit(AccessRequest),
    /// Signs as the superior, or approves as CIO or CTO, whatever it waits for.
    Approve,
    /// Grants access as the owner of the group.
    Grant,
    /// Refuses the request, or withdraws one's own.
    Refuse,
    /// Takes access away, or gives one's own back.
    Revoke,
    /// Confirms in a review that access is still needed.
    Keep,
    /// Writes a request without submitting it.
    Draft,
    Submit,
    Suspend,
    /// Gives suspended access back, as the owner of the group.
    Resume,
}

/// An entry in the history of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkflowStep {
    pub action: String,
    /// The person; `None` for the system.
    pub actor: Option<UserId>,
    /// The position in which the person acted: `superior`, `cio`, `cto`, `owner`.
    pub position: Option<String>,
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
    /// The hash of the request that the person saw.
    pub hash: [u8; 32],
    /// The reason, if one was given.
    pub reason: Option<String>,
}

/// Everything besides the request that a decision depends on.
#[derive(Clone, Copy, Debug)]
pub struct WorkflowContext<'a> {
    /// The tenant's access policy.
    pub access_policy: &'a AccessPolicy,
    /// The requester's superior.
    pub superior: Option<UserId>,
    /// The requester's attestations that are valid now.
    pub attestations: &'a BTreeSet<&'a str>,
    /// The roles that the requester holds now.
    pub held_roles: &'a [NamedRole<'a>],
    /// Whether the tenant is in strict mode: nothing is granted automatically, and nobody gives two approvals.
    pub is_strict: bool,
    /// The person who acts.
    pub actor: UserId,
    /// Whether that person manages the accounts of the tenant.
    pub is_manager: bool,
    /// The time, in Unix milliseconds.
    pub now_ms: u64,
}

/// The reason why an action is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WorkflowError {
    /// Somebody else has to do this.
    #[error("{0}")]
    WrongActor(&'static str),
    /// The action is not allowed in the request's stage.
    #[error("{0}")]
    WrongStage(&'static str),
    /// The request has changed since it was looked at.
    #[error("the request has changed since you read it: read it again, then retry")]
    RequestChanged,
    /// The request is against the access policy.
    #[error("{message}")]
    PolicyViolation {
        /// The offending field of the request.
        field: &'static str,
        /// The violated rule.
        message: String,
    },
}

impl WorkflowAction {
    /// Returns the name, as in the API and in the audit log.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Take => "take",
            Self::Edit(_) => "edit",
            Self::Approve => "approve",
            Self::Grant => "grant",
            Self::Refuse => "refuse",
            Self::Revoke => "revoke",
            Self::Keep => "keep",
            Self::Draft => "draft",
            Self::Submit => "submit",
            Self::Suspend => "suspend",
            Self::Resume => "resume",
        }
    }
}

impl AccessGrant {
    /// Creates a request without any step. [`AccessGrant::perform`] decides about it.
    pub const fn new(id: u64, tenant: TenantId, user: UserId, request: AccessRequest) -> Self {
        Self {
            id,
            tenant,
            user,
            request,
            revision: 1,
            stage: WorkflowStage::Submitted,
            steps: Vec::new(),
            is_emergency: false,
            reviewed_ms: None,
        }
    }

    /// Returns the hash that approvals sign. It covers the request and the current roles of its group.
    pub fn hash(&self, access_policy: &AccessPolicy) -> [u8; 32] {
        let roles = access_policy.groups.get(&self.request.group).map(|group| &group.roles);
        let signed = (self.id, self.tenant, self.user, &self.request, self.revision, self.is_emergency, roles);
        sha256(&model::codec::encode(&signed))
    }

    /// Returns whether the system granted it, without any approver.
    pub fn is_automatic(&self) -> bool {
        self.steps.iter().any(|step| step.actor.is_none() && step.action == WorkflowAction::Grant.name())
    }

    /// Returns whether it was granted, whether or not it has ended since.
    pub const fn was_granted(&self) -> bool {
        matches!(self.stage, WorkflowStage::Granted(_) | WorkflowStage::Suspended(_) | WorkflowStage::Revoked(_))
    }

    /// Returns whether somebody has to decide about the request.
    pub const fn is_waiting(&self) -> bool {
        matches!(self.stage, WorkflowStage::Submitted | WorkflowStage::Signed | WorkflowStage::Approved)
    }

    /// Returns whether it is a draft, or somebody has to decide about it.
    pub const fn is_open(&self) -> bool {
        self.is_waiting() || matches!(self.stage, WorkflowStage::Draft)
    }

    /// Returns whether access is suspended at a time, and can be resumed.
    pub const fn is_suspended(&self, now_ms: u64) -> bool {
        matches!(self.stage, WorkflowStage::Suspended(_)) && now_ms < self.request.until_ms
    }

    /// Counts the suspensions and the end of this grant. The count never falls, so sessions that it ended stay ended.
    pub fn interruption_count(&self, now_ms: u64) -> u32 {
        let suspensions = self.steps.iter().filter(|step| step.action == WorkflowAction::Suspend.name()).count();
        suspensions as u32 + u32::from(self.has_ended(now_ms))
    }

    /// Returns whether the person has access at a time.
    pub const fn is_active(&self, now_ms: u64) -> bool {
        matches!(self.stage, WorkflowStage::Granted(from_ms) if from_ms <= now_ms) && now_ms < self.request.until_ms
    }

    /// Returns whether the person had access and has it no more.
    pub const fn has_ended(&self, now_ms: u64) -> bool {
        match self.stage {
            WorkflowStage::Granted(_) | WorkflowStage::Suspended(_) => self.request.until_ms <= now_ms,
            WorkflowStage::Revoked(_) => true,
            _ => false,
        }
    }

    /// Returns whether an active grant has had neither a use nor a workflow step for [`super::UNUSED_AFTER_MS`].
    pub fn is_unused(&self, last_used_ms: Option<u64>, now_ms: u64) -> bool {
        let last_activity_ms = self.steps.last().map(|step| step.at_ms).max(last_used_ms).unwrap_or(0);
        self.is_active(now_ms) && last_activity_ms.saturating_add(super::UNUSED_AFTER_MS) <= now_ms
    }

    /// Returns the time at which it has to be reviewed, in Unix milliseconds. An emergency is reviewed at once.
    pub fn review_due_ms(&self, now_ms: u64) -> Option<u64> {
        let is_unreviewed = self.is_emergency && self.reviewed_ms.is_none();
        match self.stage {
            // Emergency access is reviewed even if it was revoked.
            WorkflowStage::Granted(at_ms) | WorkflowStage::Suspended(at_ms) | WorkflowStage::Revoked(at_ms)
                if is_unreviewed =>
            {
                Some(at_ms)
            }
            WorkflowStage::Granted(from_ms) | WorkflowStage::Suspended(from_ms) if now_ms < self.request.until_ms => {
                Some(self.reviewed_ms.unwrap_or(from_ms).saturating_add(super::REVIEW_INTERVAL_MS))
            }
            _ => None,
        }
    }
}
