//! Tests of the archive on a node.

use super::fixture::Fixture;
use archive::job::Jobs;
use archive::{Archive, Entry};
use detection::normalise::normalise;
use detection::rollout::RolloutLimits;
use detection::{Position, RawEvent, SourceKind};
use siem::config::{ArchiveConfig, LegalHold};
use siem::search::archiver::{maintain, record_stuck};
use siem::search::worker::ArchiveWorker;
use std::sync::Arc;
use tokio::sync::Semaphore;

#[tokio::test(start_paused = true)]
async fn a_full_archive_takes_nothing_more_even_if_that_cannot_be_recorded() {
    let fixture = Fixture::start("", RolloutLimits::default()).await;
    let node = Arc::clone(&fixture.node);
    // Without its groups, the node cannot write to the audit log.
    fixture.stop().await;
    let folder = tempfile::tempdir().unwrap();
    let archive = Archive::open(folder.path()).unwrap();
    let position = Some(Position { stream: "events/eu".into(), sequence: 0 });
    let bytes = r#"{"time":1000,"message":"x"}"#.into();
    let event = normalise(&RawEvent { source: SourceKind::Ndjson, received_ms: 1_000, position, bytes }).unwrap();
    archive.take("events/eu", 0, Some(Entry { tenant: "acme".into(), source: SourceKind::Ndjson, event }), 1_000);
    archive.roll(1_000).unwrap();
    let hold = LegalHold { tenant: "acme".into(), from: None, to: None, reason: "a case".into() };
    let worker = ArchiveWorker {
        archive: Arc::new(archive),
        jobs: Jobs::default(),
        starts: Semaphore::new(1),
        config: ArchiveConfig { max_bytes: 1, holds_may_exceed: false, holds: vec![hold], ..ArchiveConfig::default() },
        is_awaited: Arc::default(),
    };
    assert!(maintain(&node, &worker, 1_000).await);
    assert!(!record_stuck(&node, &worker).await);
}
