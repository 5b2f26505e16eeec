//! Checks of stored state: equal replicas, equal regions, valid change logs, isolated tenants.
//!
//! A pinned tenant may be stored in only some regions, so its partition has another digest in the others. An origin
//! numbers its changes of a partition from 1; a version vector has the last applied number of each origin.
//!
//! Invariant: replicas at the same applied index hold the same bytes, and complete partitions with the same version
//! vector have the same digest.

use super::evidence::{RunEvidence, Violations, all_rows};
use crate::observer::PINNED_MARKER;
use crate::setup::TENANTS;
use crate::world::SimWorld;
use machine::control::destroy::DiscardedData;
use machine::keys::{self, KEYSPACES};
use machine::kinds;
use model::codec::decode;
use model::{GroupId, PartitionId, Record, Tenant, TenantId};
use replication::{Change, Digest};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage::Keyspace;

/// Checks that nodes of a region with the same applied index hold the same bytes.
// Invariant (order): Replicas of a group are equal.
pub fn replicas_are_equal(world: &SimWorld, violations: &mut Violations) {
    let mut first_seen: BTreeMap<(usize, GroupId), (Option<u64>, String, blake3::Hash)> = BTreeMap::new();
    for node in world.running_nodes() {
        for (group, data) in node.data_groups.iter().filter(|(group, _)| node.holds(**group)) {
            let state_store = data.machine.read_store();
            let mut hasher = blake3::Hasher::new();
            // Keyspace 0, `meta`, is left out.
            for keyspace_index in 1..KEYSPACES.len() {
                for (key, value) in all_rows(&*state_store, Keyspace(u8::try_from(keyspace_index).unwrap_or(0))) {
                    hasher.update(&(key.len() as u64).to_le_bytes()).update(&key).update(&value);
                }
            }
            let applied = data.group.applied_index();
            let hash = hasher.finalize();
            let group_key = (world.region_of(node.local.id), *group);
            let reference = first_seen.entry(group_key).or_insert_with(|| (applied, node.local.name.clone(), hash));
            if reference.0 == applied && reference.2 != hash {
                violations.push(format!(
                    "replicas: {} and {} differ in group {group} at {applied:?}",
                    reference.1, node.local.name
                ));
            }
        }
    }
}

/// Checks that partitions with equal version vectors have equal digests. This holds at any time, so it also runs under
/// load.
pub fn equal_vectors_mean_equal_digests(world: &SimWorld, violations: &mut Violations) {
    let mut digests: BTreeMap<(PartitionId, Vec<(model::Origin, u64)>), (String, [u8; 32])> = BTreeMap::new();
    let Some(control) = world.newest_node().map(|node| node.control()) else { return };
    for node in world.running_nodes() {
        // A tenant that comes or goes changes the digest, and not the vector.
        let is_partial = |tenant: &&Arc<Tenant>| {
            !tenant.allows_region(node.region.id) || control.topology.residences.contains_key(&tenant.id)
        };
        let partial: Vec<PartitionId> =
            control.tenants.values().filter(is_partial).map(|tenant| node.tenant_partition(tenant.id)).collect();
        for data in node.held_groups() {
            for (partition, vector, digest) in data.machine.digests().unwrap_or_default() {
                if partial.contains(&partition) {
                    continue;
                }
                let key = (partition, vector.iter().collect());
                let first = digests.entry(key).or_insert_with(|| (node.local.name.clone(), digest));
                if first.1 != digest {
                    violations.push(format!(
                        "convergence: {} and {} have the same vector of {partition} and different digests",
                        first.0, node.local.name
                    ));
                }
            }
        }
    }
}

