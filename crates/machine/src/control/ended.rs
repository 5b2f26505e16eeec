//! Purges access requests and grants that ended long ago, because every node holds all of them in memory. The audit log
//! retains their history.

use super::state::{Control, ControlOutcome};
use super::{access, user};
use crate::draft::AuditDraft;
use crate::view::View;
use identity::access::{AccessGrant, WorkflowStage};
use identity::{Account, Profile};
use model::duration::DAY_MS;
use model::register::kind;
use model::{TenantId, UserId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The time for which an ended grant stays, for yearly reviews and late events. It exceeds the longest grant, so that
/// a restore needs no purged revocation.
pub(super) const KEPT_MS: u64 = 400 * DAY_MS;
/// The number of grants that one command purges. The rest waits for the next one.
const PURGED_MAX: usize = 256;

impl Control {
    /// Returns the grants that nothing needs any more, newest first.
    pub fn purgeable_accesses(&self, now_ms: u64) -> impl Iterator<Item = &Arc<AccessGrant>> {
        let newest = self.access.accesses.keys().next_back();
        let mut latest = BTreeSet::new();
        self.access.accesses.values().rev().filter(move |&access| {
            // The latest grant of a group stays as proof that its tenant is in use. `|` evaluates both insertions.
            let mut is_first = |personal| latest.insert((access.tenant, &access.request.group, personal));
            let is_latest = access.was_granted() && (is_first(None) | is_first(self.personal(access)));
            // The newest one stays too, because the next id is derived from it.
            !is_latest
                && Some(&access.id) != newest
                && ended_ms(access).saturating_add(KEPT_MS) <= now_ms
                && access.review_due_ms(now_ms).is_none()
                && !self.retention.holds.contains_key(&access.tenant)
                && !self.may_have_signed_off(access)
        })
    }

    /// Returns the key under which a person's latest grant stays too: a former administrator is recovered by it, and
    /// the badge of a person of the platform is overdue since its end.
    fn personal<'a>(&self, access: &'a AccessGrant) -> Option<(UserId, &'a str, bool)> {
        let is_needed = access.tenant == TenantId::PLATFORM
            || self.access.signed_roles(access).iter().any(|role| role.grant.role.is_administrator());
        let holder = self.account(access.user).filter(|account| is_needed && !account.disabled)?;
        Some((holder.id, access.request.purpose.as_str(), access.is_emergency))
    }

    /// Returns whether [`Control::is_signed_off`] may need a grant.
    fn may_have_signed_off(&self, access: &AccessGrant) -> bool {
        let mut releases = self.register(TenantId::PLATFORM).open_entries(kind::RELEASE);
        releases.any(|one| {
            one.approved_by == Some(access.user)
                && one.changed_ms < access.request.until_ms
                && matches!(access.stage, WorkflowStage::Granted(from_ms) if from_ms <= one.changed_ms)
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
    control: &mut Control,
    view: &mut View,
    tenant: TenantId,
    now_ms: u64,
    draft: &mut AuditDraft,
) -> ControlOutcome {
    let own = control.purgeable_accesses(now_ms).filter(|access| access.tenant == tenant);
    let purged: Vec<Arc<AccessGrant>> = own.take(PURGED_MAX).cloned().collect();
    if purged.is_empty() {
        return ControlOutcome::Missing;
    }
    for access in &purged {
        access::delete(control, view, access);
        keep_losses(control, view, access.user, access.interruption_count(now_ms));
    }
    let ids: Vec<u64> = purged.iter().map(|access| access.id).collect();
    draft.values = Some((Some(serde_json::json!({ "accesses": ids }).to_string()), None));
    ControlOutcome::Noted
}

/// Adds the session revocations (`losses`) of a purged grant to the stored epoch. The effective epoch stays the same,
/// so no session ends and no ended one works again.
fn keep_losses(control: &mut Control, view: &mut View, id: UserId, losses: u32) {
    let Some(account) = control.users.get(&id).filter(|_| losses > 0).cloned() else { return };
    user::put(control, view, Account { epoch: account.epoch + losses, ..Account::clone(&account) });
    // Otherwise a concurrent change that only raises the epoch, to end sessions, would pass as done.
    if let Some(profile) = control.profiles.get(&id).cloned() {
        user::put_profile(control, view, id, Profile { version: profile.version + 1, ..Profile::clone(&profile) });
    }
}
