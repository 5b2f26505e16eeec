//! Restores a region into the empty data folder of one of its nodes.
//!
//! The node then starts as if it were the only one that kept its disk: the other nodes join it with `--rejoin`, and other
//! regions get everything from it. The region has a new incarnation, because it may have written changes after the
//! backup. Sessions from before have ended, since it is not known which of them were revoked.

use super::{Progress, Source, scratch};
use crate::config::Config;
use crate::data_keys;
use crate::driver::backup::write::{CONTROL, part_name};
use crate::label::Label;
use crate::node::Node;
use crate::world::SystemEntropy;
use anyhow::{Context as _, bail};
use identity::SessionKey;
use identity::token::KeyId;
use machine::control::erasure::Erasure;
use machine::draft::AuditDraft;
use machine::keys::{self, KEYSPACES};
use model::cluster::Cluster;
use model::codec::{decode, encode};
use model::entropy::Entropy;
use model::{GroupId, NodeId, Origin, RegionId, TenantId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage::rocks::Options;
use storage::{Batch, Engine, RocksEngine, StateStore};

/// Marks a folder that a restore was writing when it was cut off. Names what it restores, once it can be continued.
pub(crate) const UNFINISHED: &str = "restoring";
/// The file with the [`Restored`] that the node records at its first start.
const DONE: &str = "restored.json";
/// The pause before it tries again to record a restore.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A restored region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The number of the last backup that was used.
    pub number: u64,
    /// The moment that the region is back at, in milliseconds since 1970.
    pub moment_ms: u64,
    /// The region's new incarnation.
    pub incarnation: u16,
}

/// Records at the first start after a restore that the region was restored.
pub(crate) async fn record(node: Arc<Node>, data: PathBuf) {
    let path = data.join(DONE);
    let Ok(new) = fs::read_to_string(&path) else { return };
    let draft = AuditDraft {
        tenant: Some("platform".into()),
        resource: Some(format!("backups/{}", node.region.name)),
        values: Some((None, Some(new))),
        node: node.place.id,
        ..AuditDraft::new(audit::Action::BackupRestore)
    };
    while node.record(TenantId::PLATFORM, draft.clone()).await.is_err() {
        tokio::time::sleep(RETRY_AFTER).await;
    }
    if let Err(error) = fs::remove_file(&path) {
        tracing::warn!(%error, "the restore will be recorded again at the next start");
    }
}

/// Returns the names of all parts.
pub fn parts(cluster: &Cluster) -> Vec<String> {
    (0..cluster.groups).map(GroupId::new).map(part_name).chain([CONTROL.to_owned()]).collect()
}

/// Restores the region of a node. A restore of the same backups and moment that was cut off is continued.
///
/// # Errors
/// The data folder has data, or the backups cannot be used. The folder then cannot be started.
pub fn restore(
    source: &Source,
    config: &Config,
    cluster: &Cluster,
    progress: Progress<'_>,
) -> anyhow::Result<Restored> {
    let (region, place) = cluster.node_named(&config.node).context("the configuration was checked")?;
    if (source.cluster.as_str(), source.region.as_str()) != (cluster.name.as_str(), region.name.as_str()) {
        bail!(
            "{} is a node of {}/{}, and the backups are of {}/{}",
            place.name,
            cluster.name,
            region.name,
            source.cluster,
            source.region
        );
    }
    let chain = source.chain()?;
    let last = chain.last().context("there is no backup")?;
    if last.parts.len() != usize::from(cluster.groups) + 1 {
        bail!("groups = {}: the region was backed up with groups = {}", cluster.groups, last.parts.len() - 1);
    }
    let subject = format!("{} {:?}", last.digest(), source.at_ms);
    clear(&config.data, &subject)?;
    let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
    let files = data_keys::open(config, data_keys::root_key(config)?.as_ref(), &entropy)?;
    let engine = RocksEngine::open(&config.data, Options { files, ..Options::default() })?;
    let control = engine.space(CONTROL, &KEYSPACES)?;
    source.control(&chain, &control, progress)?;
    erase_again(source, &control, &config.data)?;
    let incarnation = begin_anew(&control, region.id, region.incarnation, last)?;
    let marker = config.data.join(UNFINISHED);
    fs::write(&marker, subject)?;
    let mut cluster = cluster.clone();
    cluster.regions.iter_mut().filter(|one| one.id == region.id).for_each(|one| one.incarnation = incarnation);
    let shared = Arc::new(cluster.clone());
    let mut spaces = vec![(GroupId::CONTROL, control)];
    for group in (0..cluster.groups).map(GroupId::new) {
        let space = engine.space(&part_name(group), &KEYSPACES)?;
        let origin = Origin::new(region.id, incarnation);
        drop(source.data(&chain, &shared, (group, origin), Arc::clone(&space), progress)?);
        space.flush()?;
        spaces.push((group, space));
    }
    // The marks are removed next, so an attempt that is cut off from here on cannot be continued.
    fs::File::create(&marker)?.sync_all()?;
    for (group, space) in spaces {
        begin(&engine, group, place.id, &*space)?;
    }
    drop(engine);
    let moment_ms = source.at_ms.unwrap_or(last.moment_ms);
    let restored = Restored { number: last.number, moment_ms, incarnation };
    fs::write(config.data.join(DONE), serde_json::to_vec(&restored)?)?;
    // The node starts only with this label, so it comes last.
    Label::of(&cluster, &config.node, false).write(&config.data)?;
    fs::remove_file(marker)?;
    Ok(restored)
}

