//! Checks of stored state: equal replicas, equal regions, valid change logs, isolated tenants.
//!
//! A pinned tenant may be stored in only some regions, so its partition has another digest in the others. An origin
//! numbers its changes of a partition from 1; a version vector has the last applied number of each origin.
//!
//! Invariant: replicas at the same applied index hold the same bytes, and complete partitions with the same version
//! vector have the same digest.

use super::evidence::{Evidence, Findings, rows};
use crate::door::PINNED_MARK;
use crate::setup::TENANTS;
use crate::world::World;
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
pub fn replicas_are_equal(world: &World, findings: &mut Findings) {
    let mut first: BTreeMap<(usize, GroupId), (Option<u64>, String, blake3::Hash)> = BTreeMap::new();
    for node in world.nodes() {
        for (group, data) in node.data_groups.iter().filter(|(group, _)| node.holds(**group)) {
            let space = data.machine.read_store();
            let mut hasher = blake3::Hasher::new();
            // Keyspace 0, `meta`, is left out.
            for number in 1..KEYSPACES.len() {
                for (key, value) in rows(&*space, Keyspace(u8::try_from(number).unwrap_or(0))) {
                    hasher.update(&(key.len() as u64).to_le_bytes()).update(&key).update(&value);
                }
            }
            let applied = data.group.applied_index();
            let hash = hasher.finalize();
            let at = (world.region_of(node.local.id), *group);
            let known = first.entry(at).or_insert_with(|| (applied, node.local.name.clone(), hash));
            if known.0 == applied && known.2 != hash {
                findings.push(format!(
                    "replicas: {} and {} differ in group {group} at {applied:?}",
                    known.1, node.local.name
                ));
            }
        }
    }
}

