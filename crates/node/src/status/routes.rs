//! The route of the status: the findings of all nodes and regions, and the deadlines.

use super::finding::{Finding, FindingSet, merge_findings};
use super::machine::{self, MachineReport};
use super::{StatusChecker, consistency, region};
use crate::settings::calls::call_all_nodes;
use crate::types::StatusLevel::{self, Critical, Unknown, Warning};
use crate::types::{StatusFinding, StatusReport, StatusScope};
use api::ApiResult;
use api::extract::{NoQuery, State};
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use controls::deadlines::view::{self as deadlines, DeadlineLine};
use controls::status::routes::session_assessment;
use controls::types::{Assessment, MeasureState};
use futures::future::{join_all, join3};
use http::StatusCode;
use identity::Action;
use model::TenantId;
use model::cluster::Region;
use model::register::safeguard;
use replica::call::CallRegistry;
use replica::raft::feature_version;
use std::sync::Arc;
use transport::Peer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

const AREA_DEADLINES: &str = "deadlines";
const AREA_UPGRADE: &str = "upgrade";
const TEXT_NO_RESPONSE: &str = "no response";
const STEP_START_NODE: &str = "start the node, or finish the upgrade";
/// An area that is missing from a response is a warning, like the upgrade itself, so that the exit code does not
/// change.
const TEXT_UNCHECKED: &str = "the previous release does not check this";
const STEP_FINISH_UPGRADE: &str = "finish the upgrade";

pub fn router() -> OpenApiRouter<Arc<StatusChecker>> {
    OpenApiRouter::new().routes(routes!(status_report))
}

/// Get the state of all regions at a glance, and the deadlines
///
/// Anything that could not be asked is `unknown`. Only the platform's administrators, SOC and auditors get the state of
/// the cluster. Administrators and auditors get the deadlines of their tenant, and every account its own.
#[utoipa::path(get, path = "/v1/status", tag = "cluster", responses((status = 200, body = StatusReport)))]
async fn status_report(topic: State<StatusChecker>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    let node = &topic.node;
    let mut findings = FindingSet::new(None);
    let mut scope =
        if deadlines::sees_all_deadlines(node, &requester) { StatusScope::Tenant } else { StatusScope::Own };
    let deadline_lines = if node
        .capability(&requester.session)
        .check_tenant(Action::ClusterRead, TenantId::PLATFORM)
        .is_ok()
    {
        node.authorize(&requester, Action::ClusterRead, TenantId::PLATFORM, "status").await?;
        scope = StatusScope::Cluster;
        // A region without a quorum cannot audit the read, and its state is needed most then.
        let assessment = session_assessment(&topic.assessor, &requester);
        let deadline_lines = deadlines::deadline_lines(node, &requester);
        let ((), assessment, deadline_lines) =
            join3(check_cluster(&topic, &mut findings), assessment, deadline_lines).await;
        check_measures(&mut findings, assessment);
        deadline_lines
            .inspect_err(|problem| findings.add(Unknown, AREA_DEADLINES, problem, "holdfast cluster status"))
            .unwrap_or_default()
    } else {
        // A monitor of the platform that has lost its role must not turn green.
        let level = if requester.session.tenant() == TenantId::PLATFORM { Unknown } else { StatusLevel::Ok };
        let whose = if scope == StatusScope::Tenant { "your tenant's" } else { "your own" };
        let text = format!("only {whose} deadlines: this login may not examine the cluster");
        findings.add(level, "scope", text, "for the cluster, use a login with the role platform-admin, soc or auditor");
        deadlines::deadline_lines(node, &requester).await?
    };
    if deadline_lines.is_empty() {
        findings.ok_if_empty(AREA_DEADLINES, format!("nothing is due within {} days", deadlines::WARNING_DAYS));
    }
    let mut merged = merge_findings(findings.items);
    merged.extend(deadline_lines.into_iter().map(
        |DeadlineLine { kind, text, due_ms, is_urgent, command: next_step }| StatusFinding {
            level: if is_urgent { Warning } else { StatusLevel::Ok },
            area: AREA_DEADLINES.into(),
            places: Vec::new(),
            text,
            next: next_step,
            due_ms: Some(due_ms),
            kind: Some(kind.into()),
        },
    ));
    merged.sort_by_key(|finding| finding.level);
    let level = merged.first().map_or(Unknown, |worst| worst.level);
    json(StatusCode::OK, &StatusReport { cluster: node.cluster().name.clone(), level, scope, findings: merged })
}

