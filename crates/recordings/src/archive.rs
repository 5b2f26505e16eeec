//! The files of a region's archive of events. They are blobs like those of recordings, but stay in their region.
//!
//! So their rows are not records: they are the state of the leased task that writes the archive, in the home group,
//! which every node holds.
//!
//! Invariant: a commit's [`FileRow`]s, its [`JournalEntry`] and the new [`ArchiveHead`] are stored in one checkpoint of
//! that task, and [`store_file`] returns a row only after a majority of its nodes has stored the file.

mod restore;

use crate::copies::Copies;
use crate::error::Result;
use crate::row::Blob;
use blobs::format::Sealer;
use blobs::{BlobName, Id};
use bytes::Bytes;
use keyring::Secret;
use machine::command::RowUpdate;
use machine::keys;
use model::codec::{decode, encode};
use model::duration::MINUTE_MS;
use model::{NodeId, TenantId};
use replica::Node;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::path::Path;
use storage::StateStore;

/// The leased task that writes the archive.
pub const TASK: &str = "archive";
const HEAD: u8 = b'h';
const FILE: u8 = b'f';
const JOURNAL: u8 = b'j';
const SETTINGS: u8 = b's';

/// The last commit of the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The number of the commit.
    pub epoch: u64,
    /// The first sequence of each stream that is not in a file.
    pub next: BTreeMap<String, u64>,
    /// The time before which the logs had lost events; 0 if they had not.
    pub complete_since_ms: u64,
    /// The positions at which the region began to read. Earlier events come from the archives of its nodes.
    pub began: BTreeMap<String, u64>,
    /// The time before which the nodes' archives are incomplete; `None` until one of them is imported.
    pub inherited_since_ms: Option<u64>,
    /// The hours that begin before this time have become due for object storage.
    pub moved_before_ms: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FileRow {
    pub id: Id,
    /// The size of the plaintext.
    pub size: u64,
    /// The BLAKE3 hash of the blob.
    pub hash: [u8; 32],
    /// The only key of the blob, so deleting this row erases it.
    pub key: Secret,
    pub content: Content,
}

/// The events in a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Content {
    pub tenant: String,
    /// The hour, counted from 1970.
    pub hour: u64,
    /// Whether the events happened long before that hour.
    pub stray: bool,
    pub rows: u64,
    /// Their size in memory.
    pub decoded_bytes: u64,
}

/// The files that one commit has added and removed. Nodes follow these entries instead of reading all rows again.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Journal {
    pub at_ms: u64,
    pub added: Vec<Id>,
    pub removed: Vec<Id>,
}

/// The contents of a file's id, by which the file is checked without its row: a prefix of its hash, its number of
/// events, and the minute in which it was written.
pub struct Label(pub Id);

impl Label {
    const HASH_BYTES: usize = 8;

    fn id(hash: &[u8; 32], rows: u64, written_ms: u64) -> Id {
        let [rows, minute] = [rows, written_ms / MINUTE_MS].map(|number| u32::try_from(number).unwrap_or(u32::MAX));
        let bytes = [&hash[..Self::HASH_BYTES], &rows.to_be_bytes(), &minute.to_be_bytes()].concat();
        Id(bytes.try_into().expect("the parts have 16 bytes"))
    }

    fn fits(&self, hash: &[u8; 32]) -> bool {
        self.0.0[..Self::HASH_BYTES] == hash[..Self::HASH_BYTES]
    }

    const fn rows(&self) -> u64 {
        (u128::from_be_bytes(self.0.0) >> 32) as u32 as u64
    }

    pub const fn written_ms(&self) -> u64 {
        u128::from_be_bytes(self.0.0) as u32 as u64 * MINUTE_MS
    }
}

fn key(kind: u8, rest: &[u8]) -> Vec<u8> {
    [&[kind], rest].concat()
}

fn get<T: DeserializeOwned>(space: &dyn StateStore, key: &[u8]) -> io::Result<Option<T>> {
    let row = space.get(keys::AUXILIARY, &keys::task_row(TASK, key))?;
    row.map(|row| decode(&row).map_err(io::Error::other)).transpose()
}

/// Returns up to `limit` rows with a tag, starting at `from`, each with its key after the tag.
fn scan<T: DeserializeOwned>(
    space: &dyn StateStore,
    kind: u8,
    from: Bound<&[u8]>,
    limit: usize,
) -> io::Result<Vec<(Vec<u8>, T)>> {
    let first = keys::task_row(TASK, &[kind]);
    let end = keys::task_row(TASK, &[kind + 1]);
    let from = from.map(|rest| [&first, rest].concat());
    let rows = space.scan(keys::AUXILIARY, from.as_ref().map(Vec::as_slice), Bound::Excluded(&end), false, limit)?;
    let row =
        |(key, value): (Vec<u8>, Vec<u8>)| Ok((key[first.len()..].to_vec(), decode(&value).map_err(io::Error::other)?));
    rows.into_iter().map(row).collect()
}

impl Head {
    /// Returns `None` until the region has begun its archive.
    pub fn read(space: &dyn StateStore) -> io::Result<Option<Self>> {
        get(space, &[HEAD])
    }

    pub fn write(&self) -> RowUpdate {
        (vec![HEAD], Some(encode(self)))
    }

    /// Returns whether the archive has the events from before the region began it, as far as they still exist.
    pub const fn has_inherited(&self) -> bool {
        self.inherited_since_ms.is_some()
    }
}

impl FileRow {
    pub fn read(space: &dyn StateStore, id: Id) -> io::Result<Option<Self>> {
        get(space, &key(FILE, &id.0))
    }

