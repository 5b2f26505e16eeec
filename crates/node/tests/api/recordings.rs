//! Tests of the routes for recordings: what they show, the links of players, and the list of listeners.

use crate::fixture::{CLIENT_ADDRESS, Client, TestResponse, wait_until};
use crate::globex::{assert_refused, expect_ok, send};
use crate::restrictions::send_ok;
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
fn sample_audio() -> Vec<u8> {
    (0..150_000_u32).map(|index| (index % 251) as u8).collect()
}

async fn create_bucket(alice: &Client) {
    expect_ok(&alice.post("/v1/tenants/acme/buckets", json!({"name": "sound", "object_lock": true})).await);
}

async fn upload(client: &Client, name: &str, content_type: &str, bytes: &[u8]) -> Value {
    let body = json!({"name": name, "content": STANDARD.encode(bytes), "content_type": content_type});
    expect_ok(&client.post(&format!("{BUCKET}/recordings"), body).await)
}

async fn create_link(client: &Client, name: &str) -> String {
    let created = send(client, &format!("POST {BUCKET}/recording/links?name={name}"), &Null).await;
    expect_ok(&created)["url"].as_str().unwrap().to_owned()
}

/// Sends a request as a player does: without a token.
async fn play(client: &Client, url: &str, range: &str) -> TestResponse {
    client.anonymous().send("GET", url, &[("range", range), ("accept-encoding", "gzip")], "").await
}

#[tokio::test(start_paused = true)]
async fn recording_versions_support_pagination_byte_ranges_and_legal_holds() {
    let alice = Client::start("alice").await;
    create_bucket(&alice).await;
    let first = upload(&alice, "a:1", "audio/wav", &sample_audio()).await;
    let second = upload(&alice, "a:1", "audio/wav", b"").await;
    let other = upload(&alice, "b/1", "audio/wav", b"b").await;
    let mut listed = Vec::new();
    let mut token = String::new();
    loop {
        let page = expect_ok(&alice.get(&format!("{BUCKET}/recordings?versions=true&limit=1{token}")).await);
        listed.extend(page["recordings"].as_array().unwrap().iter().cloned());
        let Some(next) = page["next_page_token"].as_str() else { break };
        token = format!("&page_token={next}");
    }
    let version = format!("name=a:1&version={}", first["id"].as_str().unwrap());
    let earlier = expect_ok(&alice.get(&format!("{BUCKET}/recording?{version}")).await);
    assert_eq!(earlier["latest"], false);
    assert_eq!(listed, [second, earlier, other]);
    assert_eq!(expect_ok(&alice.get(&format!("{BUCKET}/recordings?delimiter=/")).await)["prefixes"], json!(["b/"]));

    let content = format!("{BUCKET}/recording/content?{version}&offset=65530&length=12");
    assert_eq!(expect_ok(&alice.get(&content).await)["content"], STANDARD.encode(&sample_audio()[65_530..65_542]));
    let with_recipient = alice.send("GET", &content, &[("holdfast-recipient", "dialer")], "").await;
    assert_refused(&with_recipient, 400, "Holdfast-Recipient");

    let lock = format!("PUT {BUCKET}/recording/lock?{version}");
    expect_ok(&send(&alice, &lock, &json!({"hold": true})).await);
    assert_refused(&send(&alice, &format!("DELETE {BUCKET}/recording?{version}"), &Null).await, 409, "legal hold");
    assert_refused(&send(&alice, &lock, &json!({"hold": false})).await, 409, "custodian");
}

#[tokio::test(start_paused = true)]
async fn recording_upload_rejects_unsupported_headers_and_empty_body() {
    let alice = Client::start("alice").await;
    create_bucket(&alice).await;
    let first = upload(&alice, NAME, "audio/wav", b"sound").await;
    let path = format!("{BUCKET}/recordings");
    let content_type = ("content-type", "application/json");
    let body = json!({"name": NAME, "content": ""}).to_string();
    for header in [("Content-Range", "bytes 5-9/10"), ("If-None-Match", "*")] {
        assert_refused(&alice.send("POST", &path, &[content_type, header], body.clone()).await, 422, header.0);
    }
    assert_refused(&alice.send("POST", &path, &[content_type], "").await, 400, "JSON");
    assert_eq!(expect_ok(&alice.get(&path).await)["recordings"], json!([first]));
}

