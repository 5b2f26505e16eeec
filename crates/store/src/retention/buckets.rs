//! The interface to the `recordings` topic. Locks on recordings can forbid an erasure or a destruction, so that topic
//! is consulted first.

use super::search::RecordingTexts;
use api::ApiResult;
use machine::control::ControlState;
use machine::control::destroy::DiscardedData;
use machine::draft::AuditDraft;
use model::{RegionId, Table, TableId, Tenant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The recordings that an erasure or a search is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordingSelector {
    /// Names of objects, with all their versions.
    pub names: BTreeSet<String>,
    /// People, as the metadata `subject` names them.
    pub subjects: BTreeSet<String>,
    /// The ids of single versions.
    pub versions: BTreeSet<String>,
}

/// A version that a search has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocatedVersion {
    pub id: String,
    pub name: String,
    pub size: u64,
    pub created_ms: u64,
    /// The lock that keeps it from an erasure, with its end in Unix milliseconds if that is known.
    pub lock: Option<(&'static str, Option<u64>)>,
}

/// The result of hiding versions for an erasure: those that are hidden, and those that locks retain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WithdrawResult {
    /// The keys of the rows that the erasure has to delete.
    pub keys: BTreeSet<String>,
    /// The number of versions among them, without delete markers.
    pub versions: u64,
    /// The number of versions that a lock keeps.
    pub retained_count: u64,
    /// The ids of the first of them, each with the reason.
    pub retained: Vec<(String, String)>,
    /// Whether more versions match than one erasure takes.
    pub has_more: bool,
    /// The regions that may have further versions, and could not be asked.
    pub unreached: Vec<RegionId>,
}

#[async_trait::async_trait]
pub trait RecordingBuckets: Send + Sync {
    /// Has the tenant's home region hide the wanted versions that no lock keeps. It is safe to repeat.
    async fn withdraw(
        &self,
        tenant: &Arc<Tenant>,
        bucket: TableId,
        selector: RecordingSelector,
        draft: AuditDraft,
    ) -> ApiResult<WithdrawResult>;

    /// Asks the tenant's home region whether a version of a bucket is under a retention or a legal hold of its own.
    /// It fails while one of the tenant's regions does not respond.
    async fn is_locked(&self, tenant: &Arc<Tenant>, bucket: TableId) -> ApiResult<bool>;

    /// Returns the wanted versions that this region has, at most `limit`. It neither checks rights nor audits.
    async fn locate(
        &self,
        tenant: &Arc<Tenant>,
        bucket: TableId,
        selector: &RecordingSelector,
        limit: usize,
    ) -> ApiResult<Vec<LocatedVersion>>;

    /// Returns the texts in a row of a bucket, unless it cannot be decoded.
    fn describe(&self, row: &model::Record) -> Option<RecordingTexts>;
}

/// Returns the buckets of a tenant that may have versions: dropped ones too, until they are destroyed.
pub(super) fn tenant_buckets<'a>(control: &'a ControlState, tenant: &Tenant) -> Vec<&'a Table> {
    let is_undestroyed =
        |table: &&Table| table.is_bucket() && !control.is_destroyed(DiscardedData::Table(tenant.id, table.id));
    control.all_tables(tenant.id).filter(is_undestroyed).collect()
}

/// Returns the name of a bucket whose locks forbid the destruction of a tenant or a table.
pub(super) async fn find_locked(
    buckets: &dyn RecordingBuckets,
    control: &ControlState,
    discarded: DiscardedData,
) -> ApiResult<Option<String>> {
    // A tenant whose regions were all forgotten has no rows.
    let tenant = control.tenants.get(&discarded.tenant()).filter(|tenant| !tenant.allowed_regions.is_empty());
    let Some(tenant) = tenant else { return Ok(None) };
    for bucket in tenant_buckets(control, tenant) {
        let is_affected =
            [DiscardedData::Tenant(tenant.id), DiscardedData::Table(tenant.id, bucket.id)].contains(&discarded);
        let settings = control.details(tenant.id, bucket.id).and_then(|details| details.bucket);
        if is_affected
            && settings.is_some_and(|bucket_settings| bucket_settings.has_lock)
            && buckets.is_locked(tenant, bucket.id).await?
        {
            return Ok(Some(bucket.name.clone()));
        }
    }
    Ok(None)
}
