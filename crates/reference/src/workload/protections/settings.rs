//! Administrators who change the stored settings concurrently. No fault or restore may lose an acknowledged file.

use crate::workload::run::{RequestOutcome, RunState};
use crate::{Check, Node, Random, Route};
use serde_json::json;
use std::sync::Arc;

/// Stores the first version. Simulated nodes have no files to import.
pub async fn import(run: &RunState) -> Result<(), String> {
    let node = run.first_node(0);
    let files = match run.send(node, &Route::NodeFiles.call(&[]).bearer(&run.admin_token)).await {
        RequestOutcome::Done(response) => response.body,
        _ => json!({"files": {"settings.toml": ""}}),
    };
    run.must_send(node, &Route::ChangeSettings.call(&[]).bearer(&run.admin_token).json(files)).await.map(drop)
}

pub async fn run_changes(run: Arc<RunState>, mut random: Random) {
    while !run.is_over() {
        let nodes = run.nodes(run.serving_regions());
        let path = format!("rules/{}.md", random.next_u64());
        let call = Route::ChangeSettings.call(&[]).bearer(&run.admin_token).json(json!({"files": {&path: "runbook"}}));
        let node = nodes[random.index(nodes.len())];
        match run.send(node, &call).await {
            RequestOutcome::Done(response) => {
                let version = response.body["version"].as_u64().unwrap_or(0);
                if run.protected.settings_files.lock().insert(version, path).is_some() {
                    run.report_violation(
                        Check::Control,
                        &format!("two changes have made version {version} of the settings"),
                    );
                }
            }
            RequestOutcome::Refused(response) if response.status != 409 => {
                run.report_unexpected(node, &call, &response)
            }
            _ => {}
        }
        tokio::time::sleep(random.millis(100, 1_000)).await;
    }
}

pub async fn verify_node(run: &RunState, node: Node) -> Result<(), String> {
    let version =
        run.try_send(node, &Route::Settings.call(&[]).bearer(&run.admin_token)).await?.body["version"].to_string();
    let stored = run.try_send(node, &Route::SettingsVersion.call(&[&version]).bearer(&run.admin_token)).await?.body;
    match run.protected.settings_files.lock().iter().find(|(_, path)| stored["files"][*path] != "runbook") {
        Some((lost_version, _)) => Err(format!(
            "version {version} of the settings at {} lacks the change of {lost_version}",
            run.node_name(node)
        )),
        None => Ok(()),
    }
}
