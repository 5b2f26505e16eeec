//! The checkpoint rows from which the next leaseholder learns which rules were active. Rules in shadow then restart
//! their rollout, watched ones stay watched, and failed ones stay off. That needs stored settings, because only they
//! have the previous rules.

use crate::rules::snapshot::RuleSnapshot;
use detection::rollout::{Rollout, RuleSetId};
use detection::rules::{RuleAssignments, RuleSet};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) const MEMO: &[u8] = b"m";
/// The key of the row with the [`WatchedGroup`]s.
pub(crate) const WATCHED: &[u8] = b"w";

/// The state of a shard's rollouts at a checkpoint.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Memo {
    /// The version of the settings whose rules were requested.
    pub version: u64,
    pub held: Vec<HeldBack>,
    /// The identity of the rules of all shards.
    pub known: RuleSetId,
    /// The ids of the rules that raised alerts.
    pub detecting: BTreeSet<Arc<str>>,
    /// The tenants with the rules that they had disabled.
    pub disabled: BTreeSet<(Arc<str>, Arc<str>)>,
    pub assignments: RuleAssignments,
}

/// A rule group whose previous rules are active.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct HeldBack {
    pub ids: BTreeSet<Arc<str>>,
    pub before_version: u64,
    pub now: RuleSetId,
    pub failure: Option<String>,
}

/// A rule group whose new rules are active and can be rolled back.
#[derive(Serialize, Deserialize)]
pub(crate) struct Watched {
    pub before_version: u64,
    /// Its state at the start of the watch. Later alerts are not stored, so the next leaseholder counts anew.
    pub rollout: Rollout,
}

/// Returns a shard's share of the rules in those versions of the settings that are still stored.
pub(crate) async fn load_versions(
    present: &RuleSnapshot,
    versions: BTreeSet<u64>,
    share: impl Fn(&RuleSet) -> Arc<RuleSet>,
) -> Option<BTreeMap<u64, Arc<RuleSet>>> {
    let stored = present.stored.clone()?;
    let load =
        move || Vec::from_iter(versions.into_iter().filter_map(|version| Some((version, (stored.load)(version)?))));
    let loaded = tokio::task::spawn_blocking(load).await.ok()?;
    Some(loaded.iter().map(|(version, all)| (*version, share(all))).collect())
}

impl Memo {
    /// Returns the rules that were active, or `None` if they are those of `snapshot`. `select_shard` picks the shard's
    /// share of a set.
    pub async fn active(
        &self,
        present: &RuleSnapshot,
        share: impl Fn(&RuleSet) -> Arc<RuleSet>,
    ) -> Option<Arc<RuleSet>> {
        present.stored.as_ref().filter(|now| now.version != self.version || !self.held.is_empty())?;
        let versions = self.held.iter().map(|one| one.before_version).chain([self.version]).collect();
        let sets = load_versions(present, versions, &share).await?;
        let held = self.held.iter().filter_map(|one| Some((&**sets.get(&one.before_version)?, one.ids.clone())));
        let requested = sets.get(&self.version).cloned().unwrap_or_else(|| share(&present.rules));
        Some(Arc::new(requested.with_parts(&held.collect::<Vec<_>>())))
    }
}

/// Bounds the audit entries for disabled rules: after the first 256, `*` stands for all further rules of each owner.
pub(crate) fn abridged<O: Ord>(disabled: impl IntoIterator<Item = (O, Arc<str>)>) -> BTreeSet<(O, Arc<str>)> {
    const NAMED_MAX: usize = 256;
    let numbered = disabled.into_iter().enumerate();
    numbered.map(|(number, (owner, rule))| (owner, if number < NAMED_MAX { rule } else { "*".into() })).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_tenant_that_loses_rules_gets_an_entry() {
        let rules = |tenant| (0..300).map(move |rule| (tenant, Arc::from(rule.to_string())));
        let entries = abridged(["acme", "bolt"].into_iter().flat_map(rules));
        assert_eq!(entries.len(), 258);
        assert!(entries.contains(&("acme", "*".into())) && entries.contains(&("bolt", "*".into())));
    }
}
