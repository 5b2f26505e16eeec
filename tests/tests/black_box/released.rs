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

use crate::backups::done;
use crate::bed::{ATTEMPTS, Bed, holdfast, said, until};
use crate::client::Client;
use crate::people::{self, Codes};
use model::cluster::Cluster;
use regex::{Captures, Regex};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The folder of the data, from that of the package.
const DATA: &str = "releases";
/// A time at which the passwords, secrets, grants and certificates of all stored clusters have expired.
const LATER: &str = "2030-06-01 12:00:00 UTC";
/// The variable by which [`at`] recognises the process that it has started.
const CLOCK_IS_SET: &str = "HOLDFAST_TEST_CLOCK_IS_SET";
/// The replacement of an expired password.
const RENEWED: &str = "Quiet-Harbour-Lamp-71";
/// The first node of each region.
const NODES: [&str; 2] = ["eu-1", "us-1"];

/// The age of a stored cluster at the time of a test.
#[derive(Clone, Copy, PartialEq)]
enum Age {
    /// Everything in it is valid.
    Fresh,
    /// The time is [`LATER`].
    Expired,
}

// Invariant (upgrades): A cluster that the first release stored opens with all its data.
#[tokio::test]
async fn the_first_release_s_cluster_opens_whole() {
    at(first::SOON, first::opens_whole(Age::Fresh)).await;
}

#[tokio::test]
async fn the_first_release_s_cluster_opens_whole_years_later() {
    at(LATER, first::opens_whole(Age::Expired)).await;
}

#[tokio::test]
async fn the_second_release_s_cluster_opens_whole() {
    at(second::SOON, second::opens_whole(Age::Fresh)).await;
}

// Invariant (upgrades): A cluster that the second release stored opens with all its data, also years later.
#[tokio::test]
async fn the_second_release_s_cluster_opens_whole_years_later() {
    at(LATER, second::opens_whole(Age::Expired)).await;
}

#[tokio::test]
async fn the_second_release_s_backups_restore() {
    at(second::SOON, second::is_restored()).await;
}

#[tokio::test]
async fn rules_that_change_with_the_upgrade_are_in_the_audit_log() {
    at(third::SOON, third::audits_changed_rules()).await;
}

#[tokio::test]
async fn the_third_release_s_cluster_opens_whole_and_comes_back_from_new_backups() {
    at(third::SOON, third::opens_whole_and_comes_back()).await;
}

#[tokio::test]
async fn the_third_release_s_backups_restore() {
    at(third::SOON, third::is_restored()).await;
}

#[tokio::test]
async fn the_fourth_release_s_cluster_opens_whole_and_comes_back_from_new_backups() {
    at(fourth::SOON, fourth::opens_whole_and_comes_back()).await;
}

