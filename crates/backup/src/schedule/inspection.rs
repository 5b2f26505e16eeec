//! Compares the current chain of backups with the listing of the destination. Further increments are useless if the
//! chain lacks a file, was continued by somebody else, or mixes two histories.
//!
//! Invariant: a chain is marked as broken, which forces a full backup, only after the damage is in the audit log.

use super::audit_log::write_audit_entry;
use super::audit_prefix::has_audit_prefix;
use super::destination::Destination;
use super::history::{self, ForkedError, GroupStores};
use crate::{Catalog, Manifest, ManifestError};
use parking_lot::Mutex;
use replica::Node;
use replica::observation::REFRESH_INTERVAL_MS;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The interval between two inspections: a base, and more for each file, since a week can have half a million.
const BASE_INTERVAL: Duration = Duration::from_secs(30);
const INTERVAL_PER_FILE: Duration = Duration::from_millis(10);

/// The number of inspections in a row that fail before an alert.
const FAILURES_MAX: u32 = 10;
/// The backups whose content one inspection reads for the measures, and their size. The backup zone reads all.
const SCRUB_BACKUPS_MAX: u64 = 32;
const SCRUB_BYTES_MAX: u64 = 4 << 20;
const OBSERVATION: &str = "backup-chain";

pub(super) struct ChainInspector<'a> {
    node: &'a Node,
    destination: &'a Arc<Destination>,
    last: Mutex<Option<Manifest>>,
    expected: Mutex<ExpectedFiles>,
    /// The number of the last full backup whose chain was found broken.
    broken_full: AtomicU64,
}

/// The files of a chain. They are kept so that each manifest is read once.
#[derive(Default)]
struct ExpectedFiles {
    full: u64,
    /// The number and digest of the last manifest that was read.
    last_read: Option<(u64, String)>,
    /// The number of each file's backup, by the hash of its name.
    files: BTreeMap<[u8; 16], u64>,
    /// The groups whose history the manifests must match, and the size of each audit log in the last one that was
    /// compared.
    group_stores: GroupStores,
    audit_sizes: BTreeMap<String, u64>,
    /// The number of the last backup whose content was read.
    last_scrubbed: u64,
}

impl<'a> ChainInspector<'a> {
    pub(super) fn new(node: &'a Node, destination: &'a Arc<Destination>) -> Self {
        Self { node, destination, last: Mutex::default(), expected: Mutex::default(), broken_full: AtomicU64::new(0) }
    }

    /// Takes note of the last backup.
    pub(super) fn observe(&self, last: &Manifest) {
        let mut current = self.last.lock();
        if current.as_ref().is_none_or(|current| current.number != last.number) {
            *current = Some(last.clone());
        }
    }

    pub(super) fn is_broken(&self, last: &Manifest) -> bool {
        self.broken_full.load(Ordering::Relaxed) == last.full
    }

    /// Runs beside the backups, so that a long listing delays none of them.
    pub(super) async fn run(&self) -> Infallible {
        let mut failures = 0;
        loop {
            let files = self.expected.lock().files.len() as u32;
            tokio::time::sleep(BASE_INTERVAL + INTERVAL_PER_FILE * files).await;
            let Some(last) = self.last.lock().clone() else { continue };
            if let Err(error) = self.inspect(&last).await {
                tracing::warn!(%error, "the backups cannot be compared with their destination");
                self.node.metrics.backup_failures.inc();
                failures += 1;
                if failures == FAILURES_MAX {
                    let reason = format!("the backups cannot be compared with their destination: {error}");
                    let _ = write_audit_entry(self.node, audit::Action::BackupOverdue, None, Some(reason)).await;
                }
            } else {
                failures = 0;
                // A new chain follows within seconds, but brings no lost restore point back.
                let node = self.node;
                let region = &self.node.region.name;
                if node.observation(OBSERVATION, region).is_none_or(|observation| {
                    observation.is_passed || observation.at_ms + REFRESH_INTERVAL_MS < node.now_ms()
                }) && !self.is_broken(&last)
                {
                    let _ = node
                        .store_observation(
                            OBSERVATION,
                            region,
                            Ok("no file of the chain was found missing or damaged".into()),
                        )
                        .await;
                }
            }
        }
    }

