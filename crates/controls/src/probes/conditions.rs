//! Conditions under which the refusals that the probes try also bind real tenants and their accounts.
//!
//! Findings count accounts and never name one, because the platform's staff and its customers read each other's.

use crate::condition::{AssessmentContext, Condition, ConditionTest, Finding, enabled_people, established_regions};
use identity::access::{Attestation, LogKind};
use identity::profile::CRITICAL_PASSWORD_MS_MAX;
use identity::service_account::is_too_wide;
use identity::{Account, Role};
use machine::control::ControlState;
use model::duration::DAY_MS;
use model::register::safeguard;
use model::{RegionId, Tenant, TenantId, UserId};
use std::collections::BTreeSet;

/// The times for which the review of a log, and of a grant, can be due before it is missed. Reminders wait as long.
const LOG_GRACE_MS: u64 = 3 * DAY_MS;
const GRANT_GRACE_MS: u64 = 14 * DAY_MS;

pub(crate) const CONDITIONS: &[Condition] = &[
    Condition {
        name: "roles-granted",
        claim: "Every role comes from a grant, also those of administrators and service accounts.",
        remedy: "Request a group with the same roles: `holdfast access request`. Its grant replaces the direct ones.",
        test: ConditionTest::TenantAndPlatform(|ctx, tenant| {
            let direct = ctx.control.accounts_in(tenant.id).filter(|user| !user.disabled && !user.grants.is_empty());
            pass_if_zero(direct.count(), "accounts with a role that nobody has requested")
        }),
    },
    Condition {
        name: "strict",
        claim: "The platform and each tenant are in strict mode, and have had two approvers.",
        remedy: "Mend what `holdfast strict show --cluster` lists, run `holdfast strict enable --cluster`, and appoint a \
               second administrator in each tenant.",
        test: ConditionTest::TenantAndPlatform(|ctx, tenant| check_strict_mode(ctx.control, tenant.id)),
    },
    Condition {
        name: "changes",
        claim: "Changes of tables, keys and retention need a second person, in the platform and in each tenant.",
        remedy: "Turn strict mode on and appoint a second administrator, or run \
               `holdfast registers put safeguard changes`.",
        test: ConditionTest::TenantAndPlatform(|ctx, tenant| match ctx.control.has_change_control(tenant.id) {
            true => Finding::passed("changes need a second person"),
            false => Finding::failed("one person can make changes"),
        }),
    },
    Condition {
        name: "devices-required",
        claim: "People's roles count only while their devices are encrypted and protected.",
        remedy: "Register everybody's devices, then run `holdfast registers put safeguard devices` in each tenant.",
        test: ConditionTest::TenantAndPlatform(check_devices_required),
    },
    Condition {
        name: "access-policy",
        claim: "The platform and each tenant have an access policy with groups, their owners, and a CIO or CTO.",
        remedy: "Write the groups and offices into a file, and run `holdfast access policy apply FILE`.",
        test: ConditionTest::TenantAndPlatform(|ctx, tenant| check_access_policy(ctx.control, tenant.id, ctx.now_ms)),
    },
    Condition {
        name: "identity-needed",
        claim: "No role but an administrator's counts before the person's identity is attested, with a dated record.",
        remedy: "Add \"identity\" to `needs` in the access policy, and record each check with \
               `holdfast access users change LOGIN --document identity=FILE --dated DATE`.",
        test: ConditionTest::TenantAndPlatform(|ctx, tenant| {
            check_attestation(ctx.control, tenant.id, "identity", ctx.now_ms)
        }),
    },
    Condition {
        name: "nda-needed",
        claim: "No role but an administrator's counts before the person has signed a non-disclosure agreement.",
        remedy: "Record each agreement with `holdfast access users change LOGIN --document nda=FILE --dated DATE`, \
               and add \"nda\" to `needs` in the access policy.",
        test: ConditionTest::TenantAndPlatform(|ctx, tenant| {
            check_attestation(ctx.control, tenant.id, "nda", ctx.now_ms)
        }),
    },
    Condition {
        name: "everybody-in-a-group",
        claim: "Each enabled person is a member of a group, or is an administrator or approver.",
        remedy: "People without a grant in `holdfast access list --all` run `holdfast access request`, or you run \
               `holdfast users disable`.",
        test: ConditionTest::TenantAndPlatform(check_group_membership),
    },
    Condition {
        name: "narrow-networks",
        claim: "No enabled service account has a network wider than /8, or than /16 of public IPv6.",
        remedy: "Narrow the networks that `holdfast service-accounts list` shows.",
        test: ConditionTest::TenantAndPlatform(check_narrow_networks),
    },
    Condition {
        name: "personal-accounts",
        claim: "Everybody with a role has a record of their identity check that no other account has.",
        remedy: "Replace shared and second accounts with personal ones, and record each person's check with \
               `holdfast access users change LOGIN --document identity=FILE --dated DATE`.",
        test: ConditionTest::TenantAndPlatform(check_personal_accounts),
    },
    Condition {
        name: "logs-apart",
        claim: "Nobody who administers a tenant also reads its audit log.",
        remedy: "Revoke one of the two grants, and add `apart = [[\"tenant-admin\", \"auditor\"]]` to the access policy.",
        test: ConditionTest::Tenant(check_auditor_separation),
    },
    Condition {
        name: "grants-reviewed",
        claim: "No review of a grant, an emergency or a service account is overdue.",
        remedy: "Run `holdfast access reviews list`, and keep or revoke each item.",
        test: ConditionTest::TenantAndPlatform(check_grant_reviews),
    },
    Condition {
        name: "failed-logins-reviewed",
        claim: "An auditor of the platform has signed the failed logins of all tenants each week, in each region.",
        remedy: "Run `holdfast access logs failed-logins` in each region, and sign it with `--sign`.",
        test: ConditionTest::Cluster(|ctx| check_platform_log_review(ctx, LogKind::FailedLogins)),
    },
    Condition {
        name: "password-ages",
        claim: "No password opens anything but its change after 180 days, or a critical one after 90.",
        remedy: "Passwords from the first release expire only once their account is changed: have them changed with \
               `holdfast account change-password`.",
        test: ConditionTest::TenantAndPlatform(check_password_ages),
    },
    Condition {
        name: "generated-password-changed",
        claim: "The first administrator has replaced the generated password.",
        remedy: "Log in as the first administrator, and run `holdfast account change-password`.",
        test: ConditionTest::Cluster(check_generated_password),
    },
];

