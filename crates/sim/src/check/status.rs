//! The last check of every run: if data is lost, under-replicated or divergent, the status reports it within five
//! minutes.
//!
//! The faults of a run end sooner than that, so this check injects lasting damage of its own.

use super::evidence::rows;
use super::recordings;
use crate::random::Random;
use crate::world::World;
use machine::keys;
use model::{NodeId, PartitionId};
use node::types::StatusLevel;
use replica::Node;
use std::sync::Arc;
use std::time::Duration;
use storage::{Batch, StateStore};
use tokio::time::Instant;

const ALARM_WITHIN: Duration = Duration::from_secs(300);
/// The time that a healthy cluster has until its status is OK.
const CALM_WITHIN: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(16);

/// Returns whether the damage persists. Damage that the cluster repairs in time needs no report.
type Lasts = Box<dyn Fn(&World) -> bool>;

// Invariant (durability): The status is not OK while data is lost, short of copies or different.
pub async fn follows_the_truth(world: &mut World, seed: u64) -> Result<(), String> {
    if recordings::has_lost_file(world) {
        return await_alarm(world, "a recording has no file anywhere", &recordings::has_lost_file).await;
    }
    let until = Instant::now() + CALM_WITHIN;
    let mut pause = Duration::from_millis(500);
    while let Some(alarm) = alarm(world).await {
        // A changed topology may have a region of two nodes, and a damaged file waits for its next reader.
        if world.monitor.is_some() || !world.damaged.is_empty() {
            return Ok(());
        }
        if Instant::now() >= until {
            return Err(format!("alarm: a healthy cluster reports that {alarm}"));
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
    let (harm, lasts) = do_harm(world, &mut Random::new(seed, 0x57a7)).await;
    await_alarm(world, &harm, &*lasts).await
}

async fn await_alarm(world: &mut World, harm: &str, lasts: &dyn Fn(&World) -> bool) -> Result<(), String> {
    world.trace.log(format!("{harm}; the status must report it"));
    let until = Instant::now() + ALARM_WITHIN;
    let mut pause = Duration::from_millis(500);
    while lasts(world) {
        world.stop_diverged().await;
        if let Some(alarm) = alarm(world).await {
            world.trace.log(format!("the status reports: {alarm}"));
            break;
        }
        if Instant::now() + pause >= until {
            return Err(format!("status: still OK although {harm}"));
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
    Ok(())
}

/// Returns a finding of the status about data that is not OK. It also counts as an alarm if no node responds.
async fn alarm(world: &World) -> Option<String> {
    let handles = Vec::from_iter(world.handles.lock().values().cloned());
    for handle in &handles {
        let mut findings = handle.topics.status.data_findings().await.into_iter();
        if let Some(one) = findings.find(|one| one.level != StatusLevel::Ok) {
            return Some(format!("{} on {}: {}", one.area, handle.topics.node.local.name, one.text));
        }
    }
    handles.is_empty().then(|| "no node responds".into())
}

/// Injects a random kind of damage that fits the cluster, and describes it.
async fn do_harm(world: &mut World, random: &mut Random) -> (String, Lasts) {
    let all = Vec::from_iter(world.nodes());
    let node = Arc::clone(&all[random.index(all.len())]);
    let id = node.local.id;
    let region = world.of_region(world.region_of(node.local.id));
    let drawn = match random.below(10) {
        // Rarer than the others, because it takes minutes to find.
        0..2 => damage_follower(&all),
        2..5 => damage_region(world, &node),
        5..8 => delete_files(world, id),
        _ => None,
    };
    // A node without a vote, such as a drained one, has no copy that counts.
    let topology = node.topology();
    let voters =
        Vec::from_iter(node.data_groups.keys().flat_map(|group| topology.voters(node.region.id, *group).to_vec()));
    let voter = if voters.contains(&id) { id } else { voters[0] };
    drop((all, node));
    if let Some(drawn) = drawn {
        return drawn;
    }
    let outside = Vec::from_iter(world.all().into_iter().filter(|other| !region.contains(other)));
    if !outside.is_empty() && random.chance(50) {
        world.network.partition(&region, &outside);
        return (format!("the region of {id} is cut off"), Box::new(|_| true));
    }
    world.crash(voter, 0).await;
    (format!("{voter} is down"), Box::new(|_| true))
}

fn damage_follower(all: &[Arc<Node>]) -> Option<(String, Lasts)> {
    let mut replicas = all.iter().flat_map(|node| node.held_groups().map(move |data| (node, data)));
    replicas.find_map(|(node, data)| {
        let space = Some(data.machine.read_store()).filter(|_| !data.group.is_leader())?;
        let (key, _) = rows(&*space, keys::BUCKET).pop()?;
        let lasts = flip(&[space], key)?;
        Some((format!("{} has a row that differs from its leader's", node.local.name), lasts))
    })
}

/// Changes a hash of a partition that all regions have in full, on all replicas of one region.
fn damage_region(world: &World, node: &Node) -> Option<(String, Lasts)> {
    let control = node.control();
    let is_whole = |partition: PartitionId| {
        let mut own = control.tenants.values().filter(|tenant| node.tenant_partition(tenant.id) == partition);
        own.all(|tenant| {
            world.nodes().all(|other| tenant.allows_region(other.region.id))
                && !control.topology.residences.contains_key(&tenant.id)
        })
    };
    let data = node.held_groups().next().filter(|_| world.regions().len() > 1)?;
    let of = |key: &[u8]| key.first_chunk().copied().map(u16::from_be_bytes).map(PartitionId::new);
    let mut hashes = rows(&*data.machine.read_store(), keys::BUCKET).into_iter();
    let (key, _) = hashes.rfind(|(key, _)| of(key).is_some_and(|id| is_whole(id) && data.machine.owns(id)))?;
    let near = world.nodes().filter(|other| other.region.id == node.region.id && other.holds(data.group.id()));
    let spaces = Vec::from_iter(near.map(|other| other.data_groups[&data.group.id()].machine.read_store()));
    Some((format!("region {} has records that differ from the other regions'", node.region.name), flip(&spaces, key)?))
}

/// Flips a bit in a convergence hash, which is valid with any bytes.
fn flip(spaces: &[Arc<dyn StateStore>], key: Vec<u8>) -> Option<Lasts> {
    let first = Arc::clone(spaces.first()?);
    let mut value = first.get(keys::BUCKET, &key).ok()??;
    *value.last_mut()? ^= 1;
    for space in spaces {
        let mut batch = Batch::default();
        batch.put(keys::BUCKET, &key, &value);
        space.write(batch).ok()?;
    }
    // The disk of a node that has stopped cannot be read.
    Some(Box::new(move |_| first.get(keys::BUCKET, &key).map_or(true, |now| now.as_ref() == Some(&value))))
}

fn delete_files(world: &World, id: NodeId) -> Option<(String, Lasts)> {
    let mut before = world.blobs_of(id);
    let named = recordings::named_files(world, id);
    before.retain(|name| named.contains(name));
    if before.is_empty() {
        return None;
    }
    world.delete_files(id);
    let lasts = move |world: &World| {
        let present = world.blobs_of(id);
        recordings::named_files(world, id).iter().any(|name| before.contains(name) && !present.contains(name))
    };
    Some((format!("{id} has lost its files of recordings"), Box::new(lasts)))
}
