//! The rules that a node has loaded, and the forecast of their alerts.

use super::source::RuleSource;
use detection::report::Forecast;
use detection::rollout::RolloutLimits;
use detection::rules::RuleSet;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The expected alerts of rules, by rule id.
pub type Forecasts = BTreeMap<Arc<str>, Forecast>;

/// The rules that a node passes to its shards. Cheap to clone.
#[derive(Clone, Default)]
pub struct RuleSnapshot {
    /// The rules of all shards.
    pub rules: Arc<RuleSet>,
    /// The result of a backtest, which takes a while. Only the rollout of the rules waits for it.
    pub forecast: Option<Arc<Forecasts>>,
    pub source: Option<Arc<RuleSource>>,
    /// The settings that the rules come from, if they are stored in the cluster.
    pub stored: Option<Arc<StoredRules>>,
}

pub struct StoredRules {
    pub version: u64,
    /// The copy of that version on this node.
    pub folder: std::path::PathBuf,
    pub limits: RolloutLimits,
    /// Loads the rules of another version, unless that is gone. Blocks.
    pub load: Box<dyn Fn(u64) -> Option<RuleSet> + Send + Sync>,
}

impl RuleSnapshot {
    pub fn of(rules: impl Into<Arc<RuleSet>>) -> Self {
        Self { rules: rules.into(), ..Self::default() }
    }

    /// Returns the version of the settings; 0 for the node's own files.
    pub fn version(&self) -> u64 {
        self.stored.as_ref().map_or(0, |stored| stored.version)
    }
}
