//! The people who were allowed at a site at a time: verdicts on visits, and the badges that have to be disabled.

use super::absence::Absences;
use super::signal::Swipe;
use crate::types::{BadgeRevocation, VisitVerdict};
use identity::Account;
use identity::access::AccessGrant;
use machine::control::ControlState;
use model::TenantId;
use model::duration::HOUR_MS;
use model::register::{Register, RegisterEntry};
use std::sync::Arc;

pub(super) use model::register::kind::{BADGE, SENSOR, SITE};

/// The only purposes for which a grant opens a server site.
pub(super) const SERVER_PURPOSES: [&str; 2] = ["maintenance", "emergency"];
/// The time within which a badge has to be closed after its holder's authorisation has ended.
const REVOCATION_MS: u64 = HOUR_MS;

/// The state of a grant at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GrantState {
    NotYet,
    Held,
    /// It ended or was suspended at this time, in Unix milliseconds.
    Ended(u64),
}

#[derive(Clone, Copy)]
pub(super) struct Roster<'a> {
    pub control: &'a ControlState,
    pub absences: &'a Absences,
}

/// The verdict on a visit, with the login of the person and the number of the grant.
pub(super) type Judgement = (VisitVerdict, Option<String>, Option<u64>);

pub(super) fn is_server(site: &RegisterEntry) -> bool {
    site.field("type") == "server"
}

/// Returns whether the purpose of a grant opens a site.
pub(super) fn is_for(site: &RegisterEntry, access: &AccessGrant) -> bool {
    !is_server(site) || SERVER_PURPOSES.contains(&access.request.purpose.as_str())
}

/// Returns the grants of a site's group that are active now, whatever their purpose.
pub(super) fn active<'a>(control: &'a ControlState, site: &RegisterEntry, now_ms: u64) -> Vec<&'a Arc<AccessGrant>> {
    let own = control.access.grants.values().filter(|access| access.tenant == TenantId::PLATFORM);
    own.filter(|access| access.request.group == site.field("group") && access.is_active(now_ms)).collect()
}

/// Returns the entry with an id as a device spells it, in any case.
pub(super) fn find<'a>(register: &'a Register, kind: &str, id: &str) -> Option<&'a Arc<RegisterEntry>> {
    register
        .get(kind, id)
        .or_else(|| register.entries_of_kind(kind).find(|entry| entry.content.id.eq_ignore_ascii_case(id)))
}

/// Replays the steps of a request, since its stage says nothing of earlier times.
fn grant_state(access: &AccessGrant, at_ms: u64) -> GrantState {
    let steps = access.steps.iter().filter(|step| step.at_ms <= at_ms);
    let replayed = steps.fold(GrantState::NotYet, |state, step| match (step.action.as_str(), state) {
        ("grant" | "take" | "resume", _) => GrantState::Held,
        ("suspend" | "revoke", GrantState::Held) => GrantState::Ended(step.at_ms),
        _ => state,
    });
    let until_ms = access.request.until_ms;
    if replayed == GrantState::Held && until_ms <= at_ms { GrantState::Ended(until_ms) } else { replayed }
}

