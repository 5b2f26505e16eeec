//! Shuts down a node that is removed from its cluster: it destroys its keys, reports that, and deletes its data.
//!
//! Invariant: a permanent marker with the names of the keys is written before any key is destroyed, so a start after a
//! crash finishes the removal and never serves.

use super::files::{list_entries, remove_path};
use super::stored_topology::{self, StoredTopology};
use super::tasks::StopSignals;
use super::{certificates, encryption_scan};
use crate::config::Config;
use crate::keys::data_keys::{self, on_blocking_thread};
use crate::start::RunningNode;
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
const NEEDED_FOR_REPORT: [&str; 2] = [stored_topology::FILE, "certificates"];
/// The time after which a node gives up reporting. Its next start tries again.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The error with which a removed node exits. A service manager must not restart it.
#[derive(Debug, thiserror::Error)]
pub enum RemovedError {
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
    Evicted { node: String, marker: PathBuf },
}

#[derive(Debug, Serialize, Deserialize)]
struct RemovalMarker {
    /// The names of the keys; none if files were not encrypted.
    keys: Vec<String>,
    /// Whether the cluster has the report, or no longer accepts one.
    is_recorded: bool,
}

impl RemovalMarker {
    fn read(data_dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = data_dir.join(MARKER);
        let text = match std::fs::read_to_string(&path) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(None),
            text => text.with_context(|| path.display().to_string())?,
        };
        toml::from_str(&text).map(Some).with_context(|| path.display().to_string())
    }

    fn write(&self, data_dir: &Path) -> anyhow::Result<()> {
        let path = data_dir.join(MARKER);
        key_file::write_secret_file(&path, toml::to_string(self)?).with_context(|| path.display().to_string())
    }
}

/// Fails if the node has started to destroy its keys.
pub(super) fn ensure_not_removed(config: &Config) -> anyhow::Result<()> {
    match RemovalMarker::read(&config.data)? {
        None => Ok(()),
        Some(marker) if marker.is_recorded => Err(RemovedError::Recorded(config.node.clone()).into()),
        Some(_) => Err(RemovedError::Unconfirmed(config.node.clone()).into()),
    }
}

/// Waits until the topology says that this node leaves or was removed. Being absent from it is no such proof: the
/// topology of a restored backup may be older than the node.
pub(super) async fn wait_for_removal(node: &Node) {
    let local_id = node.local.id;
    let mut changes = node.known_topology.subscribe();
    let is_removed = |topology: &Topology| {
        topology.node_state(local_id) == Some(NodeState::Leaving) || topology.former_nodes.contains_key(&local_id)
    };
    while !node.known_topology.with(is_removed) {
        let _ = changes.changed().await;
    }
    tracing::warn!("this node is being removed from the cluster: it destroys its keys and its data, and stops");
}

/// Destroys the keys of a node that serves no client any more, reports that, and stops it. [`finish_removal`] follows.
pub(super) async fn leave(
    running: RunningNode,
    data_dir: &Path,
    cipher: FileCipher,
    signals: &mut StopSignals,
) -> anyhow::Result<()> {
    let node = Arc::clone(&running.node);
    let folder = data_dir.to_owned();
    topology::leave::flush(&node).await;
    let marker = on_blocking_thread(move || destroy_keys(&folder, &cipher)).await??;
    let reported = tokio::select! {
        biased;
        () = signals.next() => Ok(()),
        reported = report_destruction(marker, data_dir, &*node.world.link, &node.known_topology, node.local.id) => reported,
    };
    running.stop().await;
    reported
}

