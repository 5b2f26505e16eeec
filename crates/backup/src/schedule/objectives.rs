//! The recovery point objectives (RPO) that backups and the target of replication follow.
//!
//! The applied analysis replaces the built-in one. A file in `backup.continuity` still counts where it is stricter,
//! because change control covers that setting, whereas one administrator applies an analysis.

use super::destination::{BUILT_IN_BIA, Destination};
use bia::{Bia, ContinuityClass, Disruption};
use model::Tenant;
use std::sync::{Arc, LazyLock};
use store::records::recovery_point::AppliedAnalysis;

static BUILT_IN: LazyLock<Bia> = LazyLock::new(|| Bia::parse(BUILT_IN_BIA).expect("the built-in analysis is valid"));

/// The business impact analyses that a node currently follows.
pub struct RecoveryObjectives {
    applied: Option<Arc<AppliedAnalysis>>,
    destination: Option<Arc<Destination>>,
}

impl RecoveryObjectives {
    pub(super) fn new(applied: Option<Arc<AppliedAnalysis>>, destination: Option<Arc<Destination>>) -> Self {
        Self { applied: applied.filter(|applied| applied.is_binding), destination }
    }

    /// Returns the analysis that the configuration names, or else the built-in one.
    pub fn configured(&self) -> &Bia {
        self.destination.as_ref().map_or_else(|| &*BUILT_IN, |destination| &destination.bia)
    }

    /// Returns whether the configuration names an analysis.
    pub fn has_configured_file(&self) -> bool {
        self.destination.as_ref().is_some_and(|destination| destination.config.continuity.is_some())
    }

    /// Returns the strictest RPO of these tenants in milliseconds; `None` without tenants.
    pub fn rpo_ms(&self, tenants: &[&Tenant], disruption: Disruption) -> Option<u64> {
        let applied = self.applied().and_then(|bia| bia.strictest_rpo_ms(tenants, disruption));
        applied
            .into_iter()
            .chain(self.configured_if_effective().and_then(|bia| bia.class_rpo_ms(tenants, disruption)))
            .min()
    }

    pub(super) fn class_rpo_ms(&self, class: ContinuityClass, disruption: Disruption) -> u64 {
        let analyses = self.applied().into_iter().chain(self.configured_if_effective());
        analyses.map(|bia| bia.target(class, disruption).rpo_ms).min().expect("at least one analysis applies")
    }

    pub(super) fn class_name(&self, class: ContinuityClass) -> &str {
        self.applied().unwrap_or_else(|| self.configured()).class_name(class)
    }

    fn applied(&self) -> Option<&Bia> {
        self.applied.as_ref().map(|applied| &applied.bia)
    }

    /// Returns the configured analysis, unless the applied one replaces it.
    fn configured_if_effective(&self) -> Option<&Bia> {
        (self.applied.is_none() || self.has_configured_file()).then(|| self.configured())
    }
}
