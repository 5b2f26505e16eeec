//! Handlers for strict mode: its switch, delegations to the platform, and the list of what it refuses.

use super::AccessWorkflow;
use crate::types::{StrictChanges, StrictRefusal, StrictView};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::rights::{AssignedRole, RightsContext, WithheldReason};
use identity::strict::{DELEGATION_HOURS_MAX, DelegationScope, StrictChange};
use identity::{Account, Action, Role};
use machine::control::{ControlCommand, ControlState};
use machine::draft::AuditDraft;
use model::{Tenant, TenantId};
use replica::audit_log::record::with_resource_and_values;
use replica::auth::authorize::NONEXISTENT_TENANT;
use std::sync::Arc;

impl AccessWorkflow {
    pub async fn strict_mode(&self, requester: &Requester, tenant: &str) -> ApiResult<StrictView> {
        let is_auditor = self
            .node
            .capability(&requester.session)
            .check_tenant(Action::AuditRead, requester.session.tenant())
            .is_ok();
        let is_own_tenant = self.node.tenant_name(requester.session.tenant()).is_some_and(|name| name == tenant);
        let action = if is_auditor && is_own_tenant { Action::AuditRead } else { Action::UserManage };
        let tenant = self.authorize_tenant(requester, action, tenant).await?;
        let draft = self.node.caller_draft(requester, audit::Action::View);
        let draft =
            AuditDraft { tenant: Some(tenant.name.clone()), resource: Some(strict_resource(&tenant.name)), ..draft };
        self.node.write_audit(tenant.id, draft).await?;
        self.strict_view(&tenant)
    }

    pub async fn change_strict_mode(
        &self,
        requester: &Requester,
        tenant: &str,
        changes: StrictChanges,
    ) -> ApiResult<StrictView> {
        let tenant = self.authorize_tenant(requester, Action::UserManage, tenant).await?;
        let control = self.node.control();
        let change = parse_change(changes)?;
        let is_platform = tenant.id == TenantId::PLATFORM;
        let action = match change {
            StrictChange::Enable => audit::Action::StrictEnable,
            StrictChange::Disable if !control.strict_mode(tenant.id).is_enabled => {
                let reason = if control.is_strict(tenant.id) {
                    "strict mode is on for the whole cluster"
                } else {
                    "strict mode is off"
                };
                return Err(Problem::conflict(reason));
            }
            StrictChange::Disable => audit::Action::StrictDisable,
            StrictChange::Delegate(..) if is_platform || !control.is_strict(tenant.id) => {
                return Err(Problem::conflict("only a tenant in strict mode delegates to the platform"));
            }
            StrictChange::Delegate(..) => audit::Action::StrictDelegate,
        };
        let draft = with_resource_and_values(
            self.node.caller_draft(requester, action),
            strict_resource(&tenant.name),
            &serde_json::json!(changes),
        );
        self.node.execute_control(&ControlCommand::Strict { tenant: tenant.id, change, draft }, "tenant").await?;
        self.strict_view(&tenant)
    }

    async fn authorize_tenant(&self, requester: &Requester, action: Action, name: &str) -> ApiResult<Arc<Tenant>> {
        let stored = self.node.control().tenant(name).cloned();
        self.node
            .authorize(
                requester,
                action,
                stored.as_ref().map_or(NONEXISTENT_TENANT, |tenant| tenant.id),
                &strict_resource(name),
            )
            .await?;
        stored.ok_or(Problem::not_found("tenant"))
    }

    fn strict_view(&self, tenant: &Tenant) -> ApiResult<StrictView> {
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let mut refusals = list_refusals(&control, tenant.id, now_ms);
        if tenant.id == TenantId::PLATFORM {
            let node_refusal = |(subject, reason)| StrictRefusal { tenant: tenant.name.clone(), subject, reason };
            refusals.extend(self.node.exposures()?.into_iter().map(node_refusal));
        }
        let approvers = control.approvers(tenant.id, Some(now_ms)).into_iter().filter_map(|id| control.users.get(&id));
        let mode = control.strict_mode(tenant.id);
        Ok(StrictView {
            tenant: tenant.name.clone(),
            strict: control.is_strict(tenant.id),
            enabled: mode.is_enabled,
            set_up: control.is_set_up(tenant.id),
            approvers: approvers.map(|account| account.login.as_str().to_owned()).collect(),
            accounts_delegated_until_ms: mode.delegated_until(DelegationScope::Accounts, now_ms),
            values_delegated_until_ms: mode.delegated_until(DelegationScope::Values, now_ms),
            refusals,
        })
    }
}

fn strict_resource(tenant: &str) -> String {
    format!("tenants/{tenant}/strict")
}

