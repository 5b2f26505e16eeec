//! The Rust client: its example, concurrent tasks, typed records and feeds. `failover` tests it while nodes and regions
//! fail.

use crate::harness::{TestCluster, binary_path, wait_until};
use crate::people::{self, TestTenant};
use futures::FutureExt as _;
use holdfast_client::{Cluster, Error, Find, Kind, Request, Update, object};
use reqwest::Method;
use serde_json::json;
use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;

#[path = "../../../crates/client/examples/contacts.rs"]
#[allow(dead_code, reason = "the test calls the example without its main function")]
mod contacts;

/// Creates a tenant with the index that the example needs, and returns access to all nodes as its agent.
async fn connect_as_agent(test_cluster: &TestCluster, nodes: &str) -> Cluster {
    let acme =
        TestTenant::create(&people::login_first_admin(test_cluster, &test_cluster.client("eu-1")).await, "acme").await;
    let table = "/v1/tenants/acme/tables/contacts";
    acme.admin.request(Method::PATCH, table).json(&json!({"add_indexes": [["city"]]})).send().await.assert_status(200);
    let cluster = Cluster::new(nodes, Some(Path::new(&test_cluster.path("ca.pem")))).expect("the nodes have addresses");
    let cluster = cluster.with_token(acme.agent.token.as_deref().expect("the agent has a session"));
    let contacts_table = cluster.table("acme", "contacts");
    wait_until("the index is ready", async || {
        contacts_table.describe().await.is_ok_and(|table| table["indexes"][0]["ready"] == true).then_some(())
    })
    .await;
    cluster
}

fn node_url(test_cluster: &TestCluster, node: &str) -> String {
    test_cluster.client(node).base_url().to_owned()
}

