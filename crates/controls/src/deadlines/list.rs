//! Joins the deadlines of all kinds.

use super::deadline::{Deadline, Survey};
use super::{access, papers};
use api::ApiResult;
use machine::control::Control;
use model::TenantId;
use replica::Node;

/// Returns the deadlines of one tenant or of all, earliest first.
pub(super) fn of(node: &Node, control: &Control, only: Option<TenantId>, now_ms: u64) -> ApiResult<Vec<Deadline>> {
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

/// Returns the deadlines that follow from the control plane alone.
pub(super) fn of_control(control: &Control, only: Option<TenantId>, now_ms: u64) -> Vec<Deadline> {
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
