//! The rules of tenants: which apply to a tenant's events, how many alerts they may raise, and what these contain.
//!
//! Rules are compiled once for all tenants, and each tenant has a [`TenantRuleView`] with the indexes of its rules. A rule for
//! tenants never applies to an event without a tenant.

use super::RuleSet;
use super::bitmap::Bitmap;
use crate::sigma::Audience;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The name that stands for all tenants that are not named.
pub const OTHER_TENANTS: &str = "*";

/// The ids of rules, grouped by the tenants that have them. Its size depends on the packs, not on rules times tenants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleAssignments(BTreeMap<TenantSet, Vec<Arc<str>>>);

/// All tenants or none, with exceptions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct TenantSet {
    is_all: bool,
    except: BTreeSet<Arc<str>>,
}

impl RuleAssignments {
    /// Returns a pair of tenant (or [`OTHER_TENANTS`]) and rule id for each rule that the next set still has, but no
    /// longer applies to that tenant.
    pub fn withdrawn(&self, next: &RuleSet) -> BTreeSet<(Arc<str>, Arc<str>)> {
        // Ids repeat: in other packs, among tenants' own rules, and in the copies that their filters narrow.
        let mut positions: BTreeMap<&Arc<str>, Vec<usize>> = BTreeMap::new();
        for (index, rule) in next.rules.iter().enumerate() {
            positions.entry(&rule.header.reference.id).or_default().push(index);
        }
        let wildcard: Arc<str> = OTHER_TENANTS.into();
        let mut withdrawn = BTreeSet::new();
        for (TenantSet { is_all, except }, ids) in &self.0 {
            let tenants: Vec<&Arc<str>> = match *is_all {
                true => next.tenancy.named.keys().filter(|name| !except.contains(*name)).chain([&wildcard]).collect(),
                false => except.iter().collect(),
            };
            for id in ids {
                let Some(indexes) = positions.get(id) else { continue };
                let affected =
                    tenants.iter().filter(|tenant| !indexes.iter().any(|rule| next.is_for_tenant(*rule, tenant)));
                withdrawn.extend(affected.map(|tenant| (Arc::clone(tenant), id.clone())));
            }
        }
        withdrawn
    }
}

/// The rules and limits of one tenant.
#[derive(Clone, Debug, Default)]
pub(crate) struct TenantRuleView {
    /// The rules for tenants that apply to its events.
    pub(crate) rules: Bitmap,
    /// The ids of rules and correlations that raise no alerts for its events.
    pub(crate) disabled: BTreeSet<Arc<str>>,
    /// The maximum number of alerts that one rule may raise in an hour.
    pub(crate) alerts_max: u32,
    /// The maximum number of its own rules. Rules beyond it were refused when they were read.
    pub(crate) rules_max: usize,
    /// Whether alerts contain text of its events instead of match records only.
    pub(crate) shows_text: bool,
}

/// The rules and limits of all tenants.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tenancy {
    pub(crate) named: BTreeMap<Arc<str>, TenantRuleView>,
    /// The view for tenants that are not named. `None` if all rules are for the platform.
    pub(crate) fallback: Option<TenantRuleView>,
}

impl Tenancy {
    pub(crate) fn view(&self, tenant: &str) -> Option<&TenantRuleView> {
        self.named.get(tenant).or(self.fallback.as_ref())
    }

    /// Returns the same settings without rules.
    pub(super) fn without_rules(&self) -> Self {
        let clear_rules = |view: &TenantRuleView| TenantRuleView { rules: Bitmap::default(), ..view.clone() };
        Self {
            named: self.named.iter().map(|(name, view)| (name.clone(), clear_rules(view))).collect(),
            fallback: self.fallback.as_ref().map(clear_rules),
        }
    }

