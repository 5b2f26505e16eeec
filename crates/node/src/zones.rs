//! Security zones: the zone in a peer's certificate decides whether it may call this node's services.
//!
//! Every service between nodes carries tenants' data or changes a group, so all are for the protected zone only. Other
//! zones use the Core API. Every described node is a voter and holds data, so its zone is protected whatever its name.

use bytes::Bytes;
use machine::draft::AuditDraft;
use model::TenantId;
use model::cluster::{Cluster, PROTECTED_ZONE};
use replica::Node;
use replica::audit_log::record::platform_draft;
use replica::observation::REFRESH_INTERVAL_MS;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use transport::{LinkHandler, Peer, Service};

/// The zone from which a node tests its own services. No certificate can have it, because it is not a valid name.
pub(crate) const SELF_TEST_ZONE: &str = "(trial)";
const SERVICES: [Service; 8] = [
    Service::Raft,
    Service::Snapshot,
    Service::Propose,
    Service::Home,
    Service::Pull,
    Service::Archive,
    Service::Call,
    Service::Forward,
];
/// The interval at which a node checks whether observations are on, and retries one that was not stored.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Admits only peers of the protected zones.
pub(crate) struct ZoneGuard {
    protected: BTreeSet<String>,
    refusals: AtomicU64,
}

impl ZoneGuard {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let protected = cluster.nodes().map(|(_, node)| node.zone.clone()).chain([PROTECTED_ZONE.to_owned()]);
        Self { protected: protected.collect(), refusals: AtomicU64::new(0) }
    }

    /// Returns whether a peer is in the protected zone, and counts it if not.
    pub(crate) fn admit(&self, peer: &Peer) -> bool {
        let is_protected = self.protected.contains(&peer.zone);
        if !is_protected {
            self.refusals.fetch_add(1, Ordering::Relaxed);
        }
        is_protected
    }

    /// Calls each service of a handler as a peer of another zone. A service also refuses an empty request, so only a
    /// refusal that was counted here shows that the zone was the reason.
    pub(crate) async fn self_test(&self, node: &Node, handler: &dyn LinkHandler) -> Result<String, String> {
        let peer = Peer { node: node.local.id, region: node.region.id, zone: SELF_TEST_ZONE.to_owned() };
        let has_blobs = replica::backlog::has_blobs(&node.control());
        let services: Vec<Service> = SERVICES.into_iter().chain(has_blobs.then_some(Service::Blob)).collect();
        for &service in &services {
            let before = self.refusals.load(Ordering::Relaxed);
            let response = handler.handle_call(&peer, service, Bytes::new()).await;
            if response.is_some() || self.refusals.load(Ordering::Relaxed) == before {
                return Err(format!("a peer of another zone reached the service {service:?}"));
            }
        }
        Ok(format!("a peer of another zone was refused by all {} services", services.len()))
    }

    /// Stores the result of the self-test as the observation `zones`, once an hour, until the node stops.
    pub(crate) async fn observe(&self, node: &Node, handler: &dyn LinkHandler) {
        let mut pause = POLL_INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            if node.has_probes() {
                let finding = self.self_test(node, handler).await;
                let is_stored = node.store_observation("zones", &node.local.name, finding).await.is_ok();
                pause = if is_stored { Duration::from_millis(REFRESH_INTERVAL_MS) } else { POLL_INTERVAL };
            }
        }
    }
}

/// Audits that a peer was refused a service, or the connection if `service` is `None`. Repeats within a minute are
/// counted.
pub(crate) async fn audit_denial(node: &Node, peer: &Peer, service: Option<Service>, address: Option<IpAddr>) {
    let service = service.map_or_else(|| "link".to_owned(), |service| format!("{service:?}").to_lowercase());
    let draft = AuditDraft {
        user: None,
        refused: Some(format!("zone-denied: node {} is in the zone {}", peer.node, peer.zone)),
        address: address.map(|address| address.to_canonical().to_string()),
        ..platform_draft(node, audit::Action::ZoneDenied, format!("nodes/{}/services/{service}", node.local.name))
    };
    let address = address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    // A refusal that cannot be written now is counted, and written later.
    let _ = node.audit_repeatable_refusal(TenantId::PLATFORM, address, None, draft).await;
}
