//! The consequences of storing an account: audit entries for its roles, the end of a leaver's grants, and service
//! accounts that need a new owner or a new secret. They are found before the change, and applied if it succeeds.

use super::access;
use super::command::ControlCommand;
use super::state::ControlState;
use crate::compat::{FeatureVersion, replay, since};
use crate::draft::AuditDraft;
use crate::draft::grant;
use crate::keys;
use crate::view::StateView;
use identity::service_account::ServiceAccountSecret;
use identity::{Account, Profile};
use model::codec::encode;
use model::{SessionId, TenantId, UserId};
use std::sync::Arc;

/// The consequences of one command that stores an account.
pub(super) struct AccountConsequences {
    /// The audit draft of the change itself.
    cause: AuditDraft,
    drafts: Vec<AuditDraft>,
    /// The service accounts whose current secrets a former owner may know.
    exposed: Vec<UserId>,
    /// Whether the account's direct roles need attestations from now on: it gains a role, or its attestations change.
    needs_attestations: bool,
}

impl AccountConsequences {
    /// Finds the consequences of a command, if it stores an account. `proposal` is the one that approves it.
    pub fn from_command(
        control: &ControlState,
        feature_version: FeatureVersion,
        command: &ControlCommand,
        proposal: Option<u64>,
    ) -> Option<Self> {
        match command {
            ControlCommand::CreateUser { account, draft } => {
                // The command's id is ignored for a new account, so it must not select an existing one.
                let account = Account { id: super::user::FALLBACK_ID, ..account.clone() };
                Some(Self::from_account(control, feature_version, (&account, None), draft, proposal))
            }
            ControlCommand::UpdateUser { account, draft } => {
                Some(Self::from_account(control, feature_version, (account, None), draft, proposal))
            }
            ControlCommand::UpsertUser { account, profile, draft } => {
                Some(Self::from_account(control, feature_version, (account, Some(profile)), draft, proposal))
            }
            _ => None,
        }
    }

    /// Finds the consequences of storing an account, with its next profile if that changes too.
    fn from_account(
        control: &ControlState,
        feature_version: FeatureVersion,
        (account, next_profile): (&Account, Option<&Profile>),
        cause: &AuditDraft,
        proposal: Option<u64>,
    ) -> Self {
        let old = control.users.get(&account.id).map(Arc::as_ref);
        let mut drafts = grant::role_change_drafts(old, account, cause);
        if let Some(change) = implied_change(control, feature_version, (old, account), cause, proposal) {
            let resource = Some(format!("changes/{change}/users/{}", account.login));
            drafts.iter_mut().for_each(|draft| draft.resource.clone_from(&resource));
        }
        let mut consequences = Self { cause: cause.clone(), drafts, exposed: Vec::new(), needs_attestations: false };
        if feature_version < replay::THIRD {
            return consequences;
        }
        let before = control.profile(account.id);
        consequences.needs_attestations =
            account.grants.iter().any(|grant| old.is_none_or(|old| !old.grants.contains(grant)))
                || next_profile.is_some_and(|next_profile| next_profile.attestations != before.attestations);
        if account.disabled && old.is_some_and(|old| !old.disabled) {
            consequences.orphan_service_accounts(control, account.id);
        }
        let [former_owner, owner] =
            [Some(&*before), next_profile].map(|profile| Some(profile?.service_account.as_ref()?.owner));
        if let Some(former_owner) =
            former_owner.filter(|_| owner.is_some() && owner != former_owner).and_then(|id| control.users.get(&id))
        {
            // An earlier release has noted nothing when the owner left. Strict mode trusts no owner of the platform.
            if former_owner.disabled || former_owner.tenant != account.tenant && control.is_strict(account.tenant) {
                consequences.exposed.push(account.id);
            }
        }
        consequences
    }

