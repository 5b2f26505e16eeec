//! Machines that are put back to a snapshot, or cloned. The tests follow `docs/operate/snapshots.md`.

use crate::backups::{back_up, backed_up, done, fails};
use crate::bed::{Bed, holdfast, until};
use crate::people::record;
use crate::site::{Site, edit};
use serde_json::json;
use std::fs;
use std::process::Command;

const RUNBOOK: &str = "'Snapshots and clones'";

fn data(bed: &Bed, node: &str) -> String {
    bed.path(&format!("nodes/{node}/data"))
}

fn copy(from: &str, to: &str) {
    done(&Command::new("cp").args(["-a", from, to]).output().unwrap());
}

/// Copies the data folder of a node, which then follows in all groups that have other voters.
async fn snapshot(bed: &mut Bed, node: &str) {
    bed.stop(node).await;
    let _ = fs::remove_dir_all(bed.path("snapshot"));
    copy(&data(bed, node), &bed.path("snapshot"));
    bed.restart(node).await;
}

fn roll_back(bed: &mut Bed, node: &str) {
    bed.kill(node);
    fs::remove_dir_all(data(bed, node)).unwrap();
    copy(&bed.path("snapshot"), &data(bed, node));
}

/// Writes records, each until it is acknowledged.
async fn write(site: &Site, node: &str, prefix: &str, count: usize) {
    for key in (0..count).map(|number| format!("{prefix}-{number}")) {
        let put = async || site.app(node).put(&record("acme", &key), json!({"fields": {"name": key}})).await.status;
        until("a write is acknowledged", async || put().await.is_success().then_some(())).await;
    }
}

async fn has(site: &Site, node: &str, key: &str) {
    let found = async || (site.app(node).get(&record("acme", key)).await.status == 200).then_some(());
    until(&format!("{node} has {key}"), found).await;
}

/// Waits until a node has stopped for a reason, and checks that it stays stopped.
async fn stops(bed: &mut Bed, node: &str, reason: &str) {
    let status = until(&format!("{node} stops"), async || bed.ended(node)).await;
    let log = fs::read_to_string(bed.log(node)).unwrap();
    let last = log.lines().last().unwrap();
    assert!(status.code() == Some(78) && last.contains(reason) && last.contains(RUNBOOK), "{status}: {last}");
    fails(&holdfast(&["check-config", "--config", &bed.config(node)]), reason);
}

async fn rejoin(bed: &mut Bed, node: &str) {
    fs::rename(data(bed, node), bed.path("kept")).unwrap();
    bed.spawn(node, &["--rejoin"]);
    bed.ready(node).await;
}

/// Waits until all regions and all their replicas were compared, and are equal.
async fn is_equal(site: &Site) {
    let is_whole = || !done(&site.run("cluster compare")).contains("Not compared");
    until("all replicas are compared", async || is_whole().then_some(())).await;
    site.bed.assert_no_panic();
}

/// Starts eu and us, and rolls eu back to before the record `sent-1`, which us has.
async fn rolled_back_region() -> Site {
    let mut site = Site::on(Bed::start("eu,us", "1").await, &["eu", "us"]).await;
    snapshot(&mut site.bed, "eu-1").await;
    write(&site, "eu-1", "sent", 2).await;
    has(&site, "us-1", "sent-1").await;
    roll_back(&mut site.bed, "eu-1");
    site
}

// Invariant (durability): A rolled-back region acknowledges nothing while another region can detect the rollback.
#[tokio::test]
async fn a_rolled_back_region_stops_before_it_acknowledges_a_write() {
    let mut site = rolled_back_region().await;
    site.bed.spawn("eu-1", &[]);
    let app = site.app("eu-1");
    until("eu-1 stops", async || {
        let put = app.ask(reqwest::Method::PUT, &record("acme", "x")).json(&json!({"fields": {"name": "x"}}));
        assert!(!put.try_send().await.is_ok_and(|answer| answer.status.is_success()));
        site.bed.ended("eu-1")
    })
    .await;
    stops(&mut site.bed, "eu-1", "this region was rolled back").await;
    rejoin(&mut site.bed, "eu-1").await;
    has(&site, "eu-1", "sent-1").await;
    is_equal(&site).await;
}

