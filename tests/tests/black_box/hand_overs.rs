//! Moves of partitions and tenants: requests are served throughout, and every point in time of a move can be restored.

use crate::backups::{back_up, expect_success, format_date, list_files, start_with_backups, timestamp_now};
use crate::fixture::{BUCKET, Fixture};
use crate::harness::{TestCluster, wait_until};
use crate::people::record_path;
use crate::restores::{restore_region, start_restored, wipe_node};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::task::JoinSet;

#[tokio::test]
async fn point_in_time_restore_works_between_partition_moves() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "before").await;
    back_up(&fixture.cluster, &fixture.admin);
    expect_success(&fixture.run("cluster add-groups --total 4 --yes"));
    expect_success(&fixture.run("cluster move-partition acme --group 2 --yes"));
    fixture.write_sample("eu-1", "between").await;
    let timestamp = timestamp_now().await;
    expect_success(&fixture.run("cluster move-partition acme --group 3 --yes"));
    fixture.write_sample("eu-1", "after").await;
    back_up(&fixture.cluster, &fixture.admin);

    wipe_node(&mut fixture.cluster, "eu-1");
    let output = expect_success(&restore_region(&fixture.cluster, "eu-1", &["--at", &timestamp]));
    assert!(!output.contains("gap"), "{output}");
    fixture.cluster.restart("eu-1").await;
    fixture.wait_for_sample("eu-1", "before").await;
    fixture.wait_for_sample("eu-1", "between").await;
    fixture.app_client("eu-1").get(&record_path("acme", "after")).await.assert_status(404);
    fixture.write_sample("eu-1", "anew").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recording_uploads_succeed_during_partition_move() {
    let fixture = Fixture::new(TestCluster::start("eu", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "first").await;
    expect_success(&fixture.run("cluster add-groups --total 4 --yes"));
    let is_moving = Arc::new(AtomicBool::new(true));
    let mut uploaders = JoinSet::new();
    for uploader in 0..3 {
        let app = fixture.app_client("eu-1");
        let is_moving = Arc::clone(&is_moving);
        uploaders.spawn(async move {
            for number in (0..).take_while(|_| is_moving.load(Ordering::Relaxed)) {
                let recording = json!({"name": format!("{uploader}-{number}"), "content": "UklG"});
                app.post(&format!("{BUCKET}/recordings"), recording).await.assert_status(201);
            }
        });
    }
    for group in [2, 3, 2] {
        expect_success(&fixture.run(&format!("cluster move-partition acme --group {group} --yes")));
    }
    is_moving.store(false, Ordering::Relaxed);
    uploaders.join_all().await;
}

/// Returns the time up to which a restore can have changes: later than `timestamp` only if a full backup was being taken.
fn latest_restorable_change(backups: &str, timestamp: &str) -> String {
    let manifests =
        list_files(Path::new(backups)).into_iter().filter(|path| path.extension() == Some("manifest".as_ref()));
    let taken_times = manifests.filter_map(|path| {
        let text = fs::read_to_string(path).unwrap();
        let manifest: serde_json::Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
        let time = |member: &str| {
            manifest[member].as_u64().map(|ms| format_date(&format!("@{}.{:03}", ms / 1_000, ms % 1_000)))
        };
        // The first backups can precede the cluster's feature version.
        if manifest["keep_days"].is_u64() {
            assert_eq!(time("taken_ms").is_some(), manifest["full"] == manifest["number"], "{manifest}");
        }
        time("taken_ms").filter(|_| time("moment_ms").as_deref() <= Some(timestamp))
    });
    taken_times.fold(timestamp.to_owned(), Ord::max)
}

#[tokio::test]
async fn restore_to_time_of_tenant_move_keeps_acknowledged_writes() {
    const NODES: [&str; 3] = ["eu-1", "us-1", "ap-1"];
    let mut fixture = Fixture::new(start_with_backups("eu,us,ap", "1").await, &["eu", "us"]).await;
    fixture.write_sample("eu-1", "old").await;
    fixture.wait_for_sample("us-1", "old").await;
    let back_up_all = |fixture: &Fixture| {
        for node in NODES {
            back_up(&fixture.cluster, &fixture.cluster.client(node).with_token(fixture.admin.token.as_ref().unwrap()));
        }
    };
    back_up_all(&fixture);
    expect_success(&fixture.run("tenants move acme --regions eu,ap --yes --no-wait"));
    let mut written = Vec::new();
    wait_until("the move has ended", async || {
        let path = record_path("acme", &written.len().to_string());
        if fixture.app_client("eu-1").put(&path, json!({"fields": {"name": "late"}})).await.status == 201 {
            written.push((path, timestamp_now().await));
        }
        (fixture.app_client("us-1").get(&record_path("acme", "old")).await.status == 403).then_some(())
    })
    .await;
    fixture.wait_for_topology_change();
    back_up_all(&fixture);
    for last in [written.len() - 1, written.len() / 2] {
        fixture.wipe_nodes(&NODES);
        for node in NODES {
            expect_success(&restore_region(&fixture.cluster, node, &["--at", &written[last].1]));
        }
        start_restored(&mut fixture.cluster, &NODES).await;
        fixture.wait_for_sample("eu-1", "old").await;
        let latest = latest_restorable_change(&fixture.cluster.path("first-backups"), &written[last].1);
        for (index, (path, _)) in written.iter().enumerate() {
            if index <= last || written[index - 1].1 >= latest {
                fixture.app_client("eu-1").get(path).await.assert_status(if index <= last { 200 } else { 404 });
            }
        }
    }
}

/// Writes to eu until it hands the tenant over. Returns the acknowledged records, each with the time before its write;
/// all those times precede the barrier.
async fn write_until_handed_over(fixture: &Fixture) -> Vec<(String, String)> {
    let mut written = Vec::new();
    wait_until("us has the tenant", async || {
        let path = record_path("acme", &written.len().to_string());
        let timestamp = timestamp_now().await;
        let status = fixture.app_client("eu-1").put(&path, json!({"fields": {"name": "late"}})).await.status;
        written.extend((status == 201).then_some((path, timestamp)));
        (status == 403).then_some(())
    })
    .await;
    written
}

#[tokio::test]
async fn target_region_does_not_redirect_requests_once_tenant_is_copied() {
    let fixture = Fixture::new(start_with_backups("eu,us", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "old").await;
    let started = fixture.run("tenants move acme --regions us --yes --no-wait --json");
    expect_success(&started);
    let started: serde_json::Value = serde_json::from_slice(&started.stdout).unwrap();
    // A change's id is its first epoch. The next one begins the copy.
    let barrier = started["running"]["id"].as_u64().unwrap() + 2;
    let app = fixture.app_client("us-1");
    let mut epoch = 0;
    let served = async {
        loop {
            let response = app.get(&record_path("acme", "old")).await;
            if response.status == 200 {
                break;
            }
            assert!(epoch < barrier || response.status == 503, "{} at epoch {epoch}", response.status);
            epoch = response.header("holdfast-topology").parse().unwrap();
        }
    };
    tokio::time::timeout(std::time::Duration::from_mins(1), served).await.expect("us serves the tenant");
}

#[tokio::test]
async fn restore_works_for_times_just_before_and_after_tenant_move() {
    let mut fixture = Fixture::new(start_with_backups("eu,us", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "old").await;
    back_up(&fixture.cluster, &fixture.admin);
    expect_success(&fixture.run("tenants move acme --regions us --yes --no-wait"));
    let written = write_until_handed_over(&fixture).await;
    let after = timestamp_now().await;
    fixture.wait_for_topology_change();
    let ((_, before), earlier) = written.split_last().unwrap();
    for (timestamp, owner, expected) in [(&after, "us-1", &written[..]), (before, "eu-1", earlier)] {
        fixture.wipe_nodes(&["eu-1", "us-1"]);
        for node in ["eu-1", "us-1"] {
            let output = expect_success(&restore_region(&fixture.cluster, node, &["--at", timestamp]));
            assert!(!output.contains("gap") && !output.contains("lacks"), "{node}: {output}");
        }
        start_restored(&mut fixture.cluster, &["eu-1", "us-1"]).await;
        fixture.wait_for_sample(owner, "old").await;
        for (path, _) in expected {
            fixture.app_client(owner).get(path).await.assert_status(200);
        }
    }
}

#[tokio::test]
async fn tenant_move_is_backed_up_even_if_backup_node_crashes() {
    let mut fixture = Fixture::new(start_with_backups("eu,us", "3").await, &["eu"]).await;
    fixture.write_sample("eu-1", "old").await;
    back_up(&fixture.cluster, &fixture.admin);
    let backup_node = |cluster: &TestCluster| {
        let lease_start_line = |node| {
            let log = fs::read_to_string(cluster.log_path(node)).unwrap();
            // A line begins with its time.
            log.lines().rfind(|line| line.contains(r#"starts a leased task","task":"backup"#)).map(str::to_owned)
        };
        ["eu-1", "eu-2", "eu-3"].into_iter().max_by_key(|node| lease_start_line(*node)).unwrap()
    };
    expect_success(&fixture.run("tenants move acme --regions us --yes --no-wait"));
    let written = write_until_handed_over(&fixture).await;
    let first = backup_node(&fixture.cluster);
    fixture.cluster.kill(first);
    wait_until("another node takes over", async || (backup_node(&fixture.cluster) != first).then_some(())).await;
    fixture.cluster.restart(first).await;
    fixture.wait_for_topology_change();
    let ((_, before), earlier) = written.split_last().unwrap();
    let nodes = ["eu-1", "eu-2", "eu-3", "us-1", "us-2", "us-3"];
    fixture.wipe_nodes(&nodes);
    for node in ["eu-1", "us-1"] {
        let output = expect_success(&restore_region(&fixture.cluster, node, &["--at", before]));
        assert!(!output.contains("gap") && !output.contains("lacks"), "{node}: {output}");
    }
    start_restored(&mut fixture.cluster, &nodes).await;
    fixture.wait_for_sample("eu-1", "old").await;
    for (path, _) in earlier {
        fixture.app_client("eu-1").get(path).await.assert_status(200);
    }
}

#[tokio::test]
async fn moved_tenant_is_restorable_after_loss_of_new_region() {
    let mut fixture = Fixture::new(start_with_backups("eu,us", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "old").await;
    back_up(&fixture.cluster, &fixture.admin);
    expect_success(&fixture.run("tenants move acme --regions us --yes --no-wait"));
    let app = fixture.app_client("eu-1");
    let mut written = Vec::new();
    wait_until("eu refuses the tenant", async || {
        let path = record_path("acme", &written.len().to_string());
        let status = app.put(&path, json!({"fields": {"name": "late"}})).await.status;
        written.extend((status == 201).then_some(path));
        (status == 403).then_some(())
    })
    .await;
    wait_until("eu erases", async || fixture.recording_files("eu-1").is_empty().then_some(())).await;
    assert!(!written.is_empty());

    wipe_node(&mut fixture.cluster, "us-1");
    expect_success(&restore_region(&fixture.cluster, "us-1", &[]));
    fixture.cluster.spawn("us-1", &["--rejoin"]);
    fixture.cluster.wait_ready("us-1").await;
    fixture.wait_for_sample("us-1", "old").await;
    for path in written {
        fixture.app_client("us-1").get(&path).await.assert_status(200);
    }
    fixture.wait_for_topology_change();
    let timestamp = timestamp_now().await;
    back_up(&fixture.cluster, &fixture.admin);
    wipe_node(&mut fixture.cluster, "eu-1");
    expect_success(&restore_region(&fixture.cluster, "eu-1", &["--at", &timestamp]));
}
