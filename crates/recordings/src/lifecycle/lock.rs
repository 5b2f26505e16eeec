//! The rules of object locks: when a version must not be removed, and which changes of a lock are allowed.
//!
//! Invariant: no bypass overrides a legal hold on removal, or removes, shortens or weakens a compliance retention that
//! is in force.

use crate::row::{Lock, Retention};
use model::bucket::LockMode;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockChange {
    /// Replaces or removes the retention.
    Retain(Option<Retention>),
    /// Places or releases the legal hold.
    Hold(bool),
}

/// The facts by which a removal is decided.
#[derive(Clone, Copy, Debug)]
pub struct Grounds {
    /// A time up to which the node knows all legal holds of tenants.
    pub now_ms: u64,
    pub is_tenant_held: bool,
    /// Whether governance retentions are ignored.
    pub bypasses: bool,
}

const BYPASS: &str = "only the role `custodian` can bypass it, with the header x-amz-bypass-governance-retention";

/// Returns the retention that is in force.
fn in_force(lock: Lock, now_ms: u64) -> Option<Retention> {
    lock.retention.filter(|retention| retention.until_ms > now_ms)
}

fn explain(retention: Retention) -> String {
    let until = model::Value::Time(retention.until_ms.cast_signed()).to_text_json();
    let until = until.as_str().unwrap_or_default();
    match retention.mode {
        LockMode::Governance => format!("the version is under a governance retention until {until}: {BYPASS}"),
        LockMode::Compliance => format!("the version is under a compliance retention until {until}"),
    }
}

/// Returns the reason why a version must not be removed.
pub fn obstacle(lock: Lock, grounds: Grounds) -> Option<String> {
    if grounds.is_tenant_held {
        return Some("the tenant is under a legal hold".into());
    }
    if lock.is_held {
        return Some("the version is under a legal hold".into());
    }
    in_force(lock, grounds.now_ms).filter(|one| one.mode == LockMode::Compliance || !grounds.bypasses).map(explain)
}

impl LockChange {
    /// Returns the changed lock, and whether it is looser. The error is the reason for a refusal.
    pub(super) fn apply(self, lock: Lock, now_ms: u64, bypasses: bool) -> Result<(Lock, bool), String> {
        match self {
            Self::Hold(false) if lock.is_held && !bypasses => {
                Err("only the role `custodian` can release a legal hold".into())
            }
            Self::Hold(is_held) => Ok((Lock { is_held, ..lock }, lock.is_held && !is_held)),
            Self::Retain(retention) => {
                // In S3, a change of the mode needs a bypass too, in either direction.
                let is_kept =
                    |old: &Retention| retention.is_some_and(|new| new.mode == old.mode && new.until_ms >= old.until_ms);
                match in_force(lock, now_ms).filter(|old| !is_kept(old)) {
                    Some(old) if old.mode == LockMode::Compliance || !bypasses => Err(explain(old)),
                    loosened => Ok((Lock { retention, ..lock }, loosened.is_some())),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use LockMode::{Compliance, Governance};

    fn retained(mode: LockMode, until_ms: u64) -> Lock {
        Lock { retention: Some(Retention { mode, until_ms }), is_held: false }
    }

    #[test]
    fn a_bypass_overrides_governance_only() {
        let keeps =
            |lock, is_tenant_held, bypasses| obstacle(lock, Grounds { now_ms: 10, is_tenant_held, bypasses }).is_some();
        assert!(keeps(retained(Governance, 11), false, false));
        assert!(!keeps(retained(Governance, 11), false, true));
        assert!(keeps(retained(Compliance, 11), false, true));
        assert!(!keeps(retained(Compliance, 10), false, false));
        assert!(keeps(Lock { retention: None, is_held: true }, false, true));
        assert!(keeps(Lock::default(), true, true));
    }

    #[test]
    fn a_compliance_retention_can_only_grow() {
        let change = |to: Lock| LockChange::Retain(to.retention).apply(retained(Compliance, 20), 10, true);
        assert_eq!(change(retained(Compliance, 21)), Ok((retained(Compliance, 21), false)));
        for looser in [retained(Compliance, 19), retained(Governance, 30), Lock::default()] {
            assert!(change(looser).is_err());
        }
    }
}
