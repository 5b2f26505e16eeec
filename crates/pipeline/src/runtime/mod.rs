//! The running pipeline: sources, the plan and sinks, with separate tasks for each source and sink.
//!
//! Start at [`Pipeline::start`]. `pump` passes each batch of a source through all transforms and into a bounded `queue`
//! for each sink, from which `deliver` or `bulk` sends it. A full queue blocks the source; nothing is dropped. A batch
//! is acknowledged (`ack`) when each of its sinks has taken it or has it on `disk`. `supervise` restarts failed tasks.
//! Each task reads its channel, queue or disk buffer as a `stream`.
//! [`Pipeline::reload`] stops and starts only the `components` that have changed.

mod ack;
mod background;
mod bulk;
mod components;
mod counters;
mod dead_letters;
mod deliver;
mod disk;
mod host;
mod monitor;
mod pump;
mod queue;
mod stream;
mod supervise;

pub use background::Witness;
pub use counters::{ComponentCounters, Counters, Counts};
pub use deliver::Inlet;
pub use host::{Host, NotStarted, Sinks, dead_letters_folder};
pub use monitor::{Monitor, Status};

use crate::buffer::Buffer;
use crate::dead::DeadLetters;
use crate::last_good::LastGood;
use crate::plan::Plan;
use crate::source::Parked;
use crate::switch::Switch;
use crate::topology::DETECTOR;
use crate::topology::parts::{SinkEntry, SourceEntry, Topology};
use crate::transform::exchange::Joiner;
use components::{BUFFERS, LEFT_OVER, Opened, Outlet, RunningSink, RunningSource, Starter, finish};
use dead_letters::DeadLetterQueue;
use futures::future::join_all;
use pump::{Routes, Shared};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The maximum time that a stop waits for queued events.
pub const DRAIN_MAX: Duration = Duration::from_secs(5);
/// The folder in which a stop saves the state of telephone calls that are still in progress.
const CALLS: &str = "calls";

/// A running topology. Dropping it stops it immediately.
pub struct Pipeline {
    starter: Starter,
    inlets: BTreeMap<Arc<str>, Arc<dyn Inlet>>,
    /// The names of the built-in sources that run.
    own_sources: Vec<Arc<str>>,
    version: Arc<Version>,
    monitor: Monitor,
    /// The addresses that sources listen on, by source.
    addresses: BTreeMap<Arc<str>, Vec<SocketAddr>>,
    sources: BTreeMap<Arc<str>, RunningSource>,
    sinks: BTreeMap<Arc<str>, RunningSink>,
    replays: JoinSet<()>,
}

/// A topology with its plan and its open sinks.
struct Version {
    topology: Topology,
    plan: Arc<Plan>,
    sinks: Sinks,
}

impl Version {
    fn new(topology: &Topology, sinks: Sinks) -> Result<Arc<Self>, NotStarted> {
        Ok(Arc::new(Self { topology: topology.clone(), plan: Arc::new(Plan::new(topology)?), sinks }))
    }
}

/// Whether a source that cannot be opened fails the whole change, or is skipped.
#[derive(Clone, Copy)]
enum Closed {
    Fails,
    IsSkipped,
}

impl Closed {
    fn judge<T>(self, result: Result<T, NotStarted>) -> Result<Option<T>, NotStarted> {
        match (result, self) {
            (Err(error), Self::IsSkipped) => {
                tracing::error!(%error, "skipping a source that cannot be opened");
                Ok(None)
            }
            (result, _) => result.map(Some),
        }
    }
}

