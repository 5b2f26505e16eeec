//! Does this node's part of each rotation of store keys. The control group's leader also starts those that are due.
//!
//! Invariant: a destroying rotation replaces the key only after tables, checkpoints and Raft logs were rewritten
//! without the deleted rows, and the old files are deleted. Those can be read only with the old key, which is then
//! destroyed.

use super::data_keys::{on_blocking_thread, read_root_key};
use crate::config::Config;
use anyhow::{Context as _, ensure};
use consensus::RaftGroup;
use encryption::FileCipher;
use encryption::key_file::{self, KeyFile};
use encryption::rotation::RotationResult;
use machine::command::Command;
use machine::control::ControlCommand;
use machine::control::erasure::ErasureScope;
use machine::control::rotation::{KeyReplacement, RotationChange};
use machine::draft::AuditDraft;
use model::TenantId;
use model::codec::encode;
use replica::Node;
use siem::search::Search;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::{Engine as _, RocksEngine};

/// The resource in the audit log.
pub(crate) const RESOURCE: &str = "keys";
/// The minimum time between two automatic destroying rotations, since each rewrites the databases.
const DESTROY_INTERVAL_MS: u64 = 24 * 3_600_000;
/// The maximum time between two checks of the control plane, and the timeout of a rotation's steps.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The pause after a failure. It doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(600);
/// The interval at which the deletion of old files and log entries is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The keyspaces from which erasures remove nothing.
const SKIPPED_KEYSPACES: [&str; 3] = ["audit_leaf", "audit_node", "bucket"];

/// The keys of a node, and the files that they open.
pub(crate) struct KeyRotator {
    pub(crate) node: Arc<Node>,
    pub(crate) search: Arc<Search>,
    pub(crate) engine: Arc<RocksEngine>,
    pub(crate) cipher: FileCipher,
    pub(crate) config: Config,
}

/// The work that is not repeated if a later step fails.
#[derive(Default)]
struct RotationProgress {
    /// The last rotation for which the databases were compacted.
    compacted: u64,
    /// The keys that were destroyed and are not reported yet.
    destroyed: Vec<String>,
}

impl KeyRotator {
    /// Runs until the node stops.
    pub(crate) async fn run(self) {
        // A new node first copies its groups, whose files may have what a rotation destroys.
        topology::wait_for_admission(&self.node).await;
        let rotator = Arc::new(self);
        let mut progress = RotationProgress::default();
        let mut backoff = BACKOFF_MIN;
        let mut changes = rotator.node.control.machine.subscribe();
        loop {
            if let Err(error) = rotator.run_once(&mut progress).await {
                tracing::warn!(error = format!("{error:#}"), again = ?backoff, "cannot replace the store key; retrying");
                tokio::time::sleep(backoff).await;
                backoff = BACKOFF_MAX.min(2 * backoff);
            } else {
                backoff = BACKOFF_MIN;
                let _ = tokio::time::timeout(WAIT_MAX, changes.changed()).await;
            }
        }
    }

    async fn run_once(self: &Arc<Self>, progress: &mut RotationProgress) -> anyhow::Result<()> {
        if self.node.control.group.is_leader() && self.is_destruction_due() {
            self.propose(RotationChange::Start { destroys: true }, self.draft(audit::Action::KeyDestroy)).await?;
        }
        let is_due =
            self.node.control().rotation_due_ms().is_some_and(|due_ms| due_ms <= self.node.world.clock.wall_ms());
        if is_due && self.node.control.group.is_leader() {
            self.propose(RotationChange::Start { destroys: false }, self.draft(audit::Action::KeyRotate)).await?;
        }
        // The rotations that this node has not done, newest first. One new key, reported for `latest`, settles them all.
        let due = self.node.control().rotations_due(self.node.local.id);
        let Some((latest, _)) = due.first() else { return Ok(()) };
        if due.iter().any(|(id, rotation)| rotation.destroys && *id > progress.compacted) {
            self.erase_archives(&mut progress.destroyed).await?;
            self.compact().await?;
            progress.compacted = *latest;
        }
        let rotator = Arc::clone(self);
        let (key, destroyed) = on_blocking_thread(move || rotator.rotate())
            .await??
            .map(|rotated| (rotated.new_version, rotated.destroyed_versions))
            .unzip();
        progress.destroyed.splice(..0, destroyed.unwrap_or_default());
        let replaced =
            KeyReplacement { at_ms: self.node.world.clock.wall_ms(), key, destroyed: progress.destroyed.clone() };
        let values =
            serde_json::json!({"rotation": latest, "key": replaced.key, "destroyed": replaced.destroyed}).to_string();
        let draft = AuditDraft { values: Some((None, Some(values))), ..self.draft(audit::Action::KeyReplaced) };
        self.propose(RotationChange::Replaced(*latest, self.node.local.id, replaced), draft).await?;
        progress.destroyed.clear();
        Ok(())
    }

