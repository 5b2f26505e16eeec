//! Puts every time of a query into its zone.
//!
//! The engine takes a time without a zone now for UTC and now for local time, so none may reach it.

use datafusion::arrow::datatypes::{DataType, Field, FieldRef, TimeUnit};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, ScalarValue, plan_err};
use datafusion::functions::{core::coalesce, datetime};
use datafusion::logical_expr::expr_rewriter::FunctionRewrite;
use datafusion::logical_expr::planner::TypePlanner;
use datafusion::logical_expr::{Expr, ExprSchemable as _, Operator, cast, lit, try_cast, when};
use datafusion::sql::sqlparser::ast::DataType as SqlType;
use std::sync::Arc;

const HOUR_NS: i64 = 3_600_000_000_000;

/// The zone of a query.
#[derive(Debug)]
pub(super) struct Zone(pub(super) Arc<str>);

impl Zone {
    fn time(&self, unit: TimeUnit) -> DataType {
        DataType::Timestamp(unit, Some(Arc::clone(&self.0)))
    }

    /// Rewrites the arguments of a function, and returns an expression to replace the call, if it needs one.
    fn call(&self, name: &str, args: &mut Vec<Expr>, kinds: &[DataType]) -> Result<Option<Expr>> {
        let is_pattern = |arg: &Expr| text(arg).is_none_or(|pattern| pattern.contains('%'));
        let has_patterns = matches!(name, "to_char" | "to_date" | "to_timestamp" | "to_timestamp_millis");
        if has_patterns && !args.iter().skip(1).all(is_pattern) {
            return plan_err!("{name} takes a pattern of strftime: write '%Y-%m-%d %H:%M' for 'YYYY-MM-DD HH24:MI'");
        }
        match (name, kinds) {
            ("from_unixtime", [_]) => args.push(lit(self.0.to_string())),
            ("to_timestamp", [kind]) if kind.is_integer() => {
                args[0] = cast(cast(args[0].clone(), DataType::Int64), self.time(TimeUnit::Second));
            }
            ("to_timestamp" | "to_unixtime", [DataType::Utf8]) => add_seconds(&mut args[0]),
            ("to_unixtime", [DataType::Date32 | DataType::Timestamp(_, None)]) => self.place(&mut args[0]),
            ("date_trunc", [_, DataType::Date32 | DataType::Timestamp(_, None)]) => self.place(&mut args[1]),
            ("date_bin", [_, DataType::Timestamp(_, Some(zone)), ..]) => {
                return Zone(Arc::clone(zone)).bin(args).map(Some);
            }
            ("date_bin", [_, DataType::Date32 | DataType::Utf8 | DataType::Timestamp(..), ..]) => {
                return self.bin(args).map(Some);
            }
            _ => {}
        }
        Ok(None)
    }

    /// Turns a date or a local time into a time in the zone.
    fn place(&self, expr: &mut Expr) {
        *expr = cast(expr.clone(), self.time(TimeUnit::Millisecond));
    }

    /// Builds `date_bin` by the local clock, from its stride, its time and perhaps an origin.
    fn bin(&self, args: &[Expr]) -> Result<Expr> {
        let kind = self.time(TimeUnit::Nanosecond);
        let zoned = |arg: &Expr| {
            let mut arg = arg.clone();
            add_seconds(&mut arg);
            cast(arg, kind.clone())
        };
        let local = |time: Expr| datetime::to_local_time().call(vec![time]);
        let times = args[1..].iter().map(zoned).map(local);
        let start = datetime::date_bin().call(std::iter::once(args[0].clone()).chain(times).collect());
        // Counting back tells the two passes of a repeated hour apart. It is right unless the clock has changed since.
        let back = zoned(&args[1]) - (local(zoned(&args[1])) - start.clone());
        let after_gap = start.clone() + lit(ScalarValue::new_interval_mdn(0, 0, HOUR_NS));
        let placed = coalesce().call(vec![try_cast(start.clone(), kind.clone()), try_cast(after_gap, kind.clone())]);
        when(local(back.clone()).eq(start), back).otherwise(placed)
    }
}

impl TypePlanner for Zone {
    fn plan_type_field(&self, sql_type: &SqlType) -> Result<Option<FieldRef>> {
        let unit = match sql_type {
            SqlType::Timestamp(Some(0), _) => TimeUnit::Second,
            SqlType::Timestamp(Some(3), _) => TimeUnit::Millisecond,
            SqlType::Timestamp(..) => TimeUnit::Nanosecond,
            _ => return Ok(None),
        };
        Ok(Some(Arc::new(Field::new("", self.time(unit), true))))
    }
}

impl FunctionRewrite for Zone {
    fn name(&self) -> &str {
        "zone"
    }

    fn rewrite(&self, mut expr: Expr, schema: &DFSchema, _: &ConfigOptions) -> Result<Transformed<Expr>> {
        let kind = |expr: &Expr| expr.get_type(schema).unwrap_or(DataType::Null);
        match &mut expr {
            Expr::ScalarFunction(call) => {
                let kinds: Vec<DataType> = call.args.iter().map(kind).collect();
                if let Some(other) = self.call(call.func.name(), &mut call.args, &kinds)? {
                    return Ok(Transformed::yes(other));
                }
            }
            Expr::Cast(outer) if matches!(outer.field.data_type(), DataType::Timestamp(..)) => {
                // In `TIMESTAMP '…' AT TIME ZONE '…'`, the text is a time in the named zone.
                if let Expr::Cast(inner) = outer.expr.as_ref()
                    && matches!(inner.field.data_type(), DataType::Timestamp(..))
                    && text(&inner.expr).is_some()
                {
                    outer.expr = inner.expr.clone();
                }
                add_seconds(&mut outer.expr);
            }
            Expr::TryCast(outer) if matches!(outer.field.data_type(), DataType::Timestamp(..)) => {
                add_seconds(&mut outer.expr);
            }
            // The engine would drop the hours that are added to a date, and subtract a date as midnight in UTC.
            Expr::BinaryExpr(sum) if matches!(sum.op, Operator::Plus | Operator::Minus) => {
                let has_hours = |expr: &Expr| match expr {
                    Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(span)), _) => span.nanoseconds != 0,
                    other => matches!(kind(other), DataType::Interval(_) | DataType::Timestamp(..)),
                };
                if kind(&sum.left) == DataType::Date32 && has_hours(&sum.right) {
                    self.place(&mut sum.left);
                } else if kind(&sum.right) == DataType::Date32 && has_hours(&sum.left) {
                    self.place(&mut sum.right);
                }
            }
            _ => return Ok(Transformed::no(expr)),
        }
        Ok(Transformed::yes(expr))
    }
}

/// Completes a constant such as `'2026-12-29 09:00'`, which the engine cannot parse.
pub(super) fn add_seconds(expr: &mut Expr) {
    if let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = expr
        && matches!(text.as_bytes().get(13..), Some([b':', _, b'0'..=b'9', rest @ ..]) if !rest.starts_with(b":"))
    {
        text.insert_str(16, ":00");
    }
}

fn text(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Literal(value, _) => value.try_as_str().flatten(),
        _ => None,
    }
}
