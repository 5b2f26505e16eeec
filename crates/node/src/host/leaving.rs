//! Shuts down a node that is removed from its cluster: it destroys its keys, reports that, and deletes its data.
//!
//! Invariant: a permanent marker with the names of the keys is written before any key is destroyed, so a start after a
//! crash finishes the removal and never serves.

use super::files::{contents, remove};
use super::stored_topology::{self, StoredTopology};
use super::tasks::Signals;
use super::{census, certificates};
use crate::config::Config;
use crate::keys::data_keys::{self, blocking};
use crate::start::Running;
use anyhow::Context as _;
use encryption::{FileCipher, key_file};
use machine::state::known_topology::KnownTopology;
use model::cluster::Cluster;
use model::entropy::Entropy;
use model::time::Clock;
use model::topology::NodeState;
use model::{NodeId, Topology};
use replica::Node;
use replica::world::{SystemClock, SystemEntropy};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use transport::Link;

const MARKER: &str = "removed";
/// The files that a node needs to reach its peers. They stay until the destruction is on record.
const FOR_REPORT: [&str; 2] = [stored_topology::FILE, "certificates"];
/// The time after which a node gives up reporting. Its next start tries again.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The error with which a removed node exits. A service manager must not restart it.
#[derive(Debug, thiserror::Error)]
pub enum Removed {
    #[error(
        "node {0} was removed from its cluster, and its data is deleted: delete its folder; add another node instead"
    )]
    Recorded(String),
    #[error(
        "node {0} is being removed and has destroyed its keys, but no other node has confirmed the record of that: if \
         `holdfast cluster nodes` still shows it as leaving, start it again"
    )]
    Unconfirmed(String),
    #[error(
        "node {node} was removed from its cluster as dead, or forgotten with its region, and must not serve: its data \
         is kept; to read it, cut this machine off from the cluster and its clients, and delete {}",
        .marker.display()
    )]
    StruckOff { node: String, marker: PathBuf },
}

#[derive(Debug, Serialize, Deserialize)]
struct Marker {
    /// The names of the keys; none if files were not encrypted.
    keys: Vec<String>,
    /// Whether the cluster has the report, or no longer accepts one.
    is_recorded: bool,
}

impl Marker {
    fn read(data: &Path) -> anyhow::Result<Option<Self>> {
        let path = data.join(MARKER);
        let text = match std::fs::read_to_string(&path) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(None),
            text => text.with_context(|| path.display().to_string())?,
        };
        toml::from_str(&text).map(Some).with_context(|| path.display().to_string())
    }

    fn write(&self, data: &Path) -> anyhow::Result<()> {
        let path = data.join(MARKER);
        key_file::write_secret_file(&path, toml::to_string(self)?).with_context(|| path.display().to_string())
    }
}

/// Fails if the node has started to destroy its keys.
pub(super) fn refuse(config: &Config) -> anyhow::Result<()> {
    match Marker::read(&config.data)? {
        None => Ok(()),
        Some(marker) if marker.is_recorded => Err(Removed::Recorded(config.node.clone()).into()),
        Some(_) => Err(Removed::Unconfirmed(config.node.clone()).into()),
    }
}

/// Waits until the topology says that this node leaves or was removed. Being absent from it is no such proof: the
/// topology of a restored backup may be older than the node.
pub(super) async fn told(node: &Node) {
    let own = node.local.id;
    let mut changes = node.known_topology.subscribe();
    let is_told = |topology: &Topology| {
        topology.node_state(own) == Some(NodeState::Leaving) || topology.former_nodes.contains_key(&own)
    };
    while !node.known_topology.with(is_told) {
        let _ = changes.changed().await;
    }
    tracing::warn!("this node is being removed from the cluster: it destroys its keys and its data, and stops");
}

