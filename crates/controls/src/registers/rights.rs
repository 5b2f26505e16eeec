//! The rights to read and write registers. Two things cross tenants: the platform's published entries, and enquiries.

use super::Registers;
use super::evidence::unresolved_failure;
use super::kinds::{ENQUIRY, RegisterKind, RegisterWriters};
use crate::permission::{permit_any, permit_reading};
use api::ApiResult;
use api::problem::{AuthFailure, Problem};
use api::types::Requester;
use identity::{Action, ScopeError};
use model::TenantId;
use model::register::{RegisterChange, RegisterEntry};
use std::sync::Arc;

/// The part of a register that a caller sees.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RegisterVisibility {
    Full,
    /// The caller's own entries, and those that everybody reads.
    Limited,
    /// The platform's entries, as tenants see them.
    Published,
}

impl RegisterVisibility {
    pub fn includes(self, requester: &Requester, kind: &RegisterKind, entry: &RegisterEntry) -> bool {
        match self {
            Self::Full => true,
            Self::Limited => kind.is_read_by_all || owns(requester, entry),
            Self::Published => {
                entry.is_open() && kind.published_if.iter().all(|(name, value)| entry.field(name) == value)
            }
        }
    }
}

impl Registers {
    pub(super) fn is_permitted(&self, requester: &Requester, action: Action) -> bool {
        self.node.capability(&requester.session).check_tenant(action, requester.session.tenant()).is_ok()
    }

    /// Returns whether the caller reads all registers of its tenant. A refusal is not audited.
    pub(super) fn reads_all(&self, requester: &Requester) -> bool {
        crate::permission::READER_ACTIONS.into_iter().any(|action| self.is_permitted(requester, action))
    }

    /// Returns the tenant whose register is read, and how much of it the caller may see. A caller without a role must
    /// own the entry `id`, or, to list the register, at least one entry.
    pub(super) async fn authorize_read(
        &self,
        requester: &Requester,
        kind: &RegisterKind,
        tenant: Option<&str>,
        id: Option<&str>,
    ) -> ApiResult<(TenantId, RegisterVisibility)> {
        let session_tenant = requester.session.tenant();
        let resource = format!("registers/{}", kind.name);
        self.check_common_preconditions(requester, kind).await?;
        let is_platform_register = tenant.map_or(kind.is_platform_only, |name| name == "platform");
        if session_tenant != TenantId::PLATFORM && is_platform_register && !kind.published.is_empty() {
            permit_reading(&self.node, requester, &resource).await?;
            return Ok((TenantId::PLATFORM, RegisterVisibility::Published));
        }
        match tenant {
            Some(name) if session_tenant == TenantId::PLATFORM && kind.name == ENQUIRY => {
                return Ok((self.authorize_enquiry_tenant(requester, name).await?, RegisterVisibility::Full));
            }
            Some(name) if session_tenant == TenantId::PLATFORM && !is_platform_register => {
                let problem = Problem::not_found("register for you: only a tenant's own users read its registers");
                let name: String = name.chars().take(model::limit::NAME_BYTES_MAX).collect();
                return Err(self.node.deny(requester, format!("tenants/{name}"), "another tenant", problem).await);
            }
            Some(name) => drop(self.node.authorize_tenant(requester, name).await?),
            None => {}
        }
        if !self.reads_all(requester) && (kind.is_read_by_all || self.owns_any(requester, kind, id)) {
            return Ok((session_tenant, RegisterVisibility::Limited));
        }
        permit_reading(&self.node, requester, &resource).await?;
        Ok((session_tenant, RegisterVisibility::Full))
    }

    /// Checks that the caller may create, change and close entries of a kind in its tenant.
    pub(super) async fn permit_writing(&self, requester: &Requester, kind: &RegisterKind) -> ApiResult<()> {
        self.check_common_preconditions(requester, kind).await?;
        let actions: &[Action] = match kind.written_by {
            RegisterWriters::Soc => &[Action::UserManage, Action::IncidentManage],
            RegisterWriters::Administrators | RegisterWriters::Subjects => &[Action::UserManage],
        };
        permit_any(&self.node, requester, actions, &format!("registers/{}", kind.name)).await?;
        if kind.is_platform_only && requester.session.tenant() != TenantId::PLATFORM {
            return Err(self.refuse(requester, kind, "only the platform has this register").await);
        }
        Ok(())
    }

