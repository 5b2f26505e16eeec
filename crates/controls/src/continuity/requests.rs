//! Handlers for the business impact analysis and its drills. Only the platform's staff may call them.

use super::records::{self, AppliedBia, DRILLS_PREFIX};
use super::{Continuity, comparison, drill};
use crate::signed_report;
use crate::types::{BiaDiff, BiaDifference, BiaFirewalls, BiaView, DrillList, DrillReport, NewBia, NewDrills};
use api::ApiResult;
use api::problem::{Problem, Violation};
use api::types::Requester;
use bia::{Bia, BiaError, Difference, Disruption};
use identity::Action;
use machine::command::WriteCondition;
use machine::control::platform::CONTINUITY;
use machine::draft::AuditDraft;
use model::TenantId;
use model::duration::HOUR_MS;
use model::limit::VALUE_BYTES_MAX;
use replica::platform::{put_operation, variant_name};
use std::collections::BTreeMap;
use store::records::recovery_point::ANALYSIS_KEY;

/// The most errors in a refusal. `holdfast bia lint` lists all.
const ERRORS_MAX: usize = 100;
/// The most differences in a response.
const DIFFERENCES_MAX: usize = 1_000;
/// The most scenarios whose drills are stored. Further ones are refused.
const SCENARIOS_MAX: usize = 100;
/// The time by which the clock of a drill's machine may be ahead.
const AHEAD_MS_MAX: u64 = HOUR_MS;

impl Continuity {
    /// Replaces the analysis by a complete one.
    pub(super) async fn apply(&self, requester: &Requester, request: NewBia) -> ApiResult<BiaView> {
        let node = &self.node;
        node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, "bia").await?;
        let by = requester.session.account().login.as_str().to_owned();
        let applied = AppliedBia { text: request.text, at_ms: node.world.clock.wall_ms(), by, is_binding: true };
        let bia = node
            .audit_if_rejected(requester, audit::Action::BiaApply, "bia".into(), validate_analysis(&applied))
            .await?;
        let resource = Some(format!("bia/{}", bia.sha256()));
        let draft = AuditDraft { resource, ..node.caller_draft(requester, audit::Action::BiaApply) };
        node.store_json(CONTINUITY, ANALYSIS_KEY.into(), WriteCondition::Always, &applied, draft).await?;
        self.to_view(applied, &bia)
    }

    pub(super) async fn show(&self, requester: &Requester) -> ApiResult<BiaView> {
        let (applied, bia) = self.read_audited(requester, "bia").await?.ok_or(Problem::not_found("analysis"))?;
        self.to_view(applied, &bia)
    }

    pub(super) async fn diff(&self, requester: &Requester) -> ApiResult<BiaDiff> {
        let (_, bia) = self.read_audited(requester, "bia/diff").await?.ok_or(Problem::not_found("analysis"))?;
        let mut differences = comparison::find_differences(&self.node, &bia, self.node.world.clock.wall_ms())?;
        let total = differences.len() as u64;
        differences.truncate(DIFFERENCES_MAX);
        self.node.audit_tenant_views(requester, "tables", comparison::affected_tenants(&differences)).await?;
        let to_view = |difference: Difference| BiaDifference {
            subject: variant_name(&difference.subject),
            name: difference.name,
            detail: difference.detail,
        };
        Ok(BiaDiff { differences: differences.into_iter().map(to_view).collect(), total })
    }

    pub(super) async fn firewalls(&self, requester: &Requester) -> ApiResult<BiaFirewalls> {
        let (_, bia) = self.read_audited(requester, "bia/firewalls").await?.ok_or(Problem::not_found("analysis"))?;
        let cluster = &self.node.cluster();
        let nodes = cluster.nodes().map(|(_, node)| (node.name.clone(), bia::firewall_rules(&bia, cluster, node)));
        Ok(BiaFirewalls { nodes: nodes.collect() })
    }

    pub(super) async fn list_drills(&self, requester: &Requester) -> ApiResult<DrillList> {
        let applied = self.read_audited(requester, "bia/drills").await?;
        self.drill_list(applied.as_ref().map(|(_, bia)| bia))
    }

    /// Stores the reports that are later than the stored ones of their scenarios.
    pub(super) async fn import_drills(&self, requester: &Requester, request: NewDrills) -> ApiResult<DrillList> {
        let node = &self.node;
        let action = audit::Action::DrillImport;
        node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, "bia/drills").await?;
        let newer =
            newer_reports(&node.control(), &request.reports, records::load_drills(node)?, node.world.clock.wall_ms());
        let newer = node.audit_if_rejected(requester, action.clone(), "bia/drills".into(), newer).await?;
        let mut operations = Vec::new();
        for (scenario, report) in &newer {
            let key = format!("{DRILLS_PREFIX}{scenario}");
            operations.push(put_operation(
                CONTINUITY,
                key.clone(),
                WriteCondition::Always,
                report,
                format!("bia/{key}"),
            )?);
        }
        if operations.is_empty() {
            node.audit_view(requester, "bia/drills").await?;
        } else {
            let draft = AuditDraft { resource: Some("bia/drills".into()), ..node.caller_draft(requester, action) };
            node.store_records(operations, draft).await?;
        }
        self.drill_list(records::load_applied(node)?.as_ref().map(|(_, bia)| bia))
    }

    /// Checks and audits a read, and returns the applied analysis.
    async fn read_audited(&self, requester: &Requester, resource: &str) -> ApiResult<Option<(AppliedBia, Bia)>> {
        self.node.authorize(requester, Action::ClusterRead, TenantId::PLATFORM, resource).await?;
        self.node.audit_view(requester, resource).await?;
        records::load_applied(&self.node)
    }

    fn to_view(&self, applied: AppliedBia, bia: &Bia) -> ApiResult<BiaView> {
        let now_ms = self.node.world.clock.wall_ms();
        Ok(BiaView {
            sha256: bia.sha256().to_owned(),
            applied_ms: applied.at_ms,
            applied_by: applied.by,
            text: applied.text,
            analysis: serde_json::to_value(bia).map_err(|_| Problem::Internal)?,
            plans: records::approved_plans(&self.node, bia, now_ms),
            nodes: comparison::analysis_by_node(&self.node, bia, now_ms)?,
        })
    }

    fn drill_list(&self, bia: Option<&Bia>) -> ApiResult<DrillList> {
        let reports = records::load_drills(&self.node)?;
        let mut untried: Vec<String> = Disruption::ALL.iter().map(Disruption::to_string).collect();
        untried.retain(|disruption| reports.iter().all(|report| report.disruption != *disruption));
        Ok(DrillList {
            drills: reports.into_iter().map(|report| drill::evaluate_drill(report, bia)).collect(),
            untried,
        })
    }
}

