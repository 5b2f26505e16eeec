//! The log of deliveries: the amounts that went to each recipient, by tenant and day.
//!
//! Each node has its own records, so none overwrites the counts of another, and each is written once a flush at most.

use super::counts::{Amount, Delivery, EXPORT};
use super::row::{key, system_draft};
use crate::node::Node;
use crate::platform::{decode_record, put};
use api::ApiResult;
use machine::command::{RecordOperation, RecordSelection, WriteCondition};
use machine::control::platform::DELIVERIES;
use model::TenantId;
use model::duration::DAY_MS;
use model::limit::{PAGE_RECORDS_MAX, TRANSACTION_OPERATIONS_MAX};
use std::collections::BTreeMap;
use std::ops::Range;

/// Amounts that are being stored. If that fails or is cancelled, dropping this guard puts them back. They may then be
/// counted twice, which is better than not at all.
struct Unstored<'a> {
    node: &'a Node,
    amounts: Vec<(Delivery, Amount)>,
}

impl Drop for Unstored<'_> {
    fn drop(&mut self) {
        let mut pending = self.node.ledger.deliveries.lock();
        self.amounts.drain(..).for_each(|(delivery, amount)| pending.entry(delivery).or_default().add(amount));
    }
}

impl Node {
    /// Counts data of a tenant that has left. Without a recipient it counts only once the probes are set up, or if
    /// it was refused, so that a cluster which does not use registers writes nothing.
    pub fn count_delivery(&self, tenant: TenantId, way: &str, recipient: Option<&str>, amount: Amount) {
        if recipient.is_none() && amount.refused == 0 && !self.is_observed() {
            return;
        }
        let control = self.control();
        let found = recipient.and_then(|id| match way {
            EXPORT => control.recipient(tenant, id),
            _ => control.configured_recipient(tenant, id),
        });
        let purpose = found.map(|found| found.purpose().to_owned());
        let day = self.world.clock.wall_ms() / DAY_MS;
        let recipient = recipient.map(str::to_owned);
        let delivery = Delivery { tenant, day, way: way.to_owned(), recipient, purpose };
        self.ledger.deliveries.lock().entry(delivery).or_default().add(amount);
    }

    /// Counts an export, and stores that before the data leaves, so that no crash hides it.
    pub async fn log_export(&self, tenant: TenantId, recipient: Option<&str>, amount: Amount) -> ApiResult<()> {
        self.count_delivery(tenant, EXPORT, recipient, amount);
        if recipient.is_none() {
            return Ok(());
        }
        // Exports that wait here share the next write.
        let _flushing = self.pause_ledger().await?;
        Box::pin(self.flush_deliveries()).await
    }

    /// Returns a tenant's deliveries on some days: those that any node has stored, and the latest of this one.
    pub fn deliveries(&self, tenant: TenantId, days: Range<u64>) -> ApiResult<BTreeMap<Delivery, Amount>> {
        let mut all = BTreeMap::<Delivery, Amount>::new();
        if days.is_empty() {
            return Ok(all);
        }
        let from = key(tenant, &[&day_key(days.start)]);
        let to = Some(key(tenant, &[&day_key(days.end)]));
        let mut after = None;
        loop {
            let select =
                RecordSelection::Range { from: from.clone(), to: to.clone(), after, limit: PAGE_RECORDS_MAX as u32 };
            let found = self.platform_records(DELIVERIES, &select)?;
            for (key, record) in &found.records {
                let Some((_, (delivery, amount))) = decode_record::<(Delivery, Amount)>(key, record) else { continue };
                all.entry(delivery).or_default().add(amount);
            }
            after = found.next_cursor;
            if after.is_none() {
                break;
            }
        }
        let first = |day| Delivery { tenant, day, way: String::new(), recipient: None, purpose: None };
        for (delivery, amount) in self.ledger.deliveries.lock().range(first(days.start)..first(days.end)) {
            all.entry(delivery.clone()).or_default().add(amount.clone());
        }
        Ok(all)
    }

    pub(super) async fn flush_deliveries(&self) -> ApiResult<()> {
        let due: Vec<Delivery> = self.ledger.deliveries.lock().keys().cloned().collect();
        for some in due.chunks(TRANSACTION_OPERATIONS_MAX) {
            let amounts = some.iter().filter_map(|delivery| self.ledger.deliveries.lock().remove_entry(delivery));
            let mut taken = Unstored { node: self, amounts: amounts.collect() };
            self.store_deliveries(&taken.amounts).await?;
            taken.amounts.clear();
        }
        Ok(())
    }

    async fn store_deliveries(&self, taken: &[(Delivery, Amount)]) -> ApiResult<()> {
        let mut operations = Vec::with_capacity(taken.len());
        for (delivery, amount) in taken {
            operations.push(self.added(delivery, amount)?);
        }
        self.keep_all(operations, system_draft(self, audit::Action::TransferLog, String::new())).await
    }

    /// Returns the operation that adds an amount to this node's record.
    fn added(&self, delivery: &Delivery, amount: &Amount) -> ApiResult<RecordOperation> {
        let [recipient, purpose] = [&delivery.recipient, &delivery.purpose].map(|name| name.as_deref().unwrap_or(""));
        let key = key(delivery.tenant, &[&day_key(delivery.day), &self.local.name, &delivery.way, recipient, purpose]);
        let stored = self.json_record::<(Delivery, Amount)>(DELIVERIES, &key)?;
        let mut total = stored.map(|(_, (_, total))| total).unwrap_or_default();
        total.add(amount.clone());
        let resource = format!("deliveries/{}/{}", self.tenant_name(delivery.tenant).unwrap_or_default(), delivery.way);
        put(DELIVERIES, key, WriteCondition::Always, &(delivery, total), resource)
    }
}

/// Returns a day in a form that sorts as text.
fn day_key(day: u64) -> String {
    format!("{day:012}")
}
