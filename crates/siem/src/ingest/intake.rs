//! Runs the node's pipeline, and reloads its topology and lists when their files change, or on SIGHUP.
//!
//! A bad file never stops the node: the last good version stays in use, and the error is audited once, which raises an
//! alert. A topology is used completely or not at all, so no transform is ever left out. Only a node that has no other
//! topology to run continues without the sources that cannot be opened.

use super::Ingestion;
use super::audit_source;
use super::loader::{LoadedTopology, TopologyLoader, check_new_lists, check_not_truncated};
use super::topology::{self, DEFAULT_TENANT, DeadLetterAudit, EventLogInlet, RunningPipeline};
use crate::config::DetectionConfig;
use anyhow::Context as _;
use encryption::FileCipher;
use machine::command::Command;
use machine::draft::AuditDraft;
use model::time::Clock;
use pipeline::gate::Gate;
use pipeline::last_good::LoadStatus;
use pipeline::runtime::{BuiltinSink, Pipeline, PipelineHost, PipelineMonitor, Sinks, dead_letters_folder};
use pipeline::source::Source;
use pipeline::switch::NotificationSinks;
use pipeline::topology::{AUDIT, DETECTOR, Topology};
use pipeline::transform::enrich::CountryLookup;
use replica::leases::handle::{self, LeasedTask};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::Signal;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// The interval at which the files are polled. A change counts once two polls in a row have read the same.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The first backoff before a refused topology is retried, since a port or a secret may have become available. It
/// doubles.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(120);
/// The maximum length of an error in the audit log and the status, in characters.
const ERROR_CHARACTERS_MAX: usize = 1_000;
/// The name of the topology among the files that are audited.
const TOPOLOGY_AUDIT_NAME: &str = "topology";

/// The text of the topology's file, or the reason why it cannot be read.
type TopologyText = Result<String, String>;

/// New settings for a running pipeline, and the channel for their outcome.
pub type ReconfigureRequest = (DetectionConfig, oneshot::Sender<anyhow::Result<()>>);

/// A pipeline that has its lists and sinks, and does not run yet.
pub struct Intake {
    loader: Arc<TopologyLoader>,
    folder: PathBuf,
    cipher: FileCipher,
    text: TopologyText,
    /// The topology from the file. If the file has an `error`, this is the last good copy, or else an empty topology.
    loaded: Arc<LoadedTopology>,
    error: Option<String>,
    topologies: watch::Sender<Topology>,
}

impl Intake {
    /// Reads the lists and the topology, and opens its sinks. Updates `addresses` whenever the configured address list
    /// changes. Blocks.
    pub fn load(
        config: &DetectionConfig,
        (data, cipher): (&Path, &FileCipher),
        addresses: Arc<CountryLookup>,
        clock: &Arc<dyn Clock>,
        gate: &Gate,
    ) -> anyhow::Result<Self> {
        let loader = Arc::new(TopologyLoader::new(config, (data, cipher), addresses, clock, gate)?);
        let text = loader.read_text();
        let last_good = loader.last_good_text();
        let empty = loader.empty_topology();
        let from_file = text.clone().map_err(anyhow::Error::msg).and_then(|text| {
            check_not_truncated(&text, last_good.as_deref().unwrap_or_default())?;
            loader.load(&text, &empty, false)
        });
        let load_error = from_file.as_ref().err().map(|error| format!("{error:#}"));
        let loaded = from_file.ok().or_else(|| loader.load(&last_good?, &empty, false).ok()).unwrap_or(empty);
        let topologies = watch::Sender::new(loaded.topology.clone());
        let loaded = Arc::new(loaded);
        Ok(Self {
            loader,
            folder: topology::folder(data),
            cipher: cipher.clone(),
            text,
            loaded,
            error: load_error,
            topologies,
        })
    }

    /// Returns a channel with the topology in use.
    pub fn topologies(&self) -> watch::Receiver<Topology> {
        self.topologies.subscribe()
    }