#[tokio::test]
async fn the_fourth_release_s_backups_restore() {
    at(fourth::SOON, fourth::is_restored()).await;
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
async fn at(time: &str, test: impl Future<Output = ()>) {
    if std::env::var_os(CLOCK_IS_SET).is_some() {
        return test.await;
    }
    let name = std::thread::current().name().expect("the thread of a test has its name").to_owned();
    let mut again = faketime();
    again.arg(time).arg(std::env::current_exe().unwrap()).args(["--include-ignored", "--exact", &name]);
    again.env(CLOCK_IS_SET, "1");
    let output = again.output().expect("faketime is installed, as by ./dev test");
    assert!(output.status.success() && said(&output).contains(" 1 passed"), "at {time}:\n{}", said(&output));
}

/// Returns the text of a file of a release.
fn stored(release: &str, file: &str) -> String {
    fs::read_to_string(format!("{DATA}/{release}/{file}")).unwrap()
}

/// Returns the cluster of a release as it was stored, without starting it.
fn unpack(release: &str) -> Bed {
    let mut bed = Bed::init(&["--regions", "eu", "--nodes", "1"]);
    // Only its folder is used: no new key may stand in for a stored one.
    fs::remove_dir_all(bed.path("")).and_then(|()| fs::create_dir(bed.path(""))).unwrap();
    let archive = format!("{DATA}/{release}/two-regions.tar.gz");
    done(&Command::new("tar").args(["-xzf", &archive, "--strip-components=1", "-C", &bed.path("")]).output().unwrap());
    // Only the file of a node that has joined names all nodes. The others need it to learn that node's new ports.
    if Path::new(&bed.path("nodes/eu-2")).exists() {
        fs::copy(bed.path("nodes/eu-2/cluster.toml"), bed.path("cluster.toml")).unwrap();
    }
    move_ports(&mut bed);
    bed
}

/// Starts the cluster of a release.
async fn start(release: &str, age: Age) -> Bed {
    start_with(release, |bed| {
        if age == Age::Expired {
            done(&holdfast(&["renew", &bed.path("")]));
        }
        names(bed).iter().for_each(|name| bed.spawn(name, &[]));
    })
    .await
}

/// Starts the cluster of a release, and lets `spawn` start the nodes.
async fn start_with(release: &str, spawn: impl Fn(&mut Bed)) -> Bed {
    start_from(|| unpack(release), spawn).await
}

/// Creates a cluster and starts its nodes. Retries with a new one if a node finds its port taken.
async fn start_from(folder: impl Fn() -> Bed, spawn: impl Fn(&mut Bed)) -> Bed {
    for _ in 0..ATTEMPTS {
        let mut bed = folder();
        spawn(&mut bed);
        if bed.all_ready(&names(&bed)).await {
            return bed;
        }
    }
    panic!("the cluster did not start in {ATTEMPTS} attempts");
}

/// Returns the names of the nodes, without a dead one, which has no folder.
fn names(bed: &Bed) -> Vec<String> {
    let all = bed.cluster.nodes().map(|(_, node)| node.name.clone());
    all.filter(|name| Path::new(&bed.config(name)).exists()).collect()
}

/// Returns 24 addresses whose ports are free for TCP and UDP, and are none that the kernel gives to clients.
fn free_addresses() -> Vec<String> {
    let bed = Bed::init(&["--regions", "eu,us", "--nodes", "4"]);
    bed.cluster.nodes().flat_map(|(_, node)| [&node.link, &node.api, &node.metrics].map(ToString::to_string)).collect()
}

/// Replaces each address in the configuration by a free one.
fn move_ports(bed: &mut Bed) {
    let described = |bed: &Bed| Cluster::parse(&fs::read_to_string(bed.path("cluster.toml")).unwrap()).unwrap();
    let address = Regex::new(r"127\.0\.0\.1:\d+").unwrap();
    let mut free = free_addresses();
    let mut moved = BTreeMap::new();
    let mut files = vec!["cluster.toml".to_owned()];
    for (_, node) in described(bed).nodes() {
        files.extend(["cluster", "node", "pipeline"].map(|file| format!("nodes/{}/{file}.toml", node.name)));
    }
    for file in files.iter().map(|file| bed.path(file)).filter(|file| Path::new(file).exists()) {
        let text = fs::read_to_string(&file).unwrap();
        let new = |old: &Captures<'_>| moved.entry(old[0].to_owned()).or_insert_with(|| free.pop().unwrap()).clone();
        fs::write(&file, &*address.replace_all(&text, new)).unwrap();
    }
    bed.cluster = described(bed);
}

/// Returns the file of a cluster's authorities. That of an adopted cluster also has the online one.
fn authorities(bed: &Bed) -> String {
    Some(bed.path("bundle.pem")).filter(|bundle| Path::new(bundle).exists()).unwrap_or_else(|| bed.path("ca.pem"))
}

/// Returns a client of a node, without a session.
fn client(bed: &Bed, name: &str) -> Client {
    let (_, node) = bed.cluster.node_by_name(name).unwrap();
    Client::new(node.api.socket_address().unwrap(), Path::new(&authorities(bed)), None)
}

/// Logs a person in, who first changes the password if it has expired. Returns the token, once all nodes accept it.
async fn enter(bed: &Bed, login: &str, password: &str, codes: &mut Option<Codes>) -> String {
    let anyone = client(bed, "eu-1");
    let mut session = people::login(&anyone, login, password, people::next(codes).await).await;
    if session.get("/v1/me").await.is(200).json()["must_change_password"] == true {
        let change = json!({"current": password, "new": RENEWED, "totp": people::next(codes).await});
        session.put("/v1/me/password", change).await.is(204);
        session = people::login(&anyone, login, RENEWED, people::next(codes).await).await;
    }
    let token = session.token.unwrap();
    for name in names(bed) {
        let node = client(bed, &name).with(&token);
        let accepts = async || (node.get("/v1/me").await.status == 200).then_some(());
        until(&format!("{name} accepts the session"), accepts).await;
    }
    token
}

/// Returns a client of each region for a token.
fn clients(bed: &Bed, token: &str) -> [Client; 2] {
    NODES.map(|node| client(bed, node).with(token))
}

/// Verifies the audit logs of both regions with the command line.
fn verify_audit_logs(bed: &Bed, token: &str) {
    for region in clients(bed, token) {
        let api = region.base();
        let authority = authorities(bed);
        let verified = holdfast(&["audit", "verify", "--api", api, "--ca", &authority, "--token", token, "--json"]);
        assert!(verified.status.success(), "{}", said(&verified));
        assert_eq!(serde_json::from_slice::<Value>(&verified.stdout).unwrap()["verified"], true);
    }
}

/// Adds one to the visits of a contact in each region, and waits until both regions have both.
async fn visit_in_both(regions: &[Client; 2], key: &str) {
    let path = people::record("acme", key);
    let visits = async |region: &Client| region.get(&path).await.is(200).json()["fields"]["visits"].as_i64().unwrap();
    let before = visits(&regions[0]).await;
    for region in regions {
        region.patch(&path, json!({"increment": {"visits": 1}})).await.is(200);
    }
    for region in regions {
        until("both visits count", async || (visits(region).await == before + 2).then_some(())).await;
    }
}

/// Waits until both regions have equal hashes of the partitions that they share.
async fn converge(bed: &Bed, token: &str) {
    let [eu, us] = clients(bed, token);
    let partitions = async |region: &Client| {
        let answer = region.get("/v1/cluster/convergence").await.is(200).json();
        let all = answer["partitions"].as_array().unwrap().iter();
        all.filter(|partition| partition["whole"] == true).cloned().collect::<Vec<Value>>()
    };
    // Only us has a tenant of its own.
    until("the regions are equal", async || {
        let eu = partitions(&eu).await;
        let us = partitions(&us).await;
        (!eu.is_empty() && eu.iter().all(|partition| us.contains(partition))).then_some(())
    })
    .await;
}