impl Pipeline {
    /// Starts a topology that was checked without findings.
    ///
    /// # Errors
    /// A component or folder cannot be opened. Then nothing runs.
    pub async fn start(topology: &Topology, host: Host) -> Result<Self, NotStarted> {
        let Host { clock, folder, files, node, tenant, inlets, own_sources, sinks, witness, gate, .. } = host;
        let version = Version::new(topology, sinks)?;
        let letters = dead_letters_folder(&folder);
        let metrics = ComponentCounters::default();
        let opened = DeadLetters::open(&letters, &files, host.dead_letters_bytes_max);
        let opened = opened.map_err(|error| NotStarted::Disk { path: letters.clone(), error })?;
        let dead_letters = Arc::new(DeadLetterQueue::new(opened, metrics.clone(), Arc::clone(&clock)));
        let shared = Shared {
            routes: Arc::default(),
            metrics: metrics.clone(),
            dead_letters: Arc::clone(&dead_letters),
            calls: Arc::new(Joiner::load(&LastGood::new(folder.join(CALLS), files.clone()))),
        };
        let replaying = background::poll_letters(shared.clone(), (letters, files.clone()), witness);
        let mut pipeline = Self {
            starter: Starter { clock, folder, files, node, tenant, gate, shared, parked: Parked::default() },
            inlets,
            own_sources: own_sources.keys().cloned().collect(),
            version: Arc::clone(&version),
            monitor: Monitor { metrics, dead_letters, sources: Arc::default() },
            addresses: BTreeMap::new(),
            sources: BTreeMap::new(),
            sinks: BTreeMap::new(),
            replays: JoinSet::new(),
        };
        pipeline.apply(version, Closed::Fails).await?;
        for (name, source) in own_sources {
            pipeline.start_source(Opened { name, source, configured: None, token: None, closing: None })?;
        }
        pipeline.replays.spawn(replaying);
        Ok(pipeline)
    }

    /// Changes to another topology that was checked without findings. Sources with the same settings and token keep
    /// their connections and positions, and sinks their queues. The others stop as in [`Self::stop`].
    ///
    /// # Errors
    /// A component cannot be opened. Then the old topology keeps running.
    pub async fn reload(&mut self, topology: &Topology, sinks: Sinks) -> Result<(), NotStarted> {
        self.change_to(Version::new(topology, sinks)?, Closed::Fails).await
    }

    /// Like [`Self::reload`], but leaves out the sources that cannot be opened. The next reload tries them again.
    pub async fn reload_partly(&mut self, topology: &Topology, sinks: Sinks) -> Result<(), NotStarted> {
        self.change_to(Version::new(topology, sinks)?, Closed::IsSkipped).await
    }

    async fn change_to(&mut self, version: Arc<Version>, closed: Closed) -> Result<(), NotStarted> {
        let Err(error) = self.apply(version, closed).await else { return Ok(()) };
        let before = Arc::clone(&self.version);
        if let Err(error) = self.apply(before, Closed::IsSkipped).await {
            tracing::error!(%error, "cannot fully restore the previous topology");
        }
        Err(error)
    }

    pub fn monitor(&self) -> Monitor {
        self.monitor.clone()
    }

    /// Returns the addresses that sources listen on, with the actual ports.
    pub fn addresses(&self) -> &BTreeMap<Arc<str>, Vec<SocketAddr>> {
        &self.addresses
    }

    /// Stops accepting external events, and continues to deliver those already accepted. A reload before
    /// [`Self::resume`] would open the sources again.
    pub async fn pause(&mut self) {
        join_all(self.sources.values_mut().filter(|source| source.entry.is_some()).map(RunningSource::close)).await;
        self.starter.parked.clear();
    }

    /// Opens the sources again after [`Self::pause`].
    pub async fn resume(&mut self) -> Result<(), NotStarted> {
        let paused = self.sources.iter().filter(|(_, source)| source.task.is_empty());
        self.stop_sources(paused.map(|(name, _)| Arc::clone(name)).collect(), Instant::now() + DRAIN_MAX).await;
        self.change_to(Arc::clone(&self.version), Closed::Fails).await
    }

    /// Returns the number of events in each disk buffer that no component uses any more. Blocks.
    pub fn abandoned_events(&self) -> std::io::Result<BTreeMap<String, u64>> {
        let folder = self.starter.folder.join(BUFFERS);
        let mut found = BTreeMap::new();
        for entry in folder.exists().then(|| std::fs::read_dir(&folder)).transpose()?.into_iter().flatten() {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let tasks = self.sources.get(&*name).map(|source| &source.pumps);
            if !tasks.or_else(|| Some(&self.sinks.get(&*name)?.tasks)).is_some_and(|tasks| tasks.has_disk()) {
                let buffer = Buffer::open_with(&folder.join(&name), LEFT_OVER, &self.starter.files)?;
                found.insert(name, buffer.waiting());
            }
        }
        Ok(found)
    }

