//! Tests of conditions, generated keys, records that expire, and records that prevent a change of their table.

use super::fixture::{PASSWORD, log_in, new_account, wait_for};
use super::table_fixture::{ACME, PEOPLE, TableFixture, draft, strings};
use super::test_cluster::TestCluster;
use api::problem::Problem;
use api::types::{Caller, Precondition, RecordAt, Requester, WriteOptions};
use iam::types::Login;
use identity::totp::TotpSecret;
use identity::{Account, Role};
use machine::command::{Command, OperationChange, TableConstraints, WriteCommand, WriteCondition, platform_upsert};
use machine::control::erasure::ErasureChange;
use machine::control::retention::{RetentionChange, RetentionKind};
use machine::control::table::TableChange;
use machine::control::{ControlCommand, ControlOutcome};
use model::{FieldId, FieldKind, MergeRule, NodeId, TableId};
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::time::Duration;
use store::catalog::CheckMode;
use store::types::{Patch, ReadOptions, RecordChange, TableCheck};
use tokio::time::{Instant, sleep};

fn record_path(key: &str) -> RecordAt {
    RecordAt { tenant: ACME.into(), table: PEOPLE.into(), key: key.into() }
}

fn patch(body: Value) -> RecordChange {
    RecordChange::Patch(serde_json::from_value::<Patch>(body).unwrap())
}

