//! The things that wait for one person.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The things that wait for the caller.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Inbox {
    /// The items: first those that need only a signature, and then by their deadline. At most 500.
    pub items: Vec<InboxItem>,
}

/// Something that the caller can do now.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct InboxItem {
    /// The kind of deadline, as in the status.
    pub kind: String,
    /// The work, with its deadline.
    pub text: String,
    /// The deadline, in Unix milliseconds.
    pub due_ms: u64,
    /// The command that does it. Words in capitals stand for what a person must supply.
    pub next: Option<String>,
    /// The signature, if reading and signing is all that it takes.
    pub signature: Option<InboxSignature>,
}

/// The thing that is to be signed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct InboxSignature {
    /// The act.
    pub act: InboxAction,
    /// The id of the policy or site, the number of the request, grant or proposal, or the name of the log.
    pub id: String,
    /// The region of a log.
    pub region: Option<String>,
}

/// The kinds of signatures, in the order in which they are best given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = InboxAct)]
pub enum InboxAction {
    /// Acknowledge a policy.
    AcknowledgePolicy,
    /// Approve a request for access.
    ApproveRequest,
    /// Grant a request for access.
    GrantRequest,
    /// Approve a proposal.
    ApproveProposal,
    /// Confirm that a grant is still needed.
    KeepGrant,
    /// Sign the review of a log.
    ReviewLog,
    /// Sign the review of a site's visits.
    ReviewSite,
}
