//! Runs checks against one state of the cluster. A check has a part that all tenants share, one of each tenant's own,
//! or both.

use super::entries::EntryRequirement;
use super::outcome::{CheckOutcome, OutcomeAggregate, format_day};
use super::plan::PlannedCheck;
use crate::catalogue::{CONFIDENTIAL_OBSERVATIONS, Measure, MeasureCheck, ObservationScope};
use crate::condition::{AssessmentContext, ConditionTest, Finding, NO_RESULT, established_nodes, established_regions};
use crate::probes::unprobed_region_message;
use crate::types::{CheckState, MeasureState};
use api::ApiResult;
use identity::Account;
use machine::control::ControlState;
use model::register::{RegisterEntry, kind};
use model::{Tenant, TenantId};
use replica::Node;
use replica::observation::Observation;
use std::cell::OnceCell;
use std::collections::BTreeMap;

pub(super) struct AssessmentRound<'a> {
    pub ctx: AssessmentContext<'a>,
    observations: Vec<Observation>,
    /// The enabled people of each tenant, once a check has needed them.
    people: OnceCell<BTreeMap<TenantId, Vec<&'a Account>>>,
}

impl<'a> AssessmentRound<'a> {
    pub fn new(node: &'a Node, control: &'a ControlState) -> ApiResult<Self> {
        let ctx = AssessmentContext {
            node,
            control,
            now_ms: node.world.clock.wall_ms(),
            tenants_with_bia_drift: OnceCell::new(),
        };
        Ok(Self { ctx, observations: node.observations()?, people: OnceCell::new() })
    }