/// Prepares an empty folder. Keeps the data groups that an earlier restore of the same subject has left.
fn clear(data: &Path, subject: &str) -> anyhow::Result<()> {
    let named = || data.display().to_string();
    crate::birth::make_private(data)?;
    let marker = data.join(UNFINISHED);
    if !marker.exists() && fs::read_dir(data).with_context(named)?.next().is_some() {
        bail!("{}: there is data, which a restore never replaces: move it away first", data.display());
    }
    if fs::read(&marker).is_ok_and(|before| before == subject.as_bytes()) {
        // The control plane is small, and is changed after it was compared with its backup.
        let control = storage::rocks::directory_of(data, CONTROL);
        return if control.exists() { fs::remove_dir_all(control).with_context(named) } else { Ok(()) };
    }
    fs::File::create(&marker).and_then(|emptied| emptied.sync_all()).with_context(named)?;
    for entry in fs::read_dir(data).with_context(named)? {
        let path = entry?.path();
        if path != marker {
            if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) }.with_context(named)?;
        }
    }
    Ok(())
}

/// Replaces the erasures by those of the last backup, except for those that had ended at the restored moment. The cluster
/// carries them out again.
fn erase_again(source: &Source, control: &Arc<dyn StateStore>, folder: &Path) -> anyhow::Result<()> {
    if source.at_ms.is_none() {
        return Ok(());
    }
    let (mut batch, mut ended) = (Batch::default(), BTreeSet::new());
    for (key, row) in control.scan(keys::DATA, Bound::Included(b"g"), Bound::Excluded(b"h"), false, usize::MAX)? {
        match decode::<(u64, Erasure)>(&row)? {
            (id, erasure) if erasure.ended_ms.is_some() => drop(ended.insert(id)),
            // The tenant may have been taken back later.
            _ => batch.delete(keys::DATA, key),
        }
    }
    // The fences of the regions name changes that the restored moment may not have.
    batch.delete_range(keys::DATA, b"f", b"g");
    let last = scratch::latest(source, folder)?;
    for (id, erasure) in last.erasures.iter().filter(|(id, _)| !ended.contains(id)) {
        let (key, row) = erasure.again().row(*id);
        batch.put(keys::DATA, key, row);
    }
    Ok(control.write(batch)?)
}

/// Gives the region an incarnation that it has never had, and the cluster a new session key. Returns the incarnation.
fn begin_anew(
    control: &Arc<dyn StateStore>,
    region: RegionId,
    described: u16,
    last: &::backup::Manifest,
) -> anyhow::Result<u16> {
    let row = [b"r".as_slice(), &region.get().to_be_bytes()].concat();
    let known = control.get(keys::DATA, &row)?.map(|row| decode::<(RegionId, u16)>(&row)).transpose()?;
    let vectors = last.parts.values().flat_map(|part| part.state.partitions.values()).flat_map(|one| &one.vector);
    let used = vectors.filter(|(of, ..)| *of == region.get()).map(|(_, incarnation, _)| *incarnation);
    let highest = used.chain([described]).chain(known.map(|(_, incarnation)| incarnation)).max().unwrap_or(0);
    let next = highest.checked_add(1).context("the region has begun anew too often")?;
    let mut batch = Batch::default();
    batch.put(keys::DATA, row, encode(&(region, next)));
    for (key, _) in control.scan(keys::DATA, Bound::Included(b"k"), Bound::Excluded(b"l"), false, usize::MAX)? {
        batch.delete(keys::DATA, key);
    }
    let key = SessionKey::generate(KeyId::FIRST, &SystemEntropy);
    batch.put(keys::DATA, [b"k".as_slice(), &0_u64.to_be_bytes()].concat(), encode(&key));
    control.write(batch)?;
    Ok(next)
}

/// Makes a node the only member of a group with the restored state.
fn begin(engine: &RocksEngine, group: GroupId, node: NodeId, space: &dyn StateStore) -> anyhow::Result<()> {
    let mut batch = Batch::default();
    batch.delete(keys::META, keys::META_MARK);
    batch.put(keys::META, keys::META_POSITION, consensus::begin_restored(group, node, &*engine.log())?);
    space.write(batch)?;
    Ok(space.flush()?)
}
