//! `holdfast drill`: injects faults into a running cluster, and measures the recovery against the business impact
//! analysis.
//!
//! `plan` reads the operator's file. `outage` and `corruption` each run one drill in a `context` under `load`, and
//! `report` writes its `outcome`. A drill must never run in production, write outside the tenant of drills, or end
//! without having tried to heal its fault.

mod commands;
mod context;
mod corruption;
mod load;
mod outage;
mod outcome;
mod plan;
mod plot;
mod report;

use crate::connection::{Client, Remote};
use crate::terminal::show::{comma_list, sanitise};
use anyhow::{Context as _, Result, ensure};
use bia::recovery::verdict::RecoveryVerdict;
use bia::{Asset, Bia, Disruption};
use commands::{InterruptGuard, print_progress};
use context::DrillContext;
use controls::types::{DrillList, NewDrills};
use node::types::ClusterStatus;
use plan::{Drill, DrillPlan};
use report::DrillReport;
use std::path::PathBuf;
use topology::types::NodeList;

const DRILLS_PATH: &str = "/v1/bia/drills";

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    holdfast drill plan.toml --dry-run\n  \
    holdfast drill plan.toml process-kill gray --out reports")]
pub struct DrillArgs {
    /// The plan, with the commands that inject and heal each fault.
    plan: PathBuf,
    /// The drills to run. Default: all of the plan without `only_by_name`.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Print the commands, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// The folder for the reports; created if it does not exist.
    #[arg(long, value_name = "FOLDER", default_value = "drills")]
    out: PathBuf,
    #[command(flatten)]
    remote: Remote,
}

pub async fn run(options: &DrillArgs) -> Result<()> {
    let path = || options.plan.display().to_string();
    let plan = DrillPlan::parse(&std::fs::read_to_string(&options.plan).with_context(path)?).with_context(path)?;
    let drills = plan.select(&options.names)?;
    for drill in plan.drill.iter().filter(|drill| drill.only_by_name && options.names.is_empty()) {
        print_progress(&format!("Drill {} is left out: it runs only if you name it.", drill.name));
    }
    let admin = options.remote.connect().await?.discover().await;
    let status: ClusterStatus = admin.read(context::STATUS_PATH).await?;
    check_cluster(&plan, &status)?;
    let bia = crate::controls::bia::fetch_applied(&admin).await?;
    let assets = drills.iter().map(|drill| find_asset(&bia, drill)).collect::<Result<Vec<_>>>()?;
    if options.dry_run {
        return print_dry_run(&admin, &status, &drills).await;
    }
    std::fs::create_dir_all(&options.out).with_context(|| options.out.display().to_string())?;
    let mut interrupt = InterruptGuard::listen()?;
    let mut unmet = Vec::new();
    for (drill, asset) in drills.into_iter().zip(assets) {
        print_progress(&format!("Drill {}", drill.name));
        let target = bia.asset_target(asset, drill.disruption);
        let context = interrupt.run_interruptible(DrillContext::prepare(&admin, drill, plan.load, target)).await?;
        let outcome = match drill.disruption {
            Disruption::LogicalCorruption => interrupt.run_interruptible(corruption::run(&context)).await?,
            _ => outage::run(&context, &mut interrupt).await?,
        };
        let report = DrillReport { status: &status, context: &context, owner: &asset.owner, outcome: &outcome };
        let (file, json) = report.write(&options.out)?;
        print_progress(&format!("  {}: see {}", outcome.verdict, file.with_extension("md").display()));
        let stored = admin.post(DRILLS_PATH, &NewDrills { reports: vec![json] }).await;
        stored.with_context(|| format!("not stored: run `holdfast bia drills import {}`", file.display()))?;
        unmet.extend(
            (outcome.verdict != RecoveryVerdict::Met).then(|| format!("{} is {}", drill.name, outcome.verdict)),
        );
    }
    options.remote.print(&admin.get(DRILLS_PATH).await?, |drill_list: DrillList| {
        crate::controls::bia::format_drills(drill_list)
    })?;
    ensure!(unmet.is_empty(), "{}", comma_list(&unmet));
    Ok(())
}

fn check_cluster(plan: &DrillPlan, status: &ClusterStatus) -> Result<()> {
    let name = sanitise(&status.cluster);
    let environment = status.environment.as_deref();
    let environment = environment.context("the node does not state its environment: upgrade all nodes first")?;
    ensure!(environment != "production", "{name} is a production cluster: drills run in staging");
    ensure!(plan.cluster == status.cluster, "the plan is for the cluster {}, and this is {name}", plan.cluster);
    Ok(())
}

fn find_asset<'a>(bia: &'a Bia, drill: &Drill) -> Result<&'a Asset> {
    let missing = || format!("{}: the applied analysis has no asset '{}'", drill.name, drill.asset);
    bia.asset(&drill.asset).with_context(missing)
}

async fn print_dry_run(admin: &Client, status: &ClusterStatus, drills: &[&Drill]) -> Result<()> {
    let NodeList { nodes, .. } = admin.read(context::NODES_PATH).await?;
    for drill in drills {
        println!("{}: {} in {}", drill.name, drill.disruption, drill.region);
        let faulted = context::choose_faulted_nodes(drill, &nodes, status, None)?;
        if drill.disruption == Disruption::LogicalCorruption {
            println!("  damages its own records, and restores them from the backups: {:?}", drill.backups);
        } else if drill.node.is_none() && !drill.targets_region() {
            println!("  strikes the leader of the drill's tenant, for example:");
        }
        for (step, templates) in [("inject", &drill.inject), ("heal", &drill.heal)] {
            for command in faulted.iter().flat_map(|node| commands::expand_templates(templates, node, &nodes)) {
                println!("  {step} {command:?}");
            }
        }
    }
    Ok(())
}
