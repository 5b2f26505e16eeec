//! Tests that a page reaches its recipient, or that the failure is recorded.

use super::fixture::until;
use super::soc::{Fixture, Scripted};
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

fn policy(severity: &str, notify: &str, rest: &str) -> String {
    format!(
        "{PEOPLE}[[policy]]\nname = \"all\"\nseverity_min = \"{severity}\"\n{rest}\
         [[policy.step]]\nnotify = [{notify}]\nacknowledge_within = \"10m\"\n"
    )
}

fn sinks(sinks: &[&Arc<Scripted>]) -> Vec<Arc<dyn Sink>> {
    sinks.iter().map(|sink| Arc::clone(sink) as Arc<dyn Sink>).collect()
}

fn is_for(notice: &Notification, who: &str) -> bool {
    notice.to.iter().any(|to| to.starts_with(who))
}

fn full(notice: &Notification) -> Result<(), SinkError> {
    if is_for(notice, "ann") { Err(SinkError::TemporaryForItem("452 mailbox full".into())) } else { Ok(()) }
}

// Invariant (incidents): An acknowledgement stops pages that wait.
#[tokio::test(start_paused = true)]
async fn a_full_mailbox_keeps_nobody_else_waiting_and_an_acknowledgement_stops_what_waits() {
    let mail = Scripted::new("mail", full);
    let fixture = Fixture::start(sinks(&[&mail])).await;
    fixture.policy(&policy("low", "\"team:soc\"", "fallback = [\"person:bob\"]\n")).await;
    let id = fixture.happens(1, "mallory", Severity::High).await;
    until("bob is paged", async || mail.called().contains(&"bob@example.org".into()).then_some(())).await;
    fixture.operation(id, IncidentAction::Acknowledge).await;
    mail.answers(|_| Ok(()));
    until("ann's page is withdrawn", async || (fixture.pages("withdrawn") > 0).then_some(())).await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert_eq!(mail.called(), ["bob@example.org"]);
    assert_eq!((fixture.pages("queued"), fixture.pages("taken"), fixture.pages("withdrawn")), (2, 1, 1));
    let not_sent = fixture.operations(id, "not_notified").await;
    assert_eq!(not_sent, ["team:soc/ann: somebody has acknowledged in the meantime"]);
}

