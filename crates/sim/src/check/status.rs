//! The last check of every run: if data is lost, under-replicated or divergent, the status reports it within five
//! minutes.
//!
//! The faults of a run end sooner than that, so this check injects lasting damage of its own.

use super::evidence::all_rows;
use super::recordings;
use crate::random::Random;
use crate::world::SimWorld;
use machine::keys;
use model::{NodeId, PartitionId};
use node::types::StatusLevel;
use replica::Node;
use std::sync::Arc;
use std::time::Duration;
use storage::{Batch, StateStore};
use tokio::time::Instant;

const ALARM_TIMEOUT: Duration = Duration::from_secs(300);
/// The time that a healthy cluster has until its status is OK.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(60);
const BACKOFF_MAX: Duration = Duration::from_secs(16);

/// Returns whether the damage persists. Damage that the cluster repairs in time needs no report.
type DamageCheck = Box<dyn Fn(&SimWorld) -> bool>;

// Invariant (durability): The status is not OK while data is lost, short of copies or different.
pub async fn status_reports_damage(world: &mut SimWorld, seed: u64) -> Result<(), String> {
    if recordings::has_lost_file(world) {
        return await_alarm(world, "a recording has no file anywhere", &recordings::has_lost_file).await;
    }
    let deadline = Instant::now() + HEALTHY_TIMEOUT;
    let mut backoff = Duration::from_millis(500);
    while let Some(alarm) = find_alarm(world).await {
        // A changed topology may have a region of two nodes, and a damaged file waits for its next reader.
        if world.monitor.is_some() || !world.damaged_blobs.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(format!("alarm: a healthy cluster reports that {alarm}"));
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
    let (damage, is_still_damaged) = inject_damage(world, &mut Random::new(seed, 0x57a7)).await;
    await_alarm(world, &damage, &*is_still_damaged).await
}

async fn await_alarm(
    world: &mut SimWorld,
    damage: &str,
    is_still_damaged: &dyn Fn(&SimWorld) -> bool,
) -> Result<(), String> {
    world.trace.log(format!("{damage}; the status must report it"));
    let deadline = Instant::now() + ALARM_TIMEOUT;
    let mut backoff = Duration::from_millis(500);
    while is_still_damaged(world) {
        world.stop_diverged().await;
        if let Some(alarm) = find_alarm(world).await {
            world.trace.log(format!("the status reports: {alarm}"));
            break;
        }
        if Instant::now() + backoff >= deadline {
            return Err(format!("status: still OK although {damage}"));
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
    Ok(())
}

/// Returns a finding of the status about data that is not OK. It also counts as an alarm if no node responds.
async fn find_alarm(world: &SimWorld) -> Option<String> {
    let handles = Vec::from_iter(world.handles.lock().values().cloned());
    for handle in &handles {
        let mut findings = handle.topics.status.data_findings().await.into_iter();
        if let Some(finding) = findings.find(|finding| finding.level != StatusLevel::Ok) {
            return Some(format!("{} on {}: {}", finding.area, handle.topics.node.local.name, finding.text));
        }
    }
    handles.is_empty().then(|| "no node responds".into())
}

/// Injects a random kind of damage that fits the cluster, and describes it.
async fn inject_damage(world: &mut SimWorld, random: &mut Random) -> (String, DamageCheck) {
    let nodes = Vec::from_iter(world.running_nodes());
    let node = Arc::clone(&nodes[random.index(nodes.len())]);
    let id = node.local.id;
    let region_nodes = world.node_ids_in(world.region_of(node.local.id));
    let damage = match random.below(10) {
        // Rarer than the others, because it takes minutes to find.
        0..2 => damage_follower(&nodes),
        2..5 => damage_region(world, &node),
        5..8 => delete_files(world, id),
        _ => None,
    };
    // A node without a vote, such as a drained one, has no copy that counts.
    let topology = node.topology();
    let voters =
        Vec::from_iter(node.data_groups.keys().flat_map(|group| topology.voters(node.region.id, *group).to_vec()));
    let voter = if voters.contains(&id) { id } else { voters[0] };
    drop((nodes, node));
    if let Some(damage) = damage {
        return damage;
    }
    let outside = Vec::from_iter(world.node_ids().into_iter().filter(|other| !region_nodes.contains(other)));
    if !outside.is_empty() && random.chance(50) {
        world.network.partition(&region_nodes, &outside);
        return (format!("the region of {id} is cut off"), Box::new(|_| true));
    }
    world.crash(voter, 0).await;
    (format!("{voter} is down"), Box::new(|_| true))
}

fn damage_follower(nodes: &[Arc<Node>]) -> Option<(String, DamageCheck)> {
    let mut replicas = nodes.iter().flat_map(|node| node.held_groups().map(move |data| (node, data)));
    replicas.find_map(|(node, data)| {
        let state_store = Some(data.machine.read_store()).filter(|_| !data.group.is_leader())?;
        let (key, _) = all_rows(&*state_store, keys::BUCKET).pop()?;
        let is_still_damaged = flip_hash_bit(&[state_store], key)?;
        Some((format!("{} has a row that differs from its leader's", node.local.name), is_still_damaged))
    })
}

/// Changes a hash of a partition that all regions have in full, on all replicas of one region.
fn damage_region(world: &SimWorld, node: &Node) -> Option<(String, DamageCheck)> {
    let control = node.control();
    let is_in_all_regions = |partition: PartitionId| {
        let mut tenants = control.tenants.values().filter(|tenant| node.tenant_partition(tenant.id) == partition);
        tenants.all(|tenant| {
            world.running_nodes().all(|other| tenant.allows_region(other.region.id))
                && !control.topology.residences.contains_key(&tenant.id)
        })
    };
    let data = node.held_groups().next().filter(|_| world.regions().len() > 1)?;
    let key_partition = |key: &[u8]| key.first_chunk().copied().map(u16::from_be_bytes).map(PartitionId::new);
    let mut hashes = all_rows(&*data.machine.read_store(), keys::BUCKET).into_iter();
    let (key, _) =
        hashes.rfind(|(key, _)| key_partition(key).is_some_and(|id| is_in_all_regions(id) && data.machine.owns(id)))?;
    let holders =
        world.running_nodes().filter(|other| other.region.id == node.region.id && other.holds(data.group.id()));
    let state_stores = Vec::from_iter(holders.map(|other| other.data_groups[&data.group.id()].machine.read_store()));
    Some((
        format!("region {} has records that differ from the other regions'", node.region.name),
        flip_hash_bit(&state_stores, key)?,
    ))
}

/// Flips a bit in a convergence hash, which is valid with any bytes.
fn flip_hash_bit(state_stores: &[Arc<dyn StateStore>], key: Vec<u8>) -> Option<DamageCheck> {
    let first = Arc::clone(state_stores.first()?);
    let mut value = first.get(keys::BUCKET, &key).ok()??;
    *value.last_mut()? ^= 1;
    for state_store in state_stores {
        let mut batch = Batch::default();
        batch.put(keys::BUCKET, &key, &value);
        state_store.write(batch).ok()?;
    }
    // The disk of a node that has stopped cannot be read.
    Some(Box::new(move |_| first.get(keys::BUCKET, &key).map_or(true, |current| current.as_ref() == Some(&value))))
}

fn delete_files(world: &SimWorld, id: NodeId) -> Option<(String, DamageCheck)> {
    let mut deleted = world.blob_names(id);
    let referenced = recordings::referenced_files(world, id);
    deleted.retain(|name| referenced.contains(name));
    if deleted.is_empty() {
        return None;
    }
    world.delete_files(id);
    let is_still_damaged = move |world: &SimWorld| {
        let existing = world.blob_names(id);
        recordings::referenced_files(world, id).iter().any(|name| deleted.contains(name) && !existing.contains(name))
    };
    Some((format!("{id} has lost its files of recordings"), Box::new(is_still_damaged)))
}
