//! Tests of responses about earlier writes: the results of retries, and the versions of records.

use super::shop::{ACME, PEOPLE, Shop, draft};
use api::problem::Problem;
use api::types::{PageBounds, Precondition, RecordAt, WriteOptions};
use machine::control::ControlCommand;
use machine::control::erasure::ErasureChange;
use machine::control::table::TableChange;
use model::TableId;
use serde_json::json;
use std::time::Duration;
use store::types::{ReadOptions, RecordChange};

fn ann() -> RecordAt {
    RecordAt { tenant: ACME.into(), table: PEOPLE.into(), key: "ann".into() }
}

#[tokio::test(start_paused = true)]
async fn a_retry_gets_its_result_although_the_request_is_invalid_by_now() {
    let shop = Shop::start(None).await;
    let write = async |key: &str| {
        let options = WriteOptions { idempotency_key: Some(key.into()), ..WriteOptions::default() };
        let put = RecordChange::Put([("age".to_owned(), json!(1))].into());
        shop.topics.records.write_record(&shop.who, &ann(), put, Precondition::Absent, &options).await
    };
    let first = write("one").await.unwrap();
    shop.change(vec![TableChange::RenameFields(vec![("age".into(), "years".into())])]).await;
    let again = write("one").await.unwrap();
    assert_eq!((again.replayed, again.created, again.etag), (true, true, first.etag));
    for _ in 0..2 {
        assert!(matches!(write("other").await, Err(Problem::Invalid { .. })));
    }
}

#[tokio::test(start_paused = true)]
async fn versions_of_an_erased_record_are_hidden_before_they_are_removed() {
    let shop = Shop::start(None).await;
    let names = async || {
        let page = PageBounds { after: None, limit: 10 };
        let options = ReadOptions::default();
        let read = shop.topics.records.list_versions(&shop.who, &ann(), &page, &options).await.unwrap();
        let records = read.value.versions.into_iter().filter_map(|version| version.record);
        records.map(|record| record.fields["name"].clone()).collect::<Vec<_>>()
    };
    shop.put(PEOPLE, "ann", json!({"name": "erased"})).await;
    assert_eq!(names().await, ["erased"]);
    let change = ErasureChange::Records(shop.tenant, [(TableId::new(1), ["ann".to_owned()].into())].into());
    shop.node.propose_control(&ControlCommand::Erase { change, draft: draft() }).await.unwrap();
    assert!(names().await.is_empty());
    tokio::time::sleep(Duration::from_secs(5)).await;
    shop.put(PEOPLE, "ann", json!({"name": "another"})).await;
    assert_eq!(names().await, ["another"]);
}