    /// Returns whether a destroying rotation should start. The last one must be old enough, and there must be a
    /// finished erasure that no rotation covers yet, or whose rotation a node was late for.
    fn is_destruction_due(&self) -> bool {
        let control = self.node.control();
        let latest = control.rotations.values().rfind(|rotation| rotation.destroys);
        latest.is_none_or(|latest| latest.at_ms + DESTROY_INTERVAL_MS <= self.node.world.clock.wall_ms())
            && (!control.erasures_awaiting_key_destruction().is_empty() || control.is_repetition_due())
    }

    /// Removes everything that the region has deleted until now from this node's databases.
    async fn compact(self: &Arc<Self>) -> anyhow::Result<()> {
        let control = &self.node.control.group;
        let mut groups = vec![(control, control.applied_index().unwrap_or(0))];
        // Once a node has applied its own marker, it has also applied every deletion that was committed before.
        for (id, data_group) in self.node.data_groups.iter() {
            if !self.node.holds(*id) {
                ensure!(
                    data_group.group.status().last_log_index.is_none(),
                    "group {} is being copied or deleted",
                    id.name()
                );
                continue;
            }
            let marker = encode(&Command::Audit(self.draft(audit::Action::DataCompact)));
            let index = data_group.proposer.propose(TenantId::PLATFORM, marker.into()).await?.index;
            // The group may leave this node meanwhile.
            tokio::time::timeout(WAIT_MAX, data_group.group.wait_applied(index)).await??;
            groups.push((&data_group.group, index));
        }
        let rotator = Arc::clone(self);
        let compact_stores = move || {
            rotator.engine.compact_state_stores(&SKIPPED_KEYSPACES, &|| !rotator.node.stopping.load(Ordering::Acquire))
        };
        let outdated = on_blocking_thread(compact_stores).await??;
        // Starts again after each timeout, until the old files are gone or an error occurs.
        while tokio::time::timeout(WAIT_MAX, self.release_files(&groups, &outdated)).await.ok().transpose()?.is_none() {
            tracing::info!("keys are destroyed once backups and snapshots that read old files have ended");
        }
        let engine = Arc::clone(&self.engine);
        wait_deleted(&on_blocking_thread(move || engine.compact_log()).await??).await;
        Ok(())
    }

    /// Replaces the checkpoint of each group and purges its log before an index, then waits until old files are gone.
    async fn release_files(&self, groups: &[(&RaftGroup, u64)], outdated: &[PathBuf]) -> anyhow::Result<()> {
        for (group, index) in groups {
            group.checkpoint().await?;
            while self.engine.log().bounds(group.id())?.is_some_and(|(first, _)| first < *index) {
                tokio::time::sleep(POLL_INTERVAL).await;
                group.purge(index - 1).await?;
            }
        }
        wait_deleted(outdated).await;
        Ok(())
    }

    /// Waits until the archive has no events of erased tenants, unless they are under a legal hold. The key of an
    /// archive file is deleted with the file's row. A node's local archive has one key for each tenant.
    async fn erase_archives(&self, destroyed: &mut Vec<String>) -> anyhow::Result<()> {
        let (Some(worker), control) = (self.search.archive_worker(), self.node.control()) else { return Ok(()) };
        for erasure in control.erasures.values() {
            let Some(name) = self.node.tenant_name(erasure.tenant) else { continue };
            if erasure.subject != ErasureScope::Tenant || erasure.ended_ms.is_none() {
                continue;
            }
            let deadline = tokio::time::Instant::now() + WAIT_MAX;
            while !self.search.has_erased(&name).await? {
                ensure!(tokio::time::Instant::now() < deadline, "the archive still has events of an erased tenant");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            if let Some(local) = worker.local().filter(|_| worker.config.holds.iter().all(|hold| hold.tenant != name)) {
                destroyed.extend(on_blocking_thread(move || local.erase(&name)).await??);
            }
        }
        Ok(())
    }

    /// Replaces the store key, if there is one.
    fn rotate(&self) -> anyhow::Result<Option<RotationResult>> {
        let (Some(key), data_dir) = (self.cipher.key(), &self.config.data) else { return Ok(None) };
        let _lock = key_file::lock(data_dir)?;
        // Read again, because it may have been replaced since the start.
        let root_key = read_root_key(&self.config)?.context("there is no root key")?;
        let mut file = KeyFile::read(data_dir)?.context("the wrapped store key is missing")?;
        let tenant_keys = archive::keys::folder(&data_dir.join(siem::search::archiver::FOLDER));
        let folders: Vec<PathBuf> = self.engine.database_directories().into_iter().chain([tenant_keys]).collect();
        Ok(Some(key.rotate(&mut file, &root_key, &folders)?))
    }

    async fn propose(&self, change: RotationChange, draft: AuditDraft) -> anyhow::Result<()> {
        self.node.propose_control(&ControlCommand::RotateKeys { change, draft }).await?;
        Ok(())
    }

    fn draft(&self, action: audit::Action) -> AuditDraft {
        let tenant = Some("platform".into());
        let resource = Some(RESOURCE.into());
        AuditDraft { tenant, resource, node: self.node.local.id, ..AuditDraft::new(action) }
    }
}

async fn wait_deleted(paths: &[PathBuf]) {
    while paths.iter().any(|path| path.exists()) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
