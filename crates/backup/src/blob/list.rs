//! The lists of a backup's blobs. They are segments without encryption, because nodes have to read them.
//!
//! Invariant: a list reveals no more than a [`BlobEntry`]: each row's key is the blob's name, and its value is the size
//! and hash.

use super::file::{BlobEntry, live_blob};
use crate::cipher::{Decrypt, Encrypt};
use crate::invalid_data;
use crate::segment::{Segment, SegmentReader, SegmentWriter};
use crate::store::{BackupStore, Download, Upload};
use blobs::{BlobName, Id};
use machine::control::ControlState;
use machine::keys;
use model::codec::{decode, encode};
use model::{Record, TableId, TenantId};
use recordings::archive::FileRow;
use recordings::row::Row;
use replication::Change;
use std::io;
use storage::batch::{Update, Write};

struct NoEncryption;

impl Encrypt for NoEncryption {
    fn encrypt(&self, to: Box<dyn Upload>) -> io::Result<Box<dyn Upload>> {
        Ok(to)
    }
}

impl Decrypt for NoEncryption {
    fn decrypt(&self, from: Download) -> io::Result<Download> {
        Ok(from)
    }
}

/// Writes a list. The file is created with the first entry, so that a part without blobs has none.
pub(crate) struct BlobListWriter<'a> {
    store: &'a dyn BackupStore,
    file_name: &'a dyn Fn() -> String,
    writer: Option<SegmentWriter>,
}

impl<'a> BlobListWriter<'a> {
    pub(crate) fn new(store: &'a dyn BackupStore, file_name: &'a dyn Fn() -> String) -> Self {
        Self { store, file_name, writer: None }
    }

    pub(crate) fn push(&mut self, entry: &BlobEntry) -> io::Result<()> {
        if self.writer.is_none() {
            self.writer = Some(SegmentWriter::create(self.store, (self.file_name)(), &NoEncryption)?);
        }
        let key = entry.name.to_string();
        let value = encode(&(entry.size, entry.hash));
        self.writer.as_mut().expect("the writer was just created").push((
            keys::DATA,
            key.as_bytes(),
            Update::Put(&value),
        ))
    }

    /// Adds the blobs that a row of a data group's segment references. The row may be a record, a file of the archive,
    /// or a change.
    pub(crate) fn push_row(&mut self, control: &ControlState, (keyspace, key, value): Write<'_>) -> io::Result<()> {
        let Some(value) = value.value() else { return Ok(()) };
        if keyspace == keys::DATA {
            let (tenant, table, key) = keys::parse_record(key);
            if let Some(name) = blob_name(control, tenant, table, key) {
                let record: Record = decode(value).map_err(invalid_data)?;
                self.push_blob(name, Row::from_record(&record).ok().filter(|_| record.exists()))?;
            }
        } else if keyspace == keys::AUXILIARY {
            FileRow::from_stored(key, value)?
                .map_or(Ok(()), |row| self.push(&BlobEntry::new(row.blob_name(), &row.blob())))?;
        } else if keyspace == keys::CHANGE {
            let change: Change = decode(value).map_err(invalid_data)?;
            for op in change.body().into_iter().flat_map(|body| &body.ops) {
                if let Some(name) = blob_name(control, change.header.tenant, op.table, &op.key) {
                    self.push_blob(name, Row::from_op(op))?;
                }
            }
        }
        Ok(())
    }

    fn push_blob(&mut self, name: BlobName, row: Option<Row>) -> io::Result<()> {
        match row.as_ref().and_then(live_blob) {
            Some((id, blob)) if id == name.id => self.push(&BlobEntry::new(name, blob)),
            _ => Ok(()),
        }
    }

    pub(crate) fn finish(self) -> io::Result<Option<Segment>> {
        self.writer.map(SegmentWriter::finish).transpose()
    }
}

/// Returns the name that a record's blob would have. An unknown table may be a bucket: the control plane can lag.
fn blob_name(control: &ControlState, tenant: TenantId, table: TableId, key: &str) -> Option<BlobName> {
    let id = Id::parse(key).filter(|_| tenant != TenantId::PLATFORM)?;
    let known_table = control.all_tables(tenant).find(|known_table| known_table.id == table);
    known_table.is_none_or(model::Table::is_bucket).then_some(BlobName { id, tenant, bucket: table })
}

/// Calls `visit` for each entry of a list. The entries must not be trusted unless this succeeds.
pub(super) fn read(file: Download, list: &Segment, visit: &mut impl FnMut(BlobEntry)) -> io::Result<()> {
    let mut reader = SegmentReader::open(file, list, &NoEncryption)?;
    while let Some(batch) = reader.next_batch()? {
        for (_, key, value) in batch.writes() {
            let name = str::from_utf8(key).ok().and_then(BlobName::parse);
            let parsed = name.zip(value.value().and_then(|value| decode::<(u64, [u8; 32])>(value).ok()));
            let (name, (size, hash)) = parsed.ok_or_else(|| invalid_data(format!("{}: not a blob list", list.file)))?;
            visit(BlobEntry { name, size, hash });
        }
    }
    Ok(())
}
