//! Finds out whether a node's data folder is new, was lost, or holds the data that the node acknowledged.
//!
//! An empty folder is ambiguous: a new node may vote at once, but a node that lost its disk must not, because it has
//! lost its earlier votes and entries. The [`Label`] file names the data's cluster and node; without it the folder
//! counts as empty. Its `catches_up` means that the region started over and is still missing data of the others. A
//! restore leaves a record, which gets the marker `STARTED_MARKER` at the first complete start and is removed once it is
//! audited.
//!
//! Invariant: a node never starts on an empty folder unless an option or a marker file says whether it is new or lost.

use super::files::{ensure_writable, list_entries, make_private, remove_path};
use super::folders;
use super::label::{FolderLabel, StoredLabel};
use super::restore::{self, STARTED_MARKER};
use super::stored_topology::{self, StoredTopology};
use crate::bootstrap;
use crate::config::Config;
use anyhow::{Context, bail};
use backup::restore::region::RestoreReport;
use model::Topology;
use model::cluster::Cluster;
use replica::Node;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A marker file written by `holdfast format` or `holdfast join`: the folder is empty because it is new.
const NEW_MARKER: &str = "new";
/// A marker file written by `holdfast format --rejoin` or a start with `--rejoin`: the folder is empty, the data lost.
const LOST_MARKER: &str = "lost";
/// The file with the secrets of a new cluster. It is removed once the cluster is set up.
const SECRETS_FILE: &str = "bootstrap.toml";

/// The options of the command line about a node's disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct StartFlags<'a> {
    /// `--first`: the disk is empty because the cluster is new.
    pub first: bool,
    /// `--rejoin`: the disk was lost.
    pub rejoin: bool,
    /// `--rescue`: the node is cut off, and serves data that has diverged from the cluster's.
    pub rescue: bool,
    /// `--bootstrap`: the file with the secrets of a new cluster.
    pub secrets: Option<&'a Path>,
}

/// The data that a node starts with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StartMode {
    /// The data that the node acknowledged.
    Existing(StoredLabel),
    /// The data of a restore, with which the region rejoins a cluster.
    Restored(RestoreReport),
    /// No data, because the cluster is new or this node joins it. A start that was interrupted may have left some.
    New,
    /// No data, because the disk was lost.
    Lost,
    /// No data, and neither an option nor a marker file says why.
    UnexpectedlyEmpty,
}

/// The state of a data folder before the start.
pub(crate) struct FolderState {
    data_dir: PathBuf,
    pub mode: StartMode,
    /// The file with the secrets of a new cluster.
    pub secrets: Option<PathBuf>,
    /// A message about a command line option that has no effect.
    pub ignored_flag: Option<&'static str>,
}

impl FolderState {
    /// Inspects the data folder without changing it.
    pub fn inspect(config: &Config, cluster: &Cluster, flags: StartFlags<'_>) -> anyhow::Result<Self> {
        let data_dir = config.data.clone();
        ensure_writable(&data_dir)?;
        if data_dir.join(restore::RESTORING_MARKER).exists() {
            bail!(
                "{}: a restore into this folder was interrupted: run it again, or empty the folder",
                data_dir.display()
            );
        }
        let stored_label = StoredLabel::read(&data_dir)?;
        let mismatches = stored_label.mismatches(cluster, &config.node);
        if !mismatches.is_empty() {
            let lines = mismatches.iter().map(|mismatch| format!("\n  {mismatch}")).collect::<String>();
            bail!(
                "{}: this data was written under another configuration, which has to be put back:{lines}",
                data_dir.display()
            );
        }
        let is_marked = |marker| data_dir.join(marker).exists();
        let rejoins = flags.rejoin || is_marked(LOST_MARKER);
        let mode = match (stored_label, restore::read_report(&data_dir)) {
            (StoredLabel::Absent, _) if rejoins => StartMode::Lost,
            (StoredLabel::Absent, _) if flags.first || is_marked(NEW_MARKER) => StartMode::New,
            (StoredLabel::Absent, _) => StartMode::UnexpectedlyEmpty,
            // Restored data rejoins a cluster, unless an earlier start has completed or has started a new incarnation.
            (StoredLabel::Full(label), Some(restored))
                if rejoins && !label.catches_up && !is_marked(STARTED_MARKER) =>
            {
                StartMode::Restored(restored)
            }
            (stored_label, _) => StartMode::Existing(stored_label),
        };
        if matches!(mode, StartMode::Existing(_)) {
            folders::ensure_mounted(&data_dir)?;
        }
        if rejoins && config.is_trial() {
            bail!(
                "{}: a trial restore joins no cluster: empty the folder, and restore without --trial",
                data_dir.display()
            );
        }
        let ignored_flag = match &mode {
            StartMode::Existing(_) if flags.first => Some("--first is ignored: this node has its data"),
            StartMode::Existing(_) if flags.rejoin => {
                Some("--rejoin is ignored: this node has its data; to discard it, move the folder away first")
            }
            _ => None,
        };
        let stored_secrets = data_dir.join(SECRETS_FILE);
        let secrets = flags.secrets.map(Path::to_owned).or_else(|| stored_secrets.exists().then_some(stored_secrets));
        Ok(Self { data_dir, mode, secrets, ignored_flag })
    }