impl<'a> Roster<'a> {
    pub fn register(self) -> &'a Register {
        self.control.register(TenantId::PLATFORM)
    }

    /// Returns the site with an id or a title as it was at a time, unless it was closed by then.
    pub fn site(self, name: &str, at_ms: u64) -> Option<&'a RegisterEntry> {
        let then = |site: &'a Arc<RegisterEntry>| {
            Some(self.control.entry_at(site, at_ms))
                .filter(|site| site.closed_ms.is_none_or(|closed_ms| at_ms < closed_ms))
        };
        let is_titled =
            |site: &RegisterEntry| !name.is_empty() && site.content.title.to_lowercase() == name.to_lowercase();
        let sites = || self.register().entries_of_kind(SITE);
        find(self.register(), SITE, name)
            .and_then(then)
            .or_else(|| sites().filter_map(then).find(|site| is_titled(site)))
            .or_else(|| sites().filter(|site| is_titled(site)).find_map(then))
    }

    /// Returns the state of a grant, which counts only while its holder has the attestations that the policy needs.
    fn state(self, access: &AccessGrant, at_ms: u64) -> GrantState {
        match grant_state(access, at_ms) {
            GrantState::Held => {
                self.control.unattested_since(access.user, at_ms).map_or(GrantState::Held, GrantState::Ended)
            }
            other => other,
        }
    }

    fn person(self, login: &str) -> Option<&'a Account> {
        let account = self.control.user(&login.to_lowercase())?;
        (account.tenant == TenantId::PLATFORM).then_some(&**account)
    }

    /// Compares a use of a badge with the grants as they were at `at_ms`.
    pub fn judge(self, swipe: &Swipe, site: Option<&RegisterEntry>, at_ms: u64) -> Judgement {
        let badge = swipe.badge.as_deref().and_then(|id| find(self.register(), BADGE, id));
        let badge = badge.map(|badge| self.control.entry_at(badge, at_ms));
        let named = swipe.person.as_deref().and_then(|login| self.person(login));
        // For times before the oldest version that is stored, the person that the reader states counts.
        let holder = badge.and_then(|badge| {
            let earlier = named.filter(|_| badge.version > 1 && at_ms < badge.changed_ms);
            earlier.or_else(|| self.person(badge.field("user")))
        });
        let login = |account: &Account| account.login.as_str().to_owned();
        if let Some(leaver) = holder.into_iter().chain(named).find(|one| self.absences.since(one, at_ms).is_some()) {
            return (VisitVerdict::Leaver, Some(login(leaver)), None);
        }
        let is_closed = badge.is_some_and(|badge| {
            [badge.closed_ms, badge.content.expires_ms].into_iter().flatten().any(|end_ms| end_ms <= at_ms)
        });
        let (verdict, grant) = match (site, if swipe.badge.is_some() { holder } else { named }) {
            (None, _) => (VisitVerdict::UnknownSite, None),
            (_, None) => (VisitVerdict::UnknownBadge, None),
            _ if swipe.is_refused => (VisitVerdict::Refused, None),
            (Some(site), _)
                if badge.into_iter().chain([site]).any(|one| self.control.is_history_truncated(one, at_ms)) =>
            {
                (VisitVerdict::Unknown, None)
            }
            _ if is_closed => (VisitVerdict::ClosedBadge, None),
            (_, Some(person)) if named.is_some_and(|named| named.id != person.id) => (VisitVerdict::OtherHolder, None),
            (Some(site), Some(person)) => self.permission(site, person, at_ms),
        };
        (verdict, holder.or(named).map(login), grant)
    }

    fn permission(self, site: &RegisterEntry, person: &Account, at_ms: u64) -> (VisitVerdict, Option<u64>) {
        let own = self.control.access.for_user(person.id).filter(|access| access.request.group == site.field("group"));
        let held: Vec<_> = own.filter(|access| self.state(access, at_ms) == GrantState::Held).collect();
        match held.iter().find(|access| is_for(site, access)) {
            Some(access) => (VisitVerdict::Granted, Some(access.id)),
            None if held.is_empty() => (VisitVerdict::NoGrant, None),
            None => (VisitVerdict::WrongPurpose, None),
        }
    }

    /// Returns whether a badge is for a site. One that names none is for all.
    pub fn opens(badge: &RegisterEntry, site: &RegisterEntry) -> bool {
        badge.field("site").is_empty() || badge.list("site").any(|id| id == site.content.id)
    }

    /// Returns the revocation of a badge, if its holder's authorisation has ended while the badge was open.
    pub fn revocation(self, badge: &RegisterEntry, now_ms: u64) -> Option<BadgeRevocation> {
        let holder = self.person(badge.field("user"))?;
        let at_ms = badge.closed_ms.unwrap_or(now_ms);
        let sites: Vec<_> = self.register().entries_of_kind(SITE).filter(|site| Self::opens(badge, site)).collect();
        let mut is_held = false;
        let mut ended_ms = None;
        for access in self.control.access.for_user(holder.id) {
            if sites.iter().any(|site| site.field("group") == access.request.group && is_for(site, access)) {
                match self.state(access, at_ms) {
                    GrantState::Held => is_held = true,
                    GrantState::Ended(end_ms) => ended_ms = ended_ms.max(Some(end_ms)),
                    GrantState::NotYet => {}
                }
            }
        }
        let left_ms = self.absences.since(holder, at_ms);
        let since_ms = [left_ms, ended_ms.filter(|_| !is_held)].into_iter().flatten().min()?.max(badge.created_ms);
        Some(BadgeRevocation {
            badge: badge.content.id.clone(),
            user: holder.login.as_str().to_owned(),
            leaver: left_ms.is_some(),
            since_ms,
            due_ms: since_ms + REVOCATION_MS,
            closed_ms: badge.closed_ms,
            delay_ms: at_ms.saturating_sub(since_ms),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use identity::access::{AccessRequest, WorkflowAction, WorkflowStep};
    use model::UserId;

    fn access(steps: &[(WorkflowAction, u64)]) -> AccessGrant {
        let request =
            AccessRequest { group: "g".into(), purpose: "maintenance".into(), why: String::new(), until_ms: 100 };
        let step = |(act, at_ms): &(WorkflowAction, u64)| WorkflowStep {
            action: act.name().into(),
            actor: None,
            position: None,
            at_ms: *at_ms,
            hash: [0; 32],
            reason: None,
        };
        AccessGrant {
            steps: steps.iter().map(step).collect(),
            ..AccessGrant::new(1, TenantId::PLATFORM, UserId::new(1), request)
        }
    }

    #[test]
    fn a_grant_is_held_only_between_its_steps_and_until_its_end() {
        use GrantState::{Ended, Held, NotYet};
        let resumed = access(&[
            (WorkflowAction::Request, 1),
            (WorkflowAction::Grant, 10),
            (WorkflowAction::Suspend, 20),
            (WorkflowAction::Resume, 30),
        ]);
        let states = [9, 10, 25, 99, 100].map(|at_ms| grant_state(&resumed, at_ms));
        assert_eq!(states, [NotYet, Held, Ended(20), Held, Ended(100)]);
        let revoked =
            access(&[(WorkflowAction::Take, 10), (WorkflowAction::Suspend, 20), (WorkflowAction::Revoke, 30)]);
        assert_eq!([15, 200].map(|at_ms| grant_state(&revoked, at_ms)), [Held, Ended(20)]);
    }
}
