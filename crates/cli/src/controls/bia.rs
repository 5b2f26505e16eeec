//! `holdfast bia`: the business impact analysis, its comparison with the cluster, its drills and its firewall rules.

use crate::connection::{Client, Remote, Response, error_kind};
use crate::terminal::show::{self, cells, comma_list, format_time, sanitise, span, text_if};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bia::{Asset, Bia, DerivedMeasure, Flow, Threat};
use clap::Subcommand;
use controls::continuity;
use controls::types::{BiaDiff, BiaFirewalls, BiaInUse, BiaView, DrillList, DrillView, NewBia, NewDrills};
use holdfast_client::Kind;
use model::cluster::Cluster;
use serde_json::json;
use std::path::{Path, PathBuf};

/// The analysis that is built into the binary.
const TEMPLATE: &str = backup::schedule::destination::BUILT_IN_BIA;
const RECOVERY_POINT_NOTE: &str =
    "A tenant that enforces its recovery point now has the strictest of its class and its assets.";

#[derive(Subcommand)]
#[command(after_help = "Examples:\n  \
    holdfast bia template > bia.toml\n  \
    holdfast bia lint bia.toml\n  \
    holdfast bia apply bia.toml\n  \
    holdfast bia firewall --node eu-1 > holdfast.nft")]
pub enum Command {
    /// Print the built-in analysis, as a start for your own.
    Template,
    /// Check an analysis, and list every fault with its line. Needs no cluster.
    Lint {
        /// The analysis. Default: the built-in one.
        file: Option<PathBuf>,
    },
    /// Give the cluster its analysis. Fails if it has faults.
    Apply {
        /// The analysis.
        file: PathBuf,
    },
    /// Show the applied analysis, its plan, and the analysis that drives each node's backups.
    Show {
        /// Print the file as it was applied.
        #[arg(long)]
        toml: bool,
    },
    /// Compare the applied analysis with the nodes, tables and listeners that exist. Fails if they differ.
    Diff,
    /// List the latest drills beside their targets, or import reports.
    Drills {
        #[command(subcommand)]
        command: Option<DrillsCommand>,
    },
    /// Print a node's nftables rule set, which passes the existing flows and drops everything else.
    Firewall {
        /// The name of the node.
        #[arg(long, value_name = "NAME")]
        node: String,
        /// Ask no cluster, and take the nodes from this description (cluster.toml).
        #[arg(long, value_name = "FILE", requires = "bia")]
        cluster: Option<PathBuf>,
        /// The analysis, with --cluster.
        #[arg(long, value_name = "FILE", requires = "cluster")]
        bia: Option<PathBuf>,
    },
}

#[derive(Subcommand)]
pub enum DrillsCommand {
    /// Import reports of drills: all or none. The latest of each scenario is kept.
    Import {
        /// The files SCENARIO.json that the drills wrote.
        #[arg(required = true, value_name = "REPORT")]
        reports: Vec<PathBuf>,
    },
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    match command {
        Command::Template => print!("{TEMPLATE}"),
        Command::Lint { file } => lint(remote, file.as_deref())?,
        Command::Apply { file } => {
            let text = read_text(&file)?;
            parse_checked(&file, &text)?;
            let applied = remote.connect().await?.put("/v1/bia", &NewBia { text }).await?;
            remote.print(&applied, |view: BiaView| format!("{}\n{RECOVERY_POINT_NOTE}", format_state(&view)))?;
        }
        Command::Show { toml } => {
            let response = get_analysis_resource(&remote.connect().await?, "/v1/bia").await?;
            let view: BiaView = response.parse()?;
            if toml {
                print!("{}", view.text);
            } else {
                let bia = Bia::parse(&view.text)?;
                remote.print(&response, |view: BiaView| {
                    format!("{}\n\n{}", format_state(&view), format_contents(&bia))
                })?;
            }
        }
        Command::Diff => {
            let response = get_analysis_resource(&remote.connect().await?, "/v1/bia/diff").await?;
            remote.print(&response, format_differences)?;
            let total = response.parse::<BiaDiff>()?.total;
            ensure!(total == 0, "differences: {total}; correct the analysis and apply it, or correct the cluster");
        }
        Command::Drills { command: None } => {
            remote.print(&remote.connect().await?.get("/v1/bia/drills").await?, format_drills)?;
        }
        Command::Drills { command: Some(DrillsCommand::Import { reports }) } => {
            let reports = reports.iter().map(|path| read_drill_report(path)).collect::<Result<Vec<_>>>()?;
            remote
                .print(&remote.connect().await?.post("/v1/bia/drills", &NewDrills { reports }).await?, format_drills)?;
        }
        Command::Firewall { node, cluster, bia } => {
            let firewalls = match cluster.zip(bia) {
                Some((cluster, bia)) => build_firewalls(&cluster, &bia)?,
                None => get_analysis_resource(&remote.connect().await?, "/v1/bia/firewalls")
                    .await?
                    .parse::<BiaFirewalls>()?,
            };
            let unknown = || {
                anyhow!("there is no node '{}': the nodes are {}", sanitise(&node), comma_list(firewalls.nodes.keys()))
            };
            let rules = firewalls.nodes.get(&node).ok_or_else(unknown)?;
            if let Some(warning) = example_network_warning(rules) {
                eprintln!("holdfast: warning: {warning}");
            }
            remote.print(&Response(json!({"rules": rules})), |_: serde_json::Value| rules.trim_end().to_owned())?;
        }
    }
    Ok(())
}

