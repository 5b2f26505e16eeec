//! Filters and images of the change feed: the record before and after a change, as a consumer may see it.
//!
//! A filter drops a change only if that is certain to be safe. When in doubt, the change is delivered.

use machine::history::images::ChangeImages;
use machine::reads::reader::PartitionReader;
use model::filter::Filter;
use model::{Origin, Record, Stamp, VersionVector};
use replica::auth::authorize::AuthorizedTable;
use replica::release::mask::mask_record;
use replication::Change;
use std::collections::BTreeMap;
use std::io;

/// Maximum number of an origin's earlier changes that one batch searches. Beyond it, every change counts as overtaken.
const LOOKBACK_CHANGES_MAX: u64 = 1_000;

/// Returns whether a record exists for the session, and passes the filter.
pub(super) fn record_matches(target: &AuthorizedTable, filter: &Filter, key: &str, record: Option<&Record>) -> bool {
    record
        .map(|record| mask_record(target, key, record))
        .is_some_and(|visible| visible.exists() && filter.matches(key, &visible))
}

/// Returns whether the record matches before a change, and after it.
pub(super) fn matches_before_and_after(
    target: &AuthorizedTable,
    filter: &Filter,
    key: &str,
    images: &ChangeImages,
) -> [bool; 2] {
    [&images.old, &images.new]
        .map(|image| record_matches(target, filter, key, image.as_ref().map(|(_, record)| record)))
}

/// The latest changes of each record that a consumer has already received or skipped.
///
/// Concurrent changes come in the order of their stamps, or from another region before a failover, and may have taken
/// effect here in the opposite order. The images of such an overtaken change are older than the consumer's knowledge.
pub(super) struct ConsumedChanges {
    /// The sequence number of each origin after which `latest` has all changes.
    floors: BTreeMap<Origin, u64>,
    /// The position at the start of the batch.
    start: VersionVector,
    latest: BTreeMap<String, VersionVector>,
    /// Whether earlier changes could not be read, which is not tried again.
    is_incomplete: bool,
}

impl ConsumedChanges {
    pub(super) fn new(start: &VersionVector) -> Self {
        Self { floors: start.iter().collect(), start: start.clone(), latest: BTreeMap::new(), is_incomplete: false }
    }

    pub(super) fn add(&mut self, key: &str, change: Stamp) {
        self.latest.entry(key.to_owned()).or_default().raise(change.origin, change.sequence);
    }

    /// Returns whether the consumer may have passed a change of this record that is not among those `applied` here.
    /// `changed_keys` lists the records of a change that the consumer sees.
    pub(super) fn is_overtaken(
        &mut self,
        reader: &PartitionReader,
        key: &str,
        applied: &VersionVector,
        changed_keys: impl Fn(&Change) -> Vec<String>,
    ) -> io::Result<bool> {
        for (origin, floor) in self.floors.clone() {
            let needed = applied.get(origin);
            if needed >= floor {
                continue;
            }
            if self.is_incomplete || self.start.get(origin) - needed > LOOKBACK_CHANGES_MAX {
                return Ok(true);
            }
            let Some(earlier) = reader.changes_between(origin, needed, floor)? else {
                self.is_incomplete = true;
                return Ok(true);
            };
            for change in &earlier {
                changed_keys(change).iter().for_each(|key| self.add(key, change.header.stamp()));
            }
            self.floors.insert(origin, needed);
        }
        Ok(self.latest.get(key).is_some_and(|latest| !applied.covers(latest)))
    }
}