    /// Notes the service accounts of an owner who is being disabled.
    fn orphan_service_accounts(&mut self, control: &ControlState, owner: UserId) {
        let is_owned = |profile: &Profile| {
            profile.service_account.as_ref().is_some_and(|service_account| service_account.owner == owner)
        };
        let owned = control.profiles.iter().filter(|(_, profile)| is_owned(profile));
        for orphan in owned.filter_map(|(id, _)| control.users.get(id)) {
            self.exposed.push(orphan.id);
            self.drafts.extend((!orphan.disabled).then(|| AuditDraft {
                action: audit::Action::ServiceAccountOrphaned,
                tenant: control.tenants.get(&orphan.tenant).map(|tenant| tenant.name.clone()),
                resource: Some(format!("programs/{}", orphan.login)),
                values: None,
                ..self.cause.clone()
            }));
        }
    }

    /// Applies them after the account was stored as `user`, and returns their audit drafts.
    pub fn apply(
        mut self,
        control: &mut ControlState,
        view: &mut StateView,
        user: UserId,
        now_ms: u64,
    ) -> Vec<AuditDraft> {
        for id in self.exposed {
            let profile = control.profile(id);
            let secrets = profile.service_account.iter().flat_map(|service_account| &service_account.secrets);
            let secrets: Vec<SessionId> = secrets.map(ServiceAccountSecret::session_id).collect();
            view.put(keys::DATA, [b"h".as_slice(), &id.get().to_be_bytes()].concat(), encode(&(id, &secrets)));
            control.access.exposed_secrets.insert(id, secrets);
        }
        let tenant = control.users.get(&user).map(|account| account.tenant);
        if let Some(tenant) =
            tenant.filter(|tenant| self.needs_attestations && control.access.is_grandfathered(*tenant, user))
        {
            access::require_attestations(control, view, (tenant, Some(user)));
        }
        if control.profile(user).has_left {
            self.drafts.extend(access::end_for_leaver(control, view, user, now_ms, &self.cause));
        }
        self.drafts
    }
}

/// Returns the change to which an account's roles belong although its request names none: the set-up, in which the
/// first two administrators are appointed before there is data, or an approved proposal. Detection alerts on all
/// others.
fn implied_change(
    control: &ControlState,
    feature_version: FeatureVersion,
    (old, account): (Option<&Account>, &Account),
    cause: &AuditDraft,
    proposal: Option<u64>,
) -> Option<String> {
    let tenant = account.tenant;
    let is_in_setup =
        control.is_bound_by_safeguard(tenant, model::register::safeguard::GRANTS) && !control.is_set_up(tenant);
    if is_in_setup && tenant != TenantId::PLATFORM && control.all_tables(tenant).next().is_none() {
        return Some("setup".into());
    }
    if feature_version < since::EXPLAINED_ROLES
        || cause.resource.as_ref().is_some_and(|resource| resource.starts_with("changes/"))
    {
        return None;
    }
    let mut gained = account.grants.iter().filter(|grant| old.is_none_or(|old| !old.grants.contains(grant)));
    let is_appointed = is_in_setup && control.is_strict(tenant) && gained.all(|grant| grant.role.is_administrator());
    let is_empty = || match tenant {
        TenantId::PLATFORM => control.customers().all(|customer| control.has_had_no_writer(customer.id)),
        _ => control.has_had_no_writer(tenant),
    };
    proposal.map(|id| format!("proposal-{id}")).or_else(|| (is_appointed && is_empty()).then(|| "setup".into()))
}

/// Returns the people for whom a command may change the end of their attestations, each with the current end.
pub(super) fn attestation_expiries(control: &ControlState, command: &ControlCommand) -> Vec<(UserId, u64)> {
    let only_user = match command {
        ControlCommand::UpsertUser { account, .. } if account.tenant == TenantId::PLATFORM => Some(account.id),
        ControlCommand::SetAccessPolicy { tenant, .. } if *tenant == TenantId::PLATFORM => None,
        _ => return Vec::new(),
    };
    let people = control.accounts_in(TenantId::PLATFORM).filter(|account| only_user.is_none_or(|id| id == account.id));
    people.map(|account| (account.id, control.attested_until(account.id))).collect()
}
