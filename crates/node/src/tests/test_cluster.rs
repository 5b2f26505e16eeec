//! Regions of several nodes in memory, with virtual time. Tests can kill their nodes and replace their disks.

use super::fixture::{bootstrap_with, new_account, start_params, wait_for};
use crate::Topics;
use crate::start::{DiskState, NodeStartError, RunningNode, StartParams};
use futures::future::join_all;
use identity::Role;
use machine::command::{
    Command, OperationChange, Outcome, RecordOperation, RecordSelection, RecordTransaction, WriteCondition,
};
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::cluster::Cluster;
use model::{FieldId, MergeRule, NodeId, TableId, TenantId, Value};
use replica::Node;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use storage::MemoryEngine;
use tokio::time::Instant;
use transport::MemoryNetwork;

pub(super) const TABLE: TableId = TableId::new(1);

/// The nodes of several regions, numbered from 1.
pub(super) struct TestCluster {
    pub(super) description: Arc<Cluster>,
    pub(super) network: MemoryNetwork,
    started: Instant,
    pub(super) nodes: BTreeMap<u64, TestNode>,
    /// The bug that is planted in nodes that start from now on.
    pub(super) defect: model::PlantedDefect,
}

pub(super) struct TestNode {
    running: RunningNode,
    disk: MemoryEngine,
}

fn describe_cluster(regions: &[u64]) -> Cluster {
    let mut text =
        "name = 'test'\nenvironment = 'development'\npartitions = 4\ngroups = 2\ndetection_shards = 1\n".to_owned();
    let mut id = 0;
    for (region, nodes) in (1..).zip(regions) {
        write!(text, "[[regions]]\nid = {region}\nname = 'r{region}'\n").unwrap();
        for _ in 0..*nodes {
            id += 1;
            write!(text, "[[regions.nodes]]\nid = {id}\nname = 'n{id}'\n").unwrap();
            for (listener, port) in [("link", 1), ("api", 2), ("metrics", 3)] {
                writeln!(text, "{listener} = '127.0.0.1:{}'", id * 10 + port).unwrap();
            }
        }
    }
    Cluster::parse(&text).unwrap()
}

impl TestCluster {
    fn new(regions: &[u64]) -> Self {
        let description = Arc::new(describe_cluster(regions));
        let network = MemoryNetwork::new(3);
        Self {
            description,
            network,
            started: Instant::now(),
            nodes: BTreeMap::new(),
            defect: model::PlantedDefect::NONE,
        }
    }

    /// Starts the regions, without tenants.
    pub(super) async fn start_without_tenants(regions: &[u64]) -> Self {
        let mut cluster = Self::new(regions);
        let ids = cluster.description.nodes().map(|(_, node)| node.id.get()).collect::<Vec<_>>();
        for id in ids {
            cluster.start_node(id, MemoryEngine::auto_sync(), DiskState::New).await.unwrap();
        }
        cluster
    }

    /// Starts regions of these sizes, and creates the tenants `acme`, in all of them, and `stays`, in the last one
    /// only.
    pub(super) async fn start(regions: &[u64]) -> Self {
        let cluster = Self::start_without_tenants(regions).await;
        let last = cluster.description.regions.last().unwrap().id;
        let all_regions = cluster.description.regions.iter().map(|region| region.id).collect();
        for (name, allowed_regions) in [("acme", all_regions), ("stays", vec![last])] {
            let command = ControlCommand::CreateTenant {
                name: name.into(),
                allowed_regions,
                continuity_class: 1,
                draft: AuditDraft::new(audit::Action::TenantCreate),
            };
            wait_for("a tenant is created", async || match cluster.node(1).propose_control(&command).await {
                Ok(ControlOutcome::Tenant(_) | ControlOutcome::Exists) => Some(()),
                _ => None,
            })
            .await;
        }
        wait_for("everybody knows the tenants", async || {
            cluster
                .nodes
                .values()
                .all(|test_node| test_node.running.node.control().tenant("stays").is_some())
                .then_some(())
        })
        .await;
        cluster
    }

    fn params_for(&self, id: u64, disk: MemoryEngine, disk_state: DiskState) -> StartParams {
        let first_account =
            matches!(disk_state, DiskState::New).then(|| new_account("ada", TenantId::PLATFORM, &[Role::Soc]));
        let params = start_params(&self.description, id, &self.network, self.started, disk);
        StartParams { disk: disk_state, bootstrap: first_account.map(bootstrap_with), defect: self.defect, ..params }
    }

    pub(super) async fn start_node(
        &mut self,
        id: u64,
        disk: MemoryEngine,
        disk_state: DiskState,
    ) -> Result<(), NodeStartError> {
        let running = RunningNode::start(self.params_for(id, disk.clone(), disk_state)).await?;
        self.nodes.insert(id, TestNode { running, disk });
        Ok(())
    }

