//! Tests that a page reaches its recipient, or that the failure is recorded.

use super::fixture::wait_for;
use super::soc::{ScriptedSink, SocFixture};
use detection::Severity;
use machine::control::platform;
use machine::keys;
use model::TenantId;
use pipeline::sink::{Notification, Sink, SinkError, Topic};
use siem::incidents::outbox::rejected::{RejectedNotification, load_rejected};
use siem::types::{DeadlineKind, IncidentAction, NotificationSelection, StartDeadline};
use std::sync::Arc;
use std::time::Duration;
use storage::Batch;

const PEOPLE: &str = "version = 1
[[person]]
login = \"ann\"
email = \"ann@example.org\"
[[person]]
login = \"bob\"
email = \"bob@example.org\"
[[person]]
login = \"carl\"
email = \"carl@example.org\"
[[team]]
name = \"soc\"
members = [\"ann\", \"bob\"]
";

fn policy_toml(severity: &str, notify: &str, rest: &str) -> String {
    format!(
        "{PEOPLE}[[policy]]\nname = \"all\"\nseverity_min = \"{severity}\"\n{rest}\
         [[policy.step]]\nnotify = [{notify}]\nacknowledge_within = \"10m\"\n"
    )
}

fn as_sinks(sinks: &[&Arc<ScriptedSink>]) -> Vec<Arc<dyn Sink>> {
    sinks.iter().map(|sink| Arc::clone(sink) as Arc<dyn Sink>).collect()
}

fn is_for(notification: &Notification, login: &str) -> bool {
    notification.to.iter().any(|to| to.starts_with(login))
}

fn refuse_ann_as_full(notification: &Notification) -> Result<(), SinkError> {
    if is_for(notification, "ann") { Err(SinkError::TemporaryForItem("452 mailbox full".into())) } else { Ok(()) }
}

// Invariant (incidents): An acknowledgement stops pages that wait.
#[tokio::test(start_paused = true)]
async fn full_mailbox_does_not_block_paging_other_people() {
    let mail = ScriptedSink::new("mail", refuse_ann_as_full);
    let fixture = SocFixture::start(as_sinks(&[&mail])).await;
    fixture.apply_policy(&policy_toml("low", "\"team:soc\"", "fallback = [\"person:bob\"]\n")).await;
    let id = fixture.raise_alert(1, "mallory", Severity::High).await;
    wait_for("bob is paged", async || mail.paged_recipients().contains(&"bob@example.org".into()).then_some(())).await;
    fixture.apply_action(id, IncidentAction::Acknowledge).await;
    mail.respond_with(|_| Ok(()));
    wait_for("ann's page is withdrawn", async || (fixture.page_count("withdrawn") > 0).then_some(())).await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert_eq!(mail.paged_recipients(), ["bob@example.org"]);
    assert_eq!((fixture.page_count("queued"), fixture.page_count("taken"), fixture.page_count("withdrawn")), (2, 1, 1));
    let not_sent = fixture.history_texts(id, "not_notified").await;
    assert_eq!(not_sent, ["team:soc/ann: somebody has acknowledged in the meantime"]);
}

#[tokio::test(start_paused = true)]
async fn on_call_pages_are_sent_before_other_queued_notifications() {
    let mail = ScriptedSink::new("mail", |notification| match notification.topic {
        Topic::Page => Ok(()),
        _ => Err(SinkError::Temporary("busy".into())),
    });
    let fixture = SocFixture::start(as_sinks(&[&mail])).await;
    fixture.apply_policy(&policy_toml("low", "\"person:ann\"", "")).await;
    for number in 1..20 {
        fixture.raise_alert(number, &format!("user{number}"), Severity::High).await;
    }
    wait_for("all pages are sent", async || (fixture.page_count("taken") == 19).then_some(())).await;
    assert!(mail.accepted(Topic::Alert).is_empty());
    mail.respond_with(|_| Ok(()));
    wait_for("the alerts are sent", async || (mail.accepted(Topic::Alert).len() == 19).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn adding_first_escalation_policy_pages_once_for_all_open_incidents() {
    let mail = ScriptedSink::new("mail", |_| Ok(()));
    let fixture = SocFixture::start(as_sinks(&[&mail])).await;
    for number in 1..=20 {
        fixture.raise_alert(number, &format!("user{number}"), Severity::High).await;
    }
    tokio::time::sleep(Duration::from_secs(7_200)).await;
    let rota = "\n[[schedule]]\nname = \"primary\"\ntime_zone = \"UTC\"\n[[schedule.layer]]\nmembers = [\"ann\"]\n\
                from = \"2000-01-01\"\nhand_over = \"09:00\"\nevery_days = 7\n";
    let policy = policy_toml("low", "\"schedule:primary\"", "fallback = [\"person:bob\"]\n");
    fixture.apply_policy(&policy.replacen("[[policy]]", &format!("{rota}[[policy]]"), 1)).await;
    wait_for("all pages are sent", async || (fixture.page_count("taken") == 20).then_some(())).await;
    assert_eq!(mail.paged_recipients(), ["ann@example.org"]);
    let notification = mail.accepted(Topic::Page).remove(0);
    let body: serde_json::Value = serde_json::from_str(&notification.body).unwrap();
    assert!(notification.subject.contains("and 19 more incidents: acknowledge within 10m"), "{}", notification.subject);
    assert_eq!((&body["person"], &body["round"], &body["step"]), (&"ann".into(), &1.into(), &1.into()));
    let listed_incidents: std::collections::BTreeSet<String> =
        body["also"].as_array().unwrap().iter().map(|entry| entry["incident"].to_string()).collect();
    assert_eq!(listed_incidents.len(), 19);
}

// Invariant (incidents): A rejected notification is kept, and a rejected page is in the timeline.
#[tokio::test(start_paused = true)]
async fn on_call_page_rejected_by_sink_can_be_replayed() {
    let mail = ScriptedSink::new("mail", |notification| match notification.topic {
        Topic::Page => Err(SinkError::Permanent("550 no such user".into())),
        _ => Ok(()),
    });
    let fixture = SocFixture::start(as_sinks(&[&mail])).await;
    fixture.apply_policy(&policy_toml("low", "\"person:ann\"", "")).await;
    let id = fixture.raise_alert(1, "mallory", Severity::High).await;
    let rejected_notifications = || load_rejected(&fixture.node, Some("mail")).unwrap();
    let rejected: RejectedNotification =
        wait_for("the page is rejected", async || rejected_notifications().pop()).await;
    assert_eq!((rejected.reason.as_str(), rejected.topic), ("550 no such user", Topic::Page));
    let not_sent = fixture.history_texts(id, "not_notified").await;
    assert_eq!(not_sent, ["person:ann: mail: 550 no such user"]);
    assert_eq!((fixture.page_count("queued"), fixture.page_count("refused"), fixture.page_count("taken")), (1, 1, 0));
    mail.respond_with(|_| Ok(()));
    let selection = |keys| NotificationSelection { sink: "mail".into(), keys };
    let unknown = selection(Some(vec!["page/none".into()]));
    assert!(fixture.topics.incidents.replay_notifications(&fixture.requester, unknown).await.is_err());
    let replayed = fixture.topics.incidents.replay_notifications(&fixture.requester, selection(None)).await.unwrap();
    assert_eq!(replayed.count, 1);
    wait_for("ann is paged", async || (mail.paged_recipients() == ["ann@example.org"]).then_some(())).await;
    wait_for("the letter is gone", async || rejected_notifications().is_empty().then_some(())).await;
    assert_eq!(mail.accepted(Topic::Page)[0].key, rejected.key, "the replay keeps the key");
}

#[tokio::test(start_paused = true)]
async fn notification_stays_queued_if_delivery_failure_cannot_be_recorded() {
    let mail = ScriptedSink::new("mail", |_| Ok(()));
    let fixture = SocFixture::start(as_sinks(&[&mail])).await;
    fixture.apply_policy(&policy_toml("low", "\"person:ann\"", "")).await;
    let state_store = fixture
        .node
        .world
        .engine
        .state_store(&format!("data-{}", fixture.node.home_group_id().get()), &keys::KEYSPACES);
    let state_store = state_store.unwrap();
    // The record of a rejected notification, which cannot be decoded.
    let broken_key = keys::record(TenantId::PLATFORM, platform::REJECTED_NOTIFICATIONS, "mail/a");
    let key = broken_key.clone();
    let disk = Arc::clone(&state_store);
    mail.respond_with(move |notification| match notification.topic {
        Topic::Page => {
            let mut batch = Batch::default();
            batch.put(keys::DATA, key.clone(), b"?".as_slice());
            disk.write(batch).unwrap();
            Err(SinkError::Permanent("550 no such user".into()))
        }
        _ => Ok(()),
    });
    fixture.raise_alert(1, "mallory", Severity::High).await;
    let waiting = || fixture.node.home_group().machine.task_rows("sink/mail/calls", b"w").unwrap();
    wait_for("the page is in the stored queue", async || (waiting().len() == 1).then_some(())).await;
    mail.respond_with(|_| Err(SinkError::Permanent("550 no such user".into())));
    let mut batch = Batch::default();
    batch.delete(keys::DATA, broken_key);
    state_store.write(batch).unwrap();
    let rejected_notifications = || load_rejected(&fixture.node, Some("mail")).unwrap();
    let is_page = |rejected: &RejectedNotification| rejected.topic == Topic::Page;
    wait_for("the rejected page is stored", async || rejected_notifications().iter().any(is_page).then_some(())).await;
    wait_for("the stored queue is empty", async || waiting().is_empty().then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn rejected_notifications_can_be_dropped() {
    let hook = ScriptedSink::new("hook", |_| Err(SinkError::Permanent("answer 400".into())));
    let fixture = SocFixture::start(as_sinks(&[&hook])).await;
    fixture.raise_alert(1, "mallory", Severity::High).await;
    // One notification is about the alert, the other about its new incident.
    wait_for("both are refused", async || (load_rejected(&fixture.node, None).unwrap().len() == 2).then_some(())).await;
    let selection = NotificationSelection { sink: "hook".into(), keys: None };
    assert_eq!(fixture.topics.incidents.drop_notifications(&fixture.requester, selection).await.unwrap().count, 2);
    assert!(load_rejected(&fixture.node, None).unwrap().is_empty());
}

// Invariant (incidents): Pages that no sink accepted in time, and escalations that nobody acknowledges, are reported.
#[tokio::test(start_paused = true)]
async fn undelivered_on_call_page_and_exhausted_escalation_are_reported() {
    let file = ScriptedSink::file();
    let fixture = SocFixture::start(as_sinks(&[&file])).await;
    let warnings = fixture.apply_policy(&policy_toml("low", "\"person:ann\"", "")).await;
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].contains("no fallback") && warnings[1].contains("person:ann"), "{warnings:?}");
    let id = fixture.raise_alert(1, "mallory", Severity::High).await;
    wait_for("the page is in the file", async || (!file.paged_recipients().is_empty()).then_some(())).await;
    tokio::time::sleep(Duration::from_secs(301)).await;
    wait_for("the page times out", async || (fixture.page_count("untold") == 1).then_some(())).await;
    assert_eq!(fixture.history_texts(id, "not_notified").await, ["person:ann: no sink took it in time"]);
    assert_eq!((fixture.page_count("taken"), fixture.page_count("exhausted")), (0, 0));
    tokio::time::sleep(Duration::from_secs(300)).await;
    wait_for("the escalation is exhausted", async || (fixture.page_count("exhausted") > 0).then_some(())).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!((fixture.page_count("exhausted"), fixture.page_count("untold")), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn deadline_reminders_are_all_sent_regardless_of_severity() {
    let mail = ScriptedSink::new("mail", |_| Ok(()));
    let fixture = SocFixture::start(as_sinks(&[&mail])).await;
    let id = fixture.raise_alert(1, "mallory", Severity::Medium).await;
    let now_ms = fixture.node.now_ms();
    for number in 0..64 {
        let start = StartDeadline {
            clock: DeadlineKind::ProcessorNotice,
            subject: format!("tenant {number}"),
            aware_ms: Some(now_ms - 13 * 3_600_000),
            limit_hours: None,
            why: None,
        };
        fixture.apply_action(id, IncidentAction::StartDeadline(start)).await;
    }
    let duplicated_targets = "\"team:soc\", \"person:carl\", \"person:carl\"";
    fixture.apply_policy(&policy_toml("critical", duplicated_targets, "fallback = [\"person:bob\"]\n")).await;
    wait_for("all are reminded", async || (mail.paged_recipients().len() == 192).then_some(())).await;
    let stored = fixture.node.json_records::<Notification>(platform::NOTIFICATIONS, "reminder/").unwrap();
    assert_eq!((stored.len(), fixture.page_count("reminded"), fixture.page_count("queued")), (192, 192, 0));
}
