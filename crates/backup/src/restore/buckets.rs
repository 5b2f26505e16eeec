//! Restores the blobs of a region whose rows are restored, or only checks them.
//!
//! The rows say which blobs are needed and have their hashes, so no list is read. A blob that is missing or damaged
//! does not fail the restore: other regions may have it, and the records must not wait.
//!
//! Invariant: a blob is committed to the node's disk only if it has the size and hash in its restored row.

use super::offload::{Needed, Offload};
use super::{Progress, Source};
use crate::blob::file::{Entry, Folder, Listing, Tag, kept_blob};
use crate::blob::inventory;
use crate::schedule::part::{CONTROL, part_name};
use crate::segment::is_damage;
use crate::store::parallel_map;
use crate::{Chain, invalid};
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
const NAMED_MAX: usize = 10;

/// The outcome for the blobs of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlobCounts {
    pub intact: u64,
    /// The blobs that have no file, and the time at which the first of them was uploaded, in Unix milliseconds.
    pub missing: Faults,
    pub missing_since_ms: Option<u64>,
    /// The blobs whose files are not the ones that their rows describe, or do not open.
    pub damaged: Faults,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    pub count: u64,
    first: Vec<String>,
    /// The number of those that are files of the archive.
    of_events: u64,
}

impl Faults {
    fn add(&mut self, name: BlobName, fault: String) {
        self.of_events += u64::from(name.is_archive());
        self.count += 1;
        self.first.extend((self.first.len() < NAMED_MAX).then_some(fault));
    }

    /// Returns a sentence for the operator, if there are any failures.
    fn note(&self, what: &str) -> Option<String> {
        let more = if self.count > self.first.len() as u64 { "; …" } else { "" };
        let kind = match self.of_events {
            0 => "recordings",
            count if count == self.count => "the archive of events",
            _ => "recordings and of the archive of events",
        };
        (self.count > 0)
            .then(|| format!("Files of {kind} that {what}: {} ({}{more}).", self.count, self.first.join("; ")))
    }
}

impl BlobCounts {
    /// Describes the missing and the damaged blobs.
    pub fn notes(&self) -> Vec<String> {
        self.missing.note("are not in the backups").into_iter().chain(self.damaged.note("are damaged")).collect()
    }
}

/// The restored buckets of a region, also dropped ones.
pub struct Buckets<'a> {
    source: &'a Source,
    chain: &'a Chain,
    all: Vec<Bucket>,
    control: ControlState,
    offload: Option<Offload<'a>>,
}

struct Bucket {
    space: Arc<dyn StateStore>,
    tenant: TenantId,
    table: TableId,
    /// Whether the tenant's keys must be there. One that is being erased or moved may have any part of its rows.
    has_keys: bool,
}

impl<'a> Buckets<'a> {
    /// Finds the buckets in the storage that [`rebuild`](super::region::rebuild) has filled; `None` if there are none.
    pub fn find(source: &'a Source, chain: &'a Chain, engine: &dyn Engine) -> anyhow::Result<Option<Self>> {
        let space = engine.state_store(CONTROL, &KEYSPACES)?;
        let described = space.get(keys::META, keys::META_DESCRIPTION)?.context("the control plane is not restored")?;
        let cluster = Cluster::parse(&String::from_utf8(described)?)?;
        let control = ControlState::load(&*space, &cluster)?;
        let mut all = Vec::new();
        for (&(tenant, table), _) in control.table_details.iter().filter(|(_, details)| details.bucket.is_some()) {
            let group = chain.group_of(cluster.partition(tenant), cluster.groups);
            let has_keys = !control.is_deleted(tenant) && !control.topology.residences.contains_key(&tenant);
            all.push(Bucket { space: engine.state_store(&part_name(group), &KEYSPACES)?, tenant, table, has_keys });
        }
        let home = engine.state_store(&part_name(cluster.home_group()), &KEYSPACES)?;
        if !FileRow::read_page(&*home, Bound::Unbounded, 1)?.is_empty() {
            all.push(Bucket { space: home, tenant: ARCHIVE_BUCKET.0, table: ARCHIVE_BUCKET.1, has_keys: true });
        }
        Ok((!all.is_empty()).then_some(Self { source, chain, all, control, offload: None }))
    }

