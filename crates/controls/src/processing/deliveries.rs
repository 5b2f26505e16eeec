//! Lists the deliveries to recipients, by tenant and day.

use super::Processing;
use crate::permission::authorize_scope;
use crate::types::{DeliveryList, DeliveryView};
use api::ApiResult;
use api::list::unknown_name_note;
use api::problem::Problem;
use api::types::{PageBounds, Requester};
use model::duration::DAY_MS;
use model::register::kind::RECIPIENT;
use model::{Tenant, TenantId};
use replica::ledger::{BACKUP_CHANNEL_PREFIX, DeliveryAmount, DeliveryKey};
use std::ops::Range;

/// The most tenants that one page reads. A page that reaches the limit may be short.
const TENANTS_MAX: usize = 1_000;

impl Processing {
    /// Lists deliveries. The position in `page` is a tenant's id and the number of its deliveries that were listed.
    pub(super) async fn list_deliveries(
        &self,
        requester: &Requester,
        (tenant, recipient): (Option<&str>, Option<&str>),
        period_ms: Range<u64>,
        page: &PageBounds,
    ) -> ApiResult<DeliveryList> {
        let only_tenant = authorize_scope(&self.node, requester, tenant, "deliveries").await?;
        let _paused = self.node.lock_ledger().await?;
        let control = self.node.control();
        let days = days_in_period(&period_ms);
        let (first_tenant, mut skipped) = page.after.as_deref().map_or(Ok((TenantId::PLATFORM, 0)), parse_position)?;
        let tenants =
            control.tenants.range(first_tenant..).map(|(_, tenant)| tenant).filter(|tenant| match &only_tenant {
                Some(only_tenant) => only_tenant.id == tenant.id,
                None => Some(tenant.id) != control.probe_tenant,
            });
        let backups = if only_tenant.is_some() { self.backup_deliveries(days.clone())? } else { Vec::new() };
        let mut deliveries = Vec::new();
        for (count, tenant) in tenants.enumerate() {
            let mut matching = self.tenant_deliveries(tenant, days.clone(), &backups)?;
            matching.retain(|(delivery, _)| recipient.is_none() || delivery.recipient.as_deref() == recipient);
            let capacity = if count < TENANTS_MAX { page.limit - deliveries.len() } else { 0 };
            let has_more = matching.len() > skipped + capacity || count == TENANTS_MAX;
            deliveries.extend(
                matching
                    .into_iter()
                    .skip(skipped)
                    .take(capacity)
                    .map(|(delivery, amount)| delivery_view(tenant, delivery, amount)),
            );
            if has_more {
                let next_page_token = Some(format!("{}/{}", tenant.id.get(), skipped + capacity));
                return Ok(DeliveryList { deliveries, next_page_token, note: None });
            }
            skipped = 0;
        }
        let owners = control.tenants.keys().filter(|id| {
            only_tenant.as_ref().is_none_or(|only_tenant| [only_tenant.id, TenantId::PLATFORM].contains(id))
        });
        let is_registered =
            |id: &str| owners.clone().any(|owner| control.register(*owner).get(RECIPIENT, id).is_some());
        let note =
            unknown_name_note("recipient with the id", recipient.filter(|_| deliveries.is_empty()), is_registered);
        Ok(DeliveryList { deliveries, next_page_token: None, note })
    }

    /// Returns the backups of all regions, which are deliveries of the platform.
    pub(super) fn backup_deliveries(&self, days: Range<u64>) -> ApiResult<Vec<DeliveryKey>> {
        let deliveries = self.node.deliveries(TenantId::PLATFORM, days)?;
        Ok(deliveries.into_keys().filter(|delivery| delivery.channel.starts_with(BACKUP_CHANNEL_PREFIX)).collect())
    }

    /// Returns a tenant's deliveries by day, with those of `backups` that have its data.
    pub(super) fn tenant_deliveries(
        &self,
        tenant: &Tenant,
        days: Range<u64>,
        backups: &[DeliveryKey],
    ) -> ApiResult<Vec<(DeliveryKey, DeliveryAmount)>> {
        let channels: Vec<String> = tenant
            .allowed_regions
            .iter()
            .map(|id| BACKUP_CHANNEL_PREFIX.to_owned() + &self.node.region_name(*id))
            .collect();
        let mut deliveries = Vec::from_iter(self.node.deliveries(tenant.id, days)?);
        deliveries.extend(
            backups
                .iter()
                .filter(|delivery| channels.contains(&delivery.channel))
                .map(|delivery| (delivery.clone(), DeliveryAmount::default())),
        );
        deliveries.sort_by_key(|(delivery, _)| delivery.day);
        Ok(deliveries)
    }
}

/// Returns the days that a period touches, counted since 1970 in UTC.
pub(super) const fn days_in_period(period_ms: &Range<u64>) -> Range<u64> {
    period_ms.start / DAY_MS..period_ms.end.div_ceil(DAY_MS)
}

/// Returns a day as `2027-01-31`.
pub(super) fn format_day(day: u64) -> String {
    crate::registers::dates::format_day(day * DAY_MS)
}

fn parse_position(text: &str) -> ApiResult<(TenantId, usize)> {
    let parsed = || {
        let (tenant, listed) = text.split_once('/')?;
        Some((TenantId::new(tenant.parse().ok()?), listed.parse().ok()?))
    };
    parsed().ok_or_else(|| Problem::invalid("page_token", "the token belongs to another list"))
}

fn delivery_view(tenant: &Tenant, delivery: DeliveryKey, amount: DeliveryAmount) -> DeliveryView {
    // The size of a backup would tell a tenant about the others.
    let is_own = delivery.tenant == tenant.id;
    DeliveryView {
        tenant: tenant.name.clone(),
        day: format_day(delivery.day),
        recipient: delivery.recipient,
        purpose: delivery.purpose,
        way: delivery.channel,
        categories: amount.categories.into_iter().collect(),
        records: is_own.then_some(amount.records),
        bytes: is_own.then_some(amount.bytes),
        masked: amount.masked,
        refused: amount.refused,
    }
}
