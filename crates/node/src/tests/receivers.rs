//! Tests that incidents reach the right receivers: PagerDuty, tenants, and the sinks of every region.

use super::fixture::{Virtual, until};
use super::machines::Machines;
use super::soc::{Fixture, Scripted};
use axum::Json;
use detection::rules::TENANT_FIELD;
use detection::{Alert, EventId, EventSummary, IncidentId, RuleReference, SemanticHash, Severity, entity};
use http::StatusCode;
use machine::command::Command;
use parking_lot::Mutex;
use pipeline::sink::{SinkConfig, SinkError, Topic};
use serde_json::{Value, json};
use siem::detection::transactions::alert_transaction;
use siem::types::{
    DeadlineKind, IncidentAction, IncidentStatus, Merge, SetStatus, Split, StartDeadline, StopDeadline, Undo,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const ROUTING_KEY: &str = "0123456789abcdef0123456789abcdef";
const PEOPLE: &str = "version = 1
person = [{login = 'ann', email = 'ann@example.org'}, {login = 'bob', email = 'bob@example.org'}]\n";
const RESOLVE: IncidentAction = IncidentAction::SetStatus(SetStatus { status: IncidentStatus::Resolved, why: None });

/// PagerDuty's Events API v2, as its page "Send an Alert Event" describes it.
#[derive(Default)]
struct PagerDuty {
    /// The open alerts by key, and whether each is acknowledged.
    open: BTreeMap<String, bool>,
    woken: usize,
    requests: usize,
}

impl PagerDuty {
    fn enqueue(&mut self, event: &Value) -> StatusCode {
        self.requests += 1;
        // A rate limit that never lets the requests for all steps through at once.
        if self.requests.is_multiple_of(3) {
            return StatusCode::TOO_MANY_REQUESTS;
        }
        let key = event["dedup_key"].as_str().filter(|key| key.len() <= 255 && event["routing_key"] == ROUTING_KEY);
        let is_whole = ["summary", "source", "severity"].iter().all(|name| event["payload"][name].is_string());
        match (event["event_action"].as_str(), key) {
            (Some("trigger"), Some(key)) if is_whole => {
                self.woken += usize::from(!self.open.contains_key(key));
                self.open.entry(key.to_owned()).or_default();
            }
            (Some("acknowledge"), Some(key)) => self.open.get_mut(key).into_iter().for_each(|is_seen| *is_seen = true),
            (Some("resolve"), Some(key)) => drop(self.open.remove(key)),
            _ => return StatusCode::BAD_REQUEST,
        }
        StatusCode::ACCEPTED
    }
}

fn merge(from: IncidentId) -> IncidentAction {
    IncidentAction::Merge(Merge { incidents: vec![from.to_string()], why: None })
}

/// Runs in real time, because the requests are real.
async fn escalate(topics: &str) {
    let service = Arc::new(Mutex::new(PagerDuty::default()));
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, ROUTING_KEY).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let served = Arc::clone(&service);
    let config = format!(
        "type = 'webhook'\nformat = 'pagerduty'\nurl = 'http://{}'\nrouting_key = '{}'\nwants.topics = {topics}",
        listener.local_addr().unwrap(),
        key.path().display()
    );
    let enqueue = move |Json(event): Json<Value>| std::future::ready(served.lock().enqueue(&event));
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(enqueue)).into_future());
    let sink_clock: Arc<dyn model::time::Clock> = Arc::new(Virtual(Instant::now()));
    let sink = toml::from_str::<SinkConfig>(&config).unwrap().open("pager", &sink_clock).unwrap();
    let fixture = Fixture::start(vec![sink.into()]).await;
    // The numbers of people woken, of open alerts, and of those that are not acknowledged.
    let counts = || {
        let service = service.lock();
        [service.woken, service.open.len(), service.open.values().filter(|is_seen| !**is_seen).count()]
    };
    let expect = async |expected| {
        let reached = until("PagerDuty knows", async || (counts() == expected).then_some(()));
        assert!(
            tokio::time::timeout(Duration::from_secs(60), reached).await.is_ok(),
            "{:?}, not {expected:?}",
            counts()
        );
    };
    let policies = "[[policy]]\nname = 'slow'\nseverity_min = 'critical'\n\
        step = [{notify = ['person:ann', 'person:bob'], acknowledge_within = '1h'}]\n\
        [[policy]]\nname = 'fast'\nseverity_min = 'high'\nfallback = ['person:ann']\n\
        step = [{notify = ['person:ann'], acknowledge_within = '5s'}, {notify = ['person:bob'], acknowledge_within = '5s'}]";
    fixture.policy(&format!("{PEOPLE}{policies}")).await;
    let first = fixture.happens(1, "mallory", Severity::High).await;
    expect([3, 3, 3]).await;
    fixture.operation(first, IncidentAction::Acknowledge).await;
    expect([3, 3, 0]).await;
    assert_eq!(fixture.happens(2, "mallory", Severity::Critical).await, first);
    expect([4, 4, 1]).await;
    let second = fixture.happens(3, "trudy", Severity::Critical).await;
    expect([5, 5, 2]).await;
    until("no page is on its way", async || (fixture.pages("taken") == 7).then_some(())).await;
    fixture.operation(second, merge(first)).await;
    expect([5, 1, 1]).await;
    let clock = DeadlineKind::Nis2EarlyWarning;
    let subject = String::from("CSIRT");
    let aware_ms = Some(fixture.node.now_ms() - 13 * 3_600_000);
    let start = StartDeadline { clock, subject: subject.clone(), aware_ms, limit_hours: None, why: None };
    let whole = fixture.operation(second, IncidentAction::StartDeadline(start)).await;
    expect([6, 2, 2]).await;
    until("no reminder is on its way", async || (fixture.pages("taken") == 9).then_some(())).await;
    fixture
        .operation(second, IncidentAction::StopDeadline(StopDeadline { clock, subject, why: "no breach".into() }))
        .await;
    expect([6, 1, 1]).await;
    let alerts = vec![whole.alerts[0].id.clone()];
    let split = fixture.operation(second, IncidentAction::Split(Split { alerts: alerts.clone(), why: None })).await;
    let alert = alerts[0].parse().unwrap();
    let part = fixture
        .topics
        .incidents
        .cache
        .read(|engine| engine.incidents().incident_of_alert(alert))
        .await
        .unwrap()
        .unwrap();
    service.lock().open.entry(format!("incident/{part}")).or_default();
    let start = StartDeadline { clock, subject: "BSI".into(), aware_ms, limit_hours: None, why: None };
    fixture.operation(part, IncidentAction::StartDeadline(start)).await;
    let of_part = || service.lock().open.keys().filter(|key| key.contains(&part.to_string())).count();
    until("the part has its reminder", async || (of_part() == 2).then_some(())).await;
    let change = split.history.into_iter().find(|note| note.act == "split").unwrap().id;
    fixture.operation(second, IncidentAction::Undo(Undo { change, why: "related".into() })).await;
    until("the part has ended", async || (of_part() == 0).then_some(())).await;
    let stop = StopDeadline { clock, subject: "BSI".into(), why: "no breach".into() };
    fixture.operation(second, IncidentAction::StopDeadline(stop)).await;
    // The id of a merged incident stands for the one that remains.
    fixture.operation(first, RESOLVE).await;
    until("all have ended", async || service.lock().open.is_empty().then_some(())).await;

    let third = fixture.happens(4, "oscar", Severity::Critical).await;
    let is_open = || service.lock().open.contains_key(&format!("incident/{third}"));
    until("the page is open", async || is_open().then_some(())).await;
    let merged = fixture.operation(second, merge(third)).await;
    until("the page is resolved", async || (!is_open()).then_some(())).await;
    let change = merged.history.into_iter().rfind(|note| note.act == "merged").unwrap().id;
    fixture.operation(second, IncidentAction::Undo(Undo { change, why: "unrelated".into() })).await;
    until("the page is open again", async || is_open().then_some(())).await;
}

