//! Escalation policies: people, schedules and steps of a validated policy document.
//!
//! Every name refers to an existing item; nothing here is checked again.

pub use super::state::Urgency;

use super::rota::Schedule;
use super::state::State;
use crate::Priority;
use crate::risk::Criticality;
use detection::alert::{Entity, Severity};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A person who can be notified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Person {
    pub login: Arc<str>,
    /// The e-mail address.
    pub email: Option<Arc<str>>,
    /// The name of the webhook that notifies the person.
    pub webhook: Option<Arc<str>>,
}

/// A group of people who are notified together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Team {
    /// The team's name.
    pub name: Arc<str>,
    /// The members' logins.
    pub members: Vec<Arc<str>>,
}

/// A receiver of HTTP requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Webhook {
    /// The webhook's name.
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

/// The channel of a notification.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Channel {
    /// An e-mail.
    Email {
        /// The recipient's address.
        address: Arc<str>,
    },
    /// An HTTP request.
    Webhook {
        /// The webhook's name.
        name: Arc<str>,
        /// The webhook's URL.
        url: Arc<str>,
    },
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
pub struct Called {
    /// The name, which does not depend on the time, such as `schedule:primary`.
    pub target: String,
    /// The person's login; `None` for a webhook.
    pub person: Option<Arc<str>>,
    /// The channels that reach the person or webhook.
    pub channels: Vec<Channel>,
}

impl Called {
    /// Returns each channel with the name of the target and the person.
    pub(super) fn by_channel(self) -> impl Iterator<Item = (String, Option<Arc<str>>, Channel)> {
        let Self { target, person, channels } = self;
        channels.into_iter().map(move |channel| (target.clone(), person.clone(), channel))
    }
}

/// A step of a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The targets to notify.
    pub notify: Vec<Target>,
    /// The time until the next step, unless someone acknowledges first.
    pub acknowledge_within_ms: u64,
}

/// The conditions of a policy besides severity and tenant. A condition that is not set always holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    /// The lowest priority.
    pub priority_min: Option<Priority>,
    /// The lowest risk score, in points.
    pub risk_min: u64,
    /// The longest time between the last event and the start of the escalation.
    pub events_within_ms: Option<u64>,
}

impl Conditions {
    fn hold(&self, urgency: &Urgency, from_ms: u64) -> bool {
        let is_recent = |within_ms: u64| urgency.last_ms.saturating_add(within_ms) >= from_ms;
        self.priority_min.is_none_or(|least| urgency.priority >= least)
            && urgency.risk >= self.risk_min
            && self.events_within_ms.is_none_or(is_recent)
    }

    fn is_any(&self) -> bool {
        *self != Self::default()
    }
}

/// A policy: the steps taken for an incident until someone acknowledges it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The policy's name.
    pub name: Arc<str>,
    /// The lowest severity of incidents that the policy covers.
    pub severity_min: Severity,
    /// The tenants whose incidents the policy covers; empty for all.
    pub tenants: Vec<Arc<str>>,
    /// The further conditions.
    pub conditions: Conditions,
    /// The number of times that all steps are repeated.
    pub repeats: u32,
    /// The steps, in order.
    pub steps: Vec<Step>,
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
    /// The people by login.
    pub people: BTreeMap<Arc<str>, Person>,
    /// The teams by name.
    pub teams: BTreeMap<Arc<str>, Team>,
    /// The webhooks by name.
    pub webhooks: BTreeMap<Arc<str>, Webhook>,
    /// The schedules by name.
    pub schedules: BTreeMap<Arc<str>, Schedule>,
    /// The policies in the order of the document; the first that matches applies.
    pub policies: Vec<Policy>,
    /// The criticality of entities that differ from the default; it raises or lowers risk.
    pub assets: BTreeMap<Entity, Criticality>,
    /// The entities that never join alerts, such as a monitor's address.
    pub join_never: BTreeSet<Entity>,
    /// The longest time between an alert and an incident that it joins; `None` for the default.
    pub join_window_ms: Option<u64>,
    /// The time after which an alert counts half; `None` for the default.
    pub half_life_ms: Option<u64>,
    /// The time at which the document took effect.
    pub applied_ms: u64,
}

