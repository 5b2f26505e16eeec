//! Measures the disk usage of two nodes under the same steady load: one retains changes for a day, the other retains
//! changes and audit entries for a minute.

use crate::cluster::LocalCluster;
use crate::holdfast::{Holdfast, HoldfastClient};
use crate::load::{KeyValueClient as _, Product as _, generate_value};
use crate::process::{fetch_metrics, sum_samples};
use anyhow::Result;
use serde_json::json;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The clients of a node, and the interval between two writes of each: 500 a second together.
const CLIENTS: usize = 100;
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
/// The number of records that a client changes in turn.
const RECORDS_PER_CLIENT: usize = 100;
/// The number of readings.
const READINGS: u32 = 12;

/// Prints a row for each node and reading.
pub async fn run(binary: &Path, work_folder: &Path, duration: Duration) -> Result<()> {
    let mut nodes = Vec::new();
    for (name, logs) in [("default", json!({"changes": 86_400})), ("short", json!({"changes": 60, "audit-log": 60}))] {
        let mut cluster = LocalCluster::init(binary, &work_folder.join(name), "eu", 1, None)?;
        cluster.start().await?;
        let holdfast = Holdfast::from_cluster(cluster, 1).await?;
        holdfast.admin_send(http::Method::PATCH, "/v1/retention", &json!({ "logs": logs })).await?;
        nodes.push((name, holdfast, Arc::new(AtomicU64::new(0))));
    }
    let started = Instant::now();
    let mut writers = JoinSet::new();
    for (_, holdfast, count) in &nodes {
        for (number, client) in holdfast.open_clients(CLIENTS, 1).await?.into_iter().enumerate() {
            writers.spawn(run_writer(client, number, started, Arc::clone(count)));
        }
    }
    println!(
        "| minute | retention | writes | Raft log MB | records | changes | audit entries | their hashes | archive | all |"
    );
    println!("|--:|---|--:|--:|--:|--:|--:|--:|--:|--:|");
    for elapsed in (1..=READINGS).map(|reading| duration * reading / READINGS) {
        if let Ok(Some(result)) = tokio::time::timeout_at(started + elapsed, writers.join_next()).await {
            return result?;
        }
        for (name, holdfast, count) in &nodes {
            let text = fetch_metrics(&holdfast.cluster().nodes()[0].metrics.to_string()).await?;
            let keyspace_bytes = |keyspace| sum_samples(&text, "holdfast_keyspace_bytes", &format!("\"{keyspace}\""));
            let folder_bytes = |name| folder_size_bytes(&holdfast.cluster().first_node_path(name)) as f64;
            let entries = keyspace_bytes("audit_leaf") + keyspace_bytes("audit_detail");
            let [log, archive, total] = ["data/log", "data/archive", "data"].map(folder_bytes);
            let sizes = [
                log,
                keyspace_bytes("data"),
                keyspace_bytes("change"),
                entries,
                keyspace_bytes("audit_node"),
                archive,
                total,
            ];
            let sizes = sizes.map(|bytes| format!("{:.0}", bytes / 1e6)).join(" | ");
            println!("| {} | {name} | {} | {sizes} |", elapsed.as_secs() / 60, count.load(Ordering::Relaxed));
        }
    }
    Ok(())
}

async fn run_writer(mut client: HoldfastClient, number: usize, started: Instant, count: Arc<AtomicU64>) -> Result<()> {
    let mut ticks = tokio::time::interval_at(started, WRITE_INTERVAL);
    for sequence in 0.. {
        ticks.tick().await;
        let key = format!("{number}-{}", sequence % RECORDS_PER_CLIENT);
        let value = generate_value(sequence * CLIENTS + number);
        if sequence < RECORDS_PER_CLIENT {
            client.write(&key, &value).await
        } else {
            client.update(&key, &value).await
        }?;
        count.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

/// Returns the space that the files below a folder take. A file with several links counts once.
pub fn folder_size_bytes(folder: &Path) -> u64 {
    let mut folders = vec![folder.to_owned()];
    let mut sizes = BTreeMap::new();
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            // The node may have removed it meanwhile.
            let Ok(metadata) = entry.metadata() else { continue };
            folders.extend(metadata.is_dir().then(|| entry.path()));
            sizes.insert(metadata.ino(), metadata.blocks() * 512);
        }
    }
    sizes.values().sum()
}
