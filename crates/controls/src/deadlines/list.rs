//! Collects the deadlines of all kinds into one list.

use super::deadline::{Deadline, DeadlineCollector};
use super::{access, documents};
use api::ApiResult;
use identity::Account;
use machine::control::ControlState;
use model::TenantId;
use replica::Node;

/// Returns the deadlines of one tenant or of all, earliest first.
pub(super) fn all_deadlines(
    node: &Node,
    control: &ControlState,
    only_tenant: Option<TenantId>,
    now_ms: u64,
) -> ApiResult<Vec<Deadline>> {
    let mut deadlines = control_plane_deadlines(control, only_tenant, now_ms);
    let platform = control.tenants.get(&TenantId::PLATFORM);
    if let Some(platform) = platform.filter(|platform| only_tenant.is_none_or(|id| id == platform.id)) {
        let mut collector = DeadlineCollector::new(control, platform, now_ms);
        documents::collect_continuity(&mut collector, node)?;
        deadlines.extend(collector.deadlines);
    }
    deadlines.sort_by_key(|deadline| deadline.due_ms);
    Ok(deadlines)
}

/// Returns the deadlines that a person can meet now, and the signatures that the measures need from them.
pub(super) fn personal_deadlines(
    node: &Node,
    control: &ControlState,
    account: &Account,
    now_ms: u64,
) -> ApiResult<Vec<Deadline>> {
    // The platform's administrators also answer enquiries, and stand in for a tenant's approvers.
    let mut deadlines =
        if account.tenant == TenantId::PLATFORM { control_plane_deadlines(control, None, now_ms) } else { Vec::new() };
    deadlines.retain(|deadline| deadline.tenant != account.tenant);
    if let Some(tenant) = control.tenants.get(&account.tenant) {
        let mut collector = DeadlineCollector { is_eager: true, ..DeadlineCollector::new(control, tenant, now_ms) };
        access::collect(&mut collector);
        documents::collect(&mut collector);
        if tenant.id == TenantId::PLATFORM {
            documents::collect_continuity(&mut collector, node)?;
        }
        deadlines.extend(collector.deadlines);
    }
    deadlines.retain(|deadline| deadline.actors.contains(&account.id) && deadline.warning_start_ms() <= now_ms);
    Ok(deadlines)
}

/// Returns the deadlines that follow from the control plane alone.
pub(super) fn control_plane_deadlines(
    control: &ControlState,
    only_tenant: Option<TenantId>,
    now_ms: u64,
) -> Vec<Deadline> {
    // Probes and drills renew their own accounts, and the probes keep expired entries on purpose.
    let is_listed = |id| !control.is_deleted(id) && ![control.probe_tenant, control.drill_tenant].contains(&Some(id));
    let mut deadlines = Vec::new();
    for tenant in
        control.tenants.values().filter(|tenant| only_tenant.is_none_or(|id| id == tenant.id) && is_listed(tenant.id))
    {
        let mut collector = DeadlineCollector::new(control, tenant, now_ms);
        access::collect(&mut collector);
        documents::collect(&mut collector);
        deadlines.extend(collector.deadlines);
    }
    deadlines
}
