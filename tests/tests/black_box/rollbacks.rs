//! Machines that are put back to a snapshot, or cloned. The tests follow `docs/operate/snapshots.md`.

use crate::backups::{back_up, expect_failure, expect_success, start_with_backups};
use crate::fixture::{Fixture, replace_in_file};
use crate::harness::{TestCluster, holdfast, wait_until};
use crate::people::record_path;
use serde_json::json;
use std::fs;
use std::process::Command;

const RUNBOOK: &str = "'Snapshots and clones'";

fn data_folder(cluster: &TestCluster, node: &str) -> String {
    cluster.path(&format!("nodes/{node}/data"))
}

fn copy_folder(from: &str, to: &str) {
    expect_success(&Command::new("cp").args(["-a", from, to]).output().unwrap());
}

/// Copies the data folder of a node, which then follows in all groups that have other voters.
async fn take_snapshot(cluster: &mut TestCluster, node: &str) {
    cluster.stop(node).await;
    let _ = fs::remove_dir_all(cluster.path("snapshot"));
    copy_folder(&data_folder(cluster, node), &cluster.path("snapshot"));
    cluster.restart(node).await;
}

fn roll_back(cluster: &mut TestCluster, node: &str) {
    cluster.kill(node);
    fs::remove_dir_all(data_folder(cluster, node)).unwrap();
    copy_folder(&cluster.path("snapshot"), &data_folder(cluster, node));
}

/// Writes records, each until it is acknowledged.
async fn write_records(fixture: &Fixture, node: &str, prefix: &str, count: usize) {
    for key in (0..count).map(|number| format!("{prefix}-{number}")) {
        let put = async || {
            fixture.app_client(node).put(&record_path("acme", &key), json!({"fields": {"name": key}})).await.status
        };
        wait_until("a write is acknowledged", async || put().await.is_success().then_some(())).await;
    }
}

async fn wait_for_record(fixture: &Fixture, node: &str, key: &str) {
    let exists = async || (fixture.app_client(node).get(&record_path("acme", key)).await.status == 200).then_some(());
    wait_until(&format!("{node} has {key}"), exists).await;
}

/// Waits until a node has stopped for a reason, and checks that it stays stopped.
async fn assert_stops(cluster: &mut TestCluster, node: &str, reason: &str) {
    let status = wait_until(&format!("{node} stops"), async || cluster.exit_status(node)).await;
    let log = fs::read_to_string(cluster.log_path(node)).unwrap();
    let last = log.lines().last().unwrap();
    assert!(status.code() == Some(78) && last.contains(reason) && last.contains(RUNBOOK), "{status}: {last}");
    expect_failure(&holdfast(&["check-config", "--config", &cluster.config_path(node)]), reason);
}

async fn rejoin(cluster: &mut TestCluster, node: &str) {
    fs::rename(data_folder(cluster, node), cluster.path("kept")).unwrap();
    cluster.spawn(node, &["--rejoin"]);
    cluster.wait_ready(node).await;
}

/// Waits until all regions and all their replicas were compared, and are equal.
async fn wait_until_equal(fixture: &Fixture) {
    let is_complete = || !expect_success(&fixture.run("cluster compare")).contains("Not compared");
    wait_until("all replicas are compared", async || is_complete().then_some(())).await;
    fixture.cluster.assert_no_panic();
}

/// Starts eu and us, and rolls eu back to before the record `sent-1`, which us has.
async fn start_rolled_back_region() -> Fixture {
    let mut fixture = Fixture::new(TestCluster::start("eu,us", "1").await, &["eu", "us"]).await;
    take_snapshot(&mut fixture.cluster, "eu-1").await;
    write_records(&fixture, "eu-1", "sent", 2).await;
    wait_for_record(&fixture, "us-1", "sent-1").await;
    roll_back(&mut fixture.cluster, "eu-1");
    fixture
}

// Invariant (durability): A rolled-back region acknowledges nothing while another region can detect the rollback.
#[tokio::test]
async fn rolled_back_region_stops_before_acknowledging_writes() {
    let mut fixture = start_rolled_back_region().await;
    fixture.cluster.spawn("eu-1", &[]);
    let app = fixture.app_client("eu-1");
    wait_until("eu-1 stops", async || {
        let put = app.request(reqwest::Method::PUT, &record_path("acme", "x")).json(&json!({"fields": {"name": "x"}}));
        assert!(!put.try_send().await.is_ok_and(|response| response.status.is_success()));
        fixture.cluster.exit_status("eu-1")
    })
    .await;
    assert_stops(&mut fixture.cluster, "eu-1", "this region was rolled back").await;
    rejoin(&mut fixture.cluster, "eu-1").await;
    wait_for_record(&fixture, "eu-1", "sent-1").await;
    wait_until_equal(&fixture).await;
}

