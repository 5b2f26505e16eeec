//! Tests of the routes for recordings: what they show, the links of players, and the list of listeners.

use crate::fixture::{Answer, Client, HOME, until};
use crate::globex::{accepted, assert_refused, send};
use crate::restrictions::ok;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use identity::{Grant, Role};
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::time::Duration;
use transport::MemoryNetwork;

const BUCKET: &str = "/v1/tenants/acme/buckets/sound";
const NAME: &str = "41315550100.wav";

/// Returns bytes that span several chunks, and differ in each.
fn sound() -> Vec<u8> {
    (0..150_000_u32).map(|index| (index % 251) as u8).collect()
}

async fn create_bucket(alice: &Client) {
    accepted(&alice.post("/v1/tenants/acme/buckets", json!({"name": "sound", "object_lock": true})).await);
}

async fn upload(client: &Client, name: &str, content_type: &str, bytes: &[u8]) -> Value {
    let body = json!({"name": name, "content": STANDARD.encode(bytes), "content_type": content_type});
    accepted(&client.post(&format!("{BUCKET}/recordings"), body).await)
}

async fn link(client: &Client, name: &str) -> String {
    let created = send(client, &format!("POST {BUCKET}/recording/links?name={name}"), &Null).await;
    accepted(&created)["url"].as_str().unwrap().to_owned()
}

/// Sends a request as a player does: without a token.
async fn play(client: &Client, url: &str, range: &str) -> Answer {
    client.anonymous().send("GET", url, &[("range", range), ("accept-encoding", "gzip")], "").await
}

#[tokio::test(start_paused = true)]
async fn versions_are_listed_in_pages_read_in_ranges_and_kept_by_a_hold() {
    let alice = Client::start("alice").await;
    create_bucket(&alice).await;
    let first = upload(&alice, "a:1", "audio/wav", &sound()).await;
    let second = upload(&alice, "a:1", "audio/wav", b"").await;
    let other = upload(&alice, "b/1", "audio/wav", b"b").await;
    let mut listed = Vec::new();
    let mut token = String::new();
    loop {
        let page = accepted(&alice.get(&format!("{BUCKET}/recordings?versions=true&limit=1{token}")).await);
        listed.extend(page["recordings"].as_array().unwrap().iter().cloned());
        let Some(next) = page["next_page_token"].as_str() else { break };
        token = format!("&page_token={next}");
    }
    let version = format!("name=a:1&version={}", first["id"].as_str().unwrap());
    let earlier = accepted(&alice.get(&format!("{BUCKET}/recording?{version}")).await);
    assert_eq!(earlier["latest"], false);
    assert_eq!(listed, [second, earlier, other]);
    assert_eq!(accepted(&alice.get(&format!("{BUCKET}/recordings?delimiter=/")).await)["prefixes"], json!(["b/"]));

    let content = format!("{BUCKET}/recording/content?{version}&offset=65530&length=12");
    assert_eq!(accepted(&alice.get(&content).await)["content"], STANDARD.encode(&sound()[65_530..65_542]));
    let for_another = alice.send("GET", &content, &[("holdfast-recipient", "dialer")], "").await;
    assert_refused(&for_another, 400, "Holdfast-Recipient");

    let lock = format!("PUT {BUCKET}/recording/lock?{version}");
    accepted(&send(&alice, &lock, &json!({"hold": true})).await);
    assert_refused(&send(&alice, &format!("DELETE {BUCKET}/recording?{version}"), &Null).await, 409, "legal hold");
    assert_refused(&send(&alice, &lock, &json!({"hold": false})).await, 409, "custodian");
}

#[tokio::test(start_paused = true)]
async fn an_upload_with_a_range_a_condition_or_no_body_is_refused() {
    let alice = Client::start("alice").await;
    create_bucket(&alice).await;
    let first = upload(&alice, NAME, "audio/wav", b"sound").await;
    let path = format!("{BUCKET}/recordings");
    let kind = ("content-type", "application/json");
    let body = json!({"name": NAME, "content": ""}).to_string();
    for header in [("Content-Range", "bytes 5-9/10"), ("If-None-Match", "*")] {
        assert_refused(&alice.send("POST", &path, &[kind, header], body.clone()).await, 422, header.0);
    }
    assert_refused(&alice.send("POST", &path, &[kind], "").await, 400, "JSON");
    assert_eq!(accepted(&alice.get(&path).await)["recordings"], json!([first]));
}

