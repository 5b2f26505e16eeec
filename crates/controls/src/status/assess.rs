//! The current state of all measures, for the whole cluster or for one tenant.
//!
//! A tenant's assessment names no other tenant, and none of the provider's people or entries.

use super::Assessor;
use super::outcome::{self, CheckOutcome, format_day};
use super::plan::{self, PLAN, PlannedCheck, PlannedMeasure};
use super::round::AssessmentRound;
use crate::catalogue::{Measure, MeasureCheck};
use crate::condition::Finding;
use crate::registers::kinds;
use crate::types::{Assessment, CheckKind, CheckState, CheckView, MeasureException, MeasureState, MeasureView};
use crate::{probes, releases};
use api::ApiResult;
use model::duration::DAY_MS;
use model::{Tenant, TenantId, UserId};

const SET_UP_REMEDY: &str = "The platform's administrator sets the probes up: `holdfast controls setup`.";
const SCAN_REMEDY: &str =
    "; mends the findings, and imports a new scan: `holdfast registers import vulnerability FILE --server ID`";
/// The name of the provider's people in a tenant's assessment.
const PROVIDER: &str = "the provider";

impl Assessor {
    /// Assesses all measures for a tenant, or for the cluster with all its customers. The latter is CPU-bound, so run
    /// it on a blocking thread.
    pub fn assess(&self, tenant: Option<&Tenant>) -> ApiResult<Assessment> {
        let control = self.node.control();
        let round = AssessmentRound::new(&self.node, &control)?;
        let tenants = tenant.map_or_else(|| round.customers(), |tenant| vec![tenant]);
        let run_check = |planned_check: &PlannedCheck| {
            let (shared, per_tenant) = match tenant {
                Some(tenant) => (
                    round.run_shared(planned_check).map(CheckOutcome::into_public),
                    round.run_for_tenant(planned_check, tenant),
                ),
                None => (round.run_shared(planned_check), round.run_for_tenants(planned_check, &tenants, |_, _| {})),
            };
            per_tenant
                .into_iter()
                .chain(shared)
                .reduce(CheckOutcome::combine)
                .unwrap_or_else(|| Finding::missing("no result").into())
        };
        let outcomes: Vec<CheckOutcome> = PLAN.checks.iter().map(run_check).collect();
        // Conditions read registers too, so any such entry marks the whole assessment.
        let has_sample =
            |id: TenantId| control.register(id).entries().any(|entry| entry.is_open() && entry.content.is_sample);
        Ok(Assessment {
            cluster: self.node.cluster().name.clone(),
            tenant: tenant.map(|tenant| tenant.name.clone()),
            at_ms: round.ctx.now_ms,
            sample: has_sample(TenantId::PLATFORM) || tenants.iter().any(|tenant| has_sample(tenant.id)),
            measures: PLAN.measures.iter().map(|planned| measure_view(&round, planned, &outcomes, tenant)).collect(),
        })
    }
}

fn measure_view(
    round: &AssessmentRound<'_>,
    planned: &PlannedMeasure,
    outcomes: &[CheckOutcome],
    tenant: Option<&Tenant>,
) -> MeasureView {
    let measure = planned.measure;
    let is_observed = round.ctx.control.probe_tenant.is_some();
    let view = |(check, index): (&MeasureCheck, &usize)| {
        check_view(check, &PLAN.checks[*index], &outcomes[*index], is_observed)
    };
    let checks: Vec<CheckView> = measure.checks.iter().zip(&planned.check_indexes).map(view).collect();
    let worst = checks.iter().map(|check| check.state).max().unwrap_or(CheckState::Missing);
    let (exception_state, exception) = find_exception(round, measure, tenant).unzip();
    let state = exception_state.unwrap_or_else(|| outcome::measure_state(measure, worst));
    let remedy = match (&exception, &measure.waits_for) {
        (Some(exception), _) => {
            Some(format!("The exception ends on {}: decide again.", format_day(exception.until_ms)))
        }
        (None, Some(feature)) if state == MeasureState::Waiting => Some(format!("This version lacks it: {feature}")),
        _ => checks.iter().find(|check| check.state == worst).and_then(|check| check.next.clone()),
    };
    MeasureView {
        id: measure.id.clone(),
        section: planned.section.title.clone(),
        title: measure.title.clone(),
        text: measure.text.clone(),
        carried_by: measure.carried_by.clone(),
        class: measure.class,
        lowered: measure.lowered.clone(),
        waits_for: measure.waits_for.clone(),
        owner: measure.owner.clone(),
        freshness_ms: measure.freshness_ms,
        iso: measure.iso.clone(),
        gdpr: measure.gdpr.clone(),
        state,
        in_part: state == MeasureState::Satisfied && measure.lowered.is_some(),
        next: remedy,
        exception,
        checks,
    }
}

