//! Blocks: an alert or a person puts an address on a tenant's list for a while, and firewalls fetch that list.
//!
//! Start at [`task`]: it finds the `target` of each new alert, and adds a block to the `records`. Nothing here drops a
//! packet, and no tenant's events change the list of another tenant or of the platform.

mod formats;
pub(crate) mod records;
mod requests;
pub mod routes;
mod target;
pub mod task;

use crate::config::BlocksConfig;
use crate::rules::snapshot::RuleSnapshot;
use model::address::Host;
use parking_lot::Mutex;
use replica::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The longest time for which a block waits for the name servers.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The handlers of requests about blocks.
pub struct Blocks {
    node: Arc<Node>,
    rules: watch::Receiver<RuleSnapshot>,
    config: Mutex<Arc<BlocksConfig>>,
    /// The last known addresses of the nodes' host names.
    resolved: Mutex<BTreeMap<String, Vec<IpAddr>>>,
}

impl Blocks {
    pub fn new(node: Arc<Node>, rules: watch::Receiver<RuleSnapshot>) -> Self {
        Self { node, rules, config: Mutex::default(), resolved: Mutex::default() }
    }

    /// Replaces the settings. Addresses that they exempt leave the lists at once.
    pub fn configure(&self, config: BlocksConfig) {
        *self.config.lock() = Arc::new(config);
    }

    fn config(&self) -> Arc<BlocksConfig> {
        Arc::clone(&self.config.lock())
    }

    /// Resolves the host names of the nodes, so that no node is ever blocked. If a lookup fails, the last result stays.
    async fn resolve_nodes(&self) {
        let cluster = self.node.cluster();
        let hosts = cluster.nodes().flat_map(|(_, node)| [&node.link.host, &node.api.host, &node.metrics.host]);
        let names: BTreeSet<&String> =
            hosts.filter_map(|host| if let Host::Name(name) = host { Some(name) } else { None }).collect();
        futures::future::join_all(names.into_iter().map(|name| self.resolve(name))).await;
    }

    async fn resolve(&self, name: &str) {
        if let Ok(Ok(addresses)) = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((name, 0))).await {
            self.resolved
                .lock()
                .insert(name.to_owned(), addresses.map(|address| address.ip().to_canonical()).collect());
        }
    }

    /// Returns whether an address, in its canonical form, must never be blocked.
    fn is_exempt(&self, address: IpAddr) -> bool {
        let cluster = self.node.cluster();
        let mut hosts = cluster.nodes().flat_map(|(_, node)| [&node.link, &node.api, &node.metrics]);
        address.is_loopback()
            || address.is_unspecified()
            || address.is_multicast()
            || hosts.any(|endpoint| matches!(&endpoint.host, Host::Ip(ip) if ip.to_canonical() == address))
            || self.resolved.lock().values().any(|addresses| addresses.contains(&address))
            || self.config().spare.iter().any(|network| network.contains(address))
    }
}