    /// Starts the pipeline, and updates `notification_sinks` whenever its sinks change. Fails only if its folder cannot
    /// be used.
    pub async fn start(
        self,
        ingestion: &Arc<Ingestion>,
        notification_sinks: &NotificationSinks,
    ) -> anyhow::Result<RunningIntake> {
        let Self { loader, folder, cipher, text, loaded, error: load_error, topologies } = self;
        let node = &ingestion.node;
        loader.egress.open(node);
        let log = Arc::new(EventLogInlet::new(node, &ingestion.sources));
        let (stream, reader) = audit_source::open(Some(Arc::clone(&loader.addresses)));
        let dead_letters = dead_letters_folder(&folder);
        let host = PipelineHost {
            clock: Arc::clone(&node.world.clock),
            folder,
            cipher: cipher.clone(),
            node: node.local.name.as_str().into(),
            default_tenant: DEFAULT_TENANT.into(),
            dead_letters_bytes_max: loader.config.dead_letters_bytes_max,
            builtin_sinks: BTreeMap::from([(DETECTOR.into(), Arc::clone(&log) as Arc<dyn BuiltinSink>)]),
            builtin_sources: BTreeMap::from([(AUDIT.into(), Box::new(stream) as Box<dyn Source>)]),
            sinks: Sinks::new(),
            dead_letter_hooks: Some(Arc::new(DeadLetterAudit(Arc::clone(node)))),
            gate: loader.gate.clone(),
        };
        let pipeline = Pipeline::start(&Topology::default(), host).await.context("the pipeline")?;
        let monitor = pipeline.monitor();
        ingestion.pipeline.get_or_init(|| RunningPipeline {
            monitor,
            dead_letters_folder: dead_letters,
            cipher,
            lock: Arc::default(),
        });
        let mut running = RunningIntake {
            current: Arc::new(loader.empty_topology()),
            is_complete: false,
            loader,
            pipeline,
            log,
            audit_reader: Arc::new(reader),
            ingestion: Arc::clone(ingestion),
            notification_sinks: notification_sinks.clone(),
            topologies,
            last_read: text.clone(),
            last_tried: text,
            error: load_error,
            retry: (Instant::now() + RETRY_MIN, RETRY_MIN),
            audited_versions: BTreeMap::new(),
            abandoned: BTreeMap::new(),
        };
        running.start_best_topology(loaded).await;
        Ok(running)
    }
}

/// A running pipeline. Dropping it stops it immediately.
pub struct RunningIntake {
    loader: Arc<TopologyLoader>,
    pipeline: Pipeline,
    current: Arc<LoadedTopology>,
    /// Whether `current` is a topology of the operator's, and all its sources have opened.
    is_complete: bool,
    log: Arc<EventLogInlet>,
    audit_reader: Arc<dyn LeasedTask>,
    ingestion: Arc<Ingestion>,
    notification_sinks: NotificationSinks,
    topologies: watch::Sender<Topology>,
    /// The file at the last poll.
    last_read: TopologyText,
    /// The file when it was last loaded, and the reason why that version does not run.
    last_tried: TopologyText,
    error: Option<String>,
    /// The time of the next attempt after an error, and the backoff before it.
    retry: (Instant, Duration),
    /// The version of each file that the audit log knows, and whether it was bad.
    audited_versions: BTreeMap<String, (String, bool)>,
    /// The number of events in each buffer whose component was removed.
    abandoned: BTreeMap<String, u64>,
}

impl RunningIntake {
    pub fn monitor(&self) -> PipelineMonitor {
        self.pipeline.monitor()
    }

    /// See [`Pipeline::stop`].
    pub async fn stop(self) -> bool {
        self.pipeline.stop().await
    }

    /// Follows the files and the settings, and never returns.
    pub async fn watch_for_changes(&mut self, mut hangup: Signal, mut settings: mpsc::Receiver<ReconfigureRequest>) {
        let node = Arc::clone(&self.ingestion.node);
        let mut epochs = node.known_topology.subscribe();
        loop {
            self.pause_while_removed().await;
            self.audit_new_versions().await;
            let config = &self.loader.config;
            let is_watching = config.pipeline.is_some() || config.addresses.is_some() || self.error.is_some();
            let is_hangup = tokio::select! {
                biased;
                Some(()) = hangup.recv() => true,
                Some((config, done)) = settings.recv() => {
                    let _ = done.send(self.reconfigure(config).await);
                    continue;
                }
                () = tokio::time::sleep(node.world.until_next_tick(POLL_INTERVAL)), if is_watching => false,
                Ok(()) = epochs.changed() => continue,
                else => std::future::pending().await,
            };
            self.poll_files(is_hangup).await;
        }
    }

    async fn reconfigure(&mut self, config: DetectionConfig) -> anyhow::Result<()> {
        self.loader = Arc::new(self.spawn_with_loader(move |loader| loader.with_config(&config)).await??);
        let text = self.spawn_with_loader(TopologyLoader::read_text).await?;
        self.error = self.reload(text.clone(), false).await.err().map(|error| format!("{error:#}"));
        self.last_read = text.clone();
        self.last_tried = text;
        self.retry = (Instant::now() + RETRY_MIN, RETRY_MIN);
        self.publish_errors();
        Ok(())
    }

