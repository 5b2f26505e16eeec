//! Asks the nodes for their certificates.

use crate::service::TopologyService;
use model::topology::{ActiveCertificates, Fingerprint};
use model::{NodeId, Topology};
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

#[derive(Serialize, Deserialize)]
pub(super) struct CertificateReport {
    pub held: ActiveCertificates,
    /// The newest online authority in the node's own copy of the control plane, which has its key too.
    pub newest_authority: Option<Fingerprint>,
}

pub(super) type CertificateReports = BTreeMap<NodeId, CertificateReport>;

#[derive(Serialize, Deserialize)]
struct GetCertificates;

impl Call for GetCertificates {
    const NAME: &'static str = "trust.certificates";
    const TIMEOUT: Duration = Duration::from_secs(2);
    const CROSSES_REGIONS: bool = true;
    type Response = CertificateReport;
}

pub(super) fn register(calls: &mut CallRegistry, service: &Arc<TopologyService>) {
    calls.register(service, |service, _: Peer, _: GetCertificates| async move {
        let newest_authority = service.node.control().topology.trust.online.last().map(|root| root.key);
        local_certificates(&service).map(|held| CertificateReport { held, newest_authority })
    });
}

/// Returns the certificates of this node, if it has any.
pub(super) fn local_certificates(service: &TopologyService) -> Option<ActiveCertificates> {
    service.certificates.lock().as_ref().map(|(held, _)| held.clone())
}

/// Returns the reports of the nodes that respond, and are not revoked.
pub(super) async fn collect(node: &Node, topology: &Topology) -> CertificateReports {
    let mut requests = Vec::new();
    for id in topology.members.keys().copied() {
        if !topology.trust.revoked.contains(&id) {
            requests.push(async move { node.call(id, &GetCertificates).await.ok().map(|report| (id, report)) });
        }
    }
    futures::future::join_all(requests).await.into_iter().flatten().collect()
}