/// Destroys the keys of a node that serves no client any more, reports that, and stops it. [`conclude`] follows.
pub(super) async fn leave(
    running: Running,
    data: &Path,
    files: FileCipher,
    signals: &mut Signals,
) -> anyhow::Result<()> {
    let node = Arc::clone(&running.node);
    let folder = data.to_owned();
    topology::leave::flush(&node).await;
    let marker = blocking(move || destroy(&folder, &files)).await??;
    let reported = tokio::select! {
        biased;
        () = signals.next() => Ok(()),
        reported = report(marker, data, &*node.world.link, &node.known_topology, node.local.id) => reported,
    };
    running.stop().await;
    reported
}

/// Finishes a removal that a crash has interrupted. Returns `false` if there is none, and the node may start.
///
/// # Errors
/// [`Removed`] if the node had finished before, or if its report is still not confirmed.
pub async fn resume(config: &Config, described: &Cluster) -> anyhow::Result<bool> {
    let data = &config.data;
    let marker = Marker::read(&config.data)?;
    if marker.is_none() && !data.join(stored_topology::FILE).exists() {
        return Ok(false);
    }
    let (_, own) = described.node_by_name(&config.node).context("this node is not in the cluster")?;
    let stored = StoredTopology::read(data, described)?;
    let is_struck_off = stored.topology.former_nodes.contains_key(&own.id);
    let files = match marker {
        Some(marker) if marker.is_recorded => {
            conclude(config).await?;
            return Err(Removed::Recorded(config.node.clone()).into());
        }
        Some(_) => None,
        None if is_struck_off => {
            let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
            data_keys::look(data, data_keys::root_key(config)?.as_ref(), &entropy)?
        }
        None => return Ok(false),
    };
    let marker = destroy(data, &files.unwrap_or_default())?;
    if is_struck_off {
        Marker { is_recorded: true, ..marker }.write(data)?;
    } else {
        let known = KnownTopology::new(stored.topology.clone());
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let link = certificates::bind_link(config, &known, config.sockets(own).link, &clock)?;
        let mut following = stored.follow(config, &known, &link);
        report(marker, data, &*link, &known, own.id).await?;
        following.shutdown().await;
        link.close().await;
    }
    conclude(config).await.map(|()| true)
}

/// Writes the marker unless there is one, and overwrites the store key and the keys of tenants. Blocks.
fn destroy(data: &Path, files: &FileCipher) -> anyhow::Result<Marker> {
    // A rotation that is still running would write the store key again.
    let _lock = key_file::lock(data)?;
    let tenants = contents(&archive::keys::folder(&data.join(siem::search::archiver::FOLDER)))?;
    let marker = match Marker::read(data)? {
        Some(marker) => marker,
        None => Marker { keys: key_names(data, files, &tenants), is_recorded: false },
    };
    marker.write(data)?;
    for path in tenants.iter().chain([&data.join(key_file::FILE_NAME)]) {
        key_file::destroy(path).with_context(|| path.display().to_string())?;
    }
    tracing::info!(keys = marker.keys.join(", "), "the keys of this node are destroyed");
    Ok(marker)
}

/// Returns no name unless destroying the keys makes all data unreadable, so that the record claims no more than that.
fn key_names(data: &Path, files: &FileCipher, tenants: &[PathBuf]) -> Vec<String> {
    let Some(key) = files.key() else { return Vec::new() };
    if let Ok(Err(plain)) = census::take(data) {
        tracing::warn!("{plain}: destroy this disk, and record that");
        return Vec::new();
    }
    let versions = key.versions().into_iter().map(|version| format!("store key version {version}"));
    // A name for each tenant would stay in every later topology.
    let tenants = (!tenants.is_empty()).then(|| format!("keys of tenants: {}", tenants.len()));
    [format!("store key {}", key.id())].into_iter().chain(versions).chain(tenants).collect()
}

/// Reports the destroyed keys until the cluster has recorded them, and stores that in the marker. Gives up after
/// [`REPORT_TIMEOUT`].
async fn report(
    marker: Marker,
    data: &Path,
    link: &dyn Link,
    known: &KnownTopology,
    own: NodeId,
) -> anyhow::Result<()> {
    let reporting = async {
        loop {
            let topology = known.get();
            let is_recorded = topology.members.get(&own).is_none_or(|member| member.destruction.is_some());
            if is_recorded || topology::leave::report_destroyed_keys(link, &topology, own, &marker.keys).await {
                return;
            }
            tokio::time::sleep(RETRY_AFTER).await;
            topology::follow::fetch(link, known, own).await;
        }
    };
    let is_recorded = tokio::time::timeout(REPORT_TIMEOUT, reporting).await.is_ok();
    Marker { is_recorded, ..marker }.write(data)
}

