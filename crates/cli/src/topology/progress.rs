//! Polls the topology until a condition holds, even if the node that responds at first is removed.
//!
//! Invariant: a change counts as ended only in a topology whose epoch has reached the change's id, so a lagging node
//! cannot end the wait early.

use super::view;
use crate::connection::{Client, Remote, Response};
use crate::terminal::show;
use anyhow::Result;
use holdfast_client::Error;
use std::time::Duration;
use tokio::time::Instant;
use topology::types::TopologyView;

/// The interval doubles from the minimum to the maximum, because each request adds an entry to the audit log.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// The time without a response from any node after which the command fails.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// Prints text for people: on standard error if standard output is for JSON.
pub(super) fn print_status(remote: &Remote, text: &str) {
    if remote.json { eprintln!("{text}") } else { println!("{text}") }
}

/// Prints the progress whenever it changes, and returns the first topology for which `is_done` holds.
pub(super) async fn follow(
    remote: &Remote,
    client: &Client,
    is_done: impl Fn(&TopologyView) -> bool,
) -> Result<Response> {
    let mut client = client.clone();
    let mut epoch = None;
    let mut printed = Vec::new();
    let mut interval = POLL_INTERVAL_MIN;
    let mut last_response = Instant::now();
    loop {
        match client.explain_old_release(client.get("/v1/topology").await).await {
            Ok(response) => {
                let topology: TopologyView = response.parse()?;
                if is_done(&topology) {
                    return Ok(response);
                }
                if epoch < Some(topology.epoch) {
                    client = client.discover().await;
                    epoch = Some(topology.epoch);
                }
                let lines = view::progress_lines(&topology);
                let new = show::join_lines(lines.iter().filter(|line| !printed.contains(*line)));
                if !new.is_empty() {
                    print_status(remote, &new);
                }
                printed = lines;
                last_response = Instant::now();
            }
            Err(error) if is_transient(&error) && last_response.elapsed() < RESPONSE_TIMEOUT => {}
            Err(error) => return Err(error.context("the change goes on: follow it with `holdfast cluster wait`")),
        }
        tokio::time::sleep(interval).await;
        interval = POLL_INTERVAL_MAX.min(2 * interval);
    }
}

fn is_transient(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<Error>() {
        Some(Error::Unavailable(_)) => true,
        Some(Error::Refused(problem)) => problem.status.is_server_error() || problem.status.as_u16() == 429,
        _ => false,
    }
}

/// Returns whether a change has ended. The epoch is checked too, because a lagging node may not know of the change yet.
pub(super) fn has_ended(topology: &TopologyView, id: u64) -> bool {
    topology.epoch >= id && topology.running.as_ref().is_none_or(|running| running.id != id)
}

pub(super) fn is_idle(topology: &TopologyView) -> bool {
    let mut nodes = topology.regions.iter().flat_map(|region| &region.nodes);
    topology.running.is_none() && nodes.all(|node| node.state != "joining")
}
