//! The state of the whole cluster at a glance. Each node checks its machine, and one node of each region checks the
//! region.
//!
//! An area is OK only in the places that have reported so. `routes` and `watch` show the same findings, to people and
//! to Prometheus.

mod consistency;
mod copies;
mod finding;
mod machine;
mod pipeline;
mod region;
pub mod routes;
mod watch;

use crate::cluster::ClusterOverview;
use crate::settings::SettingsService;
use crate::types::StatusLevel;
use controls::status::Assessor;
use replica::Node;
use siem::detection::Detection;
use siem::incidents::Incidents;
use siem::search::Search;
use std::sync::Arc;

/// Returns the level, text and next step of each finding about the node's certificates.
pub(crate) type CertificateFindingsFn = Box<dyn Fn() -> Option<Vec<(StatusLevel, String, String)>> + Send + Sync>;

/// Runs the checks behind `holdfast status`.
pub struct StatusChecker {
    node: Arc<Node>,
    overview: Arc<ClusterOverview>,
    settings: Arc<SettingsService>,
    detection: Arc<Detection>,
    incidents: Arc<Incidents>,
    search: Arc<Search>,
    assessor: Arc<Assessor>,
    /// Unset where the node has no certificates.
    pub(crate) certificate_findings: std::sync::OnceLock<CertificateFindingsFn>,
    /// Unset until the node's pipeline runs.
    pipeline: std::sync::OnceLock<Arc<pipeline::PipelineTracker>>,
}

impl StatusChecker {
    pub(crate) fn new(
        overview: &Arc<ClusterOverview>,
        settings: &Arc<SettingsService>,
        detection: &Arc<Detection>,
        incidents: &Arc<Incidents>,
        search: &Arc<Search>,
        assessor: &Arc<Assessor>,
    ) -> Self {
        Self {
            node: Arc::clone(&overview.node),
            overview: Arc::clone(overview),
            settings: Arc::clone(settings),
            detection: Arc::clone(detection),
            incidents: Arc::clone(incidents),
            search: Arc::clone(search),
            assessor: Arc::clone(assessor),
            certificate_findings: std::sync::OnceLock::new(),
            pipeline: std::sync::OnceLock::new(),
        }
    }
}
