//! The Core API of a node: the routes of all topics, behind one gateway.

use crate::topics::Topics;
use crate::{cluster, console, keys};
use api::relay::{RelayError, RelayedRequest, RelayedResponse, TenantLocation};
use api::types::{Caller, Requester, TraceParent};
use api::{AllowedOrigins, ApiResult, Router, Routes};
use model::TenantId;
use model::topology::RegionState;
use parking_lot::Mutex;
use replica::Node;
use replica::telemetry::trace;
use siem::detection::backpressure::Backpressure;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tracing::Span;

/// The number of request ids that are generated with one system call.
const ID_BATCH_SIZE: usize = 32;

pub static ROUTES: LazyLock<Routes<Topics>> = LazyLock::new(|| {
    Routes::<Topics>::default()
        .with_topic(store::records::routes::router(), |topics| &topics.records)
        .with_topic(store::catalog::routes::router(), |topics| &topics.catalog)
        .with_topic(recordings::routes::router(), |topics| &topics.recordings)
        .with_topic(recordings::routes::feed_router(), |topics| &topics.bucket_feed)
        .with_topic(store::retention::routes::router(), |topics| &topics.retention)
        .with_topic(iam::accounts::routes::router(), |topics| &topics.accounts)
        .with_topic(iam::access::routes::router(), |topics| &topics.workflow)
        .with_topic(iam::audit::routes::router(), |topics| &topics.auditor)
        .with_topic(siem::ingest::routes::router(), |topics| &topics.ingestion)
        .with_topic(siem::search::routes::router(), |topics| &topics.search)
        .with_topic(siem::detection::routes::router(), |topics| &topics.detection)
        .with_topic(siem::incidents::routes::router(), |topics| &topics.incidents)
        .with_topic(siem::sources::routes::router(), |topics| &topics.ingestion.sources)
        .with_topic(siem::blocks::routes::router(), |topics| &topics.blocks)
        .with_topic(backup::schedule::routes::router(), |topics| &topics.backups)
        .with_topic(cluster::routes::router(), |topics| &topics.overview)
        .with_topic(crate::settings::routes::router(), |topics| &topics.settings)
        .with_topic(crate::status::routes::router(), |topics| &topics.status)
        .with_topic(topology::routes::router(), |topics| &topics.topology)
        .with_topic(keys::routes::router(), |topics| &topics.rotations)
        .with_topic(controls::registers::routes::router(), |topics| &topics.registers)
        .with_topic(controls::probes::routes::router(), |topics| &topics.prober)
        .with_topic(controls::status::routes::router(), |topics| &topics.assessor)
        .with_topic(controls::sites::routes::router(), |topics| &topics.sites)
        .with_topic(controls::processing::routes::router(), |topics| &topics.processing)
        .with_topic(controls::subjects::routes::router(), |topics| &topics.subjects)
        .with_topic(controls::releases::routes::router(), |topics| &topics.releases)
        .with_topic(controls::continuity::routes::router(), |topics| &topics.continuity)
        .with_topic(controls::reports::routes::router(), |topics| &topics.reports)
        .with_undocumented(console::router())
});

/// Returns the router of a node, which web pages of `origins` may call too, and its gateway.
pub fn router(topics: &Topics, origins: AllowedOrigins) -> (Router, Arc<dyn api::Gateway>) {
    let gateway = Arc::new(NodeGateway {
        search: Arc::clone(&topics.search),
        overview: Arc::clone(&topics.overview),
        node: Arc::clone(&topics.node),
        request_ids: Mutex::default(),
        backpressure: Backpressure::default(),
    });
    let router = ROUTES.router(topics, Arc::clone(&gateway) as _, origins);
    topics.relay_receiver.set_router(&router);
    (router, gateway)
}

struct NodeGateway {
    search: Arc<siem::search::Search>,
    overview: Arc<cluster::ClusterOverview>,
    node: Arc<Node>,
    request_ids: Mutex<Vec<u128>>,
    backpressure: Backpressure,
}

#[async_trait::async_trait]
impl api::Gateway for NodeGateway {
    async fn authenticate(&self, caller: Caller) -> ApiResult<Requester> {
        // Before the session is verified, because it may end meanwhile.
        let wait = self.backpressure.delay(&self.node, caller.credential().unwrap_or_default());
        if !wait.is_zero() {
            self.node.metrics.backpressure_seconds.inc_by(wait.as_secs_f64());
            tokio::time::sleep(wait).await;
        }
        self.node.authenticate(caller).await
    }

    fn monotonic(&self) -> Duration {
        self.node.world.clock.monotonic()
    }

    fn request_id(&self) -> u128 {
        let mut ids = self.request_ids.lock();
        if ids.is_empty() {
            let mut random = [[0; 16]; ID_BATCH_SIZE];
            self.node.world.entropy.fill(random.as_flattened_mut());
            ids.extend(random.map(u128::from_be_bytes));
        }
        ids.pop().expect("the batch of ids was just refilled")
    }

