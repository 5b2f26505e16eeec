//! Purges versions of records that are older than their table's `history_days`.

use super::decide::is_destroyed;
use super::round::{RetentionError, purge};
use super::scan::{Rows, TIME_BUDGET, decode_record, is_end, rows};
use super::settled::Settled;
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
pub(super) struct Pass {
    /// The last row that was scanned.
    after: Option<Vec<u8>>,
    /// The key prefix of the last record whose newest version before the cutoff has been seen.
    kept_for: Option<Vec<u8>>,
}

/// Returns whether the time ran out while there was something to purge.
pub(super) async fn sweep(node: &Node, data: &DataGroup, pass: &mut Pass, now_ms: u64) -> Result<bool, RetentionError> {
    let until = Instant::now() + TIME_BUDGET;
    let mut has_purged = false;
    loop {
        let control = node.control();
        let settled = Settled::of(node, data);
        // A table that the control plane has decided to destroy keeps versions for 0 days.
        let days = |tenant, table, key: &str| {
            let is_kept = !is_destroyed(node, DiscardedData::Table(tenant, table));
            let details = control.details(tenant, table).filter(|_| is_kept);
            let is_held = control.retention.holds.contains_key(&tenant)
                || is_kept && control.restrictions(tenant, table).contains(key);
            (!is_held && settled.has_tenant(tenant)).then(|| details.map_or(0, |details| details.history_days))
        };
        let rows = rows(data, keys::HISTORY, (pass.after.as_deref().unwrap_or(b"v"), Some(b"w")))?;
        let versions = pass.outdated(&rows, now_ms, days)?;
        if !versions.is_empty() {
            has_purged = true;
            purge(node, data, PurgeCommand::Versions(versions)).await?;
        }
        if pass.after.is_none() || Instant::now() >= until {
            return Ok(has_purged && pass.after.is_some());
        }
        tokio::task::yield_now().await;
    }
}

impl Pass {
    /// Returns the keys of the expired versions in `rows`, where each record's are newest first. The first one before
    /// the cutoff stays, because it was still valid at the cutoff. `days` is `None` if all of them stay.
    fn outdated(
        &mut self,
        rows: &Rows,
        now_ms: u64,
        days: impl Fn(TenantId, TableId, &str) -> Option<u16>,
    ) -> io::Result<Vec<Vec<u8>>> {
        let mut outdated = Vec::new();
        for (row, value) in rows {
            // A key is `v`, the tenant (8 bytes), the table (4), the record's key with its length, and the time (8).
            let (prefix, _) = row.split_at(row.len().saturating_sub(8));
            let (tenant, table, _) = keys::parse_record(&row[1..13]);
            let key = String::from_utf8_lossy(prefix.get(15..).unwrap_or_default());
            let Some(days) = days(tenant, table, &key) else { continue };
            if keys::version_start(row) >= Hlc::new(now_ms.saturating_sub(u64::from(days) * DAY_MS), 0) {
                continue;
            }
            let is_first = self.kept_for.as_deref() != Some(prefix);
            if is_first {
                self.kept_for = Some(prefix.to_vec());
            }
            // Even the newest version before the cutoff goes if the table keeps no history, or if it is a deletion.
            if !is_first || days == 0 || !decode_record(value)?.exists() {
                outdated.push(row.clone());
            }
        }
        match rows.last().filter(|_| !is_end(rows)) {
            Some((row, _)) => self.after = Some(row.clone()),
            None => *self = Self::default(),
        }
        Ok(outdated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{FieldId, FieldState, Record, Value};

    #[test]
    fn the_version_that_was_valid_when_the_kept_time_began_survives_every_pass() {
        let state = FieldState::Register { value: Value::Int(1), stamp: Default::default() };
        let value = model::codec::encode(&Record { fields: [(FieldId::new(1), state)].into(), tombstone: None });
        let versions = keys::versions(TenantId::new(1), TableId::new(1), "only");
        let row = |day: u64| (keys::version(&versions, Hlc::new(day * DAY_MS, 0)), value.clone());
        let mut pass = Pass::default();
        let mut outdated = |rows: Rows, days: Option<u16>| {
            pass.outdated(&rows, 10 * DAY_MS, |_, _, key| days.filter(|_| key == "only")).unwrap()
        };
        assert_eq!(outdated(vec![row(10), row(5), row(4)], Some(1)), [row(4).0]);
        assert!(outdated(vec![row(10), row(5)], Some(1)).is_empty());
        assert!(outdated(vec![row(10), row(5), row(4)], None).is_empty(), "a legal hold retains all versions");
    }
}
