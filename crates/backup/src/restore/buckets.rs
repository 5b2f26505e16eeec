//! Restores the blobs of a region whose rows are restored, or only checks them.
//!
//! The rows say which blobs are needed and have their hashes, so no list is read. A blob that is missing or damaged
//! does not fail the restore: other regions may have it, and the records must not wait.
//!
//! Invariant: a blob is committed to the node's disk only if it has the size and hash in its restored row.

use super::offload::{NeededBlob, Offloader};
use super::{ProgressFn, RestoreSource};
use crate::blob::file::{BlobEntry, BlobFolder, BlobListing, RecipientsTag, live_blob};
use crate::blob::inventory;
use crate::schedule::part::{CONTROL_PART, part_name};
use crate::segment::is_damage;
use crate::store::parallel_map;
use crate::{Chain, invalid_data};
use anyhow::Context as _;
use blobs::files::Files;
use blobs::format::{self, SEALED_CHUNK_BYTES, sealed_size};
use blobs::{BlobName, Id};
use keyring::ChunkKey;
use machine::control::ControlState;
use machine::keys::{self, KEYSPACES};
use model::cluster::Cluster;
use model::codec::decode;
use model::{Record, TableId, TenantId};
use recordings::archive::FileRow;
use recordings::keys::TenantKey;
use recordings::row::Row;
use recordings::types::LostEventFile;
use replica::backlog::ARCHIVE_BUCKET;
use std::io::{self, ErrorKind, Write as _};
use std::ops::{Bound, RangeInclusive};
use std::sync::Arc;
use storage::{Engine, StateStore};

/// The number of rows that are read at once, and their size in bytes.
const PAGE_ROWS: usize = 256;
const PAGE_BYTES: usize = 4 << 20;
/// The number of missing, and of damaged, blobs that a message lists.
const EXAMPLES_MAX: usize = 10;

/// The outcome for the blobs of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlobCounts {
    pub intact: u64,
    /// The blobs that have no file, and the time at which the first of them was uploaded, in Unix milliseconds.
    pub missing: BlobFailures,
    pub missing_since_ms: Option<u64>,
    /// The blobs whose files are not the ones that their rows describe, or do not open.
    pub damaged: BlobFailures,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlobFailures {
    pub count: u64,
    examples: Vec<String>,
    /// The number of those that are files of the archive.
    archive_count: u64,
}

impl BlobFailures {
    fn add(&mut self, name: BlobName, description: String) {
        self.archive_count += u64::from(name.is_archive());
        self.count += 1;
        self.examples.extend((self.examples.len() < EXAMPLES_MAX).then_some(description));
    }

    /// Returns a sentence for the operator, if there are any failures.
    fn describe(&self, condition: &str) -> Option<String> {
        let more = if self.count > self.examples.len() as u64 { "; …" } else { "" };
        let kind = match self.archive_count {
            0 => "recordings",
            count if count == self.count => "the archive of events",
            _ => "recordings and of the archive of events",
        };
        (self.count > 0)
            .then(|| format!("Files of {kind} that {condition}: {} ({}{more}).", self.count, self.examples.join("; ")))
    }
}

impl BlobCounts {
    /// Describes the missing and the damaged blobs.
    pub fn notes(&self) -> Vec<String> {
        self.missing
            .describe("are not in the backups")
            .into_iter()
            .chain(self.damaged.describe("are damaged"))
            .collect()
    }
}

/// The restored buckets of a region, also dropped ones.
pub struct RestoredBuckets<'a> {
    source: &'a RestoreSource,
    chain: &'a Chain,
    buckets: Vec<RestoredBucket>,
    control: ControlState,
    offload: Option<Offloader<'a>>,
}

struct RestoredBucket {
    state_store: Arc<dyn StateStore>,
    tenant: TenantId,
    table: TableId,
    /// Whether the tenant's keys must be there. One that is being erased or moved may have any part of its rows.
    requires_keys: bool,
}

