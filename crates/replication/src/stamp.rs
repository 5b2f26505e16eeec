//! Timestamps of changes: a hybrid logical clock inside the state machine.
//!
//! Invariant: every replica computes the same stamp. The leader reads its clock once and stores the reading in the
//! command, and no function here reads a clock.

use model::Hlc;

/// Maximum difference between correct clocks in milliseconds. A clock that is further from the others is wrong.
pub const SKEW_MS_MAX: u64 = 500;

/// Returns the median of clocks that were read at the same moment, or `None` without any.
///
/// The median is close to the correct clocks as long as most are correct. An even number of clocks has two medians. The
/// result is the one nearer to `previous_ms`, the previously agreed time advanced to now. Without `previous_ms` it is the earlier
/// one: a clock that is behind catches up, but one that is ahead has to be waited for.
pub fn median_clock_ms(mut clocks_ms: Vec<u64>, previous_ms: Option<u64>) -> Option<u64> {
    clocks_ms.sort_unstable();
    let high = *clocks_ms.get(clocks_ms.len() / 2)?;
    let low = clocks_ms[(clocks_ms.len() - 1) / 2];
    let prefers_high = previous_ms.is_some_and(|previous_ms| previous_ms.abs_diff(high) < previous_ms.abs_diff(low));
    Some(if prefers_high { high } else { low })
}

/// Returns the stamp of a local change under feature version 1: the leader's reading, or a later time if needed to
/// follow `last`, the group's latest stamp.
pub fn next(last: Hlc, leader_wall_ms: u64) -> Hlc {
    last.advance(Hlc::new(leader_wall_ms, 0))
}

/// Returns the stamp of a local change to records whose latest change was `seen`. It is later than `seen` and also
/// later than `last`, unless `last` was stamped by a clock that was far ahead. Such a clock thus affects only the
/// records that it stamped, not later changes to others.
pub fn next_after(last: Hlc, seen: Hlc, leader_wall_ms: u64) -> Hlc {
    let last = if is_in_future(last, leader_wall_ms, SKEW_MS_MAX) { seen } else { last.max(seen) };
    next(last, leader_wall_ms)
}

/// Returns the current time without advancing the clock. It is never before `last`, unless `last` is far in the future.
pub fn current_time(last: Hlc, leader_wall_ms: u64) -> Hlc {
    let now = Hlc::new(leader_wall_ms, 0);
    if is_in_future(last, leader_wall_ms, SKEW_MS_MAX) { now } else { last.max(now) }
}

/// Returns the clock after applying a change of another region. Later stamps are greater than the change's.
pub fn observe(last: Hlc, remote: Hlc) -> Hlc {
    last.max(remote)
}

/// Returns whether a change is further in the future than clocks may differ.
pub fn is_in_future(hlc: Hlc, wall_ms: u64, skew_ms_max: u64) -> bool {
    hlc.wall_ms() > wall_ms.saturating_add(skew_ms_max)
}
