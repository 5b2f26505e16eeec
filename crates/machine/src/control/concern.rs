//! The effects of a command that could let one person reach a tenant's values, and what strict mode demands for each.
//!
//! They are found by comparing the command with the stored state, so they are the same whichever route sent it.

use super::command::ControlCommand;
use super::state::ControlState;
use crate::compat::since;
use identity::access::AccessPolicy;
use identity::service_account::{Network, ServiceAccount, is_too_wide};
use identity::strict::{DelegationScope, StrictChange};
use identity::{Account, Grant, Profile};
use model::codec::encode;
use model::register::safeguard;
use model::{TableId, TenantId, UserId};

/// The requirement that strict mode sets for an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StrictRequirement {
    /// It is refused.
    Forbidden,
    SecondPerson,
    /// It needs a second person once the tenant has two approvers.
    SecondPersonOnceSetUp,
}

/// One effect of a command.
pub(super) struct Concern {
    /// The kind, for the audit log and its rules.
    pub kind: &'static str,
    pub requirement: StrictRequirement,
    /// The effect as an approver reads it, or the reason for the refusal.
    pub text: String,
}

/// Collects the concerns of one command.
pub(super) struct ConcernCollector<'a> {
    control: &'a ControlState,
    actor: &'a Account,
    tenant: TenantId,
    now_ms: u64,
    pub concerns: Vec<Concern>,
    /// The encoded ids behind the names in the texts. An approval covers them, so that no rename changes its meaning.
    pub ids: Vec<u8>,
    /// The proposed access policy, if any.
    pub document: String,
}

impl<'a> ConcernCollector<'a> {
    /// Reviews a command of `actor` that acts on `tenant`.
    pub fn collect(
        control: &'a ControlState,
        actor: &'a Account,
        tenant: TenantId,
        command: &ControlCommand,
        now_ms: u64,
    ) -> Self {
        let mut collector =
            Self { control, actor, tenant, now_ms, concerns: Vec::new(), ids: Vec::new(), document: String::new() };
        match command {
            ControlCommand::CreateUser { account, .. } => collector.check_account(None, account, &Profile::default()),
            ControlCommand::UpdateUser { account, .. } => {
                collector.check_account(
                    control.users.get(&account.id).map(|old| &**old),
                    account,
                    &control.profile(account.id),
                );
            }
            ControlCommand::UpsertUser { account, profile, .. } => {
                collector.check_account(control.users.get(&account.id).map(|old| &**old), account, profile);
            }
            ControlCommand::SetAccessPolicy { policy, .. } => collector.check_policy(policy),
            ControlCommand::SwapTables { tables, .. } => collector.check_swap(*tables),
            ControlCommand::Strict { change, .. } => collector.check_strict_change(*change),
            _ => {}
        }
        collector
    }

    fn add(&mut self, kind: &'static str, requirement: StrictRequirement, text: impl Into<String>) {
        self.concerns.push(Concern { kind, requirement, text: text.into() });
    }

    /// Reviews an account that is created, or replaces `old`.
    fn check_account(&mut self, old: Option<&Account>, new: &Account, profile: &Profile) {
        let before = self.control.profile(new.id);
        let is_new = |grant: &&Grant| !old.is_some_and(|old| old.grants.iter().any(|held| held.includes(grant)));
        let gained: Vec<&Grant> = new.grants.iter().filter(is_new).collect();
        self.ids = encode(&gained);
        // A leaver's credentials are removed, not replaced.
        let is_reset = !profile.has_left
            && old.is_some_and(|old| {
                old.id != self.actor.id && encode_credentials(old, &before) != encode_credentials(new, profile)
            });
        if self.actor.tenant != self.tenant {
            self.check_platform_action(old, new, is_reset && gained.is_empty());
        }
        if self.control.is_bound_by_safeguard(self.tenant, safeguard::GRANTS) {
            self.check_grant_workflow(old, (new, profile), &gained);
        }
        if let Some(service_account) = &profile.service_account {
            return self.check_service_account(
                old.zip(before.service_account.as_ref()),
                (new, service_account),
                &gained,
            );
        }
        let login = &new.login;
        if old.is_none()
            && self.control.tenants.get(&self.tenant).is_some_and(|tenant| login.is_generic_for_tenant(&tenant.name))
        {
            self.add(
                "shared-login",
                StrictRequirement::Forbidden,
                format!("'{login}' names a function; an account belongs to one person"),
            );
        }
        let is_first = old.is_none()
            && self.actor.tenant != self.tenant
            && self.control.administrators(self.tenant, self.now_ms).next().is_none();
        for grant in gained {
            let role = grant.role;
            if new.may_hold_directly(role) {
                self.add(
                    if is_first { "first-administrator" } else { "approver" },
                    StrictRequirement::SecondPersonOnceSetUp,
                    format!("give {login} ({}) the role {role}", new.person),
                );
            } else {
                let text =
                    format!("the role {role} is not assigned directly: {login} has to request access to a group");
                self.add("direct-role", StrictRequirement::Forbidden, text);
            }
        }
        if let Some(old) = old {
            if is_reset && self.is_privileged(old) {
                self.add(
                    "credentials",
                    StrictRequirement::SecondPersonOnceSetUp,
                    describe_reset((old, &before), (new, profile)),
                );
            }
            if old.disabled && !new.disabled && self.is_approver(old) {
                self.add("approver", StrictRequirement::SecondPersonOnceSetUp, format!("enable the approver {login}"));
            }
        }
        // A directory is the authority on superiors, and was approved as such when its service account was created.
        let is_directory = self.control.profile(self.actor.id).service_account.is_some();
        let superior = profile.superior.filter(|_| profile.superior != before.superior && !is_directory);
        if let Some(superior) =
            superior.and_then(|id| self.control.users.get(&id)).filter(|person| !self.is_approver(person))
        {
            self.add(
                "superior",
                StrictRequirement::SecondPersonOnceSetUp,
                format!("make {} the superior of {login}", superior.login),
            );
        }
    }

