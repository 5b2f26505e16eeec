//! The deadlines of accounts and of the access workflow.

use super::deadline::{Deadline, Report, Survey, holds, manages, people_with, quoted};
use crate::registers::dates;
use crate::registers::due::WARNING_MS;
use crate::types::InboxAct;
use iam::access::notifications::next_deciders;
use identity::access::{AccessGrant, LogKind, REVIEW_INTERVAL_MS, WorkflowStage};
use identity::service_account::{LIFETIME_MS_MAX, ServiceAccount};
use identity::strict::{DelegationScope, ProposalStage};
use identity::{Account, Profile, Role};
use model::duration::DAY_MS;
use model::{TenantId, UserId};

/// The times for which the review of a grant, of an emergency and of a log can be due before it is overdue.
const GRACE_MS: u64 = 14 * DAY_MS;
const EMERGENCY_GRACE_MS: u64 = DAY_MS;
const LOGS_GRACE_MS: u64 = 3 * DAY_MS;

/// The kinds about which `iam::access::notifications` already notifies at once.
pub(super) const APPROVALS: [&str; 2] = ["request", "proposal"];

pub(super) fn survey(survey: &mut Survey<'_>) {
    let control = survey.control;
    for account in control.accounts_in(survey.tenant.id) {
        let profile = control.profile(account.id);
        let before = survey.found.len();
        for access in control.access.for_user(account.id) {
            review(survey, account, access);
            if !account.disabled {
                request(survey, account, access);
                grant(survey, account, access);
            }
        }
        match &profile.service_account {
            _ if account.disabled => continue,
            Some(program) => service_account(survey, account, &profile, program),
            None => person(survey, account, &profile),
        }
        last_administrator(survey, account, before);
    }
    proposals(survey);
    logs(survey);
    terms(survey);
    delegations(survey);
}

fn person(survey: &mut Survey<'_>, account: &Account, profile: &Profile) {
    let control = survey.control;
    let id = account.id;
    let login = &account.login;
    // A password of the first release has no profile, and does not expire.
    let effective = control.effective_account(id, survey.now_ms).filter(|_| control.profiles.contains_key(&id));
    if let Some(due_ms) = effective.and_then(|effective| control.password_expires_ms(&effective)) {
        let one = survey.deadline("password", format!("change the password of {login}"), due_ms);
        survey.end(one.by(&[id], "holdfast account change-password"));
    }
    let Some(policy) = control.access.policies.get(&account.tenant) else { return };
    let others = survey.administrators_but(id);
    for (name, due_ms) in
        policy.required_attestations.iter().filter_map(|name| Some((name, profile.attestations.get(name)?.until_ms?)))
    {
        let next = format!("holdfast access users change {login} --document {name}=FILE --dated DAY --until TIME");
        let one = survey.deadline("attestation", format!("attest '{name}' of {login} again"), due_ms).by(&others, next);
        // In strict mode a service account has its roles only while its owner is attested.
        let is_owned = |other: &Account| !other.disabled && other.id != id && control.requester(other.id) == id;
        let is_vital = due_ms <= survey.now_ms.saturating_add(WARNING_MS)
            && control.is_strict(account.tenant)
            && control.accounts_in(account.tenant).any(|other| is_owned(other));
        survey.end(Deadline { concerned: vec![id], is_vital, ..one });
    }
    if !account.grants.is_empty() && !others.is_empty() {
        let due_ms = profile.reviewed_ms.unwrap_or(policy.since_ms).saturating_add(REVIEW_INTERVAL_MS);
        let one = survey.deadline("review", format!("keep or revoke the direct roles of {login}"), due_ms);
        survey.duty(one.by(&others, format!("holdfast access reviews keep {login}")));
    }
}

