//! Purges versions of records that are older than their table's `history_days`.

use super::decide::is_destroyed;
use super::round::{RetentionError, propose_purge};
use super::scan::{ScannedRows, TIME_BUDGET, decode_record, is_last_batch, scan_rows};
use super::settled::SettledPartitions;
use machine::control::destroy::DiscardedData;
use machine::keys;
use machine::retention::cleanup::PurgeCommand;
use model::duration::DAY_MS;
use model::{Hlc, TableId, TenantId};
use replica::{DataGroup, Node};
use std::io;
use tokio::time::Instant;

/// The progress of a pass through all versions.
#[derive(Default)]
pub(super) struct VersionPass {
    /// The last row that was scanned.
    after: Option<Vec<u8>>,
    /// The key prefix of the last record whose newest version before the cutoff has been seen.
    current_prefix: Option<Vec<u8>>,
}

/// Returns whether the time ran out while there was something to purge.
pub(super) async fn sweep(
    node: &Node,
    data: &DataGroup,
    pass: &mut VersionPass,
    now_ms: u64,
) -> Result<bool, RetentionError> {
    let deadline = Instant::now() + TIME_BUDGET;
    let mut has_purged = false;
    loop {
        let control = node.control();
        let settled = SettledPartitions::capture(node, data);
        // A table that the control plane has decided to destroy keeps versions for 0 days.
        let history_days = |tenant, table, key: &str| {
            let is_live = !is_destroyed(node, DiscardedData::Table(tenant, table));
            let details = control.details(tenant, table).filter(|_| is_live);
            let is_held = control.retention.holds.contains_key(&tenant)
                || is_live && control.restrictions(tenant, table).contains(key);
            (!is_held && settled.contains_tenant(tenant)).then(|| details.map_or(0, |details| details.history_days))
        };
        let rows = scan_rows(data, keys::HISTORY, (pass.after.as_deref().unwrap_or(b"v"), Some(b"w")))?;
        let versions = pass.find_expired(&rows, now_ms, history_days)?;
        if !versions.is_empty() {
            has_purged = true;
            propose_purge(node, data, PurgeCommand::Versions(versions)).await?;
        }
        if pass.after.is_none() || Instant::now() >= deadline {
            return Ok(has_purged && pass.after.is_some());
        }
        tokio::task::yield_now().await;
    }
}

impl VersionPass {
    /// Returns the keys of the expired versions in `rows`, where each record's are newest first. The first one before
    /// the cutoff stays, because it was still valid at the cutoff. `days` is `None` if all of them stay.
    fn find_expired(
        &mut self,
        rows: &ScannedRows,
        now_ms: u64,
        days: impl Fn(TenantId, TableId, &str) -> Option<u16>,
    ) -> io::Result<Vec<Vec<u8>>> {
        let mut expired = Vec::new();
        for (row, value) in rows {
            // A key is `v`, the tenant (8 bytes), the table (4), the record's key with its length, and the time (8).
            let (prefix, _) = row.split_at(row.len().saturating_sub(8));
            let (tenant, table, _) = keys::parse_record(&row[1..13]);
            let key = String::from_utf8_lossy(prefix.get(15..).unwrap_or_default());
            let Some(days) = days(tenant, table, &key) else { continue };
            if keys::version_start(row) >= Hlc::new(now_ms.saturating_sub(u64::from(days) * DAY_MS), 0) {
                continue;
            }
            let is_first = self.current_prefix.as_deref() != Some(prefix);
            if is_first {
                self.current_prefix = Some(prefix.to_vec());
            }
            // Even the newest version before the cutoff goes if the table keeps no history, or if it is a deletion.
            if !is_first || days == 0 || !decode_record(value)?.exists() {
                expired.push(row.clone());
            }
        }
        match rows.last().filter(|_| !is_last_batch(rows)) {
            Some((row, _)) => self.after = Some(row.clone()),
            None => *self = Self::default(),
        }
        Ok(expired)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{FieldId, FieldState, Record, Value};

    #[test]
    fn history_purge_keeps_record_version_valid_at_cutoff() {
        let state = FieldState::Register { value: Value::Int(1), stamp: Default::default() };
        let value = model::codec::encode(&Record { fields: [(FieldId::new(1), state)].into(), tombstone: None });
        let versions = keys::versions_prefix(TenantId::new(1), TableId::new(1), "only");
        let row = |day: u64| (keys::version(&versions, Hlc::new(day * DAY_MS, 0)), value.clone());
        let mut pass = VersionPass::default();
        let mut expired = |rows: ScannedRows, days: Option<u16>| {
            pass.find_expired(&rows, 10 * DAY_MS, |_, _, key| days.filter(|_| key == "only")).unwrap()
        };
        assert_eq!(expired(vec![row(10), row(5), row(4)], Some(1)), [row(4).0]);
        assert!(expired(vec![row(10), row(5)], Some(1)).is_empty());
        assert!(expired(vec![row(10), row(5), row(4)], None).is_empty(), "a legal hold retains all versions");
    }
}
