//! Looks for a text in the storage of all nodes, and names the place of the inventory for each row that has it.

use crate::check::evidence::all_rows;
use crate::world::SimWorld;
use machine::control::ControlState;
use machine::control::platform::SEARCHES;
use machine::inventory::Place;
use machine::keys::{self, KEYSPACES};
use machine::kinds;
use model::TenantId;
use std::collections::BTreeSet;
use storage::Keyspace;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MarkedRow {
    /// `None` if the inventory says that such rows have no data of tenants.
    pub place: Option<Place>,
    pub node: String,
    pub key: Vec<u8>,
    /// Empty for a record, which a restore may encode anew.
    value: Vec<u8>,
}

impl std::fmt::Display for MarkedRow {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let place = self.place.map_or("a row outside the inventory", Place::name);
        write!(f, "{place} of {}, {}: {}", self.node, self.key.escape_ascii(), self.value.escape_ascii())
    }
}

/// Returns the rows of all groups of all nodes that contain a text.
pub(super) fn rows_containing(world: &SimWorld, text: &str) -> BTreeSet<MarkedRow> {
    let has_text = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(text);
    let mut marked = BTreeSet::new();
    for node in world.running_nodes() {
        let data_stores = node.data_groups.values().map(|data| (false, data.machine.read_store()));
        for (is_control, state_store) in data_stores.chain([(true, node.control.machine.read_store())]) {
            for keyspace in (0..).map(Keyspace).take(KEYSPACES.len()) {
                for (key, value) in all_rows(&*state_store, keyspace)
                    .into_iter()
                    .filter(|(key, value)| has_text(key) || has_text(value))
                {
                    let (place, value) = match kinds::lookup(is_control, keyspace, &key).and_then(|kind| kind.3) {
                        Some(Place::Records) => (Some(place_of_record(&node.control(), &key)), Vec::new()),
                        other => (other, value),
                    };
                    marked.insert(MarkedRow { place, node: node.local.name.clone(), key, value });
                }
            }
        }
    }
    marked
}

pub(super) fn places_containing(world: &SimWorld, text: &str) -> BTreeSet<Place> {
    rows_containing(world, text).into_iter().filter_map(|row| row.place).collect()
}

/// Buckets, copies and the platform's own data are tables too.
fn place_of_record(control: &ControlState, row: &[u8]) -> Place {
    match keys::parse_record(row) {
        (TenantId::PLATFORM, SEARCHES, _) => Place::SavedSearches,
        (TenantId::PLATFORM, ..) => Place::Alerts,
        (tenant, table, _) if control.is_bucket(tenant, table) => Place::Recordings,
        (tenant, table, _) if control.table_sources.contains_key(&(tenant, table)) => Place::Copies,
        _ => Place::Records,
    }
}
