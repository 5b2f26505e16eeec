//! The entity graph of an incident: entities, with edges between those that occur in the same alerts.
//!
//! Pure. Items beyond the limits are only counted. Broad entities, which are in nearly every event, come last.

use crate::state::Incident;
use detection::alert::Entity;
use std::collections::{BTreeMap, BTreeSet};

/// The most entities of a graph.
pub const ENTITIES_SHOWN_MAX: usize = 128;
/// The most edges of a graph.
pub const EDGES_SHOWN_MAX: usize = 512;

/// The entity graph of an incident.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IncidentGraph {
    /// The entities with their numbers of alerts, precise ones first, then by descending number.
    pub entities: Vec<(Entity, u64)>,
    /// The pairs of entities with their numbers of common alerts, highest first. Each pair occurs once.
    pub edges: Vec<(Entity, Entity, u64)>,
    /// The number of entities and edges beyond the limits.
    pub omitted: u64,
}

pub fn entity_graph(incident: &Incident) -> IncidentGraph {
    let mut counts: BTreeMap<&Entity, u64> = BTreeMap::new();
    for entity in incident.alerts.values().flat_map(|summary| &summary.entities) {
        *counts.entry(entity).or_default() += 1;
    }
    let mut entities: Vec<(Entity, u64)> = counts.into_iter().map(|(entity, count)| (entity.clone(), count)).collect();
    entities.sort_by_key(|(entity, count)| (detection::entity::is_broad(entity.kind), std::cmp::Reverse(*count)));
    let mut omitted = entities.len().saturating_sub(ENTITIES_SHOWN_MAX);
    entities.truncate(ENTITIES_SHOWN_MAX);
    let shown: BTreeSet<&Entity> = entities.iter().map(|(entity, _)| entity).collect();
    let mut pairs: BTreeMap<(&Entity, &Entity), u64> = BTreeMap::new();
    for summary in incident.alerts.values() {
        let shown_entities: Vec<&Entity> = summary.entities.iter().filter(|entity| shown.contains(entity)).collect();
        for (index, left) in shown_entities.iter().enumerate() {
            for right in &shown_entities[index + 1..] {
                *pairs.entry((left, right)).or_default() += 1;
            }
        }
    }
    let mut edges: Vec<(Entity, Entity, u64)> =
        pairs.into_iter().map(|((left, right), count)| (left.clone(), right.clone(), count)).collect();
    edges.sort_by_key(|(_, _, count)| std::cmp::Reverse(*count));
    omitted += edges.len().saturating_sub(EDGES_SHOWN_MAX);
    edges.truncate(EDGES_SHOWN_MAX);
    IncidentGraph { entities, edges, omitted: omitted as u64 }
}
