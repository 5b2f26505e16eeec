//! Retention periods, legal holds, the purging of expired data, and erasure. Start at [`task`] and [`erasure`].

mod audit_entries;
mod audit_values;
mod buckets;
mod changes;
mod decide;
mod due;
pub mod erasure;
mod events;
mod expiry;
pub mod lagging;
pub mod platform;
mod records;
mod round;
pub mod routes;
mod rows;
mod scan;
pub mod search;
mod settings;
mod settled;
pub mod task;
mod versions;

pub use buckets::{LocatedVersion, RecordingBuckets, RecordingSelector, WithdrawResult};

use api::ApiResult;
use machine::control::follow_up::{Fingerprints, ResidualData};
use machine::draft::AuditDraft;
use model::Origin;
use model::Tenant;
use replica::Node;
use std::io;
use std::sync::Arc;

/// The handlers and tasks of retention and erasure.
pub struct Retention {
    node: Arc<Node>,
    consumers: Arc<dyn RetentionConsumers>,
    /// The time for which the region's backups keep data, if it has any.
    pub backup_retention_ms: parking_lot::Mutex<Option<u64>>,
    /// Returns the time of the region's last backup, or 0.
    last_backup_ms: fn(&Node) -> u64,
    buckets: Arc<dyn RecordingBuckets>,
}

impl Retention {
    pub fn new(
        node: Arc<Node>,
        consumers: Arc<dyn RetentionConsumers>,
        backup_retention_ms: Option<u64>,
        last_backup_ms: fn(&Node) -> u64,
        buckets: Arc<dyn RecordingBuckets>,
    ) -> Self {
        Self { node, consumers, backup_retention_ms: backup_retention_ms.into(), last_backup_ms, buckets }
    }
}

/// The readers of the region's logs outside the store. Nothing is purged that they have yet to read.
#[async_trait::async_trait]
pub trait RetentionConsumers: Send + Sync {
    /// Returns the last of the platform's changes from `origin`, up to `last`, that no consumer needs.
    fn last_unneeded_change(&self, origin: Origin, last: u64) -> io::Result<u64>;
    /// Returns the first received event that this node needs.
    fn first_event_for_node(&self) -> u64;
    /// Returns the first received event that the region's leased tasks need.
    fn first_event_for_region(&self) -> io::Result<u64>;
    /// Returns the time at which a stored event was received, unless it cannot be decoded.
    fn received_ms(&self, event: &[u8]) -> Option<u64>;

    /// Returns the node that searches events on behalf of this one.
    async fn archive_node(&self) -> Option<model::NodeId>;

    /// Counts the tenant's events in this region that name a person, from a position on. Returns the result with the
    /// next position, or `None` if another node must do the search.
    async fn search_events(
        &self,
        tenant: &Tenant,
        person: &Fingerprints,
        from: u64,
    ) -> Option<(search::PersonSearchResult, Option<u64>)>;

    /// Counts the tenant's alerts, incidents, blocks and saved searches that name a person.
    fn search_alerts(&self, tenant: &Tenant, person: &Fingerprints) -> ApiResult<Vec<ResidualData>>;

    /// Deletes the tenant's searches that name a person, and were saved before a time.
    async fn erase_searches(
        &self,
        tenant: &Tenant,
        person: &Fingerprints,
        before_ms: u64,
        draft: AuditDraft,
    ) -> ApiResult<()>;
}
