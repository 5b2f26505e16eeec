//! Truncates the change log: changes leave once all regions have them and the time for followers is over, and after a
//! longer time in any case. A region that lacks them then gets a snapshot.

use super::{RetentionError, held, over};
use crate::driver::change_log::PLACE;
use crate::driver::detection::{shard, streams};
use crate::driver::incidents::grouping::AlertGrouping;
use crate::driver::incidents::outbox::Outbox;
use crate::driver::leases::LeasedTask;
use crate::node::{DataGroup, Node};
use machine::control::retention::Kept;
use machine::forget::ForgetCommand;
use machine::values::ProgressOfRegions;
use model::codec::decode;
use model::{Origin, PartitionId, TenantId};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The age of changes by this node's monotonic clock. Their own stamps may come from a clock that was years ahead, and
/// would keep the log, and with it erased data, for as long.
#[derive(Default)]
pub(super) struct Ages(BTreeMap<(PartitionId, Origin, Kept), Age>);

/// Two marks in the changes of an origin.
struct Age {
    /// The last change that is known to be over, and a time at which it was here.
    over: (u64, Instant),
    /// A later one, with a time at which it was here.
    next: (u64, Instant),
}

impl Ages {
    /// Returns a change that has been here for longer than `time`, or 0. It lags by that time at most.
    fn last_over(&mut self, key: (PartitionId, Origin, Kept), head: u64, time: Duration) -> u64 {
        let now = Instant::now();
        let age = self.0.entry(key).or_insert(Age { over: (0, now), next: (head, now) });
        if now - age.next.1 > time {
            *age = Age { over: age.next, next: (head, now) };
        }
        // An administrator may have made the time longer.
        if now - age.over.1 > time { age.over.0 } else { 0 }
    }
}

pub(super) async fn forget(node: &Node, data: &DataGroup, ages: &mut Ages) -> Result<(), RetentionError> {
    let (held, progress, mut upto) = (held(node), data.machine.progress(), Vec::new());
    for (partition, positions) in data.machine.positions() {
        if held.contains(&partition) {
            continue;
        }
        for (origin, position) in positions {
            let mut last_over = |kept| -> io::Result<u64> {
                let time = Duration::from_millis(node.control().retention.time_ms(kept));
                let stamped = data.machine.last_before(partition, origin, position, over(node, kept))?;
                Ok(ages.last_over((partition, origin, kept), position.sequence, time).max(stamped.unwrap_or(0)))
            };
            let (followed, missed) = (last_over(Kept::Changes)?, last_over(Kept::MissingChanges)?);
            if followed == 0 {
                continue;
            }
            let mut last = followed.min(everywhere(node, &progress, partition, origin)).max(missed);
            if partition == node.cluster.partition(TenantId::PLATFORM) {
                last = last.min(unneeded(node, origin, last_over(Kept::Events)?)?);
            }
            if data.machine.changes_after(partition, origin, 0, 1)?.iter().any(|first| first.header.sequence <= last) {
                upto.push((partition, origin, last));
            }
        }
    }
    if upto.is_empty() {
        return Ok(());
    }
    super::forget(node, data, ForgetCommand::Changes(upto)).await
}

/// Returns the last change of an origin that every other region has on disk.
fn everywhere(node: &Node, progress: &ProgressOfRegions, partition: PartitionId, origin: Origin) -> u64 {
    let others = node.cluster.regions.iter().filter(|region| region.id != node.region.id);
    let has = |region: &model::cluster::Region| {
        progress.get(&region.id).and_then(|partitions| partitions.get(&partition)).map_or(0, |known| known.get(origin))
    };
    others.map(has).min().unwrap_or(u64::MAX)
}

/// Returns the last of the platform's own changes that no task of this region needs. Detection reads match records of all
/// regions, also again for late events, which is why they stay as long as other events.
fn unneeded(node: &Node, origin: Origin, mut last: u64) -> io::Result<u64> {
    for stream in streams::detected(node).iter().filter(|stream| streams::origin_of(node, stream) == Some(origin)) {
        last = last.min(shard::next_of_all(node, stream)?.saturating_sub(1));
    }
    if origin == node.region.origin() {
        let sinks = node.sinks.iter().flat_map(|sink| Outbox::lanes(Arc::clone(sink))).map(|lane| lane.task());
        for task in sinks.chain([AlertGrouping.task()]) {
            let rows = node.home().machine.task_rows(&task, PLACE)?;
            let place = rows.into_iter().find(|(key, _)| key == PLACE).and_then(|(_, row)| decode(&row).ok());
            last = last.min(place.unwrap_or(0));
        }
    }
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::RegionId;

    #[tokio::test(start_paused = true)]
    async fn changes_are_over_after_their_time_here_whatever_their_stamps() {
        let (mut ages, key) = (Ages::default(), (PartitionId::new(1), Origin::new(RegionId::new(1), 0), Kept::Changes));
        for (passed, head, time, expected) in
            [(0, 5, 10, 0), (10, 7, 10, 0), (1, 9, 10, 5), (1, 9, 60, 0), (10, 9, 10, 9)]
        {
            tokio::time::advance(Duration::from_secs(passed)).await;
            assert_eq!(ages.last_over(key, head, Duration::from_secs(time)), expected);
        }
    }
}