/// Checks that every region at rest holds the same records of the tenants whose data may be there.
// Invariant (convergence): Regions converge.
pub fn regions_are_equal(evidence: &RunEvidence, violations: &mut Violations) {
    let first = &evidence.regions[0];
    for other in &evidence.regions[1..] {
        for (group, data) in first.node.data_groups.iter() {
            if data.machine.vectors() != other.node.data_groups[group].machine.vectors() {
                violations.push(format!(
                    "convergence: regions 0 and {} have different vectors of group {group}",
                    other.region
                ));
            }
        }
        let tenants =
            evidence.ids.iter().map(|ids| ids.tenant).zip(TENANTS.map(|plan| plan.regions.contains(&other.region)));
        for (tenant, is_allowed) in tenants.chain([(TenantId::PLATFORM, true)]) {
            let expected = tenant_records(&first.node, tenant);
            let actual = tenant_records(&other.node, tenant);
            if is_allowed && expected != actual {
                let differing_key =
                    expected.iter().find(|(key, value)| actual.get(*key) != Some(value)).map(|(key, _)| key.clone());
                let name = differing_key.as_deref().map(keys::record_key).unwrap_or_default().to_owned();
                violations.push(format!(
                    "convergence: regions 0 and {} hold different records of {tenant}: '{name}'",
                    other.region
                ));
            }
            if !is_allowed && !actual.is_empty() {
                violations.push(format!("residency: region {} holds records of {tenant}", other.region));
            }
        }
    }
}

/// Returns a tenant's records without their tombstones, which regions purge at different times.
fn tenant_records(node: &replica::Node, tenant: TenantId) -> BTreeMap<Vec<u8>, Record> {
    let state_store = node.tenant_group(tenant).machine.read_store();
    let tenant_rows =
        all_rows(&*state_store, keys::DATA).into_iter().filter(|(key, _)| key.starts_with(&tenant.get().to_be_bytes()));
    let is_destroyed =
        |key: &[u8]| node.control().is_destroyed(DiscardedData::Table(tenant, keys::parse_record(key).1));
    let records = tenant_rows.map(|(key, row)| (key, decode::<Record>(&row).unwrap_or_default()));
    // Regions also purge the counter totals of destroyed tables at different times.
    let records = records.filter(|(key, record)| record.exists() || !is_destroyed(key));
    let records = records.map(|(key, record)| (key, Record { tombstone: None, ..record }));
    records.filter(|(_, record)| !record.fields.is_empty()).collect()
}

/// Checks that each origin's sequence has no gaps, that its hash chain verifies, and that later changes of a record
/// have later stamps.
pub fn change_logs_are_valid(evidence: &RunEvidence, violations: &mut Violations) {
    for region in &evidence.regions {
        for data in region.node.data_groups.values() {
            for (partition, positions) in data.machine.positions() {
                for (origin, position) in positions {
                    let is_in_stream =
                        |change: &&Change| (change.header.partition, change.header.origin) == (partition, origin);
                    let mut changes: Vec<&Change> = region.changes.iter().filter(is_in_stream).collect();
                    changes.sort_by_key(|change| change.header.sequence);
                    // The changes still in the log, after purges, must end at the position without a gap.
                    let stored = data.machine.changes_after(partition, origin, 0, usize::MAX).unwrap_or_default();
                    let first_sequence = position.sequence + 1 - stored.len() as u64;
                    if (first_sequence..).zip(&stored).any(|(sequence, change)| change.header.sequence != sequence) {
                        violations
                            .push(format!("chain: region {} {partition} {origin} has a gap in its log", region.region));
                    }
                    // All changes, purged ones too, must form one hash chain from 1 to the position.
                    let mut last_sequence = 0;
                    let mut chain = Digest::ZERO;
                    let mut last_stamps = BTreeMap::new();
                    for change in changes {
                        let header = &change.header;
                        if header.sequence != last_sequence + 1 || !change.follows(chain) {
                            violations.push(format!(
                                "chain: region {} {partition} {origin} breaks after {last_sequence}",
                                region.region
                            ));
                            break;
                        }
                        for op in change.body().into_iter().flat_map(|body| &body.ops) {
                            let before = last_stamps.insert((header.tenant, op.table, &op.key), header.hlc);
                            if before.is_some_and(|before| header.hlc <= before) {
                                violations.push(format!(
                                    "clock: region {} {partition} {origin} goes from {before:?} to {} at {}",
                                    region.region, header.hlc, header.sequence
                                ));
                            }
                        }
                        last_sequence = header.sequence;
                        chain = change.chain;
                    }
                    if last_sequence != position.sequence || chain != position.chain {
                        violations.push(format!(
                            "chain: region {} {partition} {origin} reports sequence {}, but its log ends at {last_sequence}",
                            region.region, position.sequence
                        ));
                    }
                }
            }
        }
    }
}

