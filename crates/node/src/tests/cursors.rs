//! Tests of page tokens and feed positions: they resume where they left off, or are refused.

use super::shop::{ACME, PEOPLE, Shop, names, text_field};
use api::ApiResult;
use api::problem::Problem;
use api::types::{PageBounds, RecordAt};
use machine::control::table::TableChange;
use model::limit::VALUE_BYTES_MAX;
use model::{Defect, FieldKind, MergeRule};
use serde_json::json;
use store::types::{Patch, ReadOptions, RecordChange, RecordListOptions, RecordPage};

impl Shop {
    async fn with_people(defect: Option<Defect>) -> Self {
        let shop = Self::start(defect).await;
        for number in 0..9 {
            shop.put(PEOPLE, &format!("k{number}"), json!({"name": "Bern", "city": "Bern", "age": 7})).await;
        }
        shop
    }

    /// Returns five of the people who are seven years old and live in Bern.
    async fn page(&self, after: Option<String>) -> ApiResult<RecordPage> {
        let filter = Some("city = Bern AND age = 7".into());
        let range = RecordListOptions { filter, after, limit: 5, ..RecordListOptions::default() };
        Ok(self.topics.records.list_records(&self.who, ACME, PEOPLE, &range, &ReadOptions::default()).await?.value)
    }

    /// Follows `people` to the end, and returns the keys of each response.
    async fn answers(&self, mut position: String) -> Vec<Vec<String>> {
        let mut responses = Vec::new();
        loop {
            let read = self.follow(Some(&position), 0).await.unwrap();
            responses.push(read.value.changes.into_iter().map(|change| change.key).collect());
            if !read.value.more {
                return responses;
            }
            position = read.token;
        }
    }
}

fn is_refused<T>(response: &ApiResult<T>) -> bool {
    matches!(response, Err(Problem::Invalid { violations }) if violations[0].at == "page_token")
}

fn set(field: &str, text: String) -> RecordChange {
    RecordChange::Patch(Patch { set: [(field.to_owned(), text.into())].into(), ..Patch::default() })
}

#[tokio::test(start_paused = true)]
async fn a_list_keeps_its_index_when_a_better_one_is_added() {
    for defect in [None, Some(store::defects::INDEX_RECHOSEN)] {
        let shop = Shop::with_people(defect).await;
        let first = shop.page(None).await.unwrap();
        shop.change(vec![text_field("email"), TableChange::AddIndex(names(&["city", "age"]))]).await;
        let rest = shop.page(first.next).await.unwrap();
        let keys: Vec<String> = rest.records.into_iter().map(|record| record.key).collect();
        assert_eq!(keys == ["k5", "k6", "k7", "k8"], defect.is_none(), "{keys:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_ends_with_a_refusal_once_its_index_or_a_field_that_it_names_is_another() {
    let shop = Shop::with_people(None).await;
    let swapped = [("name", "city"), ("city", "name")].map(|(from, to)| (from.to_owned(), to.to_owned()));
    for changes in [
        vec![TableChange::DropIndex(names(&["city"])), TableChange::AddIndex(names(&["city"]))],
        vec![TableChange::ChangeField("age".into(), FieldKind::Decimal, MergeRule::Lww)],
        vec![TableChange::RenameFields(swapped.into()), TableChange::AddIndex(names(&["city"]))],
        vec![TableChange::RetireField("age".into())],
    ] {
        let first = shop.page(None).await.unwrap();
        shop.change(changes.clone()).await;
        assert!(is_refused(&shop.page(first.next).await), "{changes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_place_is_applied_to_another_table_of_the_same_name() {
    let shop = Shop::with_people(None).await;
    let Shop { who, .. } = &shop;
    shop.write(PEOPLE, &names(&["k0"]), set("name", "Ann".into()), None).await.unwrap();
    shop.write(PEOPLE, &names(&["k7", "k8"]), set("city", "Basel".into()), None).await.unwrap();
    let options = ReadOptions::default();
    let page = |after| PageBounds { after, limit: 1 };
    let at = RecordAt { tenant: ACME.into(), table: PEOPLE.into(), key: "k0".into() };
    let range = |after| RecordListOptions { after, limit: 1, ..RecordListOptions::default() };
    let list = async |after| shop.topics.records.list_records(who, ACME, PEOPLE, &range(after), &options).await;
    let versions = async |after| shop.topics.records.list_versions(who, &at, &page(after), &options).await;
    let same =
        async |after| shop.topics.records.get_duplicates(who, ACME, PEOPLE, &names(&["city"]), &page(after)).await;
    let listed = list(None).await.unwrap();
    let followed = shop.position().await;
    let older = versions(None).await.unwrap().value.next;
    let others = same(None).await.unwrap().next;
    let indexed = shop.page(None).await.unwrap().next;
    assert!(older.is_some() && others.is_some() && indexed.is_some());
    assert!(list(listed.value.next.clone()).await.is_ok() && same(others.clone()).await.is_ok());
    assert_eq!(versions(older.clone()).await.unwrap().value.versions.len(), 1);
    shop.replace().await;
    assert!(is_refused(&list(listed.value.next).await) && is_refused(&shop.page(indexed).await));
    assert!(is_refused(&versions(older).await) && is_refused(&same(others).await));
    for position in [listed.token, followed] {
        assert_eq!(shop.follow(Some(&position), 0).await, Err(Problem::ChangesGone));
        let as_session = ReadOptions { token: Some(position), ..ReadOptions::default() };
        shop.topics.records.list_records(who, ACME, PEOPLE, &range(None), &as_session).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_does_not_wait_gets_a_change_behind_those_of_other_tables() {
    let shop = Shop::start(None).await;
    shop.create("others").await;
    let position = shop.position().await;
    for number in 0..250 {
        shop.put("others", &format!("k{number}"), json!({"age": 1})).await;
    }
    shop.put(PEOPLE, "ann", json!({"age": 1})).await;
    assert_eq!(shop.answers(position).await, [["ann"]]);
}

#[tokio::test(start_paused = true)]
async fn changes_end_at_the_size_of_a_page_and_only_a_huge_transaction_is_divided() {
    let shop = Shop::start(None).await;
    shop.change(vec![text_field("a"), text_field("b"), TableChange::SetHistory(0)]).await;
    let keys: Vec<String> = (0..100).map(|number| format!("k{number}")).collect();
    let long = "x".repeat(VALUE_BYTES_MAX);
    for key in &keys {
        shop.put(PEOPLE, key, json!({"name": long, "a": long, "b": long})).await;
    }
    let position = shop.position().await;
    for some in [&keys[..1], &keys[..2], &keys[..9], &keys[..1], &keys[..]] {
        shop.write(PEOPLE, some, set("city", "Bern".into()), None).await.unwrap();
    }
    let answers = shop.answers(position).await;
    assert_eq!(answers.iter().map(Vec::len).collect::<Vec<_>>(), [1 + 2 + 9, 1 + 86, 14]);
    assert_eq!(answers.concat()[13..], keys);
}