fn validate_analysis(applied: &AppliedBia) -> ApiResult<Bia> {
    let size_bytes = serde_json::to_vec(applied).map_err(|_| Problem::Internal)?.len();
    if size_bytes > VALUE_BYTES_MAX {
        let reason = format!("the analysis has {size_bytes} bytes, and the limit is {VALUE_BYTES_MAX}: shorten it");
        return Err(Problem::invalid("text", reason));
    }
    let violation = |error: BiaError| Violation { at: "text".into(), message: error.to_string() };
    records::lint(&applied.text)
        .map_err(|errors| Problem::Invalid { violations: errors.into_iter().take(ERRORS_MAX).map(violation).collect() })
}

/// Returns the latest of the given reports for each scenario. Leaves out reports that are not newer than the stored
/// report of their scenario.
fn newer_reports(
    control: &machine::control::ControlState,
    texts: &[String],
    stored: Vec<DrillReport>,
    now_ms: u64,
) -> ApiResult<BTreeMap<String, DrillReport>> {
    // The signed copy of a report replaces the plain one.
    let rank = |report: &DrillReport| {
        (report.at_ms, report.tester.as_ref().is_some_and(|id| signed_report::is_trusted(control, id)))
    };
    let mut latest: BTreeMap<_, _> = stored.iter().map(|report| (report.scenario.clone(), rank(report))).collect();
    let mut newer = BTreeMap::new();
    for (index, text) in texts.iter().enumerate() {
        let invalid = |reason: String| Problem::invalid(format!("reports[{index}]"), reason);
        let signer = signed_report::verify(control, text, "drill", now_ms).map_err(invalid)?;
        let (tester, binary_sha256) = signer.map(|signer| (signer.tester, signer.binary_sha256)).unzip();
        let report = DrillReport {
            tester,
            program: binary_sha256,
            ..drill::parse_drill_report(text.as_bytes()).map_err(invalid)?
        };
        if report.at_ms > now_ms + AHEAD_MS_MAX {
            return Err(invalid("time_s is in the future: check the clock of the drill's machine".into()));
        }
        // An unsigned report may replace a signed one only if it reports a failure.
        if report.passed
            && report.tester.is_none()
            && latest.get(&report.scenario).is_some_and(|(_, is_signed)| *is_signed)
        {
            return Err(invalid(
                "it would replace a signed report: the tester runs `holdfast releases sign` first".into(),
            ));
        }
        if latest.get(&report.scenario).is_none_or(|latest_rank| *latest_rank < rank(&report)) {
            latest.insert(report.scenario.clone(), rank(&report));
            newer.insert(report.scenario.clone(), report);
        }
        if latest.len() > SCENARIOS_MAX {
            return Err(invalid(format!("drills of at most {SCENARIOS_MAX} scenarios are kept: reuse a name")));
        }
    }
    Ok(newer)
}
