//! Reads one page of a region's storage for the search for a person.
//!
//! Invariant: a node returns a page only if its replica was up to date, and was neither deleted nor moved during the
//! scan. Otherwise it refuses, and another node is tried.

use super::found::{Found, MATCHES_MAX, Sought};
use super::judge::{At, Judge};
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
const ROWS: usize = 256;
const BYTES: usize = 256 << 10;
/// The time after which a page takes no further batch.
const PAGE_TIME: Duration = Duration::from_millis(500);

/// The position of a search in a region.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Cursor {
    /// An entry of the audit log of a group, or of the next group that has had the tenant.
    Audit(GroupId, u64),
    /// A storage key of the records, versions or conflicts, after its tenant.
    Rows(MatchPlace, Vec<u8>),
    /// A position among the events.
    Events(u64),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Scan {
    pub sought: Sought,
    /// The newest table that the sender knows. A node that lacks it would skip its rows.
    pub last_table: Option<TableId>,
    pub cursor: Cursor,
}

impl Call for Scan {
    const NAME: &'static str = "subjects.scan";
    const TIMEOUT: Duration = Duration::from_secs(10);
    const CROSSES_REGIONS: bool = true;
    type Response = (Found, Option<Cursor>);
}

pub(in crate::retention) fn register(calls: &mut CallRegistry, topic: &Arc<Retention>) {
    calls.register(topic, serve);
}

async fn serve(topic: Arc<Retention>, peer: Peer, scan: Scan) -> Option<(Found, Option<Cursor>)> {
    let node = &*topic.node;
    let control = topic.node.control();
    let sought = &scan.sought;
    let owner = control.tenants.get(&sought.tenant).filter(|owner| owner.allows_region(peer.region))?;
    (control.all_tables(owner.id).map(|table| table.id).max() >= scan.last_table).then_some(())?;
    if matches!(scan.cursor, Cursor::Events(_))
        && let Some(keeper) = topic.consumers.archive_keeper().await
    {
        return node.call(keeper, &scan).await.ok();
    }
    let group = node.tenant_group_id(owner.id);
    let place = node.tenant_location(owner.id);
    let mut cursor = scan.cursor;
    let mut groups = node.home_group().machine.former_groups(node.tenant_partition(owner.id));
    groups.insert(group);
    // The platform's group has the entries of a tenant's blocks and saved searches.
    groups.extend((control.feature_version >= since::PLATFORM_ENTRIES).then(|| node.home_group_id()));
    let read = match &cursor {
        Cursor::Events(from) => {
            let (found, next) = topic.consumers.search_events(owner, &sought.person, *from).await?;
            return Some((found, next.map(Cursor::Events)));
        }
        Cursor::Audit(from, _) => *groups.range(*from..).next()?,
        Cursor::Rows(..) => (node.serves(owner.id) && node.check_residency(owner).is_ok()).then_some(group)?,
    };
    // A replica that lags, or is deleted meanwhile, would miss rows.
    let data = node.data_groups.get(&read).filter(|_| node.holds(read))?;
    let deletions = data.group.deletion_count();
    data.group.wait_applied(data.group.commit_index().await?).await.ok()?;
    let space = data.machine.read_store();
    let judge = Judge::new(node, &control, sought);
    let has_records = read == group && owner.allows_region(node.region.id);
    let mut page = Page { topic: &topic, control: &control, owner, sought, space: &*space, has_records, judge };
    let until = Instant::now() + PAGE_TIME;
    let next = loop {
        let has_more = match &mut cursor {
            Cursor::Audit(_, next) => page.entries(next)?,
            Cursor::Rows(place, from) => page.rows(*place, from)?,
            Cursor::Events(_) => false,
        };
        if !has_more {
            let next = groups.range(read..).nth(1).filter(|_| matches!(cursor, Cursor::Audit(..)));
            break next.map(|group| Cursor::Audit(*group, 0));
        }
        if Instant::now() >= until || page.judge.found.hits.len() > MATCHES_MAX {
            break Some(if let Cursor::Audit(_, next) = cursor { Cursor::Audit(read, next) } else { cursor });
        }
        tokio::task::yield_now().await;
    };
    page.doubt_past()?;
    let is_intact =
        node.holds(read) && data.group.deletion_count() == deletions && node.tenant_location(owner.id) == place;
    is_intact.then_some((page.judge.found, next))
}