impl EscalationConfig {
    /// Returns the first policy that covers a tenant and severity, whatever its further conditions.
    pub fn policy(&self, tenant: &str, severity: Severity) -> Option<&Policy> {
        self.policies_of(tenant, severity).next()
    }

    fn policies_of(&self, tenant: &str, severity: Severity) -> impl Iterator<Item = &Policy> {
        let is_of =
            move |policy: &&Policy| policy.tenants.is_empty() || policy.tenants.iter().any(|one| **one == *tenant);
        self.policies.iter().filter(move |policy| severity >= policy.severity_min).filter(is_of)
    }

    /// Returns the policy for an incident and the time from which its steps count: the start of the alarm, but not
    /// before the policy took effect, nor before the last event if the policy has conditions. Once a policy has
    /// notified people, it stays in charge of the incident.
    pub(super) fn call(&self, state: &State, now_ms: u64) -> Option<(&Policy, u64)> {
        let called = state.called.as_ref();
        let from_ms = called.map_or(state.begun_ms.max(self.applied_ms), |called| called.from_ms);
        let is_its = |policy: &&Policy| {
            called.is_some_and(|called| called.policy == policy.name) || policy.conditions.hold(&state.urgency, from_ms)
        };
        let policy = self.policies_of(&state.tenant, state.severity).find(is_its)?;
        let is_later = called.is_none() && policy.conditions.is_any();
        Some((policy, if is_later { from_ms.max(state.urgency.last_ms.min(now_ms)) } else { from_ms }))
    }

    /// Returns whether a policy has conditions, so that the urgency of incidents matters.
    pub fn has_conditions(&self) -> bool {
        self.policies.iter().any(|policy| policy.conditions.is_any())
    }

    /// Returns the policy for a tenant's incidents of critical severity.
    pub fn gravest(&self, tenant: &str) -> Option<&Policy> {
        self.policy(tenant, Severity::Critical)
    }

    /// Returns every person and webhook that a policy can notify at any time, with the channels.
    pub fn reaches(&self, policy: &Policy) -> BTreeSet<(String, Channel)> {
        let targets = policy.steps.iter().flat_map(|step| &step.notify).chain(&policy.fallback);
        let each = targets.flat_map(|target| match target {
            Target::Schedule(name) => {
                let people = self.schedules.get(name).map(Schedule::people).unwrap_or_default();
                people.into_iter().flat_map(|login| self.reach(&Target::Person(login), 0)).collect()
            }
            other => self.reach(other, 0),
        });
        each.flat_map(Called::by_channel).map(|(target, _, channel)| (target, channel)).collect()
    }

    /// Returns warnings about policies that are valid but may leave an incident without notification.
    pub fn warnings(&self) -> Vec<String> {
        let lonely = self.policies.iter().filter(|policy| policy.fallback.is_empty());
        lonely
            .map(|policy| {
                format!("policy {} has no fallback: nobody is paged if its last step is not acknowledged", policy.name)
            })
            .collect()
    }

    /// Resolves a target at a time. Returns nothing if nobody is on call.
    pub fn reach(&self, target: &Target, at_ms: u64) -> Vec<Called> {
        let person = |target: String, login: &str| {
            let person = self.people.get(login).map(|person| person.login.clone());
            Called { target, person, channels: self.channels_of(login) }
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
                let channels = self.webhook(name).into_iter().collect();
                vec![Called { target: format!("webhook:{name}"), person: None, channels }]
            }
        }
    }

    fn webhook(&self, name: &str) -> Option<Channel> {
        let webhook = self.webhooks.get(name)?;
        Some(Channel::Webhook { name: webhook.name.clone(), url: webhook.url.clone() })
    }

    fn channels_of(&self, login: &str) -> Vec<Channel> {
        let Some(person) = self.people.get(login) else { return Vec::new() };
        let email = person.email.as_ref().map(|address| Channel::Email { address: address.clone() });
        let webhook = person.webhook.as_ref().and_then(|name| self.webhook(name));
        email.into_iter().chain(webhook).collect()
    }
}