/// Finishes a removal that a crash has interrupted. Returns `false` if there is none, and the node may start.
///
/// # Errors
/// [`RemovedError`] if the node had finished before, or if its report is still not confirmed.
pub async fn resume_removal(config: &Config, described: &Cluster) -> anyhow::Result<bool> {
    let data_dir = &config.data;
    let marker = RemovalMarker::read(&config.data)?;
    if marker.is_none() && !data_dir.join(stored_topology::FILE).exists() {
        return Ok(false);
    }
    let (_, member) = described.node_by_name(&config.node).context("this node is not in the cluster")?;
    let stored = StoredTopology::read(data_dir, described)?;
    let is_evicted = stored.topology.former_nodes.contains_key(&member.id);
    let cipher = match marker {
        Some(marker) if marker.is_recorded => {
            finish_removal(config).await?;
            return Err(RemovedError::Recorded(config.node.clone()).into());
        }
        Some(_) => None,
        None if is_evicted => {
            let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
            data_keys::open_existing(data_dir, data_keys::read_root_key(config)?.as_ref(), &entropy)?
        }
        None => return Ok(false),
    };
    let marker = destroy_keys(data_dir, &cipher.unwrap_or_default())?;
    if is_evicted {
        RemovalMarker { is_recorded: true, ..marker }.write(data_dir)?;
    } else {
        let known_topology = KnownTopology::new(stored.topology.clone());
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let link = certificates::bind_link(config, &known_topology, config.listen_addresses(member).link, &clock)?;
        let mut following = stored.spawn_followers(config, &known_topology, &link);
        report_destruction(marker, data_dir, &*link, &known_topology, member.id).await?;
        following.shutdown().await;
        link.close().await;
    }
    finish_removal(config).await.map(|()| true)
}

/// Writes the marker unless there is one, and overwrites the store key and the keys of tenants. Blocks.
fn destroy_keys(data_dir: &Path, cipher: &FileCipher) -> anyhow::Result<RemovalMarker> {
    // A rotation that is still running would write the store key again.
    let _lock = key_file::lock(data_dir)?;
    let tenant_keys = list_entries(&archive::keys::folder(&data_dir.join(siem::search::archiver::FOLDER)))?;
    let marker = match RemovalMarker::read(data_dir)? {
        Some(marker) => marker,
        None => RemovalMarker { keys: key_names(data_dir, cipher, &tenant_keys), is_recorded: false },
    };
    marker.write(data_dir)?;
    for path in tenant_keys.iter().chain([&data_dir.join(key_file::FILE_NAME)]) {
        key_file::destroy(path).with_context(|| path.display().to_string())?;
    }
    tracing::info!(keys = marker.keys.join(", "), "the keys of this node are destroyed");
    Ok(marker)
}

/// Returns the names of the keys. The list is empty unless destroying the keys makes all data unreadable, so that the
/// record of the removal does not overstate what was erased.
fn key_names(data_dir: &Path, cipher: &FileCipher, tenant_keys: &[PathBuf]) -> Vec<String> {
    let Some(key) = cipher.key() else { return Vec::new() };
    if let Ok(Err(finding)) = encryption_scan::scan(data_dir) {
        tracing::warn!("{finding}: destroy this disk, and record that");
        return Vec::new();
    }
    let versions = key.versions().into_iter().map(|version| format!("store key version {version}"));
    // Tenants' keys are only counted, because a name for each would stay in every later topology.
    let tenant_keys = (!tenant_keys.is_empty()).then(|| format!("keys of tenants: {}", tenant_keys.len()));
    [format!("store key {}", key.id())].into_iter().chain(versions).chain(tenant_keys).collect()
}