    /// Takes no events from outside while this node is being removed, so that its buffers become empty and stay so.
    async fn pause_while_removed(&mut self) {
        let node = Arc::clone(&self.ingestion.node);
        let mut epochs = node.known_topology.subscribe();
        let is_removed = || node.topology().is_removing(node.local.id);
        if !is_removed() {
            return;
        }
        tracing::info!("this node is being removed: the sources of its pipeline close, and its buffers are delivered");
        self.pipeline.pause().await;
        let abandoned = self.pipeline.abandoned_events().map_err(|error| format!("a buffer cannot be read: {error}"));
        self.ingestion.buffers.lock().abandoned = Some(abandoned);
        while is_removed() && epochs.changed().await.is_ok() {}
        self.ingestion.buffers.lock().abandoned = None;
        if let Err(error) = self.pipeline.resume().await {
            self.error = Some(error.to_string());
        }
    }

    /// Runs the first topology that starts: `loaded`, the last good copy, or else the working parts of `loaded`.
    async fn start_best_topology(&mut self, loaded: Arc<LoadedTopology>) {
        let Err(error) = self.switch_to(Arc::clone(&loaded)).await else { return self.record_initial_versions() };
        self.error.get_or_insert(format!("{error:#}"));
        let failed = Arc::clone(&loaded);
        let last_good =
            self.spawn_with_loader(move |loader| loader.load(&loader.last_good_text()?, &failed, false).ok()).await;
        let has_started = match last_good.ok().flatten() {
            Some(last_good) => self.switch_to(Arc::new(last_good)).await.is_ok(),
            None => false,
        };
        if !has_started {
            self.switch_partly(loaded).await;
        }
        self.record_initial_versions();
    }

    /// Marks the valid files as audited: loading them at a start is not a change.
    fn record_initial_versions(&mut self) {
        let good = self.load_statuses().into_iter().filter(|(_, status)| status.error.is_none());
        self.audited_versions = good.map(|(name, status)| (name, (status.version, false))).collect();
        self.publish_errors();
    }

    async fn poll_files(&mut self, is_hangup: bool) {
        let lists = self.loader.lists(&self.current);
        let polled = self.spawn_with_loader(move |loader| {
            lists.iter().for_each(|list| if is_hangup { list.reload() } else { list.poll() });
            loader.read_text()
        });
        let Ok(text) = polled.await else { return };
        let is_settled = std::mem::replace(&mut self.last_read, text.clone()) == text;
        let is_new = text != self.last_tried;
        let is_retry = self.error.is_some() && self.retry.0 <= Instant::now();
        if !(is_hangup || (is_settled && (is_new || is_retry))) {
            return;
        }
        self.error = self.reload(text.clone(), is_hangup).await.err().map(|error| format!("{error:#}"));
        self.last_tried = text;
        let backoff = if is_new { RETRY_MIN } else { (self.retry.1 * 2).min(RETRY_MAX) };
        self.retry = (Instant::now() + backoff, backoff);
        if is_hangup && self.error.is_none() && self.loader.config.pipeline.is_some() {
            // The same text may have brought new secrets.
            self.audited_versions.remove(TOPOLOGY_AUDIT_NAME);
        }
    }

    async fn reload(&mut self, text: TopologyText, reopen_sinks: bool) -> anyhow::Result<()> {
        let text = text.map_err(anyhow::Error::msg)?;
        let before = Arc::clone(&self.current);
        let is_complete = self.is_complete;
        let loading = self.spawn_with_loader(move |loader| {
            check_not_truncated(&text, &before.text)?;
            let loaded = loader.load(&text, &before, reopen_sinks)?;
            if is_complete {
                check_new_lists(&loaded, &before)?;
            }
            anyhow::Ok(Arc::new(loaded))
        });
        let loaded = loading.await??;
        let switched = self.switch_to(Arc::clone(&loaded)).await;
        if switched.is_err() && self.current.text.is_empty() {
            self.switch_partly(loaded).await;
        }
        switched
    }

    async fn switch_to(&mut self, loaded: Arc<LoadedTopology>) -> anyhow::Result<()> {
        self.log.set_topologies(&[&self.current.topology, &loaded.topology]);
        if let Err(error) = self.pipeline.reload(&loaded.topology, loaded.sinks.clone()).await {
            self.log.set_topologies(&[&self.current.topology]);
            return Err(error.into());
        }
        self.is_complete = !loaded.text.is_empty();
        self.publish(Arc::clone(&loaded));
        // A node without any topology does not overwrite the last good copies, because they may be needed again.
        if self.is_complete {
            self.abandoned = self.pipeline.abandoned_events().unwrap_or_default();
            let _ = self.spawn_with_loader(move |loader| loader.save_last_good(&loaded)).await;
        }
        Ok(())
    }

