//! A tenant whose agreement, restrictions and strict mode change, while its table and a copy are renamed and swapped.
//!
//! `admin` makes the changes, `reader` checks what the nodes show, and `setup` creates the tenant. `settings` changes
//! the cluster's stored settings in the same seeds.

mod admin;
mod reader;
pub(super) mod settings;
mod setup;

pub(super) use admin::run_admin;
pub(super) use reader::run_reader;
pub(super) use setup::create_tenant;

use super::run::RunState;
use crate::{Check, Feature};

/// Completes the pending changes in a healthy cluster, and waits until every node enforces them.
pub(super) async fn verify(run: &RunState) -> Result<(), (Check, String)> {
    if !run.swarm.has(Feature::Protections) {
        return Ok(());
    }
    admin::complete_pending(run).await.map_err(|error| (Check::Service, error))?;
    for node in run.nodes(run.serving_regions()) {
        run.retry(|| reader::verify_node(run, node)).await.map_err(|error| (Check::Protections, error))?;
        run.retry(|| settings::verify_node(run, node)).await.map_err(|error| (Check::Control, error))?;
        run.protected.model.lock().catch_up(node);
    }
    Ok(())
}
