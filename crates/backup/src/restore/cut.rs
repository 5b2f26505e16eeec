//! Decides which changes in a chain's last backups were made up to the point in time, or rejects that time as
//! ambiguous.
//!
//! Stamps alone are not enough: a clock may have been wrong, and later changes of a record inherit a stamp from the
//! future. Such a change is placed by the backup that contains it, and by the changes before and after it.
//!
//! Invariant: the cut of each partition is causally closed: with a change, it includes all changes that this one
//! depends on.

use super::Source;
use crate::chain::{Broken, Link, PRECISION_MS};
use crate::eras::misdated;
use crate::schedule::part::CONTROL;
use crate::segment::{Segment, is_damage};
use crate::{Chain, Manifest, ManifestError, invalid};
use audit::AuditEvent;
use machine::control::platform::{BACKUPS, OBSERVATIONS};
use machine::keys;
use model::codec::decode;
use model::duration::MINUTE_MS;
use model::{Origin, PartitionId, RegionId, TenantId, VersionVector};
use replication::Change;
use std::collections::BTreeMap;
use std::io;
use storage::Batch;
use storage::batch::Write;

/// The time within which a backup has taken its states. A stamp further outside of its period is wrong.
const SLACK_MS: u64 = MINUTE_MS;
/// The number of later backups that are searched for a repeated timestamp, and the number of matches that are opened.
const LOOK_AHEAD: u64 = 1_024;
const OPENED_MAX: usize = 16;
/// A dummy origin for the control group, whose entries form one sequence.
const ENTRIES: Origin = Origin::new(RegionId::new(0), 0);

impl Link {
    /// Returns the latest stamp that a correct clock can have given to a change in this backup.
    pub(super) fn latest_ms(&self) -> u64 {
        self.moment_ms.max(self.taken_ms) + SLACK_MS
    }
}

/// The evidence about when a change was made.
#[derive(Clone, Copy)]
struct Times {
    stamp_ms: u64,
    /// Whether the stamp is outside of its backup's period.
    is_wrong: bool,
    /// Whether that backup's time is not after the point in time.
    is_covered: bool,
}

/// The changes of one partition, sorted into those before and after the point in time.
#[derive(Default)]
struct Order {
    earlier: VersionVector,
    /// The first later change of each origin.
    later: BTreeMap<Origin, u64>,
    /// The changes with an implausible stamp. Only a successor from before the point in time proves them to be earlier.
    doubtful: VersionVector,
    is_contradictory: bool,
}

impl Order {
    /// Takes the next change, in causal order.
    fn add(&mut self, (origin, sequence, deps): (Origin, u64, &VersionVector), times: Times, at_ms: u64) {
        let Times { stamp_ms, is_wrong, is_covered } = times;
        let follows = self.later.iter().any(|(other, first)| *other == origin || deps.get(*other) >= *first);
        match (is_wrong, follows, is_covered) {
            (false, ..) if stamp_ms > at_ms => _ = self.later.entry(origin).or_insert(sequence),
            (false, true, false) => self.is_contradictory |= stamp_ms + PRECISION_MS < at_ms,
            (true, true, _) => {}
            (true, false, false) => self.doubtful.raise(origin, sequence),
            (false, ..) | (true, false, true) => {
                self.earlier.join(deps);
                self.earlier.raise(origin, sequence);
                self.later.retain(|other, first| self.earlier.get(*other) < *first);
            }
        }
    }

    fn is_clear(&self) -> bool {
        !self.is_contradictory && self.earlier.covers(&self.doubtful)
    }
}

/// The changes that a restore takes from the backups that it cuts.
pub(super) struct Cut(BTreeMap<PartitionId, Order>);

impl Cut {
    /// Returns the rows without the later changes.
    pub(super) fn apply(&self, rows: &Batch) -> io::Result<Batch> {
        let mut kept = Batch::default();
        for row in rows.writes() {
            let is_earlier = |Change { header, .. }| {
                self.0.get(&header.partition).is_some_and(|order| order.earlier.get(header.origin) >= header.sequence)
            };
            if change_in(row)?.is_none_or(is_earlier) {
                kept.push(row);
            }
        }
        Ok(kept)
    }
}

fn change_in((keyspace, _, value): Write<'_>) -> io::Result<Option<Change>> {
    value.value().filter(|_| keyspace == keys::CHANGE).map(decode).transpose().map_err(invalid)
}

