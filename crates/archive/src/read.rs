//! Reads files. Statistics and bloom filters exclude row groups without matching rows. A broken file gives an error,
//! whatever its bytes are.

use crate::ArchiveError;
use crate::descriptor::Descriptor;
use crate::file::FileEntry;
use crate::row::{fill_audit_fields, schema};
use crate::write::{self, TENANT_KEY};
use arrow_array::{ArrayRef, BooleanArray, RecordBatch, UInt64Array};
use arrow_schema::ArrowError;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::statistics::StatisticsConverter;
use parquet::arrow::arrow_reader::{
    ArrowPredicateFn, ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader,
    ParquetRecordBatchReaderBuilder, RowFilter,
};
use parquet::file::metadata::RowGroupMetaData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

const BATCH_ROWS_MAX: usize = 8192;
/// The intended memory of a batch, in bytes.
const BATCH_BYTES: usize = 16 << 20;
/// The smallest number of rows in a batch, used when rows are large.
const BATCH_ROWS_MIN: usize = 16;

/// A row filter that is pushed down into the reading of files.
pub trait Predicate: Send + Sync {
    /// Returns the indexes of the columns that the selection needs, in order.
    fn columns(&self) -> &[usize];
    /// Returns which rows match, for a batch that has only these columns.
    fn evaluate(&self, batch: &RecordBatch) -> Result<BooleanArray, ArrowError>;
    /// Returns for each row group whether it may hold matching rows.
    fn prune(&self, groups: &Statistics<'_>) -> Result<Vec<bool>, ArrowError>;
}

/// An open file with its verified footer.
pub struct FileReader {
    file: Descriptor,
    metadata: ArrowReaderMetadata,
    name: String,
}

/// Runs the Parquet decoder. Turns its errors and panics into [`ArchiveError::Broken`] for the file `name`.
pub(crate) fn guard_decoder<T, E: std::fmt::Display>(
    name: &str,
    work: impl FnOnce() -> Result<T, E>,
) -> Result<T, ArchiveError> {
    let broken = |reason: String| ArchiveError::Broken { path: name.to_owned(), reason };
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(Ok(value)) => Ok(value),
        // The decoder prefixes I/O errors with this word.
        Ok(Err(error)) => Err(broken(error.to_string().replace("External: ", ""))),
        Err(_) => Err(broken("invalid Parquet data".into())),
    }
}

/// Like [`guard_decoder`], for work that reads a file. The decoder does not tell damage from a file that cannot be reached.
fn guard_read<T, E: std::fmt::Display>(
    file: &Descriptor,
    name: &str,
    work: impl FnOnce() -> Result<T, E>,
) -> Result<T, ArchiveError> {
    guard_decoder(name, work).map_err(|broken| file.fetch_error().map_or(broken, ArchiveError::Unavailable))
}

impl FileReader {
    /// Opens a file, reads its footer and checks that it fits the file's folder and name.
    pub fn open(entry: &FileEntry) -> Result<Self, ArchiveError> {
        let name = entry.path.display().to_string();
        let file = entry.open()?;
        let metadata = guard_read(&file, &name, || ArrowReaderMetadata::load(&file, ArrowReaderOptions::new()))?;
        let broken = |reason: &str| Err(ArchiveError::Broken { path: name.clone(), reason: reason.into() });
        let footer = metadata.metadata().file_metadata();
        let pairs = footer.key_value_metadata().into_iter().flatten();
        let tenant = pairs.filter(|pair| pair.key == TENANT_KEY).find_map(|pair| pair.value.as_deref());
        if tenant != Some(entry.partition.tenant.as_ref()) {
            return broken("its footer names another tenant than its folder");
        }
        if metadata.schema().fields() != schema().fields() {
            return broken("it has other columns than this program writes");
        }
        if u64::try_from(footer.num_rows()) != Ok(entry.name.rows) {
            return broken("the event counts in its footer and its name differ");
        }
        Ok(Self { file, metadata, name })
    }

    /// Returns the row groups that may hold matching rows.
    pub fn row_groups(&self, filter: Option<&dyn Predicate>) -> Result<Vec<usize>, ArchiveError> {
        let groups = 0..self.metadata.metadata().num_row_groups();
        let Some(filter) = filter else { return Ok(groups.collect()) };
        let may_match = guard_decoder(&self.name, || filter.prune(&Statistics { reader: self }))?;
        Ok(groups.zip(may_match).filter_map(|(group, may_match)| may_match.then_some(group)).collect())
    }

    pub fn row_count(&self, group: usize) -> u64 {
        u64::try_from(self.metadata.metadata().row_group(group).num_rows()).unwrap_or(0)
    }

    /// Returns the approximate size of all rows in memory, in bytes.
    pub(crate) fn size_bytes(&self) -> u64 {
        write::decoded_bytes(self.metadata.metadata())
    }

    fn builder(&self) -> ParquetRecordBatchReaderBuilder<Descriptor> {
        ParquetRecordBatchReaderBuilder::new_with_metadata(self.file.clone(), self.metadata.clone())
    }

    /// Reads some columns of the matching rows of one row group.
    pub fn read(
        &self,
        group: usize,
        columns: &[usize],
        filter: Option<Arc<dyn Predicate>>,
    ) -> Result<Batches, ArchiveError> {
        let mut batches = self.read_stored(group, &with_raw_column(columns), filter)?;
        batches.column_count = Some(columns.len());
        Ok(batches)
    }

