//! `holdfast bia`: the business impact analysis, its comparison with the cluster, its drills and its firewall rules.

use crate::connection::{Client, Remote, Response, kind};
use crate::terminal::show::{self, cells, list, plain, span, time, when};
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
const SHIPPED: &str = backup::schedule::destination::BUILT_IN_BIA;
const LIMITS: &str = "A tenant that enforces its recovery point now has the strictest of its class and its assets.";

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
        command: Option<Drills>,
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
pub enum Drills {
    /// Import reports of drills: all or none. The latest of each scenario is kept.
    Import {
        /// The files SCENARIO.json that the drills wrote.
        #[arg(required = true, value_name = "REPORT")]
        reports: Vec<PathBuf>,
    },
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    match command {
        Command::Template => print!("{SHIPPED}"),
        Command::Lint { file } => lint(remote, file.as_deref())?,
        Command::Apply { file } => {
            let text = read(&file)?;
            complete(&file, &text)?;
            let applied = remote.connect().await?.put("/v1/bia", &NewBia { text }).await?;
            remote.print(&applied, |view: BiaView| format!("{}\n{LIMITS}", state(&view)))?;
        }
        Command::Show { toml } => {
            let response = get(&remote.connect().await?, "/v1/bia").await?;
            let view: BiaView = response.read()?;
            if toml {
                print!("{}", view.text);
            } else {
                let bia = Bia::parse(&view.text)?;
                remote.print(&response, |view: BiaView| format!("{}\n\n{}", state(&view), contents(&bia)))?;
            }
        }
        Command::Diff => {
            let response = get(&remote.connect().await?, "/v1/bia/diff").await?;
            remote.print(&response, differences)?;
            let total = response.read::<BiaDiff>()?.total;
            ensure!(total == 0, "differences: {total}; correct the analysis and apply it, or correct the cluster");
        }
        Command::Drills { command: None } => {
            remote.print(&remote.connect().await?.get("/v1/bia/drills").await?, drills)?;
        }
        Command::Drills { command: Some(Drills::Import { reports }) } => {
            let reports = reports.iter().map(|path| report(path)).collect::<Result<Vec<_>>>()?;
            remote.print(&remote.connect().await?.post("/v1/bia/drills", &NewDrills { reports }).await?, drills)?;
        }
        Command::Firewall { node, cluster, bia } => {
            let all = match cluster.zip(bia) {
                Some((cluster, bia)) => firewalls(&cluster, &bia)?,
                None => get(&remote.connect().await?, "/v1/bia/firewalls").await?.read::<BiaFirewalls>()?,
            };
            let unknown = || anyhow!("there is no node '{}': the nodes are {}", plain(&node), list(all.nodes.keys()));
            let rules = all.nodes.get(&node).ok_or_else(unknown)?;
            if let Some(warning) = example_networks(rules) {
                eprintln!("holdfast: warning: {warning}");
            }
            remote.print(&Response(json!({"rules": rules})), |_: serde_json::Value| rules.trim_end().to_owned())?;
        }
    }
    Ok(())
}

/// Returns the applied analysis.
pub async fn applied(client: &Client) -> Result<Bia> {
    Ok(Bia::parse(&get(client, "/v1/bia").await?.read::<BiaView>()?.text)?)
}

/// Gets a resource that exists only once an analysis is applied.
async fn get(client: &Client, path: &str) -> Result<Response> {
    match client.get(path).await {
        Err(error) if kind(&error) == Some(Kind::NotFound) => {
            bail!("no analysis is applied: edit the output of `holdfast bia template`, then `holdfast bia apply FILE`")
        }
        other => other,
    }
}

fn read(path: &Path) -> Result<String> {
    let bytes = std::fs::read(path).with_context(|| path.display().to_string())?;
    String::from_utf8(bytes).map_err(|_| anyhow!("{}: this is not UTF-8: save it in that encoding", path.display()))
}

fn report(path: &Path) -> Result<String> {
    let text = read(path)?;
    continuity::parse_drill_report(text.as_bytes()).map_err(|why| anyhow!("{}: {}", path.display(), plain(&why)))?;
    Ok(text)
}

/// Parses an analysis that must be complete. The error has one line for each violation.
fn complete(path: &Path, text: &str) -> Result<Bia> {
    continuity::lint(text).map_err(|faults| {
        let lines = faults.iter().map(|fault| format!("{}:{}: {}", path.display(), fault.line, fault.violation));
        anyhow!("the analysis has faults:\n{}", show::lines(lines))
    })
}

fn lint(remote: &Remote, file: Option<&Path>) -> Result<()> {
    let text = file.map_or_else(|| Ok(SHIPPED.to_owned()), read)?;
    let path = file.unwrap_or(Path::new("the built-in analysis"));
    if remote.json {
        let faults = continuity::lint(&text).err().unwrap_or_default();
        let faults = faults.iter().map(|fault| json!({"line": fault.line, "reason": fault.violation.to_string()}));
        println!("{:#}", json!({"faults": faults.collect::<Vec<_>>()}));
    }
    let bia = complete(path, &text)?;
    if !remote.json {
        let assets = bia.assets().len();
        let flows = bia.flows().len();
        let threats = bia.threats().len();
        println!("{}: no faults in {assets} assets, {flows} flows and {threats} threats", path.display());
        println!("SHA-256 {}", bia.sha256());
    }
    Ok(())
}

