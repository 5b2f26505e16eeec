//! Window functions and their frames.

use super::call::Call;
use super::{Binder, Pending};
use crate::sql::refusal::{refuse, unsupported};
use crate::sql::scalar::as_span;
use crate::sql::term::{Kind, Term, case, coalesce};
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
    /// Returns `None` for other functions, aggregates too.
    pub(super) fn window_function(&mut self, call: &Call<'_>) -> Result<Option<Term>> {
        let name = call.name;
        let scalars = self.scalars;
        let function = all_default_window_functions().into_iter().find(|one| one.name() == name);
        let (function, over) = match (function, call.over) {
            (Some(function), Some(over)) if call.filter.is_none() && call.order.is_empty() && !call.is_distinct => {
                (function, over)
            }
            (None, _) => return Ok(None),
            (_, None) if ["first_value", "last_value"].contains(&name) => return Ok(None),
            _ => refuse!("write {name}(…) OVER (PARTITION BY … ORDER BY …), without DISTINCT or FILTER"),
        };
        let mut column = |arguments| self.over(function.clone().into(), arguments, call, over);
        let constant = |term: &Term, least: i32| match scalars.cast(term.clone(), Kind::BigInt)?.as_int() {
            Some(number) if (least.into()..=i32::MAX.into()).contains(&number) => Ok(lit(number)),
            _ => refuse!("{name} takes a constant number of rows from {least} on"),
        };
        Ok(Some(match (name, call.arguments.as_slice()) {
            ("row_number" | "rank" | "dense_rank", []) => {
                Term::new(cast(column(vec![])?, DataType::Int64), Kind::BigInt)
            }
            ("percent_rank" | "cume_dist", []) => Term::new(column(vec![])?, Kind::Float),
            ("ntile", [count]) => Term::new(cast(column(vec![constant(count, 1)?])?, DataType::Int64), Kind::Int),
            ("first_value" | "last_value" | "lag" | "lead", [value]) => value.with(column(vec![value.expr.clone()])?),
            ("nth_value", [value, rows]) => {
                let least = if rows.as_int().is_some_and(i64::is_negative) { i32::MIN } else { 1 };
                value.with(column(vec![value.expr.clone(), constant(rows, least)?])?)
            }
            ("lag" | "lead", [value, rows]) => value.with(column(vec![value.expr.clone(), constant(rows, i32::MIN)?])?),
            ("lag" | "lead", [value, rows, default]) => {
                let both = scalars.alike(vec![value.clone(), default.clone()])?;
                let rows = constant(rows, i32::MIN)?;
                let value = both[0].expr.clone();
                let default = both[1].expr.clone();
                both[0].with(if default.as_literal().is_some() {
                    column(vec![value, rows, default])?
                } else if call.nulls == Some(NullTreatment::IgnoreNulls) {
                    coalesce(column(vec![value, rows])?, default)
                } else {
                    let has_row = column(vec![value.clone().is_null(), rows.clone()])?.is_not_null();
                    case([(has_row, column(vec![value, rows])?)], Some(default))
                })
            }
            (_, given) => refuse!("{name} does not take {} arguments", given.len()),
        }))
    }

    /// Registers a call of one of the engine's functions over a window, and returns the pending column of its result.
    pub(super) fn over(
        &mut self,
        fun: WindowFunctionDefinition,
        args: Vec<Expr>,
        call: &Call<'_>,
        over: &WindowType,
    ) -> Result<Expr> {
        let window = self.window(over)?;
        let partition = self.exprs(&window.partition_by)?.into_iter().map(|one| Ok(self.scalars.key(one)?.expr));
        let partition_by = partition.collect::<Result<_>>()?;
        let mut order_by = self.order(&window.order_by)?;
        let window_frame = self.frame(&window, &mut order_by)?;
        let filter = None;
        let null_treatment = call.nulls;
        let distinct = call.is_distinct;
        let params =
            WindowFunctionParams { args, partition_by, order_by, window_frame, filter, null_treatment, distinct };
        Ok(self.defer(Pending::Window(WindowFunction { fun, params }.into())))
    }

    fn window(&self, over: &WindowType) -> Result<WindowSpec> {
        match over {
            WindowType::WindowSpec(window) => inherit(window, &self.scope.windows),
            WindowType::NamedWindow(name) => named(name, &self.scope.windows),
        }
    }

    /// Returns whether rows leave the frame of a call.
    pub(super) fn is_sliding(&self, call: &Call<'_>) -> Result<bool> {
        let frame = call.over.map(|over| self.window(over)).transpose()?.and_then(|window| window.window_frame);
        Ok(frame.is_some_and(|frame| frame.start_bound != WindowFrameBound::Preceding(None)))
    }

    pub(super) fn order(&mut self, keys: &[ast::OrderByExpr]) -> Result<Vec<SortExpr>> {
        let sort = |(sql, options)| self.expr(sql).and_then(|term| self.sorted(term, options));
        keys.iter().map(order_key).collect::<Result<Vec<_>>>()?.into_iter().map(sort).collect()
    }

    pub(super) fn sorted(&self, term: Term, options: ast::OrderByOptions) -> Result<SortExpr> {
        let ast::OrderByOptions { asc, nulls_first } = options;
        let is_ascending = asc != Some(false);
        Ok(self.scalars.sort_key(term)?.expr.sort(is_ascending, nulls_first.unwrap_or(!is_ascending)))
    }

    fn frame(&mut self, window: &WindowSpec, order: &mut [SortExpr]) -> Result<WindowFrame> {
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
            (WindowFrameUnits::Range, [key]) if has_offset => (Units::Range, Some(self.range_key(&key.expr)?)),
            (WindowFrameUnits::Range, _) if !has_offset => (Units::Range, None),
            (WindowFrameUnits::Groups, [_, ..]) => (Units::Groups, None),
            _ => refuse!("a frame with an offset needs ORDER BY, with one value for RANGE"),
        };
        let mut offset = |offset: Option<Box<Sql>>, is_before: bool| match (offset, &mut key) {
            (None, _) => Ok(ScalarValue::UInt64(None)),
            (Some(offset), Some(key)) => self.range_offset(key, &offset, is_before == order[0].asc),
            (Some(rows), None) => match self.count(&rows)? {
                Some(rows) => Ok((rows as u64).into()),
                None => refuse!("the offset of a frame cannot be null: write UNBOUNDED"),
            },
        };
        let [start, end] = bounds.map(|bound| match bound {
            WindowFrameBound::CurrentRow => Ok(Bound::CurrentRow),
            WindowFrameBound::Preceding(by) => offset(by, true).map(Bound::Preceding),
            WindowFrameBound::Following(by) => offset(by, false).map(Bound::Following),
        });
        if let Some(key) = key {
            let zoned = DataType::Timestamp(TimeUnit::Microsecond, Some(self.scalars.zone.to_string().into()));
            order[0].expr =
                if key.kind == Kind::Instant { cast(cast(key.expr, DataType::Int64), zoned) } else { key.expr };
        }
        let frame = WindowFrame::new_bounds(units, start?, end?);
        if !is_window_frame_bound_valid(&frame) {
            refuse!("a window's frame ends before it begins: swap its bounds");
        }
        Ok(frame)
    }

    fn range_key(&mut self, sql: &Sql) -> Result<Term> {
        match self.expr(sql)? {
            key if key.kind == Kind::Date => self.scalars.cast(key, Kind::Local),
            key if key.kind.is_number() || key.kind.is_point_in_time() => Ok(key),
            _ => Err(unsupported(sql, "RANGE with an offset needs an order by a number, a date or a timestamp")),
        }
    }

    fn range_offset(&mut self, key: &mut Term, sql: &Sql, is_subtracted: bool) -> Result<ScalarValue> {
        let offset = self.expr(sql)?;
        if key.kind.is_number() != offset.kind.is_number() && offset.kind != Kind::Unknown {
            return Err(unsupported(
                sql,
                "RANGE takes a number for numbers, and INTERVAL '7 days' for dates and times",
            ));
        } else if key.kind <= Kind::BigInt && offset.kind > Kind::BigInt {
            return Err(unsupported(sql, "RANGE takes a whole number for whole numbers"));
        }
        let offset = self.scalars.cast(offset, if key.kind.is_number() { key.kind } else { Kind::Interval })?;
        if key.kind == Kind::Instant {
            let step = if is_subtracted { self.scalars.call("-", [offset.clone()])? } else { offset.clone() };
            *key = self.scalars.call("in frame", [key.clone(), step])?;
        }
        let zero = ScalarValue::new_zero(&offset.kind.data_type())?;
        let value = offset.expr.as_literal().filter(|value| **value >= zero).and_then(|value| match as_span(&offset) {
            Some(span) => span.native().map(|span| ScalarValue::IntervalMonthDayNano(Some(span))),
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

fn named(name: &ast::Ident, defined: &[ast::NamedWindowDefinition]) -> Result<WindowSpec> {
    let Some(at) = defined.iter().position(|one| one.0.value == name.value) else {
        refuse!("there is no window '{}': define it with WINDOW name AS (…)", name.value)
    };
    match &defined[at].1 {
        NamedWindowExpr::NamedWindow(other) => named(other, &defined[..at]),
        NamedWindowExpr::WindowSpec(window) => inherit(window, &defined[..at]),
    }
}

fn inherit(window: &WindowSpec, defined: &[ast::NamedWindowDefinition]) -> Result<WindowSpec> {
    let WindowSpec { window_name, partition_by, order_by, window_frame: _ } = window;
    let Some(name) = window_name else { return Ok(window.clone()) };
    let base = named(name, defined)?;
    let orders = [base.order_by, order_by.clone()];
    if base.window_frame.is_some() || !partition_by.is_empty() || orders.iter().all(|one| !one.is_empty()) {
        return Err(unsupported(window, "a window may only add an order and a frame to one that has none"));
    }
    Ok(WindowSpec { partition_by: base.partition_by, order_by: orders.concat(), ..window.clone() })
}
