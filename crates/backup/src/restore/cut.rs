//! Decides which changes in a chain's last backups were made up to the point in time, or rejects that time as
//! ambiguous.
//!
//! Stamps alone are not enough: a clock may have been wrong, and later changes of a record inherit a stamp from the
//! future. Such a change is placed by the backup that contains it, and by the changes before and after it.
//!
//! Invariant: the cut of each partition is causally closed: with a change, it includes all changes that this one
//! depends on.

use super::RestoreSource;
use crate::chain::{ChainError, ChainLink, PRECISION_MS};
use crate::eras::misdated_error;
use crate::schedule::part::CONTROL_PART;
use crate::segment::{Segment, is_damage};
use crate::{Chain, Manifest, ManifestError, invalid_data};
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
const LOOK_AHEAD_BACKUPS: u64 = 1_024;
const OPENED_BACKUPS_MAX: usize = 16;
/// A dummy origin for the control group, whose entries form one sequence.
const CONTROL_ORIGIN: Origin = Origin::new(RegionId::new(0), 0);

impl ChainLink {
    /// Returns the latest stamp that a correct clock can have given to a change in this backup.
    pub(super) fn latest_stamp_ms(&self) -> u64 {
        self.timestamp_ms.max(self.taken_ms) + SLACK_MS
    }
}

/// The evidence about when a change was made.
#[derive(Clone, Copy)]
struct ChangeTiming {
    stamp_ms: u64,
    /// Whether the stamp is outside of its backup's period.
    is_implausible: bool,
    /// Whether that backup's time is not after the point in time.
    is_covered: bool,
}

/// The changes of one partition, sorted into those before and after the point in time.
#[derive(Default)]
struct PartitionCut {
    earlier: VersionVector,
    /// The first later change of each origin.
    first_later: BTreeMap<Origin, u64>,
    /// The changes with an implausible stamp. Only a successor from before the point in time proves them to be earlier.
    unproven: VersionVector,
    is_contradictory: bool,
}

impl PartitionCut {
    /// Takes the next change, in causal order.
    fn add(&mut self, (origin, sequence, deps): (Origin, u64, &VersionVector), timing: ChangeTiming, at_ms: u64) {
        let ChangeTiming { stamp_ms, is_implausible, is_covered } = timing;
        let depends_on_later =
            self.first_later.iter().any(|(other, first)| *other == origin || deps.get(*other) >= *first);
        match (is_implausible, depends_on_later, is_covered) {
            (false, ..) if stamp_ms > at_ms => _ = self.first_later.entry(origin).or_insert(sequence),
            (false, true, false) => self.is_contradictory |= stamp_ms + PRECISION_MS < at_ms,
            (true, true, _) => {}
            (true, false, false) => self.unproven.raise(origin, sequence),
            (false, ..) | (true, false, true) => {
                self.earlier.join(deps);
                self.earlier.raise(origin, sequence);
                self.first_later.retain(|other, first| self.earlier.get(*other) < *first);
            }
        }
    }

    fn is_unambiguous(&self) -> bool {
        !self.is_contradictory && self.earlier.covers(&self.unproven)
    }
}

/// The changes that a restore takes from the backups that it cuts.
pub(super) struct GroupCut(BTreeMap<PartitionId, PartitionCut>);

impl GroupCut {
    /// Returns the rows without the later changes.
    pub(super) fn filter(&self, rows: &Batch) -> io::Result<Batch> {
        let mut earlier_rows = Batch::default();
        for row in rows.writes() {
            let is_earlier = |Change { header, .. }| {
                self.0.get(&header.partition).is_some_and(|cut| cut.earlier.get(header.origin) >= header.sequence)
            };
            if decode_change(row)?.is_none_or(is_earlier) {
                earlier_rows.push(row);
            }
        }
        Ok(earlier_rows)
    }
}

fn decode_change((keyspace, _, value): Write<'_>) -> io::Result<Option<Change>> {
    value.value().filter(|_| keyspace == keys::CHANGE).map(decode).transpose().map_err(invalid_data)
}

/// Returns whether a change only notes a request for a backup or a check. The region keeps writing these records, so
/// they inherit a stamp from the future for as long as it lasts.
fn is_routine(change: &Change) -> bool {
    change.header.tenant == TenantId::PLATFORM
        && change.body().is_some_and(|body| body.ops.iter().all(|op| [BACKUPS, OBSERVATIONS].contains(&op.table)))
}

