//! Restores a region from backups into a node's data folder, and audits the restore at the node's first start.
//!
//! Invariant: a node never starts on an unfinished restore. The marker `restoring` is written before any data, and is
//! removed only after the report and the label are on disk.

use super::files::remove;
use super::label::Label;
use super::s3_server::open_blobs;
use crate::config::Config;
use crate::keys::data_keys;
use anyhow::{Context as _, bail, ensure};
use archive::LocalArchive;
use backup::Chain;
use backup::TierConfig;
use backup::restore::buckets::RestoredBuckets;
use backup::restore::offload::Offloader;
use backup::restore::region::{self, RestoreReport, RestoreTarget};
use backup::restore::{ProgressFn, RestoreSource, scratch};
use backup::schedule::audit_log::write_audit_entry;
use backup::schedule::part::CONTROL_PART;
use machine::draft::AuditDraft;
use model::TenantId;
use model::cluster::Cluster;
use model::entropy::Entropy;
use model::time::Clock as _;
use replica::Node;
use replica::world::{SystemClock, SystemEntropy};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage::RocksEngine;
use storage::rocks::{RocksOptions, store_directory};

/// Marks a folder during a restore. Its content identifies the backups and the point in time, while the restore can
/// resume.
pub(crate) const UNFINISHED: &str = "restoring";
/// The file with the [`RestoreReport`] that the node records at its first start.
const DONE: &str = "restored.json";
/// Marks a restored folder whose node has started, and has not audited the restore yet.
pub(crate) const STARTED: &str = "started";
const NO_ROOT_KEY: &str = "the backups have recordings, which only a node with a root key keeps: set keys.root, empty \
    the data folder, and restore again";
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Returns the report of a folder's restore, until it has been audited.
pub(crate) fn restored(data: &Path) -> Option<RestoreReport> {
    serde_json::from_slice(&fs::read(data.join(DONE)).ok()?).ok()
}

/// Records at the first start after a restore that the region was restored.
pub(crate) async fn record_restore(node: Arc<Node>, data: PathBuf) {
    let Some(RestoreReport { number, point_in_time_ms: moment_ms, notes, had_private_key, .. }) = restored(&data)
    else {
        return;
    };
    let incarnation = node.region.incarnation;
    let new = serde_json::json!({"number": number, "moment_ms": moment_ms, "incarnation": incarnation, "notes": notes,
        "private_key_on_node": had_private_key});
    while write_audit_entry(&node, audit::Action::BackupRestore, Some(new.to_string()), None).await.is_err() {
        tokio::time::sleep(RETRY_AFTER).await;
    }
    let bypass = AuditDraft {
        tenant: Some("platform".into()),
        resource: Some(format!("backups/{}", node.region.name)),
        fields: vec!["backup-key".into()],
        node: node.local.id,
        ..AuditDraft::new(audit::Action::AccessBypass)
    };
    while had_private_key && node.write_audit(TenantId::PLATFORM, bypass.clone()).await.is_err() {
        tokio::time::sleep(RETRY_AFTER).await;
    }
    if let Err(error) = [DONE, STARTED].into_iter().try_for_each(|name| remove(&data.join(name))) {
        tracing::warn!(%error, "the restore will be recorded again at the next start");
    }
}

/// Removes the control plane and the log of a restored node, which gets them from the cluster that it rejoins.
pub(crate) fn remove_control(data: &Path) -> anyhow::Result<()> {
    [data.join("FORMAT"), data.join("log"), store_directory(data, CONTROL_PART)]
        .iter()
        .try_for_each(|path| remove(path))
}

/// The restore of a node's region.
pub struct Job<'a> {
    pub source: &'a RestoreSource,
    /// The backups that lead to the restore point.
    pub chain: &'a Chain,
    pub config: &'a Config,
    pub cluster: &'a Cluster,
    /// Whether `source` has the private key of the backups, for the audit log.
    pub has_private_key: bool,
    /// Whether the restored node is a copy beside the original, and so must stay inert.
    pub is_trial: bool,
}

