//! Probes: requests that try a violation in a tenant made for it, and expect the refusal.
//!
//! Start with `probe`, which reads `cluster/controls/probes/`, and `attempt`, which sends a probe's steps through the
//! node's own router. `accounts` has the test accounts, and `fixture` keeps their tenant as the probes expect it.
//! `canary` looks into the file of a recording. A probe must never act as an account of another tenant.

mod attempt;
mod canary;
mod cast;
pub(crate) mod conditions;
mod entries;
mod fixture;
mod probe;
mod requests;
pub mod routes;
mod task;

pub use probe::{Probe, all, find};
pub(crate) use requests::unprobed;
pub use task::tasks;

use api::{ApiResult, Router};
use recordings::Recordings;
use replica::Node;
use replica::problems::starting_problem;
use std::sync::{Arc, OnceLock};

type MakeRouter = Box<dyn Fn() -> Option<Router> + Send + Sync>;

/// Runs the probes on one node.
pub struct Prober {
    node: Arc<Node>,
    recordings: Arc<Recordings>,
    /// The source of the node's router. A stored router would hold this struct, and the node would never be dropped.
    make_router: OnceLock<MakeRouter>,
    /// Held while a probe runs, so that any number of requests for probes load the node like one.
    turn: tokio::sync::Mutex<()>,
}

impl Prober {
    pub fn new(node: Arc<Node>, recordings: Arc<Recordings>) -> Self {
        Self { node, recordings, make_router: OnceLock::new(), turn: tokio::sync::Mutex::new(()) }
    }

    /// Sets the source of the node's router. It must hold the topics weakly, and return `None` once they are gone.
    pub fn connect(&self, make_router: impl Fn() -> Option<Router> + Send + Sync + 'static) {
        self.make_router.get_or_init(|| Box::new(make_router));
    }

    fn router(&self) -> ApiResult<Router> {
        self.make_router.get().and_then(|make| make()).ok_or_else(starting_problem)
    }
}
