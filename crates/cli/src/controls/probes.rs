//! `holdfast controls setup` and `holdfast controls probe`.

use crate::connection::{Client, Remote, Response};
use crate::terminal::show::{self, cells};
use anyhow::{Result, ensure};
use clap::Subcommand;
use controls::types::{CheckState, ProbeNames, ProbeResult, ProbeRun, ProbeTenant};

const PROBES: &str = "/v1/controls/probes";

#[derive(Subcommand)]
pub enum Command {
    /// Create the tenant in which probes try violations, and run them once. This may need a second person.
    Setup,
    /// Run probes now, in the node's region. Exits with 1 unless all pass.
    Probe {
        /// Names of probes, or ids of measures such as tom-7.0. Default: all probes.
        #[arg(value_name = "NAME|MEASURE")]
        names: Vec<String>,
    },
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = &remote.connect().await?;
    let names = match command {
        Command::Setup => {
            let ProbeTenant { tenant, created } = client.post_empty("/v1/controls/setup").await?.parse()?;
            let state = if created { "was created" } else { "exists already" };
            eprintln!("The tenant {} {state}. Each region runs the probes in it every hour.", show::sanitise(&tenant));
            Vec::new()
        }
        Command::Probe { names } => names,
    };
    let run = run_all(client, names).await?;
    remote.print(&Response(serde_json::to_value(&run)?), |run: ProbeRun| describe(&run))?;
    let unpassed = run.results.len() - count(&run, CheckState::Passed);
    ensure!(unpassed == 0, "{unpassed} of {} probes did not pass", run.results.len());
    Ok(())
}

/// Runs probes in as many requests as they take. Each request runs at least one.
async fn run_all(client: &Client, names: Vec<String>) -> Result<ProbeRun> {
    let mut run: ProbeRun = client.post(PROBES, &ProbeNames { names }).await?.parse()?;
    while !run.remaining.is_empty() {
        let next: ProbeRun = client.post(PROBES, &ProbeNames { names: run.remaining.clone() }).await?.parse()?;
        ensure!(next.remaining.len() < run.remaining.len(), "the node ran none of the remaining probes");
        run.results.extend(next.results);
        run.remaining = next.remaining;
    }
    Ok(run)
}

fn count(run: &ProbeRun, state: CheckState) -> usize {
    run.results.iter().filter(|result| result.state == state).count()
}

fn describe(run: &ProbeRun) -> String {
    let label = |result: &ProbeResult| match result.state {
        CheckState::Passed => "passed",
        CheckState::Missing => "no result",
        CheckState::Failed => "FAILED",
    };
    let rows = run.results.iter().map(|result| cells![result.name, label(result), result.tries]);
    let unpassed = run.results.iter().filter(|result| result.state != CheckState::Passed);
    let mut lines: Vec<String> = unpassed.map(|result| format!("{}: {}", result.name, result.detail)).collect();
    let states = [CheckState::Passed, CheckState::Failed, CheckState::Missing];
    let [passed, failed, missing] = states.map(|state| count(run, state));
    lines.push(format!("Region {}: {passed} passed, {failed} failed, {missing} without a result.", run.region));
    format!("{}\n{}", show::table(["probe", "result", "tries"], rows), show::join_lines(lines))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_summary_shows_details_only_for_unsuccessful_probes() {
        let result = |name: &str, state| ProbeResult {
            name: name.into(),
            tries: "It.".into(),
            state,
            detail: format!("step of {name}"),
        };
        let results =
            vec![result("a", CheckState::Passed), result("b", CheckState::Failed), result("c", CheckState::Missing)];
        let text = describe(&ProbeRun { region: "eu".into(), results, remaining: Vec::new() });
        assert!(
            text.ends_with("b: step of b\nc: step of c\nRegion eu: 1 passed, 1 failed, 1 without a result."),
            "{text}"
        );
        assert!(!text.contains("step of a"), "{text}");
    }
}
