//! Replicas, regions and recordings catch up over 1 MB/s with a round trip of 150 ms.

use crate::fixture::{BUCKET, Fixture, replace_in_file};
use crate::growth::operator::free_addresses;
use crate::harness::{TestCluster, wait_until};
use crate::people::record_path;
use crate::retention::set_retention;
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

const ONE_WAY_DELAY: Duration = Duration::from_millis(75);
const TIME_PER_BYTE: Duration = Duration::from_micros(1);
/// The length of the router's queue. Packets beyond it are lost.
const QUEUE_DELAY_MAX: Duration = Duration::from_millis(150);
const RECORDS: usize = 50;
const CHANGES: &str = "/v1/tenants/acme/tables/contacts/changes?wait=0";

/// Returns the address of a slow path to a node, for one peer.
async fn start_slow_link(target: SocketAddr) -> SocketAddr {
    let socket = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let address = socket.local_addr().unwrap();
    let mut lanes = [(); 2].map(|()| {
        let socket = Arc::clone(&socket);
        let (lane, mut packets) = mpsc::unbounded_channel::<(Instant, Vec<u8>, SocketAddr)>();
        tokio::spawn(async move {
            while let Some((deliver_at, packet, to)) = packets.recv().await {
                sleep_until(deliver_at).await;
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
            if *free_at < now + QUEUE_DELAY_MAX && size <= 1_472 {
                *free_at = now.max(*free_at) + TIME_PER_BYTE * size as u32;
                let _ = lane.send((
                    *free_at + ONE_WAY_DELAY,
                    packet[..size].to_vec(),
                    if from == target { peer } else { target },
                ));
            }
        }
    });
    address
}

/// Starts a node at an address that the others do not know, so that all its traffic takes the paths that it dials.
async fn start_behind_slow_link(cluster: &mut TestCluster, name: &str) {
    let mut description = cluster.description.clone();
    for node in description.regions.iter_mut().flat_map(|region| &mut region.nodes) {
        node.link = if node.name == name {
            free_addresses().link
        } else {
            start_slow_link(node.link.socket_address().unwrap()).await.into()
        };
    }
    fs::write(cluster.path("far.toml"), description.to_toml()).unwrap();
    replace_in_file(
        &cluster.config_path(name),
        "\ncluster = ",
        &format!("\ncluster = {:?} # ", cluster.path("far.toml")),
    );
    cluster.spawn(name, &[]);
}

async fn write_megabytes(fixture: &Fixture, records: usize) {
    let app = fixture.app_client("eu-1");
    for key in 0..records {
        // Text that cannot be compressed away.
        let hash = |index| BuildHasherDefault::<DefaultHasher>::default().hash_one((key, index));
        let name: String = (0..3_000).map(|index| format!("{:016x}", hash(index))).collect();
        app.put(&record_path("acme", &key.to_string()), json!({"fields": {"name": name}})).await.assert_status(201);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_behind_slow_link_is_ready_only_after_catching_up() {
    let mut fixture = Fixture::new(TestCluster::start("eu", "3").await, &["eu"]).await;
    let status_once_body_has = async |cluster: &TestCluster, node: &str, path: &str, text: &str| {
        wait_until(&format!("{node}{path}: {text}"), async || {
            cluster.http_get(node, path).await.filter(|(_, body)| body.contains(text))
        })
        .await
        .0
    };
    assert_eq!(status_once_body_has(&fixture.cluster, "eu-3", "/stoppable", "stoppable").await, 200);
    fixture.cluster.stop("eu-3").await;
    // It may have been the leader.
    let write = async || {
        fixture.app_client("eu-1").put(&record_path("acme", "first"), json!({"fields": {"name": "Ann"}})).await
    };
    wait_until("the other nodes take writes", async || write().await.status.is_success().then_some(())).await;
    write_megabytes(&fixture, RECORDS).await;
    assert!(fixture.cluster.is_ready("eu-1").await && fixture.cluster.is_ready("eu-2").await);

    start_behind_slow_link(&mut fixture.cluster, "eu-3").await;
    assert_eq!(status_once_body_has(&fixture.cluster, "eu-2", "/stoppable", "down or behind: eu-3").await, 503);
    fixture.cluster.wait_ready("eu-3").await;
    fixture
        .app_client("eu-3")
        .get(&format!("{}?level=local", record_path("acme", &(RECORDS - 1).to_string())))
        .await
        .assert_status(200);
    assert_eq!(status_once_body_has(&fixture.cluster, "eu-2", "/stoppable", "stoppable").await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn region_behind_slow_link_catches_up_on_records_and_recordings() {
    let mut fixture = Fixture::new(TestCluster::start("eu,us", "1").await, &["eu", "us"]).await;
    fixture.write_sample("us-1", "first").await;
    fixture.cluster.kill("us-1");
    write_megabytes(&fixture, RECORDS).await;
    for name in 0..6 {
        let upload = json!({"name": name.to_string(), "content": "UklG".repeat(200_000)});
        fixture.app_client("eu-1").post(&format!("{BUCKET}/recordings"), upload).await.assert_status(201);
    }
    fixture.write_sample("eu-1", "last").await;
    start_behind_slow_link(&mut fixture.cluster, "us-1").await;
    fixture.cluster.wait_ready("us-1").await;
    wait_until("us has all files", async || (fixture.recording_files("us-1").len() == 8).then_some(())).await;
    fixture.wait_for_sample("us-1", "last").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_over_slow_link_is_fetched_only_once() {
    let mut fixture = Fixture::new(TestCluster::start("eu,us", "1").await, &["eu", "us"]).await;
    set_retention(&fixture.admin, json!({"logs": {"changes": 1, "missing-changes": 2}})).await;
    fixture.write_sample("us-1", "first").await;
    fixture.cluster.kill("us-1");
    let app = fixture.app_client("eu-1");
    let put = async |key: String| {
        app.put(&record_path("acme", &key), json!({"fields": {"name": key}})).await.assert_status(201)
    };
    let missed = put("missed".into()).await.header("holdfast-session").to_owned();
    write_megabytes(&fixture, 3 * RECORDS).await;
    let follow = || app.request(Method::GET, CHANGES).header("holdfast-session", &missed).send();
    wait_until("changes are purged", async || (follow().await.problem_type() == "changes-gone").then_some(())).await;

    start_behind_slow_link(&mut fixture.cluster, "us-1").await;
    let partition =
        format!(r#""partition":"{}""#, model::TenantId::new(1).partition(fixture.cluster.description.partitions));
    let count_log_lines = |text: &str| {
        let log = fs::read_to_string(fixture.cluster.log_path("us-1")).unwrap();
        log.lines().filter(|line| line.contains(text) && line.contains(&partition)).count()
    };
    wait_until("the snapshot begins", async || (count_log_lines("fetching a snapshot") > 0).then_some(())).await;
    let mut written = 0;
    wait_until("the snapshot ends", async || {
        written += 1;
        put(format!("meanwhile-{written}")).await;
        (count_log_lines("the snapshot is merged") > 0).then_some(())
    })
    .await;
    fixture.write_sample("eu-1", "last").await;
    fixture.wait_for_sample("us-1", "last").await;
    fixture.app_client("us-1").get(&record_path("acme", "meanwhile-1")).await.assert_status(200);
    assert_eq!(count_log_lines("fetching a snapshot"), 1);
}
