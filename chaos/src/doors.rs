//! A load of events whose alerts are known in advance: clients report some doors as forced five times, which must raise
//! one alert each, and others four times, which must raise none.
//!
//! Clients resend an event until it is certainly accepted, and sometimes once more. Each alert must contain its door's
//! events, be in one incident, and reach the webhook under one key. So a duplicated or lost event changes the alerts.

mod receiver;
mod verify;

use crate::client::api_request;
use crate::cluster::LocalCluster;
use crate::paths;
use crate::setup::ClusterApi;
use anyhow::{Context as _, Result};
use holdfast_client::Method;
use receiver::WebhookReceiver;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};
use tokio::task::JoinSet;
use verify::{ALERT_THRESHOLD, DoorEvents, verify_alerts};

/// The time between the events of a door.
const EVENT_INTERVAL: Duration = Duration::from_millis(40);
/// The number of doors that are forced at the same time. Their events share batches and takeovers.
const CLIENT_COUNT: u64 = 4;
/// The limit of attempts to send an event.
const ATTEMPTS_MAX: u64 = 20;
/// One event in this many is sent once more after it was accepted.
const RESEND_PERIOD: u64 = 3;
/// The time limit for alerts and incidents after the last event.
const ALERT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The comparison of alerts with the events that were sent.
#[derive(Debug, Default, Serialize)]
pub struct AlertReport {
    /// The number of doors.
    pub doors: usize,
    /// The number of accepted events.
    pub events: u64,
    /// The number of events with an unknown outcome.
    pub unknown: u64,
    /// The number of events that were sent again.
    pub repeated: u64,
    /// The number of alerts.
    pub alerts: usize,
    /// The number of incidents.
    pub incidents: usize,
    /// The number of notifications.
    #[serde(rename = "notices")]
    pub notifications: u64,
    /// Descriptions of everything that is wrong.
    pub findings: Vec<String>,
}

impl std::fmt::Display for AlertReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { doors, events, unknown, repeated, alerts, incidents, notifications, .. } = self;
        write!(
            f,
            "{doors} doors, {events} events ({unknown} unknown, {repeated} resent), {alerts} alerts in {incidents} incidents, {notifications} notifications"
        )
    }
}

/// A cluster of one region with the rule about forced doors, and the webhook that receives its alerts.
pub struct DetectionFixture {
    /// The processes, not started yet.
    pub cluster: LocalCluster,
    receiver: WebhookReceiver,
}

impl DetectionFixture {
    /// Creates the cluster.
    pub async fn create(binary: &Path, directory: &Path, name: &str) -> Result<Self> {
        let cluster =
            LocalCluster::create_with(binary, directory, name, "eu", &paths::find_in_repository("chaos/rules")?)?;
        let receiver = WebhookReceiver::start().await?;
        configure_webhook(&cluster, &receiver)?;
        Ok(Self { cluster, receiver })
    }
}

/// Configures every node to send alerts to the receiver.
fn configure_webhook(cluster: &LocalCluster, receiver: &WebhookReceiver) -> Result<()> {
    let secret = cluster.directory().join("outside.secret");
    let topology = cluster.directory().join("outside.toml");
    std::fs::write(&secret, "a secret of a drill")?;
    std::fs::write(&topology, receiver.topology(&secret))?;
    for (_, node) in cluster.description().nodes() {
        let path = cluster.directory().join("nodes").join(&node.name).join("node.toml");
        let text = std::fs::read_to_string(&path).with_context(|| format!("{}: cannot be read", path.display()))?;
        let line = format!("[detection]\npipeline = \"{}\"", topology.display());
        anyhow::ensure!(text.contains("[detection]"), "{}: has no [detection] section", path.display());
        std::fs::write(&path, text.replacen("[detection]", &line, 1))?;
    }
    Ok(())
}

/// Clients that force doors until they are stopped.
pub struct DoorLoad {
    api: Arc<ClusterApi>,
    stop: Arc<AtomicBool>,
    clients: JoinSet<(BTreeMap<String, DoorEvents>, u64)>,
}

impl DoorLoad {
    /// Starts the clients.
    pub fn start(api: &Arc<ClusterApi>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let next_door = Arc::new(AtomicU64::new(0));
        let mut clients = JoinSet::new();
        for _ in 0..CLIENT_COUNT {
            clients.spawn(force_doors(Arc::clone(api), Arc::clone(&stop), Arc::clone(&next_door)));
        }
        Self { api: Arc::clone(api), stop, clients }
    }

