//! Parquet files for other systems: events by tenant and hour, with the archive's columns.
//!
//! The functions here do no I/O. The same rows give the same names and bytes, so a repeated export overwrites its own
//! files. Each row has the id of its event, which reveals duplicates in other files.

use crate::ArchiveError;
use crate::layout::{FileName, Partition, is_valid_tenant_name};
use crate::row::{self, ArchiveEntry};
use crate::write::{self, CompressionLevel};
use arrow_array::builder::StringBuilder;
use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::{DataType, Field, Schema, SchemaRef};
use bytes::Bytes;
use encryption::FileCipher;
use events::source::text;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, LazyLock};

/// The column for the raw line. It is filled only if the caller sets `with_raw_lines`.
const RAW_COLUMN: &str = "raw";
/// The column with the event's id.
const UID_COLUMN: &str = "uid";
/// The column with the tenant, and its name in exported files. Tools that read a table by its folders take `tenant`
/// from the folder's name and reject a column of the same name.
const TENANT_COLUMN_NAMES: [&str; 2] = ["tenant", "tenant_name"];

/// An event to export.
#[derive(Clone, Debug)]
pub struct ExportRow {
    /// The event and its tenant.
    pub entry: ArchiveEntry,
    /// The raw line, if it is still available.
    pub line: Option<Bytes>,
}

/// An exported file.
#[derive(Clone, Debug, PartialEq)]
pub struct ExportFile {
    /// The path, with `/` between its parts.
    pub path: String,
    pub bytes: Bytes,
}

static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
    let schema = row::schema();
    let without_raw = schema.fields().iter().filter(|field| field.name() != RAW_COLUMN);
    let rename_tenant = |field: &Arc<Field>| match field.name() == TENANT_COLUMN_NAMES[0] {
        true => Arc::new(field.as_ref().clone().with_name(TENANT_COLUMN_NAMES[1])),
        false => Arc::clone(field),
    };
    let mut fields: Vec<_> = without_raw.map(rename_tenant).collect();
    fields.extend(
        [Field::new(UID_COLUMN, DataType::Utf8, false), Field::new(RAW_COLUMN, DataType::Utf8, true)].map(Arc::new),
    );
    Arc::new(Schema::new(fields))
});

/// Whether events of this tenant can be exported: its name must be a valid folder name.
pub fn is_exportable_tenant(tenant: &str) -> bool {
    is_valid_tenant_name(tenant)
}

/// Converts rows into files, one for each tenant and hour, with or without raw lines. Events that happened long before
/// their receipt get separate files.
///
/// # Errors
/// Fails if rows cannot be written as Parquet.
pub fn encode_files(rows: &[ExportRow], with_raw_lines: bool) -> Result<Vec<ExportFile>, ArchiveError> {
    let mut partitions: BTreeMap<(Partition, bool), Vec<&ExportRow>> = BTreeMap::new();
    for row in rows {
        let key = Partition::for_event(&row.entry.tenant, row.entry.time_ms(), row.entry.event.received_ms);
        partitions.entry(key).or_default().push(row);
    }
    let files = partitions.into_iter().map(|((partition, stray), mut rows)| {
        rows.sort_by_key(|row| (row.entry.time_ms(), row.entry.event.id));
        encode_file(&partition, stray, &rows, with_raw_lines)
    });
    files.collect()
}

fn encode_file(
    partition: &Partition,
    stray: bool,
    rows: &[&ExportRow],
    with_raw_lines: bool,
) -> Result<ExportFile, ArchiveError> {
    let bytes: Bytes =
        write::encode_file(&partition.tenant, CompressionLevel::Compact, [to_batch(rows, with_raw_lines)])?.into();
    let first_ms = rows.first().map_or(0, |row| row.entry.time_ms());
    let stray = if stray { "stray-" } else { "" };
    let hash = FileName::short_hash(&blake3::hash(&bytes));
    let name = format!("{stray}{first_ms:013}-{}-{hash}.parquet", rows.len());
    let path = partition.folder(Path::new(""), &FileCipher::plain()).join(name).to_string_lossy().into_owned();
    Ok(ExportFile { path, bytes })
}

