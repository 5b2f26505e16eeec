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

pub use background::DeadLetterHooks;
pub use counters::{ComponentCounters, ComponentCounts, CounterRegistry};
pub use deliver::BuiltinSink;
pub use host::{PipelineHost, PipelineStartError, Sinks, dead_letters_folder};
pub use monitor::{PipelineMonitor, PipelineSnapshot};

use crate::buffer::Buffer;
use crate::dead_letter::DeadLetterStore;
use crate::last_good::LastGoodStore;
use crate::plan::Plan;
use crate::source::ParkedSockets;
use crate::switch::SwappableSink;
use crate::topology::DETECTOR;
use crate::topology::types::{SinkEntry, SourceEntry, Topology};
use crate::transform::exchange::CallJoiner;
use components::{
    BUFFERS_FOLDER, ComponentStarter, ORPHAN_BUFFER_CONFIG, OpenedSource, Outlet, RunningSink, RunningSource,
    drain_tasks,
};
use dead_letters::DeadLetterQueue;
use futures::future::join_all;
use pump::{PumpContext, Routes};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The maximum time that a stop waits for queued events.
pub const DRAIN_MAX: Duration = Duration::from_secs(5);
/// The folder in which a stop saves the state of telephone calls that are still in progress.
const CALLS_FOLDER: &str = "calls";

/// A running topology. Dropping it stops it immediately.
pub struct Pipeline {
    starter: ComponentStarter,
    builtin_sinks: BTreeMap<Arc<str>, Arc<dyn BuiltinSink>>,
    /// The names of the built-in sources that run.
    builtin_sources: Vec<Arc<str>>,
    active: Arc<PreparedTopology>,
    monitor: PipelineMonitor,
    /// The addresses that sources listen on, by source.
    addresses: BTreeMap<Arc<str>, Vec<SocketAddr>>,
    sources: BTreeMap<Arc<str>, RunningSource>,
    sinks: BTreeMap<Arc<str>, RunningSink>,
    replay_task: JoinSet<()>,
}

/// A topology with its plan and its open sinks.
struct PreparedTopology {
    topology: Topology,
    plan: Arc<Plan>,
    sinks: Sinks,
}

impl PreparedTopology {
    fn new(topology: &Topology, sinks: Sinks) -> Result<Arc<Self>, PipelineStartError> {
        Ok(Arc::new(Self { topology: topology.clone(), plan: Arc::new(Plan::new(topology)?), sinks }))
    }
}

/// Whether a source that cannot be opened fails the whole change, or is skipped.
#[derive(Clone, Copy)]
enum OpenFailurePolicy {
    Fail,
    Skip,
}

