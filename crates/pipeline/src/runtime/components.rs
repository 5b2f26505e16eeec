//! The tasks of one source or sink: starts them, and stops them without touching those of other components.

use super::bulk::Worker;
use super::counters::Counters;
use super::deliver::{self, Delivery, Destination, Inlet};
use super::disk::Disk;
use super::host::NotStarted;
use super::pump::{self, Shared};
use super::queue;
use super::supervise::{self, Supervisor, supervised};
use crate::buffer::{self, BufferConfig, WhenFull};
use crate::exposure;
use crate::gate::{Gate, GatedSource};
use crate::resource::OpenError;
use crate::sink::Sink;
use crate::source::{self, Closing, Context, Parked, Source, SourceConfig};
use crate::switch::Switch;
use crate::topology::parts::SourceEntry;
use encryption::FileCipher;
use futures::future::BoxFuture;
use model::time::Clock;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

/// How often, and how many times, a stop checks whether a blocking thread has released a disk buffer.
const DISK_PAUSE: Duration = Duration::from_millis(10);
const DISK_LOOKS_MAX: usize = 1_000;

/// The folder with a disk buffer for each component that has ever had one.
pub(super) const BUFFERS: &str = "buffers";
/// The settings of a buffer that the topology no longer has.
pub(super) const LEFT_OVER: BufferConfig =
    BufferConfig { max_bytes: 64 * 1024 * 1024, when_full: WhenFull::Block, sync: buffer::Sync::Batch };

/// A function that opens a source again.
type Reopen = Box<dyn Fn() -> BoxFuture<'static, Result<Box<dyn Source>, OpenError>> + Send>;

/// A source that reads no events yet.
pub(super) struct Opened {
    pub(super) name: Arc<str>,
    pub(super) source: Box<dyn Source>,
    /// The settings, and the function that reopens the source. A built-in source has neither.
    pub(super) configured: Option<(SourceEntry, Reopen)>,
    /// The hash of the token that the source has read.
    pub(super) token: Option<blake3::Hash>,
    /// Set for a source that must read the data in flight before it stops.
    pub(super) closing: Option<Closing>,
}

pub(super) struct RunningSource {
    /// `None` for a built-in source.
    pub(super) entry: Option<SourceEntry>,
    pub(super) token: Option<blake3::Hash>,
    closing: Option<Closing>,
    pub(super) task: JoinSet<()>,
    pub(super) pumps: Tasks,
}

impl RunningSource {
    /// Stops reading. The tasks in `pumps` still pass on what was read.
    pub(super) async fn close(&mut self) {
        if let Some(closing) = self.closing.take() {
            closing.close().await;
        }
        self.task.shutdown().await;
    }
}

/// The sink into which a queue is drained.
#[derive(Clone)]
pub(super) enum Outlet {
    Builtin(Arc<dyn Inlet>),
    Switched(Arc<Switch>),
}

pub(super) struct RunningSink {
    outlet: Outlet,
    buffer: Option<BufferConfig>,
    pub(super) queue: queue::Sender,
    pub(super) tasks: Tasks,
}

impl RunningSink {
    /// Lets the running tasks deliver to `outlet` from now on, with all that is queued. Returns false if they cannot.
    pub(super) fn switch_to(&self, outlet: &Outlet, buffer: Option<&BufferConfig>) -> bool {
        match (&self.outlet, outlet) {
            _ if self.buffer.as_ref() != buffer => false,
            (Outlet::Builtin(_), Outlet::Builtin(_)) => true,
            // Events that are collected from a disk may wait for an hour. New tasks apply new limits at once.
            (Outlet::Switched(old), Outlet::Switched(new)) if old.bulk().is_some() && self.tasks.has_disk() => {
                Arc::ptr_eq(&old.current(), &new.current())
            }
            (Outlet::Switched(old), Outlet::Switched(new)) if old.bulk().is_some() == new.bulk().is_some() => {
                old.set(new.current());
                true
            }
            _ => false,
        }
    }

