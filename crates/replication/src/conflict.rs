//! Conflicts: a write that lost to another write that its writer had not seen. Each one is recorded, and a new write
//! can restore the lost value.
//!
//! Invariant: a conflict's id depends only on the record, the field and the losing stamp, so every region gives a lost
//! write the same id.

use crate::Digest;
use model::{FieldId, Stamp, TableId, TenantId, Value, codec};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The id of a conflict, equal in every region that records the same lost write.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ConflictId([u8; 16]);

impl ConflictId {
    pub const fn bytes(self) -> [u8; 16] {
        self.0
    }
}
impl fmt::Display for ConflictId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
impl fmt::Debug for ConflictId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// One of the two conflicting writes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ConflictSide {
    /// The stamp of the change that wrote.
    pub stamp: Stamp,
    /// The written value, or `None` for a deletion.
    pub value: Option<Value>,
}

/// Two concurrent writes of one field, or a write and a concurrent deletion.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Conflict {
    /// Derived from the tenant, record, field and lost write.
    pub id: ConflictId,
    pub tenant: TenantId,
    pub table: TableId,
    pub key: String,
    /// The field that both wrote.
    pub field: FieldId,
    /// The write that readers see, unless a later one replaced it.
    pub winner: ConflictSide,
    /// The write that readers do not see.
    pub loser: ConflictSide,
}

impl Conflict {
    /// Creates a conflict in which the write with the later stamp wins.
    pub fn between(
        tenant: TenantId,
        table: TableId,
        key: &str,
        field: FieldId,
        left: ConflictSide,
        right: ConflictSide,
    ) -> Self {
        let (winner, loser) = if left.stamp > right.stamp { (left, right) } else { (right, left) };
        let digest = Digest::hash(&[&codec::encode(&(tenant, table, key, field, loser.stamp))]);
        let mut id = [0; 16];
        id.copy_from_slice(&digest.bytes()[..16]);
        Self { id: ConflictId(id), tenant, table, key: key.to_owned(), field, winner, loser }
    }
}
