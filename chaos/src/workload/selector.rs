//! Selects the node that a client tries next: its own region's in turn, those without recent errors first.
//!
//! A node that refused a connection, lost a request or reported an error is suspected until it reports that it is
//! ready. Health checks find that out, not requests of clients.

use crate::client::{ApiClient, Endpoint, api_request};
use holdfast_client::{Failure, Method};
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::time::Duration;

/// The interval of health checks of suspected nodes, and the time limit of each.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_millis(200);
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_millis(500);

const HEALTHY: u8 = 0;
/// The node responds late, not at all, or with an error.
const SLOW: u8 = 1;
/// The node refuses connections.
const REFUSING: u8 = 2;

/// The state of all nodes, shared by all clients.
pub(crate) struct NodeSelector {
    endpoints: Vec<Endpoint>,
    states: Vec<AtomicU8>,
    rotation: AtomicUsize,
}

impl NodeSelector {
    pub(crate) fn new(endpoints: Vec<Endpoint>) -> Self {
        let states = endpoints.iter().map(|_| AtomicU8::new(HEALTHY)).collect();
        Self { endpoints, states, rotation: AtomicUsize::new(0) }
    }

    pub(crate) fn endpoint(&self, index: usize) -> &Endpoint {
        &self.endpoints[index]
    }

    /// Records that the node refused a connection.
    pub(crate) fn mark_refusing(&self, index: usize) {
        self.states[index].store(REFUSING, Ordering::Relaxed);
    }

    /// Records that the node lost a request or reported an error.
    pub(crate) fn mark_slow(&self, index: usize) {
        // A node that refuses connections keeps that state until it is ready.
        let _ = self.states[index].compare_exchange(HEALTHY, SLOW, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Records that the node reported that it is ready.
    fn mark_healthy(&self, index: usize) {
        self.states[index].store(HEALTHY, Ordering::Relaxed);
    }

    fn state(&self, index: usize) -> u8 {
        self.states[index].load(Ordering::Relaxed)
    }

    /// Returns the indexes of a region's nodes, those most likely to respond first.
    pub(crate) fn candidates(&self, region: usize) -> Vec<usize> {
        let mut nodes: Vec<usize> =
            (0..self.endpoints.len()).filter(|index| self.endpoints[*index].region == region).collect();
        let rotation = self.rotation.fetch_add(1, Ordering::Relaxed) % nodes.len().max(1);
        nodes.rotate_left(rotation);
        nodes.sort_by_key(|index| self.state(*index));
        nodes
    }

    /// Whether all nodes of a region refused their last connection, and none has reported since that it is ready.
    pub(crate) fn is_region_down(&self, region: usize) -> bool {
        let mut nodes = (0..self.endpoints.len()).filter(|index| self.endpoints[*index].region == region);
        nodes.all(|index| self.state(index) == REFUSING)
    }

    /// Checks the health of suspected nodes, forever.
    pub(crate) async fn run_health_checks(&self, client: &ApiClient) {
        loop {
            tokio::time::sleep(HEALTH_CHECK_INTERVAL).await;
            for index in (0..self.endpoints.len()).filter(|index| self.state(*index) != HEALTHY) {
                let request = api_request(Method::GET, "/readyz", "").within(HEALTH_CHECK_TIMEOUT);
                match client.send(&self.endpoints[index], &request).await {
                    Ok(response) if response.is_success() => self.mark_healthy(index),
                    Err(Failure::NotSent { .. }) => self.mark_refusing(index),
                    Ok(_) | Err(Failure::Lost(_)) => self.mark_slow(index),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three_node_selector() -> NodeSelector {
        let endpoint = |region, node: &str| Endpoint { region, node: node.into(), base_url: String::new() };
        NodeSelector::new(vec![endpoint(0, "eu-1"), endpoint(0, "eu-2"), endpoint(1, "us-1")])
    }

    #[test]
    fn node_selector_tries_suspected_node_last_until_healthy() {
        let selector = three_node_selector();
        selector.mark_refusing(0);
        assert_eq!(selector.candidates(0), [1, 0]);
        assert_eq!(selector.candidates(0), [1, 0]);
        selector.mark_healthy(0);
        let first_choices: Vec<usize> = (0..2).map(|_| selector.candidates(0)[0]).collect();
        assert!(first_choices.contains(&0), "its turn comes again");
    }

    #[test]
    fn region_counts_as_down_only_if_all_nodes_refuse_connections() {
        let selector = three_node_selector();
        selector.mark_refusing(0);
        selector.mark_slow(1);
        assert!(!selector.is_region_down(0), "a slow node is not gone");
        selector.mark_refusing(1);
        assert!(selector.is_region_down(0));
        assert!(!selector.is_region_down(1));
    }
}
