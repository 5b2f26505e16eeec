//! The parser of policy documents: turns TOML into escalation policies, or into errors with file, line and reason.
//!
//! Checks all names, references, ranges and limits. Refuses a document with any error as a whole, because half a
//! schedule is worse than the previous one. Reports all errors, at most [`ERRORS_MAX`].

mod calendar;
mod raw;

use super::config::{Conditions, EscalationConfig, Person, Policy, Step, Target, Team, Webhook};
use super::error::{PolicyError, Reason};
use super::{
    ACKNOWLEDGE_MS, DOCUMENT_SIZE_BYTES_MAX, ERRORS_MAX, ITEMS_MAX, MEMBERS_MAX, NAME_SIZE_BYTES_MAX, REPEATS_MAX,
    STEPS_MAX, TARGETS_MAX,
};
use crate::Priority;
use crate::risk::Criticality;
use detection::alert::{Entity, Severity};
use detection::entity;
use model::duration;
use raw::{RawAsset, RawDocument, RawPerson, RawPolicy, RawStep, RawTeam, RawWebhook};
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use toml::Spanned;

/// The shortest and longest window in which alerts join an incident.
const JOIN_WINDOW_MS: RangeInclusive<u64> = 5 * 60_000..=24 * 3_600_000;
/// The shortest and longest half-life of an alert's risk.
const HALF_LIFE_MS: RangeInclusive<u64> = 3_600_000..=720 * 3_600_000;
/// The shortest and longest limit for the age of the last event.
const EVENTS_WITHIN_MS: RangeInclusive<u64> = 60_000..=366 * 24 * 3_600_000;
/// The most characters of the document's text that an error quotes.
const SHOWN_MAX: usize = 120;

/// A byte range of the document, from which an error gets its line.
type Span = Range<usize>;
type Name = Spanned<String>;

/// Parses a document, or returns its errors.
pub fn parse(file: &str, bytes: &[u8]) -> Result<EscalationConfig, Vec<PolicyError>> {
    let file: Arc<str> = file.into();
    let at_start = |reason| vec![PolicyError { file: Arc::clone(&file), line: 1, reason }];
    if bytes.len() > DOCUMENT_SIZE_BYTES_MAX {
        return Err(at_start(Reason::TooLarge));
    }
    let text = std::str::from_utf8(bytes).map_err(|_| at_start(Reason::NotUtf8))?;
    let mut reader = Reader { file: Arc::clone(&file), text, errors: Vec::new(), config: EscalationConfig::default() };
    match toml::from_str::<RawDocument>(text) {
        Ok(raw) => reader.config(raw),
        Err(error) => reader.error(error.span().unwrap_or(0..0), Reason::NotToml { cause: shown(error.message()) }),
    }
    if reader.errors.is_empty() { Ok(reader.config) } else { Err(reader.errors) }
}

/// Validates the raw document item by item, and collects valid items in `config` and errors in `errors`.
struct Reader<'a> {
    file: Arc<str>,
    text: &'a str,
    errors: Vec<PolicyError>,
    config: EscalationConfig,
}

fn shown(text: &str) -> String {
    text.chars().take(SHOWN_MAX).collect()
}

