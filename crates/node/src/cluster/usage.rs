//! The sizes of tenants and their slow requests. Operators see these, so they never have a key, a filter or a value.

use super::Overview;
use super::reading::is_for_data;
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
const SLOW_MAX: usize = 100;
/// Smaller tenants are left out.
const TENANTS_MAX: usize = 100;

/// The bytes of tables, by the names of tenant and table.
type Sizes = BTreeMap<String, BTreeMap<String, u64>>;

#[derive(Serialize, Deserialize)]
struct ReadUsage;

impl Call for ReadUsage {
    const NAME: &'static str = "cluster.usage";
    const CROSSES_REGIONS: bool = true;
    type Response = (Sizes, Vec<SlowRequest>);
}

pub(crate) fn register(calls: &mut CallRegistry, topic: &Arc<Overview>) {
    calls.register(topic, |topic, _: Peer, ReadUsage| async move {
        run_blocking(move || (measure(&topic.node), Vec::from(topic.slow.lock().clone()))).await.ok()
    });
}

impl Overview {
    pub(crate) fn note_slow(&self, slow: &api::SlowRequestInfo<'_>) {
        let control = self.node.control();
        let is_wanted = slow.tenant != TenantId::PLATFORM && is_for_data(slow.route);
        let Some(tenant) = control.tenants.get(&slow.tenant).filter(|_| is_wanted) else { return };
        // The path is the client's text, so only the name of an existing table is kept.
        let table = slow.path.and_then(|path| tenant.table(path.split('/').nth(5)?));
        let mut kept = self.slow.lock();
        kept.truncate(SLOW_MAX - 1);
        kept.push_front(SlowRequest {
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

    pub(super) async fn usage(&self, who: &Requester) -> ApiResult<ClusterUsage> {
        let node = &*self.node;
        node.authorize(who, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        node.audit_view(who, RESOURCE).await?;
        let cluster = node.cluster();
        let mut asked = Vec::new();
        for (_, member) in cluster.nodes() {
            asked.push(async move { node.call(member.id, &ReadUsage).await.map_err(|_| member.name.clone()) });
        }
        let responses = join_all(asked).await;
        let silent = responses.iter().filter_map(|response| response.as_ref().err().cloned()).collect();
        let (sizes, slow): (Vec<_>, Vec<_>) = responses.into_iter().flatten().unzip();
        let mut slow = slow.concat();
        slow.sort_by_key(|request| Reverse(request.at_ms));
        slow.truncate(SLOW_MAX);
        let mut counted = Vec::new();
        for (tenant, tables) in largest(sizes) {
            counted.push(async move {
                TenantSize { recordings_bytes: self.recordings_bytes(&tenant).await, tenant, tables }
            });
        }
        let tenants = join_all(counted).await;
        let named: BTreeSet<String> =
            tenants.iter().map(|size| &size.tenant).chain(slow.iter().map(|call| &call.tenant)).cloned().collect();
        node.audit_tenant_views(who, RESOURCE, named).await?;
        Ok(ClusterUsage { tenants, slow, silent })
    }

    async fn recordings_bytes(&self, tenant: &str) -> Option<u64> {
        let id = self.node.control().tenant(tenant).filter(|tenant| tenant.allows_region(self.node.region.id))?.id;
        self.recordings.stored_bytes(id).await.ok()
    }
}

/// Measures the tenants that this node holds.
fn measure(node: &Node) -> Sizes {
    let control = node.control();
    let mut sizes = Sizes::new();
    for data in node.data_groups.values().filter(|data| data.group.applied_index().is_some()) {
        for tenant in control.tenants.values().filter(|one| one.id != TenantId::PLATFORM && !control.is_deleted(one.id))
        {
            if tenant.allows_region(node.region.id) && data.machine.owns(node.tenant_partition(tenant.id)) {
                let tables = tenant.tables.iter().filter(|table| !table.is_bucket());
                let tables = tables.map(|table| (table.name.clone(), data.machine.table_bytes(tenant.id, table.id)));
                sizes.insert(tenant.name.clone(), tables.collect());
            }
        }
    }
    largest(vec![sizes]).into_iter().collect()
}

/// Returns the largest copy of each of the largest tenants.
fn largest(of_nodes: Vec<Sizes>) -> Vec<(String, BTreeMap<String, u64>)> {
    let mut copies: Vec<_> = of_nodes.into_iter().flatten().collect();
    let mut seen = BTreeSet::new();
    copies.sort_by_cached_key(|(_, tables)| Reverse(tables.values().sum::<u64>()));
    copies.into_iter().filter(|(tenant, _)| seen.insert(tenant.clone())).take(TENANTS_MAX).collect()
}
