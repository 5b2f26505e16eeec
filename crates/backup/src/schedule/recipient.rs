//! The recipient of a region's backups: whether it may have them, and the log of what it got.
//!
//! A backup has all tenants, and the recipient cannot decrypt it. So only the platform's safeguard `recipients` stops
//! backups. An agreement that does not allow the recipient raises an alert, and costs no other tenant its backup.

use super::destination::BackupConfig;
use machine::control::Control;
use model::register::safeguard;
use model::{Tenant, TenantId};
use replica::Node;
use replica::ledger::{Amount, BACKUP};
use std::io;

const UNNAMED: &str = "the backups name no recipient: set backup.recipient";

/// Fails if the platform demands registered recipients, and that of the backups is none.
pub(super) fn require(node: &Node, config: &BackupConfig) -> io::Result<()> {
    let control = node.control();
    match control.safeguard(TenantId::PLATFORM, safeguard::RECIPIENTS) {
        Some(_) => check(node, &control, config, TenantId::PLATFORM).map_err(io::Error::other),
        None => Ok(()),
    }
}

/// Logs a backup as a delivery.
pub(super) fn count(node: &Node, config: &BackupConfig, bytes: u64) {
    let (way, amount) = (format!("{BACKUP}{}", node.region.name), Amount { records: 1, bytes, ..Amount::default() });
    node.count_delivery(TenantId::PLATFORM, &way, config.recipient.as_deref(), amount);
}

/// Checks the recipient for the platform and for every tenant of the region, warns, and stores the observation.
pub(super) async fn observe(node: &Node, config: &BackupConfig) {
    let control = node.control();
    let is_bound = |tenant: &Tenant| {
        let is_customer = Some(tenant.id) != control.probe_tenant && !control.is_deleted(tenant.id);
        is_customer && tenant.allows(node.region.id) && control.needs_instructions(tenant.id)
    };
    let of_tenant = |tenant: &Tenant| {
        let reason = check(node, &control, config, tenant.id).err()?;
        Some(format!("tenant {}: {reason}", tenant.name))
    };
    let of_platform = check(node, &control, config, TenantId::PLATFORM);
    let of_tenants = control.tenants.values().filter(|tenant| is_bound(tenant)).find_map(|tenant| of_tenant(tenant));
    let is_checked = config.recipient.is_some() || control.needs_recipient(TenantId::PLATFORM);
    if let Some(reason) = of_platform.clone().err().filter(|_| is_checked).or_else(|| of_tenants.clone()) {
        node.warn_of_transfer(audit::Action::TransferRefuse, format!("backups/{}", node.region.name), reason);
    }
    let recipient = config.recipient.as_deref().unwrap_or_default();
    // Tenants read observations, so only the audit log says whose agreement it is.
    let finding = of_platform.and_then(|()| match own_site(node, &control, config) {
        Some(site) => Err(format!("the backups are at {site}, which belongs to the region itself")),
        None if of_tenants.is_some() => Err(format!("a tenant's agreement does not allow the recipient {recipient}")),
        None => Ok(format!("the backups go to {recipient}")),
    });
    if node.is_observed()
        && let Err(problem) = node.observe("backup-recipient", &node.region.name, finding).await
    {
        tracing::warn!(%problem, "the observation of the backups' recipient cannot be stored");
    }
}

fn check(node: &Node, control: &Control, config: &BackupConfig, tenant: TenantId) -> Result<(), String> {
    let recipient = config.recipient.as_deref().ok_or(UNNAMED)?;
    control.check_delivery(tenant, recipient, &[], node.world.clock.wall_ms()).map(drop)
}

/// Returns the name of the destination's site or recipient, if that is the region or one of its sites.
fn own_site<'a>(node: &Node, control: &Control, config: &'a BackupConfig) -> Option<&'a str> {
    let region = node.region.name.as_str();
    [config.site.as_deref(), config.recipient.as_deref()].into_iter().flatten().find(|name| {
        let site = control.register(TenantId::PLATFORM).get("site", name).filter(|site| site.is_open());
        *name == region || site.is_some_and(|site| site.list("regions").any(|named| named == region))
    })
}
