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
const HEAD_TAG: u8 = b'h';
const FILE_TAG: u8 = b'f';
const JOURNAL_TAG: u8 = b'j';
const SETTINGS_TAG: u8 = b's';

/// The last commit of the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveHead {
    /// The number of the commit.
    pub epoch: u64,
    /// The first sequence of each stream that is not in a file.
    pub next_sequences: BTreeMap<String, u64>,
    /// The time before which the logs had lost events; 0 if they had not.
    pub complete_since_ms: u64,
    /// The positions at which the region began to read. Earlier events come from the archives of its nodes.
    pub start_sequences: BTreeMap<String, u64>,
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
    pub content: FileSummary,
}

/// The events in a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FileSummary {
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
pub struct JournalEntry {
    pub at_ms: u64,
    pub added: Vec<Id>,
    pub removed: Vec<Id>,
}

/// The fields that are encoded in a file's id: a prefix of its hash, its number of events, and the minute in which it
/// was written. They allow the file to be checked without its row.
pub struct FileLabel(pub Id);

impl FileLabel {
    const HASH_BYTES: usize = 8;

    fn encode(hash: &[u8; 32], rows: u64, written_ms: u64) -> Id {
        let [rows, minute] = [rows, written_ms / MINUTE_MS].map(|number| u32::try_from(number).unwrap_or(u32::MAX));
        let bytes = [&hash[..Self::HASH_BYTES], &rows.to_be_bytes(), &minute.to_be_bytes()].concat();
        Id(bytes.try_into().expect("the parts have 16 bytes"))
    }

    fn matches_hash(&self, hash: &[u8; 32]) -> bool {
        self.0.0[..Self::HASH_BYTES] == hash[..Self::HASH_BYTES]
    }

    const fn rows(&self) -> u64 {
        (u128::from_be_bytes(self.0.0) >> 32) as u32 as u64
    }

    pub const fn written_ms(&self) -> u64 {
        u128::from_be_bytes(self.0.0) as u32 as u64 * MINUTE_MS
    }
}

fn row_key(tag: u8, rest: &[u8]) -> Vec<u8> {
    [&[tag], rest].concat()
}

fn read_row<T: DeserializeOwned>(state_store: &dyn StateStore, key: &[u8]) -> io::Result<Option<T>> {
    let row = state_store.get(keys::AUXILIARY, &keys::task_row(TASK, key))?;
    row.map(|row| decode(&row).map_err(io::Error::other)).transpose()
}

/// Returns up to `limit` rows with a tag, starting at `from`, each with its key after the tag.
fn scan_rows<T: DeserializeOwned>(
    state_store: &dyn StateStore,
    tag: u8,
    from: Bound<&[u8]>,
    limit: usize,
) -> io::Result<Vec<(Vec<u8>, T)>> {
    let prefix = keys::task_row(TASK, &[tag]);
    let end = keys::task_row(TASK, &[tag + 1]);
    let from = from.map(|rest| [&prefix, rest].concat());
    let rows =
        state_store.scan(keys::AUXILIARY, from.as_ref().map(Vec::as_slice), Bound::Excluded(&end), false, limit)?;
    let decode_row = |(key, value): (Vec<u8>, Vec<u8>)| {
        Ok((key[prefix.len()..].to_vec(), decode(&value).map_err(io::Error::other)?))
    };
    rows.into_iter().map(decode_row).collect()
}

impl ArchiveHead {
    /// Returns `None` until the region has begun its archive.
    pub fn read(state_store: &dyn StateStore) -> io::Result<Option<Self>> {
        read_row(state_store, &[HEAD_TAG])
    }

    pub fn to_row(&self) -> RowUpdate {
        (vec![HEAD_TAG], Some(encode(self)))
    }

    /// Returns whether the archive has the events from before the region began it, as far as they still exist.
    pub const fn has_imported_node_archives(&self) -> bool {
        self.inherited_since_ms.is_some()
    }
}

impl FileRow {
    pub fn read(state_store: &dyn StateStore, id: Id) -> io::Result<Option<Self>> {
        read_row(state_store, &row_key(FILE_TAG, &id.0))
    }

    /// Returns some rows in the order of their ids, and so of their slots.
    pub fn read_page(state_store: &dyn StateStore, from: Bound<Id>, limit: usize) -> io::Result<Vec<Self>> {
        let from = if from == Bound::Unbounded { Bound::Included(Id::default()) } else { from };
        let rows = scan_rows(state_store, FILE_TAG, from.as_ref().map(|id| &id.0[..]), limit)?;
        Ok(rows.into_iter().map(|(_, row)| row).collect())
    }

    /// Decodes a row from the keyspace of leased tasks. Returns `None` unless it is the row of an archive file.
    pub fn from_stored(stored_key: &[u8], value: &[u8]) -> io::Result<Option<Self>> {
        let is_file = stored_key.starts_with(&keys::task_row(TASK, &[FILE_TAG]));
        is_file.then(|| decode(value).map_err(io::Error::other)).transpose()
    }

