//! Replacement of a detector's rules between two of its steps.
//!
//! Invariant: a correlation keeps its state if and only if its id and semantic hash are unchanged.

use super::Detector;
use crate::correlation::{Correlator, StateId};
use crate::rules::{RuleSet, semantic_key};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The result of a reload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReloadSummary {
    /// The number of correlations that keep their state.
    pub retained: usize,
    /// The number of their group keys.
    pub keys: usize,
    /// The number of correlations that start without state, because they are new or their semantic hash changed.
    pub started: usize,
    /// The number of correlations whose state was dropped, because they were removed or their semantic hash changed.
    pub dropped: usize,
}

impl Detector {
    /// Returns a second detector that evaluates other rules on the same events, for a rollout. It copies the state of
    /// the streams and of the correlations that both have. `previous` is the fork that it replaces: the correlations
    /// that the two forks share continue with its state.
    #[must_use]
    pub fn fork(&self, rules: impl Into<Arc<RuleSet>>, previous: Option<&Self>) -> Self {
        let mut forked = Self::new(rules, self.options.clone());
        forked.streams = self.streams.clone();
        forked.match_records = None;
        forked.last_sweep_ms = self.last_sweep_ms;
        // State refers to streams by id, so it carries over only if both detectors use the same ids.
        let previous = previous.filter(|previous_fork| previous_fork.streams.has_same_ids(&self.streams));
        let sources =
            self.correlators.iter().chain(previous.into_iter().flat_map(|previous_fork| &previous_fork.correlators));
        let existing: BTreeMap<StateId, &Correlator> =
            sources.map(|existing| (existing.state_id(), existing)).collect();
        for correlator in &mut forked.correlators {
            if let Some(existing) = existing.get(&correlator.state_id()) {
                let plan = std::mem::replace(correlator, (*existing).clone()).plan;
                correlator.replace_plan(plan);
            }
        }
        forked.usage = forked.correlators.iter().map(Correlator::usage).sum();
        if let Some(previous_fork) = previous {
            let previous_rules: BTreeSet<_> = previous_fork.rules.headers().map(semantic_key).collect();
            let continuing = forked.rules.headers().map(semantic_key).filter(|rule| previous_rules.contains(rule));
            let shadows = continuing.filter_map(|(id, _)| previous_fork.shadows.get_key_value(id));
            forked.shadows = shadows.map(|(id, shadow)| (id.clone(), shadow.clone())).collect();
        }
        forked
    }

    /// Replaces the rules. A correlation with the same id and semantic hash keeps its state, even under a new title.
    pub fn reload(&mut self, rules: impl Into<Arc<RuleSet>>) -> ReloadSummary {
        self.reload_with(rules, None)
    }

    /// Replaces the rules as [`Self::reload`] does. New correlations take their state from `fork`; see [`Self::fork`].
    pub fn reload_with(&mut self, rules: impl Into<Arc<RuleSet>>, fork: Option<&Self>) -> ReloadSummary {
        let rules: Arc<RuleSet> = rules.into();
        // State refers to streams by id, so the fork's state is usable only if it has the same ids.
        let fork_state: BTreeMap<StateId, &Correlator> = fork
            .filter(|donor| donor.streams.has_same_ids(&self.streams))
            .into_iter()
            .flat_map(|donor| &donor.correlators)
            .map(|correlator| (correlator.state_id(), correlator))
            .collect();
        let mut summary = ReloadSummary::default();
        let old_correlators = std::mem::take(&mut self.correlators);
        let ids: Vec<Arc<str>> =
            old_correlators.iter().map(|existing| existing.plan.header.reference.id.clone()).collect();
        let mut existing: BTreeMap<StateId, Correlator> =
            old_correlators.into_iter().map(|correlator| (correlator.state_id(), correlator)).collect();
        let mut indexes: BTreeMap<Arc<str>, usize> = BTreeMap::new();
        for (index, plan) in rules.correlations.iter().enumerate() {
            let empty = Correlator::new(plan.clone(), self.options.tenant.clone(), self.options.keys_max);
            let take_over = || {
                let mut donor = (*fork_state.get(&empty.state_id())?).clone();
                donor.mark_all_changed();
                Some(donor)
            };
            // Look the state up by its id: in this detector, else in the fork, else start without any.
            self.correlators.push(match existing.remove(&empty.state_id()).or_else(take_over) {
                Some(mut old) => {
                    summary.retained += 1;
                    summary.keys += old.key_count();
                    indexes.insert(plan.header.reference.id.clone(), index);
                    old.replace_plan(plan.clone());
                    old
                }
                None => {
                    summary.started += 1;
                    empty
                }
            });
        }
        summary.dropped = existing.len();
        self.obsolete_rows.extend(existing.into_values().flat_map(Correlator::into_stored_rows));
        // Spans to reprocess move with their correlations.
        let spans = std::mem::take(&mut self.reprocess_spans).into_iter();
        let moved = spans
            .filter_map(|((index, group, from_ms), span)| Some(((*indexes.get(&ids[index])?, group, from_ms), span)));
        self.reprocess_spans = moved.collect();
        self.usage = self.correlators.iter().map(Correlator::usage).sum();
        self.feeds = rules.consumers();
        self.reaches_ms = crate::rules::correlation_reaches(&rules);
        self.worker.merger = std::mem::replace(&mut self.worker, rules.matcher.new_worker()).merger;
        self.rules = rules;
        summary
    }
}