fn service_account(survey: &mut Survey<'_>, account: &Account, profile: &Profile, program: &ServiceAccount) {
    let control = survey.control;
    let now_ms = survey.now_ms;
    let name = &account.login;
    let resource = format!("programs/{name}");
    let concerned = vec![program.owner, account.id];
    let mut actors = survey.administrators.clone();
    // The platform's administrators manage the service accounts that they have made for a tenant.
    let is_manager = |owner: &Account| holds(control, owner, now_ms, |grant| grant.role == Role::PlatformAdmin);
    if account.tenant != TenantId::PLATFORM
        && control.admits_platform(account.tenant, DelegationScope::Accounts, now_ms)
        && control.account(program.owner).is_some_and(|owner| is_manager(owner))
    {
        actors.push(program.owner);
    }
    let newest = program.secrets.first();
    let is_running = now_ms < program.expires_ms;
    let rotate = format!("holdfast service-accounts rotate {name}");
    if is_running && newest.is_some_and(|secret| control.is_exposed(account.id, secret.session_id())) {
        let (task, next) = match control.is_orphaned(account.id) {
            true => ("owner", format!("holdfast service-accounts change {name} --owner LOGIN")),
            false => ("secret", rotate),
        };
        let task = format!("give the service account {name}, whose owner has left, a new {task}");
        let one = survey.deadline("owner", task, now_ms);
        let report = Some(Report::Orphan(resource.clone()));
        survey.duty(Deadline { concerned: concerned.clone(), is_vital: true, report, ..one.by(&actors, next) });
    } else {
        let due_ms = newest.map_or(program.expires_ms, |secret| secret.expires_ms.min(program.expires_ms));
        let (task, next) = if now_ms < due_ms {
            ("extend or rotate the secret of", format!("holdfast service-accounts extend {name}"))
        } else if is_running {
            ("replace the ended secret of", rotate)
        } else {
            let day = dates::day(now_ms + LIFETIME_MS_MAX - DAY_MS);
            ("revive or disable", format!("holdfast service-accounts change {name} --expires {day}T00:00:00Z"))
        };
        let one = survey.deadline("secret", format!("{task} the service account {name}"), due_ms).by(&actors, next);
        // A service account has no password, so `password_ms` is the time of its creation.
        let one = one.every(program.expires_ms.saturating_sub(profile.password_set_ms));
        let report = Some(Report::Secret(resource.clone()));
        survey.end(Deadline { concerned: concerned.clone(), is_vital: true, report, ..one });
    }
    if is_running {
        let task = format!("keep or revoke the service account {name}");
        let one = survey.deadline("review", task, profile.review_due_ms());
        let next = format!("holdfast access reviews keep {name}");
        let report = Report::Review { resource, grace_ms: GRACE_MS };
        survey.duty(Deadline { concerned, report: Some(report), ..one.by(&actors, next) });
    }
}

/// Returns the account's other requests and grants for the same group.
fn alike<'a>(survey: &Survey<'a>, access: &'a AccessGrant) -> impl Iterator<Item = &'a AccessGrant> + use<'a> {
    let all = survey.control.access.for_user(access.user).map(|other| &**other);
    all.filter(|other| other.id != access.id && other.request.group == access.request.group)
}

/// Adds the expiry of a grant. Its renewal is a second, overlapping grant, so the roles count without a gap.
fn grant(survey: &mut Survey<'_>, account: &Account, access: &AccessGrant) {
    let control = survey.control;
    let until_ms = access.request.until_ms;
    let policy = survey.control.access.policy(access.tenant);
    let (WorkflowStage::Granted(_), false, Some(group)) =
        (access.stage, access.is_emergency, policy.groups.get(&access.request.group))
    else {
        return;
    };
    let is_later =
        |other: &&AccessGrant| !other.is_emergency && (other.request.until_ms, other.id) > (until_ms, access.id);
    let later: Vec<&AccessGrant> = alike(survey, access).filter(is_later).collect();
    if later.iter().any(|other| other.was_granted()) {
        return;
    }
    let id = access.id;
    let login = &account.login;
    let requester = control.requester(access.user);
    let span_ms = until_ms.saturating_sub(access.steps.first().map_or(0, |step| step.at_ms));
    let is_vital = requester != account.id;
    let subject = format!("grant {id} of {login} to {}", access.request.group);
    let one = if let Some(renewal) = later.iter().find(|one| one.is_waiting() && survey.now_ms < one.request.until_ms) {
        survey.deadline("grant", format!("have request {} approved, which renews {subject},", renewal.id), until_ms)
    } else {
        // A day less than the group allows, because the requester's clock may be ahead.
        let days = ((span_ms + DAY_MS / 2) / DAY_MS).min(u64::from(group.days_max).saturating_sub(1)).max(1);
        let [group, purpose] = [&access.request.group, &access.request.purpose].map(|text| quoted(text));
        let service = if is_vital { format!(" --service-account {login}") } else { String::new() };
        let options = format!("--purpose {purpose} --reason 'Renews grant {id}' --for {days}d{service}");
        let one = survey.deadline("grant", format!("renew {subject}"), until_ms);
        one.by(&[requester], format!("holdfast access request {group} {options}"))
    };
    survey.end(Deadline { concerned: vec![requester, account.id], is_vital, ..one.every(span_ms) });
}

