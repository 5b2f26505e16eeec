//! Requests on service accounts, which have secrets instead of a password. The API and stored data call them programs.
//!
//! A service account is an account whose profile has a `ServiceAccount`; only these have an owner. A missing tenant is
//! authorised as `NONEXISTENT_TENANT`, and a missing account as the platform's, so that a refusal does not reveal
//! whether they exist.

use super::Accounts;
use super::open_sessions::is_logged_out;
use crate::types::{
    Grant as GrantView, NewSecret, NewServiceAccount, ServiceAccountChanges, ServiceAccountList, ServiceAccountView,
    UserView,
};
use crate::view::{check_separation, parse_grants, user_view};
use api::ApiResult;
use api::headers::ConditionalHeaders;
use api::problem::Problem;
use api::types::Requester;
use identity::password::PasswordHash;
use identity::service_account::{self, LIFETIME_MS_MAX, NETWORKS_MAX, Network, ServiceAccount};
use identity::{Account, Action, Grant, Login, Profile, Role, Session};
use machine::compat::since;
use machine::control::{ControlCommand, ControlOutcome, ControlState};
use machine::draft::AuditDraft;
use model::cluster::Environment;
use model::{TenantId, UserId};
use replica::audit_log::record::with_resource_and_values;
use replica::auth::authorize::NONEXISTENT_TENANT;
use replica::auth::session::service_account_owner;
use replica::problems::starting_problem;
use std::sync::Arc;

impl Accounts {
    /// Creates a service account with its first secret.
    pub async fn create_service_account(
        &self,
        requester: &Requester,
        request: NewServiceAccount,
    ) -> ApiResult<NewSecret> {
        let control = self.node.control();
        let tenant = match &request.tenant {
            None => Some(TenantId::PLATFORM),
            Some(name) => control.tenant(name).map(|tenant| tenant.id),
        };
        let resource = format!("programs/{}", request.name);
        self.node.authorize(requester, Action::UserManage, tenant.unwrap_or(NONEXISTENT_TENANT), &resource).await?;
        let tenant = tenant.ok_or(Problem::not_found("tenant"))?;
        let login = Login::parse(&request.name).map_err(|error| Problem::invalid("name", error.to_string()))?;
        let owner = request.owner.as_deref().unwrap_or(requester.session.account().login.as_str());
        let mut service_account = ServiceAccount {
            owner: self.resolve_owner(&requester.session, tenant, owner)?,
            expires_ms: self.service_account_expiry(request.expires_ms)?,
            networks: parse_networks(&request.networks)?,
            secrets: Vec::new(),
        };
        let secret = service_account.rotate(&login, self.node.world.clock.wall_ms(), &*self.node.world.entropy);
        let account = Account {
            id: UserId::new(0),
            login,
            person: request.name.clone(),
            tenant,
            grants: self.service_account_grants(tenant, &request.grants)?,
            password: PasswordHash::none(),
            totp: None,
            totp_last: None,
            is_factor_required: false,
            must_change: false,
            disabled: false,
            epoch: 1,
        };
        check_separation(&self.node, &account)?;
        let values = serde_json::json!({"owner": owner, "tenant": request.tenant, "grants": request.grants,
            "expires_ms": service_account.expires_ms, "networks": request.networks});
        let draft = with_resource_and_values(
            self.node.caller_draft(requester, audit::Action::ServiceAccountCreate),
            resource,
            &values,
        );
        let profile = Profile { service_account: Some(service_account), ..Profile::default() };
        self.node.execute_control(&ControlCommand::UpsertUser { account, profile, draft }, "user or program").await?;
        self.secret_view(&request.name, secret)
    }

    /// Lists the service accounts that the session owns, or may manage or audit.
    pub async fn list_service_accounts(&self, requester: &Requester) -> ApiResult<ServiceAccountList> {
        let control = self.node.control();
        let capability = self.node.capability(&requester.session);
        let is_visible = |account: &&Arc<Account>| {
            [Action::UserManage, Action::AuditRead]
                .iter()
                .any(|action| capability.check_tenant(*action, account.tenant).is_ok())
                || service_account_owner(&control, account) == Some(requester.session.user())
        };
        let mut views: Vec<_> = control
            .users
            .values()
            .filter(is_visible)
            .filter_map(|account| self.service_account_view(&control, account))
            .collect();
        views.sort_by(|left, right| left.name.cmp(&right.name));
        self.node.audit_view(requester, "programs").await?;
        Ok(ServiceAccountList { programs: views })
    }

