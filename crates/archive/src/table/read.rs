//! Reads a Parquet table row by row as text, with one batch in memory at a time.

use super::cell::{self, BinaryFormat, ColumnKind};
use super::scales::Scales;
use crate::ArchiveError;
use crate::read::guard_decoder;
use arrow_array::RecordBatch;
use arrow_schema::DataType;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
};
use parquet::arrow::{ProjectionMask, parquet_to_arrow_schema};
use parquet::basic::LogicalType;
use parquet::errors::ParquetError;
use parquet::file::metadata::{FileMetaData, ParquetMetaData};
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

/// The number of rows that are decoded at once.
const BATCH_ROWS: usize = 256;

pub struct TableReader {
    name: String,
    reader: ParquetRecordBatchReaderBuilder<File>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableRow {
    /// The number of the row, from 1.
    pub number: u64,
    /// The values of the chosen columns.
    pub cells: Vec<Option<String>>,
    /// The indexes of the binary cells that should be text, but are not valid UTF-8.
    pub invalid_utf8: Vec<usize>,
}

impl TableReader {
    /// Opens a file.
    ///
    /// # Errors
    /// [`ArchiveError::Broken`] if it is not a readable Parquet file.
    pub fn open(path: &Path) -> Result<Self, ArchiveError> {
        let name = path.display().to_string();
        let file = File::open(path).map_err(|error| ArchiveError::Disk { path: name.clone(), error })?;
        // Use Parquet's own types, and ignore the Arrow schema that some writers embed, which has many more variants.
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let footer = guard_decoder(&name, || read_footer(&file, options))?;
        let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(file, footer);
        Ok(Self { name, reader })
    }

    pub fn column_names(&self) -> Vec<String> {
        self.reader.schema().fields().iter().map(|field| field.name().clone()).collect()
    }

    pub fn column_kinds(&self) -> Vec<ColumnKind> {
        // Parquet has no type for durations: only the embedded Arrow schema tells them from numbers.
        let entries = self.reader.metadata().file_metadata().key_value_metadata();
        let embedded =
            guard_decoder(&self.name, || parquet_to_arrow_schema(self.reader.parquet_schema(), entries)).ok();
        let duration = |index: usize| {
            let kind = ColumnKind::from_data_type(embedded.as_ref()?.fields().get(index)?.data_type());
            matches!(kind, ColumnKind::Duration { .. }).then_some(kind)
        };
        let fields = self.reader.schema().fields().iter().enumerate();
        fields
            .map(|(index, field)| duration(index).unwrap_or_else(|| ColumnKind::from_data_type(field.data_type())))
            .collect()
    }

    /// Whether the footer has a [flag](super::TableWriter::add_flag).
    pub fn has_flag(&self, name: &str) -> bool {
        let entries = self.reader.metadata().file_metadata().key_value_metadata();
        entries.into_iter().flatten().any(|entry| entry.key == name)
    }

    pub fn row_count(&self) -> u64 {
        u64::try_from(self.reader.metadata().file_metadata().num_rows()).unwrap_or_default()
    }

    /// Reads the chosen columns, in their order in the file. `is_text` tells whether bytes of a column are characters.
    ///
    /// # Errors
    /// [`ArchiveError::Broken`] if a chosen column has a type that cannot be formatted as text.
    pub fn rows(self, selected: &[usize], is_text: impl Fn(usize) -> bool) -> Result<Rows, ArchiveError> {
        let schema = self.reader.schema().clone();
        let columns = self.reader.parquet_schema();
        let mut binary_formats = Vec::new();
        let mut scales = Vec::new();
        let entries = self.reader.metadata().file_metadata().key_value_metadata();
        for (index, field) in schema.fields().iter().enumerate().filter(|(index, _)| selected.contains(index)) {
            if !cell::is_supported(field.data_type()) {
                let reason = format!("the column '{}' has the type {}", field.name(), field.data_type());
                return Err(ArchiveError::Broken { path: self.name, reason });
            }
            let entry = entries.into_iter().flatten().find(|entry| entry.key == Scales::footer_key(field.name()));
            let entry = entry.filter(|_| matches!(field.data_type(), DataType::Decimal128(..)));
            scales.push(entry.and_then(|entry| entry.value.as_deref()).map(Scales::parse).unwrap_or_default());
            let logical_type = columns.root_schema().get_fields()[index].get_basic_info().logical_type_ref();
            binary_formats.push(match logical_type {
                Some(LogicalType::Uuid) => BinaryFormat::Uuid,
                _ if is_text(index) => BinaryFormat::Text,
                _ => BinaryFormat::Base64,
            });
        }
        let mask = ProjectionMask::roots(columns, selected.iter().copied());
        let reader = self.reader.with_projection(mask).with_batch_size(BATCH_ROWS);
        let reader = guard_decoder(&self.name, || reader.build())?;
        Ok(Rows { name: self.name, reader, binary_formats, scales, batch: None, index: 0, number: 0 })
    }
}

/// Reads the footer, with the number of rows that its row groups have. Some programs write a wrong total, and the
/// library reads nothing if that is 0.
fn read_footer(file: &File, options: ArrowReaderOptions) -> Result<ArrowReaderMetadata, ParquetError> {
    let footer = ArrowReaderMetadata::load(file, options.clone())?;
    let metadata = footer.metadata().file_metadata();
    let groups = footer.metadata().row_groups();
    let rows = groups.iter().fold(0_i64, |rows, group| rows.saturating_add(group.num_rows()));
    if rows == metadata.num_rows() {
        return Ok(footer);
    }
    let metadata = FileMetaData::new(metadata.version(), rows, None, None, metadata.schema_descr_ptr(), None);
    ArrowReaderMetadata::try_new(Arc::new(ParquetMetaData::new(metadata, groups.to_vec())), options)
}

pub struct Rows {
    name: String,
    reader: ParquetRecordBatchReader,
    binary_formats: Vec<BinaryFormat>,
    scales: Vec<Scales>,
    batch: Option<RecordBatch>,
    /// The index of the next row in the batch.
    index: usize,
    number: u64,
}

impl Iterator for Rows {
    type Item = Result<TableRow, ArchiveError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.batch.as_ref().is_none_or(|batch| self.index >= batch.num_rows()) {
            match guard_decoder(&self.name, || self.reader.next().transpose()) {
                Ok(batch) => (self.batch, self.index) = (Some(batch?), 0),
                Err(error) => return Some(Err(error)),
            }
        }
        let batch = self.batch.as_ref()?;
        let mut cells = Vec::new();
        let mut invalid_utf8 = Vec::new();
        for ((column, binary_format), scales) in batch.columns().iter().zip(&self.binary_formats).zip(&mut self.scales)
        {
            invalid_utf8.extend(cell::is_invalid_utf8(column, self.index, *binary_format).then_some(cells.len()));
            cells.push(scales.restore(cell::to_text(column, self.index, *binary_format)));
        }
        self.index += 1;
        self.number += 1;
        Some(Ok(TableRow { number: self.number, cells, invalid_utf8 }))
    }
}