/// Scans one page. Its methods return `None` if a row cannot be read, so that another node is tried.
struct Page<'a> {
    topic: &'a Retention,
    control: &'a ControlState,
    owner: &'a Tenant,
    sought: &'a Sought,
    space: &'a dyn StateStore,
    /// Whether `state_store` has the tenant's records, and not only entries from before a move.
    has_records: bool,
    judge: Judge<'a>,
}

impl Page<'_> {
    /// Matches a batch of rows, and advances `from`. Returns whether there may be more.
    fn rows(&mut self, place: MatchPlace, from: &mut Vec<u8>) -> Option<bool> {
        let (keyspace, kind) = match place {
            MatchPlace::Version => (keys::HISTORY, &b"v"[..]),
            MatchPlace::Conflict => (keys::CONFLICT, &[][..]),
            MatchPlace::Record | MatchPlace::Audit => (keys::DATA, &[][..]),
        };
        let [prefix, end] = [0, 1].map(|next| [kind, &(self.owner.id.get() + next).to_be_bytes()].concat());
        let start = [&prefix[..], from].concat();
        let rows = self
            .space
            .scan_bounded(keyspace, Bound::Included(&start), Bound::Excluded(&end), false, ROWS, BYTES)
            .ok()?;
        for (row, value) in &rows {
            let row = &row[prefix.len()..];
            if place == MatchPlace::Conflict {
                self.conflict(&decode(value).ok()?);
                continue;
            }
            let (table, rest) = row.split_first_chunk()?;
            let Some(table) = self.judge.table(TableId::new(u32::from_be_bytes(*table))) else {
                // No key begins with this byte, so the rest of the table is skipped.
                *from = [&table[..], &[u8::MAX]].concat();
                return Some(true);
            };
            let key = if place == MatchPlace::Version { rest.get(2..rest.len() - 8)? } else { rest };
            let at = At { table: table.id, key: str::from_utf8(key).ok()?, place, ms: 0 };
            self.record(table, at, &decode(value).ok()?)?;
        }
        Some(rows.last().map(|(last, _)| *from = [&last[prefix.len()..], &[0]].concat()).is_some())
    }

    fn record(&mut self, table: &Table, at: At<'_>, record: &Record) -> Option<()> {
        if !table.is_bucket() {
            self.judge.record(at, record);
        } else if record.exists() {
            let described = self.topic.buckets.describe(record)?;
            self.judge.recording(At { key: &described.id, ms: described.created_ms, ..at }, &described);
        }
        Some(())
    }

    fn conflict(&mut self, conflict: &Conflict) {
        let Conflict { table, key, field, winner, loser, .. } = conflict;
        for side in [winner, loser] {
            let at = At { table: *table, key, place: MatchPlace::Conflict, ms: side.stamp.hlc.wall_ms() };
            if let Some(value) = &side.value
                && self.judge.table(*table).is_some_and(|table| !table.is_bucket())
            {
                self.judge.key(at);
                self.judge.stored(at, *field, value);
            }
        }
    }

    /// Matches a batch of audit entries, and advances `next`. Returns whether there may be more.
    fn entries(&mut self, next: &mut u64) -> Option<bool> {
        let first = keys::number(*next);
        let leaves = self.space.scan(keys::AUDIT_LEAF, Bound::Included(&first), Bound::Unbounded, false, ROWS).ok()?;
        let Some((last, _)) =
            leaves.last().filter(|_| !self.topic.node.home_group().machine.has_defect(defects::PAST_UNSEARCHED))
        else {
            return Some(false);
        };
        let from = Bound::Included(&first[..]);
        let to = Bound::Included(&last[..]);
        let values =
            BTreeMap::from_iter(self.space.scan_bounded(keys::AUDIT_DETAIL, from, to, false, ROWS, BYTES).ok()?);
        // The values may have filled the batch before its last entry.
        let last = values.keys().next_back().unwrap_or(last);
        let name = format!("\"{}\"", self.owner.name);
        for (index, leaf) in leaves.iter().take_while(|(index, _)| index <= last) {
            if str::from_utf8(leaf).ok()?.contains(&name) {
                self.entry(&AuditEvent::decode(leaf).ok()?, values.get(index))?;
            }
        }
        *next = u64::from_be_bytes(*last.first_chunk()?) + 1;
        Some(leaves.len() == ROWS || leaves.last().is_some_and(|(index, _)| index > last))
    }

    fn entry(&mut self, event: &AuditEvent, values: Option<&Vec<u8>>) -> Option<()> {
        if event.tenant.as_ref() != Some(&self.owner.name) {
            return Some(());
        }
        let person = &self.sought.person;
        let resource = event.resource.as_deref().unwrap_or_default();
        let of_table =
            resource.strip_prefix("tenants/").and_then(|rest| rest.split_once('/')?.1.strip_prefix("tables/"));
        let record = of_table.and_then(|rest| rest.split_once("/records/"));
        // The third release named a block by its address.
        let blocked = resource.strip_prefix("blocks/").and_then(|rest| Some(rest.split_once('/')?.0));
        let names_person = match record.map(|(_, key)| key).or(blocked) {
            Some(key) => terms::in_text(person, key.trim_end_matches('*')).is_some(),
            None => of_table.is_none() && values.is_some_and(|values| terms::in_document(person, values)),
        };
        if names_person {
            let until_ms = event.time_ms.saturating_add(self.control.retention.period_ms(RetentionKind::AuditLog));
            let what = "audit entries with a value as a key or in a query";
            ResidualData::new(what, "entries cannot be changed", Some(until_ms))
                .merge_into(&mut self.judge.found.remains);
        }
        // The values of a read are lists, without an object inside.
        let values = values.filter(|values| values.iter().skip(1).any(|byte| *byte == b'{'));
        let Some(((name, key), values)) = record.zip(values) else { return Some(()) };
        let Detail { old, new, .. } = Detail::decode(values).ok()?;
        let tables = self.tables_named(name, event.time_ms);
        let sides = || old.iter().chain(&new).filter_map(|side| side.as_object());
        if tables.is_empty() && person.has_values {
            let at =
                At { table: UNDONE_TABLE, key: &format!("{name}/{key}"), place: MatchPlace::Audit, ms: event.time_ms };
            sides().for_each(|side| self.judge.audited(at, &event.action, side));
        }
        for table in &tables {
            let at = At { table: *table, key, place: MatchPlace::Audit, ms: event.time_ms };
            sides().for_each(|side| self.judge.audited(at, &event.action, side));
        }
        Some(())
    }

    /// Returns the tables that may have had a name at a time. Swaps and drops give a name to several.
    fn tables_named(&self, name: &str, at_ms: u64) -> Vec<TableId> {
        let control = self.control;
        let tenant = self.owner.id;
        let had_name = |table: &&Table| {
            table.name == name
                || control.former_names.get(&(tenant, table.id)).is_some_and(|names| names.contains(name))
        };
        let named = control.all_tables(tenant).filter(had_name).map(|table| table.id);
        let named: Vec<TableId> = named.filter(|id| self.judge.table(*id).is_some()).collect();
        let existed = |id: &TableId| {
            control
                .table_sources
                .get(&(tenant, *id))
                .is_none_or(|of| of.point_in_time_ms <= at_ms + model::duration::MINUTE_MS)
        };
        if named.iter().any(existed) { named.into_iter().filter(existed).collect() } else { named }
    }

    /// Marks matches in earlier values of an existing record as doubtful: its key may be somebody else's by now.
    fn doubt_past(&mut self) -> Option<()> {
        for ((table, key), hit) in &mut self.judge.found.hits {
            if hit.evidence.place != MatchPlace::Record
                && *table != UNDONE_TABLE
                && !self.control.is_bucket(self.owner.id, *table)
            {
                let row = self.space.get(keys::DATA, &keys::record(self.owner.id, *table, key)).ok()?;
                hit.evidence.is_doubtful |= !self.has_records
                    || row.is_some_and(|row| decode(&row).is_ok_and(|record: Record| record.exists()));
            }
        }
        Some(())
    }
}
