//! The stored settings.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The versions of the settings, and the one that each node runs.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SettingsStatus {
    /// The version in force; 0 if the files of each node count.
    pub version: u64,
    /// The versions that are kept, newest first.
    pub versions: Vec<SettingsVersionView>,
    /// All nodes.
    pub nodes: Vec<NodeSettings>,
}

/// A version of the settings.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SettingsVersionView {
    /// The number.
    pub version: u64,
    /// The time at which it was stored, in Unix milliseconds.
    pub at_ms: u64,
    /// The login of its author.
    pub by: String,
    /// The author's reason.
    pub reason: String,
    /// The changed files, in words.
    pub changes: Vec<String>,
}

/// The settings of one node.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct NodeSettings {
    /// The name of the node.
    pub node: String,
    /// The version that it has taken up; absent if it does not respond.
    pub version: Option<u64>,
    /// The parts that it cannot run, with the reasons.
    pub faults: Vec<String>,
}

/// The files of a version.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SettingsFiles {
    /// The text of each file by its path.
    pub files: BTreeMap<String, String>,
}

/// A change of the settings. Files that it does not name stay.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(example = json!({"files": {"settings.toml": "log = \"debug\"\n"}}))]
pub struct SettingsChange {
    /// The version that must be in force.
    pub base: Option<u64>,
    /// The text of new and changed files by their paths.
    pub files: BTreeMap<String, String>,
    /// The paths of the files to delete.
    pub delete: Vec<String>,
    /// The reason, for the list of versions and for approvers.
    pub reason: String,
    /// Whether the change is only checked.
    pub dry_run: bool,
}

/// The result of a change.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SettingsChanged {
    /// The version in force.
    pub version: u64,
    /// The changed files, in words.
    pub changes: Vec<String>,
    /// The change as a unified diff. A long one is cut off, and says so.
    pub diff: String,
    /// The nodes that did not respond, and so have not checked the change.
    pub unchecked: Vec<String>,
}