/// Returns whether a change only notes a request for a backup or a check. The region keeps writing these records, so
/// they inherit a stamp from the future for as long as it lasts.
fn is_routine(change: &Change) -> bool {
    change.header.tenant == TenantId::PLATFORM
        && change.body().is_some_and(|body| body.ops.iter().all(|op| [BACKUPS, OBSERVATIONS].contains(&op.table)))
}

/// Returns the index and the time of the audit log entry in a row.
fn entry_in((keyspace, key, value): Write<'_>) -> Option<(u64, u64)> {
    let event = AuditEvent::decode(value.value().filter(|_| keyspace == keys::AUDIT_LEAF)?).ok()?;
    Some((u64::from_be_bytes(*key.first_chunk()?), event.time_ms))
}

impl Source {
    /// Fails if a restore of all groups would refuse the point in time because of a wrong clock.
    pub fn check_times(&self, chain: &Chain, region: RegionId) -> Result<(), Broken> {
        let here = Origin::new(region, chain.last.incarnation);
        self.earlier_entries(chain)?;
        chain
            .last
            .parts
            .keys()
            .filter(|name| *name != CONTROL)
            .try_for_each(|name| self.cut(chain, name, here, None).map(drop))
    }

    /// Fails if the first backup after the point in time is dated in the future, and so may be from before it.
    pub fn refuse_future(&self, now_ms: u64) -> Result<(), ManifestError> {
        if let Some((numbers, at_ms)) = self.numbers_at()?
            && let Some(before) = self.catalog.last_before(&numbers, at_ms.saturating_add(1))?
            && before.moment_ms < at_ms
            && let Ok(next) = self.catalog.manifest(before.number + 1)
            && next.moment_ms > now_ms + SLACK_MS
        {
            return Err(misdated((before.moment_ms, next.moment_ms)));
        }
        Ok(())
    }

    /// Returns the cut through the changes of a data group's part; none for the last point in time.
    pub(super) fn cut(
        &self,
        chain: &Chain,
        name: &str,
        here: Origin,
        only: Option<TenantId>,
    ) -> Result<Option<Cut>, Broken> {
        let Some(at_ms) = self.cut_ms(chain) else { return Ok(None) };
        let mut orders = BTreeMap::<PartitionId, Order>::new();
        // After a move, a partition's changes are in the part of its new group.
        let is_needed = |part: &str| part == name || part != CONTROL && !chain.bridged.is_empty();
        self.last_rows(chain, is_needed, |[before, link], row| {
            let Some(change) = change_in(row)? else { return Ok(()) };
            let header = &change.header;
            let stamp_ms = header.hlc.wall_ms();
            let is_covered = link.moment_ms <= at_ms;
            // Changes of other regions may arrive late.
            let is_behind = !is_covered && header.origin == here && stamp_ms + SLACK_MS < before.moment_ms;
            let times = Times { stamp_ms, is_wrong: is_behind || stamp_ms > link.latest_ms(), is_covered };
            // Such a change is left out, unless a later one needs it.
            if times.is_wrong && !is_covered && (only.is_some_and(|only| only != header.tenant) || is_routine(&change))
            {
                return Ok(());
            }
            orders.entry(header.partition).or_default().add(
                (header.origin, header.sequence, &header.deps),
                times,
                at_ms,
            );
            Ok(())
        })?;
        if orders.values().all(Order::is_clear) { Ok(Some(Cut(orders))) } else { Err(refusal(chain)) }
    }

    /// Returns a number of the control plane's audit log entries that are known to be from before the point in time.
    pub(super) fn earlier_entries(&self, chain: &Chain) -> Result<u64, Broken> {
        let Some(at_ms) = self.cut_ms(chain) else { return Ok(0) };
        let mut order = Order::default();
        let is_needed = |part: &str| part == CONTROL;
        self.last_rows(chain, is_needed, |[_, link], row| {
            if let Some((index, stamp_ms)) = entry_in(row) {
                let times =
                    Times { stamp_ms, is_wrong: stamp_ms > link.latest_ms(), is_covered: link.moment_ms <= at_ms };
                order.add((ENTRIES, index + 1, &VersionVector::new()), times, at_ms);
            }
            Ok(())
        })?;
        if !order.is_clear() || at_ms < chain.last.moment_ms && self.is_overtaken(&chain.last)? {
            return Err(refusal(chain));
        }
        Ok(order.earlier.get(ENTRIES))
    }

