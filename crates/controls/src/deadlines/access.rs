//! The deadlines of accounts and of the access workflow.

use super::deadline::{
    Deadline, DeadlineAuditEvent, DeadlineCollector, can_manage_users, has_role, people_with_role, shell_quote,
};
use crate::registers::dates;
use crate::registers::due::WARNING_MS;
use crate::types::InboxAction;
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
pub(super) const APPROVAL_KINDS: [&str; 2] = ["request", "proposal"];

pub(super) fn collect(collector: &mut DeadlineCollector<'_>) {
    let control = collector.control;
    for account in control.accounts_in(collector.tenant.id) {
        let profile = control.profile(account.id);
        let first_index = collector.deadlines.len();
        for grant in control.access.for_user(account.id) {
            collect_grant_review(collector, account, grant);
            if !account.disabled {
                collect_request(collector, account, grant);
                collect_grant_expiry(collector, account, grant);
            }
        }
        match &profile.service_account {
            _ if account.disabled => continue,
            Some(service_account) => collect_service_account(collector, account, &profile, service_account),
            None => collect_person(collector, account, &profile),
        }
        collect_last_administrator(collector, account, first_index);
    }
    collect_proposals(collector);
    collect_log_reviews(collector);
    collect_terms(collector);
    collect_delegations(collector);
}

fn collect_person(collector: &mut DeadlineCollector<'_>, account: &Account, profile: &Profile) {
    let control = collector.control;
    let id = account.id;
    let login = &account.login;
    // A password of the first release has no profile, and does not expire.
    let effective = control.effective_account(id, collector.now_ms).filter(|_| control.profiles.contains_key(&id));
    if let Some(due_ms) = effective.and_then(|effective| control.password_expires_ms(&effective)) {
        let deadline = collector.new_deadline("password", format!("change the password of {login}"), due_ms);
        collector.add_expiry(deadline.with_command(&[id], "holdfast account change-password"));
    }
    let Some(policy) = control.access.policies.get(&account.tenant) else { return };
    let other_administrators = collector.administrators_except(id);
    for (name, due_ms) in
        policy.required_attestations.iter().filter_map(|name| Some((name, profile.attestations.get(name)?.until_ms?)))
    {
        let command = format!("holdfast access users change {login} --document {name}=FILE --dated DAY --until TIME");
        let deadline = collector
            .new_deadline("attestation", format!("attest '{name}' of {login} again"), due_ms)
            .with_command(&other_administrators, command);
        // In strict mode a service account has its roles only while its owner is attested.
        let is_owned = |other: &Account| !other.disabled && other.id != id && control.requester(other.id) == id;
        let is_critical = due_ms <= collector.now_ms.saturating_add(WARNING_MS)
            && control.is_strict(account.tenant)
            && control.accounts_in(account.tenant).any(|other| is_owned(other));
        collector.add_expiry(Deadline { also_notified: vec![id], is_critical, ..deadline });
    }
    if !account.grants.is_empty() && !other_administrators.is_empty() {
        let due_ms = profile.reviewed_ms.unwrap_or(policy.since_ms).saturating_add(REVIEW_INTERVAL_MS);
        let deadline = collector.new_deadline("review", format!("keep or revoke the direct roles of {login}"), due_ms);
        collector
            .add_task(deadline.with_command(&other_administrators, format!("holdfast access reviews keep {login}")));
    }
}

