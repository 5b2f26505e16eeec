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
pub(crate) use nodes::{admit_key, forget_node};
pub(crate) use routes::router;
pub use signatures::store as store_signatures;

use crate::manager::Manager;
use api::ApiResult;
use model::Topology;
use model::topology::ActiveCertificates;
use replica::call::CallRegistry;
use std::sync::Arc;
use std::time::Duration;
use transport::join::JoinCredentials;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn register(calls: &mut CallRegistry, manager: &Arc<Manager>) {
    report::register(calls, manager);
    signatures::register(calls, manager);
    signing::register(calls, &manager.node);
}

/// Records the certificates that this node uses now. `api_pem` is that of its API.
pub fn hold(manager: &Manager, held: ActiveCertificates, api_pem: String) {
    *manager.certificates.lock() = Some((held, api_pem));
}

/// Pins this node's key, and takes rotations from step to step while it leads the control group. Runs until it stops.
pub async fn run(manager: &Manager) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Err(problem) = round(manager).await {
            tracing::debug!(%problem, "a change of keys or authorities is not committed yet");
        }
    }
}

async fn round(manager: &Manager) -> ApiResult<()> {
    nodes::pin_own(manager).await?;
    if manager.node.control.group.is_leader() {
        signing::advance(manager).await?;
        manager.ensure_authority().await?;
        authority::advance(manager).await?;
    }
    Ok(())
}

/// Adds an online authority and the keys of the responding nodes to the first topology.
pub(crate) async fn adopt(manager: &Manager, next: &mut Topology) -> ApiResult<()> {
    let Some(held) = report::held(manager) else { return Ok(()) };
    let reports = report::collect(&manager.node, next).await;
    next.trust.pinned_keys.extend(reports.iter().map(|(id, report)| (*id, report.held.link.key)));
    // An adoption that a second person has yet to approve must leave no key behind.
    if manager.node.control().has_change_control(model::TenantId::PLATFORM) {
        return Ok(());
    }
    authority::add_at_adoption(manager, next, held).await
}

/// Returns the text of a token, which names a node's API and its key. That node hands out the region's audit key, so it
/// is one of the region, unless that is new.
pub(crate) async fn token_text(manager: &Manager, secret: &[u8; 32], region: &str) -> api::ApiResult<String> {
    let topology = manager.node.topology();
    let mut server = (manager.node.local.id, [0; 32]);
    if let Some(held) = report::held(manager) {
        server.1 = held.api.key;
        if let Some(region) = topology.cluster.region_by_name(region).filter(|one| one.id != manager.node.region.id) {
            let reports = report::collect(&manager.node, &topology).await;
            let mut nodes = region
                .nodes
                .iter()
                .filter(|one| topology.node_state(one.id) != Some(model::topology::NodeState::Joining));
            let found = nodes.find_map(|one| Some((one.id, reports.get(&one.id)?.held.api.key)));
            server =
                found.ok_or_else(|| api::Problem::conflict(format!("no node of region {} responds", region.name)))?;
        }
    }
    let address = topology.cluster.node(server.0).map_or(&manager.node.local.api, |(_, one)| &one.api).clone();
    Ok(JoinCredentials { secret: *secret, server_key: server.1, address }.to_string())
}

/// Returns the secret in the text of a token.
pub fn secret_of(token_text: &str) -> Option<[u8; 32]> {
    token_text.parse::<JoinCredentials>().ok().map(|token| token.secret)
}

/// Returns the certificates of all trusted authorities, as PEM.
pub(crate) fn authorities(topology: &Topology) -> Vec<String> {
    topology.trust.offline.iter().chain(&topology.trust.online).map(|root| root.certificate.clone()).collect()
}
