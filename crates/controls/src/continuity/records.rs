//! The records of continuity: the applied analysis, the report of each node, and the latest drill of each scenario.

use crate::catalogue;
use crate::condition::established_nodes;
use crate::types::DrillReport;
use api::ApiResult;
use api::problem::Problem;
use backup::schedule::objectives::RecoveryObjectives;
use bia::{Bia, BiaError, ContinuityClass, Disruption, Listener};
use machine::command::WriteCondition;
use machine::control::platform::CONTINUITY;
use machine::draft::AuditDraft;
use model::duration::DAY_MS;
use model::register::{EntryContent, kind, safeguard, split_list};
use model::{Tenant, TenantId};
use replica::Node;
use replica::audit_log::record::platform_draft;
use replica::observation::REFRESH_INTERVAL_MS;
use replica::problems::internal_problem;
use serde::{Deserialize, Serialize};
use store::records::recovery_point::{ANALYSIS_KEY, AppliedAnalysis};

pub(super) const DRILLS_PREFIX: &str = "drills/";
/// The age from which a node's report no longer counts.
const REPORT_AGE_MS_MAX: u64 = DAY_MS;

#[derive(Serialize, Deserialize)]
pub(super) struct AppliedBia {
    pub text: String,
    pub at_ms: u64,
    pub by: String,
    /// See [`AppliedAnalysis::is_binding`].
    #[serde(default)]
    pub is_binding: bool,
}

/// The facts that only a node itself knows.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct NodeReport {
    pub listeners: Vec<Listener>,
    /// The SHA-256 of the analysis in its configuration.
    pub sha256: String,
    pub recovery_points: [[u64; 2]; ContinuityClass::COUNT],
    /// Whether its configuration names that analysis; `None` from an earlier release, which follows no applied one.
    #[serde(default)]
    pub is_named: Option<bool>,
    /// See [`backup::test_restore::machine_id`].
    #[serde(default)]
    pub machine: Option<String>,
    pub at_ms: u64,
}

/// Parses an analysis that must be complete, and name only measures of the catalogue.
///
/// # Errors
/// All errors, by line.
pub fn lint(text: &str) -> Result<Bia, Vec<BiaError>> {
    bia::lint(text, |id| catalogue::find_measure(id).is_some())
}

pub(super) fn load_applied(node: &Node) -> ApiResult<Option<(AppliedBia, Bia)>> {
    let Some((_, applied)) = node.json_record::<AppliedBia>(CONTINUITY, ANALYSIS_KEY)? else { return Ok(None) };
    let bia =
        Bia::parse(&applied.text).map_err(|error| internal_problem("the applied analysis cannot be read", &error))?;
    Ok(Some((applied, bia)))
}

/// Returns the ids of the approved and valid plans that name an analysis.
pub(super) fn approved_plans(node: &Node, bia: &Bia, now_ms: u64) -> Vec<String> {
    let control = node.control();
    let valid = control.register(TenantId::PLATFORM).open_entries(kind::PLAN).filter(|plan| plan.is_valid(now_ms));
    let matching =
        valid.filter(|plan| plan.approved_by.is_some() && plan.field("bia").eq_ignore_ascii_case(bia.sha256()));
    matching.map(|plan| plan.content.id.clone()).collect()
}

/// Refuses a plan that does not name the applied analysis, the recovery point safeguard if no analysis is applied, and
/// an agreement that does not cover the backups.
pub fn check_entry(node: &Node, content: &EntryContent) -> ApiResult<()> {
    if content.kind == kind::SAFEGUARD && content.id == safeguard::RECOVERY_POINT && load_applied(node)?.is_none() {
        let reason =
            "the limit comes from a business impact analysis: the platform runs `holdfast bia apply FILE` first";
        return Err(Problem::invalid("id", reason));
    }
    if content.kind == kind::AGREEMENT && node.control().safeguard(TenantId::PLATFORM, safeguard::RETENTION).is_some() {
        return check_backups(node, content);
    }
    if content.kind != kind::PLAN {
        return Ok(());
    }
    let named_sha256 = content.fields.get("bia").map_or("", String::as_str);
    let reason = match load_applied(node)? {
        Some((_, bia)) if named_sha256.eq_ignore_ascii_case(bia.sha256()) => return Ok(()),
        Some((_, bia)) => format!("a plan is based on the applied business impact analysis: write {}", bia.sha256()),
        None => "a plan is based on a business impact analysis: run `holdfast bia apply FILE` first".to_owned(),
    };
    Err(Problem::invalid("fields.bia", reason))
}