impl Job<'_> {
    /// Does all that [`Self::run`] does, but in a temporary folder below `scratch`.
    pub fn rehearse(&self, scratch: &Path, progress: ProgressFn<'_>) -> anyhow::Result<RestoreReport> {
        self.check()?;
        scratch::test_restore(self.source, self.chain, Some(self.cluster), scratch, progress)
    }

    fn check(&self) -> anyhow::Result<()> {
        let Self { config, cluster, .. } = self;
        let catalog = &self.source.catalog;
        let (region, _) = cluster.node_by_name(&config.node).context("this node is not in the cluster")?;
        ensure!(
            (&catalog.cluster, &catalog.region) == (&cluster.name, &region.name),
            "{} is a node of {}/{}, and the backups are of {}/{}",
            config.node,
            cluster.name,
            region.name,
            catalog.cluster,
            catalog.region
        );
        super::files::can_be_written(&config.data)?;
        // The folder must be empty, unless it holds an interrupted restore.
        if let Some(found) =
            super::files::contents(&config.data)?.first().filter(|_| !config.data.join(UNFINISHED).exists())
        {
            bail!(
                "{}: there is data, which a restore never replaces: move it away first. `holdfast backups verify` tests backups beside a running node",
                found.display()
            );
        }
        data_keys::root_key(config).map(drop)
    }

    /// Restores the region. An interrupted restore of the same backups and point in time is resumed.
    ///
    /// # Errors
    /// The data folder has data, or the backups cannot be used. The folder then cannot be started.
    pub fn run(&self, progress: ProgressFn<'_>) -> anyhow::Result<RestoreReport> {
        let Self { source, chain, config, cluster, has_private_key, is_trial } = *self;
        self.check()?;
        let data = &config.data;
        let marker = config.data.join(UNFINISHED);
        clear(data, &format!("{} {:?}", chain.last.digest(), source.at_ms))?;
        let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
        let files = data_keys::open(config, data_keys::root_key(config)?.as_ref(), &entropy)?;
        let engine = RocksEngine::open(data, RocksOptions { cipher: files.clone(), ..RocksOptions::default() })?;
        let archive = chain
            .archive
            .is_some()
            .then(|| LocalArchive::open_with(&data.join(siem::search::archiver::FOLDER), &files));
        let archive = archive.transpose()?.map(Arc::new);
        let now_ms = SystemClock::new().wall_ms();
        let target = RestoreTarget {
            engine: &engine,
            archive,
            cluster: Some(cluster),
            entropy: &SystemEntropy,
            now_ms,
            is_trial,
        };
        let restored = region::rebuild(source, chain, &target, progress)?;
        let mut restored = RestoreReport { had_private_key: has_private_key, ..restored };
        if let Some(buckets) = RestoredBuckets::find(source, chain, &engine)? {
            ensure!(files.key().is_some() || !buckets.has_recordings(), NO_ROOT_KEY);
            let disk = open_blobs(config)?;
            // A trial must not touch the objects of its original.
            let storage = config.object_storage.as_ref().filter(|_| !is_trial);
            let open = |to: &TierConfig| to.open_store(&cluster.name, &source.catalog.region);
            let store = storage.map(open).transpose().context("object_storage")?;
            let offload = storage.zip(store.as_ref()).map(|(to, store)| Offloader::new(store, to.policy(), now_ms));
            restored.add_blobs(buckets.with_offload(offload).restore(Some(&*disk), progress)?);
        }
        // Empties the marker: the progress marks are removed next, so from here on an attempt cannot resume.
        fs::File::create(&marker)?.sync_all()?;
        let (_, member) = cluster.node_by_name(&config.node).context("this node is not in the cluster")?;
        // `true`: the node also becomes the only member of the control group.
        region::make_sole_member(&engine, restored.groups, member.id, true)?;
        drop(engine);
        fs::write(data.join(DONE), serde_json::to_vec(&restored)?)
            .and_then(|()| fs::File::open(data.join(DONE))?.sync_all())?;
        if is_trial {
            fs::File::create(config.trial_marker())?.sync_all()?;
        }
        // The node starts only with this label, so it is written last.
        let mut label = Label::of(cluster, &config.node, false);
        label.incarnation = restored.incarnation;
        label.write(data)?;
        fs::remove_file(marker)?;
        Ok(restored)
    }
}

/// Prepares an empty folder. Keeps the data groups and recordings of an interrupted restore of the same backups and
/// point in time.
fn clear(data: &Path, subject: &str) -> anyhow::Result<()> {
    super::files::make_private(data)?;
    let marker = data.join(UNFINISHED);
    if fs::read(&marker).is_ok_and(|before| before == subject.as_bytes()) {
        // The control plane is restored again: it is small, and is changed after it was compared with its backup.
        return remove(&store_directory(data, CONTROL_PART));
    }
    fs::File::create(&marker).and_then(|emptied| emptied.sync_all()).with_context(|| marker.display().to_string())?;
    super::files::contents(data)?.iter().filter(|path| **path != marker).try_for_each(|path| remove(path))?;
    fs::write(&marker, subject).with_context(|| marker.display().to_string())
}