#[tokio::test]
async fn a_region_that_has_overtaken_its_old_numbers_stops_at_the_first_contact_and_keeps_its_writes() {
    let mut site = rolled_back_region().await;
    site.bed.stop("us-1").await;
    site.bed.restart("eu-1").await;
    write(&site, "eu-1", "late", 5).await;
    site.bed.restart("us-1").await;
    stops(&mut site.bed, "eu-1", "this region was rolled back").await;
    site.ask_at("us-1");
    fails(&site.run("cluster compare"), "region eu does not respond");
    fails(&site.run("status"), "region eu");

    // The operator reads the kept data while it is cut off.
    site.bed.stop("us-1").await;
    fs::remove_file(data(&site.bed, "eu-1") + "/diverged").unwrap();
    site.bed.restart("eu-1").await;
    let file = site.bed.path("kept.csv");
    done(&crate::backups::run(&site.bed, &site.owner, &["records", "export", "acme/contacts", "--output", &file]));
    site.bed.stop("eu-1").await;
    site.bed.restart("us-1").await;
    rejoin(&mut site.bed, "eu-1").await;
    done(&crate::backups::run(&site.bed, &site.owner, &["records", "import", "acme/contacts", &file]));
    for (node, key) in [("eu-1", "sent-1"), ("us-1", "late-4")] {
        has(&site, node, key).await;
    }
    is_equal(&site).await;
}

// Invariant (durability): The only region stops behind its last backup, and no feed continues across the rollback.
#[tokio::test]
async fn the_only_region_stops_behind_its_last_backup_until_the_operator_accepts_that() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    let changes = "/v1/tenants/acme/tables/contacts/changes?wait=0";
    let follow = async |site: &Site, position: &str| {
        site.owner.ask(reqwest::Method::GET, changes).header("holdfast-session", position).send().await
    };
    let early = site.owner.get(changes).await.is(200).header("holdfast-session").to_owned();
    snapshot(&mut site.bed, "eu-1").await;
    write(&site, "eu-1", "lost", 3).await;
    let late = follow(&site, &early).await.is(200).header("holdfast-session").to_owned();
    back_up(&site.bed, &site.admin);
    roll_back(&mut site.bed, "eu-1");
    site.bed.spawn("eu-1", &[]);
    stops(&mut site.bed, "eu-1", "has changes that are missing or different here").await;

    // A rescue serves the old state, and leaves the marker and the backups as they are.
    site.bed.spawn("eu-1", &["--rescue"]);
    site.bed.ready("eu-1").await;
    assert!(!site.admin.ask(reqwest::Method::POST, "/v1/backups").send().await.status.is_success());
    site.bed.stop("eu-1").await;

    let marker = data(&site.bed, "eu-1") + "/diverged";
    fs::rename(&marker, marker.clone() + ".accepted").unwrap();
    site.bed.restart("eu-1").await;
    follow(&site, &late).await.is(410);
    write(&site, "eu-1", "new", 5).await;
    follow(&site, &late).await.is(410);
    assert_eq!(follow(&site, &early).await.is(200).json()["changes"].as_array().unwrap().len(), 5);

    // The acceptance covers no later rollback.
    snapshot(&mut site.bed, "eu-1").await;
    write(&site, "eu-1", "lost again", 1).await;
    back_up(&site.bed, &site.admin);
    roll_back(&mut site.bed, "eu-1");
    site.bed.spawn("eu-1", &[]);
    stops(&mut site.bed, "eu-1", "has changes that are missing or different here").await;
}

#[tokio::test]
async fn a_node_that_has_only_missed_audit_entries_is_not_behind_the_backups() {
    let mut site = Site::on(backed_up("eu", "3").await, &["eu"]).await;
    for round in 0..3 {
        site.bed.stop("eu-2").await;
        site.owner.get("/v1/tenants/acme/tables/contacts/records").await.is(200);
        back_up(&site.bed, &site.admin);
        site.bed.restart("eu-2").await;
        site.write("eu-2", &format!("after-{round}")).await;
    }
}

#[tokio::test]
async fn a_rolled_back_follower_catches_up_by_itself() {
    let mut site = Site::on(Bed::start("eu", "3").await, &["eu"]).await;
    snapshot(&mut site.bed, "eu-2").await;
    site.write("eu-2", "forgotten").await;
    roll_back(&mut site.bed, "eu-2");
    site.bed.restart("eu-2").await;
    is_equal(&site).await;
    site.bed.stop("eu-3").await;
    write(&site, "eu-2", "later", 1).await;
    site.has("eu-2", "forgotten").await;
    let compared = until("eu-1 responds", async || Some(site.run("cluster compare")).filter(|it| it.status.success()));
    assert!(done(&compared.await).contains("Not compared: region eu: group 0"));
}

