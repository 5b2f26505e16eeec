//! The topology in the data folder of an adopted cluster's node, which needs its peers before Raft starts.
//!
//! It replaces `cluster.toml`, except for this node's own addresses and for peer addresses that the operator has edited
//! in that file. Edited peer addresses are used only for dialling, and never reach the cluster's topology.

use super::certificates;
use crate::config::Config;
use crate::keys::data_keys::on_blocking_thread;
use anyhow::{Context as _, ensure};
use encryption::key_file::write_secret_file;
use machine::state::known_topology::KnownTopology;
use model::address::Address;
use model::cluster::Cluster;
use model::codec::{decode, encode};
use model::{NodeId, Topology};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use transport::QuicLink;

pub(super) const FILE: &str = "topology";
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredTopology {
    pub(crate) topology: Topology,
    /// The link addresses in `cluster.toml` at the last start.
    described: BTreeMap<NodeId, Address>,
    /// The link addresses that the operator has changed. Each applies while the topology still has the address `from`.
    overrides: BTreeMap<NodeId, AddressOverride>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct AddressOverride {
    from: Address,
    to: Address,
}

impl StoredTopology {
    pub(super) fn new(topology: Topology, described: &Cluster) -> Self {
        let described = described.nodes().map(|(_, node)| (node.id, node.link.clone())).collect();
        Self { topology, described, overrides: BTreeMap::new() }
    }

    /// Reads the topology in a data folder. If there is none, builds one from the cluster's description. Changes
    /// nothing.
    pub(super) fn read(data_dir: &Path, described: &Cluster) -> anyhow::Result<Self> {
        let path = data_dir.join(FILE);
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Ok(Self::new(Topology::seed(described), described));
            }
            bytes => bytes.with_context(|| path.display().to_string())?,
        };
        let advice = || format!("{}: move the data folder away, and start this node with --rejoin", path.display());
        let mut stored: Self = decode(&bytes).with_context(advice)?;
        for (_, node) in described.nodes() {
            let is_changed = stored.described.insert(node.id, node.link.clone()).as_ref() != Some(&node.link);
            if let Some((_, member)) = stored.topology.cluster.node(node.id).filter(|_| is_changed) {
                stored.overrides.insert(node.id, AddressOverride { from: member.link.clone(), to: node.link.clone() });
            }
        }
        Ok(stored)
    }

    pub(super) fn write(&self, data_dir: &Path) -> anyhow::Result<()> {
        let path = data_dir.join(FILE);
        write_secret_file(&path, encode(self)).with_context(|| path.display().to_string())
    }

    fn update(&mut self, topology: Topology) {
        self.overrides
            .retain(|id, changed| topology.cluster.node(*id).is_some_and(|(_, node)| node.link == changed.from));
        self.topology = topology;
    }

    /// Returns the topology with the addresses at which this node dials its peers.
    fn with_overrides(&self) -> Topology {
        let mut topology = self.topology.clone();
        for node in topology.cluster.regions.iter_mut().flat_map(|region| &mut region.nodes) {
            if let Some(changed) = self.overrides.get(&node.id) {
                node.link = changed.to.clone();
            }
        }
        topology
    }

    /// Starts the tasks that store each new topology and apply it to the link.
    pub(super) fn spawn_followers(
        self,
        config: &Config,
        known_topology: &KnownTopology,
        link: &Arc<QuicLink>,
    ) -> JoinSet<()> {
        self.overrides.iter().for_each(|(id, changed)| link.set_peer(*id, changed.to.clone()));
        let mut tasks = JoinSet::new();
        let dialled = KnownTopology::new(self.with_overrides());
        tasks.spawn(certificates::follow_topology(Arc::clone(link), dialled.clone(), config.clone()));
        tasks.spawn(self.store_changes(config.data.clone(), known_topology.clone(), dialled));
        tasks
    }

    async fn store_changes(mut self, data_dir: PathBuf, known_topology: KnownTopology, dialled: KnownTopology) {
        let mut changes = known_topology.subscribe();
        let _ = changes.wait_for(|epoch| *epoch > 0).await;
        loop {
            self.update(Topology::clone(&known_topology.get()));
            dialled.update(&Arc::new(self.with_overrides()));
            let copy = self.clone();
            let data_dir = data_dir.clone();
            match on_blocking_thread(move || copy.write(&data_dir)).await.and_then(|written| written) {
                Ok(()) => {
                    let _ = changes.changed().await;
                }
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), "cannot store the topology; retrying");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }
}