fn request(survey: &mut Survey<'_>, account: &Account, access: &AccessGrant) {
    let id = access.id;
    let now_ms = survey.now_ms;
    if !access.is_waiting() || access.request.until_ms <= now_ms {
        return;
    }
    let renewed = alike(survey, access).filter(|other| other.is_active(now_ms)).map(|other| other.request.until_ms);
    let due_ms = renewed.max().unwrap_or(u64::MAX).min(access.request.until_ms);
    let (act, signed) = match access.stage {
        WorkflowStage::Approved => ("grant", InboxAct::GrantRequest),
        _ => ("approve", InboxAct::ApproveRequest),
    };
    let task = format!("{act} or refuse request {id} of {} to {}", account.login, access.request.group);
    let actors = Vec::from_iter(next_deciders(survey.control, access, now_ms));
    let one = survey.deadline("request", task, due_ms).by(&actors, format!("holdfast access {act} {id}"));
    survey.duty(Deadline { warning_ms: u64::MAX, ..one.signed(signed, &id, None) });
}

fn review(survey: &mut Survey<'_>, account: &Account, access: &AccessGrant) {
    let control = survey.control;
    let id = access.id;
    let now_ms = survey.now_ms;
    let is_ahead = |due_ms: &u64| *due_ms < access.request.until_ms && *due_ms <= now_ms.saturating_add(WARNING_MS);
    let Some(due_ms) = access.review_due_ms(now_ms).filter(is_ahead) else { return };
    let is_enabled = |user: &UserId| control.account(*user).is_some_and(|account| !account.disabled);
    let mut actors = Vec::from_iter(next_deciders(control, access, now_ms).into_iter().filter(is_enabled));
    if actors.is_empty() {
        actors = survey.administrators_but(control.requester(access.user));
    }
    let task = format!("keep or revoke grant {id} of {} to {}", account.login, access.request.group);
    let one = survey.deadline("review", task, due_ms).by(&actors, format!("holdfast access reviews keep {id}"));
    let one = one.signed(InboxAct::KeepGrant, &id, None);
    let grace_ms = if access.is_emergency { EMERGENCY_GRACE_MS } else { GRACE_MS };
    survey.duty(Deadline { report: Some(Report::Review { resource: format!("access/{id}"), grace_ms }), ..one });
}

/// Adds a deadline if one of this account's, which start at `first_index`, leaves the tenant without an administrator.
/// The platform would have to appoint one, so it is notified, and learns only the tenant and the day.
fn last_administrator(survey: &mut Survey<'_>, account: &Account, from: usize) {
    let control = survey.control;
    let tenant = survey.tenant;
    let is_last = |one: &&Deadline| {
        ["grant", "attestation"].contains(&one.kind)
            && holds(control, account, one.due_ms.saturating_sub(1), manages)
            && people_with(control, tenant.id, one.due_ms.max(survey.now_ms), manages).is_empty()
    };
    let Some(cause) = survey.found[from..].iter().find(is_last) else { return };
    let task = format!("renew the {} of the last administrator of {}", cause.kind, tenant.name);
    let one = survey.deadline("administrator", task, cause.due_ms);
    let warning_ms = cause.warning_ms;
    survey.duty(Deadline { warning_ms, concerned: survey.platform_administrators(), is_vital: true, ..one });
}