fn collect_service_account(
    collector: &mut DeadlineCollector<'_>,
    account: &Account,
    profile: &Profile,
    service_account: &ServiceAccount,
) {
    let control = collector.control;
    let now_ms = collector.now_ms;
    let name = &account.login;
    let resource = format!("programs/{name}");
    let concerned = vec![service_account.owner, account.id];
    let mut actors = collector.administrators.clone();
    // The platform's administrators manage the service accounts that they have made for a tenant.
    let is_manager = |owner: &Account| has_role(control, owner, now_ms, |grant| grant.role == Role::PlatformAdmin);
    if account.tenant != TenantId::PLATFORM
        && control.admits_platform(account.tenant, DelegationScope::Accounts, now_ms)
        && control.account(service_account.owner).is_some_and(|owner| is_manager(owner))
    {
        actors.push(service_account.owner);
    }
    let newest = service_account.secrets.first();
    let is_unexpired = now_ms < service_account.expires_ms;
    let rotate = format!("holdfast service-accounts rotate {name}");
    if is_unexpired && newest.is_some_and(|secret| control.is_exposed(account.id, secret.session_id())) {
        let (task, command) = match control.is_orphaned(account.id) {
            true => ("owner", format!("holdfast service-accounts change {name} --owner LOGIN")),
            false => ("secret", rotate),
        };
        let task = format!("give the service account {name}, whose owner has left, a new {task}");
        let deadline = collector.new_deadline("owner", task, now_ms);
        let audit_event = Some(DeadlineAuditEvent::Orphan(resource.clone()));
        collector.add_task(Deadline {
            also_notified: concerned.clone(),
            is_critical: true,
            audit_event,
            ..deadline.with_command(&actors, command)
        });
    } else {
        let due_ms =
            newest.map_or(service_account.expires_ms, |secret| secret.expires_ms.min(service_account.expires_ms));
        let (task, command) = if now_ms < due_ms {
            ("extend or rotate the secret of", format!("holdfast service-accounts extend {name}"))
        } else if is_unexpired {
            ("replace the ended secret of", rotate)
        } else {
            let day = dates::format_day(now_ms + LIFETIME_MS_MAX - DAY_MS);
            ("revive or disable", format!("holdfast service-accounts change {name} --expires {day}T00:00:00Z"))
        };
        let deadline = collector
            .new_deadline("secret", format!("{task} the service account {name}"), due_ms)
            .with_command(&actors, command);
        // A service account has no password, so `password_set_ms` is the time of its creation.
        let deadline = deadline.with_period(service_account.expires_ms.saturating_sub(profile.password_set_ms));
        let audit_event = Some(DeadlineAuditEvent::Secret(resource.clone()));
        collector.add_expiry(Deadline { also_notified: concerned.clone(), is_critical: true, audit_event, ..deadline });
    }
    if is_unexpired {
        let task = format!("keep or revoke the service account {name}");
        let deadline = collector.new_deadline("review", task, profile.review_due_ms());
        let command = format!("holdfast access reviews keep {name}");
        let audit_event = DeadlineAuditEvent::Review { resource, grace_ms: GRACE_MS };
        collector.add_task(Deadline {
            also_notified: concerned,
            audit_event: Some(audit_event),
            ..deadline.with_command(&actors, command)
        });
    }
}

/// Returns the account's other requests and grants for the same group.
fn same_group_grants<'a>(
    collector: &DeadlineCollector<'a>,
    grant: &'a AccessGrant,
) -> impl Iterator<Item = &'a AccessGrant> + use<'a> {
    let grants = collector.control.access.for_user(grant.user).map(|other| &**other);
    grants.filter(|other| other.id != grant.id && other.request.group == grant.request.group)
}

/// Adds the expiry of a grant. Its renewal is a second, overlapping grant, so the roles count without a gap.
fn collect_grant_expiry(collector: &mut DeadlineCollector<'_>, account: &Account, grant: &AccessGrant) {
    let control = collector.control;
    let until_ms = grant.request.until_ms;
    let policy = collector.control.access.policy(grant.tenant);
    let (WorkflowStage::Granted(_), false, Some(group)) =
        (grant.stage, grant.is_emergency, policy.groups.get(&grant.request.group))
    else {
        return;
    };
    let is_later =
        |other: &&AccessGrant| !other.is_emergency && (other.request.until_ms, other.id) > (until_ms, grant.id);
    let later: Vec<&AccessGrant> = same_group_grants(collector, grant).filter(is_later).collect();
    if later.iter().any(|other| other.was_granted()) {
        return;
    }
    let id = grant.id;
    let login = &account.login;
    let requester = control.requester(grant.user);
    let span_ms = until_ms.saturating_sub(grant.steps.first().map_or(0, |step| step.at_ms));
    let is_critical = requester != account.id;
    let subject = format!("grant {id} of {login} to {}", grant.request.group);
    let item = if let Some(renewal) =
        later.iter().find(|item| item.is_waiting() && collector.now_ms < item.request.until_ms)
    {
        collector.new_deadline(
            "grant",
            format!("have request {} approved, which renews {subject},", renewal.id),
            until_ms,
        )
    } else {
        // A day less than the group allows, because the requester's clock may be ahead.
        let days = ((span_ms + DAY_MS / 2) / DAY_MS).min(u64::from(group.days_max).saturating_sub(1)).max(1);
        let [group, purpose] = [&grant.request.group, &grant.request.purpose].map(|text| shell_quote(text));
        let service = if is_critical { format!(" --service-account {login}") } else { String::new() };
        let options = format!("--purpose {purpose} --reason 'Renews grant {id}' --for {days}d{service}");
        let item = collector.new_deadline("grant", format!("renew {subject}"), until_ms);
        item.with_command(&[requester], format!("holdfast access request {group} {options}"))
    };
    collector.add_expiry(Deadline {
        also_notified: vec![requester, account.id],
        is_critical,
        ..item.with_period(span_ms)
    });
}

