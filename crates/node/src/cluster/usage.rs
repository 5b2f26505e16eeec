//! The sizes of tenants and their slow requests. Operators see these, so they never have a key, a filter or a value.

use super::ClusterOverview;
use super::counters::is_tenant_data_route;
use crate::types::{ClusterUsage, SlowRequest, TenantSize};
use api::ApiResult;
use api::types::Requester;
use futures::future::join_all;
use identity::Action;
use model::TenantId;
use replica::Node;
use replica::call::{Call, CallRegistry};
use replica::wait::run_blocking;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use transport::Peer;

const RESOURCE: &str = "usage";
/// Older requests are dropped.
const SLOW_REQUESTS_MAX: usize = 100;
/// Smaller tenants are left out.
const TENANTS_MAX: usize = 100;

/// The bytes of tables, by the names of tenant and table.
type TableSizes = BTreeMap<String, BTreeMap<String, u64>>;

#[derive(Serialize, Deserialize)]
struct ReadUsage;

impl Call for ReadUsage {
    const NAME: &'static str = "cluster.usage";
    const CROSSES_REGIONS: bool = true;
    type Response = (TableSizes, Vec<SlowRequest>);
}

pub(crate) fn register(calls: &mut CallRegistry, topic: &Arc<ClusterOverview>) {
    calls.register(topic, |topic, _: Peer, ReadUsage| async move {
        run_blocking(move || (local_table_sizes(&topic.node), Vec::from(topic.slow_requests.lock().clone()))).await.ok()
    });
}

impl ClusterOverview {
    pub(crate) fn record_slow_request(&self, slow: &api::SlowRequestInfo<'_>) {
        let control = self.node.control();
        let is_tenant_request = slow.tenant != TenantId::PLATFORM && is_tenant_data_route(slow.route);
        let Some(tenant) = control.tenants.get(&slow.tenant).filter(|_| is_tenant_request) else { return };
        // The path is the client's text, so only the name of an existing table is kept.
        let table = slow.path.and_then(|path| tenant.table(path.split('/').nth(5)?));
        let mut slow_requests = self.slow_requests.lock();
        slow_requests.truncate(SLOW_REQUESTS_MAX - 1);
        slow_requests.push_front(SlowRequest {
            at_ms: self.node.world.clock.wall_ms(),
            took_ms: slow.elapsed.as_millis() as u64,
            node: self.node.local.name.clone(),
            tenant: tenant.name.clone(),
            table: table.map(|table| table.name.clone()),
            route: format!("{} {}", slow.method, slow.route),
            status: slow.status,
            id: format!("{:032x}", slow.id),
        });
    }

    pub(super) async fn usage(&self, requester: &Requester) -> ApiResult<ClusterUsage> {
        let node = &*self.node;
        node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        node.audit_view(requester, RESOURCE).await?;
        let cluster = node.cluster();
        let mut requests = Vec::new();
        for (_, member) in cluster.nodes() {
            requests.push(async move { node.call(member.id, &ReadUsage).await.map_err(|_| member.name.clone()) });
        }
        let responses = join_all(requests).await;
        let silent = responses.iter().filter_map(|response| response.as_ref().err().cloned()).collect();
        let (sizes, slow): (Vec<_>, Vec<_>) = responses.into_iter().flatten().unzip();
        let mut slow = slow.concat();
        slow.sort_by_key(|request| Reverse(request.at_ms));
        slow.truncate(SLOW_REQUESTS_MAX);
        let mut size_queries = Vec::new();
        for (tenant, tables) in largest_tenants(sizes) {
            size_queries.push(async move {
                TenantSize { recordings_bytes: self.recordings_bytes(&tenant).await, tenant, tables }
            });
        }
        let tenants = join_all(size_queries).await;
        let tenant_names: BTreeSet<String> =
            tenants.iter().map(|size| &size.tenant).chain(slow.iter().map(|call| &call.tenant)).cloned().collect();
        node.audit_tenant_views(requester, RESOURCE, tenant_names).await?;
        Ok(ClusterUsage { tenants, slow, silent })
    }

    async fn recordings_bytes(&self, tenant: &str) -> Option<u64> {
        let id = self.node.control().tenant(tenant).filter(|tenant| tenant.allows_region(self.node.region.id))?.id;
        self.recordings.stored_bytes(id).await.ok()
    }
}

/// Measures the tenants that this node holds.
fn local_table_sizes(node: &Node) -> TableSizes {
    let control = node.control();
    let mut sizes = TableSizes::new();
    for data_group in node.data_groups.values().filter(|data_group| data_group.group.applied_index().is_some()) {
        for tenant in
            control.tenants.values().filter(|tenant| tenant.id != TenantId::PLATFORM && !control.is_deleted(tenant.id))
        {
            if tenant.allows_region(node.region.id) && data_group.machine.owns(node.tenant_partition(tenant.id)) {
                let tables = tenant.tables.iter().filter(|table| !table.is_bucket());
                let tables =
                    tables.map(|table| (table.name.clone(), data_group.machine.table_bytes(tenant.id, table.id)));
                sizes.insert(tenant.name.clone(), tables.collect());
            }
        }
    }
    largest_tenants(vec![sizes]).into_iter().collect()
}

/// Returns the largest copy of each of the largest tenants.
fn largest_tenants(node_sizes: Vec<TableSizes>) -> Vec<(String, BTreeMap<String, u64>)> {
    let mut copies: Vec<_> = node_sizes.into_iter().flatten().collect();
    let mut seen = BTreeSet::new();
    copies.sort_by_cached_key(|(_, tables)| Reverse(tables.values().sum::<u64>()));
    copies.into_iter().filter(|(tenant, _)| seen.insert(tenant.clone())).take(TENANTS_MAX).collect()
}
