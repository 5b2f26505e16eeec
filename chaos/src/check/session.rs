//! A session that moves between regions with its token reads its own writes, and never an older value than before.

use super::Finding;
use crate::history::{Operation, OperationKind, OperationOutcome};
use std::collections::BTreeMap;

/// The least value that a session must see, and the greatest that it can see.
#[derive(Default)]
struct ValueBounds {
    min: u64,
    max: u64,
}

/// Checks every session that moves between regions. The operations of a session do not overlap.
pub fn check(history: &[Operation]) -> Finding {
    let mut finding = Finding::new("session guarantees across regions");
    let mut roaming: Vec<&Operation> = history
        .iter()
        .filter(|operation| matches!(operation.act, OperationKind::RoamWrite { .. } | OperationKind::RoamRead { .. }))
        .collect();
    roaming.sort_by_key(|operation| operation.invoked_us);
    let mut sessions: BTreeMap<&str, ValueBounds> = BTreeMap::new();
    for operation in roaming {
        let bounds = sessions.entry(operation.act.key()).or_default();
        match (&operation.act, operation.outcome) {
            (_, OperationOutcome::Failed) => {}
            (OperationKind::RoamWrite { value, .. }, OperationOutcome::Ok) => {
                bounds.min = bounds.min.max(*value);
                bounds.max = bounds.max.max(*value);
            }
            (OperationKind::RoamWrite { value, .. }, OperationOutcome::Unknown) => bounds.max = bounds.max.max(*value),
            (OperationKind::RoamRead { key, value }, OperationOutcome::Ok) => {
                finding.examined += 1;
                let value = value.unwrap_or(0);
                if !(bounds.min..=bounds.max).contains(&value) {
                    finding.add_violation(|| {
                        format!(
                            "{key}: the session read {value}; it had seen {}, written up to {}",
                            bounds.min, bounds.max
                        )
                    });
                }
                bounds.min = bounds.min.max(value);
            }
            _ => {}
        }
    }
    finding
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::fixtures::operation;

    fn write(value: u64, start_us: u64, outcome: OperationOutcome) -> Operation {
        operation(OperationKind::RoamWrite { key: "s".into(), value }, start_us, start_us + 1, outcome)
    }
    fn read(value: Option<u64>, start_us: u64) -> Operation {
        operation(OperationKind::RoamRead { key: "s".into(), value }, start_us, start_us + 1, OperationOutcome::Ok)
    }
    fn holds(history: &[Operation]) -> bool {
        check(history).holds()
    }

    #[test]
    fn session_checker_accepts_client_that_reads_its_writes() {
        assert!(holds(&[
            read(None, 1),
            write(1, 2, OperationOutcome::Ok),
            read(Some(1), 4),
            write(2, 6, OperationOutcome::Unknown)
        ]));
        assert!(holds(&[
            write(1, 1, OperationOutcome::Ok),
            write(2, 3, OperationOutcome::Unknown),
            read(Some(1), 5),
            read(Some(2), 7)
        ]));
    }

    #[test]
    fn session_checker_detects_read_your_writes_violation() {
        assert!(!holds(&[write(1, 1, OperationOutcome::Ok), read(None, 3)]));
        assert!(!holds(&[write(1, 1, OperationOutcome::Ok), write(2, 3, OperationOutcome::Ok), read(Some(1), 5)]));
    }

    // Invariant (order): Sessions never go back.
    #[test]
    fn session_checker_detects_non_monotonic_read() {
        let history = [
            write(1, 1, OperationOutcome::Ok),
            write(2, 3, OperationOutcome::Unknown),
            read(Some(2), 5),
            read(Some(1), 7),
        ];
        assert!(!holds(&history));
    }

    #[test]
    fn session_checker_detects_read_of_unwritten_value() {
        assert!(!holds(&[write(1, 1, OperationOutcome::Ok), read(Some(2), 3)]));
        assert!(!holds(&[write(1, 1, OperationOutcome::Failed), read(Some(1), 3)]));
    }
}
