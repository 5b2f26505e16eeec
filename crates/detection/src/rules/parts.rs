//! Parts of rule sets that change independently of each other, and rule sets combined from such parts.
//!
//! Rules and correlations that are linked in at least one of two sets form one part, because the semantic hash of a
//! correlation depends on the rules that feed it.

use super::fingerprint::{fingerprint, key_of};
use super::regions::TWIN;
use super::shard::root;
use super::{Origin, RuleSet};
use crate::id::SemanticHash;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A part whose fingerprint differs in the next set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The ids of its rules and correlations in both sets.
    pub ids: BTreeSet<Arc<str>>,
    /// Its fingerprint in this set; `new_fingerprint` is that in the next set.
    pub before: SemanticHash,
    pub now: SemanticHash,
    /// The semantic hash of each of its rules in the next set.
    pub meanings: BTreeSet<(Arc<str>, SemanticHash)>,
    /// The rules that raise alerts only in the next set: they are new or changed, or only fed others before.
    pub raises: BTreeSet<Arc<str>>,
}

/// The rules of a part in both sets, collected during a comparison.
#[derive(Default)]
struct Part<'a> {
    before: Vec<(&'a str, SemanticHash)>,
    now: Vec<(&'a str, SemanticHash)>,
}

impl RuleSet {
    /// Returns the parts whose fingerprint differs in the next set.
    pub fn differences(&self, next: &Self) -> Vec<Difference> {
        let mut numbers: BTreeMap<&str, usize> = BTreeMap::new();
        for header in self.headers().chain(next.headers()) {
            let number = numbers.len();
            numbers.entry(&header.reference.id).or_insert(number);
        }
        // Union-find over the ids of both sets; each component is a part.
        let mut parents: Vec<usize> = (0..numbers.len()).collect();
        for (one, other) in self.links().chain(next.links()) {
            if let (Some(one), Some(other)) = (numbers.get(one), numbers.get(other)) {
                let one = root(&mut parents, *one);
                let other = root(&mut parents, *other);
                parents[one.max(other)] = one.min(other);
            }
        }
        let mut parts: BTreeMap<usize, Part<'_>> = BTreeMap::new();
        for header in self.headers() {
            let number = root(&mut parents, numbers[&*header.reference.id]);
            parts.entry(number).or_default().before.push(key_of(header));
        }
        for header in next.headers() {
            let number = root(&mut parents, numbers[&*header.reference.id]);
            parts.entry(number).or_default().now.push(key_of(header));
        }
        let alerting_before = self.detecting();
        let alerting_now = next.detecting();
        let difference = |Part { before, now }: Part<'_>| {
            let known: BTreeSet<_> = before.iter().filter(|rule| alerting_before.contains(rule.0)).collect();
            let raises = now.iter().filter(|rule| alerting_now.contains(rule.0) && !known.contains(rule));
            let difference = Difference {
                raises: raises.map(|(id, _)| (*id).into()).collect(),
                ids: before.iter().chain(&now).map(|(id, _)| (*id).into()).collect(),
                meanings: now.iter().map(|(id, meaning)| ((*id).into(), *meaning)).collect(),
                before: fingerprint(before),
                now: fingerprint(now),
            };
            (difference.before != difference.now).then_some(difference)
        };
        parts.into_values().filter_map(difference).collect()
    }

    /// Returns the pairs of linked rules by their ids.
    fn links(&self) -> impl Iterator<Item = (&str, &str)> {
        let id_of = move |origin: Origin| match origin {
            Origin::Rule(rule) => &*self.rules[rule].header.reference.id,
            Origin::Correlation(correlation) => &*self.correlations[correlation].header.reference.id,
        };
        let feeds = self
            .correlations
            .iter()
            .flat_map(move |plan| plan.feeds.iter().map(move |feed| (&*plan.header.reference.id, id_of(feed.origin))));
        // A rule is linked to the rule on its match records.
        let twins = self.headers().map(|header| &*header.reference.id);
        feeds.chain(twins.filter_map(|id| Some((id, id.strip_suffix(TWIN)?))))
    }

    /// Returns the rules and correlations with these ids.
    #[must_use]
    pub fn part(&self, ids: &BTreeSet<Arc<str>>) -> Self {
        let (rules, correlations) = self.select(|id| ids.contains(id));
        self.only(&rules, &correlations)
    }

    /// Returns this set with some parts replaced by those of other sets. The ids select the parts. Settings of the
    /// whole set, such as the views of tenants, stay.
    #[must_use]
    pub fn with(&self, others: &[(&Self, BTreeSet<Arc<str>>)]) -> Self {
        let mut whole = self.settings();
        let (rules, correlations) = self.select(|id| !others.iter().any(|(_, ids)| ids.contains(id)));
        whole.add(self, &rules, &correlations);
        for (other, ids) in others {
            let (rules, correlations) = other.select(|id| ids.contains(id));
            whole.add(other, &rules, &correlations);
        }
        whole.compile();
        whole
    }

    fn select(&self, is_wanted: impl Fn(&str) -> bool) -> (Vec<bool>, Vec<bool>) {
        let rules = self.rules.iter().map(|rule| is_wanted(&rule.header.reference.id));
        let correlations = self.correlations.iter().map(|plan| is_wanted(&plan.header.reference.id));
        (rules.collect(), correlations.collect())
    }
}