    pub fn has_recordings(&self) -> bool {
        self.all.iter().any(|bucket| (bucket.tenant, bucket.table) != ARCHIVE_BUCKET)
    }

    /// Sends blobs that are old enough to the region's object storage, instead of the disk.
    #[must_use]
    pub fn with(self, offload: Option<Offload<'a>>) -> Self {
        Self { offload, ..self }
    }

    /// Writes the verified blobs into `files`, except those that an interrupted attempt has written. Without `files`,
    /// verifies them, and decrypts the first chunk of each with the restored keys.
    pub fn restore(&self, files: Option<&dyn Files>, progress: Progress<'_>) -> anyhow::Result<BlobCounts> {
        let catalog = &self.source.catalog;
        let mut counts = BlobCounts::default();
        for slots in inventory::passes(&catalog.manifest(self.chain.last.full)?) {
            let stored = Folder(catalog).list(slots.clone())?;
            let last = self.chain.last.recipients.map(Tag::from);
            let reader = Reader { source: self.source, stored, last, files };
            for bucket in &self.all {
                bucket.pages(&self.control, &slots, |page| {
                    let done = parallel_map(&*catalog.store, page, |needed| match self.offload.as_ref().zip(files) {
                        Some((offload, files)) => {
                            offload.restore(&self.control, files, needed, || reader.restore(bucket, needed))
                        }
                        None => reader.restore(bucket, needed),
                    });
                    let is_given_up = |name: BlobName| self.control.is_file_abandoned(name.tenant, name.id.0);
                    page.iter()
                        .zip(done)
                        .filter(|(needed, done)| done.is_ok() || !is_given_up(needed.name))
                        .try_for_each(|(needed, done)| count(&mut counts, needed, done, progress))
                })?;
            }
        }
        Ok(counts)
    }
}