    /// Stops the clients, waits for the alerts, and checks them.
    pub async fn stop_and_verify(mut self, fixture: &DetectionFixture) -> Result<AlertReport> {
        self.stop.store(true, Ordering::Relaxed);
        let mut report = AlertReport::default();
        let mut doors = BTreeMap::new();
        while let Some(client_doors) = self.clients.join_next().await {
            let (client_doors, repeated) = client_doors?;
            doors.extend(client_doors);
            report.repeated += repeated;
        }
        report.doors = doors.len();
        report.events = doors.values().map(|door| door.accepted.len() as u64).sum();
        report.unknown = doors.values().map(|door| door.unknown.len() as u64).sum();
        let deadline = Instant::now() + ALERT_TIMEOUT;
        loop {
            let alerts = list_all(&self.api, "alerts").await?;
            let incidents = list_all(&self.api, "incidents").await?;
            let received = fixture.receiver.notifications();
            report.findings = verify_alerts(&doors, &alerts, &received);
            report.notifications = received.values().map(|received| received.deliveries).sum();
            report.alerts = alerts.len();
            report.incidents = incidents.len();
            if report.findings.is_empty() || Instant::now() >= deadline {
                return Ok(report);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Sends events for one door after the other; every second door stays one event below the rule's threshold. Returns the
/// doors and the number of resent events.
async fn force_doors(
    api: Arc<ClusterApi>,
    stop: Arc<AtomicBool>,
    next_door: Arc<AtomicU64>,
) -> (BTreeMap<String, DoorEvents>, u64) {
    let mut doors = BTreeMap::new();
    let mut repeated = 0;
    while !stop.load(Ordering::Relaxed) {
        let number = next_door.fetch_add(1, Ordering::Relaxed);
        let name = format!("door-{number}");
        let mut door = DoorEvents::default();
        for index in 0..ALERT_THRESHOLD - number as usize % 2 {
            let now_ms = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis();
            let time_ms = u64::try_from(now_ms).unwrap_or(u64::MAX);
            let (is_accepted, attempts) = send_event(&api, &name, index as u64, time_ms).await;
            repeated += attempts.saturating_sub(1);
            if is_accepted { &mut door.accepted } else { &mut door.unknown }.insert(time_ms);
            tokio::time::sleep(EVENT_INTERVAL).await;
        }
        doors.insert(name, door);
    }
    (doors, repeated)
}

/// Sends an event to one node after the other until one accepts it, and sometimes once more. Returns whether it was
/// accepted and the number of attempts. Nodes recognise a repeated event by its idempotency key, or without one by its
/// content.
async fn send_event(api: &ClusterApi, door: &str, index: u64, time_ms: u64) -> (bool, u64) {
    let event = json!({"product": "doors", "activity": "forced", "door": door, "time": time_ms});
    let request = api_request(Method::POST, "/v1/events?source=doors", &api.admin.token);
    let request = request.body("application/x-ndjson", event.to_string());
    let request =
        if index.is_multiple_of(2) { request } else { request.header("idempotency-key", format!("{door}-{index}")) };
    let request = request.within(Duration::from_secs(6));
    let resends = u64::from(time_ms.is_multiple_of(RESEND_PERIOD));
    let mut accepted = 0;
    let mut attempts = 0;
    while attempts < ATTEMPTS_MAX && accepted < 1 + resends {
        let endpoint = &api.endpoints[((time_ms + attempts) % api.endpoints.len() as u64) as usize];
        match api.client.send(endpoint, &request).await {
            Ok(response) if response.is_success() => (accepted, attempts) = (accepted + 1, attempts + 1),
            // The event may have been stored or not. It is sent again in both cases.
            Ok(_) | Err(_) => attempts += 1,
        }
        tokio::time::sleep(EVENT_INTERVAL).await;
    }
    (accepted > 0, attempts)
}

/// Returns every item of a list.
async fn list_all(api: &ClusterApi, collection: &str) -> Result<Vec<Value>> {
    let mut items = Vec::new();
    let mut page_token = None::<String>;
    loop {
        let page = page_token.as_ref().map(|page_token| format!("&page_token={page_token}")).unwrap_or_default();
        let request = api_request(Method::GET, format!("/v1/{collection}?limit=500{page}"), &api.admin.token);
        let response = api.client.send_ok(api.admin_endpoint(), &request).await?;
        items.extend(response.body[collection].as_array().cloned().unwrap_or_default());
        page_token = response.body["next_page_token"].as_str().map(str::to_owned);
        if page_token.is_none() {
            return Ok(items);
        }
    }
}
