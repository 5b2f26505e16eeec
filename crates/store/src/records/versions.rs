//! Selects the versions of a record that a session sees. A change of only hidden fields is no version for it.

use machine::history::RecordVersion;
use machine::reads::reader::PartitionReader;
use model::{FieldId, Hlc, Stamp, Value};
use replica::auth::authorize::AuthorizedTable;
use replica::release::mask::mask_record;
use std::io;

/// The number of stored versions that one page looks at behind a field mask. The page may be short then.
const SCANNED_VERSIONS_MAX: usize = 5_000;

/// Versions, newest first, and the time before which the next page continues, if there may be one.
type StoredVersionPage = (Vec<RecordVersion>, Option<Hlc>);

/// Returns a page of a record's versions up to `until`; without a `limit`, only the record's state at that time.
pub(super) fn read_page(
    reader: &PartitionReader,
    target: &AuthorizedTable,
    key: &str,
    until: Hlc,
    limit: Option<usize>,
) -> io::Result<StoredVersionPage> {
    let tenant = target.tenant.id;
    let table = target.table.id;
    let oldest = if is_history_retained(target) { reader.oldest_version(tenant, table, key)? } else { None };
    let Some(oldest) = oldest else {
        // A record that has not changed since history was enabled has only its current version.
        let Some((record, _)) = reader.record(tenant, table, key)? else { return Ok(StoredVersionPage::default()) };
        let visible = mask_record(target, key, &record);
        let start_hlc = visible.version().hlc;
        let exists = visible.exists();
        return Ok((if exists && start_hlc <= until { vec![(start_hlc, record)] } else { Vec::new() }, None));
    };
    let (mut versions, next) = match limit {
        Some(limit) if !target.mask.allows_all() => visible_changes(reader, target, key, until, limit)?,
        _ => {
            let (versions, more) = reader.versions(tenant, table, key, until, limit.unwrap_or(1))?;
            let next = versions.last().filter(|_| more).map(|(start_hlc, _)| *start_hlc);
            (versions, next)
        }
    };
    if let Some(start_hlc) = visible_start(target, key, &oldest) {
        match versions.last_mut() {
            Some((last, _)) if *last == oldest.0 => *last = start_hlc,
            None if (start_hlc..oldest.0).contains(&until) => versions.push((start_hlc, oldest.1)),
            _ => {}
        }
    }
    Ok((versions, next))
}

pub(super) fn is_history_enabled(target: &AuthorizedTable) -> bool {
    target.details.as_ref().is_some_and(|details| details.history_days > 0)
}

/// Returns whether the table keeps versions now, if only because of a legal hold.
pub(super) fn is_history_retained(target: &AuthorizedTable) -> bool {
    target.control.version_days(target.tenant.id, target.table.id) > 0
}

/// Returns whether an unfinished erasure hides a version: it began before `until`, or has an older value.
pub(super) fn is_erased(
    target: &AuthorizedTable,
    key: &str,
    until: Option<Hlc>,
    (start_hlc, record): &RecordVersion,
) -> bool {
    let has_older =
        |until: Hlc| mask_record(target, key, record).visible_fields().any(|(_, state)| state.stamp().hlc <= until);
    until.is_some_and(|until| *start_hlc <= until || has_older(until))
}

/// Returns a page of the versions that differ from their predecessors in the fields that the session may see.
fn visible_changes(
    reader: &PartitionReader,
    target: &AuthorizedTable,
    key: &str,
    until: Hlc,
    limit: usize,
) -> io::Result<StoredVersionPage> {
    let tenant = target.tenant.id;
    let table = target.table.id;
    let (stored, more) = reader.versions(tenant, table, key, until, SCANNED_VERSIONS_MAX)?;
    let last = stored.last().filter(|_| more).map(|(start_hlc, _)| *start_hlc);
    let predecessor = match last {
        Some(last) => reader.versions(tenant, table, key, Hlc::from_bits(last.bits().saturating_sub(1)), 1)?.0.pop(),
        None => None,
    };
    let mut versions = Vec::new();
    let mut before = predecessor.as_ref().map(|older| visible_state(target, key, older)).unwrap_or_default();
    for version in stored.into_iter().rev() {
        let after = visible_state(target, key, &version);
        if after != before {
            versions.push(version);
        }
        before = after;
    }
    versions.reverse();
    let is_truncated = versions.len() > limit;
    versions.truncate(limit);
    let next = if is_truncated {
        versions.last().map(|(start_hlc, _)| *start_hlc)
    } else {
        last.filter(|_| predecessor.is_some())
    };
    Ok((versions, next))
}

/// Returns the fields of a version that the session sees; none if the record does not exist for it.
fn visible_state(target: &AuthorizedTable, key: &str, (_, record): &RecordVersion) -> Vec<(FieldId, Stamp, Value)> {
    let visible = mask_record(target, key, record);
    visible.visible_fields().map(|(id, state)| (id, state.stamp(), state.value())).collect()
}

/// Returns the time of the last visible change, if the oldest kept version began later, with a change of hidden fields.
fn visible_start(target: &AuthorizedTable, key: &str, (start_hlc, record): &RecordVersion) -> Option<Hlc> {
    if target.mask.allows_all() {
        return None;
    }
    let visible = mask_record(target, key, record);
    (visible.exists() && visible.version() < record.version()).then(|| visible.version().hlc.min(*start_hlc))
}
