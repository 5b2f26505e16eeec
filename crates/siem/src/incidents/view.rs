//! Conversion of incidents and alerts to API views, and the filters and sort orders of lists.

use super::api_enums::{to_api_deadline, to_api_priority, to_api_severity, to_api_status};
use super::cache::StoredAlert;
use super::event_text::event_text;
use super::summaries::{name_if_distinct, related_incidents, rule_notes, summarise_entities};
use crate::types::{
    AlertView, AttackView, BlockView, DeadlineView, EntityEdge, EntityGraph, EntityView, IncidentFilter, IncidentNote,
    IncidentSort, IncidentStatus, IncidentSummary, IncidentView, RenamedTechnique, RiskView, Timeline, TimelineEntry,
};
use api::ApiResult;
use api::problem::Problem;
use api::types::Etag;
use detection::attack::AttackMapping;
use detection::rules::RuleSet;
use detection::{AlertId, Entity, EntityCounts, VersionId, entity};
use incidents::breach::{self, DeadlineState, ReportingDeadline};
use incidents::mute::{Mute, muted_until_ms};
use incidents::risk::{self, Risk, RiskWeights};
use incidents::timeline::TimelineContent;
use incidents::{ChangeKind, EVENTS_MAX, HistoryEntry, Incident, IncidentIndex, graph, timeline as line};
use replica::platform::variant_name;
use std::collections::{BTreeMap, BTreeSet};

/// The highest number of entities in one view whose overall risk is computed. The others show 0.
const ENTITIES_WITH_RISK_MAX: usize = 32;

/// The data that a view depends on besides the incident.
pub(super) struct ViewContext {
    pub(super) now_ms: u64,
    pub(super) mutes: Vec<Mute>,
    pub(super) weights: RiskWeights,
}

/// A filter with its texts prepared for comparison.
pub(super) struct IncidentMatcher<'a> {
    filter: &'a IncidentFilter,
    entity: Option<Entity>,
    text: Option<String>,
    /// The platform's alerts that are shared with the filter's tenant.
    shared: BTreeSet<AlertId>,
}

impl<'a> IncidentMatcher<'a> {
    pub fn new(filter: &'a IncidentFilter, shared: BTreeSet<AlertId>) -> ApiResult<Self> {
        let entity = match &filter.entity {
            Some((kind, name)) => {
                let entity = entity::parse(kind, name);
                Some(entity.ok_or_else(|| Problem::invalid("entity", "kind and name, such as user:ann"))?)
            }
            None => None,
        };
        Ok(Self { filter, entity, text: filter.text.as_ref().map(|text| text.to_lowercase()), shared })
    }

    /// Applies all criteria except the priority, which depends on the risk.
    pub fn matches(&self, incident: &Incident) -> bool {
        let filter = self.filter;
        let has_assignee = |login: &String| incident.assignee.as_deref().unwrap_or_default() == login;
        let has_shared = || incident.alerts.keys().any(|alert| self.shared.contains(alert));
        (filter.statuses.is_empty() || filter.statuses.contains(&to_api_status(incident.status)))
            && filter.severity.is_none_or(|min| to_api_severity(incident.severity) >= min)
            && filter.assignee.as_ref().is_none_or(has_assignee)
            && filter.tenant.as_ref().is_none_or(|tenant| *tenant == *incident.tenant || has_shared())
            && self.entity.as_ref().is_none_or(|entity| incident.entities.contains(entity))
            && self.text.as_ref().is_none_or(|text| contains_text(incident, text))
    }

    /// Returns whether the filter asks for closed incidents of any age, which may have been evicted from the cache. The
    /// everyday lists are read too often to rebuild those.
    pub(super) fn needs_evicted(&self) -> bool {
        let is_search = self.entity.is_some() || self.text.is_some();
        self.filter.statuses.contains(&IncidentStatus::Closed) || is_search && self.filter.statuses.is_empty()
    }

