//! Prints the logs of the nodes, each line with the virtual time and its node. It never influences a run.
//!
//! All nodes share one thread, so a task belongs to the node for which it was spawned.

use model::NodeId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::runtime::Builder;
use tokio::time::Instant;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// The filter that applies unless `--tracing` gives another.
pub const DEFAULT_FILTER: &str = "warn,openraft=off,consensus=info,node=debug,replica=debug,store=debug,topology=debug,\
                          iam=debug,siem=debug,backup=debug";

thread_local! {
    static IS_ENABLED: Cell<bool> = const { Cell::new(false) };
    static START: Cell<Option<Instant>> = const { Cell::new(None) };
    /// The node whose code runs now.
    static CURRENT_NODE: Cell<Option<NodeId>> = const { Cell::new(None) };
    static TASK_NODES: RefCell<BTreeMap<tokio::task::Id, NodeId>> = const { RefCell::new(BTreeMap::new()) };
    static NODE_NAMES: RefCell<BTreeMap<NodeId, String>> = const { RefCell::new(BTreeMap::new()) };
}

struct LinePrefix;

impl FormatTime for LinePrefix {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let seconds = START.get().map_or(0.0, |start| start.elapsed().as_secs_f64());
        let name =
            CURRENT_NODE.get().and_then(|id| NODE_NAMES.with_borrow(|names| Some(format!("{} {id}", names.get(&id)?))));
        write!(writer, "{seconds:>10.3} s    [{}]", name.unwrap_or_default())
    }
}

/// Prints the logs of the next run on this thread. `filter` has the syntax of `RUST_LOG`.
pub fn enable(filter: &str) {
    IS_ENABLED.set(true);
    tracing_subscriber::fmt().with_timer(LinePrefix).with_ansi(false).with_env_filter(filter).init();
}

/// Makes a runtime keep track of the node of each task, if logs are printed.
pub(crate) fn track_tasks(builder: &mut Builder) {
    if IS_ENABLED.get() {
        builder
            .on_task_spawn(|task| {
                TASK_NODES.with_borrow_mut(|task_nodes| task_nodes.extend(CURRENT_NODE.get().map(|id| (task.id(), id))))
            })
            .on_task_terminate(|task| {
                TASK_NODES.with_borrow_mut(|task_nodes| task_nodes.remove(&task.id()));
            })
            .on_before_task_poll(|task| {
                CURRENT_NODE.set(TASK_NODES.with_borrow(|task_nodes| task_nodes.get(&task.id()).copied()))
            })
            .on_after_task_poll(|_| CURRENT_NODE.set(None));
    }
}

/// Makes the timestamps of log lines count from now.
pub(crate) fn start_clock() {
    START.set(Some(Instant::now()));
}

pub(crate) fn set_node_name(id: NodeId, name: &str) {
    NODE_NAMES.with_borrow_mut(|names| names.insert(id, name.to_owned()));
}

/// Attributes the logs of a future, and of the tasks that it spawns, to a node.
pub(crate) fn in_node<F: Future>(id: NodeId, future: F) -> InNodeFuture<F> {
    InNodeFuture { id, future: Box::pin(future) }
}

pub(crate) struct InNodeFuture<F> {
    id: NodeId,
    future: Pin<Box<F>>,
}

impl<F: Future> Future for InNodeFuture<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let previous = CURRENT_NODE.replace(Some(self.id));
        let polled = self.future.as_mut().poll(context);
        CURRENT_NODE.set(previous);
        polled
    }
}