/// Deletes the data of a node that has destroyed its keys and stopped. Does nothing for any other node.
pub(super) async fn conclude(config: &Config) -> anyhow::Result<()> {
    let Some(marker) = Marker::read(&config.data)? else { return Ok(()) };
    // A database that is still closing may add a file to a folder while that is deleted.
    if delete_data(&config.data, &marker).is_err() {
        tokio::time::sleep(RETRY_AFTER).await;
        delete_data(&config.data, &marker)?;
    }
    if !marker.is_recorded {
        return Err(Removed::Unconfirmed(config.node.clone()).into());
    }
    tracing::info!("this node is removed, and its data is deleted");
    Ok(())
}

fn delete_data(data: &Path, marker: &Marker) -> anyhow::Result<()> {
    let stays = |path: &Path| {
        path.ends_with(MARKER) || (!marker.is_recorded && FOR_REPORT.iter().any(|name| path.ends_with(name)))
    };
    contents(data)?.iter().filter(|path| !stays(path)).try_for_each(|path| discard(path))
}

/// Removes a file or folder. A folder is renamed first: a store that is still closing would create new files in it.
fn discard(path: &Path) -> anyhow::Result<()> {
    let aside = path.with_extension("deleted");
    if !path.is_dir() || path == aside {
        return remove(path);
    }
    remove(&aside)?;
    // A mount point cannot be renamed.
    remove(if std::fs::rename(path, &aside).is_ok() { &aside } else { path })
}

#[cfg(test)]
mod tests {
    use super::*;
    use encryption::RootKey;
    use encryption::key_file::KeyFile;
    use keyring::Secret;

    #[test]
    fn keys_are_overwritten_and_their_names_survive_a_crash_and_the_deletion() {
        let folder = tempfile::tempdir().unwrap();
        let elsewhere = tempfile::tempdir().unwrap();
        let data = folder.path();
        let root = RootKey::new(Secret::from_bytes([1; 32]));
        let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
        let (_, key) = KeyFile::create(data, &root, &entropy).unwrap();
        let files = FileCipher::encrypted(key.clone());
        let tenant = data.join("archive/keys/acme");
        std::fs::create_dir_all(data.join("archive/keys")).unwrap();
        files.generate_tenant_key(&tenant).unwrap();
        std::fs::write(data.join(stored_topology::FILE), "peers").unwrap();
        // A hard link keeps the file's blocks readable after its deletion.
        let blocks = elsewhere.path().join("blocks");
        std::fs::hard_link(data.join(key_file::FILE_NAME), &blocks).unwrap();

        let keys = destroy(data, &files).unwrap().keys;
        assert_eq!((keys.len(), &keys[0]), (3, &format!("store key {}", key.id())));
        assert!(!tenant.exists() && KeyFile::read(data).unwrap().is_none());
        assert!(std::fs::read(blocks).unwrap().iter().all(|byte| *byte == 0));

        let marker = destroy(data, &FileCipher::plain()).unwrap();
        assert_eq!(marker.keys, keys);
        delete_data(data, &marker).unwrap();
        assert_eq!(contents(data).unwrap().len(), 2, "the report still needs the topology");
        delete_data(data, &Marker { is_recorded: true, ..marker }).unwrap();
        assert_eq!(contents(data).unwrap(), [data.join(MARKER)]);
    }

    #[test]
    fn no_key_is_claimed_while_files_are_not_encrypted() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("log")).unwrap();
        std::fs::write(folder.path().join("log/000004.sst"), "rows from before the encryption").unwrap();
        assert!(destroy(folder.path(), &encryption::testing::file_cipher(1)).unwrap().keys.is_empty());
    }
}
