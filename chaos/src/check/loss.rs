//! Checks the final records of each region against the history of writes.
//!
//! Invariant: no acknowledged write is lost, and no record exists that no client wrote.

use super::Finding;
use crate::history::{Operation, OperationKind, OperationOutcome};
use std::collections::{BTreeMap, BTreeSet};

/// Checks the final contents of each region against the writes that were acknowledged in any region.
pub fn check(history: &[Operation], keys_by_region: &BTreeMap<String, BTreeSet<String>>) -> Finding {
    let mut finding = Finding::new("no acknowledged write lost");
    let mut possible_keys = BTreeSet::new();
    for operation in history {
        let OperationKind::Create { key } = &operation.act else { continue };
        if operation.outcome != OperationOutcome::Failed {
            possible_keys.insert(key.as_str());
        }
        if operation.is_ok() {
            finding.examined += 1;
            for (region, keys) in keys_by_region {
                if !keys.contains(key) {
                    finding.add_violation(|| format!("{key} was acknowledged and is not in {region}"));
                }
            }
        }
    }
    for (region, keys) in keys_by_region {
        for key in keys.iter().filter(|key| !possible_keys.contains(key.as_str())) {
            finding.add_violation(|| format!("{key} is in {region}, but its write failed or was never sent"));
        }
    }
    finding
}

/// Returns the acknowledged creations of records that are not in `keys`.
pub fn missing_writes<'a>(history: &'a [Operation], keys: &BTreeSet<String>) -> Vec<&'a Operation> {
    let is_missing = |operation: &&Operation| matches!(&operation.act, OperationKind::Create { key } if operation.is_ok() && !keys.contains(key));
    history.iter().filter(is_missing).collect()
}

/// Checks the records that all regions write: every region has the same value, its write was not refused, and no later
/// write in the same region replaced it.
pub fn check_hot_keys(
    history: &[Operation],
    values_by_region: &BTreeMap<String, BTreeMap<String, Option<u64>>>,
) -> Finding {
    let mut finding = Finding::new("one last writer");
    let mut writes: BTreeMap<&str, BTreeMap<u64, &Operation>> = BTreeMap::new();
    for operation in history {
        if let OperationKind::HotWrite { key, value } = &operation.act {
            writes.entry(key).or_default().insert(*value, operation);
        }
    }
    let mut values_by_key: BTreeMap<&str, BTreeSet<Option<u64>>> = BTreeMap::new();
    for (region, values) in values_by_region {
        for (key, value) in values {
            finding.examined += 1;
            values_by_key.entry(key).or_default().insert(*value);
            if let Some(reason) = final_value_violation(*value, writes.get(key.as_str()).unwrap_or(&BTreeMap::new())) {
                finding.add_violation(|| format!("{key} in {region} is {reason}"));
            }
        }
    }
    for (key, values) in values_by_key.iter().filter(|(_, values)| values.len() > 1) {
        finding.add_violation(|| format!("{key} differs between regions: {values:?}"));
    }
    finding
}

