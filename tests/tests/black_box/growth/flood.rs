//! A partition moves while its tenant writes as fast as it can, and through the elections that such a load causes.

use crate::backups::done;
use crate::bed::{Bed, until};
use crate::people::record;
use crate::site::Site;
use futures::future::join_all;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// One write from each writer adds up to several batches of a move.
const WRITERS: usize = 32;
const VALUE_BYTES: usize = 50_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_moves_under_a_flood_of_large_writes_and_none_fails() {
    let site = Site::on(Bed::start_with(&["--regions", "eu", "--nodes", "1", "--groups", "3"]).await, &["eu"]).await;
    let move_to = |offset| {
        let group = (site.bed.cluster.home_group().get() + offset) % 3;
        done(&site.run(&format!("cluster move-partition acme --group {group} --yes --no-wait")));
        site.finish();
    };
    move_to(1);
    site.write("eu-1", "first").await;
    let ends = Arc::new(AtomicBool::new(false));
    let body = json!({"fields": {"name": "x".repeat(VALUE_BYTES)}});
    for key in 0..100 {
        site.app("eu-1").put(&record("acme", &key.to_string()), body.clone()).await.is(201);
    }
    let write = |writer| {
        let app = site.app("eu-1");
        let ends = Arc::clone(&ends);
        let body = body.clone();
        let mut paths = Vec::new();
        tokio::spawn(async move {
            while !ends.load(Relaxed) {
                let path = record("acme", &format!("{writer}-{}", paths.len()));
                app.put(&path, body.clone()).await.is(201);
                paths.push(path);
            }
            paths
        })
    };
    let writers: Vec<_> = (0..WRITERS).map(write).collect();
    move_to(2);
    ends.store(true, Relaxed);
    let app = site.app("eu-1");
    for paths in join_all(writers).await.into_iter().map(Result::unwrap) {
        assert!(!paths.is_empty());
        for path in paths {
            assert!(app.get(&path).await.is(200).json()["fields"] == body["fields"], "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_partition_outlasts_an_election() {
    const NODES: [&str; 3] = ["eu-1", "eu-2", "eu-3"];
    const COPYING: &str = "copying a partition";
    let site = Site::on(Bed::start_with(&["--regions", "eu", "--nodes", "3", "--groups", "3"]).await, &["eu"]).await;
    let [source, target] = [1, 2].map(|offset| (site.bed.cluster.home_group().get() + offset) % 3);
    let move_to = |group| done(&site.run(&format!("cluster move-partition acme --group {group} --yes --no-wait")));
    let count = |node: &str, text: &str| std::fs::read_to_string(site.bed.log(node)).unwrap().matches(text).count();
    let total = |text: &str| NODES.iter().map(|node| count(node, text)).sum::<usize>();
    move_to(source);
    site.finish();
    site.write("eu-1", "first").await;
    let app = site.app("eu-1");
    let body = json!({"fields": {"name": "x".repeat(VALUE_BYTES)}});
    let paths: Vec<String> = (0..800).map(|key| record("acme", &key.to_string())).collect();
    for path in &paths {
        app.put(path, body.clone()).await.is(201);
    }
    let elected = format!(r#"leads the group","group":"{source}""#);
    let elections = total(&elected);
    let moves = total("a partition has moved");
    move_to(target);
    let sender = until("a copy", async || NODES.into_iter().find(|node| count(node, COPYING) > 0)).await;
    site.bed.signal(sender, "STOP");
    until("an election", async || (total(&elected) > elections).then_some(())).await;
    assert_eq!(total("a partition has moved"), moves, "the copy was too short");
    site.bed.signal(sender, "CONT");
    site.write(NODES.into_iter().find(|node| *node != sender).unwrap(), "second").await;
    site.finish();
    assert_eq!(total(COPYING), 1, "the copy began again");
    site.has("eu-1", "second").await;
    for path in &paths {
        assert!(app.get(path).await.is(200).json()["fields"] == body["fields"], "{path}");
    }
}
