//! The next steps towards satisfied measures, from `cluster/controls/steps.toml` and from the checks themselves.

use crate::condition::NO_RESULT;
use crate::types::{Assessment, CheckKind, CheckState, CheckView, MeasureState};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

const WAIT: &str = "Wait a minute for the first observations, and see that all nodes run.";

static FILE: LazyLock<File> = LazyLock::new(|| {
    let text = include_str!("../../../cluster/controls/steps.toml");
    toml::from_str(text).unwrap_or_else(|error| panic!("invalid steps.toml: {error}"))
});

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    step: Vec<SetUpStep>,
}

/// A step of the set-up.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SetUpStep {
    name: String,
    does: String,
    by: String,
    /// The earlier steps without which its commands are refused.
    #[serde(default)]
    after: Vec<String>,
    commands: Vec<String>,
    /// The names of the checks that it lets pass. A `*` stands for any prefix or suffix, and `probe:*` for all probes.
    checks: Vec<String>,
}

/// A step that is still to be taken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub does: String,
    /// The people who take it, for a step of the set-up.
    pub by: Option<String>,
    pub commands: Vec<String>,
    /// The ids of the measures that wait for it.
    pub measures: BTreeSet<String>,
    /// The finding of each check that waits for it, by name.
    pub findings: BTreeMap<String, String>,
}

impl SetUpStep {
    fn covers(&self, check: &CheckView) -> bool {
        // No set-up step fixes a violation that got through.
        if check.kind == CheckKind::Probe {
            return check.state == CheckState::Missing && self.checks.iter().any(|pattern| pattern == "probe:*");
        }
        self.checks.iter().any(|pattern| is_match(pattern, &check.name))
    }

    fn needs(&self, other: &Self) -> bool {
        let earlier = FILE.step.iter().filter(|step| self.after.contains(&step.name));
        self.after.contains(&other.name) || earlier.into_iter().any(|step| step.needs(other))
    }
}

fn is_match(pattern: &str, name: &str) -> bool {
    pattern.split_once('*').map_or(pattern == name, |(start, end)| name.starts_with(start) && name.ends_with(end))
}

/// Returns the steps in an order that works. Of those that can be taken, the one for the most measures comes first.
pub fn next(assessment: &Assessment) -> Vec<Step> {
    // The set-up is the platform's. A tenant gets the advice of each check.
    let known = if assessment.tenant.is_none() { &FILE.step[..] } else { &[] };
    let mut open = BTreeMap::<(Option<usize>, &str), Step>::new();
    let unsatisfied = assessment.measures.iter();
    for measure in unsatisfied.filter(|one| matches!(one.state, MeasureState::Failed | MeasureState::NoEvidence)) {
        for check in measure.checks.iter().filter(|check| check.state != CheckState::Passed) {
            let place = known.iter().position(|step| step.covers(check));
            // The advice for a failure would mislead while a node has not looked yet.
            let is_early = check.state == CheckState::Missing && check.detail.contains(NO_RESULT);
            let advice = if is_early { Some(WAIT) } else { check.next.as_deref() };
            let advice = advice.filter(|_| place.is_none()).unwrap_or_default();
            let step = open.entry((place, advice)).or_insert_with(|| match place.map(|place| &known[place]) {
                Some(SetUpStep { does, by, commands, .. }) => Step {
                    does: format!("{does}."),
                    by: Some(by.clone()),
                    commands: commands.clone(),
                    ..Step::default()
                },
                None => Step { does: advice.to_owned(), ..Step::default() },
            });
            step.measures.insert(measure.id.clone());
            step.findings.insert(check.name.clone(), check.detail.clone());
        }
    }
    let mut ordered = Vec::new();
    loop {
        // Other findings often follow from a set-up that is not complete, so they come after it.
        let waits = |place: Option<usize>, other: usize| place.is_none_or(|place| known[place].needs(&known[other]));
        let is_ready = |place| open.keys().filter_map(|(other, _)| *other).all(|other| !waits(place, other));
        let ready = open.iter().filter(|((place, _), _)| is_ready(*place));
        let Some(best) = ready.rev().max_by_key(|(_, step)| step.measures.len()).map(|(key, _)| *key) else {
            return ordered;
        };
        ordered.extend(open.remove(&best));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::measures;
    use serde_json::json;

    #[test]
    fn steps_name_checks_that_exist_and_only_earlier_steps() {
        let names = Vec::from_iter(measures().flat_map(|(_, one)| &one.checks).map(crate::status::check_name));
        for (place, step) in FILE.step.iter().enumerate() {
            for pattern in step.checks.iter().filter(|pattern| *pattern != "probe:*") {
                assert!(names.iter().any(|name| is_match(pattern, name)), "{pattern}");
            }
            assert!(
                step.after.iter().all(|name| FILE.step[..place].iter().any(|one| one.name == *name)),
                "{}",
                step.name
            );
        }
    }

    #[test]
    fn a_step_follows_those_that_it_needs_and_else_the_larger_gain_leads() {
        let measure = |(id, name): (usize, &str)| {
            let check = json!({"name": name, "kind": "observation", "holds": "", "state": "missing", "detail": "",
                "next": "Mend it.", "sample": false});
            json!({"id": id.to_string(), "section": "", "title": "", "text": "", "carried_by": "", "class": "enforced",
                "owner": "", "freshness_ms": 1, "iso": [], "gdpr": [], "state": "no-evidence", "checks": [check]})
        };
        let names = ["kernel", "kernel", "kernel", "kernel", "erased-keys", "release", "release", "drills", "strict"];
        let measures = Vec::from_iter(names.into_iter().enumerate().map(measure));
        let assessment = json!({"cluster": "c", "at_ms": 0, "sample": false, "measures": measures});
        let steps = next(&serde_json::from_value(assessment).unwrap());
        let checks = Vec::from_iter(steps.iter().flat_map(|step| step.findings.keys()));
        assert_eq!(checks, ["strict", "drills", "release", "erased-keys", "kernel"]);
    }
}