fn collect_request(collector: &mut DeadlineCollector<'_>, account: &Account, grant: &AccessGrant) {
    let id = grant.id;
    let now_ms = collector.now_ms;
    if !grant.is_waiting() || grant.request.until_ms <= now_ms {
        return;
    }
    let renewed =
        same_group_grants(collector, grant).filter(|other| other.is_active(now_ms)).map(|other| other.request.until_ms);
    let due_ms = renewed.max().unwrap_or(u64::MAX).min(grant.request.until_ms);
    let (verb, inbox_action) = match grant.stage {
        WorkflowStage::Approved => ("grant", InboxAction::GrantRequest),
        _ => ("approve", InboxAction::ApproveRequest),
    };
    let task = format!("{verb} or refuse request {id} of {} to {}", account.login, grant.request.group);
    let actors = Vec::from_iter(next_deciders(collector.control, grant, now_ms));
    let deadline =
        collector.new_deadline("request", task, due_ms).with_command(&actors, format!("holdfast access {verb} {id}"));
    collector.add_task(Deadline { warning_ms: u64::MAX, ..deadline.with_signature(inbox_action, &id, None) });
}

fn collect_grant_review(collector: &mut DeadlineCollector<'_>, account: &Account, grant: &AccessGrant) {
    let control = collector.control;
    let id = grant.id;
    let now_ms = collector.now_ms;
    let is_upcoming = |due_ms: &u64| *due_ms < grant.request.until_ms && *due_ms <= now_ms.saturating_add(WARNING_MS);
    let Some(due_ms) = grant.review_due_ms(now_ms).filter(is_upcoming) else { return };
    let is_enabled = |user: &UserId| control.account(*user).is_some_and(|account| !account.disabled);
    let mut actors = Vec::from_iter(next_deciders(control, grant, now_ms).into_iter().filter(is_enabled));
    if actors.is_empty() {
        actors = collector.administrators_except(control.requester(grant.user));
    }
    let task = format!("keep or revoke grant {id} of {} to {}", account.login, grant.request.group);
    let deadline = collector
        .new_deadline("review", task, due_ms)
        .with_command(&actors, format!("holdfast access reviews keep {id}"));
    let deadline = deadline.with_signature(InboxAction::KeepGrant, &id, None);
    let grace_ms = if grant.is_emergency { EMERGENCY_GRACE_MS } else { GRACE_MS };
    collector.add_task(Deadline {
        audit_event: Some(DeadlineAuditEvent::Review { resource: format!("access/{id}"), grace_ms }),
        ..deadline
    });
}

/// Adds a deadline if missing one of this account's deadlines, which start at `first_index`, would leave the tenant
/// without an administrator. The platform would then have to appoint one, so it is notified; it learns only the tenant
/// and the day.
fn collect_last_administrator(collector: &mut DeadlineCollector<'_>, account: &Account, first_index: usize) {
    let control = collector.control;
    let tenant = collector.tenant;
    let leaves_no_administrator = |deadline: &&Deadline| {
        ["grant", "attestation"].contains(&deadline.kind)
            && has_role(control, account, deadline.due_ms.saturating_sub(1), can_manage_users)
            && people_with_role(control, tenant.id, deadline.due_ms.max(collector.now_ms), can_manage_users).is_empty()
    };
    let Some(cause) = collector.deadlines[first_index..].iter().find(leaves_no_administrator) else { return };
    let task = format!("renew the {} of the last administrator of {}", cause.kind, tenant.name);
    let deadline = collector.new_deadline("administrator", task, cause.due_ms);
    let warning_ms = cause.warning_ms;
    collector.add_task(Deadline {
        warning_ms,
        also_notified: collector.platform_administrators(),
        is_critical: true,
        ..deadline
    });
}