#[tokio::test(start_paused = true)]
async fn a_link_serves_ranges_as_its_session_and_nothing_that_runs() {
    let alice = Client::start("alice").await;
    create_bucket(&alice).await;
    upload(&alice, NAME, "Audio/WAV; rate=8000", &sound()).await;
    let bob = alice.of("bob");
    let url = link(&alice, NAME).await;
    let part = play(&alice, &url, "bytes=70000-").await;
    assert_eq!((part.status.as_u16(), part.header("content-range")), (206, "bytes 70000-149999/150000"));
    assert_eq!(part.header("content-type"), "audio/wav");
    assert!(part.bytes == sound()[70_000..]);
    assert_eq!(play(&alice, &url, "bytes=150000-").await.header("content-range"), "bytes */150000");

    for content_type in ["text/html", "image/svg+xml", "audio/x+xml", "audio/wav, text/html"] {
        upload(&alice, "page", content_type, b"<script>alert(1)</script>").await;
        let page = alice.anonymous().get(&link(&alice, "page").await).await;
        let headers = ["content-type", "content-disposition", "x-content-type-options", "cache-control"];
        let headers = headers.map(|name| page.header(name));
        assert_eq!(headers, ["application/octet-stream", "attachment", "nosniff", "no-store"], "{content_type}");
        assert!(page.header("content-security-policy").starts_with("sandbox;"));
    }

    let mut elsewhere = alice.clone();
    elsewhere.address = "198.51.100.7".parse().unwrap();
    assert_eq!(play(&elsewhere, &url, "bytes=0-0").await.kind(), "session-ip-mismatch");
    assert_eq!(play(&alice, &format!("{url}A"), "bytes=0-0").await.kind(), "not-found");
    let of_bob = link(&bob, NAME).await;
    accepted(&send(&bob, "DELETE /v1/sessions/current", &Null).await);
    assert_eq!(play(&bob, &of_bob, "bytes=0-0").await.kind(), "session-revoked");
    tokio::time::sleep(Duration::from_secs(16 * 60)).await;
    assert_eq!(play(&alice, &url, "bytes=0-0").await.status, 206);
}

#[tokio::test(start_paused = true)]
async fn readers_and_auditors_see_the_listens_of_all_regions_and_which_are_missing() {
    let network = MemoryNetwork::new(7);
    let [eu, us] = Client::start_regions(&network, ["eu", "us"]).await;
    create_bucket(&eu).await;
    upload(&eu, NAME, "audio/wav", &sound()).await;
    upload(&eu, "another", "audio/wav", b"x").await;
    accepted(&eu.get(&format!("{BUCKET}/recording/content?name=another")).await);
    let url = link(&eu, NAME).await;
    for range in ["bytes=0-99", "bytes=-20"] {
        assert_eq!(play(&eu, &url, range).await.status, 206);
    }
    let bob = us.of("bob");
    let recording = format!("{BUCKET}/recording?name={NAME}");
    until(async || (bob.get(&recording).await.status == 200).then_some(())).await;
    accepted(&bob.get(&format!("{BUCKET}/recording/content?name={NAME}&length=7")).await);

    let path = format!("{BUCKET}/recording/listens?name={NAME}");
    let listens = |list: &Value| -> Vec<Value> {
        let brief = |one: &Value| json!([one["account"], one["address"], one["region"], one["via"], one["bytes"]]);
        let mut all: Vec<Value> = list["listens"].as_array().unwrap().iter().map(brief).collect();
        all.sort_by_key(Value::to_string);
        all
    };
    let all = [json!(["alice", HOME, "eu", "player", 120]), json!(["bob", HOME, "us", "api", 7])];
    let auditor = eu.add_user("ivy", "acme", Grant::unrestricted(Role::Auditor)).await;
    for client in [&eu, &auditor] {
        let list = accepted(&client.get(&path).await);
        assert_eq!(listens(&list), all);
        assert_eq!([&list["unreachable_regions"], &list["incomplete_regions"]], [&json!([]), &json!([])]);
    }
    assert_eq!(auditor.get(&format!("{BUCKET}/recording/content?name={NAME}")).await.status, 404);
    for (login, role) in [("otto", Role::Auditor), ("rita", Role::Reader)] {
        let limited = eu.add_user(login, "acme", eu.limited(role, &[("calls", "a")])).await;
        assert_eq!(limited.get(&path).await.status, 404, "{login}");
    }

    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    let list = accepted(&eu.get(&path).await);
    assert_eq!(listens(&list), all[..1]);
    assert_eq!(list["unreachable_regions"], json!(["us"]));
}