#[tokio::test(start_paused = true)]
async fn playback_link_never_serves_html_or_svg_inline() {
    let alice = Client::start("alice").await;
    create_bucket(&alice).await;
    upload(&alice, NAME, "Audio/WAV; rate=8000", &sample_audio()).await;
    let bob = alice.as_user("bob");
    let url = create_link(&alice, NAME).await;
    let part = play(&alice, &url, "bytes=70000-").await;
    assert_eq!((part.status.as_u16(), part.header("content-range")), (206, "bytes 70000-149999/150000"));
    assert_eq!(part.header("content-type"), "audio/wav");
    assert!(part.bytes == sample_audio()[70_000..]);
    assert_eq!(play(&alice, &url, "bytes=150000-").await.header("content-range"), "bytes */150000");

    for content_type in ["text/html", "image/svg+xml", "audio/x+xml", "audio/wav, text/html"] {
        upload(&alice, "page", content_type, b"<script>alert(1)</script>").await;
        let page = alice.anonymous().get(&create_link(&alice, "page").await).await;
        let headers = ["content-type", "content-disposition", "x-content-type-options", "cache-control"];
        let headers = headers.map(|name| page.header(name));
        assert_eq!(headers, ["application/octet-stream", "attachment", "nosniff", "no-store"], "{content_type}");
        assert!(page.header("content-security-policy").starts_with("sandbox;"));
    }

    let mut elsewhere = alice.clone();
    elsewhere.address = "198.51.100.7".parse().unwrap();
    assert_eq!(play(&elsewhere, &url, "bytes=0-0").await.problem_type(), "session-ip-mismatch");
    assert_eq!(play(&alice, &format!("{url}A"), "bytes=0-0").await.problem_type(), "not-found");
    let bob_url = create_link(&bob, NAME).await;
    expect_ok(&send(&bob, "DELETE /v1/sessions/current", &Null).await);
    assert_eq!(play(&bob, &bob_url, "bytes=0-0").await.problem_type(), "session-revoked");
    tokio::time::sleep(Duration::from_secs(16 * 60)).await;
    assert_eq!(play(&alice, &url, "bytes=0-0").await.status, 206);
}

#[tokio::test(start_paused = true)]
async fn playback_history_includes_all_regions_and_identifies_unreachable_ones() {
    let network = MemoryNetwork::new(7);
    let [eu, us] = Client::start_regions(&network, ["eu", "us"]).await;
    create_bucket(&eu).await;
    upload(&eu, NAME, "audio/wav", &sample_audio()).await;
    upload(&eu, "another", "audio/wav", b"x").await;
    expect_ok(&eu.get(&format!("{BUCKET}/recording/content?name=another")).await);
    let url = create_link(&eu, NAME).await;
    for range in ["bytes=0-99", "bytes=-20"] {
        assert_eq!(play(&eu, &url, range).await.status, 206);
    }
    let bob = us.as_user("bob");
    let recording = format!("{BUCKET}/recording?name={NAME}");
    wait_until(async || (bob.get(&recording).await.status == 200).then_some(())).await;
    expect_ok(&bob.get(&format!("{BUCKET}/recording/content?name={NAME}&length=7")).await);

    let path = format!("{BUCKET}/recording/listens?name={NAME}");
    let listens = |list: &Value| -> Vec<Value> {
        let summarise = |listen: &Value| {
            json!([listen["account"], listen["address"], listen["region"], listen["via"], listen["bytes"]])
        };
        let mut summaries: Vec<Value> = list["listens"].as_array().unwrap().iter().map(summarise).collect();
        summaries.sort_by_key(Value::to_string);
        summaries
    };
    let summaries =
        [json!(["alice", CLIENT_ADDRESS, "eu", "player", 120]), json!(["bob", CLIENT_ADDRESS, "us", "api", 7])];
    let auditor = eu.add_user("ivy", "acme", Grant::unrestricted(Role::Auditor)).await;
    for client in [&eu, &auditor] {
        let list = expect_ok(&client.get(&path).await);
        assert_eq!(listens(&list), summaries);
        assert_eq!([&list["unreachable_regions"], &list["incomplete_regions"]], [&json!([]), &json!([])]);
    }
    assert_eq!(auditor.get(&format!("{BUCKET}/recording/content?name={NAME}")).await.status, 404);
    for (login, role) in [("otto", Role::Auditor), ("rita", Role::Reader)] {
        let limited = eu.add_user(login, "acme", eu.limited_grant(role, &[("calls", "a")])).await;
        assert_eq!(limited.get(&path).await.status, 404, "{login}");
    }

    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    let list = expect_ok(&eu.get(&path).await);
    assert_eq!(listens(&list), summaries[..1]);
    assert_eq!(list["unreachable_regions"], json!(["us"]));
}

