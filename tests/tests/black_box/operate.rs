//! Operation of a cluster: a region that lost its disks, settings that must not change, renewed certificates, and a
//! node that is about to stop.

use crate::bed::{Bed, holdfast, said, until};
use crate::client::{Answer, Client};
use crate::people::{self, Tenant, record};
use reqwest::Method;
use serde_json::json;
use std::net::TcpListener;
use std::path::Path;
use std::process::Output;

/// Runs a command of `holdfast cluster`.
fn cluster(bed: &Bed, who: &Client, command: &[&str]) -> Output {
    let ca = bed.path("ca.pem");
    let token = who.token.as_deref().unwrap();
    holdfast(&[&["cluster"], command, &["--api", who.base(), "--ca", &ca, "--token", token]].concat())
}

#[tokio::test]
async fn a_region_that_lost_its_disk_comes_back_and_its_state_is_told_truthfully() {
    let mut bed = Bed::start("eu,us", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let eu = Tenant::create(&admin, "acme").await.agent;
    let us = bed.client("us-1").with(eu.token.as_deref().unwrap());
    for (client, key) in [(&eu, "of eu"), (&us, "of us")] {
        until("a write", async || {
            let answer = client.put(&record("acme", key), json!({"fields": {"name": key}})).await;
            answer.status.is_success().then_some(())
        })
        .await;
    }
    until("eu has it", async || (eu.get(&record("acme", "of us")).await.status == 200).then_some(())).await;
    let listed = us.get("/v1/tenants/acme/tables/contacts/records").await;
    let follow = async |client: &Client, list: &Answer, is_live: bool| {
        let path = format!("/v1/tenants/acme/tables/contacts/changes?wait=0&live={is_live}");
        client.ask(Method::GET, &path).header("holdfast-session", list.header("holdfast-session")).send().await
    };

    bed.kill("us-1");
    follow(&eu, &listed, true).await.is(200);
    let told = cluster(&bed, &admin, &["status"]);
    assert!(
        !told.status.success() && said(&told).contains("STUCK region us: none of its nodes responds"),
        "{}",
        said(&told)
    );
    let told = cluster(&bed, &admin, &["status", "--json"]);
    assert!(!told.status.success() && said(&told).contains("\"stuck\": ["), "{}", said(&told));

    std::fs::remove_dir_all(bed.path("nodes/us-1/data")).unwrap();
    let refused = holdfast(&["start", "--config", &bed.config("us-1")]);
    assert!(!refused.status.success() && said(&refused).contains("--rejoin"), "{}", said(&refused));
    bed.spawn("us-1", &["--rejoin"]);
    bed.ready("us-1").await;
    for key in ["of eu", "of us"] {
        // Once the node accepts requests, it has all data.
        us.get(&record("acme", key)).await.is(200);
    }
    us.put(&record("acme", "afterwards"), json!({"fields": {"name": "a"}})).await.is(201);
    let told = cluster(&bed, &admin, &["compare"]);
    assert!(told.status.success() && said(&told).contains("Equal: 2 regions"), "{}", said(&told));
    eu.get(&record("acme", "afterwards")).await.is(200);
    // A live view may hold changes that were lost with the disk.
    for client in [&eu, &us] {
        follow(client, &listed, true).await.problem(410, "changes-gone");
        follow(client, &listed, false).await.is(200);
        follow(client, &us.get("/v1/tenants/acme/tables/contacts/records").await, true).await.is(200);
    }
    until("nothing is stuck", async || cluster(&bed, &admin, &["status"]).status.success().then_some(())).await;
    bed.stop("us-1").await;
    // The node has its data now, and starts like any other.
    bed.restart("us-1").await;
    us.get(&record("acme", "afterwards")).await.is(200);
    bed.assert_no_panic();
}

#[tokio::test]
async fn what_may_not_change_under_data_is_refused_with_its_old_value() {
    let mut bed = Bed::start("eu", "1").await;
    bed.stop("eu-1").await;
    let path = bed.path("cluster.toml");
    let before = std::fs::read_to_string(&path).unwrap();
    for (from, to, expect) in [
        ("groups = 2", "groups = 3", "groups = 2"),
        ("partitions = 64", "partitions = 32", "partitions = 64"),
        ("name = \"eu\"", "name = \"europe\"", "name = \"eu\""),
    ] {
        assert!(before.contains(from), "{before}");
        std::fs::write(&path, before.replace(from, to)).unwrap();
        for command in [vec!["check-config", &bed.config("eu-1")], vec!["start", "--config", &bed.config("eu-1")]] {
            let refused = holdfast(&command);
            assert!(!refused.status.success() && said(&refused).contains(expect), "{command:?}: {}", said(&refused));
        }
    }
    std::fs::write(&path, &before).unwrap();
    bed.restart("eu-1").await;
}

#[test]
fn a_check_and_a_start_judge_alike() {
    let bed = Bed::init(&["--regions", "eu", "--nodes", "1"]);
    let node = bed.path("nodes/eu-1/node.toml");
    let before = std::fs::read_to_string(&node).unwrap();
    std::fs::write(bed.path("nodes/eu-1/a-file"), "").unwrap();
    let (_, place) = bed.cluster.node_by_name("eu-1").unwrap();
    let api = place.api.to_string();
    let syslog = format!("[detection]\nsyslog_tcp = \"{api}\"\n[keys]");
    for (from, to, words) in [
        ("certificate = \"node.pem\"", "certificate = \"api.pem\"", ["api.pem", "does not name a node"]),
        ("key = \"node.key\"", "key = \"api.key\"", ["api.key", "private key"]),
        ("data = \"data\"", "data = \"a-file\"", ["a-file", "not a folder"]),
        ("data = \"data\"", "data = \"/proc/holdfast\"", ["/proc/holdfast", "cannot be written"]),
        ("[keys]", "[telemetry]\notlp = \"a b\"\n[keys]", ["telemetry.otlp", "a b"]),
        ("[keys]", "[telemetry]\nlog = \"=\"\n[keys]", ["telemetry.log", "invalid"]),
        ("[keys]", syslog.as_str(), [api.as_str(), "conflict: change one of them"]),
        (
            "[keys]",
            "[detection]\nwebhook = { url = \"https://localhost\", secret = \"none\" }\n[keys]",
            ["detection.webhook", "none"],
        ),
    ] {
        assert!(before.contains(from), "{before}");
        std::fs::write(&node, before.replacen(from, to, 1)).unwrap();
        for command in [vec!["check-config", &node], vec!["start", "--first", "--config", &node]] {
            let refused = holdfast(&command);
            let said = said(&refused);
            assert!(!refused.status.success() && words.iter().all(|word| said.contains(word)), "{command:?}: {said}");
        }
    }
    std::fs::write(&node, &before).unwrap();
    let taken = TcpListener::bind(place.metrics.to_string()).unwrap();
    for command in [vec!["check-config", &node], vec!["start", "--first", "--config", &node]] {
        let refused = holdfast(&command);
        assert!(!refused.status.success() && said(&refused).contains("in use"), "{command:?}: {}", said(&refused));
    }
    drop(taken);
    // An invalid rule is left out, and does not prevent the node from starting.
    let rules = bed.path("rules");
    std::fs::create_dir(&rules).unwrap();
    std::fs::write(
        Path::new(&rules).join("bad.yml"),
        "title: A\nlogsource: {}\ndetection: {s: {a: 1}, condition: t}\n",
    )
    .unwrap();
    std::fs::write(&node, format!("{before}\n[detection]\nrules = \"{rules}\"\n")).unwrap();
    let checked = holdfast(&["check-config", &node]);
    assert!(checked.status.success() && said(&checked).contains("bad.yml:"), "{}", said(&checked));
}

#[tokio::test]
async fn a_renewed_certificate_is_used_and_a_stop_is_announced() {
    let other = Bed::init(&["--regions", "eu", "--nodes", "1"]);
    let announce = |bed: &Bed| {
        let node = std::fs::read_to_string(bed.config("eu-1")).unwrap();
        std::fs::write(bed.config("eu-1"), format!("{node}\n[stop]\nnotice_ms = 20000\n")).unwrap();
    };
    let mut bed = Bed::start_changed(&["--regions", "eu", "--nodes", "1"], announce).await;
    let (_, node) = bed.cluster.node_by_name("eu-1").unwrap();
    // This client trusts only the authority of another certificate for the same address. It can connect once that one
    // is in use.
    let client = Client::new(node.api.socket_address().unwrap(), Path::new(&other.path("ca.pem")), None);
    assert!(client.ask(reqwest::Method::GET, "/healthz").try_send().await.is_err());
    // Certificates are renewed, as after a year.
    let renewed = holdfast(&["renew", &other.path("")]);
    assert!(renewed.status.success() && said(&renewed).contains("eu-1: new certificates"), "{}", said(&renewed));
    for file in ["api.pem", "api.key"] {
        std::fs::copy(other.path(&format!("nodes/eu-1/{file}")), bed.path(&format!("nodes/eu-1/{file}"))).unwrap();
    }
    until("the renewed certificate is used", async || {
        client.ask(reqwest::Method::GET, "/healthz").try_send().await.ok().filter(|answer| answer.status == 200)
    })
    .await;

    bed.terminate("eu-1");
    let told = until("the node reports that it is stopping", async || {
        let (status, text) = bed.plain("eu-1", "/readyz").await?;
        (status == 503).then_some(text)
    });
    assert!(told.await.contains("stopping"));
    client.get("/healthz").await.is(200);
    // After a second signal the node stops without waiting.
    let status = bed.stop("eu-1").await;
    assert!(status.success(), "{status}");
}
