//! Rotations of the keys that encrypt the nodes' disks.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A rotation to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"destroy": false}))]
pub struct NewRotation {
    /// Whether deleted and erased data leaves the files first, so that no key opens it afterwards.
    #[serde(default)]
    pub destroy: bool,
}

/// A rotation of the store keys of all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RotationView {
    /// The number.
    pub id: u64,
    /// The time of the request, in Unix milliseconds.
    pub requested_ms: u64,
    /// Whether deleted and erased data leaves the files first.
    pub destroy: bool,
    /// The erasures whose keys it destroys.
    pub erasures: Vec<u64>,
    /// The present nodes, except those that have joined after its end.
    pub nodes: Vec<RotatedNode>,
    /// The nodes that were removed without doing their part, and whose keys are not known to be destroyed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undestroyed_nodes: Vec<String>,
}

/// The part of a node in a rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RotatedNode {
    /// The region.
    pub region: String,
    /// The node.
    pub node: String,
    /// The time at which it was done, in Unix milliseconds.
    pub done_ms: Option<u64>,
    /// The name of its new store key; none if it is not done, or its data is not encrypted.
    pub key: Option<String>,
    /// The names of the keys that it has destroyed: of its store, then of tenants.
    pub destroyed: Vec<String>,
}

/// A list of rotations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RotationList {
    /// The rotations, newest first.
    pub rotations: Vec<RotationView>,
}
