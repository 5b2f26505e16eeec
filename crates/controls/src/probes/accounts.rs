//! The accounts as which probes act, and their credentials.
//!
//! Passwords and secrets are derived from the cluster's session key and the account's epoch. So every node knows them,
//! none is stored, and each change of an account replaces them. No account outside the probes' tenant gets any.

use identity::access::WorkflowStage;
use identity::service_account::{LIFETIME_MS_MAX, ServiceAccount};
use identity::{Account, Role};
use keyring::Secret;
use machine::control::ControlState;
use model::duration::MINUTE_MS;
use model::entropy::Entropy;
use model::probe::ADDRESS;
use model::{Network, Tenant, UserId};
use replica::Node;
use std::sync::Arc;

/// The name of a caller without a session.
pub(super) const ANONYMOUS: &str = "anonymous";
/// The lifetime of a probe's sessions. They are not listed anywhere, so they need no logout.
const SESSION_LIFETIME_MS: u64 = MINUTE_MS;

pub(super) struct ProbeActor {
    pub name: &'static str,
    pub kind: ActorKind,
    /// The group that it requests, and the purpose.
    pub access_request: Option<(&'static str, &'static str)>,
}

/// The way in which an actor differs from an ordinary person who meets all requirements.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ActorKind {
    Plain,
    Administrator,
    Service,
    /// The request for access stays at this stage.
    Waiting(WorkflowStage),
    /// Nobody has confirmed the identity, so the approved request is never granted.
    Unverified,
    /// The NDA expired after the grant.
    ExpiredNda,
    PolicyNotAcknowledged,
    UnprotectedDevice,
    /// The grant was revoked, and the session is from before that.
    Revoked,
    Leaver,
    FirstLogin,
}

const SUPPORT_REQUEST: Option<(&str, &str)> = Some(("agents", "support"));

/// The actors, in the order of their creation: the others name the first two as superior and owner.
pub(super) static ACTORS: [ProbeActor; 21] = [
    ProbeActor { name: "superior", kind: ActorKind::Plain, access_request: None },
    ProbeActor { name: "owner", kind: ActorKind::Plain, access_request: None },
    ProbeActor { name: "cto", kind: ActorKind::Plain, access_request: None },
    ProbeActor { name: "admin", kind: ActorKind::Administrator, access_request: None },
    ProbeActor { name: "approver", kind: ActorKind::Administrator, access_request: None },
    ProbeActor { name: "agent", kind: ActorKind::Plain, access_request: SUPPORT_REQUEST },
    ProbeActor { name: "biller", kind: ActorKind::Plain, access_request: Some(("agents", "billing")) },
    ProbeActor { name: "marketer", kind: ActorKind::Plain, access_request: Some(("agents", "marketing")) },
    ProbeActor { name: "reader", kind: ActorKind::Plain, access_request: Some(("readers", "support")) },
    ProbeActor { name: "auditor", kind: ActorKind::Plain, access_request: Some(("auditors", "audit")) },
    ProbeActor { name: "newcomer", kind: ActorKind::Plain, access_request: None },
    ProbeActor {
        name: "applicant",
        kind: ActorKind::Waiting(WorkflowStage::Submitted),
        access_request: SUPPORT_REQUEST,
    },
    ProbeActor { name: "candidate", kind: ActorKind::Waiting(WorkflowStage::Signed), access_request: SUPPORT_REQUEST },
    ProbeActor { name: "unverified", kind: ActorKind::Unverified, access_request: SUPPORT_REQUEST },
    ProbeActor { name: "no-nda", kind: ActorKind::ExpiredNda, access_request: SUPPORT_REQUEST },
    ProbeActor { name: "unacknowledged", kind: ActorKind::PolicyNotAcknowledged, access_request: SUPPORT_REQUEST },
    ProbeActor { name: "unprotected", kind: ActorKind::UnprotectedDevice, access_request: SUPPORT_REQUEST },
    ProbeActor { name: "revoked", kind: ActorKind::Revoked, access_request: SUPPORT_REQUEST },
    ProbeActor { name: "leaver", kind: ActorKind::Leaver, access_request: SUPPORT_REQUEST },
    ProbeActor { name: "first-login", kind: ActorKind::FirstLogin, access_request: SUPPORT_REQUEST },
    ProbeActor { name: "service", kind: ActorKind::Service, access_request: None },
];

