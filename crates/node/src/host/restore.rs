//! Restores a region from backups into a node's data folder, and audits the restore at the node's first start.
//!
//! Invariant: a node never starts on an unfinished restore. The marker `restoring` is written before any data, and is
//! removed only after the report and the label are on disk.

use super::files::remove_path;
use super::label::FolderLabel;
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
pub(crate) const RESTORING_MARKER: &str = "restoring";
/// The file with the [`RestoreReport`] that the node records at its first start.
const REPORT_FILE: &str = "restored.json";
/// Marks a restored folder whose node has started, and has not audited the restore yet.
pub(crate) const STARTED_MARKER: &str = "started";
const NO_ROOT_KEY: &str = "the backups have recordings, which only a node with a root key keeps: set keys.root, empty \
    the data folder, and restore again";
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the report of a folder's restore, until it has been audited.
pub(crate) fn read_report(data_dir: &Path) -> Option<RestoreReport> {
    serde_json::from_slice(&fs::read(data_dir.join(REPORT_FILE)).ok()?).ok()
}

/// Records at the first start after a restore that the region was restored.
pub(crate) async fn audit_restore(node: Arc<Node>, data_dir: PathBuf) {
    let Some(RestoreReport { number, point_in_time_ms, notes, had_private_key, .. }) = read_report(&data_dir) else {
        return;
    };
    let incarnation = node.region.incarnation;
    let values = serde_json::json!({"number": number, "moment_ms": point_in_time_ms, "incarnation": incarnation, "notes": notes,
        "private_key_on_node": had_private_key});
    while write_audit_entry(&node, audit::Action::BackupRestore, Some(values.to_string()), None).await.is_err() {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    let bypass_draft = AuditDraft {
        tenant: Some("platform".into()),
        resource: Some(format!("backups/{}", node.region.name)),
        fields: vec!["backup-key".into()],
        node: node.local.id,
        ..AuditDraft::new(audit::Action::AccessBypass)
    };
    while had_private_key && node.write_audit(TenantId::PLATFORM, bypass_draft.clone()).await.is_err() {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    if let Err(error) = [REPORT_FILE, STARTED_MARKER].into_iter().try_for_each(|name| remove_path(&data_dir.join(name)))
    {
        tracing::warn!(%error, "the restore will be recorded again at the next start");
    }
}

/// Removes the control plane and the log of a restored node, which gets them from the cluster that it rejoins.
pub(crate) fn remove_control(data_dir: &Path) -> anyhow::Result<()> {
    [data_dir.join("FORMAT"), data_dir.join("log"), store_directory(data_dir, CONTROL_PART)]
        .iter()
        .try_for_each(|path| remove_path(path))
}

/// The restore of a node's region.
pub struct RegionRestore<'a> {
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

impl RegionRestore<'_> {
    /// Does all that [`Self::run`] does, but in a temporary folder below `scratch`.
    pub fn test_restore(&self, scratch: &Path, progress: ProgressFn<'_>) -> anyhow::Result<RestoreReport> {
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
        super::files::ensure_writable(&config.data)?;
        // The folder must be empty, unless it holds an interrupted restore.
        if let Some(existing) =
            super::files::list_entries(&config.data)?.first().filter(|_| !config.data.join(RESTORING_MARKER).exists())
        {
            bail!(
                "{}: there is data, which a restore never replaces: move it away first. `holdfast backups verify` tests backups beside a running node",
                existing.display()
            );
        }
        data_keys::read_root_key(config).map(drop)
    }

    /// Restores the region. An interrupted restore of the same backups and point in time is resumed.
    ///
    /// # Errors
    /// The data folder has data, or the backups cannot be used. The folder then cannot be started.
    pub fn run(&self, progress: ProgressFn<'_>) -> anyhow::Result<RestoreReport> {
        let Self { source, chain, config, cluster, has_private_key, is_trial } = *self;
        self.check()?;
        let data_dir = &config.data;
        let marker = config.data.join(RESTORING_MARKER);
        prepare_folder(data_dir, &format!("{} {:?}", chain.last.digest(), source.at_ms))?;
        let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
        let cipher = data_keys::open_or_create(config, data_keys::read_root_key(config)?.as_ref(), &entropy)?;
        let engine = RocksEngine::open(data_dir, RocksOptions { cipher: cipher.clone(), ..RocksOptions::default() })?;
        let archive = chain
            .archive
            .is_some()
            .then(|| LocalArchive::open_with(&data_dir.join(siem::search::archiver::FOLDER), &cipher));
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
        let report = region::rebuild(source, chain, &target, progress)?;
        let mut report = RestoreReport { had_private_key: has_private_key, ..report };
        if let Some(buckets) = RestoredBuckets::find(source, chain, &engine)? {
            ensure!(cipher.key().is_some() || !buckets.has_recordings(), NO_ROOT_KEY);
            let disk = open_blobs(config)?;
            // A trial must not touch the objects of its original.
            let storage = config.object_storage.as_ref().filter(|_| !is_trial);
            let open = |tier: &TierConfig| tier.open_store(&cluster.name, &source.catalog.region);
            let store = storage.map(open).transpose().context("object_storage")?;
            let offload = storage.zip(store.as_ref()).map(|(tier, store)| Offloader::new(store, tier.policy(), now_ms));
            report.add_blobs(buckets.with_offload(offload).restore(Some(&*disk), progress)?);
        }
        // Empties the marker: the progress marks are removed next, so from here on an attempt cannot resume.
        fs::File::create(&marker)?.sync_all()?;
        let (_, member) = cluster.node_by_name(&config.node).context("this node is not in the cluster")?;
        // `true`: the node also becomes the only member of the control group.
        region::make_sole_member(&engine, report.groups, member.id, true)?;
        drop(engine);
        fs::write(data_dir.join(REPORT_FILE), serde_json::to_vec(&report)?)
            .and_then(|()| fs::File::open(data_dir.join(REPORT_FILE))?.sync_all())?;
        if is_trial {
            fs::File::create(config.trial_marker())?.sync_all()?;
        }
        // The node starts only with this label, so it is written last.
        let mut label = FolderLabel::new(cluster, &config.node, false);
        label.incarnation = report.incarnation;
        label.write(data_dir)?;
        fs::remove_file(marker)?;
        Ok(report)
    }
}

/// Prepares an empty folder. Keeps the data groups and recordings of an interrupted restore of the same backups and
/// point in time.
fn prepare_folder(data_dir: &Path, restore_id: &str) -> anyhow::Result<()> {
    super::files::make_private(data_dir)?;
    let marker = data_dir.join(RESTORING_MARKER);
    if fs::read(&marker).is_ok_and(|stored| stored == restore_id.as_bytes()) {
        // The control plane is restored again: it is small, and is changed after it was compared with its backup.
        return remove_path(&store_directory(data_dir, CONTROL_PART));
    }
    fs::File::create(&marker).and_then(|file| file.sync_all()).with_context(|| marker.display().to_string())?;
    super::files::list_entries(data_dir)?
        .iter()
        .filter(|path| **path != marker)
        .try_for_each(|path| remove_path(path))?;
    fs::write(&marker, restore_id).with_context(|| marker.display().to_string())
}
