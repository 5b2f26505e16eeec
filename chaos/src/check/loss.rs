//! Checks the final records of each region against the history of writes.
//!
//! Invariant: no acknowledged write is lost, and no record exists that no client wrote.

use super::Finding;
use crate::history::{Operation, OperationKind, OperationOutcome};
use std::collections::{BTreeMap, BTreeSet};

/// Checks the final contents of each region against the writes that were acknowledged in any region.
pub fn check(history: &[Operation], found: &BTreeMap<String, BTreeSet<String>>) -> Finding {
    let mut finding = Finding::new("no acknowledged write lost");
    let mut possible = BTreeSet::new();
    for operation in history {
        let OperationKind::Create { key } = &operation.act else { continue };
        if operation.outcome != OperationOutcome::Failed {
            possible.insert(key.as_str());
        }
        if operation.is_ok() {
            finding.examined += 1;
            for (region, keys) in found {
                if !keys.contains(key) {
                    finding.violate(|| format!("{key} was acknowledged and is not in {region}"));
                }
            }
        }
    }
    for (region, keys) in found {
        for key in keys.iter().filter(|key| !possible.contains(key.as_str())) {
            finding.violate(|| format!("{key} is in {region}, but its write failed or was never sent"));
        }
    }
    finding
}

/// Returns the acknowledged creations of records that are not in `held`.
pub fn missing<'a>(history: &'a [Operation], held: &BTreeSet<String>) -> Vec<&'a Operation> {
    let is_missing = |operation: &&Operation| matches!(&operation.act, OperationKind::Create { key } if operation.is_ok() && !held.contains(key));
    history.iter().filter(is_missing).collect()
}

/// Checks the records that all regions write: every region has the same value, its write was not refused, and no later
/// write in the same region replaced it.
pub fn check_hot(history: &[Operation], found: &BTreeMap<String, BTreeMap<String, Option<u64>>>) -> Finding {
    let mut finding = Finding::new("one last writer");
    let mut writes: BTreeMap<&str, BTreeMap<u64, &Operation>> = BTreeMap::new();
    for operation in history {
        if let OperationKind::HotWrite { key, value } = &operation.act {
            writes.entry(key).or_default().insert(*value, operation);
        }
    }
    let mut everywhere: BTreeMap<&str, BTreeSet<Option<u64>>> = BTreeMap::new();
    for (region, values) in found {
        for (key, value) in values {
            finding.examined += 1;
            everywhere.entry(key).or_default().insert(*value);
            if let Some(why) = objection(*value, writes.get(key.as_str()).unwrap_or(&BTreeMap::new())) {
                finding.violate(|| format!("{key} in {region} is {why}"));
            }
        }
    }
    for (key, values) in everywhere.iter().filter(|(_, values)| values.len() > 1) {
        finding.violate(|| format!("{key} differs between regions: {values:?}"));
    }
    finding
}

/// Returns the reason why a value cannot be the final value of a record, if there is one. `writes` is keyed by the
/// written value.
fn objection(last: Option<u64>, writes: &BTreeMap<u64, &Operation>) -> Option<String> {
    let mut acknowledged = writes.iter().filter(|(_, write)| write.is_ok());
    let Some(last) = last else {
        return acknowledged.next().map(|(value, _)| format!("unset, though {value} was acknowledged"));
    };
    let Some(write) = writes.get(&last) else { return Some(format!("{last}, which nobody wrote")) };
    match write.outcome {
        OperationOutcome::Failed => Some(format!("{last}, whose write was refused")),
        // It may have taken effect at any later time.
        OperationOutcome::Unknown => None,
        // Between regions the clocks decide, which need not follow real time.
        OperationOutcome::Ok => acknowledged
            .find(|(_, later)| later.served == write.served && later.invoked_us > write.completed_us)
            .map(|(value, _)| format!("{last}, which {value} replaced in the same region")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::fixtures::{create, operation};

    fn held(keys: &[&str]) -> BTreeMap<String, BTreeSet<String>> {
        BTreeMap::from([("eu".to_owned(), keys.iter().map(|key| (*key).to_owned()).collect())])
    }

    #[test]
    fn a_history_without_loss_holds() {
        let history = [
            create("a", 1, OperationOutcome::Ok),
            create("b", 2, OperationOutcome::Unknown),
            create("c", 3, OperationOutcome::Failed),
        ];
        assert!(check(&history, &held(&["a"])).holds());
        assert!(check(&history, &held(&["a", "b"])).holds(), "unknown stays possible");
    }

    // Invariant (durability): No acknowledged write is lost.
    #[test]
    fn a_lost_write_is_rejected() {
        let history = [create("a", 1, OperationOutcome::Ok), create("b", 2, OperationOutcome::Ok)];
        assert!(!check(&history, &held(&["a"])).holds());
        assert_eq!(missing(&history, &held(&["a"])["eu"]).len(), 1);
        let mut both = held(&["a", "b"]);
        both.insert("us".into(), BTreeSet::from(["a".into()]));
        assert!(!check(&history, &both).holds(), "one region is enough");
    }

    #[test]
    fn what_nobody_wrote_is_rejected() {
        assert!(!check(&[create("a", 1, OperationOutcome::Ok)], &held(&["a", "ghost"])).holds());
        assert!(
            !check(&[create("a", 1, OperationOutcome::Failed)], &held(&["a"])).holds(),
            "a refused write took effect"
        );
    }

    fn hot(value: u64, outcome: OperationOutcome) -> Operation {
        operation(OperationKind::HotWrite { key: "h".into(), value }, 1, 2, outcome)
    }
    fn values(values: &[(&str, Option<u64>)]) -> BTreeMap<String, BTreeMap<String, Option<u64>>> {
        let one = |value: &Option<u64>| BTreeMap::from([("h".to_owned(), *value)]);
        values.iter().map(|(region, value)| ((*region).to_owned(), one(value))).collect()
    }

    #[test]
    fn one_last_writer_everywhere_holds() {
        let history = [hot(1, OperationOutcome::Ok), hot(2, OperationOutcome::Unknown)];
        assert!(check_hot(&history, &values(&[("eu", Some(1)), ("us", Some(1))])).holds());
        assert!(check_hot(&history, &values(&[("eu", Some(2)), ("us", Some(2))])).holds());
    }

    #[test]
    fn a_value_that_a_later_write_of_its_region_replaced_is_rejected() {
        let holds = |first: OperationOutcome, later: Operation| {
            check_hot(&[hot(1, first), later], &values(&[("eu", Some(1)), ("us", Some(1))])).holds()
        };
        let later = |outcome| Operation { invoked_us: 3, completed_us: 4, ..hot(2, outcome) };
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
    fn regions_that_differ_and_values_from_nowhere_are_rejected() {
        let history = [hot(1, OperationOutcome::Ok), hot(2, OperationOutcome::Ok), hot(3, OperationOutcome::Failed)];
        assert!(!check_hot(&history, &values(&[("eu", Some(1)), ("us", Some(2))])).holds());
        assert!(!check_hot(&history, &values(&[("eu", Some(9))])).holds());
        assert!(!check_hot(&history, &values(&[("eu", Some(3))])).holds());
        assert!(!check_hot(&history, &values(&[("eu", None)])).holds());
    }
}