/// Returns the applied analysis.
pub async fn fetch_applied(client: &Client) -> Result<Bia> {
    Ok(Bia::parse(&get_analysis_resource(client, "/v1/bia").await?.parse::<BiaView>()?.text)?)
}

/// Gets a resource that exists only once an analysis is applied.
async fn get_analysis_resource(client: &Client, path: &str) -> Result<Response> {
    match client.get(path).await {
        Err(error) if error_kind(&error) == Some(Kind::NotFound) => {
            bail!("no analysis is applied: edit the output of `holdfast bia template`, then `holdfast bia apply FILE`")
        }
        other => other,
    }
}

fn read_text(path: &Path) -> Result<String> {
    let bytes = std::fs::read(path).with_context(|| path.display().to_string())?;
    String::from_utf8(bytes).map_err(|_| anyhow!("{}: this is not UTF-8: save it in that encoding", path.display()))
}

fn read_drill_report(path: &Path) -> Result<String> {
    let text = read_text(path)?;
    continuity::parse_drill_report(text.as_bytes())
        .map_err(|reason| anyhow!("{}: {}", path.display(), sanitise(&reason)))?;
    Ok(text)
}

/// Parses an analysis that must be complete. The error has one line for each violation.
fn parse_checked(path: &Path, text: &str) -> Result<Bia> {
    continuity::lint(text).map_err(|errors| {
        let lines = errors.iter().map(|error| format!("{}:{}: {}", path.display(), error.line, error.violation));
        anyhow!("the analysis has faults:\n{}", show::join_lines(lines))
    })
}

fn lint(remote: &Remote, file: Option<&Path>) -> Result<()> {
    let text = file.map_or_else(|| Ok(TEMPLATE.to_owned()), read_text)?;
    let path = file.unwrap_or(Path::new("the built-in analysis"));
    if remote.json {
        let errors = continuity::lint(&text).err().unwrap_or_default();
        let errors = errors.iter().map(|error| json!({"line": error.line, "reason": error.violation.to_string()}));
        println!("{:#}", json!({"faults": errors.collect::<Vec<_>>()}));
    }
    let bia = parse_checked(path, &text)?;
    if !remote.json {
        let assets = bia.assets().len();
        let flows = bia.flows().len();
        let threats = bia.threats().len();
        println!("{}: no faults in {assets} assets, {flows} flows and {threats} threats", path.display());
        println!("SHA-256 {}", bia.sha256());
    }
    Ok(())
}

fn build_firewalls(cluster: &Path, bia: &Path) -> Result<BiaFirewalls> {
    let bia = parse_checked(bia, &read_text(bia)?)?;
    let cluster = Cluster::parse(&read_text(cluster)?).with_context(|| cluster.display().to_string())?;
    let nodes = cluster.nodes().map(|(_, node)| (node.name.clone(), bia::firewall_rules(&bia, &cluster, node)));
    Ok(BiaFirewalls { nodes: nodes.collect() })
}

/// Returns a warning if rules have networks of the template. It is no error, because they may be the operator's too.
fn example_network_warning(rules: &str) -> Option<String> {
    let template = Bia::parse(TEMPLATE).expect("the built-in analysis is valid");
    let networks = template.zones().iter().flat_map(|zone| &zone.networks).map(|network| network.0.to_string());
    let in_use: Vec<String> = networks.filter(|network| rules.contains(&format!(" {network} "))).collect();
    let advice = "unless they are yours, these rules LOCK YOU OUT; correct the zones of the analysis";
    (!in_use.is_empty())
        .then(|| format!("the rules have the template's example networks {}: {advice}", comma_list(&in_use)))
}

