//! The people who were allowed at a site at a time: verdicts on visits, and the badges that have to be disabled.

use super::absence::Absences;
use super::signal::BadgeSwipe;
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
const REVOCATION_MS_MAX: u64 = HOUR_MS;

/// The state of a grant at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GrantState {
    NotYet,
    Active,
    /// It ended or was suspended at this time, in Unix milliseconds.
    Ended(u64),
}

#[derive(Clone, Copy)]
pub(super) struct Roster<'a> {
    pub control: &'a ControlState,
    pub absences: &'a Absences,
}

/// The verdict on a visit, with the login of the person and the number of the grant.
pub(super) type VisitJudgement = (VisitVerdict, Option<String>, Option<u64>);

pub(super) fn is_server_site(site: &RegisterEntry) -> bool {
    site.field("type") == "server"
}

/// Returns whether the purpose of a grant opens a site.
pub(super) fn purpose_opens_site(site: &RegisterEntry, grant: &AccessGrant) -> bool {
    !is_server_site(site) || SERVER_PURPOSES.contains(&grant.request.purpose.as_str())
}

/// Returns the grants of a site's group that are active now, whatever their purpose.
pub(super) fn active_grants<'a>(
    control: &'a ControlState,
    site: &RegisterEntry,
    now_ms: u64,
) -> Vec<&'a Arc<AccessGrant>> {
    let grants = control.access.grants.values().filter(|grant| grant.tenant == TenantId::PLATFORM);
    grants.filter(|grant| grant.request.group == site.field("group") && grant.is_active(now_ms)).collect()
}

/// Returns the entry with an id as a device spells it, in any case.
pub(super) fn find_entry<'a>(register: &'a Register, kind: &str, id: &str) -> Option<&'a Arc<RegisterEntry>> {
    register
        .get(kind, id)
        .or_else(|| register.entries_of_kind(kind).find(|entry| entry.content.id.eq_ignore_ascii_case(id)))
}

/// Replays the steps of a request, since its stage says nothing of earlier times.
fn grant_state(grant: &AccessGrant, at_ms: u64) -> GrantState {
    let steps = grant.steps.iter().filter(|step| step.at_ms <= at_ms);
    let replayed = steps.fold(GrantState::NotYet, |state, step| match (step.action.as_str(), state) {
        ("grant" | "take" | "resume", _) => GrantState::Active,
        ("suspend" | "revoke", GrantState::Active) => GrantState::Ended(step.at_ms),
        _ => state,
    });
    let until_ms = grant.request.until_ms;
    if replayed == GrantState::Active && until_ms <= at_ms { GrantState::Ended(until_ms) } else { replayed }
}