impl<'a> RestoredBuckets<'a> {
    /// Finds the buckets in the storage that [`rebuild`](super::region::rebuild) has filled; `None` if there are none.
    pub fn find(source: &'a RestoreSource, chain: &'a Chain, engine: &dyn Engine) -> anyhow::Result<Option<Self>> {
        let state_store = engine.state_store(CONTROL_PART, &KEYSPACES)?;
        let description =
            state_store.get(keys::META, keys::META_DESCRIPTION)?.context("the control plane is not restored")?;
        let cluster = Cluster::parse(&String::from_utf8(description)?)?;
        let control = ControlState::load(&*state_store, &cluster)?;
        let mut buckets = Vec::new();
        for (&(tenant, table), _) in control.table_details.iter().filter(|(_, details)| details.bucket.is_some()) {
            let group = chain.group_of(cluster.partition(tenant), cluster.groups);
            let requires_keys = !control.is_deleted(tenant) && !control.topology.residences.contains_key(&tenant);
            buckets.push(RestoredBucket {
                state_store: engine.state_store(&part_name(group), &KEYSPACES)?,
                tenant,
                table,
                requires_keys,
            });
        }
        let home = engine.state_store(&part_name(cluster.home_group()), &KEYSPACES)?;
        if !FileRow::read_page(&*home, Bound::Unbounded, 1)?.is_empty() {
            buckets.push(RestoredBucket {
                state_store: home,
                tenant: ARCHIVE_BUCKET.0,
                table: ARCHIVE_BUCKET.1,
                requires_keys: true,
            });
        }
        Ok((!buckets.is_empty()).then_some(Self { source, chain, buckets, control, offload: None }))
    }

    pub fn has_recordings(&self) -> bool {
        self.buckets.iter().any(|bucket| (bucket.tenant, bucket.table) != ARCHIVE_BUCKET)
    }

    /// Sends blobs that are old enough to the region's object storage, instead of the disk.
    #[must_use]
    pub fn with_offload(self, offload: Option<Offloader<'a>>) -> Self {
        Self { offload, ..self }
    }

    /// Writes the verified blobs into `files`, except those that an interrupted attempt has written. Without `files`,
    /// verifies them, and decrypts the first chunk of each with the restored keys.
    pub fn restore(&self, files: Option<&dyn Files>, progress: ProgressFn<'_>) -> anyhow::Result<BlobCounts> {
        let catalog = &self.source.catalog;
        let mut counts = BlobCounts::default();
        for slots in inventory::slot_ranges(&catalog.manifest(self.chain.last.full)?) {
            let stored = BlobFolder(catalog).list(slots.clone())?;
            let latest_tag = self.chain.last.recipients.map(RecipientsTag::from);
            let reader = BlobRestorer { source: self.source, stored, latest_tag, files };
            for bucket in &self.buckets {
                bucket.for_each_page(&self.control, &slots, |page| {
                    let result = parallel_map(&*catalog.store, page, |needed| match self.offload.as_ref().zip(files) {
                        Some((offload, files)) => {
                            offload.restore(&self.control, files, needed, || reader.restore(bucket, needed))
                        }
                        None => reader.restore(bucket, needed),
                    });
                    let is_abandoned = |name: BlobName| self.control.is_file_loss_accepted(name.tenant, name.id.0);
                    page.iter()
                        .zip(result)
                        .filter(|(needed, result)| result.is_ok() || !is_abandoned(needed.name))
                        .try_for_each(|(needed, result)| record_outcome(&mut counts, needed, result, progress))
                })?;
            }
        }
        Ok(counts)
    }
}

