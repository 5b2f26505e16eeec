//! The effects of a command that could let one person reach a tenant's values, and what strict mode demands for each.
//!
//! They are found by comparing the command with the stored state, so they are the same whichever route sent it.

use super::command::ControlCommand;
use super::state::Control;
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
pub(super) enum Demand {
    /// It is refused.
    Never,
    SecondPerson,
    /// It needs a second person once the tenant has two approvers.
    SecondPersonOnceSetUp,
}

/// One effect of a command.
pub(super) struct Concern {
    /// The kind, for the audit log and its rules.
    pub kind: &'static str,
    pub demand: Demand,
    /// The effect as an approver reads it, or the reason for the refusal.
    pub text: String,
}

/// Collects the concerns of one command.
pub(super) struct Review<'a> {
    control: &'a Control,
    actor: &'a Account,
    tenant: TenantId,
    now_ms: u64,
    pub concerns: Vec<Concern>,
    /// The encoded ids behind the names in the texts. An approval covers them, so that no rename changes its meaning.
    pub ids: Vec<u8>,
    /// The proposed access policy, if any.
    pub document: String,
}

impl<'a> Review<'a> {
    /// Reviews a command of `actor` that acts on `tenant`.
    pub fn of(
        control: &'a Control,
        actor: &'a Account,
        tenant: TenantId,
        command: &ControlCommand,
        now_ms: u64,
    ) -> Self {
        let mut review =
            Self { control, actor, tenant, now_ms, concerns: Vec::new(), ids: Vec::new(), document: String::new() };
        match command {
            ControlCommand::CreateUser { account, .. } => review.account(None, account, &Profile::default()),
            ControlCommand::UpdateUser { account, .. } => {
                review.account(control.users.get(&account.id).map(|old| &**old), account, &control.profile(account.id));
            }
            ControlCommand::KeepUser { account, profile, .. } => {
                review.account(control.users.get(&account.id).map(|old| &**old), account, profile);
            }
            ControlCommand::SetConcept { concept, .. } => review.policy(concept),
            ControlCommand::SwapTables { tables, .. } => review.swap(*tables),
            ControlCommand::Strict { change, .. } => review.strict(*change),
            _ => {}
        }
        review
    }

    fn add(&mut self, kind: &'static str, demand: Demand, text: impl Into<String>) {
        self.concerns.push(Concern { kind, demand, text: text.into() });
    }

