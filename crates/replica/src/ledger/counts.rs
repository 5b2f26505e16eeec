//! The things that the ledger counts, and the counts in memory.

use identity::Action;
use model::{NodeId, TableId, TenantId, UserId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The channel of exports. The channels of sinks and backups begin with [`SINK_CHANNEL_PREFIX`] and
/// [`BACKUP_CHANNEL_PREFIX`].
pub const EXPORT_CHANNEL: &str = "export";
pub const SINK_CHANNEL_PREFIX: &str = "sink:";
pub const BACKUP_CHANNEL_PREFIX: &str = "backup:";

/// The counts of this node that are not stored yet.
#[derive(Default)]
pub struct Ledger {
    /// The sinks of this node, once its pipeline has started.
    pub sinks: Mutex<Option<Vec<SinkSummary>>>,
    /// The delivered amounts. No entry is dropped, because their number is bounded: at most one a day for each tenant
    /// and each of its sinks and registered recipients.
    pub(super) deliveries: Mutex<BTreeMap<DeliveryKey, DeliveryAmount>>,
    pub(super) uses: Mutex<PendingUses>,
    /// The warnings by action and resource. There are at most two for each sink, and one for backups.
    pub(super) warnings: Mutex<BTreeMap<(audit::Action, String), TransferWarning>>,
    /// The monotonic time at which each budget is full again. A flush drops the full ones.
    pub(crate) budgets: Mutex<BTreeMap<(UserId, TenantId, TableId), std::time::Duration>>,
    /// The monotonic time until which each leader is not asked about budgets, because it did not respond.
    pub(crate) unresponsive_leaders: Mutex<BTreeMap<NodeId, std::time::Duration>>,
    /// Held during a flush, which adds to stored counts.
    pub(super) flush_lock: tokio::sync::Mutex<()>,
}

/// A configured sink.
#[derive(Clone, Debug)]
pub struct SinkSummary {
    /// Its type, such as `webhook`.
    pub kind: &'static str,
    pub recipient: Option<String>,
}

pub(super) struct TransferWarning {
    pub(super) at_ms: u64,
    /// The reason, until it is in the audit log.
    pub(super) reason: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DeliveryKey {
    pub tenant: TenantId,
    /// The number of the day since 1970, in UTC.
    pub day: u64,
    #[serde(rename = "way")]
    pub channel: String,
    pub recipient: Option<String>,
    pub purpose: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryAmount {
    pub categories: BTreeSet<String>,
    pub records: u64,
    pub bytes: u64,
    /// The number of those records in which something was masked.
    pub masked: u64,
    /// The number of further records that were kept from the recipient. A refused export counts as one.
    pub refused: u64,
}

impl DeliveryAmount {
    pub fn add(&mut self, other: Self) {
        self.categories.extend(other.categories);
        self.records += other.records;
        self.bytes += other.bytes;
        self.masked += other.masked;
        self.refused += other.refused;
    }
}

#[derive(Default)]
pub(super) struct PendingUses {
    pub(super) seen: BTreeSet<(UserId, TableId, Action)>,
    /// The uses, each with its latest day.
    pub(super) latest_days: BTreeMap<TableUse, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TableUse {
    pub tenant: TenantId,
    pub table: String,
    /// The purpose of the role; empty if it has none.
    pub purpose: String,
    pub is_write: bool,
    /// The category of a field that the role covers.
    pub category: String,
    pub region: String,
}

/// The first and the last day of a use, counted since 1970 in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DayRange {
    pub first: u64,
    pub last: u64,
}

impl DayRange {
    pub const fn single(day: u64) -> Self {
        Self { first: day, last: day }
    }

    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self { first: self.first.min(other.first), last: self.last.max(other.last) }
    }
}
