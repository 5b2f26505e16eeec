//! Purging expired data: changes, events, results of requests, conflicts, versions, tombstones and audit log entries.
//!
//! A task on the group's leader finds such rows and removes them through the log, so that all replicas stay equal.
//! Purging is local to a region, except for records: they are deleted by changes, which replicate like any other.
//!
//! Invariant: `PurgeCommand::Tombstones` removes a tombstone only if the command's `stable` vector, the changes that
//! all regions have, covers it.

pub use crate::command::remove::{ExpiredRecords, FieldExpiry, OverdrawnStock, PurgeCommand};

use crate::command::{IDEMPOTENCY_TTL_MS, IdempotencyRow, Outcome};
use crate::data::{DataMachine, Executor};
use crate::draft::AuditDraft;
use crate::keys;
use crate::view::decode_row;
use model::codec::encode;
use model::{Hlc, NodeId, Origin, PartitionId, Record, VersionVector, limit};
use replication::{AppliedPosition, Change, ChangeBody, Op, with_observed_state};
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;

impl Executor<'_> {
    pub(crate) fn execute_purge(&mut self, command: PurgeCommand) -> io::Result<Outcome> {
        match command {
            PurgeCommand::Changes(limits) => {
                for (partition, origin, last) in limits {
                    // Never truncate beyond the last applied change.
                    let last = last.min(self.position(partition, origin).sequence);
                    let key = |sequence| keys::change(partition, origin, sequence);
                    self.view.delete_range(keys::CHANGE, key(0), key(last + 1));
                    self.purge_notes(partition, origin, last)?;
                }
            }
            PurgeCommand::RetainEvents { node, event } => {
                self.view.put(keys::META, keys::needed_event(node), encode(&event))
            }
            PurgeCommand::Events(before) => {
                let before = before.min(self.next_event());
                self.view.delete_range(keys::EVENT, keys::number(0).into(), keys::number(before).into());
            }
            PurgeCommand::IdempotencyRows(requests) => self.purge_idempotency_rows(requests)?,
            PurgeCommand::Conflicts(tenant, before) => {
                let newest_first = (u64::MAX - before.bits()).to_be_bytes();
                let end = (tenant.get() + 1).to_be_bytes();
                self.view.delete_range(keys::CONFLICT, keys::conflict(tenant, &newest_first), end.into());
            }
            PurgeCommand::Versions(mut versions) => {
                versions.retain(|version| self.owns_row(keys::HISTORY, version));
                versions.into_iter().for_each(|version| self.view.delete(keys::HISTORY, version));
            }
            PurgeCommand::Tombstones { partition, stable, before, records } => {
                for row in records {
                    let (tenant, table, key) = keys::parse_record(&row);
                    let Some(old) = self.load_record(tenant, table, key)? else { continue };
                    let is_in_partition = tenant.partition(self.machine.partitions) == partition;
                    if is_in_partition && is_tombstone_purgeable(&old, &stable, before) {
                        self.replace_record(tenant, table, key, Some(&old), None)?;
                    }
                }
            }
            PurgeCommand::Records(expired) => self.delete_records(expired)?,
            PurgeCommand::Expire(expired) => self.purge_expired(expired)?,
            PurgeCommand::ExpireByField(expired, expiry) => self.purge_by_field(expired, &expiry)?,
            PurgeCommand::WriteOffStock(stock) => self.write_off_stock(stock)?,
            PurgeCommand::Erase(command) => return self.erase(command),
            PurgeCommand::AuditEntries(before, draft) => {
                let first = self.state.log_writer.truncate(self.view, before);
                self.audit(&draft.with_first_entry(first));
            }
        }
        Ok(Outcome::Done)
    }

    fn purge_idempotency_rows(&mut self, mut requests: Vec<Vec<u8>>) -> io::Result<()> {
        requests.retain(|key| self.owns_row(keys::IDEMPOTENCY, key));
        for key in requests {
            // The request may have been made again meanwhile.
            let Some(time_ms) = self.view.get(keys::IDEMPOTENCY, &key)?.and_then(|row| request_time_ms(&key, &row))
            else {
                continue;
            };
            if is_expired(time_ms, self.wall_ms) {
                self.view.delete(keys::IDEMPOTENCY, [key.as_slice(), RECORDS_SUFFIX].concat());
                self.view.delete(keys::IDEMPOTENCY, key);
            }
        }
        Ok(())
    }
}

