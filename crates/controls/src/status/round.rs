//! Runs checks against one state of the cluster. A check has a part that all tenants share, one of each tenant's own,
//! or both.

use super::entries::Demand;
use super::outcome::{Aggregate, Outcome, day};
use super::plan::Item;
use crate::catalogue::{CONFIDENTIAL, Check, Measure, Subject};
use crate::condition::{Facts, Finding, NO_RESULT, Test, established_nodes, established_regions};
use crate::probes::unprobed;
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

pub(super) struct Round<'a> {
    pub facts: Facts<'a>,
    observations: Vec<Observation>,
    /// The enabled people of each tenant, once a check has needed them.
    people: OnceCell<BTreeMap<TenantId, Vec<&'a Account>>>,
}

impl<'a> Round<'a> {
    pub fn new(node: &'a Node, control: &'a ControlState) -> ApiResult<Self> {
        let facts = Facts { node, control, now_ms: node.world.clock.wall_ms(), unanalysed: OnceCell::new() };
        Ok(Self { facts, observations: node.observations()?, people: OnceCell::new() })
    }

    /// Returns all tenants but the platform's, those of probes and drills, deleted ones, and those without data yet.
    pub fn customers(&self) -> Vec<&'a Tenant> {
        let control = self.facts.control;
        let is_customer = |id: TenantId| {
            id != TenantId::PLATFORM
                && ![control.probe_tenant, control.drill_tenant].contains(&Some(id))
                && !control.is_deleted(id)
        };
        control
            .tenants
            .values()
            .filter(|tenant| is_customer(tenant.id) && !self.facts.node.is_being_set_up(control, tenant))
            .map(|tenant| &**tenant)
            .collect()
    }

    /// Runs the part of a check that is the same for all tenants.
    pub fn shared(&self, item: &Item) -> Option<Outcome> {
        item.is_shared().then(|| match (item.check, item.test()) {
            (Check::Probe { probe }, _) => self.probed(probe, item.freshness_ms),
            (Check::Observed { observed, per, .. }, _) => self.observed(observed, *per, item.freshness_ms),
            (_, Some(Test::Cluster(test))) => test(&self.facts).into(),
            (_, Some(Test::Provider(test))) => Outcome::from(test(&self.facts)).of_provider(),
            (_, Some(Test::TenantAndPlatform(_))) => self.of_platform(item),
            _ => self.entries(item, TenantId::PLATFORM),
        })
    }

    /// Runs the part of a check that is about one tenant.
    pub fn own(&self, item: &Item, tenant: &Tenant) -> Option<Outcome> {
        item.is_per_tenant().then(|| match item.test() {
            Some(Test::Tenant(test) | Test::TenantAndPlatform(test)) => test(&self.facts, tenant).into(),
            _ => self.entries(item, tenant.id),
        })
    }

    /// Runs [`Round::own`] for many tenants, passes each one's index and result to `visit`, and returns the worst.
    pub fn of_all(&self, item: &Item, all: &[&Tenant], mut visit: impl FnMut(usize, CheckState)) -> Option<Outcome> {
        let mut aggregate = item.is_per_tenant().then(Aggregate::default)?;
        for (place, tenant) in all.iter().enumerate() {
            let outcome = self.own(item, tenant)?;
            visit(place, outcome.state);
            aggregate.add(&tenant.name, &outcome);
        }
        Some(aggregate.outcome("tenants", "no customer's tenant holds data yet"))
    }

    /// Returns a tenant's exception from a measure, if a second person has approved it and it has not reached its end.
    pub fn exception(&self, measure: &Measure, tenant: TenantId) -> Option<(MeasureState, &'a RegisterEntry)> {
        let control = self.facts.control;
        let entry: &'a RegisterEntry = control.register(tenant).get(kind::EXCEPTION, &measure.id)?;
        let is_in_force =
            entry.approved_by.is_some() && entry.content.expires_ms.is_some() && entry.is_valid(self.facts.now_ms);
        let state = match entry.field("decision") {
            "not-applicable" => MeasureState::NotApplicable,
            _ => MeasureState::RiskAccepted,
        };
        is_in_force.then_some((state, entry))
    }

    /// Runs a condition for the platform's own tenant. Its finding may name the provider's people.
    fn of_platform(&self, item: &Item) -> Outcome {
        let platform = self.facts.control.tenants.get(&TenantId::PLATFORM);
        let outcome = platform.and_then(|platform| self.own(item, platform));
        let outcome = outcome.unwrap_or_else(|| Finding::missing("the cluster is not set up").into());
        Outcome { detail: format!("platform: {}", outcome.detail), ..outcome }.of_provider()
    }

    fn entries(&self, item: &Item, tenant: TenantId) -> Outcome {
        let Check::Register { register, only, topic, acknowledged, .. } = item.check else {
            return Finding::missing("this version lacks the condition").into();
        };
        let readers = acknowledged.then(|| self.people(tenant));
        let demand = Demand { kind: register, only, topic: topic.as_deref(), readers, freshness_ms: item.freshness_ms };
        demand.check(self.facts.control.register(tenant), self.facts.now_ms)
    }

    fn people(&self, tenant: TenantId) -> &[&'a Account] {
        let control = self.facts.control;
        let all = self.people.get_or_init(|| {
            let mut all: BTreeMap<TenantId, Vec<&'a Account>> = BTreeMap::new();
            for account in control.users.values() {
                if !account.disabled && control.profile(account.id).service_account.is_none() {
                    all.entry(account.tenant).or_default().push(&**account);
                }
            }
            all
        });
        all.get(&tenant).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the worst result of a probe, with the remedy if a region cannot run it.
    fn probed(&self, probe: &str, freshness_ms: u64) -> Outcome {
        let outcome = self.observed(&format!("probe.{probe}"), Subject::Region, freshness_ms);
        match (outcome.state == CheckState::Missing).then(|| unprobed(self.facts.control)).flatten() {
            Some(reason) => Finding::missing(reason).into(),
            None => outcome,
        }
    }

    /// Returns the worst observation. Each subject of the cluster needs one, so a silent node or region shows.
    fn observed(&self, name: &str, per: Subject, freshness_ms: u64) -> Outcome {
        let topology = &self.facts.control.topology;
        let (things, subjects): (&str, Vec<&str>) = match per {
            Subject::Node => {
                ("nodes", established_nodes(topology).into_iter().map(|node| node.name.as_str()).collect())
            }
            Subject::Region => {
                ("regions", established_regions(topology).into_iter().map(|region| region.name.as_str()).collect())
            }
            Subject::Cluster => return self.observation(name, "cluster", freshness_ms),
        };
        let mut aggregate = Aggregate::default();
        let mut first = None;
        for subject in subjects {
            let outcome = self.observation(name, subject, freshness_ms);
            aggregate.add(subject, &outcome);
            first.get_or_insert_with(|| format!("{subject}: {}", outcome.detail));
        }
        let mut outcome = Outcome { summary: None, ..aggregate.outcome(things, "the cluster has no nodes") };
        if let Some(first) = first.filter(|_| outcome.state == CheckState::Passed) {
            outcome.detail = format!("{} ({first})", outcome.detail);
        }
        if CONFIDENTIAL.contains(&name) { outcome.of_provider() } else { outcome }
    }

    /// Returns one observation. The failure of a probe stays until something newer replaces it.
    fn observation(&self, name: &str, subject: &str, freshness_ms: u64) -> Outcome {
        let Some(found) = self.observations.iter().find(|one| one.name == name && one.subject == subject) else {
            return Finding::missing(NO_RESULT).into();
        };
        let is_old = self.facts.now_ms >= found.at_ms.saturating_add(freshness_ms);
        let finding = if self.facts.node.is_superseded(found) {
            Finding::missing("no result since the recipients were changed")
        } else if !found.is_passed && (!is_old || name.starts_with("probe.")) {
            Finding::failed(found.detail.as_str())
        } else if is_old {
            Finding::missing(format!("the result of {} is too old", day(found.at_ms)))
        } else {
            Finding::passed(found.detail.as_str())
        };
        Outcome { at_ms: Some(found.at_ms), ..finding.into() }
    }
}
