//! The operations of clients and their outcomes. An unknown outcome stays unknown: the operation may take effect at any
//! time.

use crate::door_events::DoorEvent;
use parking_lot::Mutex;
use std::sync::Arc;

/// The result of an operation as its client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpOutcome {
    Ok,
    /// The operation definitely had no effect.
    Failed,
    /// The operation may have taken effect, or may still do so.
    Unknown,
}

/// The kind of an operation. A call is a record of the table `calls`, a meter a counter in the table `meters`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientOpKind {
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
    Ingest(DoorEvent),
}

#[derive(Clone, Debug)]
pub struct ClientOp {
    /// The unique number of the operation. It is part of every value that the operation writes.
    pub id: u64,
    /// The position of the region that received the request.
    pub region: usize,
    /// The position of the tenant.
    pub tenant: usize,
    pub kind: ClientOpKind,
    /// The record's key, or the door that the event is about.
    pub key: String,
    /// The time of the request, in virtual microseconds.
    pub invoked_us: u64,
    /// The time at which the client learned the outcome, in virtual microseconds; `u64::MAX` if it is unknown.
    pub returned_us: u64,
    pub outcome: OpOutcome,
    /// The id of the request that succeeded, and whether its response was replayed from an earlier attempt.
    pub request: Option<(u128, bool)>,
}

impl ClientOp {
    /// Returns the value that this operation writes into the owner field; unique.
    pub fn owner_value(&self) -> String {
        format!("{}~{}~{}", crate::setup::TENANTS[self.tenant].name, self.region, self.id)
    }
    /// Returns the value that this operation writes into the note field; unique.
    pub fn note_value(&self) -> String {
        format!("{}n", self.owner_value())
    }
    /// Returns the operation's idempotency key; unique.
    pub fn idempotency_key(&self) -> String {
        format!("op-{}", self.id)
    }
    /// Whether the operation reads a call.
    pub const fn is_read(&self) -> bool {
        matches!(self.kind, ClientOpKind::Read | ClientOpKind::LocalRead)
    }
    /// Whether the operation changes records.
    pub const fn is_write(&self) -> bool {
        matches!(self.kind, ClientOpKind::Put | ClientOpKind::Patch | ClientOpKind::Delete | ClientOpKind::Transact)
    }
    /// Whether the operation is idempotent, so that a client may retry it.
    pub const fn is_idempotent(&self) -> bool {
        self.is_write() || matches!(self.kind, ClientOpKind::Ingest(_))
    }
}

/// All operations of a run, in the order in which they ended.
pub type OpHistory = Arc<Mutex<Vec<ClientOp>>>;
