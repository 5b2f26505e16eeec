//! Tests of a tenant that enforces its recovery point, while one of its two regions is cut off.

use super::fixture::{log_in, new_account, wait_for};
use super::table_fixture::{draft, text_field};
use super::test_cluster::TestCluster;
use api::ApiResult;
use api::types::{Durability, Precondition, Requester, WriteOptions};
use identity::Role;
use machine::command::WriteCondition;
use machine::control::ControlCommand;
use machine::control::platform::CONTINUITY;
use model::register::{EntryContent, RegisterChange, kind, safeguard};
use model::{NodeId, RegionId, TenantId};
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;
use store::records::recovery_point::ANALYSIS_KEY;
use store::types::{Durable, RecordChange, TransactionOperation};
use tokio::time::{Instant, sleep};

const BIA: &str = include_str!("../../../../cluster/bia.toml");
/// The RPO of the class 0 in [`BIA`].
const RPO: Duration = Duration::from_secs(1);
const BOLT: &str = "bolt";

/// Three regions of one node. The tenant is in the first two, so the third confirms only headers.
struct RpoFixture {
    cluster: TestCluster,
    tenant: TenantId,
    /// A session of each of the tenant's regions.
    sessions: Vec<Requester>,
    /// The number of writes so far, which is also the key of the last one.
    writes: Cell<u64>,
}

async fn propose_control(cluster: &TestCluster, command: ControlCommand) {
    wait_for("the control plane responds", async || cluster.node(1).propose_control(&command).await.ok()).await;
}

async fn create_tenant(cluster: &TestCluster, name: &str) -> TenantId {
    let allowed_regions = vec![RegionId::new(1), RegionId::new(2)];
    let create =
        ControlCommand::CreateTenant { name: name.into(), allowed_regions, continuity_class: 0, draft: draft() };
    propose_control(cluster, create).await;
    cluster.node(1).control().tenant(name).unwrap().id
}

impl RpoFixture {
    async fn start(mode: &str) -> Self {
        let cluster = TestCluster::start(&[1, 1, 1]).await;
        let tenant = create_tenant(&cluster, BOLT).await;
        let name = "people".into();
        let changes = vec![text_field("name")];
        propose_control(&cluster, ControlCommand::CreateTableFromChanges { tenant, name, changes, draft: draft() })
            .await;
        let account = new_account("ann", tenant, &[Role::Agent]);
        propose_control(&cluster, ControlCommand::CreateUser { account, draft: draft() }).await;
        let mut sessions = Vec::new();
        for id in [1, 2] {
            sessions.push(cluster.node(id).authenticate(log_in(cluster.topics(id), "ann").await).await.unwrap());
        }
        let fixture = Self { cluster, tenant, sessions, writes: Cell::new(0) };
        for region in [1, 2] {
            let is_linked = async || fixture.write(region, Durability::Remote(1)).await == Ok(Durable::AsAsked);
            wait_for("the regions replicate", async || is_linked().await.then_some(())).await;
        }
        fixture.apply_analysis(BIA).await;
        let id = safeguard::RECOVERY_POINT;
        let fields = [("mode".to_owned(), mode.to_owned())];
        let content = EntryContent {
            kind: kind::SAFEGUARD.into(),
            id: id.into(),
            fields: fields.into(),
            ..EntryContent::default()
        };
        let changes = vec![RegisterChange::Put(content)];
        propose_control(&fixture.cluster, ControlCommand::Register { tenant, changes, draft: draft() }).await;
        wait_for("the safeguard is known", async || fixture.cluster.node(2).control().safeguard(tenant, id).map(drop))
            .await;
        fixture
    }

    async fn apply_analysis(&self, text: &str) {
        let applied = json!({"text": text, "at_ms": 0, "by": "ada", "is_binding": true});
        let first_node = self.cluster.node(1);
        first_node
            .store_json(CONTINUITY, ANALYSIS_KEY.into(), WriteCondition::Always, &applied, draft())
            .await
            .unwrap();
        wait_for("the analysis has replicated", async || {
            let (_, stored) = self.cluster.node(2).json_record::<Value>(CONTINUITY, ANALYSIS_KEY).unwrap()?;
            (stored == applied).then_some(())
        })
        .await;
    }

