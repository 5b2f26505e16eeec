//! Rebuilds the control plane as it was at the point in time to restore.
//!
//! A backup has the objects (tenants, tables, accounts) as of its own time, and an undo log of their earlier values.
//! So the chain is replayed to its end, and then undone back to the requested point in time. Each link of the chain is
//! one backup; one that `has_objects` contains all objects, which replace the previous ones.
//!
//! Invariant: the replayed state is compared with the summary in a manifest before any change is undone.

use super::{Progress, Source};
use crate::chain::Link;
use crate::manifest::State;
use crate::schedule::part::{CONTROL, state_of};
use crate::{Chain, Manifest, defects, invalid};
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
pub(super) type History = BTreeMap<(TenantId, TableId), u16>;

/// The control plane at the point in time, and what the data groups need from it.
pub(super) struct Plane {
    /// The description of the cluster in the backups.
    pub(super) cluster: Arc<Cluster>,
    /// The objects at the point in time.
    pub(super) control: ControlState,
    /// The tables whose data the chain has.
    pub(super) tables: TableSet,
    /// The tenants that have left the region between the point in time and the end of the chain.
    pub(super) left: BTreeSet<TenantId>,
    /// The size of the audit log at which the replay stopped short of the point in time, because of damage or a
    /// rollback.
    pub(super) stopped_at: Option<u64>,
    /// The number of entries that the audit log has up to the point in time. A region that was cut off has fewer.
    pub(super) entries_until: u64,
    /// The changes of [`HistoryDays`], by the index of the first link of the chain that they apply to.
    pub(super) history: BTreeMap<usize, History>,
}

/// Tracks changes of the retention of versions along the chain.
#[derive(Default)]
struct Histories {
    known: History,
    changes: BTreeMap<usize, History>,
}

impl Histories {
    /// Notes the retention at the end of a link. A link in which it is switched on or off keeps versions throughout.
    fn observe(&mut self, index: usize, space: &dyn StateStore) -> io::Result<()> {
        for (table, days) in ControlState::history_days(space)? {
            if self.known.insert(table, days).unwrap_or(0) != days {
                // Link 0 is a full state and has no changes to apply the setting to.
                let from = if days > 0 { index.max(1) } else { index + 1 };
                self.changes.entry(from).or_default().insert(table, days);
            }
        }
        Ok(())
    }
}

impl Source {
    /// Rebuilds the control plane in an empty store.
    pub(super) fn control(
        &self,
        chain: &Chain,
        space: &Arc<dyn StateStore>,
        progress: Progress<'_>,
    ) -> anyhow::Result<Plane> {
        let mut rows = RowLoader::new(Arc::clone(space), None)?;
        let mut histories = Histories::default();
        let last = chain.links.len() - 1;
        let cut_ms = self.cut_ms(chain);
        // For backups without an undo log: the last link's first audit log entry, and the objects before that link.
        let mut first_entry = u64::MAX;
        let mut before = Vec::new();
        self.steps(chain, (CONTROL, 0), |index, step, file| {
            if index == last && cut_ms.is_some() {
                rows.commit(None)?;
                first_entry = StateSummary::from_snapshot(&**space)?.audit_size;
                before = space.scan(keys::DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX)?;
            }
            // A segment lists the objects that exist, and has no deletions.
            if step.has_objects && !self.defect.has(defects::DELETION_NOT_RESTORED) {
                rows.clear_objects();
            }
            file.map_or(Ok(()), |file| {
                self.read(file, progress, |batch| batch.writes().try_for_each(|row| rows.put(row)))
            })?;
            if step.has_objects || index == last {
                rows.commit(None)?;
                verify(&**space, step.state)?;
            }
            if step.has_objects && index < last { histories.observe(index, &**space) } else { Ok(()) }
        })?;
        let earlier_entries = self.earlier_entries(chain)?;
        let at_end = ControlState::load(&**space, &description(&**space)?)?;
        let mut stopped_at = None;
        match cut_ms {
            Some(at_ms) if chain.last.keep_days > 0 => {
                stopped_at = self.advance(&chain.last, at_ms, space, &mut rows)?
            }
            // Backups of older feature versions (`keep_days` is 0) have no undo log. If the first change in the last
            // link is after the point in time, the objects from before that link are used.
            Some(at_ms) if last > 0 && entry_ms(&**space, first_entry)? > Some(at_ms) => {
                let mut batch = Batch::default();
                batch.delete_range(keys::DATA, [0], [u8::MAX]);
                before.into_iter().for_each(|(key, value)| batch.put(keys::DATA, key, value));
                space.write(batch)?;
            }
            _ => {}
        }
        let mut entries_until = StateSummary::from_snapshot(&**space)?.audit_size;
        while entries_until > 0 && entry_ms(&**space, entries_until - 1)? > Some(cut_ms.unwrap_or(u64::MAX)) {
            entries_until -= 1;
        }
        if let Some(covered) = chain.links.iter().rfind(|link| Some(link.moment_ms) <= cut_ms) {
            keep_earlier(&**space, covered, earlier_entries)?;
        }
        undo::roll_back_to(&**space, cut_ms.unwrap_or(u64::MAX))?;
        histories.observe(last, &**space)?;
        let described = description(&**space)?;
        let control = ControlState::load(&**space, &described)?;
        // The description is of the end of a backup, and the topology of the point in time itself.
        let cluster =
            Arc::new(if control.topology.is_adopted() { control.topology.cluster.clone() } else { described });
        let here = cluster.region_by_name(&self.catalog.region).map(|region| region.id);
        let here =
            here.with_context(|| format!("region {} was not in the cluster at that time", self.catalog.region))?;
        let mut tables = at_end.tables_in(here);
        let has_left = |owner: &&Arc<Tenant>| {
            let is_gone = at_end.tenants.get(&owner.id).is_some_and(|later| !later.allows_region(here));
            owner.allows_region(here) && is_gone && at_end.topology.epoch > control.topology.epoch
        };
        let left: BTreeSet<TenantId> = control.tenants.values().filter(has_left).map(|owner| owner.id).collect();
        tables.extend(control.tables_in(here).into_iter().filter(|(tenant, _)| left.contains(tenant)));
        // A table that the backups cover and do not know yet had no records here, or has been destroyed since.
        if Some(chain.last.moment_ms) >= self.at_ms {
            let is_unknown = |of: &(TenantId, TableId)| at_end.all_tables(of.0).all(|table| table.id != of.1);
            tables.extend(control.tables_in(here).into_iter().filter(is_unknown));
            tables.retain(|(tenant, table)| control.gap(here, *tenant, *table) != Some(TableGap::All));
        }
        tables.retain(|(tenant, _)| !chain.copied.contains(tenant));
        Ok(Plane { control, cluster, tables, left, stopped_at, entries_until, history: histories.changes })
    }