fn count(counts: &mut BlobCounts, needed: &Needed, done: io::Result<()>, progress: Progress<'_>) -> io::Result<()> {
    match done {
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

impl Bucket {
    /// Passes the blobs of some slots to `each`, a page at a time. The key of a row begins with its slot.
    fn pages(
        &self,
        control: &ControlState,
        slots: &RangeInclusive<u8>,
        mut each: impl FnMut(&[Needed]) -> io::Result<()>,
    ) -> io::Result<()> {
        if (self.tenant, self.table) == ARCHIVE_BUCKET {
            let mut from = Bound::Included(Id((u128::from(*slots.start()) << 120).to_be_bytes()));
            loop {
                let mut rows = FileRow::read_page(&*self.space, from, PAGE_ROWS)?;
                rows.retain(|row| slots.contains(&row.blob_name().slot()));
                let Some(last) = rows.last() else { return Ok(()) };
                from = Bound::Excluded(last.id);
                each(&Vec::from_iter(rows.iter().map(|row| Needed::of_file(row, control))))?;
            }
        }
        let key = |text: String| keys::record(self.tenant, self.table, &text);
        let mut after = key(format!("{:02x}", slots.start()));
        let end = key(format!("{:02x}~", slots.end()));
        loop {
            let from = Bound::Excluded(&after[..]);
            let to = Bound::Excluded(&end[..]);
            let mut rows = self.space.scan_bounded(keys::DATA, from, to, false, PAGE_ROWS, PAGE_BYTES)?;
            let page = rows.iter().filter_map(|(_, value)| self.needed(value).transpose());
            each(&page.collect::<io::Result<Vec<Needed>>>()?)?;
            let Some((last, _)) = rows.pop() else { return Ok(()) };
            after = last;
        }
    }

    fn needed(&self, record: &[u8]) -> io::Result<Option<Needed>> {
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
        Ok(kept_blob(&row).map(|(id, blob)| Needed {
            name: name(id),
            blob: blob.clone(),
            created_ms,
            owner: self.tenant,
        }))
    }

    /// Decrypts the first chunk of a blob, given its first frame.
    fn decrypt(&self, Needed { name, blob, .. }: &Needed, frame: &[u8]) -> io::Result<()> {
        let id = blob.tenant_key.to_string();
        let record = self.space.get(keys::DATA, &keys::record(self.tenant, recordings::keys::TABLE, &id))?;
        let key = record.and_then(|record| TenantKey::from_record(&id, &decode::<Record>(&record).ok()?));
        let secret = match key {
            _ if name.is_archive() => FileRow::read(&*self.space, name.id)?.map(|row| row.key),
            None if !self.has_keys => return Ok(()),
            key => key.and_then(|key| key.unwrap_key(*name, blob)),
        };
        let chunk = &frame[..frame.len().min(SEALED_CHUNK_BYTES)];
        match secret
            .is_some_and(|secret| format::open_chunk(&ChunkKey::new(&secret), 0, blob.size, chunk.into()).is_ok())
        {
            true => Ok(()),
            false => Err(invalid("the tenant's restored keys cannot decrypt the blob")),
        }
    }
}

/// Reads the files of one pass.
pub(super) struct Reader<'a> {
    source: &'a Source,
    stored: Listing,
    /// The recipients of the last backup. Their file is tried even if it is not listed: a delete marker may hide it.
    last: Option<Tag>,
    files: Option<&'a dyn Files>,
}

impl Reader<'_> {
    /// Appends the plaintext of a single blob to `out`.
    pub(super) fn decrypt(
        source: &Source,
        last: Option<Tag>,
        needed: &Needed,
        secret: &keyring::Secret,
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        let folder = Folder(&source.catalog);
        let key = ChunkKey::new(secret);
        let start = out.len();
        let read = |from: (&str, Option<&str>)| {
            out.truncate(start);
            folder.read(&Entry::new(needed.name, &needed.blob), from, &*source.cipher, |frame| {
                frame.chunks(SEALED_CHUNK_BYTES).try_for_each(|chunk| {
                    let number = ((out.len() - start) / format::CHUNK_BYTES) as u64;
                    let opened = format::open_chunk(&key, number, needed.blob.size, chunk.into());
                    opened.map(|bytes| out.extend_from_slice(&bytes)).map_err(|_| invalid("blob is damaged"))
                })
            })
        };
        Self::try_single(source, last, needed.name, read)
    }

    fn try_single(
        source: &Source,
        last: Option<Tag>,
        name: BlobName,
        mut read: impl FnMut((&str, Option<&str>)) -> io::Result<()>,
    ) -> io::Result<()> {
        // Listing is slow and helps only after a change of recipients, so the first attempt does without it.
        let reader = |stored| Reader { source, stored, last, files: None };
        let slot = name.slot();
        let first = reader(Listing::default()).try_each(name, &mut read);
        first.or_else(|_| reader(Folder(&source.catalog).list(slot..=slot)?).try_each(name, &mut read))
    }

    fn restore(&self, bucket: &Bucket, needed: &Needed) -> io::Result<()> {
        let name = needed.name;
        if let Some(files) = self.files
            && files.open(name).map_err(local)?.is_some_and(|file| file.size() == sealed_size(needed.blob.size))
        {
            return Ok(());
        }
        self.try_each(name, |from| self.read(bucket, needed, from))
    }

    /// Tries each file of a blob, and its earlier versions. The error has the kind `NotFound` if there is none.
    fn try_each(&self, name: BlobName, mut read: impl FnMut((&str, Option<&str>)) -> io::Result<()>) -> io::Result<()> {
        let catalog = &self.source.catalog;
        let mut fault = io::Error::from(ErrorKind::NotFound);
        for tag in self.last.into_iter().chain(self.stored.tags(name).filter(|tag| Some(*tag) != self.last)) {
            let file = Folder(catalog).file(name, tag);
            let earlier = std::iter::once_with(|| catalog.store.versions(&file)).flatten().map(Some);
            for version in std::iter::once(None).chain(earlier) {
                match read((&file, version.as_deref())) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) if is_damage(&error) => fault = invalid(format!("{file}: {error}")),
                    done => return done,
                }
            }
        }
        Err(fault)
    }

    fn read(&self, bucket: &Bucket, needed: &Needed, from: (&str, Option<&str>)) -> io::Result<()> {
        let folder = Folder(&self.source.catalog);
        let cipher = &*self.source.cipher;
        let entry = Entry::new(needed.name, &needed.blob);
        let Some(files) = self.files else {
            let mut first = None;
            folder.read(&entry, from, cipher, |frame| {
                first.get_or_insert_with(|| frame.to_vec());
                Ok(())
            })?;
            return bucket.decrypt(needed, &first.unwrap_or_default());
        };
        let mut out = files.create(entry.name, Some(sealed_size(entry.size))).map_err(local)?;
        folder.read(&entry, from, cipher, |frame| out.write(frame).map_err(local))?;
        out.commit(true).map_err(local)
    }
}

