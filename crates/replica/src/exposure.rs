//! Exposures: the listeners and sinks of the cluster's nodes that strict mode refuses.
//!
//! Each node stores its own in a record of the platform, which replicates to all regions.

use crate::audit_log::record::platform_draft;
use crate::node::Node;
use api::ApiResult;
use machine::command::WriteCondition;
use machine::control::platform::EXPOSURES;
use machine::draft::AuditDraft;
use model::NodeId;

impl Node {
    /// Returns the exposures of all nodes, as each has last published them: the node's name, and key with remedy.
    pub fn exposures(&self) -> ApiResult<Vec<(String, String)>> {
        let mut exposures = Vec::new();
        for (_, node) in self.cluster().nodes() {
            exposures.extend(self.node_exposures(node.id)?.into_iter().map(|exposure| (node.name.clone(), exposure)));
        }
        Ok(exposures)
    }

    /// Stores the exposures of this node, unless they are stored already. So a node without any writes nothing.
    pub async fn publish_exposures(&self, exposures: &[String]) -> ApiResult<()> {
        if self.node_exposures(self.local.id)? == exposures {
            return Ok(());
        }
        let resource = format!("nodes/{}/exposures", self.local.name);
        let draft = AuditDraft { user: None, ..platform_draft(self, audit::Action::ConfigUpdate, resource) };
        self.store_json(EXPOSURES, self.local.id.get().to_string(), WriteCondition::Always, &exposures, draft).await
    }

    fn node_exposures(&self, node: NodeId) -> ApiResult<Vec<String>> {
        let stored = self.json_record::<Vec<String>>(EXPOSURES, &node.get().to_string())?;
        Ok(stored.map(|(_, exposures)| exposures).unwrap_or_default())
    }
}
