//! Purges access requests and grants that ended long ago, because every node holds all of them in memory. The audit log
//! retains their history.

use super::state::{ControlOutcome, ControlState};
use super::{access, user};
use crate::draft::AuditDraft;
use crate::view::StateView;
use identity::access::{AccessGrant, WorkflowStage};
use identity::{Account, Profile};
use model::duration::DAY_MS;
use model::register::kind;
use model::{TenantId, UserId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The time for which an ended grant stays, for yearly reviews and late events. It exceeds the longest grant, so that
/// a restore needs no purged revocation.
pub(super) const RETENTION_MS: u64 = 400 * DAY_MS;
/// The number of grants that one command purges. The rest waits for the next one.
const PURGE_BATCH_MAX: usize = 256;

impl ControlState {
    /// Returns the grants that nothing needs any more, newest first.
    pub fn purgeable_grants(&self, now_ms: u64) -> impl Iterator<Item = &Arc<AccessGrant>> {
        let newest = self.access.grants.keys().next_back();
        let mut latest = BTreeSet::new();
        self.access.grants.values().rev().filter(move |&access| {
            // The latest grant of a group stays as proof that its tenant is in use. `|` evaluates both insertions.
            let mut is_first = |personal_key| latest.insert((access.tenant, &access.request.group, personal_key));
            let is_latest = access.was_granted() && (is_first(None) | is_first(self.personal_key(access)));
            // The newest one stays too, because the next id is derived from it.
            !is_latest
                && Some(&access.id) != newest
                && ended_ms(access).saturating_add(RETENTION_MS) <= now_ms
                && access.review_due_ms(now_ms).is_none()
                && !self.retention.holds.contains_key(&access.tenant)
                && !self.may_have_signed_off(access)
        })
    }

    /// Returns a key if the person's latest grant with that key must be retained too. The grant is needed to recover a
    /// former administrator, and to know since when the badge of a person of the platform is overdue.
    fn personal_key<'a>(&self, access: &'a AccessGrant) -> Option<(UserId, &'a str, bool)> {
        let is_needed = access.tenant == TenantId::PLATFORM
            || self.access.signed_roles(access).iter().any(|role| role.grant.role.is_administrator());
        let holder = self.account(access.user).filter(|account| is_needed && !account.disabled)?;
        Some((holder.id, access.request.purpose.as_str(), access.is_emergency))
    }

    /// Returns whether [`ControlState::is_signed_off`] may need a grant.
    fn may_have_signed_off(&self, access: &AccessGrant) -> bool {
        let mut releases = self.register(TenantId::PLATFORM).open_entries(kind::RELEASE);
        releases.any(|release| {
            release.approved_by == Some(access.user)
                && release.changed_ms < access.request.until_ms
                && matches!(access.stage, WorkflowStage::Granted(from_ms) if from_ms <= release.changed_ms)
        })
    }
}

/// Returns the time of a grant's end or of its last step. An undecided request ends with the time that it asks for.
fn ended_ms(access: &AccessGrant) -> u64 {
    let last_ms = access.steps.last().map_or(0, |step| step.at_ms);
    match access.stage {
        WorkflowStage::Refused | WorkflowStage::Withdrawn | WorkflowStage::Revoked(_) => last_ms,
        _ => last_ms.max(access.request.until_ms),
    }
}

/// Purges a tenant's grants, and lists them in `draft`.
pub(super) fn purge(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    now_ms: u64,
    draft: &mut AuditDraft,
) -> ControlOutcome {
    let purgeable = control.purgeable_grants(now_ms).filter(|access| access.tenant == tenant);
    let purged: Vec<Arc<AccessGrant>> = purgeable.take(PURGE_BATCH_MAX).cloned().collect();
    if purged.is_empty() {
        return ControlOutcome::Missing;
    }
    for access in &purged {
        access::delete(control, view, access);
        add_interruptions_to_epoch(control, view, access.user, access.interruption_count(now_ms));
    }
    let ids: Vec<u64> = purged.iter().map(|access| access.id).collect();
    draft.values = Some((Some(serde_json::json!({ "accesses": ids }).to_string()), None));
    ControlOutcome::Done
}

/// Adds the interruptions of a purged grant, each of which revoked sessions, to the account's stored epoch. The
/// effective epoch stays the same, so no session ends and no ended session works again.
fn add_interruptions_to_epoch(control: &mut ControlState, view: &mut StateView, id: UserId, interruption_count: u32) {
    let Some(account) = control.users.get(&id).filter(|_| interruption_count > 0).cloned() else { return };
    user::put(control, view, Account { epoch: account.epoch + interruption_count, ..Account::clone(&account) });
    // Otherwise a concurrent change that only raises the epoch, to end sessions, would pass as done.
    if let Some(profile) = control.profiles.get(&id).cloned() {
        user::put_profile(control, view, id, Profile { version: profile.version + 1, ..Profile::clone(&profile) });
    }
}