impl Reader<'_> {
    fn error(&mut self, at: Span, reason: Reason) {
        if self.errors.len() >= ERRORS_MAX {
            return;
        }
        let before = &self.text.as_bytes()[..at.start.min(self.text.len())];
        let line = u32::try_from(before.iter().filter(|byte| **byte == b'\n').count()).unwrap_or(u32::MAX - 1) + 1;
        self.errors.push(PolicyError { file: Arc::clone(&self.file), line, reason });
    }

    fn config(&mut self, raw: RawDocument) {
        if *raw.version.get_ref() != 1 {
            return self.error(raw.version.span(), Reason::Version { found: *raw.version.get_ref() });
        }
        let counts = [raw.person.len(), raw.team.len(), raw.webhook.len(), raw.schedule.len(), raw.policy.len()];
        if counts.into_iter().chain([raw.asset.len()]).any(|count| count > ITEMS_MAX) {
            return self.error(0..0, Reason::TooMany { what: "entries of a kind", max: ITEMS_MAX });
        }
        // The order matters: an item can refer only to kinds that were read before it.
        for webhook in raw.webhook {
            self.webhook(webhook);
        }
        for person in raw.person {
            self.person(person);
        }
        for team in raw.team {
            self.team(team);
        }
        for schedule in raw.schedule {
            self.schedule(schedule);
        }
        for asset in raw.asset {
            self.asset(asset.into_inner());
        }
        if raw.joining.never.len() > ITEMS_MAX {
            self.error(0..0, Reason::TooMany { what: "entities in joining.never", max: ITEMS_MAX });
        }
        for text in &raw.joining.never {
            let entity = self.entity(text);
            self.config.join_never.extend(entity);
        }
        self.config.join_by_tenant =
            raw.joining.by_tenant.iter().filter_map(|one| self.name(one, "the tenant")).collect();
        let window = raw.joining.window.as_ref();
        let half_life = raw.risk.half_life.as_ref();
        self.config.join_window_ms = window.and_then(|text| self.duration(text, "window", &JOIN_WINDOW_MS));
        self.config.half_life_ms = half_life.and_then(|text| self.duration(text, "half_life", &HALF_LIFE_MS));
        let mut names = BTreeMap::new();
        for policy in raw.policy {
            if let Some(name) = self.name(&policy.get_ref().name, "the policy's name")
                && names.insert(name.clone(), ()).is_some()
            {
                self.error(policy.get_ref().name.span(), Reason::Duplicate { name: shown(&name) });
            }
            self.policy(policy);
        }
        // Reported only if it is the sole error, because an invalid policy may be missing from `policies`.
        if self.config.policies.is_empty() && self.errors.is_empty() {
            self.error(0..0, Reason::Empty { what: "policy" });
        }
    }

    /// Returns a text if it is neither empty nor too long and has no control characters; else records an error.
    fn name(&mut self, name: &Name, what: &'static str) -> Option<Arc<str>> {
        let text = name.get_ref();
        if text.trim().is_empty() || text.len() > NAME_SIZE_BYTES_MAX || text.chars().any(char::is_control) {
            self.error(name.span(), Reason::BadText { what });
            return None;
        }
        Some(text.as_str().into())
    }

    /// Returns whether `count` is from 1 to `max`; else records an error.
    fn check_count(&mut self, at: Span, count: usize, max: usize, what: &'static str) -> bool {
        if count == 0 {
            self.error(at, Reason::Empty { what });
        } else if count > max {
            self.error(at, Reason::TooMany { what, max });
        } else {
            return true;
        }
        false
    }

    fn duplicate(&mut self, name: &Name) {
        self.error(name.span(), Reason::Duplicate { name: shown(name.get_ref()) });
    }

    fn entity(&mut self, text: &Name) -> Option<Entity> {
        let found = text.get_ref().split_once(':').and_then(|(kind, name)| entity::parse(kind, name));
        if found.is_none() {
            self.error(text.span(), Reason::BadEntity { text: shown(text.get_ref()) });
        }
        found
    }

    fn duration(&mut self, text: &Name, what: &'static str, range_ms: &RangeInclusive<u64>) -> Option<u64> {
        let found = duration::parse(text.get_ref()).ok().filter(|span_ms| range_ms.contains(span_ms));
        if found.is_none() {
            let range = "5m to 24h for a window and 1h to 720h for a half-life, written as 90m or 2h";
            self.error(text.span(), Reason::OutOfRange { what, range });
        }
        found
    }

    fn asset(&mut self, raw: RawAsset) {
        let found = self.entity(&raw.entity);
        let criticality = Criticality::from_name(raw.criticality.get_ref());
        if criticality.is_none() {
            self.unknown("criticality (low, normal, high, vital)", &raw.criticality);
        }
        if let (Some(entity), Some(criticality)) = (found, criticality)
            && self.config.assets.insert(entity, criticality).is_some()
        {
            self.duplicate(&raw.entity);
        }
    }

    fn webhook(&mut self, raw: Spanned<RawWebhook>) {
        let raw = raw.into_inner();
        let (Some(name), Some(url)) = (self.name(&raw.name, "the webhook's name"), self.name(&raw.url, "the URL"))
        else {
            return;
        };
        let host = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://").filter(|rest| is_local(rest)));
        if host.is_none_or(|host| host.is_empty() || host.starts_with('/')) || url.contains(char::is_whitespace) {
            self.error(raw.url.span(), Reason::NotHttps { url: shown(&url) });
        }
        if self.config.webhooks.insert(name.clone(), Webhook { name, url }).is_some() {
            self.duplicate(&raw.name);
        }
    }

    fn person(&mut self, raw: Spanned<RawPerson>) {
        let raw = raw.into_inner();
        let Some(login) = self.name(&raw.login, "the login") else { return };
        let email = raw.email.as_ref().and_then(|email| {
            let address = self.name(email, "the e-mail address")?;
            let parts = address.split_once('@');
            let fits = parts.is_some_and(|(user, host)| !user.is_empty() && !host.is_empty() && !host.contains('@'));
            if !fits || address.contains(|c: char| c.is_whitespace() || matches!(c, '<' | '>' | ',' | ';')) {
                self.error(email.span(), Reason::BadAddress { address: shown(&address) });
            }
            Some(address)
        });
        let webhook = raw.webhook.as_ref().and_then(|name| {
            let found = self.config.webhooks.get(name.get_ref().as_str()).map(|webhook| webhook.name.clone());
            if found.is_none() {
                self.unknown("webhook", name);
            }
            found
        });
        if raw.email.is_none() && raw.webhook.is_none() {
            self.error(raw.login.span(), Reason::Unreachable { login: shown(&login) });
        }
        if self.config.people.insert(login.clone(), Person { login, email, webhook }).is_some() {
            self.duplicate(&raw.login);
        }
    }

    fn unknown(&mut self, what: &'static str, name: &Name) {
        self.error(name.span(), Reason::Unknown { what, name: shown(name.get_ref()) });
    }

    fn members(&mut self, at: Span, names: &[Name]) -> Vec<Arc<str>> {
        if !self.check_count(at, names.len(), MEMBERS_MAX, "members") {
            return Vec::new();
        }
        let mut members = Vec::new();
        for name in names {
            match self.config.people.get_key_value(name.get_ref().as_str()) {
                Some((login, _)) => members.push(login.clone()),
                None => self.unknown("person", name),
            }
        }
        members
    }

    fn team(&mut self, raw: Spanned<RawTeam>) {
        let raw = raw.into_inner();
        let members = self.members(raw.members.span(), raw.members.get_ref());
        let Some(name) = self.name(&raw.name, "the team's name") else { return };
        if self.config.teams.insert(name.clone(), Team { name, members }).is_some() {
            self.duplicate(&raw.name);
        }
    }

    fn policy(&mut self, raw: Spanned<RawPolicy>) {
        let at = raw.span();
        let raw = raw.into_inner();
        let severity_min = Severity::from_name(raw.severity_min.get_ref());
        if severity_min.is_none() {
            self.unknown("severity", &raw.severity_min);
        }
        if *raw.repeats.get_ref() > REPEATS_MAX {
            self.error(raw.repeats.span(), Reason::OutOfRange { what: "repeats", range: "0 to 10" });
        }
        if raw.tenants.len() > ITEMS_MAX {
            self.error(at.clone(), Reason::TooMany { what: "tenants", max: ITEMS_MAX });
        }
        if !self.check_count(at, raw.step.len(), STEPS_MAX, "steps") {
            return;
        }
        let steps: Vec<Step> = raw.step.into_iter().filter_map(|step| self.step(step)).collect();
        let fallback = self.targets(&raw.fallback);
        // A schedule may have nobody on call, so a policy that uses one needs a fallback without schedules.
        let has_gaps = |targets: &[Target]| targets.iter().any(|target| matches!(target, Target::Schedule(_)));
        let always_reaches = !fallback.is_empty() && !has_gaps(&fallback);
        if !always_reaches && (has_gaps(&fallback) || steps.iter().any(|step| has_gaps(&step.notify))) {
            self.error(raw.name.span(), Reason::NoFallback { name: shown(raw.name.get_ref()) });
        }
        let tenants = raw.tenants.iter().filter_map(|tenant| self.name(tenant, "the tenant")).collect();
        let conditions = self.conditions(raw.priority_min, raw.risk_min, raw.events_within);
        let name = raw.name.get_ref().as_str().into();
        let Some(severity_min) = severity_min else { return };
        let repeats = *raw.repeats.get_ref();
        self.config.policies.push(Policy { name, severity_min, tenants, conditions, repeats, steps, fallback });
    }

    fn conditions(&mut self, priority: Option<Name>, risk_min: u64, within: Option<Name>) -> Conditions {
        let priority_min = priority.and_then(|name| {
            let found = Priority::from_name(name.get_ref());
            if found.is_none() {
                self.unknown("priority (low, medium, high, critical)", &name);
            }
            found
        });
        let events_within_ms = within.and_then(|text| {
            let found = duration::parse(text.get_ref()).ok().filter(|span_ms| EVENTS_WITHIN_MS.contains(span_ms));
            if found.is_none() {
                let range = "1m to 366d, written as 90m, 24h or 7d";
                self.error(text.span(), Reason::OutOfRange { what: "events_within", range });
            }
            found
        });
        Conditions { priority_min, risk_min, events_within_ms }
    }

    fn step(&mut self, raw: Spanned<RawStep>) -> Option<Step> {
        let at = raw.span();
        let raw = raw.into_inner();
        if !self.check_count(at, raw.notify.len(), TARGETS_MAX, "targets") {
            return None;
        }
        let notify = self.targets(&raw.notify);
        let within = &raw.acknowledge_within;
        let Some(acknowledge_within_ms) =
            duration::parse(within.get_ref()).ok().filter(|span_ms| ACKNOWLEDGE_MS.contains(span_ms))
        else {
            let range = "5s to 24h, written as 90s, 15m or 1h";
            self.error(within.span(), Reason::OutOfRange { what: "acknowledge_within", range });
            return None;
        };
        Some(Step { notify, acknowledge_within_ms })
    }

    fn targets(&mut self, raw: &[Name]) -> Vec<Target> {
        if raw.len() > TARGETS_MAX {
            let at = raw.first().map_or(0..0, Spanned::span);
            self.error(at, Reason::TooMany { what: "targets", max: TARGETS_MAX });
            return Vec::new();
        }
        raw.iter().filter_map(|text| self.target(text)).collect()
    }

    fn target(&mut self, text: &Name) -> Option<Target> {
        let (kind, name) = text.get_ref().split_once(':').unwrap_or_default();
        let (what, found) = match kind {
            "person" => {
                ("person", self.config.people.get_key_value(name).map(|(name, _)| Target::Person(name.clone())))
            }
            "team" => ("team", self.config.teams.get_key_value(name).map(|(name, _)| Target::Team(name.clone()))),
            "schedule" => {
                ("schedule", self.config.schedules.get_key_value(name).map(|(name, _)| Target::Schedule(name.clone())))
            }
            "webhook" => {
                ("webhook", self.config.webhooks.get_key_value(name).map(|(name, _)| Target::Webhook(name.clone())))
            }
            _ => {
                self.error(text.span(), Reason::BadTarget { text: shown(text.get_ref()) });
                return None;
            }
        };
        if found.is_none() {
            self.error(text.span(), Reason::Unknown { what, name: shown(name) });
        }
        found
    }
}

/// Returns whether a URL without its scheme points to this machine, where plain HTTP cannot be intercepted.
fn is_local(address: &str) -> bool {
    let authority = address.split(['/', '?', '#']).next().unwrap_or_default();
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => authority.split(':').next(),
    };
    let host = host.unwrap_or_default();
    !authority.contains('@')
        && (host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback()))
}