    pub async fn change_service_account(
        &self,
        requester: &Requester,
        name: &str,
        changes: ServiceAccountChanges,
        conditions: &ConditionalHeaders,
    ) -> ApiResult<ServiceAccountView> {
        self.node.confirm_control_if_conditional(conditions).await?;
        let control = self.node.control();
        let target = control.user(name).filter(|account| service_account_owner(&control, account).is_some());
        let resource = format!("programs/{name}");
        let tenant = target.map_or(TenantId::PLATFORM, |account| account.tenant);
        self.node.authorize(requester, Action::UserManage, tenant, &resource).await?;
        let stored = target.ok_or(Problem::not_found("program"))?;
        conditions.require(Some(&crate::view::etag(stored, &control.profile(stored.id))))?;
        let mut profile = next_profile(&control, stored.id);
        let service_account = profile.service_account.as_mut().ok_or(Problem::not_found("program"))?;
        let values = serde_json::json!(changes);
        if let Some(owner) = &changes.owner {
            service_account.owner = self.resolve_owner(&requester.session, tenant, owner)?;
        }
        let has_expired = service_account.expires_ms <= self.node.world.clock.wall_ms();
        if changes.expires_ms.is_some() || changes.extend {
            service_account.expires_ms = self.service_account_expiry(changes.expires_ms)?;
        }
        if changes.extend && has_expired {
            return Err(Problem::conflict(
                "the service account has expired: change expires_ms, then rotate its secret",
            ));
        } else if changes.extend {
            self.extend_secret(&control, stored.id, service_account)?;
        }
        if let Some(network_texts) = &changes.networks {
            service_account.networks = parse_networks(network_texts)?;
        }
        if changes.reviewed {
            profile.reviewed_ms = Some(self.node.world.clock.wall_ms());
        }
        let mut account = Account::clone(stored);
        if let Some(grants) = &changes.grants {
            account.grants = self.service_account_grants(tenant, grants)?;
            check_separation(&self.node, &account)?;
        }
        account.disabled = changes.disabled.unwrap_or(account.disabled);
        // The epoch is the account's version. Changes of the profile alone leave it as it is.
        account.epoch += u32::from(account != **stored);
        let draft = with_resource_and_values(
            self.node.caller_draft(requester, audit::Action::ServiceAccountUpdate),
            resource,
            &values,
        );
        self.store_service_account(account, profile, draft).await?;
        let control = self.node.control();
        let changed = control.user(name).and_then(|account| self.service_account_view(&control, account));
        changed.ok_or_else(starting_problem)
    }

    fn extend_secret(
        &self,
        control: &ControlState,
        user: UserId,
        service_account: &mut ServiceAccount,
    ) -> ApiResult<()> {
        if control.feature_version < since::EXTENDED_SECRETS {
            return Err(Problem::conflict(replica::control::UPGRADE_REQUIRED));
        }
        let ended_error = || Problem::conflict("the secret has ended, and cannot be extended: rotate it");
        let secret =
            service_account.extend_secret(self.node.world.clock.wall_ms()).ok_or_else(ended_error)?.session_id();
        if control.is_exposed(user, secret) {
            return Err(Problem::conflict("a former owner may know this secret: name a new owner, and rotate it"));
        }
        if is_logged_out(&self.node, secret)? { Err(ended_error()) } else { Ok(()) }
    }

    /// Gives a service account its next secret. A service account may rotate its own secret, and an owner may rotate
    /// the secrets of their service accounts. With `revoke_previous`, the previous secret becomes invalid at once.
    pub async fn rotate_secret(
        &self,
        requester: &Requester,
        name: &str,
        revoke_previous: bool,
    ) -> ApiResult<NewSecret> {
        let control = self.node.control();
        let target = control.user(name).filter(|account| service_account_owner(&control, account).is_some());
        let resource = format!("programs/{name}");
        let is_self_or_owner = target.is_some_and(|account| {
            account.id == requester.session.user()
                || service_account_owner(&control, account) == Some(requester.session.user())
        });
        if !is_self_or_owner || requester.session.scope(requester.session.tenant()).is_err() {
            let tenant = target.map_or(TenantId::PLATFORM, |account| account.tenant);
            self.node.authorize(requester, Action::UserManage, tenant, &resource).await?;
        }
        // Otherwise a leaver who kept the secret could renew it for as long as the service account exists.
        if target.is_some_and(|account| {
            account.id == requester.session.user() && control.is_exposed(account.id, requester.session.id())
        }) {
            let reason =
                "a former owner may know this secret: the service account's new owner has to fetch the next one";
            return Err(self.node.deny(requester, resource, reason, Problem::forbidden(reason)).await);
        }
        if target.is_some_and(|account| control.is_orphaned(account.id)) {
            return Err(Problem::conflict(
                "the service account's owner is disabled or has left: change the owner first",
            ));
        }
        let draft = AuditDraft {
            resource: Some(resource),
            ..self.node.caller_draft(requester, audit::Action::ServiceAccountSecret)
        };
        let draft = AuditDraft { fields: Vec::from_iter(revoke_previous.then(|| "revoke".to_owned())), ..draft };
        self.issue_next_secret(name, revoke_previous, draft).await
    }

    async fn issue_next_secret(&self, name: &str, revoke_previous: bool, draft: AuditDraft) -> ApiResult<NewSecret> {
        let control = self.node.control();
        let account = control.user(name).ok_or(Problem::not_found("program"))?;
        let mut profile = next_profile(&control, account.id);
        let service_account = profile.service_account.as_mut().ok_or(Problem::not_found("program"))?;
        let now_ms = self.node.world.clock.wall_ms();
        if service_account.expires_ms <= now_ms {
            return Err(Problem::conflict("the service account has expired: change expires_ms first"));
        }
        if revoke_previous {
            service_account.secrets.clear();
        }
        let secret = service_account.rotate(&account.login, now_ms, &*self.node.world.entropy);
        self.store_service_account(Account::clone(account), profile, draft).await?;
        self.secret_view(name, secret)
    }

