//! Counts of a detector since it was created.

/// Counters of the detector, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DetectorCounts {
    pub events: u64,
    /// Matching events that were dropped as duplicates.
    pub duplicates: u64,
    /// Events that arrived after the allowed lateness. They are correlated if the state still permits it, and
    /// reprocessed otherwise.
    pub late: u64,
    /// Events whose clock was too far ahead.
    pub clamped: u64,
    /// Events of streams that lag so far behind the clock that other streams' windows do not wait for them.
    pub lagging: u64,
    /// Streams whose timestamps stopped advancing.
    pub stalled: u64,
    /// Matches of rules on single events.
    pub matches: u64,
    pub alerts: u64,
    /// Alerts that were not raised because a tenant's quota was used up. One alert for each rule and hour reports this.
    pub over_quota: u64,
    /// Alerts that rules in shadow would have raised.
    pub shadowed: u64,
    pub superseded: u64,
    /// Group keys that were dropped because of a limit. Detection may have missed something from then on.
    pub keys_evicted: u64,
    /// Entries of windows that were dropped because of a limit, with the same consequence.
    pub entries_lost: u64,
    /// Entries that arrived too late to count, because their key had finalised later ones early to make room.
    pub finalised_early: u64,
    /// Deduplication ids and streams that were evicted because of a limit.
    pub evicted_early: u64,
    /// Late entries that were not reprocessed because of a limit.
    pub late_skipped: u64,
    /// Stored rows that could not be read.
    pub rows_lost: u64,
    /// Values that were ignored because they are not numbers and a correlation needs one.
    pub non_numeric: u64,
    /// Group keys in memory now.
    pub keys: u64,
    /// Deduplication ids in memory now.
    pub dedup_ids: u64,
}