    /// Returns some rows in the order of their ids, and so of their slots.
    pub fn page(space: &dyn StateStore, from: Bound<Id>, limit: usize) -> io::Result<Vec<Self>> {
        let from = if from == Bound::Unbounded { Bound::Included(Id::default()) } else { from };
        let rows = scan(space, FILE, from.as_ref().map(|id| &id.0[..]), limit)?;
        Ok(rows.into_iter().map(|(_, row)| row).collect())
    }

    /// Decodes a row of the keyspace of leased tasks, if it is that of a file.
    pub fn of_stored(stored_key: &[u8], value: &[u8]) -> io::Result<Option<Self>> {
        let is_file = stored_key.starts_with(&keys::task_row(TASK, &[FILE]));
        is_file.then(|| decode(value).map_err(io::Error::other)).transpose()
    }

    pub fn write(&self) -> RowUpdate {
        (key(FILE, &self.id.0), Some(encode(self)))
    }

    pub fn delete(id: Id) -> RowUpdate {
        (key(FILE, &id.0), None)
    }

    pub const fn name(&self) -> BlobName {
        BlobName::in_archive(self.id)
    }

    pub fn blob(&self) -> Blob {
        Blob::unkeyed(self.size, self.hash)
    }

    /// Returns the time from which its age counts.
    pub const fn since_ms(&self) -> u64 {
        self.content.hour * model::duration::HOUR_MS
    }

    /// Returns the tenant whose agreement says where the file may go.
    pub fn owner(&self, control: &machine::control::ControlState) -> TenantId {
        control.tenant_ids.get(&self.content.tenant).copied().unwrap_or(TenantId::PLATFORM)
    }
}

impl Journal {
    pub fn read(space: &dyn StateStore, epoch: u64) -> io::Result<Option<Self>> {
        get(space, &key(JOURNAL, &epoch.to_be_bytes()))
    }

    /// Returns the oldest entries with their epochs.
    pub fn oldest(space: &dyn StateStore, limit: usize) -> io::Result<Vec<(u64, Self)>> {
        Ok(numbered(scan(space, JOURNAL, Bound::Included(&[]), limit)?).collect())
    }

    pub fn write(&self, epoch: u64) -> RowUpdate {
        (key(JOURNAL, &epoch.to_be_bytes()), Some(encode(self)))
    }

    pub fn delete(epoch: u64) -> RowUpdate {
        (key(JOURNAL, &epoch.to_be_bytes()), None)
    }
}

/// Returns the settings that each node last had for the archive. They count while the node is down.
pub fn settings<T: DeserializeOwned>(space: &dyn StateStore) -> io::Result<BTreeMap<NodeId, T>> {
    let rows = numbered(scan(space, SETTINGS, Bound::Included(&[]), usize::MAX)?);
    Ok(rows.map(|(node, settings)| (NodeId::new(node), settings)).collect())
}

pub fn write_settings(node: NodeId, settings: Option<&impl Serialize>) -> RowUpdate {
    (key(SETTINGS, &node.get().to_be_bytes()), settings.map(encode))
}

fn numbered<T>(rows: Vec<(Vec<u8>, T)>) -> impl Iterator<Item = (u64, T)> {
    rows.into_iter().filter_map(|(key, row)| Some((u64::from_be_bytes(key.try_into().ok()?), row)))
}

/// Compares each file of the archive in a node's folder of blobs with its name, without the node and without keys.
/// Passes its path, its size, and the number of its events or an error to `on_file`. Blocks.
pub fn check(folder: &Path, mut each: impl FnMut(&Path, u64, io::Result<u64>)) -> io::Result<()> {
    let is_gone = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    for slot in 0..=u8::MAX {
        let files = match std::fs::read_dir(folder.join(format!("{slot:02x}"))) {
            Err(error) if is_gone(&error) => continue,
            files => files?,
        };
        for file in files {
            let path = file?.path();
            let name = path.file_name().and_then(|name| BlobName::parse(name.to_str()?));
            let Some(label) = name.filter(BlobName::is_archive).map(|name| Label(name.id)) else { continue };
            match std::fs::read(&path) {
                // It was deleted meanwhile, or is a stub.
                Err(error) if is_gone(&error) => {}
                Err(error) => each(&path, 0, Err(error)),
                Ok(bytes) => {
                    let rows = label.fits(blake3::hash(&bytes).as_bytes()).then(|| label.rows());
                    let changed = || io::Error::other("its bytes are not those its name was made of");
                    each(&path, bytes.len() as u64, rows.ok_or_else(changed));
                }
            }
        }
    }
    Ok(())
}

/// Stores a file of the archive on a majority of its nodes. It is removed again unless its row is committed soon.
pub async fn store(node: &Node, copies: &Copies, content: Content, plaintext: Bytes) -> Result<FileRow> {
    let key = Secret::generate(&*node.world.entropy);
    let size = plaintext.len() as u64;
    let mut sealer = Sealer::new(&key);
    let seal = move || {
        let mut rest = &plaintext[..];
        let mut frames = Vec::from_iter(std::iter::from_fn(|| sealer.push(&mut rest)));
        let (last, hash) = sealer.finish();
        frames.push(last);
        (frames, hash)
    };
    let (frames, hash) = replica::wait::run_blocking(seal).await?;
    let row = FileRow { id: Label::id(&hash, content.rows, node.now_ms()), size, hash, key, content };
    let mut writer = copies.create(row.name(), Some(blobs::format::sealed_size(size))).await?;
    for frame in frames {
        writer.write(frame).await?;
    }
    writer.finish().await.map(|()| row)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_has_the_hash_the_events_and_the_minute_of_its_file() {
        let label = Label(Label::id(&[7; 32], 50_000, 1_795_467_659_999));
        assert_eq!((label.rows(), label.written_ms()), (50_000, 1_795_467_600_000));
        assert!(label.fits(&[7; 32]) && !label.fits(&[8; 32]));
    }
}
