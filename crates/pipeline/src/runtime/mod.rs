//! The running pipeline: sources, the plan and sinks, with separate tasks for each source and sink.
//!
//! A batch passes all transforms in one step and then enters a bounded queue for each sink. A full queue blocks the
//! source; nothing is dropped. A batch is acknowledged when each of its sinks has taken it or has it on disk.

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
use crate::plan::{NoPlan, Plan};
use crate::resource::OpenError;
use crate::sink::Sink;
use crate::source::{self, Source, Surroundings};
use crate::topology::parts::{OWN_SINKS, Topology};
use bulk::Worker;
use dead_letters::DeadLetterQueue;
use deliver::{Delivery, Outlet};
use disk::Disk;
use encryption::Files;
use futures::future::BoxFuture;
use model::time::Clock;
use pump::Works;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use supervise::{Standing, kept};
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
    /// The way to files in that folder.
    pub files: Files,
    /// The name of this node. Names of streams begin with it, so that positions are unique across nodes.
    pub node: Arc<str>,
    /// The tenant of events whose source has none.
    pub tenant: Arc<str>,
    /// The maximum size of all dead letters, in bytes.
    pub dead_letters_bytes_max: u64,
    /// The built-in sinks of this node, by name.
    pub inlets: BTreeMap<Arc<str>, Arc<dyn Inlet>>,
    /// The built-in sources that run on this node, by name.
    pub own_sources: BTreeMap<Arc<str>, Box<dyn Source>>,
    /// The opened sinks of the topology.
    pub sinks: Sinks,
    /// The writer that records operations on dead letters in the audit log.
    pub witness: Option<Arc<dyn Witness>>,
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
    Plan(#[from] NoPlan),
    /// A source or sink cannot be opened.
    #[error("{name}: {why}")]
    Component {
        name: Arc<str>,
        /// The reason.
        why: OpenError,
    },
    /// This node does not have a sink that the topology uses.
    #[error("{name}: this node has no such sink")]
    NoInlet { name: Arc<str> },
    /// An I/O error.
    #[error("{path}: {error}", path = path.display())]
    Disk {
        /// The file or folder.
        path: PathBuf,
        error: io::Error,
    },
}

/// A running topology. Dropping it stops it immediately.
pub struct Pipeline {
    monitor: Monitor,
    /// The addresses that sources listen on, by source.
    addresses: BTreeMap<Arc<str>, Vec<std::net::SocketAddr>>,
    sources: JoinSet<()>,
    sides: JoinSet<()>,
    pumps: JoinSet<()>,
    deliveries: JoinSet<()>,
    ending: watch::Sender<bool>,
}

/// Access to the counters of a running topology, also while it stops.
#[derive(Clone)]
pub struct Monitor {
    board: ComponentCounters,
    dead_letters: Arc<DeadLetterQueue>,
    sources: Arc<BTreeMap<Arc<str>, Arc<source::Counters>>>,
}

impl Monitor {
    /// Returns the components with a failed task.
    pub fn down(&self) -> Vec<Arc<str>> {
        let all = self.board.read().into_iter();
        all.filter(|(_, counts)| counts.running == 0).map(|(name, _)| name).collect()
    }

    /// Returns the current counters.
    pub fn status(&self) -> Status {
        let (dead_letters_files_lost, dead_letters_bytes) = self.dead_letters.kept();
        let sources = self.sources.iter().map(|(name, counters)| {
            let counts = counters.read().into_iter().collect();
            (Arc::clone(name), counts)
        });
        let (components, sources) = (self.board.read(), sources.collect());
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
struct Starting<'a> {
    topology: &'a Topology,
    folder: PathBuf,
    files: Files,
    board: ComponentCounters,
    dead_letters: Arc<DeadLetterQueue>,
    ending: watch::Sender<bool>,
}

impl Pipeline {
    /// Starts a topology that was checked without findings: sinks first, sources last.
    ///
    /// # Errors
    /// A component or folder cannot be opened. Then nothing runs.
    pub async fn start(topology: &Topology, host: Host) -> Result<Self, NotStarted> {
        let plan = Arc::new(Plan::new(topology)?);
        let names = topology.voices().map(|(name, _)| name.split('.').next().unwrap_or_default().into());
        let board = ComponentCounters::new(names.chain(topology.sinks.iter().map(|sink| Arc::clone(&sink.name))));
        let letters = dead_letters_folder(&host.folder);
        let opened = DeadLetters::open(&letters, &host.files, host.dead_letters_bytes_max);
        let opened = opened.map_err(|error| NotStarted::Disk { path: letters.clone(), error })?;
        let dead_letters = Arc::new(DeadLetterQueue::new(opened, board.clone(), Arc::clone(&host.clock)));
        let (ending, _) = watch::channel(false);
        let (folder, files) = (host.folder.clone(), host.files.clone());
        let starting = Starting {
            topology,
            folder,
            files: files.clone(),
            board: board.clone(),
            dead_letters: Arc::clone(&dead_letters),
            ending,
        };
        let mut deliveries = JoinSet::new();
        let queues = starting.sinks(&plan, &host, &mut deliveries)?;
        let tenants = topology.sources.iter().filter_map(|entry| Some((entry.name.clone(), entry.tenant.clone()?)));
        let tenants = Arc::new(tenants.collect());
        let works = Works {
            plan,
            board: board.clone(),
            dead_letters: Arc::clone(&dead_letters),
            queues: Arc::new(queues),
            tenants,
        };
        let (mut sources, mut pumps, mut addresses) = (JoinSet::new(), JoinSet::new(), BTreeMap::new());
        let mut counters = BTreeMap::new();
        let witness = host.witness.clone();
        for opened in starting.open_sources(host).await? {
            let (name, source, _) = &opened;
            addresses.insert(Arc::clone(name), source.addresses());
            counters.insert(Arc::clone(name), source.counters());
            starting.source(opened, &works, &mut sources, &mut pumps)?;
        }
        let mut sides = JoinSet::new();
        sides.spawn(background::reload(Arc::clone(&works.plan)));
        sides.spawn(background::attend(works, (letters, files), witness));
        let ending = starting.ending;
        let monitor = Monitor { board, dead_letters, sources: Arc::new(counters) };
        Ok(Self { monitor, addresses, sources, sides, pumps, deliveries, ending })
    }