    /// Checks that the caller may add evidence to an entry, and returns the entry's tenant.
    pub(super) async fn permit_attesting(
        &self,
        requester: &Requester,
        kind: &RegisterKind,
        tenant: Option<&str>,
        id: &str,
    ) -> ApiResult<TenantId> {
        self.check_common_preconditions(requester, kind).await?;
        if kind.name == ENQUIRY {
            return self.authorize_enquiry_tenant(requester, tenant.unwrap_or("platform")).await;
        }
        if let Some(name) = tenant {
            self.node.authorize_tenant(requester, name).await?;
        }
        if !self.owns_any(requester, kind, Some(id)) {
            self.permit_writing(requester, kind).await?;
        }
        Ok(requester.session.tenant())
    }

    /// Under change control, refuses to let people clear failed evidence of their own device, on one topic or on any.
    pub(super) async fn refuse_self_clearing(
        &self,
        requester: &Requester,
        kind: &RegisterKind,
        change: &RegisterChange,
    ) -> ApiResult<()> {
        let control = self.node.control();
        let account = requester.session.account();
        let id = change.key().1;
        let topic = match change {
            RegisterChange::Put(content)
                if content.fields.get("user").map(String::as_str) != Some(account.login.as_str()) =>
            {
                None
            }
            RegisterChange::Close(_) => None,
            RegisterChange::Attest(_, evidence) if evidence.is_passed => Some(evidence.topic.as_str()),
            RegisterChange::Put(_) | RegisterChange::Attest(..) | RegisterChange::Acknowledge(..) => return Ok(()),
        };
        let is_own = |entry: &&Arc<RegisterEntry>| entry.is_open() && entry.field("user") == account.login.as_str();
        let Some(entry) = control.register(account.tenant).get(&kind.name, id).filter(is_own) else { return Ok(()) };
        let mut topics = kind.topics.iter().filter(|candidate| topic.is_none_or(|topic| topic == candidate.name));
        if topics.any(|topic| unresolved_failure(entry, &topic.name).is_some())
            && control.has_change_control(account.tenant)
        {
            return Err(self
                .refuse(requester, kind, "nobody clears a finding about their own device: ask another administrator")
                .await);
        }
        Ok(())
    }

    /// Checks that the caller is an administrator of the platform, and returns the tenant whose enquiries it names.
    async fn authorize_enquiry_tenant(&self, requester: &Requester, name: &str) -> ApiResult<TenantId> {
        let resource = format!("registers/{ENQUIRY}");
        if requester.session.tenant() != TenantId::PLATFORM {
            let reason = "the platform's administrators answer enquiries";
            return Err(self.node.deny(requester, resource, reason, Problem::forbidden(reason)).await);
        }
        permit_any(&self.node, requester, &[Action::UserManage], &resource).await?;
        self.node.control().tenant(name).map(|tenant| tenant.id).ok_or(Problem::not_found("tenant"))
    }

    /// Checks the preconditions that apply to every caller, with or without a role.
    async fn check_common_preconditions(&self, requester: &Requester, kind: &RegisterKind) -> ApiResult<()> {
        require_complete_login(requester)?;
        if kind.written_by == RegisterWriters::Subjects {
            return Err(self.refuse(requester, kind, "use `holdfast subjects` for this register").await);
        }
        Ok(())
    }

    pub(super) async fn refuse(&self, requester: &Requester, kind: &RegisterKind, reason: &str) -> Problem {
        self.node.deny(requester, format!("registers/{}", kind.name), reason, Problem::forbidden(reason)).await
    }

    fn owns_any(&self, requester: &Requester, kind: &RegisterKind, id: Option<&str>) -> bool {
        let control = self.node.control();
        let register = control.register(requester.session.tenant());
        match id {
            Some(id) => register.get(&kind.name, id).is_some_and(|entry| owns(requester, entry)),
            None => register.entries_of_kind(&kind.name).any(|entry| owns(requester, entry)),
        }
    }
}

/// Refuses a session that still needs a new password or a second factor.
pub fn require_complete_login(requester: &Requester) -> ApiResult<()> {
    match requester.session.scope(requester.session.tenant()) {
        Ok(_) => Ok(()),
        Err(ScopeError::PasswordChangeNeeded) => Err(Problem::MustChangePassword),
        Err(_) => Err(Problem::Unauthenticated(AuthFailure::MfaRequired)),
    }
}

fn owns(requester: &Requester, entry: &RegisterEntry) -> bool {
    entry.content.owner == requester.session.account().login.as_str()
}