fn to_batch(rows: &[&ExportRow], with_raw_lines: bool) -> RecordBatch {
    let archive_batch = row::entries_to_batch(rows.iter().map(|row| &row.entry));
    let mut uid = StringBuilder::new();
    let mut raw = StringBuilder::new();
    for row in rows {
        uid.append_value(row.entry.event.id.to_string());
        raw.append_option(row.line.as_ref().filter(|_| with_raw_lines).map(|line| text::decode_line(line)));
    }
    let archive_schema = archive_batch.schema();
    let without_raw =
        archive_schema.fields().iter().zip(archive_batch.columns()).filter(|(field, _)| field.name() != RAW_COLUMN);
    let mut columns: Vec<ArrayRef> = without_raw.map(|(_, column)| Arc::clone(column)).collect();
    columns.extend([Arc::new(uid.finish()) as ArrayRef, Arc::new(raw.finish())]);
    RecordBatch::try_new(Arc::clone(&SCHEMA), columns).expect("the columns are built from the same lists as the schema")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::tests::entry;
    use arrow_array::Array as _;
    use arrow_array::cast::AsArray as _;
    use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

    use model::duration::HOUR_MS;
    const NOW_MS: u64 = 1_795_467_600_000;

    fn row(tenant: &str, sequence: u64, time_ms: u64) -> ExportRow {
        let line = format!(r#"{{"time":{time_ms},"user":{{"name":"Ann"}},"n":{sequence}}}"#);
        let entry = entry(tenant, sequence, time_ms, &line);
        let line = Some(entry.event.raw.clone());
        ExportRow { entry, line }
    }

    fn first_batch(file: &ExportFile) -> RecordBatch {
        let reader = ParquetRecordBatchReaderBuilder::try_new(file.bytes.clone()).unwrap().build().unwrap();
        reader.map(Result::unwrap).next().unwrap()
    }

    #[test]
    fn parquet_export_is_split_by_tenant_and_hour() {
        let mut rows = vec![
            row("acme", 2, NOW_MS + 1),
            row("bolt", 1, NOW_MS),
            row("acme", 1, NOW_MS),
            row("acme", 3, NOW_MS + HOUR_MS),
        ];
        let files = encode_files(&rows, false).unwrap();
        let folders: Vec<_> = files.iter().map(|file| file.path.rsplit_once('/').unwrap().0).collect();
        assert_eq!(
            folders,
            [
                "tenant=acme/day=2026-11-23/hour=21",
                "tenant=acme/day=2026-11-23/hour=22",
                "tenant=bolt/day=2026-11-23/hour=21"
            ]
        );
        rows.reverse();
        assert_eq!(encode_files(&rows, false).unwrap(), files);
        let first = first_batch(&files[0]);
        let column = |name: &str| first.column_by_name(name).unwrap().as_string::<i32>().clone();
        assert_eq!((column("user_name").value(0), column("tenant_name").value(1)), ("ann", "acme"));
        assert_eq!(column("uid").value(0), row("acme", 1, NOW_MS).entry.event.id.to_string());
        for folder in Path::new(&files[0].path).parent().unwrap().iter() {
            let (name, _) = folder.to_str().unwrap().split_once('=').unwrap();
            assert_eq!(first.column_by_name(name), None, "{name} is both a folder key and a column");
        }
    }

    #[test]
    fn raw_lines_are_exported_only_on_request() {
        let rows = [ExportRow { line: None, ..row("acme", 1, NOW_MS) }, row("acme", 2, NOW_MS + 1)];
        for with_raw_lines in [false, true] {
            let batch = first_batch(&encode_files(&rows, with_raw_lines).unwrap()[0]);
            let raw = batch.column_by_name("raw").unwrap().as_string::<i32>();
            assert!(raw.is_null(0) && raw.is_null(1) != with_raw_lines);
        }
    }
}
