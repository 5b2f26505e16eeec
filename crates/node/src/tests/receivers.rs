//! Tests that incidents reach the right receivers: PagerDuty, tenants, and the sinks of every region.

use super::fixture::{PausedClock, wait_for};
use super::soc::{ScriptedSink, SocFixture};
use super::test_cluster::TestCluster;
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
    open_alerts: BTreeMap<String, bool>,
    triggered_count: usize,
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
        let has_payload = ["summary", "source", "severity"].iter().all(|name| event["payload"][name].is_string());
        match (event["event_action"].as_str(), key) {
            (Some("trigger"), Some(key)) if has_payload => {
                self.triggered_count += usize::from(!self.open_alerts.contains_key(key));
                self.open_alerts.entry(key.to_owned()).or_default();
            }
            (Some("acknowledge"), Some(key)) => {
                self.open_alerts.get_mut(key).into_iter().for_each(|is_acknowledged| *is_acknowledged = true)
            }
            (Some("resolve"), Some(key)) => drop(self.open_alerts.remove(key)),
            _ => return StatusCode::BAD_REQUEST,
        }
        StatusCode::ACCEPTED
    }
}

fn merge_action(from: IncidentId) -> IncidentAction {
    IncidentAction::Merge(Merge { incidents: vec![from.to_string()], why: None })
}

/// Runs in real time, because the requests are real.
async fn assert_pagerduty_lifecycle(topics: &str) {
    let service = Arc::new(Mutex::new(PagerDuty::default()));
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, ROUTING_KEY).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server_state = Arc::clone(&service);
    let config = format!(
        "type = 'webhook'\nformat = 'pagerduty'\nurl = 'http://{}'\nrouting_key = '{}'\nwants.topics = {topics}",
        listener.local_addr().unwrap(),
        key.path().display()
    );
    let enqueue = move |Json(event): Json<Value>| std::future::ready(server_state.lock().enqueue(&event));
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(enqueue)).into_future());
    let sink_clock: Arc<dyn model::time::Clock> = Arc::new(PausedClock(Instant::now()));
    let sink = toml::from_str::<SinkConfig>(&config).unwrap().open("pager", &sink_clock).unwrap();
    let fixture = SocFixture::start(vec![sink.into()]).await;
    // The numbers of people woken, of open alerts, and of those that are not acknowledged.
    let counts = || {
        let service = service.lock();
        [
            service.triggered_count,
            service.open_alerts.len(),
            service.open_alerts.values().filter(|is_acknowledged| !**is_acknowledged).count(),
        ]
    };
    let expect_counts = async |expected| {
        let reached = wait_for("PagerDuty knows", async || (counts() == expected).then_some(()));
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
    fixture.apply_policy(&format!("{PEOPLE}{policies}")).await;
    let first = fixture.raise_alert(1, "mallory", Severity::High).await;
    expect_counts([3, 3, 3]).await;
    fixture.apply_action(first, IncidentAction::Acknowledge).await;
    expect_counts([3, 3, 0]).await;
    assert_eq!(fixture.raise_alert(2, "mallory", Severity::Critical).await, first);
    expect_counts([4, 4, 1]).await;
    let second = fixture.raise_alert(3, "trudy", Severity::Critical).await;
    expect_counts([5, 5, 2]).await;
    wait_for("no page is on its way", async || (fixture.page_count("taken") == 7).then_some(())).await;
    fixture.apply_action(second, merge_action(first)).await;
    expect_counts([5, 1, 1]).await;
    let deadline = DeadlineKind::Nis2EarlyWarning;
    let subject = String::from("CSIRT");
    let aware_ms = Some(fixture.node.now_ms() - 13 * 3_600_000);
    let start = StartDeadline { clock: deadline, subject: subject.clone(), aware_ms, limit_hours: None, why: None };
    let incident_view = fixture.apply_action(second, IncidentAction::StartDeadline(start)).await;
    expect_counts([6, 2, 2]).await;
    wait_for("no reminder is on its way", async || (fixture.page_count("taken") == 9).then_some(())).await;
    fixture
        .apply_action(
            second,
            IncidentAction::StopDeadline(StopDeadline { clock: deadline, subject, why: "no breach".into() }),
        )
        .await;
    expect_counts([6, 1, 1]).await;
    let alerts = vec![incident_view.alerts[0].id.clone()];
    let split = fixture.apply_action(second, IncidentAction::Split(Split { alerts: alerts.clone(), why: None })).await;
    let alert = alerts[0].parse().unwrap();
    let split_off = fixture
        .topics
        .incidents
        .cache
        .read(|engine| engine.incidents().incident_of_alert(alert))
        .await
        .unwrap()
        .unwrap();
    service.lock().open_alerts.entry(format!("incident/{split_off}")).or_default();
    let start = StartDeadline { clock: deadline, subject: "BSI".into(), aware_ms, limit_hours: None, why: None };
    fixture.apply_action(split_off, IncidentAction::StartDeadline(start)).await;
    let split_off_alerts =
        || service.lock().open_alerts.keys().filter(|key| key.contains(&split_off.to_string())).count();
    wait_for("the part has its reminder", async || (split_off_alerts() == 2).then_some(())).await;
    let change = split.history.into_iter().find(|note| note.act == "split").unwrap().id;
    fixture.apply_action(second, IncidentAction::Undo(Undo { change, why: "related".into() })).await;
    wait_for("the part has ended", async || (split_off_alerts() == 0).then_some(())).await;
    let stop = StopDeadline { clock: deadline, subject: "BSI".into(), why: "no breach".into() };
    fixture.apply_action(second, IncidentAction::StopDeadline(stop)).await;
    // The id of a merged incident stands for the one that remains.
    fixture.apply_action(first, RESOLVE).await;
    wait_for("all have ended", async || service.lock().open_alerts.is_empty().then_some(())).await;

    let third = fixture.raise_alert(4, "oscar", Severity::Critical).await;
    let is_open = || service.lock().open_alerts.contains_key(&format!("incident/{third}"));
    wait_for("the page is open", async || is_open().then_some(())).await;
    let merged = fixture.apply_action(second, merge_action(third)).await;
    wait_for("the page is resolved", async || (!is_open()).then_some(())).await;
    let change = merged.history.into_iter().rfind(|note| note.act == "merged").unwrap().id;
    fixture.apply_action(second, IncidentAction::Undo(Undo { change, why: "unrelated".into() })).await;
    wait_for("the page is open again", async || is_open().then_some(())).await;
}

