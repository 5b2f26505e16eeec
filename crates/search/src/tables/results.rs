//! Runs a plan, and converts its rows to values of the types that fields have, or to texts for PostgreSQL's port.

use crate::sql::PlannedQuery;
use crate::sql::refusal::refuse;
use datafusion::arrow::array::{Array as _, ArrayRef, AsArray as _, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::prelude::DataFrame;
use futures::TryStreamExt as _;
use model::sql::port::{PortSession, TextResult, put_cell};
use model::sql::{Query, QueryOutput};
use model::{FieldKind, Value};

/// PostgreSQL's limit too.
const COLUMNS_MAX: usize = 1_664;

pub(super) async fn collect_values(frame: DataFrame, names: Vec<String>, query: &Query) -> Result<QueryOutput> {
    let mut stream = frame.execute_stream().await?;
    let schema = stream.schema();
    let columns = names.into_iter().zip(schema.fields().iter().map(|field| field_kind(field.data_type()))).collect();
    let mut output = QueryOutput { columns, ..QueryOutput::default() };
    let mut size_bytes = 0;
    while let Some(batch) = stream.try_next().await? {
        let arrays = batch.columns().iter().map(decimals_to_text).collect::<Result<Vec<ArrayRef>>>()?;
        for row in 0..batch.num_rows() {
            let cells = arrays.iter().zip(&output.columns);
            let values =
                cells.map(|(array, (_, kind))| read_value(array, row, *kind)).collect::<Result<Vec<Value>>>()?;
            size_bytes += values.iter().map(|value| value.size_bytes() + 1).sum::<usize>();
            if output.rows.len() == query.rows_max || size_bytes > query.result_bytes_max {
                output.is_truncated = true;
                return Ok(output);
            }
            output.rows.push(values);
        }
    }
    Ok(output)
}

pub(super) async fn collect_texts(planned: PlannedQuery, query: &Query, session: &PortSession) -> Result<TextResult> {
    let PlannedQuery { frame, column_names, column_types, parameter_types, records_per_row: _ } = planned;
    let mut result = TextResult {
        columns: column_names.into_iter().zip(column_types).collect(),
        parameter_types,
        ..TextResult::default()
    };
    if result.columns.len() > COLUMNS_MAX {
        refuse!("the result has more than {COLUMNS_MAX} columns: select fewer");
    } else if session.is_described_only {
        return Ok(result);
    }
    let mut stream = frame.execute_stream().await?;
    while let Some(batch) = stream.try_next().await? {
        let columns: Vec<&StringArray> = batch.columns().iter().map(|column| column.as_string()).collect();
        for row in 0..batch.num_rows() {
            for column in &columns {
                put_cell(&mut result.cells, column.is_valid(row).then(|| column.value(row).as_bytes()));
            }
            result.row_count += 1;
            if result.row_count > query.rows_max || result.cells.len() > query.result_bytes_max {
                let rows_max = query.rows_max;
                let size_mib = query.result_bytes_max >> 20;
                refuse!(
                    "the result has more than {rows_max} rows or {size_mib} MiB: group them, or read a range at a time"
                );
            }
        }
    }
    Ok(result)
}

fn field_kind(data_type: &DataType) -> FieldKind {
    match data_type {
        DataType::Boolean => FieldKind::Bool,
        DataType::Timestamp(..) => FieldKind::Time,
        DataType::Date32 => FieldKind::Date,
        DataType::Binary => FieldKind::Bytes,
        DataType::Int64 | DataType::Duration(_) => FieldKind::Int,
        DataType::Float64 => FieldKind::Float,
        DataType::Decimal256(..) => FieldKind::Decimal,
        _ => FieldKind::Text,
    }
}

/// Writes decimals as texts.
fn decimals_to_text(array: &ArrayRef) -> Result<ArrayRef> {
    Ok(if field_kind(array.data_type()) == FieldKind::Decimal { cast(array, &DataType::Utf8)? } else { array.clone() })
}

fn read_value(array: &ArrayRef, row: usize, kind: FieldKind) -> Result<Value> {
    Ok(match ScalarValue::try_from_array(array.as_ref(), row)? {
        ScalarValue::Boolean(Some(value)) => Value::Bool(value),
        ScalarValue::Int64(Some(value)) | ScalarValue::DurationMillisecond(Some(value)) => Value::Int(value),
        ScalarValue::Float64(Some(value)) if value.is_finite() => Value::Float(value),
        ScalarValue::Utf8(Some(text)) if kind == FieldKind::Decimal && text.contains('.') => {
            Value::Text(text.trim_end_matches('0').trim_end_matches('.').to_owned())
        }
        ScalarValue::Utf8(Some(text)) => Value::Text(text),
        ScalarValue::Binary(Some(bytes)) => Value::Bytes(bytes),
        ScalarValue::TimestampMillisecond(Some(time_ms), _) => Value::Time(time_ms),
        ScalarValue::Date32(Some(days)) => Value::Date(days),
        _ => Value::Null,
    })
}
