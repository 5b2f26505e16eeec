//! Stock: counters that never fall below zero.
//!
//! A counter is split into accounts, each held by one region (escrow). A region takes only from its own accounts, so
//! the sum stays at zero or above without coordination. A region that holds too little asks the others, and each hands
//! some over with a change of its own.
//!
//! The home region spends the accounts of regions that the tenant has left, by overdrawing its own. If such a region
//! returns, or the home changes, the overdraft counts as a debt, which every region leaves covered.
//!
//! Invariant: no unit of stock is spent twice, because a region hands over no more than it holds, and spends no more
//! than it holds beyond the debts.

pub use crate::command::write::{StockHandover, StockShortfall};

use crate::command::write::ResidenceInfo;
use crate::command::{Deferral, Outcome};
use crate::data::Executor;
use crate::defects;
use crate::draft::AuditDraft;
use model::counter::CounterAccount;
use model::{FieldState, Origin, RegionId};
use replication::evolve::{resolve_record, route_writes};
use replication::{FieldWrite, Op};
use std::collections::BTreeMap;
use std::io;

/// The stock of a counter as one region sees it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StockBalance {
    /// The sum of this region's accounts.
    pub(crate) held: i128,
    /// The stock of the other regions.
    pub(crate) elsewhere: i128,
    /// The amount by which other regions took more than they held, before the counter had a minimum. Each region leaves
    /// enough to cover it.
    pub(crate) debts: i128,
}

/// A region that takes and hands over stock.
#[derive(Clone, Copy)]
pub(crate) struct StockHolder<'a> {
    origin: Origin,
    home: RegionId,
    /// The tenant's regions; `None` if they cannot have changed.
    regions: Option<&'a [RegionId]>,
    /// Whether the accounts of this region's earlier incarnations count. False only with [`defects::STOCK_ORPHANED`].
    inherits: bool,
}

impl StockHolder<'_> {
    pub(crate) fn balance(self, state: Option<&FieldState>) -> StockBalance {
        let is_earlier_incarnation = |origin: &Origin| origin.region == self.origin.region && *origin != self.origin;
        // True only with a planted defect.
        let is_orphan = |account: &CounterAccount| {
            !self.inherits && matches!(account, CounterAccount::Own(owner) if is_earlier_incarnation(owner))
        };
        let mut held: BTreeMap<RegionId, i128> = BTreeMap::new();
        for (account, balance) in
            state.into_iter().flat_map(FieldState::balances).filter(|(owner, _)| !is_orphan(owner))
        {
            let holder = account.holder(self.home);
            let is_current = self.regions.is_none_or(|regions| regions.contains(&holder));
            *held.entry(if is_current { holder } else { self.home }).or_default() += i128::from(balance);
        }
        StockBalance {
            held: held.remove(&self.origin.region).unwrap_or(0),
            elsewhere: held.values().filter(|held| **held > 0).sum(),
            debts: -held.values().filter(|held| **held < 0).sum::<i128>(),
        }
    }
}

impl Executor<'_> {
    pub(crate) fn stock_holder<'a>(&self, home: RegionId, residence: Option<&'a ResidenceInfo>) -> StockHolder<'a> {
        let regions = residence.map(|residence| residence.regions.as_slice());
        StockHolder {
            origin: self.machine.origin,
            home,
            regions,
            inherits: !self.machine.has_defect(defects::STOCK_ORPHANED),
        }
    }

    /// Moves stock to the requesting region: the wanted amount or an equal share if that is more, and at most all.
    pub(crate) fn hand_over_stock(&mut self, handover: StockHandover) -> io::Result<Outcome> {
        let StockHandover { tenant, to, home, region_count, shortfalls, evolved, draft, residence } = handover;
        if self.is_barred(tenant, residence.as_ref(), true)? {
            return Ok(Outcome::Deferred(Deferral::Outdated));
        }
        let holder = self.stock_holder(home, residence.as_ref());
        let no_histories = BTreeMap::new();
        let may_hand_over = to != self.machine.origin.region && !self.is_tenant_closed(tenant)?;
        let mut ops = Vec::new();
        let mut is_met_in_full = true;
        for StockShortfall { table, key, field, amount: requested } in shortfalls {
            let old = self.load_record(tenant, table, &key)?;
            let evolved = evolved.get(&table).unwrap_or(&no_histories);
            let held =
                old.as_ref().map_or(0, |old| holder.balance(resolve_record(old, evolved).fields.get(&field)).held);
            let held = if may_hand_over { i64::try_from(held.max(0)).unwrap_or(i64::MAX) } else { 0 };
            let amount = held.min(requested.max(held / i64::from(region_count.max(1))));
            is_met_in_full &= amount >= requested;
            if amount > 0 {
                let mut writes = vec![(field, FieldWrite::Handover { to, amount })];
                route_writes(&mut writes, None, evolved);
                ops.push(Op::upsert(table, key, writes));
            }
        }
        if replication::op::validate_ops(&ops).is_err() {
            return Ok(Outcome::Malformed);
        }
        if !ops.is_empty() {
            let count = serde_json::json!({ "records": ops.len() }).to_string();
            self.write_change(tenant, 1, ops)?;
            self.audit(&AuditDraft { values: Some((None, Some(count))), ..draft });
        }
        Ok(Outcome::HandedOver(self.state.values.vector(tenant.partition(self.machine.partitions)), is_met_in_full))
    }
}
