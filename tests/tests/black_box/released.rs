//! Compatibility with earlier releases: their stored clusters open with all data, and their commands and READMEs work.
//!
//! `tests/releases/clusters.md` describes the data. No result may depend on today's date.

mod commands;
mod expected;
mod first;
mod fourth;
mod readmes;
mod second;
mod third;

use crate::backups::expect_success;
use crate::client::Client;
use crate::harness::{START_ATTEMPTS_MAX, TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, TotpCodes};
use model::cluster::Cluster;
use regex::{Captures, Regex};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The folder of the stored clusters, relative to the package's folder.
const RELEASES_FOLDER: &str = "releases";
/// A time at which the passwords, secrets, grants and certificates of all stored clusters have expired.
const EXPIRED_TIME: &str = "2030-06-01 12:00:00 UTC";
/// The variable by which [`run_at_time`] recognises the process that it has started.
const CLOCK_IS_SET: &str = "HOLDFAST_TEST_CLOCK_IS_SET";
/// The replacement of an expired password.
const RENEWED_PASSWORD: &str = "Quiet-Harbour-Lamp-71";
/// The first node of each region.
const FIRST_NODES: [&str; 2] = ["eu-1", "us-1"];

/// The age of a stored cluster at the time of a test.
#[derive(Clone, Copy, PartialEq)]
enum ClusterAge {
    /// Everything in it is valid.
    Fresh,
    /// The time is [`EXPIRED_TIME`].
    Expired,
}

// Invariant (upgrades): A cluster that the first release stored opens with all its data.
#[tokio::test]
async fn cluster_stored_by_first_release_opens_with_all_data() {
    run_at_time(first::FRESH_TIME, first::check_upgrade(ClusterAge::Fresh)).await;
}

#[tokio::test]
async fn cluster_stored_by_first_release_opens_after_credentials_expire() {
    run_at_time(EXPIRED_TIME, first::check_upgrade(ClusterAge::Expired)).await;
}

#[tokio::test]
async fn data_written_by_second_release_is_readable_after_upgrade() {
    run_at_time(second::FRESH_TIME, second::check_upgrade(ClusterAge::Fresh)).await;
}

// Invariant (upgrades): A cluster that the second release stored opens with all its data, also years later.
#[tokio::test]
async fn cluster_stored_by_second_release_opens_after_credentials_expire() {
    run_at_time(EXPIRED_TIME, second::check_upgrade(ClusterAge::Expired)).await;
}

#[tokio::test]
async fn backups_made_by_second_release_can_be_restored() {
    run_at_time(second::FRESH_TIME, second::check_released_backups()).await;
}

#[tokio::test]
async fn detection_rule_changes_caused_by_upgrade_are_audited() {
    run_at_time(third::FRESH_TIME, third::check_rule_changes_audited()).await;
}

#[tokio::test]
async fn cluster_created_by_third_release_can_be_upgraded() {
    run_at_time(third::FRESH_TIME, third::check_upgrade_and_restore()).await;
}

#[tokio::test]
async fn backups_of_third_release_can_be_restored() {
    run_at_time(third::FRESH_TIME, third::check_released_backups()).await;
}

#[tokio::test]
async fn cluster_from_release_4_can_be_upgraded_backed_up_and_restored() {
    run_at_time(fourth::FRESH_TIME, fourth::check_upgrade_and_restore()).await;
}

#[tokio::test]
async fn backups_of_fourth_release_can_be_restored() {
    run_at_time(fourth::FRESH_TIME, fourth::check_released_backups()).await;
}

/// Returns the command that runs a program with another wall clock. Its arguments begin with the time.
pub fn faketime() -> Command {
    // A process that is killed under libfaketime leaves files named by its id, and the next one with that id fails.
    for file in fs::read_dir("/dev/shm").into_iter().flatten().flatten() {
        let name = file.file_name().to_string_lossy().into_owned();
        let id = name.split_once("faketime_").and_then(|(_, rest)| rest.split_once('_'));
        if id.is_some_and(|(_, id)| !Path::new("/proc").join(id).exists()) {
            let _ = fs::remove_file(file.path());
        }
    }
    let mut command = Command::new("faketime");
    command.args(["-m", "--exclude-monotonic"]).env("FAKETIME_FORCE_MONOTONIC_FIX", "0");
    // The time counts from the real clock, also if the tests themselves run under faketime.
    command.env_remove("LD_PRELOAD").env_remove("FAKETIME").env_remove("FAKETIME_SHARED");
    command
}

