//! Counts the new, changed and unchanged records of an import, and the values that it removes.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use store::types::Comparison;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ImportCounts {
    pub(super) new: u64,
    changed: u64,
    same: u64,
    /// The number of values that are removed or reset, by field.
    lost: BTreeMap<String, u64>,
    /// The number of new records that were erased before, and the keys of the first ones.
    #[serde(default)]
    erased: (u64, Vec<String>),
}

/// The number of erased records that a warning names.
const ERASED_KEYS_SHOWN_MAX: usize = 10;

impl ImportCounts {
    /// Counts one transaction. `key` returns the record key of the operation at an index.
    pub(super) fn from_comparison(comparison: Comparison, key: impl Fn(usize) -> Option<String>) -> Self {
        let Comparison { created, erased, changed, same, uncompared: _, lost } = comparison;
        let erased = (erased.len() as u64, erased.into_iter().take(ERASED_KEYS_SHOWN_MAX).filter_map(key).collect());
        Self { new: created.len() as u64, changed, same, lost: lost.into_values().flatten().collect(), erased }
    }

    /// Describes the records of erased people, if there are any.
    pub(super) fn describe_erased(&self) -> Option<String> {
        let (count, keys) = &self.erased;
        let ellipsis = if *count > keys.len() as u64 { ", ..." } else { "" };
        (*count > 0).then(|| {
            format!(
                "{count} of the new records have the key or a value of a person who was erased: {}{ellipsis}",
                keys.join(", ")
            )
        })
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.new += other.new;
        self.changed += other.changed;
        self.same += other.same;
        self.erased.0 += other.erased.0;
        self.erased.1.extend(other.erased.1.iter().take(ERASED_KEYS_SHOWN_MAX - self.erased.1.len()).cloned());
        other.lost.iter().for_each(|(field, count)| *self.lost.entry(field.clone()).or_default() += count);
    }

    /// Returns the number of the `written` records that are not known to be new, changed or the same.
    fn uncompared(&self, written: u64) -> u64 {
        written.saturating_sub(self.new + self.changed + self.same)
    }

    pub(super) fn describe(&self, written: u64) -> String {
        let Self { new, changed, same, .. } = self;
        let compared = format!("{new} new, {changed} changed, {same} the same");
        match self.uncompared(written) {
            0 => compared,
            uncompared => format!("{compared}, {uncompared} not compared"),
        }
    }

    /// Describes the values that are or may be removed. `at_risk` are the fields that some row clears.
    pub(super) fn describe_loss(&self, written: u64, at_risk: &[&str]) -> Option<String> {
        let fields: Vec<String> = self.lost.iter().map(|(field, count)| format!("{count} of {field}")).collect();
        let mut parts = Vec::from_iter((!fields.is_empty()).then(|| fields.join(", ")));
        let uncompared = self.uncompared(written);
        if uncompared > 0 && !at_risk.is_empty() {
            parts.push(format!("up to {uncompared} in records that were not compared, of {}", at_risk.join(", ")));
        }
        (!parts.is_empty()).then(|| parts.join("; "))
    }
}
