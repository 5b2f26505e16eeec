//! The tasks of one source or sink: starts them, and stops them without touching those of other components.

use super::bulk::SinkWorker;
use super::counters::ComponentCounters;
use super::deliver::{self, BuiltinSink, Destination, ImmediateDelivery};
use super::disk::AsyncBuffer;
use super::host::PipelineStartError;
use super::pump::{self, PumpContext};
use super::queue;
use super::supervise::{self, Supervisor, supervised};
use crate::buffer::{self, BufferConfig, OverflowPolicy};
use crate::exposure;
use crate::gate::{Gate, GatedSource};
use crate::resource::OpenError;
use crate::sink::Sink;
use crate::source::{self, ParkedSockets, Source, SourceConfig, SourceContext, SourceShutdown};
use crate::switch::SwappableSink;
use crate::topology::types::SourceEntry;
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
const DISK_RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(10);
const DISK_RELEASE_POLLS_MAX: usize = 1_000;

/// The folder with a disk buffer for each component that has ever had one.
pub(super) const BUFFERS_FOLDER: &str = "buffers";
/// The settings of a buffer that the topology no longer has.
pub(super) const ORPHAN_BUFFER_CONFIG: BufferConfig =
    BufferConfig { max_bytes: 64 * 1024 * 1024, when_full: OverflowPolicy::Block, sync: buffer::SyncPolicy::Batch };

/// A function that opens a source again.
type ReopenFn = Box<dyn Fn() -> BoxFuture<'static, Result<Box<dyn Source>, OpenError>> + Send>;

/// A source that reads no events yet.
pub(super) struct OpenedSource {
    pub(super) name: Arc<str>,
    pub(super) source: Box<dyn Source>,
    /// The settings, and the function that reopens the source. A built-in source has neither.
    pub(super) configured: Option<(SourceEntry, ReopenFn)>,
    /// The hash of the token that the source has read.
    pub(super) token_hash: Option<blake3::Hash>,
    /// Set for a source that must read the data in flight before it stops.
    pub(super) shutdown: Option<SourceShutdown>,
}

pub(super) struct RunningSource {
    /// `None` for a built-in source.
    pub(super) entry: Option<SourceEntry>,
    pub(super) token_hash: Option<blake3::Hash>,
    shutdown: Option<SourceShutdown>,
    pub(super) task: JoinSet<()>,
    pub(super) pumps: ComponentTasks,
}

impl RunningSource {
    /// Stops reading. The tasks in `pumps` still pass on what was read.
    pub(super) async fn close(&mut self) {
        if let Some(shutdown) = self.shutdown.take() {
            shutdown.close().await;
        }
        self.task.shutdown().await;
    }
}

/// The sink into which a queue is drained.
#[derive(Clone)]
pub(super) enum Outlet {
    Builtin(Arc<dyn BuiltinSink>),
    External(Arc<SwappableSink>),
}

pub(super) struct RunningSink {
    outlet: Outlet,
    buffer: Option<BufferConfig>,
    pub(super) queue: queue::Sender,
    pub(super) tasks: ComponentTasks,
}

impl RunningSink {
    /// Lets the running tasks deliver to `outlet` from now on, with all that is queued. Returns false if they cannot.
    pub(super) fn try_switch_to(&self, outlet: &Outlet, buffer: Option<&BufferConfig>) -> bool {
        match (&self.outlet, outlet) {
            _ if self.buffer.as_ref() != buffer => false,
            (Outlet::Builtin(_), Outlet::Builtin(_)) => true,
            // Events that are collected from a disk may wait for an hour. New tasks apply new limits at once.
            (Outlet::External(old), Outlet::External(new)) if old.as_bulk().is_some() && self.tasks.has_disk() => {
                Arc::ptr_eq(&old.current(), &new.current())
            }
            (Outlet::External(old), Outlet::External(new)) if old.as_bulk().is_some() == new.as_bulk().is_some() => {
                old.set(new.current());
                true
            }
            _ => false,
        }
    }

    /// Detaches and returns the tasks of an external sink to which a reload adds a disk buffer. They drain the old
    /// queue into `outlet`, however long that takes.
    pub(super) fn hand_over(&mut self, outlet: &mut Outlet) -> JoinSet<()> {
        if self.tasks.has_disk() || matches!(outlet, Outlet::Builtin(_)) || !self.try_switch_to(outlet, None) {
            return JoinSet::new();
        }
        *outlet = self.outlet.clone();
        std::mem::take(&mut self.tasks.join_set)
    }
}