/// Runs the calling test at a faked time. The test starts again in a process of its own, so that the nodes, the command
/// line and the test's checks of certificates have the same clock.
async fn run_at_time(time: &str, test: impl Future<Output = ()>) {
    if std::env::var_os(CLOCK_IS_SET).is_some() {
        return test.await;
    }
    let name = std::thread::current().name().expect("the thread of a test has its name").to_owned();
    let mut command = faketime();
    command.arg(time).arg(std::env::current_exe().unwrap()).args(["--include-ignored", "--exact", &name]);
    command.env(CLOCK_IS_SET, "1");
    let output = command.output().expect("faketime is installed, as by ./dev test");
    assert!(
        output.status.success() && output_text(&output).contains(" 1 passed"),
        "at {time}:\n{}",
        output_text(&output)
    );
}

/// Returns the text of a file of a release.
fn read_release_file(release: &str, file: &str) -> String {
    fs::read_to_string(format!("{RELEASES_FOLDER}/{release}/{file}")).unwrap()
}

/// Returns the cluster of a release as it was stored, without starting it.
fn unpack(release: &str) -> TestCluster {
    let mut cluster = TestCluster::init(&["--regions", "eu", "--nodes", "1"]);
    // Only its folder is used: no new key may stand in for a stored one.
    fs::remove_dir_all(cluster.path("")).and_then(|()| fs::create_dir(cluster.path(""))).unwrap();
    let archive = format!("{RELEASES_FOLDER}/{release}/two-regions.tar.gz");
    expect_success(
        &Command::new("tar")
            .args(["-xzf", &archive, "--strip-components=1", "-C", &cluster.path("")])
            .output()
            .unwrap(),
    );
    // Only the `cluster.toml` of a node that has joined lists all nodes. The other nodes need that file to learn the
    // joined node's new ports.
    if Path::new(&cluster.path("nodes/eu-2")).exists() {
        fs::copy(cluster.path("nodes/eu-2/cluster.toml"), cluster.path("cluster.toml")).unwrap();
    }
    move_ports(&mut cluster);
    cluster
}

/// Starts the cluster of a release.
async fn start_release(release: &str, age: ClusterAge) -> TestCluster {
    start_release_with(release, |cluster| {
        if age == ClusterAge::Expired {
            expect_success(&holdfast(&["renew", &cluster.path("")]));
        }
        node_names(cluster).iter().for_each(|name| cluster.spawn(name, &[]));
    })
    .await
}

/// Starts the cluster of a release, and lets `spawn` start the nodes.
async fn start_release_with(release: &str, spawn: impl Fn(&mut TestCluster)) -> TestCluster {
    start_with_retries(|| unpack(release), spawn).await
}

/// Creates a cluster and starts its nodes. Retries with a new one if a node finds its port taken.
async fn start_with_retries(create: impl Fn() -> TestCluster, spawn: impl Fn(&mut TestCluster)) -> TestCluster {
    for _ in 0..START_ATTEMPTS_MAX {
        let mut cluster = create();
        spawn(&mut cluster);
        if cluster.wait_all_ready(&node_names(&cluster)).await {
            return cluster;
        }
    }
    panic!("the cluster did not start in {START_ATTEMPTS_MAX} attempts");
}

/// Returns the names of the nodes, without a dead one, which has no folder.
fn node_names(cluster: &TestCluster) -> Vec<String> {
    let names = cluster.description.nodes().map(|(_, node)| node.name.clone());
    names.filter(|name| Path::new(&cluster.config_path(name)).exists()).collect()
}

/// Returns 24 addresses whose ports are free for TCP and UDP, and are none that the kernel gives to clients.
fn free_addresses() -> Vec<String> {
    let cluster = TestCluster::init(&["--regions", "eu,us", "--nodes", "4"]);
    cluster
        .description
        .nodes()
        .flat_map(|(_, node)| [&node.link, &node.api, &node.metrics].map(ToString::to_string))
        .collect()
}