#[tokio::test]
async fn diverged_region_stops_and_its_writes_remain_exportable() {
    let mut fixture = start_rolled_back_region().await;
    fixture.cluster.stop("us-1").await;
    fixture.cluster.restart("eu-1").await;
    write_records(&fixture, "eu-1", "late", 5).await;
    fixture.cluster.restart("us-1").await;
    assert_stops(&mut fixture.cluster, "eu-1", "this region was rolled back").await;
    fixture.use_admin_node("us-1");
    expect_failure(&fixture.run("cluster compare"), "region eu does not respond");
    expect_failure(&fixture.run("status"), "region eu");

    // The operator reads the kept data while it is cut off.
    fixture.cluster.stop("us-1").await;
    fs::remove_file(data_folder(&fixture.cluster, "eu-1") + "/diverged").unwrap();
    fixture.cluster.restart("eu-1").await;
    let file = fixture.cluster.path("kept.csv");
    expect_success(&crate::backups::run_as(
        &fixture.cluster,
        &fixture.owner,
        &["records", "export", "acme/contacts", "--output", &file],
    ));
    fixture.cluster.stop("eu-1").await;
    fixture.cluster.restart("us-1").await;
    rejoin(&mut fixture.cluster, "eu-1").await;
    expect_success(&crate::backups::run_as(
        &fixture.cluster,
        &fixture.owner,
        &["records", "import", "acme/contacts", &file],
    ));
    for (node, key) in [("eu-1", "sent-1"), ("us-1", "late-4")] {
        wait_for_record(&fixture, node, key).await;
    }
    wait_until_equal(&fixture).await;
}

// Invariant (durability): The only region stops behind its last backup, and no feed continues across the rollback.
#[tokio::test]
async fn single_region_cluster_stops_if_rolled_back_to_before_last_backup() {
    let mut fixture = Fixture::new(start_with_backups("eu", "1").await, &["eu"]).await;
    let changes = "/v1/tenants/acme/tables/contacts/changes?wait=0";
    let follow = async |fixture: &Fixture, position: &str| {
        fixture.owner.request(reqwest::Method::GET, changes).header("holdfast-session", position).send().await
    };
    let early = fixture.owner.get(changes).await.assert_status(200).header("holdfast-session").to_owned();
    take_snapshot(&mut fixture.cluster, "eu-1").await;
    write_records(&fixture, "eu-1", "lost", 3).await;
    let late = follow(&fixture, &early).await.assert_status(200).header("holdfast-session").to_owned();
    back_up(&fixture.cluster, &fixture.admin);
    roll_back(&mut fixture.cluster, "eu-1");
    fixture.cluster.spawn("eu-1", &[]);
    assert_stops(&mut fixture.cluster, "eu-1", "has changes that are missing or different here").await;

    // A rescue serves the old state, and leaves the marker and the backups as they are.
    fixture.cluster.spawn("eu-1", &["--rescue"]);
    fixture.cluster.wait_ready("eu-1").await;
    assert!(!fixture.admin.request(reqwest::Method::POST, "/v1/backups").send().await.status.is_success());
    fixture.cluster.stop("eu-1").await;

    let marker = data_folder(&fixture.cluster, "eu-1") + "/diverged";
    fs::rename(&marker, marker.clone() + ".accepted").unwrap();
    fixture.cluster.restart("eu-1").await;
    follow(&fixture, &late).await.assert_status(410);
    write_records(&fixture, "eu-1", "new", 5).await;
    follow(&fixture, &late).await.assert_status(410);
    assert_eq!(follow(&fixture, &early).await.assert_status(200).json()["changes"].as_array().unwrap().len(), 5);

    // The acceptance covers no later rollback.
    take_snapshot(&mut fixture.cluster, "eu-1").await;
    write_records(&fixture, "eu-1", "lost again", 1).await;
    back_up(&fixture.cluster, &fixture.admin);
    roll_back(&mut fixture.cluster, "eu-1");
    fixture.cluster.spawn("eu-1", &[]);
    assert_stops(&mut fixture.cluster, "eu-1", "has changes that are missing or different here").await;
}

#[tokio::test]
async fn node_that_only_lags_in_audit_log_is_not_considered_rolled_back() {
    let mut fixture = Fixture::new(start_with_backups("eu", "3").await, &["eu"]).await;
    for round in 0..3 {
        fixture.cluster.stop("eu-2").await;
        fixture.owner.get("/v1/tenants/acme/tables/contacts/records").await.assert_status(200);
        back_up(&fixture.cluster, &fixture.admin);
        fixture.cluster.restart("eu-2").await;
        fixture.write_sample("eu-2", &format!("after-{round}")).await;
    }
}