fn collect_proposals(collector: &mut DeadlineCollector<'_>) {
    let control = collector.control;
    let tenant = collector.tenant.id;
    let now_ms = collector.now_ms;
    for proposal in control.proposals.values().filter(|item| item.tenant == tenant && item.is_open(now_ms)) {
        let id = proposal.id;
        let author = control.account(proposal.author).map_or("", |account| account.login.as_str());
        let item = if proposal.stage == ProposalStage::Waiting {
            let task = format!("have a second person approve or refuse proposal {id} of {author}");
            let actors = Vec::from_iter(control.deciders(proposal, now_ms));
            collector
                .new_deadline("proposal", task, proposal.expires_ms())
                .with_command(&actors, format!("holdfast proposals approve {id}"))
                .with_signature(InboxAction::ApproveProposal, &id, None)
        } else {
            // Only its effects are stored, so there is no command to name.
            let task = format!("repeat, as {author}, the approved command of `holdfast proposals show {id}`");
            collector.new_deadline("proposal", task, proposal.expires_ms())
        };
        collector.add_task(Deadline { also_notified: vec![proposal.author], ..item });
    }
}

/// Lists the reviews of logs. A tenant with an access policy must review each kind in each of its regions.
fn collect_log_reviews(collector: &mut DeadlineCollector<'_>) {
    let control = collector.control;
    let tenant = collector.tenant;
    let regions = tenant.allowed_regions.iter().filter(|_| control.access.policies.contains_key(&tenant.id));
    for (kind, region) in regions.flat_map(|region| LogKind::ALL.map(|kind| (kind, *region))) {
        let log = kind.name();
        let region_name = control.topology.region_name(region);
        let due_ms = control.access.reviewed_until(tenant.id, kind, region).saturating_add(kind.review_interval_ms());
        let prefix = if collector.auditors.is_empty() { "find an auditor whose role is not withheld, to " } else { "" };
        let deadline =
            collector.new_deadline("log-review", format!("{prefix}review the log {log} of {region_name}"), due_ms);
        let deadline = deadline
            .with_command(&collector.auditors, format!("holdfast access logs {log} --region {region_name} --sign"));
        let audit_event =
            DeadlineAuditEvent::Review { resource: format!("logs/{log}/{region}"), grace_ms: LOGS_GRACE_MS };
        let deadline = deadline
            .with_signature(InboxAction::ReviewLog, &log, Some(&region_name))
            .with_period(kind.review_interval_ms());
        let deadline = Deadline { audit_event: Some(audit_event), ..deadline };
        match control.access.reviewed_until_ms.contains_key(&(tenant.id, kind, region)) {
            true => collector.add_task(deadline),
            false => collector.add_first_task(deadline),
        }
    }
}

/// Adds the expiry of the last term of office, and of long-term deputies. Short terms cover holidays, and may lapse.
fn collect_terms(collector: &mut DeadlineCollector<'_>) {
    const APPLY_COMMAND: &str = "holdfast access policy apply FILE";
    let control = collector.control;
    let policy = collector.control.access.policy(collector.tenant.id);
    let login = |user| control.account(user).map_or("", |account| account.login.as_str());
    let offices = || policy.offices.values().flatten();
    for (term, due_ms) in offices().filter_map(|term| Some((term, term.until_ms?))) {
        if !offices().any(|other| other.covers(due_ms) || due_ms < collector.now_ms && other.covers(collector.now_ms)) {
            let deadline =
                collector.new_deadline("office", format!("name the CIO or CTO after {}", login(term.holder)), due_ms);
            collector.add_expiry(Deadline {
                is_critical: true,
                ..deadline.with_command(&collector.administrators, APPLY_COMMAND)
            });
        }
    }
    for (deputy, due_ms) in policy.deputies.iter().filter_map(|deputy| Some((deputy, deputy.term.until_ms?))) {
        let has_successor =
            policy.deputies.iter().any(|other| other.person == deputy.person && other.term.covers(due_ms));
        if !has_successor && due_ms.saturating_sub(deputy.term.from_ms) > WARNING_MS {
            let task =
                format!("extend or remove {} as the deputy of {}", login(deputy.term.holder), login(deputy.person));
            collector.add_expiry(
                collector.new_deadline("deputy", task, due_ms).with_command(&collector.administrators, APPLY_COMMAND),
            );
        }
    }
}

fn collect_delegations(collector: &mut DeadlineCollector<'_>) {
    let mode = collector.control.strict_mode(collector.tenant.id);
    for scope in [DelegationScope::Accounts, DelegationScope::Values] {
        // The start is not stored, so the last day is skipped: that omits delegations that were given for a few hours.
        if let Some(due_ms) = mode.delegated_until(scope, collector.now_ms + DAY_MS) {
            let task = format!("renew the delegation of {} to the platform, if it is still needed,", scope.name());
            let command = format!("holdfast strict delegate {} --for DURATION", scope.name());
            collector.add_task(
                collector.new_deadline("delegation", task, due_ms).with_command(&collector.administrators, command),
            );
        }
    }
}