/// Returns the index and the time of the audit log entry in a row.
fn decode_audit_entry((keyspace, key, value): Write<'_>) -> Option<(u64, u64)> {
    let event = AuditEvent::decode(value.value().filter(|_| keyspace == keys::AUDIT_LEAF)?).ok()?;
    Some((u64::from_be_bytes(*key.first_chunk()?), event.time_ms))
}

impl RestoreSource {
    /// Fails if a restore of all groups would refuse the point in time because of a wrong clock.
    pub fn check_times(&self, chain: &Chain, region: RegionId) -> Result<(), ChainError> {
        let local_origin = Origin::new(region, chain.last.incarnation);
        self.earlier_audit_entries(chain)?;
        chain
            .last
            .parts
            .keys()
            .filter(|name| *name != CONTROL_PART)
            .try_for_each(|name| self.compute_cut(chain, name, local_origin, None).map(drop))
    }

    /// Fails if the first backup after the point in time is dated in the future, and so may be from before it.
    pub fn ensure_not_future_dated(&self, now_ms: u64) -> Result<(), ManifestError> {
        if let Some((numbers, at_ms)) = self.target_era()?
            && let Some(before) = self.catalog.last_before(&numbers, at_ms.saturating_add(1))?
            && before.timestamp_ms < at_ms
            && let Ok(next) = self.catalog.manifest(before.number + 1)
            && next.timestamp_ms > now_ms + SLACK_MS
        {
            return Err(misdated_error((before.timestamp_ms, next.timestamp_ms)));
        }
        Ok(())
    }

    /// Returns the cut through the changes of a data group's part; none for the last point in time.
    pub(super) fn compute_cut(
        &self,
        chain: &Chain,
        name: &str,
        local_origin: Origin,
        only_tenant: Option<TenantId>,
    ) -> Result<Option<GroupCut>, ChainError> {
        let Some(at_ms) = self.cutoff_ms(chain) else { return Ok(None) };
        let mut cuts = BTreeMap::<PartitionId, PartitionCut>::new();
        // After a move, a partition's changes are in the part of its new group.
        let is_needed = |part: &str| part == name || part != CONTROL_PART && !chain.bridged_backups.is_empty();
        self.for_each_recent_row(chain, is_needed, |[before, link], row| {
            let Some(change) = decode_change(row)? else { return Ok(()) };
            let header = &change.header;
            let stamp_ms = header.hlc.wall_ms();
            let is_covered = link.timestamp_ms <= at_ms;
            // Changes of other regions may arrive late.
            let is_behind = !is_covered && header.origin == local_origin && stamp_ms + SLACK_MS < before.timestamp_ms;
            let timing =
                ChangeTiming { stamp_ms, is_implausible: is_behind || stamp_ms > link.latest_stamp_ms(), is_covered };
            // Such a change is left out, unless a later one needs it.
            if timing.is_implausible
                && !is_covered
                && (only_tenant.is_some_and(|only_tenant| only_tenant != header.tenant) || is_routine(&change))
            {
                return Ok(());
            }
            cuts.entry(header.partition).or_default().add(
                (header.origin, header.sequence, &header.deps),
                timing,
                at_ms,
            );
            Ok(())
        })?;
        if cuts.values().all(PartitionCut::is_unambiguous) {
            Ok(Some(GroupCut(cuts)))
        } else {
            Err(ambiguous_time_error(chain))
        }
    }

    /// Returns a number of the control plane's audit log entries that are known to be from before the point in time.
    pub(super) fn earlier_audit_entries(&self, chain: &Chain) -> Result<u64, ChainError> {
        let Some(at_ms) = self.cutoff_ms(chain) else { return Ok(0) };
        let mut cut = PartitionCut::default();
        let is_needed = |part: &str| part == CONTROL_PART;
        self.for_each_recent_row(chain, is_needed, |[_, link], row| {
            if let Some((index, stamp_ms)) = decode_audit_entry(row) {
                let timing = ChangeTiming {
                    stamp_ms,
                    is_implausible: stamp_ms > link.latest_stamp_ms(),
                    is_covered: link.timestamp_ms <= at_ms,
                };
                cut.add((CONTROL_ORIGIN, index + 1, &VersionVector::new()), timing, at_ms);
            }
            Ok(())
        })?;
        if !cut.is_unambiguous() || at_ms < chain.last.timestamp_ms && self.has_earlier_entries_after(&chain.last)? {
            return Err(ambiguous_time_error(chain));
        }
        Ok(cut.earlier.get(CONTROL_ORIGIN))
    }

