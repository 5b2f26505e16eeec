//! Escalation policies: people, schedules and steps of a validated policy document.
//!
//! Every name refers to an existing item; nothing here is checked again.

pub use super::state::Urgency;

use super::schedule::Schedule;
use super::state::EscalationState;
use crate::Priority;
use crate::risk::Criticality;
use detection::alert::{Entity, Severity};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A person who can be notified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Person {
    pub login: Arc<str>,
    pub email: Option<Arc<str>>,
    /// The name of the webhook that notifies the person.
    pub webhook: Option<Arc<str>>,
}

/// A group of people who are notified together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Team {
    pub name: Arc<str>,
    /// The members' logins.
    pub members: Vec<Arc<str>>,
}

/// A receiver of HTTP requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Webhook {
    pub name: Arc<str>,
    /// The URL: `https://`, or `http://` on the same machine.
    pub url: Arc<str>,
}

/// A recipient of a step's notifications.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// A person, by login.
    Person(Arc<str>),
    /// All members of a team, by its name.
    Team(Arc<str>),
    /// The person on call in a schedule, by its name.
    Schedule(Arc<str>),
    /// A webhook, by its name.
    Webhook(Arc<str>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Channel {
    /// An e-mail.
    Email { address: Arc<str> },
    /// An HTTP request.
    Webhook { name: Arc<str>, url: Arc<str> },
}

impl Channel {
    /// Returns the name of the kind, which is part of the ids of notifications.
    pub(super) const fn kind(&self) -> &'static str {
        match self {
            Self::Email { .. } => "email",
            Self::Webhook { .. } => "webhook",
        }
    }
}

/// A person or webhook that a target resolves to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipient {
    /// The name, which does not depend on the time, such as `schedule:primary`.
    pub target: String,
    /// The person's login; `None` for a webhook.
    pub person: Option<Arc<str>>,
    /// The channels that reach the person or webhook.
    pub channels: Vec<Channel>,
}

impl Recipient {
    /// Returns each channel with the name of the target and the person.
    pub(super) fn into_channels(self) -> impl Iterator<Item = (String, Option<Arc<str>>, Channel)> {
        let Self { target, person, channels } = self;
        channels.into_iter().map(move |channel| (target.clone(), person.clone(), channel))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyStep {
    pub notify: Vec<Target>,
    /// The time until the next step, unless someone acknowledges first.
    pub acknowledge_within_ms: u64,
}

/// The conditions of a policy besides severity and tenant. A condition that is not set always holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyConditions {
    pub priority_min: Option<Priority>,
    /// The lowest risk score, in points.
    pub risk_min: u64,
    /// The longest time between the last event and the start of the escalation.
    pub events_within_ms: Option<u64>,
}

impl PolicyConditions {
    fn are_met(&self, urgency: &Urgency, from_ms: u64) -> bool {
        let is_recent = |within_ms: u64| urgency.last_ms.saturating_add(within_ms) >= from_ms;
        self.priority_min.is_none_or(|priority_min| urgency.priority >= priority_min)
            && urgency.risk >= self.risk_min
            && self.events_within_ms.is_none_or(is_recent)
    }

    fn is_set(&self) -> bool {
        *self != Self::default()
    }
}

/// A policy: the steps taken for an incident until someone acknowledges it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    pub name: Arc<str>,
    /// The lowest severity of incidents that the policy covers.
    pub severity_min: Severity,
    /// The tenants whose incidents the policy covers; empty for all.
    pub tenants: Vec<Arc<str>>,
    pub conditions: PolicyConditions,
    /// The number of times that all steps are repeated.
    pub repeats: u32,
    /// The steps, in order.
    pub steps: Vec<PolicyStep>,
    /// The targets that are notified if nobody is on call, and after the last step if nobody acknowledged.
    pub fallback: Vec<Target>,
}

impl Policy {
    /// Returns the duration of one round of steps.
    pub fn round_ms(&self) -> u64 {
        self.steps.iter().map(|step| step.acknowledge_within_ms).sum()
    }
}

/// The content of a policy document.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EscalationConfig {
    pub people: BTreeMap<Arc<str>, Person>,
    pub teams: BTreeMap<Arc<str>, Team>,
    pub webhooks: BTreeMap<Arc<str>, Webhook>,
    pub schedules: BTreeMap<Arc<str>, Schedule>,
    /// The policies in the order of the document; the first that matches applies.
    pub policies: Vec<Policy>,
    /// The criticality of entities that differ from the default; it raises or lowers risk.
    pub assets: BTreeMap<Entity, Criticality>,
    /// The entities that never join alerts, such as a monitor's address.
    pub join_stop_list: BTreeSet<Entity>,
    /// The longest time between an alert and an incident that it joins; `None` for the default.
    pub join_window_ms: Option<u64>,
    /// The tenants whose shared alerts join incidents of that tenant, and none of the platform.
    pub join_by_tenant: BTreeSet<Arc<str>>,
    /// The time after which an alert counts half; `None` for the default.
    pub half_life_ms: Option<u64>,
    /// The time at which the document took effect.
    pub applied_ms: u64,
}

impl EscalationConfig {
    /// Returns the first policy that covers a tenant and severity, whatever its further conditions.
    pub fn policy(&self, tenant: &str, severity: Severity) -> Option<&Policy> {
        self.matching_policies(tenant, severity).next()
    }