    pub(super) fn matches_priority(&self, summary: &IncidentSummary) -> bool {
        self.filter.priority.is_none_or(|min| summary.priority >= min)
    }
}

/// Returns whether an incident contains a text, which must be in lower case.
fn contains_text(incident: &Incident, text: &str) -> bool {
    let contains = |haystack: &str| haystack.to_lowercase().contains(text);
    let in_comment =
        |entry: &HistoryEntry| matches!(&entry.change.kind, ChangeKind::Commented { text } if contains(text));
    // Entities can also be searched in their usual form, such as `host:web-1`.
    let has_kind = text.contains(':');
    let matches_entity = |candidate: &Entity| {
        contains(&candidate.name) || (has_kind && entity::qualified_name(candidate).to_lowercase().starts_with(text))
    };
    contains(&incident.title)
        || incident.id.to_string().starts_with(text)
        || incident.entities.iter().any(matches_entity)
        || incident.alerts.values().any(|summary| contains(&summary.rule) || contains(&summary.title))
        || incident.history.iter().any(in_comment)
}

/// Sorts summaries. Equal ones are ordered newest first.
pub(super) fn sort(incidents: &mut [IncidentSummary], by: IncidentSort) {
    incidents.sort_by(|left, right| (right.opened_ms, &right.id).cmp(&(left.opened_ms, &left.id)));
    match by {
        IncidentSort::Newest => {}
        IncidentSort::Updated => incidents.sort_by_key(|row| std::cmp::Reverse(row.updated_ms)),
        IncidentSort::Risk => incidents.sort_by_key(|row| std::cmp::Reverse(row.risk)),
        IncidentSort::Priority => incidents.sort_by_key(|row| std::cmp::Reverse((row.priority, row.risk))),
        IncidentSort::Severity => incidents.sort_by_key(|row| std::cmp::Reverse((row.severity, row.risk))),
        IncidentSort::Due => incidents.sort_by_key(|row| row.due_ms.unwrap_or(u64::MAX)),
    }
}

pub(crate) fn alert_view(stored: &StoredAlert, incident: Option<String>, rules: &RuleSet) -> AlertView {
    let alert = &stored.alert;
    let header = rules.header(&alert.rule.id);
    AlertView {
        id: alert.id.to_string(),
        rule: alert.rule.id.to_string(),
        name: header.and_then(|header| name_if_distinct(&header.name, &alert.rule.id)),
        title: alert.rule.title.to_string(),
        severity: to_api_severity(alert.severity),
        time_ms: alert.last_ms,
        tenant: Some(alert.tenant.to_string()),
        group: serde_json::to_value(&alert.group_key).unwrap_or_default(),
        incident,
        count: Some(stored.event_count()),
        last_event_ms: stored.last_ms(),
        about: summarise_entities(&stored.entity_counts),
        superseded_by: stored.superseded_by.clone(),
    }
}

pub(super) fn summary_view(incident: &Incident, context: &ViewContext) -> IncidentSummary {
    let risk = risk::incident_risk(incident, &context.weights, context.now_ms);
    summary_with_risk(incident, &risk, context)
}

fn summary_with_risk(incident: &Incident, risk: &Risk, context: &ViewContext) -> IncidentSummary {
    let last_change_ms = incident.history.iter().map(|entry| entry.change.at_ms()).max();
    IncidentSummary {
        id: incident.id.to_string(),
        title: incident.title.to_string(),
        severity: to_api_severity(incident.severity),
        priority: to_api_priority(risk::priority(incident, risk)),
        risk: risk.score,
        status: to_api_status(incident.status),
        tenant: Some(incident.tenant.to_string()),
        assignee: incident.assignee.clone(),
        acknowledged_by: incident.alarm.acknowledged.as_ref().map(|acknowledgement| acknowledgement.by.clone()),
        first_ms: incident.first_ms,
        last_ms: incident.last_ms,
        opened_ms: incident.opened_ms,
        widened_ms: incident.last_widened_ms(),
        updated_ms: last_change_ms.unwrap_or(incident.opened_ms),
        closed_ms: incident.closed_ms,
        alert_count: incident.alerts.len() as u64,
        // Filled in only for the rows of the returned page: see `add_entity_summary`.
        about: Vec::new(),
        alike: Vec::new(),
        due_ms: incident.deadlines.iter().filter(|deadline| deadline.is_open()).map(|deadline| deadline.due_ms).min(),
        quiet_until_ms: muted_until_ms(incident, &context.mutes, context.now_ms),
        merged_into: incident.merged_into.map(|id| id.to_string()),
    }
}