    /// Returns whether the node is the first one of a restored cluster, and has not started yet.
    pub fn is_first_restored(&self) -> bool {
        let is_complete = matches!(&self.mode, StartMode::Existing(StoredLabel::Full(label)) if !label.catches_up);
        is_complete && restore::read_report(&self.data_dir).is_some() && !self.data_dir.join(STARTED_MARKER).exists()
    }

    /// Prepares the folder for a start, or fails if the node must not start.
    pub fn prepare(&self) -> anyhow::Result<()> {
        let data_dir = &self.data_dir;
        match self.mode {
            StartMode::UnexpectedlyEmpty => bail!(
                "{}: there is no data. Is its disk mounted? If the cluster is new, prepare every node with `holdfast \
                 format`, or start it with --first. If this node lost its disk, start it with --rejoin: it then \
                 copies the data from the other nodes before it votes again.",
                data_dir.display()
            ),
            StartMode::Lost => {
                make_private(data_dir)?;
                // If this start is interrupted, the next one continues to rejoin without the option.
                std::fs::write(data_dir.join(LOST_MARKER), "").with_context(|| data_dir.display().to_string())?;
                // Partly fetched state is useless, so a rejoin starts with none. Blobs never change, and stay valid.
                let retained = [LOST_MARKER, stored_topology::FILE, folders::RECORDINGS];
                let is_retained = |path: &Path| retained.iter().any(|name| path.ends_with(name));
                list_entries(data_dir)?.iter().filter(|path| !is_retained(path)).try_for_each(|path| remove_path(path))
            }
            StartMode::Restored(_) => {
                std::fs::write(data_dir.join(LOST_MARKER), "").with_context(|| data_dir.display().to_string())?;
                restore::remove_control(data_dir)
            }
            StartMode::New => {
                make_private(data_dir)?;
                std::fs::write(data_dir.join(NEW_MARKER), "").with_context(|| data_dir.display().to_string())
            }
            StartMode::Existing(_) => Ok(()),
        }
    }

    /// Writes the folder's label after a successful start, and removes the marker files.
    pub fn mark_started(&self, cluster: &Cluster, node: &str) -> anyhow::Result<()> {
        let label = FolderLabel::new(cluster, node, false);
        if self.mode != StartMode::Existing(StoredLabel::Full(label.clone())) {
            label.write(&self.data_dir)?;
        }
        if restore::read_report(&self.data_dir).is_some() {
            std::fs::write(self.data_dir.join(STARTED_MARKER), "")
                .with_context(|| self.data_dir.display().to_string())?;
        }
        [NEW_MARKER, LOST_MARKER].into_iter().try_for_each(|marker| remove_path(&self.data_dir.join(marker)))
    }

    /// Waits until the cluster is set up, then removes the secrets that `holdfast format` left in the data folder.
    pub async fn delete_secrets(data_dir: PathBuf, node: Arc<Node>) {
        let mut changes = node.control.machine.subscribe();
        // The cluster is set up once it has a session key.
        while node.control().session_keys.is_empty() {
            if changes.changed().await.is_err() {
                return;
            }
        }
        if let Err(error) = remove_path(&data_dir.join(SECRETS_FILE)) {
            tracing::warn!(%error, "the secrets of the new cluster could not be deleted: delete them by hand");
        }
    }
}