#[tokio::test(start_paused = true)]
async fn listens_to_purged_versions_are_found_by_name_and_only_in_their_bucket() {
    let alice = Client::start("alice").await;
    create_bucket(&alice).await;
    accepted(&alice.post("/v1/tenants/acme/buckets", json!({"name": "sound2"})).await);
    let id = upload(&alice, NAME, "audio/wav", b"x").await["id"].as_str().unwrap().to_owned();
    accepted(&alice.get(&format!("{BUCKET}/recording/content?name={NAME}")).await);
    accepted(&send(&alice, &format!("DELETE {BUCKET}/recording?name={NAME}&version={id}"), &Null).await);
    for query in [format!("name={NAME}"), format!("name={NAME}&version={id}")] {
        let list = accepted(&alice.get(&format!("{BUCKET}/recording/listens?{query}")).await);
        assert_eq!(json!([list["id"], list["listens"][0]["requests"], list["incomplete_regions"]]), json!([id, 1, []]));
        assert_eq!(alice.get(&format!("{BUCKET}2/recording/listens?{query}")).await.status, 404);
    }
    let second = upload(&alice, NAME, "audio/wav", b"y").await["id"].as_str().unwrap().to_owned();
    let path = format!("{BUCKET}/recording/listens?name={NAME}");
    assert_eq!(accepted(&alice.get(&path).await)["versions"], json!([id]));

    accepted(&send(&alice, &format!("DELETE {BUCKET}/recording?name={NAME}&version={second}"), &Null).await);
    accepted(&send(&alice, &format!("DELETE {BUCKET}"), &Null).await);
    for (login, role, status) in [("ivy", Role::Auditor, 200), ("rita", Role::Reader, 404)] {
        assert_eq!(alice.add_user(login, "acme", Grant::unrestricted(role)).await.get(&path).await.status, status);
    }
}

#[tokio::test(start_paused = true)]
async fn the_feed_has_what_happens_to_versions_and_no_name_that_was_erased() {
    const DOTTED: &str = "/v1/tenants/acme/buckets/calls.eu";
    let alice = Client::start("alice").await;
    accepted(&alice.post("/v1/tenants/acme/buckets", json!({"name": "calls.eu", "object_lock": true})).await);
    let start = alice.get(&format!("{DOTTED}/changes")).await.header("holdfast-session").to_owned();
    let follow = async |client: &Client, token: &str, limit: usize| {
        client.send("GET", &format!("{DOTTED}/changes?wait=0&limit={limit}"), &[("holdfast-session", token)], "").await
    };
    let mut ids = Vec::new();
    for name in ["kept", "purged", NAME] {
        let put = alice.post(&format!("{DOTTED}/recordings"), json!({"name": name, "content": "UklG"})).await;
        ids.push(accepted(&put)["id"].as_str().unwrap().to_owned());
    }
    for (request, body) in [
        (format!("PUT {DOTTED}/recording/lock?name=kept"), json!({"hold": true})),
        (format!("DELETE {DOTTED}/recording?name=kept"), Null),
        (format!("DELETE {DOTTED}/recording?name=purged&version={}", ids[1]), Null),
        ("POST /v1/tenants/acme/erasures".into(), json!({"records": {"calls.eu": [NAME]}})),
    ] {
        let answer = send(&alice, &request, &body).await;
        assert!(answer.status.is_success(), "{request}: {}", answer.text());
    }
    let mut token = start.clone();
    let mut changes = Vec::new();
    for _ in 0..8 {
        let answer = follow(&alice, &token, 1).await;
        changes.extend(accepted(&answer)["changes"].as_array().unwrap().iter().cloned());
        token = answer.header("holdfast-session").to_owned();
    }
    assert_eq!(accepted(&follow(&alice, &start, 100).await)["changes"], json!(changes));
    let place = |id: &Value| ids.iter().position(|known| id == known);
    let shown: Value =
        changes.iter().map(|one| json!([one["kind"], place(&one["version"]), one["name"], one["size"]])).collect();
    let expected = json!([
        ["upload", 0, "kept", 3],
        ["upload", 1, null, null],
        ["upload", 2, null, null],
        ["deletion", null, "kept", null],
        ["purge", 1, null, null],
        ["erasure", 2, null, null],
    ]);
    assert_eq!(shown, expected);

    let put = format!("POST {DOTTED}/recordings");
    let request = "POST /v1/subject-requests/t-1";
    ok(&alice, &put, json!({"name": "hers", "content": "UklG"})).await;
    ok(&alice, "POST /v1/subject-requests", json!({"id": "t-1", "right": "restriction"})).await;
    ok(&alice, request, json!({"step": "add", "records": {"calls.eu": ["hers"]}})).await;
    for (step, expected) in [("restrict", json!([["restriction", null]])), ("lift", json!([["release", "hers"]]))] {
        ok(&alice, request, json!({"step": step})).await;
        let mut shown = Vec::new();
        for _ in 0..2 {
            let answer = follow(&alice, &token, 100).await;
            shown.extend(
                accepted(&answer)["changes"].as_array().unwrap().iter().map(|one| json!([one["kind"], one["name"]])),
            );
            token = answer.header("holdfast-session").to_owned();
        }
        assert_eq!(json!(shown), expected);
    }
    let stranger = alice.add_user("sven", "acme", Grant::unrestricted(Role::Auditor)).await;
    assert!(follow(&stranger, &start, 100).await.status.is_client_error());
}
