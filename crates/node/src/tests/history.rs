//! Tests of responses about earlier writes: the results of retries, and the versions of records.

use super::table_fixture::{ACME, PEOPLE, TableFixture, draft};
use api::problem::Problem;
use api::types::{PageBounds, Precondition, RecordAt, WriteOptions};
use machine::control::ControlCommand;
use machine::control::erasure::ErasureChange;
use machine::control::table::TableChange;
use model::TableId;
use serde_json::json;
use std::time::Duration;
use store::types::{ReadOptions, RecordChange};

fn ann_path() -> RecordAt {
    RecordAt { tenant: ACME.into(), table: PEOPLE.into(), key: "ann".into() }
}

#[tokio::test(start_paused = true)]
async fn idempotent_retry_survives_field_rename() {
    let fixture = TableFixture::start(None).await;
    let write = async |key: &str| {
        let options = WriteOptions { idempotency_key: Some(key.into()), ..WriteOptions::default() };
        let put = RecordChange::Put([("age".to_owned(), json!(1))].into());
        fixture.topics.records.write_record(&fixture.requester, &ann_path(), put, Precondition::Absent, &options).await
    };
    let first = write("one").await.unwrap();
    fixture.change_table(vec![TableChange::RenameFields(vec![("age".into(), "years".into())])]).await;
    let retried = write("one").await.unwrap();
    assert_eq!((retried.replayed, retried.created, retried.etag), (true, true, first.etag));
    for _ in 0..2 {
        assert!(matches!(write("other").await, Err(Problem::Invalid { .. })));
    }
}

#[tokio::test(start_paused = true)]
async fn erased_record_versions_are_hidden_before_physical_removal() {
    let fixture = TableFixture::start(None).await;
    let names = async || {
        let page = PageBounds { after: None, limit: 10 };
        let options = ReadOptions::default();
        let read =
            fixture.topics.records.list_versions(&fixture.requester, &ann_path(), &page, &options).await.unwrap();
        let records = read.value.versions.into_iter().filter_map(|version| version.record);
        records.map(|record| record.fields["name"].clone()).collect::<Vec<_>>()
    };
    fixture.put(PEOPLE, "ann", json!({"name": "erased"})).await;
    assert_eq!(names().await, ["erased"]);
    let change = ErasureChange::Records(fixture.tenant, [(TableId::new(1), ["ann".to_owned()].into())].into());
    fixture.node.propose_control(&ControlCommand::Erase { change, draft: draft() }).await.unwrap();
    assert!(names().await.is_empty());
    tokio::time::sleep(Duration::from_secs(5)).await;
    fixture.put(PEOPLE, "ann", json!({"name": "another"})).await;
    assert_eq!(names().await, ["another"]);
}