    async fn switch_partly(&mut self, loaded: Arc<LoadedTopology>) {
        self.log.set_topologies(&[&loaded.topology]);
        let switched = self.pipeline.reload_best_effort(&loaded.topology, loaded.sinks.clone()).await;
        self.publish(if switched.is_ok() { loaded } else { Arc::clone(&self.current) });
    }

    /// Publishes the running topology to the rest of the node.
    fn publish(&mut self, loaded: Arc<LoadedTopology>) {
        self.log.set_topologies(&[&loaded.topology]);
        *self.ingestion.node.ledger.sinks.lock() = Some(loaded.sink_summaries());
        // The node looks at its leased tasks again when the notification sinks are replaced.
        *self.ingestion.tasks.lock() = loaded.reads_audit.then(|| Arc::clone(&self.audit_reader)).into_iter().collect();
        self.notification_sinks.replace(loaded.notification_sinks.clone());
        let Topology { sources, sinks, .. } = &loaded.topology;
        self.ingestion.buffers.lock().are_configured =
            sources.iter().any(|source| source.buffer.is_some()) || sinks.iter().any(|sink| sink.buffer.is_some());
        self.ingestion.sources.set_pipeline(self.pipeline.monitor(), &loaded.topology);
        self.topologies.send_replace(loaded.topology.clone());
        self.current = loaded;
    }

    /// Returns the load status of each file, by its name in the audit log.
    fn load_statuses(&self) -> BTreeMap<String, LoadStatus> {
        let version =
            self.last_tried.as_ref().map(|text| LoadStatus::hash_content(text.as_bytes())).unwrap_or_default();
        let mut statuses =
            BTreeMap::from([(TOPOLOGY_AUDIT_NAME.to_owned(), LoadStatus { version, error: self.error.clone() })]);
        for list in self.loader.lists(&self.current) {
            let name = format!("lists/{}", list.path().to_string_lossy().trim_start_matches('/'));
            // Several transforms may read one file, each in its own way.
            if statuses.get(&name).is_none_or(|other| other.error.is_none()) {
                statuses.insert(name, list.load_status());
            }
        }
        for (name, count) in self.abandoned.iter().filter(|(_, count)| **count > 0) {
            let advice = format!("add it again, or delete pipeline/buffers/{name} in the data folder and send SIGHUP");
            let load_error =
                Some(format!("{count} events wait in the buffer of the removed component {name}: {advice}"));
            statuses.insert(format!("buffers/{name}"), LoadStatus { version: String::new(), error: load_error });
        }
        for load_error in statuses.values_mut().filter_map(|status| status.error.as_mut()) {
            *load_error = load_error.replace('\n', "; ").chars().take(ERROR_CHARACTERS_MAX).collect();
        }
        statuses
    }

    fn publish_errors(&self) {
        *self.ingestion.config_errors.lock() =
            self.load_statuses().into_values().filter_map(|status| status.error).collect();
    }

    /// Audits each version that is new.
    async fn audit_new_versions(&mut self) {
        self.publish_errors();
        let node = Arc::clone(&self.ingestion.node);
        let statuses = self.load_statuses();
        self.audited_versions.retain(|name, _| statuses.contains_key(name));
        for (name, LoadStatus { version, error: load_error }) in statuses {
            let audited = (version.clone(), load_error.is_some());
            if self.audited_versions.insert(name.clone(), audited.clone()) == Some(audited) {
                continue;
            }
            match &load_error {
                Some(reason) => tracing::error!(name, why = reason, "a file of the pipeline was refused"),
                None => tracing::info!(name, "a file of the pipeline was reloaded"),
            }
            let draft = AuditDraft {
                tenant: Some(DEFAULT_TENANT.into()),
                resource: Some(format!("pipeline/{}/{name}", node.local.name)),
                values: Some((None, Some(serde_json::json!({"version": version}).to_string()))),
                refused: load_error,
                node: node.local.id,
                ..AuditDraft::new(audit::Action::ConfigUpdate)
            };
            handle::propose_with_retry(&node, &Command::Audit(draft)).await;
        }
    }

    /// Runs `work` with the loader on a thread for blocking work, since it reads files.
    fn spawn_with_loader<T: Send + 'static>(
        &self,
        work: impl FnOnce(&TopologyLoader) -> T + Send + 'static,
    ) -> tokio::task::JoinHandle<T> {
        let loader = Arc::clone(&self.loader);
        tokio::task::spawn_blocking(move || work(&loader))
    }
}
