//! Checks of secondary indexes: in every replica, their entries match the records exactly.

use super::evidence::{Violations, all_rows};
use crate::world::SimWorld;
use machine::keys;
use machine::records::index::{IndexPhase, record_entries};
use model::Record;
use model::codec::decode;
use replica::Node;
use replication::evolve::resolve_record;
use std::collections::BTreeMap;

/// Returns a table whose indexes are not ready on a node that has its records.
pub fn find_unready_table(node: &Node) -> Option<String> {
    let control = node.control();
    let mut tables = control.table_details.iter();
    tables.find_map(|((tenant, table), details)| {
        let is_local = control.tenants.get(tenant).is_some_and(|tenant| tenant.allows_region(node.region.id));
        let is_local = is_local && !control.is_deleted(*tenant) && node.serves(*tenant);
        let states = node.tenant_group(*tenant).machine.indexes(*tenant, *table).unwrap_or_default();
        let ready_count = states.iter().filter(|state| state.phase == IndexPhase::Ready).count();
        // Every index of the table must be ready, and the node must have no other.
        let is_unready = is_local && (ready_count != details.indexes.len() || ready_count != states.len());
        is_unready.then(|| format!("{tenant} {table}: {states:?} for {:?}", details.indexes))
    })
}

/// Compares the stored entries of all indexes with the entries computed from the records.
// Invariant (clients): Indexes have exactly the entries of the records, in every replica.
pub fn indexes_match_records(world: &SimWorld, violations: &mut Violations) {
    for node in world.running_nodes() {
        let control = node.control();
        for (group, data) in node.data_groups.iter().filter(|(group, _)| node.holds(**group)) {
            let state_store = data.machine.read_store();
            let records = all_rows(&*state_store, keys::DATA);
            let stored = all_rows(&*state_store, keys::AUXILIARY);
            // The keys of index entries begin with `y`, see `keys::index_prefix`.
            let stored: BTreeMap<_, _> = stored.into_iter().filter(|(key, _)| key.starts_with(b"y")).collect();
            let mut expected = BTreeMap::new();
            for (tenant, table) in
                control.table_details.keys().filter(|(tenant, _)| node.tenant_group_id(*tenant) == *group)
            {
                // `table_state` has the table's indexes and its changed fields; `resolve_record` returns a record as
                // readers see it.
                let table_state = data.machine.table_state(*tenant, *table).unwrap_or_default();
                let prefix = keys::record(*tenant, *table, "");
                for (key, row) in records.iter().filter(|(key, _)| key.starts_with(&prefix)) {
                    let Ok(record) = decode::<Record>(row) else { continue };
                    let index_entries = |state: &machine::records::index::IndexState| {
                        record_entries(
                            *tenant,
                            *table,
                            &state.index,
                            keys::record_key(key),
                            &resolve_record(&record, &table_state.evolved),
                        )
                    };
                    expected.extend(
                        table_state
                            .indexes
                            .iter()
                            .flat_map(index_entries)
                            .map(|(row, position)| (row, position.to_vec())),
                    );
                }
            }
            if stored != expected {
                let stored = stored.len();
                let expected = expected.len();
                let name = &node.local.name;
                violations.push(format!("index: {name} {group}: {stored} entries differ from the {expected} expected"));
            }
        }
    }
}
