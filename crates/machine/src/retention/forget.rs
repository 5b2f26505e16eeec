//! Purging expired data: changes, events, results of requests, conflicts, versions, tombstones and audit log entries.
//!
//! A task on the group's leader finds such rows and removes them through the log, so that all replicas stay equal.
//! Purging is local to a region, except for records: they are deleted by changes, which replicate like any other.
//!
//! Invariant: `PurgeCommand::Tombstones` removes a tombstone only if the command's `stable` vector, the changes that
//! all regions have, covers it.

pub use crate::command::remove::{Due, Expired, Overdrawn, PurgeCommand};

use crate::command::{IDEMPOTENCY_KEPT_MS, IdempotencyRow, Outcome};
use crate::data::{DataMachine, Step};
use crate::draft::AuditDraft;
use crate::keys;
use crate::view::stored;
use model::codec::encode;
use model::{Hlc, NodeId, Origin, PartitionId, Record, VersionVector, limit};
use replication::{AppliedPosition, Change, ChangeBody, Op, with_observed_state};
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;

impl Step<'_> {
    pub(crate) fn forget(&mut self, command: PurgeCommand) -> io::Result<Outcome> {
        match command {
            PurgeCommand::Changes(upto) => {
                for (partition, origin, last) in upto {
                    // Never truncate beyond the last applied change.
                    let last = last.min(self.position(partition, origin).sequence);
                    let key = |sequence| keys::change(partition, origin, sequence);
                    self.view.delete_range(keys::CHANGE, key(0), key(last + 1));
                    self.purge_deletions(partition, origin, last)?;
                }
            }
            PurgeCommand::Needs { node, event } => self.view.put(keys::META, keys::needs(node), encode(&event)),
            PurgeCommand::Events(before) => {
                let before = before.min(self.next_event());
                self.view.delete_range(keys::EVENT, keys::number(0).into(), keys::number(before).into());
            }
            PurgeCommand::Requests(requests) => self.purge_requests(requests)?,
            PurgeCommand::Conflicts(tenant, before) => {
                let newest_first = (u64::MAX - before.bits()).to_be_bytes();
                let end = (tenant.get() + 1).to_be_bytes();
                self.view.delete_range(keys::CONFLICT, keys::conflict(tenant, &newest_first), end.into());
            }
            PurgeCommand::Versions(mut versions) => {
                versions.retain(|version| self.owns_row(keys::HISTORY, version));
                versions.into_iter().for_each(|version| self.view.delete(keys::HISTORY, version));
            }
            PurgeCommand::Deletions { partition, stable, before, records } => {
                for row in records {
                    let (tenant, table, key) = keys::parse_record(&row);
                    let Some(old) = self.load(tenant, table, key)? else { continue };
                    let is_of_partition = tenant.partition(self.machine.partitions) == partition;
                    if is_of_partition && is_forgettable(&old, &stable, before) {
                        self.replace(tenant, table, key, Some(&old), None)?;
                    }
                }
            }
            PurgeCommand::Records(expired) => self.delete_records(expired)?,
            PurgeCommand::Expire(expired) => self.purge_expired(expired)?,
            PurgeCommand::Due(expired, due) => self.purge_due(expired, &due)?,
            PurgeCommand::Overdrawn(stock) => self.write_off(stock)?,
            PurgeCommand::Erase(command) => return self.erase(command),
            PurgeCommand::Entries(before, draft) => {
                let first = self.state.log_writer.truncate(self.view, before);
                self.audit(&draft.with_first(first));
            }
        }
        Ok(Outcome::Noted)
    }

    fn purge_requests(&mut self, mut requests: Vec<Vec<u8>>) -> io::Result<()> {
        requests.retain(|key| self.owns_row(keys::IDEMPOTENCY, key));
        for key in requests {
            // The request may have been made again meanwhile.
            let Some(at_ms) = self.view.get(keys::IDEMPOTENCY, &key)?.and_then(|row| request_ms(&key, &row)) else {
                continue;
            };
            if is_expired(at_ms, self.wall_ms) {
                self.view.delete(keys::IDEMPOTENCY, [key.as_slice(), RECORDS].concat());
                self.view.delete(keys::IDEMPOTENCY, key);
            }
        }
        Ok(())
    }
}

