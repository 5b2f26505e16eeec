//! The steps of every change of the topology: plan, confirm, start, and follow its progress.
//!
//! Invariant: a change starts only with the epoch of a plan that the user has confirmed, or of a plan that differs from
//! the confirmed one only in its epoch and estimated bytes. So a retry cannot start the change twice.

use super::{progress, view};
use crate::connection::{Client, Remote, Response, error_kind};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::sanitise;
use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use holdfast_client::{Error, Kind};
use topology::types::{NewTopologyChange, TopologyChange, TopologyPlan, TopologyView};

/// The number of attempts to begin a change while others keep changing the topology.
const ATTEMPTS_MAX: usize = 8;

/// The options of every change.
#[derive(Args)]
pub struct ChangeOptions {
    /// Only show the plan.
    #[arg(long, conflicts_with = "no_wait")]
    plan: bool,
    /// End once the change has begun, instead of following it.
    #[arg(long)]
    no_wait: bool,
    /// Give up what the plan lists as having no other copy. Repeat a command with this to let its waiting change go on.
    #[arg(long)]
    pub(super) accept_loss: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// Plans a change, asks for confirmation, starts it, and follows it to its end. Fails if it is cancelled.
pub async fn run_change(
    remote: &Remote,
    client: &Client,
    change: TopologyChange,
    options: &ChangeOptions,
) -> Result<()> {
    // The other nodes must be known before the one that responds now is removed.
    let client = client.discover().await;
    let response = fetch_plan(&client, &change).await?;
    let first_plan: TopologyPlan = response.parse()?;
    if options.plan || first_plan.steps.is_empty() {
        return remote.print(&response, |plan: TopologyPlan| view::format_plan(&plan));
    }
    let (planned_epoch, started) = start_change(remote, &client, &change, first_plan, options).await?;
    // The id of a change is the epoch at which it started, and it may have ended already. If the command repeats a
    // waiting change, the id is from before the plan.
    let TopologyView { running, finished, .. } = started.parse()?;
    let ids = running.iter().chain(&finished).map(|entry| entry.id);
    let id = ids
        .clone()
        .filter(|id| *id > planned_epoch)
        .min()
        .or_else(|| ids.max())
        .context("the change is not in the response")?;
    let state = if id > planned_epoch { "has begun" } else { "continues" };
    if options.no_wait {
        return remote.print(&started, |_: TopologyView| format!("Change {id} {state}: see `holdfast cluster nodes`."));
    }
    progress::print_status(remote, &format!("Change {id} {state}. It goes on if this command ends."));
    let response = progress::follow(remote, &client, |view| progress::has_ended(view, id)).await?;
    let ended = response.parse::<TopologyView>()?.finished.into_iter().find(|entry| entry.id == id);
    let ended = ended.with_context(|| format!("change {id} has ended long ago: the audit log says how"))?;
    ensure!(!ended.cancelled, "change {id} was cancelled");
    remote.print(&response, |_: TopologyView| sanitise(&format!("Done: {}.", ended.title)))
}

async fn fetch_plan(client: &Client, change: &TopologyChange) -> Result<Response> {
    client.explain_old_release(client.post("/v1/topology/plans", change).await).await
}

fn only_copy_names(plan: &TopologyPlan) -> Vec<String> {
    plan.only_copies.iter().map(|copy| copy.name.clone()).collect()
}

/// Returns the epoch of the plan that was started, and the topology. Prompts again only if the plan has changed.
async fn start_change(
    remote: &Remote,
    client: &Client,
    change: &TopologyChange,
    mut current: TopologyPlan,
    options: &ChangeOptions,
) -> Result<(u64, Response)> {
    let mut is_confirmed = false;
    let mut may_have_started = false;
    for _ in 0..ATTEMPTS_MAX {
        if !is_confirmed {
            progress::print_status(remote, &view::format_plan(&current));
            options.confirmation.require("Begin?")?;
        }
        let accept_losses = if options.accept_loss { only_copy_names(&current) } else { Vec::new() };
        let request = NewTopologyChange { epoch: current.epoch, change: change.clone(), accept_losses };
        let conflict = match client.post("/v1/topology/changes", &request).await {
            Err(error) if error_kind(&error) == Some(Kind::Conflict) => error,
            // A change can move leadership away from the node that commits it. The epoch keeps it from starting twice.
            Err(error) if matches!(error.downcast_ref(), Some(Error::OutcomeUnknown(_))) && !may_have_started => {
                is_confirmed = true;
                may_have_started = true;
                continue;
            }
            started => return Ok((current.epoch, started?)),
        };
        if may_have_started {
            let response = progress::follow(remote, client, |_| true).await?;
            let TopologyView { running, finished, .. } = response.parse()?;
            if running
                .iter()
                .chain(&finished)
                .any(|entry| entry.id > current.epoch && entry.title.contains(&current.title))
            {
                return Ok((current.epoch, response));
            }
        }
        let next: TopologyPlan = fetch_plan(client, change).await?.parse()?;
        if next.epoch == current.epoch {
            return Err(conflict);
        }
        // The bytes are an estimate that changes with every write.
        is_confirmed = TopologyPlan { epoch: next.epoch, bytes: next.bytes, ..current } == next;
        current = next;
    }
    bail!("the topology keeps changing: nothing was begun")
}
