//! Restores into a temporary folder: a tenant, to read its records, or a region, for a test. The folder is encrypted
//! with a key that only this process has, so that nothing readable is left on the disk.

use super::buckets::Buckets;
use super::region::{self, Restored, Target};
use super::{Progress, Source};
use crate::Chain;
use crate::schedule::part::{CONTROL, part_name};
use anyhow::{Context as _, bail};
use archive::Archive;
use encryption::key_file::KeyFile;
use encryption::{Files, RootKey};
use keyring::Secret;
use machine::backups::rebuild::Rebuild;
use machine::command::Select;
use machine::control::Control;
use machine::keys::KEYSPACES;
use model::cluster::Cluster;
use model::entropy::Entropy;
use model::{Record, Table, Tenant};
use replica::world::SystemEntropy;
use replication::evolve::seen;
use std::path::Path;
use std::sync::Arc;
use storage::rocks::Options;
use storage::{Engine as _, RocksEngine};
use store::types::TableView;
use tempfile::TempDir;

const PAGE_RECORDS: u32 = 1_000;

struct Temporary {
    engine: RocksEngine,
    files: Files,
    // Declared last, so that the folder is removed after everything is closed.
    folder: TempDir,
}

impl Temporary {
    fn new(below: &Path) -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new().prefix("holdfast-restore-").tempdir_in(below);
        let folder =
            folder.with_context(|| format!("the scratch folder {} must exist and be writable", below.display()))?;
        let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
        let (_, key) = KeyFile::create(folder.path(), &RootKey::new(Secret::generate(&SystemEntropy)), &entropy)?;
        let files = Files::encrypted(key);
        let engine = RocksEngine::open(folder.path(), Options { files: files.clone(), ..Options::default() })?;
        Ok(Self { engine, files, folder })
    }
}

/// Restores a region below a folder and removes it again. Without `cluster`, the description in the backups counts.
/// The bytes of recordings are checked as they are read, and need no room.
pub fn rehearse(
    source: &Source,
    chain: &Chain,
    cluster: Option<&Cluster>,
    below: &Path,
    progress: Progress<'_>,
) -> anyhow::Result<Restored> {
    let temporary = Temporary::new(below)?;
    let archive = Some(Arc::new(Archive::open_with(&temporary.folder.path().join("archive"), &temporary.files)?));
    let target = Target { engine: &temporary.engine, archive, cluster, entropy: &SystemEntropy, now_ms: 0 };
    let mut restored = region::rebuild(source, chain, &target, progress)?;
    if let Some(buckets) = Buckets::find(source, chain, &temporary.engine)? {
        restored.add_blobs(buckets.restore(None, progress)?);
    }
    Ok(restored)
}

/// Returns the description of the cluster at the point in time. The control plane is restored below a folder for that.
pub fn description(source: &Source, below: &Path) -> anyhow::Result<Cluster> {
    let (chain, temporary) = (source.region_chain()?, Temporary::new(below)?);
    let plane = source.control(&chain, &temporary.engine.space(CONTROL, &KEYSPACES)?, &|_| {})?;
    Ok(Cluster::clone(&plane.cluster))
}

/// A restored tenant.
pub struct Scratch {
    /// The tenant, with its tables as they were.
    pub tenant: Arc<Tenant>,
    pub moment_ms: u64,
    control: Control,
    rebuild: Rebuild,
    _temporary: Temporary,
}

impl Scratch {
    /// Restores a tenant below a folder, which needs room for the data of all tenants in the same group.
    pub fn restore(source: &Source, tenant: &str, below: &Path, progress: Progress<'_>) -> anyhow::Result<Self> {
        let (chain, temporary) = (source.chain()?, Temporary::new(below)?);
        let plane = source.control(&chain, &temporary.engine.space(CONTROL, &KEYSPACES)?, progress)?;
        let found = plane.control.tenant(tenant).cloned();
        let tenant = found.with_context(|| format!("there was no tenant '{tenant}' at that moment"))?;
        let regions = plane.cluster.regions.iter().filter(|region| tenant.allows(region.id));
        let regions: Vec<&str> = regions.map(|region| region.name.as_str()).collect();
        if !regions.contains(&source.catalog.region.as_str()) {
            let (region, others) = (&source.catalog.region, regions.join(" or "));
            bail!("region {region} may not hold the records of {}: use the backups of {others}", tenant.name);
        }
        let group = chain.last.group_of(plane.cluster.partition(tenant.id), plane.cluster.groups);
        let space = temporary.engine.space(&part_name(group), &KEYSPACES)?;
        let rebuild = source.data((&chain, &plane), group, space, progress)?;
        let moment_ms = source.at_ms.unwrap_or(chain.last.moment_ms);
        Ok(Self { tenant, moment_ms, control: plane.control, rebuild, _temporary: temporary })
    }

    /// Returns the description of a table, with its rules and indexes.
    pub fn describe(&self, table: &Table) -> TableView {
        ::store::catalog::table_view::describe_table(&self.control, self.tenant.id, table, |_| true)
    }

    /// Returns the next records of a table after a key, and the key to go on with.
    pub fn records(
        &self,
        table: &Table,
        after: Option<String>,
    ) -> anyhow::Result<(Vec<(String, Record)>, Option<String>)> {
        let select = Select::Range { from: String::new(), to: None, after, limit: PAGE_RECORDS };
        let found = self.rebuild.machine().read_local(self.tenant.id, table.id, &select)?;
        // Fields whose type or merge rule was changed have their values under other ids, or in the old type.
        let details = self.control.details(self.tenant.id, table.id).unwrap_or_default();
        let records =
            found.records.into_iter().map(|(key, record)| (key, seen(&record, &details.evolved).into_owned()));
        Ok((records.collect(), found.more))
    }
}