    fn secret_view(&self, name: &str, secret: String) -> ApiResult<NewSecret> {
        let control = self.node.control();
        let view = control.user(name).and_then(|account| self.service_account_view(&control, account));
        Ok(NewSecret { program: view.ok_or_else(starting_problem)?, secret })
    }

    async fn store_service_account(&self, account: Account, profile: Profile, draft: AuditDraft) -> ApiResult<()> {
        match self.node.submit_control(&ControlCommand::UpsertUser { account, profile, draft }).await? {
            ControlOutcome::User(_) => Ok(()),
            _ => Err(Problem::conflict("the service account was changed concurrently: read it again and retry")),
        }
    }

    /// Returns the person who is responsible for a service account: of its tenant, or the administrator who creates it.
    fn resolve_owner(&self, session: &Session, tenant: TenantId, login: &str) -> ApiResult<UserId> {
        let control = self.node.control();
        let is_person = |account: &&Arc<Account>| {
            let is_eligible = account.tenant == tenant || account.id == session.user();
            is_eligible && !account.disabled && control.profile(account.id).service_account.is_none()
        };
        let target = control.user(login).filter(is_person);
        target.map(|account| account.id).ok_or_else(|| Problem::invalid("owner", "no such person in the tenant"))
    }

    fn service_account_expiry(&self, requested_ms: Option<u64>) -> ApiResult<u64> {
        let now_ms = self.node.world.clock.wall_ms();
        let latest_ms = now_ms + LIFETIME_MS_MAX;
        let end_ms = requested_ms.unwrap_or(latest_ms);
        if (now_ms..=latest_ms).contains(&end_ms) {
            return Ok(end_ms);
        }
        Err(Problem::invalid("expires_ms", "in the future, and at most a year from now"))
    }

    /// Returns the roles of a service account. Those for records name the tables that the service account needs.
    fn service_account_grants(&self, tenant: TenantId, grants: &[GrantView]) -> ApiResult<Vec<Grant>> {
        let grants = parse_grants(&self.node, tenant, grants)?;
        if grants.is_empty() && !self.node.control().is_bound_by_safeguard(tenant, model::register::safeguard::GRANTS) {
            return Err(Problem::invalid("grants", "at least one, with the tables that the account needs"));
        }
        // Tools and tests of S3 use the buckets that they create, which no grant can name in advance.
        let may_use_all_tables = self.node.cluster().environment == Environment::Development
            && grants.iter().any(|grant| grant.role == Role::BucketAdmin);
        for (index, grant) in grants.iter().enumerate() {
            if !grant.role.is_for_service_accounts() {
                let message = format!("'{}' cannot be granted to a service account", grant.role);
                return Err(Problem::invalid(format!("grants[{index}].role"), message));
            }
            if matches!(grant.role, Role::Agent | Role::Reader) && grant.tables.is_none() && !may_use_all_tables {
                return Err(Problem::invalid(format!("grants[{index}].tables"), "name the tables that it needs"));
            }
        }
        Ok(grants)
    }

    fn service_account_view(&self, control: &ControlState, account: &Account) -> Option<ServiceAccountView> {
        let profile = control.profile(account.id);
        let service_account = profile.service_account.as_ref()?;
        let UserView { login, tenant, grants, disabled, withheld, etag, .. } = user_view(&self.node, account);
        let owner = control.users.get(&service_account.owner);
        Some(ServiceAccountView {
            name: login,
            tenant,
            owner: owner.map(|owner| owner.login.as_str().to_owned()).unwrap_or_default(),
            owner_disabled: owner.is_none_or(|owner| owner.disabled),
            grants,
            expires_ms: service_account.expires_ms,
            secret_expires_ms: service_account.secrets.first().map_or(0, |secret| secret.expires_ms),
            networks: service_account.networks.iter().map(ToString::to_string).collect(),
            disabled,
            needs_new_secret: service_account
                .secrets
                .first()
                .is_some_and(|secret| control.is_exposed(account.id, secret.session_id())),
            review_due_ms: (!disabled).then(|| profile.review_due_ms()),
            withheld,
            etag,
        })
    }
}

/// Returns a copy of a profile with the version that its next change needs.
pub(super) fn next_profile(control: &ControlState, user: UserId) -> Profile {
    let stored = control.profile(user);
    Profile { version: stored.version + 1, ..Profile::clone(&stored) }
}

fn parse_networks(network_texts: &[String]) -> ApiResult<Vec<Network>> {
    if network_texts.len() > NETWORKS_MAX {
        return Err(Problem::invalid("networks", format!("at most {NETWORKS_MAX}")));
    }
    let parse = |(index, network): (usize, &String)| {
        network.parse().map_err(|error: service_account::ParseNetworkError| {
            Problem::invalid(format!("networks[{index}]"), error.to_string())
        })
    };
    network_texts.iter().enumerate().map(parse).collect()
}