/// Runs `holdfast format`: prepares the empty data folder of a node, so that `holdfast start` needs no further options.
pub fn format(config_path: &Path, secrets: Option<&Path>, rejoin: bool) -> anyhow::Result<()> {
    let (config, _) = Config::load(config_path)?;
    let data_dir = &config.data;
    make_private(data_dir)?;
    let is_restored = restore::read_report(data_dir).is_some() && !data_dir.join(STARTED_MARKER).exists();
    // The folder must be empty, unless the node rejoins: with its blobs, or with a restore that has never started.
    let is_allowed = |config_path: &Path| rejoin && (is_restored || config_path.ends_with(folders::RECORDINGS));
    if let Some(unexpected) = list_entries(data_dir)?.iter().find(|config_path| !is_allowed(config_path)) {
        bail!("{}: the data folder is not empty; only an empty one is formatted", unexpected.display());
    }
    if rejoin {
        std::fs::write(data_dir.join(LOST_MARKER), "").with_context(|| data_dir.display().to_string())?;
        println!(
            "{}: at its next start, node {} copies its data from the other nodes.",
            data_dir.display(),
            config.node
        );
        return Ok(());
    }
    let default_secrets = config_path.with_file_name(SECRETS_FILE);
    let secrets = secrets.map(Path::to_owned).or_else(|| default_secrets.exists().then_some(default_secrets));
    if let Some(secrets) = &secrets {
        bootstrap::read(secrets)?;
        // The copy keeps the mode of the file, which only its owner can read.
        std::fs::copy(secrets, data_dir.join(SECRETS_FILE)).with_context(|| secrets.display().to_string())?;
    }
    std::fs::write(data_dir.join(NEW_MARKER), "").with_context(|| data_dir.display().to_string())?;
    println!("{}: node {} is ready for its first start.", data_dir.display(), config.node);
    if let Some(secrets) = secrets {
        println!("It sets the cluster up. Delete {} once the administrator has logged in.", secrets.display());
    }
    Ok(())
}

/// Prepares the empty data folder of a node that has joined a cluster with this topology. It can be repeated.
pub fn format_joined(data_dir: &Path, topology: Topology, described: &Cluster) -> anyhow::Result<()> {
    let is_allowed =
        |path: &Path| path.ends_with(NEW_MARKER) || path.file_stem().is_some_and(|stem| stem == stored_topology::FILE);
    if let Some(unexpected) = list_entries(data_dir)?.iter().find(|path| !is_allowed(path)) {
        bail!("{}: the data folder is not empty: name another with --data", unexpected.display());
    }
    make_private(data_dir)?;
    // The marker comes last: with it alone, the node would found a cluster.
    StoredTopology::new(topology, described).write(data_dir)?;
    std::fs::write(data_dir.join(NEW_MARKER), "").with_context(|| data_dir.display().to_string())
}

/// Returns a warning if others than the owner can enter a data folder, as with those of the first release.
pub(crate) fn permissions_warning(data_dir: &Path) -> Option<String> {
    let mode = std::fs::metadata(data_dir).ok()?.permissions().mode();
    (mode & 0o077 != 0).then(|| format!("{0}: others on this machine can read it: chmod 700 {0}", data_dir.display()))
}

/// Returns a warning about a file with the secrets of a new cluster that a node still has after its first start.
pub(crate) fn leftover_secrets_warning(config_path: &Path, secrets: Option<&Path>) -> Option<String> {
    let leftover = secrets
        .map(Path::to_owned)
        .into_iter()
        .chain([config_path.with_file_name(SECRETS_FILE)])
        .find(|path| path.exists())?;
    Some(format!("{} has the cluster's secrets: delete it once the administrator has logged in", leftover.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;

    #[test]
    fn data_folder_is_private_to_owner() {
        let folder = tempfile::tempdir().unwrap();
        let data_dir = folder.path().join("nodes/eu-1");
        make_private(&data_dir).unwrap();
        assert_eq!(std::fs::metadata(&data_dir).unwrap().permissions().mode() & 0o777, 0o700);
        assert_eq!(permissions_warning(&data_dir), None);
        std::fs::set_permissions(&data_dir, Permissions::from_mode(0o755)).unwrap();
        assert!(permissions_warning(&data_dir).unwrap().contains("chmod 700"));
        make_private(&data_dir).unwrap();
        assert_eq!(permissions_warning(&data_dir), None);
    }

    #[test]
    fn leftover_bootstrap_secrets_file_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("node.toml");
        assert_eq!(leftover_secrets_warning(&config, None), None);
        std::fs::write(folder.path().join(SECRETS_FILE), "").unwrap();
        assert!(leftover_secrets_warning(&config, None).unwrap().contains("/bootstrap.toml has the cluster's secrets"));
    }
}
