//! The parser of policy documents: turns TOML into escalation policies, or into errors with file, line and reason.
//!
//! Checks all names, references, ranges and limits. Refuses a document with any error as a whole, because half a
//! schedule is worse than the previous one. Reports all errors, at most [`ERRORS_MAX`].

mod calendar;
mod raw;

use super::config::{EscalationConfig, Person, Policy, PolicyConditions, PolicyStep, Target, Team, Webhook};
use super::error::{PolicyError, PolicyErrorKind};
use super::{
    ACKNOWLEDGE_RANGE_MS, DOCUMENT_SIZE_BYTES_MAX, ERRORS_MAX, ITEMS_MAX, MEMBERS_MAX, NAME_SIZE_BYTES_MAX,
    REPEATS_MAX, STEPS_MAX, TARGETS_MAX,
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
const JOIN_WINDOW_RANGE_MS: RangeInclusive<u64> = 5 * 60_000..=24 * 3_600_000;
/// The shortest and longest half-life of an alert's risk.
const HALF_LIFE_RANGE_MS: RangeInclusive<u64> = 3_600_000..=720 * 3_600_000;
/// The shortest and longest limit for the age of the last event.
const EVENTS_WITHIN_RANGE_MS: RangeInclusive<u64> = 60_000..=366 * 24 * 3_600_000;
/// The most characters of the document's text that an error quotes.
const EXCERPT_CHARACTERS_MAX: usize = 120;

/// A byte range of the document, from which an error gets its line.
type Span = Range<usize>;
type SpannedText = Spanned<String>;

/// Parses a document, or returns its errors.
pub fn parse(file: &str, bytes: &[u8]) -> Result<EscalationConfig, Vec<PolicyError>> {
    let file: Arc<str> = file.into();
    let file_error = |reason| vec![PolicyError { file: Arc::clone(&file), line: 1, reason }];
    if bytes.len() > DOCUMENT_SIZE_BYTES_MAX {
        return Err(file_error(PolicyErrorKind::TooLarge));
    }
    let text = std::str::from_utf8(bytes).map_err(|_| file_error(PolicyErrorKind::NotUtf8))?;
    let mut reader =
        DocumentReader { file: Arc::clone(&file), text, errors: Vec::new(), config: EscalationConfig::default() };
    match toml::from_str::<RawDocument>(text) {
        Ok(raw) => reader.read_document(raw),
        Err(error) => {
            reader.report(error.span().unwrap_or(0..0), PolicyErrorKind::NotToml { cause: excerpt(error.message()) })
        }
    }
    if reader.errors.is_empty() { Ok(reader.config) } else { Err(reader.errors) }
}

/// Validates the raw document item by item, and collects valid items in `config` and errors in `errors`.
struct DocumentReader<'a> {
    file: Arc<str>,
    text: &'a str,
    errors: Vec<PolicyError>,
    config: EscalationConfig,
}

fn excerpt(text: &str) -> String {
    text.chars().take(EXCERPT_CHARACTERS_MAX).collect()
}