    /// Reviews an account under the safeguard `grants`.
    fn check_grant_workflow(&mut self, old: Option<&Account>, (new, profile): (&Account, &Profile), gained: &[&Grant]) {
        let control = self.control;
        let login = &new.login;
        let before = self.control.profile(new.id);
        // Somebody has to set the workflow up, also after the last administrator's grant has ended.
        let is_workflow_active = control.access.policies.contains_key(&self.tenant)
            && control.administrators(self.tenant, self.now_ms).next().is_some();
        if let Some(Grant { role, .. }) = gained.first().filter(|_| is_workflow_active) {
            let option =
                if profile.service_account.is_some() { format!(" --service-account {login}") } else { String::new() };
            let text = format!(
                "the role {role} needs a grant: leave it out, then run `holdfast access request GROUP{option}`"
            );
            self.add("direct-role", StrictRequirement::Forbidden, text);
        }
        let is_new =
            |network: &Network| before.service_account.as_ref().is_none_or(|old| !old.networks.contains(network));
        if let Some(wide) = profile
            .service_account
            .iter()
            .flat_map(|item| &item.networks)
            .find(|item| is_too_wide(item) && is_new(item))
        {
            self.add(
                "unbound-secret",
                StrictRequirement::Forbidden,
                format!("the network {wide} is too wide: at most /8, or /16 of IPv6"),
            );
        }
        if let Some((name, _)) = profile
            .attestations
            .iter()
            .find(|(name, item)| item.is_denial() && before.attestations.get(*name) != Some(item))
        {
            let text =
                format!("this text denies '{name}', and would count as its proof: name the document, or withdraw it");
            self.add("attestation", StrictRequirement::Forbidden, text);
        }
        if old.is_none_or(|old| old.person != new.person || old.disabled)
            && let Some(name) = profile.name_words(new)
        {
            let is_same_person = |other: &Account| {
                other.id != new.id && control.profile(other.id).name_words(other).as_ref() == Some(&name)
            };
            if new.has_shared_name() {
                self.add(
                    "shared-login",
                    StrictRequirement::Forbidden,
                    format!("{login} is for several people; an account belongs to one"),
                );
            } else if let Some(duplicate) = control.accounts_in(self.tenant).find(|other| is_same_person(other)) {
                let text =
                    format!("this person has the account {}; add a staff number to a namesake's name", duplicate.login);
                self.add("shared-login", StrictRequirement::Forbidden, text);
            }
        }
    }

    fn is_administrator(&self, account: &Account) -> bool {
        self.control.is_administrator(account, self.now_ms)
    }

