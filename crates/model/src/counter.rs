//! The accounts of a counter. Its value is the sum of what is left in them.
//!
//! Each account but [`Account::Base`] has one writer, so that the newest tally of each is the merged one.

use crate::{Origin, RegionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The tallies of a counter, by account.
pub type Tallies = BTreeMap<Account, Tally>;

/// A part of a counter. [`Account::Own`] is stored as its origin alone, as the first two editions stored it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "Stored", try_from = "Stored")]
pub enum Account {
    /// The increments of an origin, less the stock that it has handed to other regions.
    Own(Origin),
    /// The stock that an origin has handed to a region.
    Handed(Origin, RegionId),
    /// The value that the counter was last set to. Its sequence is the time of that write, so that the later one wins.
    Base,
}

/// The running total of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tally {
    /// The sum of all entries of the account.
    pub total: i64,
    /// The sequence of the last change included in `total`.
    pub sequence: u64,
}

impl Tally {
    /// Takes the other tally if it is newer. The total decides between two regions that set a counter at the same time.
    pub fn raise(&mut self, other: Self) {
        if (other.sequence, other.total) > (self.sequence, self.total) {
            *self = other;
        }
    }
}

impl Account {
    /// Returns what is left in the account after a deletion or a new value has taken `removed` out.
    pub fn left(self, added: Tally, removed: Tally) -> i64 {
        match self {
            Self::Base if added.sequence > removed.sequence => added.total,
            Self::Base => 0,
            // A region that joins a snapshot can remove increments that have not arrived here yet.
            Self::Own(_) | Self::Handed(..) if added.sequence < removed.sequence => 0,
            // Totals continue after a deletion and wrap around at 2^64.
            Self::Own(_) | Self::Handed(..) => added.total.wrapping_sub(removed.total),
        }
    }

    /// Returns the region that may take from the account. A region inherits the accounts of its earlier incarnations.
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

/// The writer's region in the lowest 16 bits, the kind in the next two and the receiver above; then the incarnation.
/// postcard writes a number in the same way whatever its width.
#[derive(Serialize, Deserialize)]
struct Stored(u64, u16);

impl From<Account> for Stored {
    fn from(account: Account) -> Self {
        let (kind, receiver) = match account {
            Account::Own(_) => (0, 0),
            Account::Handed(_, to) => (1, to.get()),
            Account::Base => (2, 0),
        };
        let writer = account.writer().unwrap_or_default();
        Self(u64::from(writer.region.get()) | kind << 16 | u64::from(receiver) << 18, writer.incarnation)
    }
}

impl TryFrom<Stored> for Account {
    type Error = &'static str;

    fn try_from(Stored(code, incarnation): Stored) -> Result<Self, Self::Error> {
        let writer = Origin::new(RegionId::new(code as u16), incarnation);
        match ((code >> 16) & 3, u16::try_from(code >> 18)) {
            (0, Ok(0)) => Ok(Self::Own(writer)),
            (1, Ok(to)) => Ok(Self::Handed(writer, RegionId::new(to))),
            (2, Ok(0)) if writer == Origin::default() => Ok(Self::Base),
            _ => Err("an unknown account of a counter"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode, encode};
    use proptest::prelude::*;

    #[test]
    fn nothing_is_left_of_increments_that_are_removed_before_they_arrive() {
        let left = |total, sequence| {
            Account::Own(Origin::default()).left(Tally { total, sequence }, Tally { total: 30, sequence: 6 })
        };
        assert_eq!([left(20, 2), left(30, 6), left(34, 7)], [0, 0, 4]);
    }

    proptest! {
        #[test]
        fn own_accounts_are_stored_as_origins_and_all_are_read_back(region: u16, incarnation: u16, to: u16) {
            let origin = Origin::new(RegionId::new(region), incarnation);
            prop_assert_eq!(encode(&Account::Own(origin)), encode(&origin));
            for account in [Account::Own(origin), Account::Handed(origin, RegionId::new(to)), Account::Base] {
                prop_assert_eq!(decode::<Account>(&encode(&account)), Ok(account));
            }
        }
    }
}
