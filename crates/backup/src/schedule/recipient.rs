//! The recipient of a region's backups: whether it may have them, and the log of what it got.
//!
//! Invariant: only the platform's safeguard `recipients` stops backups, because a backup has all tenants and the
//! recipient cannot decrypt it. A tenant's agreement that does not allow the recipient only raises an alert.

use super::destination::BackupConfig;
use machine::control::ControlState;
use model::register::safeguard;
use model::{RegionId, Tenant, TenantId};
use replica::Node;
use replica::ledger::{BACKUP_CHANNEL_PREFIX, DeliveryAmount};
use std::io;

const RECIPIENT_OBSERVATION: &str = "backup-recipient";
const PERIOD_OBSERVATION: &str = "backup-period";
const FINDING_PREFIX: &str = "the backups go to ";
const NO_RECIPIENT_MESSAGE: &str = "the backups name no recipient: set backup.recipient";

/// Fails if the platform requires registered recipients, and the recipient of the backups is not one.
pub(super) fn ensure_allowed(node: &Node, config: &BackupConfig) -> io::Result<()> {
    let control = node.control();
    match control.safeguard(TenantId::PLATFORM, safeguard::RECIPIENTS) {
        Some(_) => {
            check_recipient(node, &control, config.recipient.as_deref(), TenantId::PLATFORM).map_err(io::Error::other)
        }
        None => Ok(()),
    }
}

/// Logs a backup as a delivery.
pub(super) fn count_delivery(node: &Node, config: &BackupConfig, bytes: u64) {
    let channel = format!("{BACKUP_CHANNEL_PREFIX}{}", node.region.name);
    let amount = DeliveryAmount { records: 1, bytes, ..DeliveryAmount::default() };
    node.count_delivery(TenantId::PLATFORM, &channel, config.recipient.as_deref(), amount);
}

/// Checks the recipient for the platform and for every tenant of the region, warns, and stores the observation.
pub(super) async fn observe(node: &Node, config: &BackupConfig) {
    let control = node.control();
    if let Some(reason) = violation(node, config.recipient.as_deref(), node.world.clock.wall_ms()) {
        node.warn_of_transfer(audit::Action::TransferRefuse, format!("backups/{}", node.region.name), reason);
    }
    let recipient = config.recipient.as_deref().unwrap_or_default();
    let platform_check = check_recipient(node, &control, config.recipient.as_deref(), TenantId::PLATFORM);
    // The observation counts for all tenants, so no agreement decides it.
    let finding = platform_check.and_then(|()| match site_in_region(node, &control, config) {
        Some(site) => Err(format!("the backups are at {site}, which belongs to the region itself")),

        None => Ok(format!("{FINDING_PREFIX}{recipient}")),
    });
    if node.has_probes()
        && let Err(problem) = node.store_observation(RECIPIENT_OBSERVATION, &node.region.name, finding).await
    {
        tracing::warn!(%problem, "the observation of the backups' recipient cannot be stored");
    }
}

/// Stores the time for which the recipient has the data of a backup, so that other regions can compare it with agreements.
pub(super) async fn observe_period(node: &Node, retention_ms: u64) {
    if let Err(problem) =
        node.store_observation(PERIOD_OBSERVATION, &node.region.name, Ok(model::duration::format(retention_ms))).await
    {
        tracing::warn!(%problem, "the observation of the backups' period cannot be stored");
    }
}

/// Returns the time for which a region's backups keep data, in milliseconds, if it has observed one.
pub fn period_ms(node: &Node, region: &str) -> Option<u64> {
    model::duration::parse(&node.observation(PERIOD_OBSERVATION, region)?.detail).ok()
}

/// Returns the reason why the backups of this region raise an alert.
pub fn violation(node: &Node, recipient: Option<&str>, now_ms: u64) -> Option<String> {
    let control = node.control();
    let is_checked = match recipient {
        Some(id) => !is_registration_pending(node, &control, id, now_ms),
        None => control.needs_recipient(TenantId::PLATFORM),
    };
    let platform_check = check_recipient(node, &control, recipient, TenantId::PLATFORM).err().filter(|_| is_checked);
    platform_check.or_else(|| agreement_violation(node, node.region.id, recipient))
}

/// Returns whether a new cluster has yet to register a recipient. It makes backups before anybody can log in.
fn is_registration_pending(node: &Node, control: &ControlState, id: &str, now_ms: u64) -> bool {
    control.recipient(TenantId::PLATFORM, id).is_none_or(|recipient| recipient.entry.evidence.is_empty())
        && control.safeguard(TenantId::PLATFORM, safeguard::RECIPIENTS).is_none()
        && node.is_cluster_being_set_up(control, now_ms)
}

/// Returns the reason why the agreement of a tenant with data in a region does not allow a recipient of its backups.
pub fn agreement_violation(node: &Node, region: RegionId, recipient: Option<&str>) -> Option<String> {
    let control = node.control();
    let is_bound = |tenant: &Tenant| {
        let is_customer = Some(tenant.id) != control.probe_tenant && !control.is_deleted(tenant.id);
        is_customer && tenant.allows_region(region) && control.needs_instructions(tenant.id)
    };
    control.tenants.values().filter(|tenant| is_bound(tenant)).find_map(|tenant| {
        let reason = check_recipient(node, &control, recipient, tenant.id).err()?;
        (!node.is_being_set_up(&control, tenant)).then(|| format!("tenant {}: {reason}", tenant.name))
    })
}

/// Returns the valid recipient that a region has last observed.
pub fn observed_recipient(node: &Node, region: &str) -> Option<String> {
    node.observation(RECIPIENT_OBSERVATION, region)?.detail.strip_prefix(FINDING_PREFIX).map(str::to_owned)
}

fn check_recipient(
    node: &Node,
    control: &ControlState,
    recipient: Option<&str>,
    tenant: TenantId,
) -> Result<(), String> {
    let recipient = recipient.ok_or(NO_RECIPIENT_MESSAGE)?;
    control.check_delivery(tenant, recipient, &[], node.world.clock.wall_ms()).map(drop)
}

/// Returns the name of the destination's site or recipient, if that is the region or one of its sites.
fn site_in_region<'a>(node: &Node, control: &ControlState, config: &'a BackupConfig) -> Option<&'a str> {
    let region = node.region.name.as_str();
    [config.site.as_deref(), config.recipient.as_deref()].into_iter().flatten().find(|name| {
        let site = control.register(TenantId::PLATFORM).get("site", name).filter(|site| site.is_open());
        *name == region || site.is_some_and(|site| site.list("regions").any(|site_region| site_region == region))
    })
}
