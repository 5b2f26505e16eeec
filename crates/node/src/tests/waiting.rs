//! Tests of requests that wait while tables, rights and sessions change.

use super::table_fixture::{ACME, PEOPLE, TableFixture, draft, text_field};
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

impl TableFixture {
    /// Writes a field of the record `ann` directly, as another node with a newer schema would.
    async fn write_elsewhere(&self, field: u16) {
        let set = vec![(FieldId::new(field), MergeRule::Lww, Value::Text("new".into()))];
        let mut transact = platform_upsert(TableId::new(1), "ann".into(), WriteCondition::Always, Vec::new(), draft());
        transact.tenant = self.tenant;
        transact.operations[0].change = OperationChange::Upsert { set, increment: Vec::new() };
        let outcome =
            self.node.propose_and_apply(self.node.tenant_group_id(self.tenant), &Command::Transact(transact)).await;
        assert!(matches!(outcome, Ok(Outcome::Written(_))), "{outcome:?}");
    }

    /// Returns a consistency token that includes the next write, so that a request with it has to wait.
    fn future_token(&self) -> Option<String> {
        let node = &self.node;
        let origin = self.node.region.origin();
        let mut vector = node.tenant_group(self.tenant).machine.vector(node.tenant_partition(self.tenant));
        vector.raise(origin, vector.get(origin) + 1);
        Some(self.topics.records.sign_token(self.tenant, vector).unwrap())
    }
}

fn ann_path() -> RecordAt {
    RecordAt { tenant: ACME.into(), table: PEOPLE.into(), key: "ann".into() }
}