impl<'a> Roster<'a> {
    pub fn register(self) -> &'a Register {
        self.control.register(TenantId::PLATFORM)
    }

    /// Returns the site with an id or a title as it was at a time, unless it was closed by then.
    pub fn site_at(self, name: &str, at_ms: u64) -> Option<&'a RegisterEntry> {
        let version_at = |site: &'a Arc<RegisterEntry>| {
            Some(self.control.entry_at(site, at_ms))
                .filter(|site| site.closed_ms.is_none_or(|closed_ms| at_ms < closed_ms))
        };
        let has_title =
            |site: &RegisterEntry| !name.is_empty() && site.content.title.to_lowercase() == name.to_lowercase();
        let sites = || self.register().entries_of_kind(SITE);
        find_entry(self.register(), SITE, name)
            .and_then(version_at)
            .or_else(|| sites().filter_map(version_at).find(|site| has_title(site)))
            .or_else(|| sites().filter(|site| has_title(site)).find_map(version_at))
    }

    /// Returns the state of a grant, which counts only while its holder has the attestations that the policy needs.
    fn effective_grant_state(self, grant: &AccessGrant, at_ms: u64) -> GrantState {
        match grant_state(grant, at_ms) {
            GrantState::Active => {
                self.control.unattested_since(grant.user, at_ms).map_or(GrantState::Active, GrantState::Ended)
            }
            other => other,
        }
    }

    fn person(self, login: &str) -> Option<&'a Account> {
        let account = self.control.user(&login.to_lowercase())?;
        (account.tenant == TenantId::PLATFORM).then_some(&**account)
    }

    /// Compares a use of a badge with the grants as they were at `at_ms`.
    pub fn judge_swipe(self, swipe: &BadgeSwipe, site: Option<&RegisterEntry>, at_ms: u64) -> VisitJudgement {
        let badge = swipe.badge.as_deref().and_then(|id| find_entry(self.register(), BADGE, id));
        let badge = badge.map(|badge| self.control.entry_at(badge, at_ms));
        let stated_person = swipe.person.as_deref().and_then(|login| self.person(login));
        // For times before the oldest version that is stored, the person that the reader states counts.
        let holder = badge.and_then(|badge| {
            let earlier = stated_person.filter(|_| badge.version > 1 && at_ms < badge.changed_ms);
            earlier.or_else(|| self.person(badge.field("user")))
        });
        let login = |account: &Account| account.login.as_str().to_owned();
        if let Some(leaver) =
            holder.into_iter().chain(stated_person).find(|item| self.absences.disabled_since(item, at_ms).is_some())
        {
            return (VisitVerdict::Leaver, Some(login(leaver)), None);
        }
        let is_closed = badge.is_some_and(|badge| {
            [badge.closed_ms, badge.content.expires_ms].into_iter().flatten().any(|end_ms| end_ms <= at_ms)
        });
        let (verdict, grant_id) = match (site, if swipe.badge.is_some() { holder } else { stated_person }) {
            (None, _) => (VisitVerdict::UnknownSite, None),
            (_, None) => (VisitVerdict::UnknownBadge, None),
            _ if swipe.is_refused => (VisitVerdict::Refused, None),
            (Some(site), _)
                if badge.into_iter().chain([site]).any(|item| self.control.is_history_truncated(item, at_ms)) =>
            {
                (VisitVerdict::Unknown, None)
            }
            _ if is_closed => (VisitVerdict::ClosedBadge, None),
            (_, Some(person)) if stated_person.is_some_and(|stated_person| stated_person.id != person.id) => {
                (VisitVerdict::OtherHolder, None)
            }
            (Some(site), Some(person)) => self.check_grants(site, person, at_ms),
        };
        (verdict, holder.or(stated_person).map(login), grant_id)
    }

    fn check_grants(self, site: &RegisterEntry, person: &Account, at_ms: u64) -> (VisitVerdict, Option<u64>) {
        let grants = self.control.access.for_user(person.id).filter(|grant| grant.request.group == site.field("group"));
        let held: Vec<_> =
            grants.filter(|grant| self.effective_grant_state(grant, at_ms) == GrantState::Active).collect();
        match held.iter().find(|grant| purpose_opens_site(site, grant)) {
            Some(grant) => (VisitVerdict::Granted, Some(grant.id)),
            None if held.is_empty() => (VisitVerdict::NoGrant, None),
            None => (VisitVerdict::WrongPurpose, None),
        }
    }

    /// Returns whether a badge is for a site. One that names none is for all.
    pub fn badge_opens_site(badge: &RegisterEntry, site: &RegisterEntry) -> bool {
        badge.field("site").is_empty() || badge.list("site").any(|id| id == site.content.id)
    }

    /// Returns the revocation of a badge, if its holder's authorisation has ended while the badge was open.
    pub fn revocation(self, badge: &RegisterEntry, now_ms: u64) -> Option<BadgeRevocation> {
        let holder = self.person(badge.field("user"))?;
        let at_ms = badge.closed_ms.unwrap_or(now_ms);
        let sites: Vec<_> =
            self.register().entries_of_kind(SITE).filter(|site| Self::badge_opens_site(badge, site)).collect();
        let mut is_held = false;
        let mut ended_ms = None;
        for grant in self.control.access.for_user(holder.id) {
            if sites.iter().any(|site| site.field("group") == grant.request.group && purpose_opens_site(site, grant)) {
                match self.effective_grant_state(grant, at_ms) {
                    GrantState::Active => is_held = true,
                    GrantState::Ended(end_ms) => ended_ms = ended_ms.max(Some(end_ms)),
                    GrantState::NotYet => {}
                }
            }
        }
        let left_ms = self.absences.disabled_since(holder, at_ms);
        let since_ms = [left_ms, ended_ms.filter(|_| !is_held)].into_iter().flatten().min()?.max(badge.created_ms);
        Some(BadgeRevocation {
            badge: badge.content.id.clone(),
            user: holder.login.as_str().to_owned(),
            leaver: left_ms.is_some(),
            since_ms,
            due_ms: since_ms + REVOCATION_MS_MAX,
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

    fn grant_with_steps(steps: &[(WorkflowAction, u64)]) -> AccessGrant {
        let request =
            AccessRequest { group: "g".into(), purpose: "maintenance".into(), why: String::new(), until_ms: 100 };
        let step = |(action, at_ms): &(WorkflowAction, u64)| WorkflowStep {
            action: action.name().into(),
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
    fn grant_state_at_past_time_is_derived_from_its_history() {
        use GrantState::{Active, Ended, NotYet};
        let resumed = grant_with_steps(&[
            (WorkflowAction::Request, 1),
            (WorkflowAction::Grant, 10),
            (WorkflowAction::Suspend, 20),
            (WorkflowAction::Resume, 30),
        ]);
        let states = [9, 10, 25, 99, 100].map(|at_ms| grant_state(&resumed, at_ms));
        assert_eq!(states, [NotYet, Active, Ended(20), Active, Ended(100)]);
        let revoked = grant_with_steps(&[
            (WorkflowAction::Take, 10),
            (WorkflowAction::Suspend, 20),
            (WorkflowAction::Revoke, 30),
        ]);
        assert_eq!([15, 200].map(|at_ms| grant_state(&revoked, at_ms)), [Active, Ended(20)]);
    }
}
