//! Verification that regions are equal: each partition has 2^12 buckets, each with the sum of its records' digests.
//!
//! The batch that changes a record also updates the sum: it subtracts the old digest and adds the new one.
//!
//! Invariant: regions that have applied the same changes have the same sums. Data that readers cannot see (tombstones,
//! hidden fields, history of counters) is therefore not part of a digest.

use crate::Digest;
use model::counter::CounterAccount;
use model::{FieldId, FieldState, Record, Stamp, TableId, TenantId, Value, codec};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Number of buckets in a partition.
pub const BUCKET_COUNT: usize = 1 << 12;

/// A wrapping sum of digests, each read as a 256-bit little-endian number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Hash, Serialize, Deserialize)]
pub struct DigestSum([u64; 4]);

impl DigestSum {
    pub const ZERO: Self = Self([0; 4]);

    pub fn from_digest(digest: Digest) -> Self {
        let mut words = [0; 4];
        for (word, bytes) in words.iter_mut().zip(digest.bytes().chunks_exact(8)) {
            *word = u64::from_le_bytes(bytes.try_into().expect("chunks_exact yields eight bytes"));
        }
        Self(words)
    }
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        let mut words = [0; 4];
        let mut carry = false;
        for (index, word) in words.iter_mut().enumerate() {
            let (partial, first_overflow) = self.0[index].overflowing_add(other.0[index]);
            let (total, second_overflow) = partial.overflowing_add(u64::from(carry));
            *word = total;
            carry = first_overflow || second_overflow;
        }
        Self(words)
    }
    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        let mut words = [0; 4];
        let mut borrow = false;
        for (index, word) in words.iter_mut().enumerate() {
            let (partial, first_overflow) = self.0[index].overflowing_sub(other.0[index]);
            let (total, second_overflow) = partial.overflowing_sub(u64::from(borrow));
            *word = total;
            borrow = first_overflow || second_overflow;
        }
        Self(words)
    }
    /// Encodes the sum for storage: 32 bytes, little-endian.
    pub fn to_bytes(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        for (chunk, word) in bytes.chunks_exact_mut(8).zip(self.0) {
            chunk.copy_from_slice(&word.to_le_bytes());
        }
        bytes
    }
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self::from_digest(Digest::new(bytes))
    }
}

/// Returns the bucket of a record, below [`BUCKET_COUNT`].
pub fn bucket_index(tenant: TenantId, table: TableId, key: &str) -> u16 {
    let digest = Digest::hash(&[&codec::encode(&(tenant, table, key))]);
    u16::from_le_bytes([digest.bytes()[0], digest.bytes()[1]]) % BUCKET_COUNT as u16
}

/// The part of a field's state that is equal in all regions with the same history.
#[derive(Serialize)]
enum CanonicalField<'a> {
    Register(&'a Value, Stamp),
    Extreme(&'a BTreeMap<Stamp, Value>),
    /// The remaining total by account after deletions.
    Counter(BTreeMap<CounterAccount, i64>, Stamp),
}

/// Encodes a record identically in all regions with the same history. Returns `None` if readers see no record.
pub fn canonical_row(tenant: TenantId, table: TableId, key: &str, record: &Record) -> Option<Vec<u8>> {
    let fields: BTreeMap<FieldId, CanonicalField<'_>> =
        record.visible_fields().map(|(id, state)| (id, canonical_field(state))).collect();
    (!fields.is_empty()).then(|| codec::encode(&(tenant, table, key, fields)))
}

fn canonical_field(state: &FieldState) -> CanonicalField<'_> {
    match state {
        FieldState::Register { value, stamp } => CanonicalField::Register(value, *stamp),
        FieldState::Extreme { candidates } => CanonicalField::Extreme(candidates),
        FieldState::Counter { stamp, .. } => {
            CanonicalField::Counter(state.balances().filter(|(_, remaining)| *remaining != 0).collect(), *stamp)
        }
    }
}

/// Returns the record's contribution to its bucket, which is zero if readers see no record.
pub fn row_sum(tenant: TenantId, table: TableId, key: &str, record: Option<&Record>) -> DigestSum {
    let row = record.and_then(|record| canonical_row(tenant, table, key, record));
    row.map_or(DigestSum::ZERO, |row| DigestSum::from_digest(Digest::hash(&[&row])))
}

/// Returns the value to add to the record's bucket and to the partition's sum when `old` is replaced by `new`.
pub fn sum_delta(tenant: TenantId, table: TableId, key: &str, old: Option<&Record>, new: Option<&Record>) -> DigestSum {
    row_sum(tenant, table, key, new).minus(row_sum(tenant, table, key, old))
}

/// Returns the buckets in which two regions with equal version vectors differ, for repair.
///
/// Missing buckets count as empty.
pub fn differing_buckets(left: &BTreeMap<u16, DigestSum>, right: &BTreeMap<u16, DigestSum>) -> Vec<u16> {
    let sum_at = |buckets: &BTreeMap<u16, DigestSum>, bucket| buckets.get(&bucket).copied().unwrap_or_default();
    let mut indexes: Vec<u16> = left.keys().chain(right.keys()).copied().collect();
    indexes.sort_unstable();
    indexes.dedup();
    indexes.retain(|bucket| sum_at(left, *bucket) != sum_at(right, *bucket));
    indexes
}