impl OpenFailurePolicy {
    fn apply<T>(self, result: Result<T, PipelineStartError>) -> Result<Option<T>, PipelineStartError> {
        match (result, self) {
            (Err(error), Self::Skip) => {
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
    pub async fn start(topology: &Topology, host: PipelineHost) -> Result<Self, PipelineStartError> {
        let PipelineHost {
            clock,
            folder,
            cipher,
            node,
            default_tenant,
            builtin_sinks,
            builtin_sources,
            sinks,
            dead_letter_hooks,
            gate,
            ..
        } = host;
        let prepared = PreparedTopology::new(topology, sinks)?;
        let letters_folder = dead_letters_folder(&folder);
        let metrics = CounterRegistry::default();
        let letter_store = DeadLetterStore::open(&letters_folder, &cipher, host.dead_letters_bytes_max);
        let letter_store =
            letter_store.map_err(|error| PipelineStartError::Disk { path: letters_folder.clone(), error })?;
        let dead_letters = Arc::new(DeadLetterQueue::new(letter_store, metrics.clone(), Arc::clone(&clock)));
        let pump_ctx = PumpContext {
            routes: Arc::default(),
            metrics: metrics.clone(),
            dead_letters: Arc::clone(&dead_letters),
            call_joiner: Arc::new(CallJoiner::load(&LastGoodStore::new(folder.join(CALLS_FOLDER), cipher.clone()))),
        };
        let replay_task =
            background::poll_dead_letters(pump_ctx.clone(), (letters_folder, cipher.clone()), dead_letter_hooks);
        let mut pipeline = Self {
            starter: ComponentStarter {
                clock,
                folder,
                cipher,
                node,
                default_tenant,
                gate,
                pump_ctx,
                parked_sockets: ParkedSockets::default(),
            },
            builtin_sinks,
            builtin_sources: builtin_sources.keys().cloned().collect(),
            active: Arc::clone(&prepared),
            monitor: PipelineMonitor { metrics, dead_letters, sources: Arc::default() },
            addresses: BTreeMap::new(),
            sources: BTreeMap::new(),
            sinks: BTreeMap::new(),
            replay_task: JoinSet::new(),
        };
        pipeline.apply(prepared, OpenFailurePolicy::Fail).await?;
        for (name, source) in builtin_sources {
            pipeline.start_source(OpenedSource { name, source, configured: None, token_hash: None, shutdown: None })?;
        }
        pipeline.replay_task.spawn(replay_task);
        Ok(pipeline)
    }

    /// Changes to another topology that was checked without findings. Sources with the same settings and token keep
    /// their connections and positions, and sinks their queues. The others stop as in [`Self::stop`].
    ///
    /// # Errors
    /// A component cannot be opened. Then the old topology keeps running.
    pub async fn reload(&mut self, topology: &Topology, sinks: Sinks) -> Result<(), PipelineStartError> {
        self.apply_or_roll_back(PreparedTopology::new(topology, sinks)?, OpenFailurePolicy::Fail).await
    }

    /// Like [`Self::reload`], but leaves out the sources that cannot be opened. The next reload tries them again.
    pub async fn reload_best_effort(&mut self, topology: &Topology, sinks: Sinks) -> Result<(), PipelineStartError> {
        self.apply_or_roll_back(PreparedTopology::new(topology, sinks)?, OpenFailurePolicy::Skip).await
    }

    async fn apply_or_roll_back(
        &mut self,
        prepared: Arc<PreparedTopology>,
        on_failure: OpenFailurePolicy,
    ) -> Result<(), PipelineStartError> {
        let Err(error) = self.apply(prepared, on_failure).await else { return Ok(()) };
        let previous = Arc::clone(&self.active);
        if let Err(error) = self.apply(previous, OpenFailurePolicy::Skip).await {
            tracing::error!(%error, "cannot fully restore the previous topology");
        }
        Err(error)
    }

    pub fn monitor(&self) -> PipelineMonitor {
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
        self.starter.parked_sockets.clear();
    }

    /// Opens the sources again after [`Self::pause`].
    pub async fn resume(&mut self) -> Result<(), PipelineStartError> {
        let paused = self.sources.iter().filter(|(_, source)| source.task.is_empty());
        self.stop_sources(paused.map(|(name, _)| Arc::clone(name)).collect(), Instant::now() + DRAIN_MAX).await;
        self.apply_or_roll_back(Arc::clone(&self.active), OpenFailurePolicy::Fail).await
    }

    /// Returns the number of events in each disk buffer that no component uses any more. Blocks.
    pub fn abandoned_events(&self) -> std::io::Result<BTreeMap<String, u64>> {
        let folder = self.starter.folder.join(BUFFERS_FOLDER);
        let mut counts = BTreeMap::new();
        for entry in folder.exists().then(|| std::fs::read_dir(&folder)).transpose()?.into_iter().flatten() {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let tasks = self.sources.get(&*name).map(|source| &source.pumps);
            if !tasks.or_else(|| Some(&self.sinks.get(&*name)?.tasks)).is_some_and(|tasks| tasks.has_disk()) {
                let buffer = Buffer::open_with_cipher(&folder.join(&name), ORPHAN_BUFFER_CONFIG, &self.starter.cipher)?;
                counts.insert(name, buffer.unconfirmed_count());
            }
        }
        Ok(counts)
    }

    /// Stops the sources, waits up to [`DRAIN_MAX`] for queued events, and stops the rest. Events that are not
    /// acknowledged by then stay on disk or are sent again by their source. Returns whether all queues were emptied.
    pub async fn stop(mut self) -> bool {
        self.replay_task.shutdown().await;
        let deadline = Instant::now() + DRAIN_MAX;
        let names = self.sources.keys().cloned().collect();
        let sources_drained = self.stop_sources(names, deadline).await;
        // Closes the queues.
        self.starter.pump_ctx.routes.store(None);
        let deliveries = std::mem::take(&mut self.sinks).into_values().map(|sink| sink.tasks).collect();
        let sinks_drained = drain_tasks(deliveries, deadline).await;
        let ComponentStarter { folder, cipher, pump_ctx, .. } = self.starter;
        let is_in_use = move |name: &str| self.active.plan.entry_point(&name.into()).is_some();
        let save = move || pump_ctx.call_joiner.save(&LastGoodStore::new(folder.join(CALLS_FOLDER), cipher), is_in_use);
        let _ = tokio::task::spawn_blocking(save).await;
        sinks_drained && sources_drained
    }

    /// Starts and stops components to match the given topology. An error may leave that half done.
    async fn apply(
        &mut self,
        prepared: Arc<PreparedTopology>,
        on_failure: OpenFailurePolicy,
    ) -> Result<(), PipelineStartError> {
        let outlets = self.reachable_outlets(&prepared)?;
        let opened = self.swap_sources(&prepared.topology.sources, on_failure).await?;
        // Every component gets counters. An output is named `component` or `component.output`.
        let outputs = prepared.topology.outputs().map(|(name, _)| name.split('.').next().unwrap_or_default().into());
        let names: BTreeSet<Arc<str>> = outputs.chain(prepared.plan.sinks().iter().cloned()).collect();
        self.monitor.metrics.set_components(names);
        self.swap_sinks(&prepared, outlets).await?;
        for source in opened {
            on_failure.apply(self.start_source(source))?;
        }
        self.active = prepared;
        Ok(())
    }

    /// Returns the sinks that events can reach.
    fn reachable_outlets(&self, prepared: &PreparedTopology) -> Result<Vec<(SinkEntry, Outlet)>, PipelineStartError> {
        let source_names = prepared.topology.sources.iter().map(|source| &source.name).chain(&self.builtin_sources);
        let reachable: BTreeSet<Arc<str>> =
            source_names.flat_map(|source| prepared.plan.reachable_sinks(source)).collect();
        let mut outlets = Vec::new();
        for entry in prepared.topology.sinks.iter().filter(|sink| reachable.contains(&sink.name)) {
            let outlet = match (self.builtin_sinks.get(&entry.name), prepared.sinks.get(&entry.name)) {
                (Some(builtin), _) => Outlet::Builtin(Arc::clone(builtin)),
                (None, Some(sink)) => Outlet::External(SwappableSink::new(Arc::clone(sink))),
                (None, None) => return Err(PipelineStartError::MissingSink { name: Arc::clone(&entry.name) }),
            };
            outlets.push((entry.clone(), outlet));
        }
        Ok(outlets)
    }

    /// Stops removed and changed sources, and opens the missing ones. New listeners are opened first if their ports
    /// allow it, so that a port that is in use fails the reload before anything has stopped.
    async fn swap_sources(
        &mut self,
        desired: &[SourceEntry],
        on_failure: OpenFailurePolicy,
    ) -> Result<Vec<OpenedSource>, PipelineStartError> {
        let running: Vec<SourceEntry> = self.sources.values().filter_map(|source| source.entry.clone()).collect();
        let in_use: Vec<_> = running.iter().flat_map(|entry| entry.config.resources()).collect();
        let mut unchanged = Vec::new();
        for entry in desired.iter().filter(|entry| is_unchanged_in(entry, &running)) {
            // A rollback must not stop a running source, so it ignores a changed token.
            if matches!(on_failure, OpenFailurePolicy::Skip) || !self.has_new_token(entry)? {
                unchanged.push(entry.clone());
            }
        }
        let mut opened = Vec::new();
        let mut deferred = Vec::new();
        for entry in desired {
            if is_unchanged_in(entry, &unchanged) {
                continue;
            }
            let resources = entry.config.resources();
            if !resources.is_empty()
                && !resources.iter().any(|resource| in_use.iter().any(|used| used.conflicts_with(resource)))
            {
                let source = self.starter.open_source(entry).await;
                opened.extend(on_failure.apply(source)?);
            } else {
                let checked = entry.config.check_secrets();
                on_failure.apply(
                    checked.map_err(|error| PipelineStartError::Component { name: Arc::clone(&entry.name), error }),
                )?;
                deferred.push(entry);
            }
        }
        let removed =
            running.iter().filter(|old| !is_unchanged_in(old, &unchanged)).map(|old| Arc::clone(&old.name)).collect();
        self.stop_sources(removed, Instant::now() + DRAIN_MAX).await;
        for entry in deferred {
            let source = self.starter.open_source(entry).await;
            opened.extend(on_failure.apply(source)?);
        }
        self.starter.parked_sockets.clear();
        Ok(opened)
    }

    /// Returns whether the token in a running source's file is not the one in use.
    fn has_new_token(&self, entry: &SourceEntry) -> Result<bool, PipelineStartError> {
        let token = entry
            .config
            .token_hash()
            .map_err(|error| PipelineStartError::Component { name: Arc::clone(&entry.name), error })?;
        Ok(self.sources.get(&entry.name).is_some_and(|source| source.token_hash != token))
    }

    fn start_source(&mut self, opened: OpenedSource) -> Result<(), PipelineStartError> {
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
        drain_tasks(stopping.into_iter().map(|source| source.pumps).collect(), deadline).await
    }

    /// Puts the plan into use. The new queue of a sink fills while its old tasks finish.
    async fn swap_sinks(
        &mut self,
        prepared: &PreparedTopology,
        outlets: Vec<(SinkEntry, Outlet)>,
    ) -> Result<(), PipelineStartError> {
        let mut old = std::mem::take(&mut self.sinks);
        let mut queues = BTreeMap::new();
        let mut to_start = Vec::new();
        for (SinkEntry { name, buffer, .. }, mut outlet) in outlets {
            let is_reused = old.get(&name).is_some_and(|sink| sink.try_switch_to(&outlet, buffer.as_ref()));
            if is_reused && let Some(sink) = old.remove(&name) {
                queues.insert(Arc::clone(&name), sink.queue.clone());
                self.sinks.insert(name, sink);
            } else {
                let queue = queue::bounded(&self.monitor.metrics.get(&name));
                queues.insert(Arc::clone(&name), queue.0.clone());
                let old_tasks = old.get_mut(&name).map(|sink| sink.hand_over(&mut outlet)).unwrap_or_default();
                to_start.push((name, outlet, queue, buffer, old_tasks));
            }
        }
        let sources = &prepared.topology.sources;
        let tenants = sources.iter().filter_map(|entry| Some((entry.name.clone(), entry.tenant.clone()?))).collect();
        let plan = Arc::clone(&prepared.plan);
        let detector = self.builtin_sinks.get(DETECTOR).cloned();
        plan.attach_joiner(&self.starter.pump_ctx.call_joiner);
        let join_calls = prepared.topology.join_calls;
        self.starter.pump_ctx.routes.store(Some(Arc::new(Routes { plan, queues, tenants, detector, join_calls })));
        let stopping = old.into_values().map(|sink| sink.tasks).collect();
        drain_tasks(stopping, Instant::now() + DRAIN_MAX).await;
        let mut result = Ok(());
        for (name, outlet, queue, buffer, old_tasks) in to_start {
            // The queue may have events already, so the sink starts even if its buffer does not open.
            let disk = self.starter.open_disk(&name, buffer.as_ref()).unwrap_or_else(|error| {
                result = Err(error);
                None
            });
            let mut sink = self.starter.start_sink(&name, outlet, queue, (buffer, disk));
            sink.tasks.adopt(old_tasks);
            self.sinks.insert(name, sink);
        }
        result
    }
}

/// Returns whether `entries` has a source with the same name and settings.
fn is_unchanged_in(source: &SourceEntry, entries: &[SourceEntry]) -> bool {
    entries
        .iter()
        .any(|entry| entry.name == source.name && entry.config == source.config && entry.buffer == source.buffer)
}
