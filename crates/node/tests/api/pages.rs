//! Tests for page tokens: lists have no gaps or repetitions, and a token is useless to anyone else.

use crate::fixture::{Client, RECORDS, wait_until};
use crate::for_each_value;
use serde_json::Value;
use std::cell::Cell;
use transport::MemoryNetwork;

/// Returns all pages of a list, whose path has a query.
async fn fetch_pages(client: &Client, list: &str) -> Vec<Value> {
    let mut pages = vec![client.get(list).await.json()];
    while let Some(token) = pages.last().unwrap()["next_page_token"].as_str() {
        pages.push(client.get(&format!("{list}&page_token={token}")).await.json());
    }
    pages
}

/// Returns the keys of the items in some pages.
fn page_keys(pages: &[Value], member: &str) -> Vec<String> {
    let items = pages.iter().flat_map(|page| page[member].as_array().unwrap());
    items.map(|item| item["key"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn pagination_returns_all_records_for_any_page_size() {
    let values = (proptest::collection::btree_set("[a-c]{1,3}", 0..20), 1..6, "[a-c]{1,2}");
    let table_count = Cell::new(0);
    for_each_value(24, values, async |client, (keys, limit, from)| {
        let table = format!("t{}", table_count.replace(table_count.get() + 1));
        client.create_table(&table).await;
        let records = RECORDS.replace("calls", &table);
        for key in &keys {
            assert_eq!(client.put_record(&format!("{records}/{key}"), &[]).await.status, 201);
        }
        let list = async |parameter| {
            page_keys(&fetch_pages(&client, &format!("{records}?limit={limit}&{parameter}={from}")).await, "records")
        };
        assert_eq!(list("from").await, Vec::from_iter(keys.iter().filter(|key| **key >= from).cloned()));
        assert_eq!(list("prefix").await, Vec::from_iter(keys.iter().filter(|key| key.starts_with(&from)).cloned()));
    });
}

// Invariant (tenants): A page token works only for its user, list and parameters.
#[tokio::test(start_paused = true)]
async fn page_token_is_valid_only_for_original_user_and_query() {
    let client = Client::start("alice").await;
    client.create_table("notes").await;
    for key in ["secret-a", "secret-b"] {
        assert_eq!(client.put_record(&format!("{RECORDS}/{key}"), &[]).await.status, 201);
    }
    let page = client.get(&format!("{RECORDS}?limit=1&prefix=s")).await.json();
    let token = page["next_page_token"].as_str().unwrap().to_owned();
    assert!(!token.contains("secret"));
    let status_for = async |path: String| client.get(&path).await.status;
    assert_eq!(status_for(format!("{RECORDS}?limit=9&prefix=s&page_token={token}")).await, 200);
    assert_eq!(status_for(format!("{RECORDS}?limit=1&page_token={token}")).await, 422);
    assert_eq!(status_for(format!("{RECORDS}?limit=1&from=s&page_token={token}")).await, 422);
    assert_eq!(status_for(format!("/v1/tenants/acme/tables/notes/records?prefix=s&page_token={token}")).await, 422);
    assert_eq!(status_for(format!("/v1/tenants/acme/conflicts?page_token={token}")).await, 422);
    let mut tampered = token.clone().into_bytes();
    tampered[10] = if tampered[10] == b'A' { b'B' } else { b'A' };
    let tampered = String::from_utf8(tampered).unwrap();
    assert_eq!(status_for(format!("{RECORDS}?prefix=s&page_token={tampered}")).await, 422);
    let response = client.as_user("bob").get(&format!("{RECORDS}?limit=1&prefix=s&page_token={token}")).await;
    assert_eq!(response.json()["violations"][0]["at"], "page_token");
}

#[tokio::test(start_paused = true)]
async fn conflict_page_token_is_encrypted() {
    let network = MemoryNetwork::new(7);
    let keys = ["w", "x", "y", "z"];
    let [eu, us] = Client::start_regions(&network, ["eu", "us"]).await;
    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    for key in keys {
        for (client, text) in [(&eu, "one"), (&us, "other")] {
            let body = serde_json::json!({"fields": {"b": text}});
            assert_eq!(client.send_json("PUT", &format!("{RECORDS}/{key}"), &[], body).await.status, 201);
        }
    }
    network.heal_all();
    let conflicts = "/v1/tenants/acme/conflicts";
    wait_until(async || eu.get(conflicts).await.json()["conflicts"].get(3).cloned()).await;
    let pages = fetch_pages(&eu, &format!("{conflicts}?limit=1")).await;
    let mut actual = page_keys(&pages, "conflicts");
    actual.sort();
    // A full page has a token, so the last one is empty.
    assert_eq!((pages.len(), actual), (5, keys.map(String::from).into()));
    // The position is the id of a conflict in hexadecimal.
    let token = pages[0]["next_page_token"].as_str().unwrap();
    assert!(!token.as_bytes().windows(32).any(|part| part.iter().all(u8::is_ascii_hexdigit)), "{token}");
    assert_eq!(eu.as_user("bob").get(&format!("{conflicts}?page_token={token}")).await.problem_type(), "invalid");
}

#[tokio::test(start_paused = true)]
async fn page_token_survives_key_rotation_until_key_is_retired() {
    use machine::control::ControlCommand;
    use machine::control::secrets::{SecretChange, SecretCommand};
    let client = Client::start("alice").await;
    for key in ["a", "b"] {
        assert_eq!(client.put_record(&format!("{RECORDS}/{key}"), &[]).await.status, 201);
    }
    let change = async |change| {
        let draft = machine::draft::AuditDraft::new(audit::Action::SessionKeyRotate);
        let secret_command = SecretCommand { change, effects: Vec::new() };
        client
            .node
            .submit_control(&ControlCommand::Secrets { secret_command: Box::new(secret_command), draft })
            .await
            .unwrap();
    };
    let token = async || {
        let page = client.as_user("alice").get(&format!("{RECORDS}?limit=1")).await.json();
        page["next_page_token"].as_str().unwrap().to_owned()
    };
    let status_for =
        async |token: &str| client.as_user("alice").get(&format!("{RECORDS}?page_token={token}")).await.status;

    let old = token().await;
    let id = client.node.control().next_session_key_id();
    change(SecretChange::AnnounceSessionKey(identity::SessionKey::generate(id, &*client.node.world.entropy))).await;
    assert_eq!(token().await, old);
    change(SecretChange::UseSessionKey(id)).await;
    let new = token().await;
    assert_eq!([status_for(&old).await, status_for(&new).await], [200, 200]);
    change(SecretChange::EndOlderSessions(id)).await;
    assert_eq!([status_for(&old).await, status_for(&new).await], [422, 200]);
}