/// Checks that a tenant's values, which contain `NAME~`, are stored under its own keys only, and never in regions that
/// its data may not enter.
// Invariant (tenants): Nothing crosses tenants or leaves its regions.
pub fn tenants_are_isolated(world: &SimWorld, violations: &mut Violations) {
    let is_first = |id| world.node_ids_in(world.region_of(id)).first() == Some(&id);
    for node in world.running_nodes().filter(|node| node.is_adopted() || is_first(node.local.id)) {
        let control = node.control();
        let markers =
            TENANTS.map(|plan| (control.tenant_ids.get(plan.name).map(|id| id.get()), format!("{}~", plan.name)));
        for (key, value) in node.data_groups.values().flat_map(|data| all_rows(&*data.machine.read_store(), keys::DATA))
        {
            // A record's key begins with its tenant's id.
            let key_tenant = key.first_chunk::<8>().copied().map(u64::from_be_bytes);
            if let Some((_, marker)) =
                markers.iter().find(|(id, marker)| *id != key_tenant && contains(&value, marker.as_bytes()))
            {
                violations.push(format!(
                    "tenants: {} has a value of {marker} under a key of {key_tenant:?}",
                    node.local.name
                ));
            }
        }
    }
    // In an adopted cluster, `residency` goes by the tenant's current regions.
    let is_forbidden = |id| !TENANTS[1].regions.contains(&world.region_of(id));
    let forbidden = world.running_nodes().filter(|node| !node.is_adopted() && is_forbidden(node.local.id));
    for node in forbidden {
        for data in node.data_groups.values() {
            let state_store = data.machine.read_store();
            for (keyspace_index, name) in KEYSPACES.iter().enumerate() {
                let stored_rows = all_rows(&*state_store, Keyspace(u8::try_from(keyspace_index).unwrap_or(0)));
                if stored_rows.iter().any(|(_, value)| contains(value, PINNED_MARKER)) {
                    violations
                        .push(format!("residency: {} holds a pinned tenant's value in '{name}'", node.local.name));
                }
            }
        }
    }
}

/// Checks that no row of any node has one of these texts, each of which ends with `~`.
// Invariant (erasure): No row has anything of erased records or a deleted tenant.
pub fn no_erased_values_remain(world: &SimWorld, erased: &[String], violations: &mut Violations) {
    for node in world.running_nodes().filter(|_| !erased.is_empty()) {
        for (data, keyspace_index) in node
            .data_groups
            .values()
            .flat_map(|data| (0..KEYSPACES.len()).map(move |keyspace_index| (data, keyspace_index)))
        {
            for (key, value) in
                all_rows(&*data.machine.read_store(), Keyspace(u8::try_from(keyspace_index).unwrap_or(0)))
            {
                let ends = (1..=value.len()).filter(|end| value[end - 1] == b'~');
                let mut leftovers =
                    ends.filter_map(|end| erased.iter().find(|text| value[..end].ends_with(text.as_bytes())));
                if let Some(text) = leftovers.next() {
                    let node = &node.local.name;
                    let keyspace = KEYSPACES[keyspace_index];
                    let key = key.escape_ascii();
                    return violations.push(format!("removal: {node} still stores {text} in '{keyspace}' under {key}"));
                }
            }
        }
    }
}

/// Checks that every stored row has a kind in `machine::kinds`, which says how it is backed up and erased.
pub fn all_row_kinds_are_known(world: &SimWorld, violations: &mut Violations) {
    let Some(first) = world.any_node() else { return };
    let mut state_stores = vec![(true, first.control.machine.read_store())];
    for node in world.running_nodes().filter(|node| node.is_adopted() || node.local.id == first.local.id) {
        state_stores.extend(node.held_groups().map(|data| (false, data.machine.read_store())));
    }
    for (is_control, state_store) in state_stores {
        for (keyspace, name) in (0..).map(Keyspace).zip(KEYSPACES) {
            let unknown = all_rows(&*state_store, keyspace)
                .into_iter()
                .find(|(key, _)| kinds::lookup(is_control, keyspace, key).is_none());
            violations.extend(
                unknown.map(|(key, _)| format!("kinds: '{name}' has {}, which has no known kind", key.escape_ascii())),
            );
        }
    }
}

fn contains(bytes: &[u8], marker: &[u8]) -> bool {
    bytes.windows(marker.len()).any(|window| window == marker)
}