    /// Stops the sources, waits up to [`DRAIN_MAX`] for queued events, and stops the rest. Events that are not
    /// acknowledged by then stay on disk or are sent again by their source. Returns whether all queues were emptied.
    pub async fn stop(mut self) -> bool {
        self.replays.shutdown().await;
        let deadline = Instant::now() + DRAIN_MAX;
        let names = self.sources.keys().cloned().collect();
        let has_pumped = self.stop_sources(names, deadline).await;
        // Closes the queues.
        self.starter.shared.routes.store(None);
        let deliveries = std::mem::take(&mut self.sinks).into_values().map(|sink| sink.tasks).collect();
        let has_delivered = finish(deliveries, deadline).await;
        let Starter { folder, files, shared, .. } = self.starter;
        let is_in_use = move |name: &str| self.version.plan.entry(&name.into()).is_some();
        let save = move || shared.calls.save(&LastGood::new(folder.join(CALLS), files), is_in_use);
        let _ = tokio::task::spawn_blocking(save).await;
        has_delivered && has_pumped
    }

    /// Starts and stops components to match the given topology. An error may leave that half done.
    async fn apply(&mut self, version: Arc<Version>, closed: Closed) -> Result<(), NotStarted> {
        let outlets = self.outlets(&version)?;
        let opened = self.swap_sources(&version.topology.sources, closed).await?;
        // Every component gets counters. An output is named `component` or `component.output`.
        let outputs = version.topology.outputs().map(|(name, _)| name.split('.').next().unwrap_or_default().into());
        let names: BTreeSet<Arc<str>> = outputs.chain(version.plan.sinks().iter().cloned()).collect();
        self.monitor.metrics.set_names(names);
        self.swap_sinks(&version, outlets).await?;
        for source in opened {
            closed.judge(self.start_source(source))?;
        }
        self.version = version;
        Ok(())
    }

    /// Returns the sinks that events can reach.
    fn outlets(&self, version: &Version) -> Result<Vec<(SinkEntry, Outlet)>, NotStarted> {
        let from = version.topology.sources.iter().map(|source| &source.name).chain(&self.own_sources);
        let reached: BTreeSet<Arc<str>> = from.flat_map(|source| version.plan.reached_from(source)).collect();
        let mut outlets = Vec::new();
        for entry in version.topology.sinks.iter().filter(|sink| reached.contains(&sink.name)) {
            let outlet = match (self.inlets.get(&entry.name), version.sinks.get(&entry.name)) {
                (Some(inlet), _) => Outlet::Builtin(Arc::clone(inlet)),
                (None, Some(sink)) => Outlet::Switched(Switch::new(Arc::clone(sink))),
                (None, None) => return Err(NotStarted::NoInlet { name: Arc::clone(&entry.name) }),
            };
            outlets.push((entry.clone(), outlet));
        }
        Ok(outlets)
    }

    /// Stops removed and changed sources, and opens the missing ones. New listeners are opened first if their ports
    /// allow it, so that a port that is in use fails the reload before anything has stopped.
    async fn swap_sources(&mut self, wanted: &[SourceEntry], closed: Closed) -> Result<Vec<Opened>, NotStarted> {
        let running: Vec<SourceEntry> = self.sources.values().filter_map(|source| source.entry.clone()).collect();
        let taken: Vec<_> = running.iter().flat_map(|entry| entry.config.resources()).collect();
        let mut kept = Vec::new();
        for entry in wanted.iter().filter(|entry| is_among(entry, &running)) {
            // A rollback must not stop a running source, so it ignores a changed token.
            if matches!(closed, Closed::IsSkipped) || !self.has_new_token(entry)? {
                kept.push(entry.clone());
            }
        }
        let mut opened = Vec::new();
        let mut later = Vec::new();
        for entry in wanted {
            if is_among(entry, &kept) {
                continue;
            }
            let needs = entry.config.resources();
            if !needs.is_empty() && !needs.iter().any(|need| taken.iter().any(|own| own.clashes(need))) {
                let source = self.starter.open_source(entry).await;
                opened.extend(closed.judge(source)?);
            } else {
                let checked = entry.config.check_secrets();
                closed.judge(checked.map_err(|why| NotStarted::Component { name: Arc::clone(&entry.name), why }))?;
                later.push(entry);
            }
        }
        let gone = running.iter().filter(|old| !is_among(old, &kept)).map(|old| Arc::clone(&old.name)).collect();
        self.stop_sources(gone, Instant::now() + DRAIN_MAX).await;
        for entry in later {
            let source = self.starter.open_source(entry).await;
            opened.extend(closed.judge(source)?);
        }
        self.starter.parked.clear();
        Ok(opened)
    }

