//! Stored records: each field has the state that its merge rule needs.

use crate::counter::{CounterAccount, Totals};
use crate::{FieldId, Hlc, Origin, Value};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Identifies the change that wrote a value. The order (HLC, origin, sequence) decides which write is the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Stamp {
    /// The time of the change, from a hybrid logical clock.
    pub hlc: Hlc,
    pub origin: Origin,
    /// The sequence number of the change for its partition and origin.
    pub sequence: u64,
}

/// The state of one field. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum FieldState {
    /// A single value with its writer (`lww`).
    Register {
        value: Value,
        /// The change that wrote the value.
        stamp: Stamp,
    },
    /// Candidates for the greatest or smallest value (`max`, `min`), by writer. Each later candidate is less extreme,
    /// and becomes the value if a deletion removes those before it. There is at most one per origin.
    Extreme {
        /// The candidates, never empty.
        candidates: BTreeMap<Stamp, Value>,
    },
    /// A counter: the running totals by account, minus those that a deletion or a new value had seen.
    Counter {
        added: Totals,
        /// The totals that deletions and new values had seen and therefore subtract.
        removed: Totals,
        /// The stamp of the latest increment.
        stamp: Stamp,
    },
}

impl FieldState {
    /// Returns the stamp of the latest change of this field.
    pub fn stamp(&self) -> Stamp {
        match self {
            Self::Register { stamp, .. } | Self::Counter { stamp, .. } => *stamp,
            Self::Extreme { candidates } => candidates.last_key_value().map(|(stamp, _)| *stamp).unwrap_or_default(),
        }
    }
    /// Returns the value that readers see.
    pub fn value(&self) -> Value {
        match self {
            Self::Register { value, .. } => value.clone(),
            Self::Extreme { candidates } => {
                candidates.first_key_value().map_or(Value::Null, |(_, value)| value.clone())
            }
            Self::Counter { .. } => {
                let sum: i128 = self.balances().map(|(_, balance)| i128::from(balance)).sum();
                Value::Int(sum.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
            }
        }
    }
    /// Returns the balance of each account of a counter, after deletions. The sum may exceed the 64-bit range, because
    /// regions count independently. Readers then see it clamped to that range.
    pub fn balances(&self) -> impl Iterator<Item = (CounterAccount, i64)> {
        let totals = match self {
            Self::Counter { added, removed, .. } => Some((added, removed)),
            Self::Register { .. } | Self::Extreme { .. } => None,
        };
        totals.into_iter().flat_map(|(added, removed)| {
            let total = |by_account: &Totals, account| by_account.get(account).copied().unwrap_or_default();
            let accounts = added.keys().chain(removed.keys().filter(|account| !added.contains_key(*account)));
            accounts.map(move |account| (*account, account.balance(total(added, account), total(removed, account))))
        })
    }
}

/// A record: its fields and its latest deletion, if any.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
pub struct Record {
    /// The states of the fields that were written.
    pub fields: BTreeMap<FieldId, FieldState>,
    /// The stamp of the latest deletion. Fields that are not later are hidden.
    pub tombstone: Option<Stamp>,
}

impl Record {
    /// The hidden field with the time at which a copied record was last written in its source. Declared fields start at
    /// 1.
    pub const WRITTEN_AT: FieldId = FieldId::new(0);

    /// Returns the visible fields: those written after the latest deletion.
    pub fn visible_fields(&self) -> impl Iterator<Item = (FieldId, &FieldState)> {
        self.fields
            .iter()
            .filter(|(_, state)| self.tombstone.is_none_or(|tombstone| state.stamp() > tombstone))
            .map(|(id, state)| (*id, state))
    }
    /// Returns whether the record has any visible fields.
    pub fn exists(&self) -> bool {
        self.visible_fields().next().is_some()
    }
    /// Returns the stamp of the latest change, from which the entity tag is made.
    pub fn version(&self) -> Stamp {
        let fields = self.fields.values().map(FieldState::stamp).max();
        fields.max(self.tombstone).unwrap_or_default()
    }
    /// Returns the time from which retention counts. It is the time of the latest change, unless that change only
    /// copied the record; then it is the time of the last write in the source.
    pub fn written_at(&self) -> Hlc {
        let version = self.version();
        match self.fields.get(&Self::WRITTEN_AT) {
            Some(FieldState::Register { value: Value::Time(ms), stamp }) if *stamp == version => {
                Hlc::new(u64::try_from(*ms).unwrap_or(0).min(version.hlc.wall_ms()), 0)
            }
            _ => version.hlc,
        }
    }
}
