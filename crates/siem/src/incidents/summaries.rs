//! Summaries of the entities in alerts and incidents, descriptions of their rules, and related incidents.

use super::api_enums::to_api_status;
use crate::types::{EntityEventCount, EntityKindSummary, IncidentSummary, RelatedIncident, RuleNote};
use detection::rules::RuleSet;
use detection::{Entity, EntityCounts, EntityKind, IncidentId, entity};
use incidents::{Incident, IncidentIndex};
use std::collections::BTreeMap;

/// The highest number of entities named for each kind.
const TOP_ENTITIES_MAX: usize = 3;
const RELATED_MAX: usize = 10;
/// The maximum number of further incidents that one row of a list stands for; see [`collapse_similar`].
const SIMILAR_MAX: usize = 500;
/// The kinds of entity, the most informative ones first.
const KINDS_BY_RELEVANCE: [EntityKind; 9] = {
    use EntityKind::{Address, Badge, Host, Node, Number, Region, Session, Tenant, User};
    [User, Address, Number, Host, Badge, Session, Tenant, Node, Region]
};

/// Summarises entities by kind: their number, the most frequent ones, and whether others went uncounted.
pub(crate) fn summarise_entities(counts: &EntityCounts) -> Vec<EntityKindSummary> {
    let summarise_kind = |kind: EntityKind| {
        let mut entities: Vec<(&Entity, u64)> = counts.iter().filter(|(entity, _)| entity.kind == kind).collect();
        entities.sort_by_key(|(_, events)| std::cmp::Reverse(*events));
        let first =
            entities.iter().take(TOP_ENTITIES_MAX).map(|(entity, events)| entity_count_view(entity, *events)).collect();
        // The overflow count covers all kinds. It can include this kind only if this kind is at its limit.
        let others = counts.overflow() > 0 && !counts.has_room(kind);
        EntityKindSummary { kind: entity::kind_name(kind).to_owned(), count: entities.len() as u64, first, others }
    };
    KINDS_BY_RELEVANCE.into_iter().map(summarise_kind).filter(|summary| summary.count > 0).collect()
}

pub(crate) fn entity_count_views(counts: &EntityCounts) -> Vec<EntityEventCount> {
    counts.iter().map(|(entity, events)| entity_count_view(entity, events)).collect()
}

fn entity_count_view(entity: &Entity, events: u64) -> EntityEventCount {
    EntityEventCount { entity: entity::qualified_name(entity), events }
}

/// Returns a description of each rule. A rule that is no longer loaded has only its title.
pub(super) fn rule_notes<'a>(rules: &RuleSet, raised: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<RuleNote> {
    let titles: BTreeMap<&str, &str> = raised.collect();
    let note = |(rule, title): (&str, &str)| {
        let header = rules.header(rule);
        RuleNote {
            rule: rule.to_owned(),
            name: header.and_then(|header| name_if_distinct(&header.name, rule)),
            title: title.to_owned(),
            description: header.and_then(|header| header.description.as_deref()).map(str::to_owned),
            runbook: header.and_then(|header| header.runbook.as_deref()).map(str::to_owned),
        }
    };
    titles.into_iter().map(note).collect()
}

/// Returns a rule's name if it differs from its id.
pub(crate) fn name_if_distinct(name: &Option<std::sync::Arc<str>>, id: &str) -> Option<String> {
    name.as_deref().filter(|name| *name != id).map(str::to_owned)
}

/// Returns other incidents that share an entity, most recent first. Entities in nearly every event do not count.
pub(super) fn related_incidents(incidents: &IncidentIndex, incident: &Incident) -> Vec<RelatedIncident> {
    let is_specific = |candidate: &&Entity| !entity::is_broad(candidate.kind) && !entity::is_ubiquitous(candidate);
    let specific: Vec<&Entity> = incident.entities.iter().filter(is_specific).collect();
    let others = incidents.iter().filter(|other| other.id != incident.id && other.merged_into.is_none());
    let shares_entity = |other: &'_ Incident| specific.iter().any(|entity| other.entities.contains(*entity));
    let mut matches: Vec<&Incident> =
        others.filter(|other| other.tenant == incident.tenant && shares_entity(other)).collect();
    matches.sort_by_key(|other| std::cmp::Reverse((other.last_ms, other.id)));
    let view = |other: &Incident| RelatedIncident {
        id: other.id.to_string(),
        title: other.title.to_string(),
        status: to_api_status(other.status),
        last_ms: other.last_ms,
        shared: specific
            .iter()
            .filter(|candidate| other.entities.contains(**candidate))
            .take(TOP_ENTITIES_MAX)
            .map(|candidate| entity::qualified_name(candidate))
            .collect(),
    };
    matches.into_iter().take(RELATED_MAX).map(view).collect()
}

/// Combines incidents that look the same to people into one row, at the position of the first. The row gets the id of
/// the incident whose scope grew last, so that a later command can tell which state the list showed.
pub(super) fn collapse_similar(index: &IncidentIndex, incidents: Vec<IncidentSummary>) -> Vec<IncidentSummary> {
    let mut rows: Vec<IncidentSummary> = Vec::new();
    let mut indexes = BTreeMap::new();
    for mut summary in incidents {
        let is_muted = summary.quiet_until_ms.is_some();
        let is_external =
            summary.id.parse().ok().and_then(|id| index.get(id)).is_some_and(Incident::has_public_address);
        let handling = (summary.status, summary.assignee.clone(), is_muted);
        let key = (summary.title.clone(), summary.severity, summary.tenant.clone(), is_external, handling);
        match indexes.get(&key) {
            Some(position) => {
                let row: &mut IncidentSummary = &mut rows[*position];
                if row.alike.len() < SIMILAR_MAX {
                    if summary.widened_ms > row.widened_ms {
                        std::mem::swap(&mut row.id, &mut summary.id);
                        row.opened_ms = summary.opened_ms;
                        row.widened_ms = summary.widened_ms;
                    }
                    row.alike.push(summary.id);
                }
                row.first_ms = row.first_ms.min(summary.first_ms);
                row.last_ms = row.last_ms.max(summary.last_ms);
                row.alert_count += summary.alert_count;
                row.risk = row.risk.max(summary.risk);
                row.due_ms = row.due_ms.into_iter().chain(summary.due_ms).min();
            }
            None => {
                indexes.insert(key, rows.len());
                rows.push(summary);
            }
        }
    }
    rows
}

/// Adds a summary of the entities of all incidents that a row stands for.
pub(super) fn add_entity_summary(incidents: &IncidentIndex, row: &mut IncidentSummary) {
    let ids = std::iter::once(&row.id).chain(&row.alike).filter_map(|id| id.parse::<IncidentId>().ok());
    let mut counts = EntityCounts::default();
    ids.filter_map(|id| incidents.get(id)).for_each(|incident| counts.add_all(&incident.entity_counts()));
    row.about = summarise_entities(&counts);
}
