//! Registers are linearizable in their region.
//!
//! Every written value is unique, so a value identifies its write. A write and the reads of its value form a cluster,
//! which must stay contiguous in any valid order. A cluster must precede another if one of its operations ended before
//! one of the other's began. The history is linearizable exactly when no read ended before its write began and no two
//! clusters must each precede the other (Gibbons and Korach, Testing Shared Memories, 1997).

use super::Finding;
use crate::history::{Operation, OperationKind, OperationOutcome};
use std::collections::BTreeMap;

/// A write and the reads of its value.
#[derive(Clone, Copy, Debug)]
struct ValueCluster {
    value: Option<u64>,
    /// The time at which the write began.
    write_start_us: u64,
    /// The time at which the first operation ended.
    first_end_us: u64,
    /// The time at which the last operation began.
    last_start_us: u64,
    was_read: bool,
    has_unknown_outcome: bool,
}

/// Checks every register in a history.
pub fn check(history: &[Operation]) -> Finding {
    let mut finding = Finding::new("linearizable in a region");
    let mut registers: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in history {
        if let OperationKind::RegisterWrite { key, .. } | OperationKind::RegisterRead { key, .. } = &operation.act {
            registers.entry(key).or_default().push(operation);
        }
    }
    for (key, operations) in registers {
        finding.examined += operations.len() as u64;
        check_register(key, &operations, &mut finding);
    }
    finding
}

fn check_register(key: &str, operations: &[&Operation], finding: &mut Finding) {
    let mut clusters = clusters_from_writes(operations);
    for operation in operations {
        let OperationKind::RegisterRead { value, .. } = &operation.act else { continue };
        if operation.outcome != OperationOutcome::Ok {
            continue;
        }
        let Some(cluster) = clusters.get_mut(value) else {
            finding.add_violation(|| format!("{key}: {value:?} was read and never written"));
            continue;
        };
        if operation.completed_us < cluster.write_start_us {
            finding.add_violation(|| format!("{key}: {value:?} was read before it was written"));
        }
        cluster.was_read = true;
        cluster.first_end_us = cluster.first_end_us.min(operation.completed_us);
        cluster.last_start_us = cluster.last_start_us.max(operation.invoked_us);
    }
    // A write with an unknown outcome that nobody read need not have happened.
    let clusters: Vec<ValueCluster> =
        clusters.into_values().filter(|cluster| cluster.was_read || !cluster.has_unknown_outcome).collect();
    for (index, cluster) in clusters.iter().enumerate() {
        for other in &clusters[index + 1..] {
            if cluster.first_end_us < other.last_start_us && other.first_end_us < cluster.last_start_us {
                finding.add_violation(|| {
                    format!(
                        "{key}: {:?} and {:?} were each read after the other had replaced it",
                        cluster.value, other.value
                    )
                });
            }
        }
    }
}

