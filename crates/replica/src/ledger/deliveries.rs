//! The log of deliveries: the amounts that went to each recipient, by tenant and day.
//!
//! Each node has its own records, so none overwrites the counts of another, and each is written once a flush at most.

use super::counts::{DeliveryAmount, DeliveryKey, EXPORT_CHANNEL};
use super::row::{record_key, system_draft};
use crate::node::Node;
use crate::platform::{decode_record, put_operation};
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
struct FlushGuard<'a> {
    node: &'a Node,
    amounts: Vec<(DeliveryKey, DeliveryAmount)>,
}

impl Drop for FlushGuard<'_> {
    fn drop(&mut self) {
        let mut pending = self.node.ledger.deliveries.lock();
        self.amounts.drain(..).for_each(|(delivery, amount)| pending.entry(delivery).or_default().add(amount));
    }
}

impl Node {
    /// Counts data of a tenant that has left. Without a recipient it counts only once the probes are set up, or if
    /// it was refused, so that a cluster which does not use registers writes nothing.
    pub fn count_delivery(&self, tenant: TenantId, channel: &str, recipient: Option<&str>, amount: DeliveryAmount) {
        if recipient.is_none() && amount.refused == 0 && !self.has_probes() {
            return;
        }
        let control = self.control();
        let registered = recipient.and_then(|id| match channel {
            EXPORT_CHANNEL => control.recipient(tenant, id),
            _ => control.configured_recipient(tenant, id),
        });
        let purpose = registered.map(|registered| registered.purpose().to_owned());
        let day = self.world.clock.wall_ms() / DAY_MS;
        let recipient = recipient.map(str::to_owned);
        let delivery = DeliveryKey { tenant, day, channel: channel.to_owned(), recipient, purpose };
        self.ledger.deliveries.lock().entry(delivery).or_default().add(amount);
    }

    /// Counts an export, and stores that before the data leaves, so that no crash hides it.
    pub async fn log_export(&self, tenant: TenantId, recipient: Option<&str>, amount: DeliveryAmount) -> ApiResult<()> {
        self.count_delivery(tenant, EXPORT_CHANNEL, recipient, amount);
        if recipient.is_none() {
            return Ok(());
        }
        // Exports that wait here share the next write.
        let _flushing = self.lock_ledger().await?;
        Box::pin(self.flush_deliveries()).await
    }

    /// Returns a tenant's deliveries on some days: the amounts that any node has stored, plus this node's amounts that
    /// are not stored yet.
    pub fn deliveries(&self, tenant: TenantId, days: Range<u64>) -> ApiResult<BTreeMap<DeliveryKey, DeliveryAmount>> {
        let mut totals = BTreeMap::<DeliveryKey, DeliveryAmount>::new();
        if days.is_empty() {
            return Ok(totals);
        }
        let from = record_key(tenant, &[&day_key(days.start)]);
        let to = Some(record_key(tenant, &[&day_key(days.end)]));
        let mut after = None;
        loop {
            let select =
                RecordSelection::Range { from: from.clone(), to: to.clone(), after, limit: PAGE_RECORDS_MAX as u32 };
            let page = self.platform_records(DELIVERIES, &select)?;
            for (key, record) in &page.records {
                let Some((_, (delivery, amount))) = decode_record::<(DeliveryKey, DeliveryAmount)>(key, record) else {
                    continue;
                };
                totals.entry(delivery).or_default().add(amount);
            }
            after = page.next_cursor;
            if after.is_none() {
                break;
            }
        }
        let first_key_of_day =
            |day| DeliveryKey { tenant, day, channel: String::new(), recipient: None, purpose: None };
        for (delivery, amount) in
            self.ledger.deliveries.lock().range(first_key_of_day(days.start)..first_key_of_day(days.end))
        {
            totals.entry(delivery.clone()).or_default().add(amount.clone());
        }
        Ok(totals)
    }

    pub(super) async fn flush_deliveries(&self) -> ApiResult<()> {
        let due: Vec<DeliveryKey> = self.ledger.deliveries.lock().keys().cloned().collect();
        for chunk in due.chunks(TRANSACTION_OPERATIONS_MAX) {
            let amounts = chunk.iter().filter_map(|delivery| self.ledger.deliveries.lock().remove_entry(delivery));
            let mut guard = FlushGuard { node: self, amounts: amounts.collect() };
            self.store_deliveries(&guard.amounts).await?;
            guard.amounts.clear();
        }
        Ok(())
    }

    async fn store_deliveries(&self, amounts: &[(DeliveryKey, DeliveryAmount)]) -> ApiResult<()> {
        let mut operations = Vec::with_capacity(amounts.len());
        for (delivery, amount) in amounts {
            operations.push(self.add_operation(delivery, amount)?);
        }
        self.store_records(operations, system_draft(self, audit::Action::TransferLog, String::new())).await
    }

    /// Returns the operation that adds an amount to this node's record.
    fn add_operation(&self, delivery: &DeliveryKey, amount: &DeliveryAmount) -> ApiResult<RecordOperation> {
        let [recipient, purpose] = [&delivery.recipient, &delivery.purpose].map(|name| name.as_deref().unwrap_or(""));
        let key = record_key(
            delivery.tenant,
            &[&day_key(delivery.day), &self.local.name, &delivery.channel, recipient, purpose],
        );
        let stored = self.json_record::<(DeliveryKey, DeliveryAmount)>(DELIVERIES, &key)?;
        let mut total = stored.map(|(_, (_, total))| total).unwrap_or_default();
        total.add(amount.clone());
        let resource =
            format!("deliveries/{}/{}", self.tenant_name(delivery.tenant).unwrap_or_default(), delivery.channel);
        put_operation(DELIVERIES, key, WriteCondition::Always, &(delivery, total), resource)
    }
}

/// Returns a day in a form that sorts as text.
fn day_key(day: u64) -> String {
    format!("{day:012}")
}
