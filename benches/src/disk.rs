//! Measures the disk usage of two nodes under the same steady load: one retains changes for a day, the other retains
//! changes and audit entries for a minute.

use crate::cluster::Lab;
use crate::holdfast::{Holdfast, HoldfastClient};
use crate::load::{Client as _, Product as _, value};
use crate::process::{metrics, sample};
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
const EVERY: Duration = Duration::from_millis(200);
/// The number of records that a client changes in turn.
const RECORDS: usize = 100;
/// The number of readings.
const READINGS: u32 = 12;

/// Prints a row for each node and reading.
pub async fn run(binary: &Path, home: &Path, lasting: Duration) -> Result<()> {
    let mut stores = Vec::new();
    for (name, logs) in [("default", json!({"changes": 86_400})), ("short", json!({"changes": 60, "audit-log": 60}))] {
        let mut lab = Lab::init(binary, &home.join(name), "eu", 1, None)?;
        lab.start().await?;
        let store = Holdfast::over(lab, 1).await?;
        store.administer(http::Method::PATCH, "/v1/retention", &json!({ "logs": logs })).await?;
        stores.push((name, store, Arc::new(AtomicU64::new(0))));
    }
    let began = Instant::now();
    let mut writers = JoinSet::new();
    for (_, store, count) in &stores {
        for (number, client) in store.clients(CLIENTS, 1).await?.into_iter().enumerate() {
            writers.spawn(write(client, number, began, Arc::clone(count)));
        }
    }
    println!(
        "| minute | retention | writes | Raft log MB | records | changes | audit entries | their hashes | archive | all |"
    );
    println!("|--:|---|--:|--:|--:|--:|--:|--:|--:|--:|");
    for after in (1..=READINGS).map(|reading| lasting * reading / READINGS) {
        if let Ok(Some(ended)) = tokio::time::timeout_at(began + after, writers.join_next()).await {
            return ended?;
        }
        for (name, store, count) in &stores {
            let text = metrics(&store.lab().nodes()[0].metrics.to_string()).await?;
            let of = |keyspace| sample(&text, "holdfast_keyspace_bytes", &format!("\"{keyspace}\""));
            let folder = |name| size_bytes(&store.lab().first(name)) as f64;
            let entries = of("audit_leaf") + of("audit_detail");
            let [log, archive, all] = ["data/log", "data/archive", "data"].map(folder);
            let sizes = [log, of("data"), of("change"), entries, of("audit_node"), archive, all];
            let sizes = sizes.map(|bytes| format!("{:.0}", bytes / 1e6)).join(" | ");
            println!("| {} | {name} | {} | {sizes} |", after.as_secs() / 60, count.load(Ordering::Relaxed));
        }
    }
    Ok(())
}

async fn write(mut client: HoldfastClient, number: usize, began: Instant, count: Arc<AtomicU64>) -> Result<()> {
    let mut ticks = tokio::time::interval_at(began, EVERY);
    for turn in 0.. {
        ticks.tick().await;
        let key = format!("{number}-{}", turn % RECORDS);
        let value = value(turn * CLIENTS + number);
        if turn < RECORDS { client.write(&key, &value).await } else { client.update(&key, &value).await }?;
        count.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

/// Returns the space that the files below a folder take. A file with several links counts once.
pub fn size_bytes(folder: &Path) -> u64 {
    let mut folders = vec![folder.to_owned()];
    let mut sizes = BTreeMap::new();
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            // The node may have removed it meanwhile.
            let Ok(found) = entry.metadata() else { continue };
            folders.extend(found.is_dir().then(|| entry.path()));
            sizes.insert(found.ino(), found.blocks() * 512);
        }
    }
    sizes.values().sum()
}
