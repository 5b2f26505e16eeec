//! Writes records as a Parquet table with typed columns.

use super::scales::Scales;
use arrow_array::builder::{
    ArrayBuilder, BinaryBuilder, BooleanBuilder, Date32Builder, Decimal128Builder, Float64Builder, Int64Builder,
    StringBuilder, TimestampMillisecondBuilder,
};
use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::{DataType, Field, Schema, SchemaRef, TimeUnit};
use model::{FieldKind, Value, decimal};
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::WriterProperties;
use std::io::Write;
use std::sync::Arc;

/// The number of rows that are encoded at once.
const BATCH_ROWS: usize = 1_000;
/// The size of a row group in memory, in bytes. Readers of other programs load a whole one.
const GROUP_BYTES: usize = 32 << 20;
/// The precision of decimal columns: the maximum of `Decimal128`.
const PRECISION: u8 = 38;

/// The values of a column that are not encoded yet.
enum ColumnBuilder {
    Bool(BooleanBuilder),
    Int(Int64Builder),
    Float(Float64Builder),
    Bytes(BinaryBuilder),
    Time(TimestampMillisecondBuilder),
    Date(Date32Builder),
    Decimal(Decimal128Builder, Scales),
    /// Text, and as JSON everything that has no type of its own.
    Text(StringBuilder),
}

impl ColumnBuilder {
    fn new(kind: FieldKind) -> Self {
        match kind {
            FieldKind::Bool => Self::Bool(BooleanBuilder::new()),
            FieldKind::Int => Self::Int(Int64Builder::new()),
            FieldKind::Float => Self::Float(Float64Builder::new()),
            FieldKind::Bytes => Self::Bytes(BinaryBuilder::new()),
            FieldKind::Time => Self::Time(TimestampMillisecondBuilder::new().with_timezone("UTC")),
            FieldKind::Date => Self::Date(Date32Builder::new()),
            FieldKind::Decimal => {
                Self::Decimal(Decimal128Builder::new().with_data_type(decimal_type()), Scales::default())
            }
            _ => Self::Text(StringBuilder::new()),
        }
    }

    fn data_type(&self) -> DataType {
        match self {
            Self::Bool(_) => DataType::Boolean,
            Self::Int(_) => DataType::Int64,
            Self::Float(_) => DataType::Float64,
            Self::Bytes(_) => DataType::Binary,
            Self::Time(_) => DataType::Timestamp(TimeUnit::Millisecond, Some("UTC".into())),
            Self::Date(_) => DataType::Date32,
            Self::Decimal(..) => decimal_type(),
            Self::Text(_) => DataType::Utf8,
        }
    }

    /// Appends a value. A value of the wrong type, which cannot occur, becomes null.
    fn push(&mut self, value: Option<&Value>) {
        match (self, value.unwrap_or(&Value::Null)) {
            (Self::Text(column), Value::Null) => column.append_null(),
            (Self::Text(column), Value::Text(text) | Value::List(text) | Value::Map(text)) => column.append_value(text),
            (Self::Text(column), other) => column.append_value(other.to_text_json().to_string()),
            (Self::Bytes(column), Value::Bytes(bytes)) => column.append_value(bytes),
            (Self::Bytes(column), _) => column.append_null(),
            (Self::Bool(column), value) => {
                column.append_option(if let Value::Bool(inner) = value { Some(*inner) } else { None })
            }
            (Self::Int(column), value) => {
                column.append_option(if let Value::Int(inner) = value { Some(*inner) } else { None })
            }
            (Self::Float(column), value) => {
                column.append_option(if let Value::Float(inner) = value { Some(*inner) } else { None });
            }
            (Self::Time(column), value) => {
                column.append_option(if let Value::Time(inner) = value { Some(*inner) } else { None })
            }
            (Self::Date(column), value) => {
                column.append_option(if let Value::Date(inner) = value { Some(*inner) } else { None })
            }
            (Self::Decimal(column, scales), value) => {
                let number = if let Value::Decimal(inner) = value { Some(*inner) } else { None };
                column.append_option(number.map(|number| number.sort_key()));
                scales.push(number.map(|number| number.to_string()).as_deref());
            }
        }
    }

    fn finish(&mut self) -> ArrayRef {
        match self {
            Self::Bool(column) => ArrayBuilder::finish(column),
            Self::Int(column) => ArrayBuilder::finish(column),
            Self::Float(column) => ArrayBuilder::finish(column),
            Self::Bytes(column) => ArrayBuilder::finish(column),
            Self::Time(column) => ArrayBuilder::finish(column),
            Self::Date(column) => ArrayBuilder::finish(column),
            Self::Decimal(column, _) => ArrayBuilder::finish(column),
            Self::Text(column) => ArrayBuilder::finish(column),
        }
    }
}

fn decimal_type() -> DataType {
    DataType::Decimal128(PRECISION, decimal::SCALE_MAX as i8)
}

/// Writes a table, with one row group in memory at a time.
pub struct TableWriter<W: Write + Send> {
    writer: ArrowWriter<W>,
    schema: SchemaRef,
    columns: Vec<ColumnBuilder>,
    rows: usize,
}

impl<W: Write + Send> TableWriter<W> {
    /// Starts a table with these columns.
    ///
    /// # Errors
    /// Fails if `out` does.
    pub fn new(out: W, fields: &[(&str, FieldKind)]) -> Result<Self, ParquetError> {
        let columns: Vec<ColumnBuilder> = fields.iter().map(|(_, kind)| ColumnBuilder::new(*kind)).collect();
        let arrow_fields =
            fields.iter().zip(&columns).map(|((name, _), column)| Field::new(*name, column.data_type(), true));
        let schema = Arc::new(Schema::new(arrow_fields.collect::<Vec<_>>()));
        let properties = WriterProperties::builder().set_compression(Compression::ZSTD(ZstdLevel::default())).build();
        let writer = ArrowWriter::try_new(out, Arc::clone(&schema), Some(properties))?;
        Ok(Self { writer, schema, columns, rows: 0 })
    }

    /// Adds a flag to the footer, which other programs ignore.
    pub fn add_flag(&mut self, name: String) {
        self.writer.append_key_value_metadata(KeyValue::new(name, String::new()));
    }

    /// Adds a row with a value for each column.
    ///
    /// # Errors
    /// Fails if `out` does.
    pub fn push<'a>(&mut self, row: impl Iterator<Item = Option<&'a Value>>) -> Result<(), ParquetError> {
        self.columns.iter_mut().zip(row).for_each(|(column, value)| column.push(value));
        self.rows += 1;
        if self.rows == BATCH_ROWS { self.encode() } else { Ok(()) }
    }

    fn encode(&mut self) -> Result<(), ParquetError> {
        let columns = self.columns.iter_mut().map(ColumnBuilder::finish).collect();
        self.writer.write(&RecordBatch::try_new(Arc::clone(&self.schema), columns)?)?;
        self.rows = 0;
        if self.writer.in_progress_size() >= GROUP_BYTES { self.writer.flush() } else { Ok(()) }
    }

    /// Writes the end of the file.
    ///
    /// # Errors
    /// Fails if `out` does.
    pub fn finish(mut self) -> Result<W, ParquetError> {
        self.encode()?;
        for (field, column) in self.schema.fields().iter().zip(&self.columns) {
            if let ColumnBuilder::Decimal(_, scales) = column
                && let Some(text) = scales.to_footer_value().map_err(|reason| ParquetError::General(reason.into()))?
            {
                self.writer.append_key_value_metadata(KeyValue::new(Scales::footer_key(field.name()), text));
            }
        }
        self.writer.into_inner()
    }
}
