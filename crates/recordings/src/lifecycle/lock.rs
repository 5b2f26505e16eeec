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
pub struct RemovalContext {
    /// A time up to which the node knows all legal holds of tenants.
    pub now_ms: u64,
    pub is_tenant_held: bool,
    /// Whether governance retentions are ignored.
    pub bypass_governance: bool,
}

const BYPASS_HINT: &str = "only the role `custodian` can bypass it, with the header x-amz-bypass-governance-retention";

/// Returns the retention that is in force.
fn active_retention(lock: Lock, now_ms: u64) -> Option<Retention> {
    lock.retention.filter(|retention| retention.until_ms > now_ms)
}

fn retention_message(retention: Retention) -> String {
    let until = model::Value::Time(retention.until_ms.cast_signed()).to_text_json();
    let until = until.as_str().unwrap_or_default();
    match retention.mode {
        LockMode::Governance => format!("the version is under a governance retention until {until}: {BYPASS_HINT}"),
        LockMode::Compliance => format!("the version is under a compliance retention until {until}"),
    }
}

/// Returns the reason why a version must not be removed.
pub fn removal_blocker(lock: Lock, context: RemovalContext) -> Option<String> {
    if context.is_tenant_held {
        return Some("the tenant is under a legal hold".into());
    }
    if lock.is_held {
        return Some("the version is under a legal hold".into());
    }
    active_retention(lock, context.now_ms)
        .filter(|retention| retention.mode == LockMode::Compliance || !context.bypass_governance)
        .map(retention_message)
}

impl LockChange {
    /// Returns the changed lock, and whether it is looser. The error is the reason for a refusal.
    pub(super) fn apply(self, lock: Lock, now_ms: u64, bypass_governance: bool) -> Result<(Lock, bool), String> {
        match self {
            Self::Hold(false) if lock.is_held && !bypass_governance => {
                Err("only the role `custodian` can release a legal hold".into())
            }
            Self::Hold(is_held) => Ok((Lock { is_held, ..lock }, lock.is_held && !is_held)),
            Self::Retain(retention) => {
                // In S3, a change of the mode needs a bypass too, in either direction.
                let is_preserved =
                    |old: &Retention| retention.is_some_and(|new| new.mode == old.mode && new.until_ms >= old.until_ms);
                match active_retention(lock, now_ms).filter(|old| !is_preserved(old)) {
                    Some(old) if old.mode == LockMode::Compliance || !bypass_governance => Err(retention_message(old)),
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

    fn lock_until(mode: LockMode, until_ms: u64) -> Lock {
        Lock { retention: Some(Retention { mode, until_ms }), is_held: false }
    }

    #[test]
    fn object_lock_bypass_applies_only_to_governance_mode() {
        let is_blocked = |lock, is_tenant_held, bypass_governance| {
            removal_blocker(lock, RemovalContext { now_ms: 10, is_tenant_held, bypass_governance }).is_some()
        };
        assert!(is_blocked(lock_until(Governance, 11), false, false));
        assert!(!is_blocked(lock_until(Governance, 11), false, true));
        assert!(is_blocked(lock_until(Compliance, 11), false, true));
        assert!(!is_blocked(lock_until(Compliance, 10), false, false));
        assert!(is_blocked(Lock { retention: None, is_held: true }, false, true));
        assert!(is_blocked(Lock::default(), true, true));
    }

    #[test]
    fn compliance_retention_can_only_be_extended() {
        let change = |to: Lock| LockChange::Retain(to.retention).apply(lock_until(Compliance, 20), 10, true);
        assert_eq!(change(lock_until(Compliance, 21)), Ok((lock_until(Compliance, 21), false)));
        for looser in [lock_until(Compliance, 19), lock_until(Governance, 30), Lock::default()] {
            assert!(change(looser).is_err());
        }
    }
}
