//! The current state of all measures, for the whole cluster or for one tenant.
//!
//! A tenant's assessment names no other tenant, and none of the provider's people or entries.

use super::Assessor;
use super::outcome::{self, Outcome, day};
use super::plan::{self, Item, PLAN, Planned};
use super::round::Round;
use crate::catalogue::{Check, Measure};
use crate::condition::Finding;
use crate::registers::kinds;
use crate::types::{Assessment, CheckKind, CheckState, CheckView, MeasureException, MeasureState, MeasureView};
use crate::{probes, releases};
use api::ApiResult;
use model::duration::DAY_MS;
use model::{Tenant, TenantId, UserId};

const SET_UP: &str = "The platform's administrator sets the probes up: `holdfast controls setup`.";
const SCAN_STEP: &str =
    "; mends the findings, and imports a new scan: `holdfast registers import vulnerability FILE --server ID`";
/// The name of the provider's people in a tenant's assessment.
const PROVIDER: &str = "the provider";

impl Assessor {
    /// Assesses all measures for a tenant, or for the cluster with all its customers. The latter is CPU-bound, so run
    /// it on a blocking thread.
    pub fn assess(&self, tenant: Option<&Tenant>) -> ApiResult<Assessment> {
        let control = self.node.control();
        let round = Round::new(&self.node, &control)?;
        let tenants = tenant.map_or_else(|| round.customers(), |tenant| vec![tenant]);
        let run = |item: &Item| {
            let (shared, own) = match tenant {
                Some(tenant) => (round.shared(item).map(Outcome::public), round.own(item, tenant)),
                None => (round.shared(item), round.of_all(item, &tenants, |_, _| {})),
            };
            own.into_iter().chain(shared).reduce(Outcome::and).unwrap_or_else(|| Finding::missing("no result").into())
        };
        let outcomes: Vec<Outcome> = PLAN.items.iter().map(run).collect();
        // Conditions read registers too, so any such entry marks the whole assessment.
        let has_sample =
            |id: TenantId| control.register(id).entries().any(|one| one.is_open() && one.content.is_sample);
        Ok(Assessment {
            cluster: self.node.cluster().name.clone(),
            tenant: tenant.map(|tenant| tenant.name.clone()),
            at_ms: round.facts.now_ms,
            sample: has_sample(TenantId::PLATFORM) || tenants.iter().any(|tenant| has_sample(tenant.id)),
            measures: PLAN.measures.iter().map(|planned| measure_view(&round, planned, &outcomes, tenant)).collect(),
        })
    }
}

fn measure_view(round: &Round<'_>, planned: &Planned, outcomes: &[Outcome], tenant: Option<&Tenant>) -> MeasureView {
    let measure = planned.measure;
    let is_observed = round.facts.control.probe_tenant.is_some();
    let view =
        |(check, place): (&Check, &usize)| check_view(check, &PLAN.items[*place], &outcomes[*place], is_observed);
    let checks: Vec<CheckView> = measure.checks.iter().zip(&planned.items).map(view).collect();
    let worst = checks.iter().map(|check| check.state).max().unwrap_or(CheckState::Missing);
    let (excepted, exception) = exception(round, measure, tenant).unzip();
    let state = excepted.unwrap_or_else(|| outcome::state(measure, worst));
    let next = match (&exception, &measure.waits_for) {
        (Some(exception), _) => Some(format!("The exception ends on {}: decide again.", day(exception.until_ms))),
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
        next,
        exception,
        checks,
    }
}

/// Returns the tenant's own exception, or else the platform's.
fn exception(
    round: &Round<'_>,
    measure: &Measure,
    tenant: Option<&Tenant>,
) -> Option<(MeasureState, MeasureException)> {
    let own = tenant.and_then(|tenant| round.exception(measure, tenant.id));
    let (state, entry) = own.or_else(|| round.exception(measure, TenantId::PLATFORM))?;
    let login = |user: Option<UserId>| {
        let account = user.and_then(|user| round.facts.control.users.get(&user));
        let shown = account.filter(|account| tenant.is_none_or(|tenant| tenant.id == account.tenant));
        shown.map_or(PROVIDER, |account| account.login.as_str()).to_owned()
    };
    let reason = entry.field("reason").to_owned();
    let until_ms = entry.content.expires_ms?;
    Some((state, MeasureException { reason, author: login(entry.by), approver: login(entry.approved_by), until_ms }))
}

