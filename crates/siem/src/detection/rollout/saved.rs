//! The checkpoint rows from which the next leaseholder learns which rules were active. Rules in shadow then restart
//! their rollout, watched ones stay watched, and failed ones stay off. That needs stored settings, because only they
//! have the previous rules.

use crate::rules::snapshot::RuleSnapshot;
use detection::rollout::{Rollout, RuleSetId};
use detection::rules::{RuleAssignments, RuleSet};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) const ROLLOUT_STATE_KEY: &[u8] = b"m";
/// The key of the row with the [`WatchedGroup`]s.
pub(crate) const WATCHED_KEY: &[u8] = b"w";

/// The state of a shard's rollouts at a checkpoint.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SavedRollouts {
    /// The version of the settings whose rules were requested.
    pub version: u64,
    pub held_back: Vec<HeldBackGroup>,
    /// The identity of the rules of all shards.
    pub loaded_hash: RuleSetId,
    /// The ids of the rules that raised alerts.
    pub alerting_rules: BTreeSet<Arc<str>>,
    /// The tenants with the rules that they had disabled.
    pub disabled: BTreeSet<(Arc<str>, Arc<str>)>,
    pub assignments: RuleAssignments,
}

/// A rule group whose previous rules are active.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct HeldBackGroup {
    pub ids: BTreeSet<Arc<str>>,
    pub before_version: u64,
    pub new_hash: RuleSetId,
    pub failure: Option<String>,
}

/// A rule group whose new rules are active and can be rolled back.
#[derive(Serialize, Deserialize)]
pub(crate) struct WatchedGroup {
    pub before_version: u64,
    /// Its state at the start of the watch. Later alerts are not stored, so the next leaseholder counts anew.
    pub rollout: Rollout,
}

/// Returns a shard's share of the rules in those versions of the settings that are still stored.
pub(crate) async fn load_versions(
    snapshot: &RuleSnapshot,
    versions: BTreeSet<u64>,
    select_shard: impl Fn(&RuleSet) -> Arc<RuleSet>,
) -> Option<BTreeMap<u64, Arc<RuleSet>>> {
    let stored = snapshot.stored.clone()?;
    let load =
        move || Vec::from_iter(versions.into_iter().filter_map(|version| Some((version, (stored.load)(version)?))));
    let loaded = tokio::task::spawn_blocking(load).await.ok()?;
    Some(loaded.iter().map(|(version, rules)| (*version, select_shard(rules))).collect())
}

impl SavedRollouts {
    /// Returns the rules that were active, or `None` if `snapshot` already has the right rules. `select_shard` picks
    /// the shard's share of a set.
    pub async fn active_rules(
        &self,
        snapshot: &RuleSnapshot,
        select_shard: impl Fn(&RuleSet) -> Arc<RuleSet>,
    ) -> Option<Arc<RuleSet>> {
        snapshot.stored.as_ref().filter(|current| current.version != self.version || !self.held_back.is_empty())?;
        let versions = self.held_back.iter().map(|group| group.before_version).chain([self.version]).collect();
        let sets = load_versions(snapshot, versions, &select_shard).await?;
        let held_back =
            self.held_back.iter().filter_map(|group| Some((&**sets.get(&group.before_version)?, group.ids.clone())));
        let requested = sets.get(&self.version).cloned().unwrap_or_else(|| select_shard(&snapshot.rules));
        Some(Arc::new(requested.with_parts(&held_back.collect::<Vec<_>>())))
    }
}

/// Bounds the audit entries for disabled rules: after the first 256, `*` stands for all further rules of each owner.
pub(crate) fn abridge<O: Ord>(disabled: impl IntoIterator<Item = (O, Arc<str>)>) -> BTreeSet<(O, Arc<str>)> {
    const NAMED_MAX: usize = 256;
    let numbered = disabled.into_iter().enumerate();
    numbered.map(|(number, (owner, rule))| (owner, if number < NAMED_MAX { rule } else { "*".into() })).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_list_of_disabled_rules_keeps_wildcard_for_each_tenant() {
        let rules = |tenant| (0..300).map(move |rule| (tenant, Arc::from(rule.to_string())));
        let entries = abridge(["acme", "bolt"].into_iter().flat_map(rules));
        assert_eq!(entries.len(), 258);
        assert!(entries.contains(&("acme", "*".into())) && entries.contains(&("bolt", "*".into())));
    }
}
