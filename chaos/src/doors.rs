//! A load of events whose alerts are known in advance: clients report some doors as forced five times, which must raise
//! one alert each, and others four times, which must raise none.
//!
//! Clients resend an event until it is certainly accepted, and sometimes once more. Each alert must contain its door's
//! events, be in one incident, and reach the webhook under one key. So a duplicated or lost event changes the alerts.

mod judge;
mod receiver;

use crate::client::call;
use crate::cluster::Lab;
use crate::place;
use crate::tenancy::Site;
use anyhow::{Context as _, Result};
use holdfast_client::Method;
use judge::{Door, FORCINGS, judge};
use receiver::Receiver;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};
use tokio::task::JoinSet;

/// The time between the events of a door.
const PACE: Duration = Duration::from_millis(40);
/// The number of doors that are forced at the same time. Their events share batches and takeovers.
const AT_ONCE: u64 = 4;
/// The limit of attempts to send an event.
const TELLINGS_MAX: u64 = 20;
/// One event in this many is sent once more after it was accepted.
const TOLD_AGAIN_EACH: u64 = 3;
/// The time limit for alerts and incidents after the last event.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(250);

/// The comparison of alerts with the events that were sent.
#[derive(Debug, Default, Serialize)]
pub struct Judged {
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
    pub notices: u64,
    /// Descriptions of everything that is wrong.
    pub findings: Vec<String>,
}

impl std::fmt::Display for Judged {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { doors, events, unknown, repeated, alerts, incidents, notices, .. } = self;
        write!(
            f,
            "{doors} doors, {events} events ({unknown} unknown, {repeated} resent), {alerts} alerts in {incidents} incidents, {notices} notifications"
        )
    }
}

/// A cluster of one region with the rule about forced doors, and the webhook that receives its alerts.
pub struct House {
    /// The processes, not started yet.
    pub lab: Lab,
    receiver: Receiver,
}

impl House {
    /// Creates the cluster.
    pub async fn create(binary: &Path, directory: &Path, name: &str) -> Result<Self> {
        let lab = Lab::create_with(binary, directory, name, "eu", &place::data("chaos/rules")?)?;
        let receiver = Receiver::start().await?;
        have_told(&lab, &receiver)?;
        Ok(Self { lab, receiver })
    }
}

/// Configures every node to send alerts to the receiver.
fn have_told(lab: &Lab, receiver: &Receiver) -> Result<()> {
    let secret = lab.directory().join("outside.secret");
    let topology = lab.directory().join("outside.toml");
    std::fs::write(&secret, "a secret of a drill")?;
    std::fs::write(&topology, receiver.topology(&secret))?;
    for (_, node) in lab.description().nodes() {
        let path = lab.directory().join("nodes").join(&node.name).join("node.toml");
        let text = std::fs::read_to_string(&path).with_context(|| format!("{}: cannot be read", path.display()))?;
        let line = format!("[detection]\npipeline = \"{}\"", topology.display());
        anyhow::ensure!(text.contains("[detection]"), "{}: has no [detection] section", path.display());
        std::fs::write(&path, text.replacen("[detection]", &line, 1))?;
    }
    Ok(())
}

/// Clients that force doors until they are stopped.
pub struct Forcing {
    site: Arc<Site>,
    stop: Arc<AtomicBool>,
    clients: JoinSet<(BTreeMap<String, Door>, u64)>,
}

impl Forcing {
    /// Starts the clients.
    pub fn start(site: &Arc<Site>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let next = Arc::new(AtomicU64::new(0));
        let mut clients = JoinSet::new();
        for _ in 0..AT_ONCE {
            clients.spawn(force_doors(Arc::clone(site), Arc::clone(&stop), Arc::clone(&next)));
        }
        Self { site: Arc::clone(site), stop, clients }
    }