#[tokio::test]
async fn each_step_wakes_somebody_through_pagerduty_and_all_end_with_their_incident() {
    futures::future::join_all(["['incident', 'page']", "['page']"].map(escalate)).await;
}

/// Returns the body of the last notification about an incident, once all retries are over.
async fn last_of(sink: &Scripted, id: IncidentId) -> Value {
    tokio::time::sleep(Duration::from_secs(90)).await;
    let last = sink.taken(Topic::Incident).into_iter().rfind(|one| one.key.starts_with(&format!("incident/{id}")));
    serde_json::from_str(&last.unwrap().body).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_late_retry_does_not_revive_a_merged_incident_but_an_undo_does() {
    let sink = Scripted::new("hook", |one| match one.body.contains(r#""news":"opened""#) {
        true => Err(SinkError::TemporaryForItem("busy".into())),
        false => Ok(()),
    });
    let fixture = Fixture::start(vec![sink.clone()]).await;
    let first = fixture.happens(1, "mallory", Severity::High).await;
    let second = fixture.happens(2, "trudy", Severity::High).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let merged = fixture.operation(second, merge(first)).await;
    assert_eq!(last_of(&sink, first).await["unmapped"]["merged_into"], json!(second));
    sink.answers(|_| Ok(()));
    assert_eq!(last_of(&sink, first).await["unmapped"]["merged_into"], json!(second));
    let change = merged.history.into_iter().find(|note| note.act == "merged").unwrap().id;
    fixture.operation(second, IncidentAction::Undo(Undo { change, why: "unrelated".into() })).await;
    assert_eq!(last_of(&sink, first).await["unmapped"]["merged_into"], Value::Null);
}

/// Returns an alert of the platform about a tenant, with one further entity.
fn alert(time_ms: u64, tag: &str, tenant: &str, about: (&str, &str)) -> Alert {
    let entities = [("tenant", tenant), about].map(|(kind, name)| entity::parse(kind, name).unwrap()).into();
    let id = EventId::from_bytes([1; 16]);
    let semantic_hash = SemanticHash::from_bytes([1; 32]);
    let event = EventSummary { id, time_ms, class_uid: 0, activity_id: 0, text: String::new(), entities };
    let rule = RuleReference { id: tag.into(), title: tag.into(), semantic_hash, tags: vec![tag.into()] };
    Alert::new("platform".into(), rule, Severity::High, [(TENANT_FIELD.into(), tenant.into())].into(), [event])
}

async fn raise(node: &replica::Node, alert: &Alert) {
    let command = Command::Transact(alert_transaction(node, alert).unwrap());
    until("the alert is stored", async || node.propose(node.home_group_id(), &command).await.ok()).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
}

#[tokio::test(start_paused = true)]
async fn a_listed_tenant_gets_the_incidents_and_pages_about_it_and_nothing_of_others() {
    let sink = Scripted::new("mail", |_| Ok(()));
    let fixture = Fixture::start(vec![sink.clone()]).await;
    let policy = |tenant: &str, login: &str| {
        format!(
            "[[policy]]\nname = '{tenant}'\ntenants = ['{tenant}']\nseverity_min = 'low'\n\
             step = [{{notify = ['person:{login}'], acknowledge_within = '1h'}}]\n"
        )
    };
    fixture
        .policy(&format!(
            "{PEOPLE}joining.by_tenant = ['acme']\n{}{}",
            policy("acme", "ann"),
            policy("platform", "bob")
        ))
        .await;
    // The common address would join all three.
    let mut homes = Vec::new();
    for (tag, tenant) in [("holdfast.shared", "acme"), ("holdfast.shared", "bolt"), ("internal", "acme")] {
        let alert = alert(fixture.node.now_ms(), tag, tenant, ("address", "203.0.113.7"));
        raise(&fixture.node, &alert).await;
        homes.extend(
            fixture.topics.incidents.cache.read(|engine| engine.incidents().incident_of_alert(alert.id)).await.unwrap(),
        );
    }
    assert!(homes[1] == homes[2] && fixture.try_act(homes[0], merge(homes[1])).await.is_err());
    assert_eq!(sink.called(), ["ann@example.org", "bob@example.org"]);
    for topic in [Topic::Incident, Topic::Page] {
        let told: String =
            sink.taken(topic).into_iter().filter(|one| one.tenant == "acme").map(|one| one.body).collect();
        assert!(told.contains("203.0.113.7") && !told.contains("bolt") && !told.contains("internal"), "{told}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_sink_of_a_slower_region_gets_an_alert_about_the_control_plane_and_its_incident_once() {
    let machines = Machines::start(&[1, 1]).await;
    let sink = Scripted::file();
    machines.topics(2).incidents.sinks.replace(vec![sink.clone()]);
    let alert = alert(machines.node(1).now_ms(), "granted", "acme", ("region", "control"));
    for (id, expected) in [(1, 0), (2, 1), (2, 1)] {
        raise(machines.node(id), &alert).await;
        assert_eq!([Topic::Alert, Topic::Incident].map(|topic| sink.taken(topic).len()), [expected; 2]);
    }
    machines.equal().await;
    machines.stop().await;
}
