//! Regions of several nodes in memory, with virtual time. Tests can kill their nodes and replace their disks.

use super::fixture::{account, bootstrap, start_of, until};
use crate::Topics;
use crate::start::{Disk, Running, Start, StartFailed};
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
pub(super) struct Machines {
    pub(super) cluster: Arc<Cluster>,
    pub(super) network: MemoryNetwork,
    began: Instant,
    pub(super) lives: BTreeMap<u64, Life>,
    /// The bug that is planted in nodes that start from now on.
    pub(super) defect: model::PlantedDefect,
}

pub(super) struct Life {
    running: Running,
    disk: MemoryEngine,
}

fn described(regions: &[u64]) -> Cluster {
    let mut text =
        "name = 'test'\nenvironment = 'development'\npartitions = 4\ngroups = 2\ndetection_shards = 1\n".to_owned();
    let mut id = 0;
    for (region, nodes) in (1..).zip(regions) {
        write!(text, "[[regions]]\nid = {region}\nname = 'r{region}'\n").unwrap();
        for _ in 0..*nodes {
            id += 1;
            write!(text, "[[regions.nodes]]\nid = {id}\nname = 'n{id}'\n").unwrap();
            for (door, port) in [("link", 1), ("api", 2), ("metrics", 3)] {
                writeln!(text, "{door} = '127.0.0.1:{}'", id * 10 + port).unwrap();
            }
        }
    }
    Cluster::parse(&text).unwrap()
}

impl Machines {
    fn new(regions: &[u64]) -> Self {
        let cluster = Arc::new(described(regions));
        let network = MemoryNetwork::new(3);
        Self { cluster, network, began: Instant::now(), lives: BTreeMap::new(), defect: model::PlantedDefect::NONE }
    }

    /// Starts the regions, without tenants.
    pub(super) async fn empty(regions: &[u64]) -> Self {
        let mut machines = Self::new(regions);
        let all = machines.cluster.nodes().map(|(_, node)| node.id.get()).collect::<Vec<_>>();
        for id in all {
            machines.begin(id, MemoryEngine::auto_sync(), Disk::New).await.unwrap();
        }
        machines
    }

    /// Starts regions of these sizes, and creates the tenants `acme`, in all of them, and `stays`, in the last one
    /// only.
    pub(super) async fn start(regions: &[u64]) -> Self {
        let machines = Self::empty(regions).await;
        let last = machines.cluster.regions.last().unwrap().id;
        let everywhere = machines.cluster.regions.iter().map(|region| region.id).collect();
        for (name, allowed_regions) in [("acme", everywhere), ("stays", vec![last])] {
            let command = ControlCommand::CreateTenant {
                name: name.into(),
                allowed_regions,
                continuity_class: 1,
                draft: AuditDraft::new(audit::Action::TenantCreate),
            };
            until("a tenant is created", async || match machines.node(1).propose_control(&command).await {
                Ok(ControlOutcome::Tenant(_) | ControlOutcome::Exists) => Some(()),
                _ => None,
            })
            .await;
        }
        until("everybody knows the tenants", async || {
            machines.lives.values().all(|life| life.running.node.control().tenant("stays").is_some()).then_some(())
        })
        .await;
        machines
    }

    fn prepared(&self, id: u64, disk: MemoryEngine, begins: Disk) -> Start {
        let first = matches!(begins, Disk::New).then(|| account("ada", TenantId::PLATFORM, &[Role::Soc]));
        let start = start_of(&self.cluster, id, &self.network, self.began, disk);
        Start { disk: begins, bootstrap: first.map(bootstrap), defect: self.defect, ..start }
    }

    pub(super) async fn begin(&mut self, id: u64, disk: MemoryEngine, begins: Disk) -> Result<(), StartFailed> {
        let running = Running::start(self.prepared(id, disk.clone(), begins)).await?;
        self.lives.insert(id, Life { running, disk });
        Ok(())
    }

    /// Stops a node, and returns its disk as it is after a power loss.
    pub(super) async fn kill(&mut self, id: u64) -> MemoryEngine {
        self.network.kill(NodeId::new(id));
        let life = self.lives.remove(&id).unwrap();
        life.running.stop().await;
        life.disk.crash()
    }

    /// Replaces the disks of these nodes by empty ones, and waits until all have rejoined.
    pub(super) async fn finish_rejoin(&mut self, ids: &[u64]) {
        for id in ids {
            self.kill(*id).await;
        }
        let machines = &*self;
        let back = join_all(ids.iter().map(async |id| {
            let disk = MemoryEngine::auto_sync();
            let start = machines.prepared(*id, disk.clone(), Disk::Lost(Box::new(|_| Ok(())), None));
            let mut running = Running::start(start).await.unwrap();
            running.finish_rejoin().await;
            (*id, Life { running, disk })
        }));
        let back = back.await;
        self.lives.extend(back);
    }

    pub(super) fn topics(&self, id: u64) -> &Topics {
        &self.lives[&id].running.topics
    }

    pub(super) fn node(&self, id: u64) -> &Arc<Node> {
        &self.lives[&id].running.node
    }

    pub(super) fn tenant(&self, name: &str) -> TenantId {
        self.lives.values().next().unwrap().running.node.control().tenant(name).unwrap().id
    }

    /// Writes a record at a node, and retries until that is acknowledged.
    pub(super) async fn write(&self, at: u64, tenant: &str, key: &str) {
        let node = self.node(at);
        let tenant = self.tenant(tenant);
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
        until("a write is acknowledged", async || {
            let done = node.propose(node.tenant_group_id(tenant), &command).await;
            matches!(done, Ok(Outcome::Written(_))).then_some(())
        })
        .await;
    }

    /// Returns whether a node has a record.
    pub(super) fn has(&self, at: u64, tenant: &str, key: &str) -> bool {
        let node = self.node(at);
        let tenant = self.tenant(tenant);
        let found =
            node.tenant_group(tenant).machine.read_local(tenant, TABLE, &RecordSelection::Key(key.into())).unwrap();
        !found.records.is_empty()
    }

    /// Waits until every node has these records of `acme`.
    pub(super) async fn everywhere(&self, keys: &[&str]) {
        until(&format!("every node has {keys:?}"), async || {
            self.lives.keys().all(|id| keys.iter().all(|key| self.has(*id, "acme", key))).then_some(())
        })
        .await;
    }

    /// Waits until all nodes have the same changes, and the same data where every region may have it.
    pub(super) async fn equal(&self) {
        let pinned = self.cluster.partition(self.tenant("stays"));
        until("all regions are equal", async || {
            let of = |life: &Life| -> Vec<_> {
                let all = life.running.node.data_groups.values().flat_map(|data| data.machine.digests().unwrap());
                all.map(|(id, vector, hash)| (id, vector, (id != pinned).then_some(hash))).collect()
            };
            let mut all = self.lives.values().map(of);
            let first = all.next().unwrap();
            all.all(|other| other == first).then_some(())
        })
        .await;
    }

    pub(super) async fn stop(self) {
        for life in self.lives.into_values() {
            life.running.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_has_the_newest_edition_before_its_last_node_runs() {
    let mut machines = Machines::new(&[3]);
    for id in [1, 2] {
        machines.begin(id, MemoryEngine::auto_sync(), Disk::New).await.unwrap();
    }
    for node in [machines.node(1), machines.node(2)] {
        until("the cluster is set up", async || node.session_keys()).await;
        assert_eq!(node.control().feature_version, machine::compat::FeatureVersion::NEWEST);
    }
    machines.stop().await;
}