    /// Stops a node, and returns its disk as it is after a power loss.
    pub(super) async fn kill(&mut self, id: u64) -> MemoryEngine {
        self.network.kill(NodeId::new(id));
        let test_node = self.nodes.remove(&id).unwrap();
        test_node.running.stop().await;
        test_node.disk.crash()
    }

    /// Replaces the disks of these nodes by empty ones, and waits until all have rejoined.
    pub(super) async fn wipe_and_rejoin(&mut self, ids: &[u64]) {
        for id in ids {
            self.kill(*id).await;
        }
        let cluster = &*self;
        let rejoined = join_all(ids.iter().map(async |id| {
            let disk = MemoryEngine::auto_sync();
            let params = cluster.params_for(*id, disk.clone(), DiskState::Lost(Box::new(|_| Ok(())), None));
            let mut running = RunningNode::start(params).await.unwrap();
            running.finish_rejoin().await;
            (*id, TestNode { running, disk })
        }));
        let rejoined = rejoined.await;
        self.nodes.extend(rejoined);
    }

    pub(super) fn topics(&self, id: u64) -> &Topics {
        &self.nodes[&id].running.topics
    }

    pub(super) fn node(&self, id: u64) -> &Arc<Node> {
        &self.nodes[&id].running.node
    }

    pub(super) fn tenant_id(&self, name: &str) -> TenantId {
        self.nodes.values().next().unwrap().running.node.control().tenant(name).unwrap().id
    }

    /// Writes a record at a node, and retries until that is acknowledged.
    pub(super) async fn write(&self, node_id: u64, tenant: &str, key: &str) {
        let node = self.node(node_id);
        let tenant = self.tenant_id(tenant);
        let operation = RecordOperation {
            table: TABLE,
            key: key.into(),
            condition: WriteCondition::Always,
            visible_fields: None,
            change: OperationChange::Put(vec![(FieldId::new(1), MergeRule::Lww, Value::Text(key.into()))]),
            resource: key.into(),
            field_names: BTreeMap::new(),
        };
        let write = RecordTransaction {
            tenant,
            schema_version: 1,
            operations: vec![operation],
            idempotency: None,
            draft: AuditDraft::new(audit::Action::OF_EACH_RECORD),
            trace: None,
        };
        let command = Command::Transact(write);
        wait_for("a write is acknowledged", async || {
            let outcome = node.propose(node.tenant_group_id(tenant), &command).await;
            matches!(outcome, Ok(Outcome::Written(_))).then_some(())
        })
        .await;
    }

    /// Returns whether a node has a record.
    pub(super) fn has_record(&self, node_id: u64, tenant: &str, key: &str) -> bool {
        let node = self.node(node_id);
        let tenant = self.tenant_id(tenant);
        let read =
            node.tenant_group(tenant).machine.read_local(tenant, TABLE, &RecordSelection::Key(key.into())).unwrap();
        !read.records.is_empty()
    }

    /// Waits until every node has these records of `acme`.
    pub(super) async fn wait_replicated(&self, keys: &[&str]) {
        wait_for(&format!("every node has {keys:?}"), async || {
            self.nodes.keys().all(|id| keys.iter().all(|key| self.has_record(*id, "acme", key))).then_some(())
        })
        .await;
    }

    /// Waits until all nodes have the same changes, and the same data where every region may have it.
    pub(super) async fn wait_converged(&self) {
        let pinned = self.description.partition(self.tenant_id("stays"));
        wait_for("all regions are equal", async || {
            let digests_on = |test_node: &TestNode| -> Vec<_> {
                let digests = test_node
                    .running
                    .node
                    .data_groups
                    .values()
                    .flat_map(|data_group| data_group.machine.digests().unwrap());
                digests.map(|(id, vector, hash)| (id, vector, (id != pinned).then_some(hash))).collect()
            };
            let mut digests = self.nodes.values().map(digests_on);
            let expected = digests.next().unwrap();
            digests.all(|other| other == expected).then_some(())
        })
        .await;
    }

    pub(super) async fn stop(self) {
        for test_node in self.nodes.into_values() {
            test_node.running.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn new_cluster_starts_at_newest_feature_version() {
    let mut cluster = TestCluster::new(&[3]);
    for id in [1, 2] {
        cluster.start_node(id, MemoryEngine::auto_sync(), DiskState::New).await.unwrap();
    }
    for node in [cluster.node(1), cluster.node(2)] {
        wait_for("the cluster is set up", async || node.session_keys()).await;
        assert_eq!(node.control().feature_version, machine::compat::FeatureVersion::NEWEST);
    }
    cluster.stop().await;
}
