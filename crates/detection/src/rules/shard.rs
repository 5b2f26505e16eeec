//! Shards: a rule set divided so that linked rules stay together.
//!
//! The shard of a rule depends only on the rules that are linked to it, so adding other rules moves nothing. A shard
//! must never hold a correlation without all rules that feed it.

use super::{Feed, Origin, RuleSet};
use crate::id::Digest;
use crate::program::Program;
use crate::sigma::renumber::Renumbering;
use std::sync::Arc;

impl RuleSet {
    /// Returns the rules of shard `number` (from 0) of `of` shards. The result is empty if there is no such shard.
    ///
    /// Rules and correlations that refer to each other, directly or through others, belong to the same shard. The hash
    /// of their smallest id selects it.
    #[must_use]
    pub fn shard(&self, number: u32, of: u32) -> Self {
        let homes = self.homes(of.max(1));
        let rules: Vec<bool> = homes[..self.rules.len()].iter().map(|home| *home == number).collect();
        let correlations: Vec<bool> = homes[self.rules.len()..].iter().map(|home| *home == number).collect();
        self.only(&rules, &correlations)
    }

    /// Returns the shard of each rule, then of each correlation.
    fn homes(&self, of: u32) -> Vec<u32> {
        let components = self.components();
        let ids = self.rules.iter().map(|rule| &rule.header.reference.id);
        let ids: Vec<&str> =
            ids.chain(self.correlations.iter().map(|c| &c.header.reference.id)).map(|i| &**i).collect();
        let mut smallest: Vec<Option<&str>> = vec![None; ids.len()];
        for (place, component) in components.iter().enumerate() {
            let known = &mut smallest[*component];
            *known = Some(known.map_or(ids[place], |known| known.min(ids[place])));
        }
        let home = |component: &usize| shard_of(smallest[*component].unwrap_or_default(), of);
        components.iter().map(home).collect()
    }

    /// Returns for each rule, then for each correlation, a number that it shares with all that are linked to it.
    fn components(&self) -> Vec<usize> {
        let place = |origin: Origin| match origin {
            Origin::Rule(rule) => rule,
            Origin::Correlation(correlation) => self.rules.len() + correlation,
        };
        let mut parents: Vec<usize> = (0..self.rules.len() + self.correlations.len()).collect();
        for (number, correlation) in self.correlations.iter().enumerate() {
            for feed in &correlation.feeds {
                let one = root(&mut parents, place(Origin::Correlation(number)));
                let other = root(&mut parents, place(feed.origin));
                parents[one.max(other)] = one.min(other);
            }
        }
        (0..parents.len()).map(|place| root(&mut parents, place)).collect()
    }

    /// Returns the rules that apply to a tenant's events, and the correlations that they feed.
    #[must_use]
    pub fn for_tenant(&self, tenant: &str) -> Self {
        let rules: Vec<bool> = (0..self.rules.len()).map(|place| self.is_for_tenant(place, tenant)).collect();
        let mut correlations: Vec<bool> = Vec::new();
        for plan in &self.correlations {
            let is_fed = plan.feeds.iter().any(|feed| match feed.origin {
                Origin::Rule(rule) => rules[rule],
                Origin::Correlation(before) => correlations[before],
            });
            correlations.push(is_fed && plan.header.audience.owner(&"".into(), &[tenant.to_owned()]).is_some());
        }
        self.only(&rules, &correlations)
    }

    /// Returns the marked rules and correlations. Feeds of these correlations that are not marked are removed.
    pub(super) fn only(&self, rules: &[bool], correlations: &[bool]) -> Self {
        let mut part = Self { names: self.names.clone(), ..self.settings() };
        part.add(self, rules, correlations);
        part.program = Arc::new(Program::compile(&part.rules, &part.names));
        part
    }

    /// Returns the settings of the whole set, without rules.
    pub(super) fn settings(&self) -> Self {
        Self { tenancy: self.tenancy.settings(), filters: self.filters.clone(), ..Self::default() }
    }

    /// Adds the marked rules and correlations of another set without compiling them.
    pub(super) fn add(&mut self, other: &Self, rules: &[bool], correlations: &[bool]) {
        let new_places = |marks: &[bool], first: usize| -> Vec<usize> {
            let before = marks.iter().scan(first, |count, mark| {
                let place = *count;
                *count += usize::from(*mark);
                Some(place)
            });
            before.collect()
        };
        let first = self.rules.len();
        let (new_rules, new_correlations) =
            (new_places(rules, first), new_places(correlations, self.correlations.len()));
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
        for (place, rule) in other.rules.iter().enumerate().filter(|(place, _)| rules[*place]) {
            self.rules.push(renumbering.rule(rule));
            self.rule_alerts.push(other.rule_alerts[place]);
        }
        for (_, plan) in other.correlations.iter().enumerate().filter(|(place, _)| correlations[*place]) {
            let mut plan = plan.as_ref().clone();
            plan.feeds = plan.feeds.iter().filter(is_marked).map(moved).collect();
            self.correlations.push(Arc::new(plan));
        }
    }
}

pub(super) fn root(parents: &mut [usize], mut place: usize) -> usize {
    while parents[place] != place {
        // Each lookup halves the path to the root.
        parents[place] = parents[parents[place]];
        place = parents[place];
    }
    place
}

fn shard_of(id: &str, of: u32) -> u32 {
    let mut hash = Digest::new("holdfast rules shard 1");
    hash.part(id.as_bytes());
    let number = u64::from_le_bytes(hash.first::<8>());
    u32::try_from(number % u64::from(of)).expect("it is less than a u32")
}
