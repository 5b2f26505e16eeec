//! The Rust client: the example of its README. `failover` has it while nodes and regions are lost.

use crate::bed::{Bed, until};
use crate::people::{self, Tenant};
use holdfast_client::{Cluster, Error, Find, Kind, Request};
use reqwest::Method;
use serde_json::json;
use std::path::Path;

#[path = "../../../crates/client/examples/contacts.rs"]
#[allow(dead_code, reason = "the test calls the example without its main function")]
mod contacts;

/// Creates a tenant with the index that the example needs, and returns access to all nodes as its agent.
async fn enter(bed: &Bed, nodes: &str) -> Cluster {
    let acme = Tenant::create(&people::first(bed, &bed.client("eu-1")).await, "acme").await;
    let table = "/v1/tenants/acme/tables/contacts";
    acme.admin.ask(Method::PATCH, table).json(&json!({"add_indexes": [["city"]]})).send().await.is(200);
    let cluster = Cluster::new(nodes, Some(Path::new(&bed.path("ca.pem")))).expect("the nodes have addresses");
    let cluster = cluster.with_token(acme.agent.token.as_deref().expect("the agent has a session"));
    let book = cluster.table("acme", "contacts");
    until("the index is ready", async || {
        book.describe().await.is_ok_and(|table| table["indexes"][0]["ready"] == true).then_some(())
    })
    .await;
    cluster
}

fn address(bed: &Bed, node: &str) -> String {
    bed.client(node).base().to_owned()
}

#[tokio::test]
async fn the_example_of_the_readme_works() {
    let readme = std::fs::read_to_string("../crates/client/README.md").expect("there is a README");
    let code = readme.split("```rust\n").nth(1).and_then(|rest| rest.split("```").next()).expect("it has an example");
    let example = std::fs::read_to_string("../crates/client/examples/contacts.rs").expect("there is the example");
    for line in code.lines().skip(1) {
        assert!(example.contains(line), "the example has no line: {line}");
    }

    let bed = Bed::start("eu", "1").await;
    let cluster = enter(&bed, &address(&bed, "eu-1")).await;
    let running = tokio::spawn({
        let cluster = cluster.copy();
        async move { contacts::keep(&cluster).await }
    });
    let book = cluster.table("acme", "contacts");
    until("the example has written", async || {
        let anna = book.get("c-10").await.expect("the node answers")?;
        (anna.fields["city"] == "Bern" && anna.fields["visits"] == 1).then_some(())
    })
    .await;
    assert!(!running.is_finished(), "{:?}", running.await);
    running.abort();

    let bern = Find::all().field("city", "Bern");
    assert_eq!(book.count(bern.clone()).await.expect("there is an index"), 1);
    let found = book.find(bern.prefix("c-")).collect().await;
    assert!(matches!(found, Err(error) if error.kind() == Some(Kind::Invalid)));

    assert!(cluster.seen().is_some(), "reads have a position");
    cluster.forget();
    assert_eq!(cluster.seen(), None);
    let missing = cluster.send(Request::get("/v1/tenants/other/tables")).await.unwrap_err();
    assert_eq!(missing.kind(), Some(Kind::NotFound), "{missing}");
    let odd = Cluster::new(&address(&bed, "eu-1"), None).expect("an address");
    assert!(
        matches!(odd.send(Request::get("/v1/me")).await, Err(Error::Unavailable(why)) if why.contains("certificate"))
    );
}
