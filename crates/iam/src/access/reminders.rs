//! Reminders of overdue reviews, and of service accounts that need a new secret.
//!
//! The leader of the control group writes them to the audit log once a day, where rules turn them into alerts.

use identity::access::LogKind;
use machine::compat::since;
use machine::control::{Control, ControlCommand};
use machine::draft::AuditDraft;
use model::duration::DAY_MS;
use model::{NodeId, TenantId};
use replica::Node;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The time between two reminders of the same thing.
const REPEAT_MS: u64 = DAY_MS;
/// The time for which the review of an access can be due before it is overdue. Emergency access has one day.
const GRACE_MS: u64 = 14 * DAY_MS;
/// The time for which the review of a log can be due before it is overdue.
const LOGS_GRACE_MS: u64 = 3 * DAY_MS;
/// The time before a service account's secret expires in which it is reported.
const EXPIRY_WARNING_MS: u64 = 14 * DAY_MS;

/// Runs until the node stops. Only the leader writes, and only once the cluster's edition has the access workflow.
pub async fn run(node: Arc<Node>) {
    let mut reminded: BTreeMap<_, u64> = BTreeMap::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if !node.control.group.is_leader() || node.control.machine.edition().unwrap_or_default() < since::MANAGEMENT {
            continue;
        }
        let now_ms = node.world.clock.wall_ms();
        reminded.retain(|_, at_ms| now_ms < at_ms.saturating_add(REPEAT_MS));
        for draft in due(&node.control(), node.local.id, now_ms) {
            // The logs of all tenants have the same names.
            let subject = (draft.action.clone(), draft.tenant.clone(), draft.resource.clone());
            if reminded.contains_key(&subject) {
                continue;
            }
            match node.propose_control(&ControlCommand::Audit(draft)).await {
                Ok(_) => drop(reminded.insert(subject, now_ms)),
                Err(error) => tracing::warn!(?error, "a reminder could not be recorded; retrying in an hour"),
            }
        }
    }
}

/// Returns the audit log entries of all reminders that are due. Their text is in the field `refused`.
pub fn due(control: &Control, node: NodeId, now_ms: u64) -> Vec<AuditDraft> {
    let name = |tenant: TenantId| control.tenants.get(&tenant).map(|tenant| tenant.name.clone());
    let draft = |action, tenant, resource, why| AuditDraft {
        tenant: name(tenant),
        resource: Some(resource),
        refused: Some(why),
        node,
        ..AuditDraft::new(action)
    };
    let overdue = control.access.accesses.values().filter_map(|access| {
        let due_ms = access.review_due_ms(now_ms)?;
        let grace_ms = if access.is_emergency { DAY_MS } else { GRACE_MS };
        let is_overdue = due_ms.saturating_add(grace_ms) <= now_ms;
        let why = || format!("the review is due since {} days", (now_ms - due_ms) / DAY_MS);
        is_overdue.then(|| draft(audit::Action::AccessOverdue, access.tenant, format!("access/{}", access.id), why()))
    });
    let expiring = control.profiles.iter().filter_map(|(user, profile)| {
        let account = control.users.get(user).filter(|account| !account.disabled)?;
        let program = profile.program.as_ref()?;
        let ends_ms = program.secrets.first().map_or(program.expires_ms, |secret| secret.expires_ms);
        let is_soon = now_ms < ends_ms && ends_ms < now_ms.saturating_add(EXPIRY_WARNING_MS);
        let why = || format!("the secret ends in {} days", (ends_ms - now_ms) / DAY_MS);
        let resource = || format!("programs/{}", account.login);
        is_soon.then(|| draft(audit::Action::ProgramExpiring, account.tenant, resource(), why()))
    });
    let mut drafts: Vec<AuditDraft> = overdue.chain(expiring).collect();
    for (user, profile) in &control.profiles {
        let is_running = profile.program.as_ref().is_some_and(|program| now_ms < program.expires_ms);
        let Some(account) = control.account(*user).filter(|account| is_running && !account.disabled) else { continue };
        let mut secrets = profile.program.iter().filter_map(|program| program.secrets.first());
        if secrets.any(|secret| control.is_exposed(*user, secret.session())) {
            let (resource, why) =
                (format!("programs/{}", account.login), "it needs a new owner or a new secret".into());
            drafts.push(draft(audit::Action::ProgramOrphaned, account.tenant, resource, why));
        }
        if profile.review_due_ms().saturating_add(GRACE_MS) <= now_ms {
            let why = format!("the review is due since {} days", (now_ms - profile.review_due_ms()) / DAY_MS);
            drafts.push(draft(
                audit::Action::AccessOverdue,
                account.tenant,
                format!("programs/{}", account.login),
                why,
            ));
        }
    }
    // A tenant with an access policy (`concepts`) must review each kind of log in each of its regions.
    for tenant in control.access.concepts.keys().filter_map(|tenant| control.tenants.get(tenant)) {
        let regions = |kind| tenant.allowed_regions.iter().map(move |region| (kind, *region));
        for (kind, region) in LogKind::ALL.into_iter().flat_map(regions) {
            let last_ms = control.access.reviewed_until(tenant.id, kind, region);
            if last_ms.saturating_add(kind.every_ms() + LOGS_GRACE_MS) <= now_ms {
                let why = format!("the last review was {} days ago", (now_ms - last_ms) / DAY_MS);
                let resource = format!("logs/{}/{region}", kind.name());
                drafts.push(draft(audit::Action::AccessOverdue, tenant.id, resource, why));
            }
        }
    }
    // Nobody reviews the tenant of the probes, and they renew their secret themselves.
    if let Some(probes) = control.probe_tenant.and_then(name) {
        drafts.retain(|draft| draft.tenant.as_ref() != Some(&probes));
    }
    drafts
}