fn record_outcome(
    counts: &mut BlobCounts,
    needed: &NeededBlob,
    result: io::Result<()>,
    progress: ProgressFn<'_>,
) -> io::Result<()> {
    match result {
        Ok(()) => {
            counts.intact += 1;
            progress(sealed_size(needed.blob.size));
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {
            counts.missing.add(needed.name, needed.name.to_string());
            counts.missing_since_ms = Some(counts.missing_since_ms.unwrap_or(u64::MAX).min(needed.created_ms));
        }
        Err(error) if is_damage(&error) => counts.damaged.add(needed.name, error.to_string()),
        Err(error) => return Err(error),
    }
    Ok(())
}

impl RestoredBucket {
    /// Passes the blobs of some slots to `visit`, a page at a time. The key of a row begins with its slot.
    fn for_each_page(
        &self,
        control: &ControlState,
        slots: &RangeInclusive<u8>,
        mut visit: impl FnMut(&[NeededBlob]) -> io::Result<()>,
    ) -> io::Result<()> {
        if (self.tenant, self.table) == ARCHIVE_BUCKET {
            let mut from = Bound::Included(Id((u128::from(*slots.start()) << 120).to_be_bytes()));
            loop {
                let mut rows = FileRow::read_page(&*self.state_store, from, PAGE_ROWS)?;
                rows.retain(|row| slots.contains(&row.blob_name().slot()));
                let Some(last) = rows.last() else { return Ok(()) };
                from = Bound::Excluded(last.id);
                visit(&Vec::from_iter(rows.iter().map(|row| NeededBlob::from_archive_file(row, control))))?;
            }
        }
        let key = |text: String| keys::record(self.tenant, self.table, &text);
        let mut after = key(format!("{:02x}", slots.start()));
        let end = key(format!("{:02x}~", slots.end()));
        loop {
            let from = Bound::Excluded(&after[..]);
            let to = Bound::Excluded(&end[..]);
            let mut rows = self.state_store.scan_bounded(keys::DATA, from, to, false, PAGE_ROWS, PAGE_BYTES)?;
            let page = rows.iter().filter_map(|(_, value)| self.needed_blob(value).transpose());
            visit(&page.collect::<io::Result<Vec<NeededBlob>>>()?)?;
            let Some((last, _)) = rows.pop() else { return Ok(()) };
            after = last;
        }
    }

    fn needed_blob(&self, record: &[u8]) -> io::Result<Option<NeededBlob>> {
        let record: Record = decode(record).map_err(io::Error::other)?;
        if !record.exists() {
            return Ok(None);
        }
        let row = Row::from_record(&record).map_err(io::Error::other)?;
        let created_ms = match &row {
            Row::Version(version) => version.created_ms,
            Row::Part(part) => part.created_ms,
            _ => 0,
        };
        let name = |id| BlobName { id, tenant: self.tenant, bucket: self.table };
        Ok(live_blob(&row).map(|(id, blob)| NeededBlob {
            name: name(id),
            blob: blob.clone(),
            created_ms,
            owner: self.tenant,
        }))
    }

    /// Decrypts the first chunk of a blob, given its first frame.
    fn verify_decryption(&self, NeededBlob { name, blob, .. }: &NeededBlob, frame: &[u8]) -> io::Result<()> {
        let id = blob.tenant_key.to_string();
        let record = self.state_store.get(keys::DATA, &keys::record(self.tenant, recordings::keys::TABLE, &id))?;
        let key = record.and_then(|record| TenantKey::from_record(&id, &decode::<Record>(&record).ok()?));
        let secret = match key {
            _ if name.is_archive() => FileRow::read(&*self.state_store, name.id)?.map(|row| row.key),
            None if !self.requires_keys => return Ok(()),
            key => key.and_then(|key| key.unwrap_key(*name, blob)),
        };
        let chunk = &frame[..frame.len().min(SEALED_CHUNK_BYTES)];
        match secret
            .is_some_and(|secret| format::open_chunk(&ChunkKey::new(&secret), 0, blob.size, chunk.into()).is_ok())
        {
            true => Ok(()),
            false => Err(invalid_data("the tenant's restored keys cannot decrypt the blob")),
        }
    }
}

/// Reads the files of one pass.
pub(super) struct BlobRestorer<'a> {
    source: &'a RestoreSource,
    stored: BlobListing,
    /// The recipients of the last backup. Their file is tried even if it is not listed: a delete marker may hide it.
    latest_tag: Option<RecipientsTag>,
    files: Option<&'a dyn Files>,
}

