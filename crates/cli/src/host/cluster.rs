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
    match status.read::<ClusterStatus>()?.stuck.len() {
        0 => Ok(()),
        1 => bail!("1 thing is stuck"),
        many => bail!("{many} things are stuck"),
    }
}

fn describe(status: ClusterStatus) -> String {
    let nodes = status.nodes.iter().map(|one| {
        let state = if one.not_ready.is_some() { "not ready" } else { "ready" };
        cells![one.node, one.region, if one.answers { state } else { "does not respond" }]
    });
    let groups =
        status.groups.iter().map(|one| cells![one.group, one.leader, one.role, one.term, one.committed, one.applied]);
    let links = status.links.iter().map(|one| {
        let behind = one.behind.map_or_else(|| "unknown".to_owned(), |count| count.to_string());
        cells![one.region, one.group, one.state, behind, (one.exposed_ms > 0).then(|| span(one.exposed_ms))]
    });
    let stuck = status.stuck.iter().map(|one| {
        let since = one.since_ms.map(|ms| format!(" (for {})", span(now_ms().saturating_sub(ms))));
        format!("STUCK {}: {}{}", one.what, one.why, since.unwrap_or_default())
    });
    let fenced = status.region_links.iter().filter(|link| link.state == "fenced" && link.behind.is_none());
    let fenced = fenced.filter(|link| link.to == status.region);
    let fenced: Vec<String> = fenced
        .map(|link| format!("\nRegion {} is fenced: see `holdfast cluster losses`.\n", show::plain(&link.from)))
        .collect();
    [
        format!("cluster {}, seen from {} ({})", status.cluster, status.node, status.region),
        show::section("Nodes", ["node", "region", "state"], nodes),
        show::section("Raft groups", ["group", "leader", "role here", "term", "committed", "applied"], groups),
        show::section("Links", ["from region", "group", "state", "behind", "lacks our changes for"], links),
        fenced.concat(),
        status.change.as_ref().map(|title| format!("\nIn progress: {title}\n")).unwrap_or_default(),
        format!("\n{}", if status.stuck.is_empty() { "Nothing is stuck.".into() } else { show::lines(stuck) }),
    ]
    .concat()
}