    /// Copies the tenants' views of the selected rules of another set. In this set their indexes start at `offset`.
    pub(super) fn extend_from(&mut self, offset: usize, other: &Self, selected: &[bool]) {
        for (name, view) in &other.named {
            let initial =
                self.fallback.clone().unwrap_or_else(|| TenantRuleView { rules: Bitmap::default(), ..view.clone() });
            self.named.entry(name.clone()).or_insert(initial);
        }
        for (name, view) in &mut self.named {
            if let Some(other_view) = other.view(name) {
                view.rules.copy_selected(offset, &other_view.rules, selected);
            }
        }
        if let (Some(view), Some(other_view)) = (&mut self.fallback, &other.fallback) {
            view.rules.copy_selected(offset, &other_view.rules, selected);
        }
    }
}

impl RuleSet {
    /// Returns the owner of the alert if a rule matches a tenant's event; `None` if it does not apply to that tenant.
    pub(crate) fn alert_owner(&self, rule: usize, platform: &Arc<str>, tenant: Option<&str>) -> Option<Arc<str>> {
        if self.rules[rule].header.audience == Audience::Platform {
            return Some(platform.clone());
        }
        let tenant = tenant.filter(|tenant| !tenant.is_empty())?;
        self.tenancy.view(tenant).filter(|view| view.rules.contains(rule)).map(|_| tenant.into())
    }

    /// Returns whether alerts contain text of a tenant's events. They do so only if a setting allows it, because alerts
    /// are replicated to every region. For the platform's own events `tenant` is `None`.
    pub(crate) fn shows_text(&self, tenant: Option<&str>) -> bool {
        tenant.is_none_or(|tenant| self.tenancy.view(tenant).is_some_and(|view| view.shows_text))
    }

    /// Returns a pair of tenant and rule id for each disabled rule, including the rules of other shards.
    pub fn disabled_rules(&self) -> BTreeSet<(Arc<str>, Arc<str>)> {
        let views = self.tenancy.named.iter();
        views.flat_map(|(tenant, view)| view.disabled.iter().map(move |id| (tenant.clone(), id.clone()))).collect()
    }

    /// Returns which tenants have which rules.
    pub fn assignments(&self) -> RuleAssignments {
        let mut groups: BTreeMap<TenantSet, Vec<Arc<str>>> = BTreeMap::new();
        for (index, rule) in self.rules.iter().enumerate() {
            let is_all = self.is_for_tenant(index, OTHER_TENANTS);
            let differing = self.tenancy.named.iter().filter(|(_, view)| view.rules.contains(index) != is_all);
            let except = differing.map(|(name, _)| name.clone()).collect();
            groups.entry(TenantSet { is_all, except }).or_default().push(rule.header.reference.id.clone());
        }
        RuleAssignments(groups)
    }

    /// Returns the number of rules for tenants that apply to a tenant's events.
    pub fn tenant_rule_count(&self, tenant: &str) -> usize {
        self.tenancy.view(tenant).map_or(0, |view| view.rules.len())
    }

    /// Returns whether a rule applies to a tenant's events. `rule` is its position in [`Self::rules`].
    pub fn is_for_tenant(&self, rule: usize, tenant: &str) -> bool {
        self.tenancy.view(tenant).is_some_and(|view| view.rules.contains(rule))
    }
}

impl Audience {
    /// Returns the owner of a correlation's alerts and state for a group key. Returns `None` if the correlation does
    /// not apply to that tenant. The group key of a correlation for tenants begins with the tenant.
    pub(crate) fn owner(&self, platform: &Arc<str>, group: &[String]) -> Option<Arc<str>> {
        match (self, group.first()) {
            (Self::Platform, _) => Some(platform.clone()),
            (Self::Tenants, Some(tenant)) if !tenant.is_empty() => Some(tenant.as_str().into()),
            (Self::Tenant(assigned), Some(tenant)) if **assigned == **tenant => Some(assigned.clone()),
            (Self::Tenants | Self::Tenant(_), _) => None,
        }
    }
}
