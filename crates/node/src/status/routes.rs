//! The route of the status: the findings of all nodes and regions, and the deadlines.

use super::finding::{Finding, Findings, merge};
use super::machine::{self, Machine};
use super::{Examiner, agreement, region};
use crate::settings::nodes::ask_all;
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

const DEADLINES: &str = "deadlines";
const UPGRADE: &str = "upgrade";
const SILENT: &str = "no response";
const START: &str = "start the node, or finish the upgrade";
/// An area that is missing from a response is a warning, like the upgrade itself, so that the exit code does not
/// change.
const UNCHECKED: &str = "the previous release does not check this";
const FINISH: &str = "finish the upgrade";

pub fn router() -> OpenApiRouter<Arc<Examiner>> {
    OpenApiRouter::new().routes(routes!(status_report))
}

/// Get the state of all regions at a glance, and the deadlines
///
/// Anything that could not be asked is `unknown`. Only the platform's administrators, SOC and auditors get the state of
/// the cluster. Administrators and auditors get the deadlines of their tenant, and every account its own.
#[utoipa::path(get, path = "/v1/status", tag = "cluster", responses((status = 200, body = StatusReport)))]
async fn status_report(topic: State<Examiner>, who: Requester, _: NoQuery) -> ApiResult<Response> {
    let node = &topic.node;
    let mut found = Findings::about(None);
    let mut scope = if deadlines::sees_all_deadlines(node, &who) { StatusScope::Tenant } else { StatusScope::Own };
    let lines = if node.capability(&who.session).check_tenant(Action::ClusterRead, TenantId::PLATFORM).is_ok() {
        node.authorize(&who, Action::ClusterRead, TenantId::PLATFORM, "status").await?;
        scope = StatusScope::Cluster;
        // A region without a quorum cannot audit the read, and its state is needed most then.
        let assessment = session_assessment(&topic.assessor, &who);
        let lines = deadlines::deadline_lines(node, &who);
        let ((), assessment, lines) = join3(examine(&topic, &mut found), assessment, lines).await;
        measures(&mut found, assessment);
        lines
            .inspect_err(|problem| found.add(Unknown, DEADLINES, problem, "holdfast cluster status"))
            .unwrap_or_default()
    } else {
        // A monitor of the platform that has lost its role must not turn green.
        let level = if who.session.tenant() == TenantId::PLATFORM { Unknown } else { StatusLevel::Ok };
        let whose = if scope == StatusScope::Tenant { "your tenant's" } else { "your own" };
        let text = format!("only {whose} deadlines: this login may not examine the cluster");
        found.add(level, "scope", text, "for the cluster, use a login with the role platform-admin, soc or auditor");
        deadlines::deadline_lines(node, &who).await?
    };
    if lines.is_empty() {
        found.otherwise_well(DEADLINES, format!("nothing is due within {} days", deadlines::WARNING_DAYS));
    }
    let mut findings = merge(found.all);
    findings.extend(lines.into_iter().map(|DeadlineLine { kind, text, due_ms, is_urgent, command: next }| {
        StatusFinding {
            level: if is_urgent { Warning } else { StatusLevel::Ok },
            area: DEADLINES.into(),
            places: Vec::new(),
            text,
            next,
            due_ms: Some(due_ms),
            kind: Some(kind.into()),
        }
    }));
    findings.sort_by_key(|one| one.level);
    let level = findings.first().map_or(Unknown, |worst| worst.level);
    json(StatusCode::OK, &StatusReport { cluster: node.cluster().name.clone(), level, scope, findings })
}

