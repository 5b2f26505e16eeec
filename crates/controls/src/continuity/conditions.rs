//! The conditions on the analysis, the plan, the drills and the zones. Tenants see them, so they name no table.

use super::{comparison, drill, stored};
use crate::condition::{Condition, Facts, Finding, Test};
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
const APPLY: &str = "Describe your business in a copy of bia.toml, and run `holdfast bia apply FILE` once a year.";
const CORRECT: &str = "Run `holdfast bia diff`, and correct the analysis or the cluster.";

pub(crate) const ALL: &[Condition] = &[
    Condition {
        name: "bia-tables",
        holds: "The assets of the analysis cover the tenant's tables.",
        next: CORRECT,
        test: Test::Tenant(tables),
    },
    Condition {
        name: "bia-assets",
        holds: "The analysis has a scope, and its assets cover the nodes and listeners that exist.",
        next: CORRECT,
        test: Test::Cluster(|facts| analysed(facts, assets)),
    },
    Condition {
        name: "bia-flows",
        holds: "An existing flow leads to each listener, and a node listens for each flow to the nodes' services.",
        next: CORRECT,
        test: Test::Cluster(|facts| analysed(facts, flows)),
    },
    Condition {
        name: "bia-threats",
        holds: "Each asset of the analysis has a threat, with its type and source.",
        next: APPLY,
        test: Test::Cluster(|facts| analysed(facts, threats)),
    },
    Condition {
        name: "bia-impacts",
        holds: "Each asset is rated for the loss of confidentiality, integrity, authenticity and availability.",
        next: APPLY,
        test: Test::Cluster(|facts| analysed(facts, impacts)),
    },
    Condition {
        name: "bia-measures",
        holds: "Measures of the catalogue are derived from each high or critical impact.",
        next: APPLY,
        test: Test::Cluster(|facts| analysed(facts, measures)),
    },
    Condition {
        name: "bia-in-use",
        holds: "The backups and the replication of every node follow the recovery points of the analysis.",
        next: "Remove backup.continuity from the settings, and apply the analysis again; see `holdfast bia show`.",
        test: Test::Cluster(|facts| analysed(facts, in_use)),
    },
    Condition {
        name: "continuity-plan",
        holds: "A valid continuity and recovery plan names the applied analysis, and a second person has approved it.",
        next: "Run `holdfast registers put plan ID bia=SHA256 …` with the hash of `holdfast bia show`.",
        test: Test::Cluster(|facts| analysed(facts, plan)),
    },
    Condition {
        name: "drills",
        holds: "Drills of the last year have met the targets for the loss of a node and of a region, and none missed.",
        next: "Run `holdfast drill PLAN` and `holdfast releases sign` in staging, then `holdfast bia drills import`.",
        test: Test::Cluster(|facts| analysed(facts, drills)),
    },
    Condition {
        name: "protected-zone",
        holds: "All nodes are in the zone `protected`, so no other zone reaches stored data.",
        next: "Give each node the zone `protected`, in cluster.toml and in its certificate.",
        test: Test::Cluster(protected_zone),
    },
];

/// The name of each drill's scenario, with the time at which its report expires.
type DrillEnds = Vec<(String, u64)>;

/// Returns the times from which the applied analysis and the drills no longer count.
pub(crate) fn ends_ms(node: &replica::Node) -> ApiResult<(Option<u64>, DrillEnds)> {
    let drills = stored::drills(node)?.into_iter().map(|one| (one.scenario, one.at_ms.saturating_add(AGE_MS_MAX)));
    Ok((stored::applied(node)?.map(|(applied, _)| applied.at_ms.saturating_add(AGE_MS_MAX)), drills.collect()))
}