impl Source {
    /// Returns a function that reads a file of the archive as nodes store it, if the backups have it.
    pub fn event_files(&self) -> anyhow::Result<impl Fn(&LostEventFile) -> anyhow::Result<Option<Vec<u8>>>> {
        let last = self.chain()?.last.recipients.map(Tag::from);
        Ok(move |file: &LostEventFile| self.event_file(file, last))
    }

    fn event_file(&self, file: &LostEventFile, last: Option<Tag>) -> anyhow::Result<Option<Vec<u8>>> {
        let name = BlobName::in_archive(Id::parse(&file.id).context("invalid file id")?);
        let entry = Entry { name, size: file.size_bytes, hash: blake3::Hash::from_hex(&file.hash)?.into() };
        let mut bytes = Vec::new();
        let read = Reader::try_single(self, last, name, |from| {
            bytes.clear();
            Folder(&self.catalog).read(&entry, from, &*self.cipher, |frame| bytes.write_all(frame))
        });
        match read {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(|()| Some(bytes)).context("cannot read the file from the backups"),
        }
    }
}

/// Wraps an error of the node's own disk, so that it is not mistaken for damage of the backups.
fn local(error: io::Error) -> io::Error {
    io::Error::other(format!("the recordings cannot be written: {error}; correct that, and run this again"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Identities;
    use crate::blob::tests::{blob, copy, tag};
    use crate::catalog::tests::written;
    use crate::cipher::tests::IDENTITY;
    use blobs::files::DiskFiles;
    use recordings::row::Blob;
    use storage::MemoryEngine;

    #[test]
    fn only_verified_blobs_are_written_from_whichever_file_is_intact_and_none_is_read_twice() {
        let folder = tempfile::tempdir().unwrap();
        let data = tempfile::tempdir().unwrap();
        let catalog = written(folder.path(), 0, &[]);
        let disk = DiskFiles::open(data.path(), Some(0)).unwrap();
        for (number, tag) in [(1, tag(1)), (2, tag(1)), (2, tag(2)), (3, tag(1))] {
            copy(&catalog, blob(number), tag).unwrap();
        }
        let path = |number| folder.path().join(Folder(&catalog).file(blob(number).0.name, tag(1)));
        [2, 3].into_iter().for_each(|number| _ = std::fs::copy(path(1), path(number)).unwrap());
        let cipher = Arc::new(Identities::parse(IDENTITY).unwrap());
        let defect = model::PlantedDefect::NONE;
        let source = Source { catalog: catalog.clone(), cipher, at_ms: None, defect };
        let stored = Folder(&catalog).list(0..=u8::MAX).unwrap();
        let reader = Reader { source: &source, stored, last: Some(tag(1)), files: Some(&disk) };
        let space = MemoryEngine::new().state_store("data", &KEYSPACES).unwrap();
        let name = blob(1).0.name;
        let bucket = Bucket { space, tenant: name.tenant, table: name.bucket, has_keys: true };
        let restore = |reader: &Reader<'_>, number| {
            let Entry { name, size, hash } = blob(number).0;
            let blob = Blob { size, hash, tenant_key: name.id, wrapped_key: Vec::new() };
            reader
                .restore(&bucket, &Needed { name, blob, created_ms: 0, owner: name.tenant })
                .map_err(|error| error.kind())
        };
        let outcomes = [1, 2, 3, 4].map(|number| restore(&reader, number));
        assert_eq!(outcomes, [Ok(()), Ok(()), Err(ErrorKind::InvalidData), Err(ErrorKind::NotFound)]);
        let content = |number| {
            let file = disk.open(blob(number).0.name).unwrap()?;
            Some(file.read_at(0, file.size() as usize).unwrap().freeze())
        };
        assert_eq!([1, 2, 3, 4].map(content), [Some(blob(1).1), Some(blob(2).1), None, None]);
        let checker = Reader { source: &source, stored: Listing::default(), last: Some(tag(1)), files: None };
        assert_eq!(restore(&checker, 1), Err(ErrorKind::InvalidData), "a test restore needs the tenant's key");
        std::fs::remove_file(path(1)).unwrap();
        assert_eq!(restore(&reader, 1), Ok(()));
    }
}
