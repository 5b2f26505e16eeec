//! `holdfast keys`: rotations of the store keys of all nodes.

use crate::connection::{Remote, Response};
use crate::terminal::show::{self, cells, comma_list, format_time};
use anyhow::{Result, ensure};
use clap::Subcommand;
use node::types::{NewRotation, RotationList, RotationView};
use std::time::Duration;
use tokio::time::Instant;

const PATH: &str = "/v1/keys/rotations";
/// The time for which a command waits for all nodes.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of rotations that `status` prints without `--json`.
const SHOWN_MAX: usize = 5;

#[derive(Subcommand, PartialEq)]
pub enum Command {
    /// Show the last rotations, and which node has destroyed which keys.
    Status,
    /// Replace the store keys of all nodes. The data is not rewritten, and the nodes keep running.
    Rotate,
    /// Destroy the keys of erased tenants and other deleted data, in all regions. Each node first rewrites its live
    /// data. After an erasure this happens automatically within a day.
    Destroy,
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = remote.connect().await?;
    if command == Command::Status {
        return remote.print(&client.get(PATH).await?, |listing: RotationList| {
            let last: Vec<String> = listing.rotations.into_iter().take(SHOWN_MAX).map(describe).collect();
            if last.is_empty() { "no store key was replaced yet".into() } else { last.join("\n\n") }
        });
    }
    let mut rotation = client.post(PATH, &NewRotation { destroy: command == Command::Destroy }).await?;
    let id = rotation.parse::<RotationView>()?.id;
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let is_done = |rotation: RotationView| rotation.nodes.iter().all(|node| node.done_ms.is_some());
    while !is_done(rotation.parse()?) && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        let mut response = client.get(PATH).await?;
        if let Some(index) = response.parse::<RotationList>()?.rotations.iter().position(|other| other.id == id) {
            rotation = Response(response.0["rotations"][index].take());
        }
    }
    remote.print(&rotation, describe)?;
    ensure!(is_done(rotation.parse()?), "not all nodes are done yet, and they continue: see `holdfast keys status`");
    Ok(())
}

fn describe(rotation: RotationView) -> String {
    let rows = rotation.nodes.iter().map(|node| {
        let (done, key) = match node.done_ms {
            None => ("not yet".into(), ""),
            Some(done_ms) => (format_time(done_ms), node.key.as_deref().unwrap_or("not encrypted")),
        };
        cells![node.region, node.node, done, key, comma_list(&node.destroyed)]
    });
    let table = show::table(["region", "node", "done", "store key", "destroyed keys"], rows);
    let purpose = match (rotation.destroy, comma_list(&rotation.erasures)) {
        (false, _) => String::new(),
        (true, erasures) if erasures.is_empty() => ", destroys deleted data".into(),
        (true, erasures) => format!(", destroys deleted data; erasures: {erasures}"),
    };
    let removed = match comma_list(&rotation.undestroyed_nodes) {
        nodes if nodes.is_empty() => String::new(),
        nodes => format!("\nremoved, and not known to have destroyed their keys: {nodes}"),
    };
    format!("rotation {} of {}{purpose}\n{table}{removed}", rotation.id, format_time(rotation.requested_ms))
}
