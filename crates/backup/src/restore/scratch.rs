//! Restores into a temporary folder: a tenant, to read its records, or a region, for a test restore.
//!
//! Invariant: the folder is encrypted with a key that only this process has, so nothing readable is left on the disk.

use super::buckets::BlobRestorer;
use super::buckets::RestoredBuckets;
use super::control::RestoredControl;
use super::offload::NeededBlob;
use super::region::{self, RestoreReport, RestoreTarget};
use super::{ProgressFn, RestoreSource};
use crate::Chain;
use crate::blob::file::RecipientsTag;
use crate::schedule::part::{CONTROL_PART, part_name};
use ::store::retention::erasure::follow_up::covering_searches;
use ::store::retention::search::IdentifyingFields;
use ::store::retention::search::terms::{self, MatchDegree};
use anyhow::{Context as _, bail};
use archive::LocalArchive;
use blobs::{BlobName, Id};
use encryption::key_file::KeyFile;
use encryption::{FileCipher, RootKey};
use keyring::Secret;
use machine::backups::rebuild::GroupRebuilder;
use machine::command::RecordSelection;
use machine::control::ControlState;
use machine::keys::KEYSPACES;
use model::cluster::Cluster;
use model::entropy::Entropy;
use model::{FieldState, Record, Table, Tenant};
use recordings::keys::TenantKey;
use recordings::lifecycle::lock::LockChange;
use recordings::lifecycle::relock;
use recordings::row::{Blob, Row};
use replica::world::SystemEntropy;
use replication::evolve::resolve_record;
use std::path::Path;
use std::sync::Arc;
use storage::rocks::RocksOptions;
use storage::{Engine as _, RocksEngine};
use store::types::TableView;
use tempfile::TempDir;

const PAGE_RECORDS: u32 = 1_000;

struct TemporaryStorage {
    engine: RocksEngine,
    cipher: FileCipher,
    // Declared last, so that the folder is removed after everything is closed.
    folder: TempDir,
}

impl TemporaryStorage {
    fn new(parent_folder: &Path) -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new().prefix("holdfast-restore-").tempdir_in(parent_folder);
        let folder = folder
            .with_context(|| format!("the scratch folder {} must exist and be writable", parent_folder.display()))?;
        let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
        let (_, key) = KeyFile::create(folder.path(), &RootKey::new(Secret::generate(&SystemEntropy)), &entropy)?;
        let cipher = FileCipher::encrypted(key);
        let engine =
            RocksEngine::open(folder.path(), RocksOptions { cipher: cipher.clone(), ..RocksOptions::default() })?;
        Ok(Self { engine, cipher, folder })
    }
}

/// Restores a region into a temporary folder, and removes it again. Without `cluster`, the description in the backups
/// is used. The bytes of recordings are verified as they are read, and need no disk space.
pub fn test_restore(
    source: &RestoreSource,
    chain: &Chain,
    cluster: Option<&Cluster>,
    parent_folder: &Path,
    progress: ProgressFn<'_>,
) -> anyhow::Result<RestoreReport> {
    let temporary = TemporaryStorage::new(parent_folder)?;
    let archive = Some(Arc::new(LocalArchive::open_with(&temporary.folder.path().join("archive"), &temporary.cipher)?));
    let target = RestoreTarget {
        engine: &temporary.engine,
        archive,
        cluster,
        entropy: &SystemEntropy,
        now_ms: 0,
        is_trial: cluster.is_none(),
    };
    let mut restored = region::rebuild(source, chain, &target, progress)?;
    if let Some(buckets) = RestoredBuckets::find(source, chain, &temporary.engine)? {
        restored.add_blobs(buckets.restore(None, progress)?);
    }
    Ok(restored)
}

/// Returns the description of the cluster at the point in time. Restores the control plane temporarily for that.
pub fn cluster_description(source: &RestoreSource, parent_folder: &Path) -> anyhow::Result<Cluster> {
    let chain = source.region_chain()?;
    let temporary = TemporaryStorage::new(parent_folder)?;
    let restored_control =
        source.restore_control(&chain, &temporary.engine.state_store(CONTROL_PART, &KEYSPACES)?, &|_| {})?;
    Ok(Cluster::clone(&restored_control.cluster))
}

