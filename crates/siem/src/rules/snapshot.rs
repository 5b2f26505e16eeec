//! The rules that a node has loaded, and the forecast of their alerts.

use detection::report::Forecast;
use detection::rules::RuleSet;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The expected alerts of rules, by rule id.
pub type Forecasts = BTreeMap<Arc<str>, Forecast>;

/// The rules that a node passes to its shards. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct RuleSnapshot {
    /// The rules of all shards.
    pub rules: Arc<RuleSet>,
    /// The result of a backtest, which takes a while. Only the rollout of the rules waits for it.
    pub forecast: Option<Arc<Forecasts>>,
}

impl RuleSnapshot {
    pub fn of(rules: impl Into<Arc<RuleSet>>) -> Self {
        Self { rules: rules.into(), forecast: None }
    }
}
