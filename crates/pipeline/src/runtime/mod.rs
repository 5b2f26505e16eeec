//! The running pipeline: sources, the plan and sinks, with separate tasks for each source and sink.
//!
//! Start at [`Pipeline::start`]. `pump` passes each batch of a source through all transforms and into a bounded `queue`
//! for each sink, from which `deliver` or `bulk` sends it. A full queue blocks the source; nothing is dropped. A batch
//! is acknowledged (`ack`) when each of its sinks has taken it or has it on `disk`. `supervise` restarts failed tasks.

mod ack;
mod background;
mod bulk;
mod counters;
mod dead_letters;
mod deliver;
mod disk;
mod pump;
mod queue;
mod supervise;

pub use background::Witness;
pub use counters::{ComponentCounters, Counters, Counts};
pub use deliver::Inlet;

use crate::dead::DeadLetters;
use crate::exposure;
use crate::gate::{Gate, GatedSource};
use crate::plan::{Plan, PlanError};
use crate::resource::OpenError;
use crate::sink::Sink;
use crate::source::{self, Context, Source, SourceConfig};
use crate::topology::parts::{BUILTIN_SINKS, Topology};
use bulk::Worker;
use dead_letters::DeadLetterQueue;
use deliver::{Delivery, Destination};
use disk::Disk;
use encryption::Files;
use futures::future::BoxFuture;
use model::time::Clock;
use pump::Shared;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use supervise::{Supervisor, supervised};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The maximum time that a stop waits for queued events.
pub const DRAIN_MAX: Duration = Duration::from_secs(5);

/// The environment of a pipeline.
pub struct Host {
    /// The clock for times of receipt and of dead letters.
    pub clock: Arc<dyn Clock>,
    /// The folder for buffers, dead letters and the read positions of sources.
    pub folder: PathBuf,
    /// The encryption of the files in that folder.
    pub files: Files,
    /// The name of this node. Names of streams begin with it, so that positions are unique across nodes.
    pub node: Arc<str>,
    /// The tenant of events whose source has none.
    pub tenant: Arc<str>,
    /// The maximum size of all dead letters, in bytes.
    pub dead_letters_bytes_max: u64,
    /// The built-in sinks of this node, by name: `detector`, the event log that detection reads.
    pub inlets: BTreeMap<Arc<str>, Arc<dyn Inlet>>,
    /// The built-in sources that run on this node, by name: `audit`, the audit log.
    pub own_sources: BTreeMap<Arc<str>, Box<dyn Source>>,
    pub sinks: Sinks,
    /// The writer that records operations on dead letters in the audit log.
    pub witness: Option<Arc<dyn Witness>>,
    /// The gate in front of exposed sources.
    pub gate: Gate,
}

/// The opened sinks of a topology, by name.
pub type Sinks = BTreeMap<Arc<str>, Arc<dyn Sink>>;

/// Returns the folder for dead letters inside a host's folder.
pub fn dead_letters_folder(folder: &Path) -> PathBuf {
    folder.join("dead-letters")
}

/// The reason why a topology could not be started.
#[derive(Debug, thiserror::Error)]
pub enum NotStarted {
    /// The topology has errors.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// A source or sink cannot be opened.
    #[error("{name}: {why}")]
    Component { name: Arc<str>, why: OpenError },
    /// This node does not have a sink that the topology uses.
    #[error("{name}: this node has no such sink")]
    NoInlet { name: Arc<str> },
    #[error("{path}: {error}", path = path.display())]
    Disk { path: PathBuf, error: io::Error },
}

/// A running topology. Dropping it stops it immediately.
pub struct Pipeline {
    monitor: Monitor,
    /// The addresses that sources listen on, by source.
    addresses: BTreeMap<Arc<str>, Vec<std::net::SocketAddr>>,
    /// The tasks: sources; reloads and replays; transfers from sources to queues; deliveries from queues to sinks.
    sources: JoinSet<()>,
    periodic: JoinSet<()>,
    pumps: JoinSet<()>,
    deliveries: JoinSet<()>,
    stop: watch::Sender<bool>,
}

