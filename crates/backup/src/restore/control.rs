//! Rebuilds the control plane as it was at the point in time to restore.
//!
//! A backup has the objects (tenants, tables, accounts) as of its own time, and an undo log of their earlier values.
//! So the chain is replayed to its end, and then undone back to the requested point in time. Each link of the chain is
//! one backup; one that `has_objects` contains all objects, which replace the previous ones.
//!
//! Invariant: the replayed state is compared with the summary in a manifest before any change is undone.

use super::{ProgressFn, RestoreSource};
use crate::chain::ChainLink;
use crate::manifest::GroupSummary;
use crate::schedule::part::{CONTROL_PART, to_manifest_summary};
use crate::{Chain, Manifest, defects, invalid_data};
use anyhow::Context as _;
use audit::AuditEvent;
use machine::backups::dump::StateSummary;
use machine::backups::rebuild::{RowLoader, emit_control_objects};
use machine::control::gaps::{TableGap, TableSet};
use machine::control::{ControlState, undo};
use machine::keys;
use model::cluster::Cluster;
use model::{TableId, Tenant, TenantId};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::{Batch, StateStore};

/// The retention of earlier versions of records, in days, by table.
pub(super) type HistoryDays = BTreeMap<(TenantId, TableId), u16>;

/// The control plane at the point in time, and what the data groups need from it.
pub(super) struct RestoredControl {
    /// The description of the cluster in the backups.
    pub(super) cluster: Arc<Cluster>,
    /// The objects at the point in time.
    pub(super) control: ControlState,
    /// The tables whose data the chain has.
    pub(super) tables: TableSet,
    /// The tenants that have left the region between the point in time and the end of the chain.
    pub(super) departed_tenants: BTreeSet<TenantId>,
    /// The size of the audit log at which the replay stopped short of the point in time, because of damage or a
    /// rollback.
    pub(super) stopped_at: Option<u64>,
    /// The number of entries that the audit log has up to the point in time. A region that was cut off has fewer.
    pub(super) audit_size: u64,
    /// The changes of [`HistoryDays`], by the index of the first link of the chain that they apply to.
    pub(super) history_changes: BTreeMap<usize, HistoryDays>,
}

/// Tracks changes of the retention of versions along the chain.
#[derive(Default)]
struct HistoryTracker {
    current: HistoryDays,
    changes: BTreeMap<usize, HistoryDays>,
}

impl HistoryTracker {
    /// Notes the retention at the end of a link. A link in which it is switched on or off keeps versions throughout.
    fn observe(&mut self, index: usize, state_store: &dyn StateStore) -> io::Result<()> {
        for (table, days) in ControlState::history_days(state_store)? {
            if self.current.insert(table, days).unwrap_or(0) != days {
                // Link 0 is a full state and has no changes to apply the setting to.
                let from = if days > 0 { index.max(1) } else { index + 1 };
                self.changes.entry(from).or_default().insert(table, days);
            }
        }
        Ok(())
    }
}