    /// Returns whether the token in a running source's file is not the one in use.
    fn has_new_token(&self, entry: &SourceEntry) -> Result<bool, NotStarted> {
        let token = entry.config.token().map_err(|why| NotStarted::Component { name: Arc::clone(&entry.name), why })?;
        Ok(self.sources.get(&entry.name).is_some_and(|source| source.token != token))
    }

    fn start_source(&mut self, opened: Opened) -> Result<(), NotStarted> {
        let name = Arc::clone(&opened.name);
        let addresses = opened.source.addresses();
        let counters = opened.source.counters();
        self.sources.insert(Arc::clone(&name), self.starter.start_source(opened)?);
        self.addresses.insert(Arc::clone(&name), addresses);
        self.monitor.sources.lock().insert(name, counters);
        Ok(())
    }

    async fn stop_sources(&mut self, names: Vec<Arc<str>>, deadline: Instant) -> bool {
        let mut stopping = Vec::new();
        for name in names {
            stopping.extend(self.sources.remove(&name));
            self.addresses.remove(&name);
            self.monitor.sources.lock().remove(&name);
        }
        join_all(stopping.iter_mut().map(RunningSource::close)).await;
        finish(stopping.into_iter().map(|source| source.pumps).collect(), deadline).await
    }

    /// Puts the plan into use. The new queue of a sink fills while its old tasks finish.
    async fn swap_sinks(&mut self, version: &Version, outlets: Vec<(SinkEntry, Outlet)>) -> Result<(), NotStarted> {
        let mut old = std::mem::take(&mut self.sinks);
        let mut queues = BTreeMap::new();
        let mut waiting = Vec::new();
        for (SinkEntry { name, buffer, .. }, mut outlet) in outlets {
            let is_kept = old.get(&name).is_some_and(|sink| sink.switch_to(&outlet, buffer.as_ref()));
            if is_kept && let Some(sink) = old.remove(&name) {
                queues.insert(Arc::clone(&name), sink.queue.clone());
                self.sinks.insert(name, sink);
            } else {
                let queue = queue::queue(&self.monitor.metrics.of(&name));
                queues.insert(Arc::clone(&name), queue.0.clone());
                let earlier = old.get_mut(&name).map(|sink| sink.hand_over(&mut outlet)).unwrap_or_default();
                waiting.push((name, outlet, queue, buffer, earlier));
            }
        }
        let sources = &version.topology.sources;
        let tenants = sources.iter().filter_map(|entry| Some((entry.name.clone(), entry.tenant.clone()?))).collect();
        let plan = Arc::clone(&version.plan);
        let detector = self.inlets.get(DETECTOR).cloned();
        plan.attach(&self.starter.shared.calls);
        let join_calls = version.topology.join_calls;
        self.starter.shared.routes.store(Some(Arc::new(Routes { plan, queues, tenants, detector, join_calls })));
        let ending = old.into_values().map(|sink| sink.tasks).collect();
        finish(ending, Instant::now() + DRAIN_MAX).await;
        let mut result = Ok(());
        for (name, outlet, queue, buffer, earlier) in waiting {
            // The queue may have events already, so the sink starts even if its buffer does not open.
            let disk = self.starter.open_disk(&name, buffer.as_ref()).unwrap_or_else(|error| {
                result = Err(error);
                None
            });
            let mut sink = self.starter.start_sink(&name, outlet, queue, (buffer, disk));
            sink.tasks.adopt(earlier);
            self.sinks.insert(name, sink);
        }
        result
    }
}

/// Returns whether `entries` has a source with the same name and settings.
fn is_among(source: &SourceEntry, all: &[SourceEntry]) -> bool {
    all.iter().any(|one| one.name == source.name && one.config == source.config && one.buffer == source.buffer)
}
