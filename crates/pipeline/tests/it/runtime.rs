//! Tests of running topologies: acknowledgement across all sinks, backpressure, dead letters and their replay, disk
//! buffers, and stopping.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;
use encryption::FileCipher;

use async_trait::async_trait;
use events::{RawEvent, SourceKind};
use parking_lot::Mutex;
use pipeline::dead_letter::{self, LetterOperation, LetterOperationKind};
use pipeline::runtime::{BuiltinSink, DeadLetterHooks, Pipeline, Sinks, dead_letters_folder};
use pipeline::sink::{Notification, NotificationFilter, Sink, SinkError};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use support::TEST_TIMEOUT;
use support::feed::{self, Feed, wait_for_ack};
use tokio::sync::{Notify, oneshot};

/// A sink whose content tests can inspect. It can refuse events temporarily, or those that contain a word permanently.
#[derive(Default)]
struct SinkRecorder {
    bodies: Mutex<Vec<String>>,
    owners: Mutex<Vec<String>>,
    is_closed: Mutex<bool>,
    rejected_word: Mutex<Option<&'static str>>,
    filter: Mutex<Option<NotificationFilter>>,
    panics_next: Mutex<bool>,
    changed: Notify,
}

impl SinkRecorder {
    async fn wait_for(&self, count: usize) -> Vec<String> {
        let waiting = async {
            loop {
                let changed = self.changed.notified();
                if self.bodies.lock().len() >= count {
                    return self.bodies.lock().clone();
                }
                changed.await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, waiting).await.expect("the events arrive in time")
    }
    fn receive(&self, body: &str) -> Result<(), SinkError> {
        assert!(!std::mem::take(&mut *self.panics_next.lock()), "the sink panics as scripted");
        if *self.is_closed.lock() {
            return Err(SinkError::Temporary("closed".into()));
        }
        if self.rejected_word.lock().is_some_and(|word| body.contains(word)) {
            return Err(SinkError::Permanent("rejected word".into()));
        }
        self.bodies.lock().push(body.to_owned());
        self.changed.notify_waiters();
        self.changed.notify_one();
        Ok(())
    }
}

struct ExternalSink(Arc<SinkRecorder>);
#[async_trait]
impl Sink for ExternalSink {
    fn name(&self) -> &str {
        "outside"
    }
    fn accepts(&self, notification: &Notification) -> bool {
        self.0.filter.lock().as_ref().is_none_or(|filter| filter.matches(notification))
    }
    async fn deliver_with_owners(
        &self,
        owners: &[String],
        notifications: &[Notification],
    ) -> (usize, Result<(), SinkError>) {
        self.0.owners.lock().extend_from_slice(owners);
        self.deliver(notifications).await
    }
    fn check_tenant(&self, tenant: &str) -> Result<(), String> {
        if tenant == "closed" { Err("not instructed".into()) } else { Ok(()) }
    }
    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
        for (accepted, notification) in notifications.iter().enumerate() {
            if let Err(error) = self.0.receive(&notification.body) {
                return (accepted, Err(error));
            }
        }
        (notifications.len(), Ok(()))
    }
}

struct DetectorLog(Arc<SinkRecorder>);
#[async_trait]
impl BuiltinSink for DetectorLog {
    async fn append(&self, _tenant: &str, events: Vec<RawEvent>) -> Result<(), SinkError> {
        for event in events {
            self.0.receive(&String::from_utf8_lossy(&event.bytes))?;
        }
        Ok(())
    }
}

/// A log that ignores duplicates as the region's log does: events of a stream whose position is not after the last one.
#[derive(Default)]
struct DeduplicatingLog {
    next_sequences: Mutex<BTreeMap<Arc<str>, u64>>,
    recorder: Arc<SinkRecorder>,
    tenants: Mutex<BTreeSet<String>>,
}

#[async_trait]
impl BuiltinSink for DeduplicatingLog {
    async fn append(&self, tenant: &str, events: Vec<RawEvent>) -> Result<(), SinkError> {
        self.tenants.lock().insert(tenant.to_owned());
        for event in events {
            let position = event.position.expect("the source has positions");
            let mut next = self.next_sequences.lock();
            let next = next.entry(position.stream).or_default();
            if position.sequence >= *next {
                *next = position.sequence + 1;
                self.recorder.receive(&String::from_utf8_lossy(&event.bytes))?;
            }
        }
        Ok(())
    }
}

struct PipelineFixture {
    pipeline: Pipeline,
    feed: Feed,
    outside: Arc<SinkRecorder>,
    copy: Arc<SinkRecorder>,
    log: Arc<SinkRecorder>,
    hooks: Arc<RecordingHooks>,
}

