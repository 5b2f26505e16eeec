//! Translates a client's increment, assignment or deletion of a counter into a write, and checks its range and floor.
//!
//! A counter is a sum of accounts, and `parts` are their balances. A counter with a floor never falls below zero; its
//! units are stock, held by regions ([`crate::records::stock`]). In feature version 1, counters wrap.

use crate::compat::{Edition, replay};
use crate::records::stock::Holder;
use model::counter::{CounterAccount, Totals};
use model::{FieldId, FieldState, Origin, Record};
use replication::FieldWrite;
use std::collections::BTreeSet;

/// The limit that a change of a counter would exceed.
pub(crate) enum Limit {
    /// The range of `i64`.
    Range(FieldId),
    /// Zero, before feature version 3: this origin's own account would become negative.
    Floor(FieldId),
    /// This region lacks this amount of stock. The flag tells whether the other regions are known to have that much.
    Stock(FieldId, i128, bool),
}

/// The counters of a record before a write of this region.
pub(crate) struct Counters<'a> {
    pub(crate) old: Option<&'a Record>,
    pub(crate) origin: Origin,
    pub(crate) edition: Edition,
    pub(crate) floors: &'a BTreeSet<FieldId>,
    /// `None` before feature version 3, in which stock does not move.
    pub(crate) holder: Option<Holder<'a>>,
    /// Whether the rules before feature version 3 apply: an assignment is an increment by the difference to the local
    /// value, and a deletion ignores the stock of other regions.
    pub(crate) is_blind: bool,
}

impl Counters<'_> {
    fn state(&self, id: FieldId) -> Option<&FieldState> {
        self.old?.fields.get(&id)
    }

    fn parts(&self, id: FieldId) -> impl Iterator<Item = (CounterAccount, i128)> {
        self.state(id).into_iter().flat_map(FieldState::balances).map(|(account, left)| (account, i128::from(left)))
    }

    fn is_visible(&self, id: FieldId) -> bool {
        self.old.is_some_and(|record| record.visible_fields().any(|(field, _)| field == id))
    }

    /// Returns whether the counter is deleted, but still has increments that the deletion had not seen.
    fn has_remains(&self, id: FieldId) -> bool {
        !self.is_blind && !self.is_visible(id) && self.parts(id).any(|(_, left)| left != 0)
    }

    /// Adds to the value that readers see. A deleted counter restarts from zero, whatever increments it still has.
    pub(crate) fn increment(&self, id: FieldId, by: i64) -> Result<FieldWrite, Limit> {
        if self.has_remains(id) { self.set(id, by) } else { self.add(id, by.into()) }
    }

    /// Sets a counter to `to`. Stock is incremented by the difference instead, because only its holders may take from
    /// it. So is a new counter: if two regions create one concurrently, both values count.
    pub(crate) fn set(&self, id: FieldId, to: i64) -> Result<FieldWrite, Limit> {
        let has_value = self.is_visible(id) || self.has_remains(id);
        if has_value && !self.is_blind && !self.floors.contains(&id) {
            return Ok(FieldWrite::Reset { to, observed: Totals::new(), is_new: !self.is_visible(id) });
        }
        let current: i128 = self.parts(id).filter(|_| has_value).map(|(_, left)| left).sum();
        self.add(id, i128::from(to) - current)
    }

    /// Checks that this region holds all stock of a record to be deleted, so that no other region can still spend it.
    pub(crate) fn delete(&self) -> Result<(), Limit> {
        let Some(holder) = self.holder.filter(|_| !self.is_blind) else { return Ok(()) };
        let mut elsewhere = self.floors.iter().map(|id| (*id, holder.stock(self.state(*id)).elsewhere));
        elsewhere.find(|(_, amount)| *amount > 0).map_or(Ok(()), |(id, amount)| Err(Limit::Stock(id, amount, true)))
    }

    /// Returns an increment. If concurrent increments of other regions have already moved the sum out of range,
    /// increments towards zero are allowed.
    fn add(&self, id: FieldId, by: i128) -> Result<FieldWrite, Limit> {
        let sum: i128 = self.parts(id).map(|(_, left)| left).sum();
        let own = self
            .parts(id)
            .find(|(account, _)| *account == CounterAccount::Own(self.origin))
            .map_or(0, |(_, left)| left);
        let fits = |total: i128| i64::try_from(total).is_ok();
        let is_toward_zero = (sum + by).abs() < sum.abs();
        if self.edition >= replay::SECOND && !(fits(own + by) && (fits(sum + by) || is_toward_zero)) {
            return Err(Limit::Range(id));
        }
        if by < 0 && self.floors.contains(&id) {
            match self.holder.map(|holder| holder.stock(self.state(id))) {
                // This region may spend what it holds, less the amount by which other regions are overdrawn (`debts`).
                Some(stock) if stock.held - stock.debts + by < 0 => {
                    return Err(Limit::Stock(id, stock.debts - stock.held - by, sum + by >= 0));
                }
                None if own + by < 0 => return Err(Limit::Floor(id)),
                _ => {}
            }
        }
        // Totals are stored modulo 2^64, and so is the increment.
        Ok(FieldWrite::Increment { by: by as i64 })
    }
}