    /// Replays later backups until the control plane is past the point in time, since a region that was cut off learns
    /// of changes late. A break in the chain is no error, because the region's own data does not need these backups: see
    /// [`Plane::stopped_at`].
    fn advance(
        &self,
        last: &Manifest,
        at_ms: u64,
        space: &Arc<dyn StateStore>,
        rows: &mut RowLoader,
    ) -> anyhow::Result<Option<u64>> {
        let is_past =
            |state: &State| Ok::<_, io::Error>(entry_ms(&**space, state.audit_size.saturating_sub(1))? > Some(at_ms));
        let (Some(numbers), mut before) = (self.catalog.numbers(last.number)?, last.clone()) else { return Ok(None) };
        let mut is_broken = false;
        let mut later = self.catalog.manifests(last.number + 1..=*numbers.end());
        // A gap in the data does not end this: the control plane has an increment of its own, or is unchanged.
        let has_control_changes = |before: &Manifest, next: &Manifest| {
            next.previous == Some(before.digest())
                && (next.parts[CONTROL].increment.is_some() || next.parts[CONTROL].state == before.parts[CONTROL].state)
        };
        let continues = |before: &Manifest, next: &Manifest| {
            has_control_changes(before, next)
                && next.timeline == before.timeline
                && (next.continues || !self.defect.has(defects::LATE_CHANGES_LOST))
        };
        while !is_past(&before.parts[CONTROL].state)?
            && let Some((_, Ok(next))) = later.next().inspect(|(_, next)| is_broken = next.is_err())
        {
            if !continues(&before, &next) {
                // A region that was rolled back begins a new chain, and may have learned only then what it had missed.
                is_broken = next.timeline == before.timeline && !has_control_changes(&before, &next);
                is_broken &= !self.defect.has(defects::BREAK_IGNORED);
                break;
            }
            // Buffer the increment before any row is stored, so that damage leaves the previous backup's state.
            let part = &next.parts[CONTROL];
            let mut increment = Batch::default();
            let read = part
                .increment
                .iter()
                .try_for_each(|one| self.read(self.open(one), &|_| {}, |all| increment.append(all.as_bytes())));
            match read {
                Err(error) if crate::segment::is_damage(&error) => {
                    is_broken = true;
                    break;
                }
                read => read?,
            }
            if part.state.objects != before.parts[CONTROL].state.objects {
                rows.clear_objects();
            }
            increment.writes().try_for_each(|row| rows.put(row))?;
            rows.commit(None)?;
            before = next;
        }
        verify(&**space, before.parts[CONTROL].state.digest())?;
        Ok(is_broken.then_some(before.parts[CONTROL].state.audit_size))
    }
}

/// Removes the undo rows of changes from before the point in time, which a wrong clock may have dated after it: those
/// of the first entries of the audit log, and those in an earlier backup that are dated after that backup.
fn keep_earlier(space: &dyn StateStore, covered: &Link, entries: u64) -> io::Result<()> {
    let size = covered.steps.get(CONTROL).map_or(0, |step| step.audit_size);
    for (key, _) in space.scan(keys::CHANGE, Bound::Unbounded, Bound::Unbounded, true, usize::MAX)? {
        let entry = key.first_chunk().map_or(0, |number| u64::from_be_bytes(*number));
        if entry < entries || entry < size && entry_ms(space, entry)? > Some(covered.latest_ms()) {
            let mut batch = Batch::default();
            batch.delete_range(keys::CHANGE, [0], keys::number(entry + 1));
            return space.write(batch);
        }
    }
    Ok(())
}

fn description(space: &dyn StateStore) -> anyhow::Result<Cluster> {
    let text =
        space.get(keys::META, keys::META_DESCRIPTION)?.context("the backup has no description of its cluster")?;
    Ok(Cluster::parse(&String::from_utf8(text)?)?)
}

fn verify(space: &dyn StateStore, expected: [u8; 32]) -> io::Result<()> {
    let found = State {
        objects: hex::encode(emit_control_objects(space, |_| Ok(()))?),
        ..state_of(&StateSummary::from_snapshot(space)?)
    };
    let reason = "the restored control plane differs from the one that was backed up";
    if found.digest() == expected { Ok(()) } else { Err(invalid(reason)) }
}

/// Returns the time of an entry of the audit log, if it has that entry.
fn entry_ms(space: &dyn StateStore, number: u64) -> io::Result<Option<u64>> {
    let leaf = space.get(keys::AUDIT_LEAF, &keys::number(number))?;
    Ok(leaf.and_then(|leaf| AuditEvent::decode(&leaf).ok()).map(|event| event.time_ms))
}