/// Replaces each address in the configuration by a free one.
fn move_ports(cluster: &mut TestCluster) {
    let read_description =
        |cluster: &TestCluster| Cluster::parse(&fs::read_to_string(cluster.path("cluster.toml")).unwrap()).unwrap();
    let address = Regex::new(r"127\.0\.0\.1:\d+").unwrap();
    let mut unused = free_addresses();
    let mut moved = BTreeMap::new();
    let mut files = vec!["cluster.toml".to_owned()];
    for (_, node) in read_description(cluster).nodes() {
        files.extend(["cluster", "node", "pipeline"].map(|file| format!("nodes/{}/{file}.toml", node.name)));
    }
    for file in files.iter().map(|file| cluster.path(file)).filter(|file| Path::new(file).exists()) {
        let text = fs::read_to_string(&file).unwrap();
        let replacement =
            |old: &Captures<'_>| moved.entry(old[0].to_owned()).or_insert_with(|| unused.pop().unwrap()).clone();
        fs::write(&file, &*address.replace_all(&text, replacement)).unwrap();
    }
    cluster.description = read_description(cluster);
}

/// Returns the path of a cluster's CA certificates. For an adopted cluster this is the bundle that also has the online
/// authority.
fn ca_bundle_path(cluster: &TestCluster) -> String {
    Some(cluster.path("bundle.pem"))
        .filter(|bundle| Path::new(bundle).exists())
        .unwrap_or_else(|| cluster.path("ca.pem"))
}

/// Returns a client of a node, without a session.
fn node_client(cluster: &TestCluster, name: &str) -> Client {
    let (_, node) = cluster.description.node_by_name(name).unwrap();
    Client::new(node.api.socket_address().unwrap(), Path::new(&ca_bundle_path(cluster)), None)
}

/// Logs a person in, who first changes the password if it has expired. Returns the token, once all nodes accept it.
async fn login_everywhere(cluster: &TestCluster, login: &str, password: &str, codes: &mut Option<TotpCodes>) -> String {
    let anonymous = node_client(cluster, "eu-1");
    let mut session = people::login(&anonymous, login, password, people::next_code(codes).await).await;
    if session.get("/v1/me").await.assert_status(200).json()["must_change_password"] == true {
        let change = json!({"current": password, "new": RENEWED_PASSWORD, "totp": people::next_code(codes).await});
        session.put("/v1/me/password", change).await.assert_status(204);
        session = people::login(&anonymous, login, RENEWED_PASSWORD, people::next_code(codes).await).await;
    }
    let token = session.token.unwrap();
    for name in node_names(cluster) {
        let node = node_client(cluster, &name).with_token(&token);
        let accepts = async || (node.get("/v1/me").await.status == 200).then_some(());
        wait_until(&format!("{name} accepts the session"), accepts).await;
    }
    token
}

/// Returns a client of each region for a token.
fn region_clients(cluster: &TestCluster, token: &str) -> [Client; 2] {
    FIRST_NODES.map(|node| node_client(cluster, node).with_token(token))
}

/// Verifies the audit logs of both regions with the command line.
fn verify_audit_logs(cluster: &TestCluster, token: &str) {
    for region in region_clients(cluster, token) {
        let api = region.base_url();
        let ca_path = ca_bundle_path(cluster);
        let verified = holdfast(&["audit", "verify", "--api", api, "--ca", &ca_path, "--token", token, "--json"]);
        assert!(verified.status.success(), "{}", output_text(&verified));
        assert_eq!(serde_json::from_slice::<Value>(&verified.stdout).unwrap()["verified"], true);
    }
}

/// Adds one to the visits of a contact in each region, and waits until both regions have both.
async fn increment_in_both_regions(regions: &[Client; 2], key: &str) {
    let path = people::record_path("acme", key);
    let visits =
        async |region: &Client| region.get(&path).await.assert_status(200).json()["fields"]["visits"].as_i64().unwrap();
    let before = visits(&regions[0]).await;
    for region in regions {
        region.patch(&path, json!({"increment": {"visits": 1}})).await.assert_status(200);
    }
    for region in regions {
        wait_until("both visits count", async || (visits(region).await == before + 2).then_some(())).await;
    }
}

/// Waits until both regions have equal hashes of the partitions that they share.
async fn wait_for_convergence(cluster: &TestCluster, token: &str) {
    let [eu, us] = region_clients(cluster, token);
    let partitions = async |region: &Client| {
        let response = region.get("/v1/cluster/convergence").await.assert_status(200).json();
        let items = response["partitions"].as_array().unwrap().iter();
        items.filter(|partition| partition["whole"] == true).cloned().collect::<Vec<Value>>()
    };
    // Only us has a tenant of its own.
    wait_until("the regions are equal", async || {
        let eu = partitions(&eu).await;
        let us = partitions(&us).await;
        (!eu.is_empty() && eu.iter().all(|partition| us.contains(partition))).then_some(())
    })
    .await;
}
