//! Shards: a rule set divided so that linked rules stay together.
//!
//! The shard of a rule depends only on the rules that are linked to it, so adding other rules moves nothing.
//!
//! Invariant: a shard holds a correlation only together with all rules that feed it.

use super::{Feed, RuleIndex, RuleSet};
use crate::id::IdHasher;
use crate::sigma::renumber::Renumbering;
use std::sync::Arc;

impl RuleSet {
    /// Returns the rules of one of `shard_count` shards, numbered from 0. The result is empty if there is no such
    /// shard.
    ///
    /// Rules and correlations that refer to each other, directly or through others, belong to the same shard. The hash
    /// of their smallest id selects it.
    #[must_use]
    pub fn shard(&self, shard_index: u32, shard_count: u32) -> Self {
        let shards = self.assign_shards(shard_count.max(1));
        let rules: Vec<bool> = shards[..self.rules.len()].iter().map(|shard| *shard == shard_index).collect();
        let correlations: Vec<bool> = shards[self.rules.len()..].iter().map(|shard| *shard == shard_index).collect();
        self.subset(&rules, &correlations)
    }

    /// Returns the shard of each rule, then of each correlation.
    fn assign_shards(&self, shard_count: u32) -> Vec<u32> {
        let components = self.components();
        let ids = self.rules.iter().map(|rule| &rule.header.reference.id);
        let ids: Vec<&str> =
            ids.chain(self.correlations.iter().map(|plan| &plan.header.reference.id)).map(|id| &**id).collect();
        let mut smallest: Vec<Option<&str>> = vec![None; ids.len()];
        for (index, component) in components.iter().enumerate() {
            let smallest_id = &mut smallest[*component];
            *smallest_id = Some(smallest_id.map_or(ids[index], |smallest_id| smallest_id.min(ids[index])));
        }
        let shard = |component: &usize| shard_for_id(smallest[*component].unwrap_or_default(), shard_count);
        components.iter().map(shard).collect()
    }

    /// Returns for each rule, then for each correlation, a number that it shares with all that are linked to it.
    fn components(&self) -> Vec<usize> {
        let node = |rule_index: RuleIndex| match rule_index {
            RuleIndex::Rule(rule) => rule,
            RuleIndex::Correlation(correlation) => self.rules.len() + correlation,
        };
        let mut parents: Vec<usize> = (0..self.rules.len() + self.correlations.len()).collect();
        for (correlation_index, correlation) in self.correlations.iter().enumerate() {
            for feed in &correlation.feeds {
                let left = find_root(&mut parents, node(RuleIndex::Correlation(correlation_index)));
                let right = find_root(&mut parents, node(feed.input));
                parents[left.max(right)] = left.min(right);
            }
        }
        (0..parents.len()).map(|index| find_root(&mut parents, index)).collect()
    }

    /// Returns the rules that apply to a tenant's events, and the correlations that they feed.
    #[must_use]
    pub fn for_tenant(&self, tenant: &str) -> Self {
        let rules: Vec<bool> = (0..self.rules.len()).map(|index| self.is_for_tenant(index, tenant)).collect();
        let mut correlations: Vec<bool> = Vec::new();
        for plan in &self.correlations {
            let is_fed = plan.feeds.iter().any(|feed| match feed.input {
                RuleIndex::Rule(rule) => rules[rule],
                RuleIndex::Correlation(input) => correlations[input],
            });
            // `owner` is `None` for a correlation of another tenant.
            correlations.push(is_fed && plan.header.audience.owner(&"".into(), &[tenant.to_owned()]).is_some());
        }
        self.subset(&rules, &correlations)
    }

    /// Returns the rules and correlations whose flags are set, compiled. Feeds from all others are removed.
    pub(super) fn subset(&self, rules: &[bool], correlations: &[bool]) -> Self {
        let mut part = Self { field_names: self.field_names.clone(), ..self.without_rules() };
        part.extend_from(self, rules, correlations);
        part.compile();
        part
    }

    /// Returns the settings of the whole set, without rules.
    pub(super) fn without_rules(&self) -> Self {
        Self { tenancy: self.tenancy.without_rules(), filters: self.filters.clone(), ..Self::default() }
    }

    /// Adds the marked rules and correlations of another set without compiling them.
    pub(super) fn extend_from(&mut self, other: &Self, rules: &[bool], correlations: &[bool]) {
        // Maps each old index to the new one: `first` plus the number of marked items before it.
        let new_indexes = |selected: &[bool], first: usize| -> Vec<usize> {
            let indexes = selected.iter().scan(first, |count, is_selected| {
                let index = *count;
                *count += usize::from(*is_selected);
                Some(index)
            });
            indexes.collect()
        };
        let first = self.rules.len();
        let new_rules = new_indexes(rules, first);
        let new_correlations = new_indexes(correlations, self.correlations.len());
        let renumber_feed = |feed: &Feed| Feed {
            input: match feed.input {
                RuleIndex::Rule(rule) => RuleIndex::Rule(new_rules[rule]),
                RuleIndex::Correlation(correlation) => RuleIndex::Correlation(new_correlations[correlation]),
            },
            ..feed.clone()
        };
        self.tenancy.extend_from(first, &other.tenancy, rules);
        let is_included = |feed: &&Feed| match feed.input {
            RuleIndex::Rule(rule) => rules[rule],
            RuleIndex::Correlation(correlation) => correlations[correlation],
        };
        let mut renumbering = Renumbering::new(&other.field_names, &mut self.field_names);
        for (index, rule) in other.rules.iter().enumerate().filter(|(index, _)| rules[*index]) {
            self.rules.push(renumbering.renumber_rule(rule));
            self.raises_alerts.push(other.raises_alerts[index]);
        }
        for (_, plan) in other.correlations.iter().enumerate().filter(|(index, _)| correlations[*index]) {
            let mut plan = plan.as_ref().clone();
            plan.feeds = plan.feeds.iter().filter(is_included).map(renumber_feed).collect();
            self.correlations.push(Arc::new(plan));
        }
    }
}

/// Returns the root of an element in a union-find forest.
pub(super) fn find_root(parents: &mut [usize], mut index: usize) -> usize {
    while parents[index] != index {
        // Each lookup halves the path to the root.
        parents[index] = parents[parents[index]];
        index = parents[index];
    }
    index
}

fn shard_for_id(id: &str, shard_count: u32) -> u32 {
    let mut hash = IdHasher::new("holdfast rules shard 1");
    hash.add_part(id.as_bytes());
    let number = u64::from_le_bytes(hash.finalize_truncated::<8>());
    u32::try_from(number % u64::from(shard_count)).expect("remainder of a u32 fits u32")
}