#[tokio::test]
async fn pagerduty_alerts_follow_escalation_and_incident_state() {
    futures::future::join_all(["['incident', 'page']", "['page']"].map(assert_pagerduty_lifecycle)).await;
}

/// Returns the body of the last notification about an incident, once all retries are over.
async fn last_incident_body(sink: &ScriptedSink, id: IncidentId) -> Value {
    tokio::time::sleep(Duration::from_secs(90)).await;
    let last = sink
        .accepted(Topic::Incident)
        .into_iter()
        .rfind(|notification| notification.key.starts_with(&format!("incident/{id}")));
    serde_json::from_str(&last.unwrap().body).unwrap()
}

#[tokio::test(start_paused = true)]
async fn incident_notifications_reflect_merge_and_its_undo() {
    let sink = ScriptedSink::new("hook", |notification| match notification.body.contains(r#""news":"opened""#) {
        true => Err(SinkError::TemporaryForItem("busy".into())),
        false => Ok(()),
    });
    let fixture = SocFixture::start(vec![sink.clone()]).await;
    let first = fixture.raise_alert(1, "mallory", Severity::High).await;
    let second = fixture.raise_alert(2, "trudy", Severity::High).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let merged = fixture.apply_action(second, merge_action(first)).await;
    assert_eq!(last_incident_body(&sink, first).await["unmapped"]["merged_into"], json!(second));
    sink.respond_with(|_| Ok(()));
    assert_eq!(last_incident_body(&sink, first).await["unmapped"]["merged_into"], json!(second));
    let change = merged.history.into_iter().find(|note| note.act == "merged").unwrap().id;
    fixture.apply_action(second, IncidentAction::Undo(Undo { change, why: "unrelated".into() })).await;
    assert_eq!(last_incident_body(&sink, first).await["unmapped"]["merged_into"], Value::Null);
}

