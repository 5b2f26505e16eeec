//! The types of fields in the engine, and the conversion of the node's cells to its arrays.

use crate::sql::{JSON_METADATA, NUMERIC_SCALE, SqlType};
use datafusion::arrow::array::{
    ArrayRef, BinaryBuilder, BooleanBuilder, Date32Builder, Decimal256Builder, Float64Builder, Int64Builder,
    RecordBatch, RecordBatchOptions, StringBuilder, TimestampMillisecondBuilder,
};
use datafusion::arrow::datatypes::{DataType, Field, SchemaRef, TimeUnit, i256};
use datafusion::common::{DataFusionError, Result};
use model::cells::Cell;
use model::{FieldKind, decimal};
use std::sync::Arc;

const RESCALE_FACTOR: i256 = i256::from_i128(10_i128.pow((NUMERIC_SCALE - decimal::SCALE_MAX) as u32));

pub(super) fn arrow_field(name: &str, kind: FieldKind) -> Field {
    let json_metadata =
        matches!(kind, FieldKind::List | FieldKind::Map).then(|| (JSON_METADATA.to_owned(), kind.name().to_owned()));
    Field::new(name, arrow_type(kind), true).with_metadata(json_metadata.into_iter().collect())
}

fn arrow_type(kind: FieldKind) -> DataType {
    match kind {
        FieldKind::Bool => DataType::Boolean,
        FieldKind::Int => DataType::Int64,
        FieldKind::Float => DataType::Float64,
        FieldKind::Text | FieldKind::List | FieldKind::Map => DataType::Utf8,
        FieldKind::Bytes => DataType::Binary,
        FieldKind::Time => DataType::Timestamp(TimeUnit::Millisecond, None),
        FieldKind::Date => DataType::Date32,
        FieldKind::Decimal => SqlType::Numeric.data_type(),
    }
}

/// Converts rows of cells with the columns of `schema`.
pub(super) fn decode_batch(schema: &SchemaRef, row_count: usize, mut cells: &[u8]) -> Result<RecordBatch> {
    let mut columns: Vec<ColumnBuilder> =
        schema.fields().iter().map(|field| ColumnBuilder::new(field.data_type(), row_count)).collect();
    for _ in 0..row_count {
        for column in &mut columns {
            let cell = Cell::take(&mut cells).ok_or_else(|| DataFusionError::Internal("malformed cell".into()))?;
            column.push(cell);
        }
    }
    let arrays = columns.iter_mut().map(ColumnBuilder::finish).collect();
    // A count needs no column.
    let options = RecordBatchOptions::new().with_row_count(Some(row_count));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), arrays, &options)?)
}

enum ColumnBuilder {
    Bool(BooleanBuilder),
    Int(Int64Builder),
    Float(Float64Builder),
    Text(StringBuilder),
    Bytes(BinaryBuilder),
    Time(TimestampMillisecondBuilder),
    Date(Date32Builder),
    Decimal(Decimal256Builder),
}

impl ColumnBuilder {
    fn new(data_type: &DataType, row_count: usize) -> Self {
        match data_type {
            DataType::Boolean => Self::Bool(BooleanBuilder::with_capacity(row_count)),
            DataType::Int64 => Self::Int(Int64Builder::with_capacity(row_count)),
            DataType::Float64 => Self::Float(Float64Builder::with_capacity(row_count)),
            DataType::Binary => Self::Bytes(BinaryBuilder::with_capacity(row_count, row_count)),
            DataType::Timestamp(..) => {
                Self::Time(TimestampMillisecondBuilder::with_capacity(row_count).with_data_type(data_type.clone()))
            }
            DataType::Date32 => Self::Date(Date32Builder::with_capacity(row_count)),
            DataType::Decimal256(..) => {
                Self::Decimal(Decimal256Builder::with_capacity(row_count).with_data_type(data_type.clone()))
            }
            _ => Self::Text(StringBuilder::with_capacity(row_count, row_count)),
        }
    }

    /// Appends a cell. An absent value is an infinite float in a field of any type, and becomes null.
    fn push(&mut self, cell: Cell<'_>) {
        match (self, cell) {
            (Self::Bool(column), Cell::Bool(value)) => column.append_value(value),
            (Self::Int(column), Cell::Int(value)) => column.append_value(value),
            // Adding 0 turns -0 into 0.
            (Self::Float(column), Cell::Float(value)) if value.is_finite() => column.append_value(value + 0.0),
            (Self::Text(column), Cell::Text(text) | Cell::List(text) | Cell::Map(text)) => {
                column.append_option(std::str::from_utf8(text).ok());
            }
            (Self::Bytes(column), Cell::Bytes(bytes)) => column.append_value(bytes),
            (Self::Time(column), Cell::Time(value) | Cell::Int(value)) => column.append_value(value),
            (Self::Date(column), Cell::Date(value)) => column.append_value(value),
            (Self::Decimal(column), Cell::Decimal(value)) => {
                column.append_value(i256::from_i128(value.sort_key()) * RESCALE_FACTOR)
            }
            (Self::Bool(column), _) => column.append_null(),
            (Self::Int(column), _) => column.append_null(),
            (Self::Float(column), _) => column.append_null(),
            (Self::Text(column), _) => column.append_null(),
            (Self::Bytes(column), _) => column.append_null(),
            (Self::Time(column), _) => column.append_null(),
            (Self::Date(column), _) => column.append_null(),
            (Self::Decimal(column), _) => column.append_null(),
        }
    }

    fn finish(&mut self) -> ArrayRef {
        match self {
            Self::Bool(column) => Arc::new(column.finish()),
            Self::Int(column) => Arc::new(column.finish()),
            Self::Float(column) => Arc::new(column.finish()),
            Self::Text(column) => Arc::new(column.finish()),
            Self::Bytes(column) => Arc::new(column.finish()),
            Self::Time(column) => Arc::new(column.finish()),
            Self::Date(column) => Arc::new(column.finish()),
            Self::Decimal(column) => Arc::new(column.finish()),
        }
    }
}