fn check_strict_mode(control: &ControlState, tenant: TenantId) -> Finding {
    if !control.is_strict(tenant) {
        Finding::failed("strict mode is off")
    } else if control.is_set_up(tenant) {
        Finding::passed("strict mode is on, and set up")
    } else {
        Finding::missing("strict mode is on, but there has never been a second approver")
    }
}

fn check_auditor_separation(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let has_both = |id: &UserId| {
        let roles = ctx.control.account(*id).map(|account| ctx.control.roles(account, ctx.now_ms));
        roles.iter().flatten().any(|role| role.withheld.is_none() && role.grant.role == Role::Auditor)
    };
    pass_if_zero(
        ctx.control.administrators(tenant.id, ctx.now_ms).filter(has_both).count(),
        "administrators who are auditors",
    )
}

fn check_narrow_networks(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let enabled = ctx.control.accounts_in(tenant.id).filter(|account| !account.disabled);
    let services = enabled.filter_map(|account| ctx.control.profiles.get(&account.id)?.service_account.as_ref());
    pass_if_zero(
        services.filter(|service| service.networks.iter().any(is_too_wide)).count(),
        "service accounts with too wide a network",
    )
}

fn check_devices_required(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    match ctx.control.safeguard(tenant.id, safeguard::DEVICES) {
        Some(_) => Finding::passed("the safeguard `devices` is on"),
        None => Finding::missing("the safeguard `devices` is off, so an unencrypted device keeps nobody from the data"),
    }
}

fn check_access_policy(control: &ControlState, tenant: TenantId, now_ms: u64) -> Finding {
    let Some(policy) = control.access.policies.get(&tenant).filter(|policy| !policy.groups.is_empty()) else {
        return Finding::missing("there is no access policy with groups");
    };
    let is_enabled = |user: UserId| control.account(user).is_some_and(|account| !account.disabled);
    if !policy.offices.values().flatten().any(|term| term.covers(now_ms) && is_enabled(term.holder)) {
        return Finding::failed("nobody holds the office of CIO or CTO");
    }
    if control.was_grants_safeguard_enabled() && control.administrators(tenant, now_ms).next().is_none() {
        return Finding::failed("no administrator is left");
    }
    match policy.groups.values().filter(|group| !is_enabled(group.owner)).count() {
        0 => Finding::passed("each group has an owner, and a CIO or CTO is in office"),
        count => Finding::failed(format!("groups whose owner is disabled or has left: {count}")),
    }
}

