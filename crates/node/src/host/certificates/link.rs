//! Binds the link to the other nodes, and keeps its peers, authorities and pinned keys in sync with the topology.

use super::files::{CertificateFiles, admission_policy};
use crate::config::Config;
use anyhow::Context;
use machine::state::known_topology::KnownTopology;
use model::Topology;
use model::time::Clock;
use model::topology::{CertificateUse, RootCertificate};
use replica::world::SystemEntropy;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use transport::{IssuedCertificate, QuicLink, QuicOptions};

/// Returns the certificate, the key and the authorities that the link uses, as PEM.
pub(crate) fn read_link_pems(config: &Config, topology: &Topology) -> anyhow::Result<(String, String, String)> {
    let files = CertificateFiles::new(config);
    let IssuedCertificate { certificate_pem, key_pem } = files.read_with_key(CertificateUse::Link)?;
    Ok((certificate_pem, key_pem, files.trusted_roots_pem(&topology.trust)?))
}

/// Binds the connection to the other nodes. It accepts nothing before a handler is registered.
pub(crate) fn bind_link(
    config: &Config,
    known_topology: &KnownTopology,
    address: SocketAddr,
    clock: &Arc<dyn Clock>,
) -> anyhow::Result<Arc<QuicLink>> {
    let topology = known_topology.get();
    let current = known_topology.clone();
    let is_trial = config.is_trial();
    let (certificate_pem, key_pem, roots_pem) = read_link_pems(config, &topology)?;
    let link = QuicLink::bind(QuicOptions {
        address,
        feature_version: machine::compat::FeatureVersion::NEWEST.number(),
        certificate_pem,
        key_pem,
        roots_pem,
        peers: BTreeMap::new(),
        is_allowed: Arc::new(move |peer| {
            !is_trial && current.with(|topology| transport::is_cluster_member(&topology.cluster, peer))
        }),
        clock: Arc::clone(clock),
        entropy: Arc::new(SystemEntropy),
    });
    let link = link.with_context(|| format!("cannot bind the link to {address}"))?;
    if !is_trial {
        apply_topology(&link, &topology, &CertificateFiles::new(config).configured_roots());
    }
    Ok(Arc::new(link))
}

/// Applies each new topology to the link, until the node stops.
pub(crate) async fn follow_topology(link: Arc<QuicLink>, known_topology: KnownTopology, config: Config) {
    let configured_roots = CertificateFiles::new(&config).configured_roots();
    let mut changes = known_topology.subscribe();
    if config.is_trial() {
        return;
    }
    loop {
        apply_topology(&link, &known_topology.get(), &configured_roots);
        if changes.changed().await.is_err() {
            return;
        }
    }
}

fn apply_topology(link: &QuicLink, topology: &Topology, configured_roots: &[RootCertificate]) {
    if topology.is_adopted() {
        let mut policy = admission_policy(configured_roots, &topology.trust);
        policy.removed.extend(topology.former_nodes.keys().copied());
        if let Err(error) = link.set_admission(policy) {
            tracing::error!(%error, "cannot update the link's authorities; keeping the old ones");
        }
    }
    for (_, peer) in topology.cluster.nodes() {
        link.set_peer(peer.id, peer.link.clone());
    }
    for removed in link.status().peers.into_keys().filter(|peer| topology.cluster.node(*peer).is_none()) {
        link.remove_peer(removed);
    }
}