/// Runs a test on the applied analysis, if that is recent enough and still complete by this version's rules.
fn analysed(facts: &Facts<'_>, test: fn(&Facts<'_>, &Bia) -> ApiResult<Finding>) -> Finding {
    let finding = stored::applied(facts.node).and_then(|applied| match applied {
        None => Ok(Finding::missing("no business impact analysis is applied: run `holdfast bia apply FILE`")),
        Some((applied, _)) if facts.now_ms.saturating_sub(applied.at_ms) > AGE_MS_MAX => {
            Ok(Finding::missing("the analysis is older than a year: review it, and apply it again"))
        }
        Some((applied, _)) if is_template(&applied.text) => {
            Ok(Finding::missing("the analysis is the template: describe your own business in it, and apply it again"))
        }
        Some((applied, _)) => match stored::lint(&applied.text) {
            Ok(bia) => test(facts, &bia),
            Err(faults) => Ok(Finding::failed(format!("faults in the analysis: {}", faults.len()))),
        },
    });
    finding.unwrap_or_else(|problem| Finding::missing(problem.to_string()))
}

fn is_template(text: &str) -> bool {
    fn lines(text: &str) -> impl Iterator<Item = &str> {
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
    }
    lines(text).eq(lines(backup::schedule::destination::BUILT_IN_BIA))
}

/// Passes with `detail` if the analysis and the cluster do not differ in these subjects.
fn compared(facts: &Facts<'_>, bia: &Bia, subjects: &[DifferenceSubject], detail: String) -> ApiResult<Finding> {
    let all = comparison::differences(facts.node, bia, facts.now_ms)?;
    let count = all.iter().filter(|one| !comparison::is_silence(one) && subjects.contains(&one.subject)).count();
    Ok(match all.iter().find(|one| comparison::is_silence(one)) {
        _ if count > 0 => Finding::failed(format!("differences between the analysis and the cluster: {count}")),
        Some(silent) => Finding::missing(format!("node {} {}", silent.name, silent.detail)),
        None => Finding::passed(detail),
    })
}

fn assets(facts: &Facts<'_>, bia: &Bia) -> ApiResult<Finding> {
    let planned = bia.assets().iter().filter(|asset| asset.status == EntryStatus::Planned).count();
    let detail = format!("{} assets with owners, {planned} of them planned", bia.assets().len());
    compared(facts, bia, &[DifferenceSubject::Node, DifferenceSubject::Listener], detail)
}

fn tables(facts: &Facts<'_>, tenant: &model::Tenant) -> Finding {
    let compare = || {
        Some(comparison::tenants_of(
            &comparison::differences(facts.node, &stored::analysis(facts.node)?, facts.now_ms).ok()?,
        ))
    };
    match facts.unanalysed.get_or_init(compare) {
        None => Finding::missing("no business impact analysis is applied"),
        Some(all) if all.contains(&tenant.name) => Finding::failed("its tables differ from the analysis"),
        Some(_) => Finding::passed("an asset covers each table"),
    }
}

fn flows(facts: &Facts<'_>, bia: &Bia) -> ApiResult<Finding> {
    let data = bia.flows().iter().filter(|flow| flow.kind == FlowKind::Data).count();
    let planned = bia.flows().iter().filter(|flow| flow.status == EntryStatus::Planned).count();
    let detail = format!("{data} data and {} control flows, {planned} of them planned", bia.flows().len() - data);
    compared(facts, bia, &[DifferenceSubject::Flow], detail)
}

fn threats(_: &Facts<'_>, bia: &Bia) -> ApiResult<Finding> {
    Ok(Finding::passed(format!("{} threats to {} assets", bia.threats().len(), bia.assets().len())))
}

fn impacts(_: &Facts<'_>, bia: &Bia) -> ApiResult<Finding> {
    let high = bia.assets().iter().flat_map(|asset| asset.impacts.high_impact_properties()).count();
    Ok(Finding::passed(format!("{} assets are rated; {high} impacts are high or critical", bia.assets().len())))
}