/// Any attestation text lets a person's roles count, even a promise of a later document. So only a document passes.
fn check_attestation(control: &ControlState, tenant: TenantId, attestation: &str, now_ms: u64) -> Finding {
    let Some(policy) = control.access.policies.get(&tenant) else {
        return Finding::missing("there is no access policy");
    };
    if !policy.required_attestations.contains(attestation) {
        return Finding::failed(format!("the access policy does not need '{attestation}'"));
    }
    let lacks_document = |account: &Account| {
        let attested = control.profiles.get(&account.id).and_then(|profile| profile.attestations.get(attestation));
        attested.is_some_and(|stated| stated.document().is_none()) && is_granted(control, account, now_ms)
    };
    match enabled_people(control, tenant).filter(|account| lacks_document(account)).count() {
        0 => Finding::passed(format!("the access policy needs '{attestation}', and each has its document")),
        count => {
            Finding::failed(format!("people with a role whose attestation '{attestation}' has no document: {count}"))
        }
    }
}

/// Returns whether an account was given a role or a group, even if that is withheld for now.
fn is_granted(control: &ControlState, account: &Account, now_ms: u64) -> bool {
    !account.grants.is_empty() || control.access.for_user(account.id).any(|grant| grant.is_active(now_ms))
}

/// A shared account has no identity document, and a person's second account repeats their name or document.
fn check_personal_accounts(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let mut names = BTreeSet::new();
    let mut records = BTreeSet::new();
    let mut shared = 0;
    let mut unverified = 0;
    for account in enabled_people(ctx.control, tenant.id) {
        let profile = ctx.control.profile(account.id);
        let record = profile.attestations.get("identity").and_then(Attestation::document);
        unverified += usize::from(record.is_none() && is_granted(ctx.control, account, ctx.now_ms));
        let is_duplicate = record.is_some_and(|record| !records.insert(record.sha256))
            || profile.name_words(account).is_some_and(|name| !names.insert(name));
        shared += usize::from(is_duplicate || account.login.is_generic_for_tenant(&tenant.name));
    }
    match (shared, unverified) {
        (0, 1..) => Finding::missing(format!("accounts with a role that no record ties to one person: {unverified}")),
        _ => pass_if_zero(shared, "shared or second accounts"),
    }
}

/// People without a group are reported as missing, not failed: each newcomer has none at first, and reaches nothing.
fn check_group_membership(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let AssessmentContext { control, now_ms, .. } = *ctx;
    let superiors =
        enabled_people(control, tenant.id).filter_map(|account| control.profiles.get(&account.id)?.superior);
    let mut approvers: BTreeSet<UserId> = superiors.collect();
    approvers
        .extend(control.access.policies.get(&tenant.id).into_iter().flat_map(|policy| policy.approvers(Some(now_ms))));
    let is_member = |account: &&Account| control.access.for_user(account.id).any(|grant| grant.is_active(now_ms));
    let (approving, others): (Vec<&Account>, Vec<&Account>) =
        enabled_people(control, tenant.id).filter(|account| !is_member(account)).partition(|account| {
            approvers.contains(&account.id) || account.grants.iter().any(|grant| grant.role.is_administrator())
        });
    match (others.len(), approving.len()) {
        (0, 0) => Finding::passed("nobody is without a group"),
        (0, count) => Finding::passed(format!("people who only approve or administer, and are in no group: {count}")),
        (count, _) => Finding::missing(format!("people without a group: {count}")),
    }
}

fn check_grant_reviews(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let AssessmentContext { control, now_ms, .. } = *ctx;
    let mut overdue = 0;
    for account in control.accounts_in(tenant.id) {
        let grants = control.access.for_user(account.id).filter_map(|grant| {
            let grace_ms = if grant.is_emergency { DAY_MS } else { GRANT_GRACE_MS };
            Some(grant.review_due_ms(now_ms)?.saturating_add(grace_ms))
        });
        let service = control.profiles.get(&account.id).filter(|profile| {
            !account.disabled
                && profile.service_account.as_ref().is_some_and(|service_account| now_ms < service_account.expires_ms)
        });
        let service = service.map(|profile| profile.review_due_ms().saturating_add(GRANT_GRACE_MS));
        overdue += grants.chain(service).filter(|latest_ms| *latest_ms <= now_ms).count();
    }
    pass_if_zero(overdue, "overdue reviews")
}

fn check_platform_log_review(ctx: &AssessmentContext<'_>, kind: LogKind) -> Finding {
    let regions = established_regions(&ctx.control.topology);
    let regions: Vec<_> = regions.into_iter().map(|region| (region.id, region.name.as_str())).collect();
    check_log_review(ctx.control, kind, &regions, ctx.now_ms)
}

