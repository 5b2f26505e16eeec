//! Counters are exact: each acknowledged increment counts once, and each unknown one at most once.

use super::Finding;
use crate::history::{Operation, OperationKind, OperationOutcome};
use std::collections::BTreeMap;

/// Checks the counters' values in every region against the increments.
pub fn check(history: &[Operation], values_by_region: &BTreeMap<String, BTreeMap<String, i64>>) -> Finding {
    let mut finding = Finding::new("counters exact");
    let mut bounds: BTreeMap<&str, (i64, i64)> = BTreeMap::new();
    for operation in history {
        let OperationKind::Add { key } = &operation.act else { continue };
        let (min, max) = bounds.entry(key).or_default();
        match operation.outcome {
            OperationOutcome::Ok => {
                *min += 1;
                *max += 1;
            }
            OperationOutcome::Unknown => *max += 1,
            OperationOutcome::Failed => {}
        }
    }
    for (key, (min, max)) in bounds {
        for (region, values) in values_by_region {
            finding.examined += 1;
            let value = values.get(key).copied().unwrap_or(0);
            if !(min..=max).contains(&value) {
                finding.add_violation(|| format!("{key} is {value} in {region}; between {min} and {max} were added"));
            }
        }
    }
    finding
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::fixtures::operation;

    fn add(outcome: OperationOutcome) -> Operation {
        operation(OperationKind::Add { key: "n".into() }, 1, 2, outcome)
    }
    fn holds(value: i64) -> bool {
        let history = [
            add(OperationOutcome::Ok),
            add(OperationOutcome::Ok),
            add(OperationOutcome::Unknown),
            add(OperationOutcome::Failed),
        ];
        let values_by_region = BTreeMap::from([("eu".to_owned(), BTreeMap::from([("n".to_owned(), value)]))]);
        check(&history, &values_by_region).holds()
    }

    #[test]
    fn counter_checker_allows_unacknowledged_increment_to_apply_or_not() {
        assert!(holds(2) && holds(3));
    }

    #[test]
    fn counter_checker_detects_lost_or_doubled_increment() {
        assert!(!holds(1), "an acknowledged addition is lost");
        assert!(!holds(4), "an addition counted twice, or one that failed counted");
    }

    #[test]
    fn counter_checker_detects_missing_counter() {
        let values_by_region = BTreeMap::from([("eu".to_owned(), BTreeMap::new())]);
        assert!(!check(&[add(OperationOutcome::Ok)], &values_by_region).holds());
    }
}
