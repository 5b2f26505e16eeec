//! Tests of a region's archive, with blobs in memory.

use super::fixture::{BEGIN_MS, Virtual, account, bootstrap, start_of, until};
use crate::Topics;
use crate::start::{Running, Start};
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
const PACE: ArchiveTiming = ArchiveTiming { interval_ms: 5_000, merge_immediately: false, grace_ms: 20_000 };

/// A region whose nodes have not opened their archives yet.
struct Region {
    nodes: Vec<Running>,
    files: Vec<Arc<MemoryFiles>>,
    folders: Vec<TempDir>,
    network: MemoryNetwork,
}

fn event(received_ms: u64) -> RawEvent {
    RawEvent { source: SourceKind::Ndjson, received_ms, position: None, bytes: r#"{"message":"x"}"#.into() }
}

impl Region {
    async fn start(count: u64) -> Self {
        Self::start_on(count, Duration::ZERO, |_| {}).await
    }

    /// Starts nodes whose file systems have a clock that lags, and the files that `fill` writes.
    async fn start_on(count: u64, lag: Duration, fill: impl Fn(&MemoryFiles)) -> Self {
        let mut text = "name = 'test'\nenvironment = 'development'\npartitions = 4\ngroups = 1\ndetection_shards = 1\n\
            [[regions]]\nid = 1\nname = 'eu'\n"
            .to_owned();
        for id in 1..=count {
            writeln!(text, "[[regions.nodes]]\nid = {id}\nname = 'eu-{id}'").unwrap();
            writeln!(text, "link = '127.0.0.{id}:1'\napi = '127.0.0.{id}:2'\nmetrics = '127.0.0.{id}:3'").unwrap();
        }
        let cluster = Arc::new(Cluster::parse(&text).unwrap());
        let began = Instant::now();
        tokio::time::advance(lag).await;
        let mut region = Self { nodes: vec![], files: vec![], folders: vec![], network: MemoryNetwork::new(3) };
        for id in 1..=count {
            let mut start = start_of(&cluster, id, &region.network, began, MemoryEngine::auto_sync());
            let memory = Arc::new(MemoryFiles::new(Arc::new(Virtual(began + lag))));
            fill(&memory);
            start.settings.blobs = Some(Arc::clone(&memory) as Arc<dyn Files>);
            let bootstrap = Some(bootstrap(account("ada", TenantId::PLATFORM, &[Role::Soc])));
            region.nodes.push(Running::start(Start { bootstrap, ..start }).await.unwrap());
            region.files.push(memory);
            region.folders.push(TempDir::new().unwrap());
        }
        until("the cluster is set up", async || region.nodes[0].node.control().tenant("platform").map(drop)).await;
        region
    }

    async fn open(&self, index: usize, config: &ArchiveConfig) {
        let topics = &self.nodes[index].topics;
        let data = self.folders[index].path();
        let folders =
            ArchiveFolders { data, blobs: data.join("recordings"), encryption: &encryption::FileCipher::plain() };
        topics.open_archive(config, Some(folders), PACE).await.unwrap();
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
        let command = Command::Ingest(IngestCommand { events: events.collect(), ..super::fixture::ingest() });
        let node = &self.nodes[index].node;
        until("a leader", async || node.home_group().group.read_index().await).await;
        node.propose(node.home_group_id(), &command).await.unwrap();
    }

    async fn await_files(&self, index: usize, end: u64) {
        until("the events are in files", async || (self.worker(index).first_unwritten(STREAM) >= end).then_some(()))
            .await;
    }

    /// Returns the sequences that a search of acme on a node would read.
    async fn sequences(&self, index: usize) -> Vec<u64> {
        let worker = self.worker(index);
        let mut files = Vec::new();
        assert!(self.topics(index).search.read_latest(worker).await);
        let Snapshot { files: stored, buffered: open } =
            worker.catalog.archive.snapshot(&Tenants::one("acme"), Span::ALL);
        for file in stored {
            files.extend(worker.catalog.load(&file).await.unwrap());
        }
        let audit = Tenants::none().into();
        let progress = SearchProgress::default();
        let mut all = Vec::from_iter(
            EventMerger::new(Snapshot { files, buffered: open }, Span::ALL, &audit, &progress)
                .map(|one| one.sort_key().2),
        );
        all.sort_unstable();
        all
    }

    fn blobs(&self, index: usize) -> Vec<BlobName> {
        self.files[index].contents().into_iter().map(|(name, _)| name).collect()
    }

    fn writer(&self, index: usize) -> usize {
        self.nodes[index].node.home_group().machine.leases().unwrap()["archive"].holder.get() as usize - 1
    }

    /// Gives a node an archive of an earlier release, with a file for each range of sequences.
    fn give_archive(&self, index: usize, files: &[Range<u64>]) -> LocalArchive {
        let archive = LocalArchive::open(&self.folders[index].path().join(archiver::FOLDER)).unwrap();
        for file in files {
            for sequence in file.clone() {
                let raw = RawEvent { position: Some(Position { stream: STREAM.into(), sequence }), ..event(BEGIN_MS) };
                let entry = ArchiveEntry { tenant: "acme".into(), source: raw.source, event: normalise(&raw).unwrap() };
                archive.append(STREAM, sequence, Some(entry), 0);
            }
            archive.flush_to_disk().unwrap();
        }
        archive
    }
}

#[tokio::test(start_paused = true)]
async fn a_file_that_looks_old_stays_while_its_row_may_be_on_the_way() {
    let name = BlobName::in_archive(blobs::Id([7; 16]));
    let fill = |files: &MemoryFiles| files.create(name, None).unwrap().commit(true).unwrap();
    let region = Region::start_on(1, Duration::from_millis(7 * DAY_MS), fill).await;
    region.open_all(&ArchiveConfig::default()).await;
    sleep(25 * MINUTE).await;
    assert!(region.blobs(0).contains(&name));
    sleep(10 * MINUTE).await;
    assert!(!region.blobs(0).contains(&name));
}

#[tokio::test(start_paused = true)]
async fn each_of_six_nodes_holds_about_half_and_finds_all() {
    let region = Region::start(6).await;
    region.open_all(&ArchiveConfig::default()).await;
    region.ingest(0, (0..600).map(|hours| BEGIN_MS - hours * HOUR_MS)).await;
    region.await_files(0, 600).await;
    region.ingest(0, [BEGIN_MS]).await;
    for index in 0..6 {
        assert_eq!(region.sequences(index).await, Vec::from_iter(0..601));
        assert!((240..=380).contains(&region.blobs(index).len()), "{}", region.blobs(index).len());
    }
}

#[tokio::test(start_paused = true)]
async fn another_node_continues_after_the_writer_and_small_files_are_merged() {
    let region = Region::start(3).await;
    region.open_all(&ArchiveConfig::default()).await;
    let old_ms = BEGIN_MS - DAY_MS;
    region.ingest(0, [old_ms; 10]).await;
    region.await_files(0, 10).await;
    let writer = region.writer(0);
    let first = region.worker(0).catalog.archive.files().remove(0);
    let other = (writer + 1) % 3;
    region.ingest(other, [old_ms; 10]).await;
    sleep(Duration::from_secs(1)).await;
    region.network.kill(region.nodes[writer].node.local.id);
    sleep(MINUTE).await;
    assert_ne!(region.writer(other), writer);
    assert_eq!(region.sequences(other).await, Vec::from_iter(0..20));
    let files = region.worker(other).archive().snapshot(&Tenants::one("acme"), Span::ALL).files;
    assert_eq!(Vec::from_iter(files.iter().map(|file| file.name.rows)), [20]);
    assert!(region.blobs(other).iter().all(|name| name.id.0 != first.blob().unwrap().id));
}

#[tokio::test(start_paused = true)]
async fn the_archives_of_all_nodes_are_taken_over_with_each_event_once() {
    let region = Region::start(3).await;
    region.ingest(0, [BEGIN_MS; 100]).await;
    // The first has a damaged file, only the second has kept the oldest events, and the third has none.
    let damaged = region.give_archive(0, &[10..30, 30..50, 50..80]).files().remove(1);
    std::fs::write(&damaged.path, "damaged").unwrap();
    region.give_archive(1, &[0..45, 45..60]);
    region.open_all(&ArchiveConfig::default()).await;
    until("the imports end", async || (0..3).all(|index| region.worker(index).local().is_none()).then_some(())).await;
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
async fn a_damaged_file_that_no_node_has_leaves_a_gap() {
    let region = Region::start(1).await;
    region.ingest(0, [BEGIN_MS; 20]).await;
    std::fs::write(&region.give_archive(0, &[0..10, 10..20]).files()[0].path, "damaged").unwrap();
    region.open_all(&ArchiveConfig::default()).await;
    until("the archive is imported", async || region.worker(0).local().is_none().then_some(())).await;
    assert_eq!(region.sequences(0).await, Vec::from_iter(10..20));
    assert!(region.worker(0).complete_since_ms() > BEGIN_MS);
}

// Invariant (detection): A hold in the settings of one node keeps the events of its region, also while it is down.
#[tokio::test(start_paused = true)]
async fn the_settings_that_keep_most_count() {
    let region = Region::start(3).await;
    let brief = ArchiveConfig { retention_days: [1; 4], ..ArchiveConfig::default() };
    let hold = LegalHold {
        tenant: "acme".into(),
        from: None,
        to: Some("2025-12-01T00:00:00Z".into()),
        reason: "a case".into(),
    };
    region.open(0, &brief).await;
    region.open(1, &ArchiveConfig { retention_days: [10; 4], ..brief.clone() }).await;
    region.ingest(0, [40, 20, 5].map(|days| BEGIN_MS - days * DAY_MS)).await;
    sleep(MINUTE).await;
    assert_eq!(region.sequences(0).await, [0, 1, 2], "the settings of the third node are not known");
    region.open(2, &ArchiveConfig { holds: vec![hold], ..brief }).await;
    sleep(MINUTE).await;
    assert_eq!(region.sequences(0).await, [0, 2]);
    region.network.kill(region.nodes[2].node.local.id);
    sleep(MINUTE).await;
    assert_eq!(region.sequences(0).await, [0, 2]);
}

#[tokio::test(start_paused = true)]
async fn events_wait_in_the_log_while_held_ones_fill_the_archive() {
    let region = Region::start(1).await;
    let hold = LegalHold { tenant: "acme".into(), from: None, to: None, reason: "a case".into() };
    let config = ArchiveConfig { max_bytes: 1, holds_may_exceed: false, holds: vec![hold], ..ArchiveConfig::default() };
    region.open_all(&config).await;
    region.ingest(0, [BEGIN_MS]).await;
    sleep(MINUTE).await;
    region.ingest(0, [BEGIN_MS]).await;
    sleep(MINUTE).await;
    assert_eq!((region.worker(0).first_unwritten(STREAM), region.worker(0).archive().next_sequence(STREAM)), (1, 1));
    assert_eq!(region.sequences(0).await, [0, 1]);
}
