//! Tests of requests that wait while tables, rights and sessions change.

use super::shop::{ACME, PEOPLE, Shop, draft, text_field};
use api::problem::Problem;
use api::types::RecordAt;
use identity::Account;
use machine::command::{Command, OperationChange, Outcome, WriteCondition, platform_upsert};
use machine::control::ControlCommand;
use machine::control::erasure::ErasureChange;
use machine::control::table::TableChange;
use model::{FieldId, MergeRule, TableId, Value};
use serde_json::json;
use std::time::Duration;
use store::records::export::ExportRequest;
use store::types::{ReadOptions, RecordChange, RecordListOptions};

impl Shop {
    /// Writes a field of `ann` directly, like another node whose schema may be newer than this one's.
    async fn write_elsewhere(&self, field: u16) {
        let set = vec![(FieldId::new(field), MergeRule::Lww, Value::Text("new".into()))];
        let mut transact = platform_upsert(TableId::new(1), "ann".into(), WriteCondition::Always, Vec::new(), draft());
        transact.tenant = self.tenant;
        transact.operations[0].change = OperationChange::Upsert { set, increment: Vec::new() };
        let done =
            self.node.propose_and_apply(self.node.tenant_group_id(self.tenant), &Command::Transact(transact)).await;
        assert!(matches!(done, Ok(Outcome::Written(_))), "{done:?}");
    }

    /// Returns a consistency token that includes the next write, so that a request with it has to wait.
    fn ahead(&self) -> Option<String> {
        let node = &self.node;
        let origin = self.node.region.origin();
        let mut vector = node.tenant_group(self.tenant).machine.vector(node.tenant_partition(self.tenant));
        vector.raise(origin, vector.get(origin) + 1);
        Some(self.topics.records.sign_token(self.tenant, vector).unwrap())
    }
}

