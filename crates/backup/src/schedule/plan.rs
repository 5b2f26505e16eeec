//! The interval of a region's backups, which follows from the strictest recovery point objective (RPO) of its tenants.

use audit::bia::{Bia, Class, Disruption};
use model::TenantId;
use model::duration::DAY_MS;
use replica::Node;
use std::time::Duration;

/// The shortest interval. It leaves a second for writing a backup within an RPO of five seconds.
const EVERY_MIN: Duration = Duration::from_secs(4);
const EVERY_MAX: Duration = Duration::from_secs(3_600);

/// The schedule of a region's backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The interval between two backups while there is something new.
    pub every: Duration,
    /// Each continuity class, with its RPO and the number of its tenants in this region.
    pub classes: Vec<(Class, Duration, usize)>,
}

impl Plan {
    /// Derives the schedule from the tenants that this region may hold.
    pub fn of(node: &Node, bia: &Bia) -> Self {
        let control = node.control();
        let here = || control.tenants.values().filter(|t| t.id != TenantId::PLATFORM && t.allows(node.region.id));
        let count = |class: Class| here().filter(|tenant| tenant.continuity_class == class.number()).count();
        Self::for_tenants(bia, Class::ALL.map(count))
    }

    fn for_tenants(bia: &Bia, counts: [usize; Class::COUNT]) -> Self {
        let point = |class| Duration::from_millis(bia.target(class, Disruption::LogicalCorruption).rpo_ms);
        let classes: Vec<_> =
            Class::ALL.into_iter().zip(counts).map(|(class, count)| (class, point(class), count)).collect();
        let strictest = classes.iter().filter(|(.., count)| *count > 0).map(|(_, point, _)| *point).min();
        // A change just after a backup waits for a whole interval, and the next backup takes some time too.
        let every = strictest.map_or(EVERY_MAX, |point| point / 2).clamp(EVERY_MIN, EVERY_MAX);
        Self { every, classes }
    }
}

/// Returns the time from which the interval to the next backup counts: the last backup's time, or else this node's
/// time at that backup. Times in the future come from a wrong clock and are ignored, so that they delay nothing.
pub(super) fn interval_start_ms(moment_ms: u64, own_ms: u64, now_ms: u64) -> u64 {
    [moment_ms, own_ms].into_iter().find(|time_ms| *time_ms <= now_ms).unwrap_or(0)
}

/// Returns the earliest point in time that is kept. A clock that has jumped ahead since the last backup costs a day at
/// most.
pub(super) fn keep_ms(last_ms: u64, now_ms: u64, days: impl Into<u64>) -> u64 {
    now_ms.min(last_ms + DAY_MS).saturating_sub(days.into() * DAY_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_jumps_ahead_and_back_neither_removes_nor_stops_backups() {
        let (today, wrong) = (100 * DAY_MS, 900 * DAY_MS);
        assert_eq!([today, wrong].map(|now_ms| keep_ms(today - 5, now_ms, 35_u8)), [65 * DAY_MS, 66 * DAY_MS - 5]);
        assert_eq!(interval_start_ms(today - 5, 0, today), today - 5);
        assert_eq!(interval_start_ms(wrong, wrong, today), 0, "one is due at once");
        assert_eq!(interval_start_ms(wrong, today, today + 5), today, "and the next one after the usual time");
    }

    #[test]
    fn the_most_urgent_tenant_decides() {
        let bia = Bia::parse(super::super::destination::CONTINUITY).unwrap();
        let every = |counts| Plan::for_tenants(&bia, counts).every.as_secs();
        assert_eq!(every([0, 0, 0, 0]), 3_600);
        assert_eq!(every([0, 0, 0, 9]), 1_800);
        assert_eq!(every([0, 0, 1, 9]), 150);
        assert_eq!(every([1, 0, 0, 0]), 4, "as often as makes sense");
    }
}
