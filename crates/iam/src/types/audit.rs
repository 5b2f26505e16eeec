//! The audit log: lists of entries, log files and verification.

use api::types::{AuditEntry, PageBounds};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A filter for entries of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct AuditFilter {
    /// Selects entries of this tenant.
    pub tenant: Option<String>,
    /// Selects actions of the user with this login.
    pub actor: Option<String>,
    /// Selects actions of this kind.
    pub action: Option<String>,
    /// Selects entries with this outcome.
    pub outcome: Option<audit::Outcome>,
    /// Leaves out the entries with the action `view`.
    pub omits_views: bool,
    /// Selects entries about this table.
    pub table: Option<String>,
    /// Selects entries about the record with this key.
    pub key: Option<String>,
    /// Selects entries of the log with this name, `{region}-{group}`.
    pub log: Option<String>,
    /// Selects entries at or after this time, in Unix milliseconds.
    pub from_ms: Option<u64>,
    /// Selects entries before this time, in Unix milliseconds.
    pub to_ms: Option<u64>,
    /// The page to return.
    pub page: PageBounds,
}

/// A page of entries of the audit log.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AuditList {
    /// The entries, newest first.
    pub entries: Vec<AuditEntry>,
    /// The token of the next page, for `page_token`; `null` at the end.
    #[serde(rename = "next_page_token")]
    pub next: Option<String>,
    /// The reason why the filter may match nothing, such as a name that does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The proof that an entry is in its log (RFC 9162, section 2.1.3).
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct AuditProof {
    /// The entry, exactly as it was hashed.
    pub leaf: String,
    /// Its index in the log.
    pub index: u64,
    /// The hashes from the entry's sibling up to the root, in base64.
    pub hashes: Vec<String>,
    /// The signed checkpoint with that root and the size of the log.
    pub checkpoint: String,
    /// The public key that verifies the checkpoint, as a note verifier.
    pub verifier: String,
}

/// The audit logs of this region.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AuditLogs {
    /// The logs, one for each group.
    pub logs: Vec<AuditLogView>,
}

/// An audit log.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AuditLogView {
    /// The name, `{region}-{group}`, as used in paths.
    pub name: String,
    /// The origin line of its checkpoints.
    pub origin: String,
    /// The first entry that is left. Those before it were removed because their time was over; their hashes are there.
    pub first: u64,
    /// The number of entries, including removed ones.
    pub size: u64,
    /// The current root hash, in base64.
    pub root: String,
    /// The public key that verifies its checkpoints, as a note verifier.
    pub verifier: String,
}

/// A file of a log, named as C2SP tlog-tiles specifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFile {
    /// The latest signed checkpoint.
    Checkpoint,
    /// A tile of hashes or of entries.
    Tile(audit::Tile),
}

/// The result of verifying the region's audit logs.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AuditVerification {
    /// Whether all logs were read to their ends and are intact.
    pub verified: bool,
    /// Whether the verification has ended. If not, it continues in the background: repeat the request.
    pub complete: bool,
    /// The result for each log.
    pub logs: Vec<LogVerification>,
}

/// The result of verifying one log.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LogVerification {
    /// The name of the log, `{region}-{group}`.
    pub name: String,
    /// The number of entries verified so far.
    pub size: u64,
    /// The number of entries to verify.
    pub entries: u64,
    /// Whether the whole log was verified and is intact.
    pub verified: bool,
    /// The fault that was found, or how much is still to be read.
    pub problem: Option<String>,
}
