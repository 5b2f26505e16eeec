//! Tests of page tokens and feed positions: they resume where they left off, or are refused.

use super::table_fixture::{ACME, PEOPLE, TableFixture, strings, text_field};
use api::ApiResult;
use api::problem::Problem;
use api::types::{PageBounds, RecordAt};
use machine::control::table::TableChange;
use model::limit::VALUE_BYTES_MAX;
use model::{Defect, FieldKind, MergeRule};
use serde_json::json;
use store::types::{Patch, ReadOptions, RecordChange, RecordListOptions, RecordPage};

impl TableFixture {
    async fn with_people(defect: Option<Defect>) -> Self {
        let fixture = Self::start(defect).await;
        for number in 0..9 {
            fixture.put(PEOPLE, &format!("k{number}"), json!({"name": "Bern", "city": "Bern", "age": 7})).await;
        }
        fixture
    }

    /// Returns five of the people who are seven years old and live in Bern.
    async fn filtered_page(&self, after: Option<String>) -> ApiResult<RecordPage> {
        let filter = Some("city = Bern AND age = 7".into());
        let range = RecordListOptions { filter, after, limit: 5, ..RecordListOptions::default() };
        Ok(self
            .topics
            .records
            .list_records(&self.requester, ACME, PEOPLE, &range, &ReadOptions::default())
            .await?
            .value)
    }

    /// Follows `people` to the end, and returns the keys of each response.
    async fn read_feed_to_end(&self, mut position: String) -> Vec<Vec<String>> {
        let mut responses = Vec::new();
        loop {
            let read = self.read_feed(Some(&position), 0).await.unwrap();
            responses.push(read.value.changes.into_iter().map(|change| change.key).collect());
            if !read.value.more {
                return responses;
            }
            position = read.token;
        }
    }
}

fn is_invalid_page_token<T>(response: &ApiResult<T>) -> bool {
    matches!(response, Err(Problem::Invalid { violations }) if violations[0].at == "page_token")
}

fn set_field(field: &str, text: String) -> RecordChange {
    RecordChange::Patch(Patch { set: [(field.to_owned(), text.into())].into(), ..Patch::default() })
}

#[tokio::test(start_paused = true)]
async fn pagination_keeps_its_index_when_better_index_is_added() {
    for defect in [None, Some(store::defects::INDEX_RECHOSEN)] {
        let fixture = TableFixture::with_people(defect).await;
        let first = fixture.filtered_page(None).await.unwrap();
        fixture.change_table(vec![text_field("email"), TableChange::AddIndex(strings(&["city", "age"]))]).await;
        let rest = fixture.filtered_page(first.next).await.unwrap();
        let keys: Vec<String> = rest.records.into_iter().map(|record| record.key).collect();
        assert_eq!(keys == ["k5", "k6", "k7", "k8"], defect.is_none(), "{keys:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn index_or_field_change_invalidates_page_token() {
    let fixture = TableFixture::with_people(None).await;
    let swapped = [("name", "city"), ("city", "name")].map(|(from, to)| (from.to_owned(), to.to_owned()));
    for changes in [
        vec![TableChange::DropIndex(strings(&["city"])), TableChange::AddIndex(strings(&["city"]))],
        vec![TableChange::ChangeField("age".into(), FieldKind::Decimal, MergeRule::Lww)],
        vec![TableChange::RenameFields(swapped.into()), TableChange::AddIndex(strings(&["city"]))],
        vec![TableChange::RetireField("age".into())],
    ] {
        let first = fixture.filtered_page(None).await.unwrap();
        fixture.change_table(changes.clone()).await;
        assert!(is_invalid_page_token(&fixture.filtered_page(first.next).await), "{changes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn recreated_table_rejects_old_page_tokens_and_feed_positions() {
    let fixture = TableFixture::with_people(None).await;
    let TableFixture { requester, .. } = &fixture;
    fixture.write(PEOPLE, &strings(&["k0"]), set_field("name", "Ann".into()), None).await.unwrap();
    fixture.write(PEOPLE, &strings(&["k7", "k8"]), set_field("city", "Basel".into()), None).await.unwrap();
    let options = ReadOptions::default();
    let page = |after| PageBounds { after, limit: 1 };
    let record_path = RecordAt { tenant: ACME.into(), table: PEOPLE.into(), key: "k0".into() };
    let range = |after| RecordListOptions { after, limit: 1, ..RecordListOptions::default() };
    let list =
        async |after| fixture.topics.records.list_records(requester, ACME, PEOPLE, &range(after), &options).await;
    let versions =
        async |after| fixture.topics.records.list_versions(requester, &record_path, &page(after), &options).await;
    let duplicates = async |after| {
        fixture.topics.records.get_duplicates(requester, ACME, PEOPLE, &strings(&["city"]), &page(after)).await
    };
    let listed = list(None).await.unwrap();
    let feed_position = fixture.feed_position().await;
    let versions_token = versions(None).await.unwrap().value.next;
    let duplicates_token = duplicates(None).await.unwrap().next;
    let index_token = fixture.filtered_page(None).await.unwrap().next;
    assert!(versions_token.is_some() && duplicates_token.is_some() && index_token.is_some());
    assert!(list(listed.value.next.clone()).await.is_ok() && duplicates(duplicates_token.clone()).await.is_ok());
    assert_eq!(versions(versions_token.clone()).await.unwrap().value.versions.len(), 1);
    fixture.recreate_table().await;
    assert!(
        is_invalid_page_token(&list(listed.value.next).await)
            && is_invalid_page_token(&fixture.filtered_page(index_token).await)
    );
    assert!(
        is_invalid_page_token(&versions(versions_token).await)
            && is_invalid_page_token(&duplicates(duplicates_token).await)
    );
    for position in [listed.token, feed_position] {
        assert_eq!(fixture.read_feed(Some(&position), 0).await, Err(Problem::ChangesGone));
        let as_session = ReadOptions { token: Some(position), ..ReadOptions::default() };
        fixture.topics.records.list_records(requester, ACME, PEOPLE, &range(None), &as_session).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn change_feed_skips_other_tables_without_empty_pages() {
    let fixture = TableFixture::start(None).await;
    fixture.create_table("others").await;
    let position = fixture.feed_position().await;
    for number in 0..250 {
        fixture.put("others", &format!("k{number}"), json!({"age": 1})).await;
    }
    fixture.put(PEOPLE, "ann", json!({"age": 1})).await;
    assert_eq!(fixture.read_feed_to_end(position).await, [["ann"]]);
}

#[tokio::test(start_paused = true)]
async fn change_feed_splits_only_oversized_transactions_across_pages() {
    let fixture = TableFixture::start(None).await;
    fixture.change_table(vec![text_field("a"), text_field("b"), TableChange::SetHistory(0)]).await;
    let keys: Vec<String> = (0..100).map(|number| format!("k{number}")).collect();
    let long = "x".repeat(VALUE_BYTES_MAX);
    for key in &keys {
        fixture.put(PEOPLE, key, json!({"name": long, "a": long, "b": long})).await;
    }
    let position = fixture.feed_position().await;
    for batch in [&keys[..1], &keys[..2], &keys[..9], &keys[..1], &keys[..]] {
        fixture.write(PEOPLE, batch, set_field("city", "Bern".into()), None).await.unwrap();
    }
    let responses = fixture.read_feed_to_end(position).await;
    assert_eq!(responses.iter().map(Vec::len).collect::<Vec<_>>(), [1 + 2 + 9, 1 + 86, 14]);
    assert_eq!(responses.concat()[13..], keys);
}