    /// Returns all tenants but the platform's, those of probes and drills, deleted ones, and those without data yet.
    pub fn customers(&self) -> Vec<&'a Tenant> {
        let control = self.ctx.control;
        let is_customer = |id: TenantId| {
            id != TenantId::PLATFORM
                && ![control.probe_tenant, control.drill_tenant].contains(&Some(id))
                && !control.is_deleted(id)
        };
        control
            .tenants
            .values()
            .filter(|tenant| is_customer(tenant.id) && !self.ctx.node.is_being_set_up(control, tenant))
            .map(|tenant| &**tenant)
            .collect()
    }

    /// Runs the part of a check that is the same for all tenants.
    pub fn run_shared(&self, planned_check: &PlannedCheck) -> Option<CheckOutcome> {
        planned_check.is_shared().then(|| match (planned_check.check, planned_check.test()) {
            (MeasureCheck::Probe { probe }, _) => self.probe_outcome(probe, planned_check.freshness_ms),
            (MeasureCheck::Observed { observed, per: scope, .. }, _) => {
                self.worst_observation(observed, *scope, planned_check.freshness_ms)
            }
            (_, Some(ConditionTest::Cluster(test))) => test(&self.ctx).into(),
            (_, Some(ConditionTest::Provider(test))) => CheckOutcome::from(test(&self.ctx)).with_provider_summary(),
            (_, Some(ConditionTest::TenantAndPlatform(_))) => self.run_for_platform(planned_check),
            _ => self.run_register_check(planned_check, TenantId::PLATFORM),
        })
    }

    /// Runs the part of a check that is about one tenant.
    pub fn run_for_tenant(&self, planned_check: &PlannedCheck, tenant: &Tenant) -> Option<CheckOutcome> {
        planned_check.is_per_tenant().then(|| match planned_check.test() {
            Some(ConditionTest::Tenant(test) | ConditionTest::TenantAndPlatform(test)) => {
                test(&self.ctx, tenant).into()
            }
            _ => self.run_register_check(planned_check, tenant.id),
        })
    }

    /// Runs [`AssessmentRound::run_for_tenant`] for many tenants, passes each one's index and result to `visit`, and returns the worst.
    pub fn run_for_tenants(
        &self,
        planned_check: &PlannedCheck,
        tenants: &[&Tenant],
        mut visit: impl FnMut(usize, CheckState),
    ) -> Option<CheckOutcome> {
        let mut aggregate = planned_check.is_per_tenant().then(OutcomeAggregate::default)?;
        for (index, tenant) in tenants.iter().enumerate() {
            let outcome = self.run_for_tenant(planned_check, tenant)?;
            visit(index, outcome.state);
            aggregate.add(&tenant.name, &outcome);
        }
        Some(aggregate.finish("tenants", "no customer's tenant holds data yet"))
    }

    /// Returns a tenant's exception from a measure, if a second person has approved it and it has not reached its end.
    pub fn exception(&self, measure: &Measure, tenant: TenantId) -> Option<(MeasureState, &'a RegisterEntry)> {
        let control = self.ctx.control;
        let entry: &'a RegisterEntry = control.register(tenant).get(kind::EXCEPTION, &measure.id)?;
        let is_in_force =
            entry.approved_by.is_some() && entry.content.expires_ms.is_some() && entry.is_valid(self.ctx.now_ms);
        let state = match entry.field("decision") {
            "not-applicable" => MeasureState::NotApplicable,
            _ => MeasureState::RiskAccepted,
        };
        is_in_force.then_some((state, entry))
    }

    /// Runs a condition for the platform's own tenant. Its finding may name the provider's people.
    fn run_for_platform(&self, planned_check: &PlannedCheck) -> CheckOutcome {
        let platform = self.ctx.control.tenants.get(&TenantId::PLATFORM);
        let outcome = platform.and_then(|platform| self.run_for_tenant(planned_check, platform));
        let outcome = outcome.unwrap_or_else(|| Finding::missing("the cluster is not set up").into());
        CheckOutcome { detail: format!("platform: {}", outcome.detail), ..outcome }.with_provider_summary()
    }

    fn run_register_check(&self, planned_check: &PlannedCheck, tenant: TenantId) -> CheckOutcome {
        let MeasureCheck::Register { register, only: filter, topic, acknowledged, .. } = planned_check.check else {
            return Finding::missing("this version lacks the condition").into();
        };
        let readers = acknowledged.then(|| self.people(tenant));
        let requirement = EntryRequirement {
            kind: register,
            filter,
            topic: topic.as_deref(),
            readers,
            freshness_ms: planned_check.freshness_ms,
        };
        requirement.check(self.ctx.control.register(tenant), self.ctx.now_ms)
    }

    fn people(&self, tenant: TenantId) -> &[&'a Account] {
        let control = self.ctx.control;
        let by_tenant = self.people.get_or_init(|| {
            let mut by_tenant: BTreeMap<TenantId, Vec<&'a Account>> = BTreeMap::new();
            for account in control.users.values() {
                if !account.disabled && control.profile(account.id).service_account.is_none() {
                    by_tenant.entry(account.tenant).or_default().push(&**account);
                }
            }
            by_tenant
        });
        by_tenant.get(&tenant).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the worst result of a probe, with the remedy if a region cannot run it.
    fn probe_outcome(&self, probe: &str, freshness_ms: u64) -> CheckOutcome {
        let outcome = self.worst_observation(&format!("probe.{probe}"), ObservationScope::Region, freshness_ms);
        match (outcome.state == CheckState::Missing).then(|| unprobed_region_message(self.ctx.control)).flatten() {
            Some(reason) => Finding::missing(reason).into(),
            None => outcome,
        }
    }

    /// Returns the worst observation. Each subject of the cluster needs one, so a silent node or region shows.
    fn worst_observation(&self, name: &str, scope: ObservationScope, freshness_ms: u64) -> CheckOutcome {
        let topology = &self.ctx.control.topology;
        let (plural, subjects): (&str, Vec<&str>) = match scope {
            ObservationScope::Node => {
                ("nodes", established_nodes(topology).into_iter().map(|node| node.name.as_str()).collect())
            }
            ObservationScope::Region => {
                ("regions", established_regions(topology).into_iter().map(|region| region.name.as_str()).collect())
            }
            ObservationScope::Cluster => return self.observation_outcome(name, "cluster", freshness_ms),
        };
        let mut aggregate = OutcomeAggregate::default();
        let mut first = None;
        for subject in subjects {
            let outcome = self.observation_outcome(name, subject, freshness_ms);
            aggregate.add(subject, &outcome);
            first.get_or_insert_with(|| format!("{subject}: {}", outcome.detail));
        }
        let mut outcome = CheckOutcome { summary: None, ..aggregate.finish(plural, "the cluster has no nodes") };
        if let Some(first) = first.filter(|_| outcome.state == CheckState::Passed) {
            outcome.detail = format!("{} ({first})", outcome.detail);
        }
        if CONFIDENTIAL_OBSERVATIONS.contains(&name) { outcome.with_provider_summary() } else { outcome }
    }

    /// Returns one observation. The failure of a probe stays until something newer replaces it.
    fn observation_outcome(&self, name: &str, subject: &str, freshness_ms: u64) -> CheckOutcome {
        let Some(observation) =
            self.observations.iter().find(|candidate| candidate.name == name && candidate.subject == subject)
        else {
            return Finding::missing(NO_RESULT).into();
        };
        let is_old = self.ctx.now_ms >= observation.at_ms.saturating_add(freshness_ms);
        let finding = if self.ctx.node.is_superseded(observation) {
            Finding::missing("no result since the recipients were changed")
        } else if !observation.is_passed && (!is_old || name.starts_with("probe.")) {
            Finding::failed(observation.detail.as_str())
        } else if is_old {
            Finding::missing(format!("the result of {} is too old", format_day(observation.at_ms)))
        } else {
            Finding::passed(observation.detail.as_str())
        };
        CheckOutcome { at_ms: Some(observation.at_ms), ..finding.into() }
    }
}