/// Returns a tenant of which the backups have all tables.
fn find_tenant(source: &RestoreSource, restored_control: &RestoredControl, name: &str) -> anyhow::Result<Arc<Tenant>> {
    let tenant =
        restored_control.control.tenant(name).with_context(|| format!("there was no tenant '{name}' at that time"))?;
    let Some(table) = tenant.tables.iter().find(|table| !restored_control.tables.contains(&(tenant.id, table.id)))
    else {
        return Ok(Arc::clone(tenant));
    };
    let regions = restored_control.cluster.regions.iter().filter(|region| tenant.allows_region(region.id));
    let region = &source.catalog.region;
    let regions = regions.map(|candidate| candidate.name.clone()).collect::<Vec<_>>();
    if regions.contains(region) {
        bail!(
            "the backups of region {region} lack {name}/{} at that time: give an earlier --at, to a handover too",
            table.name
        );
    }
    bail!("region {region} may not hold the records of {name}: use the backups of {}", regions.join(" or "))
}

/// A restored tenant.
pub struct RestoredTenant {
    /// The tenant, with its tables as they were.
    pub tenant: Arc<Tenant>,
    pub point_in_time_ms: u64,
    pub locks: super::locks::LaterLocks,
    control: ControlState,
    /// The control plane of the last backup, for its erasures and retention periods.
    latest: ControlState,
    rebuilder: GroupRebuilder,
    recipients: Option<RecipientsTag>,
    _temporary: TemporaryStorage,
}

impl RestoredTenant {
    /// Restores a tenant under `parent_folder`, which needs space for all tenants in the same group. Without a point in
    /// time, the last backup that has the tenant is used.
    pub fn restore(
        source: &RestoreSource,
        tenant: &str,
        parent_folder: &Path,
        progress: ProgressFn<'_>,
    ) -> anyhow::Result<Self> {
        let mut chain = source.region_chain()?;
        let temporary = TemporaryStorage::new(parent_folder)?;
        if source.catalog.numbers(chain.last.number + 1)?.is_none() {
            // The next backup of a running region will have a later point in time, so the last one is no stand-in.
            chain = source.chain()?;
        }
        let mut restored_control =
            source.restore_control(&chain, &temporary.engine.state_store(CONTROL_PART, &KEYSPACES)?, progress)?;
        if let Err(error) = find_tenant(source, &restored_control, tenant) {
            // The tenant has left the region, or the region has lost it.
            let tenant_tables = |control: &ControlState| {
                control.tenant(tenant).map(|owner| owner.tables.iter().map(|table| (owner.id, table.id)).collect())
            };
            let earlier = source
                .at_ms
                .is_none()
                .then(|| source.latest_with_tables(&restored_control.cluster, tenant_tables))
                .transpose()?
                .flatten();
            chain = source.catalog.chain_to(earlier.ok_or(error)?.manifest.number, u64::MAX)?;
            restored_control =
                source.restore_control(&chain, &temporary.engine.state_store("earlier", &KEYSPACES)?, progress)?;
        }
        let tenant = find_tenant(source, &restored_control, tenant)?;
        let group = chain.group_of(restored_control.cluster.partition(tenant.id), restored_control.cluster.groups);
        let state_store = temporary.engine.state_store(&part_name(group), &KEYSPACES)?;
        let rebuilder =
            source.restore_group((&chain, &restored_control), (group, Some(tenant.id)), state_store, progress)?;
        let tables = tenant.tables.iter().map(|table| (tenant.id, table.id)).collect();
        let locks = source.later_locks(&chain, &restored_control, tables, &temporary.engine)?;
        let point_in_time_ms = source.at_ms.unwrap_or(u64::MAX).min(chain.last.timestamp_ms);
        let recipients = chain.last.recipients.map(RecipientsTag::from);
        let mut latest = source.latest_control(&restored_control.cluster)?.control;
        latest.erasures.retain(|_, erasure| erasure.tenant == tenant.id && erasure.at_ms >= point_in_time_ms);
        Ok(Self {
            tenant,
            point_in_time_ms,
            locks,
            latest,
            control: restored_control.control,
            rebuilder,
            recipients,
            _temporary: temporary,
        })
    }

    /// Returns the description of a table, with its rules and indexes.
    pub fn describe(&self, table: &Table) -> TableView {
        ::store::catalog::table_view::describe_table(&self.control, self.tenant.id, table, |_| true)
    }