/// Queries all nodes and regions, and adds the findings about the cluster.
async fn examine(topic: &Examiner, found: &mut Findings) {
    let node = &*topic.node;
    let machines = ask_all(node, &machine::Examine);
    let mismatches = node.world.link.find_version_mismatches();
    let (machines, mismatches, ()) = join3(machines, mismatches, agreement::examine(node, found)).await;
    mismatches.iter().for_each(|why| found.add(Critical, UPGRADE, why, "see 'Upgrades' in the manual"));
    let cluster = node.cluster();
    let awaited = feature_version::nodes_pending_upgrade(node);
    let mut asked = Vec::new();
    if !awaited.is_empty() {
        let next = "upgrade them; the last one ends the way back to the old release";
        found.add(Warning, UPGRADE, format!("under way; not upgraded yet: {}", awaited.join(", ")), next);
    }
    for region in &cluster.regions {
        let members = machines.iter().filter(|(of, ..)| *of == region.name);
        let reports = members.filter_map(|(_, name, one)| Some((name.as_str(), one.as_ref()?))).collect();
        asked.push(topic.ask_region(region, reports));
    }
    found.all.extend(join_all(asked).await.into_iter().flatten());
    for (_, name, machine) in &machines {
        let mut own = Findings::about(Some(name));
        match machine {
            Some(machine) => {
                own.all.clone_from(&machine.findings);
                own.otherwise(Warning, &machine::NEW_AREAS, UNCHECKED, FINISH);
            }
            None => own.otherwise(Unknown, &machine::AREAS, SILENT, START),
        }
        found.all.append(&mut own.all);
    }
    let all_respond = machines.iter().all(|(.., one)| one.is_some());
    if all_respond {
        found.otherwise_well("nodes", format!("all {} respond", machines.len()));
    }
    if !node.control().is_healing_enabled() {
        let level = if all_respond { StatusLevel::Ok } else { Warning };
        found.add(
            level,
            "nodes",
            "healing is off: a dead node's copies are not rebuilt",
            "holdfast cluster healing on",
        );
    }
    let control = node.control();
    let off = Vec::from_iter(
        safeguard::SAFE_DEFAULTS.into_iter().filter(|name| !control.is_bound_by_safeguard(TenantId::PLATFORM, name)),
    );
    if !off.is_empty() {
        found.add(StatusLevel::Ok, "safeguards", format!("these safeguards are off: {}", off.join(", ")), "");
    }
    match control.settings_version() {
        0 => found.otherwise_well("settings", "the nodes' own files agree in each region"),
        version => found.otherwise_well("settings", format!("all nodes run version {version}")),
    }
    topic.changes(found);
    topic.healing(found);
}

fn measures(found: &mut Findings, assessment: ApiResult<Assessment>) {
    let next = "holdfast controls status";
    match assessment {
        Ok(all) => match [MeasureState::Failed, MeasureState::NoEvidence, MeasureState::Waiting]
            .map(|state| all.measures.iter().filter(|one| one.state == state).count())
        {
            [0, 0, 0] => found.otherwise_well("measures", "none fails or lacks evidence"),
            [failed, lacking, waiting] => {
                found.add(Warning, "measures", format!("{failed} fail, and {} lack evidence", lacking + waiting), next)
            }
        },
        Err(problem) => found.add(Unknown, "measures", problem, next),
    }
}

impl Examiner {
    pub(crate) fn register(self: &Arc<Self>, calls: &mut CallRegistry) {
        calls.register(self, |topic, _: Peer, machine::Examine| async move { topic.machine().await });
        calls.register(self, |topic, _: Peer, region::Examine| async move { Some(topic.region().await) });
        calls.register(&self.node, |node, _: Peer, agreement::ReadHashes| agreement::hashes(node));
        calls.register(&self.node, |node, _: Peer, region::ReadCoverage| async move { Some(region::coverage(&node)) });
    }

    /// Returns the findings about the cluster, apart from the measures and deadlines, which depend on a login.
    pub async fn findings(&self) -> Vec<StatusFinding> {
        let mut found = Findings::about(None);
        examine(self, &mut found).await;
        merge(found.all)
    }

    /// Returns the part of the findings that is about the data of this node and its region, and needs no real machine.
    pub async fn data_findings(&self) -> Vec<StatusFinding> {
        let mut found = Findings::about(None);
        self.data(&mut found).await;
        self.files(&mut found);
        agreement::examine(&self.node, &mut found).await;
        merge(found.all)
    }

    async fn ask_region(&self, region: &Region, nodes: Vec<(&str, &Machine)>) -> Vec<Finding> {
        let mut found = Findings::about(Some(&region.name));
        // Pick the node that can run the most tasks: one that is missing some settings would blame its region for that.
        let best = nodes.iter().max_by_key(|(_, one)| one.applied.offers().values().filter(|fits| **fits).count());
        if let Some(best) = best.and_then(|(name, _)| region.nodes.iter().find(|one| one.name == *name))
            && let Ok(findings) = self.node.call(best.id, &region::Examine).await
        {
            found.all = findings;
            found.otherwise(Warning, &region::AREAS, UNCHECKED, FINISH);
        } else {
            found.otherwise(Unknown, &region::AREAS, SILENT, START);
        }
        machine::compare(&mut found, &nodes, self.node.control().settings_version());
        found.all
    }

    fn changes(&self, found: &mut Findings) {
        let control = self.node.control();
        let now_ms = self.node.now_ms();
        let proposals = control.proposals.values();
        let open = proposals.filter(|proposal| proposal.tenant == TenantId::PLATFORM && proposal.is_open(now_ms));
        let erasures = control.erasures.values().filter(|erasure| erasure.ended_ms.is_none());
        let counts = [("open proposals", open.count()), ("running erasures", erasures.count())];
        let counts = counts.into_iter().filter(|(_, count)| *count > 0).map(|(what, count)| format!("{what}: {count}"));
        for text in control.topology.running.iter().map(|running| format!("running: {}", running.title)).chain(counts) {
            found.add(StatusLevel::Ok, "changes", text, "");
        }
        found.otherwise_well("changes", "none is running");
    }
}