fn proposals(survey: &mut Survey<'_>) {
    let control = survey.control;
    let tenant = survey.tenant.id;
    let now_ms = survey.now_ms;
    for proposal in control.proposals.values().filter(|one| one.tenant == tenant && one.is_open(now_ms)) {
        let id = proposal.id;
        let author = control.account(proposal.author).map_or("", |account| account.login.as_str());
        let one = if proposal.stage == ProposalStage::Waiting {
            let task = format!("have a second person approve or refuse proposal {id} of {author}");
            let actors = Vec::from_iter(control.deciders(proposal, now_ms));
            survey
                .deadline("proposal", task, proposal.expires_ms())
                .by(&actors, format!("holdfast proposals approve {id}"))
                .signed(InboxAct::ApproveProposal, &id, None)
        } else {
            // Only its effects are stored, so there is no command to name.
            let task = format!("repeat, as {author}, the approved command of `holdfast proposals show {id}`");
            survey.deadline("proposal", task, proposal.expires_ms())
        };
        survey.duty(Deadline { concerned: vec![proposal.author], ..one });
    }
}

/// Lists the reviews of logs. A tenant with an access policy must review each kind in each of its regions.
fn logs(survey: &mut Survey<'_>) {
    let control = survey.control;
    let tenant = survey.tenant;
    let regions = tenant.allowed_regions.iter().filter(|_| control.access.policies.contains_key(&tenant.id));
    for (kind, region) in regions.flat_map(|region| LogKind::ALL.map(|kind| (kind, *region))) {
        let log = kind.name();
        let place = control.topology.region_name(region);
        let due_ms = control.access.reviewed_until(tenant.id, kind, region).saturating_add(kind.review_interval_ms());
        let first = if survey.auditors.is_empty() { "find an auditor whose role is not withheld, to " } else { "" };
        let one = survey.deadline("log-review", format!("{first}review the log {log} of {place}"), due_ms);
        let one = one.by(&survey.auditors, format!("holdfast access logs {log} --region {place} --sign"));
        let report = Report::Review { resource: format!("logs/{log}/{region}"), grace_ms: LOGS_GRACE_MS };
        let one = one.signed(InboxAct::ReviewLog, &log, Some(&place)).every(kind.review_interval_ms());
        let one = Deadline { report: Some(report), ..one };
        match control.access.reviewed_until_ms.contains_key(&(tenant.id, kind, region)) {
            true => survey.duty(one),
            false => survey.first_duty(one),
        }
    }
}

/// Adds the expiry of the last term of office, and of long-term deputies. Short terms cover holidays, and may lapse.
fn terms(survey: &mut Survey<'_>) {
    const NEXT: &str = "holdfast access policy apply FILE";
    let control = survey.control;
    let policy = survey.control.access.policy(survey.tenant.id);
    let login = |user| control.account(user).map_or("", |account| account.login.as_str());
    let offices = || policy.offices.values().flatten();
    for (term, due_ms) in offices().filter_map(|term| Some((term, term.until_ms?))) {
        if !offices().any(|other| other.covers(due_ms) || due_ms < survey.now_ms && other.covers(survey.now_ms)) {
            let one = survey.deadline("office", format!("name the CIO or CTO after {}", login(term.holder)), due_ms);
            survey.end(Deadline { is_vital: true, ..one.by(&survey.administrators, NEXT) });
        }
    }
    for (deputy, due_ms) in policy.deputies.iter().filter_map(|deputy| Some((deputy, deputy.term.until_ms?))) {
        let is_followed =
            policy.deputies.iter().any(|other| other.person == deputy.person && other.term.covers(due_ms));
        if !is_followed && due_ms.saturating_sub(deputy.term.from_ms) > WARNING_MS {
            let task =
                format!("extend or remove {} as the deputy of {}", login(deputy.term.holder), login(deputy.person));
            survey.end(survey.deadline("deputy", task, due_ms).by(&survey.administrators, NEXT));
        }
    }
}

fn delegations(survey: &mut Survey<'_>) {
    let mode = survey.control.strict_mode(survey.tenant.id);
    for scope in [DelegationScope::Accounts, DelegationScope::Values] {
        // The start is not stored, so the last day is skipped: that omits delegations that were given for a few hours.
        if let Some(due_ms) = mode.delegated_until(scope, survey.now_ms + DAY_MS) {
            let task = format!("renew the delegation of {} to the platform, if it is still needed,", scope.name());
            let next = format!("holdfast strict delegate {} --for DURATION", scope.name());
            survey.duty(survey.deadline("delegation", task, due_ms).by(&survey.administrators, next));
        }
    }
}
