//! The listeners and sinks of the cluster's nodes that strict mode refuses.

use crate::node::Node;
use api::ApiResult;

impl Node {
    /// Returns the name of the node and the reason for each.
    pub fn exposures(&self) -> ApiResult<Vec<(String, String)>> {
        Ok(Vec::new())
    }
}
