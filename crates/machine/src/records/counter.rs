//! Translates a client's increment, assignment or deletion of a counter into a write, and checks its range and floor.
//!
//! A counter is the sum of the balances of its accounts. A counter with a floor never falls below zero; its units are
//! stock, held by regions ([`crate::records::stock`]). In feature version 1, counters wrap.

use crate::compat::{FeatureVersion, replay};
use crate::records::stock::StockHolder;
use model::counter::{CounterAccount, Totals};
use model::{FieldId, FieldState, Origin, Record};
use replication::FieldWrite;
use std::collections::BTreeSet;

/// The limit that a change of a counter would exceed.
pub(crate) enum CounterLimitError {
    /// The range of `i64`.
    Range(FieldId),
    /// Zero, before feature version 3: this origin's own account would become negative.
    Floor(FieldId),
    /// This region lacks this amount of stock. The flag tells whether the other regions are known to have that much.
    Stock(FieldId, i128, bool),
}

/// The counters of a record before a write of this region.
pub(crate) struct RecordCounters<'a> {
    pub(crate) old: Option<&'a Record>,
    pub(crate) origin: Origin,
    pub(crate) feature_version: FeatureVersion,
    pub(crate) stock_fields: &'a BTreeSet<FieldId>,
    /// `None` before feature version 3, in which stock does not move.
    pub(crate) holder: Option<StockHolder<'a>>,
    /// Whether the rules before feature version 3 apply: an assignment is an increment by the difference to the local
    /// value, and a deletion ignores the stock of other regions.
    pub(crate) has_legacy_rules: bool,
}

impl RecordCounters<'_> {
    fn state(&self, id: FieldId) -> Option<&FieldState> {
        self.old?.fields.get(&id)
    }

    fn balances(&self, id: FieldId) -> impl Iterator<Item = (CounterAccount, i128)> {
        self.state(id)
            .into_iter()
            .flat_map(FieldState::balances)
            .map(|(account, balance)| (account, i128::from(balance)))
    }

    fn is_visible(&self, id: FieldId) -> bool {
        self.old.is_some_and(|record| record.visible_fields().any(|(field, _)| field == id))
    }

    /// Returns whether the counter is deleted, but still has increments that the deletion had not seen.
    fn has_leftover_increments(&self, id: FieldId) -> bool {
        !self.has_legacy_rules && !self.is_visible(id) && self.balances(id).any(|(_, balance)| balance != 0)
    }

    /// Adds to the value that readers see. A deleted counter restarts from zero, whatever increments it still has.
    pub(crate) fn increment(&self, id: FieldId, delta: i64) -> Result<FieldWrite, CounterLimitError> {
        if self.has_leftover_increments(id) { self.set(id, delta) } else { self.add(id, delta.into()) }
    }

    /// Sets a counter to `target`. Stock is incremented by the difference instead, because only its holders may take
    /// from it. A new counter is incremented too, so that both values count if two regions create it concurrently.
    pub(crate) fn set(&self, id: FieldId, target: i64) -> Result<FieldWrite, CounterLimitError> {
        let has_value = self.is_visible(id) || self.has_leftover_increments(id);
        if has_value && !self.has_legacy_rules && !self.stock_fields.contains(&id) {
            return Ok(FieldWrite::Reset { to: target, observed: Totals::new(), is_new: !self.is_visible(id) });
        }
        let current: i128 = self.balances(id).filter(|_| has_value).map(|(_, balance)| balance).sum();
        self.add(id, i128::from(target) - current)
    }

    /// Checks that this region holds all stock of a record to be deleted, so that no other region can still spend it.
    pub(crate) fn check_delete(&self) -> Result<(), CounterLimitError> {
        let Some(holder) = self.holder.filter(|_| !self.has_legacy_rules) else { return Ok(()) };
        let mut elsewhere = self.stock_fields.iter().map(|id| (*id, holder.balance(self.state(*id)).elsewhere));
        elsewhere
            .find(|(_, amount)| *amount > 0)
            .map_or(Ok(()), |(id, amount)| Err(CounterLimitError::Stock(id, amount, true)))
    }

    /// Returns an increment. If concurrent increments of other regions have already moved the sum out of range,
    /// increments towards zero are allowed.
    fn add(&self, id: FieldId, delta: i128) -> Result<FieldWrite, CounterLimitError> {
        let sum: i128 = self.balances(id).map(|(_, balance)| balance).sum();
        let own_balance = self
            .balances(id)
            .find(|(account, _)| *account == CounterAccount::Own(self.origin))
            .map_or(0, |(_, balance)| balance);
        let fits = |total: i128| i64::try_from(total).is_ok();
        let is_toward_zero = (sum + delta).abs() < sum.abs();
        if self.feature_version >= replay::SECOND
            && !(fits(own_balance + delta) && (fits(sum + delta) || is_toward_zero))
        {
            return Err(CounterLimitError::Range(id));
        }
        if delta < 0 && self.stock_fields.contains(&id) {
            match self.holder.map(|holder| holder.balance(self.state(id))) {
                // This region may spend what it holds, less the amount by which other regions are overdrawn (`debts`).
                Some(stock) if stock.held - stock.debts + delta < 0 => {
                    return Err(CounterLimitError::Stock(id, stock.debts - stock.held - delta, sum + delta >= 0));
                }
                None if own_balance + delta < 0 => return Err(CounterLimitError::Floor(id)),
                _ => {}
            }
        }
        // Totals are stored modulo 2^64, and so is the increment.
        Ok(FieldWrite::Increment { by: delta as i64 })
    }
}
