//! The next steps towards satisfied measures, from `cluster/controls/steps.toml` and from the checks themselves.

use crate::condition::NO_RESULT;
use crate::types::{Assessment, CheckKind, CheckState, CheckView, MeasureState};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

const WAIT_ADVICE: &str = "Wait a minute for the first observations, and see that all nodes run.";

static STEPS_FILE: LazyLock<StepsFile> = LazyLock::new(|| {
    let text = include_str!("../../../cluster/controls/steps.toml");
    toml::from_str(text).unwrap_or_else(|error| panic!("invalid steps.toml: {error}"))
});

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StepsFile {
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
pub struct NextStep {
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

    fn depends_on(&self, other: &Self) -> bool {
        let earlier = STEPS_FILE.step.iter().filter(|step| self.after.contains(&step.name));
        self.after.contains(&other.name) || earlier.into_iter().any(|step| step.depends_on(other))
    }
}

fn is_match(pattern: &str, name: &str) -> bool {
    pattern.split_once('*').map_or(pattern == name, |(start, end)| name.starts_with(start) && name.ends_with(end))
}

/// Returns the steps in an order that works. Of those that can be taken, the one for the most measures comes first.
pub fn next_steps(assessment: &Assessment) -> Vec<NextStep> {
    // The set-up is the platform's. A tenant gets the advice of each check.
    let set_up_steps = if assessment.tenant.is_none() { &STEPS_FILE.step[..] } else { &[] };
    let mut open = BTreeMap::<(Option<usize>, &str), NextStep>::new();
    let unsatisfied = assessment.measures.iter();
    for measure in
        unsatisfied.filter(|measure| matches!(measure.state, MeasureState::Failed | MeasureState::NoEvidence))
    {
        for check in measure.checks.iter().filter(|check| check.state != CheckState::Passed) {
            let index = set_up_steps.iter().position(|step| step.covers(check));
            // The advice for a failure would mislead while a node has not looked yet.
            let is_early = check.state == CheckState::Missing && check.detail.contains(NO_RESULT);
            let advice = if is_early { Some(WAIT_ADVICE) } else { check.next.as_deref() };
            let advice = advice.filter(|_| index.is_none()).unwrap_or_default();
            let step = open.entry((index, advice)).or_insert_with(|| match index.map(|index| &set_up_steps[index]) {
                Some(SetUpStep { does, by, commands, .. }) => NextStep {
                    does: format!("{does}."),
                    by: Some(by.clone()),
                    commands: commands.clone(),
                    ..NextStep::default()
                },
                None => NextStep { does: advice.to_owned(), ..NextStep::default() },
            });
            step.measures.insert(measure.id.clone());
            step.findings.insert(check.name.clone(), check.detail.clone());
        }
    }
    let mut ordered = Vec::new();
    loop {
        // Other findings often follow from a set-up that is not complete, so they come after it.
        let waits = |index: Option<usize>, other: usize| {
            index.is_none_or(|index| set_up_steps[index].depends_on(&set_up_steps[other]))
        };
        let is_ready = |index| open.keys().filter_map(|(other, _)| *other).all(|other| !waits(index, other));
        let ready = open.iter().filter(|((index, _), _)| is_ready(*index));
        let Some(best) = ready.rev().max_by_key(|(_, step)| step.measures.len()).map(|(key, _)| *key) else {
            return ordered;
        };
        ordered.extend(open.remove(&best));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::all_measures;
    use serde_json::json;

    #[test]
    fn setup_steps_refer_to_existing_checks_and_earlier_steps() {
        let names = Vec::from_iter(all_measures().flat_map(|(_, item)| &item.checks).map(crate::status::check_name));
        for (index, step) in STEPS_FILE.step.iter().enumerate() {
            for pattern in step.checks.iter().filter(|pattern| *pattern != "probe:*") {
                assert!(names.iter().any(|name| is_match(pattern, name)), "{pattern}");
            }
            assert!(
                step.after.iter().all(|name| STEPS_FILE.step[..index].iter().any(|item| item.name == *name)),
                "{}",
                step.name
            );
        }
    }

    #[test]
    fn suggested_compliance_steps_are_ordered_by_dependency_and_impact() {
        let measure = |(id, name): (usize, &str)| {
            let check = json!({"name": name, "kind": "observation", "holds": "", "state": "missing", "detail": "",
                "next": "Mend it.", "sample": false});
            json!({"id": id.to_string(), "section": "", "title": "", "text": "", "carried_by": "", "class": "enforced",
                "owner": "", "freshness_ms": 1, "iso": [], "gdpr": [], "state": "no-evidence", "checks": [check]})
        };
        let names = ["kernel", "kernel", "kernel", "kernel", "erased-keys", "release", "release", "drills", "strict"];
        let measures = Vec::from_iter(names.into_iter().enumerate().map(measure));
        let assessment = json!({"cluster": "c", "at_ms": 0, "sample": false, "measures": measures});
        let steps = next_steps(&serde_json::from_value(assessment).unwrap());
        let checks = Vec::from_iter(steps.iter().flat_map(|step| step.findings.keys()));
        assert_eq!(checks, ["strict", "drills", "release", "erased-keys", "kernel"]);
    }
}