/// Returns the tenant's own exception, or else the platform's.
fn find_exception(
    round: &AssessmentRound<'_>,
    measure: &Measure,
    tenant: Option<&Tenant>,
) -> Option<(MeasureState, MeasureException)> {
    let tenant_exception = tenant.and_then(|tenant| round.exception(measure, tenant.id));
    let (state, entry) = tenant_exception.or_else(|| round.exception(measure, TenantId::PLATFORM))?;
    let login = |user: Option<UserId>| {
        let account = user.and_then(|user| round.ctx.control.users.get(&user));
        let visible = account.filter(|account| tenant.is_none_or(|tenant| tenant.id == account.tenant));
        visible.map_or(PROVIDER, |account| account.login.as_str()).to_owned()
    };
    let reason = entry.field("reason").to_owned();
    let until_ms = entry.content.expires_ms?;
    Some((state, MeasureException { reason, author: login(entry.by), approver: login(entry.approved_by), until_ms }))
}

fn check_view(
    check: &MeasureCheck,
    planned_check: &PlannedCheck,
    outcome: &CheckOutcome,
    is_observed: bool,
) -> CheckView {
    let (kind, claim, remedy) = match check {
        MeasureCheck::Probe { probe } => {
            let tries = probes::find_probe(probe).map(|probe| probe.tries.to_string()).unwrap_or_default();
            let remedy = match outcome.state {
                CheckState::Failed => "Treat it as a breach: find out why the violation got through, and mend that.",
                _ => "Run `holdfast controls probe` in each region, and mend what keeps it from a result.",
            };
            (CheckKind::Probe, tries, if is_observed { remedy } else { SET_UP_REMEDY }.to_owned())
        }
        MeasureCheck::Observed { holds: claim, next: remedy, .. } => (
            CheckKind::Observation,
            claim.clone(),
            if is_observed { remedy.as_str() } else { SET_UP_REMEDY }.to_owned(),
        ),
        MeasureCheck::Condition { .. } => {
            let (claim, remedy) =
                planned_check.condition.map_or(("", ""), |condition| (condition.claim, condition.remedy));
            let remedy = releases::conditions::specific_remedy(&outcome.detail).unwrap_or(remedy);
            (CheckKind::Observation, claim.to_owned(), remedy.to_owned())
        }
        MeasureCheck::Register { register, only, topic, acknowledged, of_tenants } => {
            let fields: String = only.iter().map(|(field, value)| format!(" {field}={value}")).collect();
            let owner = if *of_tenants { "tenant" } else { "platform" };
            let with = if only.is_empty() { "" } else { " with" };
            let mut claim = format!("The {owner} has an entry `{register}`{with}{fields}, and each is valid");
            let mut remedy = format!("The {owner} adds or renews it: `holdfast registers put {register} ID{fields} …`");
            if kinds::find_kind(register).is_some_and(|kind| kind.is_document) {
                claim.push_str(", names its document");
                remedy = remedy.replace(" …`", " sha256=file:DOCUMENT …`");
            }
            if let Some(topic) = topic {
                let known_topic = kinds::find_kind(register).and_then(|kind| kind.topic(topic));
                let days = planned_check
                    .freshness_ms
                    .min(known_topic.map_or(u64::MAX, |topic| topic.freshness_ms))
                    .div_ceil(DAY_MS);
                claim.push_str(&format!(", with evidence of `{topic}` from the last {days} days"));
                remedy.push_str(&match topic.as_str() {
                    kinds::SCAN => SCAN_REMEDY.to_owned(),
                    kinds::ENTRY_REVIEW => "; signs its visits: `holdfast sites review ID`".to_owned(),
                    _ => format!("; attests it: `holdfast registers attest {register} ID {topic}`"),
                });
            }
            if *acknowledged {
                claim.push_str(", and acknowledged by everybody");
                remedy.push_str(&format!("; everybody runs `holdfast registers acknowledge {register} ID`"));
            }
            (CheckKind::Attestation, format!("{claim}."), format!("{remedy}."))
        }
    };
    CheckView {
        name: plan::check_name(check),
        kind,
        holds: claim,
        state: outcome.state,
        detail: outcome.detail.clone(),
        at_ms: outcome.at_ms,
        next: (outcome.state != CheckState::Passed).then_some(remedy),
        sample: outcome.is_sample,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vulnerability_scan_check_displays_effective_maximum_scan_age() {
        let check = PLAN
            .checks
            .iter()
            .find(|planned_check| plan::check_name(planned_check.check) == "server/vulnerability-scan")
            .unwrap()
            .check;
        for (days, stated) in [(92, "last 7 days"), (3, "last 3 days")] {
            let planned_check =
                PlannedCheck { key: String::new(), check, freshness_ms: days * DAY_MS, condition: None };
            let view = check_view(check, &planned_check, &Finding::missing("").into(), true);
            assert!(view.holds.contains(stated) && view.next.unwrap().contains("registers import"), "{}", view.holds);
        }
    }
}