fn format_state(view: &BiaView) -> String {
    let plan = match view.plans.as_slice() {
        [] => "No approved plan names it: `holdfast registers put plan ID bia=SHA256 …`.".to_owned(),
        plans => format!("Plans that name it: {}.", comma_list(plans)),
    };
    let row = |usage: &BiaInUse| {
        let recovery_points = match (&usage.sha256, usage.agrees) {
            (None, _) => "not reported yet",
            (_, true) => "as applied",
            (_, false) => "DIFFER: remove backup.continuity, and apply the analysis again",
        };
        cells![usage.node, usage.sha256, recovery_points]
    };
    let summary = show::join_lines([
        format!("SHA-256 {}, applied at {} by {}.", view.sha256, format_time(view.applied_ms), view.applied_by),
        plan,
        "Backups and the target of replication follow these analyses:".to_owned(),
    ]);
    format!("{summary}\n{}", show::table(["node", "analysis", "recovery points"], view.nodes.iter().map(row)))
}

fn format_contents(bia: &Bia) -> String {
    let asset = |item: &Asset| {
        let impact = item.impacts;
        let impacts = comma_list([impact.confidentiality, impact.integrity, impact.authenticity, impact.availability]);
        let covers = comma_list(item.covers.nodes.iter().chain(&item.covers.tables).chain(&item.covers.listeners));
        cells![item.name, item.status, item.owner, item.class, impacts, covers]
    };
    let flow = |item: &Flow| cells![item.name, item.kind, item.status, item.from, item.to, item.service, item.port];
    let threat = |item: &Threat| cells![item.name, item.kind, item.source, comma_list(&item.assets)];
    let measure = |item: &DerivedMeasure| cells![item.impact, comma_list(&item.assets), comma_list(&item.controls)];
    let scope = bia.scope();
    let impacts = "confidentiality, integrity, authenticity, availability";
    let assets = ["asset", "status", "owner", "class", impacts, "covers"];
    let flows = ["flow", "kind", "status", "from", "to", "service", "port"];
    [
        show::join_lines([
            format!("Scope: {}", scope.description),
            format!("Excluded: {}", comma_list(&scope.excluded)),
        ]),
        show::section("Assets", assets, bia.assets().iter().map(asset)),
        show::section("Flows", flows, bia.flows().iter().map(flow)),
        show::section("Threats", ["threat", "type", "source", "assets"], bia.threats().iter().map(threat)),
        show::section("Derived measures", ["loss of", "assets", "measures"], bia.measures().iter().map(measure)),
    ]
    .concat()
}

fn format_differences(diff: BiaDiff) -> String {
    let rows = diff.differences.into_iter().map(|difference| [difference.subject, difference.name, difference.detail]);
    show::table_or("The analysis and the cluster agree.", ["subject", "name", "difference"], rows)
}

pub fn format_drills(drills: DrillList) -> String {
    let row = |DrillView { report, rto_target_ms, rpo_target_ms, is_met }: DrillView| {
        let result = match (is_met, rto_target_ms) {
            (true, _) => "met",
            _ if report.runs == 0 => "void",
            (_, None) => "no target: apply an analysis with this asset",
            _ => "MISSED",
        };
        let runs = format!("{}{}", report.runs, text_if(report.is_short, " short"));
        let rto = format!("{} ms", report.rto_ms);
        let rpo = format!("{} ms, {} writes", report.rpo_ms, report.lost_writes);
        let rto_target = rto_target_ms.map(span);
        let rpo_target = rpo_target_ms.map(span);
        cells![report.scenario, format_time(report.at_ms), report.asset, runs, rto, rto_target, rpo, rpo_target, result]
    };
    let header = ["drill", "time", "asset", "runs", "RTO", "target", "RPO", "target", "result"];
    let table = show::table_or("No drill is imported.", header, drills.drills.into_iter().map(row));
    if drills.untried.is_empty() { table } else { format!("{table}\nNot tried: {}", comma_list(&drills.untried)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn firewall_rules_with_example_networks_cause_warning() {
        let warning = |network: &str| example_network_warning(&format!("    ip saddr {network} tcp dport 22 accept\n"));
        assert!(warning("10.30.0.0/16").unwrap().contains("networks 10.30.0.0/16:"));
        assert_eq!(warning("110.30.0.0/16"), None);
    }
}