fn parse_change(changes: StrictChanges) -> ApiResult<StrictChange> {
    let delegate = |scope: DelegationScope, hours: u32| match hours <= DELEGATION_HOURS_MAX {
        true => Ok(StrictChange::Delegate(scope, hours)),
        false => {
            Err(Problem::invalid(format!("delegate_{}_hours", scope.name()), format!("at most {DELEGATION_HOURS_MAX}")))
        }
    };
    match (changes.enabled, changes.delegate_accounts_hours, changes.delegate_values_hours) {
        (Some(true), None, None) => Ok(StrictChange::Enable),
        (Some(false), None, None) => Ok(StrictChange::Disable),
        (None, Some(hours), None) => delegate(DelegationScope::Accounts, hours),
        (None, None, Some(hours)) => delegate(DelegationScope::Values, hours),
        _ => Err(Problem::invalid("body", "set one of enabled, delegate_accounts_hours and delegate_values_hours")),
    }
}

/// Returns what strict mode refuses of the accounts and groups of a tenant, or for the platform of all tenants.
fn list_refusals(control: &ControlState, scope: TenantId, now_ms: u64) -> Vec<StrictRefusal> {
    // The probes' accounts are refused on purpose.
    let is_real = |tenant: TenantId| !control.is_deleted(tenant) && control.probe_tenant != Some(tenant);
    let is_covered = |tenant: TenantId| (scope == TenantId::PLATFORM || tenant == scope) && is_real(tenant);
    let mut refusals = Vec::new();
    let mut add = |tenant: TenantId, subject: String, reason: String| {
        let tenant = control.tenants.get(&tenant).map(|tenant| tenant.name.clone()).unwrap_or_default();
        refusals.push(StrictRefusal { tenant, subject, reason });
    };
    for account in control.users.values().filter(|account| is_covered(account.tenant) && !account.disabled) {
        for reason in account_refusals(control, account, now_ms) {
            add(account.tenant, account.login.to_string(), reason);
        }
    }
    for (tenant, policy) in control.access.policies.iter().filter(|(tenant, _)| is_covered(**tenant)) {
        for (name, _) in policy.groups.iter().filter(|(_, group)| group.is_automatic) {
            add(
                *tenant,
                format!("group {name}"),
                "it is not granted automatically: people approve each request".into(),
            );
        }
    }
    refusals.sort_by(|left, right| left.tenant.cmp(&right.tenant));
    refusals
}

/// Returns what an account loses by strict mode.
fn account_refusals(control: &ControlState, account: &Account, now_ms: u64) -> Vec<String> {
    let profile = control.profile(account.id);
    let roles = RightsContext { is_strict: true, ..control.rights_context(account, now_ms) }.roles();
    let is_due_to_strict_mode = |reason: &&WithheldReason| {
        matches!(reason, WithheldReason::Unapproved | WithheldReason::OwnerMissingAttestation(_))
    };
    let withheld =
        roles.iter().filter_map(|role| Some((role.name, role.withheld.as_ref().filter(is_due_to_strict_mode)?)));
    let mut reasons: Vec<String> =
        withheld.map(|(name, reason)| format!("the role {name} is withheld: {reason}")).collect();
    if let Some(service_account) = &profile.service_account {
        // A role has only one reason for being withheld. Both are listed here, so that the user can fix all in one
        // pass.
        let unbound = (!service_account.is_bound_to_networks()).then_some(WithheldReason::NotBoundToNetworks);
        let orphaned = control.rights_context(account, now_ms).owner.is_none().then_some(WithheldReason::MissingOwner);
        reasons.extend(unbound.into_iter().chain(orphaned).map(|reason| format!("its roles are withheld: {reason}")));
        if service_account.secrets.first().is_some_and(|secret| control.is_exposed(account.id, secret.session_id())) {
            reasons.push("its secret is refused, because a former owner may know it".into());
        }
        return reasons;
    }
    if !profile.has_second_factor(account) {
        let remedy = if profile.sso_name.is_some() { ", unless the identity provider reports one" } else { "" };
        reasons.push(format!("nothing is allowed before a second factor is enrolled{remedy}"));
    }
    if control.has_generated_password(account) {
        reasons.push("nothing is allowed before the generated password is changed".into());
    }
    let reads_other_tenants = |role: &AssignedRole<'_>| matches!(role.grant.role, Role::Soc | Role::Auditor);
    let is_operator = account.roles().contains(&Role::PlatformAdmin);
    if account.tenant == TenantId::PLATFORM
        && !is_operator
        && !control.is_strict(account.tenant)
        && roles.iter().any(reads_other_tenants)
    {
        reasons.push("events and audit values of a tenant are shown only while it delegates that".into());
    }
    reasons
}
