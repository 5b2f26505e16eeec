//! Step 4: detection. Attacks the platform's own API and replays logs; the alerts become incidents.

use super::state::Demo;
use super::{log, telephony};
use crate::auth::try_login;
use crate::client::{ApiClient, api_request};
use crate::report::format_date;
use crate::setup::AGENT;
use anyhow::Result;
use holdfast_client::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

/// The attacker's address. It differs from the clients' address, which must not be locked out.
const ATTACKER_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 66));
const GUESSED_LOGINS: [&str; 9] = ["ines", "jonas", "karla", "liam", "mira", "nils", "otto", "paula", "quirin"];
/// The time limit for detection, and the time without changes after which it counts as finished.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(25);
const QUIET_PERIOD: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The numbers of incidents, and of events for each, that are printed. The report has all of them.
const PRINTED_INCIDENTS_MAX: usize = 8;
const PRINTED_EVENTS_MAX: usize = 2;
/// The length of a printed event, in characters.
const LINE_CHARS_MAX: usize = 150;

pub(super) async fn run(demo: &mut Demo) -> Result<()> {
    spray_passwords(demo).await?;
    let started = Instant::now();
    let (path, lines) = log::replay(demo).await?;
    demo.print(format!(
        "replayed {} as syslog over TCP: {lines} lines in {:.1} s",
        path.display(),
        started.elapsed().as_secs_f64()
    ));
    telephony::replay(demo).await?;
    let incidents = wait_for_incidents(demo).await?;
    let (fraud_incidents, others): (Vec<&Value>, Vec<&Value>) =
        incidents.iter().partition(|incident| telephony::is_fraud_incident(incident));
    let (api_incidents, log_incidents): (Vec<&Value>, Vec<&Value>) =
        others.into_iter().partition(|incident| is_api_incident(incident));
    demo.print(format!("{} incidents from our own API, {} from the log", api_incidents.len(), log_incidents.len()));
    for (source, group) in [("the failed logins", &api_incidents), ("the log", &log_incidents)] {
        if group.is_empty() {
            demo.report_failure(format!("no incident was raised for {source}"));
        }
    }
    let printed: Vec<Value> = api_incidents
        .iter()
        .take(PRINTED_INCIDENTS_MAX / 2)
        .chain(log_incidents.iter().take(PRINTED_INCIDENTS_MAX / 2))
        .map(|incident| (*incident).clone())
        .collect();
    for incident in &printed {
        print_incident(demo, incident);
    }
    if api_incidents.len() + log_incidents.len() > printed.len() {
        demo.print(format!("and {} more", api_incidents.len() + log_incidents.len() - printed.len()));
    }
    telephony::check_incident(demo, &fraud_incidents);
    acknowledge(demo, &incidents).await?;
    let counts_by_title = incidents.iter().fold(BTreeMap::<String, u64>::new(), |mut counts, incident| {
        *counts.entry(incident["title"].as_str().unwrap_or_default().to_owned()).or_default() += 1;
        counts
    });
    demo.record_measurement("lines", lines);
    demo.record_measurement("incidents_by_title", counts_by_title);
    demo.record_measurement("incidents", incidents);
    Ok(())
}

/// Tries wrong passwords for many accounts from one address, then the right one for one account.
async fn spray_passwords(demo: &mut Demo) -> Result<()> {
    let client = ApiClient::new(&demo.cluster.read_ca_certificate()?, Some(ATTACKER_ADDRESS))?;
    let endpoint = demo.api.admin_endpoint().clone();
    for login in GUESSED_LOGINS {
        let response = try_login(&client, &endpoint, login, "Wrong-Guess-0815!", None).await?;
        if response.status != 401 {
            demo.report_failure(format!(
                "a wrong password for {login} was answered with {}",
                response.describe_problem()
            ));
        }
        demo.expect_audit(response.request_id, &["login.failed"], "failure", None);
    }
    let response = try_login(&client, &endpoint, AGENT.login, AGENT.password, None).await?;
    demo.print(format!(
        "{} failed logins from {ATTACKER_ADDRESS} against {}, then one that succeeded",
        GUESSED_LOGINS.len(),
        endpoint.base_url
    ));
    if response.is_success() {
        demo.expect_login_audit(response.request_id);
    } else {
        demo.report_failure(format!("the right password was refused: {}", response.describe_problem()));
    }
    Ok(())
}

