//! The events that a session may search, and whether it may still see a result that is fetched later.

use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use archive::{Archive, AuditScope, Span, Tenants};
use identity::{Action, Session};
use model::TenantId;
use replica::Node;
use replica::auth::authorize::NONEXISTENT_TENANT;
use replica::release::TenantConsent;
use replica::release::entries::can_read_all_tables;
use std::sync::Arc;

/// The name that stands for all tenants.
pub(super) const ALL_TENANTS: &str = "*";

#[derive(Clone)]
pub(super) struct SearchScope {
    pub(super) tenants: Tenants,
    /// The audit log entries that the session may read.
    pub(super) audit: AuditScope,
    /// The name of the searched tenant, or [`ALL_TENANTS`].
    pub(super) name: String,
    /// The number of strict tenants that a search of all leaves out.
    excluded_tenants: usize,
}

impl SearchScope {
    pub(super) async fn authorise(
        node: &Node,
        requester: &Requester,
        requested: Option<&str>,
        archive: Option<&Archive>,
    ) -> ApiResult<Self> {
        let session_tenant = requester.session.tenant();
        node.authorize(requester, Action::EventSearch, session_tenant, "events").await?;
        let session_name = node.tenant_name(session_tenant).ok_or(Problem::not_found("tenant"))?;
        let name = requested.unwrap_or(&session_name);
        if session_tenant == TenantId::PLATFORM {
            permit_platform(node, requester, name).await?;
        } else {
            // To this session, other tenants do not exist. The attempt is audited.
            node.authorize_tenant(requester, name).await?;
        }
        let selected = if name == ALL_TENANTS { Tenants::All } else { Tenants::one(name) };
        let consent = TenantConsent::for_session(node, &requester.session);
        let excluded_tenants = if name == ALL_TENANTS { consent.refusing_tenant_count() } else { 0 };
        let tenants = if excluded_tenants == 0 { selected.clone() } else { admitting_tenants(node, &consent, archive) };
        // A query cannot leave out tables or fields, so a limited auditor finds no entries about records.
        let full = if can_read_all_tables(node, &requester.session) { selected } else { Tenants::none() };
        // Sessions that handle incidents may see the audit log entries of their own tenant that do not name records.
        let without_records =
            if tenants.contains(&session_name) { Tenants::one(&session_name) } else { Tenants::none() };
        Ok(Self { tenants, audit: AuditScope { full, without_records }, name: name.to_owned(), excluded_tenants })
    }

    /// Returns whether a session may see all of these events now.
    pub(super) fn is_visible_to(&self, node: &Node, session: &Session) -> bool {
        let control = node.control();
        let capability = node.capability(session);
        let consent = TenantConsent::for_session(node, session);
        let is_visible = |name: &str| {
            let id = control.tenant_ids.get(name).copied().unwrap_or(NONEXISTENT_TENANT);
            consent.admits(name) && capability.check_tenant(Action::EventSearch, id).is_ok()
        };
        let has_tenants = match &self.tenants {
            Tenants::All => control.tenants.values().all(|tenant| is_visible(tenant.name.as_str())),
            Tenants::Only(names) => names.iter().all(|name| is_visible(name)),
        };
        has_tenants && (self.audit.full == Tenants::none() || can_read_all_tables(node, session))
    }

    /// Returns the notes about events that a job leaves out, if it reads these audit logs.
    pub(super) fn notes(&self, audit: &AuditScope) -> Vec<String> {
        let count = self.excluded_tenants;
        let remedy = TenantConsent::REMEDY;
        let strict = format!("the events of tenants in strict mode were left out ({count}): {remedy}");
        exclusion_note(&self.tenants, audit).into_iter().chain((count > 0).then_some(strict)).collect()
    }
}

/// Checks that a session of the platform may search the events of a tenant, or of [`ALL_TENANTS`].
async fn permit_platform(node: &Node, requester: &Requester, name: &str) -> ApiResult<()> {
    let control = node.control();
    let resource = format!("tenants/{name}/events");
    let tenants: Vec<TenantId> = if name == ALL_TENANTS {
        control.tenants.keys().copied().collect()
    } else {
        vec![control.tenant(name).ok_or(Problem::not_found("tenant"))?.id]
    };
    for tenant in tenants {
        node.authorize(requester, Action::EventSearch, tenant, &resource).await?;
    }
    if name == ALL_TENANTS || TenantConsent::for_session(node, &requester.session).admits(name) {
        return Ok(());
    }
    let detail =
        format!("{name} is in strict mode, so the platform cannot search its events: {}", TenantConsent::REMEDY);
    Err(node.deny(requester, resource, "strict mode", Problem::forbidden(detail)).await)
}

/// Returns the tenants that admit a session. The archive may have events under names that are no tenant's.
fn admitting_tenants(node: &Node, consent: &TenantConsent, archive: Option<&Archive>) -> Tenants {
    let control = node.control();
    let existing = control.tenants.values().map(|tenant| Arc::<str>::from(tenant.name.as_str()));
    let archived = archive.into_iter().flat_map(|archive| archive.tenants(Span::ALL));
    Tenants::Only(existing.chain(archived).filter(|name| consent.admits(name)).collect())
}

/// Returns a note about excluded audit log entries, whether or not there are any, so that it reveals nothing.
fn exclusion_note(tenants: &Tenants, audit: &AuditScope) -> Option<String> {
    // The cases: all is visible; one's own tenant is searched; another one is; all tenants are.
    let excluded = if audit.full == Tenants::All || audit.full == *tenants {
        return None;
    } else if audit.without_records == *tenants {
        "entries of the audit log that name records"
    } else if audit.without_records == Tenants::none() {
        "entries of the tenant's audit log"
    } else {
        "entries of other tenants' audit logs, and those of one's own that name records,"
    };
    Some(format!("{excluded} were left out: they are for the role auditor without a limit on tables"))
}
