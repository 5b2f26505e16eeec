//! The life of an access: submitted, signed by the superior, approved by an office, granted by the owner, over.

use super::policy::AccessPolicy;
use keyring::mac::sha256;
use model::{TenantId, UserId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A person's access to what a group has, asked for or granted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// The number, never reused.
    pub id: u64,
    pub tenant: TenantId,
    /// The person who asked, for nobody else.
    pub user: UserId,
    /// The request.
    pub wish: AccessRequest,
    /// The number of the wish: an edit makes a new one.
    pub revision: u32,
    /// How far it has come.
    pub stage: Stage,
    /// Everything that was done with it, oldest first.
    pub steps: Vec<Step>,
    /// Whether the person took it in an emergency.
    pub is_emergency: bool,
    /// The time of the last review, in Unix milliseconds.
    pub reviewed_ms: Option<u64>,
}

/// A request for access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRequest {
    pub group: String,
    /// The purpose, one of the group's.
    pub purpose: String,
    /// The reason.
    pub why: String,
    /// The time at which the access ends, in Unix milliseconds.
    pub until_ms: u64,
}

/// How far a request has come. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// It waits for the superior.
    Submitted,
    /// The superior has signed it; it waits for the CIO or CTO.
    Signed,
    /// The CIO or CTO has approved it; it waits for the owner of the group.
    Approved,
    /// Access is granted from this time on, in Unix milliseconds, until the end that was asked for.
    Granted(u64),
    /// Somebody refused it.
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

/// Something that is done with a request. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Act {
    /// Asks for access.
    Request,
    /// Takes access in an emergency.
    Take,
    /// Asks for something else. All approvals are void.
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
    /// Submits a draft.
    Submit,
    /// Lets access rest.
    Suspend,
    /// Gives suspended access back, as the owner of the group.
    Resume,
}

/// Something that was done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The name of the act.
    pub act: String,
    /// The person; `None` for the system.
    pub by: Option<UserId>,
    /// The position in which the person acted: `superior`, `cio`, `cto`, `owner`.
    pub position: Option<String>,
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
    /// The hash of the request that the person saw.
    pub hash: [u8; 32],
    /// The reason, if one was given.
    pub why: Option<String>,
}

/// The context of a decision, beside the request.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The access policy.
    pub concept: &'a AccessPolicy,
    /// The superior of the person who asked.
    pub superior: Option<UserId>,
    /// The attestations of that person that are valid now.
    pub attested: &'a BTreeSet<&'a str>,
    /// The names of the roles that the person holds now.
    pub held: &'a BTreeSet<&'a str>,
    /// The person who acts.
    pub by: UserId,
    /// Whether that person manages the accounts of the tenant.
    pub is_manager: bool,
    /// The time, in Unix milliseconds.
    pub now_ms: u64,
}

/// The reason why nothing was done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// Somebody else has to do this.
    #[error("{0}")]
    NotYours(&'static str),
    /// The request has come too far, or not far enough.
    #[error("{0}")]
    Stage(&'static str),
    /// The request has changed since it was looked at.
    #[error("the request has changed since you read it: read it again, then retry")]
    Changed,
    /// The request is against the access policy.
    #[error("{message}")]
    Concept {
        /// The part of the request.
        at: &'static str,
        /// The rule.
        message: String,
    },
}

impl Act {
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

impl Access {
    /// Creates a request without any step. [`Access::act`] decides about it.
    pub const fn new(id: u64, tenant: TenantId, user: UserId, wish: AccessRequest) -> Self {
        Self {
            id,
            tenant,
            user,
            wish,
            revision: 1,
            stage: Stage::Submitted,
            steps: Vec::new(),
            is_emergency: false,
            reviewed_ms: None,
        }
    }

    /// Returns the hash of what is asked for, which approvals sign: also of the roles that the group has now.
    pub fn hash(&self, concept: &AccessPolicy) -> [u8; 32] {
        let roles = concept.groups.get(&self.wish.group).map(|group| &group.roles);
        let signed = (self.id, self.tenant, self.user, &self.wish, self.revision, self.is_emergency, roles);
        sha256(&model::codec::encode(&signed))
    }

    /// Returns whether somebody has to decide about the request.
    pub const fn is_waiting(&self) -> bool {
        matches!(self.stage, Stage::Submitted | Stage::Signed | Stage::Approved)
    }

    /// Returns whether it is a draft, or somebody has to decide about it.
    pub const fn is_open(&self) -> bool {
        self.is_waiting() || matches!(self.stage, Stage::Draft)
    }

    /// Returns whether access rests at a time, and can be resumed.
    pub const fn is_suspended(&self, now_ms: u64) -> bool {
        matches!(self.stage, Stage::Suspended(_)) && now_ms < self.wish.until_ms
    }

    /// Returns how often the person has lost this access. The number never falls, so sessions that it ended stay ended.
    pub fn losses(&self, now_ms: u64) -> u32 {
        let suspensions = self.steps.iter().filter(|step| step.act == Act::Suspend.name()).count();
        suspensions as u32 + u32::from(self.is_over(now_ms))
    }

    /// Returns whether the person has access at a time.
    pub const fn is_active(&self, now_ms: u64) -> bool {
        matches!(self.stage, Stage::Granted(from_ms) if from_ms <= now_ms) && now_ms < self.wish.until_ms
    }

    /// Returns whether the person had access and has it no more.
    pub const fn is_over(&self, now_ms: u64) -> bool {
        match self.stage {
            Stage::Granted(_) | Stage::Suspended(_) => self.wish.until_ms <= now_ms,
            Stage::Revoked(_) => true,
            _ => false,
        }
    }

    /// Returns whether active access should end: for long nobody has used it, or decided anything about it.
    pub fn is_unused(&self, used_ms: Option<u64>, now_ms: u64) -> bool {
        let last_ms = self.steps.last().map(|step| step.at_ms).max(used_ms).unwrap_or(0);
        self.is_active(now_ms) && last_ms.saturating_add(super::UNUSED_MS) <= now_ms
    }

    /// Returns the time at which it has to be reviewed, in Unix milliseconds. An emergency is reviewed at once.
    pub fn review_due_ms(&self, now_ms: u64) -> Option<u64> {
        let is_unseen = self.is_emergency && self.reviewed_ms.is_none();
        match self.stage {
            // Giving it back spares nobody the review.
            Stage::Granted(at_ms) | Stage::Suspended(at_ms) | Stage::Revoked(at_ms) if is_unseen => Some(at_ms),
            Stage::Granted(from_ms) | Stage::Suspended(from_ms) if now_ms < self.wish.until_ms => {
                Some(self.reviewed_ms.unwrap_or(from_ms).saturating_add(super::REVIEW_MS))
            }
            _ => None,
        }
    }
}
