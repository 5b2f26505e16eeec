//! Finds out whether a node's data folder is new, was lost, or holds the data that the node acknowledged.
//!
//! An empty folder is ambiguous: a new node may vote at once, but a node that lost its disk must not, because it has
//! lost its earlier votes and entries. The [`Label`] file names the data's cluster and node; without it the folder
//! counts as empty. Its `catches_up` means that the region started over and is still missing data of the others. A
//! restore leaves a record, which gets the marker `STARTED` at the first complete start and is removed once it is
//! audited.
//!
//! Invariant: a node never starts on an empty folder unless an option or a marker file says whether it is new or lost.

use super::files::{can_be_written, contents, make_private, remove};
use super::folders;
use super::label::{Found, Label};
use super::restore::{self, STARTED};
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
const NEW: &str = "new";
/// A marker file written by `holdfast format --rejoin` or a start with `--rejoin`: the folder is empty, the data lost.
const LOST: &str = "lost";
/// The file with the secrets of a new cluster. It is removed once the cluster is set up.
const SECRETS: &str = "bootstrap.toml";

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
    Kept(Found),
    /// The data of a restore, with which the region rejoins a cluster.
    Restored(RestoreReport),
    /// No data, because the cluster is new or this node joins it. A start that was interrupted may have left some.
    New,
    /// No data, because the disk was lost.
    Lost,
    /// No data, and neither an option nor a marker file says why.
    Unexplained,
}

/// The state of a data folder before the start.
pub(crate) struct FolderState {
    data: PathBuf,
    pub mode: StartMode,
    /// The file with the secrets of a new cluster.
    pub secrets: Option<PathBuf>,
    /// A message about a command line option that has no effect.
    pub ignored_flag: Option<&'static str>,
}

impl FolderState {
    /// Inspects the data folder without changing it.
    pub fn inspect(config: &Config, cluster: &Cluster, flags: StartFlags<'_>) -> anyhow::Result<Self> {
        let data = config.data.clone();
        can_be_written(&data)?;
        if data.join(restore::UNFINISHED).exists() {
            bail!("{}: a restore into this folder was interrupted: run it again, or empty the folder", data.display());
        }
        let found = Found::read(&data)?;
        let contradictions = found.contradictions(cluster, &config.node);
        if !contradictions.is_empty() {
            let all = contradictions.iter().map(|one| format!("\n  {one}")).collect::<String>();
            bail!(
                "{}: this data was written under another configuration, which has to be put back:{all}",
                data.display()
            );
        }
        let is_marked = |marker| data.join(marker).exists();
        let rejoins = flags.rejoin || is_marked(LOST);
        let mode = match (found, restore::restored(&data)) {
            (Found::Nothing, _) if rejoins => StartMode::Lost,
            (Found::Nothing, _) if flags.first || is_marked(NEW) => StartMode::New,
            (Found::Nothing, _) => StartMode::Unexplained,
            // Restored data rejoins a cluster, unless an earlier start has completed or has started a new incarnation.
            (Found::Label(label), Some(restored)) if rejoins && !label.catches_up && !is_marked(STARTED) => {
                StartMode::Restored(restored)
            }
            (found, _) => StartMode::Kept(found),
        };
        if matches!(mode, StartMode::Kept(_)) {
            folders::check(&data)?;
        }
        if rejoins && config.is_trial() {
            bail!(
                "{}: a trial restore joins no cluster: empty the folder, and restore without --trial",
                data.display()
            );
        }
        let ignored_flag = match &mode {
            StartMode::Kept(_) if flags.first => Some("--first is ignored: this node has its data"),
            StartMode::Kept(_) if flags.rejoin => {
                Some("--rejoin is ignored: this node has its data; to discard it, move the folder away first")
            }
            _ => None,
        };
        let stored = data.join(SECRETS);
        let secrets = flags.secrets.map(Path::to_owned).or_else(|| stored.exists().then_some(stored));
        Ok(Self { data, mode, secrets, ignored_flag })
    }

    /// Returns whether the node is the first one of a restored cluster, and has not started yet.
    pub fn is_first_restored(&self) -> bool {
        let is_whole = matches!(&self.mode, StartMode::Kept(Found::Label(label)) if !label.catches_up);
        is_whole && restore::restored(&self.data).is_some() && !self.data.join(STARTED).exists()
    }

    /// Prepares the folder for a start, or fails if the node must not start.
    pub fn prepare(&self) -> anyhow::Result<()> {
        let data = &self.data;
        match self.mode {
            StartMode::Unexplained => bail!(
                "{}: there is no data. Is its disk mounted? If the cluster is new, prepare every node with `holdfast \
                 format`, or start it with --first. If this node lost its disk, start it with --rejoin: it then \
                 copies the data from the other nodes before it votes again.",
                data.display()
            ),
            StartMode::Lost => {
                make_private(data)?;
                // If this start is interrupted, the next one continues to rejoin without the option.
                std::fs::write(data.join(LOST), "").with_context(|| data.display().to_string())?;
                // Partly fetched state is useless, so a rejoin starts with none. Blobs never change, and stay valid.
                let kept = [LOST, stored_topology::FILE, folders::RECORDINGS];
                let stays = |path: &Path| kept.iter().any(|name| path.ends_with(name));
                contents(data)?.iter().filter(|path| !stays(path)).try_for_each(|path| remove(path))
            }
            StartMode::Restored(_) => {
                std::fs::write(data.join(LOST), "").with_context(|| data.display().to_string())?;
                restore::remove_control(data)
            }
            StartMode::New => {
                make_private(data)?;
                std::fs::write(data.join(NEW), "").with_context(|| data.display().to_string())
            }
            StartMode::Kept(_) => Ok(()),
        }
    }

