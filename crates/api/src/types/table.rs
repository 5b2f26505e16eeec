//! Records that are in the way of a change of their table.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A record that is in the way of a change of its table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Obstacle {
    /// The record's key.
    pub key: String,
    /// The fields of its first fault, with the names that they have after the change.
    pub fields: Vec<String>,
    /// The fault.
    pub reason: String,
    /// For a unique index: the key of the first record with the same values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub same_as: Option<String>,
}
