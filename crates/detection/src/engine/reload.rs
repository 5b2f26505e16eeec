//! Replacement of a detector's rules between two of its steps. Correlations with the same meaning keep their state.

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
    /// The number of correlations that begin without state, because they are new or have another meaning.
    pub begun: usize,
    /// The number of correlations whose state was dropped, because they were removed or have another meaning.
    pub dropped: usize,
}

impl Detector {
    /// Returns a detector with other rules that runs beside this one on the same events. It copies the state of the
    /// streams and of the correlations that both have. If the detector `until_now` ran beside this one before, the
    /// correlations that it shares with the new one continue with its state.
    #[must_use]
    pub fn beside(&self, rules: impl Into<Arc<RuleSet>>, until_now: Option<&Self>) -> Self {
        let mut other = Self::new(rules, self.options.clone());
        other.streams = self.streams.clone();
        other.tuples = None;
        other.swept_ms = self.swept_ms;
        let until_now = until_now.filter(|was| was.streams.numbers_as(&self.streams));
        let all = self.correlators.iter().chain(until_now.into_iter().flat_map(|was| &was.correlators));
        let known: BTreeMap<Name, &Correlator> = all.map(|known| (known.name(), known)).collect();
        for own in &mut other.correlators {
            if let Some(known) = known.get(&own.name()) {
                let plan = std::mem::replace(own, (*known).clone()).plan;
                own.replan(plan);
            }
        }
        other.held = other.correlators.iter().map(Correlator::held).sum();
        if let Some(was) = until_now {
            let before: BTreeSet<_> = was.rules.headers().map(key_of).collect();
            let goes_on = other.rules.headers().map(key_of).filter(|rule| before.contains(rule));
            let seen = goes_on.filter_map(|(id, _)| was.shadows.get_key_value(id));
            other.shadows = seen.map(|(id, shadow)| (id.clone(), shadow.clone())).collect();
        }
        other
    }

    /// Replaces the rules. A correlation with the same id and meaning keeps its state, even if its title or level
    /// changes.
    pub fn reload(&mut self, rules: impl Into<Arc<RuleSet>>) -> Reloaded {
        self.exchange(rules, None)
    }

    /// Replaces the rules as [`Self::reload`] does. Correlations that are new here take over the state that `beside`
    /// has, a detector that was made by [`Self::beside`].
    pub fn exchange(&mut self, rules: impl Into<Arc<RuleSet>>, beside: Option<&Self>) -> Reloaded {
        let rules: Arc<RuleSet> = rules.into();
        // Correlations refer to streams by their numbers.
        let offered: BTreeMap<Name, &Correlator> = beside
            .filter(|other| other.streams.numbers_as(&self.streams))
            .into_iter()
            .flat_map(|other| &other.correlators)
            .map(|correlator| (correlator.name(), correlator))
            .collect();
        let mut reloaded = Reloaded::default();
        let before = std::mem::take(&mut self.correlators);
        let ids: Vec<Arc<str>> = before.iter().map(|known| known.plan.header.reference.id.clone()).collect();
        let mut known: BTreeMap<Name, Correlator> =
            before.into_iter().map(|correlator| (correlator.name(), correlator)).collect();
        let mut places: BTreeMap<Arc<str>, usize> = BTreeMap::new();
        for (place, plan) in rules.correlations.iter().enumerate() {
            let fresh = Correlator::new(plan.clone(), self.options.tenant.clone(), self.options.keys_max);
            let take_over = || {
                let mut other = (*offered.get(&fresh.name())?).clone();
                other.begin_storing();
                Some(other)
            };
            self.correlators.push(match known.remove(&fresh.name()).or_else(take_over) {
                Some(mut old) => {
                    reloaded.carried += 1;
                    reloaded.keys += old.key_count();
                    places.insert(plan.header.reference.id.clone(), place);
                    old.replan(plan.clone());
                    old
                }
                None => {
                    reloaded.begun += 1;
                    fresh
                }
            });
        }
        reloaded.dropped = known.len();
        self.foreign_rows.extend(known.into_values().flat_map(Correlator::into_stored_rows));
        // Spans that must be read again move with their correlations.
        let lanes = std::mem::take(&mut self.lanes).into_iter();
        let moved = lanes
            .filter_map(|((place, group, from_ms), lane)| Some(((*places.get(&ids[place])?, group, from_ms), lane)));
        self.lanes = moved.collect();
        self.held = self.correlators.iter().map(Correlator::held).sum();
        self.feeds = rules.feeds();
        self.reaches = crate::rules::reaches(&rules);
        self.worker = rules.program.worker();
        self.rules = rules;
        reloaded
    }
}
