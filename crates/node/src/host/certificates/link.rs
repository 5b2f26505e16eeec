//! Binds the link to the other nodes, and keeps its peers, authorities and pinned keys in sync with the topology.

use super::files::{Files, admission};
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
pub(crate) fn link_files(config: &Config, topology: &Topology) -> anyhow::Result<(String, String, String)> {
    let files = Files::of(config);
    let IssuedCertificate { certificate_pem, key_pem } = files.read(CertificateUse::Link)?;
    Ok((certificate_pem, key_pem, files.trusted(&topology.trust)?))
}

/// Binds the connection to the other nodes. It accepts nothing before a handler is registered.
pub(crate) fn bind_link(
    config: &Config,
    known: &KnownTopology,
    address: SocketAddr,
    clock: &Arc<dyn Clock>,
) -> anyhow::Result<Arc<QuicLink>> {
    let topology = known.get();
    let current = known.clone();
    let is_trial = config.is_trial();
    let (certificate_pem, key_pem, roots_pem) = link_files(config, &topology)?;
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
        apply(&link, &topology, &Files::of(config).configured_roots());
    }
    Ok(Arc::new(link))
}

/// Applies each new topology to the link, until the node stops.
pub(crate) async fn follow(link: Arc<QuicLink>, known: KnownTopology, config: Config) {
    let configured = Files::of(&config).configured_roots();
    let mut changes = known.subscribe();
    if config.is_trial() {
        return;
    }
    loop {
        apply(&link, &known.get(), &configured);
        if changes.changed().await.is_err() {
            return;
        }
    }
}

fn apply(link: &QuicLink, topology: &Topology, configured: &[RootCertificate]) {
    if topology.is_adopted() {
        let mut rules = admission(configured, &topology.trust);
        rules.removed.extend(topology.former_nodes.keys().copied());
        if let Err(error) = link.set_admission(rules) {
            tracing::error!(%error, "cannot update the link's authorities; keeping the old ones");
        }
    }
    for (_, peer) in topology.cluster.nodes() {
        link.set_peer(peer.id, peer.link.clone());
    }
    for gone in link.status().peers.into_keys().filter(|peer| topology.cluster.node(*peer).is_none()) {
        link.remove_peer(gone);
    }
}