/// Queries all nodes and regions, and adds the findings about the cluster.
async fn check_cluster(topic: &StatusChecker, findings: &mut FindingSet) {
    let node = &*topic.node;
    let machines = call_all_nodes(node, &machine::CheckMachine);
    let mismatches = node.world.link.find_version_mismatches();
    let (machines, mismatches, ()) = join3(machines, mismatches, consistency::check(node, findings)).await;
    mismatches
        .iter()
        .for_each(|mismatch| findings.add(Critical, AREA_UPGRADE, mismatch, "see 'Upgrades' in the manual"));
    let cluster = node.cluster();
    let not_upgraded = feature_version::nodes_pending_upgrade(node);
    let mut region_checks = Vec::new();
    if !not_upgraded.is_empty() {
        let next_step = "upgrade them; the last one ends the way back to the old release";
        findings.add(
            Warning,
            AREA_UPGRADE,
            format!("under way; not upgraded yet: {}", not_upgraded.join(", ")),
            next_step,
        );
    }
    for region in &cluster.regions {
        let members = machines.iter().filter(|(region_name, ..)| *region_name == region.name);
        let reports = members.filter_map(|(_, name, report)| Some((name.as_str(), report.as_ref()?))).collect();
        region_checks.push(topic.region_findings(region, reports));
    }
    findings.items.extend(join_all(region_checks).await.into_iter().flatten());
    for (_, name, machine) in &machines {
        let mut node_findings = FindingSet::new(Some(name));
        match machine {
            Some(machine) => {
                node_findings.items.clone_from(&machine.findings);
                node_findings.add_fallback(
                    Warning,
                    &machine::AREAS_SINCE_LAST_RELEASE,
                    TEXT_UNCHECKED,
                    STEP_FINISH_UPGRADE,
                );
            }
            None => node_findings.add_fallback(Unknown, &machine::AREAS, TEXT_NO_RESPONSE, STEP_START_NODE),
        }
        findings.items.append(&mut node_findings.items);
    }
    let all_respond = machines.iter().all(|(.., report)| report.is_some());
    if all_respond {
        findings.ok_if_empty("nodes", format!("all {} respond", machines.len()));
    }
    if !node.control().is_healing_enabled() {
        let level = if all_respond { StatusLevel::Ok } else { Warning };
        findings.add(
            level,
            "nodes",
            "healing is off: a dead node's copies are not rebuilt",
            "holdfast cluster healing on",
        );
    }
    let control = node.control();
    let disabled_safeguards = Vec::from_iter(
        safeguard::SAFE_DEFAULTS.into_iter().filter(|name| !control.is_bound_by_safeguard(TenantId::PLATFORM, name)),
    );
    if !disabled_safeguards.is_empty() {
        findings.add(
            StatusLevel::Ok,
            "safeguards",
            format!("these safeguards are off: {}", disabled_safeguards.join(", ")),
            "",
        );
    }
    match control.settings_version() {
        0 => findings.ok_if_empty("settings", "the nodes' own files agree in each region"),
        version => findings.ok_if_empty("settings", format!("all nodes run version {version}")),
    }
    topic.check_changes(findings);
    topic.check_healing(findings);
}

fn check_measures(findings: &mut FindingSet, assessment: ApiResult<Assessment>) {
    let next_step = "holdfast controls status";
    match assessment {
        Ok(assessed) => match [MeasureState::Failed, MeasureState::NoEvidence, MeasureState::Waiting]
            .map(|state| assessed.measures.iter().filter(|measure| measure.state == state).count())
        {
            [0, 0, 0] => findings.ok_if_empty("measures", "none fails or lacks evidence"),
            [failed, no_evidence, waiting] => findings.add(
                Warning,
                "measures",
                format!("{failed} fail, and {} lack evidence", no_evidence + waiting),
                next_step,
            ),
        },
        Err(problem) => findings.add(Unknown, "measures", problem, next_step),
    }
}

impl StatusChecker {
    pub(crate) fn register(self: &Arc<Self>, calls: &mut CallRegistry) {
        calls.register(self, |topic, _: Peer, machine::CheckMachine| async move { topic.check_machine().await });
        calls.register(self, |topic, _: Peer, region::CheckRegion| async move { Some(topic.check_region().await) });
        calls.register(&self.node, |node, _: Peer, consistency::ReadHashes| consistency::local_hashes(node));
        calls.register(&self.node, |node, _: Peer, region::ReadBackupCoverage| async move {
            Some(region::backup_coverage(&node))
        });
    }

    /// Returns the findings about the cluster, apart from the measures and deadlines, which depend on a login.
    pub async fn cluster_findings(&self) -> Vec<StatusFinding> {
        let mut findings = FindingSet::new(None);
        check_cluster(self, &mut findings).await;
        merge_findings(findings.items)
    }

    /// Returns the part of the findings that is about the data of this node and its region, and needs no real machine.
    pub async fn data_findings(&self) -> Vec<StatusFinding> {
        let mut findings = FindingSet::new(None);
        self.check_data(&mut findings).await;
        self.check_files(&mut findings);
        consistency::check(&self.node, &mut findings).await;
        merge_findings(findings.items)
    }

    async fn region_findings(&self, region: &Region, nodes: Vec<(&str, &MachineReport)>) -> Vec<Finding> {
        let mut findings = FindingSet::new(Some(&region.name));
        // Pick the node that can run the most tasks: one that is missing some settings would blame its region for that.
        let best = nodes
            .iter()
            .max_by_key(|(_, candidate)| candidate.applied.offers().values().filter(|can_run| **can_run).count());
        if let Some(best) = best.and_then(|(name, _)| region.nodes.iter().find(|candidate| candidate.name == *name))
            && let Ok(reported) = self.node.call(best.id, &region::CheckRegion).await
        {
            findings.items = reported;
            findings.add_fallback(Warning, &region::AREAS, TEXT_UNCHECKED, STEP_FINISH_UPGRADE);
        } else {
            findings.add_fallback(Unknown, &region::AREAS, TEXT_NO_RESPONSE, STEP_START_NODE);
        }
        machine::compare_settings(&mut findings, &nodes, self.node.control().settings_version());
        findings.items
    }

    fn check_changes(&self, findings: &mut FindingSet) {
        let control = self.node.control();
        let now_ms = self.node.now_ms();
        let proposals = control.proposals.values();
        let open = proposals.filter(|proposal| proposal.tenant == TenantId::PLATFORM && proposal.is_open(now_ms));
        let erasures = control.erasures.values().filter(|erasure| erasure.ended_ms.is_none());
        let counts = [("open proposals", open.count()), ("running erasures", erasures.count())];
        let counts =
            counts.into_iter().filter(|(_, count)| *count > 0).map(|(label, count)| format!("{label}: {count}"));
        for text in control.topology.running.iter().map(|change| format!("running: {}", change.title)).chain(counts) {
            findings.add(StatusLevel::Ok, "changes", text, "");
        }
        findings.ok_if_empty("changes", "none is running");
    }
}