    /// Reviews an account that is created, or replaces `old`.
    fn account(&mut self, old: Option<&Account>, new: &Account, profile: &Profile) {
        let before = self.control.profile(new.id);
        let is_new = |grant: &&Grant| !old.is_some_and(|old| old.grants.iter().any(|held| held.includes(grant)));
        let gained: Vec<&Grant> = new.grants.iter().filter(is_new).collect();
        self.ids = encode(&gained);
        // A leaver's credentials are removed, not replaced.
        let is_reset = !profile.has_left
            && old.is_some_and(|old| old.id != self.actor.id && credentials(old, &before) != credentials(new, profile));
        if self.actor.tenant != self.tenant {
            self.platform(old, new, is_reset && gained.is_empty());
        }
        if self.control.binds(self.tenant, safeguard::GRANTS) {
            self.workflow(old, (new, profile), &gained);
        }
        if let Some(program) = &profile.service_account {
            return self.service_account(old.zip(before.service_account.as_ref()), (new, program), &gained);
        }
        let login = &new.login;
        if old.is_none()
            && self.control.tenants.get(&self.tenant).is_some_and(|own| login.is_generic_for_tenant(&own.name))
        {
            self.add(
                "shared-login",
                Demand::Never,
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
                    Demand::SecondPersonOnceSetUp,
                    format!("give {login} ({}) the role {role}", new.person),
                );
            } else {
                let text =
                    format!("the role {role} is not assigned directly: {login} has to request access to a group");
                self.add("direct-role", Demand::Never, text);
            }
        }
        if let Some(old) = old {
            if is_reset && self.is_trusted(old) {
                self.add("credentials", Demand::SecondPersonOnceSetUp, reset_text((old, &before), (new, profile)));
            }
            if old.disabled && !new.disabled && self.is_approver(old) {
                self.add("approver", Demand::SecondPersonOnceSetUp, format!("enable the approver {login}"));
            }
        }
        // A directory is the authority on superiors, and was approved as such when its service account was created.
        let is_directory = self.control.profile(self.actor.id).service_account.is_some();
        let superior = profile.superior.filter(|_| profile.superior != before.superior && !is_directory);
        if let Some(superior) = superior.and_then(|id| self.control.users.get(&id)).filter(|one| !self.is_approver(one))
        {
            self.add(
                "superior",
                Demand::SecondPersonOnceSetUp,
                format!("make {} the superior of {login}", superior.login),
            );
        }
    }

    /// Reviews an account under the safeguard `grants`.
    fn workflow(&mut self, old: Option<&Account>, (new, profile): (&Account, &Profile), gained: &[&Grant]) {
        let control = self.control;
        let login = &new.login;
        let before = self.control.profile(new.id);
        // Somebody has to set the workflow up, also after the last administrator's grant has ended.
        let is_working = control.access.concepts.contains_key(&self.tenant)
            && control.administrators(self.tenant, self.now_ms).next().is_some();
        if let Some(Grant { role, .. }) = gained.first().filter(|_| is_working) {
            let option =
                if profile.service_account.is_some() { format!(" --service-account {login}") } else { String::new() };
            let text = format!(
                "the role {role} needs a grant: leave it out, then run `holdfast access request GROUP{option}`"
            );
            self.add("direct-role", Demand::Never, text);
        }
        let is_new =
            |network: &Network| before.service_account.as_ref().is_none_or(|old| !old.networks.contains(network));
        if let Some(wide) =
            profile.service_account.iter().flat_map(|one| &one.networks).find(|one| is_too_wide(one) && is_new(one))
        {
            self.add(
                "unbound-secret",
                Demand::Never,
                format!("the network {wide} is too wide: at most /8, or /16 of IPv6"),
            );
        }
        if let Some((name, _)) = profile
            .attestations
            .iter()
            .find(|(name, one)| one.is_denial() && before.attestations.get(*name) != Some(one))
        {
            let text =
                format!("this text denies '{name}', and would count as its proof: name the document, or withdraw it");
            self.add("attestation", Demand::Never, text);
        }
        if old.is_none_or(|old| old.person != new.person || old.disabled)
            && let Some(name) = profile.name_words(new)
        {
            let is_twin = |other: &Account| {
                other.id != new.id && control.profile(other.id).name_words(other).as_ref() == Some(&name)
            };
            if new.has_shared_name() {
                self.add(
                    "shared-login",
                    Demand::Never,
                    format!("{login} is for several people; an account belongs to one"),
                );
            } else if let Some(twin) = control.accounts_in(self.tenant).find(|other| is_twin(other)) {
                let text =
                    format!("this person has the account {}; add a staff number to a namesake's name", twin.login);
                self.add("shared-login", Demand::Never, text);
            }
        }
    }

    fn is_administrator(&self, account: &Account) -> bool {
        self.control.is_administrator(account, self.now_ms)
    }

    /// Reviews an action of the platform on a tenant's account.
    fn platform(&mut self, old: Option<&Account>, new: &Account, is_only_reset: bool) {
        if self.control.strict_mode(self.tenant).delegated_until(DelegationScope::Accounts, self.now_ms).is_some() {
            // The platform's administrators stand in once all approvers are gone, so they must not remove them alone.
            let is_removed = |old: &&Account| new.disabled || self.is_administrator(old) && !self.is_administrator(new);
            if let Some(old) = old.filter(is_removed).filter(|old| !old.disabled && self.is_approver(old)) {
                self.add("approver", Demand::SecondPerson, format!("remove the approver {}", old.login));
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
                    self.add("platform", Demand::SecondPerson, text);
                }
            }
            _ => {
                let text = "the platform creates only a tenant's first administrator; the tenant can allow more for a \
                            time with `holdfast strict delegate accounts`";
                self.add("platform", Demand::Never, text);
            }
        }
    }

    fn service_account(
        &mut self,
        old: Option<(&Account, &ServiceAccount)>,
        (new, program): (&Account, &ServiceAccount),
        gained: &[&Grant],
    ) {
        let login = &new.login;
        let before = old.map(|(_, before)| before);
        let newest = before.and_then(|before| before.secrets.first()).zip(program.secrets.first());
        let is_extended = self.control.edition >= since::EXTENDED_SECRETS
            && newest.is_some_and(|(old, new)| old.session_id() == new.session_id() && old.expires_ms < new.expires_ms);
        let has_new_secret =
            !is_extended && before.is_none_or(|before| before.secrets.first() != program.secrets.first());
        let has_new_networks = before.is_none_or(|before| before.networks != program.networks);
        if (has_new_secret || has_new_networks) && !program.is_bound_to_networks() {
            self.add(
                "unbound-secret",
                Demand::Never,
                "a service account needs the networks from which it connects, and none may be all addresses",
            );
        }
        let has_new_owner = before.is_none_or(|before| before.owner != program.owner);
        if has_new_owner && self.control.users.get(&program.owner).is_some_and(|owner| owner.tenant != self.tenant) {
            self.add("platform", Demand::Never, "the owner of a service account must be a person of its tenant");
        }
        // An owner can propose a new secret. An approver who could log in as the owner would approve it too.
        let owner = self.control.users.get(&program.owner).filter(|owner| has_new_owner && !self.is_approver(owner));
        if let Some(owner) = owner {
            let text = format!("make {} the owner of {login}", owner.login);
            self.add("service-account", Demand::SecondPersonOnceSetUp, text);
        }
        for grant in gained {
            let text = format!("give the service account {login} the role {}", self.described(grant));
            self.add("service-account", Demand::SecondPerson, text);
        }
        // Binding a secret narrows it, but in strict mode also makes it work again for whoever has kept it.
        let is_first_binding = before.is_some_and(|before| !before.is_bound_to_networks());
        let demand = if is_first_binding { Demand::SecondPersonOnceSetUp } else { Demand::SecondPerson };
        for network in program.networks.iter().filter(|one| before.is_none_or(|old| !old.networks.contains(one))) {
            self.add("service-account", demand, format!("let {login} connect from {network}"));
        }
        // A secret gives the account's rights to anybody who sees it, its owner too.
        if has_new_secret && new.id != self.actor.id {
            let kind = if old.is_some() { "secret" } else { "service-account" };
            self.add(kind, Demand::SecondPerson, format!("show a new secret of {login} to {}", self.actor.login));
        }
        if is_extended {
            let text = format!("let the present secret of {login} work for up to a year from now");
            self.add("service-account", Demand::SecondPerson, text);
        }
        if old.is_some_and(|(old, before)| old.disabled && !new.disabled || before.expires_ms < program.expires_ms) {
            self.add("service-account", Demand::SecondPerson, format!("enable {login}, or extend its lifetime"));
        }
    }

    fn policy(&mut self, policy: &AccessPolicy) {
        for (name, _) in policy.groups.iter().filter(|(_, group)| group.is_automatic) {
            self.add(
                "automatic-group",
                Demand::Never,
                format!("the group {name} cannot be automatic: people approve each request"),
            );
        }
        self.add(
            "policy",
            Demand::SecondPersonOnceSetUp,
            format!("replace the access policy with version {}", policy.version),
        );
        self.ids = encode(&(&policy.groups, &policy.document));
        self.document.clone_from(&policy.document);
    }

    /// Reviews a swap of tables. Grants follow the names of tables and fields, and so come to cover other records.
    fn swap(&mut self, ids: [TableId; 2]) {
        let control = self.control;
        let [Some(one), Some(other)] = ids.map(|id| control.all_tables(self.tenant).find(|table| table.id == id))
        else {
            return;
        };
        self.ids = encode(&[one, other]);
        let text = format!(
            "swap the tables {} and {}, so that grants on each apply to the other's records",
            one.name, other.name
        );
        self.add("swap", Demand::SecondPersonOnceSetUp, text);
    }

    fn strict(&mut self, change: StrictChange) {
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
            self.add("strict", Demand::SecondPerson, text);
        } else {
            self.add("platform", Demand::Never, format!("only the tenant itself can {text}"));
        }
    }

    /// Returns whether a person approves anything, now or later: also as a superior, and also while disabled.
    fn is_approver(&self, account: &Account) -> bool {
        self.is_administrator(account)
            || self.control.access.concept(self.tenant).approvers(None).any(|id| id == account.id)
            || self.control.profiles.values().any(|profile| profile.superior == Some(account.id) && !profile.has_left)
    }

    /// Returns whether logging in as this person would give rights: to approve, to values, or to a secret.
    fn is_trusted(&self, account: &Account) -> bool {
        let is_live = |access: &std::sync::Arc<identity::access::AccessGrant>| {
            access.is_waiting() || access.was_granted() && !access.has_ended(self.now_ms)
        };
        let mut programs = self.control.profiles.values().filter_map(|profile| profile.service_account.as_ref());
        !account.grants.is_empty()
            || self.control.access.of(account.id).any(is_live)
            || self.is_approver(account)
            || programs.any(|program| program.owner == account.id)
    }

    /// Formats a grant as the command line does: `agent(contacts:name,city calls)`.
    fn described(&self, grant: &Grant) -> String {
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
fn credentials(account: &Account, profile: &Profile) -> Vec<u8> {
    encode(&(&account.password, &account.totp, &profile.sso_name, profile.external_id()))
}

fn reset_text((old, before): (&Account, &Profile), (new, profile): (&Account, &Profile)) -> String {
    let link = |what: &str, name: Option<String>| {
        format!("{what} at the identity provider (now {:?})", name.unwrap_or_default())
    };
    let parts = [
        (old.password != new.password).then(|| "password".to_owned()),
        (old.totp != new.totp).then(|| "second factor".to_owned()),
        (before.sso_name != profile.sso_name).then(|| link("name", profile.sso_name.clone())),
        (before.external_id() != profile.external_id()).then(|| link("id", profile.external_id())),
    ];
    format!("replace the {} of {}", parts.into_iter().flatten().collect::<Vec<_>>().join(" and "), new.login)
}
