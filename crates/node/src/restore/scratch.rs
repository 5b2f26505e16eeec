//! Restores one tenant into a temporary folder, to read its records. The folder is encrypted with a key that only this
//! process has, so that nothing readable is left on the disk.

use super::{Progress, Source};
use crate::driver::backup::write::{CONTROL, DESCRIPTION, part_name};
use crate::world::SystemEntropy;
use ::backup::Manifest;
use anyhow::Context as _;
use encryption::key_file::KeyFile;
use encryption::{Files, RootKey};
use keyring::Secret;
use machine::command::Select;
use machine::control::{Control, ControlMachine};
use machine::keys::{self, KEYSPACES};
use machine::log_writer::AuditLogWriter;
use machine::rebuild::Rebuild;
use model::cluster::Cluster;
use model::entropy::Entropy;
use model::{GroupId, Origin, Record, RegionId, Table, Tenant};
use replication::evolve::seen;
use std::path::Path;
use std::sync::Arc;
use storage::rocks::Options;
use storage::{Engine as _, RocksEngine};
use tempfile::TempDir;

/// The number of records that are read at once.
const PAGE_RECORDS: u32 = 1_000;

/// A restored tenant.
pub struct Scratch {
    /// The tenant, with its tables as they were.
    pub tenant: Arc<Tenant>,
    /// The moment, in milliseconds since 1970.
    pub moment_ms: u64,
    control: Arc<Control>,
    rebuild: Rebuild,
    _engine: RocksEngine,
    // Declared last, so that the folder is removed after everything is closed.
    _folder: TempDir,
}

/// A temporary data folder with the restored control plane.
struct Opened {
    engine: RocksEngine,
    cluster: Arc<Cluster>,
    control: Arc<Control>,
    // Declared last, so that the folder is removed after everything is closed.
    folder: TempDir,
}

/// No region has this origin, so that all changes are those of others.
const NOBODY: Origin = Origin::new(RegionId::new(u16::MAX), u16::MAX);

fn open(source: &Source, chain: &[Manifest], in_folder: &Path, progress: Progress<'_>) -> anyhow::Result<Opened> {
    let folder = tempfile::Builder::new().prefix("holdfast-restore-").tempdir_in(in_folder)?;
    let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
    let (_, key) = KeyFile::create(folder.path(), &RootKey::new(Secret::generate(&SystemEntropy)), &entropy)?;
    let options = Options { files: Files::encrypted(key), ..Options::default() };
    let engine = RocksEngine::open(folder.path(), options)?;
    let space = engine.space(CONTROL, &KEYSPACES)?;
    source.control(chain, &space, progress)?;
    let described = space.get(keys::META, DESCRIPTION)?.context("the backup has no description of its cluster")?;
    let cluster = Arc::new(Cluster::parse(&String::from_utf8(described)?)?);
    let log_writer = AuditLogWriter::new(Arc::clone(&cluster), CONTROL, GroupId::CONTROL);
    let control = ControlMachine::open(space, Arc::clone(&cluster), log_writer)?.control();
    Ok(Opened { engine, cluster, control, folder })
}

/// Returns the control plane as it was at the last backup.
pub(super) fn latest(source: &Source, in_folder: &Path) -> anyhow::Result<Arc<Control>> {
    Ok(open(source, &source.chain_until(None)?, in_folder, &|_| {})?.control)
}

/// Restores everything into a temporary folder, and removes it again. Fails if something else comes out than was backed
/// up.
pub fn rehearse(source: &Source, chain: &[Manifest], in_folder: &Path, progress: Progress<'_>) -> anyhow::Result<()> {
    let opened = open(source, chain, in_folder, progress)?;
    for group in (0..opened.cluster.groups).map(GroupId::new) {
        let space = opened.engine.space(&part_name(group), &KEYSPACES)?;
        source.data(chain, &opened.cluster, (group, NOBODY), space, progress)?;
    }
    Ok(())
}

impl Scratch {
    /// Restores a tenant below the folder `in_folder`, which needs room for the data of all tenants in the same group.
    pub fn restore(source: &Source, tenant: &str, in_folder: &Path, progress: Progress<'_>) -> anyhow::Result<Self> {
        let chain = source.chain()?;
        let Opened { engine, cluster, control, folder } = open(source, &chain, in_folder, progress)?;
        let tenant =
            control.tenant(tenant).with_context(|| format!("there was no tenant '{tenant}' at that moment"))?;
        let group = cluster.group(tenant.id);
        let space = engine.space(&part_name(group), &KEYSPACES)?;
        let rebuild = source.data(&chain, &cluster, (group, NOBODY), space, progress)?;
        let moment_ms = source.at_ms.or_else(|| Some(chain.last()?.moment_ms)).unwrap_or_default();
        Ok(Self { tenant: Arc::clone(tenant), moment_ms, control, rebuild, _engine: engine, _folder: folder })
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
