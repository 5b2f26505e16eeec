//! Parts of rule sets that change independently of each other, and rule sets combined from such parts.
//!
//! Rules and correlations that are linked in at least one of two sets form one part, because the semantic hash of a
//! correlation depends on the rules that feed it.

use super::fingerprint::{fingerprint_keys, semantic_key};
use super::regions::TWIN_SUFFIX;
use super::shard::find_root;
use super::{RuleIndex, RuleSet};
use crate::id::SemanticHash;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A part whose fingerprint differs in the next set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartChange {
    /// The ids of its rules and correlations in both sets.
    pub ids: BTreeSet<Arc<str>>,
    /// The part's fingerprint in this set. `new_fingerprint` is its fingerprint in the next set.
    pub old_fingerprint: SemanticHash,
    pub new_fingerprint: SemanticHash,
    /// The semantic hash of each of its rules in the next set.
    pub semantic_hashes: BTreeSet<(Arc<str>, SemanticHash)>,
    /// The rules that raise alerts only in the next set: they are new or changed, or only fed others before.
    pub newly_alerting: BTreeSet<Arc<str>>,
}

/// The rules of a part in both sets, collected during a comparison.
#[derive(Default)]
struct PartRules<'a> {
    old: Vec<(&'a str, SemanticHash)>,
    new: Vec<(&'a str, SemanticHash)>,
}

impl RuleSet {
    /// Returns the parts whose fingerprint differs in the next set.
    pub fn changed_parts(&self, next: &Self) -> Vec<PartChange> {
        let mut nodes: BTreeMap<&str, usize> = BTreeMap::new();
        for header in self.headers().chain(next.headers()) {
            let node = nodes.len();
            nodes.entry(&header.reference.id).or_insert(node);
        }
        // Union-find over the ids of both sets; each component is a part.
        let mut parents: Vec<usize> = (0..nodes.len()).collect();
        for (left, right) in self.links().chain(next.links()) {
            if let (Some(left), Some(right)) = (nodes.get(left), nodes.get(right)) {
                let left = find_root(&mut parents, *left);
                let right = find_root(&mut parents, *right);
                parents[left.max(right)] = left.min(right);
            }
        }
        let mut parts: BTreeMap<usize, PartRules<'_>> = BTreeMap::new();
        for header in self.headers() {
            let node = find_root(&mut parents, nodes[&*header.reference.id]);
            parts.entry(node).or_default().old.push(semantic_key(header));
        }
        for header in next.headers() {
            let node = find_root(&mut parents, nodes[&*header.reference.id]);
            parts.entry(node).or_default().new.push(semantic_key(header));
        }
        let old_alerting = self.alerting_ids();
        let new_alerting = next.alerting_ids();
        let change = |PartRules { old, new }: PartRules<'_>| {
            let already_alerting: BTreeSet<_> = old.iter().filter(|rule| old_alerting.contains(rule.0)).collect();
            let newly_alerting =
                new.iter().filter(|rule| new_alerting.contains(rule.0) && !already_alerting.contains(rule));
            let change = PartChange {
                newly_alerting: newly_alerting.map(|(id, _)| (*id).into()).collect(),
                ids: old.iter().chain(&new).map(|(id, _)| (*id).into()).collect(),
                semantic_hashes: new.iter().map(|(id, semantic_hash)| ((*id).into(), *semantic_hash)).collect(),
                old_fingerprint: fingerprint_keys(old),
                new_fingerprint: fingerprint_keys(new),
            };
            (change.old_fingerprint != change.new_fingerprint).then_some(change)
        };
        parts.into_values().filter_map(change).collect()
    }

    /// Returns the pairs of linked rules by their ids.
    fn links(&self) -> impl Iterator<Item = (&str, &str)> {
        let id_of = move |rule_index: RuleIndex| match rule_index {
            RuleIndex::Rule(rule) => &*self.rules[rule].header.reference.id,
            RuleIndex::Correlation(correlation) => &*self.correlations[correlation].header.reference.id,
        };
        let feeds = self
            .correlations
            .iter()
            .flat_map(move |plan| plan.feeds.iter().map(move |feed| (&*plan.header.reference.id, id_of(feed.input))));
        // A rule is linked to the rule on its match records.
        let twins = self.headers().map(|header| &*header.reference.id);
        feeds.chain(twins.filter_map(|id| Some((id, id.strip_suffix(TWIN_SUFFIX)?))))
    }

    /// Returns the rules and correlations with these ids.
    #[must_use]
    pub fn part(&self, ids: &BTreeSet<Arc<str>>) -> Self {
        let (rules, correlations) = self.select(|id| ids.contains(id));
        self.subset(&rules, &correlations)
    }

    /// Returns this set with some parts replaced by those of other sets. The ids select the parts. Settings of the
    /// whole set, such as the views of tenants, stay.
    #[must_use]
    pub fn with_parts(&self, others: &[(&Self, BTreeSet<Arc<str>>)]) -> Self {
        let mut combined = self.without_rules();
        let (rules, correlations) = self.select(|id| !others.iter().any(|(_, ids)| ids.contains(id)));
        combined.extend_from(self, &rules, &correlations);
        for (other, ids) in others {
            let (rules, correlations) = other.select(|id| ids.contains(id));
            combined.extend_from(other, &rules, &correlations);
        }
        combined.compile();
        combined
    }

    fn select(&self, is_selected: impl Fn(&str) -> bool) -> (Vec<bool>, Vec<bool>) {
        let rules = self.rules.iter().map(|rule| is_selected(&rule.header.reference.id));
        let correlations = self.correlations.iter().map(|plan| is_selected(&plan.header.reference.id));
        (rules.collect(), correlations.collect())
    }
}
