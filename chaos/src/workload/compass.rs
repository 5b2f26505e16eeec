//! Selects the node that a client tries next: its own region's in turn, those without recent errors first.
//!
//! A node that refused a connection, lost a request or reported an error is suspected until it reports that it is
//! ready. Health checks find that out, not requests of clients.

use crate::client::{Client, Endpoint, call};
use holdfast_client::{Failure, Method};
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::time::Duration;

/// The interval of health checks of suspected nodes, and the time limit of each.
const ASK_EVERY: Duration = Duration::from_millis(200);
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

const TRUSTED: u8 = 0;
/// The node responds late, not at all, or with an error.
const SLOW: u8 = 1;
/// The node refuses connections.
const REFUSING: u8 = 2;

/// The state of all nodes, shared by all clients.
pub(crate) struct Compass {
    endpoints: Vec<Endpoint>,
    states: Vec<AtomicU8>,
    turn: AtomicUsize,
}

impl Compass {
    pub(crate) fn new(endpoints: Vec<Endpoint>) -> Self {
        let states = endpoints.iter().map(|_| AtomicU8::new(TRUSTED)).collect();
        Self { endpoints, states, turn: AtomicUsize::new(0) }
    }

    pub(crate) fn endpoint(&self, index: usize) -> &Endpoint {
        &self.endpoints[index]
    }

    /// Records that the node refused a connection.
    pub(crate) fn refused(&self, index: usize) {
        self.states[index].store(REFUSING, Ordering::Relaxed);
    }

    /// Records that the node lost a request or reported an error.
    pub(crate) fn slow(&self, index: usize) {
        // A node that refuses connections keeps that state until it is ready.
        let _ = self.states[index].compare_exchange(TRUSTED, SLOW, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Records that the node reported that it is ready.
    fn trust(&self, index: usize) {
        self.states[index].store(TRUSTED, Ordering::Relaxed);
    }

    fn state(&self, index: usize) -> u8 {
        self.states[index].load(Ordering::Relaxed)
    }

    /// Returns the indexes of a region's nodes, those most likely to respond first.
    pub(crate) fn round(&self, region: usize) -> Vec<usize> {
        let mut nodes: Vec<usize> =
            (0..self.endpoints.len()).filter(|index| self.endpoints[*index].region == region).collect();
        let turn = self.turn.fetch_add(1, Ordering::Relaxed) % nodes.len().max(1);
        nodes.rotate_left(turn);
        nodes.sort_by_key(|index| self.state(*index));
        nodes
    }

    /// Whether all nodes of a region refused their last connection, and none has reported since that it is ready.
    pub(crate) fn is_gone(&self, region: usize) -> bool {
        let mut nodes = (0..self.endpoints.len()).filter(|index| self.endpoints[*index].region == region);
        nodes.all(|index| self.state(index) == REFUSING)
    }

    /// Checks the health of suspected nodes, forever.
    pub(crate) async fn watch(&self, client: &Client) {
        loop {
            tokio::time::sleep(ASK_EVERY).await;
            for index in (0..self.endpoints.len()).filter(|index| self.state(*index) != TRUSTED) {
                let call = call(Method::GET, "/readyz", "").within(ANSWER_WITHIN);
                match client.send(&self.endpoints[index], &call).await {
                    Ok(answer) if answer.is_success() => self.trust(index),
                    Err(Failure::NotSent { .. }) => self.refused(index),
                    Ok(_) | Err(Failure::Lost(_)) => self.slow(index),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compass() -> Compass {
        let endpoint = |region, node: &str| Endpoint { region, node: node.into(), base: String::new() };
        Compass::new(vec![endpoint(0, "eu-1"), endpoint(0, "eu-2"), endpoint(1, "us-1")])
    }

    #[test]
    fn a_suspected_node_comes_last_until_it_is_ready() {
        let compass = compass();
        compass.refused(0);
        assert_eq!(compass.round(0), [1, 0]);
        assert_eq!(compass.round(0), [1, 0]);
        compass.trust(0);
        let firsts: Vec<usize> = (0..2).map(|_| compass.round(0)[0]).collect();
        assert!(firsts.contains(&0), "its turn comes again");
    }

    #[test]
    fn a_region_is_gone_only_when_all_its_nodes_refuse() {
        let compass = compass();
        compass.refused(0);
        compass.slow(1);
        assert!(!compass.is_gone(0), "a slow node is not gone");
        compass.refused(1);
        assert!(compass.is_gone(0));
        assert!(!compass.is_gone(1));
    }
}