    /// Detaches and returns the tasks of an external sink to which a reload adds a disk buffer. They drain the old
    /// queue into `outlet`, however long that takes.
    pub(super) fn hand_over(&mut self, outlet: &mut Outlet) -> JoinSet<()> {
        if self.tasks.has_disk() || matches!(outlet, Outlet::Builtin(_)) || !self.switch_to(outlet, None) {
            return JoinSet::new();
        }
        *outlet = self.outlet.clone();
        std::mem::take(&mut self.tasks.set)
    }
}

/// Tasks that end when their channel is closed and empty.
pub(super) struct Tasks {
    set: JoinSet<()>,
    /// Stops the task that reads from the disk buffer after its current batch. The rest stays on disk.
    stop: watch::Sender<bool>,
    disk: Option<Arc<Disk>>,
    counters: Arc<Counters>,
}

impl Tasks {
    pub(super) fn has_disk(&self) -> bool {
        self.disk.is_some()
    }

    pub(super) fn adopt(&mut self, mut others: JoinSet<()>) {
        self.set.spawn(async move { while others.join_next().await.is_some() {} });
    }
}

/// Waits for tasks until the deadline, and then aborts them. Returns whether all ended by themselves.
pub(super) async fn finish(all: Vec<Tasks>, deadline: Instant) -> bool {
    for tasks in &all {
        tasks.stop.send_replace(true);
    }
    let mut has_drained = true;
    for mut tasks in all {
        let drained = async { while tasks.set.join_next().await.is_some() {} };
        has_drained &= tokio::time::timeout_at(deadline, drained).await.is_ok();
        tasks.set.shutdown().await;
        // The buffer may be opened again only after the last access to the disk has ended.
        for _ in 0..DISK_LOOKS_MAX {
            if tasks.disk.as_ref().is_none_or(|disk| Arc::strong_count(disk) == 1) {
                break;
            }
            tokio::time::sleep(DISK_PAUSE).await;
        }
        tasks.counters.tasks_stopped();
    }
    has_drained
}

/// The parts of a [`super::Host`] that components need.
pub(super) struct Starter {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) folder: PathBuf,
    pub(super) files: FileCipher,
    pub(super) node: Arc<str>,
    pub(super) tenant: Arc<str>,
    pub(super) gate: Gate,
    pub(super) shared: Shared,
    pub(super) parked: Parked,
}

impl Starter {
    /// Opens a component's buffer. One that was removed from the topology stays in use if it has events.
    pub(super) fn open_disk(
        &self,
        name: &Arc<str>,
        config: Option<&BufferConfig>,
    ) -> Result<Option<Arc<Disk>>, NotStarted> {
        let path = self.folder.join(BUFFERS).join(&**name);
        if config.is_none() && !path.exists() {
            return Ok(None);
        }
        let counters = self.shared.metrics.of(name);
        let dead_letters = Arc::clone(&self.shared.dead_letters);
        let opened =
            Disk::open(name, (&path, &self.files), config.unwrap_or(&LEFT_OVER), Arc::clone(&counters), dead_letters);
        let disk = opened.map_err(|error| NotStarted::Disk { path, error })?;
        if config.is_none() && disk.is_empty() {
            counters.set_on_disk(0, 0);
            return Ok(None);
        }
        Ok(Some(disk))
    }

    fn tasks(&self, name: &str, disk: Option<Arc<Disk>>) -> Tasks {
        Tasks { set: JoinSet::new(), stop: watch::Sender::new(false), disk, counters: self.shared.metrics.of(name) }
    }