impl DocumentReader<'_> {
    fn report(&mut self, span: Span, reason: PolicyErrorKind) {
        if self.errors.len() >= ERRORS_MAX {
            return;
        }
        let before = &self.text.as_bytes()[..span.start.min(self.text.len())];
        let line = u32::try_from(before.iter().filter(|byte| **byte == b'\n').count()).unwrap_or(u32::MAX - 1) + 1;
        self.errors.push(PolicyError { file: Arc::clone(&self.file), line, reason });
    }

    fn read_document(&mut self, raw: RawDocument) {
        if *raw.version.get_ref() != 1 {
            return self
                .report(raw.version.span(), PolicyErrorKind::UnsupportedVersion { found: *raw.version.get_ref() });
        }
        let counts = [raw.person.len(), raw.team.len(), raw.webhook.len(), raw.schedule.len(), raw.policy.len()];
        if counts.into_iter().chain([raw.asset.len()]).any(|count| count > ITEMS_MAX) {
            return self.report(0..0, PolicyErrorKind::TooMany { what: "entries of a kind", max: ITEMS_MAX });
        }
        // The order matters: an item can refer only to kinds that were read before it.
        for webhook in raw.webhook {
            self.read_webhook(webhook);
        }
        for person in raw.person {
            self.read_person(person);
        }
        for team in raw.team {
            self.read_team(team);
        }
        for schedule in raw.schedule {
            self.read_schedule(schedule);
        }
        for asset in raw.asset {
            self.read_asset(asset.into_inner());
        }
        if raw.joining.never.len() > ITEMS_MAX {
            self.report(0..0, PolicyErrorKind::TooMany { what: "entities in joining.never", max: ITEMS_MAX });
        }
        for text in &raw.joining.never {
            let entity = self.read_entity(text);
            self.config.join_stop_list.extend(entity);
        }
        self.config.join_by_tenant =
            raw.joining.by_tenant.iter().filter_map(|tenant| self.read_name(tenant, "the tenant")).collect();
        let window = raw.joining.window.as_ref();
        let half_life = raw.risk.half_life.as_ref();
        self.config.join_window_ms = window.and_then(|text| self.read_duration(text, "window", &JOIN_WINDOW_RANGE_MS));
        self.config.half_life_ms =
            half_life.and_then(|text| self.read_duration(text, "half_life", &HALF_LIFE_RANGE_MS));
        let mut names = BTreeMap::new();
        for policy in raw.policy {
            if let Some(name) = self.read_name(&policy.get_ref().name, "the policy's name")
                && names.insert(name.clone(), ()).is_some()
            {
                self.report(policy.get_ref().name.span(), PolicyErrorKind::Duplicate { name: excerpt(&name) });
            }
            self.read_policy(policy);
        }
        // Reported only if it is the sole error, because an invalid policy may be missing from `policies`.
        if self.config.policies.is_empty() && self.errors.is_empty() {
            self.report(0..0, PolicyErrorKind::Empty { what: "policy" });
        }
    }

    /// Returns a text if it is neither empty nor too long and has no control characters; else records an error.
    fn read_name(&mut self, name: &SpannedText, what: &'static str) -> Option<Arc<str>> {
        let text = name.get_ref();
        if text.trim().is_empty() || text.len() > NAME_SIZE_BYTES_MAX || text.chars().any(char::is_control) {
            self.report(name.span(), PolicyErrorKind::BadText { what });
            return None;
        }
        Some(text.as_str().into())
    }

    /// Returns whether `count` is from 1 to `max`; else records an error.
    fn check_count(&mut self, span: Span, count: usize, max: usize, what: &'static str) -> bool {
        if count == 0 {
            self.report(span, PolicyErrorKind::Empty { what });
        } else if count > max {
            self.report(span, PolicyErrorKind::TooMany { what, max });
        } else {
            return true;
        }
        false
    }

    fn report_duplicate(&mut self, name: &SpannedText) {
        self.report(name.span(), PolicyErrorKind::Duplicate { name: excerpt(name.get_ref()) });
    }

    fn read_entity(&mut self, text: &SpannedText) -> Option<Entity> {
        let parsed = text.get_ref().split_once(':').and_then(|(kind, name)| entity::parse(kind, name));
        if parsed.is_none() {
            self.report(text.span(), PolicyErrorKind::BadEntity { text: excerpt(text.get_ref()) });
        }
        parsed
    }

    fn read_duration(&mut self, text: &SpannedText, what: &'static str, range_ms: &RangeInclusive<u64>) -> Option<u64> {
        let duration_ms = duration::parse(text.get_ref()).ok().filter(|duration_ms| range_ms.contains(duration_ms));
        if duration_ms.is_none() {
            let range = "5m to 24h for a window and 1h to 720h for a half-life, written as 90m or 2h";
            self.report(text.span(), PolicyErrorKind::OutOfRange { what, range });
        }
        duration_ms
    }

    fn read_asset(&mut self, raw: RawAsset) {
        let entity = self.read_entity(&raw.entity);
        let criticality = Criticality::from_name(raw.criticality.get_ref());
        if criticality.is_none() {
            self.report_unknown("criticality (low, normal, high, vital)", &raw.criticality);
        }
        if let (Some(entity), Some(criticality)) = (entity, criticality)
            && self.config.assets.insert(entity, criticality).is_some()
        {
            self.report_duplicate(&raw.entity);
        }
    }

    fn read_webhook(&mut self, raw: Spanned<RawWebhook>) {
        let raw = raw.into_inner();
        let (Some(name), Some(url)) =
            (self.read_name(&raw.name, "the webhook's name"), self.read_name(&raw.url, "the URL"))
        else {
            return;
        };
        let host =
            url.strip_prefix("https://").or_else(|| url.strip_prefix("http://").filter(|rest| is_loopback_url(rest)));
        if host.is_none_or(|host| host.is_empty() || host.starts_with('/')) || url.contains(char::is_whitespace) {
            self.report(raw.url.span(), PolicyErrorKind::NotHttps { url: excerpt(&url) });
        }
        if self.config.webhooks.insert(name.clone(), Webhook { name, url }).is_some() {
            self.report_duplicate(&raw.name);
        }
    }

    fn read_person(&mut self, raw: Spanned<RawPerson>) {
        let raw = raw.into_inner();
        let Some(login) = self.read_name(&raw.login, "the login") else { return };
        let email = raw.email.as_ref().and_then(|email| {
            let address = self.read_name(email, "the e-mail address")?;
            let parts = address.split_once('@');
            let is_well_formed =
                parts.is_some_and(|(user, host)| !user.is_empty() && !host.is_empty() && !host.contains('@'));
            if !is_well_formed || address.contains(|c: char| c.is_whitespace() || matches!(c, '<' | '>' | ',' | ';')) {
                self.report(email.span(), PolicyErrorKind::BadAddress { address: excerpt(&address) });
            }
            Some(address)
        });
        let webhook = raw.webhook.as_ref().and_then(|name| {
            let webhook_name = self.config.webhooks.get(name.get_ref().as_str()).map(|webhook| webhook.name.clone());
            if webhook_name.is_none() {
                self.report_unknown("webhook", name);
            }
            webhook_name
        });
        if raw.email.is_none() && raw.webhook.is_none() {
            self.report(raw.login.span(), PolicyErrorKind::Unreachable { login: excerpt(&login) });
        }
        if self.config.people.insert(login.clone(), Person { login, email, webhook }).is_some() {
            self.report_duplicate(&raw.login);
        }
    }

    fn report_unknown(&mut self, what: &'static str, name: &SpannedText) {
        self.report(name.span(), PolicyErrorKind::Unknown { what, name: excerpt(name.get_ref()) });
    }

    fn read_members(&mut self, span: Span, names: &[SpannedText]) -> Vec<Arc<str>> {
        if !self.check_count(span, names.len(), MEMBERS_MAX, "members") {
            return Vec::new();
        }
        let mut members = Vec::new();
        for name in names {
            match self.config.people.get_key_value(name.get_ref().as_str()) {
                Some((login, _)) => members.push(login.clone()),
                None => self.report_unknown("person", name),
            }
        }
        members
    }

    fn read_team(&mut self, raw: Spanned<RawTeam>) {
        let raw = raw.into_inner();
        let members = self.read_members(raw.members.span(), raw.members.get_ref());
        let Some(name) = self.read_name(&raw.name, "the team's name") else { return };
        if self.config.teams.insert(name.clone(), Team { name, members }).is_some() {
            self.report_duplicate(&raw.name);
        }
    }

    fn read_policy(&mut self, raw: Spanned<RawPolicy>) {
        let span = raw.span();
        let raw = raw.into_inner();
        let severity_min = Severity::from_name(raw.severity_min.get_ref());
        if severity_min.is_none() {
            self.report_unknown("severity", &raw.severity_min);
        }
        if *raw.repeats.get_ref() > REPEATS_MAX {
            self.report(raw.repeats.span(), PolicyErrorKind::OutOfRange { what: "repeats", range: "0 to 10" });
        }
        if raw.tenants.len() > ITEMS_MAX {
            self.report(span.clone(), PolicyErrorKind::TooMany { what: "tenants", max: ITEMS_MAX });
        }
        if !self.check_count(span, raw.step.len(), STEPS_MAX, "steps") {
            return;
        }
        let steps: Vec<PolicyStep> = raw.step.into_iter().filter_map(|step| self.read_step(step)).collect();
        let fallback = self.read_targets(&raw.fallback);
        // A schedule may have nobody on call, so a policy that uses one needs a fallback without schedules.
        let has_schedule = |targets: &[Target]| targets.iter().any(|target| matches!(target, Target::Schedule(_)));
        let has_reliable_fallback = !fallback.is_empty() && !has_schedule(&fallback);
        if !has_reliable_fallback && (has_schedule(&fallback) || steps.iter().any(|step| has_schedule(&step.notify))) {
            self.report(raw.name.span(), PolicyErrorKind::NoFallback { name: excerpt(raw.name.get_ref()) });
        }
        let tenants = raw.tenants.iter().filter_map(|tenant| self.read_name(tenant, "the tenant")).collect();
        let conditions = self.read_conditions(raw.priority_min, raw.risk_min, raw.events_within);
        let name = raw.name.get_ref().as_str().into();
        let Some(severity_min) = severity_min else { return };
        let repeats = *raw.repeats.get_ref();
        self.config.policies.push(Policy { name, severity_min, tenants, conditions, repeats, steps, fallback });
    }

    fn read_conditions(
        &mut self,
        priority: Option<SpannedText>,
        risk_min: u64,
        within: Option<SpannedText>,
    ) -> PolicyConditions {
        let priority_min = priority.and_then(|name| {
            let parsed = Priority::from_name(name.get_ref());
            if parsed.is_none() {
                self.report_unknown("priority (low, medium, high, critical)", &name);
            }
            parsed
        });
        let events_within_ms = within.and_then(|text| {
            let parsed =
                duration::parse(text.get_ref()).ok().filter(|duration_ms| EVENTS_WITHIN_RANGE_MS.contains(duration_ms));
            if parsed.is_none() {
                let range = "1m to 366d, written as 90m, 24h or 7d";
                self.report(text.span(), PolicyErrorKind::OutOfRange { what: "events_within", range });
            }
            parsed
        });
        PolicyConditions { priority_min, risk_min, events_within_ms }
    }

    fn read_step(&mut self, raw: Spanned<RawStep>) -> Option<PolicyStep> {
        let span = raw.span();
        let raw = raw.into_inner();
        if !self.check_count(span, raw.notify.len(), TARGETS_MAX, "targets") {
            return None;
        }
        let notify = self.read_targets(&raw.notify);
        let within = &raw.acknowledge_within;
        let Some(acknowledge_within_ms) =
            duration::parse(within.get_ref()).ok().filter(|duration_ms| ACKNOWLEDGE_RANGE_MS.contains(duration_ms))
        else {
            let range = "5s to 24h, written as 90s, 15m or 1h";
            self.report(within.span(), PolicyErrorKind::OutOfRange { what: "acknowledge_within", range });
            return None;
        };
        Some(PolicyStep { notify, acknowledge_within_ms })
    }

    fn read_targets(&mut self, raw: &[SpannedText]) -> Vec<Target> {
        if raw.len() > TARGETS_MAX {
            let span = raw.first().map_or(0..0, Spanned::span);
            self.report(span, PolicyErrorKind::TooMany { what: "targets", max: TARGETS_MAX });
            return Vec::new();
        }
        raw.iter().filter_map(|text| self.read_target(text)).collect()
    }

    fn read_target(&mut self, text: &SpannedText) -> Option<Target> {
        let (kind, name) = text.get_ref().split_once(':').unwrap_or_default();
        let (what, target) = match kind {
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
                self.report(text.span(), PolicyErrorKind::BadTarget { text: excerpt(text.get_ref()) });
                return None;
            }
        };
        if target.is_none() {
            self.report(text.span(), PolicyErrorKind::Unknown { what, name: excerpt(name) });
        }
        target
    }
}

/// Returns whether a URL without its scheme points to this machine, where plain HTTP cannot be intercepted.
fn is_loopback_url(address: &str) -> bool {
    let authority = address.split(['/', '?', '#']).next().unwrap_or_default();
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => authority.split(':').next(),
    };
    let host = host.unwrap_or_default();
    !authority.contains('@')
        && (host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback()))
}