async fn log_in_admin(fixture: &TableFixture, login: &str, roles: &[Role]) -> Requester {
    let secret = TotpSecret::generate(&*fixture.node.world.entropy);
    let account = Account { totp: Some(secret.clone()), ..new_account(login, fixture.tenant, roles) };
    fixture.node.propose_control(&ControlCommand::CreateUser { account, draft: draft() }).await.unwrap();
    let caller = Caller::new(Ipv4Addr::LOCALHOST.into(), None);
    let totp = Some(secret.code(fixture.node.world.clock.wall_ms()));
    let login = Login { login: login.into(), password: PASSWORD.into(), totp };
    let token = fixture.topics.accounts.login(&caller, login).await.unwrap().token;
    fixture.node.authenticate(Caller { bearer: Some(token), ..caller }).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn retried_insert_returns_the_same_generated_key() {
    let fixture = TableFixture::start(None).await;
    let records = &fixture.topics.records;
    let insert = async |request: &str| {
        let options =
            WriteOptions { idempotency_key: Some(request.into()), returns_record: true, ..WriteOptions::default() };
        let change = RecordChange::Insert([("age".to_owned(), json!(1))].into());
        let written = records
            .write_record(&fixture.requester, &record_path(""), change, Precondition::Unstated, &options)
            .await
            .unwrap();
        assert_eq!(written.record.map(|record| record.key), written.key);
        written.key.unwrap()
    };
    let first = insert("one").await;
    let second = insert("two").await;
    assert!(first < second && insert("one").await == first);
    let write = async |key: &str, body: Value| {
        let path = record_path(key);
        let options = WriteOptions::default();
        let written =
            records.write_record(&fixture.requester, &path, patch(body), Precondition::Unstated, &options).await;
        written.map(|written| written.created)
    };
    let conditional_patch = json!({"set": {"age": 2}, "if": "age < 2 AND name = null"});
    assert_eq!(write(&first, conditional_patch.clone()).await, Ok(false));
    assert_eq!(write(&first, conditional_patch.clone()).await, Err(Problem::FilterMismatch));
    assert_eq!(write("none", conditional_patch).await, Err(Problem::not_found("record")));
    assert_eq!(write("none", json!({"set": {"age": 2}, "if": "age < 2", "create": true})).await, Ok(true));
    assert!(matches!(write("none", json!({"set": {"age": 3}, "if": "size = 1"})).await, Err(Problem::Invalid { .. })));
}

#[tokio::test(start_paused = true)]
async fn schema_change_check_reveals_violating_keys_only_with_read_access() {
    let fixture = TableFixture::start(None).await;
    fixture.put(PEOPLE, "a", json!({"name": "Anne", "city": "3000", "age": 17})).await;
    fixture.put(PEOPLE, "b", json!({"name": "\u{c4}NNE", "city": "4000", "age": 30})).await;
    fixture.put(PEOPLE, "c", json!({"name": "Zoe", "city": "Bern"})).await;
    let reader = log_in_admin(&fixture, "rea", &[Role::TenantAdmin, Role::Reader]).await;
    let non_reader = log_in_admin(&fixture, "bli", &[Role::TenantAdmin]).await;
    let change = async |requester: &Requester, body: &Value, check: CheckMode| {
        let changes = serde_json::from_value(body.clone()).unwrap();
        fixture.topics.catalog.change_table(requester, ACME, PEOPLE, changes, check).await
    };
    let to_int = json!({"change_fields": [{"name": "city", "kind": "int"}]});
    let adults = json!({"change_fields": [{"name": "age", "kind": "int", "minimum": 18, "required": true}]});
    let unique = json!({"add_unique_indexes": [["fold(name)"]]});
    for (body, keys) in [(&to_int, strings(&["c"])), (&adults, strings(&["a", "c"])), (&unique, strings(&["b"]))] {
        let result = change(&reader, body, CheckMode::DryRun).await.unwrap().check.unwrap();
        assert_eq!(result.obstacles.into_iter().map(|obstacle| obstacle.key).collect::<Vec<_>>(), keys);
        let Err(Problem::Invalid { violations }) = change(&reader, body, CheckMode::All).await else {
            panic!("{body}")
        };
        assert_eq!(violations[1].at, format!("records/{}", keys[0]));
    }
    let result = change(&non_reader, &adults, CheckMode::DryRun).await.unwrap();
    let unchecked = TableCheck { complete: true, unchecked: strings(&["age"]), ..TableCheck::default() };
    assert_eq!((result.version, result.check), (1, Some(unchecked)));
    assert!(change(&reader, &adults, CheckMode::Conversions).await.is_ok(), "older clients request no check");
    assert!(change(&reader, &to_int, CheckMode::Conversions).await.is_err());
    fixture.write(PEOPLE, &strings(&["c"]), RecordChange::Delete, None).await.unwrap();
    assert!(change(&non_reader, &to_int, CheckMode::Conversions).await.is_err());
    change(&reader, &to_int, CheckMode::Conversions).await.unwrap();
    let read = fixture
        .topics
        .records
        .get_record(&fixture.requester, &record_path("a"), &ReadOptions::default())
        .await
        .unwrap();
    assert_eq!(read.value.fields["city"], json!(3000));
}

#[tokio::test(start_paused = true)]
async fn record_expiry_waits_for_legal_holds_and_unreachable_regions() {
    let cluster = TestCluster::start(&[1, 1, 1]).await;
    let home = cluster.node(1);
    let tenant = home.control().tenant(ACME).unwrap().id;
    let propose = async |command: ControlCommand| {
        let outcome = wait_for("the control plane responds", async || home.propose_control(&command).await.ok()).await;
        assert!(!matches!(outcome, ControlOutcome::Invalid(_)), "{outcome:?}");
    };
    let changes = vec![
        TableChange::AddField("until".into(), FieldKind::Time, MergeRule::Lww),
        TableChange::AddIndex(strings(&["until"])),
        TableChange::SetExpiry(Some("until".into())),
    ];
    propose(ControlCommand::CreateTableFromChanges { tenant, name: PEOPLE.into(), changes, draft: draft() }).await;
    propose(ControlCommand::CreateUser { account: new_account("ann", tenant, &[Role::Agent]), draft: draft() }).await;
    let requester = cluster.node(2).authenticate(log_in(cluster.topics(2), "ann").await).await.unwrap();
    let expire_in = async |key: &str, seconds: u64| {
        let change = patch(json!({"set": {"until": home.world.clock.wall_ms() + seconds * 1_000}, "create": true}));
        let records = &cluster.topics(2).records;
        let options = WriteOptions::default();
        records.write_record(&requester, &record_path(key), change, Precondition::Unstated, &options).await.unwrap();
    };
    let is_gone = |key: &str| [1, 2, 3].into_iter().all(|node| !cluster.has_record(node, ACME, key)).then_some(());
    let hold = |reason: Option<String>| ControlCommand::ChangeRetention {
        changes: vec![RetentionChange::Hold(tenant, reason)],
        draft: draft(),
    };

    propose(hold(Some("a case".into()))).await;
    expire_in("held", 1).await;
    sleep(Duration::from_secs(10)).await;
    cluster.wait_replicated(&["held"]).await;
    propose(hold(None)).await;
    let released = Instant::now();
    wait_for("the record is deleted", async || is_gone("held")).await;
    assert!(released.elapsed() < Duration::from_secs(10));

    expire_in("due", 5).await;
    expire_in("extended", 5).await;
    cluster.wait_replicated(&["due", "extended"]).await;
    cluster.network.partition(&[NodeId::new(1), NodeId::new(3)], &[NodeId::new(2)]);
    sleep(Duration::from_secs(15)).await;
    expire_in("extended", 86_400).await;
    assert!(cluster.has_record(1, ACME, "due"), "nothing expires while a region is away");
    cluster.network.heal_all();
    wait_for("the record is deleted", async || is_gone("due")).await;
    assert!([1, 2, 3].into_iter().all(|node| cluster.has_record(node, ACME, "extended")));
}

#[tokio::test(start_paused = true)]
async fn late_decrement_does_not_leave_erased_counter_below_minimum() {
    let fixture = TableFixture::start(None).await;
    let node = &fixture.node;
    let table = TableId::new(1);
    let admin = log_in_admin(&fixture, "tia", &[Role::TenantAdmin]).await;
    let seats = json!({"add_fields": [{"name": "seats", "kind": "int", "merge": "counter", "minimum": 0}]});
    let seats = serde_json::from_value(seats).unwrap();
    fixture.topics.catalog.change_table(&admin, ACME, PEOPLE, seats, CheckMode::Conversions).await.unwrap();
    fixture.put(PEOPLE, "erased", json!({"seats": 9})).await;
    let changes = vec![RetentionChange::Period(RetentionKind::Changes, 1_000)];
    node.propose_control(&ControlCommand::ChangeRetention { changes, draft: draft() }).await.unwrap();
    for (id, key, pause_s) in [(1, "settled", 250), (2, "erased", 0)] {
        let change = ErasureChange::Records(fixture.tenant, [(table, [key.to_owned()].into())].into());
        node.propose_control(&ControlCommand::Erase { change, draft: draft() }).await.unwrap();
        wait_for("the erasure ends", async || node.control().erasures[&id].ended_ms).await;
        sleep(Duration::from_secs(pause_s)).await;
    }

    // Like a late change of another region, this command is not checked against the minimum.
    for key in ["erased", "other", "settled"] {
        let mut transact = platform_upsert(table, key.into(), WriteCondition::Always, Vec::new(), draft());
        transact.tenant = fixture.tenant;
        transact.operations[0].change =
            OperationChange::Upsert { set: Vec::new(), increment: vec![(FieldId::new(4), -7)] };
        let tables = [(table, TableConstraints { version: 2, ..TableConstraints::default() })].into();
        let write = WriteCommand {
            transaction: transact,
            tables,
            home: node.region.id,
            has_requested_stock: false,
            read_audit: None,
            residence: None,
        };
        node.propose_and_apply(node.tenant_group_id(fixture.tenant), &Command::Write(write)).await.unwrap();
    }
    let seats = async |key| {
        let read = fixture
            .topics
            .records
            .get_record(&fixture.requester, &record_path(key), &ReadOptions::default())
            .await
            .unwrap();
        read.value.fields["seats"].clone()
    };
    let stored = |key: &str| {
        let select = machine::command::RecordSelection::Key(key.into());
        let result = node.tenant_group(fixture.tenant).machine.read_local(fixture.tenant, table, &select).unwrap();
        result.records[0].1.fields[&FieldId::new(4)].value().to_json()
    };
    assert_eq!([stored("erased"), seats("erased").await, seats("other").await], [-7, 0, -7]);
    sleep(Duration::from_secs(120)).await;
    assert_eq!([stored("erased"), stored("other")], [0, -7]);
    assert_eq!(stored("settled"), -7, "no such change can arrive any more, so nobody reads the key");
}

#[tokio::test(start_paused = true)]
async fn counter_totals_are_purged_with_table() {
    let fixture = TableFixture::start(None).await;
    fixture.change_table(vec![TableChange::AddField("calls".into(), FieldKind::Int, MergeRule::Counter)]).await;
    for key in ["deleted", "left"] {
        fixture.put(PEOPLE, key, json!({"calls": 9})).await;
    }
    fixture.write(PEOPLE, &strings(&["deleted"]), RecordChange::Delete, None).await.unwrap();
    let changes = [RetentionKind::Tombstones, RetentionKind::DroppedTables]
        .map(|kind| RetentionChange::Period(kind, 1_000))
        .into();
    fixture.node.propose_control(&ControlCommand::ChangeRetention { changes, draft: draft() }).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    let machine = &fixture.node.tenant_group(fixture.tenant).machine;
    let deleted = machine::keys::record(fixture.tenant, TableId::new(1), "deleted");
    assert!(machine.read_store().get(machine::keys::DATA, &deleted).unwrap().is_some(), "the key may be used again");
    fixture.recreate_table().await;
    wait_for("no row is left", async || (!machine.has_records(fixture.tenant).unwrap()).then_some(())).await;
}