    fn record_metrics(&self, method: &'static str, route: &str, status: u16, elapsed: Duration) {
        self.node.metrics.requests.with_label_values(&[method, route, status_label(status)]).inc();
        self.node.metrics.request_seconds.with_label_values(&[method, route]).observe(elapsed.as_secs_f64());
    }

    fn record_slow_request(&self, slow: &api::SlowRequestInfo<'_>) {
        self.overview.record_slow_request(slow);
    }

    fn record_traffic(&self, tenant: TenantId, bytes: u64) {
        if let Some(quota) = self.node.control().quotas.get(&tenant) {
            self.node.auth.quota_usage.spend_bytes(self.node.world.clock.monotonic(), tenant, *quota, bytes);
        }
    }

    fn is_stopping(&self) -> bool {
        self.node.stopping.load(Ordering::Acquire)
    }

    fn start_span(&self, span: &Span, parent: Option<TraceParent>) -> Option<TraceParent> {
        trace::start_request_span(span, parent)
    }

    fn tenant_name(&self, tenant: TenantId) -> Option<String> {
        self.node.tenant_name(tenant)
    }

    fn topology_epoch(&self) -> u64 {
        self.node.known_topology.with(|topology| topology.epoch)
    }

    fn is_region_closing(&self) -> bool {
        self.node
            .known_topology
            .with(|topology| topology.regions.get(&self.node.region.id) == Some(&RegionState::Leaving))
    }

    fn leader_url(&self, tenant: TenantId, is_relayed: bool) -> Option<String> {
        let node = &self.node;
        let group = &self.node.tenant_group(tenant).group;
        let leader = group.leader().filter(|id| (is_relayed || *id != node.local.id) && node.holds(group.id()))?;
        node.known_topology.with(|topology| Some(format!("https://{}", topology.cluster.node(leader)?.1.api)))
    }

    fn tenant_location(&self, tenant: &str) -> TenantLocation {
        if tenant == api::relay::ARCHIVE_TENANT {
            return if self.topology_epoch() > 0 && self.search.is_takeover_pending() {
                TenantLocation::Elsewhere
            } else {
                TenantLocation::Here { version: (0, 0, 0), may_move: false }
            };
        }
        // An unknown tenant is refused here. If it is created meanwhile, its location differs, and a read is retried.
        let unknown = TenantLocation::Here { version: (u16::MAX, 0, 0), may_move: true };
        self.node.control().tenant_ids.get(tenant).map_or(unknown, |tenant| self.node.tenant_location(*tenant))
    }

    async fn verify(&self, caller: &Caller) -> ApiResult<()> {
        self.node.verify_session(caller).await.map(drop)
    }

    async fn start_plan_step(&self, caller: &Caller, proposal: u64, step: String) -> ApiResult<()> {
        iam::access::plans::start_step(&self.node, &self.node.authenticate(caller.clone()).await?, proposal, step).await
    }

    async fn session_tenant(&self, caller: &Caller) -> Option<String> {
        let session = self.node.verify_session(caller).await.ok()?;
        self.node.tenant_name(session.tenant())
    }

    async fn relay(&self, tenant: &str, request: &RelayedRequest) -> Result<RelayedResponse, RelayError> {
        if tenant == api::relay::ARCHIVE_TENANT {
            let archive_node = self.search.relay_target().await.ok_or(RelayError::NotExecuted)?;
            return crate::relay::send_to(&self.node, archive_node, request).await;
        }
        let tenant = self.node.control().tenant_ids.get(tenant).copied().ok_or(RelayError::NotExecuted)?;
        crate::relay::send_to_holder(&self.node, tenant, request).await
    }

    async fn find_job(&self, request: &RelayedRequest) -> Result<Option<RelayedResponse>, RelayError> {
        let (searchers, mut is_complete) = self.search.other_searchers().await;
        for searcher in searchers {
            match crate::relay::send_to(&self.node, searcher, request).await {
                Ok(response) if matches!(response.status(), 200..300 | 403) => return Ok(Some(response)),
                Ok(response) if response.status() == 404 => {}
                _ => is_complete = false,
            }
        }
        is_complete.then_some(None).ok_or(RelayError::OutcomeUnknown)
    }
}

/// Returns a status as a metric label. Constant strings avoid an allocation for each request.
const fn status_label(status: u16) -> &'static str {
    match status {
        200 => "200",
        201 => "201",
        202 => "202",
        204 => "204",
        400 => "400",
        401 => "401",
        403 => "403",
        404 => "404",
        409 => "409",
        412 => "412",
        422 => "422",
        428 => "428",
        429 => "429",
        500 => "500",
        503 => "503",
        _ if status < 400 => "other_ok",
        _ if status < 500 => "other_4xx",
        _ => "other_5xx",
    }
}
