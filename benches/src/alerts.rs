//! Checks that a measurement raises no false alert.

use anyhow::{Context as _, Result, ensure};
use holdfast_client::{Cluster, Method, Request};
use serde::Deserialize;
use serde_json::json;

/// The beginnings of the titles of true alerts: the benchmark's users read in bulk, combine reads, and add nodes.
const EXPECTED_TITLE_PREFIXES: [&str; 6] = [
    "Bulk reads",
    "Bulk export",
    "Mass download",
    "Slow mass download",
    "Reads of a table are combined",
    "Token for a new node issued",
];

#[derive(Deserialize)]
struct AlertList {
    #[serde(default)]
    counts: Vec<RuleAlertCount>,
}

#[derive(Deserialize)]
struct RuleAlertCount {
    title: String,
    alerts: u64,
}

pub struct AlertWatcher {
    soc_client: Cluster,
    since_ms: i64,
}

impl AlertWatcher {
    /// Creates a service account that reads alerts. Alerts raised before this call are ignored.
    pub async fn start(admin: &Cluster) -> Result<Self> {
        let account = json!({"name": "watcher", "tenant": "platform", "grants": [{"role": "soc"}]});
        let created: serde_json::Value =
            admin.send(Request::new(Method::POST, "/v1/programs").json(&account)).await?.json()?;
        let soc_client = admin.with_token(created["secret"].as_str().context("the new service account has no secret")?);
        Ok(Self { soc_client, since_ms: jiff::Timestamp::now().as_millisecond() + 1 })
    }

    pub async fn check_no_false_alerts(&self) -> Result<()> {
        let path = format!("/v1/alerts?counts=true&limit=1&from_ms={}", self.since_ms);
        let AlertList { counts } = self.soc_client.send(Request::get(path)).await?.json()?;
        let unexpected =
            counts.iter().filter(|rule| !EXPECTED_TITLE_PREFIXES.iter().any(|title| rule.title.starts_with(title)));
        let unexpected: Vec<String> = unexpected.map(|rule| format!("{} ({})", rule.title, rule.alerts)).collect();
        ensure!(unexpected.is_empty(), "the load has raised false alerts: {}", unexpected.join(", "));
        Ok(())
    }
}
