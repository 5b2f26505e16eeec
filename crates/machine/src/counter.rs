//! Writes of counters: their range, their floor, and what setting one means.

use crate::compat::Edition;
use crate::stock::Keeper;
use model::counter::{Account, Tallies};
use model::{FieldId, FieldState, Origin, Record};
use replication::FieldWrite;
use std::collections::BTreeSet;

/// The limit that a change of a counter would exceed.
pub(super) enum Limit {
    /// The range of numbers.
    Range(FieldId),
    /// Zero, for counters that never fall below.
    Floor(FieldId),
    /// The stock of this region, by an amount. The flag tells whether the other regions are known to have that much.
    Stock(FieldId, i128, bool),
}

/// The counters of a record before a write of this region.
pub(super) struct Counters<'a> {
    pub(super) old: Option<&'a Record>,
    pub(super) origin: Origin,
    pub(super) edition: Edition,
    pub(super) floors: &'a BTreeSet<FieldId>,
    /// `None` for commands of earlier editions, in which stock does not move.
    pub(super) keeper: Option<Keeper>,
    /// Whether deletions and new values go by the totals that this region sees, as in earlier editions.
    pub(super) is_blind: bool,
}

impl Counters<'_> {
    fn state(&self, id: FieldId) -> Option<&FieldState> {
        self.old?.fields.get(&id)
    }

    fn parts(&self, id: FieldId) -> impl Iterator<Item = (Account, i128)> {
        self.state(id).into_iter().flat_map(FieldState::parts).map(|(account, left)| (account, i128::from(left)))
    }

    fn is_visible(&self, id: FieldId) -> bool {
        self.old.is_some_and(|record| record.visible().any(|(field, _)| field == id))
    }

    /// Returns whether a deletion hides the counter without having seen all its increments.
    fn has_remains(&self, id: FieldId) -> bool {
        !self.is_blind && !self.is_visible(id) && self.parts(id).any(|(_, left)| left != 0)
    }

    /// Adds to the value that readers see.
    pub(super) fn increment(&self, id: FieldId, by: i64) -> Result<FieldWrite, Limit> {
        if self.has_remains(id) { self.set(id, by) } else { self.add(id, by.into()) }
    }

    /// Gives a counter a value that reads back. Stock gets the difference, because only its holders may take from it. So
    /// does a new counter: regions that create one at the same time both count.
    pub(super) fn set(&self, id: FieldId, to: i64) -> Result<FieldWrite, Limit> {
        let has_value = self.is_visible(id) || self.has_remains(id);
        if has_value && !self.is_blind && !self.floors.contains(&id) {
            return Ok(FieldWrite::Reset { to, observed: Tallies::new(), is_new: !self.is_visible(id) });
        }
        let current: i128 = self.parts(id).filter(|_| has_value).map(|(_, left)| left).sum();
        self.add(id, i128::from(to) - current)
    }

    /// Checks that this region holds all stock of a record that is deleted. Another one might take from what is gone.
    pub(super) fn delete(&self) -> Result<(), Limit> {
        let Some(keeper) = self.keeper.filter(|_| !self.is_blind) else { return Ok(()) };
        let mut elsewhere = self.floors.iter().map(|id| (*id, keeper.stock(self.state(*id)).elsewhere));
        elsewhere.find(|(_, amount)| *amount > 0).map_or(Ok(()), |(id, amount)| Err(Limit::Stock(id, amount, true)))
    }

    /// Returns an increment. If concurrent increments of other regions have already moved the sum out of range, increments
    /// towards zero are allowed.
    fn add(&self, id: FieldId, by: i128) -> Result<FieldWrite, Limit> {
        let sum: i128 = self.parts(id).map(|(_, left)| left).sum();
        let ours =
            self.parts(id).find(|(account, _)| *account == Account::Own(self.origin)).map_or(0, |(_, left)| left);
        let fits = |total: i128| i64::try_from(total).is_ok();
        let is_better = (sum + by).abs() < sum.abs();
        if self.edition >= Edition::Second && !(fits(ours + by) && (fits(sum + by) || is_better)) {
            return Err(Limit::Range(id));
        }
        if by < 0 && self.floors.contains(&id) {
            match self.keeper.map(|keeper| keeper.stock(self.state(id))) {
                Some(stock) if stock.held - stock.debts + by < 0 => {
                    return Err(Limit::Stock(id, stock.debts - stock.held - by, sum + by >= 0));
                }
                None if ours + by < 0 => return Err(Limit::Floor(id)),
                _ => {}
            }
        }
        // Totals are stored modulo 2^64, and so is the increment.
        Ok(FieldWrite::Increment { by: by as i64 })
    }
}
