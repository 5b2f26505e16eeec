//! Asks the nodes for their certificates.

use crate::manager::Manager;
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
pub(super) struct Report {
    pub held: ActiveCertificates,
    /// The newest online authority in the node's own copy of the control plane, which has its key too.
    pub newest: Option<Fingerprint>,
}

pub(super) type Reports = BTreeMap<NodeId, Report>;

#[derive(Serialize, Deserialize)]
struct Certificates;

impl Call for Certificates {
    const NAME: &'static str = "trust.certificates";
    const TIMEOUT: Duration = Duration::from_secs(2);
    const CROSSES_REGIONS: bool = true;
    type Response = Report;
}

pub(super) fn register(calls: &mut CallRegistry, manager: &Arc<Manager>) {
    calls.register(manager, |manager, _: Peer, _: Certificates| async move {
        let newest = manager.node.control().topology.trust.online.last().map(|root| root.key);
        held(&manager).map(|held| Report { held, newest })
    });
}

/// Returns the certificates of this node, if it has any.
pub(super) fn held(manager: &Manager) -> Option<ActiveCertificates> {
    manager.certificates.lock().as_ref().map(|(held, _)| held.clone())
}

/// Returns the reports of the nodes that respond, and are not revoked.
pub(super) async fn collect(node: &Node, topology: &Topology) -> Reports {
    let mut asked = Vec::new();
    for id in topology.members.keys().copied() {
        if !topology.trust.revoked.contains(&id) {
            asked.push(async move { node.call(id, &Certificates).await.ok().map(|report| (id, report)) });
        }
    }
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}