#[cfg(test)]
mod tests {
    use super::*;
    use identity::access::{Access, AccessPolicy, AccessRequest, REVIEW_MS, Stage};
    use identity::service_account::{SECRET_MS, ServiceAccount};
    use identity::{Account, Grant, Login, Profile, Role};
    use model::entropy::Entropy;
    use model::{RegionId, Tenant, UserId};

    struct Fixed;
    impl Entropy for Fixed {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.fill(7);
        }
    }

    #[test]
    fn people_are_reminded_of_reviews_and_of_secrets_that_end() {
        let mut control = Control::default();
        let (user, tenant) = (UserId::new(1), TenantId::PLATFORM);
        let request = AccessRequest { group: "g".into(), purpose: "p".into(), why: "w".into(), until_ms: u64::MAX };
        let access = Access { stage: Stage::Granted(0), ..Access::new(1, tenant, user, request) };
        control.access.accesses.insert(1, Arc::new(access.clone()));
        control.access.accesses.insert(2, Arc::new(Access { id: 2, is_emergency: true, ..access }));
        let login = Login::parse("billing").unwrap();
        let mut program =
            ServiceAccount { owner: user, expires_ms: u64::MAX, networks: Vec::new(), secrets: Vec::new() };
        program.rotate(&login, 0, &Fixed);
        let account = Account {
            id: user,
            login,
            person: "billing".into(),
            tenant,
            grants: vec![Grant::whole(Role::Soc)],
            password: identity::password::PasswordHash::none(),
            totp: None,
            totp_last: None,
            is_factor_required: false,
            must_change: false,
            disabled: false,
            epoch: 1,
        };
        control.users.insert(user, Arc::new(account));
        control.profiles.insert(user, Arc::new(Profile { program: Some(program), ..Profile::default() }));
        let resources = |now_ms| {
            let drafts = due(&control, NodeId::new(1), now_ms);
            drafts.into_iter().filter_map(|draft| draft.resource).collect::<Vec<_>>()
        };
        assert_eq!(resources(DAY_MS - 1), [""; 0]);
        assert_eq!(resources(DAY_MS), ["access/2"]);
        assert_eq!(resources(SECRET_MS - EXPIRY_WARNING_MS + 1), ["access/2", "programs/billing"]);
        assert_eq!(resources(REVIEW_MS + GRACE_MS - 1), ["access/2"]);
        assert_eq!(resources(REVIEW_MS + GRACE_MS), ["access/1", "access/2", "programs/billing"]);

        let acme = Tenant {
            id: TenantId::new(5),
            name: "acme".into(),
            allowed_regions: vec![RegionId::new(1)],
            continuity_class: 0,
            tables: Vec::new(),
        };
        control.tenants.insert(acme.id, Arc::new(acme));
        let policy = AccessPolicy { version: 1, since_ms: SECRET_MS, ..AccessPolicy::default() };
        control.access.concepts.insert(TenantId::new(5), Arc::new(policy));
        let week_ms = LogKind::FailedLogins.every_ms();
        let logs = |control: &Control| {
            let drafts = due(control, NodeId::new(1), SECRET_MS + week_ms + LOGS_GRACE_MS);
            drafts.into_iter().filter_map(|draft| draft.resource).filter(|what| what.starts_with("logs/")).count()
        };
        assert_eq!(logs(&control), 1);
        let mut probed = control.clone();
        probed.probe_tenant = Some(TenantId::new(5));
        assert_eq!(logs(&probed), 0);
        control
            .access
            .reviewed
            .insert((TenantId::new(5), LogKind::FailedLogins, RegionId::new(1)), SECRET_MS + week_ms);
        assert_eq!(logs(&control), 0);
    }
}