/// Refuses an agreement that does not name the recipient and purpose of its regions' backups, because a backup contains
/// all tenants of its region.
fn check_backups(node: &Node, agreement: &EntryContent) -> ApiResult<()> {
    let control = node.control();
    let list = |name: &str| split_list(agreement.fields.get(name).map_or("", String::as_str));
    for region in list("regions") {
        let Some(id) = backup::schedule::recipient::observed_recipient(node, region) else { continue };
        let purpose = control.recipient(TenantId::PLATFORM, &id).map_or("", |recipient| recipient.purpose());
        if list("recipients").all(|item| item != id) || list("purposes").all(|item| item != purpose) {
            let reason = format!("the backups of {region} go to '{id}' for the purpose '{purpose}': name both");
            return Err(Problem::invalid("fields.recipients", reason));
        }
    }
    Ok(())
}

pub(super) fn load_drills(node: &Node) -> ApiResult<Vec<DrillReport>> {
    Ok(node.json_records::<DrillReport>(CONTINUITY, DRILLS_PREFIX)?.into_iter().map(|(_, _, report)| report).collect())
}

/// Returns the name of each node that neither joins nor leaves, with its report if that is recent enough.
pub(super) fn load_node_reports(node: &Node, now_ms: u64) -> ApiResult<Vec<(String, Option<NodeReport>)>> {
    let mut reports = Vec::new();
    for member in established_nodes(&node.topology()) {
        let report = load_node_report(node, &member.name)?;
        reports.push((
            member.name.clone(),
            report.filter(|report| now_ms.saturating_sub(report.at_ms) < REPORT_AGE_MS_MAX),
        ));
    }
    Ok(reports)
}

/// Returns whether anything reads the reports of nodes. Until then they write none.
pub fn needs_node_reports(node: &Node) -> bool {
    node.has_probes() || matches!(node.json_record::<serde::de::IgnoredAny>(CONTINUITY, ANALYSIS_KEY), Ok(Some(_)))
}

/// Stores this node's listeners and the analysis of its configuration, unless an identical report was stored a short
/// time ago.
pub async fn publish_node_report(
    node: &Node,
    listeners: Vec<Listener>,
    objectives: &RecoveryObjectives,
) -> ApiResult<()> {
    let bia = objectives.configured();
    let is_named = Some(objectives.has_configured_file());
    let name = &node.local.name;
    let at_ms = node.world.clock.wall_ms();
    let sha256 = bia.sha256().to_owned();
    let recovery_points = bia.recovery_points();
    let report =
        NodeReport { listeners, sha256, recovery_points, is_named, machine: backup::test_restore::machine_id(), at_ms };
    let recent = load_node_report(node, name)?.filter(|stored| at_ms.abs_diff(stored.at_ms) < REFRESH_INTERVAL_MS);
    if recent.is_some_and(|stored| NodeReport { at_ms, ..stored } == report) {
        return Ok(());
    }
    let draft = platform_draft(node, audit::Action::ControlObserve, format!("nodes/{name}/listeners"));
    let draft = AuditDraft { user: None, ..draft };
    node.store_json(CONTINUITY, format!("nodes/{name}"), WriteCondition::Always, &report, draft).await
}

/// Returns whether a node has reported that it runs on this machine.
pub(crate) fn machine_has_node(node: &Node, machine: &str) -> bool {
    node.cluster().nodes().any(
        |(_, member)| matches!(load_node_report(node, &member.name), Ok(Some(report)) if report.machine.as_deref() == Some(machine)),
    )
}

/// Returns the applied analysis.
pub fn applied_analysis(node: &Node) -> Option<Bia> {
    Some(load_applied(node).ok()??.1)
}

/// Returns the enforced limit of a tenant that has chosen one, and the strictest target of its class and assets, in
/// milliseconds.
pub(crate) fn limit_and_target_ms(node: &Node, tenant: &Tenant) -> Option<(u64, u64)> {
    let (applied, bia) = load_applied(node).ok()??;
    let target_ms = bia.strictest_rpo_ms(&[tenant], Disruption::RegionDestroyed)?;
    Some((AppliedAnalysis { bia, is_binding: applied.is_binding }.rpo_limit_ms(tenant), target_ms))
}

fn load_node_report(node: &Node, name: &str) -> ApiResult<Option<NodeReport>> {
    Ok(node.json_record::<NodeReport>(CONTINUITY, &format!("nodes/{name}"))?.map(|(_, report)| report))
}
