//! Compares the current chain of backups with the listing of the destination. Further increments are useless if the
//! chain lacks a file, was continued by somebody else, or mixes two histories.
//!
//! Invariant: a chain is marked as broken, which forces a full backup, only after the damage is in the audit log.

use super::audit_log::record;
use super::destination::Destination;
use super::history::{self, Forked, Logs};
use super::prefix::has_log_of;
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
const PAUSE: Duration = Duration::from_secs(30);
const PAUSE_PER_FILE: Duration = Duration::from_millis(10);

/// The number of inspections in a row that fail before an alert.
const FAILURES_MAX: u32 = 10;
/// The backups whose content one inspection reads for the measures, and their size. The backup zone reads all.
const SCRUBBED_MAX: u64 = 32;
const SCRUBBED_BYTES_MAX: u64 = 4 << 20;
const OBSERVATION: &str = "backup-chain";

pub(super) struct Inspector<'a> {
    node: &'a Node,
    to: &'a Arc<Destination>,
    last: Mutex<Option<Manifest>>,
    expected: Mutex<Expected>,
    /// The number of the last full backup whose chain was found broken.
    broken: AtomicU64,
}

/// The files of a chain. They are kept so that each manifest is read once.
#[derive(Default)]
struct Expected {
    full: u64,
    /// The number and digest of the last manifest that was read.
    read: Option<(u64, String)>,
    /// The number of each file's backup, by the hash of its name.
    files: BTreeMap<[u8; 16], u64>,
    /// The groups whose history the manifests must match, and the size of each audit log in the last one that was
    /// compared.
    logs: Logs,
    sizes: BTreeMap<String, u64>,
    /// The number of the last backup whose content was read.
    scrubbed: u64,
}

impl<'a> Inspector<'a> {
    pub(super) fn new(node: &'a Node, to: &'a Arc<Destination>) -> Self {
        Self { node, to, last: Mutex::default(), expected: Mutex::default(), broken: AtomicU64::new(0) }
    }

    /// Takes note of the last backup.
    pub(super) fn observe(&self, last: &Manifest) {
        let mut known = self.last.lock();
        if known.as_ref().is_none_or(|known| known.number != last.number) {
            *known = Some(last.clone());
        }
    }

    pub(super) fn is_broken(&self, last: &Manifest) -> bool {
        self.broken.load(Ordering::Relaxed) == last.full
    }