/// Tasks that end when their channel is closed and empty.
pub(super) struct ComponentTasks {
    join_set: JoinSet<()>,
    /// Stops the task that reads from the disk buffer after its current batch. The rest stays on disk.
    stop: watch::Sender<bool>,
    disk: Option<Arc<AsyncBuffer>>,
    counters: Arc<ComponentCounters>,
}

impl ComponentTasks {
    pub(super) fn has_disk(&self) -> bool {
        self.disk.is_some()
    }

    pub(super) fn adopt(&mut self, mut others: JoinSet<()>) {
        self.join_set.spawn(async move { while others.join_next().await.is_some() {} });
    }
}

/// Waits for tasks until the deadline, and then aborts them. Returns whether all ended by themselves.
pub(super) async fn drain_tasks(components: Vec<ComponentTasks>, deadline: Instant) -> bool {
    for tasks in &components {
        tasks.stop.send_replace(true);
    }
    let mut has_drained = true;
    for mut tasks in components {
        let drained = async { while tasks.join_set.join_next().await.is_some() {} };
        has_drained &= tokio::time::timeout_at(deadline, drained).await.is_ok();
        tasks.join_set.shutdown().await;
        // The buffer may be opened again only after the last access to the disk has ended.
        for _ in 0..DISK_RELEASE_POLLS_MAX {
            if tasks.disk.as_ref().is_none_or(|disk| Arc::strong_count(disk) == 1) {
                break;
            }
            tokio::time::sleep(DISK_RELEASE_POLL_INTERVAL).await;
        }
        tasks.counters.tasks_stopped();
    }
    has_drained
}

/// The parts of a [`super::PipelineHost`] that components need.
pub(super) struct ComponentStarter {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) folder: PathBuf,
    pub(super) cipher: FileCipher,
    pub(super) node: Arc<str>,
    pub(super) default_tenant: Arc<str>,
    pub(super) gate: Gate,
    pub(super) pump_ctx: PumpContext,
    pub(super) parked_sockets: ParkedSockets,
}

impl ComponentStarter {
    /// Opens a component's disk buffer. A buffer that was removed from the topology stays in use if it still has
    /// events.
    pub(super) fn open_disk(
        &self,
        name: &Arc<str>,
        config: Option<&BufferConfig>,
    ) -> Result<Option<Arc<AsyncBuffer>>, PipelineStartError> {
        let path = self.folder.join(BUFFERS_FOLDER).join(&**name);
        if config.is_none() && !path.exists() {
            return Ok(None);
        }
        let counters = self.pump_ctx.metrics.get(name);
        let dead_letters = Arc::clone(&self.pump_ctx.dead_letters);
        let opened = AsyncBuffer::open(
            name,
            (&path, &self.cipher),
            config.unwrap_or(&ORPHAN_BUFFER_CONFIG),
            Arc::clone(&counters),
            dead_letters,
        );
        let disk = opened.map_err(|error| PipelineStartError::Disk { path, error })?;
        if config.is_none() && disk.is_empty() {
            counters.set_on_disk(0, 0);
            return Ok(None);
        }
        Ok(Some(disk))
    }

    fn new_tasks(&self, name: &str, disk: Option<Arc<AsyncBuffer>>) -> ComponentTasks {
        ComponentTasks {
            join_set: JoinSet::new(),
            stop: watch::Sender::new(false),
            disk,
            counters: self.pump_ctx.metrics.get(name),
        }
    }

    /// Starts the tasks that empty a sink's queue, through its disk buffer if it has one.
    pub(super) fn start_sink(
        &self,
        name: &Arc<str>,
        outlet: Outlet,
        (sender, mut queue): (queue::Sender, queue::Receiver),
        (buffer, disk): (Option<BufferConfig>, Option<Arc<AsyncBuffer>>),
    ) -> RunningSink {
        let buffer = buffer.filter(|_| disk.is_some());
        let mut tasks = self.new_tasks(name, disk.clone());
        let tenant = Arc::clone(&self.default_tenant);
        let destination = match outlet.clone() {
            Outlet::Builtin(builtin) => Destination::Builtin(builtin, tenant),
            Outlet::External(switch) => Destination::External(switch, tenant),
        };
        let counters = Arc::clone(&tasks.counters);
        let dead_letters = Arc::clone(&self.pump_ctx.dead_letters);
        let delivery_supervisor = Supervisor::new(name, &counters);
        let writer_supervisor = Supervisor::new(name, &counters);
        let worker = SinkWorker::new(ImmediateDelivery { name: Arc::clone(name), destination, counters, dead_letters });
        match disk {
            None => {
                tasks.join_set.spawn(supervised!(delivery_supervisor, worker.drain_queue(&mut queue)));
            }
            Some(disk) => {
                let disk_copy = Arc::clone(&disk);
                let stop = tasks.stop.subscribe();
                tasks.join_set.spawn(supervised!(writer_supervisor, deliver::write_to_disk(&mut queue, &disk_copy)));
                tasks.join_set.spawn(supervised!(delivery_supervisor, worker.drain_disk(&disk, stop.clone())));
            }
        }
        RunningSink { outlet, buffer, queue: sender, tasks }
    }

