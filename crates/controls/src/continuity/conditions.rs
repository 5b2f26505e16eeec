//! The conditions on the analysis, the plan, the drills and the zones. Tenants see them, so they name no table.

use super::{comparison, drill, records};
use crate::condition::{AssessmentContext, Condition, ConditionTest, Finding};
use crate::signed_report;
use crate::types::DrillReport;
use api::ApiResult;
use bia::{Bia, DifferenceSubject, Disruption, EntryStatus, FlowKind};
use model::TenantId;
use model::cluster::{Environment, PROTECTED_ZONE};
use model::duration::DAY_MS;
use model::register::kind;

/// The age from which an analysis or a drill no longer counts.
const AGE_MS_MAX: u64 = 366 * DAY_MS;
const APPLY_REMEDY: &str =
    "Describe your business in a copy of bia.toml, and run `holdfast bia apply FILE` once a year.";
const CORRECT_REMEDY: &str = "Run `holdfast bia diff`, and correct the analysis or the cluster.";

pub(crate) const CONDITIONS: &[Condition] = &[
    Condition {
        name: "bia-tables",
        claim: "The assets of the analysis cover the tenant's tables.",
        remedy: CORRECT_REMEDY,
        test: ConditionTest::Tenant(check_tables),
    },
    Condition {
        name: "bia-assets",
        claim: "The analysis has a scope, and its assets cover the nodes and listeners that exist.",
        remedy: CORRECT_REMEDY,
        test: ConditionTest::Cluster(|ctx| with_analysis(ctx, check_assets)),
    },
    Condition {
        name: "bia-flows",
        claim: "An existing flow leads to each listener, and a node listens for each flow to the nodes' services.",
        remedy: CORRECT_REMEDY,
        test: ConditionTest::Cluster(|ctx| with_analysis(ctx, check_flows)),
    },
    Condition {
        name: "bia-threats",
        claim: "Each asset of the analysis has a threat, with its type and source.",
        remedy: APPLY_REMEDY,
        test: ConditionTest::Cluster(|ctx| with_analysis(ctx, check_threats)),
    },
    Condition {
        name: "bia-impacts",
        claim: "Each asset is rated for the loss of confidentiality, integrity, authenticity and availability.",
        remedy: APPLY_REMEDY,
        test: ConditionTest::Cluster(|ctx| with_analysis(ctx, check_impacts)),
    },
    Condition {
        name: "bia-measures",
        claim: "Measures of the catalogue are derived from each high or critical impact.",
        remedy: APPLY_REMEDY,
        test: ConditionTest::Cluster(|ctx| with_analysis(ctx, check_measures)),
    },
    Condition {
        name: "bia-in-use",
        claim: "The backups and the replication of every node follow the recovery points of the analysis.",
        remedy: "Remove backup.continuity from the settings, and apply the analysis again; see `holdfast bia show`.",
        test: ConditionTest::Cluster(|ctx| with_analysis(ctx, check_in_use)),
    },
    Condition {
        name: "continuity-plan",
        claim: "A valid continuity and recovery plan names the applied analysis, and a second person has approved it.",
        remedy: "Run `holdfast registers put plan ID bia=SHA256 …` with the hash of `holdfast bia show`.",
        test: ConditionTest::Cluster(|ctx| with_analysis(ctx, check_plan)),
    },
    Condition {
        name: "drills",
        claim: "Drills of the last year have met the targets for the loss of a node and of a region, and none missed.",
        remedy: "Run `holdfast drill PLAN` and `holdfast releases sign` in staging, then `holdfast bia drills import`.",
        test: ConditionTest::Cluster(|ctx| with_analysis(ctx, check_drills)),
    },
    Condition {
        name: "protected-zone",
        claim: "All nodes are in the zone `protected`, so no other zone reaches stored data.",
        remedy: "Give each node the zone `protected`, in cluster.toml and in its certificate.",
        test: ConditionTest::Cluster(check_protected_zone),
    },
];

/// The name of each drill's scenario, with the time at which its report expires.
type DrillExpiries = Vec<(String, u64)>;

/// Returns the times from which the applied analysis and the drills no longer count.
pub(crate) fn expiry_times_ms(node: &replica::Node) -> ApiResult<(Option<u64>, DrillExpiries)> {
    let drills = records::load_drills(node)?
        .into_iter()
        .map(|report| (report.scenario, report.at_ms.saturating_add(AGE_MS_MAX)));
    Ok((records::load_applied(node)?.map(|(applied, _)| applied.at_ms.saturating_add(AGE_MS_MAX)), drills.collect()))
}

