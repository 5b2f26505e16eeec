//! The command line.

use crate::demo::{self, DemoOptions};
use crate::firewall::{self, FirewallOptions};
use crate::lock::MachineLock;
use crate::report::DrillReport;
use crate::scenario::{self, Scenario};
use crate::soak::{self, SoakOptions};
use crate::takeover::{self, TakeoverOptions};
use crate::upgrade::{self, UpgradeOptions};
use crate::verdict::RecoveryVerdict;
use crate::{drill, paths};
use anyhow::{Context as _, Result, bail};
use clap::{Parser, Subcommand};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// Injects faults into real processes under load, and measures the recovery.
///
/// A drill starts its own cluster on this machine (three regions of three nodes), loads it from every region, injects
/// one fault, heals it, and compares the measured recovery with cluster/bia.toml. It exits with 0 when every target was
/// met, with 1 when one was missed or not proven, with 3 when this machine cannot inject the fault.
#[derive(Parser, Debug)]
#[command(name = "chaos", version, override_usage = USAGE, after_help = EXAMPLES)]
pub struct Cli {
    /// The program under test; by default the one beside this program.
    #[arg(long, global = true, value_name = "PATH")]
    binary: Option<PathBuf>,
    #[command(subcommand)]
    command: ChaosCommand,
}

const USAGE: &str =
    "chaos [--binary PATH] SCENARIO [--short] [--runs N] [--rate N] [--keep] [--reports DIR] [--cluster DIR]
       chaos [--binary PATH] model [--from SEED] [--seconds N] [--plant NAME:CHECK] [--verbose]
       chaos [--binary PATH] takeovers [--kills N] [--keep] [--report FILE]
       chaos [--binary PATH] upgrade --from PATH [--transfers] [--with-stop] [--keep]
       chaos [--binary PATH] firewall [--keep]
       chaos [--binary PATH] demo [--keep] [--log FILE] [--report FILE]
       chaos list";

const EXAMPLES: &str = "Examples:
  chaos list                        what there is
  chaos leader-kill --short         a drill of about 30 seconds, as in continuous integration
  chaos leader-kill --runs 29       29 clean runs show 90 %, 59 show 95 %, 299 show 99 % at 95 % confidence
  chaos my-own.toml                 a scenario of your own; the shipped ones are in chaos/scenarios
  chaos demo --log /var/log/auth.log