/// Access to the counters of a running topology, also while it stops.
#[derive(Clone)]
pub struct Monitor {
    metrics: ComponentCounters,
    dead_letters: Arc<DeadLetterQueue>,
    sources: Arc<BTreeMap<Arc<str>, Arc<source::Counters>>>,
}

impl Monitor {
    /// Returns the components with a failed task.
    pub fn down(&self) -> Vec<Arc<str>> {
        let all = self.metrics.read().into_iter();
        all.filter(|(_, counts)| counts.running == 0).map(|(name, _)| name).collect()
    }

    pub fn status(&self) -> Status {
        let (dead_letters_files_lost, dead_letters_bytes) = self.dead_letters.usage();
        let sources = self.sources.iter().map(|(name, counters)| {
            let counts = counters.read().into_iter().collect();
            (Arc::clone(name), counts)
        });
        let (components, sources) = (self.metrics.read(), sources.collect());
        Status { components, sources, dead_letters_bytes, dead_letters_files_lost }
    }
}

/// The counters of a running topology.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub struct Status {
    /// The counters of each component.
    pub components: BTreeMap<Arc<str>, Counts>,
    /// Further counters of each source, such as connections, files, and losses before events could be read.
    pub sources: BTreeMap<Arc<str>, BTreeMap<&'static str, u64>>,
    /// The size of all dead letters on disk, in bytes.
    pub dead_letters_bytes: u64,
    /// The number of files with dead letters deleted at the size limit.
    pub dead_letters_files_lost: u64,
}

/// A function that opens a source again.
type Reopen = Box<dyn Fn() -> BoxFuture<'static, Result<Box<dyn Source>, OpenError>> + Send>;
/// A source's name, the opened source, and how to reopen it. Built-in sources cannot be reopened.
type Opened = (Arc<str>, Box<dyn Source>, Option<Reopen>);

/// The parts of a topology that is being started.
struct Startup<'a> {
    topology: &'a Topology,
    folder: PathBuf,
    files: Files,
    metrics: ComponentCounters,
    dead_letters: Arc<DeadLetterQueue>,
    stop: watch::Sender<bool>,
}

impl Pipeline {
    /// Starts a topology that was checked without findings: sinks first, sources last.
    ///
    /// # Errors
    /// A component or folder cannot be opened. Then nothing runs.
    pub async fn start(topology: &Topology, host: Host) -> Result<Self, NotStarted> {
        let plan = Arc::new(Plan::new(topology)?);
        // Every component gets counters. An output is named `component` or `component.output`.
        let names = topology.outputs().map(|(name, _)| name.split('.').next().unwrap_or_default().into());
        let metrics = ComponentCounters::new(names.chain(topology.sinks.iter().map(|sink| Arc::clone(&sink.name))));
        let letters = dead_letters_folder(&host.folder);
        let opened = DeadLetters::open(&letters, &host.files, host.dead_letters_bytes_max);
        let opened = opened.map_err(|error| NotStarted::Disk { path: letters.clone(), error })?;
        let dead_letters = Arc::new(DeadLetterQueue::new(opened, metrics.clone(), Arc::clone(&host.clock)));
        let (stop, _) = watch::channel(false);
        let (folder, files) = (host.folder.clone(), host.files.clone());
        let startup = Startup {
            topology,
            folder,
            files: files.clone(),
            metrics: metrics.clone(),
            dead_letters: Arc::clone(&dead_letters),
            stop,
        };
        let mut deliveries = JoinSet::new();
        let queues = startup.start_sinks(&plan, &host, &mut deliveries)?;
        let tenants = topology.sources.iter().filter_map(|entry| Some((entry.name.clone(), entry.tenant.clone()?)));
        let tenants = Arc::new(tenants.collect());
        let shared = Shared {
            plan,
            metrics: metrics.clone(),
            dead_letters: Arc::clone(&dead_letters),
            queues: Arc::new(queues),
            tenants,
        };
        let (mut sources, mut pumps, mut addresses) = (JoinSet::new(), JoinSet::new(), BTreeMap::new());
        let mut counters = BTreeMap::new();
        let witness = host.witness.clone();
        for opened in startup.open_sources(host).await? {
            let (name, source, _) = &opened;
            addresses.insert(Arc::clone(name), source.addresses());
            counters.insert(Arc::clone(name), source.counters());
            startup.start_source(opened, &shared, &mut sources, &mut pumps)?;
        }
        let mut periodic = JoinSet::new();
        periodic.spawn(background::reload(Arc::clone(&shared.plan)));
        periodic.spawn(background::poll_letters(shared, (letters, files), witness));
        let stop = startup.stop;
        let monitor = Monitor { metrics, dead_letters, sources: Arc::new(counters) };
        Ok(Self { monitor, addresses, sources, periodic, pumps, deliveries, stop })
    }

