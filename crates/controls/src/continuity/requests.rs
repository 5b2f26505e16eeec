//! Handlers for the business impact analysis and its drills. Only the platform's staff may call them.

use super::stored::{self, Applied, DRILLS};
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
const FAULTS_MAX: usize = 100;
/// The most differences in a response.
const DIFFERENCES_MAX: usize = 1_000;
/// The most scenarios whose drills are stored. Further ones are refused.
const SCENARIOS_MAX: usize = 100;
/// The time by which the clock of a drill's machine may be ahead.
const AHEAD_MS_MAX: u64 = HOUR_MS;

impl Continuity {
    /// Replaces the analysis by a complete one.
    pub(super) async fn apply(&self, who: &Requester, request: NewBia) -> ApiResult<BiaView> {
        let node = &self.node;
        node.authorize(who, Action::ClusterManage, TenantId::PLATFORM, "bia").await?;
        let by = who.session.account().login.as_str().to_owned();
        let applied = Applied { text: request.text, at_ms: node.world.clock.wall_ms(), by, is_binding: true };
        let bia = node.audit_if_rejected(who, audit::Action::BiaApply, "bia".into(), checked(&applied)).await?;
        let resource = Some(format!("bia/{}", bia.sha256()));
        let draft = AuditDraft { resource, ..node.caller_draft(who, audit::Action::BiaApply) };
        node.store_json(CONTINUITY, ANALYSIS_KEY.into(), WriteCondition::Always, &applied, draft).await?;
        self.view(applied, &bia)
    }

    pub(super) async fn show(&self, who: &Requester) -> ApiResult<BiaView> {
        let (applied, bia) = self.read(who, "bia").await?.ok_or(Problem::not_found("analysis"))?;
        self.view(applied, &bia)
    }

    pub(super) async fn diff(&self, who: &Requester) -> ApiResult<BiaDiff> {
        let (_, bia) = self.read(who, "bia/diff").await?.ok_or(Problem::not_found("analysis"))?;
        let mut all = comparison::differences(&self.node, &bia, self.node.world.clock.wall_ms())?;
        let total = all.len() as u64;
        all.truncate(DIFFERENCES_MAX);
        self.node.audit_tenant_views(who, "tables", comparison::tenants_of(&all)).await?;
        let view =
            |one: Difference| BiaDifference { subject: variant_name(&one.subject), name: one.name, detail: one.detail };
        Ok(BiaDiff { differences: all.into_iter().map(view).collect(), total })
    }

    pub(super) async fn firewalls(&self, who: &Requester) -> ApiResult<BiaFirewalls> {
        let (_, bia) = self.read(who, "bia/firewalls").await?.ok_or(Problem::not_found("analysis"))?;
        let cluster = &self.node.cluster();
        let nodes = cluster.nodes().map(|(_, node)| (node.name.clone(), bia::firewall_rules(&bia, cluster, node)));
        Ok(BiaFirewalls { nodes: nodes.collect() })
    }

    pub(super) async fn drills(&self, who: &Requester) -> ApiResult<DrillList> {
        let applied = self.read(who, "bia/drills").await?;
        self.drill_list(applied.as_ref().map(|(_, bia)| bia))
    }

    /// Stores the reports that are later than the stored ones of their scenarios.
    pub(super) async fn import(&self, who: &Requester, request: NewDrills) -> ApiResult<DrillList> {
        let node = &self.node;
        let action = audit::Action::DrillImport;
        node.authorize(who, Action::ClusterManage, TenantId::PLATFORM, "bia/drills").await?;
        let newer = newer(&node.control(), &request.reports, stored::drills(node)?, node.world.clock.wall_ms());
        let newer = node.audit_if_rejected(who, action.clone(), "bia/drills".into(), newer).await?;
        let mut operations = Vec::new();
        for (scenario, report) in &newer {
            let key = format!("{DRILLS}{scenario}");
            operations.push(put_operation(
                CONTINUITY,
                key.clone(),
                WriteCondition::Always,
                report,
                format!("bia/{key}"),
            )?);
        }
        if operations.is_empty() {
            node.audit_view(who, "bia/drills").await?;
        } else {
            let draft = AuditDraft { resource: Some("bia/drills".into()), ..node.caller_draft(who, action) };
            node.store_records(operations, draft).await?;
        }
        self.drill_list(stored::applied(node)?.as_ref().map(|(_, bia)| bia))
    }

    /// Checks and audits a read, and returns the applied analysis.
    async fn read(&self, who: &Requester, resource: &str) -> ApiResult<Option<(Applied, Bia)>> {
        self.node.authorize(who, Action::ClusterRead, TenantId::PLATFORM, resource).await?;
        self.node.audit_view(who, resource).await?;
        stored::applied(&self.node)
    }

    fn view(&self, applied: Applied, bia: &Bia) -> ApiResult<BiaView> {
        let now_ms = self.node.world.clock.wall_ms();
        Ok(BiaView {
            sha256: bia.sha256().to_owned(),
            applied_ms: applied.at_ms,
            applied_by: applied.by,
            text: applied.text,
            analysis: serde_json::to_value(bia).map_err(|_| Problem::Internal)?,
            plans: stored::plans(&self.node, bia, now_ms),
            nodes: comparison::in_use(&self.node, bia, now_ms)?,
        })
    }

    fn drill_list(&self, bia: Option<&Bia>) -> ApiResult<DrillList> {
        let reports = stored::drills(&self.node)?;
        let mut untried: Vec<String> = Disruption::ALL.iter().map(Disruption::to_string).collect();
        untried.retain(|disruption| reports.iter().all(|report| report.disruption != *disruption));
        Ok(DrillList { drills: reports.into_iter().map(|report| drill::judged(report, bia)).collect(), untried })
    }
}

fn checked(applied: &Applied) -> ApiResult<Bia> {
    let size_bytes = serde_json::to_vec(applied).map_err(|_| Problem::Internal)?.len();
    if size_bytes > VALUE_BYTES_MAX {
        let why = format!("the analysis has {size_bytes} bytes, and the limit is {VALUE_BYTES_MAX}: shorten it");
        return Err(Problem::invalid("text", why));
    }
    let violation = |error: BiaError| Violation { at: "text".into(), message: error.to_string() };
    stored::lint(&applied.text)
        .map_err(|errors| Problem::Invalid { violations: errors.into_iter().take(FAULTS_MAX).map(violation).collect() })
}

/// Returns the latest of the given reports by scenario, without those that are stored or older than the stored one.
fn newer(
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
        let invalid = |why: String| Problem::invalid(format!("reports[{index}]"), why);
        let origin = signed_report::verify(control, text, "drill", now_ms).map_err(invalid)?;
        let (tester, program) = origin.map(|origin| (origin.tester, origin.program)).unzip();
        let report = DrillReport { tester, program, ..drill::parse_drill_report(text.as_bytes()).map_err(invalid)? };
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
        if latest.get(&report.scenario).is_none_or(|known| *known < rank(&report)) {
            latest.insert(report.scenario.clone(), rank(&report));
            newer.insert(report.scenario.clone(), report);
        }
        if latest.len() > SCENARIOS_MAX {
            return Err(invalid(format!("drills of at most {SCENARIOS_MAX} scenarios are kept: reuse a name")));
        }
    }
    Ok(newer)
}
