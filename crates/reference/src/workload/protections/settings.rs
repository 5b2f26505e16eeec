//! Administrators who change the stored settings concurrently. No fault or restore may lose an acknowledged file.

use crate::workload::run::{Outcome, Run};
use crate::{Check, Node, Random, Route};
use serde_json::json;
use std::sync::Arc;

/// Stores the first version. Simulated nodes have no files to import.
pub async fn import(run: &Run) -> Result<(), String> {
    let node = run.first_node(0);
    let files = match run.send(node, &Route::NodeFiles.call(&[]).bearer(&run.admin)).await {
        Outcome::Done(own) => own.body,
        _ => json!({"files": {"settings.toml": ""}}),
    };
    run.must_send(node, &Route::ChangeSettings.call(&[]).bearer(&run.admin).json(files)).await.map(drop)
}

pub async fn change(run: Arc<Run>, mut random: Random) {
    while !run.is_over() {
        let nodes = run.nodes(run.serving());
        let path = format!("rules/{}.md", random.next_u64());
        let call = Route::ChangeSettings.call(&[]).bearer(&run.admin).json(json!({"files": {&path: "runbook"}}));
        let node = nodes[random.index(nodes.len())];
        match run.send(node, &call).await {
            Outcome::Done(done) => {
                let version = done.body["version"].as_u64().unwrap_or(0);
                if run.protected.settings.lock().insert(version, path).is_some() {
                    run.violation(Check::Control, &format!("two changes have made version {version} of the settings"));
                }
            }
            Outcome::Refused(response) if response.status != 409 => run.unexpected(node, &call, &response),
            _ => {}
        }
        tokio::time::sleep(random.millis(100, 1_000)).await;
    }
}

pub async fn compare(run: &Run, node: Node) -> Result<(), String> {
    let version = run.attempt(node, &Route::Settings.call(&[]).bearer(&run.admin)).await?.body["version"].to_string();
    let stored = run.attempt(node, &Route::SettingsVersion.call(&[&version]).bearer(&run.admin)).await?.body;
    match run.protected.settings.lock().iter().find(|(_, path)| stored["files"][*path] != "runbook") {
        Some((lost, _)) => {
            Err(format!("version {version} of the settings at {} lacks the change of {lost}", run.name(node)))
        }
        None => Ok(()),
    }
}