pub(super) fn incident_view(
    incidents: &IncidentIndex,
    incident: &Incident,
    alerts: &[StoredAlert],
    rules: &RuleSet,
    version: VersionId,
    context: &ViewContext,
) -> ApiResult<IncidentView> {
    let risk = risk::incident_risk(incident, &context.weights, context.now_ms);
    let json = |event| serde_json::to_value(event).unwrap_or_default();
    // An event may be in several alerts. The view lists each once, and only the oldest `EVENTS_MAX`.
    let mut events: Vec<_> = alerts.iter().flat_map(|stored| &stored.alert.events).collect();
    events.sort_by_key(|event| (event.time_ms, event.id));
    events.dedup_by_key(|event| event.id);
    let to_view = |stored_alert: &StoredAlert| alert_view(stored_alert, Some(incident.id.to_string()), rules);
    let counts = incident.entity_counts();
    Ok(IncidentView {
        summary: IncidentSummary { about: summarise_entities(&counts), ..summary_with_risk(incident, &risk, context) },
        severity_set: incident.severity_set.map(to_api_severity),
        priority_set: incident.priority_set.map(to_api_priority),
        attack: attack_view(incident),
        graph: graph_view(incidents, incident, &counts, context),
        concerned: crate::incidents::summaries::entity_count_views(&counts),
        clocks: incident.deadlines.iter().map(|deadline| deadline_view(deadline, context.now_ms)).collect(),
        post_mortem: incident.post_mortem.clone(),
        absorbed: incident.absorbed.iter().map(ToString::to_string).collect(),
        alerts: alerts.iter().map(to_view).collect(),
        rules: rule_notes(rules, incident.alerts.values().map(|summary| (&*summary.rule, &*summary.title))),
        related: related_incidents(incidents, incident),
        blocks: Vec::new(),
        events: events.into_iter().take(EVENTS_MAX).map(json).collect(),
        history: incident.history.iter().map(history_note).collect(),
        etag: Etag::new(version.to_string()).ok_or(Problem::Internal)?,
        risk_parts: risk_view(risk),
    })
}

fn risk_view(risk: Risk) -> RiskView {
    RiskView {
        score: risk.score,
        level: variant_name(&risk.level),
        rules: risk.rules.into_iter().map(|(rule, points)| (rule.to_string(), points)).collect(),
        criticality: variant_name(&risk.criticality),
        tactics: risk.tactics.into_iter().map(|tactic| tactic.name().to_owned()).collect(),
    }
}

fn attack_view(incident: &Incident) -> AttackView {
    let tags: BTreeSet<&str> =
        incident.alerts.values().flat_map(|summary| &summary.tags).map(|tag| tag.as_ref()).collect();
    let mapping = AttackMapping::from_tags(tags);
    AttackView {
        version: mapping.version,
        tactics: mapping.tactics.iter().map(|tactic| tactic.name().to_owned()).collect(),
        techniques: mapping.techniques.iter().map(ToString::to_string).collect(),
        renamed: mapping
            .renamed
            .iter()
            .map(|(written, now)| RenamedTechnique {
                written: written.to_string(),
                now: now.to_string(),
                since: written.renamed_in().unwrap_or_default(),
            })
            .collect(),
        others: mapping.others.into_iter().collect(),
    }
}

