//! The rights to read and write registers. Two things cross tenants: the platform's published entries, and enquiries.

use super::Registers;
use super::evidence::open_fault;
use super::kinds::{ENQUIRY, Kind, Writers};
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
pub enum Sight {
    Whole,
    /// The caller's own entries, and those that everybody reads.
    Limited,
    /// The platform's entries, as tenants see them.
    Published,
}

impl Sight {
    pub fn has(self, who: &Requester, kind: &Kind, entry: &RegisterEntry) -> bool {
        match self {
            Self::Whole => true,
            Self::Limited => kind.is_read_by_all || owns(who, entry),
            Self::Published => {
                entry.is_open() && kind.published_if.iter().all(|(name, value)| entry.field(name) == value)
            }
        }
    }
}

impl Registers {
    pub(super) fn may(&self, who: &Requester, action: Action) -> bool {
        self.node.capability(&who.session).check_tenant(action, who.session.tenant()).is_ok()
    }

    /// Returns whether the caller reads all registers of its tenant. A refusal is not audited.
    pub(super) fn reads_all(&self, who: &Requester) -> bool {
        crate::permission::READERS.into_iter().any(|action| self.may(who, action))
    }

    /// Returns the tenant whose register a read is about, and how much of it the caller sees. Without a role, one must
    /// own the entry `id`, or for a list any entry.
    pub(super) async fn sight(
        &self,
        who: &Requester,
        kind: &Kind,
        tenant: Option<&str>,
        id: Option<&str>,
    ) -> ApiResult<(TenantId, Sight)> {
        let own = who.session.tenant();
        let resource = format!("registers/{}", kind.name);
        self.admit(who, kind).await?;
        let is_of_platform = tenant.map_or(kind.is_platform_only, |name| name == "platform");
        if own != TenantId::PLATFORM && is_of_platform && !kind.published.is_empty() {
            permit_reading(&self.node, who, &resource).await?;
            return Ok((TenantId::PLATFORM, Sight::Published));
        }
        match tenant {
            Some(name) if own == TenantId::PLATFORM && kind.name == ENQUIRY => {
                return Ok((self.enquirer(who, name).await?, Sight::Whole));
            }
            Some(name) if own == TenantId::PLATFORM && !is_of_platform => {
                let problem = Problem::not_found("register for you: only a tenant's own users read its registers");
                let name: String = name.chars().take(model::limit::NAME_BYTES_MAX).collect();
                return Err(self.node.deny(who, format!("tenants/{name}"), "another tenant", problem).await);
            }
            Some(name) => drop(self.node.authorize_tenant(who, name).await?),
            None => {}
        }
        if !self.reads_all(who) && (kind.is_read_by_all || self.owns_any(who, kind, id)) {
            return Ok((own, Sight::Limited));
        }
        permit_reading(&self.node, who, &resource).await?;
        Ok((own, Sight::Whole))
    }

    /// Checks that the caller may create, change and close entries of a kind in its tenant.
    pub(super) async fn permit_writing(&self, who: &Requester, kind: &Kind) -> ApiResult<()> {
        self.admit(who, kind).await?;
        let actions: &[Action] = match kind.written_by {
            Writers::Soc => &[Action::UserManage, Action::IncidentManage],
            Writers::Administrators | Writers::Subjects => &[Action::UserManage],
        };
        permit_any(&self.node, who, actions, &format!("registers/{}", kind.name)).await?;
        if kind.is_platform_only && who.session.tenant() != TenantId::PLATFORM {
            return Err(self.refuse(who, kind, "only the platform has this register").await);
        }
        Ok(())
    }

    /// Checks that the caller may add evidence to an entry, and returns the entry's tenant.
    pub(super) async fn permit_attesting(
        &self,
        who: &Requester,
        kind: &Kind,
        tenant: Option<&str>,
        id: &str,
    ) -> ApiResult<TenantId> {
        self.admit(who, kind).await?;
        if kind.name == ENQUIRY {
            return self.enquirer(who, tenant.unwrap_or("platform")).await;
        }
        if let Some(name) = tenant {
            self.node.authorize_tenant(who, name).await?;
        }
        if !self.owns_any(who, kind, Some(id)) {
            self.permit_writing(who, kind).await?;
        }
        Ok(who.session.tenant())
    }

    /// Under change control, refuses to let people clear failed evidence of their own device, on one topic or on any.
    pub(super) async fn refuse_clearing(&self, who: &Requester, kind: &Kind, change: &RegisterChange) -> ApiResult<()> {
        let control = self.node.control();
        let account = who.session.account();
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
        let mut topics = kind.topics.iter().filter(|one| topic.is_none_or(|topic| topic == one.name));
        if topics.any(|topic| open_fault(entry, &topic.name).is_some()) && control.has_change_control(account.tenant) {
            return Err(self
                .refuse(who, kind, "nobody clears a finding about their own device: ask another administrator")
                .await);
        }
        Ok(())
    }

    /// Checks that the caller is an administrator of the platform, and returns the tenant whose enquiries it names.
    async fn enquirer(&self, who: &Requester, name: &str) -> ApiResult<TenantId> {
        let resource = format!("registers/{ENQUIRY}");
        if who.session.tenant() != TenantId::PLATFORM {
            let why = "the platform's administrators answer enquiries";
            return Err(self.node.deny(who, resource, why, Problem::forbidden(why)).await);
        }
        permit_any(&self.node, who, &[Action::UserManage], &resource).await?;
        self.node.control().tenant(name).map(|tenant| tenant.id).ok_or(Problem::not_found("tenant"))
    }

    /// Checks the preconditions that apply to every caller, with or without a role.
    async fn admit(&self, who: &Requester, kind: &Kind) -> ApiResult<()> {
        require_complete_login(who)?;
        if kind.written_by == Writers::Subjects {
            return Err(self.refuse(who, kind, "use `holdfast subjects` for this register").await);
        }
        Ok(())
    }

    pub(super) async fn refuse(&self, who: &Requester, kind: &Kind, why: &str) -> Problem {
        self.node.deny(who, format!("registers/{}", kind.name), why, Problem::forbidden(why)).await
    }

    fn owns_any(&self, who: &Requester, kind: &Kind, id: Option<&str>) -> bool {
        let control = self.node.control();
        let register = control.register(who.session.tenant());
        match id {
            Some(id) => register.get(&kind.name, id).is_some_and(|entry| owns(who, entry)),
            None => register.entries_of_kind(&kind.name).any(|entry| owns(who, entry)),
        }
    }
}

/// Refuses a session that still needs a new password or a second factor.
pub fn require_complete_login(who: &Requester) -> ApiResult<()> {
    match who.session.scope(who.session.tenant()) {
        Ok(_) => Ok(()),
        Err(ScopeError::PasswordChangeNeeded) => Err(Problem::MustChangePassword),
        Err(_) => Err(Problem::Unauthenticated(AuthFailure::MfaRequired)),
    }
}

fn owns(who: &Requester, entry: &RegisterEntry) -> bool {
    entry.content.owner == who.session.account().login.as_str()
}
