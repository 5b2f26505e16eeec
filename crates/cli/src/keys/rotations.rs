//! Rotations of the store keys of all nodes.

use crate::remote::Remote;
use crate::show::{self, print, text, time};
use anyhow::{Result, ensure};
use holdfast_client::Method;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

const PATH: &str = "/v1/keys/rotations";
/// The time for which a command waits for all nodes.
const DONE_WITHIN: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_secs(1);
/// The number of rotations that people see.
const SHOWN_MAX: usize = 5;

pub(super) async fn list(remote: &Remote) -> Result<()> {
    print(remote, &remote.connect().await?.get(PATH).await?, |found| {
        let last: Vec<String> = each(&found["rotations"]).take(SHOWN_MAX).map(shown).collect();
        if last.is_empty() { "no store key was replaced yet".into() } else { last.join("\n\n") }
    })
}

pub(super) async fn begin(remote: &Remote, destroy: bool) -> Result<()> {
    let client = remote.connect().await?;
    let mut rotation = client.ask(Method::POST, PATH, Some(json!({ "destroy": destroy }))).await?;
    let deadline = Instant::now() + DONE_WITHIN;
    while !is_done(&rotation) && Instant::now() < deadline {
        tokio::time::sleep(POLL).await;
        let all = client.get(PATH).await?;
        rotation = each(&all["rotations"]).find(|one| one["id"] == rotation["id"]).cloned().unwrap_or(rotation);
    }
    print(remote, &rotation, shown)?;
    ensure!(is_done(&rotation), "not all nodes are done yet, and go on by themselves: see `holdfast keys status`");
    Ok(())
}

fn each(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn is_done(rotation: &Value) -> bool {
    each(&rotation["nodes"]).all(|node| !node["done_ms"].is_null())
}

fn shown(rotation: &Value) -> String {
    let joined = |list| each(list).map(text).collect::<Vec<_>>().join(", ");
    let rows = each(&rotation["nodes"]).map(|node| {
        let (done, key) = match (node["done_ms"].is_null(), node["key"].as_str()) {
            (true, _) => ("not yet".into(), ""),
            (false, key) => (time(&node["done_ms"]), key.unwrap_or("not encrypted")),
        };
        [text(&node["region"]), text(&node["node"]), done, key.into(), joined(&node["destroyed"])]
    });
    let table = show::table(["region", "node", "done", "store key", "destroyed keys"], rows);
    let purpose = match (rotation["destroy"] == true, joined(&rotation["erasures"])) {
        (false, _) => String::new(),
        (true, erasures) if erasures.is_empty() => ", destroys deleted data".into(),
        (true, erasures) => format!(", destroys deleted data; erasures: {erasures}"),
    };
    format!("rotation {} of {}{purpose}\n{table}", rotation["id"], time(&rotation["requested_ms"]))
}