    /// Passes the rows of some parts in the last two increments to `visit`, with the backup before and their own.
    fn for_each_recent_row(
        &self,
        chain: &Chain,
        is_needed: impl Fn(&str) -> bool,
        mut visit: impl FnMut([&ChainLink; 2], Write<'_>) -> io::Result<()>,
    ) -> Result<(), ChainError> {
        for pair in chain.links[chain.links.len().saturating_sub(3)..].windows(2) {
            let before = &pair[0];
            let link = &pair[1];
            for segment in link.steps.iter().filter(|(name, _)| is_needed(name)).flat_map(|(_, step)| &step.segment) {
                self.for_each_row(segment, |row| visit([before, link], row))
                    .map_err(|error| self.catalog.chain_error(link.number, error.into()))?;
            }
        }
        Ok(())
    }

    fn for_each_row(&self, segment: &Segment, mut visit: impl FnMut(Write<'_>) -> io::Result<()>) -> io::Result<()> {
        self.read_segment(self.open_segment(segment), &|_| {}, |batch| batch.writes().try_for_each(&mut visit))
    }

    /// Returns whether a later backup has audit log entries from before the time of this one. Once a clock was
    /// corrected, earlier releases gave each backup the future time of the one before, so only those are opened.
    fn has_earlier_entries_after(&self, last: &Manifest) -> Result<bool, ManifestError> {
        let Some(numbers) = self.catalog.numbers(last.number + 1)? else { return Ok(false) };
        let mut before_ms = last.timestamp_ms;
        let mut has_earlier = false;
        let later = self.catalog.manifests(last.number + 1..=(last.number + LOOK_AHEAD_BACKUPS).min(*numbers.end()));
        let repeated = later.filter_map(|(_, next)| next.ok());
        let repeated =
            repeated.filter(|next| std::mem::replace(&mut before_ms, next.timestamp_ms) == next.timestamp_ms);
        for next in repeated.take(OPENED_BACKUPS_MAX) {
            // A region may learn of the control plane's entries late.
            for segment in
                next.parts.iter().filter(|(name, _)| *name != CONTROL_PART).flat_map(|(_, part)| &part.increment)
            {
                let read = self.for_each_row(segment, |row| {
                    has_earlier |=
                        decode_audit_entry(row).is_some_and(|(_, ms)| ms + 2 * PRECISION_MS < last.timestamp_ms);
                    Ok(())
                });
                // The restore does not need these backups, and a handover lacks those that were made after it.
                read.or_else(|error| match is_damage(&error) || error.kind() == io::ErrorKind::PermissionDenied {
                    true => Ok(()),
                    false => Err(error),
                })?;
            }
        }
        Ok(has_earlier)
    }
}

/// Returns the error for an ambiguous point in time between the last two backups of a chain.
fn ambiguous_time_error(chain: &Chain) -> ChainError {
    let before = &chain.links[chain.links.len().saturating_sub(2)];
    misdated_error((before.timestamp_ms, chain.last.timestamp_ms)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT_MS: u64 = 50_000;
    const IMPLAUSIBLE_MS: u64 = 900_000;

    /// Returns the number of changes that are taken, of which the first ones are in a backup before the point in time.
    fn restored_count(covered: usize, stamps_ms: &[u64]) -> Option<u64> {
        let mut cut = PartitionCut::default();
        for (index, stamp_ms) in stamps_ms.iter().copied().enumerate() {
            let timing =
                ChangeTiming { stamp_ms, is_implausible: stamp_ms == IMPLAUSIBLE_MS, is_covered: index < covered };
            cut.add((CONTROL_ORIGIN, index as u64 + 1, &VersionVector::new()), timing, AT_MS);
        }
        cut.is_unambiguous().then(|| cut.earlier.get(CONTROL_ORIGIN))
    }

    #[test]
    fn point_in_time_restore_handles_wrong_timestamps_unless_ambiguous() {
        assert_eq!(restored_count(0, &[40_000, AT_MS, 60_000]), Some(2));
        assert_eq!(restored_count(1, &[IMPLAUSIBLE_MS, 60_000]), Some(1));
        assert_eq!(restored_count(0, &[IMPLAUSIBLE_MS, 40_000, 60_000, IMPLAUSIBLE_MS]), Some(2));
        assert_eq!(restored_count(0, &[40_000, IMPLAUSIBLE_MS, 60_000]), None);
        assert_eq!(restored_count(0, &[60_000, 40_000]), None);
        assert_eq!(restored_count(2, &[60_000, 40_000, 45_000, 70_000]), Some(3));
    }
}
