//! The outcome of a check, and the state of a measure that follows from those of its checks.

use crate::catalogue::Measure;
use crate::condition::Finding;
pub(super) use crate::registers::dates::format_day;
use crate::types::{CheckState, MeasureState};

/// The number of tenants, entries or nodes that a finding names. The others are counted.
pub(super) const LISTED_MAX: usize = 3;

#[derive(Clone, Debug)]
pub(super) struct CheckOutcome {
    pub state: CheckState,
    pub detail: String,
    /// The finding without names, if the detail has some that other tenants must not see.
    pub summary: Option<String>,
    /// The time of the oldest part of the finding, in Unix milliseconds.
    pub at_ms: Option<u64>,
    pub is_sample: bool,
}

impl From<Finding> for CheckOutcome {
    fn from(Finding { state, detail }: Finding) -> Self {
        Self { state, detail, summary: None, at_ms: None, is_sample: false }
    }
}

impl CheckOutcome {
    /// Returns the outcome as every tenant may see it.
    pub fn into_public(self) -> Self {
        Self { detail: self.summary.unwrap_or(self.detail), summary: None, ..self }
    }

    /// Hides the detail from tenants, who learn only whether the check has passed.
    pub fn with_provider_summary(self) -> Self {
        let summary = match self.state {
            CheckState::Passed => "the provider meets this in its own operations",
            CheckState::Missing => "the provider has no evidence of this in its own operations",
            CheckState::Failed => "the provider does not meet this in its own operations",
        };
        Self { summary: Some(summary.to_owned()), ..self }
    }

    /// Combines two parts of a check: the worse one decides.
    pub fn combine(self, other: Self) -> Self {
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
pub(super) struct OutcomeAggregate {
    count: usize,
    /// The number of those that have not passed.
    not_passed: usize,
    /// The worst of them, each with its name and finding.
    worst: Vec<(CheckState, String)>,
    at_ms: Option<u64>,
    is_sample: bool,
}

impl OutcomeAggregate {
    pub fn add(&mut self, name: &str, outcome: &CheckOutcome) {
        self.count += 1;
        self.is_sample |= outcome.is_sample;
        // `at_ms` is the oldest time among the outcomes that did not pass. Passed outcomes count only while all have
        // passed.
        if outcome.state == CheckState::Passed {
            if self.not_passed == 0 {
                self.at_ms = oldest(self.at_ms, outcome.at_ms);
            }
            return;
        }
        self.at_ms = oldest(self.at_ms.filter(|_| self.not_passed > 0), outcome.at_ms);
        self.not_passed += 1;
        let position = self.worst.partition_point(|(state, _)| *state >= outcome.state);
        if position < LISTED_MAX {
            self.worst.insert(position, (outcome.state, format!("{name}: {}", outcome.detail)));
            self.worst.truncate(LISTED_MAX);
        }
    }

    /// Returns the worst outcome. `plural` names the checked things, and `empty_detail` is the finding if there are
    /// none.
    pub fn finish(self, plural: &str, empty_detail: &str) -> CheckOutcome {
        let Self { count, not_passed, worst, at_ms, is_sample } = self;
        let Some(state) = worst.first().map(|(state, _)| *state) else {
            let finding = match count {
                0 => Finding::missing(empty_detail),
                _ => Finding::passed(format!("it holds for {count} of {count} {plural}")),
            };
            return CheckOutcome { at_ms, is_sample, ..finding.into() };
        };
        let summary = format!("it is not shown to hold for {not_passed} of {count} {plural}");
        let more = if not_passed > worst.len() { "; …" } else { "" };
        let worst: Vec<String> = worst.into_iter().map(|(_, text)| text).collect();
        let detail = format!("{summary} ({}{more})", worst.join("; "));
        CheckOutcome { state, detail, summary: Some(summary), at_ms, is_sample }
    }
}

/// Returns the state of a measure without an exception, given the worst of its checks. Waiting hides no failure.
pub(super) fn measure_state(measure: &Measure, worst: CheckState) -> MeasureState {
    match worst {
        CheckState::Failed => MeasureState::Failed,
        _ if measure.waits_for.is_some() => MeasureState::Waiting,
        CheckState::Missing => MeasureState::NoEvidence,
        CheckState::Passed => MeasureState::Satisfied,
    }
}

fn oldest(left: Option<u64>, right: Option<u64>) -> Option<u64> {
    left.into_iter().chain(right).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_check_summary_omits_names_of_failing_tenants() {
        let mut aggregate = OutcomeAggregate::default();
        for name in ["a", "b", "c"] {
            aggregate.add(name, &Finding::missing("old").into());
        }
        aggregate.add("d", &Finding::failed("broken").into());
        aggregate.add("e", &Finding::passed("fine").into());
        let outcome = aggregate.finish("tenants", "none");
        assert_eq!(outcome.state, CheckState::Failed);
        assert_eq!(outcome.detail, "it is not shown to hold for 4 of 5 tenants (d: broken; a: old; b: old; …)");
        assert_eq!(outcome.into_public().detail, "it is not shown to hold for 4 of 5 tenants");
    }

    #[test]
    fn compliance_check_without_results_reports_missing_evidence() {
        assert_eq!(OutcomeAggregate::default().finish("tenants", "none").state, CheckState::Missing);
    }
}
