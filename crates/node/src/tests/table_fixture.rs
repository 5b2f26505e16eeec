//! A test environment for reads: one node in memory, with a tenant, its table `people`, and an agent who is logged in.

use super::fixture::{FixtureOptions, NodeFixture, new_account, wait_for};
use crate::Topics;
use api::ApiResult;
use api::types::{Precondition, Requester, WriteOptions};
use identity::Role;
use machine::control::table::TableChange;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use machine::records::index::IndexPhase;
use model::{Defect, FieldKind, Index, MergeRule, Table, TenantId};
use replica::Node;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use store::types::{ChangeList, FeedOptions, ReadOptions, ReadResponse, RecordChange, TransactionOperation};

pub(super) const ACME: &str = "acme";
pub(super) const PEOPLE: &str = "people";

pub(super) struct TableFixture {
    pub(super) node: Arc<Node>,
    pub(super) topics: Arc<Topics>,
    pub(super) tenant: TenantId,
    pub(super) requester: Requester,
    _fixture: NodeFixture,
}

pub(super) fn draft() -> AuditDraft {
    AuditDraft::new(audit::Action::TableUpdate)
}

pub(super) fn text_field(name: &str) -> TableChange {
    TableChange::AddField(name.into(), FieldKind::Text, MergeRule::Lww)
}

pub(super) fn strings(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

impl TableFixture {
    pub(super) async fn start(defect: Option<Defect>) -> Self {
        let first_account = Some(new_account("carol", TenantId::PLATFORM, &[Role::Soc]));
        let fixture =
            NodeFixture::with_options(FixtureOptions { first_account, defect, ..FixtureOptions::default() }).await;
        let node = Arc::clone(&fixture.node);
        wait_for("the cluster is set up", async || node.session_keys()).await;
        let name = ACME.into();
        let allowed_regions = vec![node.region.id];
        let create = ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 1, draft: draft() };
        node.propose_control(&create).await.unwrap();
        let tenant = node.control().tenant(ACME).unwrap().id;
        let account = new_account("ann", tenant, &[Role::Agent]);
        node.propose_control(&ControlCommand::CreateUser { account, draft: draft() }).await.unwrap();
        let requester = fixture.log_in("ann").await;
        let table_fixture = Self { node, topics: Arc::clone(&fixture.topics), tenant, requester, _fixture: fixture };
        table_fixture.create_table(PEOPLE).await;
        table_fixture
    }

    fn people_table(&self) -> Table {
        self.node.control().tenants[&self.tenant].table(PEOPLE).unwrap().clone()
    }

    /// Carries out a command about a table, and waits until the indexes of the table `people` are ready.
    async fn apply_table_command(&self, command: ControlCommand) {
        let outcome = self.node.propose_control(&command).await.unwrap();
        assert!(matches!(outcome, ControlOutcome::Table(_)), "{outcome:?}");
        let Some(table) = self.node.control().tenants[&self.tenant].table(PEOPLE).map(|table| table.id) else { return };
        let details = self.node.control().details(self.tenant, table).unwrap();
        wait_for("the indexes are ready", async || {
            let table_state = self.node.tenant_group(self.tenant).machine.table_state(self.tenant, table).unwrap();
            let ready = table_state.indexes.iter().filter(|state| state.phase == IndexPhase::Ready);
            let is_built = |index: &Index| ready.clone().any(|state| state.index == *index);
            (details.indexes.iter().all(is_built) && table_state.history_days == details.history_days).then_some(())
        })
        .await;
    }

    /// Creates a table with the fields `name`, `city` and `age`, an index on `city`, and earlier versions.
    pub(super) async fn create_table(&self, name: &str) {
        let age = TableChange::AddField("age".into(), FieldKind::Int, MergeRule::Lww);
        let index = TableChange::AddIndex(strings(&["city"]));
        let history = TableChange::SetHistory(1);
        let changes = vec![text_field("name"), text_field("city"), age, index, history];
        self.apply_table_command(ControlCommand::CreateTableFromChanges {
            tenant: self.tenant,
            name: name.into(),
            changes,
            draft: draft(),
        })
        .await;
    }

    pub(super) async fn change_table(&self, changes: Vec<TableChange>) {
        let tenant = self.tenant;
        let Table { id: table, version, .. } = self.people_table();
        self.apply_table_command(ControlCommand::ChangeTable { tenant, table, version, changes, draft: draft() }).await;
    }

    /// Drops the table `people`, and creates another table of that name.
    pub(super) async fn recreate_table(&self) {
        self.apply_table_command(ControlCommand::DropTable {
            tenant: self.tenant,
            table: self.people_table().id,
            draft: draft(),
        })
        .await;
        self.create_table(PEOPLE).await;
    }

    /// Makes the same change to some records in one transaction, and returns the consistency token.
    pub(super) async fn write(
        &self,
        table: &str,
        keys: &[String],
        change: RecordChange,
        token: Option<String>,
    ) -> ApiResult<String> {
        let operation = |key: &String| TransactionOperation {
            table: table.into(),
            key: key.clone(),
            precondition: Precondition::Unstated,
            change: Some(change.clone()),
            written_ms: None,
        };
        let operations = keys.iter().map(operation).collect();
        let options = WriteOptions { token, ..Default::default() };
        Ok(self.topics.records.transact(&self.requester, ACME, operations, &options).await?.token)
    }

    pub(super) async fn put(&self, table: &str, key: &str, fields: Value) -> String {
        self.write(table, &[key.into()], RecordChange::Put(serde_json::from_value(fields).unwrap()), None)
            .await
            .unwrap()
    }

    /// Requests the changes of the table `people`.
    pub(super) async fn read_feed(&self, token: Option<&str>, wait_s: u64) -> ApiResult<ReadResponse<ChangeList>> {
        let follow = FeedOptions { wait: Duration::from_secs(wait_s), limit: 100, ..FeedOptions::default() };
        let options = ReadOptions { token: token.map(str::to_owned), ..ReadOptions::default() };
        self.topics.records.get_changes(&self.requester, ACME, PEOPLE, &follow, &options).await
    }

    pub(super) async fn feed_position(&self) -> String {
        self.read_feed(None, 0).await.unwrap().token
    }
}