/// Returns the nodes of a topology, with the addresses and the incarnation that a description has for this node.
pub(super) fn current_cluster(topology: &Topology, described: &Cluster, name: &str) -> anyhow::Result<Cluster> {
    if !topology.is_adopted() {
        return Ok(described.clone());
    }
    let (own_region, own_node) = described.node_by_name(name).context("this node is not in the cluster")?;
    ensure!(!topology.former_nodes.contains_key(&own_node.id), "node {name} was removed from its cluster");
    let mut cluster = topology.cluster.clone();
    ensure!(
        cluster.name == described.name && cluster.node(own_node.id).is_some_and(|(_, node)| node.name == name),
        "the cluster {} has no node {name} with id = {}: names and ids are fixed once a cluster is adopted; \
         `holdfast cluster describe` prints them",
        cluster.name,
        own_node.id.get()
    );
    for region in &mut cluster.regions {
        if let Some(node) = region.nodes.iter_mut().find(|node| node.id == own_node.id) {
            node.link = own_node.link.clone();
            node.api = own_node.api.clone();
            node.metrics = own_node.metrics.clone();
            region.incarnation = own_region.incarnation;
        }
    }
    Ok(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a cluster whose nodes have these link ports.
    fn cluster_with_ports(ports: &[u16]) -> Cluster {
        let node = |(id, port): (u16, &u16)| {
            let api = 100 + id;
            let metrics = 200 + id;
            format!("{{ id = {id}, name = 'eu-{id}', link = 'h:{port}', api = 'h:{api}', metrics = 'h:{metrics}' }}")
        };
        let nodes = (1..).zip(ports).map(node).collect::<Vec<_>>().join(", ");
        Cluster::parse(&format!("name = 'c'\nenvironment = 'qa'\n[[regions]]\nid = 1\nname = 'eu'\nnodes = [{nodes}]"))
            .unwrap()
    }

    fn adopted_topology(ports: &[u16]) -> Topology {
        Topology::seed(&cluster_with_ports(ports)).next()
    }

    fn link_ports(cluster: &Cluster) -> Vec<u16> {
        cluster.nodes().map(|(_, node)| node.link.port).collect()
    }

    #[test]
    fn peer_address_override_lasts_until_cluster_updates_that_address() {
        let data_dir = tempfile::tempdir().unwrap();
        let start = |described: &[u16], in_topology: &[u16]| {
            let mut stored = StoredTopology::read(data_dir.path(), &cluster_with_ports(described)).unwrap();
            stored.update(adopted_topology(in_topology));
            stored.write(data_dir.path()).unwrap();
            assert_eq!(link_ports(&stored.topology.cluster), in_topology);
            link_ports(&stored.with_overrides().cluster)
        };
        assert_eq!(start(&[1, 2], &[1, 5, 3]), [1, 5, 3]);
        assert_eq!(start(&[1, 2], &[1, 5, 3]), [1, 5, 3], "an outdated file changes nothing");
        assert_eq!(start(&[1, 6], &[1, 5, 3]), [1, 6, 3]);
        assert_eq!(start(&[1, 6], &[1, 5, 3]), [1, 6, 3], "also after a restart");
        assert_eq!(start(&[1, 6], &[1, 7, 3]), [1, 7, 3]);
    }

    #[test]
    fn stored_topology_overrides_cluster_file_except_for_own_address() {
        let topology = adopted_topology(&[1, 2, 3]);
        let mut described = cluster_with_ports(&[8, 9]);
        described.regions[0].incarnation = 4;
        let current = current_cluster(&topology, &described, "eu-2").unwrap();
        assert_eq!((link_ports(&current), current.regions[0].incarnation), (vec![1, 9, 3], 4));
        described.regions[0].nodes[1].name = "eu-b".into();
        assert!(
            current_cluster(&topology, &described, "eu-b").unwrap_err().to_string().contains("names and ids are fixed")
        );
    }
}