/// Returns a cluster for the initial value and for each value that may have been written.
fn clusters_from_writes(operations: &[&Operation]) -> BTreeMap<Option<u64>, ValueCluster> {
    let initial = ValueCluster {
        value: None,
        write_start_us: 0,
        first_end_us: 0,
        last_start_us: 0,
        was_read: false,
        has_unknown_outcome: false,
    };
    let mut clusters = BTreeMap::from([(None, initial)]);
    for operation in operations {
        let OperationKind::RegisterWrite { value, .. } = &operation.act else { continue };
        let has_unknown_outcome = operation.outcome == OperationOutcome::Unknown;
        if operation.outcome == OperationOutcome::Failed {
            continue;
        }
        let cluster = ValueCluster {
            value: Some(*value),
            write_start_us: operation.invoked_us,
            first_end_us: if has_unknown_outcome { u64::MAX } else { operation.completed_us },
            last_start_us: operation.invoked_us,
            was_read: false,
            has_unknown_outcome,
        };
        clusters.insert(Some(*value), cluster);
    }
    clusters
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::fixtures::{operation, read, unacknowledged_write, write};
    use proptest::prelude::*;

    fn holds(history: &[Operation]) -> bool {
        check(history).holds()
    }

    #[test]
    fn linearizability_checker_accepts_valid_history() {
        assert!(holds(&[
            read(None, 1, 2),
            write(1, 3, 6),
            read(Some(1), 5, 8),
            write(2, 9, 10),
            read(Some(2), 11, 12)
        ]));
        assert!(holds(&[write(1, 1, 10), write(2, 2, 9), read(Some(1), 11, 12)]), "concurrent writes: either may win");
    }

    // Invariant (order): Reads and writes of a record are linearizable in a region.
    #[test]
    fn linearizability_checker_detects_stale_read() {
        assert!(!holds(&[write(1, 1, 2), write(2, 3, 4), read(Some(1), 5, 6)]));
        assert!(!holds(&[write(1, 1, 2), read(None, 3, 4)]));
    }

    #[test]
    fn linearizability_checker_detects_reappearing_value() {
        let history = [write(1, 1, 20), write(2, 1, 20), read(Some(1), 2, 3), read(Some(2), 4, 5), read(Some(1), 6, 7)];
        assert!(!holds(&history));
    }

    #[test]
    fn linearizability_checker_detects_conflicting_read_orders() {
        let history = [
            write(1, 1, 30),
            write(2, 1, 30),
            read(Some(1), 2, 3),
            read(Some(2), 4, 5),
            read(Some(2), 2, 3),
            read(Some(1), 4, 5),
        ];
        assert!(!holds(&history));
    }

    #[test]
    fn linearizability_checker_detects_read_of_unwritten_value() {
        assert!(!holds(&[write(1, 1, 2), read(Some(7), 3, 4)]));
        let failed =
            operation(OperationKind::RegisterWrite { key: "r".into(), value: 7 }, 1, 2, OperationOutcome::Failed);
        assert!(!holds(&[failed, read(Some(7), 3, 4)]), "a write that certainly failed was read");
    }

    #[test]
    fn linearizability_checker_detects_value_read_before_being_written() {
        assert!(!holds(&[read(Some(1), 1, 2), write(1, 3, 4)]));
    }

    #[test]
    fn linearizability_checker_lets_unacknowledged_write_apply_late_or_never() {
        assert!(holds(&[write(1, 1, 2), unacknowledged_write(2, 3), read(Some(1), 20, 21)]));
        assert!(holds(&[write(1, 1, 2), unacknowledged_write(2, 3), read(Some(1), 20, 21), read(Some(2), 22, 23)]));
        assert!(!holds(&[write(1, 1, 2), unacknowledged_write(2, 3), read(Some(2), 20, 21), read(Some(1), 22, 23)]));
    }

    /// The reference implementation: tries every order, which is correct by definition but slow.
    fn is_linearizable(history: &[Operation], value: Option<u64>) -> bool {
        let Some(first_end_us) = history.iter().map(end_us).min() else { return true };
        (0..history.len()).any(|index| {
            let operation = &history[index];
            if operation.invoked_us > first_end_us {
                return false;
            }
            let next_value = match &operation.act {
                OperationKind::RegisterWrite { value, .. } => Some(*value),
                OperationKind::RegisterRead { value: read_value, .. } if *read_value == value => value,
                _ => return false,
            };
            let mut rest = history.to_vec();
            rest.remove(index);
            is_linearizable(&rest, next_value)
        }) || history.iter().any(|operation| operation.outcome == OperationOutcome::Unknown) && {
            let index = history.iter().position(|operation| operation.outcome == OperationOutcome::Unknown);
            let mut rest = history.to_vec();
            rest.remove(index.expect("an operation has an unknown outcome"));
            is_linearizable(&rest, value)
        }
    }
    fn end_us(operation: &Operation) -> u64 {
        if operation.outcome == OperationOutcome::Unknown { u64::MAX } else { operation.completed_us }
    }

    proptest! {
        #[test]
        fn linearizability_checker_agrees_with_brute_force_search(
            shapes in proptest::collection::vec((0u8..5, 1u64..12, 0u64..8, 0u64..4), 1..6),
        ) {
            let history: Vec<Operation> = shapes
                .iter()
                .enumerate()
                .map(|(index, (kind, start, length, read_value))| match kind {
                    0 | 1 => write(index as u64, *start, start + length),
                    2 => unacknowledged_write(index as u64, *start),
                    _ => read(if *read_value == 3 { None } else { Some(*read_value) }, *start, start + length),
                })
                .collect();
            prop_assert_eq!(holds(&history), is_linearizable(&history, None));
        }
    }
}
