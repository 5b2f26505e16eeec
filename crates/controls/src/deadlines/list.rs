//! Collects the deadlines of all kinds into one list.

use super::deadline::{Deadline, Survey};
use super::{access, papers};
use api::ApiResult;
use identity::Account;
use machine::control::ControlState;
use model::TenantId;
use replica::Node;

/// Returns the deadlines of one tenant or of all, earliest first.
pub(super) fn of(node: &Node, control: &ControlState, only: Option<TenantId>, now_ms: u64) -> ApiResult<Vec<Deadline>> {
    let mut all = of_control(control, only, now_ms);
    let platform = control.tenants.get(&TenantId::PLATFORM);
    if let Some(platform) = platform.filter(|platform| only.is_none_or(|id| id == platform.id)) {
        let mut survey = Survey::new(control, platform, now_ms);
        papers::continuity(&mut survey, node)?;
        all.extend(survey.found);
    }
    all.sort_by_key(|one| one.due_ms);
    Ok(all)
}

/// Returns the deadlines that a person can meet now, and the signatures that the measures need from them.
pub(super) fn of_person(
    node: &Node,
    control: &ControlState,
    account: &Account,
    now_ms: u64,
) -> ApiResult<Vec<Deadline>> {
    // The platform's administrators also answer enquiries, and stand in for a tenant's approvers.
    let mut all = if account.tenant == TenantId::PLATFORM { of_control(control, None, now_ms) } else { Vec::new() };
    all.retain(|one| one.tenant != account.tenant);
    if let Some(tenant) = control.tenants.get(&account.tenant) {
        let mut survey = Survey { is_eager: true, ..Survey::new(control, tenant, now_ms) };
        access::survey(&mut survey);
        papers::survey(&mut survey);
        if tenant.id == TenantId::PLATFORM {
            papers::continuity(&mut survey, node)?;
        }
        all.extend(survey.found);
    }
    all.retain(|one| one.actors.contains(&account.id) && one.asked_ms() <= now_ms);
    Ok(all)
}

/// Returns the deadlines that follow from the control plane alone.
pub(super) fn of_control(control: &ControlState, only: Option<TenantId>, now_ms: u64) -> Vec<Deadline> {
    // Probes and drills renew their own accounts, and the probes keep expired entries on purpose.
    let is_tended = |id| !control.is_deleted(id) && ![control.probe_tenant, control.drill_tenant].contains(&Some(id));
    let mut all = Vec::new();
    for tenant in control.tenants.values().filter(|one| only.is_none_or(|id| id == one.id) && is_tended(one.id)) {
        let mut survey = Survey::new(control, tenant, now_ms);
        access::survey(&mut survey);
        papers::survey(&mut survey);
        all.extend(survey.found);
    }
    all
}