    /// Writes the folder's label after a successful start, and removes the marker files.
    pub fn mark_started(&self, cluster: &Cluster, node: &str) -> anyhow::Result<()> {
        let label = Label::of(cluster, node, false);
        if self.mode != StartMode::Kept(Found::Label(label.clone())) {
            label.write(&self.data)?;
        }
        if restore::restored(&self.data).is_some() {
            std::fs::write(self.data.join(STARTED), "").with_context(|| self.data.display().to_string())?;
        }
        [NEW, LOST].into_iter().try_for_each(|marker| remove(&self.data.join(marker)))
    }

    /// Waits until the cluster is set up, then removes the secrets that `holdfast format` left in the data folder.
    pub async fn delete_secrets(data: PathBuf, node: Arc<Node>) {
        let mut changes = node.control.machine.subscribe();
        // The cluster is set up once it has a session key.
        while node.control().session_keys.is_empty() {
            if changes.changed().await.is_err() {
                return;
            }
        }
        if let Err(error) = remove(&data.join(SECRETS)) {
            tracing::warn!(%error, "the secrets of the new cluster could not be deleted: delete them by hand");
        }
    }
}

/// Runs `holdfast format`: prepares the empty data folder of a node, so that `holdfast start` needs no further options.
pub fn format(path: &Path, secrets: Option<&Path>, rejoin: bool) -> anyhow::Result<()> {
    let (config, _) = Config::load(path)?;
    let data = &config.data;
    make_private(data)?;
    let is_restored = restore::restored(data).is_some() && !data.join(STARTED).exists();
    // The folder must be empty, unless the node rejoins: with its blobs, or with a restore that has never started.
    let may_stay = |path: &Path| rejoin && (is_restored || path.ends_with(folders::RECORDINGS));
    if let Some(found) = contents(data)?.iter().find(|path| !may_stay(path)) {
        bail!("{}: the data folder is not empty; only an empty one is formatted", found.display());
    }
    if rejoin {
        std::fs::write(data.join(LOST), "").with_context(|| data.display().to_string())?;
        println!("{}: at its next start, node {} copies its data from the other nodes.", data.display(), config.node);
        return Ok(());
    }
    let beside = path.with_file_name(SECRETS);
    let secrets = secrets.map(Path::to_owned).or_else(|| beside.exists().then_some(beside));
    if let Some(secrets) = &secrets {
        bootstrap::read(secrets)?;
        // The copy keeps the mode of the file, which only its owner can read.
        std::fs::copy(secrets, data.join(SECRETS)).with_context(|| secrets.display().to_string())?;
    }
    std::fs::write(data.join(NEW), "").with_context(|| data.display().to_string())?;
    println!("{}: node {} is ready for its first start.", data.display(), config.node);
    if let Some(secrets) = secrets {
        println!("It sets the cluster up. Delete {} once the administrator has logged in.", secrets.display());
    }
    Ok(())
}

/// Prepares the empty data folder of a node that has joined a cluster with this topology. It can be repeated.
pub fn format_joined(data: &Path, topology: Topology, described: &Cluster) -> anyhow::Result<()> {
    let is_own =
        |path: &Path| path.ends_with(NEW) || path.file_stem().is_some_and(|stem| stem == stored_topology::FILE);
    if let Some(found) = contents(data)?.iter().find(|path| !is_own(path)) {
        bail!("{}: the data folder is not empty: name another with --data", found.display());
    }
    make_private(data)?;
    // The marker comes last: with it alone, the node would found a cluster.
    StoredTopology::new(topology, described).write(data)?;
    std::fs::write(data.join(NEW), "").with_context(|| data.display().to_string())
}

/// Returns a warning if others than the owner can enter a data folder, as with those of the first release.
pub(crate) fn concern(data: &Path) -> Option<String> {
    let mode = std::fs::metadata(data).ok()?.permissions().mode();
    (mode & 0o077 != 0).then(|| format!("{0}: others on this machine can read it: chmod 700 {0}", data.display()))
}

/// Returns a warning about a file with the secrets of a new cluster that a node still has after its first start.
pub(crate) fn leftover_secrets(config: &Path, given: Option<&Path>) -> Option<String> {
    let left =
        given.map(Path::to_owned).into_iter().chain([config.with_file_name(SECRETS)]).find(|path| path.exists())?;
    Some(format!("{} has the cluster's secrets: delete it once the administrator has logged in", left.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;

    #[test]
    fn nobody_but_the_owner_gets_into_a_data_folder() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("nodes/eu-1");
        make_private(&data).unwrap();
        assert_eq!(std::fs::metadata(&data).unwrap().permissions().mode() & 0o777, 0o700);
        assert_eq!(concern(&data), None);
        std::fs::set_permissions(&data, Permissions::from_mode(0o755)).unwrap();
        assert!(concern(&data).unwrap().contains("chmod 700"));
        make_private(&data).unwrap();
        assert_eq!(concern(&data), None);
    }

    #[test]
    fn secrets_that_are_left_beside_the_configuration_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("node.toml");
        assert_eq!(leftover_secrets(&config, None), None);
        std::fs::write(folder.path().join(SECRETS), "").unwrap();
        assert!(leftover_secrets(&config, None).unwrap().contains("/bootstrap.toml has the cluster's secrets"));
    }
}