    /// Runs beside the backups, so that a long listing delays none of them.
    pub(super) async fn run(&self) -> Infallible {
        let mut failures = 0;
        loop {
            let files = self.expected.lock().files.len() as u32;
            tokio::time::sleep(PAUSE + PAUSE_PER_FILE * files).await;
            let Some(last) = self.last.lock().clone() else { continue };
            if let Err(error) = self.inspect(&last).await {
                tracing::warn!(%error, "the backups cannot be compared with their destination");
                self.node.metrics.backup_failures.inc();
                failures += 1;
                if failures == FAILURES_MAX {
                    let reason = format!("the backups cannot be compared with their destination: {error}");
                    let _ = record(self.node, audit::Action::BackupOverdue, None, Some(reason)).await;
                }
            } else {
                failures = 0;
                // A new chain follows within seconds, but brings no lost restore point back.
                let node = self.node;
                let region = &self.node.region.name;
                if node
                    .observation(OBSERVATION, region)
                    .is_none_or(|one| one.is_passed || one.at_ms + REFRESH_INTERVAL_MS < node.now_ms())
                    && !self.is_broken(&last)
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
        expected.logs = history::logs(self.node);
        let compare = move |all: Catalog| {
            let compared = expected.compare(&all, &manifest).and_then(|()| check_successors(&all, &manifest));
            // A replica that the node deletes must not stay open.
            expected.logs.clear();
            Ok((compared.and_then(|()| if is_observed { expected.scrub(&all, &manifest) } else { Ok(()) }), expected))
        };
        let (compared, expected) = self.to.with(self.node, compare).await?;
        *self.expected.lock() = expected;
        match compared {
            Err(error) if error.is_damage() => self.report(last.full, &error).await,
            compared => compared.map_err(io::Error::other),
        }
    }

    /// Raises the alert about the chain of a full backup, once.
    pub(super) async fn report(&self, full: u64, damage: &(impl Display + Sync)) -> io::Result<()> {
        if self.broken.load(Ordering::Relaxed) != full {
            let reason = format!("the chain of backups is broken, and a full backup follows: {damage}");
            report(self.node, reason).await?;
            self.broken.store(full, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Raises the alert about damage, and lets the measures fail.
async fn report(node: &Node, reason: String) -> io::Result<()> {
    tracing::error!("{reason}");
    node.metrics.backup_failures.inc();
    record(node, audit::Action::BackupOverdue, None, Some(reason)).await?;
    let finding = Err("files were found lost or damaged within the last hour".into());
    node.store_observation(OBSERVATION, &node.region.name, finding).await.map_err(io::Error::other)
}

/// Reports the newest damaged chain that has ended after `since_ms`, unless it ends with the backup `reported`.
pub(super) async fn inspect_earlier(node: &Node, to: &Arc<Destination>, since_ms: u64, reported: &mut u64) {
    let scrubs = node.has_probes();
    let found = to.with(node, move |all| earlier_damage(&all, since_ms, scrubs).map_err(io::Error::other)).await;
    let found = found.inspect_err(|error| tracing::warn!(%error, "earlier backups cannot be inspected"));
    if let Ok(Some((last, damage))) = found {
        let reason = format!("the earlier chain of backups that ends with {last} is broken: {damage}");
        if *reported != last && report(node, reason).await.is_ok() {
            *reported = last;
        }
    }
}

fn earlier_damage(all: &Catalog, since_ms: u64, scrubs: bool) -> Result<Option<(u64, ManifestError)>, ManifestError> {
    let Some(numbers) = all.numbers(0)? else { return Ok(None) };
    let mut full = all.manifest(all.manifest(*numbers.end())?.full)?;
    // A full backup names no previous one if it is the first, or follows a chain that was reported as broken.
    while full.previous.is_some() && full.moment_ms > since_ms {
        let number = full.number - 1;
        let compared = all.manifest(number).and_then(|last| {
            let mut expected = Expected::default();
            expected.compare(all, &last)?;
            if scrubs {
                expected.scrub(all, &last)?;
            }
            Ok(last.full)
        });
        match compared.and_then(|first| all.manifest(first)) {
            Ok(earlier) => full = earlier,
            Err(error) if error.is_damage() => return Ok(Some((number, error))),
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

impl Expected {
    fn compare(&mut self, all: &Catalog, last: &Manifest) -> Result<(), ManifestError> {
        self.read_up_to(all, last)?;
        let mut missing = self.files.clone();
        let mut after = all.prefix(last.full);
        loop {
            let mut page = all.store.list(&all.folder(), &after)?;
            page.names.iter().for_each(|name| _ = missing.remove(&hash(name)));
            let Some(name) = page.names.pop().filter(|name| page.has_more && *name < all.prefix(last.number + 1))
            else {
                break;
            };
            after = name;
        }
        if let Some(number) = missing.values().min() {
            let count = missing.len();
            return Err(ManifestError::Nothing(format!(
                "{count} of its files are missing, the first of backup {number}"
            )));
        }
        Ok(())
    }

    /// Compares the small files of the next backups with their hashes, and begins again after the last.
    fn scrub(&mut self, all: &Catalog, last: &Manifest) -> Result<(), ManifestError> {
        let first = last.full.max(self.scrubbed + 1);
        let mut read_bytes = 0;
        for (number, manifest) in all.manifests(first..=last.number.min(first + SCRUBBED_MAX - 1)) {
            let manifest = manifest?;
            let small: Vec<_> = manifest.segments().filter(|one| one.size_bytes <= SCRUBBED_BYTES_MAX).collect();
            crate::segment::check(&*all.store, &small).collect::<io::Result<()>>()?;
            read_bytes += small.iter().map(|one| one.size_bytes).sum::<u64>();
            self.scrubbed = if number == last.number { 0 } else { number };
            if read_bytes > SCRUBBED_BYTES_MAX {
                break;
            }
        }
        Ok(())
    }

    fn read_up_to(&mut self, all: &Catalog, last: &Manifest) -> Result<(), ManifestError> {
        if self.full != last.full {
            *self = Self { full: last.full, logs: std::mem::take(&mut self.logs), ..Self::default() };
        }
        let next = self.read.as_ref().map_or(last.full, |(number, _)| number + 1);
        for (number, manifest) in all.manifests(next..=last.number) {
            let manifest = manifest?;
            let name = all.name(number);
            if self.read.as_ref().is_some_and(|(_, digest)| manifest.previous.as_ref() != Some(digest)) {
                return Err(ManifestError::Gap(name));
            }
            self.compare_past(&manifest)?;
            let names = manifest.segments().map(|segment| &segment.file).chain([&name]);
            self.files.extend(names.map(|name| (hash(name), number)));
            self.read = Some((number, manifest.digest()));
        }
        Ok(())
    }

    /// Fails if a backup is from another history. Earlier releases continued chains after a rollback, so any backup of
    /// a chain may be.
    fn compare_past(&mut self, manifest: &Manifest) -> Result<(), ManifestError> {
        for (name, space) in &self.logs {
            let Some(state) = manifest.parts.get(name).map(|part| &part.state) else { continue };
            if self.sizes.insert(name.clone(), state.audit_size) != Some(state.audit_size)
                && has_log_of(&**space, state)? == Some(false)
            {
                self.sizes.clear();
                return Err(ManifestError::Nothing(Forked(manifest.number).to_string()));
            }
        }
        Ok(())
    }
}

/// Fails if the newest backup after `own_backup` is from another history, such as that of a restored copy.
pub(super) fn check_successors(all: &Catalog, own: &Manifest) -> Result<(), ManifestError> {
    let Some(later) = all.numbers(own.number + 1)? else { return Ok(()) };
    let newest = all.manifest(*later.end())?;
    if (newest.incarnation, newest.timeline) == (own.incarnation, own.timeline) {
        return Ok(());
    }
    let name = all.name(newest.number);
    Err(ManifestError::Nothing(format!("{name}: a restored copy wrote it; stop that, and restore copies with --trial")))
}

fn hash(name: &str) -> [u8; 16] {
    *blake3::hash(name.as_bytes()).as_bytes().first_chunk().expect("a hash has 32 bytes")
}
