//! The rows that the deletions of an erasure leave.

use super::task::{ErasureError, Work};
use machine::command::Command;
use machine::erase::EraseCommand;
use machine::forget::ForgetCommand;
use machine::keys;
use model::codec::decode;
use model::{FieldState, Hlc, Record, Stamp, TableId, VersionVector};
use replication::Conflict;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use storage::Keyspace;

/// The number of rows that are read at once.
const ROWS: usize = 1_000;
/// The size in bytes at which reading rows at once ends.
const ROWS_BYTES: usize = 1 << 20;

type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// A range of rows that is read piece by piece.
struct Range {
    keyspace: Keyspace,
    from: Bound<Vec<u8>>,
    to: Vec<u8>,
}

fn stored<T: DeserializeOwned>(row: &[u8]) -> io::Result<T> {
    decode(row).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

impl Work<'_> {
    /// Returns the rows of a keyspace that belong to the tenant.
    fn of_tenant(&self, keyspace: Keyspace) -> Range {
        let id = self.owner.id.get();
        Range { keyspace, from: Bound::Included(id.to_be_bytes().into()), to: (id + 1).to_be_bytes().into() }
    }

    /// Reads the next rows; none at the end.
    async fn next(&self, range: &mut Range) -> io::Result<Rows> {
        tokio::task::yield_now().await;
        let (from, to) = (range.from.as_ref().map(Vec::as_slice), Bound::Excluded(range.to.as_slice()));
        let rows = self.data.machine.read_space().scan_within(range.keyspace, from, to, false, ROWS, ROWS_BYTES)?;
        if let Some((last, _)) = rows.last() {
            range.from = Bound::Excluded(last.clone());
        }
        Ok(rows)
    }

    pub async fn erase(&self, command: EraseCommand) -> Result<(), ErasureError> {
        let command = Command::Forget(ForgetCommand::Erase(command));
        self.node.propose_and_see(self.data.group.id(), &command).await?;
        Ok(())
    }

    /// Removes the rows of a tenant's deleted records. Returns whether no row is left.
    pub(super) async fn purge_remains(&self) -> Result<bool, ErasureError> {
        let (mut range, mut is_empty) = (self.of_tenant(keys::DATA), true);
        loop {
            let rows = self.next(&mut range).await?;
            if rows.is_empty() {
                return Ok(is_empty);
            }
            is_empty = false;
            self.erase(EraseCommand::Remains(rows.into_iter().map(|(row, _)| row).collect())).await?;
        }
    }

    /// Removes earlier versions and conflicts of records, and the responses to the tenant's requests, which may have
    /// them. Those of a new record with the same key stay: it has nothing of the changes `deleted`.
    pub(super) async fn purge_traces(
        &self,
        records: &BTreeMap<TableId, BTreeSet<String>>,
        deleted: &VersionVector,
    ) -> Result<(), ErasureError> {
        // If a restore has begun the erasure again, `deleted` has the changes of new records too.
        let cut = self.node.control().cuts.get(&self.id).cloned().unwrap_or_default();
        let is_erased = |stamp: Stamp| match cut.fences.get(&stamp.origin.region) {
            Some(first) => stamp.sequence <= first.get(stamp.origin) || stamp.hlc.wall_ms() < self.erasure.at_ms,
            None => stamp.sequence <= deleted.get(stamp.origin),
        };
        // The value of a counter or an extreme may be older than its stamp.
        let has_erased = |version: Record| {
            let is_old =
                |state: &FieldState| !matches!(state, FieldState::Register { stamp, .. } if !is_erased(*stamp));
            !version.exists() || version.visible().any(|(_, state)| is_old(state))
        };
        for (table, keys) in records {
            for key in keys {
                let from = keys::versions(self.owner.id, *table, key);
                let to = [keys::version(&from, Hlc::ZERO), vec![0]].concat();
                let versions = Range { keyspace: keys::HISTORY, from: Bound::Included(from), to };
                self.forget_rows(versions, |_, row| stored(row).map(has_erased)).await?;
            }
        }
        let is_of = |row: &[u8]| {
            let conflict: Conflict = stored(row)?;
            let is_named = records.get(&conflict.table).is_some_and(|keys| keys.contains(&conflict.key));
            Ok(is_named && (is_erased(conflict.loser.stamp) || is_erased(conflict.winner.stamp)))
        };
        self.forget_rows(self.of_tenant(keys::CONFLICT), |_, row| is_of(row)).await?;
        let answers = self.of_tenant(keys::IDEMPOTENCY);
        self.forget_rows(answers, |key, _| Ok(key.ends_with(machine::forget::RECORDS))).await
    }

    async fn forget_rows(
        &self,
        mut range: Range,
        is_wanted: impl Fn(&[u8], &[u8]) -> io::Result<bool>,
    ) -> Result<(), ErasureError> {
        loop {
            let rows = self.next(&mut range).await?;
            if rows.is_empty() {
                return Ok(());
            }
            let mut found = Vec::new();
            for (key, row) in rows {
                if is_wanted(&key, &row)? {
                    found.push((range.keyspace.0, key));
                }
            }
            if !found.is_empty() {
                self.erase(EraseCommand::Rows(found)).await?;
            }
        }
    }
}
