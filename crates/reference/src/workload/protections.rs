//! A tenant whose agreement, restrictions and strict mode change, while its table and a copy are renamed and swapped.
//!
//! `admin` makes the changes, `reader` checks what the nodes show, and `setup` creates the tenant. `settings` changes
//! the cluster's stored settings in the same seeds.

mod officer;
mod reader;
pub(super) mod settings;
mod setup;

pub(super) use officer::administer;
pub(super) use reader::read;
pub(super) use setup::create;

use super::run::Run;
use crate::{Check, Feature};

/// Completes the pending changes in a healthy cluster, and waits until every node enforces them.
pub(super) async fn verify(run: &Run) -> Result<(), (Check, String)> {
    if !run.swarm.has(Feature::Protections) {
        return Ok(());
    }
    officer::complete(run).await.map_err(|why| (Check::Service, why))?;
    for node in run.nodes(run.serving()) {
        run.retry(|| reader::compare(run, node)).await.map_err(|why| (Check::Protections, why))?;
        run.retry(|| settings::compare(run, node)).await.map_err(|why| (Check::Control, why))?;
        run.protected.model.lock().catch_up(node);
    }
    Ok(())
}
