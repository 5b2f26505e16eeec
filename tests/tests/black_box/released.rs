//! Clusters that earlier releases stored open whole, and the commands of their READMEs work.
//!
//! `released/README.md` describes the data. No result may depend on today's date.

mod first;
mod readmes;
mod second;

use crate::bed::{ATTEMPTS, Bed, binary, holdfast, said, until};
use crate::client::Client;
use crate::people::{self, Codes};
use serde_json::{Value, json};
use std::net::TcpListener;
use std::process::Command;
use std::time::SystemTime;

/// The folder of the data, from that of the package.
const DATA: &str = "tests/black_box/released";
/// A time at which the passwords, secrets, accesses and certificates of all stored clusters have expired.
const LATER: &str = "2030-06-01 12:00:00 UTC";
/// The variable that makes a test use the clock that it finds.
const KEEP_CLOCK: &str = "HOLDFAST_KEEP_CLOCK";
/// The replacement of an expired password.
const RENEWED: &str = "Quiet-Harbour-Lamp-71";
const NODES: [&str; 2] = ["eu-1", "us-1"];

#[tokio::test]
async fn the_first_release_s_cluster_opens_whole() {
    at(first::SOON, first::opens_whole()).await;
}

#[tokio::test]
async fn the_first_release_s_cluster_opens_whole_years_later() {
    at(LATER, first::opens_whole()).await;
}

#[tokio::test]
async fn the_second_release_s_cluster_opens_whole() {
    at(second::SOON, second::opens_whole()).await;
}

#[tokio::test]
async fn the_second_release_s_cluster_opens_whole_years_later() {
    at(LATER, second::opens_whole()).await;
}

#[tokio::test]
async fn the_second_release_s_backups_restore() {
    at(second::SOON, second::is_restored()).await;
}

/// Returns the command that runs a program with another wall clock. Its arguments begin with the time.
fn faketime() -> Command {
    // A process that is killed under libfaketime leaves files named by its id, and the next one with that id fails.
    for file in std::fs::read_dir("/dev/shm").into_iter().flatten().flatten() {
        let name = file.file_name().to_string_lossy().into_owned();
        let id = name.split_once("faketime_").and_then(|(_, rest)| rest.split_once('_'));
        if id.is_some_and(|(_, id)| !std::path::Path::new("/proc").join(id).exists()) {
            let _ = std::fs::remove_file(file.path());
        }
    }
    let mut command = Command::new("faketime");
    command.args(["-m", "--exclude-monotonic"]).env("FAKETIME_FORCE_MONOTONIC_FIX", "0");
    // The time counts from the real clock, also if the tests themselves run under faketime.
    command.env_remove("LD_PRELOAD").env_remove("FAKETIME").env_remove("FAKETIME_SHARED");
    command
}

/// Runs the calling test at another time. For that it starts again in a process of its own, so that the nodes, the
/// command line and the test's checks of certificates have the same clock.
async fn at(time: &str, test: impl Future<Output = ()>) {
    if std::env::var_os(KEEP_CLOCK).is_some() || binary().is_none() {
        return test.await;
    }
    let name = std::thread::current().name().expect("the thread of a test has its name").to_owned();
    let mut again = faketime();
    again.arg(time).arg(std::env::current_exe().unwrap()).args(["--exact", &name]).env(KEEP_CLOCK, "1");
    let output = again.output().expect("faketime is installed, as by ./dev test");
    assert!(output.status.success() && said(&output).contains(" 1 passed"), "at {time}:\n{}", said(&output));
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}

/// Returns the text of a file of a release.
fn stored(release: &str, file: &str) -> String {
    std::fs::read_to_string(format!("{DATA}/{release}/{file}")).unwrap()
}

/// Starts the cluster of a release on free ports; `None` without a program. It was stored with ports from `port` on.
async fn start(release: &str, port: usize) -> Option<Bed> {
    start_with(release, port, |bed| NODES.iter().for_each(|name| bed.spawn(name, &[]))).await
}