/// Runs a test on the applied analysis, if that is recent enough and still complete by this version's rules.
fn with_analysis(ctx: &AssessmentContext<'_>, test: fn(&AssessmentContext<'_>, &Bia) -> ApiResult<Finding>) -> Finding {
    let finding = records::load_applied(ctx.node).and_then(|applied| match applied {
        None => Ok(Finding::missing("no business impact analysis is applied: run `holdfast bia apply FILE`")),
        Some((applied, _)) if ctx.now_ms.saturating_sub(applied.at_ms) > AGE_MS_MAX => {
            Ok(Finding::missing("the analysis is older than a year: review it, and apply it again"))
        }
        Some((applied, _)) if is_template(&applied.text) => {
            Ok(Finding::missing("the analysis is the template: describe your own business in it, and apply it again"))
        }
        Some((applied, _)) => match records::lint(&applied.text) {
            Ok(bia) => test(ctx, &bia),
            Err(errors) => Ok(Finding::failed(format!("faults in the analysis: {}", errors.len()))),
        },
    });
    finding.unwrap_or_else(|error| Finding::missing(error.to_string()))
}

fn is_template(text: &str) -> bool {
    fn significant_lines(text: &str) -> impl Iterator<Item = &str> {
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
    }
    significant_lines(text).eq(significant_lines(backup::schedule::destination::BUILT_IN_BIA))
}

/// Passes with `detail` if the analysis and the cluster do not differ in these subjects.
fn check_no_differences(
    ctx: &AssessmentContext<'_>,
    bia: &Bia,
    subjects: &[DifferenceSubject],
    detail: String,
) -> ApiResult<Finding> {
    let differences = comparison::find_differences(ctx.node, bia, ctx.now_ms)?;
    let count = differences
        .iter()
        .filter(|difference| !comparison::is_missing_report(difference) && subjects.contains(&difference.subject))
        .count();
    Ok(match differences.iter().find(|difference| comparison::is_missing_report(difference)) {
        _ if count > 0 => Finding::failed(format!("differences between the analysis and the cluster: {count}")),
        Some(unreported) => Finding::missing(format!("node {} {}", unreported.name, unreported.detail)),
        None => Finding::passed(detail),
    })
}

fn check_assets(ctx: &AssessmentContext<'_>, bia: &Bia) -> ApiResult<Finding> {
    let planned = bia.assets().iter().filter(|asset| asset.status == EntryStatus::Planned).count();
    let detail = format!("{} assets with owners, {planned} of them planned", bia.assets().len());
    check_no_differences(ctx, bia, &[DifferenceSubject::Node, DifferenceSubject::Listener], detail)
}

fn check_tables(ctx: &AssessmentContext<'_>, tenant: &model::Tenant) -> Finding {
    let compare = || {
        Some(comparison::affected_tenants(
            &comparison::find_differences(ctx.node, &records::applied_analysis(ctx.node)?, ctx.now_ms).ok()?,
        ))
    };
    match ctx.tenants_with_bia_drift.get_or_init(compare) {
        None => Finding::missing("no business impact analysis is applied"),
        Some(tenants) if tenants.contains(&tenant.name) => Finding::failed("its tables differ from the analysis"),
        Some(_) => Finding::passed("an asset covers each table"),
    }
}

fn check_flows(ctx: &AssessmentContext<'_>, bia: &Bia) -> ApiResult<Finding> {
    let data_flows = bia.flows().iter().filter(|flow| flow.kind == FlowKind::Data).count();
    let planned = bia.flows().iter().filter(|flow| flow.status == EntryStatus::Planned).count();
    let detail =
        format!("{data_flows} data and {} control flows, {planned} of them planned", bia.flows().len() - data_flows);
    check_no_differences(ctx, bia, &[DifferenceSubject::Flow], detail)
}

fn check_threats(_: &AssessmentContext<'_>, bia: &Bia) -> ApiResult<Finding> {
    Ok(Finding::passed(format!("{} threats to {} assets", bia.threats().len(), bia.assets().len())))
}