impl Step<'_> {
    /// Deletes the records that were last changed before `before`, in one ordinary change.
    fn delete_records(&mut self, expired: Expired) -> io::Result<()> {
        let Expired { tenant, table, schema_version, keys, before, draft } = expired;
        let mut records = Vec::new();
        for key in keys.into_iter().take(limit::TRANSACTION_OPERATIONS_MAX) {
            let old = self.load(tenant, table, &key)?.filter(|old| old.exists() && old.written_at() < before);
            records.extend(old.map(|old| (with_observed_state(Some(&old), Op::delete(table, key)), old)));
        }
        let Some(latest) = records.iter().map(|(_, old)| old.version().hlc).max() else { return Ok(()) };
        let (header, previous) = self.header(tenant, schema_version, latest);
        for (op, old) in &records {
            self.store(header.writer(), op, Some(old))?;
        }
        let count = serde_json::json!({ "records": records.len() }).to_string();
        let ops = records.into_iter().map(|(op, _)| op).collect();
        self.append_change(&Change::new(header, ChangeBody { request_id: None, trace: None, ops }, previous));
        self.audit(&AuditDraft { values: Some((Some(count), None)), ..draft });
        Ok(())
    }
}

/// The key suffix of the row that has the records of a response.
pub const RECORDS: &[u8] = b"/records";

/// Returns the time of the request in an idempotency row; `None` for a [`RECORDS`] row, which goes with its result.
fn request_ms(key: &[u8], row: &[u8]) -> Option<u64> {
    if key.ends_with(RECORDS) {
        return None;
    }
    let written = || stored::<IdempotencyRow>(row).map(|row| row.hlc.wall_ms());
    let refused = || stored::<(u64, u32, model::FieldId)>(row).map(|(at_ms, ..)| at_ms);
    // After the tenant id (8 bytes), a slash marks a stored refusal (`key/below-zero`).
    if key.get(8..).unwrap_or_default().contains(&b'/') { refused().ok() } else { written().ok() }
}

const fn is_expired(at_ms: u64, now_ms: u64) -> bool {
    at_ms.saturating_add(IDEMPOTENCY_KEPT_MS) < now_ms
}

/// Returns whether only a tombstone is left of a record, and no region can still have a write that it hides.
pub fn is_forgettable(record: &Record, stable: &VersionVector, before: Hlc) -> bool {
    // The totals of counters stay: a deletion in a region that still has them would subtract them from new ones.
    record.fields.is_empty() && is_deleted_everywhere(record, stable, before)
}

/// Returns whether a record is deleted, and all writes that are concurrent with its deletion have arrived.
pub fn is_deleted_everywhere(record: &Record, stable: &VersionVector, before: Hlc) -> bool {
    let is_stable = |deletion: model::Stamp| deletion.hlc < before && deletion.sequence <= stable.get(deletion.origin);
    !record.exists() && record.tombstone.is_some_and(is_stable)
}

impl DataMachine {
    /// Returns the first event that each node of the region still needs, as last reported.
    pub fn needs(&self) -> io::Result<BTreeMap<NodeId, u64>> {
        let from = keys::needs(NodeId::new(0));
        let to = keys::needs(NodeId::new(u64::MAX));
        let rows = self.space.scan(keys::META, Bound::Included(&from), Bound::Included(&to), false, usize::MAX)?;
        let node = |key: &[u8]| NodeId::new(key.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)));
        rows.iter().map(|(key, row)| Ok((node(key), stored(row)?))).collect()
    }

    /// Returns the last change of an origin that was made before a time; none if there is no such change in the log.
    ///
    /// Time stamps of an origin grow, except after a clock that was ahead. Then fewer changes are found.
    pub fn last_before(
        &self,
        partition: PartitionId,
        origin: Origin,
        head: AppliedPosition,
        time: Hlc,
    ) -> io::Result<Option<u64>> {
        let first = self.changes_after(partition, origin, 0, 1)?;
        let Some(first) = first.first().filter(|change| change.header.hlc < time) else { return Ok(None) };
        let mut low = first.header.sequence;
        let mut high = head.sequence;
        while low < high {
            let middle = low + (high - low).div_ceil(2);
            let found = self.changes_after(partition, origin, middle - 1, 1)?;
            match found.first().is_some_and(|change| change.header.hlc < time) {
                true => low = middle,
                false => high = middle - 1,
            }
        }
        Ok(Some(low))
    }

    /// Scans `limit` idempotency rows after `from`. Returns the keys of expired ones, and the key to continue after.
    pub fn outdated_requests(
        &self,
        from: &[u8],
        now_ms: u64,
        limit: usize,
    ) -> io::Result<(Vec<Vec<u8>>, Option<Vec<u8>>)> {
        let rows = self.space.scan(keys::IDEMPOTENCY, Bound::Excluded(from), Bound::Unbounded, false, limit)?;
        let next = rows.last().filter(|_| rows.len() >= limit).map(|(key, _)| key.clone());
        let outdated =
            rows.into_iter().filter(|(key, row)| request_ms(key, row).is_some_and(|at_ms| is_expired(at_ms, now_ms)));
        Ok((outdated.map(|(key, _)| key).collect(), next))
    }
}