/// Does the same, with another way to start the nodes.
async fn start_with(release: &str, port: usize, spawn: impl Fn(&mut Bed)) -> Option<Bed> {
    for _ in 0..ATTEMPTS {
        let mut bed = Bed::described(&["--regions", "eu,us", "--nodes", "1"])?;
        // Only its ports are used: no new key may stand in for a stored one.
        std::fs::remove_dir_all(bed.path("")).and_then(|()| std::fs::create_dir(bed.path(""))).unwrap();
        let archive = format!("{DATA}/{release}/two-regions.tar.gz");
        let unpacked =
            Command::new("tar").args(["-xzf", &archive, "--strip-components=1", "-C", &bed.path("")]).output();
        let unpacked = unpacked.unwrap();
        assert!(unpacked.status.success(), "{}", said(&unpacked));
        move_ports(&bed, port);
        // Its certificates are valid for a year.
        let renewed = holdfast(&["renew", &bed.path("")]);
        assert!(renewed.status.success(), "{}", said(&renewed));

        spawn(&mut bed);
        if bed.all_ready(&NODES.map(str::to_owned)).await {
            return Some(bed);
        }
    }
    panic!("the cluster did not start in {ATTEMPTS} attempts");
}

/// Replaces the stored ports: three of each node, then one of each node's pipeline.
fn move_ports(bed: &Bed, first: usize) {
    let sources = NODES.map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
    let of_nodes =
        bed.cluster.nodes().flat_map(|(_, node)| [&node.link, &node.api, &node.metrics].map(ToString::to_string));
    let free: Vec<String> = of_nodes.chain(sources.iter().map(|one| one.local_addr().unwrap().to_string())).collect();
    for file in ["cluster.toml", "nodes/eu-1/pipeline.toml", "nodes/us-1/pipeline.toml"] {
        let Ok(mut text) = std::fs::read_to_string(bed.path(file)) else { continue };
        for (port, address) in (first..).zip(&free) {
            text = text.replace(&format!("127.0.0.1:{port}"), address);
        }
        std::fs::write(bed.path(file), text).unwrap();
    }
}

/// Logs a person in, who first changes the password if it has expired. Returns the token, once both regions accept it.
async fn enter(bed: &Bed, login: &str, password: &str, totp: Option<&str>) -> String {
    let (anyone, mut codes) = (bed.client("eu-1"), totp.map(Codes::new));
    let mut session = people::login(&anyone, login, password, people::next(&mut codes).await).await;
    if session.get("/v1/me").await.is(200).json()["must_change_password"] == true {
        let change = json!({"current": password, "new": RENEWED, "totp": people::next(&mut codes).await});
        session.put("/v1/me/password", change).await.is(204);
        session = people::login(&anyone, login, RENEWED, people::next(&mut codes).await).await;
    }
    let token = session.token.unwrap();
    let other = bed.client("us-1").with(&token);
    until("us accepts the session", async || (other.get("/v1/me").await.status == 200).then_some(())).await;
    token
}

/// Returns a client of each region for a token.
fn clients(bed: &Bed, token: &str) -> [Client; 2] {
    NODES.map(|node| bed.client(node).with(token))
}

/// Verifies the audit logs of both regions with the command line.
fn verify_audit_logs(bed: &Bed, token: &str) {
    for region in clients(bed, token) {
        let (api, authority) = (region.base(), bed.path("ca.pem"));
        let verified = holdfast(&["audit", "verify", "--api", api, "--ca", &authority, "--token", token, "--json"]);
        assert!(verified.status.success(), "{}", said(&verified));
        assert_eq!(serde_json::from_slice::<Value>(&verified.stdout).unwrap()["verified"], true);
    }
}

/// Adds one to the visits of `e-1` in each region, and waits until both regions have both.
async fn visit_in_both(regions: &[Client; 2]) {
    let path = people::record("acme", "e-1");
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
        let (eu, us) = (partitions(&eu).await, partitions(&us).await);
        (!eu.is_empty() && eu.iter().all(|partition| us.contains(partition))).then_some(())
    })
    .await;
}
