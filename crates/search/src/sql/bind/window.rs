//! Window functions and their frames.

use super::call::FunctionCall;
use super::{Binder, PendingColumn};
use crate::sql::refusal::{refuse, unsupported};
use crate::sql::scalar::as_interval;
use crate::sql::term::{SqlType, Term, case, coalesce};
use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{Result, ScalarValue};
use datafusion::functions_window::all_default_window_functions;
use datafusion::logical_expr::expr::{NullTreatment, WindowFunction, WindowFunctionParams};
use datafusion::logical_expr::{
    Expr, SortExpr, WindowFrame, WindowFrameBound as Bound, WindowFrameUnits as Units, WindowFunctionDefinition, cast,
    lit,
};
use datafusion::physical_planner::is_window_frame_bound_valid;
use datafusion::sql::sqlparser::ast::{
    self, Expr as Sql, NamedWindowExpr, WindowFrameBound, WindowFrameUnits, WindowSpec, WindowType,
};

impl Binder<'_> {
    /// Binds a call of a window function. Returns `None` for any other function, including aggregates.
    pub(super) fn bind_window_function(&mut self, call: &FunctionCall<'_>) -> Result<Option<Term>> {
        let name = call.name;
        let scalars = self.scalars;
        let function = all_default_window_functions().into_iter().find(|candidate| candidate.name() == name);
        let (function, over) = match (function, call.over) {
            (Some(function), Some(over)) if call.filter.is_none() && call.order.is_empty() && !call.is_distinct => {
                (function, over)
            }
            (None, _) => return Ok(None),
            (_, None) if ["first_value", "last_value"].contains(&name) => return Ok(None),
            _ => refuse!("write {name}(…) OVER (PARTITION BY … ORDER BY …), without DISTINCT or FILTER"),
        };
        let mut column = |arguments| self.defer_window(function.clone().into(), arguments, call, over);
        let constant = |term: &Term, min: i32| match scalars.cast(term.clone(), SqlType::BigInt)?.as_int() {
            Some(number) if (min.into()..=i32::MAX.into()).contains(&number) => Ok(lit(number)),
            _ => refuse!("{name} takes a constant number of rows from {min} on"),
        };
        Ok(Some(match (name, call.arguments.as_slice()) {
            ("row_number" | "rank" | "dense_rank", []) => {
                Term::new(cast(column(vec![])?, DataType::Int64), SqlType::BigInt)
            }
            ("percent_rank" | "cume_dist", []) => Term::new(column(vec![])?, SqlType::Float),
            ("ntile", [count]) => Term::new(cast(column(vec![constant(count, 1)?])?, DataType::Int64), SqlType::Int),
            ("first_value" | "last_value" | "lag" | "lead", [value]) => {
                value.with_expr(column(vec![value.expr.clone()])?)
            }
            ("nth_value", [value, rows]) => {
                let min = if rows.as_int().is_some_and(i64::is_negative) { i32::MIN } else { 1 };
                value.with_expr(column(vec![value.expr.clone(), constant(rows, min)?])?)
            }
            ("lag" | "lead", [value, rows]) => {
                value.with_expr(column(vec![value.expr.clone(), constant(rows, i32::MIN)?])?)
            }
            ("lag" | "lead", [value, rows, default]) => {
                let unified = scalars.coerce_to_common_type(vec![value.clone(), default.clone()])?;
                let rows = constant(rows, i32::MIN)?;
                let value = unified[0].expr.clone();
                let default = unified[1].expr.clone();
                unified[0].with_expr(if default.as_literal().is_some() {
                    column(vec![value, rows, default])?
                } else if call.nulls == Some(NullTreatment::IgnoreNulls) {
                    coalesce(column(vec![value, rows])?, default)
                } else {
                    let has_row = column(vec![value.clone().is_null(), rows.clone()])?.is_not_null();
                    case([(has_row, column(vec![value, rows])?)], Some(default))
                })
            }
            (_, arguments) => refuse!("{name} does not take {} arguments", arguments.len()),
        }))
    }

    /// Registers a call of one of the engine's functions over a window, and returns the pending column of its result.
    pub(super) fn defer_window(
        &mut self,
        fun: WindowFunctionDefinition,
        args: Vec<Expr>,
        call: &FunctionCall<'_>,
        over: &WindowType,
    ) -> Result<Expr> {
        let window = self.resolve_window(over)?;
        let partition =
            self.bind_exprs(&window.partition_by)?.into_iter().map(|term| Ok(self.scalars.equality_key(term)?.expr));
        let partition_by = partition.collect::<Result<_>>()?;
        let mut order_by = self.bind_sort_keys(&window.order_by)?;
        let window_frame = self.bind_frame(&window, &mut order_by)?;
        let filter = None;
        let null_treatment = call.nulls;
        let distinct = call.is_distinct;
        let params =
            WindowFunctionParams { args, partition_by, order_by, window_frame, filter, null_treatment, distinct };
        Ok(self.defer(PendingColumn::Window(WindowFunction { fun, params }.into())))
    }

    fn resolve_window(&self, over: &WindowType) -> Result<WindowSpec> {
        match over {
            WindowType::WindowSpec(window) => inherit_window(window, &self.scope.windows),
            WindowType::NamedWindow(name) => resolve_named_window(name, &self.scope.windows),
        }
    }

    /// Returns whether rows leave the frame of a call.
    pub(super) fn has_sliding_frame(&self, call: &FunctionCall<'_>) -> Result<bool> {
        let frame = call.over.map(|over| self.resolve_window(over)).transpose()?.and_then(|window| window.window_frame);
        Ok(frame.is_some_and(|frame| frame.start_bound != WindowFrameBound::Preceding(None)))
    }

    pub(super) fn bind_sort_keys(&mut self, keys: &[ast::OrderByExpr]) -> Result<Vec<SortExpr>> {
        let sort = |(sql, options)| self.bind_expr(sql).and_then(|term| self.to_sort_expr(term, options));
        keys.iter().map(order_key).collect::<Result<Vec<_>>>()?.into_iter().map(sort).collect()
    }

    pub(super) fn to_sort_expr(&self, term: Term, options: ast::OrderByOptions) -> Result<SortExpr> {
        let ast::OrderByOptions { asc, nulls_first } = options;
        let is_ascending = asc != Some(false);
        Ok(self.scalars.sort_key(term)?.expr.sort(is_ascending, nulls_first.unwrap_or(!is_ascending)))
    }

    fn bind_frame(&mut self, window: &WindowSpec, order: &mut [SortExpr]) -> Result<WindowFrame> {
        use WindowFrameBound::{CurrentRow, Following, Preceding};
        let ast::WindowFrame { units, start_bound, end_bound } = window.window_frame.clone().unwrap_or_default();
        let bounds = [start_bound, end_bound.unwrap_or(CurrentRow)];
        if let [Following(None), _] | [_, Preceding(None)] = bounds {
            refuse!("a window's frame ends before it begins: swap its bounds");
        }
        let has_offset = bounds.iter().any(|bound| matches!(bound, Preceding(Some(_)) | Following(Some(_))));
        let (units, mut key) = match (units, window.order_by.as_slice()) {
            (WindowFrameUnits::Rows, _) => (Units::Rows, None),
            // Without an order, all rows are peers.
            (_, []) if !has_offset => return Ok(WindowFrame::new(None)),
            (WindowFrameUnits::Range, [key]) if has_offset => (Units::Range, Some(self.bind_range_key(&key.expr)?)),
            (WindowFrameUnits::Range, _) if !has_offset => (Units::Range, None),
            (WindowFrameUnits::Groups, [_, ..]) => (Units::Groups, None),
            _ => refuse!("a frame with an offset needs ORDER BY, with one value for RANGE"),
        };
        let mut offset = |offset: Option<Box<Sql>>, is_preceding: bool| match (offset, &mut key) {
            (None, _) => Ok(ScalarValue::UInt64(None)),
            (Some(offset), Some(key)) => self.bind_range_offset(key, &offset, is_preceding == order[0].asc),
            (Some(rows), None) => match self.bind_row_count(&rows)? {
                Some(rows) => Ok((rows as u64).into()),
                None => refuse!("the offset of a frame cannot be null: write UNBOUNDED"),
            },
        };
        let [start, end] = bounds.map(|bound| match bound {
            WindowFrameBound::CurrentRow => Ok(Bound::CurrentRow),
            WindowFrameBound::Preceding(distance) => offset(distance, true).map(Bound::Preceding),
            WindowFrameBound::Following(distance) => offset(distance, false).map(Bound::Following),
        });
        if let Some(key) = key {
            let zoned = DataType::Timestamp(TimeUnit::Microsecond, Some(self.scalars.zone.to_string().into()));
            order[0].expr =
                if key.kind == SqlType::Instant { cast(cast(key.expr, DataType::Int64), zoned) } else { key.expr };
        }
        let frame = WindowFrame::new_bounds(units, start?, end?);
        if !is_window_frame_bound_valid(&frame) {
            refuse!("a window's frame ends before it begins: swap its bounds");
        }
        Ok(frame)
    }

    fn bind_range_key(&mut self, sql: &Sql) -> Result<Term> {
        match self.bind_expr(sql)? {
            key if key.kind == SqlType::Date => self.scalars.cast(key, SqlType::Local),
            key if key.kind.is_number() || key.kind.is_point_in_time() => Ok(key),
            _ => Err(unsupported(sql, "RANGE with an offset needs an order by a number, a date or a timestamp")),
        }
    }

    fn bind_range_offset(&mut self, key: &mut Term, sql: &Sql, is_subtracted: bool) -> Result<ScalarValue> {
        let offset = self.bind_expr(sql)?;
        if key.kind.is_number() != offset.kind.is_number() && offset.kind != SqlType::Unknown {
            return Err(unsupported(
                sql,
                "RANGE takes a number for numbers, and INTERVAL '7 days' for dates and times",
            ));
        } else if key.kind <= SqlType::BigInt && offset.kind > SqlType::BigInt {
            return Err(unsupported(sql, "RANGE takes a whole number for whole numbers"));
        }
        let offset = self.scalars.cast(offset, if key.kind.is_number() { key.kind } else { SqlType::Interval })?;
        if key.kind == SqlType::Instant {
            let step = if is_subtracted { self.scalars.call("-", [offset.clone()])? } else { offset.clone() };
            *key = self.scalars.call("in frame", [key.clone(), step])?;
        }
        let zero = ScalarValue::new_zero(&offset.kind.data_type())?;
        let value =
            offset.expr.as_literal().filter(|value| **value >= zero).and_then(|value| match as_interval(&offset) {
                Some(interval) => interval.to_arrow().map(|interval| ScalarValue::IntervalMonthDayNano(Some(interval))),
                None => Some(value.clone()),
            });
        value.ok_or_else(|| unsupported(sql, "the offset of a frame is a constant or a parameter, and not negative"))
    }
}