fn graph_view(
    incidents: &IncidentIndex,
    incident: &Incident,
    counts: &EntityCounts,
    context: &ViewContext,
) -> EntityGraph {
    let entity_graph = graph::entity_graph(incident);
    let events: BTreeMap<&Entity, u64> = counts.iter().collect();
    let mut entities: Vec<EntityView> = Vec::with_capacity(entity_graph.entities.len());
    for (index, (entity, alerts)) in entity_graph.entities.iter().enumerate() {
        let risk = match index < ENTITIES_WITH_RISK_MAX {
            true => {
                let involving = incidents.iter().filter(|item| item.entities.contains(entity));
                risk::entity_risk(involving, entity, &context.weights, context.now_ms).score
            }
            false => 0,
        };
        let kind = entity::kind_name(entity.kind).to_owned();
        let events = events.get(entity).copied().unwrap_or(1);
        entities.push(EntityView { kind, name: entity.name.to_string(), alerts: *alerts, events, risk });
    }
    let edge = |(left, right, alerts): &(Entity, Entity, u64)| EntityEdge {
        one: entity::qualified_name(left),
        other: entity::qualified_name(right),
        alerts: *alerts,
    };
    EntityGraph { entities, edges: entity_graph.edges.iter().map(edge).collect(), left_out: entity_graph.omitted }
}

fn deadline_view(deadline: &ReportingDeadline, now_ms: u64) -> DeadlineView {
    let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    let (state, left_ms) = match deadline.state(now_ms) {
        DeadlineState::Running { remaining_ms: left_ms } => ("running", Some(signed(left_ms))),
        DeadlineState::Overdue { overdue_ms } => ("overdue", Some(-signed(overdue_ms))),
        DeadlineState::Met => ("met", None),
        DeadlineState::MetLate { overdue_ms } => ("met_late", Some(-signed(overdue_ms))),
        DeadlineState::Stopped => ("stopped", None),
    };
    DeadlineView {
        clock: to_api_deadline(deadline.kind),
        subject: deadline.subject.clone(),
        aware_ms: deadline.aware_ms,
        due_ms: deadline.due_ms,
        state: state.to_owned(),
        left_ms,
        met_ms: deadline.met.as_ref().map(|(at_ms, _)| *at_ms),
        reference: deadline.met.as_ref().map(|(_, reference)| reference.clone()),
    }
}

pub(super) fn timeline_view(
    timeline: line::Timeline,
    incident: &Incident,
    blocks: Vec<(u64, BlockView)>,
    now_ms: u64,
) -> Timeline {
    let view = |line::TimelineItem { time_ms, content }| match content {
        TimelineContent::Event { event, alerts } => TimelineEntry::Event {
            time_ms,
            text: event_text(&event),
            entities: event.entities.iter().map(entity::qualified_name).collect(),
            alerts: alerts.iter().map(ToString::to_string).collect(),
        },
        TimelineContent::Alert { alert, summary } => TimelineEntry::Alert {
            time_ms,
            alert: alert.to_string(),
            rule: summary.rule.to_string(),
            title: summary.title.to_string(),
            severity: to_api_severity(summary.severity),
        },
        TimelineContent::Change { entry } => {
            TimelineEntry::Act { time_ms, incident: entry.change.incident.to_string(), note: history_note(&entry) }
        }
    };
    let mut items: Vec<TimelineEntry> = timeline.items.into_iter().map(view).collect();
    for note in blocks.into_iter().flat_map(|(since_ms, block)| block_notes(since_ms, block, now_ms)) {
        let time_ms = note.time_ms;
        let insert_index = items.iter().position(|item| item.time_ms() > time_ms).unwrap_or(items.len());
        items.insert(insert_index, TimelineEntry::Act { time_ms, incident: incident.id.to_string(), note });
    }
    Timeline { moments: items, left_out: timeline.left_out }
}

