//! The things that the ledger counts, and the counts in memory.

use identity::Action;
use model::{NodeId, TableId, TenantId, UserId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The channel of exports. Those of sinks and backups begin with [`SINK`] and [`BACKUP`].
pub const EXPORT: &str = "export";
pub const SINK: &str = "sink:";
pub const BACKUP: &str = "backup:";

/// The counts of this node that are not stored yet.
#[derive(Default)]
pub struct Ledger {
    /// The sinks of this node, once its pipeline has started.
    pub sinks: Mutex<Option<Vec<SinkSummary>>>,
    /// None is dropped: there is at most one a day for each tenant and each of its sinks and registered recipients.
    pub(super) deliveries: Mutex<BTreeMap<Delivery, Amount>>,
    pub(super) uses: Mutex<PendingUses>,
    /// The warnings by action and resource. There are at most two for each sink, and one for backups.
    pub(super) warnings: Mutex<BTreeMap<(audit::Action, String), Warning>>,
    /// The monotonic time at which each budget is full again. A flush drops the full ones.
    pub(crate) budgets: Mutex<BTreeMap<(UserId, TenantId, TableId), std::time::Duration>>,
    /// The monotonic time until which each leader is not asked about budgets, because it did not respond.
    pub(crate) silent_leaders: Mutex<BTreeMap<NodeId, std::time::Duration>>,
    /// Held during a flush, which adds to stored counts.
    pub(super) flushing: tokio::sync::Mutex<()>,
}

/// A configured sink.
#[derive(Clone, Debug)]
pub struct SinkSummary {
    /// Its type, such as `webhook`.
    pub kind: &'static str,
    pub recipient: Option<String>,
}

pub(super) struct Warning {
    pub(super) at_ms: u64,
    /// The reason, until it is in the audit log.
    pub(super) reason: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Delivery {
    pub tenant: TenantId,
    /// The number of the day since 1970, in UTC.
    pub day: u64,
    pub way: String,
    pub recipient: Option<String>,
    pub purpose: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    pub categories: BTreeSet<String>,
    pub records: u64,
    pub bytes: u64,
    /// The number of those records in which something was masked.
    pub masked: u64,
    /// The number of further records that were kept from the recipient. A refused export counts as one.
    pub refused: u64,
}

impl Amount {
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
    pub(super) found: BTreeMap<Use, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Use {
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
pub struct Days {
    pub first: u64,
    pub last: u64,
}

impl Days {
    pub const fn of(day: u64) -> Self {
        Self { first: day, last: day }
    }

    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self { first: self.first.min(other.first), last: self.last.max(other.last) }
    }
}