#[tokio::test(start_paused = true)]
async fn calls_wait_for_nothing_else_that_is_told() {
    let mail = Scripted::new("mail", |notice| match notice.topic {
        Topic::Page => Ok(()),
        _ => Err(SinkError::Temporary("busy".into())),
    });
    let fixture = Fixture::start(sinks(&[&mail])).await;
    fixture.policy(&policy("low", "\"person:ann\"", "")).await;
    for number in 1..20 {
        fixture.happens(number, &format!("user{number}"), Severity::High).await;
    }
    until("all pages are sent", async || (fixture.pages("taken") == 19).then_some(())).await;
    assert!(mail.taken(Topic::Alert).is_empty());
    mail.answers(|_| Ok(()));
    until("the alerts are sent", async || (mail.taken(Topic::Alert).len() == 19).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn a_first_policy_calls_once_about_many_incidents_and_names_whom_it_calls() {
    let mail = Scripted::new("mail", |_| Ok(()));
    let fixture = Fixture::start(sinks(&[&mail])).await;
    for number in 1..=20 {
        fixture.happens(number, &format!("user{number}"), Severity::High).await;
    }
    tokio::time::sleep(Duration::from_secs(7_200)).await;
    let rota = "\n[[schedule]]\nname = \"primary\"\ntime_zone = \"UTC\"\n[[schedule.layer]]\nmembers = [\"ann\"]\n\
                from = \"2000-01-01\"\nhand_over = \"09:00\"\nevery_days = 7\n";
    let policy = policy("low", "\"schedule:primary\"", "fallback = [\"person:bob\"]\n");
    fixture.policy(&policy.replacen("[[policy]]", &format!("{rota}[[policy]]"), 1)).await;
    until("all pages are sent", async || (fixture.pages("taken") == 20).then_some(())).await;
    assert_eq!(mail.called(), ["ann@example.org"]);
    let notice = mail.taken(Topic::Page).remove(0);
    let body: serde_json::Value = serde_json::from_str(&notice.body).unwrap();
    assert!(notice.subject.contains("and 19 more incidents: acknowledge within 10m"), "{}", notice.subject);
    assert_eq!((&body["person"], &body["round"], &body["step"]), (&"ann".into(), &1.into(), &1.into()));
    let told: std::collections::BTreeSet<String> =
        body["also"].as_array().unwrap().iter().map(|one| one["incident"].to_string()).collect();
    assert_eq!(told.len(), 19);
}

// Invariant (incidents): A rejected notification is kept, and a rejected page is in the timeline.
#[tokio::test(start_paused = true)]
async fn a_refused_call_is_kept_stands_in_the_timeline_and_is_told_again_when_somebody_says_so() {
    let mail = Scripted::new("mail", |notice| match notice.topic {
        Topic::Page => Err(SinkError::Permanent("550 no such user".into())),
        _ => Ok(()),
    });
    let fixture = Fixture::start(sinks(&[&mail])).await;
    fixture.policy(&policy("low", "\"person:ann\"", "")).await;
    let id = fixture.happens(1, "mallory", Severity::High).await;
    let letters = || load_rejected(&fixture.node, Some("mail")).unwrap();
    let letter: RejectedNotification = until("the page is rejected", async || letters().pop()).await;
    assert_eq!((letter.reason.as_str(), letter.topic), ("550 no such user", Topic::Page));
    let not_sent = fixture.operations(id, "not_notified").await;
    assert_eq!(not_sent, ["person:ann: mail: 550 no such user"]);
    assert_eq!((fixture.pages("queued"), fixture.pages("refused"), fixture.pages("taken")), (1, 1, 0));
    mail.answers(|_| Ok(()));
    let chosen = |keys| NotificationSelection { sink: "mail".into(), keys };
    let unknown = chosen(Some(vec!["page/none".into()]));
    assert!(fixture.topics.incidents.replay_notifications(&fixture.who, unknown).await.is_err());
    let done = fixture.topics.incidents.replay_notifications(&fixture.who, chosen(None)).await.unwrap();
    assert_eq!(done.count, 1);
    until("ann is paged", async || (mail.called() == ["ann@example.org"]).then_some(())).await;
    until("the letter is gone", async || letters().is_empty().then_some(())).await;
    assert_eq!(mail.taken(Topic::Page)[0].key, letter.key, "the replay keeps the key");
}

#[tokio::test(start_paused = true)]
async fn what_was_refused_and_cannot_be_kept_yet_is_not_only_in_memory() {
    let mail = Scripted::new("mail", |_| Ok(()));
    let fixture = Fixture::start(sinks(&[&mail])).await;
    fixture.policy(&policy("low", "\"person:ann\"", "")).await;
    let space = fixture
        .node
        .world
        .engine
        .state_store(&format!("data-{}", fixture.node.home_group_id().get()), &keys::KEYSPACES);
    let space = space.unwrap();
    // The record of a rejected notification, which cannot be decoded.
    let broken = keys::record(TenantId::PLATFORM, platform::REJECTED_NOTIFICATIONS, "mail/a");
    let key = broken.clone();
    let disk = Arc::clone(&space);
    mail.answers(move |notice| match notice.topic {
        Topic::Page => {
            let mut batch = Batch::default();
            batch.put(keys::DATA, key.clone(), b"?".as_slice());
            disk.write(batch).unwrap();
            Err(SinkError::Permanent("550 no such user".into()))
        }
        _ => Ok(()),
    });
    fixture.happens(1, "mallory", Severity::High).await;
    let waiting = || fixture.node.home_group().machine.task_rows("sink/mail/calls", b"w").unwrap();
    until("the page is in the stored queue", async || (waiting().len() == 1).then_some(())).await;
    mail.answers(|_| Err(SinkError::Permanent("550 no such user".into())));
    let mut batch = Batch::default();
    batch.delete(keys::DATA, broken);
    space.write(batch).unwrap();
    let letters = || load_rejected(&fixture.node, Some("mail")).unwrap();
    let is_call = |letter: &RejectedNotification| letter.topic == Topic::Page;
    until("the rejected page is stored", async || letters().iter().any(is_call).then_some(())).await;
    until("the stored queue is empty", async || waiting().is_empty().then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn what_was_refused_can_be_dropped() {
    let hook = Scripted::new("hook", |_| Err(SinkError::Permanent("answer 400".into())));
    let fixture = Fixture::start(sinks(&[&hook])).await;
    fixture.happens(1, "mallory", Severity::High).await;
    // One notification is about the alert, the other about its new incident.
    until("both are refused", async || (load_rejected(&fixture.node, None).unwrap().len() == 2).then_some(())).await;
    let chosen = NotificationSelection { sink: "hook".into(), keys: None };
    assert_eq!(fixture.topics.incidents.drop_notifications(&fixture.who, chosen).await.unwrap().count, 2);
    assert!(load_rejected(&fixture.node, None).unwrap().is_empty());
}

// Invariant (incidents): Pages that no sink accepted in time, and escalations that nobody acknowledges, are reported.
#[tokio::test(start_paused = true)]
async fn a_call_that_no_sink_takes_in_time_is_said_and_so_is_that_nobody_answers_without_a_fallback() {
    let file = Scripted::file();
    let fixture = Fixture::start(sinks(&[&file])).await;
    let warnings = fixture.policy(&policy("low", "\"person:ann\"", "")).await;
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].contains("no fallback") && warnings[1].contains("person:ann"), "{warnings:?}");
    let id = fixture.happens(1, "mallory", Severity::High).await;
    until("the page is in the file", async || (!file.called().is_empty()).then_some(())).await;
    tokio::time::sleep(Duration::from_secs(301)).await;
    until("the page times out", async || (fixture.pages("untold") == 1).then_some(())).await;
    assert_eq!(fixture.operations(id, "not_notified").await, ["person:ann: no sink took it in time"]);
    assert_eq!((fixture.pages("taken"), fixture.pages("exhausted")), (0, 0));
    tokio::time::sleep(Duration::from_secs(300)).await;
    until("the escalation is exhausted", async || (fixture.pages("exhausted") > 0).then_some(())).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!((fixture.pages("exhausted"), fixture.pages("untold")), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_hundred_reminders_and_more_at_once_are_all_told_whatever_the_policy_is_for() {
    let mail = Scripted::new("mail", |_| Ok(()));
    let fixture = Fixture::start(sinks(&[&mail])).await;
    let id = fixture.happens(1, "mallory", Severity::Medium).await;
    let now_ms = fixture.node.now_ms();
    for number in 0..64 {
        let start = StartDeadline {
            clock: DeadlineKind::ProcessorNotice,
            subject: format!("tenant {number}"),
            aware_ms: Some(now_ms - 13 * 3_600_000),
            limit_hours: None,
            why: None,
        };
        fixture.operation(id, IncidentAction::StartDeadline(start)).await;
    }
    let twice = "\"team:soc\", \"person:carl\", \"person:carl\"";
    fixture.policy(&policy("critical", twice, "fallback = [\"person:bob\"]\n")).await;
    until("all are reminded", async || (mail.called().len() == 192).then_some(())).await;
    let stored = fixture.node.json_records::<Notification>(platform::NOTIFICATIONS, "reminder/").unwrap();
    assert_eq!((stored.len(), fixture.pages("reminded"), fixture.pages("queued")), (192, 192, 0));
}