    pub(super) async fn open_source(&self, entry: &SourceEntry) -> Result<OpenedSource, PipelineStartError> {
        let folder = self.folder.join("sources");
        std::fs::create_dir_all(&folder).map_err(|error| PipelineStartError::Disk { path: folder.clone(), error })?;
        let name: Arc<str> = format!("{}.{}", self.node, entry.name).into();
        let clock = Arc::clone(&self.clock);
        let cipher = self.cipher.clone();
        let ctx = SourceContext {
            clock,
            folder,
            cipher,
            counters: Arc::default(),
            shutdown: SourceShutdown::new(&self.parked_sockets),
        };
        let shutdown = matches!(entry.config, SourceConfig::Syslog(_)).then(|| ctx.shutdown.clone());
        let config = entry.config.clone();
        let gate = self.gate.clone();
        // Read first, so that a change in between is noticed by the next reload. Opening reports a bad file.
        let token_hash = config.token_hash().ok().flatten();
        let source = open_source(Arc::clone(&name), config.clone(), ctx.clone(), gate.clone()).await;
        let source = source
            .map_err(|open_error| PipelineStartError::Component { name: Arc::clone(&entry.name), error: open_error })?;
        let reopen: ReopenFn =
            Box::new(move || Box::pin(open_source(Arc::clone(&name), config.clone(), ctx.clone(), gate.clone())));
        Ok(OpenedSource {
            name: Arc::clone(&entry.name),
            source,
            configured: Some((entry.clone(), reopen)),
            token_hash,
            shutdown,
        })
    }

    /// Starts a source and the tasks that move its batches to the queues, through its disk buffer if it has one.
    pub(super) fn start_source(
        &self,
        OpenedSource { name, source, configured, token_hash, shutdown }: OpenedSource,
    ) -> Result<RunningSource, PipelineStartError> {
        let (entry, reopen) = configured.unzip();
        let disk = self.open_disk(&name, entry.as_ref().and_then(|entry| entry.buffer.as_ref()))?;
        let mut pumps = self.new_tasks(&name, disk.clone());
        let mut task = JoinSet::new();
        let (out, batches) = source::channel();
        let mut batches = ReceiverStream::new(batches);
        let supervisor = || Supervisor::new(&name, &pumps.counters);
        let pump_supervisor = supervisor();
        let writer_supervisor = supervisor();
        let source_supervisor = supervisor();
        let pump_ctx = self.pump_ctx.clone();
        let pump_ctx_copy = self.pump_ctx.clone();
        let name_copy = Arc::clone(&name);
        match disk {
            None => {
                pumps.join_set.spawn(supervised!(pump_supervisor, pump::forward(&pump_ctx, &name, &mut batches)));
            }
            Some(disk) => {
                let disk_copy = Arc::clone(&disk);
                let stop = pumps.stop.subscribe();
                pumps.join_set.spawn(supervised!(
                    writer_supervisor,
                    pump::write_to_disk(&pump_ctx_copy, &name_copy, &mut batches, &disk_copy)
                ));
                pumps.join_set.spawn(supervised!(
                    pump_supervisor,
                    pump::forward_from_disk(&pump_ctx, &name, &disk, stop.clone())
                ));
            }
        }
        match reopen {
            Some(reopen) => task.spawn(supervise::run_configured(source_supervisor, source, reopen, out)),
            None => task.spawn(supervise::run_builtin(source_supervisor, source, out)),
        };
        Ok(RunningSource { entry, token_hash, shutdown, task, pumps })
    }
}

/// Opens a source, behind the gate if it is exposed.
async fn open_source(
    name: Arc<str>,
    config: SourceConfig,
    ctx: SourceContext,
    gate: Gate,
) -> Result<Box<dyn Source>, OpenError> {
    let source = config.open(&name, &ctx).await?;
    if exposure::check_source(&config).is_none() {
        return Ok(source);
    }
    Ok(Box::new(GatedSource { source, gate, name, config, ctx }))
}