    /// Starts the tasks that empty a sink's queue, through its disk buffer if it has one.
    pub(super) fn start_sink(
        &self,
        name: &Arc<str>,
        outlet: Outlet,
        (sender, mut queue): (queue::Sender, queue::Receiver),
        (buffer, disk): (Option<BufferConfig>, Option<Arc<Disk>>),
    ) -> RunningSink {
        let buffer = buffer.filter(|_| disk.is_some());
        let mut tasks = self.tasks(name, disk.clone());
        let tenant = Arc::clone(&self.tenant);
        let destination = match outlet.clone() {
            Outlet::Builtin(inlet) => Destination::Builtin(inlet, tenant),
            Outlet::Switched(switch) => Destination::External(switch, tenant),
        };
        let counters = Arc::clone(&tasks.counters);
        let dead_letters = Arc::clone(&self.shared.dead_letters);
        let delivering = Supervisor::new(name, &counters);
        let filling = Supervisor::new(name, &counters);
        let worker = Worker::new(Delivery { name: Arc::clone(name), destination, counters, dead_letters });
        match disk {
            None => {
                tasks.set.spawn(supervised!(delivering, worker.drain_queue(&mut queue)));
            }
            Some(disk) => {
                let disk_copy = Arc::clone(&disk);
                let stop = tasks.stop.subscribe();
                tasks.set.spawn(supervised!(filling, deliver::to_disk(&mut queue, &disk_copy)));
                tasks.set.spawn(supervised!(delivering, worker.drain_disk(&disk, stop.clone())));
            }
        }
        RunningSink { outlet, buffer, queue: sender, tasks }
    }

    pub(super) async fn open_source(&self, entry: &SourceEntry) -> Result<Opened, NotStarted> {
        let folder = self.folder.join("sources");
        std::fs::create_dir_all(&folder).map_err(|error| NotStarted::Disk { path: folder.clone(), error })?;
        let name: Arc<str> = format!("{}.{}", self.node, entry.name).into();
        let clock = Arc::clone(&self.clock);
        let files = self.files.clone();
        let ctx = Context { clock, folder, files, counters: Arc::default(), closing: Closing::new(&self.parked) };
        let closing = matches!(entry.config, SourceConfig::Syslog(_)).then(|| ctx.closing.clone());
        let config = entry.config.clone();
        let gate = self.gate.clone();
        // Read first, so that a change in between is noticed by the next reload. Opening reports a bad file.
        let token = config.token().ok().flatten();
        let source = open_source(Arc::clone(&name), config.clone(), ctx.clone(), gate.clone()).await;
        let source = source.map_err(|why| NotStarted::Component { name: Arc::clone(&entry.name), why })?;
        let reopen: Reopen =
            Box::new(move || Box::pin(open_source(Arc::clone(&name), config.clone(), ctx.clone(), gate.clone())));
        Ok(Opened { name: Arc::clone(&entry.name), source, configured: Some((entry.clone(), reopen)), token, closing })
    }

    /// Starts a source and the tasks that move its batches to the queues, through its disk buffer if it has one.
    pub(super) fn start_source(
        &self,
        Opened { name, source, configured, token, closing }: Opened,
    ) -> Result<RunningSource, NotStarted> {
        let (entry, reopen) = configured.unzip();
        let disk = self.open_disk(&name, entry.as_ref().and_then(|entry| entry.buffer.as_ref()))?;
        let mut pumps = self.tasks(&name, disk.clone());
        let mut task = JoinSet::new();
        let (out, batches) = source::channel();
        let mut batches = ReceiverStream::new(batches);
        let supervisor = || Supervisor::new(&name, &pumps.counters);
        let pumping = supervisor();
        let filling = supervisor();
        let running = supervisor();
        let shared = self.shared.clone();
        let shared_copy = self.shared.clone();
        let name_copy = Arc::clone(&name);
        match disk {
            None => {
                pumps.set.spawn(supervised!(pumping, pump::direct(&shared, &name, &mut batches)));
            }
            Some(disk) => {
                let disk_copy = Arc::clone(&disk);
                let stop = pumps.stop.subscribe();
                pumps
                    .set
                    .spawn(supervised!(filling, pump::to_disk(&shared_copy, &name_copy, &mut batches, &disk_copy)));
                pumps.set.spawn(supervised!(pumping, pump::from_disk(&shared, &name, &disk, stop.clone())));
            }
        }
        match reopen {
            Some(reopen) => task.spawn(supervise::run_configured(running, source, reopen, out)),
            None => task.spawn(supervise::run_builtin(running, source, out)),
        };
        Ok(RunningSource { entry, token, closing, task, pumps })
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