    async fn write(&self, region: u64, durability: Durability) -> ApiResult<Durable> {
        self.writes.set(self.writes.get() + 1);
        let operation = TransactionOperation {
            table: "people".into(),
            key: self.writes.get().to_string(),
            precondition: Precondition::Unstated,
            change: Some(RecordChange::Put([("name".to_owned(), json!("Ann"))].into())),
            written_ms: None,
        };
        let requester = &self.sessions[region as usize - 1];
        let options = WriteOptions { durability, ..Default::default() };
        Ok(self.cluster.topics(region).records.transact(requester, BOLT, vec![operation], &options).await?.durable)
    }

    fn has_last_write(&self, region: u64) -> bool {
        self.cluster.has_record(region, BOLT, &self.writes.get().to_string())
    }

    fn guarded_writes(&self, region: u64, label: &str) -> u64 {
        self.cluster.node(region).metrics.guarded_writes.with_label_values(&[label]).get()
    }

    fn partition(&self) {
        self.cluster.network.partition(&[NodeId::new(1), NodeId::new(3)], &[NodeId::new(2)]);
    }

    async fn heal(&self) {
        self.cluster.network.heal_all();
        let is_accepted = async || self.write(1, Durability::Region).await == Ok(Durable::AsAsked);
        wait_for("writes are accepted again", async || is_accepted().await.then_some(())).await;
    }

    /// Creates another tenant in the same partition, and returns its name.
    async fn create_neighbour(&self) -> String {
        for name in (0..100).map(|number| format!("n{number}")) {
            let id = create_tenant(&self.cluster, &name).await;
            if self.cluster.description.partition(id) == self.cluster.description.partition(self.tenant) {
                return name;
            }
        }
        panic!("no tenant shares the partition");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_are_refused_before_replication_lag_exceeds_rpo() {
    let fixture = RpoFixture::start("refuse").await;
    let neighbour = fixture.create_neighbour().await;
    fixture.partition();
    // Neither the idle time nor another tenant's old change counts.
    fixture.cluster.write(1, &neighbour, "old").await;
    sleep(10 * RPO).await;
    for region in [1, 2] {
        let mut acknowledged = Vec::new();
        let started = Instant::now();
        let refusal = loop {
            match fixture.write(region, Durability::Region).await {
                Ok(Durable::AsAsked) => acknowledged.push(started.elapsed()),
                Ok(Durable::Locally) => {}
                Err(problem) => break problem,
            }
            assert!(started.elapsed() < 20 * RPO, "region {region} never refuses");
            sleep(RPO / 20).await;
        };
        assert_eq!((refusal.kind(), fixture.has_last_write(region)), ("rpo-guard", false));
        let span = *acknowledged.last().unwrap() - acknowledged[0];
        assert!(RPO / 2 < span && span < RPO, "region {region}: {acknowledged:?}");
        assert!(fixture.guarded_writes(region, "slowed") > 0);
        assert_eq!([fixture.guarded_writes(region, "waited"), fixture.guarded_writes(region, "refused")], [0, 1]);
    }
    fixture.heal().await;
    fixture.cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rpo_enforcement_times_out_write_during_network_partition() {
    let fixture = RpoFixture::start("wait").await;
    fixture.partition();
    assert_eq!(fixture.write(1, Durability::Region).await, Ok(Durable::AsAsked));
    sleep(RPO).await;
    let started = Instant::now();
    assert_eq!(fixture.write(1, Durability::Region).await.unwrap_err().kind(), "rpo-guard");
    assert_eq!((started.elapsed().as_secs(), fixture.has_last_write(1)), (5, false));
    fixture.heal().await;

    fixture.apply_analysis(&BIA.replace("rpo = \"1 s\", rpo_remote = \"0 s\"", "rpo = \"0 s\"")).await;
    assert_eq!(fixture.write(1, Durability::Region).await, Ok(Durable::AsAsked));
    assert!(fixture.has_last_write(2));
    fixture.partition();
    assert_eq!(fixture.write(1, Durability::Region).await, Ok(Durable::Locally));
    assert_eq!(fixture.write(1, Durability::Region).await.unwrap_err().kind(), "rpo-guard");
    fixture.cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn asset_rpo_overrides_looser_default_rpo() {
    let fixture = RpoFixture::start("refuse").await;
    // Unlike its class, the asset `audit` may lose nothing.
    fixture
        .apply_analysis(&BIA.replace("name = \"audit\"\n", "name = \"audit\"\ncovers.tables = [\"bolt/people\"]\n"))
        .await;
    fixture.partition();
    assert_eq!(fixture.write(1, Durability::Region).await, Ok(Durable::Locally));
    fixture.cluster.stop().await;
}
