//! Step 7: the measures of the specification, without evidence and with that of the sample company.
//!
//! The company has a cluster of its own, because strict mode would lock out the people of the other steps.

use super::state::{Demo, Outage};
use crate::client::api_request;
use crate::paths;
use crate::setup::ClusterApi;
use crate::verdict::worst_verdict;
use anyhow::{Context as _, Result, ensure};
use holdfast_client::Method;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::SystemTime;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

const STATES: [&str; 4] = ["satisfied", "in part", "no-evidence", "failed"];

/// Returns the line with the number of measures in each state.
pub(super) async fn summarise_measures(api: &ClusterApi) -> Result<String> {
    let response =
        api.client.send_ok(api.admin_endpoint(), &api_request(Method::GET, "/v1/controls", &api.admin.token)).await?;
    let measures = response.body["measures"].as_array().context("controls status has no measures")?;
    let states = measures
        .iter()
        .map(|measure| if measure["in_part"] == true { Some("in part") } else { measure["state"].as_str() });
    let counts =
        STATES.map(|state| format!("{} {state}", states.clone().filter(|measure| *measure == Some(state)).count()));
    Ok(format!("{} measures: {}", measures.len(), counts.join(", ")))
}

/// Runs the script of the sample company, which fails if a measure is unsatisfied.
pub(super) async fn run(demo: &mut Demo, binary: &Path, keep_running: bool) -> Result<()> {
    let mut command = Command::new("python3");
    command.arg("-Bu").arg(paths::find_in_repository("cluster/controls/sample/company.py")?);
    command.arg(demo.cluster.directory().join("sample")).arg("--holdfast").arg(binary);
    for outage in &demo.outages {
        command.arg("--drill").arg(write_drill_report(outage, demo.cluster.directory())?);
    }
    if keep_running {
        command.arg("--keep");
    } else {
        let nodes: Vec<String> = demo.cluster.description().nodes().map(|(_, node)| node.name.clone()).collect();
        demo.cluster.kill(&nodes)?;
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut script = command.spawn().context("python3 cannot be started")?;
    let mut lines = BufReader::new(script.stdout.take().context("the script has no output")?).lines();
    while let Some(line) = lines.next_line().await? {
        if is_summary_line(&line) {
            demo.record_measurement("count", &line);
            demo.measures_summary = Some(line);
        } else {
            demo.print(line);
        }
    }
    let status = script.wait().await?;
    ensure!(demo.measures_summary.is_some(), "the sample company was not set up ({status})");
    if !status.success() {
        demo.report_failure("the sample company does not satisfy all measures");
    }
    Ok(())
}

/// Whether a line is the last one of `holdfast controls status`.
fn is_summary_line(line: &str) -> bool {
    line.split_once(" measures: ").is_some_and(|(number, _)| number.parse::<u32>().is_ok())
}

/// Writes the measurements of an outage as the report of a short drill, and returns its path.
fn write_drill_report(outage: &Outage, directory: &Path) -> Result<PathBuf> {
    let name = format!("demo-{}", outage.objective.disruption.replace('_', "-"));
    let verdict = worst_verdict([outage.rto, outage.rpo]);
    let report = json!({
        "time_s": SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs()),
        "build": concat!("holdfast ", env!("CARGO_PKG_VERSION")),
        "is_short": true,
        "scenario": {"name": name, "asset": outage.objective.asset, "disruption": outage.objective.disruption},
        "verdict": verdict,
        "runs": [{"recovery": outage.recovery, "healing": outage.healing, "loss": outage.loss, "verdict": verdict}],
    });
    let path = directory.join(format!("{name}.json"));
    std::fs::write(&path, report.to_string()).with_context(|| format!("{}: cannot be written", path.display()))?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn demo_recognises_summary_line_of_compliance_status() {
        assert!(is_summary_line("134 measures: 134 satisfied, 0 failed (SAMPLE)"));
        assert!(!is_summary_line("fresh: 134 measures: 0 satisfied"));
    }
}
