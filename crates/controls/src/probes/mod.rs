//! Probes: requests that try a violation in a tenant made for it, and expect the refusal.
//!
//! Start with `probe`, which reads `cluster/controls/probes/`, and `attempt`, which sends a probe's steps through the
//! node's own router. `accounts` has the test accounts, and `fixture` keeps their tenant as the probes expect it.
//! `canary` looks into the file of a recording. A probe must never act as an account of another tenant.

mod accounts;
mod attempt;
mod canary;
pub(crate) mod conditions;
mod entries;
mod fixture;
mod probe;
mod requests;
pub mod routes;
mod task;

pub use probe::{Probe, all_probes, find_probe};
pub(crate) use requests::unprobed_region_message;
pub use task::leased_tasks;

use api::{ApiResult, Router};
use recordings::Recordings;
use replica::Node;
use replica::problems::starting_problem;
use std::sync::{Arc, OnceLock};

type RouterFactory = Box<dyn Fn() -> Option<Router> + Send + Sync>;

/// Runs the probes on one node.
pub struct Prober {
    node: Arc<Node>,
    recordings: Arc<Recordings>,
    /// The source of the node's router. A stored router would hold this struct, and the node would never be dropped.
    router_factory: OnceLock<RouterFactory>,
    /// Held while a probe runs, so that any number of requests for probes load the node like one.
    run_lock: tokio::sync::Mutex<()>,
}

impl Prober {
    pub fn new(node: Arc<Node>, recordings: Arc<Recordings>) -> Self {
        Self { node, recordings, router_factory: OnceLock::new(), run_lock: tokio::sync::Mutex::new(()) }
    }

    /// Sets the source of the node's router. It must hold the topics weakly, and return `None` once they are gone.
    pub fn set_router_factory(&self, router_factory: impl Fn() -> Option<Router> + Send + Sync + 'static) {
        self.router_factory.get_or_init(|| Box::new(router_factory));
    }

    fn router(&self) -> ApiResult<Router> {
        self.router_factory.get().and_then(|factory| factory()).ok_or_else(starting_problem)
    }
}