    /// Returns access to the counters.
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
        self.sides.shutdown().await;
        self.sources.shutdown().await;
        // Workers that read from a disk buffer stop after their current batch; the rest stays on disk.
        let _ = self.ending.send(true);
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

impl Starting<'_> {
    fn disk(&self, name: &Arc<str>, config: &crate::buffer::BufferConfig) -> Result<Arc<Disk>, NotStarted> {
        let path = self.folder.join("buffers").join(&**name);
        let opened =
            Disk::open(name, (&path, &self.files), config, self.board.of(name), Arc::clone(&self.dead_letters));
        opened.map_err(|error| NotStarted::Disk { path, error })
    }

    /// Starts the sinks that events can reach. Returns the queue of each.
    fn sinks(
        &self,
        plan: &Plan,
        host: &Host,
        deliveries: &mut JoinSet<()>,
    ) -> Result<BTreeMap<Arc<str>, queue::Sender>, NotStarted> {
        let described = self.topology.sources.iter().map(|source| &source.name);
        let from: Vec<&Arc<str>> = described.chain(host.own_sources.keys()).collect();
        let reached: std::collections::BTreeSet<Arc<str>> =
            from.into_iter().flat_map(|source| plan.reached_from(source)).collect();
        let mut queues = BTreeMap::new();
        for sink in self.topology.sinks.iter().filter(|sink| reached.contains(&sink.name)) {
            let name = &sink.name;
            let outlet = if OWN_SINKS.contains(&&**name) {
                let inlet = host.inlets.get(name).cloned();
                let inlet = inlet.ok_or_else(|| NotStarted::NoInlet { name: name.clone() })?;
                Outlet::Own(inlet, Arc::clone(&host.tenant))
            } else {
                let sink = host.sinks.get(name).cloned().ok_or_else(|| NotStarted::NoInlet { name: name.clone() })?;
                Outlet::Outside(sink, Arc::clone(&host.tenant))
            };
            let counters = self.board.of(name);
            let (sender, mut queue) = queue::queue(&counters);
            let (delivering, filling) = (Standing::new(name, &counters), Standing::new(name, &counters));
            let dead_letters = Arc::clone(&self.dead_letters);
            let worker = Worker::new(Delivery { name: Arc::clone(name), outlet, counters, dead_letters });
            match &sink.buffer {
                None => {
                    deliveries.spawn(kept!(delivering, worker.empty_queue(&mut queue)));
                }
                Some(config) => {
                    let (disk, ending) = (self.disk(name, config)?, self.ending.subscribe());
                    let same = Arc::clone(&disk);
                    deliveries.spawn(kept!(filling, deliver::to_disk(&mut queue, &same)));
                    deliveries.spawn(kept!(delivering, worker.empty_disk(&disk, ending.clone())));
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
            let (config, around) = (
                entry.config.clone(),
                Surroundings { clock, folder: folder.clone(), files: host.files.clone(), counters },
            );
            let source = config.open(&name, &around).await;
            let source = source.map_err(|why| NotStarted::Component { name: Arc::clone(&entry.name), why })?;
            let reopen: Reopen = Box::new(move || {
                let (name, config, around) = (Arc::clone(&name), config.clone(), around.clone());
                Box::pin(async move { config.open(&name, &around).await })
            });
            opened.push((Arc::clone(&entry.name), source, Some(reopen)));
        }
        opened.extend(host.own_sources.into_iter().map(|(name, source)| (name, source, None)));
        Ok(opened)
    }

    fn source(
        &self,
        (name, source, reopen): Opened,
        works: &Works,
        sources: &mut JoinSet<()>,
        pumps: &mut JoinSet<()>,
    ) -> Result<(), NotStarted> {
        let (out, mut batches) = source::channel();
        let counters = self.board.of(&name);
        let standing = || Standing::new(&name, &counters);
        let (pumping, filling, running) = (standing(), standing(), standing());
        let (works, same) = (works.clone(), works.clone());
        let (source_name, same_name) = (Arc::clone(&name), Arc::clone(&name));
        let entry = self.topology.sources.iter().find(|entry| entry.name == name);
        match entry.and_then(|entry| entry.buffer.as_ref()) {
            None => {
                pumps.spawn(kept!(pumping, pump::straight(&works, &source_name, &mut batches)));
            }
            Some(config) => {
                let (disk, ending) = (self.disk(&name, config)?, self.ending.subscribe());
                let same_disk = Arc::clone(&disk);
                pumps.spawn(kept!(filling, pump::to_disk(&same, &same_name, &mut batches, &same_disk)));
                pumps.spawn(kept!(pumping, pump::from_disk(&works, &source_name, &disk, ending.clone())));
            }
        }
        match reopen {
            Some(reopen) => sources.spawn(supervise::described(running, source, reopen, out)),
            None => sources.spawn(supervise::own(running, source, out)),
        };
        Ok(())
    }
}