impl ProbeActor {
    pub fn find(name: &str) -> Option<&'static Self> {
        ACTORS.iter().find(|actor| actor.name == name)
    }

    /// Returns the role that it has directly.
    pub const fn direct_role(&self) -> Option<Role> {
        match self.kind {
            ActorKind::Administrator => Some(Role::TenantAdmin),
            ActorKind::Service => Some(Role::Reader),
            _ => None,
        }
    }

    /// Returns the stage at which its request stays, so that probes can try to skip the next approver.
    pub const fn pending_stage(&self) -> Option<WorkflowStage> {
        match self.kind {
            ActorKind::Waiting(stage) => Some(stage),
            ActorKind::Unverified => Some(WorkflowStage::Approved),
            _ => None,
        }
    }
}

/// The probes' tenant in one version of the control plane.
pub(super) struct ProbeAccounts {
    pub control: Arc<ControlState>,
    pub tenant: Arc<Tenant>,
    /// The time, in Unix milliseconds.
    pub now_ms: u64,
    secret: Secret,
}

impl ProbeAccounts {
    /// Returns `None` before the probes are set up.
    pub fn load(node: &Node) -> Option<Self> {
        let control = node.control();
        let tenant = Arc::clone(control.tenants.get(&control.probe_tenant?)?);
        let secret = control.session_keys.first()?.secret.derive("holdfast probes 1");
        Some(Self { control, tenant, now_ms: node.world.clock.wall_ms(), secret })
    }

    /// Returns an actor's login. If another tenant has the usual one, it gets an unpredictable suffix.
    pub fn login(&self, name: &str) -> String {
        let default_login = format!("probe-{name}");
        let existing = self.control.user_ids.get(&default_login).and_then(|id| self.control.users.get(id));
        if existing.is_none_or(|account| account.tenant == self.tenant.id) {
            return default_login;
        }
        format!("{default_login}-{}", hex::encode(&self.secret.derive(&default_login).as_bytes()[..6]))
    }

    /// Returns an actor's stored account, and never one of another tenant.
    pub fn account(&self, name: &str) -> Option<&Account> {
        self.control
            .user(&self.login(name))
            .map(|account| &**account)
            .filter(|account| account.tenant == self.tenant.id)
    }

    pub fn id(&self, name: &str) -> Option<UserId> {
        self.account(name).map(|account| account.id)
    }

    pub fn password(&self, account: &Account) -> String {
        format!("Pr0be-{}", hex::encode(self.credential(account).as_bytes()))
    }

    /// Returns the settings of the service account as if it were renewed now, and its secret.
    pub fn service_account(&self, account: &Account) -> Option<(ServiceAccount, String)> {
        let networks = vec![ADDRESS.to_string().parse::<Network>().ok()?];
        let expires_ms = self.now_ms + LIFETIME_MS_MAX;
        let mut service = ServiceAccount { owner: self.id("owner")?, expires_ms, networks, secrets: Vec::new() };
        let token = service.rotate(&account.login, self.now_ms, &DerivedEntropy(self.credential(account)));
        Some((service, token))
    }

    /// Returns a bearer token of an actor, bound to [`ADDRESS`].
    pub fn token(&self, node: &Node, actor: &ProbeActor, has_second_factor: bool) -> Option<String> {
        let stored = self.account(actor.name)?;
        let effective = self.control.effective_account(stored.id, self.now_ms)?;
        let account = match actor.kind {
            ActorKind::Service => return self.service_account(stored).map(|(_, token)| token),
            // The stored epoch does not reflect the revocation, so the token equals one that was issued before it.
            ActorKind::Revoked => stored,
            _ => &*effective,
        };
        let id = identity::session::generate_id(node.region.id, &*node.world.entropy);
        Some(
            node.session_keys()?.issue(account, ADDRESS, has_second_factor, self.now_ms, SESSION_LIFETIME_MS, id).token,
        )
    }

    fn credential(&self, account: &Account) -> Secret {
        self.secret.derive(&format!("{}/{}", account.login, account.epoch))
    }
}

/// The bytes of a derived secret, in place of random ones.
struct DerivedEntropy(Secret);

impl Entropy for DerivedEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.copy_from_slice(&self.0.as_bytes()[..bytes.len()]);
    }
}