/// Reports the destroyed keys until the cluster has recorded them, and stores that in the marker. Gives up after
/// [`REPORT_TIMEOUT`].
async fn report_destruction(
    marker: RemovalMarker,
    data_dir: &Path,
    link: &dyn Link,
    known_topology: &KnownTopology,
    local_id: NodeId,
) -> anyhow::Result<()> {
    let reporting = async {
        loop {
            let topology = known_topology.get();
            let is_recorded = topology.members.get(&local_id).is_none_or(|member| member.destruction.is_some());
            if is_recorded || topology::leave::report_destroyed_keys(link, &topology, local_id, &marker.keys).await {
                return;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            topology::follow::fetch(link, known_topology, local_id).await;
        }
    };
    let is_recorded = tokio::time::timeout(REPORT_TIMEOUT, reporting).await.is_ok();
    RemovalMarker { is_recorded, ..marker }.write(data_dir)
}

/// Deletes the data of a node that has destroyed its keys and stopped. Does nothing for any other node.
pub(super) async fn finish_removal(config: &Config) -> anyhow::Result<()> {
    let Some(marker) = RemovalMarker::read(&config.data)? else { return Ok(()) };
    // A database that is still closing may add a file to a folder while that is deleted.
    if delete_data(&config.data, &marker).is_err() {
        tokio::time::sleep(RETRY_INTERVAL).await;
        delete_data(&config.data, &marker)?;
    }
    if !marker.is_recorded {
        return Err(RemovedError::Unconfirmed(config.node.clone()).into());
    }
    tracing::info!("this node is removed, and its data is deleted");
    Ok(())
}

fn delete_data(data_dir: &Path, marker: &RemovalMarker) -> anyhow::Result<()> {
    let is_retained = |path: &Path| {
        path.ends_with(MARKER) || (!marker.is_recorded && NEEDED_FOR_REPORT.iter().any(|name| path.ends_with(name)))
    };
    list_entries(data_dir)?.iter().filter(|path| !is_retained(path)).try_for_each(|path| rename_and_remove(path))
}

/// Removes a file or folder. A folder is renamed first: a store that is still closing would create new files in it.
fn rename_and_remove(path: &Path) -> anyhow::Result<()> {
    let renamed = path.with_extension("deleted");
    if !path.is_dir() || path == renamed {
        return remove_path(path);
    }
    remove_path(&renamed)?;
    // A mount point cannot be renamed.
    remove_path(if std::fs::rename(path, &renamed).is_ok() { &renamed } else { path })
}

#[cfg(test)]
mod tests {
    use super::*;
    use encryption::RootKey;
    use encryption::key_file::KeyFile;
    use keyring::Secret;

    #[test]
    fn node_removal_securely_erases_encryption_keys() {
        let folder = tempfile::tempdir().unwrap();
        let elsewhere = tempfile::tempdir().unwrap();
        let data_dir = folder.path();
        let root = RootKey::new(Secret::from_bytes([1; 32]));
        let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
        let (_, key) = KeyFile::create(data_dir, &root, &entropy).unwrap();
        let cipher = FileCipher::encrypted(key.clone());
        let tenant_key = data_dir.join("archive/keys/acme");
        std::fs::create_dir_all(data_dir.join("archive/keys")).unwrap();
        cipher.generate_tenant_key(&tenant_key).unwrap();
        std::fs::write(data_dir.join(stored_topology::FILE), "peers").unwrap();
        // A hard link keeps the file's blocks readable after its deletion.
        let blocks = elsewhere.path().join("blocks");
        std::fs::hard_link(data_dir.join(key_file::FILE_NAME), &blocks).unwrap();

        let keys = destroy_keys(data_dir, &cipher).unwrap().keys;
        assert_eq!((keys.len(), &keys[0]), (3, &format!("store key {}", key.id())));
        assert!(!tenant_key.exists() && KeyFile::read(data_dir).unwrap().is_none());
        assert!(std::fs::read(blocks).unwrap().iter().all(|byte| *byte == 0));

        let marker = destroy_keys(data_dir, &FileCipher::plain()).unwrap();
        assert_eq!(marker.keys, keys);
        delete_data(data_dir, &marker).unwrap();
        assert_eq!(list_entries(data_dir).unwrap().len(), 2, "the report still needs the topology");
        delete_data(data_dir, &RemovalMarker { is_recorded: true, ..marker }).unwrap();
        assert_eq!(list_entries(data_dir).unwrap(), [data_dir.join(MARKER)]);
    }

    #[test]
    fn node_removal_does_not_claim_crypto_erasure_if_plaintext_remains() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("log")).unwrap();
        std::fs::write(folder.path().join("log/000004.sst"), "rows from before the encryption").unwrap();
        assert!(destroy_keys(folder.path(), &encryption::testing::file_cipher(1)).unwrap().keys.is_empty());
    }
}