fn measures(_: &Facts<'_>, bia: &Bia) -> ApiResult<Finding> {
    let derived: usize = bia.measures().iter().map(|measure| measure.controls.len()).sum();
    Ok(Finding::passed(format!("{derived} measures are derived, and no high impact is without one")))
}

fn in_use(facts: &Facts<'_>, bia: &Bia) -> ApiResult<Finding> {
    let nodes = comparison::in_use(facts.node, bia, facts.now_ms)?;
    // A node that differs is reported in preference to one without a report.
    Ok(match nodes.iter().filter(|one| !one.agrees).max_by_key(|one| one.sha256.is_some()) {
        Some(one) if one.sha256.is_some() => Finding::failed(format!("node {} has other recovery points", one.node)),
        Some(one) => Finding::missing(format!("node {} has not reported its analysis", one.node)),
        None => Finding::passed(format!("all {} nodes have its recovery points", nodes.len())),
    })
}

fn plan(facts: &Facts<'_>, bia: &Bia) -> ApiResult<Finding> {
    Ok(match stored::plans(facts.node, bia, facts.now_ms).first() {
        Some(_) => Finding::passed(format!("an approved plan names the analysis {}", bia.sha256())),
        None => Finding::missing(format!("no approved and valid plan names the analysis {}", bia.sha256())),
    })
}

fn drills(facts: &Facts<'_>, bia: &Bia) -> ApiResult<Finding> {
    let mut reports = stored::drills(facts.node)?;
    reports.retain(|report| facts.now_ms.saturating_sub(report.at_ms) <= AGE_MS_MAX);
    let mut views: Vec<_> = reports.into_iter().map(|report| drill::judged(report, Some(bia))).collect();
    // A drill of another asset, or whose fault had no effect, says nothing.
    views.retain(|view| view.rto_target_ms.is_some() && view.report.runs > 0);
    if let Some(missed) = views.iter().find(|view| !view.is_met) {
        return Ok(Finding::failed(format!("the latest drill {} has missed a target", missed.report.scenario)));
    }
    let is_proved = |report: &DrillReport| {
        let mut releases = facts.control.register(TenantId::PLATFORM).open_entries(kind::RELEASE);
        report.tester.as_ref().is_some_and(|tester| signed_report::is_trusted(facts.control, tester))
            && releases.any(|release| report.program.as_deref() == Some(release.field("sha256")))
            && !(report.is_short && facts.node.cluster().environment == Environment::Production)
    };
    if facts.control.has_baseline()
        && let Some(view) = views.iter().find(|view| !is_proved(&view.report))
    {
        return Ok(Finding::missing(format!(
            "the drill {} is short, or not signed by a tester for a release",
            view.report.scenario
        )));
    }
    let is_tried = |kinds: [Disruption; 2]| {
        views.iter().any(|view| kinds.iter().any(|kind| kind.as_str() == view.report.disruption))
    };
    Ok(if !is_tried([Disruption::ProcessKill, Disruption::NodeAndDisk]) {
        Finding::missing("no drill of the last year has tried the loss of a node")
    } else if !is_tried([Disruption::RegionIsolated, Disruption::RegionDestroyed]) {
        Finding::missing("no drill of the last year has tried the loss of a region")
    } else {
        Finding::passed(format!("{} drills have met their targets", views.len()))
    })
}

fn protected_zone(facts: &Facts<'_>) -> Finding {
    let cluster = facts.node.cluster();
    match cluster.nodes().find(|(_, node)| node.zone != PROTECTED_ZONE) {
        Some((_, node)) => Finding::failed(format!("node {} holds data in the zone {}", node.name, node.zone)),
        None => Finding::passed(format!("all {} nodes are in the protected zone", cluster.nodes().count())),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_shipped_analysis_is_complete_and_names_measures_of_the_catalogue() {
        let faults = super::stored::lint(include_str!("../../../../cluster/bia.toml")).err();
        assert_eq!(faults, None);
    }
}