#[tokio::test(start_paused = true)]
async fn playback_history_survives_purge_of_recording_and_bucket() {
    let alice = Client::start("alice").await;
    create_bucket(&alice).await;
    expect_ok(&alice.post("/v1/tenants/acme/buckets", json!({"name": "sound2"})).await);
    let id = upload(&alice, NAME, "audio/wav", b"x").await["id"].as_str().unwrap().to_owned();
    expect_ok(&alice.get(&format!("{BUCKET}/recording/content?name={NAME}")).await);
    expect_ok(&send(&alice, &format!("DELETE {BUCKET}/recording?name={NAME}&version={id}"), &Null).await);
    for query in [format!("name={NAME}"), format!("name={NAME}&version={id}")] {
        let list = expect_ok(&alice.get(&format!("{BUCKET}/recording/listens?{query}")).await);
        assert_eq!(json!([list["id"], list["listens"][0]["requests"], list["incomplete_regions"]]), json!([id, 1, []]));
        assert_eq!(alice.get(&format!("{BUCKET}2/recording/listens?{query}")).await.status, 404);
    }
    let second = upload(&alice, NAME, "audio/wav", b"y").await["id"].as_str().unwrap().to_owned();
    let path = format!("{BUCKET}/recording/listens?name={NAME}");
    assert_eq!(expect_ok(&alice.get(&path).await)["versions"], json!([id]));

    expect_ok(&send(&alice, &format!("DELETE {BUCKET}/recording?name={NAME}&version={second}"), &Null).await);
    expect_ok(&send(&alice, &format!("DELETE {BUCKET}"), &Null).await);
    for (login, role, status) in [("ivy", Role::Auditor, 200), ("rita", Role::Reader, 404)] {
        assert_eq!(alice.add_user(login, "acme", Grant::unrestricted(role)).await.get(&path).await.status, status);
    }
}

#[tokio::test(start_paused = true)]
async fn bucket_change_feed_omits_names_of_erased_recordings() {
    const DOTTED: &str = "/v1/tenants/acme/buckets/calls.eu";
    let alice = Client::start("alice").await;
    expect_ok(&alice.post("/v1/tenants/acme/buckets", json!({"name": "calls.eu", "object_lock": true})).await);
    let start = alice.get(&format!("{DOTTED}/changes")).await.header("holdfast-session").to_owned();
    let follow = async |client: &Client, token: &str, limit: usize| {
        client.send("GET", &format!("{DOTTED}/changes?wait=0&limit={limit}"), &[("holdfast-session", token)], "").await
    };
    let mut ids = Vec::new();
    for name in ["kept", "purged", NAME] {
        let put = alice.post(&format!("{DOTTED}/recordings"), json!({"name": name, "content": "UklG"})).await;
        ids.push(expect_ok(&put)["id"].as_str().unwrap().to_owned());
    }
    for (request, body) in [
        (format!("PUT {DOTTED}/recording/lock?name=kept"), json!({"hold": true})),
        (format!("DELETE {DOTTED}/recording?name=kept"), Null),
        (format!("DELETE {DOTTED}/recording?name=purged&version={}", ids[1]), Null),
        ("POST /v1/tenants/acme/erasures".into(), json!({"records": {"calls.eu": [NAME]}})),
    ] {
        let response = send(&alice, &request, &body).await;
        assert!(response.status.is_success(), "{request}: {}", response.text());
    }
    let mut token = start.clone();
    let mut changes = Vec::new();
    for _ in 0..8 {
        let response = follow(&alice, &token, 1).await;
        changes.extend(expect_ok(&response)["changes"].as_array().unwrap().iter().cloned());
        token = response.header("holdfast-session").to_owned();
    }
    assert_eq!(expect_ok(&follow(&alice, &start, 100).await)["changes"], json!(changes));
    let upload_index = |id: &Value| ids.iter().position(|uploaded| id == uploaded);
    let actual: Value = changes
        .iter()
        .map(|change| json!([change["kind"], upload_index(&change["version"]), change["name"], change["size"]]))
        .collect();
    let expected = json!([
        ["upload", 0, "kept", 3],
        ["upload", 1, null, null],
        ["upload", 2, null, null],
        ["deletion", null, "kept", null],
        ["purge", 1, null, null],
        ["erasure", 2, null, null],
    ]);
    assert_eq!(actual, expected);

    let put = format!("POST {DOTTED}/recordings");
    let request = "POST /v1/subject-requests/t-1";
    send_ok(&alice, &put, json!({"name": "hers", "content": "UklG"})).await;
    send_ok(&alice, "POST /v1/subject-requests", json!({"id": "t-1", "right": "restriction"})).await;
    send_ok(&alice, request, json!({"step": "add", "records": {"calls.eu": ["hers"]}})).await;
    for (step, expected) in [("restrict", json!([["restriction", null]])), ("lift", json!([["release", "hers"]]))] {
        send_ok(&alice, request, json!({"step": step})).await;
        let mut actual = Vec::new();
        for _ in 0..2 {
            let response = follow(&alice, &token, 100).await;
            actual.extend(
                expect_ok(&response)["changes"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|change| json!([change["kind"], change["name"]])),
            );
            token = response.header("holdfast-session").to_owned();
        }
        assert_eq!(json!(actual), expected);
    }
    let auditor = alice.add_user("sven", "acme", Grant::unrestricted(Role::Auditor)).await;
    assert!(follow(&auditor, &start, 100).await.status.is_client_error());
}