impl BlobRestorer<'_> {
    /// Appends the plaintext of a single blob to `out`.
    pub(super) fn decrypt(
        source: &RestoreSource,
        latest_tag: Option<RecipientsTag>,
        needed: &NeededBlob,
        secret: &keyring::Secret,
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        let folder = BlobFolder(&source.catalog);
        let key = ChunkKey::new(secret);
        let start = out.len();
        let read = |from: (&str, Option<&str>)| {
            out.truncate(start);
            folder.read(&BlobEntry::new(needed.name, &needed.blob), from, &*source.cipher, |frame| {
                frame.chunks(SEALED_CHUNK_BYTES).try_for_each(|chunk| {
                    let number = ((out.len() - start) / format::CHUNK_BYTES) as u64;
                    let opened = format::open_chunk(&key, number, needed.blob.size, chunk.into());
                    opened.map(|bytes| out.extend_from_slice(&bytes)).map_err(|_| invalid_data("blob is damaged"))
                })
            })
        };
        Self::read_single(source, latest_tag, needed.name, read)
    }

    fn read_single(
        source: &RestoreSource,
        latest_tag: Option<RecipientsTag>,
        name: BlobName,
        mut read: impl FnMut((&str, Option<&str>)) -> io::Result<()>,
    ) -> io::Result<()> {
        // Listing is slow and helps only after a change of recipients, so the first attempt does without it.
        let reader = |stored| BlobRestorer { source, stored, latest_tag, files: None };
        let slot = name.slot();
        let first = reader(BlobListing::default()).try_each_file(name, &mut read);
        first.or_else(|_| reader(BlobFolder(&source.catalog).list(slot..=slot)?).try_each_file(name, &mut read))
    }

    fn restore(&self, bucket: &RestoredBucket, needed: &NeededBlob) -> io::Result<()> {
        let name = needed.name;
        if let Some(files) = self.files
            && files
                .open(name)
                .map_err(local_disk_error)?
                .is_some_and(|file| file.size() == sealed_size(needed.blob.size))
        {
            return Ok(());
        }
        self.try_each_file(name, |from| self.read(bucket, needed, from))
    }

    /// Tries each file of a blob, and its earlier versions. The error has the kind `NotFound` if there is none.
    fn try_each_file(
        &self,
        name: BlobName,
        mut read: impl FnMut((&str, Option<&str>)) -> io::Result<()>,
    ) -> io::Result<()> {
        let catalog = &self.source.catalog;
        let mut last_error = io::Error::from(ErrorKind::NotFound);
        for tag in self.latest_tag.into_iter().chain(self.stored.tags(name).filter(|tag| Some(*tag) != self.latest_tag))
        {
            let file = BlobFolder(catalog).file_name(name, tag);
            let earlier = std::iter::once_with(|| catalog.store.versions(&file)).flatten().map(Some);
            for version in std::iter::once(None).chain(earlier) {
                match read((&file, version.as_deref())) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) if is_damage(&error) => last_error = invalid_data(format!("{file}: {error}")),
                    result => return result,
                }
            }
        }
        Err(last_error)
    }

    fn read(&self, bucket: &RestoredBucket, needed: &NeededBlob, from: (&str, Option<&str>)) -> io::Result<()> {
        let folder = BlobFolder(&self.source.catalog);
        let cipher = &*self.source.cipher;
        let entry = BlobEntry::new(needed.name, &needed.blob);
        let Some(files) = self.files else {
            let mut first_frame = None;
            folder.read(&entry, from, cipher, |frame| {
                first_frame.get_or_insert_with(|| frame.to_vec());
                Ok(())
            })?;
            return bucket.verify_decryption(needed, &first_frame.unwrap_or_default());
        };
        let mut out = files.create(entry.name, Some(sealed_size(entry.size))).map_err(local_disk_error)?;
        folder.read(&entry, from, cipher, |frame| out.write(frame).map_err(local_disk_error))?;
        out.commit(true).map_err(local_disk_error)
    }
}

impl RestoreSource {
    /// Returns a function that reads a file of the archive as nodes store it, if the backups have it.
    pub fn event_file_reader(&self) -> anyhow::Result<impl Fn(&LostEventFile) -> anyhow::Result<Option<Vec<u8>>>> {
        let latest_tag = self.chain()?.last.recipients.map(RecipientsTag::from);
        Ok(move |file: &LostEventFile| self.read_event_file(file, latest_tag))
    }

