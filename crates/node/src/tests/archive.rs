//! Tests of a region's archive, with blobs in memory.

use super::fixture::{PausedClock, START_MS, bootstrap_with, new_account, start_params, wait_for};
use crate::Topics;
use crate::start::{RunningNode, StartParams};
use archive::merge::EventMerger;
use archive::query::SearchProgress;
use archive::{ArchiveEntry, LocalArchive, Snapshot, Span, Tenants};
use blobs::BlobName;
use blobs::files::{Files, MemoryFiles};
use detection::normalise::normalise;
use detection::{Position, RawEvent, SourceKind};
use identity::Role;
use machine::command::{Command, IngestCommand};
use model::TenantId;
use model::cluster::Cluster;
use model::codec::encode;
use model::duration::{DAY_MS, HOUR_MS};
use siem::config::{ArchiveConfig, LegalHold};
use siem::ingest::event_log::LoggedEvent;
use siem::search::archiver::{self, ArchiveFolders};
use siem::search::worker::{ArchiveTiming, ArchiveWorker};
use std::fmt::Write as _;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use storage::MemoryEngine;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};
use transport::MemoryNetwork;

const STREAM: &str = "events/eu";
const MINUTE: Duration = Duration::from_secs(60);
const TIMING: ArchiveTiming = ArchiveTiming { interval_ms: 5_000, merge_immediately: false, grace_ms: 20_000 };

/// A region whose nodes have not opened their archives yet.
struct ArchiveRegion {
    nodes: Vec<RunningNode>,
    files: Vec<Arc<MemoryFiles>>,
    folders: Vec<TempDir>,
    network: MemoryNetwork,
}

