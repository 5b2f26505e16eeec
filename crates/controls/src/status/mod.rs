//! The state of the measures, now (`assess`) and in the past (`gaps`). Nothing is satisfied for lack of a finding.
//!
//! `plan` lists the distinct checks of the catalogue, and `round` runs them. The leased `task` stores their changes in
//! the `history`, and in each region the observations of `region`.

mod assess;
mod changes;
pub(crate) mod conditions;
mod entries;
mod gaps;
mod groups;
mod heartbeat;
mod history;
mod outcome;
mod plan;
mod region;
mod round;
pub mod routes;
pub mod task;
#[cfg(test)]
mod tests;
mod topology;

use backup::schedule::BackupScheduler;
pub(crate) use gaps::NOT_ASSESSED;
#[cfg(test)]
pub(crate) use plan::check_name;

pub use groups::register_calls;
use replica::Node;
use siem::detection::Detection;
use siem::incidents::Incidents;
use std::sync::Arc;

/// The handlers and the task of the measures' state.
pub struct Assessor {
    node: Arc<Node>,
    backups: Arc<BackupScheduler>,
    detection: Arc<Detection>,
    incidents: Arc<Incidents>,
}

impl Assessor {
    pub fn new(
        node: Arc<Node>,
        backups: Arc<BackupScheduler>,
        detection: Arc<Detection>,
        incidents: Arc<Incidents>,
    ) -> Self {
        Self { node, backups, detection, incidents }
    }
}