impl Executor<'_> {
    /// Deletes the records that were last changed before `before`, in one ordinary change.
    fn delete_records(&mut self, expired: ExpiredRecords) -> io::Result<()> {
        let ExpiredRecords { tenant, table, schema_version, keys, before, draft } = expired;
        let mut records = Vec::new();
        for key in keys.into_iter().take(limit::TRANSACTION_OPERATIONS_MAX) {
            let old = self.load_record(tenant, table, &key)?.filter(|old| old.exists() && old.written_at() < before);
            records.extend(old.map(|old| (with_observed_state(Some(&old), Op::delete(table, key)), old)));
        }
        let Some(latest) = records.iter().map(|(_, old)| old.version().hlc).max() else { return Ok(()) };
        let (header, previous_chain) = self.advance_header(tenant, schema_version, latest);
        for (op, old) in &records {
            self.merge_op(header.writer(), op, Some(old))?;
        }
        let count = serde_json::json!({ "records": records.len() }).to_string();
        let ops = records.into_iter().map(|(op, _)| op).collect();
        self.append_change(&Change::new(header, ChangeBody { request_id: None, trace: None, ops }, previous_chain));
        self.audit(&AuditDraft { values: Some((Some(count), None)), ..draft });
        Ok(())
    }
}

/// The key suffix of the row that has the records of a response.
pub const RECORDS_SUFFIX: &[u8] = b"/records";

/// Returns the time of the request in an idempotency row. Returns `None` for a [`RECORDS_SUFFIX`] row, which is deleted
/// together with the row of its result.
fn request_time_ms(key: &[u8], row: &[u8]) -> Option<u64> {
    if key.ends_with(RECORDS_SUFFIX) {
        return None;
    }
    let written_ms = || decode_row::<IdempotencyRow>(row).map(|row| row.hlc.wall_ms());
    let refused_ms = || decode_row::<(u64, u32, model::FieldId)>(row).map(|(time_ms, ..)| time_ms);
    // After the tenant id (8 bytes), a slash marks a stored refusal (`key/below-zero`).
    if key.get(8..).unwrap_or_default().contains(&b'/') { refused_ms().ok() } else { written_ms().ok() }
}

const fn is_expired(time_ms: u64, now_ms: u64) -> bool {
    time_ms.saturating_add(IDEMPOTENCY_TTL_MS) < now_ms
}

/// Returns whether only a tombstone is left of a record, and no region can still have a write that it hides.
pub fn is_tombstone_purgeable(record: &Record, stable: &VersionVector, before: Hlc) -> bool {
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
    pub fn needed_events(&self) -> io::Result<BTreeMap<NodeId, u64>> {
        let from = keys::needed_event(NodeId::new(0));
        let to = keys::needed_event(NodeId::new(u64::MAX));
        let rows =
            self.state_store.scan(keys::META, Bound::Included(&from), Bound::Included(&to), false, usize::MAX)?;
        let node = |key: &[u8]| NodeId::new(key.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)));
        rows.iter().map(|(key, row)| Ok((node(key), decode_row(row)?))).collect()
    }

    /// Returns the last change of an origin that was made before a time; none if there is no such change in the log.
    ///
    /// Time stamps of an origin grow, except after a clock that was ahead. Then fewer changes are found.
    pub fn last_change_before(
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
            let changes = self.changes_after(partition, origin, middle - 1, 1)?;
            match changes.first().is_some_and(|change| change.header.hlc < time) {
                true => low = middle,
                false => high = middle - 1,
            }
        }
        Ok(Some(low))
    }

    /// Scans `limit` idempotency rows after `from`. Returns the keys of expired ones, and the key to continue after.
    pub fn expired_idempotency_keys(
        &self,
        from: &[u8],
        now_ms: u64,
        limit: usize,
    ) -> io::Result<(Vec<Vec<u8>>, Option<Vec<u8>>)> {
        let rows = self.state_store.scan(keys::IDEMPOTENCY, Bound::Excluded(from), Bound::Unbounded, false, limit)?;
        let next = rows.last().filter(|_| rows.len() >= limit).map(|(key, _)| key.clone());
        let expired = rows
            .into_iter()
            .filter(|(key, row)| request_time_ms(key, row).is_some_and(|time_ms| is_expired(time_ms, now_ms)));
        Ok((expired.map(|(key, _)| key).collect(), next))
    }
}
