//! Writes sorted rows as Parquet bytes. The same rows give the same bytes.

use crate::ArchiveError;
use crate::row::{BLOOM_COLUMNS, LARGE_COLUMNS, schema};
use arrow_array::RecordBatch;
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::file::metadata::{KeyValue, ParquetMetaData};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::ColumnPath;
use std::sync::Arc;

/// The number of events in a row group, the unit that a statistic or bloom filter can exclude.
const GROUP_ROWS: usize = 32_768;
/// The size of a page before it is compressed: small enough for the processor's cache.
const PAGE_BYTES: usize = 192 << 10;
/// The footer's key for the tenant that owns the events. A file moved to another tenant's folder is refused.
pub(crate) const TENANT_KEY: &str = "holdfast.tenant";
/// The false positive rate of bloom filters.
const BLOOM_FALSE_POSITIVE_RATE: f64 = 0.01;
/// The columns whose values mostly rise by small steps, so that differences are shorter than a dictionary.
const DELTA_COLUMNS: [&str; 3] = ["time", "received", "sequence"];

/// The compression level of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CompressionLevel {
    /// For new events, most of whose files are merged with others soon.
    Fast,
    /// For files that stay. A higher level takes twice the time and saves only a few percent.
    Compact,
}

fn properties(tenant: &str, compression: CompressionLevel) -> WriterProperties {
    let level = match compression {
        CompressionLevel::Fast => 1,
        CompressionLevel::Compact => 3,
    };
    let level = ZstdLevel::try_new(level).expect("valid zstd level");
    let mut properties = WriterProperties::builder()
        .set_created_by("holdfast".into())
        .set_compression(Compression::ZSTD(level))
        .set_max_row_group_row_count(Some(GROUP_ROWS))
        .set_data_page_size_limit(PAGE_BYTES)
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_key_value_metadata(Some(vec![KeyValue::new(TENANT_KEY.to_owned(), tenant.to_owned())]));
    for column in LARGE_COLUMNS {
        let column = ColumnPath::from(column);
        properties = properties
            // Without a dictionary the sizes in the footer equal those in memory, so readers can limit their batches.
            .set_column_dictionary_enabled(column.clone(), false)
            .set_column_statistics_enabled(column, EnabledStatistics::None);
    }
    for column in DELTA_COLUMNS {
        let column = ColumnPath::from(column);
        properties = properties
            .set_column_dictionary_enabled(column.clone(), false)
            .set_column_encoding(column, Encoding::DELTA_BINARY_PACKED);
    }
    for column in BLOOM_COLUMNS {
        let column = ColumnPath::from(column);
        properties = properties
            .set_column_bloom_filter_enabled(column.clone(), true)
            .set_column_bloom_filter_fpp(column, BLOOM_FALSE_POSITIVE_RATE);
    }
    properties.build()
}

/// Returns the approximate size of a file's rows in memory, in bytes.
pub(crate) fn decoded_bytes(footer: &ParquetMetaData) -> u64 {
    let sizes = footer.row_groups().iter().map(|group| u64::try_from(group.total_byte_size()).unwrap_or(u64::MAX));
    sizes.fold(0, u64::saturating_add)
}

/// Returns the bytes of a file with these rows, which all have the same columns.
pub(crate) fn encode_file(
    tenant: &Arc<str>,
    compression: CompressionLevel,
    rows: impl IntoIterator<Item = RecordBatch>,
) -> Result<Vec<u8>, ArchiveError> {
    let write_error = |error: parquet::errors::ParquetError| ArchiveError::Broken {
        path: format!("tenant={tenant}"),
        reason: format!("rows cannot be written: {error}"),
    };
    let mut rows = rows.into_iter().peekable();
    let columns = rows.peek().map_or_else(schema, RecordBatch::schema);
    let mut writer =
        ArrowWriter::try_new(Vec::new(), columns, Some(properties(tenant, compression))).map_err(write_error)?;
    rows.try_for_each(|batch| writer.write(&batch)).map_err(write_error)?;
    writer.into_inner().map_err(write_error)
}