fn check_log_review(control: &ControlState, kind: LogKind, regions: &[(RegionId, &str)], now_ms: u64) -> Finding {
    let mut never_reviewed = Vec::new();
    let mut overdue = Vec::new();
    for &(region, name) in regions {
        match control.access.reviewed_until_ms.get(&(TenantId::PLATFORM, kind, region)) {
            None => never_reviewed.push(name),
            Some(until_ms) if until_ms.saturating_add(kind.review_interval_ms() + LOG_GRACE_MS) <= now_ms => {
                overdue.push(name)
            }
            Some(_) => {}
        }
    }
    if !overdue.is_empty() {
        Finding::failed(format!("the review is overdue in {}", overdue.join(", ")))
    } else if !never_reviewed.is_empty() {
        Finding::missing(format!("no review was ever signed in {}", never_reviewed.join(", ")))
    } else {
        Finding::passed("the review of each region is signed, and the next is not overdue")
    }
}

/// Compares the age of each password with the account as requests see it.
fn check_password_ages(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let AssessmentContext { control, now_ms, .. } = *ctx;
    let is_too_old = |account: &Account| {
        let profile = control.profile(account.id);
        // Computing an effective account costs more than the rest, so only old passwords get one.
        profile.password_set_ms.saturating_add(CRITICAL_PASSWORD_MS_MAX) <= now_ms
            && control.effective_account(account.id, now_ms).is_some_and(|effective| {
                !effective.must_change && control.password_expires_ms(&effective) <= Some(now_ms)
            })
    };
    let old = enabled_people(control, tenant.id).filter(|account| !account.password.is_none() && is_too_old(account));
    pass_if_zero(old.count(), "passwords that work beyond their age")
}

fn check_generated_password(ctx: &AssessmentContext<'_>) -> Finding {
    if enabled_people(ctx.control, TenantId::PLATFORM).any(|account| ctx.control.has_generated_password(account)) {
        Finding::failed("the first administrator still has the generated password")
    } else {
        Finding::passed("no enabled account has the generated password")
    }
}

fn pass_if_zero(count: usize, description: &str) -> Finding {
    match count {
        0 => Finding::passed(format!("there are no {description}")),
        count => Finding::failed(format!("{description}: {count}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::CheckState::{Failed, Missing, Passed};
    use identity::access::{AccessPolicy, Group};
    use identity::strict::StrictMode;
    use std::sync::Arc;

    const ACME: TenantId = TenantId::new(5);

    #[test]
    fn strict_mode_check_passes_only_once_approvers_are_set_up() {
        let mut control = ControlState::default();
        assert_eq!(check_strict_mode(&control, ACME).state, Failed);
        control.strict_modes.insert(TenantId::PLATFORM, StrictMode { is_enabled: true, ..StrictMode::default() });
        assert_eq!(check_strict_mode(&control, ACME).state, Missing);
        control.strict_modes.insert(ACME, StrictMode { is_set_up: true, ..StrictMode::default() });
        assert_eq!(check_strict_mode(&control, ACME).state, Passed);
    }

    #[test]
    fn access_policy_compliance_check_fails_if_no_cio_or_cto_is_appointed() {
        let mut control = ControlState::default();
        assert_eq!(
            [check_access_policy(&control, ACME, 0).state, check_attestation(&control, ACME, "nda", 0).state],
            [Missing; 2]
        );
        let group = Group {
            owner: UserId::new(1),
            roles: Vec::new(),
            purposes: BTreeSet::new(),
            days_max: 1,
            is_automatic: false,
            emergency_hours: 0,
        };
        let groups = [("calls".to_owned(), group)].into();
        let required_attestations = ["identity".to_owned()].into();
        control
            .access
            .policies
            .insert(ACME, Arc::new(AccessPolicy { groups, required_attestations, ..Default::default() }));
        assert_eq!(check_access_policy(&control, ACME, 0), Finding::failed("nobody holds the office of CIO or CTO"));
        assert_eq!(["identity", "nda"].map(|name| check_attestation(&control, ACME, name, 0).state), [Passed, Failed]);
    }

    #[test]
    fn log_review_check_requires_recent_signature_per_region() {
        let mut control = ControlState::default();
        let kind = LogKind::FailedLogins;
        let regions = [(RegionId::new(1), "eu"), (RegionId::new(2), "us")];
        control.access.reviewed_until_ms.insert((TenantId::PLATFORM, kind, regions[0].0), DAY_MS);
        assert_eq!(
            check_log_review(&control, kind, &regions, DAY_MS),
            Finding::missing("no review was ever signed in us")
        );
        control.access.reviewed_until_ms.insert((TenantId::PLATFORM, kind, regions[1].0), 2 * DAY_MS);
        assert_eq!(check_log_review(&control, kind, &regions, 11 * DAY_MS - 1).state, Passed);
        assert_eq!(
            check_log_review(&control, kind, &regions, 11 * DAY_MS),
            Finding::failed("the review is overdue in eu")
        );
    }
}