    /// Returns whether a record has a value of a person whom a later erasure has searched for.
    pub fn is_erased(&self, table: &Table, key: &str, record: &Record) -> bool {
        let mut persons =
            covering_searches(&self.latest, self.tenant.id, table.id, key, record.written_at().wall_ms()).peekable();
        let Some(identifiers) =
            persons.peek().map(|_| IdentifyingFields::for_table(&self.latest, self.tenant.id, table.id))
        else {
            return false;
        };
        let values = record.visible_fields().filter(|(_, state)| !matches!(state, FieldState::Counter { .. }));
        let values = values.map(|(id, state)| (table.field_by_id(id).map_or("", |field| &field.name), state.value()));
        let values = Vec::from_iter(values.filter(|(name, value)| identifiers.identifies(name, value)));
        persons.any(|person| {
            let degrees = values.iter().map(|(_, value)| terms::match_value(person, value));
            degrees.chain([terms::match_text(person, key)]).any(|degree| degree == Some(MatchDegree::Exact))
        })
    }

    pub fn bucket_settings(
        &self,
        bucket: &Table,
    ) -> Option<(model::bucket::BucketSettings, model::bucket::BucketLimits)> {
        let details = self.control.details(self.tenant.id, bucket.id)?;
        Some((details.bucket?, (*details.limits).clone()))
    }

    /// Returns the retention period that the platform has set for a table or a bucket.
    pub fn retention_ms(&self, bucket: &Table) -> Option<u64> {
        self.control.retention.tables.get(&(self.tenant.id, bucket.id)).copied()
    }

    /// Returns that period as of the last backup.
    pub fn latest_retention_ms(&self, bucket: &Table) -> Option<u64> {
        self.latest.retention.tables.get(&(self.tenant.id, bucket.id)).copied()
    }

    /// Gives a version the lock that it got later, where that is stricter.
    pub fn apply_later_lock(&self, bucket: &Table, version: &mut recordings::row::Version) {
        let later = self.locks.versions.get(&BlobName { id: version.id, tenant: self.tenant.id, bucket: bucket.id });
        for change in later.map(|later| relock::missing_lock_changes(version.lock, *later)).unwrap_or_default() {
            match change {
                LockChange::Hold(is_held) => version.lock.is_held = is_held,
                LockChange::Retain(retention) => version.lock.retention = retention,
            }
        }
    }

    fn record(&self, table: model::TableId, id: Id) -> anyhow::Result<Record> {
        let mut result =
            self.rebuilder.machine().read_local(self.tenant.id, table, &RecordSelection::Key(id.to_string()))?;
        Ok(result.records.pop().with_context(|| format!("the backups lack the row {id}"))?.1)
    }

    pub fn row(&self, bucket: &Table, id: Id) -> anyhow::Result<Row> {
        Ok(Row::from_record(&self.record(bucket.id, id)?)?)
    }

    /// Appends the plaintext of a blob to `out`, once it has matched its hash.
    pub fn read_blob(
        &self,
        source: &RestoreSource,
        bucket: &Table,
        (id, blob): (Id, &Blob),
        out: &mut Vec<u8>,
    ) -> anyhow::Result<()> {
        let name = BlobName { id, tenant: self.tenant.id, bucket: bucket.id };
        let key = TenantKey::from_record(
            &blob.tenant_key.to_string(),
            &self.record(recordings::keys::TABLE, blob.tenant_key)?,
        );
        let secret =
            key.and_then(|key| key.unwrap_key(name, blob)).context("the tenant's keys cannot decrypt the blob")?;
        let needed = NeededBlob { name, blob: blob.clone(), created_ms: 0, owner: name.tenant };
        BlobRestorer::decrypt(source, self.recipients, &needed, &secret, out)
            .context("cannot read the blob from the backups")
    }

    /// Returns the next page of a table's records after a key, and the key to continue with.
    pub fn records(
        &self,
        table: &Table,
        after: Option<String>,
    ) -> anyhow::Result<(Vec<(String, Record)>, Option<String>)> {
        let select = RecordSelection::Range { from: String::new(), to: None, after, limit: PAGE_RECORDS };
        let result = self.rebuilder.machine().read_local(self.tenant.id, table.id, &select)?;
        // Fields whose type or merge rule was changed have their values under other ids, or in the old type.
        let details = self.control.details(self.tenant.id, table.id).unwrap_or_default();
        let records = result
            .records
            .into_iter()
            .map(|(key, record)| (key, resolve_record(&record, &details.evolved).into_owned()));
        Ok((records.collect(), result.next_cursor))
    }
}