How to read a report: RTO is the time from the fault until the service met its level again (at most 0.1 % errors,
p99 at most twice the baseline's or half a second) and kept it; RPO counts acknowledged writes that are gone. A run whose fault did
not bite is void: it neither passes nor fails. The fault and the time after its healing each last up to a minute longer
than planned while the recovery is neither proved nor too late; if that is not enough, the run is unproven.";

#[derive(Subcommand, Debug)]
enum ChaosCommand {
    /// List the scenarios
    List,
    /// Show what the platform does, in seven steps
    Demo(DemoOptions),
    /// Hold clusters against the reference model of the API, under seeded faults of all kinds
    Model(SoakOptions),
    /// Kill the nodes that detect, group alerts and notify, while events come in; check that each alert is raised once
    Takeovers(TakeoverOptions),
    /// Replace the nodes of a region one by one by another version under load; check that no request fails
    Upgrade(UpgradeOptions),
    /// Run a cluster in network namespaces under the rules of `holdfast bia firewall`; check that only the flows pass
    Firewall(FirewallOptions),
    /// A scenario's name, or a file that ends with .toml
    #[command(external_subcommand)]
    Scenario(Vec<String>),
}

/// Options of a drill.
#[derive(Parser, Debug)]
#[command(name = "chaos", no_binary_name = true)]
struct DrillOptions {
    /// The scenario.
    scenario: String,
    /// Use the short phases for continuous integration: about 30 seconds in all.
    #[arg(long)]
    short: bool,
    /// Number of runs, each in a new cluster.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    runs: u32,
    /// Operations per second over all regions, instead of the scenario's rate.
    #[arg(long)]
    rate: Option<u32>,
    /// Keep the nodes' files, their logs and the history, even if every target was met.
    #[arg(long)]
    keep: bool,
    /// The folder for the reports.
    #[arg(long, value_name = "DIR", default_value = "chaos/reports")]
    reports: PathBuf,
    /// Use the cluster that `holdfast init` created in this folder, instead of a new one. Its nodes must never have
    /// run.
    #[arg(long, value_name = "DIR")]
    cluster: Option<PathBuf>,
    /// The program under test.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
}

/// Executes the command line.
pub async fn run(cli: Cli) -> Result<ExitCode> {
    match cli.command {
        ChaosCommand::List => {
            for scenario in scenario::built_in()? {
                println!("{:<12} {} ({})", scenario.name, scenario.title, scenario.disruption.as_str());
            }
            Ok(ExitCode::SUCCESS)
        }
        ChaosCommand::Demo(options) => {
            let binary = paths::find_binary(cli.binary.as_deref())?;
            let _lock = MachineLock::acquire()?;
            demo::run(&binary, &options).await.map(|()| ExitCode::SUCCESS)
        }
        ChaosCommand::Model(options) => {
            let binary = paths::find_binary(cli.binary.as_deref())?;
            let _lock = MachineLock::acquire()?;
            Ok(if soak::run(&binary, &options).await? { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
        ChaosCommand::Takeovers(options) => {
            let binary = paths::find_binary(cli.binary.as_deref())?;
            let _lock = MachineLock::acquire()?;
            let passed = takeover::run(&binary, &options).await?;
            Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
        ChaosCommand::Upgrade(options) => {
            let binary = paths::find_binary(cli.binary.as_deref())?;
            let _lock = MachineLock::acquire()?;
            let passed = upgrade::run(&binary, &options).await?;
            Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
        ChaosCommand::Firewall(options) => firewall::run(&paths::find_binary(cli.binary.as_deref())?, &options).await,
        ChaosCommand::Scenario(words) => {
            let options = DrillOptions::try_parse_from(words).unwrap_or_else(|error| error.exit());
            let binary = paths::find_binary(options.binary.as_deref().or(cli.binary.as_deref()))?;
            let _lock = MachineLock::acquire()?;
            run_scenario(&binary, &options).await
        }
    }
}

async fn run_scenario(binary: &Path, options: &DrillOptions) -> Result<ExitCode> {
    let mut scenario = scenario::find(&options.scenario)?;
    if let Some(rate) = options.rate {
        scenario.phases.rate = rate;
        scenario.short.rate = rate;
    }
    if let Some(reason) = scenario.fault.unsupported_reason() {
        println!("{}: skipped, this machine cannot do it: {reason}", scenario.name);
        return Ok(ExitCode::from(3));
    }
    if options.cluster.is_some() && options.runs > 1 {
        bail!("--cluster allows only one run, because each run needs nodes that have never started");
    }
    let bia = paths::load_bia()?;
    let owner = bia.asset(&scenario.asset).context("the scenario's asset is not in cluster/bia.toml")?.owner.clone();
    let mut runs = Vec::new();
    for number in 1..=options.runs {
        println!("{}, run {number} of {}: {}", scenario.name, options.runs, scenario.title);
        let directory = match &options.cluster {
            Some(directory) => directory.clone(),
            None => paths::scratch_directory("drill")?,
        };
        let run = drill::run(binary, &directory, &scenario, options.short, options.keep, &bia).await?;
        print_run(&run);
        runs.push(run);
    }
    write_report(scenario, options, owner, binary_version(binary), runs)
}

fn print_run(run: &drill::RunResult) {
    let format_ms = |value: Option<u64>| value.map_or("none".to_owned(), |value| format!("{value} ms"));
    let target = run.objective.target;
    let recovery = &run.recovery;
    println!("  RTO {} (target {} ms): {}", format_ms(recovery.rto_slo_ms), target.rto_ms, run.rto);
    println!(
        "  first write {} after the fault; longest stop of writes {} ms",
        format_ms(recovery.rto_first_ms),
        recovery.write_stop_ms
    );
    let healing = &run.healing;
    println!(
        "  after the healing: level met {}, longest stop of writes {} ms",
        format_ms(healing.rto_slo_ms),
        healing.write_stop_ms
    );
    println!("  RPO {} writes, {} ms (target {} ms): {}", run.loss.writes, run.loss.window_ms, target.rpo_ms, run.rpo);
    let counts = recovery.counts;
    let other_counts = run.elsewhere.counts;
    println!(
        "  faulty region until healed: {} operations, {} failed, {} unknown, {} slow",
        counts.operations, counts.failed, counts.unknown, recovery.slow
    );
    println!(
        "  other regions: {} operations, {} failed, {} unknown, {} slow",
        other_counts.operations, other_counts.failed, other_counts.unknown, run.elsewhere.slow
    );
    for finding in &run.findings {
        let state = if finding.holds() { "holds" } else { "VIOLATED" };
        println!("  {state:<9} {} ({} examined)", finding.property, finding.examined);
        finding.violations.iter().take(3).for_each(|violation| println!("            {violation}"));
    }
    println!("  {}", run.verdict);
}

fn write_report(
    scenario: Scenario,
    options: &DrillOptions,
    owner: String,
    build: String,
    runs: Vec<drill::RunResult>,
) -> Result<ExitCode> {
    let mut report = DrillReport::new(scenario, options.short, owner, build, runs);
    let path = report.write(&options.reports)?;
    println!("verdict: {}; report: {}", report.verdict, path.display());
    Ok(if report.verdict == RecoveryVerdict::Met { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the version of the program under test.
fn binary_version(binary: &Path) -> String {
    let output = Command::new(binary).arg("--version").output();
    output.map_or_else(|error| error.to_string(), |output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chaos_cli_accepts_binary_option_before_or_after_scenario() {
        let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let before = Cli::try_parse_from(words("chaos --binary /b leader-kill --short")).unwrap();
        assert_eq!(before.binary.as_deref(), Some(Path::new("/b")));
        let ChaosCommand::Scenario(rest) = before.command else { panic!("a scenario") };
        assert!(DrillOptions::try_parse_from(rest).unwrap().short);
        let after = Cli::try_parse_from(words("chaos leader-kill --runs 2 --binary /b")).unwrap();
        let ChaosCommand::Scenario(rest) = after.command else { panic!("a scenario") };
        let drill = DrillOptions::try_parse_from(rest).unwrap();
        assert_eq!((drill.binary.as_deref(), drill.runs), (Some(Path::new("/b")), 2));
        let demo = Cli::try_parse_from(words("chaos demo --binary /b --keep")).unwrap();
        assert_eq!(demo.binary.as_deref(), Some(Path::new("/b")));
    }

    #[test]
    fn chaos_cli_argument_definitions_are_valid() {
        use clap::CommandFactory as _;
        Cli::command().debug_assert();
        DrillOptions::command().debug_assert();
    }
}