/// The recorded operations on dead letters.
#[derive(Default)]
struct RecordingHooks {
    operations: Mutex<Vec<LetterOperation>>,
    changed: Notify,
}

#[async_trait]
impl DeadLetterHooks for RecordingHooks {
    async fn audit(&self, operation: &LetterOperation) -> bool {
        self.operations.lock().push(operation.clone());
        self.changed.notify_one();
        true
    }

    fn cutoff_ms(&self, _: &str) -> u64 {
        0
    }
}

async fn start(folder: &Path, text: &str) -> PipelineFixture {
    let log = Arc::<SinkRecorder>::default();
    start_with_detector(folder, text, Arc::clone(&log), Arc::new(DetectorLog(log))).await
}

async fn start_with_detector(
    folder: &Path,
    text: &str,
    log: Arc<SinkRecorder>,
    detector: Arc<dyn BuiltinSink>,
) -> PipelineFixture {
    let outside = Arc::<SinkRecorder>::default();
    let copy = Arc::<SinkRecorder>::default();
    let sink = |recorder: &Arc<SinkRecorder>| Arc::new(ExternalSink(Arc::clone(recorder))) as Arc<dyn Sink>;
    let sinks = Sinks::from([("outside".into(), sink(&outside)), ("copy".into(), sink(&copy))]);
    let hooks = Arc::<RecordingHooks>::default();
    let (mut host, feed) = feed::test_host(folder, sinks);
    host.builtin_sinks = BTreeMap::from([("detector".into(), detector)]);
    host.dead_letter_hooks = Some(Arc::clone(&hooks) as Arc<dyn DeadLetterHooks>);
    let pipeline = Pipeline::start(&feed::valid_topology(folder, text), host).await.unwrap();
    PipelineFixture { pipeline, feed, outside, copy, log, hooks }
}

impl PipelineFixture {
    /// Sends lines as one batch. The returned receiver is notified when they are durable.
    async fn send(&self, lines: &[&str]) -> oneshot::Receiver<()> {
        self.feed.send(SourceKind::Ndjson, 0, lines).await
    }
}

/// Waits until a condition holds that depends on another task.
async fn wait_until(mut condition: impl FnMut() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, waiting).await.expect("the condition holds in time");
}

const TWO_SINKS: &str = "
[transforms.json]
type = 'parse'
inputs = ['audit']
format = 'json'
[sinks.outside]
type = 'directory'
folder = 'unused'
inputs = ['json']
[sinks.copy]
type = 'directory'
folder = 'copy'
inputs = ['json']
";

