//! The rules that a node has loaded, and the forecast of their alerts.

use super::source::RuleSource;
use crate::config::DetectionConfig;
use detection::report::Forecast;
use detection::rollout::RolloutLimits;
use detection::rules::RuleSet;
use detection::sigma::RuleError;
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
    pub limits: RolloutLimits,
    /// The settings that the rules come from, if they are stored in the cluster.
    pub stored: Option<Arc<StoredRules>>,
    /// The reason why some of the node's own files are not in use as they are.
    pub load_error: Option<String>,
}

pub struct StoredRules {
    pub version: u64,
    /// The copy of that version on this node.
    pub folder: std::path::PathBuf,
    /// Loads the rules of another version, unless that is gone. Blocks.
    pub load: Box<dyn Fn(u64) -> Option<Arc<RuleSet>> + Send + Sync>,
}

impl RuleSnapshot {
    pub fn new(rules: impl Into<Arc<RuleSet>>) -> Self {
        Self { rules: rules.into(), ..Self::default() }
    }

    /// Loads the rules of a node's own or of stored settings. Also returns the errors of those left out. Blocks.
    pub fn load(
        with_pack: bool,
        config: &DetectionConfig,
        exceptions: Vec<(String, String)>,
    ) -> Result<(Self, Vec<RuleError>), RuleError> {
        let source = RuleSource::new(with_pack, config.rules.clone()).map(|base| base.with_exceptions(exceptions));
        let (rules, errors) = source.as_ref().map(RuleSource::load).transpose()?.unwrap_or_default();
        Ok((Self { source: source.map(Arc::new), limits: config.rollout.clone(), ..Self::new(rules) }, errors))
    }

    /// Returns the version of the settings; 0 for the node's own files.
    pub fn version(&self) -> u64 {
        self.stored.as_ref().map_or(0, |stored| stored.version)
    }
}