    /// Reviews an action of the platform on a tenant's account.
    fn check_platform_action(&mut self, old: Option<&Account>, new: &Account, is_only_reset: bool) {
        if self.control.strict_mode(self.tenant).delegated_until(DelegationScope::Accounts, self.now_ms).is_some() {
            // The platform's administrators stand in once all approvers are gone, so they must not remove them alone.
            let is_removed = |old: &&Account| new.disabled || self.is_administrator(old) && !self.is_administrator(new);
            if let Some(old) = old.filter(is_removed).filter(|old| !old.disabled && self.is_approver(old)) {
                self.add("approver", StrictRequirement::SecondPerson, format!("remove the approver {}", old.login));
            }
            return;
        }
        let administrators: Vec<UserId> = self.control.administrators(self.tenant, self.now_ms).collect();
        match old {
            None if administrators.is_empty() && self.is_administrator(new) => {}
            Some(old) if is_only_reset && administrators == [old.id] && !new.disabled => {
                // The platform has issued the first password, so it gains nothing by replacing one that was never used.
                let is_unused = old.must_change && self.control.profile(old.id).password_history.is_empty();
                if !is_unused || self.control.is_set_up(self.tenant) {
                    let text = format!("let the platform restore the login of the only administrator, {}", old.login);
                    self.add("platform", StrictRequirement::SecondPerson, text);
                }
            }
            _ => {
                let text = "the platform creates only a tenant's first administrator; the tenant can allow more for a \
                            time with `holdfast strict delegate accounts`";
                self.add("platform", StrictRequirement::Forbidden, text);
            }
        }
    }

    fn check_service_account(
        &mut self,
        old: Option<(&Account, &ServiceAccount)>,
        (new, service_account): (&Account, &ServiceAccount),
        gained: &[&Grant],
    ) {
        let login = &new.login;
        let before = old.map(|(_, before)| before);
        let newest = before.and_then(|before| before.secrets.first()).zip(service_account.secrets.first());
        let is_extended = self.control.feature_version >= since::EXTENDED_SECRETS
            && newest.is_some_and(|(old, new)| old.session_id() == new.session_id() && old.expires_ms < new.expires_ms);
        let has_new_secret =
            !is_extended && before.is_none_or(|before| before.secrets.first() != service_account.secrets.first());
        let has_new_networks = before.is_none_or(|before| before.networks != service_account.networks);
        if (has_new_secret || has_new_networks) && !service_account.is_bound_to_networks() {
            self.add(
                "unbound-secret",
                StrictRequirement::Forbidden,
                "a service account needs the networks from which it connects, and none may be all addresses",
            );
        }
        let has_new_owner = before.is_none_or(|before| before.owner != service_account.owner);
        if has_new_owner
            && self.control.users.get(&service_account.owner).is_some_and(|owner| owner.tenant != self.tenant)
        {
            self.add(
                "platform",
                StrictRequirement::Forbidden,
                "the owner of a service account must be a person of its tenant",
            );
        }
        // An owner can propose a new secret. An approver who could log in as the owner would approve it too.
        let owner =
            self.control.users.get(&service_account.owner).filter(|owner| has_new_owner && !self.is_approver(owner));
        if let Some(owner) = owner {
            let text = format!("make {} the owner of {login}", owner.login);
            self.add("service-account", StrictRequirement::SecondPersonOnceSetUp, text);
        }
        for grant in gained {
            let text = format!("give the service account {login} the role {}", self.format_grant(grant));
            self.add("service-account", StrictRequirement::SecondPerson, text);
        }
        // Binding a secret narrows it, but in strict mode also makes it work again for whoever has kept it.
        let is_first_binding = before.is_some_and(|before| !before.is_bound_to_networks());
        let requirement =
            if is_first_binding { StrictRequirement::SecondPersonOnceSetUp } else { StrictRequirement::SecondPerson };
        for network in service_account
            .networks
            .iter()
            .filter(|candidate| before.is_none_or(|old| !old.networks.contains(candidate)))
        {
            self.add("service-account", requirement, format!("let {login} connect from {network}"));
        }
        // A secret gives the account's rights to anybody who sees it, its owner too.
        if has_new_secret && new.id != self.actor.id {
            let kind = if old.is_some() { "secret" } else { "service-account" };
            self.add(
                kind,
                StrictRequirement::SecondPerson,
                format!("show a new secret of {login} to {}", self.actor.login),
            );
        }
        if is_extended {
            let text = format!("let the present secret of {login} work for up to a year from now");
            self.add("service-account", StrictRequirement::SecondPerson, text);
        }
        if old.is_some_and(|(old, before)| {
            old.disabled && !new.disabled || before.expires_ms < service_account.expires_ms
        }) {
            self.add(
                "service-account",
                StrictRequirement::SecondPerson,
                format!("enable {login}, or extend its lifetime"),
            );
        }
    }

