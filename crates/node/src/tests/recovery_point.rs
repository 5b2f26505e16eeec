//! Tests of a tenant that enforces its recovery point, while one of its two regions is cut off.

use super::fixture::{account, log_in, until};
use super::machines::Machines;
use super::shop::{draft, text_field};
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
const LIMIT: Duration = Duration::from_secs(1);
const BOLT: &str = "bolt";

/// Three regions of one node. The tenant is in the first two, so the third confirms only headers.
struct Bolt {
    machines: Machines,
    tenant: TenantId,
    /// A session of each of the tenant's regions.
    sessions: Vec<Requester>,
    /// The number of writes so far, which is also the key of the last one.
    writes: Cell<u64>,
}

async fn control(machines: &Machines, command: ControlCommand) {
    until("the control plane responds", async || machines.node(1).propose_control(&command).await.ok()).await;
}

async fn create_tenant(machines: &Machines, name: &str) -> TenantId {
    let allowed_regions = vec![RegionId::new(1), RegionId::new(2)];
    let create =
        ControlCommand::CreateTenant { name: name.into(), allowed_regions, continuity_class: 0, draft: draft() };
    control(machines, create).await;
    machines.node(1).control().tenant(name).unwrap().id
}

impl Bolt {
    async fn start(mode: &str) -> Self {
        let machines = Machines::start(&[1, 1, 1]).await;
        let tenant = create_tenant(&machines, BOLT).await;
        let name = "people".into();
        let changes = vec![text_field("name")];
        control(&machines, ControlCommand::CreateTableFromChanges { tenant, name, changes, draft: draft() }).await;
        let account = account("ann", tenant, &[Role::Agent]);
        control(&machines, ControlCommand::CreateUser { account, draft: draft() }).await;
        let mut sessions = Vec::new();
        for id in [1, 2] {
            sessions.push(machines.node(id).authenticate(log_in(machines.topics(id), "ann").await).await.unwrap());
        }
        let bolt = Self { machines, tenant, sessions, writes: Cell::new(0) };
        for at in [1, 2] {
            let is_linked = async || bolt.write(at, Durability::Remote(1)).await == Ok(Durable::AsAsked);
            until("the regions replicate", async || is_linked().await.then_some(())).await;
        }
        bolt.apply(BIA).await;
        let id = safeguard::RECOVERY_POINT;
        let fields = [("mode".to_owned(), mode.to_owned())];
        let content = EntryContent {
            kind: kind::SAFEGUARD.into(),
            id: id.into(),
            fields: fields.into(),
            ..EntryContent::default()
        };
        let changes = vec![RegisterChange::Put(content)];
        control(&bolt.machines, ControlCommand::Register { tenant, changes, draft: draft() }).await;
        until("the safeguard is known", async || bolt.machines.node(2).control().safeguard(tenant, id).map(drop)).await;
        bolt
    }

    async fn apply(&self, text: &str) {
        let applied = json!({"text": text, "at_ms": 0, "by": "ada", "is_binding": true});
        let first = self.machines.node(1);
        first.store_json(CONTINUITY, ANALYSIS_KEY.into(), WriteCondition::Always, &applied, draft()).await.unwrap();
        until("the analysis has replicated", async || {
            let (_, known) = self.machines.node(2).json_record::<Value>(CONTINUITY, ANALYSIS_KEY).unwrap()?;
            (known == applied).then_some(())
        })
        .await;
    }

    async fn write(&self, at: u64, durability: Durability) -> ApiResult<Durable> {
        self.writes.set(self.writes.get() + 1);
        let operation = TransactionOperation {
            table: "people".into(),
            key: self.writes.get().to_string(),
            precondition: Precondition::Unstated,
            change: Some(RecordChange::Put([("name".to_owned(), json!("Ann"))].into())),
            written_ms: None,
        };
        let who = &self.sessions[at as usize - 1];
        let options = WriteOptions { durability, ..Default::default() };
        Ok(self.machines.topics(at).records.transact(who, BOLT, vec![operation], &options).await?.durable)
    }

