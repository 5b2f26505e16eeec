//! Handlers for tenants and their quotas.

use super::Catalog;
use crate::types::{NewTenant, Quota as QuotaView, TenantChanges, TenantList, TenantView};
use api::ApiResult;
use api::headers::ConditionalHeaders;
use api::problem::Problem;
use api::types::Requester;
use identity::Action;
use machine::control::etag::TaggedObject;
use machine::control::{ControlCommand, ControlOutcome};
use model::{Quota, Tenant, TenantId};
use replica::Node;
use replica::audit_log::record::with_resource_and_values;
use replica::problems::internal_problem;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The highest continuity class, for tenants that can wait longest.
const CONTINUITY_CLASS_MAX: u8 = 3;
/// The allowed quotas of requests per second.
const REQUEST_QUOTA_RANGE: RangeInclusive<u32> = 1..=1_000_000;
/// The allowed quotas of bytes per second.
const BYTE_QUOTA_RANGE: RangeInclusive<u64> = 1_000..=1_000_000_000_000;

impl Catalog {
    pub async fn create_tenant(&self, requester: &Requester, request: NewTenant) -> ApiResult<TenantView> {
        let resource = format!("tenants/{}", request.name);
        self.node.authorize(requester, Action::TenantManage, TenantId::PLATFORM, &resource).await?;
        let allowed_regions = if request.allowed_regions.is_empty() {
            self.node.serving_regions()
        } else {
            let region = |name: &String| self.node.cluster().region_by_name(name).map(|region| region.id);
            let region_ids: Option<Vec<_>> = request.allowed_regions.iter().map(region).collect();
            let region_names =
                || self.node.cluster().regions.iter().map(|region| region.name.as_str()).collect::<Vec<_>>().join(", ");
            let region_ids = region_ids
                .ok_or_else(|| Problem::invalid("allowed_regions", format!("the cluster has {}", region_names())))?;
            // Removes duplicates but keeps the order, because the first region is the home region.
            let mut seen = BTreeSet::new();
            region_ids.into_iter().filter(|region| seen.insert(*region)).collect()
        };
        if request.continuity_class > CONTINUITY_CLASS_MAX {
            return Err(Problem::invalid("continuity_class", format!("0 to {CONTINUITY_CLASS_MAX}")));
        }
        if self
            .node
            .control()
            .tenant_ids
            .get(&request.name)
            .is_some_and(|tenant| self.node.control().is_deleted(*tenant))
        {
            return Err(Problem::conflict("a tenant of this name was deleted, and the audit log still has the name"));
        }
        let values = serde_json::json!({"name": request.name, "allowed_regions": request.allowed_regions, "continuity_class": request.continuity_class});
        let draft =
            with_resource_and_values(self.node.caller_draft(requester, audit::Action::TenantCreate), resource, &values);
        let command = ControlCommand::CreateTenant {
            name: request.name,
            allowed_regions,
            continuity_class: request.continuity_class,
            draft,
        };
        match self.node.execute_control(&command, "tenant").await? {
            ControlOutcome::Tenant(tenant) => Ok(tenant_view(&self.node, &tenant)),
            other => Err(internal_problem("a tenant command had an unexpected result", &format!("{other:?}"))),
        }
    }

    /// Lists the tenants that the session may see, by name.
    pub async fn list_tenants(&self, requester: &Requester) -> ApiResult<TenantList> {
        let capability = self.node.capability(&requester.session);
        let control = self.node.control();
        let is_visible = |tenant: &&Arc<Tenant>| {
            !control.is_deleted(tenant.id) && capability.check_tenant(Action::TenantRead, tenant.id).is_ok()
        };
        let mut tenants: Vec<_> =
            control.tenants.values().filter(is_visible).map(|tenant| tenant_view(&self.node, tenant)).collect();
        tenants.sort_by(|a, b| a.name.cmp(&b.name));
        self.node.audit_view(requester, "tenants").await?;
        Ok(TenantList { tenants })
    }