#[tokio::test]
async fn follower_reverted_to_disk_snapshot_catches_up() {
    let mut fixture = Fixture::new(TestCluster::start("eu", "3").await, &["eu"]).await;
    take_snapshot(&mut fixture.cluster, "eu-2").await;
    fixture.write_sample("eu-2", "forgotten").await;
    roll_back(&mut fixture.cluster, "eu-2");
    fixture.cluster.restart("eu-2").await;
    wait_until_equal(&fixture).await;
    fixture.cluster.stop("eu-3").await;
    write_records(&fixture, "eu-2", "later", 1).await;
    fixture.wait_for_sample("eu-2", "forgotten").await;
    let compared = wait_until("eu-1 responds", async || {
        Some(fixture.run("cluster compare")).filter(|output| output.status.success())
    });
    assert!(expect_success(&compared.await).contains("Not compared: region eu: group 0"));
}

#[tokio::test]
async fn node_stops_when_majority_has_lost_writes_it_committed() {
    let mut fixture = Fixture::new(TestCluster::start("eu", "3").await, &["eu"]).await;
    take_snapshot(&mut fixture.cluster, "eu-2").await;
    fixture.cluster.stop("eu-3").await;
    write_records(&fixture, "eu-1", "forgotten", 5).await;
    fixture.cluster.kill("eu-1");
    roll_back(&mut fixture.cluster, "eu-2");
    fixture.cluster.spawn("eu-2", &[]);
    fixture.cluster.restart("eu-3").await;
    write_records(&fixture, "eu-3", "later", 15).await;
    fixture.cluster.spawn("eu-1", &[]);
    assert_stops(&mut fixture.cluster, "eu-1", "goes on without writes that this node has").await;

    // The operator reads the kept data beside an empty node, while the real ones are out of reach.
    let real = data_folder(&fixture.cluster, "eu-2");
    let parked = fixture.cluster.path("aside");
    ["eu-2", "eu-3"].into_iter().for_each(|node| fixture.cluster.kill(node));
    fs::rename(&real, &parked).unwrap();
    fs::remove_file(data_folder(&fixture.cluster, "eu-1") + "/diverged").unwrap();
    fixture.cluster.spawn("eu-2", &["--first"]);
    fixture.cluster.restart("eu-1").await;
    wait_for_record(&fixture, "eu-1", "forgotten-4").await;
    ["eu-1", "eu-2"].into_iter().for_each(|node| fixture.cluster.kill(node));
    fs::remove_dir_all(&real).unwrap();
    fs::rename(&parked, &real).unwrap();

    fixture.cluster.spawn("eu-2", &[]);
    fixture.cluster.restart("eu-3").await;
    rejoin(&mut fixture.cluster, "eu-1").await;
    wait_for_record(&fixture, "eu-1", "later-14").await;
    wait_until_equal(&fixture).await;
}

/// Copies a node that is stopped. Another address of this machine stands for the clone's.
fn clone_node(cluster: &TestCluster, node: &str) {
    copy_folder(&cluster.path(&format!("nodes/{node}")), &cluster.path("nodes/clone"));
    let config = cluster.config_path("clone");
    replace_in_file(&config, "listen = \"127.0.0.1", "listen = \"127.0.0.2");
    let (_, node) = cluster.description.node_by_name(node).unwrap();
    let sockets = [("link", &node.link), ("api", &node.api), ("metrics", &node.metrics)];
    let listen = sockets.map(|(name, address)| format!("{name} = \"127.0.0.2:{}\"\n", address.port)).concat();
    fs::write(&config, fs::read_to_string(&config).unwrap() + "\n[listen]\n" + &listen).unwrap();
}

#[tokio::test]
async fn node_refuses_to_start_while_its_clone_runs() {
    let mut cluster = TestCluster::start("eu", "3").await;
    cluster.stop("eu-1").await;
    clone_node(&cluster, "eu-1");
    cluster.spawn("clone", &[]);
    let log = |cluster: &TestCluster, node| fs::read_to_string(cluster.log_path(node)).unwrap();
    wait_until("the clone has started", async || log(&cluster, "clone").contains("started").then_some(())).await;
    cluster.spawn("eu-1", &[]);
    assert!(!wait_until("the original ends", async || cluster.exit_status("eu-1")).await.success());
    assert!(log(&cluster, "eu-1").contains("node eu-1 runs already and is connected to"), "{}", log(&cluster, "eu-1"));
    assert!(cluster.exit_status("clone").is_none());
    // The peers still have their connections to the dead clone.
    cluster.kill("clone");
    cluster.restart("eu-1").await;
}

#[tokio::test]
async fn cloned_node_refuses_to_start_while_original_runs() {
    let mut cluster = TestCluster::start("eu", "1").await;
    cluster.stop("eu-1").await;
    clone_node(&cluster, "eu-1");
    cluster.restart("eu-1").await;
    cluster.spawn("clone", &[]);
    assert!(!wait_until("the clone ends", async || cluster.exit_status("clone")).await.success());
    let log = fs::read_to_string(cluster.log_path("clone")).unwrap();
    assert!(log.contains("node eu-1 runs already at 127.0.0.1") && log.contains(RUNBOOK), "{log}");
    assert!(cluster.is_ready("eu-1").await);
}