    fn check_policy(&mut self, policy: &AccessPolicy) {
        for (name, _) in policy.groups.iter().filter(|(_, group)| group.is_automatic) {
            self.add(
                "automatic-group",
                StrictRequirement::Forbidden,
                format!("the group {name} cannot be automatic: people approve each request"),
            );
        }
        self.add(
            "policy",
            StrictRequirement::SecondPersonOnceSetUp,
            format!("replace the access policy with version {}", policy.version),
        );
        self.ids = encode(&(&policy.groups, &policy.document));
        self.document.clone_from(&policy.document);
    }

    /// Reviews a swap of tables. Grants follow the names of tables and fields, and so come to cover other records.
    fn check_swap(&mut self, ids: [TableId; 2]) {
        let control = self.control;
        let [Some(first), Some(second)] = ids.map(|id| control.all_tables(self.tenant).find(|table| table.id == id))
        else {
            return;
        };
        self.ids = encode(&[first, second]);
        let text = format!(
            "swap the tables {} and {}, so that grants on each apply to the other's records",
            first.name, second.name
        );
        self.add("swap", StrictRequirement::SecondPersonOnceSetUp, text);
    }

    fn check_strict_change(&mut self, change: StrictChange) {
        let text = match change {
            StrictChange::Enable | StrictChange::Delegate(_, 0) => return,
            StrictChange::Disable => "turn strict mode off".to_owned(),
            StrictChange::Delegate(DelegationScope::Accounts, hours) => {
                format!("let the platform manage accounts for {hours} h")
            }
            StrictChange::Delegate(DelegationScope::Values, hours) => {
                format!("let the platform see events and audit values for {hours} h")
            }
        };
        if self.actor.tenant == self.tenant {
            self.add("strict", StrictRequirement::SecondPerson, text);
        } else {
            self.add("platform", StrictRequirement::Forbidden, format!("only the tenant itself can {text}"));
        }
    }

    /// Returns whether a person approves anything, now or later: also as a superior, and also while disabled.
    fn is_approver(&self, account: &Account) -> bool {
        self.is_administrator(account)
            || self.control.access.policy(self.tenant).approvers(None).any(|id| id == account.id)
            || self.control.profiles.values().any(|profile| profile.superior == Some(account.id) && !profile.has_left)
    }

    /// Returns whether logging in as this person would give rights: to approve, to values, or to a secret.
    fn is_privileged(&self, account: &Account) -> bool {
        let is_live = |access: &std::sync::Arc<identity::access::AccessGrant>| {
            access.is_waiting() || access.was_granted() && !access.has_ended(self.now_ms)
        };
        let mut service_accounts =
            self.control.profiles.values().filter_map(|profile| profile.service_account.as_ref());
        !account.grants.is_empty()
            || self.control.access.for_user(account.id).any(is_live)
            || self.is_approver(account)
            || service_accounts.any(|service_account| service_account.owner == account.id)
    }

    /// Formats a grant as the command line does: `agent(contacts:name,city calls)`.
    fn format_grant(&self, grant: &Grant) -> String {
        let Some(limits) = &grant.tables else { return grant.role.to_string() };
        let tables = self.control.all_tables(self.tenant).filter_map(|table| {
            let Some(ids) = limits.get(&table.id)? else { return Some(table.name.clone()) };
            let fields: Vec<&str> = ids.iter().filter_map(|id| Some(table.field_by_id(*id)?.name.as_str())).collect();
            Some(format!("{}:{}", table.name, fields.join(",")))
        });
        format!("{}({})", grant.role, tables.collect::<Vec<_>>().join(" "))
    }
}

/// Encodes all credentials of a person, for comparing.
fn encode_credentials(account: &Account, profile: &Profile) -> Vec<u8> {
    encode(&(&account.password, &account.totp, &profile.sso_name, profile.external_id()))
}

fn describe_reset((old, before): (&Account, &Profile), (new, profile): (&Account, &Profile)) -> String {
    let link = |attribute: &str, name: Option<String>| {
        format!("{attribute} at the identity provider (now {:?})", name.unwrap_or_default())
    };
    let parts = [
        (old.password != new.password).then(|| "password".to_owned()),
        (old.totp != new.totp).then(|| "second factor".to_owned()),
        (before.sso_name != profile.sso_name).then(|| link("name", profile.sso_name.clone())),
        (before.external_id() != profile.external_id()).then(|| link("id", profile.external_id())),
    ];
    format!("replace the {} of {}", parts.into_iter().flatten().collect::<Vec<_>>().join(" and "), new.login)
}
