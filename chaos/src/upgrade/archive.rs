//! Checks that the region takes over its nodes' archives of events, although nodes are killed meanwhile.

use crate::check::Finding;
use crate::client::call;
use crate::cluster::{Lab, READY_WITHIN};
use crate::probe;
use crate::process::POLL;
use crate::tenancy::{Person, Site};
use anyhow::{Context as _, Result, ensure};
use holdfast_client::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::slice::from_ref;
use std::time::{Duration, Instant};

/// The time limit of the first files, and that of the takeover. Both follow steps that come once a minute.
const WITHIN: Duration = Duration::from_secs(180);
const ANALYST: Person = Person {
    login: "ana",
    name: "Ana Analyst",
    roles: &["soc", "auditor"],
    first_password: "First-Key-4713-Orchard",
    password: "Plover-58-Compass",
};
const STREAMS: &str = "SELECT stream, count(*) AS events, count(DISTINCT sequence) AS distinct_events, \
    min(sequence) AS first, max(sequence) AS last FROM events GROUP BY stream";

/// Waits until each node has written its own archive, without which there is nothing to take over.
pub(super) async fn await_files(lab: &Lab, nodes: &[String]) -> Result<()> {
    let deadline = Instant::now() + WITHIN;
    for node in nodes {
        while !has_own_archive(lab, node) {
            ensure!(Instant::now() < deadline, "{node} has no archive after {WITHIN:?}");
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(())
}

/// Kills each node in turn, as soon as the region writes its first file.
pub(super) async fn disturb(lab: &mut Lab, nodes: &[String]) -> Result<()> {
    lab.ready(READY_WITHIN).await?;
    let blobs = lab.directory().join("nodes").join(&nodes[0]).join("data/recordings");
    let has_files = |slot: u8| blobs.join(format!("{slot:02x}")).read_dir().is_ok_and(|mut all| all.next().is_some());
    let deadline = Instant::now() + WITHIN;
    while !(0..=u8::MAX).any(has_files) {
        ensure!(Instant::now() < deadline, "the region has no archive after {WITHIN:?}");
        tokio::time::sleep(POLL).await;
    }
    for node in nodes {
        lab.stoppable(node, READY_WITHIN).await?;
        lab.kill(from_ref(node))?;
        let left = nodes.iter().filter(|node| has_own_archive(lab, node)).count();
        println!("  {node}: killed while {left} archives were left to take over");
        lab.restart(from_ref(node))?;
        lab.ready(READY_WITHIN).await?;
    }
    Ok(())
}

fn has_own_archive(lab: &Lab, node: &str) -> bool {
    lab.directory().join("nodes").join(node).join("data/archive/commit.json").exists()
}

/// Waits for the end of the takeover, and checks that each node finds each log's events once and without a gap.
pub(super) async fn check(site: &Site, nodes: &[String], door_events: u64) -> Result<Finding> {
    let deadline = Instant::now() + WITHIN;
    while let Some(node) = pending(site, nodes).await? {
        ensure!(Instant::now() < deadline, "the archive of {node} is not taken over after {WITHIN:?}");
        tokio::time::sleep(POLL).await;
    }
    let analyst = site.enrol(&site.admin, ANALYST, "platform").await?.pass;
    let mut sizes = BTreeMap::<String, u64>::new();
    for entry in probe::audit(site, &[0], 0).await? {
        let log = if entry.log.starts_with("control-") { "control" } else { &entry.log };
        *sizes.entry(format!("audit/{log}")).or_default() += 1;
    }
    let mut finding = Finding::new("the archive has each event once");
    for (at, name) in site.endpoints.iter().zip(nodes) {
        let search = call(Method::POST, "/v1/events/search", &analyst.token);
        let search = search.json(&json!({"sql": STREAMS, "tenant": "*", "wait_ms": 20_000}));
        let job = site.client.must(at, &search.within(READY_WITHIN)).await?.body;
        let rows = job["rows"].as_array().with_context(|| format!("the search has no rows: {job}"))?;
        let number = |row: &Value, column: &str| row[column].as_u64().unwrap_or(0);
        let mut lacking = sizes.clone();
        let mut others = 0;
        for row in rows {
            let events = number(row, "events");
            finding.examined += events;
            let span = number(row, "last") - number(row, "first") + 1;
            let size = lacking.remove(row["stream"].as_str().unwrap_or_default());
            others += if size.is_none() { events } else { 0 };
            if events != number(row, "distinct_events") || events != span || Some(events) < size {
                finding.violate(|| format!("{name} finds {row}; the log has {size:?}"));
            }
        }
        if !lacking.is_empty() || others < door_events {
            finding.violate(|| format!("{name} lacks {lacking:?}, or some of {door_events} events of doors: {others}"));
        }
    }
    Ok(finding)
}

/// Returns a node whose archive is not taken over yet, according to the audit log.
async fn pending<'a>(site: &Site, nodes: &'a [String]) -> Result<Option<&'a String>> {
    let call = call(Method::GET, "/v1/audit/entries?action=archive.adopt", &site.admin.token);
    let entries = site.client.must(site.front(), &call).await?.body["entries"].to_string();
    Ok(nodes.iter().find(|node| !entries.contains(&format!("nodes/{node}/archive"))))
}