/// Checks that partitions with equal version vectors have equal digests. This holds at any time, so it also runs under
/// load.
pub fn equal_vectors_mean_equal_digests(world: &World, findings: &mut Findings) {
    let mut known: BTreeMap<(PartitionId, Vec<(model::Origin, u64)>), (String, [u8; 32])> = BTreeMap::new();
    let Some(control) = world.newest().map(|node| node.control()) else { return };
    for node in world.nodes() {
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
                let first = known.entry(key).or_insert_with(|| (node.local.name.clone(), digest));
                if first.1 != digest {
                    findings.push(format!(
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
pub fn regions_are_equal(evidence: &Evidence, findings: &mut Findings) {
    let first = &evidence.regions[0];
    for other in &evidence.regions[1..] {
        for (group, data) in first.node.data_groups.iter() {
            if data.machine.vectors() != other.node.data_groups[group].machine.vectors() {
                findings.push(format!(
                    "convergence: regions 0 and {} have different vectors of group {group}",
                    other.region
                ));
            }
        }
        let tenants =
            evidence.ids.iter().map(|ids| ids.tenant).zip(TENANTS.map(|plan| plan.regions.contains(&other.region)));
        for (tenant, is_allowed) in tenants.chain([(TenantId::PLATFORM, true)]) {
            let here = records_of(&first.node, tenant);
            let there = records_of(&other.node, tenant);
            if is_allowed && here != there {
                let differ =
                    here.iter().find(|(key, value)| there.get(*key) != Some(value)).map(|(key, _)| key.clone());
                let name = differ.as_deref().map(keys::record_key).unwrap_or_default().to_owned();
                findings.push(format!(
                    "convergence: regions 0 and {} hold different records of {tenant}: '{name}'",
                    other.region
                ));
            }
            if !is_allowed && !there.is_empty() {
                findings.push(format!("residency: region {} holds records of {tenant}", other.region));
            }
        }
    }
}

/// Returns a tenant's records without their tombstones, which regions purge at different times.
fn records_of(node: &replica::Node, tenant: TenantId) -> BTreeMap<Vec<u8>, Record> {
    let space = node.tenant_group(tenant).machine.read_store();
    let own = rows(&*space, keys::DATA).into_iter().filter(|(key, _)| key.starts_with(&tenant.get().to_be_bytes()));
    let is_destroyed =
        |key: &[u8]| node.control().is_destroyed(DiscardedData::Table(tenant, keys::parse_record(key).1));
    let records = own.map(|(key, row)| (key, decode::<Record>(&row).unwrap_or_default()));
    // The same goes for the totals of counters in destroyed tables.
    let records = records.filter(|(key, record)| record.exists() || !is_destroyed(key));
    let records = records.map(|(key, record)| (key, Record { tombstone: None, ..record }));
    records.filter(|(_, record)| !record.fields.is_empty()).collect()
}

/// Checks that each origin's sequence has no gaps, that its hash chain verifies, and that later changes of a record
/// have later stamps.
pub fn logs_are_sound(evidence: &Evidence, findings: &mut Findings) {
    for region in &evidence.regions {
        for data in region.node.data_groups.values() {
            for (partition, positions) in data.machine.positions() {
                for (origin, position) in positions {
                    let is_of =
                        |change: &&Change| (change.header.partition, change.header.origin) == (partition, origin);
                    let mut changes: Vec<&Change> = region.changes.iter().filter(is_of).collect();
                    changes.sort_by_key(|change| change.header.sequence);
                    // The changes still in the log, after purges, must end at the position without a gap.
                    let stored = data.machine.changes_after(partition, origin, 0, usize::MAX).unwrap_or_default();
                    let first = position.sequence + 1 - stored.len() as u64;
                    if (first..).zip(&stored).any(|(sequence, change)| change.header.sequence != sequence) {
                        findings
                            .push(format!("chain: region {} {partition} {origin} has a gap in its log", region.region));
                    }
                    // All changes, purged ones too, must form one hash chain from 1 to the position.
                    let mut last = 0;
                    let mut chain = Digest::ZERO;
                    let mut stamped = BTreeMap::new();
                    for change in changes {
                        let header = &change.header;
                        if header.sequence != last + 1 || !change.follows(chain) {
                            findings.push(format!(
                                "chain: region {} {partition} {origin} breaks after {last}",
                                region.region
                            ));
                            break;
                        }
                        for op in change.body().into_iter().flat_map(|body| &body.ops) {
                            let before = stamped.insert((header.tenant, op.table, &op.key), header.hlc);
                            if before.is_some_and(|before| header.hlc <= before) {
                                findings.push(format!(
                                    "clock: region {} {partition} {origin} goes from {before:?} to {} at {}",
                                    region.region, header.hlc, header.sequence
                                ));
                            }
                        }
                        last = header.sequence;
                        chain = change.chain;
                    }
                    if last != position.sequence || chain != position.chain {
                        findings.push(format!(
                            "chain: region {} {partition} {origin} reports sequence {}, but its log ends at {last}",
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
pub fn tenants_are_apart(world: &World, findings: &mut Findings) {
    let is_first = |id| world.of_region(world.region_of(id)).first() == Some(&id);
    for node in world.nodes().filter(|node| node.is_adopted() || is_first(node.local.id)) {
        let control = node.control();
        let marks =
            TENANTS.map(|plan| (control.tenant_ids.get(plan.name).map(|id| id.get()), format!("{}~", plan.name)));
        for (key, value) in node.data_groups.values().flat_map(|data| rows(&*data.machine.read_store(), keys::DATA)) {
            // A record's key begins with its tenant's id.
            let head = key.first_chunk::<8>().copied().map(u64::from_be_bytes);
            if let Some((_, mark)) = marks.iter().find(|(id, mark)| *id != head && contains(&value, mark.as_bytes())) {
                findings.push(format!("tenants: {} has a value of {mark} under a key of {head:?}", node.local.name));
            }
        }
    }
    // In an adopted cluster, `residency` goes by the tenant's current regions.
    let is_forbidden = |id| !TENANTS[1].regions.contains(&world.region_of(id));
    let forbidden = world.nodes().filter(|node| !node.is_adopted() && is_forbidden(node.local.id));
    for node in forbidden {
        for data in node.data_groups.values() {
            let space = data.machine.read_store();
            for (number, name) in KEYSPACES.iter().enumerate() {
                let all = rows(&*space, Keyspace(u8::try_from(number).unwrap_or(0)));
                if all.iter().any(|(_, value)| contains(value, PINNED_MARK)) {
                    findings.push(format!("residency: {} holds a pinned tenant's value in '{name}'", node.local.name));
                }
            }
        }
    }
}

/// Checks that no row of any node has one of these texts, each of which ends with `~`.
// Invariant (erasure): No row has anything of erased records or a deleted tenant.
pub fn nothing_is_left(world: &World, erased: &[String], findings: &mut Findings) {
    for node in world.nodes().filter(|_| !erased.is_empty()) {
        for (data, number) in
            node.data_groups.values().flat_map(|data| (0..KEYSPACES.len()).map(move |number| (data, number)))
        {
            for (key, value) in rows(&*data.machine.read_store(), Keyspace(u8::try_from(number).unwrap_or(0))) {
                let ends = (1..=value.len()).filter(|end| value[end - 1] == b'~');
                let mut found =
                    ends.filter_map(|end| erased.iter().find(|text| value[..end].ends_with(text.as_bytes())));
                if let Some(text) = found.next() {
                    let node = &node.local.name;
                    let keyspace = KEYSPACES[number];
                    let key = key.escape_ascii();
                    return findings.push(format!("removal: {node} still stores {text} in '{keyspace}' under {key}"));
                }
            }
        }
    }
}

/// Checks that every stored row has a kind in `machine::kinds`, which says how it is backed up and erased.
pub fn all_kinds_are_decided(world: &World, findings: &mut Findings) {
    let Some(first) = world.any_node() else { return };
    let mut spaces = vec![(true, first.control.machine.read_store())];
    for node in world.nodes().filter(|node| node.is_adopted() || node.local.id == first.local.id) {
        spaces.extend(node.held_groups().map(|data| (false, data.machine.read_store())));
    }
    for (is_control, space) in spaces {
        for (keyspace, name) in (0..).map(Keyspace).zip(KEYSPACES) {
            let unknown =
                rows(&*space, keyspace).into_iter().find(|(key, _)| kinds::lookup(is_control, keyspace, key).is_none());
            findings.extend(
                unknown.map(|(key, _)| format!("kinds: '{name}' has {}, which has no known kind", key.escape_ascii())),
            );
        }
    }
}

fn contains(bytes: &[u8], mark: &[u8]) -> bool {
    bytes.windows(mark.len()).any(|window| window == mark)
}