#[tokio::test]
async fn batch_is_acknowledged_only_after_all_sinks_accept_it() {
    let folder = tempfile::tempdir().unwrap();
    let fixture = start(folder.path(), TWO_SINKS).await;
    *fixture.outside.is_closed.lock() = true;
    let mut ack = fixture.send(&[r#"{"n":1}"#]).await;
    fixture.copy.wait_for(1).await;
    assert!(ack.try_recv().is_err(), "one branch is not durable");
    wait_until(|| fixture.pipeline.monitor().status().components["outside"].retries > 0).await;
    *fixture.outside.is_closed.lock() = false;
    wait_for_ack(ack).await.unwrap();
    assert_eq!(fixture.outside.wait_for(1).await, [r#"{"n":1}"#]);
    let counts = fixture.pipeline.monitor().status().components;
    assert_eq!((counts["audit"].received, counts["json"].sent, counts["outside"].sent), (1, 1, 1));
    assert_eq!(counts["outside"].buffered_events, 0);
    assert!(fixture.pipeline.stop().await);
}

// Invariant (detection): Events held by a failed sink are not acknowledged.
#[tokio::test]
async fn panicked_sink_restarts_without_acknowledging_its_batch() {
    let folder = tempfile::tempdir().unwrap();
    let fixture = start(folder.path(), TWO_SINKS).await;
    *fixture.outside.panics_next.lock() = true;
    let ack = fixture.send(&[r#"{"n":1}"#]).await;
    wait_for_ack(ack).await.unwrap_err();
    let monitor = fixture.pipeline.monitor();
    let ack = fixture.send(&[r#"{"n":2}"#]).await;
    wait_for_ack(ack).await.unwrap();
    assert_eq!(fixture.outside.wait_for(1).await, [r#"{"n":2}"#]);
    let counts = monitor.status().components;
    assert_eq!((counts["outside"].restarts, counts["outside"].running, counts["copy"].restarts), (1, 1, 0));
    assert!(monitor.failed_components().is_empty());
    fixture.pipeline.stop().await;
}

#[tokio::test]
async fn panicked_sink_gets_events_again_from_disk_buffer() {
    let folder = tempfile::tempdir().unwrap();
    let text =
        "[sinks.copy]\ntype = 'directory'\nfolder = 'copy'\ninputs = ['audit']\nbuffer = { max_bytes = 1048576 }\n";
    let fixture = start(folder.path(), text).await;
    *fixture.copy.panics_next.lock() = true;
    wait_for_ack(fixture.send(&[r#"{"n":1}"#]).await).await.unwrap();
    assert!(fixture.copy.wait_for(1).await[0].contains(r#"\"n\":1"#));
    fixture.pipeline.stop().await;
}

#[tokio::test]
async fn rejected_events_become_replayable_dead_letters() {
    let folder = tempfile::tempdir().unwrap();
    let fixture = start(folder.path(), TWO_SINKS).await;
    *fixture.outside.rejected_word.lock() = Some("bad");
    let ack = fixture.send(&["no json", r#"{"n":"bad"}"#, r#"{"n":"good"}"#]).await;
    wait_for_ack(ack).await.unwrap();
    assert_eq!(fixture.outside.wait_for(1).await, [r#"{"n":"good"}"#]);
    let letters = dead_letter::list(&dead_letters_folder(folder.path()), &FileCipher::plain()).unwrap().0;
    let codes: Vec<_> = letters.iter().map(|(_, letter)| (&*letter.component, letter.code.as_str())).collect();
    assert_eq!(codes, [("json", "not_json"), ("outside", "sink_refused")]);
    *fixture.outside.rejected_word.lock() = None;
    dead_letter::replay(&dead_letters_folder(folder.path()), &FileCipher::plain(), &letters[1..], "ann").unwrap();
    assert_eq!(fixture.outside.wait_for(2).await[1], r#"{"n":"bad"}"#);
    assert_eq!(
        fixture.copy.wait_for(2).await.len(),
        2,
        "the replay went to the sink that refused it, and nowhere else"
    );
    assert_eq!(dead_letter::list(&dead_letters_folder(folder.path()), &FileCipher::plain()).unwrap().0.len(), 1);
    tokio::time::timeout(TEST_TIMEOUT, fixture.hooks.changed.notified()).await.expect("the replay is audited");
    let operations = fixture.hooks.operations.lock().clone();
    assert_eq!(
        (operations.len(), operations[0].kind, operations[0].count, &*operations[0].by),
        (1, LetterOperationKind::Replay, 1, "ann")
    );
    fixture.pipeline.stop().await;
}

#[tokio::test]
async fn full_queue_blocks_source_without_loss() {
    let folder = tempfile::tempdir().unwrap();
    let fixture = start(folder.path(), TWO_SINKS).await;
    *fixture.outside.is_closed.lock() = true;
    let lines: Vec<String> = (0..512).map(|n| format!("{{\"n\":{n}}}")).collect();
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    let mut acks = Vec::new();
    let mut is_blocked = false;
    for _ in 0..200 {
        let sent = tokio::time::timeout(Duration::from_millis(500), fixture.send(&lines)).await;
        match sent {
            Ok(done) => acks.push(done),
            Err(_) => {
                is_blocked = true;
                break;
            }
        }
    }
    assert!(is_blocked, "200 batches of 512 events do not fit");
    let counts = fixture.pipeline.monitor().status().components;
    assert!(counts["outside"].buffered_events <= 8_192 && counts["outside"].dropped == 0);
    *fixture.outside.is_closed.lock() = false;
    let count = acks.len();
    for ack in acks {
        wait_for_ack(ack).await.unwrap();
    }
    fixture.outside.wait_for(count * 512).await;
    assert!(fixture.pipeline.monitor().status().components["outside"].waited_us > 0);
    // After the stop, no events are in transit.
    fixture.pipeline.stop().await;
    let mut deliveries: BTreeMap<String, usize> = BTreeMap::new();
    fixture.outside.bodies.lock().iter().for_each(|body| *deliveries.entry(body.clone()).or_default() += 1);
    assert_eq!(deliveries, lines.iter().map(|line| ((*line).to_owned(), count)).collect());
}

#[tokio::test]
async fn buffered_events_are_acknowledged_and_survive_restart() {
    let folder = tempfile::tempdir().unwrap();
    let text =
        "[sinks.copy]\ntype = 'directory'\nfolder = 'copy'\ninputs = ['audit']\nbuffer = { max_bytes = 1048576 }\n";
    let fixture = start(folder.path(), text).await;
    *fixture.copy.is_closed.lock() = true;
    wait_for_ack(fixture.send(&[r#"{"n":1}"#, r#"{"n":2}"#]).await).await.unwrap();
    assert_eq!(fixture.pipeline.monitor().status().components["copy"].buffered_events, 2);
    fixture.pipeline.stop().await;
    let fixture = start(folder.path(), text).await;
    let bodies = fixture.copy.wait_for(2).await;
    assert!(bodies[0].contains(r#"\"n\":1"#) && bodies[1].contains(r#"\"n\":2"#), "{bodies:?}");
    fixture.pipeline.stop().await;
}

#[tokio::test]
async fn stopping_pipeline_drains_batches_in_flight() {
    let folder = tempfile::tempdir().unwrap();
    let fixture = start(folder.path(), TWO_SINKS).await;
    let ack = fixture.send(&[r#"{"n":1}"#]).await;
    // This returns when there is room for the batch, so the source has passed on the one before.
    let second = fixture.send(&[r#"{"n":2}"#]).await;
    let third = fixture.send(&[r#"{"n":3}"#]).await;
    assert!(fixture.pipeline.stop().await);
    wait_for_ack(ack).await.unwrap();
    for (index, ack) in [second, third].into_iter().enumerate() {
        // Each batch is either durable or not acknowledged.
        let is_done = wait_for_ack(ack).await.is_ok();
        assert_eq!(is_done, fixture.outside.bodies.lock().len() > index + 1);
    }
}

#[tokio::test]
async fn file_source_resumes_after_pipeline_restart() {
    let folder = tempfile::tempdir().unwrap();
    let text = "[sources.lines]\ntype = 'file'\npaths = ['in.log']\nformat = 'ndjson'\npoll_milliseconds = 10\n";
    std::fs::write(folder.path().join("in.log"), "{\"n\":1}\n{\"n\":2}\n").unwrap();
    let fixture = start(folder.path(), text).await;
    assert_eq!(fixture.log.wait_for(2).await, [r#"{"n":1}"#, r#"{"n":2}"#]);
    assert!(fixture.pipeline.stop().await);
    let mut file = std::fs::OpenOptions::new().append(true).open(folder.path().join("in.log")).unwrap();
    std::io::Write::write_all(&mut file, b"{\"n\":3}\n").unwrap();
    let fixture = start(folder.path(), text).await;
    let after = fixture.log.wait_for(1).await;
    // Delivery is at least once: events whose acknowledgement was not stored yet may come again with the same
    // positions.
    assert_eq!(after.last().unwrap(), r#"{"n":3}"#);
    fixture.pipeline.stop().await;
}

/// A topology with three paths: one for half of the events, one for the other half, and one for all. All of them lead
/// to the detector.
const MERGING_PATHS: &str = "
[sources.lines]
type = 'file'
paths = ['in.log']
format = 'ndjson'
poll_milliseconds = 10
tenant = 'acme'
[transforms.json]
type = 'parse'
inputs = ['lines']
format = 'json'
[transforms.kinds]
type = 'route'
inputs = ['json']
ways = { even = { kind = 'even' } }
[transforms.evens]
type = 'filter'
inputs = ['kinds.even']
where = { kind = 'even' }
[transforms.copies]
type = 'redact'
inputs = ['json']
mask = ['kind']
[sinks.detector]
inputs = ['evens', 'kinds.unmatched', 'copies']
buffer = { max_bytes = 16777216 }
";

#[tokio::test]
async fn reread_events_arrive_exactly_once_when_pipeline_branches_merge() {
    const EVENTS: usize = 2_000;
    let folder = tempfile::tempdir().unwrap();
    let lines: String = (0..EVENTS)
        .map(|n| format!("{{\"n\":{n},\"kind\":\"{}\"}}\n", if n % 2 == 0 { "even" } else { "odd" }))
        .collect();
    std::fs::write(folder.path().join("in.log"), lines).unwrap();
    let log = Arc::new(DeduplicatingLog::default());
    for _ in 0..2 {
        let detector = Arc::clone(&log) as Arc<dyn BuiltinSink>;
        let fixture = start_with_detector(folder.path(), MERGING_PATHS, Arc::clone(&log.recorder), detector).await;
        log.recorder.wait_for(2 * EVENTS).await;
        let all_sent = async {
            while fixture.pipeline.monitor().status().components["detector"].sent < 2 * EVENTS as u64 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, all_sent).await.expect("all events are sent");
        assert!(fixture.pipeline.stop().await);
        // Deletes the checkpoint, so that the source reads everything again.
        std::fs::remove_dir_all(folder.path().join("sources")).unwrap();
    }
    let bodies = log.recorder.bodies.lock();
    assert_eq!(bodies.len(), 2 * EVENTS, "nothing twice");
    assert_eq!(bodies.iter().collect::<BTreeSet<_>>().len(), 2 * EVENTS, "and all of it");
    assert_eq!(*log.tenants.lock(), BTreeSet::from(["acme".to_owned()]));
}

#[tokio::test]
async fn event_that_detection_cannot_parse_becomes_dead_letter() {
    let folder = tempfile::tempdir().unwrap();
    let text = "[sources.lines]\ntype = 'file'\npaths = ['in.log']\nformat = 'ndjson'\npoll_milliseconds = 10\n";
    let lines = "not json\n{\"time\":\"soon\"}\n{\"n\":1}\n";
    std::fs::write(folder.path().join("in.log"), lines).unwrap();
    let fixture = start(folder.path(), text).await;
    assert_eq!(fixture.log.wait_for(2).await, [r#"{"time":"soon"}"#, r#"{"n":1}"#]);
    let letters = dead_letter::list(&dead_letters_folder(folder.path()), &FileCipher::plain()).unwrap().0;
    let codes: Vec<_> = letters.iter().map(|(_, letter)| (&*letter.component, letter.code.as_str())).collect();
    assert_eq!(codes, [("detector", "not_json")]);
    assert_eq!(fixture.pipeline.monitor().status().components["detector"].dead_lettered, 1);
    fixture.pipeline.stop().await;
}

// Invariant (tenants): A sink for one tenant receives nothing of others.
#[tokio::test]
async fn sink_with_tenant_filter_receives_only_that_tenants_events() {
    let folder = tempfile::tempdir().unwrap();
    let text = "
[sinks.outside]
type = 'directory'
folder = 'unused'
inputs = ['audit']
[sinks.copy]
type = 'directory'
folder = 'copy'
inputs = ['audit']
";
    let filter: NotificationFilter = toml::from_str("tenants = ['acme']\nseverity_min = 'low'").unwrap();
    let fixture = start(folder.path(), text).await;
    *fixture.outside.filter.lock() = Some(filter);
    let entry = |tenant: &str, action: &str, outcome: &str| {
        format!(r#"{{"time_ms":5,"action":"{action}","outcome":"{outcome}","tenant":"{tenant}","user":"ann"}}"#)
    };
    let entries = [
        entry("bolt", "denied", "denied"),
        entry("acme", "record.view", "success"),
        entry("acme", "denied", "denied"),
        entry("bolt", "record.view", "success"),
    ];
    let entries: Vec<&str> = entries.iter().map(String::as_str).collect();
    wait_for_ack(fixture.feed.send(SourceKind::Audit, 0, &entries).await).await.unwrap();
    let bodies = fixture.outside.wait_for(1).await;
    assert!(bodies.len() == 1 && bodies[0].contains("acme") && bodies[0].contains("denied"), "{bodies:?}");
    assert_eq!(fixture.copy.wait_for(4).await.len(), 4);
    let counts = fixture.pipeline.monitor().status().components;
    assert_eq!((counts["outside"].sent, counts["outside"].left_out), (1, 3));
    fixture.pipeline.stop().await;
}

#[tokio::test]
async fn audit_entry_keeps_owning_tenant_after_redaction() {
    let folder = tempfile::tempdir().unwrap();
    let text = "
[transforms.json]
type = 'parse'
format = 'json'
inputs = ['audit']
[transforms.nameless]
type = 'redact'
inputs = ['json']
remove = ['tenant']
[sinks.outside]
type = 'directory'
folder = 'unused'
inputs = ['nameless']
";
    let fixture = start(folder.path(), text).await;
    let entries = [r#"{"tenant":"closed","user":"ann"}"#, r#"{"tenant":"acme","user":"bob"}"#];
    wait_for_ack(fixture.feed.send(SourceKind::Audit, 0, &entries).await).await.unwrap();
    let bodies = fixture.outside.wait_for(1).await;
    assert!(bodies.len() == 1 && bodies[0].contains("bob") && !bodies[0].contains("acme"), "{bodies:?}");
    assert_eq!(*fixture.outside.owners.lock(), ["acme"]);
    assert_eq!(fixture.pipeline.monitor().status().components["outside"].dead_lettered, 1);
    fixture.pipeline.stop().await;
}
