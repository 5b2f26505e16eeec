//! A table: its description as clients last got it, and the writes of its records.

use super::change::Entry;
use crate::Node;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// The part that a table plays in the workload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Fields of all types and merge rules, and every operation.
    #[default]
    Notes,
    /// Balances with a constant sum.
    Bank,
    /// A counter with a minimum.
    Stock,
    /// A unique field. Records are never deleted.
    Seats,
    /// Records with generated keys, which are never changed.
    Tickets,
}

/// The merge rule of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    Lww,
    Counter,
    /// A counter with a minimum of zero.
    Stock,
    Max,
    Min,
}

/// Returns the part of a field's name that stays when the workload renames it.
pub fn stem(name: &str) -> &str {
    name.split('_').next().unwrap_or(name)
}

/// Returns the merge rule of a field. `score` begins as `lww`, but a counter that is only set behaves the same.
pub fn rule(stem: &str) -> Rule {
    match stem {
        "hits" | "score" | "balance" => Rule::Counter,
        "units" => Rule::Stock,
        "peak" => Rule::Max,
        "low" => Rule::Min,
        _ => Rule::Lww,
    }
}

/// A constraint that is added while clients write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Constraint {
    #[default]
    Absent,
    Requested,
    /// A response has said that it holds.
    Holds,
}

#[derive(Debug, Default)]
pub struct Table {
    pub name: String,
    pub role: Role,
    /// The newest description that any node has shown.
    pub view: Value,
    /// The version that each node has shown last.
    pub versions: BTreeMap<Node, u64>,
    /// The highest version for which a change of the table was requested.
    pub changed_from: u64,
    /// For notes and seats, that the table is strong; for stock, its minimum.
    pub constraint: Constraint,
    /// The time after which unchanged records expire.
    pub lifetime: Option<Duration>,
    /// The start of the run in Unix milliseconds, if records expire at the time in their field `until`.
    pub epoch_ms: Option<u64>,
    /// The generated keys that responses have shown, by the keys that the model uses for them.
    pub generated: BTreeMap<String, String>,
    pub presence: Presence,
    /// Whether it was created while the clients were writing.
    pub is_late: bool,
    /// Whether a copy of it was requested. An erasure does not reach a copy that is still being made.
    pub is_copied: bool,
    /// The fields whose retirement was requested.
    pub retired: Vec<String>,
    pub records: BTreeMap<String, Vec<Entry>>,
}

impl Table {
    pub fn version(&self) -> u64 {
        self.view["version"].as_u64().unwrap_or(0)
    }

    /// Returns the version of the table if a node is known to have it, and no change is under way.
    pub fn settled(&self, node: Node) -> Option<u64> {
        self.versions.get(&node).copied().filter(|known| *known == self.version() && *known > self.changed_from)
    }

    /// Returns the descriptions of the fields.
    pub fn fields(&self) -> &[Value] {
        self.view["fields"].as_array().map_or(&[], Vec::as_slice)
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.fields().iter().filter_map(|field| field["name"].as_str())
    }

    /// Returns the current name of a field.
    pub fn name_of(&self, of: &str) -> Option<&str> {
        self.names().find(|name| stem(name) == of)
    }

    /// Returns whether the field's retirement was never requested.
    pub fn is_staying(&self, field: &str) -> bool {
        self.retired.iter().all(|retired| retired != field)
    }

    /// Records the description that a node shows. Returns the version that it had shown before if that is newer, which
    /// means that the node went backwards.
    pub fn describe(&mut self, node: Node, view: &Value, before: Option<u64>) -> Option<u64> {
        let version = view["version"].as_u64().unwrap_or(0);
        if version > self.version() {
            self.view = view.clone();
        }
        let known = self.versions.entry(node).or_default();
        *known = version.max(*known);
        before.filter(|before| *before > version)
    }
}

/// Tracks the drops of a table, or the deletions of a tenant. Both are called discards, and can be restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Presence {
    /// Whether it is discarded now, or may be. Its records are then not checked.
    pub is_in_doubt: bool,
    /// The number of times that it was discarded. A node that is behind may hide it at any later time.
    pub discards: u64,
    /// The time at which its last restore was acknowledged.
    pub restored: Option<Duration>,
}