pub(super) fn order_key(key: &ast::OrderByExpr) -> Result<(&Sql, ast::OrderByOptions)> {
    let ast::OrderByExpr { expr, options, with_fill: None } = key else {
        return Err(unsupported(key, "join with the values that you need"));
    };
    Ok((expr, *options))
}

fn resolve_named_window(name: &ast::Ident, definitions: &[ast::NamedWindowDefinition]) -> Result<WindowSpec> {
    let Some(index) = definitions.iter().position(|definition| definition.0.value == name.value) else {
        refuse!("there is no window '{}': define it with WINDOW name AS (…)", name.value)
    };
    match &definitions[index].1 {
        NamedWindowExpr::NamedWindow(other) => resolve_named_window(other, &definitions[..index]),
        NamedWindowExpr::WindowSpec(window) => inherit_window(window, &definitions[..index]),
    }
}

fn inherit_window(window: &WindowSpec, definitions: &[ast::NamedWindowDefinition]) -> Result<WindowSpec> {
    let WindowSpec { window_name, partition_by, order_by, window_frame: _ } = window;
    let Some(name) = window_name else { return Ok(window.clone()) };
    let base = resolve_named_window(name, definitions)?;
    let orders = [base.order_by, order_by.clone()];
    if base.window_frame.is_some() || !partition_by.is_empty() || orders.iter().all(|order| !order.is_empty()) {
        return Err(unsupported(window, "a window may only add an order and a frame to one that has none"));
    }
    Ok(WindowSpec { partition_by: base.partition_by, order_by: orders.concat(), ..window.clone() })
}
