//! The interface to the topic of recordings. Their locks can forbid an erasure or a destruction, so it decides first.

use api::ApiResult;
use machine::draft::AuditDraft;
use model::{RegionId, TableId, Tenant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The recordings that an erasure is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    /// Names of objects, with all their versions.
    pub names: BTreeSet<String>,
    /// People, as the metadata `subject` names them.
    pub subjects: BTreeSet<String>,
}

/// The versions that no request sees any more, and those that stay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withdrawn {
    /// The keys of the rows that the erasure has to delete.
    pub keys: BTreeSet<String>,
    /// The number of versions among them.
    pub versions: u64,
    /// The ids of the versions that a lock keeps, each with the reason.
    pub retained: Vec<(String, String)>,
    /// Whether more versions match than one erasure takes.
    pub has_more: bool,
    /// The regions that may have further versions, and could not be asked.
    pub unreached: Vec<RegionId>,
}

#[async_trait::async_trait]
pub trait Buckets: Send + Sync {
    /// Has the tenant's home region hide the wanted versions that no lock keeps. It is safe to repeat.
    async fn withdraw(&self, tenant: &Arc<Tenant>, bucket: TableId, wanted: Wanted, draft: AuditDraft) -> ApiResult<Withdrawn>;

    /// Asks the tenant's home region whether a version of a bucket is under a retention or a legal hold of its own.
    async fn is_locked(&self, tenant: &Arc<Tenant>, bucket: TableId) -> ApiResult<bool>;
}
