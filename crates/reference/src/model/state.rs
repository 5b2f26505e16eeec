//! The state of the model of a tenant.

use super::recording::RecordingModel;
use super::table::{DiscardState, TableModel};
use super::write_set::{WriteId, WriteSet};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A write or an erasure. Times are relative to the start of the run.
#[derive(Clone, Debug, Default)]
pub struct Write {
    /// The region in which it takes effect, unless its table is just becoming strong.
    pub region: Option<usize>,
    pub sent_at: Duration,
    /// The time of the successful response. Without one, the write may take effect at any time.
    pub acknowledged_at: Option<Duration>,
    /// Whether a response said that nothing happened.
    pub is_refused: bool,
    /// Whether a restore has undone it. It then counts as refused, but the audit log may have it.
    pub is_undone: bool,
    /// Whether another region has confirmed it.
    pub is_remote: bool,
    /// Whether its region lost its disks before another one was known to have it.
    pub may_be_lost: bool,
    /// The writes that its region certainly had before it.
    pub predecessors: WriteSet,
}

/// A request to erase records.
#[derive(Debug)]
pub struct Erasure {
    pub write: WriteId,
    pub table: usize,
    pub keys: Vec<String>,
    /// Its id in the cluster's list of erasures.
    pub number: Option<u64>,
    /// The regions that had not erased the records by the response.
    pub pending_regions: BTreeSet<usize>,
    /// The time at which the list said that all regions had deleted the records.
    pub deleted_at: Option<Duration>,
}

/// Everything that the responses so far prove about one tenant.
#[derive(Debug, Default)]
pub struct TenantModel {
    pub writes: Vec<Write>,
    pub tables: Vec<TableModel>,
    pub erasures: Vec<Erasure>,
    pub recordings: RecordingModel,
    pub discard_state: DiscardState,
    /// Whether the tenant was deleted, and the time for restoring it is over.
    pub is_destroyed: bool,
    /// The writes that each region has certainly applied.
    pub applied: BTreeMap<usize, WriteSet>,
    /// The writes whose values each region has shown. A snapshot may have brought them without their changes.
    pub shown_writes: BTreeMap<usize, WriteSet>,
    /// For each legal hold, the time from which it was certain, and the time at which its release was requested.
    pub legal_holds: Vec<(Duration, Option<Duration>)>,
    /// Whether a request to place or end a hold has an unknown outcome.
    pub has_uncertain_hold: bool,
    /// The number of restores and of lost regions. Consistency tokens from before may name changes that are lost.
    pub loss_count: u64,
    /// Whether a clock that was ahead may have purged changes that other regions lack.
    pub has_early_purge: bool,
    /// The region that serves on a snapshot of its disks. Its writes will be lost, so nothing is learned from it.
    pub forked_region: Option<usize>,
    /// Whether a region has lost its disks, and with them its versions and its audit log.
    pub has_lost_history: bool,
    /// Incremented when a move of the tenant starts or ends, so it is odd during one.
    pub move_epoch: u64,
    /// The regions that the tenant has ever left. They have erased its history.
    pub left_regions: BTreeSet<usize>,
    /// The most by which the time of the cluster may differ from the true one.
    pub clock_skew: Duration,
    /// For each exclusive thing, such as a seat: the write that got it, and whether the constraint held before it.
    pub claims: BTreeMap<String, (WriteId, bool)>,
}