    /// Reads some columns of all rows, as they are stored.
    pub(crate) fn read_all(&self, columns: &[usize]) -> Result<Vec<RecordBatch>, ArchiveError> {
        let mut batches = Vec::new();
        for group in self.row_groups(None)? {
            batches.extend(self.read_stored(group, columns, None)?.collect::<Result<Vec<_>, _>>()?);
        }
        Ok(batches)
    }

    /// Like [`Self::read`], but does not fill in the `fields` that audit log entries omit.
    pub(crate) fn read_stored(
        &self,
        group: usize,
        columns: &[usize],
        filter: Option<Arc<dyn Predicate>>,
    ) -> Result<Batches, ArchiveError> {
        let group_metadata = self.metadata.metadata().row_group(group);
        let size_bytes = usize::try_from(group_metadata.total_byte_size()).unwrap_or(usize::MAX);
        let row_bytes = (size_bytes / usize::try_from(group_metadata.num_rows()).unwrap_or(0).max(1)).max(1);
        let parquet = self.metadata.parquet_schema();
        let mut builder = self
            .builder()
            .with_row_groups(vec![group])
            .with_batch_size((BATCH_BYTES / row_bytes).clamp(BATCH_ROWS_MIN, BATCH_ROWS_MAX))
            .with_projection(ProjectionMask::roots(parquet, columns.iter().copied()));
        if let Some(filter) = filter {
            let mask = ProjectionMask::roots(parquet, with_raw_column(filter.columns()));
            let predicate = ArrowPredicateFn::new(mask, move |batch| {
                filter.evaluate(&fill_and_project(batch, filter.columns().len())?)
            });
            builder = builder.with_row_filter(RowFilter::new(vec![Box::new(predicate)]));
        }
        let reader = guard_read(&self.file, &self.name, || builder.build())?;
        Ok(Batches { file: self.file.clone(), name: self.name.clone(), reader, column_count: None })
    }
}

/// Adds `raw`, the last column, if `fields` is selected: omitted `fields` are computed from it.
fn with_raw_column(columns: &[usize]) -> Vec<usize> {
    let [fields, raw] = ["fields", "raw"].map(|name| schema().index_of(name).expect("a column of the schema"));
    columns.iter().copied().chain((columns.contains(&fields) && !columns.contains(&raw)).then_some(raw)).collect()
}

/// Fills in `fields` of a batch that was read [`with_raw_column`], and keeps the first `column_count` columns.
fn fill_and_project(batch: RecordBatch, column_count: usize) -> Result<RecordBatch, ArrowError> {
    let indexes: Vec<usize> = (0..column_count.min(batch.num_columns())).collect();
    fill_audit_fields(batch)?.project(&indexes)
}

/// Iterates over the batches of a row group.
pub struct Batches {
    file: Descriptor,
    name: String,
    reader: ParquetRecordBatchReader,
    column_count: Option<usize>,
}

impl Iterator for Batches {
    type Item = Result<RecordBatch, ArchiveError>;
    fn next(&mut self) -> Option<Self::Item> {
        let finish = |batch| self.column_count.into_iter().try_fold(batch, fill_and_project);
        guard_read(&self.file, &self.name, || self.reader.next().map(|batch| finish(batch?)).transpose()).transpose()
    }
}

/// The statistics of a file's row groups, available without reading rows.
pub struct Statistics<'a> {
    reader: &'a FileReader,
}

impl Statistics<'_> {
    /// Returns the number of row groups.
    pub fn len(&self) -> usize {
        self.reader.metadata.metadata().num_row_groups()
    }
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// Returns the least value of a column in each row group.
    pub fn minima(&self, column: &str) -> Option<ArrayRef> {
        self.with_converter(column, |converter, groups| converter.row_group_mins(groups).ok())
    }
    /// Returns the greatest value of a column in each row group.
    pub fn maxima(&self, column: &str) -> Option<ArrayRef> {
        self.with_converter(column, |converter, groups| converter.row_group_maxes(groups).ok())
    }
    /// Returns the number of rows without a value of a column in each row group.
    pub fn null_counts(&self, column: &str) -> Option<ArrayRef> {
        self.with_converter(column, |converter, groups| {
            converter.row_group_null_counts(groups).ok().map(|counts| Arc::new(counts) as _)
        })
    }
    /// Returns the number of rows in each row group.
    pub fn row_counts(&self) -> ArrayRef {
        Arc::new((0..self.len()).map(|group| self.reader.row_count(group)).collect::<UInt64Array>())
    }
    /// Returns for each row group whether its bloom filter may hold one of these texts; `None` if it has no filter.
    pub fn may_contain(&self, column: &str, texts: &[&str]) -> Option<Vec<Option<bool>>> {
        let index = schema().index_of(column).ok()?;
        let probe = |group| {
            let filter = self.reader.builder().get_row_group_column_bloom_filter(group, index).ok()??;
            Some(texts.iter().any(|text| filter.check(*text)))
        };
        Some((0..self.len()).map(probe).collect())
    }

    fn with_converter(
        &self,
        column: &str,
        get: impl FnOnce(&StatisticsConverter<'_>, &[RowGroupMetaData]) -> Option<ArrayRef>,
    ) -> Option<ArrayRef> {
        let metadata = &self.reader.metadata;
        let converter = StatisticsConverter::try_new(column, metadata.schema(), metadata.parquet_schema()).ok()?;
        get(&converter, metadata.metadata().row_groups())
    }
}