    /// Inspects the chain that ends with a backup. [`Self::is_broken`] has the result.
    pub(super) async fn inspect(&self, last: &Manifest) -> io::Result<()> {
        // After a restore the region begins a chain anyway, and its own backups would look foreign to the old one.
        if self.is_broken(last) || !super::history::can_continue(self.node, last) {
            return Ok(());
        }
        let mut expected = std::mem::take(&mut *self.expected.lock());
        let manifest = last.clone();
        let is_observed = self.node.has_probes();
        expected.group_stores = history::held_group_stores(self.node);
        let compare = move |catalog: Catalog| {
            let result = expected.compare(&catalog, &manifest).and_then(|()| check_successors(&catalog, &manifest));
            // A replica that the node deletes must not stay open.
            expected.group_stores.clear();
            Ok((result.and_then(|()| if is_observed { expected.scrub(&catalog, &manifest) } else { Ok(()) }), expected))
        };
        let (result, expected) = self.destination.with_catalog(self.node, compare).await?;
        *self.expected.lock() = expected;
        match result {
            Err(error) if error.is_damage() => self.report_broken(last.full, &error).await,
            result => result.map_err(io::Error::other),
        }
    }

    /// Raises the alert about the chain of a full backup, once.
    pub(super) async fn report_broken(&self, full: u64, damage: &(impl Display + Sync)) -> io::Result<()> {
        if self.broken_full.load(Ordering::Relaxed) != full {
            let reason = format!("the chain of backups is broken, and a full backup follows: {damage}");
            report_damage(self.node, reason).await?;
            self.broken_full.store(full, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Raises the alert about damage, and lets the measures fail.
async fn report_damage(node: &Node, reason: String) -> io::Result<()> {
    tracing::error!("{reason}");
    node.metrics.backup_failures.inc();
    write_audit_entry(node, audit::Action::BackupOverdue, None, Some(reason)).await?;
    let finding = Err("files were found lost or damaged within the last hour".into());
    node.store_observation(OBSERVATION, &node.region.name, finding).await.map_err(io::Error::other)
}

/// Reports the newest damaged chain that has ended after `since_ms`, unless it ends with the backup `last_reported`.
pub(super) async fn inspect_earlier_chains(
    node: &Node,
    destination: &Arc<Destination>,
    since_ms: u64,
    last_reported: &mut u64,
) {
    let should_scrub = node.has_probes();
    let result = destination
        .with_catalog(node, move |catalog| {
            find_earlier_damage(&catalog, since_ms, should_scrub).map_err(io::Error::other)
        })
        .await;
    let result = result.inspect_err(|error| tracing::warn!(%error, "earlier backups cannot be inspected"));
    if let Ok(Some((last, damage))) = result {
        let reason = format!("the earlier chain of backups that ends with {last} is broken: {damage}");
        if *last_reported != last && report_damage(node, reason).await.is_ok() {
            *last_reported = last;
        }
    }
}

fn find_earlier_damage(
    catalog: &Catalog,
    since_ms: u64,
    should_scrub: bool,
) -> Result<Option<(u64, ManifestError)>, ManifestError> {
    let Some(numbers) = catalog.numbers(0)? else { return Ok(None) };
    let mut full = catalog.manifest(catalog.manifest(*numbers.end())?.full)?;
    // A full backup names no previous one if it is the first, or follows a chain that was reported as broken.
    while full.previous.is_some() && full.timestamp_ms > since_ms {
        let number = full.number - 1;
        let result = catalog.manifest(number).and_then(|last| {
            let mut expected = ExpectedFiles::default();
            expected.compare(catalog, &last)?;
            if should_scrub {
                expected.scrub(catalog, &last)?;
            }
            Ok(last.full)
        });
        match result.and_then(|first| catalog.manifest(first)) {
            Ok(earlier) => full = earlier,
            Err(error) if error.is_damage() => return Ok(Some((number, error))),
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

impl ExpectedFiles {
    fn compare(&mut self, catalog: &Catalog, last: &Manifest) -> Result<(), ManifestError> {
        self.read_up_to(catalog, last)?;
        let mut missing = self.files.clone();
        let mut after = catalog.prefix(last.full);
        loop {
            let mut page = catalog.store.list(&catalog.folder(), &after)?;
            page.names.iter().for_each(|name| _ = missing.remove(&name_hash(name)));
            let Some(name) = page.names.pop().filter(|name| page.has_more && *name < catalog.prefix(last.number + 1))
            else {
                break;
            };
            after = name;
        }
        if let Some(number) = missing.values().min() {
            let count = missing.len();
            return Err(ManifestError::Unusable(format!(
                "{count} of its files are missing, the first of backup {number}"
            )));
        }
        Ok(())
    }

    /// Compares the small files of the next backups with their hashes, and begins again after the last.
    fn scrub(&mut self, catalog: &Catalog, last: &Manifest) -> Result<(), ManifestError> {
        let first = last.full.max(self.last_scrubbed + 1);
        let mut read_bytes = 0;
        for (number, manifest) in catalog.manifests(first..=last.number.min(first + SCRUB_BACKUPS_MAX - 1)) {
            let manifest = manifest?;
            let small: Vec<_> = manifest.segments().filter(|segment| segment.size_bytes <= SCRUB_BYTES_MAX).collect();
            crate::segment::verify(&*catalog.store, &small).collect::<io::Result<()>>()?;
            read_bytes += small.iter().map(|segment| segment.size_bytes).sum::<u64>();
            self.last_scrubbed = if number == last.number { 0 } else { number };
            if read_bytes > SCRUB_BYTES_MAX {
                break;
            }
        }
        Ok(())
    }

    fn read_up_to(&mut self, catalog: &Catalog, last: &Manifest) -> Result<(), ManifestError> {
        if self.full != last.full {
            *self = Self { full: last.full, group_stores: std::mem::take(&mut self.group_stores), ..Self::default() };
        }
        let next = self.last_read.as_ref().map_or(last.full, |(number, _)| number + 1);
        for (number, manifest) in catalog.manifests(next..=last.number) {
            let manifest = manifest?;
            let name = catalog.manifest_name(number);
            if self.last_read.as_ref().is_some_and(|(_, digest)| manifest.previous.as_ref() != Some(digest)) {
                return Err(ManifestError::Gap(name));
            }
            self.check_history(&manifest)?;
            let names = manifest.segments().map(|segment| &segment.file).chain([&name]);
            self.files.extend(names.map(|name| (name_hash(name), number)));
            self.last_read = Some((number, manifest.digest()));
        }
        Ok(())
    }

    /// Fails if a backup is from another history. Earlier releases continued chains after a rollback, so every backup
    /// of a chain must be checked.
    fn check_history(&mut self, manifest: &Manifest) -> Result<(), ManifestError> {
        for (name, state_store) in &self.group_stores {
            let Some(state) = manifest.parts.get(name).map(|part| &part.summary) else { continue };
            if self.audit_sizes.insert(name.clone(), state.audit_size) != Some(state.audit_size)
                && has_audit_prefix(&**state_store, state)? == Some(false)
            {
                self.audit_sizes.clear();
                return Err(ManifestError::Unusable(ForkedError(manifest.number).to_string()));
            }
        }
        Ok(())
    }
}

/// Fails if the newest backup after `own_backup` is from another history, such as that of a restored copy.
pub(super) fn check_successors(catalog: &Catalog, own_backup: &Manifest) -> Result<(), ManifestError> {
    let Some(later) = catalog.numbers(own_backup.number + 1)? else { return Ok(()) };
    let newest = catalog.manifest(*later.end())?;
    if (newest.incarnation, newest.timeline) == (own_backup.incarnation, own_backup.timeline) {
        return Ok(());
    }
    let name = catalog.manifest_name(newest.number);
    Err(ManifestError::Unusable(format!(
        "{name}: a restored copy wrote it; stop that, and restore copies with --trial"
    )))
}

fn name_hash(name: &str) -> [u8; 16] {
    *blake3::hash(name.as_bytes()).as_bytes().first_chunk().expect("a hash has 32 bytes")
}
