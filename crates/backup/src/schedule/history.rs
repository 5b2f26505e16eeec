//! Checks whether the region still has the history that a backup contains. Counters cannot show that: after a rollback
//! to a snapshot of its disks, a region uses the same numbers for other changes. So audit logs are compared.
//!
//! Invariant: the last backup is declared forked only after this node has caught up with the group, so lag is not
//! mistaken for a rollback.

use super::BackupScheduler;
use super::audit_prefix::has_audit_prefix;
use super::part::{part_name, retry_later};
use super::status::BackupStatus;
use crate::{Catalog, Manifest, ManifestError};
use machine::compat::since;
use machine::control::timeline::ClusterRestore;
use machine::keys;
use model::GroupId;
use replica::Node;
use replica::wait::{run_blocking, wait_caught_up};
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use storage::StateStore;

/// The number of values of audit log entries that are read at once, and their size in bytes.
const SCAN_ROWS: usize = 4_096;
const SCAN_BYTES: usize = 1 << 20;
/// The time for which a starting node waits for the last manifest.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The backup with this number is from another history.
#[derive(Debug, thiserror::Error)]
#[error("backup {0} has changes that the region lacks, so it was rolled back to a snapshot, or runs twice")]
pub(super) struct ForkedError(pub(super) u64);

/// The states of the data groups that a node holds, by the names of their parts.
pub(super) type GroupStores = Vec<(String, Arc<dyn StateStore>)>;

pub(super) fn held_group_stores(node: &Node) -> GroupStores {
    let held = node.data_groups.iter().filter(|(group, _)| node.holds(**group));
    held.map(|(group, data)| (part_name(*group), data.machine.read_store())).collect()
}

/// Returns whether the region still has the incarnation and timeline of a backup.
pub(super) fn can_continue(node: &Node, last: &Manifest) -> bool {
    (last.incarnation, last.timeline) == (node.region.incarnation, node.control().timeline.id())
}

/// Returns whether the region's audit log has the digest of a backup, which gets there before the manifest is stored.
/// This also covers events, which arrive without an entry.
pub(super) async fn is_in_audit_log(node: &Node, backup: &Manifest) -> io::Result<bool> {
    let first = backup.parts.get(&part_name(node.home_group_id())).map_or(0, |part| part.summary.audit_size);
    let search = async || {
        let state_store = node.home_group().machine.read_store();
        let digest = backup.digest();
        run_blocking(move || audit_details_contain(&*state_store, first, digest.as_bytes()))
            .await
            .map_err(io::Error::other)?
    };
    if search().await? {
        return Ok(true);
    }
    if !wait_caught_up(&node.home_group().group).await {
        return Err(retry_later("this node may lack the audit log entry of the last backup"));
    }
    search().await
}

impl BackupScheduler {
    /// Returns the number of the last backup if it has a history that the region lacks. Waits for a quorum if this node
    /// may only be lagging. Returns `None` if the destination does not respond in time.
    pub async fn find_forked_backup(&self) -> Option<u64> {
        let node = &*self.node;
        let destination = self.holder.destination.lock().clone()?;
        // A leader of the previous release does not tell whether this node only lags.
        (node.control().feature_version >= since::COMPARED_HISTORIES).then_some(())?;
        let known_number = BackupStatus::load(node).map_or(0, |status| status.number);
        let read = destination.with_catalog(node, move |catalog| {
            let numbers = catalog.numbers(known_number).ok().flatten();
            Ok(numbers.and_then(|numbers| catalog.manifest(*numbers.end()).ok()))
        });
        let last = tokio::time::timeout(STARTUP_TIMEOUT, read).await.ok()?.ok()??;
        let is_missing_log = |group: GroupId| {
            let part = last.parts.get(&part_name(group)).filter(|_| node.holds(group) && can_continue(node, &last));
            let state_store = node.data_groups[&group].machine.read_store();
            part.is_some_and(|part| {
                has_audit_prefix(&*state_store, &part.summary).is_ok_and(|has_prefix| has_prefix != Some(true))
            })
        };
        for group in Vec::from_iter(node.data_groups.keys().copied()) {
            while is_missing_log(group) && !wait_caught_up(&node.data_groups[&group].group).await {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            if is_missing_log(group) {
                return Some(last.number);
            }
        }
        None
    }
}

/// The history of a region, as one of its nodes knows it.
pub(super) struct RegionHistory {
    group_stores: GroupStores,
    home_part: String,
    restores: Vec<ClusterRestore>,
}

impl RegionHistory {
    pub(super) fn new(node: &Node) -> Self {
        Self {
            group_stores: held_group_stores(node),
            home_part: part_name(node.home_group_id()),
            restores: node.control().timeline.restores.clone(),
        }
    }

    /// Returns the ends of the chains after the backup `released_through` whose audit logs the region lacks, the newest first.
    pub(super) fn lost_chains(&self, catalog: &Catalog, released_through: u64) -> Result<Vec<Manifest>, ManifestError> {
        let mut lost = Vec::new();
        for last in catalog.chain_ends()?.into_iter().skip(1).filter(|last| last.number > released_through) {
            if self.is_missing_log_of(&last)? && !self.is_discarded_by_restore(catalog, &last)? {
                lost.push(last);
            }
        }
        Ok(lost)
    }

    fn is_missing_log_of(&self, backup: &Manifest) -> io::Result<bool> {
        for (name, state_store) in &self.group_stores {
            let Some(part) = backup.parts.get(name) else { continue };
            // A short log counts only in the home group: other replicas may be moving to or from this node.
            if !has_audit_prefix(&**state_store, &part.summary)?.unwrap_or(*name != self.home_part) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether somebody has restored the region to a time before this backup, and so has chosen to lose it.
    fn is_discarded_by_restore(&self, catalog: &Catalog, last: &Manifest) -> Result<bool, ManifestError> {
        let restore = self.restores.iter().find(|restore| restore.from == last.timeline);
        let Some((at_ms, numbers)) = restore.and_then(|restore| restore.at_ms).zip(catalog.numbers(0)?) else {
            return Ok(false);
        };
        // The cluster may have been restored without this region.
        let before = catalog.last_before(&(*numbers.start()..=last.number), at_ms)?;
        Ok(!before.map_or(Ok(false), |before| self.is_missing_log_of(&before))?)
    }
}

/// Returns whether the values of an audit log entry from the index `first` on contain a text.
fn audit_details_contain(state_store: &dyn StateStore, mut first: u64, text: &[u8]) -> io::Result<bool> {
    loop {
        let from = keys::number(first);
        let rows = state_store.scan_bounded(
            keys::AUDIT_DETAIL,
            Bound::Included(&from),
            Bound::Unbounded,
            false,
            SCAN_ROWS,
            SCAN_BYTES,
        )?;
        if rows.iter().any(|(_, value)| value.windows(text.len()).any(|part| part == text)) {
            return Ok(true);
        }
        let Some(last) = rows.last().and_then(|(key, _)| key.first_chunk()) else { return Ok(false) };
        first = u64::from_be_bytes(*last) + 1;
    }
}
