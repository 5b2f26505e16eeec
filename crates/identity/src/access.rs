//! The access workflow: a person requests membership of a group, approvers grant it, and it expires.
//!
//! An [`AccessGrant`] is one request and the grant that follows from it: it puts a person into a [`Group`] of the
//! tenant's [`AccessPolicy`] until a given time. Read [`WorkflowStage`] first, its state machine. Only
//! [`AccessGrant::perform`] and [`AccessGrant::end`] change a grant; they use no clock and no storage.

mod decide;
mod logs;
mod policy;
mod request;

pub use logs::LogKind;
pub use policy::{
    AccessPolicy, Attestation, AttestationDocument, Deputy, Group, GroupRole, NamedRole, Office, OfficeTerm,
    SeparationOfDuties,
};
pub use request::{
    AccessGrant, AccessRequest, WorkflowAction, WorkflowContext, WorkflowError, WorkflowStage, WorkflowStep,
};

/// The time between two reviews of a grant: a quarter.
pub const REVIEW_INTERVAL_MS: u64 = 91 * model::duration::DAY_MS;
/// The time without a use after which reviews propose to end a grant.
pub const UNUSED_AFTER_MS: u64 = 30 * model::duration::DAY_MS;
