//! The state with which a node enforces recovery points: the limit of each class, and the changes passed over.

use audit::bia::{Bia, Class, Disruption};
use machine::control::platform::CONTINUITY;
use model::TenantId;
use parking_lot::Mutex;
use replica::Node;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::ops::Range;
use tokio::sync::watch;

/// The key of the applied business impact analysis in the platform's table of continuity.
pub const ANALYSIS: &str = "analysis";

/// The state of the enforcement on one node.
pub(super) struct RecoveryPoints {
    pub analysis: Mutex<Analysis>,
    /// By tenant: the changes after `start` and up to `end` are all of other tenants of its partition.
    pub skipped: Mutex<BTreeMap<TenantId, Range<u64>>>,
}

pub(super) struct Analysis {
    changes: watch::Receiver<()>,
    text: String,
    /// The RPO of each class. It is 0 until an analysis has reached this region.
    pub limits_ms: [u64; Class::COUNT],
}

#[derive(Deserialize)]
struct Applied {
    text: String,
}

impl RecoveryPoints {
    pub(super) fn new(node: &Node) -> Self {
        let mut changes = node.home().machine.platform_changes();
        changes.mark_changed();
        let analysis = Analysis { changes, text: String::new(), limits_ms: [0; Class::COUNT] };
        Self { analysis: Mutex::new(analysis), skipped: Mutex::default() }
    }
}

impl Analysis {
    pub(super) fn refresh(&mut self, node: &Node) {
        if !self.changes.borrow_and_update().has_changed() {
            return;
        }
        match node.json_record::<Applied>(CONTINUITY, ANALYSIS) {
            Ok(Some((_, Applied { text }))) if text != self.text => {
                let bia = Bia::parse(&text).inspect_err(|error| tracing::error!(%error, "the analysis cannot be read"));
                let limit = |class| bia.as_ref().map_or(0, |bia| bia.target(class, Disruption::RegionDestroyed).rpo_ms);
                self.limits_ms = Class::ALL.map(limit);
                self.text = text;
            }
            Ok(_) => {}
            Err(_) => self.changes.mark_changed(),
        }
    }
}
