//! Requests on programs: accounts of application services, with secrets instead of a password.

use super::resolve::ABSENT;
use super::table::described;
use crate::node::Node;
use crate::problems::{failed_in_control, starting};
use api::core::Answer;
use api::problem::Problem;
use api::types::{
    Caller, Grant as GrantView, NewProgram, NewSecret, ProgramChanges, ProgramList, ProgramView, UserView,
};
use identity::password::PasswordHash;
use identity::service_account::{LIFETIME_MS_MAX, NETWORKS_MAX, Network, PREFIX, ServiceAccount};
use identity::{Account, Action, Grant, Login, Profile, Role, Session, SessionError, service_account};
use machine::control::{Control, ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::{SessionId, TenantId, UserId};
use std::sync::Arc;

#[async_trait::async_trait]
impl api::core::Programs for Node {
    async fn create_program(&self, caller: &Caller, session: &Session, request: NewProgram) -> Answer<NewSecret> {
        let control = self.control();
        let tenant = match &request.tenant {
            None => Some(TenantId::PLATFORM),
            Some(name) => control.tenant(name).map(|tenant| tenant.id),
        };
        let resource = format!("programs/{}", request.name);
        self.permit(caller, session, Action::UserManage, tenant.unwrap_or(ABSENT), &resource).await?;
        let tenant = tenant.ok_or(Problem::not_found("tenant"))?;
        self.needs_new_nodes()?;
        let login = Login::parse(&request.name).map_err(|error| Problem::invalid("name", error.to_string()))?;
        let owner = request.owner.as_deref().unwrap_or(session.account().login.as_str());
        let mut program = ServiceAccount {
            owner: self.owner(session, tenant, owner)?,
            expires_ms: self.program_end(request.expires_ms)?,
            networks: networks(&request.networks)?,
            secrets: Vec::new(),
        };
        let secret = program.rotate(&login, self.world.clock.wall_ms(), &*self.world.entropy);
        let account = Account {
            id: UserId::new(0),
            login,
            person: request.name.clone(),
            tenant,
            grants: self.program_grants(tenant, &request.grants)?,
            password: PasswordHash::none(),
            totp: None,
            totp_last: None,
            must_change: false,
            disabled: false,
            epoch: 1,
        };
        let values = serde_json::json!({"owner": owner, "tenant": request.tenant, "grants": request.grants,
            "expires_ms": program.expires_ms, "networks": request.networks});
        let draft = described(self.draft(caller, session, audit::Action::ProgramCreate), resource, &values);
        let profile = Profile { program: Some(program), ..Profile::default() };
        self.command(&ControlCommand::KeepUser { account, profile, draft }, "user or program").await?;
        self.shown_secret(&request.name, secret)
    }

    async fn programs(&self, caller: &Caller, session: &Session) -> Answer<ProgramList> {
        let (control, capability) = (self.control(), self.capability(session));
        let seen = |account: &&Arc<Account>| {
            capability.permits(Action::UserManage, account.tenant).is_ok()
                || owner_of(&control, account) == Some(session.user())
        };
        let mut programs: Vec<_> =
            control.users.values().filter(seen).filter_map(|account| self.program_view(&control, account)).collect();
        programs.sort_by(|one, other| one.name.cmp(&other.name));
        self.viewed(caller, session, "programs").await?;
        Ok(ProgramList { programs })
    }

    async fn change_program(
        &self,
        caller: &Caller,
        session: &Session,
        name: &str,
        changes: ProgramChanges,
    ) -> Answer<ProgramView> {
        let control = self.control();
        let found = control.user(name).filter(|account| owner_of(&control, account).is_some());
        let resource = format!("programs/{name}");
        let tenant = found.map_or(TenantId::PLATFORM, |account| account.tenant);
        self.permit(caller, session, Action::UserManage, tenant, &resource).await?;
        let known = found.ok_or(Problem::not_found("program"))?;
        let mut profile = next_profile(&control, known.id);
        let program = profile.program.as_mut().ok_or(Problem::not_found("program"))?;
        let values = serde_json::json!(changes);
        if let Some(owner) = &changes.owner {
            program.owner = self.owner(session, tenant, owner)?;
        }
        if changes.expires_ms.is_some() {
            program.expires_ms = self.program_end(changes.expires_ms)?;
        }
        if let Some(named) = &changes.networks {
            program.networks = networks(named)?;
        }
        let mut account = Account::clone(known);
        if let Some(grants) = &changes.grants {
            account.grants = self.program_grants(tenant, grants)?;
        }
        account.disabled = changes.disabled.unwrap_or(account.disabled);
        account.epoch += u32::from(account != **known);
        let draft = described(self.draft(caller, session, audit::Action::ProgramUpdate), resource, &values);
        self.keep_program(account, profile, draft).await?;
        let control = self.control();
        let changed = control.user(name).and_then(|account| self.program_view(&control, account));
        changed.ok_or_else(starting)
    }

    async fn rotate_secret(&self, caller: &Caller, session: &Session, name: &str) -> Answer<NewSecret> {
        let control = self.control();
        let found = control.user(name).filter(|account| owner_of(&control, account).is_some());
        let resource = format!("programs/{name}");
        let is_own = found
            .is_some_and(|account| account.id == session.user() || owner_of(&control, account) == Some(session.user()));
        if !is_own || session.account().must_change {
            let tenant = found.map_or(TenantId::PLATFORM, |account| account.tenant);
            self.permit(caller, session, Action::UserManage, tenant, &resource).await?;
        }
        let draft =
            AuditDraft { resource: Some(resource), ..self.draft(caller, session, audit::Action::ProgramSecret) };
        self.next_secret(name, draft).await
    }
}

impl Node {
    /// Verifies the token of a program. Returns `None` if it is not one.
    pub(super) fn program_session(
        &self,
        caller: &Caller,
        token: &str,
        stands: impl Fn(SessionId) -> bool,
    ) -> Option<Result<Session, SessionError>> {
        token.starts_with(PREFIX).then(|| {
            let (control, now_ms) = (self.control(), self.world.clock.wall_ms());
            let find = |name: &str| {
                let id = control.user(name)?.id;
                Some((control.standing(id, now_ms)?, control.profile(id)))
            };
            service_account::verify(token, caller.address, now_ms, |session| !stands(session), find)
        })
    }

    async fn next_secret(&self, name: &str, draft: AuditDraft) -> Answer<NewSecret> {
        let control = self.control();
        let account = control.user(name).ok_or(Problem::not_found("program"))?;
        let mut profile = next_profile(&control, account.id);
        let program = profile.program.as_mut().ok_or(Problem::not_found("program"))?;
        let now_ms = self.world.clock.wall_ms();
        if program.expires_ms <= now_ms {
            return Err(Problem::conflict("the program has ended: change expires_ms first"));
        }
        let secret = program.rotate(&account.login, now_ms, &*self.world.entropy);
        self.keep_program(Account::clone(account), profile, draft).await?;
        self.shown_secret(name, secret)
    }

    fn shown_secret(&self, name: &str, secret: String) -> Answer<NewSecret> {
        let control = self.control();
        let view = control.user(name).and_then(|account| self.program_view(&control, account));
        Ok(NewSecret { program: view.ok_or_else(starting)?, secret })
    }

    async fn keep_program(&self, account: Account, profile: Profile, draft: AuditDraft) -> Answer<()> {
        match self.propose_control(&ControlCommand::KeepUser { account, profile, draft }).await {
            Ok(ControlOutcome::User(_)) => Ok(()),
            Ok(_) => Err(Problem::conflict("the program has changed in the meantime: look again")),
            Err(failure) => Err(failed_in_control(failure)),
        }
    }

    /// Returns the person who is responsible for a program: of its tenant, or the administrator who creates it.
    fn owner(&self, session: &Session, tenant: TenantId, login: &str) -> Answer<UserId> {
        let control = self.control();
        let is_person = |account: &&Arc<Account>| {
            let is_near = account.tenant == tenant || account.id == session.user();
            is_near && !account.disabled && control.profile(account.id).program.is_none()
        };
        let found = control.user(login).filter(is_person);
        found.map(|account| account.id).ok_or_else(|| Problem::invalid("owner", "no such person in the tenant"))
    }

    fn program_end(&self, asked_ms: Option<u64>) -> Answer<u64> {
        let now_ms = self.world.clock.wall_ms();
        let latest_ms = now_ms + LIFETIME_MS_MAX;
        let end_ms = asked_ms.unwrap_or(latest_ms);
        if (now_ms..=latest_ms).contains(&end_ms) {
            return Ok(end_ms);
        }
        Err(Problem::invalid("expires_ms", "in the future, and at most a year from now"))
    }

    /// Returns the roles of a program. Those for records name the tables that the program needs.
    fn program_grants(&self, tenant: TenantId, grants: &[GrantView]) -> Answer<Vec<Grant>> {
        let grants = self.grants(tenant, grants)?;
        if grants.is_empty() {
            return Err(Problem::invalid("grants", "at least one, with the tables that the program needs"));
        }
        for (index, grant) in grants.iter().enumerate() {
            if !grant.role.is_for_programs() {
                let message = format!("'{}' is a role for people", grant.role);
                return Err(Problem::invalid(format!("grants[{index}].role"), message));
            }
            if matches!(grant.role, Role::Agent | Role::Reader) && grant.tables.is_none() {
                return Err(Problem::invalid(format!("grants[{index}].tables"), "name the tables that it needs"));
            }
        }
        Ok(grants)
    }

    fn program_view(&self, control: &Control, account: &Account) -> Option<ProgramView> {
        let profile = control.profile(account.id);
        let program = profile.program.as_ref()?;
        let UserView { login, tenant, grants, disabled, .. } = self.user_view(account);
        let owner = control.users.get(&program.owner);
        Some(ProgramView {
            name: login,
            tenant,
            owner: owner.map(|owner| owner.login.as_str().to_owned()).unwrap_or_default(),
            owner_disabled: owner.is_none_or(|owner| owner.disabled),
            grants,
            expires_ms: program.expires_ms,
            secret_expires_ms: program.secrets.first().map_or(0, |secret| secret.expires_ms),
            networks: program.networks.iter().map(ToString::to_string).collect(),
            disabled,
        })
    }
}

/// Returns the owner of a program; `None` if the account is that of a person.
pub(super) fn owner_of(control: &Control, account: &Account) -> Option<UserId> {
    control.profile(account.id).program.as_ref().map(|program| program.owner)
}

/// Returns a copy of a profile with the version that its next change needs.
pub(super) fn next_profile(control: &Control, user: UserId) -> Profile {
    let known = control.profile(user);
    Profile { version: known.version + 1, ..Profile::clone(&known) }
}

fn networks(named: &[String]) -> Answer<Vec<Network>> {
    if named.len() > NETWORKS_MAX {
        return Err(Problem::invalid("networks", format!("at most {NETWORKS_MAX}")));
    }
    let parse = |(index, network): (usize, &String)| {
        network.parse().map_err(|error: service_account::NotANetwork| {
            Problem::invalid(format!("networks[{index}]"), error.to_string())
        })
    };
    named.iter().enumerate().map(parse).collect()
}