/// Returns an alert of the platform about a tenant, with one further entity.
fn tenant_alert(time_ms: u64, tag: &str, tenant: &str, extra_entity: (&str, &str)) -> Alert {
    let entities = [("tenant", tenant), extra_entity].map(|(kind, name)| entity::parse(kind, name).unwrap()).into();
    let id = EventId::from_bytes([1; 16]);
    let semantic_hash = SemanticHash::from_bytes([1; 32]);
    let event = EventSummary { id, time_ms, class_uid: 0, activity_id: 0, text: String::new(), entities };
    let rule = RuleReference { id: tag.into(), title: tag.into(), semantic_hash, tags: vec![tag.into()] };
    Alert::new("platform".into(), rule, Severity::High, [(TENANT_FIELD.into(), tenant.into())].into(), [event])
}

async fn raise_alert(node: &replica::Node, alert: &Alert) {
    let command = Command::Transact(alert_transaction(node, alert).unwrap());
    wait_for("the alert is stored", async || node.propose(node.home_group_id(), &command).await.ok()).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
}

#[tokio::test(start_paused = true)]
async fn incidents_can_be_grouped_and_notified_per_tenant() {
    let sink = ScriptedSink::new("mail", |_| Ok(()));
    let fixture = SocFixture::start(vec![sink.clone()]).await;
    let policy = |tenant: &str, login: &str| {
        format!(
            "[[policy]]\nname = '{tenant}'\ntenants = ['{tenant}']\nseverity_min = 'low'\n\
             step = [{{notify = ['person:{login}'], acknowledge_within = '1h'}}]\n"
        )
    };
    fixture
        .apply_policy(&format!(
            "{PEOPLE}joining.by_tenant = ['acme']\n{}{}",
            policy("acme", "ann"),
            policy("platform", "bob")
        ))
        .await;
    // The common address would join all three.
    let mut incident_ids = Vec::new();
    for (tag, tenant) in [("holdfast.shared", "acme"), ("holdfast.shared", "bolt"), ("internal", "acme")] {
        let alert = tenant_alert(fixture.node.now_ms(), tag, tenant, ("address", "203.0.113.7"));
        raise_alert(&fixture.node, &alert).await;
        incident_ids.extend(
            fixture.topics.incidents.cache.read(|engine| engine.incidents().incident_of_alert(alert.id)).await.unwrap(),
        );
    }
    assert!(
        incident_ids[1] == incident_ids[2]
            && fixture.try_apply_action(incident_ids[0], merge_action(incident_ids[1])).await.is_err()
    );
    assert_eq!(sink.paged_recipients(), ["ann@example.org", "bob@example.org"]);
    for topic in [Topic::Incident, Topic::Page] {
        let bodies: String = sink
            .accepted(topic)
            .into_iter()
            .filter(|notification| notification.tenant == "acme")
            .map(|notification| notification.body)
            .collect();
        assert!(bodies.contains("203.0.113.7") && !bodies.contains("bolt") && !bodies.contains("internal"), "{bodies}");
    }
}

#[tokio::test(start_paused = true)]
async fn alert_raised_in_two_regions_is_sent_to_sink_once() {
    let cluster = TestCluster::start(&[1, 1]).await;
    let sink = ScriptedSink::file();
    cluster.topics(2).incidents.sinks.replace(vec![sink.clone()]);
    let alert = tenant_alert(cluster.node(1).now_ms(), "granted", "acme", ("region", "control"));
    for (id, expected) in [(1, 0), (2, 1), (2, 1)] {
        raise_alert(cluster.node(id), &alert).await;
        assert_eq!([Topic::Alert, Topic::Incident].map(|topic| sink.accepted(topic).len()), [expected; 2]);
    }
    cluster.wait_converged().await;
    cluster.stop().await;
}