impl RestoreSource {
    /// Rebuilds the control plane in an empty store.
    pub(super) fn restore_control(
        &self,
        chain: &Chain,
        state_store: &Arc<dyn StateStore>,
        progress: ProgressFn<'_>,
    ) -> anyhow::Result<RestoredControl> {
        let mut rows = RowLoader::new(Arc::clone(state_store), None)?;
        let mut history_tracker = HistoryTracker::default();
        let last = chain.links.len() - 1;
        let cutoff_ms = self.cutoff_ms(chain);
        // For backups without an undo log: the last link's first audit log entry, and the objects before that link.
        let mut first_entry = u64::MAX;
        let mut earlier_objects = Vec::new();
        self.for_each_step(chain, (CONTROL_PART, 0), |index, step, file| {
            if index == last && cutoff_ms.is_some() {
                rows.commit(None)?;
                first_entry = StateSummary::from_snapshot(&**state_store)?.audit_size;
                earlier_objects =
                    state_store.scan(keys::DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX)?;
            }
            // A segment lists the objects that exist, and has no deletions.
            if step.has_objects && !self.defect.has(defects::DELETION_NOT_RESTORED) {
                rows.clear_objects();
            }
            file.map_or(Ok(()), |file| {
                self.read_segment(file, progress, |batch| batch.writes().try_for_each(|row| rows.put(row)))
            })?;
            if step.has_objects || index == last {
                rows.commit(None)?;
                verify_control(&**state_store, step.summary_digest)?;
            }
            if step.has_objects && index < last { history_tracker.observe(index, &**state_store) } else { Ok(()) }
        })?;
        let earlier_entries = self.earlier_audit_entries(chain)?;
        let at_end = ControlState::load(&**state_store, &read_description(&**state_store)?)?;
        let mut stopped_at = None;
        match cutoff_ms {
            Some(at_ms) if chain.last.keep_days > 0 => {
                stopped_at = self.replay_later_backups(&chain.last, at_ms, state_store, &mut rows)?
            }
            // Backups of older feature versions (`keep_days` is 0) have no undo log. If the first change in the last
            // link is after the point in time, the objects from before that link are used.
            Some(at_ms) if last > 0 && audit_entry_ms(&**state_store, first_entry)? > Some(at_ms) => {
                let mut batch = Batch::default();
                batch.delete_range(keys::DATA, [0], [u8::MAX]);
                earlier_objects.into_iter().for_each(|(key, value)| batch.put(keys::DATA, key, value));
                state_store.write(batch)?;
            }
            _ => {}
        }
        let mut audit_size = StateSummary::from_snapshot(&**state_store)?.audit_size;
        while audit_size > 0 && audit_entry_ms(&**state_store, audit_size - 1)? > Some(cutoff_ms.unwrap_or(u64::MAX)) {
            audit_size -= 1;
        }
        if let Some(covered) = chain.links.iter().rfind(|link| Some(link.timestamp_ms) <= cutoff_ms) {
            protect_earlier_changes(&**state_store, covered, earlier_entries)?;
        }
        undo::roll_back_to(&**state_store, cutoff_ms.unwrap_or(u64::MAX))?;
        history_tracker.observe(last, &**state_store)?;
        let backed_up_cluster = read_description(&**state_store)?;
        let control = ControlState::load(&**state_store, &backed_up_cluster)?;
        // The description is of the end of a backup, and the topology of the point in time itself.
        let cluster =
            Arc::new(if control.topology.is_adopted() { control.topology.cluster.clone() } else { backed_up_cluster });
        let region_id = cluster.region_by_name(&self.catalog.region).map(|region| region.id);
        let region_id =
            region_id.with_context(|| format!("region {} was not in the cluster at that time", self.catalog.region))?;
        let mut tables = at_end.tables_in(region_id);
        let has_left = |owner: &&Arc<Tenant>| {
            let is_gone = at_end.tenants.get(&owner.id).is_some_and(|later| !later.allows_region(region_id));
            owner.allows_region(region_id) && is_gone && at_end.topology.epoch > control.topology.epoch
        };
        let departed_tenants: BTreeSet<TenantId> =
            control.tenants.values().filter(has_left).map(|owner| owner.id).collect();
        tables.extend(control.tables_in(region_id).into_iter().filter(|(tenant, _)| departed_tenants.contains(tenant)));
        // A table that the backups cover and do not know yet had no records here, or has been destroyed since.
        if Some(chain.last.timestamp_ms) >= self.at_ms {
            let is_unknown =
                |table_key: &(TenantId, TableId)| at_end.all_tables(table_key.0).all(|table| table.id != table_key.1);
            tables.extend(control.tables_in(region_id).into_iter().filter(is_unknown));
            tables.retain(|(tenant, table)| control.gap(region_id, *tenant, *table) != Some(TableGap::All));
        }
        tables.retain(|(tenant, _)| !chain.copied_tenants.contains(tenant));
        Ok(RestoredControl {
            control,
            cluster,
            tables,
            departed_tenants,
            stopped_at,
            audit_size,
            history_changes: history_tracker.changes,
        })
    }

