//! The health of a node.

use serde::Serialize;
use utoipa::ToSchema;

/// The health or readiness of this node.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Health {
    /// Always `ok`.
    pub status: &'static str,
    /// The fault of this node's clock, if it deviates from the other nodes' clocks. The node uses their time meanwhile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock: Option<String>,
    /// The node's name.
    pub node: String,
    /// The region's name.
    pub region: String,
}
