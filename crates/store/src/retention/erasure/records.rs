//! Purges the rows that remain after an erasure's deletions: tombstones, versions, conflicts and stored responses.
//!
//! Invariant: a version of an erased key survives only if all its values are plain ones, written after the erasure.

use super::task::{ErasureError, ErasureJob};
use machine::command::Command;
use machine::keys;
use machine::retention::cleanup::PurgeCommand;
use machine::retention::erase::EraseCommand;
use model::codec::decode;
use model::{FieldState, Hlc, Record, Stamp, TableId, VersionVector};
use replication::Conflict;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use storage::Keyspace;

/// The maximum number of rows in one scan.
const SCAN_ROWS_MAX: usize = 1_000;
/// The maximum size of one scan, in bytes.
const SCAN_BYTES_MAX: usize = 1 << 20;

type StorageRows = Vec<(Vec<u8>, Vec<u8>)>;

/// A range of rows that is read in batches.
struct RowScan {
    keyspace: Keyspace,
    from: Bound<Vec<u8>>,
    to: Vec<u8>,
}

fn decode_row<T: DeserializeOwned>(row: &[u8]) -> io::Result<T> {
    decode(row).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

impl ErasureJob<'_> {
    /// Returns the rows of a keyspace that belong to the tenant.
    fn tenant_range(&self, keyspace: Keyspace) -> RowScan {
        let id = self.tenant.id.get();
        RowScan { keyspace, from: Bound::Included(id.to_be_bytes().into()), to: (id + 1).to_be_bytes().into() }
    }

    /// Reads the next rows; none at the end.
    async fn next_rows(&self, range: &mut RowScan) -> io::Result<StorageRows> {
        tokio::task::yield_now().await;
        let from = range.from.as_ref().map(Vec::as_slice);
        let to = Bound::Excluded(range.to.as_slice());
        let rows = self.data.machine.read_store().scan_bounded(
            range.keyspace,
            from,
            to,
            false,
            SCAN_ROWS_MAX,
            SCAN_BYTES_MAX,
        )?;
        if let Some((last, _)) = rows.last() {
            range.from = Bound::Excluded(last.clone());
        }
        Ok(rows)
    }

    pub async fn commit_erase(&self, command: EraseCommand) -> Result<(), ErasureError> {
        let command = Command::Purge(PurgeCommand::Erase(command));
        self.node.propose_and_apply(self.data.group.id(), &command).await?;
        Ok(())
    }

    /// Removes the rows of a tenant's deleted records. Returns `true` if there were none.
    pub(super) async fn purge_tombstones(&self) -> Result<bool, ErasureError> {
        let mut range = self.tenant_range(keys::DATA);
        let mut is_empty = true;
        loop {
            let rows = self.next_rows(&mut range).await?;
            if rows.is_empty() {
                return Ok(is_empty);
            }
            is_empty = false;
            self.commit_erase(EraseCommand::DeletedRecords(rows.into_iter().map(|(row, _)| row).collect())).await?;
        }
    }

    /// Removes earlier versions and conflicts of the erased records, and the tenant's stored responses that contain
    /// records. A new record with the same key keeps its own: they contain no value from the changes in `deleted`.
    pub(super) async fn purge_traces(
        &self,
        records: &BTreeMap<TableId, BTreeSet<String>>,
        deleted: &VersionVector,
    ) -> Result<(), ErasureError> {
        // If a restore has restarted the erasure, `deleted` covers new records too. The fences of the first run then
        // decide, which `pre_restore_progress` keeps by region: a write is erased if it precedes its region's first
        // fence, or the erasure's request.
        let cut = self.node.control().pre_restore_progress.get(&self.id).cloned().unwrap_or_default();
        let is_erased = |stamp: Stamp| match cut.fences.get(&stamp.origin.region) {
            Some(first_fence) => {
                stamp.sequence <= first_fence.get(stamp.origin) || stamp.hlc.wall_ms() < self.erasure.at_ms
            }
            None => stamp.sequence <= deleted.get(stamp.origin),
        };
        // A version stays only if the record exists and has just plain values (registers) written after the erasure.
        // The value of a counter or an extreme may be older than its stamp.
        let has_erased_data = |version: Record| {
            let may_be_erased =
                |state: &FieldState| !matches!(state, FieldState::Register { stamp, .. } if !is_erased(*stamp));
            !version.exists() || version.visible_fields().any(|(_, state)| may_be_erased(state))
        };
        for (table, keys) in records {
            for key in keys {
                let from = keys::versions_prefix(self.tenant.id, *table, key);
                // Versions sort newest first, so the range ends just after that of time zero.
                let to = [keys::version(&from, Hlc::ZERO), vec![0]].concat();
                let versions = RowScan { keyspace: keys::HISTORY, from: Bound::Included(from), to };
                self.purge_rows(versions, |_, row| decode_row(row).map(has_erased_data)).await?;
            }
        }
        let is_erased_conflict = |row: &[u8]| {
            let conflict: Conflict = decode_row(row)?;
            let is_named = records.get(&conflict.table).is_some_and(|keys| keys.contains(&conflict.key));
            Ok(is_named && (is_erased(conflict.loser.stamp) || is_erased(conflict.winner.stamp)))
        };
        self.purge_rows(self.tenant_range(keys::CONFLICT), |_, row| is_erased_conflict(row)).await?;
        let responses = self.tenant_range(keys::IDEMPOTENCY);
        self.purge_rows(responses, |key, _| Ok(key.ends_with(machine::retention::cleanup::RECORDS_SUFFIX))).await
    }

    async fn purge_rows(
        &self,
        mut range: RowScan,
        should_purge: impl Fn(&[u8], &[u8]) -> io::Result<bool>,
    ) -> Result<(), ErasureError> {
        loop {
            let rows = self.next_rows(&mut range).await?;
            if rows.is_empty() {
                return Ok(());
            }
            let mut to_purge = Vec::new();
            for (key, row) in rows {
                if should_purge(&key, &row)? {
                    to_purge.push((range.keyspace.0, key));
                }
            }
            if !to_purge.is_empty() {
                self.commit_erase(EraseCommand::Rows(to_purge)).await?;
            }
        }
    }
}