    /// Stops the clients, waits for the alerts, and checks them.
    pub async fn judge(mut self, house: &House) -> Result<Judged> {
        self.stop.store(true, Ordering::Relaxed);
        let mut judged = Judged::default();
        let mut doors = BTreeMap::new();
        while let Some(forced) = self.clients.join_next().await {
            let (forced, repeated) = forced?;
            doors.extend(forced);
            judged.repeated += repeated;
        }
        judged.doors = doors.len();
        judged.events = doors.values().map(|door| door.taken.len() as u64).sum();
        judged.unknown = doors.values().map(|door| door.unknown.len() as u64).sum();
        let deadline = Instant::now() + SETTLED_WITHIN;
        loop {
            let alerts = all(&self.site, "alerts").await?;
            let incidents = all(&self.site, "incidents").await?;
            let told = house.receiver.told();
            judged.findings = judge(&doors, &alerts, &told);
            judged.notices = told.values().map(|told| told.times).sum();
            judged.alerts = alerts.len();
            judged.incidents = incidents.len();
            if judged.findings.is_empty() || Instant::now() >= deadline {
                return Ok(judged);
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Sends events for one door after the other; every second door stays one event below the rule's threshold. Returns the
/// doors and the number of resent events.
async fn force_doors(site: Arc<Site>, stop: Arc<AtomicBool>, next: Arc<AtomicU64>) -> (BTreeMap<String, Door>, u64) {
    let mut doors = BTreeMap::new();
    let mut repeated = 0;
    while !stop.load(Ordering::Relaxed) {
        let number = next.fetch_add(1, Ordering::Relaxed);
        let name = format!("door-{number}");
        let mut door = Door::default();
        for place in 0..FORCINGS - number as usize % 2 {
            let now_ms = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis();
            let time_ms = u64::try_from(now_ms).unwrap_or(u64::MAX);
            let (is_taken, tellings) = tell(&site, &name, place as u64, time_ms).await;
            repeated += tellings.saturating_sub(1);
            if is_taken { &mut door.taken } else { &mut door.unknown }.insert(time_ms);
            tokio::time::sleep(PACE).await;
        }
        doors.insert(name, door);
    }
    (doors, repeated)
}

/// Sends an event to one node after the other until one accepts it, and sometimes once more. Returns whether it was
/// accepted and the number of attempts. Nodes recognise a repeated event by its idempotency key, or without one by its
/// content.
async fn tell(site: &Site, door: &str, place: u64, time_ms: u64) -> (bool, u64) {
    let event = json!({"product": "doors", "activity": "forced", "door": door, "time": time_ms});
    let call = call(Method::POST, "/v1/events?source=doors", &site.admin.token);
    let call = call.body("application/x-ndjson", event.to_string());
    let call = if place.is_multiple_of(2) { call } else { call.header("idempotency-key", format!("{door}-{place}")) };
    let call = call.within(Duration::from_secs(6));
    let more = u64::from(time_ms.is_multiple_of(TOLD_AGAIN_EACH));
    let mut taken = 0;
    let mut tellings = 0;
    while tellings < TELLINGS_MAX && taken < 1 + more {
        let at = &site.endpoints[((time_ms + tellings) % site.endpoints.len() as u64) as usize];
        match site.client.send(at, &call).await {
            Ok(answer) if answer.is_success() => (taken, tellings) = (taken + 1, tellings + 1),
            // The event may have been stored or not. It is sent again in both cases.
            Ok(_) | Err(_) => tellings += 1,
        }
        tokio::time::sleep(PACE).await;
    }
    (taken > 0, tellings)
}

/// Returns every item of a list.
async fn all(site: &Site, what: &str) -> Result<Vec<Value>> {
    let mut items = Vec::new();
    let mut token = None::<String>;
    loop {
        let page = token.as_ref().map(|token| format!("&page_token={token}")).unwrap_or_default();
        let call = call(Method::GET, format!("/v1/{what}?limit=500{page}"), &site.admin.token);
        let answer = site.client.must(site.front(), &call).await?;
        items.extend(answer.body[what].as_array().cloned().unwrap_or_default());
        token = answer.body["next_page_token"].as_str().map(str::to_owned);
        if token.is_none() {
            return Ok(items);
        }
    }
}
