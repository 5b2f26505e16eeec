//! Truncates the change log. Changes are purged after `RetentionKind::Changes` (the period for change-feed consumers) if all
//! regions have them, else after `RetentionKind::MissingChanges`. A region that lacks them then gets a snapshot.
//!
//! Invariant: a change that another region is missing is purged only after the longer period, and only if that region
//! has stopped making progress.

use super::RetentionConsumers;
use super::lagging::LagTracker;
use super::round::{RetentionError, cutoff, partitions_on_hold};
use super::settled::SettledPartitions;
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
pub(super) struct ChangeAges(BTreeMap<(PartitionId, Origin, RetentionKind), AgeSamples>);

/// Two samples of an origin's last sequence number, each with the time at which it was taken.
struct AgeSamples {
    /// The older sample: changes up to it have expired.
    cutoff: (u64, Instant),
    /// The newer sample, which becomes `cutoff` once it is old enough.
    next: (u64, Instant),
}

impl ChangeAges {
    /// Returns a sequence number that has been here for longer than `period`, or 0. It lags by at most `period`.
    fn last_expired(&mut self, key: (PartitionId, Origin, RetentionKind), head: u64, period: Duration) -> u64 {
        let now = Instant::now();
        let age = self.0.entry(key).or_insert(AgeSamples { cutoff: (0, now), next: (head, now) });
        if now - age.next.1 > period {
            *age = AgeSamples { cutoff: age.next, next: (head, now) };
        }
        // An administrator may have extended the period.
        if now - age.cutoff.1 > period { age.cutoff.0 } else { 0 }
    }
}

pub(super) async fn purge(
    node: &Node,
    consumers: &dyn RetentionConsumers,
    data: &DataGroup,
    ages: &mut ChangeAges,
    lagging: &mut LagTracker,
) -> Result<(), RetentionError> {
    let on_hold = partitions_on_hold(node);
    let progress = data.machine.region_progress();
    let mut purge_limits = Vec::new();
    let settled = SettledPartitions::capture(node, data);
    let period = Duration::from_millis(node.control().retention.period_ms(RetentionKind::MissingChanges));
    lagging.polled.clear();
    for (partition, positions) in data.machine.positions() {
        if on_hold.contains(&partition) || !settled.contains(partition) {
            continue;
        }
        for (origin, position) in positions {
            // The last sequence number that is older than a period, by its stamp or by its time on this node.
            let mut last_expired = |kind| -> io::Result<u64> {
                let retention = Duration::from_millis(node.control().retention.period_ms(kind));
                let by_stamp = data.machine.last_change_before(partition, origin, position, cutoff(node, kind))?;
                Ok(ages
                    .last_expired((partition, origin, kind), position.sequence, retention)
                    .max(by_stamp.unwrap_or(0)))
            };
            let past_feed = last_expired(RetentionKind::Changes)?;
            let past_limit = last_expired(RetentionKind::MissingChanges)?;
            if past_feed == 0 {
                continue;
            }
            // Purges up to `last`. A change is purged if it is older than the `Changes` period and all regions have it,
            // or if it is older than the `MissingChanges` period and the regions that lack it are away. The platform's
            // changes also stay for the `Events` period, and until the SIEM has read them.
            let mut last = past_feed.max(past_limit);
            let replicated = replicated_sequences(node, &progress, partition, origin);
            for &(region, acknowledged) in &replicated {
                let is_away =
                    acknowledged < past_limit && !lagging.is_catching_up(node, region, partition, period).await;
                last = last.min(if is_away { past_limit } else { acknowledged });
            }
            if partition == node.tenant_partition(TenantId::PLATFORM) {
                last = last.min(consumers.last_unneeded_change(origin, last_expired(RetentionKind::Events)?)?);
            }
            let is_everywhere = replicated.iter().all(|(_, acknowledged)| last <= *acknowledged);
            assert!(is_everywhere || last <= past_limit, "a change that a region is missing is purged early");
            // Proposes nothing if the oldest stored change is later than that.
            if data.machine.changes_after(partition, origin, 0, 1)?.iter().any(|first| first.header.sequence <= last) {
                purge_limits.push((partition, origin, last));
            }
        }
    }
    if purge_limits.is_empty() {
        return Ok(());
    }
    crate::retention::round::propose_purge(node, data, PurgeCommand::Changes(purge_limits)).await
}

/// Returns the last change of an origin that each other region has on disk, also one that joins or is fenced.
fn replicated_sequences(
    node: &Node,
    progress: &RegionProgress,
    partition: PartitionId,
    origin: Origin,
) -> Vec<(model::RegionId, u64)> {
    let cluster = node.cluster();
    let other_regions = cluster.regions.iter().filter(|region| region.id != node.region.id);
    let acknowledged = |region: &model::cluster::Region| {
        progress
            .get(&region.id)
            .and_then(|partitions| partitions.get(&partition))
            .map_or(0, |vector| vector.get(origin))
    };
    other_regions.map(|region| (region.id, acknowledged(region))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::RegionId;

    #[tokio::test(start_paused = true)]
    async fn change_log_retention_is_measured_from_arrival_time() {
        let mut ages = ChangeAges::default();
        let key = (PartitionId::new(1), Origin::new(RegionId::new(1), 0), RetentionKind::Changes);
        for (elapsed_seconds, head, period_seconds, expected) in
            [(0, 5, 10, 0), (10, 7, 10, 0), (1, 9, 10, 5), (1, 9, 60, 0), (10, 9, 10, 9)]
        {
            tokio::time::advance(Duration::from_secs(elapsed_seconds)).await;
            assert_eq!(ages.last_expired(key, head, Duration::from_secs(period_seconds)), expected);
        }
    }
}