    fn read_event_file(
        &self,
        file: &LostEventFile,
        latest_tag: Option<RecipientsTag>,
    ) -> anyhow::Result<Option<Vec<u8>>> {
        let name = BlobName::in_archive(Id::parse(&file.id).context("invalid file id")?);
        let entry = BlobEntry { name, size: file.size_bytes, hash: blake3::Hash::from_hex(&file.hash)?.into() };
        let mut bytes = Vec::new();
        let read = BlobRestorer::read_single(self, latest_tag, name, |from| {
            bytes.clear();
            BlobFolder(&self.catalog).read(&entry, from, &*self.cipher, |frame| bytes.write_all(frame))
        });
        match read {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(|()| Some(bytes)).context("cannot read the file from the backups"),
        }
    }
}

/// Wraps an error of the node's own disk, so that it is not mistaken for damage of the backups.
fn local_disk_error(error: io::Error) -> io::Error {
    io::Error::other(format!("the recordings cannot be written: {error}; correct that, and run this again"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Identities;
    use crate::blob::tests::{sample_blob, sample_tag, store_blob};
    use crate::catalog::tests::catalog_with_backups;
    use crate::cipher::tests::IDENTITY;
    use blobs::files::DiskFiles;
    use recordings::row::Blob;
    use storage::MemoryEngine;

    #[test]
    fn blob_restore_skips_damaged_and_already_restored_files() {
        let folder = tempfile::tempdir().unwrap();
        let data = tempfile::tempdir().unwrap();
        let catalog = catalog_with_backups(folder.path(), 0, &[]);
        let disk = DiskFiles::open(data.path(), Some(0)).unwrap();
        for (number, tag) in [(1, sample_tag(1)), (2, sample_tag(1)), (2, sample_tag(2)), (3, sample_tag(1))] {
            store_blob(&catalog, sample_blob(number), tag).unwrap();
        }
        let path =
            |number| folder.path().join(BlobFolder(&catalog).file_name(sample_blob(number).0.name, sample_tag(1)));
        [2, 3].into_iter().for_each(|number| _ = std::fs::copy(path(1), path(number)).unwrap());
        let cipher = Arc::new(Identities::parse(IDENTITY).unwrap());
        let defect = model::PlantedDefect::NONE;
        let source = RestoreSource { catalog: catalog.clone(), cipher, at_ms: None, defect };
        let stored = BlobFolder(&catalog).list(0..=u8::MAX).unwrap();
        let reader = BlobRestorer { source: &source, stored, latest_tag: Some(sample_tag(1)), files: Some(&disk) };
        let state_store = MemoryEngine::new().state_store("data", &KEYSPACES).unwrap();
        let name = sample_blob(1).0.name;
        let bucket = RestoredBucket { state_store, tenant: name.tenant, table: name.bucket, requires_keys: true };
        let restore = |reader: &BlobRestorer<'_>, number| {
            let BlobEntry { name, size, hash } = sample_blob(number).0;
            let blob = Blob { size, hash, tenant_key: name.id, wrapped_key: Vec::new() };
            reader
                .restore(&bucket, &NeededBlob { name, blob, created_ms: 0, owner: name.tenant })
                .map_err(|error| error.kind())
        };
        let outcomes = [1, 2, 3, 4].map(|number| restore(&reader, number));
        assert_eq!(outcomes, [Ok(()), Ok(()), Err(ErrorKind::InvalidData), Err(ErrorKind::NotFound)]);
        let content = |number| {
            let file = disk.open(sample_blob(number).0.name).unwrap()?;
            Some(file.read_at(0, file.size() as usize).unwrap().freeze())
        };
        assert_eq!([1, 2, 3, 4].map(content), [Some(sample_blob(1).1), Some(sample_blob(2).1), None, None]);
        let checker = BlobRestorer {
            source: &source,
            stored: BlobListing::default(),
            latest_tag: Some(sample_tag(1)),
            files: None,
        };
        assert_eq!(restore(&checker, 1), Err(ErrorKind::InvalidData), "a test restore needs the tenant's key");
        std::fs::remove_file(path(1)).unwrap();
        assert_eq!(restore(&reader, 1), Ok(()));
    }
}
