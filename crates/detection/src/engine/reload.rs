//! Replacement of a detector's rules between two of its steps.
//!
//! Invariant: a correlation keeps its state if and only if its id and semantic hash are unchanged.

use super::Detector;
use crate::correlation::{Correlator, Name};
use crate::rules::{RuleSet, key_of};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The result of a reload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reloaded {
    /// The number of correlations that keep their state.
    pub carried: usize,
    /// The number of their group keys.
    pub keys: usize,
    /// The number of correlations that start without state, because they are new or their semantic hash changed.
    pub begun: usize,
    /// The number of correlations whose state was dropped, because they were removed or their semantic hash changed.
    pub dropped: usize,
}

impl Detector {
    /// Returns a second detector that evaluates other rules on the same events, for a rollout. It copies the state of
    /// the streams and of the correlations that both have. `previous` is the fork that it replaces: the correlations
    /// that the two forks share continue with its state.
    #[must_use]
    pub fn beside(&self, rules: impl Into<Arc<RuleSet>>, previous: Option<&Self>) -> Self {
        let mut other = Self::new(rules, self.options.clone());
        other.streams = self.streams.clone();
        other.match_records = None;
        other.swept_ms = self.swept_ms;
        // State refers to streams by id, so it carries over only if both detectors use the same ids.
        let previous = previous.filter(|old_shadow| old_shadow.streams.has_same_numbers(&self.streams));
        let all = self.correlators.iter().chain(previous.into_iter().flat_map(|old_shadow| &old_shadow.correlators));
        let known: BTreeMap<Name, &Correlator> = all.map(|known| (known.name(), known)).collect();
        for own in &mut other.correlators {
            if let Some(known) = known.get(&own.name()) {
                let plan = std::mem::replace(own, (*known).clone()).plan;
                own.replan(plan);
            }
        }
        other.usage = other.correlators.iter().map(Correlator::usage).sum();
        if let Some(old_shadow) = previous {
            let before: BTreeSet<_> = old_shadow.rules.headers().map(key_of).collect();
            let continuing = other.rules.headers().map(key_of).filter(|rule| before.contains(rule));
            let seen = continuing.filter_map(|(id, _)| old_shadow.shadows.get_key_value(id));
            other.shadows = seen.map(|(id, shadow)| (id.clone(), shadow.clone())).collect();
        }
        other
    }

    /// Replaces the rules. A correlation with the same id and semantic hash keeps its state, even under a new title.
    pub fn reload(&mut self, rules: impl Into<Arc<RuleSet>>) -> Reloaded {
        self.exchange(rules, None)
    }

    /// Replaces the rules as [`Self::reload`] does. New correlations take their state from `fork`; see [`Self::fork`].
    pub fn exchange(&mut self, rules: impl Into<Arc<RuleSet>>, beside: Option<&Self>) -> Reloaded {
        let rules: Arc<RuleSet> = rules.into();
        // State refers to streams by id, so the fork's state is usable only if it has the same ids.
        let offered: BTreeMap<Name, &Correlator> = beside
            .filter(|other| other.streams.has_same_numbers(&self.streams))
            .into_iter()
            .flat_map(|other| &other.correlators)
            .map(|correlator| (correlator.name(), correlator))
            .collect();
        let mut reloaded = Reloaded::default();
        let before = std::mem::take(&mut self.correlators);
        let ids: Vec<Arc<str>> = before.iter().map(|known| known.plan.header.reference.id.clone()).collect();
        let mut known: BTreeMap<Name, Correlator> =
            before.into_iter().map(|correlator| (correlator.name(), correlator)).collect();
        let mut indexes: BTreeMap<Arc<str>, usize> = BTreeMap::new();
        for (index, plan) in rules.correlations.iter().enumerate() {
            let empty = Correlator::new(plan.clone(), self.options.tenant.clone(), self.options.keys_max);
            let take_over = || {
                let mut other = (*offered.get(&empty.name())?).clone();
                other.begin_storing();
                Some(other)
            };
            // Look the state up by its id: in this detector, else in the fork, else start without any.
            self.correlators.push(match known.remove(&empty.name()).or_else(take_over) {
                Some(mut old) => {
                    reloaded.carried += 1;
                    reloaded.keys += old.key_count();
                    indexes.insert(plan.header.reference.id.clone(), index);
                    old.replan(plan.clone());
                    old
                }
                None => {
                    reloaded.begun += 1;
                    empty
                }
            });
        }
        reloaded.dropped = known.len();
        self.obsolete_rows.extend(known.into_values().flat_map(Correlator::into_stored_rows));
        // Spans to reprocess move with their correlations.
        let spans = std::mem::take(&mut self.spans).into_iter();
        let moved = spans
            .filter_map(|((index, group, from_ms), span)| Some(((*indexes.get(&ids[index])?, group, from_ms), span)));
        self.spans = moved.collect();
        self.usage = self.correlators.iter().map(Correlator::usage).sum();
        self.feeds = rules.feeds();
        self.reaches = crate::rules::reaches(&rules);
        self.worker.merger = std::mem::replace(&mut self.worker, rules.program.worker()).merger;
        self.rules = rules;
        reloaded
    }
}