    fn has_last(&self, at: u64) -> bool {
        self.machines.has(at, BOLT, &self.writes.get().to_string())
    }

    fn count(&self, at: u64, what: &str) -> u64 {
        self.machines.node(at).metrics.guarded_writes.with_label_values(&[what]).get()
    }

    fn cut(&self) {
        self.machines.network.partition(&[NodeId::new(1), NodeId::new(3)], &[NodeId::new(2)]);
    }

    async fn heal(&self) {
        self.machines.network.heal_all();
        let is_accepted = async || self.write(1, Durability::Region).await == Ok(Durable::AsAsked);
        until("writes are accepted again", async || is_accepted().await.then_some(())).await;
    }

    /// Creates another tenant in the same partition, and returns its name.
    async fn neighbour(&self) -> String {
        for name in (0..100).map(|number| format!("n{number}")) {
            let id = create_tenant(&self.machines, &name).await;
            if self.machines.cluster.partition(id) == self.machines.cluster.partition(self.tenant) {
                return name;
            }
        }
        panic!("no tenant shares the partition");
    }
}

#[tokio::test(start_paused = true)]
async fn acknowledged_writes_that_stay_in_one_region_span_less_than_the_limit() {
    let bolt = Bolt::start("refuse").await;
    let neighbour = bolt.neighbour().await;
    bolt.cut();
    // Neither the idle time nor another tenant's old change counts.
    bolt.machines.write(1, &neighbour, "old").await;
    sleep(10 * LIMIT).await;
    for at in [1, 2] {
        let mut acknowledged = Vec::new();
        let began = Instant::now();
        let refusal = loop {
            match bolt.write(at, Durability::Region).await {
                Ok(Durable::AsAsked) => acknowledged.push(began.elapsed()),
                Ok(Durable::Locally) => {}
                Err(problem) => break problem,
            }
            assert!(began.elapsed() < 20 * LIMIT, "region {at} never refuses");
            sleep(LIMIT / 20).await;
        };
        assert_eq!((refusal.kind(), bolt.has_last(at)), ("rpo-guard", false));
        let span = *acknowledged.last().unwrap() - acknowledged[0];
        assert!(LIMIT / 2 < span && span < LIMIT, "region {at}: {acknowledged:?}");
        assert!(bolt.count(at, "slowed") > 0);
        assert_eq!([bolt.count(at, "waited"), bolt.count(at, "refused")], [0, 1]);
    }
    bolt.heal().await;
    bolt.machines.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_for_a_bounded_time_and_a_new_analysis_changes_the_limit() {
    let bolt = Bolt::start("wait").await;
    bolt.cut();
    assert_eq!(bolt.write(1, Durability::Region).await, Ok(Durable::AsAsked));
    sleep(LIMIT).await;
    let began = Instant::now();
    assert_eq!(bolt.write(1, Durability::Region).await.unwrap_err().kind(), "rpo-guard");
    assert_eq!((began.elapsed().as_secs(), bolt.has_last(1)), (5, false));
    bolt.heal().await;

    bolt.apply(&BIA.replace("rpo = \"1 s\", rpo_remote = \"0 s\"", "rpo = \"0 s\"")).await;
    assert_eq!(bolt.write(1, Durability::Region).await, Ok(Durable::AsAsked));
    assert!(bolt.has_last(2));
    bolt.cut();
    assert_eq!(bolt.write(1, Durability::Region).await, Ok(Durable::Locally));
    assert_eq!(bolt.write(1, Durability::Region).await.unwrap_err().kind(), "rpo-guard");
    bolt.machines.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_asset_with_a_stricter_target_sets_the_limit() {
    let bolt = Bolt::start("refuse").await;
    // Unlike its class, the asset `audit` may lose nothing.
    bolt.apply(&BIA.replace("name = \"audit\"\n", "name = \"audit\"\ncovers.tables = [\"bolt/people\"]\n")).await;
    bolt.cut();
    assert_eq!(bolt.write(1, Durability::Region).await, Ok(Durable::Locally));
    bolt.machines.stop().await;
}
