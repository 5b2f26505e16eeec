//! Summaries of the entities in alerts and incidents, descriptions of their rules, and related incidents.

use super::kinds::status;
use crate::types::{About, Concerned, IncidentSummary, RelatedIncident, RuleNote};
use detection::rules::RuleSet;
use detection::{Entity, EntityCounts, EntityKind, IncidentId, entity};
use incidents::{Incident, IncidentIndex};
use std::collections::BTreeMap;

/// The highest number of entities named for each kind.
const FIRST_MAX: usize = 3;
const RELATED_MAX: usize = 10;
/// The maximum number of further incidents that one row of a list stands for; see [`collapse_similar`].
const ALIKE_MAX: usize = 500;
/// The kinds of entity, the most informative ones first.
const KINDS: [EntityKind; 9] = {
    use EntityKind::{Address, Badge, Host, Node, Number, Region, Session, Tenant, User};
    [User, Address, Number, Host, Badge, Session, Tenant, Node, Region]
};

/// Summarises entities by kind: their number, the most frequent ones, and whether others went uncounted.
pub(crate) fn about(counts: &EntityCounts) -> Vec<About> {
    let of = |kind: EntityKind| {
        let mut all: Vec<(&Entity, u64)> = counts.iter().filter(|(entity, _)| entity.kind == kind).collect();
        all.sort_by_key(|(_, events)| std::cmp::Reverse(*events));
        let first = all.iter().take(FIRST_MAX).map(|(entity, events)| view_of(entity, *events)).collect();
        // The overflow count covers all kinds. It can include this kind only if this kind is at its limit.
        let others = counts.overflow() > 0 && !counts.has_room(kind);
        About { kind: entity::kind_name(kind).to_owned(), count: all.len() as u64, first, others }
    };
    KINDS.into_iter().map(of).filter(|about| about.count > 0).collect()
}

pub(crate) fn concerned(counts: &EntityCounts) -> Vec<Concerned> {
    counts.iter().map(|(entity, events)| view_of(entity, events)).collect()
}

fn view_of(entity: &Entity, events: u64) -> Concerned {
    Concerned { entity: entity::qualified_name(entity), events }
}

/// Returns a description of each rule. A rule that is no longer loaded has only its title.
pub(super) fn rule_notes<'a>(rules: &RuleSet, raised: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<RuleNote> {
    let titles: BTreeMap<&str, &str> = raised.collect();
    let note = |(rule, title): (&str, &str)| {
        let header = rules.header(rule);
        RuleNote {
            rule: rule.to_owned(),
            name: header.and_then(|header| other_name(&header.name, rule)),
            title: title.to_owned(),
            description: header.and_then(|header| header.description.as_deref()).map(str::to_owned),
            runbook: header.and_then(|header| header.runbook.as_deref()).map(str::to_owned),
        }
    };
    titles.into_iter().map(note).collect()
}

/// Returns a rule's name if it differs from its id.
pub(crate) fn other_name(name: &Option<std::sync::Arc<str>>, id: &str) -> Option<String> {
    name.as_deref().filter(|name| *name != id).map(str::to_owned)
}

/// Returns other incidents that share an entity, most recent first. Entities in nearly every event do not count.
pub(super) fn related(incidents: &IncidentIndex, incident: &Incident) -> Vec<RelatedIncident> {
    let is_specific = |one: &&Entity| !entity::is_broad(one.kind) && !entity::is_ubiquitous(one);
    let own: Vec<&Entity> = incident.entities.iter().filter(is_specific).collect();
    let others = incidents.iter().filter(|other| other.id != incident.id && other.merged_into.is_none());
    let shares = |other: &'_ Incident| own.iter().any(|entity| other.entities.contains(*entity));
    let mut found: Vec<&Incident> = others.filter(|other| other.tenant == incident.tenant && shares(other)).collect();
    found.sort_by_key(|other| std::cmp::Reverse((other.last_ms, other.id)));
    let view = |other: &Incident| RelatedIncident {
        id: other.id.to_string(),
        title: other.title.to_string(),
        status: status(other.status),
        last_ms: other.last_ms,
        shared: own
            .iter()
            .filter(|one| other.entities.contains(**one))
            .take(FIRST_MAX)
            .map(|one| entity::qualified_name(one))
            .collect(),
    };
    found.into_iter().take(RELATED_MAX).map(view).collect()
}

/// Combines incidents that look the same to people into one row, at the position of the first. The row gets the id of
/// the incident whose scope grew last, so that a later command can tell which state the list showed.
pub(super) fn alike(index: &IncidentIndex, incidents: Vec<IncidentSummary>) -> Vec<IncidentSummary> {
    let mut rows: Vec<IncidentSummary> = Vec::new();
    let mut indexes = BTreeMap::new();
    for mut one in incidents {
        let is_quiet = one.quiet_until_ms.is_some();
        let is_external = one.id.parse().ok().and_then(|id| index.get(id)).is_some_and(Incident::has_public_address);
        let handling = (one.status, one.assignee.clone(), is_quiet);
        let key = (one.title.clone(), one.severity, one.tenant.clone(), is_external, handling);
        match indexes.get(&key) {
            Some(position) => {
                let row: &mut IncidentSummary = &mut rows[*position];
                if row.alike.len() < ALIKE_MAX {
                    if one.widened_ms > row.widened_ms {
                        std::mem::swap(&mut row.id, &mut one.id);
                        row.opened_ms = one.opened_ms;
                        row.widened_ms = one.widened_ms;
                    }
                    row.alike.push(one.id);
                }
                row.first_ms = row.first_ms.min(one.first_ms);
                row.last_ms = row.last_ms.max(one.last_ms);
                row.alert_count = row.alert_count + one.alert_count;
                row.risk = row.risk.max(one.risk);
                row.due_ms = row.due_ms.into_iter().chain(one.due_ms).min();
            }
            None => {
                indexes.insert(key, rows.len());
                rows.push(one);
            }
        }
    }
    rows
}

/// Adds a summary of the entities of all incidents that a row stands for.
pub(super) fn summarise(incidents: &IncidentIndex, row: &mut IncidentSummary) {
    let ids = std::iter::once(&row.id).chain(&row.alike).filter_map(|id| id.parse::<IncidentId>().ok());
    let mut counts = EntityCounts::default();
    ids.filter_map(|id| incidents.get(id)).for_each(|incident| counts.add_all(&incident.entity_counts()));
    row.about = about(&counts);
}