    /// Passes the rows of some parts in the last two increments to `each`, with the backup before and their own.
    fn last_rows(
        &self,
        chain: &Chain,
        is_needed: impl Fn(&str) -> bool,
        mut each: impl FnMut([&Link; 2], Write<'_>) -> io::Result<()>,
    ) -> Result<(), Broken> {
        for pair in chain.links[chain.links.len().saturating_sub(3)..].windows(2) {
            let before = &pair[0];
            let link = &pair[1];
            for segment in link.steps.iter().filter(|(name, _)| is_needed(name)).flat_map(|(_, step)| &step.segment) {
                self.rows(segment, |row| each([before, link], row))
                    .map_err(|error| self.catalog.broken(link.number, error.into()))?;
            }
        }
        Ok(())
    }

    fn rows(&self, segment: &Segment, mut each: impl FnMut(Write<'_>) -> io::Result<()>) -> io::Result<()> {
        self.read(self.open(segment), &|_| {}, |batch| batch.writes().try_for_each(&mut each))
    }

    /// Returns whether a later backup has audit log entries from before the time of this one. Once a clock was
    /// corrected, earlier releases gave each backup the future time of the one before, so only those are opened.
    fn is_overtaken(&self, last: &Manifest) -> Result<bool, ManifestError> {
        let Some(numbers) = self.catalog.numbers(last.number + 1)? else { return Ok(false) };
        let mut before_ms = last.moment_ms;
        let mut is_overtaken = false;
        let later = self.catalog.manifests(last.number + 1..=(last.number + LOOK_AHEAD).min(*numbers.end()));
        let repeated = later.filter_map(|(_, next)| next.ok());
        let repeated = repeated.filter(|next| std::mem::replace(&mut before_ms, next.moment_ms) == next.moment_ms);
        for next in repeated.take(OPENED_MAX) {
            // A region may learn of the control plane's entries late.
            for segment in next.parts.iter().filter(|(name, _)| *name != CONTROL).flat_map(|(_, part)| &part.increment)
            {
                let read = self.rows(segment, |row| {
                    is_overtaken |= entry_in(row).is_some_and(|(_, ms)| ms + 2 * PRECISION_MS < last.moment_ms);
                    Ok(())
                });
                // The restore does not need these backups, and a handover lacks those that were made after it.
                read.or_else(|error| match is_damage(&error) || error.kind() == io::ErrorKind::PermissionDenied {
                    true => Ok(()),
                    false => Err(error),
                })?;
            }
        }
        Ok(is_overtaken)
    }
}

/// Returns the error for an ambiguous point in time between the last two backups of a chain.
fn refusal(chain: &Chain) -> Broken {
    let before = &chain.links[chain.links.len().saturating_sub(2)];
    misdated((before.moment_ms, chain.last.moment_ms)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT_MS: u64 = 50_000;
    const WRONG: u64 = 900_000;

    /// Returns the number of changes that are taken, of which the first ones are in a backup before the point in time.
    fn taken(covered: usize, stamps_ms: &[u64]) -> Option<u64> {
        let mut order = Order::default();
        for (index, stamp_ms) in stamps_ms.iter().copied().enumerate() {
            let times = Times { stamp_ms, is_wrong: stamp_ms == WRONG, is_covered: index < covered };
            order.add((ENTRIES, index as u64 + 1, &VersionVector::new()), times, AT_MS);
        }
        order.is_clear().then(|| order.earlier.get(ENTRIES))
    }

    #[test]
    fn a_change_with_a_wrong_stamp_is_placed_by_its_backup_and_its_neighbours_or_not_at_all() {
        assert_eq!(taken(0, &[40_000, AT_MS, 60_000]), Some(2));
        assert_eq!(taken(1, &[WRONG, 60_000]), Some(1));
        assert_eq!(taken(0, &[WRONG, 40_000, 60_000, WRONG]), Some(2));
        assert_eq!(taken(0, &[40_000, WRONG, 60_000]), None);
        assert_eq!(taken(0, &[60_000, 40_000]), None);
        assert_eq!(taken(2, &[60_000, 40_000, 45_000, 70_000]), Some(3));
    }
}