fn check_view(check: &Check, item: &Item, outcome: &Outcome, is_observed: bool) -> CheckView {
    let (kind, holds, next) = match check {
        Check::Probe { probe } => {
            let tries = probes::find(probe).map(|probe| probe.tries.to_string()).unwrap_or_default();
            let next = match outcome.state {
                CheckState::Failed => "Treat it as a breach: find out why the violation got through, and mend that.",
                _ => "Run `holdfast controls probe` in each region, and mend what keeps it from a result.",
            };
            (CheckKind::Probe, tries, if is_observed { next } else { SET_UP }.to_owned())
        }
        Check::Observed { holds, next, .. } => {
            (CheckKind::Observation, holds.clone(), if is_observed { next.as_str() } else { SET_UP }.to_owned())
        }
        Check::Condition { .. } => {
            let (holds, next) = item.condition.map_or(("", ""), |condition| (condition.holds, condition.next));
            let next = releases::conditions::remedy(&outcome.detail).unwrap_or(next);
            (CheckKind::Observation, holds.to_owned(), next.to_owned())
        }
        Check::Register { register, only, topic, acknowledged, of_tenants } => {
            let fields: String = only.iter().map(|(field, value)| format!(" {field}={value}")).collect();
            let whose = if *of_tenants { "tenant" } else { "platform" };
            let with = if only.is_empty() { "" } else { " with" };
            let mut holds = format!("The {whose} has an entry `{register}`{with}{fields}, and each is valid");
            let mut next = format!("The {whose} adds or renews it: `holdfast registers put {register} ID{fields} …`");
            if kinds::find(register).is_some_and(|kind| kind.is_document) {
                holds.push_str(", names its document");
                next = next.replace(" …`", " sha256=file:DOCUMENT …`");
            }
            if let Some(topic) = topic {
                let known = kinds::find(register).and_then(|kind| kind.topic(topic));
                let days = item.freshness_ms.min(known.map_or(u64::MAX, |one| one.freshness_ms)).div_ceil(DAY_MS);
                holds.push_str(&format!(", with evidence of `{topic}` from the last {days} days"));
                next.push_str(&match topic.as_str() {
                    kinds::SCAN => SCAN_STEP.to_owned(),
                    kinds::ENTRY_REVIEW => "; signs its visits: `holdfast sites review ID`".to_owned(),
                    _ => format!("; attests it: `holdfast registers attest {register} ID {topic}`"),
                });
            }
            if *acknowledged {
                holds.push_str(", and acknowledged by everybody");
                next.push_str(&format!("; everybody runs `holdfast registers acknowledge {register} ID`"));
            }
            (CheckKind::Attestation, format!("{holds}."), format!("{next}."))
        }
    };
    CheckView {
        name: plan::name(check),
        kind,
        holds,
        state: outcome.state,
        detail: outcome.detail.clone(),
        at_ms: outcome.at_ms,
        next: (outcome.state != CheckState::Passed).then_some(next),
        sample: outcome.is_sample,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_counts_for_the_shorter_of_two_periods_and_is_imported() {
        let check = PLAN.items.iter().find(|item| plan::name(item.check) == "server/vulnerability-scan").unwrap().check;
        for (days, stated) in [(92, "last 7 days"), (3, "last 3 days")] {
            let item = Item { key: String::new(), check, freshness_ms: days * DAY_MS, condition: None };
            let view = check_view(check, &item, &Finding::missing("").into(), true);
            assert!(view.holds.contains(stated) && view.next.unwrap().contains("registers import"), "{}", view.holds);
        }
    }
}