    fn matching_policies(&self, tenant: &str, severity: Severity) -> impl Iterator<Item = &Policy> {
        let covers_tenant =
            move |policy: &&Policy| policy.tenants.is_empty() || policy.tenants.iter().any(|name| **name == *tenant);
        self.policies.iter().filter(move |policy| severity >= policy.severity_min).filter(covers_tenant)
    }

    /// Returns the first matching policy for an incident, and the time from which its steps count: the start of the
    /// alarm, but not before the document took effect, nor before the last event if the policy has conditions. Once a
    /// policy has paged, that time is fixed and the policy matches even if its conditions no longer hold.
    pub(super) fn select_policy(&self, state: &EscalationState, now_ms: u64) -> Option<(&Policy, u64)> {
        let active = state.active_policy.as_ref();
        let from_ms = active.map_or(state.started_ms.max(self.applied_ms), |active| active.from_ms);
        let applies = |policy: &&Policy| {
            active.is_some_and(|active| active.policy == policy.name)
                || policy.conditions.are_met(&state.urgency, from_ms)
        };
        let policy = self.matching_policies(&state.tenant, state.severity).find(applies)?;
        let is_conditional = active.is_none() && policy.conditions.is_set();
        Some((policy, if is_conditional { from_ms.max(state.urgency.last_ms.min(now_ms)) } else { from_ms }))
    }

    /// Returns whether a policy has conditions, so that the urgency of incidents matters.
    pub fn has_conditions(&self) -> bool {
        self.policies.iter().any(|policy| policy.conditions.is_set())
    }

    /// Returns the policy for a tenant's incidents of critical severity.
    pub fn critical_policy(&self, tenant: &str) -> Option<&Policy> {
        self.policy(tenant, Severity::Critical)
    }

    /// Returns every person and webhook that a policy can notify at any time, with the channels.
    pub fn reachable_channels(&self, policy: &Policy) -> BTreeSet<(String, Channel)> {
        let targets = policy.steps.iter().flat_map(|step| &step.notify).chain(&policy.fallback);
        let recipients = targets.flat_map(|target| match target {
            Target::Schedule(name) => {
                let people = self.schedules.get(name).map(Schedule::people).unwrap_or_default();
                people.into_iter().flat_map(|login| self.resolve(&Target::Person(login), 0)).collect()
            }
            other => self.resolve(other, 0),
        });
        recipients.flat_map(Recipient::into_channels).map(|(target, _, channel)| (target, channel)).collect()
    }

    /// Returns warnings about policies that are valid but may leave an incident without notification.
    pub fn warnings(&self) -> Vec<String> {
        let without_fallback = self.policies.iter().filter(|policy| policy.fallback.is_empty());
        let warnings = without_fallback.map(|policy| {
            format!("policy {} has no fallback: nobody is paged if its last step is not acknowledged", policy.name)
        });
        let conditional_policy = self.policy("", Severity::High).filter(|_| !self.always_pages("", Severity::High));
        let gap_warning = conditional_policy.map(|policy| {
            format!(
                "policy {} has conditions, and no policy follows for the severe incidents that miss them",
                policy.name
            )
        });
        warnings.chain(gap_warning).collect()
    }

    /// Returns whether a new incident of a tenant and severity gets a policy even at a medium priority and any risk.
    pub fn always_pages(&self, tenant: &str, severity: Severity) -> bool {
        let is_unconditional = |policy: &Policy| {
            policy.conditions.risk_min == 0 && policy.conditions.priority_min <= Some(Priority::Medium)
        };
        self.matching_policies(tenant, severity).any(is_unconditional)
    }

    /// Resolves a target at a time. Returns nothing if nobody is on call.
    pub fn resolve(&self, target: &Target, at_ms: u64) -> Vec<Recipient> {
        let person = |target: String, login: &str| {
            let person = self.people.get(login).map(|person| person.login.clone());
            Recipient { target, person, channels: self.person_channels(login) }
        };
        match target {
            Target::Person(login) => vec![person(format!("person:{login}"), login)],
            Target::Team(name) => {
                let members = self.teams.get(name).map_or(&[][..], |team| &team.members);
                members.iter().map(|login| person(format!("team:{name}/{login}"), login)).collect()
            }
            Target::Schedule(name) => {
                let on_call = self.schedules.get(name).and_then(|schedule| schedule.on_call(at_ms));
                on_call.map(|login| person(format!("schedule:{name}"), login)).into_iter().collect()
            }
            Target::Webhook(name) => {
                let channels = self.webhook_channel(name).into_iter().collect();
                vec![Recipient { target: format!("webhook:{name}"), person: None, channels }]
            }
        }
    }

    fn webhook_channel(&self, name: &str) -> Option<Channel> {
        let webhook = self.webhooks.get(name)?;
        Some(Channel::Webhook { name: webhook.name.clone(), url: webhook.url.clone() })
    }

    fn person_channels(&self, login: &str) -> Vec<Channel> {
        let Some(person) = self.people.get(login) else { return Vec::new() };
        let email = person.email.as_ref().map(|address| Channel::Email { address: address.clone() });
        let webhook = person.webhook.as_ref().and_then(|name| self.webhook_channel(name));
        email.into_iter().chain(webhook).collect()
    }
}