#[tokio::test(start_paused = true)]
async fn long_polling_change_feed_includes_field_added_while_waiting() {
    for defect in [None, Some(store::defects::FEED_OUTDATED)] {
        let fixture = TableFixture::start(defect).await;
        let position = fixture.feed_position().await;
        let (read, ()) = tokio::join!(biased; fixture.read_feed(Some(&position), 20), async {
            fixture.change_table(vec![text_field("email")]).await;
            fixture.put(PEOPLE, "ann", json!({"email": "a@example.org"})).await;
        });
        let changed: Vec<_> = read.unwrap().value.changes.into_iter().map(|change| change.changed).collect();
        assert_eq!(changed == [["email"]], defect.is_none(), "{changed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn read_of_unknown_field_waits_for_schema_update() {
    let fixture = TableFixture::start(None).await;
    let position = fixture.feed_position().await;
    let path = ann_path();
    let options = ReadOptions::default();
    fixture.write_elsewhere(4).await;
    assert!(matches!(fixture.read_feed(Some(&position), 0).await, Err(Problem::Unavailable { .. })));
    let read = fixture.topics.records.get_record(&fixture.requester, &path, &options);
    let (followed, read, ()) = tokio::join!(biased; fixture.read_feed(Some(&position), 0), read, fixture.change_table(vec![text_field("email")]));
    assert_eq!(followed.unwrap().value.changes[0].changed, ["email"]);
    assert_eq!(read.unwrap().value.fields["email"], "new");
}

#[tokio::test(start_paused = true)]
async fn reading_unknown_field_fails_while_control_plane_is_unreachable() {
    let fixture = TableFixture::start(None).await;
    let path = ann_path();
    let options = ReadOptions::default();
    fixture.write_elsewhere(4).await;
    fixture.topics.records.get_record(&fixture.requester, &path, &options).await.unwrap();
    fixture.node.control.group.shutdown().await;
    let refused = fixture.topics.records.get_record(&fixture.requester, &path, &options).await.err();
    assert!(format!("{refused:?}").contains("does not know yet"), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn scan_fails_on_unknown_field_while_control_plane_is_unreachable() {
    for (field, is_cut_off, is_refused) in [(1, true, false), (4, false, false), (4, true, true)] {
        let fixture = TableFixture::start(None).await;
        let options = ReadOptions::default();
        fixture.write_elsewhere(field).await;
        if is_cut_off {
            fixture.node.control.group.shutdown().await;
        }
        let records = &fixture.topics.records;
        let requester = &fixture.requester;
        let filter = Some("name != \"new\" AND NOT name = null");
        let range = RecordListOptions {
            filter: filter.map(Into::into),
            order: Some("key".into()),
            limit: 9,
            ..RecordListOptions::default()
        };
        for error in [
            records.list_records(requester, ACME, PEOPLE, &range, &options).await.err(),
            records.get_count(requester, ACME, PEOPLE, &RecordListOptions::default(), &options).await.err(),
            records
                .export_page(requester, (ACME, PEOPLE), &ExportRequest { filter, after: None, limit: 9 }, &options)
                .await
                .err(),
        ] {
            let message = error.map(|error| format!("{error:?}"));
            assert_eq!(
                message.as_ref().map(|message| message.contains("does not know yet")),
                is_refused.then_some(true),
                "{message:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn export_fails_rather_than_omitting_unknown_field() {
    let fixture = TableFixture::start(None).await;
    let request = ExportRequest { filter: None, after: None, limit: 9 };
    let options = ReadOptions::default();
    let export = || fixture.topics.records.export_page(&fixture.requester, (ACME, PEOPLE), &request, &options);
    fixture.write_elsewhere(4).await;
    let (early, ()) = tokio::join!(biased; export(), async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        fixture.change_table(vec![text_field("email")]).await;
    });
    assert!(matches!(early, Err(Problem::Unavailable { .. })));
    assert_eq!(export().await.unwrap().value.records[0].fields["email"], "new");
}

#[tokio::test(start_paused = true)]
async fn change_feed_long_poll_fails_when_table_is_dropped() {
    let fixture = TableFixture::start(None).await;
    let position = fixture.feed_position().await;
    let (read, ()) = tokio::join!(biased; fixture.read_feed(Some(&position), 20), fixture.recreate_table());
    assert!(matches!(read, Err(Problem::ChangesGone | Problem::NotFound { object: "table" })), "{read:?}");
}

// Invariant (sessions): A request that has waited is checked again.
#[tokio::test(start_paused = true)]
async fn waiting_requests_fail_when_session_ends() {
    for cause in ["logout", "account", "tenant"] {
        let fixture = TableFixture::start(None).await;
        let TableFixture { node, requester, .. } = &fixture;
        let position = fixture.feed_position().await;
        let path = ann_path();
        let keys = ["bob".to_owned()];
        let options = ReadOptions { token: fixture.future_token(), ..ReadOptions::default() };
        let end_session = async {
            let epoch = requester.session.account().epoch + 1;
            let account = Account { disabled: true, epoch, ..Account::clone(requester.session.account()) };
            let erase = ControlCommand::Erase { change: ErasureChange::Tenant(fixture.tenant), draft: draft() };
            match cause {
                "logout" => fixture.topics.accounts.logout(requester).await.unwrap(),
                "account" => drop(node.propose_control(&ControlCommand::UpdateUser { account, draft: draft() }).await),
                _ => drop(node.propose_control(&erase).await),
            }
            fixture.write_elsewhere(1).await;
        };
        let put = RecordChange::Put([("age".to_owned(), json!(1))].into());
        let (followed, read, written, ()) = tokio::join!(
            biased;
            fixture.read_feed(Some(&position), 20),
            fixture.topics.records.get_record(requester, &path, &options),
            fixture.write(PEOPLE, &keys, put, fixture.future_token()),
            end_session
        );
        for problem in [followed.err(), read.err(), written.err()] {
            assert!(matches!(problem, Some(Problem::Unauthenticated(_))), "{cause}: {problem:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn field_dropped_while_request_waits_is_neither_read_nor_written() {
    let fixture = TableFixture::start(None).await;
    fixture.put(PEOPLE, "ann", json!({"age": 7})).await;
    let path = ann_path();
    let keys = ["bob".to_owned()];
    let options = ReadOptions { token: fixture.future_token(), ..Default::default() };
    let put = RecordChange::Put([("age".to_owned(), json!(1))].into());
    let (read, written, ()) = tokio::join!(
        biased;
        fixture.topics.records.get_record(&fixture.requester, &path, &options),
        fixture.write(PEOPLE, &keys, put, fixture.future_token()),
        async {
            fixture.change_table(vec![TableChange::RetireField("age".into())]).await;
            fixture.write_elsewhere(1).await;
        }
    );
    assert_eq!(read.unwrap().value.fields.into_keys().collect::<Vec<_>>(), ["name"]);
    assert!(matches!(written, Err(Problem::Behind { .. })), "{written:?}");
}
