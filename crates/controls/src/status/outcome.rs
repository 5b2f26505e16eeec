//! The outcome of a check, and the state of a measure that follows from those of its checks.

use crate::catalogue::Measure;
use crate::condition::Finding;
pub(super) use crate::registers::dates::day;
use crate::types::{CheckState, MeasureState};

/// The number of tenants, entries or nodes that a finding names. The others are counted.
pub(super) const NAMED_MAX: usize = 3;

#[derive(Clone, Debug)]
pub(super) struct Outcome {
    pub state: CheckState,
    pub detail: String,
    /// The finding without names, if the detail has some that other tenants must not see.
    pub summary: Option<String>,
    /// The time of the oldest part of the finding, in Unix milliseconds.
    pub at_ms: Option<u64>,
    pub is_sample: bool,
}

impl From<Finding> for Outcome {
    fn from(Finding { state, detail }: Finding) -> Self {
        Self { state, detail, summary: None, at_ms: None, is_sample: false }
    }
}

impl Outcome {
    /// Returns the outcome as every tenant may see it.
    pub fn public(self) -> Self {
        Self { detail: self.summary.unwrap_or(self.detail), summary: None, ..self }
    }

    /// Hides the detail from tenants, who learn only whether the check has passed.
    pub fn of_provider(self) -> Self {
        let summary = match self.state {
            CheckState::Passed => "the provider meets this in its own operations",
            CheckState::Missing => "the provider has no evidence of this in its own operations",
            CheckState::Failed => "the provider does not meet this in its own operations",
        };
        Self { summary: Some(summary.to_owned()), ..self }
    }

    /// Combines two parts of a check: the worse one decides.
    pub fn and(self, other: Self) -> Self {
        let at_ms = oldest(self.at_ms, other.at_ms);
        let is_sample = self.is_sample || other.is_sample;
        let state = self.state.max(other.state);
        let details: Vec<String> =
            [self, other].into_iter().filter(|part| part.state == state).map(|part| part.detail).collect();
        Self { state, detail: details.join("; "), summary: None, at_ms, is_sample }
    }
}

/// The outcomes of one check for many things of a kind.
#[derive(Default)]
pub(super) struct Aggregate {
    count: usize,
    /// The number of those that have not passed.
    lacking: usize,
    /// The worst of them, each with its name and finding.
    named: Vec<(CheckState, String)>,
    at_ms: Option<u64>,
    is_sample: bool,
}

impl Aggregate {
    pub fn add(&mut self, name: &str, outcome: &Outcome) {
        self.count += 1;
        self.is_sample |= outcome.is_sample;
        // The time is that of the finding: once one has not passed, those that have do not count.
        if outcome.state == CheckState::Passed {
            if self.lacking == 0 {
                self.at_ms = oldest(self.at_ms, outcome.at_ms);
            }
            return;
        }
        self.at_ms = oldest(self.at_ms.filter(|_| self.lacking > 0), outcome.at_ms);
        self.lacking += 1;
        let place = self.named.partition_point(|(state, _)| *state >= outcome.state);
        if place < NAMED_MAX {
            self.named.insert(place, (outcome.state, format!("{name}: {}", outcome.detail)));
            self.named.truncate(NAMED_MAX);
        }
    }

    /// Returns the worst outcome. `plural` names the checked things, and `empty_detail` is the finding if there are
    /// none.
    pub fn outcome(self, things: &str, none: &str) -> Outcome {
        let Self { count, lacking, named, at_ms, is_sample } = self;
        let Some(state) = named.first().map(|(state, _)| *state) else {
            let finding = match count {
                0 => Finding::missing(none),
                _ => Finding::passed(format!("it holds for {count} of {count} {things}")),
            };
            return Outcome { at_ms, is_sample, ..finding.into() };
        };
        let summary = format!("it is not shown to hold for {lacking} of {count} {things}");
        let more = if lacking > named.len() { "; …" } else { "" };
        let named: Vec<String> = named.into_iter().map(|(_, text)| text).collect();
        let detail = format!("{summary} ({}{more})", named.join("; "));
        Outcome { state, detail, summary: Some(summary), at_ms, is_sample }
    }
}

/// Returns the state of a measure without an exception, given the worst of its checks. Waiting hides no failure.
pub(super) fn state(measure: &Measure, worst: CheckState) -> MeasureState {
    match worst {
        CheckState::Failed => MeasureState::Failed,
        _ if measure.waits_for.is_some() => MeasureState::Waiting,
        CheckState::Missing => MeasureState::NoEvidence,
        CheckState::Passed => MeasureState::Satisfied,
    }
}

fn oldest(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_aggregate_names_the_worst_few_and_its_summary_nobody() {
        let mut aggregate = Aggregate::default();
        for name in ["a", "b", "c"] {
            aggregate.add(name, &Finding::missing("old").into());
        }
        aggregate.add("d", &Finding::failed("broken").into());
        aggregate.add("e", &Finding::passed("fine").into());
        let outcome = aggregate.outcome("tenants", "none");
        assert_eq!(outcome.state, CheckState::Failed);
        assert_eq!(outcome.detail, "it is not shown to hold for 4 of 5 tenants (d: broken; a: old; b: old; …)");
        assert_eq!(outcome.public().detail, "it is not shown to hold for 4 of 5 tenants");
    }

    #[test]
    fn an_aggregate_of_nothing_has_not_passed() {
        assert_eq!(Aggregate::default().outcome("tenants", "none").state, CheckState::Missing);
    }
}
