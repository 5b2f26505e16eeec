//! The journals of reads on disk, which keep a read until the audit log has it. Each is a [`Buffer`], the pipeline's
//! queue of numbered records; `confirm(n)` removes those up to and including `n`.

use encryption::FileCipher;
use futures::future::BoxFuture;
use model::GroupId;
use pipeline::buffer::{Buffer, BufferConfig, BufferItem, OverflowPolicy, SyncPolicy};
use replica::audit_log::journal::{Journal, JournalStore};
use std::io;
use std::path::PathBuf;

/// The maximum size of a journal, in bytes.
const JOURNAL_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Journals in a folder.
pub struct DiskJournalStore {
    pub folder: PathBuf,
    /// The encryption of its files.
    pub cipher: FileCipher,
}

impl JournalStore for DiskJournalStore {
    fn open(&self, group: GroupId) -> io::Result<Box<dyn Journal>> {
        let config =
            BufferConfig { max_bytes: JOURNAL_BYTES_MAX, when_full: OverflowPolicy::Block, sync: SyncPolicy::System };
        let buffer = Buffer::open_with_cipher(&self.folder.join(group.get().to_string()), config, &self.cipher)?;
        let first_sequence = buffer.next_sequence() - buffer.unconfirmed_count();
        Ok(Box::new(DiskJournal { buffer, first_sequence }))
    }
}

struct DiskJournal {
    buffer: Buffer,
    /// The sequence number of the first record that was not removed.
    first_sequence: u64,
}

impl Journal for DiskJournal {
    fn records(&mut self) -> io::Result<Vec<Vec<u8>>> {
        self.buffer.rewind();
        let mut records = Vec::new();
        loop {
            match self.buffer.read()? {
                BufferItem::End => return Ok(records),
                BufferItem::Record { bytes, .. } => records.push(bytes),
                BufferItem::Damaged { bytes, records } => {
                    tracing::error!(bytes, records, "the audit log entries of some reads were damaged on the disk");
                }
            }
        }
    }

    fn append(&mut self, record: Vec<u8>) -> io::Result<()> {
        self.buffer.append(&[record]).map(|_| ()).map_err(io::Error::other)
    }

    fn sync(&mut self) -> BoxFuture<'static, io::Result<()>> {
        let tail = self.buffer.clone_tail_file();
        Box::pin(async { tokio::task::spawn_blocking(|| tail?.sync_data()).await? })
    }

    fn remove(&mut self, count: usize) -> io::Result<()> {
        self.first_sequence = self.first_sequence.saturating_add(count as u64).min(self.buffer.next_sequence());
        if self.first_sequence == 0 { Ok(()) } else { self.buffer.confirm(self.first_sequence - 1) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use replica::audit_log::journal::MemoryJournalStore;

    #[tokio::test]
    async fn journal_records_survive_reopening_until_removed() {
        let folder = tempfile::tempdir().unwrap();
        let disk = DiskJournalStore { folder: folder.path().into(), cipher: FileCipher::plain() };
        let memory = MemoryJournalStore::default();
        for journals in [&disk as &dyn JournalStore, &memory] {
            let open = || journals.open(GroupId::new(1)).unwrap();
            let mut journal = open();
            for record in [b"a", b"b", b"c"] {
                journal.append(record.to_vec()).unwrap();
            }
            journal.sync().await.unwrap();
            journal.remove(1).unwrap();
            drop(journal);
            assert_eq!(open().records().unwrap(), [b"b", b"c"]);
            open().remove(2).unwrap();
            let mut journal = open();
            assert!(journal.records().unwrap().is_empty());
            journal.append(b"d".to_vec()).unwrap();
            assert_eq!(open().records().unwrap(), [b"d"]);
            assert!(journals.open(GroupId::new(2)).unwrap().records().unwrap().is_empty());
        }
    }
}