/// Returns the reason why a value cannot be the final value of a record, if there is one. `writes` is keyed by the
/// written value.
fn final_value_violation(final_value: Option<u64>, writes: &BTreeMap<u64, &Operation>) -> Option<String> {
    let mut acknowledged = writes.iter().filter(|(_, write)| write.is_ok());
    let Some(final_value) = final_value else {
        return acknowledged.next().map(|(value, _)| format!("unset, though {value} was acknowledged"));
    };
    let Some(write) = writes.get(&final_value) else { return Some(format!("{final_value}, which nobody wrote")) };
    match write.outcome {
        OperationOutcome::Failed => Some(format!("{final_value}, whose write was refused")),
        // It may have taken effect at any later time.
        OperationOutcome::Unknown => None,
        // Between regions the clocks decide, which need not follow real time.
        OperationOutcome::Ok => acknowledged
            .find(|(_, later)| later.served == write.served && later.invoked_us > write.completed_us)
            .map(|(value, _)| format!("{final_value}, which {value} replaced in the same region")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::fixtures::{create, operation};

    fn stored_keys(keys: &[&str]) -> BTreeMap<String, BTreeSet<String>> {
        BTreeMap::from([("eu".to_owned(), keys.iter().map(|key| (*key).to_owned()).collect())])
    }

    #[test]
    fn loss_checker_accepts_history_without_lost_writes() {
        let history = [
            create("a", 1, OperationOutcome::Ok),
            create("b", 2, OperationOutcome::Unknown),
            create("c", 3, OperationOutcome::Failed),
        ];
        assert!(check(&history, &stored_keys(&["a"])).holds());
        assert!(check(&history, &stored_keys(&["a", "b"])).holds(), "unknown stays possible");
    }

    // Invariant (durability): No acknowledged write is lost.
    #[test]
    fn loss_checker_detects_lost_acknowledged_write() {
        let history = [create("a", 1, OperationOutcome::Ok), create("b", 2, OperationOutcome::Ok)];
        assert!(!check(&history, &stored_keys(&["a"])).holds());
        assert_eq!(missing_writes(&history, &stored_keys(&["a"])["eu"]).len(), 1);
        let mut keys_by_region = stored_keys(&["a", "b"]);
        keys_by_region.insert("us".into(), BTreeSet::from(["a".into()]));
        assert!(!check(&history, &keys_by_region).holds(), "one region is enough");
    }

    #[test]
    fn loss_checker_detects_record_that_no_client_wrote() {
        assert!(!check(&[create("a", 1, OperationOutcome::Ok)], &stored_keys(&["a", "ghost"])).holds());
        assert!(
            !check(&[create("a", 1, OperationOutcome::Failed)], &stored_keys(&["a"])).holds(),
            "a refused write took effect"
        );
    }

    fn hot_write(value: u64, outcome: OperationOutcome) -> Operation {
        operation(OperationKind::HotWrite { key: "h".into(), value }, 1, 2, outcome)
    }
    fn final_values(values: &[(&str, Option<u64>)]) -> BTreeMap<String, BTreeMap<String, Option<u64>>> {
        let record = |value: &Option<u64>| BTreeMap::from([("h".to_owned(), *value)]);
        values.iter().map(|(region, value)| ((*region).to_owned(), record(value))).collect()
    }

    #[test]
    fn hot_key_checker_accepts_same_value_in_all_regions() {
        let history = [hot_write(1, OperationOutcome::Ok), hot_write(2, OperationOutcome::Unknown)];
        assert!(check_hot_keys(&history, &final_values(&[("eu", Some(1)), ("us", Some(1))])).holds());
        assert!(check_hot_keys(&history, &final_values(&[("eu", Some(2)), ("us", Some(2))])).holds());
    }

    #[test]
    fn hot_key_checker_detects_survival_of_overwritten_value() {
        let holds = |first: OperationOutcome, later: Operation| {
            check_hot_keys(&[hot_write(1, first), later], &final_values(&[("eu", Some(1)), ("us", Some(1))])).holds()
        };
        let later = |outcome| Operation { invoked_us: 3, completed_us: 4, ..hot_write(2, outcome) };
        assert!(!holds(OperationOutcome::Ok, later(OperationOutcome::Ok)));
        assert!(
            holds(OperationOutcome::Ok, Operation { invoked_us: 2, ..later(OperationOutcome::Ok) }),
            "they overlap"
        );
        assert!(
            holds(OperationOutcome::Ok, Operation { served: Some(1), ..later(OperationOutcome::Ok) }),
            "in another region"
        );
        assert!(
            holds(OperationOutcome::Ok, later(OperationOutcome::Unknown))
                && holds(OperationOutcome::Ok, later(OperationOutcome::Failed))
        );
        assert!(holds(OperationOutcome::Unknown, later(OperationOutcome::Ok)), "the first may have arrived last");
    }

    #[test]
    fn hot_key_checker_detects_divergent_or_unwritten_values() {
        let history = [
            hot_write(1, OperationOutcome::Ok),
            hot_write(2, OperationOutcome::Ok),
            hot_write(3, OperationOutcome::Failed),
        ];
        assert!(!check_hot_keys(&history, &final_values(&[("eu", Some(1)), ("us", Some(2))])).holds());
        assert!(!check_hot_keys(&history, &final_values(&[("eu", Some(9))])).holds());
        assert!(!check_hot_keys(&history, &final_values(&[("eu", Some(3))])).holds());
        assert!(!check_hot_keys(&history, &final_values(&[("eu", None)])).holds());
    }
}