#[tokio::test]
async fn a_node_with_writes_that_its_majority_has_forgotten_stops() {
    let mut site = Site::on(Bed::start("eu", "3").await, &["eu"]).await;
    snapshot(&mut site.bed, "eu-2").await;
    site.bed.stop("eu-3").await;
    write(&site, "eu-1", "forgotten", 5).await;
    site.bed.kill("eu-1");
    roll_back(&mut site.bed, "eu-2");
    site.bed.spawn("eu-2", &[]);
    site.bed.restart("eu-3").await;
    write(&site, "eu-3", "later", 15).await;
    site.bed.spawn("eu-1", &[]);
    stops(&mut site.bed, "eu-1", "goes on without writes that this node has").await;

    // The operator reads the kept data beside an empty node, while the real ones are out of reach.
    let real = data(&site.bed, "eu-2");
    let aside = site.bed.path("aside");
    ["eu-2", "eu-3"].into_iter().for_each(|node| site.bed.kill(node));
    fs::rename(&real, &aside).unwrap();
    fs::remove_file(data(&site.bed, "eu-1") + "/diverged").unwrap();
    site.bed.spawn("eu-2", &["--first"]);
    site.bed.restart("eu-1").await;
    has(&site, "eu-1", "forgotten-4").await;
    ["eu-1", "eu-2"].into_iter().for_each(|node| site.bed.kill(node));
    fs::remove_dir_all(&real).unwrap();
    fs::rename(&aside, &real).unwrap();

    site.bed.spawn("eu-2", &[]);
    site.bed.restart("eu-3").await;
    rejoin(&mut site.bed, "eu-1").await;
    has(&site, "eu-1", "later-14").await;
    is_equal(&site).await;
}

/// Copies a node that is stopped. Another address of this machine stands for the clone's.
fn clone(bed: &Bed, node: &str) {
    copy(&bed.path(&format!("nodes/{node}")), &bed.path("nodes/clone"));
    let config = bed.config("clone");
    edit(&config, "listen = \"127.0.0.1", "listen = \"127.0.0.2");
    let (_, node) = bed.cluster.node_by_name(node).unwrap();
    let sockets = [("link", &node.link), ("api", &node.api), ("metrics", &node.metrics)];
    let listen = sockets.map(|(name, address)| format!("{name} = \"127.0.0.2:{}\"\n", address.port)).concat();
    fs::write(&config, fs::read_to_string(&config).unwrap() + "\n[listen]\n" + &listen).unwrap();
}

#[tokio::test]
async fn an_original_does_not_start_beside_its_clone() {
    let mut bed = Bed::start("eu", "3").await;
    bed.stop("eu-1").await;
    clone(&bed, "eu-1");
    bed.spawn("clone", &[]);
    let log = |bed: &Bed, node| fs::read_to_string(bed.log(node)).unwrap();
    until("the clone has started", async || log(&bed, "clone").contains("started").then_some(())).await;
    bed.spawn("eu-1", &[]);
    assert!(!until("the original ends", async || bed.ended("eu-1")).await.success());
    assert!(log(&bed, "eu-1").contains("node eu-1 runs already and is connected to"), "{}", log(&bed, "eu-1"));
    assert!(bed.ended("clone").is_none());
    // The peers still have their connections to the dead clone.
    bed.kill("clone");
    bed.restart("eu-1").await;
}

#[tokio::test]
async fn a_clone_does_not_start_beside_its_original() {
    let mut bed = Bed::start("eu", "1").await;
    bed.stop("eu-1").await;
    clone(&bed, "eu-1");
    bed.restart("eu-1").await;
    bed.spawn("clone", &[]);
    assert!(!until("the clone ends", async || bed.ended("clone")).await.success());
    let log = fs::read_to_string(bed.log("clone")).unwrap();
    assert!(log.contains("node eu-1 runs already at 127.0.0.1") && log.contains(RUNBOOK), "{log}");
    assert!(bed.is_ready("eu-1").await);
}
