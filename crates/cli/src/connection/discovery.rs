//! The nodes that a command has learnt from the cluster, and falls back to when the given ones do not respond.

use anyhow::{Context as _, Result};
use holdfast_client::Cluster;
use serde::{Deserialize, Serialize};
use std::io::Write as _;
use std::path::Path;
use topology::types::NodeList;

/// The cached list of the cluster's nodes. It is stored with a login.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Discovery {
    /// Whether only the given addresses may be used, as behind a load balancer.
    pub is_off: bool,
    /// Whether a given address was ever in the list. If it is missing later, that node is drained or gone.
    was_listed: bool,
    list: Option<NodeList>,
}

impl Discovery {
    pub fn epoch(&self) -> u64 {
        self.list.as_ref().map_or(0, |list| list.epoch)
    }

    /// Replaces the list, unless the new one is from an earlier epoch.
    pub fn update(&mut self, api: &str, list: NodeList) {
        if list.epoch >= self.epoch() {
            self.was_listed |= is_listed(api, &list);
            self.list = Some(list);
        }
    }

    /// Returns the list, if it is to be used. The nodes of a cluster that is not adopted never change.
    fn usable_list(&self) -> Option<&NodeList> {
        self.list.as_ref().filter(|list| !self.is_off && list.epoch > 0)
    }

    /// Returns the learnt nodes in the syntax of `--api`.
    pub fn listed_urls(&self) -> Option<String> {
        let regions = self.usable_list()?.nodes.chunk_by(|a, b| a.region == b.region);
        let urls = regions.map(|nodes| nodes.iter().map(|node| node.url.as_str()).collect::<Vec<_>>().join(","));
        Some(urls.collect::<Vec<_>>().join(" ")).filter(|urls| !urls.is_empty())
    }

    /// Returns the given addresses and the learnt ones, in the order in which to try them.
    pub fn addresses(&self, api: &str) -> String {
        let has_left = self.was_listed && self.usable_list().is_some_and(|list| !is_listed(api, list));
        match self.listed_urls() {
            None => api.to_owned(),
            Some(listed) if has_left => format!("{listed} {api}"),
            Some(listed) => format!("{api} {listed}"),
        }
    }

    /// Connects to `nodes`, trusting the authority `ca` and those that the cluster has listed.
    pub fn connect(&self, nodes: &str, ca: Option<&Path>) -> Result<Cluster> {
        let Some((list, ca)) = self.usable_list().zip(ca) else {
            return Ok(Cluster::new(nodes, ca)?.discovering(!self.is_off));
        };
        let ca_pem = std::fs::read_to_string(ca).with_context(|| ca.display().to_string())?;
        let mut bundle = tempfile::NamedTempFile::new()?;
        writeln!(bundle, "{ca_pem}\n{}", list.authorities.join("\n"))?;
        // The client's own discovery would read the temporary file again, after it is deleted.
        Ok(Cluster::new(nodes, Some(bundle.path()))?.discovering(false))
    }
}

fn is_listed(api: &str, list: &NodeList) -> bool {
    api.split([' ', ',']).any(|url| list.nodes.iter().any(|node| node.url == url.trim_end_matches('/')))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The first letter of a name is its region.
    fn list(epoch: u64, names: &[&str]) -> NodeList {
        let nodes: Vec<_> = names.iter().map(|name| json!({"name": name, "region": &name[..1], "url": name})).collect();
        serde_json::from_value(json!({"epoch": epoch, "region": "e", "nodes": nodes, "authorities": []})).unwrap()
    }

    #[test]
    fn discovery_prefers_configured_address_until_its_node_leaves() {
        let mut discovery = Discovery::default();
        discovery.update("e1", list(0, &["e1", "e2"]));
        assert_eq!(discovery.addresses("e1"), "e1");
        discovery.update("e1", list(3, &["e1", "e2", "u1"]));
        assert_eq!(discovery.addresses("e1"), "e1 e1,e2 u1");
        discovery.update("e1", list(5, &["e2", "u1"]));
        discovery.update("e1", list(4, &["e1"]));
        assert_eq!(discovery.addresses("e1"), "e2 u1 e1");
        discovery.is_off = true;
        assert_eq!(discovery.addresses("e1"), "e1");

        let mut behind_balancer = Discovery::default();
        behind_balancer.update("lb", list(5, &["e2"]));
        assert_eq!(behind_balancer.addresses("lb"), "lb e2");
    }
}