#[tokio::test]
async fn rust_client_readme_example_works() {
    let readme = std::fs::read_to_string("../crates/client/README.md").expect("there is a README");
    let code = readme.split("```rust\n").nth(1).and_then(|rest| rest.split("```").next()).expect("it has an example");
    let example = std::fs::read_to_string("../crates/client/examples/contacts.rs").expect("there is the example");
    for line in code.lines().skip(1) {
        assert!(example.contains(line), "the example has no line: {line}");
    }

    let test_cluster = TestCluster::start("eu", "1").await;
    let cluster = connect_as_agent(&test_cluster, &node_url(&test_cluster, "eu-1")).await;
    let running = tokio::spawn({
        let cluster = cluster.copy();
        async move { contacts::keep(&cluster).await }
    });
    let contacts_table = cluster.table("acme", "contacts");
    wait_until("the example has written", async || {
        let anna = contacts_table.get("c-10").await.expect("the node responds")?;
        (anna.fields["city"] == "Bern" && anna.fields["visits"] == 1).then_some(())
    })
    .await;
    assert!(!running.is_finished(), "{:?}", running.await);
    running.abort();

    let bern = Find::all().field("city", "Bern");
    assert_eq!(contacts_table.count(bern.clone()).await.expect("there is an index"), 1);
    let result = contacts_table.find(bern.prefix("c-")).collect().await;
    assert!(matches!(result, Err(error) if error.kind() == Some(Kind::Invalid)));

    assert!(cluster.seen().is_some(), "reads have a position");
    cluster.forget();
    assert_eq!(cluster.seen(), None);
    let missing = cluster.send(Request::get("/v1/tenants/other/tables")).await.unwrap_err();
    assert_eq!(missing.kind(), Some(Kind::NotFound), "{missing}");
    let untrusting = Cluster::new(&node_url(&test_cluster, "eu-1"), None).expect("an address");
    assert!(
        matches!(untrusting.send(Request::get("/v1/me")).await, Err(Error::Unavailable(reason)) if reason.contains("certificate"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_client_change_feed_loses_nothing_when_calls_are_cancelled() {
    let test_cluster = TestCluster::start("eu", "1").await;
    let cluster = connect_as_agent(&test_cluster, &node_url(&test_cluster, "eu-1")).await;
    let contacts_table = cluster.table("acme", "contacts");
    let mut tasks = tokio::task::JoinSet::new();
    let mut changes = contacts_table.follow(contacts_table.position().await.unwrap());
    for (contacts_table, key) in (0..32).map(|number| (contacts_table.clone(), format!("k'{number}"))) {
        tasks.spawn(async move {
            drop(contacts_table.get("cancelled").now_or_never());
            contacts_table.find(Find::all()).next().await.unwrap();
            contacts_table.create(&key, json!({"name": key, "visits": 1})).await.unwrap();
        });
    }
    tasks.join_all().await;
    let unseen = cluster.send(Request::get(format!("{}/changes?wait=0", contacts_table.path()))).await.unwrap();
    assert_eq!(unseen.json::<serde_json::Value>().unwrap()["changes"], json!([]));
    for _ in 0..32 {
        if changes.next().now_or_never().is_none() {
            changes.next().await.expect("a cancelled call loses no change");
        }
    }

    for refused in [
        contacts_table.update("k'1", Update::new().set("visits", f64::NAN)).await.map(drop),
        contacts_table.update("k'1", Update::new().set_checked("visits", [None, Some(f64::NAN)])).await.map(drop),
        contacts_table.replace("k'1", BTreeMap::from([("visits", Some(f32::INFINITY))]), None).await.map(drop),
        contacts_table.insert(BTreeMap::from([("visits", u128::MAX)])).await.map(drop),
        contacts_table.count(Find::all().field("city", f64::NAN)).await.map(drop),
        cluster.sql_with("acme", "SELECT $1", [f64::NAN], None).await.map(drop),
    ] {
        assert!(matches!(refused, Err(Error::Settings(_))), "{refused:?}");
    }
    let query = "SELECT key FROM contacts WHERE name = ANY($1) AND visits = $2";
    assert_eq!(cluster.sql_with("acme", query, (["k'1", "name"], 1), None).await.unwrap().rows, [["k'1"]]);
    let refused = cluster.sql_for("acme", "SELECT key FROM contacts", json!([]), None, Some("nobody")).await;
    assert!(matches!(&refused, Err(error) if error.to_string().contains("recipient")), "{refused:?}");
}

#[tokio::test]
async fn typed_rust_client_round_trips_times_and_bytes() {
    #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    struct Call {
        at: String,
        sound: Vec<u8>,
    }
    let test_cluster = TestCluster::start("eu", "1").await;
    let acme =
        TestTenant::create(&people::login_first_admin(&test_cluster, &test_cluster.client("eu-1")).await, "acme").await;
    let fields = json!([{"name": "at", "kind": "time"}, {"name": "sound", "kind": "bytes"}]);
    acme.admin.post("/v1/tenants/acme/tables", json!({"name": "calls", "fields": fields})).await.assert_status(201);
    let cluster =
        Cluster::new(&node_url(&test_cluster, "eu-1"), Some(Path::new(&test_cluster.path("ca.pem")))).unwrap();
    let untyped = cluster.with_token(acme.agent.token.as_deref().unwrap());
    let cluster = untyped.typed();
    let untyped = untyped.table("acme", "calls");
    let calls = cluster.table("acme", "calls");
    let mut changes = calls.follow(calls.position().await.unwrap());

    let call = Call { at: "2027-01-04T10:00:00.123Z".into(), sound: vec![0, 255] };
    calls.create("a", &call).await.unwrap();
    assert_eq!(calls.get("a").await.unwrap().unwrap().read::<Call>().unwrap(), call);
    assert_eq!(changes.next_or_idle().await.unwrap().unwrap().record.unwrap().read::<Call>().unwrap(), call);
    let rows = cluster.sql_with("acme", "SELECT at FROM calls WHERE at = $1", [&call.at], None).await.unwrap().rows;
    assert_eq!(rows, [["2027-01-04T10:00:00.123Z"]]);
    assert_eq!(untyped.get("a").await.unwrap().unwrap().fields["at"], 1_799_056_800_123_i64);
    let seconds = calls.update("a", Update::new().set("at", 1_799_000_001)).await;
    assert!(matches!(&seconds, Err(Error::Settings(reason)) if reason.contains("looks like seconds")), "{seconds:?}");
    untyped.create("z", json!({"at": 1_799_000_001})).await.unwrap();
    assert_eq!(untyped.get("z").await.unwrap().unwrap().fields["at"], 1_799_000_001);

    for batch in 0..4 {
        let put = |number| object! {"op": "put", "table": "calls", "key": format!("k{batch}-{number}"), "fields": call};
        cluster.transact("acme", &(0..128).map(put).collect::<Result<Vec<_>, _>>().unwrap()).await.unwrap();
    }
    let first = calls.page("", 1, None).await.unwrap();
    assert_eq!(calls.page("", 1, first.next.as_deref()).await.unwrap().records[0].key, "k0-0");
    // A tenant has room for four unfinished exports.
    for number in 0..10 {
        let mut records = calls.export("");
        assert_eq!(records.next().await.unwrap().unwrap().read::<Call>().unwrap(), call);
        if number % 2 == 0 {
            records.close().await;
        }
    }
    for _ in 0..4 {
        let (_, closed) = std::io::pipe().unwrap();
        let mut export = tokio::process::Command::new(binary_path());
        export.args([
            "records",
            "export",
            "acme/calls",
            "--api",
            acme.agent.base_url(),
            "--ca",
            &test_cluster.path("ca.pem"),
        ]);
        let status = export.args(["--token", cluster.token().unwrap()]).stdout(closed).status().await.unwrap();
        assert_eq!(status.signal(), Some(13), "the command ends by SIGPIPE");
    }
    let unfinished = cluster.send(Request::get(format!("{}/export?limit=1", calls.path()))).await;
    assert!(unfinished.is_ok(), "{unfinished:?}");
    assert_eq!(calls.export("").collect().await.unwrap().len(), 514);
}

#[tokio::test]
async fn field_rename_marks_filtered_change_feed_as_stale() {
    let test_cluster = TestCluster::start("eu", "1").await;
    let table = "/v1/tenants/acme/tables/contacts";
    let acme =
        TestTenant::create(&people::login_first_admin(&test_cluster, &test_cluster.client("eu-1")).await, "acme").await;
    acme.admin.patch(table, json!({"history_days": 1})).await.assert_status(200);
    let cluster =
        Cluster::new(&node_url(&test_cluster, "eu-1"), Some(Path::new(&test_cluster.path("ca.pem")))).unwrap();
    let contacts_table = cluster.with_token(acme.agent.token.as_deref().unwrap()).table("acme", "contacts");
    let position = contacts_table.position().await.unwrap();
    acme.admin.patch(table, json!({"rename_fields": {"city": "town"}})).await.assert_status(200);
    contacts_table.create("a", json!({"name": "Ann"})).await.unwrap();
    let [mut changes, live] = [&position; 2].map(|position| contacts_table.follow(position).filter("name = Ann"));
    assert!(changes.next().await.unwrap().key == "a" && changes.is_stale());
    assert_eq!(live.live(true).next().await.unwrap_err().kind(), Some(Kind::ChangesGone));
}