fn firewalls(cluster: &Path, bia: &Path) -> Result<BiaFirewalls> {
    let bia = complete(bia, &read(bia)?)?;
    let cluster = Cluster::parse(&read(cluster)?).with_context(|| cluster.display().to_string())?;
    let nodes = cluster.nodes().map(|(_, node)| (node.name.clone(), bia::firewall_rules(&bia, &cluster, node)));
    Ok(BiaFirewalls { nodes: nodes.collect() })
}

/// Returns a warning if rules have networks of the template. It is no error, because they may be the operator's too.
fn example_networks(rules: &str) -> Option<String> {
    let template = Bia::parse(SHIPPED).expect("the built-in analysis is valid");
    let all = template.zones().iter().flat_map(|zone| &zone.networks).map(|network| network.0.to_string());
    let kept: Vec<String> = all.filter(|network| rules.contains(&format!(" {network} "))).collect();
    let advice = "unless they are yours, these rules LOCK YOU OUT; correct the zones of the analysis";
    (!kept.is_empty()).then(|| format!("the rules have the template's example networks {}: {advice}", list(&kept)))
}

fn state(view: &BiaView) -> String {
    let plan = match view.plans.as_slice() {
        [] => "No approved plan names it: `holdfast registers put plan ID bia=SHA256 …`.".to_owned(),
        plans => format!("Plans that name it: {}.", list(plans)),
    };
    let row = |one: &BiaInUse| {
        let points = match (&one.sha256, one.agrees) {
            (None, _) => "not reported yet",
            (_, true) => "as applied",
            (_, false) => "DIFFER: remove backup.continuity, and apply the analysis again",
        };
        cells![one.node, one.sha256, points]
    };
    let head = show::lines([
        format!("SHA-256 {}, applied at {} by {}.", view.sha256, time(view.applied_ms), view.applied_by),
        plan,
        "Backups and the target of replication follow these analyses:".to_owned(),
    ]);
    format!("{head}\n{}", show::table(["node", "analysis", "recovery points"], view.nodes.iter().map(row)))
}

fn contents(bia: &Bia) -> String {
    let asset = |one: &Asset| {
        let lost = one.impacts;
        let impacts = list([lost.confidentiality, lost.integrity, lost.authenticity, lost.availability]);
        let covers = list(one.covers.nodes.iter().chain(&one.covers.tables).chain(&one.covers.listeners));
        cells![one.name, one.status, one.owner, one.class, impacts, covers]
    };
    let flow = |one: &Flow| cells![one.name, one.kind, one.status, one.from, one.to, one.service, one.port];
    let threat = |one: &Threat| cells![one.name, one.kind, one.source, list(&one.assets)];
    let measure = |one: &DerivedMeasure| cells![one.impact, list(&one.assets), list(&one.controls)];
    let scope = bia.scope();
    let impacts = "confidentiality, integrity, authenticity, availability";
    let assets = ["asset", "status", "owner", "class", impacts, "covers"];
    let flows = ["flow", "kind", "status", "from", "to", "service", "port"];
    [
        show::lines([format!("Scope: {}", scope.description), format!("Excluded: {}", list(&scope.excluded))]),
        show::section("Assets", assets, bia.assets().iter().map(asset)),
        show::section("Flows", flows, bia.flows().iter().map(flow)),
        show::section("Threats", ["threat", "type", "source", "assets"], bia.threats().iter().map(threat)),
        show::section("Derived measures", ["loss of", "assets", "measures"], bia.measures().iter().map(measure)),
    ]
    .concat()
}

fn differences(diff: BiaDiff) -> String {
    let rows = diff.differences.into_iter().map(|one| [one.subject, one.name, one.detail]);
    show::table_or("The analysis and the cluster agree.", ["subject", "name", "difference"], rows)
}

pub fn drills(all: DrillList) -> String {
    let row = |DrillView { report, rto_target_ms, rpo_target_ms, is_met }: DrillView| {
        let result = match (is_met, rto_target_ms) {
            (true, _) => "met",
            _ if report.runs == 0 => "void",
            (_, None) => "no target: apply an analysis with this asset",
            _ => "MISSED",
        };
        let runs = format!("{}{}", report.runs, when(report.is_short, " short"));
        let rto = format!("{} ms", report.rto_ms);
        let rpo = format!("{} ms, {} writes", report.rpo_ms, report.lost_writes);
        let rto_target = rto_target_ms.map(span);
        let rpo_target = rpo_target_ms.map(span);
        cells![report.scenario, time(report.at_ms), report.asset, runs, rto, rto_target, rpo, rpo_target, result]
    };
    let header = ["drill", "time", "asset", "runs", "RTO", "target", "RPO", "target", "result"];
    let table = show::table_or("No drill is imported.", header, all.drills.into_iter().map(row));
    if all.untried.is_empty() { table } else { format!("{table}\nNot tried: {}", list(&all.untried)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_with_the_template_s_networks_get_a_warning() {
        let warning = |network: &str| example_networks(&format!("    ip saddr {network} tcp dport 22 accept\n"));
        assert!(warning("10.30.0.0/16").unwrap().contains("networks 10.30.0.0/16:"));
        assert_eq!(warning("110.30.0.0/16"), None);
    }
}
