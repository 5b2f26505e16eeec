//! Checks that the region takes over its nodes' archives of events, although nodes are killed meanwhile.

use crate::check::Finding;
use crate::client::api_request;
use crate::cluster::{LocalCluster, READY_TIMEOUT};
use crate::probe;
use crate::process::POLL_INTERVAL;
use crate::setup::{ClusterApi, TestUser};
use anyhow::{Context as _, Result, ensure};
use holdfast_client::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::slice::from_ref;
use std::time::{Duration, Instant};

/// The time limit for the first archive files to appear, and for the takeover. Both depend on steps that run once a
/// minute.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(180);
const ANALYST: TestUser = TestUser {
    login: "ana",
    name: "Ana Analyst",
    roles: &["soc", "auditor"],
    initial_password: "First-Key-4713-Orchard",
    password: "Plover-58-Compass",
};
const STREAMS_QUERY: &str = "SELECT stream, count(*) AS events, count(DISTINCT sequence) AS distinct_events, \
    min(sequence) AS first, max(sequence) AS last FROM events GROUP BY stream";

/// Waits until each node has written its own archive, without which there is nothing to take over.
pub(super) async fn wait_for_node_archives(cluster: &LocalCluster, nodes: &[String]) -> Result<()> {
    let deadline = Instant::now() + ARCHIVE_TIMEOUT;
    for node in nodes {
        while !has_own_archive(cluster, node) {
            ensure!(Instant::now() < deadline, "{node} has no archive after {ARCHIVE_TIMEOUT:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Kills each node in turn, as soon as the region writes its first file.
pub(super) async fn kill_during_takeover(cluster: &mut LocalCluster, nodes: &[String]) -> Result<()> {
    cluster.wait_until_ready(READY_TIMEOUT).await?;
    let blobs = cluster.directory().join("nodes").join(&nodes[0]).join("data/recordings");
    let has_files =
        |slot: u8| blobs.join(format!("{slot:02x}")).read_dir().is_ok_and(|mut entries| entries.next().is_some());
    let deadline = Instant::now() + ARCHIVE_TIMEOUT;
    while !(0..=u8::MAX).any(has_files) {
        ensure!(Instant::now() < deadline, "the region has no archive after {ARCHIVE_TIMEOUT:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    for node in nodes {
        cluster.wait_until_stoppable(node, READY_TIMEOUT).await?;
        cluster.kill(from_ref(node))?;
        let remaining = nodes.iter().filter(|node| has_own_archive(cluster, node)).count();
        println!("  {node}: killed while {remaining} archives were left to take over");
        cluster.restart(from_ref(node))?;
        cluster.wait_until_ready(READY_TIMEOUT).await?;
    }
    Ok(())
}

fn has_own_archive(cluster: &LocalCluster, node: &str) -> bool {
    cluster.directory().join("nodes").join(node).join("data/archive/commit.json").exists()
}

/// Waits for the end of the takeover, and checks that each node finds each log's events once and without a gap.
pub(super) async fn check(api: &ClusterApi, nodes: &[String], door_events: u64) -> Result<Finding> {
    let deadline = Instant::now() + ARCHIVE_TIMEOUT;
    while let Some(node) = find_pending_node(api, nodes).await? {
        ensure!(Instant::now() < deadline, "the archive of {node} is not taken over after {ARCHIVE_TIMEOUT:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let analyst = api.enrol(&api.admin, ANALYST, "platform").await?.session;
    let mut log_sizes = BTreeMap::<String, u64>::new();
    for entry in probe::read_audit_entries(api, &[0], 0).await? {
        let log = if entry.log.starts_with("control-") { "control" } else { &entry.log };
        *log_sizes.entry(format!("audit/{log}")).or_default() += 1;
    }
    let mut finding = Finding::new("the archive has each event once");
    for (endpoint, name) in api.endpoints.iter().zip(nodes) {
        let search = api_request(Method::POST, "/v1/events/search", &analyst.token);
        let search = search.json(&json!({"sql": STREAMS_QUERY, "tenant": "*", "wait_ms": 20_000}));
        let job = api.client.send_ok(endpoint, &search.within(READY_TIMEOUT)).await?.body;
        let rows = job["rows"].as_array().with_context(|| format!("the search has no rows: {job}"))?;
        let number = |row: &Value, column: &str| row[column].as_u64().unwrap_or(0);
        let mut missing = log_sizes.clone();
        let mut other_events = 0;
        for row in rows {
            let events = number(row, "events");
            finding.examined += events;
            let span = number(row, "last") - number(row, "first") + 1;
            let size = missing.remove(row["stream"].as_str().unwrap_or_default());
            other_events += if size.is_none() { events } else { 0 };
            if events != number(row, "distinct_events") || events != span || Some(events) < size {
                finding.add_violation(|| format!("{name} finds {row}; the log has {size:?}"));
            }
        }
        if !missing.is_empty() || other_events < door_events {
            finding.add_violation(|| {
                format!("{name} lacks {missing:?}, or some of {door_events} events of doors: {other_events}")
            });
        }
    }
    Ok(finding)
}

/// Returns a node whose archive is not taken over yet, according to the audit log.
async fn find_pending_node<'a>(api: &ClusterApi, nodes: &'a [String]) -> Result<Option<&'a String>> {
    let request = api_request(Method::GET, "/v1/audit/entries?action=archive.adopt", &api.admin.token);
    let entries = api.client.send_ok(api.admin_endpoint(), &request).await?.body["entries"].to_string();
    Ok(nodes.iter().find(|node| !entries.contains(&format!("nodes/{node}/archive"))))
}