fn event(received_ms: u64) -> RawEvent {
    RawEvent { source: SourceKind::Ndjson, received_ms, position: None, bytes: r#"{"message":"x"}"#.into() }
}

impl ArchiveRegion {
    async fn start(count: u64) -> Self {
        Self::start_with_files(count, Duration::ZERO, |_| {}).await
    }

    /// Starts nodes whose file systems have a clock that lags, and the files that `fill` writes.
    async fn start_with_files(count: u64, lag: Duration, fill: impl Fn(&MemoryFiles)) -> Self {
        let mut text = "name = 'test'\nenvironment = 'development'\npartitions = 4\ngroups = 1\ndetection_shards = 1\n\
            [[regions]]\nid = 1\nname = 'eu'\n"
            .to_owned();
        for id in 1..=count {
            writeln!(text, "[[regions.nodes]]\nid = {id}\nname = 'eu-{id}'").unwrap();
            writeln!(text, "link = '127.0.0.{id}:1'\napi = '127.0.0.{id}:2'\nmetrics = '127.0.0.{id}:3'").unwrap();
        }
        let cluster = Arc::new(Cluster::parse(&text).unwrap());
        let started = Instant::now();
        tokio::time::advance(lag).await;
        let mut region = Self { nodes: vec![], files: vec![], folders: vec![], network: MemoryNetwork::new(3) };
        for id in 1..=count {
            let mut params = start_params(&cluster, id, &region.network, started, MemoryEngine::auto_sync());
            let memory = Arc::new(MemoryFiles::new(Arc::new(PausedClock(started + lag))));
            fill(&memory);
            params.settings.blobs = Some(Arc::clone(&memory) as Arc<dyn Files>);
            let bootstrap = Some(bootstrap_with(new_account("ada", TenantId::PLATFORM, &[Role::Soc])));
            region.nodes.push(RunningNode::start(StartParams { bootstrap, ..params }).await.unwrap());
            region.files.push(memory);
            region.folders.push(TempDir::new().unwrap());
        }
        wait_for("the cluster is set up", async || region.nodes[0].node.control().tenant("platform").map(drop)).await;
        region
    }

    async fn open(&self, index: usize, config: &ArchiveConfig) {
        let topics = &self.nodes[index].topics;
        let data_dir = self.folders[index].path();
        let folders = ArchiveFolders {
            data: data_dir,
            blobs: data_dir.join("recordings"),
            encryption: &encryption::FileCipher::plain(),
        };
        topics.open_archive(config, Some(folders), TIMING).await.unwrap();
        tokio::spawn(archiver::run(Arc::clone(&topics.search)));
    }

    async fn open_all(&self, config: &ArchiveConfig) {
        for index in 0..self.nodes.len() {
            self.open(index, config).await;
        }
    }

    fn topics(&self, index: usize) -> &Topics {
        &self.nodes[index].topics
    }

    fn worker(&self, index: usize) -> &ArchiveWorker {
        self.topics(index).search.archive_worker().unwrap()
    }

    /// Appends an event of acme for each time of receipt to the log.
    async fn ingest(&self, index: usize, times: impl IntoIterator<Item = u64>) {
        let events = times.into_iter().map(|ms| encode(&LoggedEvent { raw: event(ms), tenant: Some("acme".into()) }));
        let command = Command::Ingest(IngestCommand { events: events.collect(), ..super::fixture::empty_ingest() });
        let node = &self.nodes[index].node;
        wait_for("a leader", async || node.home_group().group.read_index().await).await;
        node.propose(node.home_group_id(), &command).await.unwrap();
    }

    async fn wait_written(&self, index: usize, end: u64) {
        wait_for("the events are in files", async || (self.worker(index).first_unwritten(STREAM) >= end).then_some(()))
            .await;
    }

    /// Returns the sequences that a search of acme on a node would read.
    async fn sequences(&self, index: usize) -> Vec<u64> {
        let worker = self.worker(index);
        let mut files = Vec::new();
        assert!(self.topics(index).search.read_latest(worker).await);
        let Snapshot { files: stored, buffered } = worker.catalog.archive.snapshot(&Tenants::one("acme"), Span::ALL);
        for file in stored {
            files.extend(worker.catalog.load(&file).await.unwrap());
        }
        let audit = Tenants::none().into();
        let progress = SearchProgress::default();
        let mut sequences = Vec::from_iter(
            EventMerger::new(Snapshot { files, buffered }, Span::ALL, &audit, &progress)
                .map(|event| event.sort_key().2),
        );
        sequences.sort_unstable();
        sequences
    }

    fn blobs(&self, index: usize) -> Vec<BlobName> {
        self.files[index].contents().into_iter().map(|(name, _)| name).collect()
    }

    fn writer_index(&self, index: usize) -> usize {
        self.nodes[index].node.home_group().machine.leases().unwrap()["archive"].holder.get() as usize - 1
    }

    /// Gives a node an archive of an earlier release, with a file for each range of sequences.
    fn write_legacy_archive(&self, index: usize, files: &[Range<u64>]) -> LocalArchive {
        let archive = LocalArchive::open(&self.folders[index].path().join(archiver::FOLDER)).unwrap();
        for file in files {
            for sequence in file.clone() {
                let raw = RawEvent { position: Some(Position { stream: STREAM.into(), sequence }), ..event(START_MS) };
                let entry = ArchiveEntry { tenant: "acme".into(), source: raw.source, event: normalise(&raw).unwrap() };
                archive.append(STREAM, sequence, Some(entry), 0);
            }
            archive.flush_to_disk().unwrap();
        }
        archive
    }
}

#[tokio::test(start_paused = true)]
async fn orphan_archive_blob_gets_grace_period_despite_old_mtime() {
    let name = BlobName::in_archive(blobs::Id([7; 16]));
    let fill = |files: &MemoryFiles| files.create(name, None).unwrap().commit(true).unwrap();
    let region = ArchiveRegion::start_with_files(1, Duration::from_millis(7 * DAY_MS), fill).await;
    region.open_all(&ArchiveConfig::default()).await;
    sleep(25 * MINUTE).await;
    assert!(region.blobs(0).contains(&name));
    sleep(10 * MINUTE).await;
    assert!(!region.blobs(0).contains(&name));
}

#[tokio::test(start_paused = true)]
async fn archive_spread_over_six_nodes_is_searchable_from_each() {
    let region = ArchiveRegion::start(6).await;
    region.open_all(&ArchiveConfig::default()).await;
    region.ingest(0, (0..600).map(|hours| START_MS - hours * HOUR_MS)).await;
    region.wait_written(0, 600).await;
    region.ingest(0, [START_MS]).await;
    for index in 0..6 {
        assert_eq!(region.sequences(index).await, Vec::from_iter(0..601));
        assert!((240..=380).contains(&region.blobs(index).len()), "{}", region.blobs(index).len());
    }
}

#[tokio::test(start_paused = true)]
async fn new_archive_writer_resumes_after_failover_without_losing_events() {
    let region = ArchiveRegion::start(3).await;
    region.open_all(&ArchiveConfig::default()).await;
    let old_ms = START_MS - DAY_MS;
    region.ingest(0, [old_ms; 10]).await;
    region.wait_written(0, 10).await;
    let writer = region.writer_index(0);
    let first_file = region.worker(0).catalog.archive.files().remove(0);
    let other = (writer + 1) % 3;
    region.ingest(other, [old_ms; 10]).await;
    sleep(Duration::from_secs(1)).await;
    region.network.kill(region.nodes[writer].node.local.id);
    sleep(MINUTE).await;
    assert_ne!(region.writer_index(other), writer);
    assert_eq!(region.sequences(other).await, Vec::from_iter(0..20));
    let files = region.worker(other).archive().snapshot(&Tenants::one("acme"), Span::ALL).files;
    assert_eq!(Vec::from_iter(files.iter().map(|file| file.name.rows)), [20]);
    assert!(region.blobs(other).iter().all(|name| name.id.0 != first_file.blob().unwrap().id));
}

#[tokio::test(start_paused = true)]
async fn legacy_archives_are_imported_without_duplicates() {
    let region = ArchiveRegion::start(3).await;
    region.ingest(0, [START_MS; 100]).await;
    // The first node has a damaged file, only the second has kept the oldest events, and the third has no archive.
    let damaged = region.write_legacy_archive(0, &[10..30, 30..50, 50..80]).files().remove(1);
    std::fs::write(&damaged.path, "damaged").unwrap();
    region.write_legacy_archive(1, &[0..45, 45..60]);
    region.open_all(&ArchiveConfig::default()).await;
    wait_for("the imports end", async || (0..3).all(|index| region.worker(index).local().is_none()).then_some(()))
        .await;
    for index in 0..3 {
        assert_eq!(region.sequences(index).await, Vec::from_iter(0..100));
        assert_eq!(
            (region.worker(index).complete_since_ms(), region.topics(index).search.is_takeover_pending()),
            (0, false)
        );
        assert!(!LocalArchive::exists(&region.folders[index].path().join(archiver::FOLDER)).unwrap());
    }
    sleep(16 * MINUTE).await;
    assert_eq!(std::fs::read_dir(region.folders[0].path().join(archiver::FOLDER)).unwrap().count(), 1);
}

#[tokio::test(start_paused = true)]
async fn legacy_archive_import_records_gap_for_unrecoverable_file() {
    let region = ArchiveRegion::start(1).await;
    region.ingest(0, [START_MS; 20]).await;
    std::fs::write(&region.write_legacy_archive(0, &[0..10, 10..20]).files()[0].path, "damaged").unwrap();
    region.open_all(&ArchiveConfig::default()).await;
    wait_for("the archive is imported", async || region.worker(0).local().is_none().then_some(())).await;
    assert_eq!(region.sequences(0).await, Vec::from_iter(10..20));
    assert!(region.worker(0).complete_since_ms() > START_MS);
}

// Invariant (detection): A hold in the settings of one node keeps the events of its region, also while it is down.
#[tokio::test(start_paused = true)]
async fn archive_applies_longest_retention_configured_on_any_node() {
    let region = ArchiveRegion::start(3).await;
    let short_retention = ArchiveConfig { retention_days: [1; 4], ..ArchiveConfig::default() };
    let hold = LegalHold {
        tenant: "acme".into(),
        from: None,
        to: Some("2025-12-01T00:00:00Z".into()),
        reason: "a case".into(),
    };
    region.open(0, &short_retention).await;
    region.open(1, &ArchiveConfig { retention_days: [10; 4], ..short_retention.clone() }).await;
    region.ingest(0, [40, 20, 5].map(|days| START_MS - days * DAY_MS)).await;
    sleep(MINUTE).await;
    assert_eq!(region.sequences(0).await, [0, 1, 2], "the settings of the third node are not known");
    region.open(2, &ArchiveConfig { holds: vec![hold], ..short_retention }).await;
    sleep(MINUTE).await;
    assert_eq!(region.sequences(0).await, [0, 2]);
    region.network.kill(region.nodes[2].node.local.id);
    sleep(MINUTE).await;
    assert_eq!(region.sequences(0).await, [0, 2]);
}

#[tokio::test(start_paused = true)]
async fn events_stay_in_log_while_legal_holds_fill_archive() {
    let region = ArchiveRegion::start(1).await;
    let hold = LegalHold { tenant: "acme".into(), from: None, to: None, reason: "a case".into() };
    let config = ArchiveConfig { max_bytes: 1, holds_may_exceed: false, holds: vec![hold], ..ArchiveConfig::default() };
    region.open_all(&config).await;
    region.ingest(0, [START_MS]).await;
    sleep(MINUTE).await;
    region.ingest(0, [START_MS]).await;
    sleep(MINUTE).await;
    assert_eq!((region.worker(0).first_unwritten(STREAM), region.worker(0).archive().next_sequence(STREAM)), (1, 1));
    assert_eq!(region.sequences(0).await, [0, 1]);
}
