//! The keys that hold a cluster together: pinned keys of nodes, online authorities, session keys and audit keys.
//!
//! `authority` creates and rotates authorities, `nodes` pins and revokes the keys of nodes, `signing` rotates the others.
//! `signatures` keeps what the offline authority has signed for clients.
//! Only a node on a real machine has certificates. Without them nothing here creates an authority or pins a key.

mod authority;
mod nodes;
mod report;
mod routes;
mod signatures;
mod signing;
mod submit;
mod view;

pub use authority::{cross_certificate, issuer};
pub(crate) use nodes::{forget_node, pin_key};
pub(crate) use routes::router;
pub use signatures::store as store_signatures;

use crate::service::TopologyService;
use api::ApiResult;
use model::Topology;
use model::topology::ActiveCertificates;
use replica::call::CallRegistry;
use std::sync::Arc;
use std::time::Duration;
use transport::join::JoinCredentials;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn register(calls: &mut CallRegistry, service: &Arc<TopologyService>) {
    report::register(calls, service);
    signatures::register(calls, service);
    signing::register(calls, &service.node);
}

/// Records the certificates that this node uses now. `api_pem` is that of its API.
pub fn set_certificates(service: &TopologyService, certificates: ActiveCertificates, api_pem: String) {
    *service.certificates.lock() = Some((certificates, api_pem));
}

/// Pins this node's key, and takes rotations from step to step while it leads the control group. Runs until it stops.
pub async fn run(service: &TopologyService) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Err(problem) = run_round(service).await {
            tracing::debug!(%problem, "a change of keys or authorities is not committed yet");
        }
    }
}

async fn run_round(service: &TopologyService) -> ApiResult<()> {
    nodes::pin_local_key(service).await?;
    if service.node.control.group.is_leader() {
        signing::advance(service).await?;
        service.ensure_authority().await?;
        authority::advance(service).await?;
    }
    Ok(())
}

/// Adds an online authority and the keys of the responding nodes to the first topology.
pub(crate) async fn add_initial_trust(service: &TopologyService, next: &mut Topology) -> ApiResult<()> {
    let Some(certificates) = report::local_certificates(service) else { return Ok(()) };
    let reports = report::collect(&service.node, next).await;
    next.trust.pinned_keys.extend(reports.iter().map(|(id, report)| (*id, report.held.link.key)));
    // An adoption that a second person has yet to approve must leave no key behind.
    if service.node.control().has_change_control(model::TenantId::PLATFORM) {
        return Ok(());
    }
    authority::add_at_adoption(service, next, certificates).await
}

/// Returns the text of a token, which names a node's API and its key. That node hands out the region's audit key, so it
/// must belong to the region, unless the region is new.
pub(crate) async fn token_text(service: &TopologyService, secret: &[u8; 32], region: &str) -> api::ApiResult<String> {
    let topology = service.node.topology();
    let mut server = (service.node.local.id, [0; 32]);
    if let Some(certificates) = report::local_certificates(service) {
        server.1 = certificates.api.key;
        if let Some(region) =
            topology.cluster.region_by_name(region).filter(|candidate| candidate.id != service.node.region.id)
        {
            let reports = report::collect(&service.node, &topology).await;
            let mut nodes = region
                .nodes
                .iter()
                .filter(|candidate| topology.node_state(candidate.id) != Some(model::topology::NodeState::Joining));
            let first_reachable =
                nodes.find_map(|candidate| Some((candidate.id, reports.get(&candidate.id)?.held.api.key)));
            server = first_reachable
                .ok_or_else(|| api::Problem::conflict(format!("no node of region {} responds", region.name)))?;
        }
    }
    let address =
        topology.cluster.node(server.0).map_or(&service.node.local.api, |(_, candidate)| &candidate.api).clone();
    Ok(JoinCredentials { secret: *secret, server_key: server.1, address }.to_string())
}

/// Returns the secret in the text of a token.
pub fn token_secret(token_text: &str) -> Option<[u8; 32]> {
    token_text.parse::<JoinCredentials>().ok().map(|token| token.secret)
}

/// Returns the certificates of all trusted authorities, as PEM.
pub(crate) fn authority_certificates(topology: &Topology) -> Vec<String> {
    topology.trust.offline.iter().chain(&topology.trust.online).map(|root| root.certificate.clone()).collect()
}