    pub fn monitor(&self) -> Monitor {
        self.monitor.clone()
    }

    /// Returns the addresses that sources listen on, with the actual ports.
    pub fn addresses(&self) -> &BTreeMap<Arc<str>, Vec<std::net::SocketAddr>> {
        &self.addresses
    }

    /// Stops the sources, waits up to [`DRAIN_MAX`] for queued events, and stops the rest. Events that are not
    /// acknowledged by then stay on disk or are sent again by their source. Returns whether all queues were emptied.
    pub async fn stop(mut self) -> bool {
        self.periodic.shutdown().await;
        self.sources.shutdown().await;
        // Workers that read from a disk buffer stop after their current batch; the rest stays on disk.
        let _ = self.stop.send(true);
        let drained = async {
            while self.pumps.join_next().await.is_some() {}
            while self.deliveries.join_next().await.is_some() {}
        };
        let has_drained = tokio::time::timeout(DRAIN_MAX, drained).await.is_ok();
        self.pumps.shutdown().await;
        self.deliveries.shutdown().await;
        has_drained
    }
}

impl Startup<'_> {
    fn open_disk(&self, name: &Arc<str>, config: &crate::buffer::BufferConfig) -> Result<Arc<Disk>, NotStarted> {
        let path = self.folder.join("buffers").join(&**name);
        let opened =
            Disk::open(name, (&path, &self.files), config, self.metrics.of(name), Arc::clone(&self.dead_letters));
        opened.map_err(|error| NotStarted::Disk { path, error })
    }

    /// Starts the sinks that events can reach. Returns the queue of each.
    fn start_sinks(
        &self,
        plan: &Plan,
        host: &Host,
        deliveries: &mut JoinSet<()>,
    ) -> Result<BTreeMap<Arc<str>, queue::Sender>, NotStarted> {
        let configured = self.topology.sources.iter().map(|source| &source.name);
        let from: Vec<&Arc<str>> = configured.chain(host.own_sources.keys()).collect();
        let reached: std::collections::BTreeSet<Arc<str>> =
            from.into_iter().flat_map(|source| plan.reached_from(source)).collect();
        let mut queues = BTreeMap::new();
        for sink in self.topology.sinks.iter().filter(|sink| reached.contains(&sink.name)) {
            let name = &sink.name;
            let destination = if BUILTIN_SINKS.contains(&&**name) {
                let inlet = host.inlets.get(name).cloned();
                let inlet = inlet.ok_or_else(|| NotStarted::NoInlet { name: name.clone() })?;
                Destination::Builtin(inlet, Arc::clone(&host.tenant))
            } else {
                let sink = host.sinks.get(name).cloned().ok_or_else(|| NotStarted::NoInlet { name: name.clone() })?;
                Destination::External(sink, Arc::clone(&host.tenant))
            };
            let counters = self.metrics.of(name);
            let (sender, mut queue) = queue::queue(&counters);
            let (delivering, filling) = (Supervisor::new(name, &counters), Supervisor::new(name, &counters));
            let dead_letters = Arc::clone(&self.dead_letters);
            let worker = Worker::new(Delivery { name: Arc::clone(name), destination, counters, dead_letters });
            // With a disk buffer, one task moves the queue to the disk, and another delivers from there.
            match &sink.buffer {
                None => {
                    deliveries.spawn(supervised!(delivering, worker.drain_queue(&mut queue)));
                }
                Some(config) => {
                    let (disk, stop) = (self.open_disk(name, config)?, self.stop.subscribe());
                    let disk_copy = Arc::clone(&disk);
                    deliveries.spawn(supervised!(filling, deliver::to_disk(&mut queue, &disk_copy)));
                    deliveries.spawn(supervised!(delivering, worker.drain_disk(&disk, stop.clone())));
                }
            }
            queues.insert(Arc::clone(name), sender);
        }
        Ok(queues)
    }

    async fn open_sources(&self, host: Host) -> Result<Vec<Opened>, NotStarted> {
        let folder = host.folder.join("sources");
        std::fs::create_dir_all(&folder).map_err(|error| NotStarted::Disk { path: folder.clone(), error })?;
        let mut opened: Vec<Opened> = Vec::new();
        for entry in &self.topology.sources {
            let name: Arc<str> = format!("{}.{}", host.node, entry.name).into();
            let (clock, counters) = (Arc::clone(&host.clock), Arc::default());
            let (config, ctx) =
                (entry.config.clone(), Context { clock, folder: folder.clone(), files: host.files.clone(), counters });
            let gate = host.gate.clone();
            let source = open_source(Arc::clone(&name), config.clone(), ctx.clone(), gate.clone()).await;
            let source = source.map_err(|why| NotStarted::Component { name: Arc::clone(&entry.name), why })?;
            let reopen: Reopen =
                Box::new(move || Box::pin(open_source(Arc::clone(&name), config.clone(), ctx.clone(), gate.clone())));
            opened.push((Arc::clone(&entry.name), source, Some(reopen)));
        }
        opened.extend(host.own_sources.into_iter().map(|(name, source)| (name, source, None)));
        Ok(opened)
    }

    /// Starts a source and the tasks that move its batches to the queues, through its disk buffer if it has one.
    fn start_source(
        &self,
        (name, source, reopen): Opened,
        shared: &Shared,
        sources: &mut JoinSet<()>,
        pumps: &mut JoinSet<()>,
    ) -> Result<(), NotStarted> {
        let (out, mut batches) = source::channel();
        let counters = self.metrics.of(&name);
        let supervise_task = || Supervisor::new(&name, &counters);
        let (pumping, filling, running) = (supervise_task(), supervise_task(), supervise_task());
        let (shared, shared_copy) = (shared.clone(), shared.clone());
        let (source_name, name_copy) = (Arc::clone(&name), Arc::clone(&name));
        let entry = self.topology.sources.iter().find(|entry| entry.name == name);
        match entry.and_then(|entry| entry.buffer.as_ref()) {
            None => {
                pumps.spawn(supervised!(pumping, pump::direct(&shared, &source_name, &mut batches)));
            }
            Some(config) => {
                let (disk, stop) = (self.open_disk(&name, config)?, self.stop.subscribe());
                let disk_copy = Arc::clone(&disk);
                pumps.spawn(supervised!(filling, pump::to_disk(&shared_copy, &name_copy, &mut batches, &disk_copy)));
                pumps.spawn(supervised!(pumping, pump::from_disk(&shared, &source_name, &disk, stop.clone())));
            }
        }
        match reopen {
            Some(reopen) => sources.spawn(supervise::run_configured(running, source, reopen, out)),
            None => sources.spawn(supervise::run_builtin(running, source, out)),
        };
        Ok(())
    }
}

/// Opens a source, behind the gate if it is exposed.
async fn open_source(
    name: Arc<str>,
    config: SourceConfig,
    ctx: Context,
    gate: Gate,
) -> Result<Box<dyn Source>, OpenError> {
    let source = config.open(&name, &ctx).await?;
    if exposure::of_source(&config).is_none() {
        return Ok(source);
    }
    Ok(Box::new(GatedSource { source, gate, name, config, ctx }))
}
