//! A partition moves while its tenant writes as fast as it can, and through the elections that such a load causes.

use crate::backups::expect_success;
use crate::fixture::Fixture;
use crate::harness::{TestCluster, wait_until};
use crate::people::record_path;
use futures::future::join_all;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// One write from each writer adds up to several batches of a move.
const WRITERS: usize = 32;
const VALUE_BYTES: usize = 50_000;

#[tokio::test(flavor = "multi_thread")]
async fn partition_move_under_heavy_writes_fails_no_request() {
    let fixture =
        Fixture::new(TestCluster::start_with(&["--regions", "eu", "--nodes", "1", "--groups", "3"]).await, &["eu"])
            .await;
    let move_to = |offset| {
        let group = (fixture.cluster.description.home_group().get() + offset) % 3;
        expect_success(&fixture.run(&format!("cluster move-partition acme --group {group} --yes --no-wait")));
        fixture.wait_for_topology_change();
    };
    move_to(1);
    fixture.write_sample("eu-1", "first").await;
    let stop = Arc::new(AtomicBool::new(false));
    let body = json!({"fields": {"name": "x".repeat(VALUE_BYTES)}});
    for key in 0..100 {
        fixture.app_client("eu-1").put(&record_path("acme", &key.to_string()), body.clone()).await.assert_status(201);
    }
    let write = |writer| {
        let app = fixture.app_client("eu-1");
        let stop = Arc::clone(&stop);
        let body = body.clone();
        let mut paths = Vec::new();
        tokio::spawn(async move {
            while !stop.load(Relaxed) {
                let path = record_path("acme", &format!("{writer}-{}", paths.len()));
                app.put(&path, body.clone()).await.assert_status(201);
                paths.push(path);
            }
            paths
        })
    };
    let writers: Vec<_> = (0..WRITERS).map(write).collect();
    move_to(2);
    stop.store(true, Relaxed);
    let app = fixture.app_client("eu-1");
    for paths in join_all(writers).await.into_iter().map(Result::unwrap) {
        assert!(!paths.is_empty());
        for path in paths {
            assert!(app.get(&path).await.assert_status(200).json()["fields"] == body["fields"], "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partition_move_continues_copying_after_leader_election() {
    const NODES: [&str; 3] = ["eu-1", "eu-2", "eu-3"];
    const COPYING: &str = "copying a partition";
    let fixture =
        Fixture::new(TestCluster::start_with(&["--regions", "eu", "--nodes", "3", "--groups", "3"]).await, &["eu"])
            .await;
    let [source, target] = [1, 2].map(|offset| (fixture.cluster.description.home_group().get() + offset) % 3);
    let move_to =
        |group| expect_success(&fixture.run(&format!("cluster move-partition acme --group {group} --yes --no-wait")));
    let count =
        |node: &str, text: &str| std::fs::read_to_string(fixture.cluster.log_path(node)).unwrap().matches(text).count();
    let total = |text: &str| NODES.iter().map(|node| count(node, text)).sum::<usize>();
    move_to(source);
    fixture.wait_for_topology_change();
    fixture.write_sample("eu-1", "first").await;
    let app = fixture.app_client("eu-1");
    let body = json!({"fields": {"name": "x".repeat(VALUE_BYTES)}});
    let paths: Vec<String> = (0..800).map(|key| record_path("acme", &key.to_string())).collect();
    for path in &paths {
        app.put(path, body.clone()).await.assert_status(201);
    }
    let election_line = format!(r#"leads the group","group":"{source}""#);
    let elections = total(&election_line);
    let moves = total("a partition has moved");
    move_to(target);
    let sender = wait_until("a copy", async || NODES.into_iter().find(|node| count(node, COPYING) > 0)).await;
    fixture.cluster.signal(sender, "STOP");
    wait_until("an election", async || (total(&election_line) > elections).then_some(())).await;
    assert_eq!(total("a partition has moved"), moves, "the copy was too short");
    fixture.cluster.signal(sender, "CONT");
    fixture.write_sample(NODES.into_iter().find(|node| *node != sender).unwrap(), "second").await;
    fixture.wait_for_topology_change();
    assert_eq!(total(COPYING), 1, "the copy began again");
    fixture.wait_for_sample("eu-1", "second").await;
    for path in &paths {
        assert!(app.get(path).await.assert_status(200).json()["fields"] == body["fields"], "{path}");
    }
}
