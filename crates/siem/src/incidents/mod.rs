//! Incidents: alerts are [grouped](grouping), people are [paged](escalation), and sinks are [notified](outbox).
//!
//! Each of the three is a leased task. They share the incidents in memory with the handlers: start with [`cache`].

mod alerts;
pub(crate) mod api_enums;
pub mod cache;
pub(crate) mod change_log;
mod commands;
pub mod escalation;
mod event_text;
pub mod grouping;
mod mutes;
pub mod outbox;
pub mod readiness;
mod requests;
pub mod routes;
pub(crate) mod summaries;
mod tasks;
mod tickets;
mod view;

use crate::rules::canary::CanaryResults;
use crate::rules::snapshot::RuleSnapshot;
use crate::search::Search;
use cache::IncidentCache;
use pipeline::sink::Sink;
use pipeline::switch::NotificationSinks;
use replica::Node;
use std::sync::Arc;
use tokio::sync::watch;

/// The handlers of requests for alerts, incidents, tickets and notifications.
pub struct Incidents {
    node: Arc<Node>,
    rules: watch::Receiver<RuleSnapshot>,
    search: Arc<Search>,
    pub sinks: NotificationSinks,
    pub cache: Arc<IncidentCache>,
    canaries: tokio::sync::Mutex<CanaryResults>,
}

impl Incidents {
    pub fn new(
        node: Arc<Node>,
        rules: watch::Receiver<RuleSnapshot>,
        search: Arc<Search>,
        sinks: Vec<Arc<dyn Sink>>,
    ) -> Self {
        Self {
            cache: Arc::new(IncidentCache::new(Arc::clone(&node))),
            node,
            rules,
            search,
            sinks: NotificationSinks::new(sinks),
            canaries: tokio::sync::Mutex::default(),
        }
    }
}