    /// Replays later backups until the control plane is past the point in time, since a region that was cut off learns
    /// of changes late. A break in the chain is no error, because the region's own data does not need these backups: see
    /// [`RestoredControl::stopped_at`].
    fn replay_later_backups(
        &self,
        last: &Manifest,
        at_ms: u64,
        state_store: &Arc<dyn StateStore>,
        rows: &mut RowLoader,
    ) -> anyhow::Result<Option<u64>> {
        let is_past = |state: &GroupSummary| {
            Ok::<_, io::Error>(audit_entry_ms(&**state_store, state.audit_size.saturating_sub(1))? > Some(at_ms))
        };
        let (Some(numbers), mut previous) = (self.catalog.numbers(last.number)?, last.clone()) else { return Ok(None) };
        let mut is_broken = false;
        let mut later = self.catalog.manifests(last.number + 1..=*numbers.end());
        // A gap in the data does not end this: the control plane has an increment of its own, or is unchanged.
        let has_control_changes = |previous: &Manifest, next: &Manifest| {
            next.previous == Some(previous.digest())
                && (next.parts[CONTROL_PART].increment.is_some()
                    || next.parts[CONTROL_PART].summary == previous.parts[CONTROL_PART].summary)
        };
        let continues = |previous: &Manifest, next: &Manifest| {
            has_control_changes(previous, next)
                && next.timeline == previous.timeline
                && (next.continues || !self.defect.has(defects::LATE_CHANGES_LOST))
        };
        while !is_past(&previous.parts[CONTROL_PART].summary)?
            && let Some((_, Ok(next))) = later.next().inspect(|(_, next)| is_broken = next.is_err())
        {
            if !continues(&previous, &next) {
                // A region that was rolled back begins a new chain, and may have learned only then what it had missed.
                is_broken = next.timeline == previous.timeline && !has_control_changes(&previous, &next);
                is_broken &= !self.defect.has(defects::BREAK_IGNORED);
                break;
            }
            // Buffer the increment before any row is stored, so that damage leaves the previous backup's state.
            let part = &next.parts[CONTROL_PART];
            let mut increment = Batch::default();
            let read = part.increment.iter().try_for_each(|segment| {
                self.read_segment(self.open_segment(segment), &|_| {}, |batch| increment.append(batch.as_bytes()))
            });
            match read {
                Err(error) if crate::segment::is_damage(&error) => {
                    is_broken = true;
                    break;
                }
                read => read?,
            }
            if part.summary.objects != previous.parts[CONTROL_PART].summary.objects {
                rows.clear_objects();
            }
            increment.writes().try_for_each(|row| rows.put(row))?;
            rows.commit(None)?;
            previous = next;
        }
        verify_control(&**state_store, previous.parts[CONTROL_PART].summary.digest())?;
        Ok(is_broken.then_some(previous.parts[CONTROL_PART].summary.audit_size))
    }
}

/// Protects changes from before the point in time that a wrong clock may have dated after it, by removing their undo
/// rows. This applies to the first `entries` of the audit log, and to entries that the backup `covered` contains
/// although they are dated after it.
fn protect_earlier_changes(state_store: &dyn StateStore, covered: &ChainLink, entries: u64) -> io::Result<()> {
    let size = covered.steps.get(CONTROL_PART).map_or(0, |step| step.audit_size);
    for (key, _) in state_store.scan(keys::CHANGE, Bound::Unbounded, Bound::Unbounded, true, usize::MAX)? {
        let entry = key.first_chunk().map_or(0, |number| u64::from_be_bytes(*number));
        if entry < entries || entry < size && audit_entry_ms(state_store, entry)? > Some(covered.latest_stamp_ms()) {
            let mut batch = Batch::default();
            batch.delete_range(keys::CHANGE, [0], keys::number(entry + 1));
            return state_store.write(batch);
        }
    }
    Ok(())
}

fn read_description(state_store: &dyn StateStore) -> anyhow::Result<Cluster> {
    let text =
        state_store.get(keys::META, keys::META_DESCRIPTION)?.context("the backup has no description of its cluster")?;
    Ok(Cluster::parse(&String::from_utf8(text)?)?)
}

fn verify_control(state_store: &dyn StateStore, expected: [u8; 32]) -> io::Result<()> {
    let actual = GroupSummary {
        objects: hex::encode(emit_control_objects(state_store, |_| Ok(()))?),
        ..to_manifest_summary(&StateSummary::from_snapshot(state_store)?)
    };
    let reason = "the restored control plane differs from the one that was backed up";
    if actual.digest() == expected { Ok(()) } else { Err(invalid_data(reason)) }
}

/// Returns the time of an entry of the audit log, if it has that entry.
fn audit_entry_ms(state_store: &dyn StateStore, number: u64) -> io::Result<Option<u64>> {
    let leaf = state_store.get(keys::AUDIT_LEAF, &keys::number(number))?;
    Ok(leaf.and_then(|leaf| AuditEvent::decode(&leaf).ok()).map(|event| event.time_ms))
}
