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
const SESSION_MS: u64 = MINUTE_MS;

pub(super) struct Actor {
    pub name: &'static str,
    pub part: Part,
    /// The group that it requests, and the purpose.
    pub access: Option<(&'static str, &'static str)>,
}

/// The way in which an actor differs from an ordinary person who meets all requirements.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Plain,
    Administrator,
    Service,
    /// The request for access stays at this stage.
    Waiting(WorkflowStage),
    /// Nobody has confirmed the identity, so the approved request is never granted.
    Unverified,
    /// The NDA expired after the grant.
    NoNda,
    Unacknowledged,
    Unprotected,
    /// The grant was revoked, and the session is from before that.
    Revoked,
    Leaver,
    FirstLogin,
}

const SUPPORT: Option<(&str, &str)> = Some(("agents", "support"));

/// The actors, in the order of their creation: the others name the first two as superior and owner.
pub(super) static ACTORS: [Actor; 21] = [
    Actor { name: "superior", part: Part::Plain, access: None },
    Actor { name: "owner", part: Part::Plain, access: None },
    Actor { name: "cto", part: Part::Plain, access: None },
    Actor { name: "admin", part: Part::Administrator, access: None },
    Actor { name: "approver", part: Part::Administrator, access: None },
    Actor { name: "agent", part: Part::Plain, access: SUPPORT },
    Actor { name: "biller", part: Part::Plain, access: Some(("agents", "billing")) },
    Actor { name: "marketer", part: Part::Plain, access: Some(("agents", "marketing")) },
    Actor { name: "reader", part: Part::Plain, access: Some(("readers", "support")) },
    Actor { name: "auditor", part: Part::Plain, access: Some(("auditors", "audit")) },
    Actor { name: "newcomer", part: Part::Plain, access: None },
    Actor { name: "applicant", part: Part::Waiting(WorkflowStage::Submitted), access: SUPPORT },
    Actor { name: "candidate", part: Part::Waiting(WorkflowStage::Signed), access: SUPPORT },
    Actor { name: "unverified", part: Part::Unverified, access: SUPPORT },
    Actor { name: "no-nda", part: Part::NoNda, access: SUPPORT },
    Actor { name: "unacknowledged", part: Part::Unacknowledged, access: SUPPORT },
    Actor { name: "unprotected", part: Part::Unprotected, access: SUPPORT },
    Actor { name: "revoked", part: Part::Revoked, access: SUPPORT },
    Actor { name: "leaver", part: Part::Leaver, access: SUPPORT },
    Actor { name: "first-login", part: Part::FirstLogin, access: SUPPORT },
    Actor { name: "service", part: Part::Service, access: None },
];

impl Actor {
    pub fn named(name: &str) -> Option<&'static Self> {
        ACTORS.iter().find(|actor| actor.name == name)
    }

    /// Returns the role that it has directly.
    pub const fn role(&self) -> Option<Role> {
        match self.part {
            Part::Administrator => Some(Role::TenantAdmin),
            Part::Service => Some(Role::Reader),
            _ => None,
        }
    }

    /// Returns the stage at which its request stays, so that probes can try to skip the next approver.
    pub const fn waits_at(&self) -> Option<WorkflowStage> {
        match self.part {
            Part::Waiting(stage) => Some(stage),
            Part::Unverified => Some(WorkflowStage::Approved),
            _ => None,
        }
    }
}

/// The probes' tenant in one version of the control plane.
pub(super) struct Cast {
    pub control: Arc<ControlState>,
    pub tenant: Arc<Tenant>,
    /// The time, in Unix milliseconds.
    pub now_ms: u64,
    secret: Secret,
}

impl Cast {
    /// Returns `None` before the probes are set up.
    pub fn of(node: &Node) -> Option<Self> {
        let control = node.control();
        let tenant = Arc::clone(control.tenants.get(&control.probe_tenant?)?);
        let secret = control.session_keys.first()?.secret.derive("holdfast probes 1");
        Some(Self { control, tenant, now_ms: node.world.clock.wall_ms(), secret })
    }

    /// Returns an actor's login. If another tenant has the usual one, it gets an unpredictable suffix.
    pub fn login(&self, name: &str) -> String {
        let usual = format!("probe-{name}");
        let holder = self.control.user_ids.get(&usual).and_then(|id| self.control.users.get(id));
        if holder.is_none_or(|account| account.tenant == self.tenant.id) {
            return usual;
        }
        format!("{usual}-{}", hex::encode(&self.secret.derive(&usual).as_bytes()[..6]))
    }

    /// Returns an actor's stored account, and never one of another tenant.
    pub fn account(&self, name: &str) -> Option<&Account> {
        self.control.user(&self.login(name)).map(|account| &**account).filter(|one| one.tenant == self.tenant.id)
    }

    pub fn id(&self, name: &str) -> Option<UserId> {
        self.account(name).map(|account| account.id)
    }

    pub fn password(&self, account: &Account) -> String {
        format!("Pr0be-{}", hex::encode(self.credential(account).as_bytes()))
    }

    /// Returns the settings of the service account as if it were renewed now, and its secret.
    pub fn service(&self, account: &Account) -> Option<(ServiceAccount, String)> {
        let networks = vec![ADDRESS.to_string().parse::<Network>().ok()?];
        let expires_ms = self.now_ms + LIFETIME_MS_MAX;
        let mut service = ServiceAccount { owner: self.id("owner")?, expires_ms, networks, secrets: Vec::new() };
        let token = service.rotate(&account.login, self.now_ms, &Derived(self.credential(account)));
        Some((service, token))
    }

    /// Returns a bearer token of an actor, bound to [`ADDRESS`].
    pub fn token(&self, node: &Node, actor: &Actor, has_second_factor: bool) -> Option<String> {
        let stored = self.account(actor.name)?;
        let effective = self.control.effective_account(stored.id, self.now_ms)?;
        let account = match actor.part {
            Part::Service => return self.service(stored).map(|(_, token)| token),
            // The stored epoch does not reflect the revocation, so the token equals one that was issued before it.
            Part::Revoked => stored,
            _ => &*effective,
        };
        let id = identity::session::generate_id(node.region.id, &*node.world.entropy);
        Some(node.session_keys()?.issue(account, ADDRESS, has_second_factor, self.now_ms, SESSION_MS, id).token)
    }

    fn credential(&self, account: &Account) -> Secret {
        self.secret.derive(&format!("{}/{}", account.login, account.epoch))
    }
}

/// The bytes of a derived secret, in place of random ones.
struct Derived(Secret);

impl Entropy for Derived {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.copy_from_slice(&self.0.as_bytes()[..bytes.len()]);
    }
}