fn check_impacts(_: &AssessmentContext<'_>, bia: &Bia) -> ApiResult<Finding> {
    let high = bia.assets().iter().flat_map(|asset| asset.impacts.high_impact_properties()).count();
    Ok(Finding::passed(format!("{} assets are rated; {high} impacts are high or critical", bia.assets().len())))
}

fn check_measures(_: &AssessmentContext<'_>, bia: &Bia) -> ApiResult<Finding> {
    let derived: usize = bia.measures().iter().map(|measure| measure.controls.len()).sum();
    Ok(Finding::passed(format!("{derived} measures are derived, and no high impact is without one")))
}

fn check_in_use(ctx: &AssessmentContext<'_>, bia: &Bia) -> ApiResult<Finding> {
    let nodes = comparison::analysis_by_node(ctx.node, bia, ctx.now_ms)?;
    // A node that differs is reported in preference to one without a report.
    Ok(match nodes.iter().filter(|status| !status.agrees).max_by_key(|status| status.sha256.is_some()) {
        Some(status) if status.sha256.is_some() => {
            Finding::failed(format!("node {} has other recovery points", status.node))
        }
        Some(status) => Finding::missing(format!("node {} has not reported its analysis", status.node)),
        None => Finding::passed(format!("all {} nodes have its recovery points", nodes.len())),
    })
}

fn check_plan(ctx: &AssessmentContext<'_>, bia: &Bia) -> ApiResult<Finding> {
    Ok(match records::approved_plans(ctx.node, bia, ctx.now_ms).first() {
        Some(_) => Finding::passed(format!("an approved plan names the analysis {}", bia.sha256())),
        None => Finding::missing(format!("no approved and valid plan names the analysis {}", bia.sha256())),
    })
}

fn check_drills(ctx: &AssessmentContext<'_>, bia: &Bia) -> ApiResult<Finding> {
    let mut reports = records::load_drills(ctx.node)?;
    reports.retain(|report| ctx.now_ms.saturating_sub(report.at_ms) <= AGE_MS_MAX);
    let mut views: Vec<_> = reports.into_iter().map(|report| drill::evaluate_drill(report, Some(bia))).collect();
    // A drill of another asset, or whose fault had no effect, says nothing.
    views.retain(|view| view.rto_target_ms.is_some() && view.report.runs > 0);
    if let Some(missed) = views.iter().find(|view| !view.is_met) {
        return Ok(Finding::failed(format!("the latest drill {} has missed a target", missed.report.scenario)));
    }
    let is_verified = |report: &DrillReport| {
        let mut releases = ctx.control.register(TenantId::PLATFORM).open_entries(kind::RELEASE);
        report.tester.as_ref().is_some_and(|tester| signed_report::is_trusted(ctx.control, tester))
            && releases.any(|release| report.program.as_deref() == Some(release.field("sha256")))
            && !(report.is_short && ctx.node.cluster().environment == Environment::Production)
    };
    if ctx.control.has_baseline()
        && let Some(view) = views.iter().find(|view| !is_verified(&view.report))
    {
        return Ok(Finding::missing(format!(
            "the drill {} is short, or not signed by a tester for a release",
            view.report.scenario
        )));
    }
    let is_tested = |kinds: [Disruption; 2]| {
        views.iter().any(|view| kinds.iter().any(|kind| kind.as_str() == view.report.disruption))
    };
    Ok(if !is_tested([Disruption::ProcessKill, Disruption::NodeAndDisk]) {
        Finding::missing("no drill of the last year has tried the loss of a node")
    } else if !is_tested([Disruption::RegionIsolated, Disruption::RegionDestroyed]) {
        Finding::missing("no drill of the last year has tried the loss of a region")
    } else {
        Finding::passed(format!("{} drills have met their targets", views.len()))
    })
}

fn check_protected_zone(ctx: &AssessmentContext<'_>) -> Finding {
    let cluster = ctx.node.cluster();
    match cluster.nodes().find(|(_, node)| node.zone != PROTECTED_ZONE) {
        Some((_, node)) => Finding::failed(format!("node {} holds data in the zone {}", node.name, node.zone)),
        None => Finding::passed(format!("all {} nodes are in the protected zone", cluster.nodes().count())),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn built_in_business_impact_analysis_passes_lint() {
        let errors = super::records::lint(include_str!("../../../../cluster/bia.toml")).err();
        assert_eq!(errors, None);
    }
}