/// Waits until no new incidents appear, and returns them with their alerts and events.
async fn wait_for_incidents(demo: &mut Demo) -> Result<Vec<Value>> {
    let started = Instant::now();
    let mut previous = Value::Null;
    let mut changed_at = Instant::now();
    loop {
        let request = api_request(Method::GET, "/v1/incidents?limit=500", &demo.api.admin.token);
        let response = demo.api.client.send_ok(demo.api.admin_endpoint(), &request).await?;
        let current = response.body["incidents"].clone();
        if current != previous {
            previous = current;
            changed_at = Instant::now();
        }
        // The toll fraud was sent last, so its incident shows that detection has caught up.
        let has_fraud_incident = previous.as_array().is_some_and(|list| list.iter().any(telephony::has_phone_number));
        if (has_fraud_incident && changed_at.elapsed() >= QUIET_PERIOD) || started.elapsed() >= DETECTION_TIMEOUT {
            demo.record_measurement("detected_within_ms", (changed_at - started).as_millis());
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let mut incidents = Vec::new();
    for incident in previous.as_array().into_iter().flatten() {
        let path = format!("/v1/incidents/{}", incident["id"].as_str().unwrap_or_default());
        let response = demo
            .api
            .client
            .send_ok(demo.api.admin_endpoint(), &api_request(Method::GET, path, &demo.api.admin.token))
            .await?;
        incidents.push(response.body);
    }
    incidents.sort_by_key(|incident| std::cmp::Reverse(severity_rank(incident)));
    Ok(incidents)
}

fn severity_rank(incident: &Value) -> usize {
    let order = ["informational", "low", "medium", "high", "critical"];
    order.iter().position(|name| incident["severity"] == *name).unwrap_or(0)
}

/// Whether an incident is about the platform's own API.
fn is_api_incident(incident: &Value) -> bool {
    !incident["title"].as_str().unwrap_or_default().contains("SSH")
}

fn print_incident(demo: &mut Demo, incident: &Value) {
    let text = |name: &str| incident[name].as_str().unwrap_or("?").to_owned();
    let events = incident["events"].as_array().cloned().unwrap_or_default();
    let alerts = incident["alert_count"].as_u64().unwrap_or(0);
    let group = incident["alerts"][0]["group"].to_string();
    demo.print(format!(
        "{:<8} {} {group}: {alerts} alerts, {} events kept",
        text("severity"),
        text("title"),
        events.len()
    ));
    for event in events.iter().take(PRINTED_EVENTS_MAX) {
        demo.print(format!("           {}", format_event(event)));
    }
}

/// Formats an event as one line: time, entities and message.
fn format_event(event: &Value) -> String {
    let entities = event["entities"].as_array().map(Vec::as_slice).unwrap_or_default();
    let format_entity = |kind: &str| {
        let entity = entities.iter().find(|entity| entity["kind"] == kind)?;
        Some(format!("{kind} {}", entity["name"].as_str()?))
    };
    let message = event["text"].as_str().map(|text| text.split_whitespace().collect::<Vec<_>>().join(" "));
    let kind = || format!("class {}, activity {}", event["class_uid"], event["activity_id"]);
    let time_s = event["time_ms"].as_u64().unwrap_or(0) / 1_000;
    let hour = time_s / 3_600 % 24;
    let minute = time_s / 60 % 60;
    let second = time_s % 60;
    let mut parts = vec![format!("{} {hour:02}:{minute:02}:{second:02}", format_date(time_s))];
    parts.extend(["user", "address", "host", "node"].into_iter().filter_map(format_entity));
    parts.push(message.filter(|message| !message.is_empty()).unwrap_or_else(kind));
    parts.join(", ").chars().take(LINE_CHARS_MAX).collect()
}

/// Acknowledges the most severe incident and assigns it.
async fn acknowledge(demo: &mut Demo, incidents: &[Value]) -> Result<()> {
    let Some(id) = incidents.first().and_then(|incident| incident["id"].as_str()) else { return Ok(()) };
    for (action, body) in [("acknowledge", None), ("assign", Some(json!({"assignee": "ada"})))] {
        let mut request = api_request(Method::POST, format!("/v1/incidents/{id}/{action}"), &demo.api.admin.token);
        if let Some(body) = &body {
            request = request.json(body);
        }
        let response = demo.api.client.send_ok(demo.api.admin_endpoint(), &request).await?;
        demo.expect_audit(response.request_id, &["incident."], "success", None);
    }
    demo.print("ada acknowledged the most severe incident and assigned it to herself");
    Ok(())
}
