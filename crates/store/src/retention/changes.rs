//! Truncates the change log. Changes are purged after `RetentionKind::Changes` (the period for change-feed consumers) if all
//! regions have them, else after `RetentionKind::MissingChanges`. A region that lacks them then gets a snapshot.
//!
//! Invariant: a change that another region is missing is purged only after the longer period, and only if that region
//! has stopped making progress.

use super::Consumers;
use super::lagging::Lagging;
use super::round::{RetentionError, cutoff, held};
use super::settled::Settled;
use machine::control::retention::RetentionKind;
use machine::retention::cleanup::PurgeCommand;
use machine::state::values::RegionProgress;
use model::{Origin, PartitionId, TenantId};
use replica::{DataGroup, Node};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::time::Instant;

/// The age of changes by this node's monotonic clock. Their own stamps may come from a clock that was years ahead, and
/// would keep the log, and with it erased data, for as long.
#[derive(Default)]
pub(super) struct Ages(BTreeMap<(PartitionId, Origin, RetentionKind), Age>);

/// Two samples of an origin's last sequence number, each with the time at which it was taken.
struct Age {
    /// The older sample: changes up to it have expired.
    cutoff: (u64, Instant),
    /// The newer sample, which becomes `cutoff` once it is old enough.
    next: (u64, Instant),
}

impl Ages {
    /// Returns a sequence number that has been here for longer than `period`, or 0. It lags by at most `period`.
    fn last_expired(&mut self, key: (PartitionId, Origin, RetentionKind), head: u64, time: Duration) -> u64 {
        let now = Instant::now();
        let age = self.0.entry(key).or_insert(Age { cutoff: (0, now), next: (head, now) });
        if now - age.next.1 > time {
            *age = Age { cutoff: age.next, next: (head, now) };
        }
        // An administrator may have extended the period.
        if now - age.cutoff.1 > time { age.cutoff.0 } else { 0 }
    }
}

pub(super) async fn purge(
    node: &Node,
    consumers: &dyn Consumers,
    data: &DataGroup,
    ages: &mut Ages,
    lagging: &mut Lagging,
) -> Result<(), RetentionError> {
    let held = held(node);
    let progress = data.machine.region_progress();
    let mut upto = Vec::new();
    let settled = Settled::of(node, data);
    let period = Duration::from_millis(node.control().retention.period_ms(RetentionKind::MissingChanges));
    lagging.asked.clear();
    for (partition, positions) in data.machine.positions() {
        if held.contains(&partition) || !settled.has(partition) {
            continue;
        }
        for (origin, position) in positions {
            // The last sequence number that is older than a period, by its stamp or by its time on this node.
            let mut last_expired = |kept| -> io::Result<u64> {
                let time = Duration::from_millis(node.control().retention.period_ms(kept));
                let stamped = data.machine.last_change_before(partition, origin, position, cutoff(node, kept))?;
                Ok(ages.last_expired((partition, origin, kept), position.sequence, time).max(stamped.unwrap_or(0)))
            };
            let past_feed = last_expired(RetentionKind::Changes)?;
            let past_limit = last_expired(RetentionKind::MissingChanges)?;
            if past_feed == 0 {
                continue;
            }
            // Purges up to `last`: changes past the feed's period that all regions have, or past the other one if those
            // that lack them are away.
            // The platform's changes also stay for the period of events, and until the SIEM has read them.
            let mut last = past_feed.max(past_limit);
            for (region, has) in replicated(node, &progress, partition, origin) {
                let is_away = has < past_limit && !lagging.catches_up(node, region, partition, period).await;
                last = last.min(if is_away { past_limit } else { has });
            }
            if partition == node.tenant_partition(TenantId::PLATFORM) {
                last = last.min(consumers.unneeded_changes(origin, last_expired(RetentionKind::Events)?)?);
            }
            // Proposes nothing if the oldest stored change is later than that.
            if data.machine.changes_after(partition, origin, 0, 1)?.iter().any(|first| first.header.sequence <= last) {
                upto.push((partition, origin, last));
            }
        }
    }
    if upto.is_empty() {
        return Ok(());
    }
    crate::retention::round::purge(node, data, PurgeCommand::Changes(upto)).await
}

/// Returns the last change of an origin that each other region has on disk, also one that joins or is fenced.
fn replicated(
    node: &Node,
    progress: &RegionProgress,
    partition: PartitionId,
    origin: Origin,
) -> Vec<(model::RegionId, u64)> {
    let cluster = node.cluster();
    let others = cluster.regions.iter().filter(|region| region.id != node.region.id);
    let has = |region: &model::cluster::Region| {
        progress.get(&region.id).and_then(|partitions| partitions.get(&partition)).map_or(0, |known| known.get(origin))
    };
    others.map(|region| (region.id, has(region))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::RegionId;

    #[tokio::test(start_paused = true)]
    async fn changes_are_over_after_their_time_here_whatever_their_stamps() {
        let mut ages = Ages::default();
        let key = (PartitionId::new(1), Origin::new(RegionId::new(1), 0), RetentionKind::Changes);
        for (passed, head, time, expected) in
            [(0, 5, 10, 0), (10, 7, 10, 0), (1, 9, 10, 5), (1, 9, 60, 0), (10, 9, 10, 9)]
        {
            tokio::time::advance(Duration::from_secs(passed)).await;
            assert_eq!(ages.last_expired(key, head, Duration::from_secs(time)), expected);
        }
    }
}
