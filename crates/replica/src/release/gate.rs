//! The rights of a request at the time of its response, and the consent of strict tenants to the platform's staff.

use crate::auth::authorize::NONEXISTENT_TENANT;
use crate::auth::session::AuthSnapshot;
use crate::node::Node;
use crate::problems::RETRY_AFTER;
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::Requester;
use identity::Session;
use identity::strict::DelegationScope;
use machine::control::ControlState;
use machine::control::instructions::SECURITY_PURPOSE;
use model::TenantId;
use std::sync::Arc;

/// A request that returns values. The handler opens it first, and confirms it after it has last waited.
pub struct ReleaseGate<'a> {
    pub(super) node: &'a Node,
    pub(super) requester: &'a Requester,
    snapshot: AuthSnapshot,
}

/// The tenants that admit a session to their events and audit values at one time. It only restricts the platform's
/// staff, and replaces no permission.
pub struct TenantConsent {
    control: Arc<ControlState>,
    is_staff: bool,
    has_second_factor: bool,
    now_ms: u64,
}

impl<'a> ReleaseGate<'a> {
    pub fn open(node: &'a Node, requester: &'a Requester) -> Self {
        Self { node, requester, snapshot: AuthSnapshot::take(node) }
    }

    /// Checks that the session still exists, and has the rights with which the response was built.
    pub async fn confirm(&self) -> ApiResult<()> {
        if !self.snapshot.is_outdated(self.node) {
            return Ok(());
        }
        let session = Box::pin(self.node.verify_session(&self.requester.caller)).await?;
        let previous = self.requester.session.account();
        let current = session.account();
        let is_same = previous.grants == current.grants
            && (previous.must_change, previous.is_factor_required) == (current.must_change, current.is_factor_required);
        if is_same { Ok(()) } else { Err(rights_changed_problem()) }
    }
}

impl TenantConsent {
    /// The way by which a tenant admits the platform's staff, for messages.
    pub const REMEDY: &'static str = "the tenant can allow it with `holdfast strict delegate values --for 8h`, for \
                                      sessions with a second factor, and its agreement must name the purpose `security`";

    pub fn for_session(node: &Node, session: &Session) -> Self {
        Self {
            control: node.control(),
            is_staff: session.tenant() == TenantId::PLATFORM,
            has_second_factor: session.has_second_factor(),
            now_ms: node.world.clock.wall_ms(),
        }
    }

    /// Returns whether a tenant admits the session. Deleted tenants keep their mode; unknown ones have the cluster's.
    pub fn admits(&self, tenant: &str) -> bool {
        self.admits_if(tenant, |id| {
            !self.control.needs_instructions(id)
                || self.control.instructed_categories(id, SECURITY_PURPOSE, self.now_ms).is_ok()
        })
    }

    /// Returns whether a tenant also admits the session to the values of its records in the audit log.
    pub fn admits_values(&self, tenant: &str) -> bool {
        self.admits_if(tenant, |id| self.control.security_purpose_access(id, self.now_ms).1)
    }

    fn admits_if(&self, tenant: &str, is_instructed: impl FnOnce(TenantId) -> bool) -> bool {
        let id = self.control.tenant_ids.get(tenant).copied().unwrap_or(NONEXISTENT_TENANT);
        if !self.is_staff || id == TenantId::PLATFORM {
            return true;
        }
        let is_delegated =
            self.has_second_factor && self.control.admits_platform(id, DelegationScope::Values, self.now_ms);
        (!self.control.is_strict(id) || is_delegated) && is_instructed(id)
    }

    /// Returns the number of tenants that do not admit the session.
    pub fn refusing_tenant_count(&self) -> usize {
        self.control.tenants.values().filter(|tenant| !self.admits(&tenant.name)).count()
    }
}

/// Returns the problem of a response that was built with rights which have changed since.
pub fn rights_changed_problem() -> Problem {
    let detail = "the session's rights changed while the response was built: retry";
    Problem::unavailable(UnavailableReason::Timeout, detail, RETRY_AFTER)
}
