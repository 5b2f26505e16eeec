//! Rebuilds the control plane as it was at the moment.
//!
//! A backup has its objects as they were at the backup's end, and their earlier values, which lead back to the moment.

use super::{Progress, Source, invalid};
use crate::manifest::State;
use crate::schedule::write::{CONTROL, state_of};
use crate::{Chain, Manifest};
use anyhow::Context as _;
use audit::AuditEvent;
use machine::control::{Control, undo};
use machine::moment::Moment;
use machine::rebuild::{Rows, objects};
use machine::{Defect, keys};
use model::cluster::Cluster;
use model::{TableId, TenantId};
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::{Batch, StateStore};

/// The days for which tables keep earlier versions.
pub(super) type History = BTreeMap<(TenantId, TableId), u16>;

/// A rebuilt control plane.
pub(super) struct Plane {
    /// The description of the cluster in the backups.
    pub(super) cluster: Arc<Cluster>,
    /// The objects at the moment.
    pub(super) control: Control,
    /// The changes of the tables' times for versions, by the place of the first backup for which they count.
    pub(super) history: BTreeMap<usize, History>,
}

/// Follows the times for versions through the backups.
#[derive(Default)]
struct Histories {
    known: History,
    changes: BTreeMap<usize, History>,
}

impl Histories {
    /// Takes the times at the end of a backup. Versions are kept for all of a backup in which that begins or ends.
    fn take(&mut self, place: usize, space: &dyn StateStore) -> io::Result<()> {
        for (table, days) in Control::history_days(space)? {
            if self.known.insert(table, days).unwrap_or(0) != days {
                let from = if days > 0 { place.max(1) } else { place + 1 };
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
        let (mut rows, mut histories) = (Rows::new(Arc::clone(space), None)?, Histories::default());
        let (last, cut_ms) = (chain.links.len() - 1, self.cut_ms(chain));
        let (mut first_entry, mut before) = (u64::MAX, Vec::new());
        self.steps(chain, (CONTROL, 0), |place, step, file| {
            if place == last && cut_ms.is_some() {
                rows.settle(None)?;
                first_entry = Moment::of(&**space)?.audit_size;
                before = space.scan(keys::DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX)?;
            }
            if step.has_objects && !self.defect.has(Defect::DeletionNotRestored) {
                rows.clear_objects();
            }
            file.map_or(Ok(()), |file| {
                self.read(file, progress, |batch| batch.writes().try_for_each(|row| rows.put(row)))
            })?;
            if step.has_objects || place == last {
                rows.settle(None)?;
                compare(&**space, step.state)?;
            }
            if step.has_objects && place < last { histories.take(place, &**space) } else { Ok(()) }
        })?;
        match cut_ms {
            Some(at_ms) if chain.last.keep_days > 0 => self.reach(&chain.last, at_ms, space, &mut rows)?,
            // Backups of earlier editions have no earlier values.
            Some(at_ms) if entry_ms(&**space, first_entry)? > Some(at_ms) => {
                let mut batch = Batch::default();
                batch.delete_range(keys::DATA, [0], [u8::MAX]);
                before.into_iter().for_each(|(key, value)| batch.put(keys::DATA, key, value));
                space.write(batch)?;
            }
            _ => {}
        }
        undo::back_to(&**space, cut_ms.unwrap_or(u64::MAX))?;
        histories.take(last, &**space)?;
        let described =
            space.get(keys::META, keys::META_DESCRIPTION)?.context("the backup has no description of its cluster")?;
        let cluster = Arc::new(Cluster::parse(&String::from_utf8(described)?)?);
        Ok(Plane { control: Control::load(&**space, &cluster)?, cluster, history: histories.changes })
    }

    /// Adds later backups until the control plane is past the moment. A region that was cut off has learned of its changes
    /// only later. Ends quietly at damage, because the region's own data does not need these backups.
    fn reach(&self, last: &Manifest, at_ms: u64, space: &Arc<dyn StateStore>, rows: &mut Rows) -> anyhow::Result<()> {
        let is_past =
            |state: &State| Ok::<_, io::Error>(entry_ms(&**space, state.audit_size.saturating_sub(1))? > Some(at_ms));
        let (Some(numbers), mut before) = (self.catalog.numbers(last.number)?, last.clone()) else { return Ok(()) };
        let mut later = self.catalog.manifests(last.number + 1..=*numbers.end());
        while !is_past(&before.parts[CONTROL].state)?
            && let Some((_, Ok(next))) = later.next()
            && next.continues
            && next.previous == Some(before.digest())
        {
            let (part, mut news) = (&next.parts[CONTROL], Batch::default());
            let read = part
                .news
                .iter()
                .try_for_each(|one| self.read(self.open(one), &|_| {}, |all| news.append(all.as_bytes())));
            match read {
                Err(error) if crate::segment::is_damage(&error) => break,
                read => read?,
            }
            if part.state.objects != before.parts[CONTROL].state.objects {
                rows.clear_objects();
            }
            news.writes().try_for_each(|row| rows.put(row))?;
            rows.settle(None)?;
            before = next;
        }
        Ok(compare(&**space, before.parts[CONTROL].state.digest())?)
    }
}

fn compare(space: &dyn StateStore, expected: [u8; 32]) -> io::Result<()> {
    let found = State { objects: hex::encode(objects(space, |_| Ok(()))?), ..state_of(&Moment::of(space)?) };
    let reason = "the control plane that comes out is not the one that was backed up";
    if found.digest() == expected { Ok(()) } else { Err(invalid(reason.into())) }
}

/// Returns the time of an entry of the audit log, if it has that entry.
fn entry_ms(space: &dyn StateStore, number: u64) -> io::Result<Option<u64>> {
    let leaf = space.get(keys::AUDIT_LEAF, &keys::number(number))?;
    Ok(leaf.and_then(|leaf| AuditEvent::decode(&leaf).ok()).map(|event| event.time_ms))
}
