//! Derives conditions for the node's indexes from the filters of a query.
//!
//! A condition may let more rows pass than its filter, never fewer: the engine applies every filter again.

use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Expr, Operator};
use model::Value;
use model::index::CompareOp;
use model::sql::ScanCondition;

const DAY_MS: i64 = 86_400_000;
const MILLISECOND_US: i64 = 1_000;

/// Returns conditions that hold for every row that passes `filter`.
pub(super) fn from_filter(filter: &Expr, schema: &Schema) -> Vec<ScanCondition> {
    match filter {
        Expr::BinaryExpr(binary) if binary.op == Operator::And => {
            [from_filter(&binary.left, schema), from_filter(&binary.right, schema)].concat()
        }
        Expr::BinaryExpr(binary) if binary.op == Operator::Or => {
            merge_alternatives([from_filter(&binary.left, schema), from_filter(&binary.right, schema)])
                .into_iter()
                .collect()
        }
        Expr::BinaryExpr(binary) => {
            let swapped = || from_comparison(&binary.right, binary.op.swap()?, &binary.left, schema);
            from_comparison(&binary.left, binary.op, &binary.right, schema).or_else(swapped).unwrap_or_default()
        }
        Expr::InList(list) if !list.negated => {
            let equal = |item: &Expr| from_comparison(&list.expr, Operator::Eq, item, schema).unwrap_or_default();
            merge_alternatives(list.list.iter().map(equal)).into_iter().collect()
        }
        _ => Vec::new(),
    }
}

/// Joins alternatives, if each is one equality of the same column.
fn merge_alternatives(alternatives: impl IntoIterator<Item = Vec<ScanCondition>>) -> Option<ScanCondition> {
    let mut joined: Option<ScanCondition> = None;
    for alternative in alternatives {
        let [condition] = <[ScanCondition; 1]>::try_from(alternative).ok()?;
        let merged = joined.get_or_insert_with(|| ScanCondition { values: Vec::new(), ..condition });
        if condition.compare != CompareOp::Equal || condition.column != merged.column {
            return None;
        }
        merged.values.extend(condition.values);
    }
    joined
}

fn from_comparison(left: &Expr, op: Operator, right: &Expr, schema: &Schema) -> Option<Vec<ScanCondition>> {
    let Expr::Literal(literal, _) = right else { return None };
    let operand = match (left, literal) {
        // `at::date`, which is a call around the cast that every stored time has.
        (Expr::ScalarFunction(call), ScalarValue::Date32(_)) if call.name().starts_with(":: [Instant]") => {
            &call.args[0]
        }
        _ => left,
    };
    let operand = if let Expr::Cast(cast) = operand { &cast.expr } else { operand };
    let Expr::Column(column) = operand else { return None };
    let column = schema.index_of(column.name()).ok()?;
    let (low, high) = match schema.field(column).data_type() {
        DataType::Timestamp(..) => time_range(literal).map(|(low, high)| (Value::Time(low), Value::Time(high)))?,
        _ if operand != left => return None,
        _ => to_index_value(literal).map(|value| (value.clone(), value))?,
    };
    let condition = |compare, value| ScanCondition { column, compare, values: vec![value] };
    Some(match op {
        Operator::Eq if low == high => vec![condition(CompareOp::Equal, low)],
        Operator::Eq => vec![condition(CompareOp::GreaterOrEqual, low), condition(CompareOp::LessOrEqual, high)],
        Operator::Gt | Operator::GtEq => vec![condition(CompareOp::GreaterOrEqual, low)],
        Operator::Lt | Operator::LtEq => vec![condition(CompareOp::LessOrEqual, high)],
        _ => return None,
    })
}

/// Returns the first and last time, in milliseconds, that can be equal to a literal after a cast to its type.
fn time_range(literal: &ScalarValue) -> Option<(i64, i64)> {
    match literal {
        ScalarValue::TimestampMicrosecond(Some(time_us), _) => {
            let time_ms = time_us.div_euclid(MILLISECOND_US);
            Some((time_ms, time_ms))
        }
        // No zone is a whole day away from UTC.
        ScalarValue::Date32(Some(days)) => Some(((i64::from(*days) - 1) * DAY_MS, (i64::from(*days) + 2) * DAY_MS)),
        _ => None,
    }
}

/// Converts a literal of a type that the engine and the indexes sort alike.
fn to_index_value(literal: &ScalarValue) -> Option<Value> {
    match literal {
        ScalarValue::Boolean(value) => value.map(Value::Bool),
        ScalarValue::Int64(value) => value.map(Value::Int),
        ScalarValue::Date32(days) => days.map(Value::Date),
        ScalarValue::Utf8(text) => text.clone().map(Value::Text),
        _ => None,
    }
}
