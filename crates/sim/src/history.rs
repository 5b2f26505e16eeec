//! The operations of clients and their outcomes. An unknown outcome stays unknown: the operation may take effect at any
//! time.

use crate::plot::Signal;
use parking_lot::Mutex;
use std::sync::Arc;

/// The result of an operation as its client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Ok,
    /// The operation definitely had no effect.
    Failed,
    /// The operation may have taken effect, or may still do so.
    Unknown,
}

/// The kind of an operation. A call is a record of the table `calls`, a meter a counter in the table `meters`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Writes both fields of a call.
    Put,
    /// Writes the note of a call.
    Patch,
    Delete,
    /// Writes the owner of a call and adds to a meter in one transaction.
    Transact,
    /// Reads a call, linearizable in its region.
    Read,
    /// Reads a call from the node's local state.
    LocalRead,
    /// Logs in with the right password.
    Login,
    WrongLogin,
    /// Sends an event.
    Ingest(Signal),
}

#[derive(Clone, Debug)]
pub struct Op {
    /// The unique number of the operation. It is part of every value that the operation writes.
    pub id: u64,
    /// The position of the region that received the request.
    pub region: usize,
    /// The position of the tenant.
    pub tenant: usize,
    pub kind: Kind,
    /// The record's key, or the door that the event is about.
    pub key: String,
    /// The time of the request, in virtual microseconds.
    pub invoked: u64,
    /// The time at which the client learned the outcome, in virtual microseconds; `u64::MAX` if it is unknown.
    pub returned: u64,
    pub outcome: Outcome,
    /// The id of the request that succeeded, and whether its response was replayed from an earlier attempt.
    pub request: Option<(u128, bool)>,
}

impl Op {
    /// Returns the value that this operation writes into the owner field; unique.
    pub fn owner(&self) -> String {
        format!("{}~{}~{}", crate::setup::TENANTS[self.tenant].name, self.region, self.id)
    }
    /// Returns the value that this operation writes into the note field; unique.
    pub fn note(&self) -> String {
        format!("{}n", self.owner())
    }
    /// Returns the operation's idempotency key; unique.
    pub fn idempotency(&self) -> String {
        format!("op-{}", self.id)
    }
    /// Whether the operation reads a call.
    pub const fn reads(&self) -> bool {
        matches!(self.kind, Kind::Read | Kind::LocalRead)
    }
    /// Whether the operation changes records.
    pub const fn writes(&self) -> bool {
        matches!(self.kind, Kind::Put | Kind::Patch | Kind::Delete | Kind::Transact)
    }
    /// Whether the operation is idempotent, so that a client may retry it.
    pub const fn is_repeatable(&self) -> bool {
        self.writes() || matches!(self.kind, Kind::Ingest(_))
    }
}

/// All operations of a run, in the order in which they ended.
pub type History = Arc<Mutex<Vec<Op>>>;
