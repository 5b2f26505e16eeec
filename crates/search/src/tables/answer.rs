//! Runs a plan, and converts its rows to values of the types that fields have.

use super::columns::data_type;
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{Result, ScalarValue};
use datafusion::prelude::DataFrame;
use futures::TryStreamExt as _;
use model::sql::{Answer, Query};
use model::{FieldKind, Value};

pub(super) async fn collect(frame: DataFrame, query: &Query) -> Result<Answer> {
    // One more row than wanted shows whether there are more.
    let mut stream = frame.limit(0, Some(query.rows_max + 1))?.execute_stream().await?;
    let schema = stream.schema();
    let columns = schema.fields().iter().map(|field| (field.name().clone(), kind_of(field.data_type()))).collect();
    let (mut answer, mut size_bytes) = (Answer { columns, ..Answer::default() }, 0);
    while let Some(batch) = stream.try_next().await? {
        let arrays = batch.columns().iter().map(|array| convert(array, &query.time_zone));
        let arrays = arrays.collect::<Result<Vec<ArrayRef>>>()?;
        for row in 0..batch.num_rows() {
            let cells = arrays.iter().zip(&answer.columns);
            let values = cells.map(|(array, (_, kind))| value(array, row, *kind)).collect::<Result<Vec<Value>>>()?;
            size_bytes += values.iter().map(|value| value.size_bytes() + 1).sum::<usize>();
            if answer.rows.len() == query.rows_max || size_bytes > query.result_bytes_max {
                answer.is_truncated = true;
                return Ok(answer);
            }
            answer.rows.push(values);
        }
    }
    Ok(answer)
}

fn kind_of(data_type: &DataType) -> FieldKind {
    use DataType::{Binary, BinaryView, Boolean, Date32, Date64, Duration, LargeBinary, Timestamp};
    match data_type {
        Boolean => FieldKind::Bool,
        Timestamp(..) => FieldKind::Time,
        Date32 | Date64 => FieldKind::Date,
        Binary | LargeBinary | BinaryView => FieldKind::Bytes,
        Duration(_) => FieldKind::Int,
        other if other.is_integer() => FieldKind::Int,
        other if other.is_floating() => FieldKind::Float,
        other if other.is_numeric() => FieldKind::Decimal,
        _ => FieldKind::Text,
    }
}

/// Casts an array to the type of its kind; decimals to texts, and durations to milliseconds.
fn convert(array: &ArrayRef, zone: &str) -> Result<ArrayRef> {
    let options = CastOptions { safe: false, ..CastOptions::default() };
    let wanted = match (array.data_type(), kind_of(array.data_type())) {
        (DataType::Duration(_), _) => DataType::Duration(TimeUnit::Millisecond),
        (_, FieldKind::Decimal) => DataType::Utf8,
        (_, kind) => data_type(kind, zone),
    };
    Ok(cast_with_options(array.as_ref(), &wanted, &options)?)
}

fn value(array: &ArrayRef, row: usize, kind: FieldKind) -> Result<Value> {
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
