//! `holdfast cluster`: the state of the whole cluster, the comparison of its regions, and its changes.

use super::compare;
use super::trust::{self, TrustCommand};
use crate::connection::Remote;
use crate::terminal::show::{self, cells, now_ms, span};
use crate::topology;
use anyhow::bail;
use clap::Subcommand;
use node::types::ClusterStatus;

#[derive(Subcommand)]
pub enum Command {
    /// Show nodes, Raft groups and links between regions, and what is stuck and why. Fails if something is stuck.
    Status,
    /// Check that all regions and replicas hold the same data. Fails if they do not, or if a region does not respond.
    Compare {
        /// The time to wait for changes in transit.
        #[arg(long, value_name = "SECONDS", default_value_t = 10)]
        within: u64,
        /// Look for the file of each recording first. Give large buckets more time with --within.
        #[arg(long)]
        files: bool,
    },
    #[command(flatten)]
    Topology(topology::Command),
    #[command(flatten)]
    Trust(TrustCommand),
}

pub async fn run(remote: &Remote, command: Command) -> anyhow::Result<()> {
    match command {
        Command::Status => status(remote).await,
        Command::Compare { within, files } => compare::run(remote, within, files).await,
        Command::Topology(command) => topology::run(remote, command).await,
        Command::Trust(command) => trust::run(remote, command).await,
    }
}

async fn status(remote: &Remote) -> anyhow::Result<()> {
    let status = remote.connect().await?.get("/v1/cluster/status").await?;
    remote.print(&status, describe)?;
    match status.parse::<ClusterStatus>()?.stuck.len() {
        0 => Ok(()),
        1 => bail!("1 thing is stuck"),
        count => bail!("{count} things are stuck"),
    }
}

fn describe(status: ClusterStatus) -> String {
    let nodes = status.nodes.iter().map(|item| {
        let state = if item.not_ready.is_some() { "not ready" } else { "ready" };
        cells![item.node, item.region, if item.answers { state } else { "does not respond" }]
    });
    let groups = status
        .groups
        .iter()
        .map(|item| cells![item.group, item.leader, item.role, item.term, item.committed, item.applied]);
    let links = status.links.iter().map(|item| {
        let behind = item.behind.map_or_else(|| "unknown".to_owned(), |count| count.to_string());
        cells![item.region, item.group, item.state, behind, (item.exposed_ms > 0).then(|| span(item.exposed_ms))]
    });
    let stuck = status.stuck.iter().map(|item| {
        let since = item.since_ms.map(|ms| format!(" (for {})", span(now_ms().saturating_sub(ms))));
        format!("STUCK {}: {}{}", item.what, item.why, since.unwrap_or_default())
    });
    let fenced = status.region_links.iter().filter(|link| link.state == "fenced" && link.behind.is_none());
    let fenced = fenced.filter(|link| link.to == status.region);
    let fenced: Vec<String> = fenced
        .map(|link| format!("\nRegion {} is fenced: see `holdfast cluster losses`.\n", show::sanitise(&link.from)))
        .collect();
    [
        format!("cluster {}, seen from {} ({})", status.cluster, status.node, status.region),
        show::section("Nodes", ["node", "region", "state"], nodes),
        show::section("Raft groups", ["group", "leader", "role here", "term", "committed", "applied"], groups),
        show::section("Links", ["from region", "group", "state", "behind", "lacks our changes for"], links),
        fenced.concat(),
        status.change.as_ref().map(|title| format!("\nIn progress: {title}\n")).unwrap_or_default(),
        format!("\n{}", if status.stuck.is_empty() { "Nothing is stuck.".into() } else { show::join_lines(stuck) }),
    ]
    .concat()
}
