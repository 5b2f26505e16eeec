//! Reads one page of a region's storage for the search for a person.
//!
//! Invariant: a node returns a page only if its replica was up to date, and was neither deleted nor moved during the
//! scan. Otherwise it refuses, and another node is tried.

use super::matcher::{PersonMatcher, ValueLocation};
use super::result::{MATCHES_MAX, PersonSearchResult, SearchCriteria};
use super::terms;
use crate::defects;
use crate::retention::Retention;
use crate::types::MatchPlace;
use audit::{AuditEvent, Detail};
use machine::compat::since;
use machine::control::ControlState;
use machine::control::follow_up::{ResidualData, UNDONE_TABLE};
use machine::control::retention::RetentionKind;
use machine::keys;
use model::codec::decode;
use model::{GroupId, Record, Table, TableId, Tenant};
use replica::call::{Call, CallRegistry};
use replication::Conflict;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use storage::StateStore;
use tokio::time::Instant;
use transport::Peer;

/// The limits of a batch. The scan yields to other tasks between two batches.
const BATCH_ROWS_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 256 << 10;
/// The time after which a page takes no further batch.
const PAGE_TIME_MAX: Duration = Duration::from_millis(500);

/// The position of a search in a region.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum SearchCursor {
    /// An entry of the audit log of a group, or of the next group that has had the tenant.
    Audit(GroupId, u64),
    /// A storage key of the records, versions or conflicts, after its tenant.
    Rows(MatchPlace, Vec<u8>),
    /// A position among the events.
    Events(u64),
}

#[derive(Serialize, Deserialize)]
pub(super) struct ScanForPerson {
    pub criteria: SearchCriteria,
    /// The newest table that the sender knows. A node that lacks it would skip its rows.
    pub last_table: Option<TableId>,
    pub cursor: SearchCursor,
}

impl Call for ScanForPerson {
    const NAME: &'static str = "subjects.scan";
    const TIMEOUT: Duration = Duration::from_secs(10);
    const CROSSES_REGIONS: bool = true;
    type Response = (PersonSearchResult, Option<SearchCursor>);
}

pub(in crate::retention) fn register(calls: &mut CallRegistry, topic: &Arc<Retention>) {
    calls.register(topic, handle_scan);
}

async fn handle_scan(
    topic: Arc<Retention>,
    peer: Peer,
    scan: ScanForPerson,
) -> Option<(PersonSearchResult, Option<SearchCursor>)> {
    let node = &*topic.node;
    let control = topic.node.control();
    let criteria = &scan.criteria;
    let tenant = control.tenants.get(&criteria.tenant).filter(|tenant| tenant.allows_region(peer.region))?;
    (control.all_tables(tenant.id).map(|table| table.id).max() >= scan.last_table).then_some(())?;
    if matches!(scan.cursor, SearchCursor::Events(_))
        && let Some(archive_node) = topic.consumers.archive_node().await
    {
        return node.call(archive_node, &scan).await.ok();
    }
    let group = node.tenant_group_id(tenant.id);
    let placement = node.tenant_location(tenant.id);
    let mut cursor = scan.cursor;
    let mut groups = node.home_group().machine.former_groups(node.tenant_partition(tenant.id));
    groups.insert(group);
    // The platform's group has the entries of a tenant's blocks and saved searches.
    groups.extend((control.feature_version >= since::PLATFORM_ENTRIES).then(|| node.home_group_id()));
    let scanned_group = match &cursor {
        SearchCursor::Events(from) => {
            let (result, next) = topic.consumers.search_events(tenant, &criteria.person, *from).await?;
            return Some((result, next.map(SearchCursor::Events)));
        }
        SearchCursor::Audit(from, _) => *groups.range(*from..).next()?,
        SearchCursor::Rows(..) => (node.serves(tenant.id) && node.check_residency(tenant).is_ok()).then_some(group)?,
    };
    // A replica that lags, or is deleted meanwhile, would miss rows.
    let data = node.data_groups.get(&scanned_group).filter(|_| node.holds(scanned_group))?;
    let deletions = data.group.deletion_count();
    data.group.wait_applied(data.group.commit_index().await?).await.ok()?;
    let state_store = data.machine.read_store();
    let matcher = PersonMatcher::new(node, &control, criteria);
    let has_records = scanned_group == group && tenant.allows_region(node.region.id);
    let mut scanner = PageScanner {
        topic: &topic,
        control: &control,
        tenant,
        criteria,
        state_store: &*state_store,
        has_records,
        matcher,
    };
    let deadline = Instant::now() + PAGE_TIME_MAX;
    let next = loop {
        let has_more = match &mut cursor {
            SearchCursor::Audit(_, next) => scanner.scan_audit_entries(next)?,
            SearchCursor::Rows(placement, from) => scanner.scan_rows(*placement, from)?,
            SearchCursor::Events(_) => false,
        };
        if !has_more {
            let next = groups.range(scanned_group..).nth(1).filter(|_| matches!(cursor, SearchCursor::Audit(..)));
            break next.map(|group| SearchCursor::Audit(*group, 0));
        }
        if Instant::now() >= deadline || scanner.matcher.result.hits.len() > MATCHES_MAX {
            break Some(if let SearchCursor::Audit(_, next) = cursor {
                SearchCursor::Audit(scanned_group, next)
            } else {
                cursor
            });
        }
        tokio::task::yield_now().await;
    };
    scanner.mark_past_matches_doubtful()?;
    let is_intact = node.holds(scanned_group)
        && data.group.deletion_count() == deletions
        && node.tenant_location(tenant.id) == placement;
    is_intact.then_some((scanner.matcher.result, next))
}