/// Returns the start of a block, and its end if that has passed, as actions. They are not changes of the incident, so
/// their id cannot be undone.
fn block_notes(time_ms: u64, block: BlockView, now_ms: u64) -> Vec<IncidentNote> {
    let started = IncidentNote {
        id: format!("block/{}", block.address),
        time_ms,
        actor: block.by.unwrap_or_else(|| "detector".into()),
        act: "blocked".into(),
        text: format!("{} for {}", block.address, block.tenant.unwrap_or_default()),
        why: block.why,
        void: None,
        reopened: false,
        outcome: None,
    };
    let time_ms = block.until_ms;
    let actor = "blocklist".into();
    let act = "dropped".into();
    let ended = IncidentNote { time_ms, actor, act, why: None, ..started.clone() };
    [started, ended].into_iter().filter(|note| note.time_ms <= now_ms || note.act == "blocked").collect()
}

fn history_note(entry: &HistoryEntry) -> IncidentNote {
    let describe_deadline =
        |kind: &breach::DeadlineKind, rest: &str| format!("{}: {rest}", to_api_deadline(*kind).name());
    let (act, text) = match &entry.change.kind {
        ChangeKind::Opened { alert, summary, .. } => ("opened", format!("{} ({alert})", summary.title)),
        ChangeKind::AlertJoined { alert, shared, summary, .. } => {
            ("alert_joined", format!("{} by {} ({alert})", summary.title, entity::qualified_name(shared)))
        }
        ChangeKind::AlertSuperseded { old, by } => ("alert_superseded", format!("{old} by {by}")),
        ChangeKind::AlertExtended { alert, count, .. } => ("alert_extended", format!("{alert}: {count} events")),
        ChangeKind::Acknowledged => ("acknowledged", String::new()),
        ChangeKind::Assigned { to } => ("assigned", to.clone()),
        ChangeKind::Unassigned => ("unassigned", String::new()),
        ChangeKind::Commented { text } => ("commented", text.clone()),
        ChangeKind::StatusSet { to } => ("status_set", to_api_status(*to).name().to_owned()),
        ChangeKind::SeveritySet { to } => ("severity_set", to.map_or("", detection::Severity::name).to_owned()),
        ChangeKind::PrioritySet { to } => ("priority_set", to.map_or(String::new(), |to| variant_name(&to))),
        ChangeKind::PostMortemWritten { text } => ("post_mortem_written", text.clone()),
        ChangeKind::Closed { post_mortem } => ("closed", post_mortem.clone()),
        ChangeKind::Merged { from } => ("merged", from.to_string()),
        ChangeKind::Split { into, alerts } => ("split", format!("{} alerts into {into}", alerts.len())),
        ChangeKind::Undone { change } => ("undone", change.to_string()),
        ChangeKind::Muted { until_ms } => ("suppressed", until_ms.to_string()),
        ChangeKind::Unmuted => ("unsuppressed", String::new()),
        ChangeKind::DeadlineStarted { deadline, subject, .. } => {
            ("clock_started", describe_deadline(deadline, subject))
        }
        ChangeKind::DeadlineMet { deadline, subject, reference, .. } => {
            ("clock_met", describe_deadline(deadline, &format!("{subject} ({reference})")))
        }
        ChangeKind::DeadlineStopped { deadline, subject } => ("clock_stopped", describe_deadline(deadline, subject)),
        ChangeKind::Notified { target, .. } => ("notified", target.clone()),
        ChangeKind::NotNotified { target, reason } => ("not_notified", format!("{target}: {reason}")),
    };
    IncidentNote {
        id: entry.id.to_string(),
        time_ms: entry.change.at_ms(),
        actor: entry.change.by.clone(),
        act: act.into(),
        text,
        why: entry.change.reason.clone(),
        void: entry.void.map(|void_reason| void_reason.to_string()),
        reopened: entry.reopens,
        outcome: None,
    }
}
