//! Shards: a rule set divided so that linked rules stay together.
//!
//! The shard of a rule depends only on the rules that are linked to it, so adding other rules moves nothing.
//!
//! Invariant: a shard holds a correlation only together with all rules that feed it.

use super::{Feed, Origin, RuleSet};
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
    pub fn shard(&self, number: u32, of: u32) -> Self {
        let shards = self.shards(of.max(1));
        let rules: Vec<bool> = shards[..self.rules.len()].iter().map(|shard| *shard == number).collect();
        let correlations: Vec<bool> = shards[self.rules.len()..].iter().map(|shard| *shard == number).collect();
        self.only(&rules, &correlations)
    }

    /// Returns the shard of each rule, then of each correlation.
    fn shards(&self, of: u32) -> Vec<u32> {
        let components = self.components();
        let ids = self.rules.iter().map(|rule| &rule.header.reference.id);
        let ids: Vec<&str> =
            ids.chain(self.correlations.iter().map(|c| &c.header.reference.id)).map(|i| &**i).collect();
        let mut smallest: Vec<Option<&str>> = vec![None; ids.len()];
        for (index, component) in components.iter().enumerate() {
            let known = &mut smallest[*component];
            *known = Some(known.map_or(ids[index], |known| known.min(ids[index])));
        }
        let shard = |component: &usize| shard_of(smallest[*component].unwrap_or_default(), of);
        components.iter().map(shard).collect()
    }

    /// Returns for each rule, then for each correlation, a number that it shares with all that are linked to it.
    fn components(&self) -> Vec<usize> {
        let node = |origin: Origin| match origin {
            Origin::Rule(rule) => rule,
            Origin::Correlation(correlation) => self.rules.len() + correlation,
        };
        let mut parents: Vec<usize> = (0..self.rules.len() + self.correlations.len()).collect();
        for (number, correlation) in self.correlations.iter().enumerate() {
            for feed in &correlation.feeds {
                let one = root(&mut parents, node(Origin::Correlation(number)));
                let other = root(&mut parents, node(feed.origin));
                parents[one.max(other)] = one.min(other);
            }
        }
        (0..parents.len()).map(|index| root(&mut parents, index)).collect()
    }

    /// Returns the rules that apply to a tenant's events, and the correlations that they feed.
    #[must_use]
    pub fn for_tenant(&self, tenant: &str) -> Self {
        let rules: Vec<bool> = (0..self.rules.len()).map(|index| self.is_for_tenant(index, tenant)).collect();
        let mut correlations: Vec<bool> = Vec::new();
        for plan in &self.correlations {
            let is_fed = plan.feeds.iter().any(|feed| match feed.origin {
                Origin::Rule(rule) => rules[rule],
                Origin::Correlation(before) => correlations[before],
            });
            // `owner` is `None` for a correlation of another tenant.
            correlations.push(is_fed && plan.header.audience.owner(&"".into(), &[tenant.to_owned()]).is_some());
        }
        self.only(&rules, &correlations)
    }

    /// Returns the rules and correlations whose flags are set, compiled. Feeds from all others are removed.
    pub(super) fn only(&self, rules: &[bool], correlations: &[bool]) -> Self {
        let mut part = Self { names: self.names.clone(), ..self.settings() };
        part.add(self, rules, correlations);
        part.compile();
        part
    }

    /// Returns the settings of the whole set, without rules.
    pub(super) fn settings(&self) -> Self {
        Self { tenancy: self.tenancy.settings(), filters: self.filters.clone(), ..Self::default() }
    }

    /// Adds the marked rules and correlations of another set without compiling them.
    pub(super) fn add(&mut self, other: &Self, rules: &[bool], correlations: &[bool]) {
        // Maps each old index to the new one: `first` plus the number of marked items before it.
        let new_indexes = |marks: &[bool], first: usize| -> Vec<usize> {
            let before = marks.iter().scan(first, |count, mark| {
                let index = *count;
                *count += usize::from(*mark);
                Some(index)
            });
            before.collect()
        };
        let first = self.rules.len();
        let new_rules = new_indexes(rules, first);
        let new_correlations = new_indexes(correlations, self.correlations.len());
        let moved = |feed: &Feed| Feed {
            origin: match feed.origin {
                Origin::Rule(rule) => Origin::Rule(new_rules[rule]),
                Origin::Correlation(correlation) => Origin::Correlation(new_correlations[correlation]),
            },
            ..feed.clone()
        };
        self.tenancy.add(first, &other.tenancy, rules);
        let is_marked = |feed: &&Feed| match feed.origin {
            Origin::Rule(rule) => rules[rule],
            Origin::Correlation(correlation) => correlations[correlation],
        };
        let mut renumbering = Renumbering::new(&other.names, &mut self.names);
        for (index, rule) in other.rules.iter().enumerate().filter(|(index, _)| rules[*index]) {
            self.rules.push(renumbering.rule(rule));
            self.rule_alerts.push(other.rule_alerts[index]);
        }
        for (_, plan) in other.correlations.iter().enumerate().filter(|(index, _)| correlations[*index]) {
            let mut plan = plan.as_ref().clone();
            plan.feeds = plan.feeds.iter().filter(is_marked).map(moved).collect();
            self.correlations.push(Arc::new(plan));
        }
    }
}

/// Returns the root of an element in a union-find forest.
pub(super) fn root(parents: &mut [usize], mut index: usize) -> usize {
    while parents[index] != index {
        // Each lookup halves the path to the root.
        parents[index] = parents[parents[index]];
        index = parents[index];
    }
    index
}

fn shard_of(id: &str, of: u32) -> u32 {
    let mut hash = IdHasher::new("holdfast rules shard 1");
    hash.add_part(id.as_bytes());
    let number = u64::from_le_bytes(hash.finalize_truncated::<8>());
    u32::try_from(number % u64::from(of)).expect("remainder of a u32 fits u32")
}
