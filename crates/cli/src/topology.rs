//! The commands of `holdfast cluster` that show and change nodes and regions.
//!
//! Invariant: every [`ChangeCommand`] goes through `run_change`, so none starts before its plan is shown and confirmed.

mod change;
mod progress;
mod view;

pub use change::{ChangeOptions, run_change};

use crate::connection::{Client, Remote, Response};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, format_time};
use anyhow::{Context as _, Result};
use clap::Subcommand;
use std::time::Duration;
use topology::types::{
    InvitationView, NewDestruction, NewInvitation, TopologyCancellation, TopologyChange, TopologyView,
};

#[derive(Subcommand)]
pub enum Command {
    /// Show the nodes with their replicas, the running change, open tokens, and removed nodes.
    Nodes,
    /// Let the control plane take the nodes over from cluster.toml. The first token or change does this too.
    Adopt {
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Print the token with which a new node runs `holdfast join`. It works once, for an hour.
    AddNode {
        /// A name that no node or region has ever had.
        name: String,
        /// Its region. A new name founds a region.
        #[arg(long)]
        region: String,
        /// Its failure domain. The copies of a group go to different ones.
        #[arg(long)]
        rack: Option<String>,
        /// A node whose replicas it takes, and which is then removed.
        #[arg(long, value_name = "NODE")]
        replaces: Option<String>,
    },
    #[command(flatten)]
    Change(ChangeCommand),
    /// List what is known to be missing from regions that are fenced or forgotten.
    Losses,
    /// Cancel the running change. Replicas and partitions move back.
    Cancel {
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Wait until no change runs and no node is joining.
    Wait {
        /// Fail after this time. Default: never.
        #[arg(long, value_name = "SECONDS")]
        timeout: Option<u64>,
    },
    /// Record that the disk of a removed node is destroyed, if the node could not destroy its keys.
    RecordDestruction {
        /// The removed node.
        node: String,
        /// A reference, such as the number of a certificate of destruction.
        #[arg(long, value_name = "TEXT")]
        evidence: String,
    },
    /// Print the present nodes as cluster.toml, for a restore or a node that lost its disk.
    Describe,
}

/// The changes that have a plan.
#[derive(Subcommand)]
pub enum ChangeCommand {
    /// Move leaders, leased tasks and replicas off a node.
    Drain {
        /// The node.
        node: String,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Undo a drain.
    Undrain {
        /// The node.
        node: String,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Remove a node for good. It destroys its keys and its data, and stops.
    RemoveNode {
        /// The node.
        node: String,
        /// The node will never run again, and so cannot destroy its keys.
        #[arg(long)]
        dead: bool,
        /// Allow the region to be left with fewer copies.
        #[arg(long)]
        fewer_copies: bool,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Name the failure domain of a node. The next rebalance goes by it.
    SetRack {
        /// The node.
        node: String,
        /// The rack. Without one, the node is in none.
        rack: Option<String>,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Spread replicas, leaders and partitions evenly over the nodes.
    Rebalance {
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Add empty groups, so that the next rebalance can use more nodes. Healing does this by itself.
    AddGroups {
        /// The number of groups afterwards.
        #[arg(long)]
        total: u16,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Let the cluster rebuild the copies of dead nodes and rebalance by itself, or pause that.
    Healing {
        /// Whether it does.
        #[arg(value_parser = ["on", "off"])]
        state: String,
        /// The time without a response after which a node counts as dead, such as 30m. Default: as before, at first 10m.
        #[arg(long, value_name = "TIME", value_parser = model::duration::parse)]
        dead_after: Option<u64>,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Move the partition of a tenant, with all its tenants, to another group.
    MovePartition {
        /// A tenant in the partition.
        tenant: String,
        /// The number of the group.
        #[arg(long)]
        group: u16,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Stop taking changes from a region that is lost or cut off.
    FenceRegion {
        /// The region.
        region: String,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Take changes from a fenced region again, and merge its late writes.
    UnfenceRegion {
        /// The region.
        region: String,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Give a fenced region up for good. This states that its nodes are stopped.
    ForgetRegion {
        /// The region.
        region: String,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Remove a running region that no tenant uses.
    RemoveRegion {
        /// The region.
        region: String,
        #[command(flatten)]
        options: ChangeOptions,
    },
}

impl ChangeCommand {
    fn into_parts(self) -> (TopologyChange, ChangeOptions) {
        match self {
            Self::Drain { node, options } => (TopologyChange::Drain { node }, options),
            Self::Undrain { node, options } => (TopologyChange::Undrain { node }, options),
            Self::RemoveNode { node, dead, fewer_copies, options } => {
                (TopologyChange::RemoveNode { node, dead, fewer_copies }, options)
            }
            Self::SetRack { node, rack, options } => (TopologyChange::SetRack { node, rack }, options),
            Self::Rebalance { options } => (TopologyChange::Rebalance {}, options),
            Self::AddGroups { total, options } => (TopologyChange::AddGroups { total }, options),
            Self::Healing { state, dead_after, options } => {
                (TopologyChange::SetHealing { enabled: state == "on", dead_after_ms: dead_after }, options)
            }
            Self::MovePartition { tenant, group, options } => {
                (TopologyChange::MovePartition { tenant, group }, options)
            }
            Self::FenceRegion { region, options } => (TopologyChange::FenceRegion { region }, options),
            Self::UnfenceRegion { region, options } => (TopologyChange::UnfenceRegion { region }, options),
            Self::ForgetRegion { region, options } => {
                (TopologyChange::ForgetRegion { region, accept_loss: options.accept_loss }, options)
            }
            Self::RemoveRegion { region, options } => (TopologyChange::RemoveRegion { region }, options),
        }
    }
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = remote.connect().await?;
    let response = match command {
        Command::Change(planned) => {
            let (requested, options) = planned.into_parts();
            return run_change(remote, &client, requested, &options).await;
        }
        Command::Nodes => fetch_topology(&client).await?,
        Command::Adopt { confirmation } => {
            if fetch_topology(&client).await?.parse::<TopologyView>()?.epoch == 0 {
                confirmation.require("Adopt the cluster? This cannot be undone.")?;
            }
            client.post_empty("/v1/topology/adoption").await?
        }
        Command::AddNode { name, region, rack, replaces } => {
            let invited = client.post("/v1/topology/tokens", &NewInvitation { name, region, rack, replaces }).await;
            return remote.print(&client.explain_old_release(invited).await?, format_invitation);
        }
        Command::Losses => {
            let losses = client.get("/v1/topology/losses").await;
            return remote.print(&client.explain_old_release(losses).await?, view::format_losses);
        }
        Command::Cancel { confirmation } => {
            let running =
                fetch_topology(&client).await?.parse::<TopologyView>()?.running.context("no change is running")?;
            confirmation.require(&show::sanitise(&format!("Cancel change {} ({})?", running.id, running.title)))?;
            let response = client.post("/v1/topology/cancellation", &TopologyCancellation { id: running.id }).await?;
            let ended: TopologyView = response.parse()?;
            if ended.finished.iter().any(|finished| finished.id == running.id && !finished.cancelled) {
                progress::print_status(
                    remote,
                    &show::sanitise(&format!("Too late to cancel. Done: {}.", running.title)),
                );
            }
            response
        }
        Command::Wait { timeout } => {
            let waiting = progress::follow(remote, &client, progress::is_idle);
            let duration = timeout.map_or(Duration::MAX, Duration::from_secs);
            let ended = tokio::time::timeout(duration, waiting).await.ok();
            let response = ended.context("timed out, and the change continues: see `holdfast cluster nodes`")??;
            return remote.print(&response, |_: TopologyView| "No change is running, and no node is joining.".into());
        }
        Command::RecordDestruction { node, evidence } => {
            let recorded = client.post("/v1/topology/destructions", &NewDestruction { node, evidence }).await;
            client.explain_old_release(recorded).await?
        }
        Command::Describe => {
            return remote.print(&fetch_topology(&client).await?, |view: TopologyView| view.description);
        }
    };
    remote.print(&response, view::format_topology)
}

async fn fetch_topology(client: &Client) -> Result<Response> {
    client.explain_old_release(client.get("/v1/topology").await).await
}

fn format_invitation(invitation: InvitationView) -> String {
    let InvitationView { name, expires_ms, token, plan, .. } = invitation;
    format!(
        "{}\n\nThe token works once, until {}, and is shown only now. On the machine of {name}:\n  \
         holdfast join {} --folder /etc/holdfast/nodes/{name} --host ADDRESS --root-key FILE\nAdd --like OTHER/node.toml for [sessions], [api] and all settings that are not stored.\n\
         If the nodes have firewalls, first add its network to the zone `protected`, and load `holdfast bia firewall` again.\n\
         Afterwards, add it to load balancers and to Prometheus.",
        plan.as_ref().map(view::format_plan).unwrap_or_default(),
        format_time(expires_ms),
        show::sanitise(&token.unwrap_or_default())
    )
}
