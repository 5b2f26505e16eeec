//! A table: its description as clients last got it, and the writes of its records.

use super::change::RecordWrite;
use crate::Node;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// The part that a table plays in the workload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TableRole {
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
pub enum MergeRule {
    Lww,
    Counter,
    /// A counter with a minimum of zero.
    Stock,
    Max,
    Min,
}

/// Returns the part of a field's name that stays when the workload renames it.
pub fn field_stem(name: &str) -> &str {
    name.split('_').next().unwrap_or(name)
}

/// Returns the merge rule of a field. `score` begins as `lww`, but a counter that is only set behaves the same.
pub fn merge_rule(stem: &str) -> MergeRule {
    match stem {
        "hits" | "score" | "balance" => MergeRule::Counter,
        "units" => MergeRule::Stock,
        "peak" => MergeRule::Max,
        "low" => MergeRule::Min,
        _ => MergeRule::Lww,
    }
}

/// A constraint that is added while clients write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ConstraintState {
    #[default]
    Absent,
    Requested,
    /// A response has said that it holds.
    Enforced,
}

#[derive(Debug, Default)]
pub struct TableModel {
    pub name: String,
    pub role: TableRole,
    /// The newest description that any node has shown.
    pub view: Value,
    /// The version that each node has shown last.
    pub node_versions: BTreeMap<Node, u64>,
    /// The highest version for which a change of the table was requested.
    pub last_change_base: u64,
    /// For notes and seats, that the table is strong; for stock, its minimum.
    pub constraint: ConstraintState,
    /// The time after which unchanged records expire.
    pub lifetime: Option<Duration>,
    /// The start of the run in Unix milliseconds, if records expire at the time in their field `until`.
    pub run_start_ms: Option<u64>,
    /// The generated keys that responses have shown, by the keys that the model uses for them.
    pub generated_keys: BTreeMap<String, String>,
    pub discard_state: DiscardState,
    /// Whether it was created while the clients were writing.
    pub is_created_during_run: bool,
    /// Whether a copy of it was requested. An erasure does not reach a copy that is still being made.
    pub is_copied: bool,
    /// The fields whose retirement was requested.
    pub retired_fields: Vec<String>,
    pub records: BTreeMap<String, Vec<RecordWrite>>,
}

impl TableModel {
    pub fn version(&self) -> u64 {
        self.view["version"].as_u64().unwrap_or(0)
    }

    /// Returns the version of the table if a node is known to have it, and no change is under way.
    pub fn settled_version(&self, node: Node) -> Option<u64> {
        self.node_versions
            .get(&node)
            .copied()
            .filter(|node_version| *node_version == self.version() && *node_version > self.last_change_base)
    }

    /// Returns the descriptions of the fields.
    pub fn fields(&self) -> &[Value] {
        self.view["fields"].as_array().map_or(&[], Vec::as_slice)
    }

    pub fn field_names(&self) -> impl Iterator<Item = &str> {
        self.fields().iter().filter_map(|field| field["name"].as_str())
    }

    /// Returns the current name of a field.
    pub fn current_field_name(&self, stem: &str) -> Option<&str> {
        self.field_names().find(|name| field_stem(name) == stem)
    }

    /// Returns whether the field's retirement was never requested.
    pub fn is_not_retired(&self, field: &str) -> bool {
        self.retired_fields.iter().all(|retired| retired != field)
    }

    /// Records the description that a node shows. Returns the version that it had shown before if that is newer, which
    /// means that the node went backwards.
    pub fn observe_view(&mut self, node: Node, view: &Value, previous: Option<u64>) -> Option<u64> {
        let version = view["version"].as_u64().unwrap_or(0);
        if version > self.version() {
            self.view = view.clone();
        }
        let node_version = self.node_versions.entry(node).or_default();
        *node_version = version.max(*node_version);
        previous.filter(|previous| *previous > version)
    }
}

/// Tracks the drops of a table, or the deletions of a tenant. Both are called discards, and can be restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiscardState {
    /// Whether it is discarded now, or may be. Its records are then not checked.
    pub may_be_discarded: bool,
    /// The number of times that it was discarded. A node that is behind may hide it at any later time.
    pub discard_count: u64,
    /// The time at which its last restore was acknowledged.
    pub restored_at: Option<Duration>,
}