fn ann() -> RecordAt {
    RecordAt { tenant: ACME.into(), table: PEOPLE.into(), key: "ann".into() }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_follower_gets_a_field_that_is_added_meanwhile() {
    for defect in [None, Some(store::defects::FEED_OUTDATED)] {
        let shop = Shop::start(defect).await;
        let position = shop.position().await;
        let (read, ()) = tokio::join!(biased; shop.follow(Some(&position), 20), async {
            shop.change(vec![text_field("email")]).await;
            shop.put(PEOPLE, "ann", json!({"email": "a@example.org"})).await;
        });
        let changed: Vec<_> = read.unwrap().value.changes.into_iter().map(|change| change.changed).collect();
        assert_eq!(changed == [["email"]], defect.is_none(), "{changed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_field_that_arrives_before_its_description_is_waited_for() {
    let shop = Shop::start(None).await;
    let position = shop.position().await;
    let at = ann();
    let options = ReadOptions::default();
    shop.write_elsewhere(4).await;
    assert!(matches!(shop.follow(Some(&position), 0).await, Err(Problem::Unavailable { .. })));
    let read = shop.topics.records.get_record(&shop.who, &at, &options);
    let (followed, read, ()) =
        tokio::join!(biased; shop.follow(Some(&position), 0), read, shop.change(vec![text_field("email")]));
    assert_eq!(followed.unwrap().value.changes[0].changed, ["email"]);
    assert_eq!(read.unwrap().value.fields["email"], "new");
}

#[tokio::test(start_paused = true)]
async fn a_record_with_an_unknown_field_is_refused_unless_the_control_plane_does_not_know_it_either() {
    let shop = Shop::start(None).await;
    let at = ann();
    let options = ReadOptions::default();
    shop.write_elsewhere(4).await;
    shop.topics.records.get_record(&shop.who, &at, &options).await.unwrap();
    shop.node.control.group.shutdown().await;
    let refused = shop.topics.records.get_record(&shop.who, &at, &options).await.err();
    assert!(format!("{refused:?}").contains("does not know yet"), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn a_filter_is_refused_if_a_record_that_it_leaves_out_has_an_unknown_field() {
    for (field, is_cut_off, is_refused) in [(1, true, false), (4, false, false), (4, true, true)] {
        let shop = Shop::start(None).await;
        let options = ReadOptions::default();
        shop.write_elsewhere(field).await;
        if is_cut_off {
            shop.node.control.group.shutdown().await;
        }
        let records = &shop.topics.records;
        let who = &shop.who;
        let filter = Some("name != \"new\" AND NOT name = null");
        let range = RecordListOptions {
            filter: filter.map(Into::into),
            order: Some("key".into()),
            limit: 9,
            ..RecordListOptions::default()
        };
        for error in [
            records.list_records(who, ACME, PEOPLE, &range, &options).await.err(),
            records.get_count(who, ACME, PEOPLE, &RecordListOptions::default(), &options).await.err(),
            records
                .export_page(who, (ACME, PEOPLE), &ExportRequest { filter, after: None, limit: 9 }, &options)
                .await
                .err(),
        ] {
            let told = error.map(|error| format!("{error:?}"));
            assert_eq!(
                told.as_ref().map(|told| told.contains("does not know yet")),
                is_refused.then_some(true),
                "{told:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_export_does_not_omit_a_field_that_arrives_before_its_description() {
    let shop = Shop::start(None).await;
    let wanted = ExportRequest { filter: None, after: None, limit: 9 };
    let options = ReadOptions::default();
    let export = || shop.topics.records.export_page(&shop.who, (ACME, PEOPLE), &wanted, &options);
    shop.write_elsewhere(4).await;
    let (early, ()) = tokio::join!(biased; export(), async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        shop.change(vec![text_field("email")]).await;
    });
    assert!(matches!(early, Err(Problem::Unavailable { .. })));
    assert_eq!(export().await.unwrap().value.records[0].fields["email"], "new");
}

#[tokio::test(start_paused = true)]
async fn a_waiting_follower_is_told_that_its_table_is_gone() {
    let shop = Shop::start(None).await;
    let position = shop.position().await;
    let (read, ()) = tokio::join!(biased; shop.follow(Some(&position), 20), shop.replace());
    assert!(matches!(read, Err(Problem::ChangesGone | Problem::NotFound { object: "table" })), "{read:?}");
}

// Invariant (sessions): A request that has waited is checked again.
#[tokio::test(start_paused = true)]
async fn nothing_is_shown_or_written_after_a_wait_in_which_the_session_has_ended() {
    for end in ["logout", "account", "tenant"] {
        let shop = Shop::start(None).await;
        let Shop { node, who, .. } = &shop;
        let position = shop.position().await;
        let at = ann();
        let keys = ["bob".to_owned()];
        let options = ReadOptions { token: shop.ahead(), ..ReadOptions::default() };
        let meanwhile = async {
            let epoch = who.session.account().epoch + 1;
            let account = Account { disabled: true, epoch, ..Account::clone(who.session.account()) };
            let erase = ControlCommand::Erase { change: ErasureChange::Tenant(shop.tenant), draft: draft() };
            match end {
                "logout" => shop.topics.accounts.logout(who).await.unwrap(),
                "account" => drop(node.propose_control(&ControlCommand::UpdateUser { account, draft: draft() }).await),
                _ => drop(node.propose_control(&erase).await),
            }
            shop.write_elsewhere(1).await;
        };
        let put = RecordChange::Put([("age".to_owned(), json!(1))].into());
        let (followed, read, written, ()) = tokio::join!(
            biased;
            shop.follow(Some(&position), 20),
            shop.topics.records.get_record(who, &at, &options),
            shop.write(PEOPLE, &keys, put, shop.ahead()),
            meanwhile
        );
        for problem in [followed.err(), read.err(), written.err()] {
            assert!(matches!(problem, Some(Problem::Unauthenticated(_))), "{end}: {problem:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_field_that_is_retired_during_a_wait_is_neither_shown_nor_written() {
    let shop = Shop::start(None).await;
    shop.put(PEOPLE, "ann", json!({"age": 7})).await;
    let at = ann();
    let keys = ["bob".to_owned()];
    let options = ReadOptions { token: shop.ahead(), ..Default::default() };
    let put = RecordChange::Put([("age".to_owned(), json!(1))].into());
    let (read, written, ()) = tokio::join!(
        biased;
        shop.topics.records.get_record(&shop.who, &at, &options),
        shop.write(PEOPLE, &keys, put, shop.ahead()),
        async {
            shop.change(vec![TableChange::RetireField("age".into())]).await;
            shop.write_elsewhere(1).await;
        }
    );
    assert_eq!(read.unwrap().value.fields.into_keys().collect::<Vec<_>>(), ["name"]);
    assert!(matches!(written, Err(Problem::Behind { .. })), "{written:?}");
}
