//! The state of a counter that several regions change concurrently (a CRDT).
//!
//! A counter is split into accounts. [`crate::FieldState::Counter`] has two totals for each: `added`, its running
//! total, and `removed`, the total that a deletion or a new value had seen. The value is the sum of the differences.
//!
//! Each account except [`CounterAccount::Base`] has one writer, so merging takes the total with the highest sequence.
//!
//! Invariant: merging an account's totals is commutative and idempotent, so regions that have received the same changes
//! compute the same value.

use crate::{Origin, RegionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The totals of a counter, by account.
pub type Totals = BTreeMap<CounterAccount, RunningTotal>;

/// A share of a counter. [`CounterAccount::Own`] is encoded like a bare `Origin`, which feature versions 1 and 2 store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "StoredAccount", try_from = "StoredAccount")]
pub enum CounterAccount {
    /// The increments of an origin, minus the stock that it has transferred to other regions.
    Own(Origin),
    /// The stock (units of a counter that never falls below zero) that an origin has transferred to a region.
    Handed(Origin, RegionId),
    /// The value that the counter was last set to. Its `sequence` is the HLC of that write, so that the later one wins.
    Base,
}

/// The running total of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RunningTotal {
    /// The sum of all entries of the account.
    pub total: i64,
    /// The sequence of the last change included in `total`.
    pub sequence: u64,
}

impl RunningTotal {
    /// Keeps the newer of the two. `total` breaks the tie between two regions that set a counter at the same time.
    pub fn merge(&mut self, other: Self) {
        if (other.sequence, other.total) > (self.sequence, self.total) {
            *self = other;
        }
    }
}

impl CounterAccount {
    /// Returns the account's balance, after a deletion or a new value has subtracted `removed`.
    pub fn balance(self, added: RunningTotal, removed: RunningTotal) -> i64 {
        match self {
            Self::Base if added.sequence > removed.sequence => added.total,
            Self::Base => 0,
            // A region that merges a snapshot can remove increments that have not arrived here yet.
            Self::Own(_) | Self::Handed(..) if added.sequence < removed.sequence => 0,
            // Totals continue after a deletion and wrap around at 2^64.
            Self::Own(_) | Self::Handed(..) => added.total.wrapping_sub(removed.total),
        }
    }

    /// Returns the region that may spend the balance. A region inherits the accounts of its earlier incarnations; the
    /// base value belongs to the tenant's `home` region.
    pub const fn holder(self, home: RegionId) -> RegionId {
        match self {
            Self::Own(origin) => origin.region,
            Self::Handed(_, to) => to,
            Self::Base => home,
        }
    }

    /// Returns the only origin that writes to the account, if there is just one.
    pub const fn writer(self) -> Option<Origin> {
        match self {
            Self::Own(origin) | Self::Handed(origin, _) => Some(origin),
            Self::Base => None,
        }
    }
}

/// The stored form of an [`CounterAccount`]. The first number has the writer's region in bits 0 to 15, the variant in bits 16
/// and 17, and the receiving region above; the second is the incarnation. postcard encodes all widths alike.
#[derive(Serialize, Deserialize)]
struct StoredAccount(u64, u16);

impl From<CounterAccount> for StoredAccount {
    fn from(account: CounterAccount) -> Self {
        let (kind, receiver) = match account {
            CounterAccount::Own(_) => (0, 0),
            CounterAccount::Handed(_, to) => (1, to.get()),
            CounterAccount::Base => (2, 0),
        };
        let writer = account.writer().unwrap_or_default();
        Self(u64::from(writer.region.get()) | kind << 16 | u64::from(receiver) << 18, writer.incarnation)
    }
}

impl TryFrom<StoredAccount> for CounterAccount {
    type Error = &'static str;

    fn try_from(StoredAccount(code, incarnation): StoredAccount) -> Result<Self, Self::Error> {
        let writer = Origin::new(RegionId::new(code as u16), incarnation);
        match ((code >> 16) & 3, u16::try_from(code >> 18)) {
            (0, Ok(0)) => Ok(Self::Own(writer)),
            (1, Ok(to)) => Ok(Self::Handed(writer, RegionId::new(to))),
            (2, Ok(0)) if writer == Origin::default() => Ok(Self::Base),
            _ => Err("unknown counter account"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode, encode};
    use proptest::prelude::*;

    #[test]
    fn counter_ignores_late_increments_already_covered_by_deletion() {
        let balance = |total, sequence| {
            CounterAccount::Own(Origin::default())
                .balance(RunningTotal { total, sequence }, RunningTotal { total: 30, sequence: 6 })
        };
        assert_eq!([balance(20, 2), balance(30, 6), balance(34, 7)], [0, 0, 4]);
    }

    proptest! {
        #[test]
        fn counter_encoding_is_backward_compatible(region: u16, incarnation: u16, to: u16) {
            let origin = Origin::new(RegionId::new(region), incarnation);
            prop_assert_eq!(encode(&CounterAccount::Own(origin)), encode(&origin));
            for account in [CounterAccount::Own(origin), CounterAccount::Handed(origin, RegionId::new(to)), CounterAccount::Base] {
                prop_assert_eq!(decode::<CounterAccount>(&encode(&account)), Ok(account));
            }
        }
    }
}