    pub fn to_row(&self) -> RowUpdate {
        (row_key(FILE_TAG, &self.id.0), Some(encode(self)))
    }

    pub fn deletion_row(id: Id) -> RowUpdate {
        (row_key(FILE_TAG, &id.0), None)
    }

    pub const fn blob_name(&self) -> BlobName {
        BlobName::in_archive(self.id)
    }

    pub fn blob(&self) -> Blob {
        Blob::without_key(self.size, self.hash)
    }

    /// Returns the time from which its age counts.
    pub const fn hour_start_ms(&self) -> u64 {
        self.content.hour * model::duration::HOUR_MS
    }

    /// Returns the tenant whose agreement says where the file may go.
    pub fn owner(&self, control: &machine::control::ControlState) -> TenantId {
        control.tenant_ids.get(&self.content.tenant).copied().unwrap_or(TenantId::PLATFORM)
    }
}

impl JournalEntry {
    pub fn read(state_store: &dyn StateStore, epoch: u64) -> io::Result<Option<Self>> {
        read_row(state_store, &row_key(JOURNAL_TAG, &epoch.to_be_bytes()))
    }

    /// Returns the oldest entries with their epochs.
    pub fn read_oldest(state_store: &dyn StateStore, limit: usize) -> io::Result<Vec<(u64, Self)>> {
        Ok(with_numeric_keys(scan_rows(state_store, JOURNAL_TAG, Bound::Included(&[]), limit)?).collect())
    }

    pub fn to_row(&self, epoch: u64) -> RowUpdate {
        (row_key(JOURNAL_TAG, &epoch.to_be_bytes()), Some(encode(self)))
    }

    pub fn deletion_row(epoch: u64) -> RowUpdate {
        (row_key(JOURNAL_TAG, &epoch.to_be_bytes()), None)
    }
}

/// Returns the settings that each node last had for the archive. They count while the node is down.
pub fn read_settings<T: DeserializeOwned>(state_store: &dyn StateStore) -> io::Result<BTreeMap<NodeId, T>> {
    let rows = with_numeric_keys(scan_rows(state_store, SETTINGS_TAG, Bound::Included(&[]), usize::MAX)?);
    Ok(rows.map(|(node, settings)| (NodeId::new(node), settings)).collect())
}

pub fn settings_row(node: NodeId, settings: Option<&impl Serialize>) -> RowUpdate {
    (row_key(SETTINGS_TAG, &node.get().to_be_bytes()), settings.map(encode))
}

fn with_numeric_keys<T>(rows: Vec<(Vec<u8>, T)>) -> impl Iterator<Item = (u64, T)> {
    rows.into_iter().filter_map(|(key, row)| Some((u64::from_be_bytes(key.try_into().ok()?), row)))
}

/// Compares each file of the archive in a node's folder of blobs with its name, without the node and without keys.
/// Passes its path, its size, and the number of its events or an error to `on_file`. Blocks.
pub fn verify_files(folder: &Path, mut on_file: impl FnMut(&Path, u64, io::Result<u64>)) -> io::Result<()> {
    let is_not_found = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    for slot in 0..=u8::MAX {
        let files = match std::fs::read_dir(folder.join(format!("{slot:02x}"))) {
            Err(error) if is_not_found(&error) => continue,
            files => files?,
        };
        for file in files {
            let path = file?.path();
            let name = path.file_name().and_then(|name| BlobName::parse(name.to_str()?));
            let Some(label) = name.filter(BlobName::is_archive).map(|name| FileLabel(name.id)) else { continue };
            match std::fs::read(&path) {
                // It was deleted meanwhile, or is a stub.
                Err(error) if is_not_found(&error) => {}
                Err(error) => on_file(&path, 0, Err(error)),
                Ok(bytes) => {
                    let rows = label.matches_hash(blake3::hash(&bytes).as_bytes()).then(|| label.rows());
                    let mismatch = || io::Error::other("its bytes are not those its name was made of");
                    on_file(&path, bytes.len() as u64, rows.ok_or_else(mismatch));
                }
            }
        }
    }
    Ok(())
}

/// Stores a file of the archive on a majority of its nodes. It is removed again unless its row is committed soon.
pub async fn store_file(node: &Node, copies: &Copies, content: FileSummary, plaintext: Bytes) -> Result<FileRow> {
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
    let row = FileRow { id: FileLabel::encode(&hash, content.rows, node.now_ms()), size, hash, key, content };
    let mut writer = copies.create(row.blob_name(), Some(blobs::format::sealed_size(size))).await?;
    for frame in frames {
        writer.write(frame).await?;
    }
    writer.finish().await.map(|()| row)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_file_id_encodes_hash_event_count_and_time() {
        let label = FileLabel(FileLabel::encode(&[7; 32], 50_000, 1_795_467_659_999));
        assert_eq!((label.rows(), label.written_ms()), (50_000, 1_795_467_600_000));
        assert!(label.matches_hash(&[7; 32]) && !label.matches_hash(&[8; 32]));
    }
}