    pub async fn get_tenant(&self, requester: &Requester, name: &str) -> ApiResult<TenantView> {
        let existing = self.node.control().tenant(name).cloned();
        let capability = self.node.capability(&requester.session);
        match existing.filter(|tenant| capability.check_tenant(Action::TenantRead, tenant.id).is_ok()) {
            Some(tenant) => {
                self.node.audit_view(requester, &format!("tenants/{}", tenant.name)).await?;
                Ok(tenant_view(&self.node, &tenant))
            }
            None => {
                let resource =
                    format!("tenants/{}", name.chars().take(model::limit::NAME_BYTES_MAX).collect::<String>());
                Err(self.node.deny(requester, resource, "no such tenant", Problem::not_found("tenant")).await)
            }
        }
    }

    pub async fn change_tenant(
        &self,
        requester: &Requester,
        name: &str,
        changes: TenantChanges,
        conditions: &ConditionalHeaders,
    ) -> ApiResult<TenantView> {
        let resource = format!("tenants/{name}");
        self.node.authorize(requester, Action::TenantManage, TenantId::PLATFORM, &resource).await?;
        let existing = self.node.control().tenant(name).filter(|tenant| tenant.id != TenantId::PLATFORM).cloned();
        let tenant = existing.ok_or(Problem::not_found("tenant"))?;
        let expected = self.node.expect_tag(conditions, TaggedObject::Quota(tenant.id)).await?;
        let Some(requested) = changes.quota else { return Ok(tenant_view(&self.node, &tenant)) };
        let check_range = |name: &str, is_within: bool, minimum: u64, maximum: u64| match is_within {
            true => Ok(()),
            false => Err(Problem::invalid(format!("quota.{name}"), format!("{minimum} to {maximum}, or none"))),
        };
        let QuotaView { requests_per_second, bytes_per_second, stored_bytes } = requested;
        let is_within = requests_per_second.is_none_or(|requests| REQUEST_QUOTA_RANGE.contains(&requests));
        check_range(
            "requests_per_second",
            is_within,
            u64::from(*REQUEST_QUOTA_RANGE.start()),
            u64::from(*REQUEST_QUOTA_RANGE.end()),
        )?;
        let is_within = bytes_per_second.is_none_or(|bytes| BYTE_QUOTA_RANGE.contains(&bytes));
        check_range("bytes_per_second", is_within, *BYTE_QUOTA_RANGE.start(), *BYTE_QUOTA_RANGE.end())?;
        let draft = self.node.caller_draft(requester, audit::Action::TenantUpdate);
        let draft = with_resource_and_values(draft, resource, &serde_json::json!(changes));
        let quota = Quota { requests_per_second, bytes_per_second, stored_bytes };
        let refusal_draft = draft.clone();
        let command = match stored_bytes {
            None => ControlCommand::SetQuota { tenant: tenant.id, quota, draft },
            Some(stored_bytes) => ControlCommand::SetStorageQuota { tenant: tenant.id, quota, stored_bytes, draft },
        };
        match self.node.execute_control_if_match(expected, (command, refusal_draft), "quota").await? {
            ControlOutcome::Tenant(tenant) => Ok(tenant_view(&self.node, &tenant)),
            other => Err(internal_problem("a quota command had an unexpected result", &format!("{other:?}"))),
        }
    }
}

pub(crate) fn tenant_view(node: &Node, tenant: &Tenant) -> TenantView {
    let control = node.control();
    TenantView {
        id: tenant.id.get(),
        name: tenant.name.clone(),
        allowed_regions: tenant.allowed_regions.iter().map(|region| node.region_name(*region)).collect(),
        continuity_class: tenant.continuity_class,
        quota: quota_view(control.quotas.get(&tenant.id).copied().unwrap_or_default()),
        etag: control.etag(&TaggedObject::Quota(tenant.id)).unwrap_or_default(),
    }
}

fn quota_view(quota: Quota) -> QuotaView {
    let Quota { requests_per_second, bytes_per_second, stored_bytes } = quota;
    QuotaView { requests_per_second, bytes_per_second, stored_bytes }
}
