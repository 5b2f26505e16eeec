//! The consequences of storing an account: audit entries for its roles, the end of a leaver's grants, and service
//! accounts that need a new owner or a new secret. They are found before the change, and applied if it succeeds.

use super::access;
use super::command::ControlCommand;
use super::state::Control;
use crate::compat::{Edition, replay, since};
use crate::draft::AuditDraft;
use crate::draft::grant;
use crate::keys;
use crate::view::View;
use identity::service_account::ServiceAccountSecret;
use identity::{Account, Profile};
use model::codec::encode;
use model::{SessionId, TenantId, UserId};
use std::sync::Arc;

/// The consequences of one command that stores an account.
pub(super) struct Consequences {
    /// The audit draft of the change itself.
    cause: AuditDraft,
    drafts: Vec<AuditDraft>,
    /// The service accounts whose current secrets a former owner may know.
    exposed: Vec<UserId>,
    /// Whether the account's direct roles need attestations from now on: it gains a role, or its attestations change.
    is_bound: bool,
}

impl Consequences {
    /// Finds the consequences of a command, if it stores an account. `proposal` is the one that approves it.
    pub fn of(control: &Control, edition: Edition, command: &ControlCommand, proposal: Option<u64>) -> Option<Self> {
        match command {
            ControlCommand::CreateUser { account, draft } => {
                // The command's id is ignored for a new account, so it must not select an existing one.
                let account = Account { id: super::user::FALLBACK, ..account.clone() };
                Some(Self::of_account(control, edition, (&account, None), draft, proposal))
            }
            ControlCommand::UpdateUser { account, draft } => {
                Some(Self::of_account(control, edition, (account, None), draft, proposal))
            }
            ControlCommand::KeepUser { account, profile, draft } => {
                Some(Self::of_account(control, edition, (account, Some(profile)), draft, proposal))
            }
            _ => None,
        }
    }

    /// Finds the consequences of storing an account, with its next profile if that changes too.
    fn of_account(
        control: &Control,
        edition: Edition,
        (account, next): (&Account, Option<&Profile>),
        cause: &AuditDraft,
        proposal: Option<u64>,
    ) -> Self {
        let old = control.users.get(&account.id).map(Arc::as_ref);
        let mut drafts = grant::drafts(old, account, cause);
        if let Some(change) = implied_change(control, edition, (old, account), cause, proposal) {
            let resource = Some(format!("changes/{change}/users/{}", account.login));
            drafts.iter_mut().for_each(|draft| draft.resource.clone_from(&resource));
        }
        let mut found = Self { cause: cause.clone(), drafts, exposed: Vec::new(), is_bound: false };
        if edition < replay::THIRD {
            return found;
        }
        let before = control.profile(account.id);
        found.is_bound = account.grants.iter().any(|grant| old.is_none_or(|old| !old.grants.contains(grant)))
            || next.is_some_and(|next| next.attestations != before.attestations);
        if account.disabled && old.is_some_and(|old| !old.disabled) {
            found.orphan(control, account.id);
        }
        let [former, owner] = [Some(&*before), next].map(|profile| Some(profile?.service_account.as_ref()?.owner));
        if let Some(former) =
            former.filter(|_| owner.is_some() && owner != former).and_then(|id| control.users.get(&id))
        {
            // An earlier release has noted nothing when the owner left. Strict mode trusts no owner of the platform.
            if former.disabled || former.tenant != account.tenant && control.is_strict(account.tenant) {
                found.exposed.push(account.id);
            }
        }
        found
    }

    /// Notes the service accounts of an owner who is being disabled.
    fn orphan(&mut self, control: &Control, owner: UserId) {
        let is_owned =
            |profile: &Profile| profile.service_account.as_ref().is_some_and(|program| program.owner == owner);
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
    pub fn apply(mut self, control: &mut Control, view: &mut View, user: UserId, now_ms: u64) -> Vec<AuditDraft> {
        for id in self.exposed {
            let profile = control.profile(id);
            let secrets = profile.service_account.iter().flat_map(|program| &program.secrets);
            let secrets: Vec<SessionId> = secrets.map(ServiceAccountSecret::session_id).collect();
            view.put(keys::DATA, [b"h".as_slice(), &id.get().to_be_bytes()].concat(), encode(&(id, &secrets)));
            control.access.exposed.insert(id, secrets);
        }
        let tenant = control.users.get(&user).map(|account| account.tenant);
        if let Some(tenant) = tenant.filter(|tenant| self.is_bound && control.access.is_grandfathered(*tenant, user)) {
            access::bind(control, view, (tenant, Some(user)));
        }
        if control.profile(user).has_left {
            self.drafts.extend(access::end_all(control, view, user, now_ms, &self.cause));
        }
        self.drafts
    }
}

/// Returns the change to which an account's roles belong although its request names none: the set-up, in which the
/// first two administrators are appointed before there is data, or an approved proposal. Detection alerts on all
/// others.
fn implied_change(
    control: &Control,
    edition: Edition,
    (old, account): (Option<&Account>, &Account),
    cause: &AuditDraft,
    proposal: Option<u64>,
) -> Option<String> {
    let tenant = account.tenant;
    let is_early = control.binds(tenant, model::register::safeguard::GRANTS) && !control.is_set_up(tenant);
    if is_early && tenant != TenantId::PLATFORM && control.all_tables(tenant).next().is_none() {
        return Some("setup".into());
    }
    if edition < since::EXPLAINED_ROLES || cause.resource.as_ref().is_some_and(|named| named.starts_with("changes/")) {
        return None;
    }
    let mut gained = account.grants.iter().filter(|grant| old.is_none_or(|old| !old.grants.contains(grant)));
    let is_appointed = is_early && control.is_strict(tenant) && gained.all(|grant| grant.role.is_administrator());
    let is_empty = || match tenant {
        TenantId::PLATFORM => control.customers().all(|customer| control.has_had_no_writer(customer.id)),
        _ => control.has_had_no_writer(tenant),
    };
    proposal.map(|id| format!("proposal-{id}")).or_else(|| (is_appointed && is_empty()).then(|| "setup".into()))
}

/// Returns the people for whom a command may change the end of their attestations, each with the current end.
pub(super) fn attestations_before(control: &Control, command: &ControlCommand) -> Vec<(UserId, u64)> {
    let only = match command {
        ControlCommand::KeepUser { account, .. } if account.tenant == TenantId::PLATFORM => Some(account.id),
        ControlCommand::SetConcept { tenant, .. } if *tenant == TenantId::PLATFORM => None,
        _ => return Vec::new(),
    };
    let people = control.accounts_in(TenantId::PLATFORM).filter(|account| only.is_none_or(|id| id == account.id));
    people.map(|account| (account.id, control.attested_until(account.id))).collect()
}
