//! Tests of conditions, generated keys, records that expire, and records that prevent a change of their table.

use super::fixture::{PASSWORD, account, log_in, until};
use super::machines::Machines;
use super::shop::{ACME, PEOPLE, Shop, draft, names};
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

fn at(key: &str) -> RecordAt {
    RecordAt { tenant: ACME.into(), table: PEOPLE.into(), key: key.into() }
}

fn patch(body: Value) -> RecordChange {
    RecordChange::Patch(serde_json::from_value::<Patch>(body).unwrap())
}

async fn administrator(shop: &Shop, login: &str, roles: &[Role]) -> Requester {
    let secret = TotpSecret::generate(&*shop.node.world.entropy);
    let account = Account { totp: Some(secret.clone()), ..account(login, shop.tenant, roles) };
    shop.node.propose_control(&ControlCommand::CreateUser { account, draft: draft() }).await.unwrap();
    let caller = Caller::new(Ipv4Addr::LOCALHOST.into(), None);
    let totp = Some(secret.code(shop.node.world.clock.wall_ms()));
    let login = Login { login: login.into(), password: PASSWORD.into(), totp };
    let token = shop.topics.accounts.login(&caller, login).await.unwrap().token;
    shop.node.authenticate(Caller { bearer: Some(token), ..caller }).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_generated_key_is_repeated_and_its_record_changes_only_while_it_matches() {
    let shop = Shop::start(None).await;
    let records = &shop.topics.records;
    let insert = async |request: &str| {
        let options =
            WriteOptions { idempotency_key: Some(request.into()), returns_record: true, ..WriteOptions::default() };
        let change = RecordChange::Insert([("age".to_owned(), json!(1))].into());
        let written = records.write_record(&shop.who, &at(""), change, Precondition::Unstated, &options).await.unwrap();
        assert_eq!(written.record.map(|record| record.key), written.key);
        written.key.unwrap()
    };
    let first = insert("one").await;
    let second = insert("two").await;
    assert!(first < second && insert("one").await == first);
    let write = async |key: &str, body: Value| {
        let at = at(key);
        let options = WriteOptions::default();
        let written = records.write_record(&shop.who, &at, patch(body), Precondition::Unstated, &options).await;
        written.map(|written| written.created)
    };
    let older = json!({"set": {"age": 2}, "if": "age < 2 AND name = null"});
    assert_eq!(write(&first, older.clone()).await, Ok(false));
    assert_eq!(write(&first, older.clone()).await, Err(Problem::FilterMismatch));
    assert_eq!(write("none", older).await, Err(Problem::not_found("record")));
    assert_eq!(write("none", json!({"set": {"age": 2}, "if": "age < 2", "create": true})).await, Ok(true));
    assert!(matches!(write("none", json!({"set": {"age": 3}, "if": "size = 1"})).await, Err(Problem::Invalid { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_change_lists_the_records_in_its_way_only_to_those_who_may_read_them() {
    let shop = Shop::start(None).await;
    shop.put(PEOPLE, "a", json!({"name": "Anne", "city": "3000", "age": 17})).await;
    shop.put(PEOPLE, "b", json!({"name": "\u{c4}NNE", "city": "4000", "age": 30})).await;
    shop.put(PEOPLE, "c", json!({"name": "Zoe", "city": "Bern"})).await;
    let reader = administrator(&shop, "rea", &[Role::TenantAdmin, Role::Reader]).await;
    let blind = administrator(&shop, "bli", &[Role::TenantAdmin]).await;
    let change = async |who: &Requester, body: &Value, check: CheckMode| {
        let changes = serde_json::from_value(body.clone()).unwrap();
        shop.topics.catalog.change_table(who, ACME, PEOPLE, changes, check).await
    };
    let to_int = json!({"change_fields": [{"name": "city", "kind": "int"}]});
    let adults = json!({"change_fields": [{"name": "age", "kind": "int", "minimum": 18, "required": true}]});
    let unique = json!({"add_unique_indexes": [["fold(name)"]]});
    for (body, keys) in [(&to_int, names(&["c"])), (&adults, names(&["a", "c"])), (&unique, names(&["b"]))] {
        let found = change(&reader, body, CheckMode::DryRun).await.unwrap().check.unwrap();
        assert_eq!(found.obstacles.into_iter().map(|one| one.key).collect::<Vec<_>>(), keys);
        let Err(Problem::Invalid { violations }) = change(&reader, body, CheckMode::All).await else {
            panic!("{body}")
        };
        assert_eq!(violations[1].at, format!("records/{}", keys[0]));
    }
    let found = change(&blind, &adults, CheckMode::DryRun).await.unwrap();
    let nothing = TableCheck { complete: true, unchecked: names(&["age"]), ..TableCheck::default() };
    assert_eq!((found.version, found.check), (1, Some(nothing)));
    assert!(change(&reader, &adults, CheckMode::Conversions).await.is_ok(), "older clients request no check");
    assert!(change(&reader, &to_int, CheckMode::Conversions).await.is_err());
    shop.write(PEOPLE, &names(&["c"]), RecordChange::Delete, None).await.unwrap();
    assert!(change(&blind, &to_int, CheckMode::Conversions).await.is_err());
    change(&reader, &to_int, CheckMode::Conversions).await.unwrap();
    let read = shop.topics.records.get_record(&shop.who, &at("a"), &ReadOptions::default()).await.unwrap();
    assert_eq!(read.value.fields["city"], json!(3000));
}

#[tokio::test(start_paused = true)]
async fn a_record_goes_at_its_time_unless_it_is_held_or_a_region_that_is_away_has_extended_it() {
    let machines = Machines::start(&[1, 1, 1]).await;
    let home = machines.node(1);
    let tenant = home.control().tenant(ACME).unwrap().id;
    let control = async |command: ControlCommand| {
        let done = until("the control plane responds", async || home.propose_control(&command).await.ok()).await;
        assert!(!matches!(done, ControlOutcome::Invalid(_)), "{done:?}");
    };
    let changes = vec![
        TableChange::AddField("until".into(), FieldKind::Time, MergeRule::Lww),
        TableChange::AddIndex(names(&["until"])),
        TableChange::SetExpiry(Some("until".into())),
    ];
    control(ControlCommand::CreateTableFromChanges { tenant, name: PEOPLE.into(), changes, draft: draft() }).await;
    control(ControlCommand::CreateUser { account: account("ann", tenant, &[Role::Agent]), draft: draft() }).await;
    let who = machines.node(2).authenticate(log_in(machines.topics(2), "ann").await).await.unwrap();
    let keep = async |key: &str, seconds: u64| {
        let change = patch(json!({"set": {"until": home.world.clock.wall_ms() + seconds * 1_000}, "create": true}));
        let records = &machines.topics(2).records;
        let options = WriteOptions::default();
        records.write_record(&who, &at(key), change, Precondition::Unstated, &options).await.unwrap();
    };
    let is_gone = |key: &str| [1, 2, 3].into_iter().all(|node| !machines.has(node, ACME, key)).then_some(());
    let hold = |reason: Option<String>| ControlCommand::ChangeRetention {
        changes: vec![RetentionChange::Hold(tenant, reason)],
        draft: draft(),
    };

    control(hold(Some("a case".into()))).await;
    keep("held", 1).await;
    sleep(Duration::from_secs(10)).await;
    machines.everywhere(&["held"]).await;
    control(hold(None)).await;
    let released = Instant::now();
    until("the record is deleted", async || is_gone("held")).await;
    assert!(released.elapsed() < Duration::from_secs(10));

    keep("due", 5).await;
    keep("extended", 5).await;
    machines.everywhere(&["due", "extended"]).await;
    machines.network.partition(&[NodeId::new(1), NodeId::new(3)], &[NodeId::new(2)]);
    sleep(Duration::from_secs(15)).await;
    keep("extended", 86_400).await;
    assert!(machines.has(1, ACME, "due"), "nothing expires while a region is away");
    machines.network.heal_all();
    until("the record is deleted", async || is_gone("due")).await;
    assert!([1, 2, 3].into_iter().all(|node| machines.has(node, ACME, "extended")));
}

#[tokio::test(start_paused = true)]
async fn stock_under_an_erased_key_is_written_off_also_after_the_erasure_has_ended() {
    let shop = Shop::start(None).await;
    let node = &shop.node;
    let table = TableId::new(1);
    let admin = administrator(&shop, "tia", &[Role::TenantAdmin]).await;
    let seats = json!({"add_fields": [{"name": "seats", "kind": "int", "merge": "counter", "minimum": 0}]});
    let seats = serde_json::from_value(seats).unwrap();
    shop.topics.catalog.change_table(&admin, ACME, PEOPLE, seats, CheckMode::Conversions).await.unwrap();
    shop.put(PEOPLE, "erased", json!({"seats": 9})).await;
    let changes = vec![RetentionChange::Period(RetentionKind::Changes, 1_000)];
    node.propose_control(&ControlCommand::ChangeRetention { changes, draft: draft() }).await.unwrap();
    for (id, key, pause_s) in [(1, "settled", 250), (2, "erased", 0)] {
        let change = ErasureChange::Records(shop.tenant, [(table, [key.to_owned()].into())].into());
        node.propose_control(&ControlCommand::Erase { change, draft: draft() }).await.unwrap();
        until("the erasure ends", async || node.control().erasures[&id].ended_ms).await;
        sleep(Duration::from_secs(pause_s)).await;
    }

    // Like a late change of another region, this command is not checked against the minimum.
    for key in ["erased", "other", "settled"] {
        let mut transact = platform_upsert(table, key.into(), WriteCondition::Always, Vec::new(), draft());
        transact.tenant = shop.tenant;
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
        node.propose_and_apply(node.tenant_group_id(shop.tenant), &Command::Write(write)).await.unwrap();
    }
    let seats = async |key| {
        let read = shop.topics.records.get_record(&shop.who, &at(key), &ReadOptions::default()).await.unwrap();
        read.value.fields["seats"].clone()
    };
    let stored = |key: &str| {
        let select = machine::command::RecordSelection::Key(key.into());
        let found = node.tenant_group(shop.tenant).machine.read_local(shop.tenant, table, &select).unwrap();
        found.records[0].1.fields[&FieldId::new(4)].value().to_json()
    };
    assert_eq!([stored("erased"), seats("erased").await, seats("other").await], [-7, 0, -7]);
    sleep(Duration::from_secs(120)).await;
    assert_eq!([stored("erased"), stored("other")], [0, -7]);
    assert_eq!(stored("settled"), -7, "no such change can arrive any more, so nobody reads the key");
}

#[tokio::test(start_paused = true)]
async fn the_totals_of_counters_go_with_their_table() {
    let shop = Shop::start(None).await;
    shop.change(vec![TableChange::AddField("calls".into(), FieldKind::Int, MergeRule::Counter)]).await;
    for key in ["deleted", "left"] {
        shop.put(PEOPLE, key, json!({"calls": 9})).await;
    }
    shop.write(PEOPLE, &names(&["deleted"]), RecordChange::Delete, None).await.unwrap();
    let changes = [RetentionKind::Tombstones, RetentionKind::DroppedTables]
        .map(|kept| RetentionChange::Period(kept, 1_000))
        .into();
    shop.node.propose_control(&ControlCommand::ChangeRetention { changes, draft: draft() }).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    let machine = &shop.node.tenant_group(shop.tenant).machine;
    let deleted = machine::keys::record(shop.tenant, TableId::new(1), "deleted");
    assert!(machine.read_store().get(machine::keys::DATA, &deleted).unwrap().is_some(), "the key may be used again");
    shop.replace().await;
    until("no row is left", async || (!machine.has_records(shop.tenant).unwrap()).then_some(())).await;
}
