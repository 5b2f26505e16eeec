//! A node's state for enforcing recovery point objectives: the applied analysis, and the changes that it can skip.

use bia::{Bia, Disruption};
use machine::control::platform::CONTINUITY;
use model::{Tenant, TenantId};
use parking_lot::Mutex;
use replica::Node;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::watch;

/// The key of the applied business impact analysis in the platform's table of continuity.
pub const ANALYSIS_KEY: &str = "analysis";

/// The state of the enforcement on one node.
pub(super) struct RpoState {
    pub analysis: AnalysisCache,
    /// By tenant: the changes after `start` and up to `end` are all of other tenants of its partition.
    pub skipped_changes: Mutex<BTreeMap<TenantId, Range<u64>>>,
}

/// The applied analysis.
pub struct AppliedAnalysis {
    pub bia: Bia,
    /// Whether its assets limit writes, and backups follow it. This is false if an earlier release applied it, so that
    /// an upgrade neither stops writes nor makes backups less frequent.
    pub is_binding: bool,
}

/// The applied analysis, which is parsed only when it changes.
pub struct AnalysisCache(Mutex<AnalysisCacheState>);

struct AnalysisCacheState {
    changes: watch::Receiver<()>,
    stored: Option<StoredAnalysis>,
    parsed: Option<Arc<AppliedAnalysis>>,
}

#[derive(PartialEq, Deserialize)]
struct StoredAnalysis {
    text: String,
    #[serde(default)]
    is_binding: bool,
}

impl RpoState {
    pub(super) fn new(node: &Node) -> Self {
        Self { analysis: AnalysisCache::new(node), skipped_changes: Mutex::default() }
    }
}

impl AppliedAnalysis {
    /// Returns the limit of a tenant that enforces its recovery point, in milliseconds.
    pub fn rpo_limit_ms(&self, tenant: &Tenant) -> u64 {
        let rpo_ms = if self.is_binding { Bia::strictest_rpo_ms } else { Bia::class_rpo_ms };
        rpo_ms(&self.bia, &[tenant], Disruption::RegionDestroyed).unwrap_or(0)
    }
}

impl AnalysisCache {
    pub fn new(node: &Node) -> Self {
        let mut changes = node.home_group().machine.subscribe_platform();
        changes.mark_changed();
        Self(Mutex::new(AnalysisCacheState { changes, stored: None, parsed: None }))
    }

    /// Returns `None` until an analysis that can be read has reached this region.
    pub fn get(&self, node: &Node) -> Option<Arc<AppliedAnalysis>> {
        let mut state = self.0.lock();
        if state.changes.borrow_and_update().has_changed() {
            state.refresh(node);
        }
        state.parsed.clone()
    }
}

impl AnalysisCacheState {
    fn refresh(&mut self, node: &Node) {
        match node.json_record::<StoredAnalysis>(CONTINUITY, ANALYSIS_KEY) {
            Ok(Some((_, stored))) if self.stored.as_ref() != Some(&stored) => {
                let bia = Bia::parse(&stored.text);
                let bia = bia.inspect_err(|error| tracing::error!(%error, "cannot parse the applied analysis"));
                self.parsed = bia.ok().map(|bia| Arc::new(AppliedAnalysis { bia, is_binding: stored.is_binding }));
                self.stored = Some(stored);
            }
            Ok(_) => {}
            Err(_) => self.changes.mark_changed(),
        }
    }
}