/// Scans one page. Its methods return `None` if a row cannot be read, so that another node is tried.
struct PageScanner<'a> {
    topic: &'a Retention,
    control: &'a ControlState,
    tenant: &'a Tenant,
    criteria: &'a SearchCriteria,
    state_store: &'a dyn StateStore,
    /// Whether `state_store` has the tenant's records, and not only entries from before a move.
    has_records: bool,
    matcher: PersonMatcher<'a>,
}

impl PageScanner<'_> {
    /// Matches a batch of rows, and advances `from`. Returns whether there may be more.
    fn scan_rows(&mut self, place: MatchPlace, from: &mut Vec<u8>) -> Option<bool> {
        let (keyspace, kind) = match place {
            MatchPlace::Version => (keys::HISTORY, &b"v"[..]),
            MatchPlace::Conflict => (keys::CONFLICT, &[][..]),
            MatchPlace::Record | MatchPlace::Audit => (keys::DATA, &[][..]),
        };
        let [prefix, end] = [0, 1].map(|next| [kind, &(self.tenant.id.get() + next).to_be_bytes()].concat());
        let start = [&prefix[..], from].concat();
        let rows = self
            .state_store
            .scan_bounded(
                keyspace,
                Bound::Included(&start),
                Bound::Excluded(&end),
                false,
                BATCH_ROWS_MAX,
                BATCH_BYTES_MAX,
            )
            .ok()?;
        for (row, value) in &rows {
            let row = &row[prefix.len()..];
            if place == MatchPlace::Conflict {
                self.scan_conflict(&decode(value).ok()?);
                continue;
            }
            let (table, rest) = row.split_first_chunk()?;
            let Some(table) = self.matcher.table(TableId::new(u32::from_be_bytes(*table))) else {
                // No key begins with this byte, so the rest of the table is skipped.
                *from = [&table[..], &[u8::MAX]].concat();
                return Some(true);
            };
            let key = if place == MatchPlace::Version { rest.get(2..rest.len() - 8)? } else { rest };
            let location = ValueLocation { table: table.id, key: str::from_utf8(key).ok()?, place, time_ms: 0 };
            self.scan_record(table, location, &decode(value).ok()?)?;
        }
        Some(rows.last().map(|(last, _)| *from = [&last[prefix.len()..], &[0]].concat()).is_some())
    }

    fn scan_record(&mut self, table: &Table, location: ValueLocation<'_>, record: &Record) -> Option<()> {
        if !table.is_bucket() {
            self.matcher.match_record(location, record);
        } else if record.exists() {
            let texts = self.topic.buckets.describe(record)?;
            self.matcher
                .match_recording(ValueLocation { key: &texts.id, time_ms: texts.created_ms, ..location }, &texts);
        }
        Some(())
    }

    fn scan_conflict(&mut self, conflict: &Conflict) {
        let Conflict { table, key, field, winner, loser, .. } = conflict;
        for side in [winner, loser] {
            let location =
                ValueLocation { table: *table, key, place: MatchPlace::Conflict, time_ms: side.stamp.hlc.wall_ms() };
            if let Some(value) = &side.value
                && self.matcher.table(*table).is_some_and(|table| !table.is_bucket())
            {
                self.matcher.match_key(location);
                self.matcher.match_stored_value(location, *field, value);
            }
        }
    }

    /// Matches a batch of audit entries, and advances `next`. Returns whether there may be more.
    fn scan_audit_entries(&mut self, next: &mut u64) -> Option<bool> {
        let first = keys::number(*next);
        let leaves = self
            .state_store
            .scan(keys::AUDIT_LEAF, Bound::Included(&first), Bound::Unbounded, false, BATCH_ROWS_MAX)
            .ok()?;
        let Some((last, _)) =
            leaves.last().filter(|_| !self.topic.node.home_group().machine.has_defect(defects::PAST_UNSEARCHED))
        else {
            return Some(false);
        };
        let from = Bound::Included(&first[..]);
        let to = Bound::Included(&last[..]);
        let values = BTreeMap::from_iter(
            self.state_store.scan_bounded(keys::AUDIT_DETAIL, from, to, false, BATCH_ROWS_MAX, BATCH_BYTES_MAX).ok()?,
        );
        // The values may have filled the batch before its last entry.
        let last = values.keys().next_back().unwrap_or(last);
        let name = format!("\"{}\"", self.tenant.name);
        for (index, leaf) in leaves.iter().take_while(|(index, _)| index <= last) {
            if str::from_utf8(leaf).ok()?.contains(&name) {
                self.scan_audit_entry(&AuditEvent::decode(leaf).ok()?, values.get(index))?;
            }
        }
        *next = u64::from_be_bytes(*last.first_chunk()?) + 1;
        Some(leaves.len() == BATCH_ROWS_MAX || leaves.last().is_some_and(|(index, _)| index > last))
    }

    fn scan_audit_entry(&mut self, event: &AuditEvent, values: Option<&Vec<u8>>) -> Option<()> {
        if event.tenant.as_ref() != Some(&self.tenant.name) {
            return Some(());
        }
        let person = &self.criteria.person;
        let resource = event.resource.as_deref().unwrap_or_default();
        let table_path =
            resource.strip_prefix("tenants/").and_then(|rest| rest.split_once('/')?.1.strip_prefix("tables/"));
        let record = table_path.and_then(|rest| rest.split_once("/records/"));
        // The third release named a block by its address.
        let blocked = resource.strip_prefix("blocks/").and_then(|rest| Some(rest.split_once('/')?.0));
        let names_person = match record.map(|(_, key)| key).or(blocked) {
            Some(key) => terms::match_text(person, key.trim_end_matches('*')).is_some(),
            None => table_path.is_none() && values.is_some_and(|values| terms::document_matches(person, values)),
        };
        if names_person {
            let until_ms = event.time_ms.saturating_add(self.control.retention.period_ms(RetentionKind::AuditLog));
            let description = "audit entries with a value as a key or in a query";
            ResidualData::new(description, "entries cannot be changed", Some(until_ms))
                .merge_into(&mut self.matcher.result.remains);
        }
        // The values of a read are lists, without an object inside.
        let values = values.filter(|values| values.iter().skip(1).any(|byte| *byte == b'{'));
        let Some(((name, key), values)) = record.zip(values) else { return Some(()) };
        let Detail { old, new, .. } = Detail::decode(values).ok()?;
        let tables = self.tables_with_name(name, event.time_ms);
        let sides = || old.iter().chain(&new).filter_map(|side| side.as_object());
        if tables.is_empty() && person.has_values {
            let location = ValueLocation {
                table: UNDONE_TABLE,
                key: &format!("{name}/{key}"),
                place: MatchPlace::Audit,
                time_ms: event.time_ms,
            };
            sides().for_each(|side| self.matcher.match_audit_values(location, &event.action, side));
        }
        for table in &tables {
            let location = ValueLocation { table: *table, key, place: MatchPlace::Audit, time_ms: event.time_ms };
            sides().for_each(|side| self.matcher.match_audit_values(location, &event.action, side));
        }
        Some(())
    }

    /// Returns the tables that may have had a name at a time. Swaps and drops give a name to several.
    fn tables_with_name(&self, name: &str, time_ms: u64) -> Vec<TableId> {
        let control = self.control;
        let tenant = self.tenant.id;
        let had_name = |table: &&Table| {
            table.name == name
                || control.former_names.get(&(tenant, table.id)).is_some_and(|names| names.contains(name))
        };
        let candidates = control.all_tables(tenant).filter(had_name).map(|table| table.id);
        let candidates: Vec<TableId> = candidates.filter(|id| self.matcher.table(*id).is_some()).collect();
        let existed = |id: &TableId| {
            control
                .table_sources
                .get(&(tenant, *id))
                .is_none_or(|source| source.point_in_time_ms <= time_ms + model::duration::MINUTE_MS)
        };
        if candidates.iter().any(existed) { candidates.into_iter().filter(existed).collect() } else { candidates }
    }

    /// Marks matches in earlier values of an existing record as doubtful: its key may be somebody else's by now.
    fn mark_past_matches_doubtful(&mut self) -> Option<()> {
        for ((table, key), hit) in &mut self.matcher.result.hits {
            if hit.evidence.place != MatchPlace::Record
                && *table != UNDONE_TABLE
                && !self.control.is_bucket(self.tenant.id, *table)
            {
                let row = self.state_store.get(keys::DATA, &keys::record(self.tenant.id, *table, key)).ok()?;
                hit.evidence.is_doubtful |= !self.has_records
                    || row.is_some_and(|row| decode(&row).is_ok_and(|record: Record| record.exists()));
            }
        }
        Some(())
    }
}
