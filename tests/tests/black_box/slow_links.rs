//! Replicas, regions and recordings catch up over 1 MB/s with a round trip of 150 ms.

use crate::bed::{Bed, until};
use crate::growth::operator::free_addresses;
use crate::people::record;
use crate::retention::retain;
use crate::site::{BUCKET, Site, edit};
use reqwest::Method;
use serde_json::json;
use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

const DELAY: Duration = Duration::from_millis(75);
const PER_BYTE: Duration = Duration::from_micros(1);
/// The length of the router's queue. Packets beyond it are lost.
const QUEUE: Duration = Duration::from_millis(150);
const RECORDS: usize = 50;
const CHANGES: &str = "/v1/tenants/acme/tables/contacts/changes?wait=0";

/// Returns the address of a slow path to a node, for one peer.
async fn slow_path(target: SocketAddr) -> SocketAddr {
    let socket = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let address = socket.local_addr().unwrap();
    let mut lanes = [(); 2].map(|()| {
        let socket = Arc::clone(&socket);
        let (lane, mut packets) = mpsc::unbounded_channel::<(Instant, Vec<u8>, SocketAddr)>();
        tokio::spawn(async move {
            while let Some((at, packet, to)) = packets.recv().await {
                sleep_until(at).await;
                let _ = socket.send_to(&packet, to).await;
            }
        });
        (lane, Instant::now())
    });
    tokio::spawn(async move {
        let mut packet = vec![0; 65_536];
        let mut peer = address;
        while let Ok((size, from)) = socket.recv_from(&mut packet).await {
            peer = if from == target { peer } else { from };
            let (lane, free_at) = &mut lanes[usize::from(from == target)];
            let now = Instant::now();
            if *free_at < now + QUEUE && size <= 1_472 {
                *free_at = now.max(*free_at) + PER_BYTE * size as u32;
                let _ =
                    lane.send((*free_at + DELAY, packet[..size].to_vec(), if from == target { peer } else { target }));
            }
        }
    });
    address
}

/// Starts a node at an address that the others do not know, so that all its traffic takes the paths that it dials.
async fn start_far_away(bed: &mut Bed, name: &str) {
    let mut own = bed.cluster.clone();
    for node in own.regions.iter_mut().flat_map(|region| &mut region.nodes) {
        node.link = if node.name == name {
            free_addresses().link
        } else {
            slow_path(node.link.socket_address().unwrap()).await.into()
        };
    }
    fs::write(bed.path("far.toml"), own.to_toml()).unwrap();
    edit(&bed.config(name), "\ncluster = ", &format!("\ncluster = {:?} # ", bed.path("far.toml")));
    bed.spawn(name, &[]);
}

async fn write_megabytes(site: &Site, records: usize) {
    let app = site.app("eu-1");
    for key in 0..records {
        // Text that cannot be compressed away.
        let hash = |index| BuildHasherDefault::<DefaultHasher>::default().hash_one((key, index));
        let name: String = (0..3_000).map(|index| format!("{:016x}", hash(index))).collect();
        app.put(&record("acme", &key.to_string()), json!({"fields": {"name": name}})).await.is(201);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_is_ready_once_it_has_caught_up_and_only_then_may_another_node_stop() {
    let mut site = Site::on(Bed::start("eu", "3").await, &["eu"]).await;
    let says = async |bed: &Bed, node: &str, path: &str, text: &str| {
        until(&format!("{node}{path}: {text}"), async || {
            bed.plain(node, path).await.filter(|(_, body)| body.contains(text))
        })
        .await
        .0
    };
    assert_eq!(says(&site.bed, "eu-3", "/stoppable", "stoppable").await, 200);
    site.bed.stop("eu-3").await;
    // It may have been the leader.
    let write = async || site.app("eu-1").put(&record("acme", "first"), json!({"fields": {"name": "Ann"}})).await;
    until("the other nodes take writes", async || write().await.status.is_success().then_some(())).await;
    write_megabytes(&site, RECORDS).await;
    assert!(site.bed.is_ready("eu-1").await && site.bed.is_ready("eu-2").await);

    start_far_away(&mut site.bed, "eu-3").await;
    assert_eq!(says(&site.bed, "eu-2", "/stoppable", "down or behind: eu-3").await, 503);
    site.bed.ready("eu-3").await;
    site.app("eu-3").get(&format!("{}?level=local", record("acme", &(RECORDS - 1).to_string()))).await.is(200);
    assert_eq!(says(&site.bed, "eu-2", "/stoppable", "stoppable").await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_gets_the_records_and_recordings_that_it_has_missed() {
    let mut site = Site::on(Bed::start("eu,us", "1").await, &["eu", "us"]).await;
    site.write("us-1", "first").await;
    site.bed.kill("us-1");
    write_megabytes(&site, RECORDS).await;
    for name in 0..6 {
        let upload = json!({"name": name.to_string(), "content": "UklG".repeat(200_000)});
        site.app("eu-1").post(&format!("{BUCKET}/recordings"), upload).await.is(201);
    }
    site.write("eu-1", "last").await;
    start_far_away(&mut site.bed, "us-1").await;
    site.bed.ready("us-1").await;
    until("us has all files", async || (site.recordings("us-1").len() == 8).then_some(())).await;
    site.has("us-1", "last").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_outlasts_the_retention_of_changes_is_fetched_once() {
    let mut site = Site::on(Bed::start("eu,us", "1").await, &["eu", "us"]).await;
    retain(&site.admin, json!({"logs": {"changes": 1, "missing-changes": 2}})).await;
    site.write("us-1", "first").await;
    site.bed.kill("us-1");
    let app = site.app("eu-1");
    let put = async |key: String| app.put(&record("acme", &key), json!({"fields": {"name": key}})).await.is(201);
    let missed = put("missed".into()).await.header("holdfast-session").to_owned();
    write_megabytes(&site, 3 * RECORDS).await;
    let follow = || app.ask(Method::GET, CHANGES).header("holdfast-session", &missed).send();
    until("changes are purged", async || (follow().await.kind() == "changes-gone").then_some(())).await;

    start_far_away(&mut site.bed, "us-1").await;
    let partition = format!(r#""partition":"{}""#, model::TenantId::new(1).partition(site.bed.cluster.partitions));
    let logged = |text: &str| {
        let log = fs::read_to_string(site.bed.log("us-1")).unwrap();
        log.lines().filter(|line| line.contains(text) && line.contains(&partition)).count()
    };
    until("the snapshot begins", async || (logged("fetching a snapshot") > 0).then_some(())).await;
    let mut written = 0;
    until("the snapshot ends", async || {
        written += 1;
        put(format!("meanwhile-{written}")).await;
        (logged("the snapshot is merged") > 0).then_some(())
    })
    .await;
    site.write("eu-1", "last").await;
    site.has("us-1", "last").await;
    site.app("us-1").get(&record("acme", "meanwhile-1")).await.is(200);
    assert_eq!(logged("fetching a snapshot"), 1);
}
