//! Binds aggregates, of groups and over windows. Sums of integers, numerics and intervals are exact.

use super::call::FunctionCall;
use super::window::order_key;
use super::{Binder, PendingColumn, legacy};
use crate::sql::decorrelate::outer_columns;
use crate::sql::distinct_sum;
use crate::sql::refusal::refuse;
use crate::sql::term::{OutputForm, SqlType, Term, ValueStyle, case, coalesce};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::functions_aggregate::{
    approx_distinct::approx_distinct_udaf, approx_percentile_cont::approx_percentile_cont_udaf,
    array_agg::array_agg_udaf, count::count_udaf, first_last, median::median_udaf, min_max, sum::sum_udaf,
    variance::var_samp_udaf,
};
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{AggregateUDF, Expr, cast, lit};
use std::sync::Arc;

impl Binder<'_> {
    pub(super) fn bind_aggregate(&mut self, call: &FunctionCall<'_>) -> Result<Term> {
        let scalars = self.scalars;
        Ok(match (call.name, call.arguments.as_slice()) {
            ("count", []) => self.bind_count(call, &Term::int(1))?,
            ("count", [value]) => self.bind_count(call, value)?,
            ("count", row) if scalars.is_legacy() && !call.is_distinct => {
                self.bind_count(call, &legacy::one_if_no_nulls(row))?
            }
            ("sum", [value]) if scalars.is_legacy() && value.kind == SqlType::BigInt => {
                scalars.cast(self.bind_sum(call, value)?, SqlType::BigInt)?
            }
            ("sum", [value]) => self.bind_sum(call, value)?,
            ("avg" | "mean", [value]) => {
                let mut sum = self.bind_sum(call, value)?;
                if scalars.is_legacy() && matches!(value.kind, SqlType::Int | SqlType::BigInt) {
                    sum = scalars.cast(sum, SqlType::Float)?;
                } else if sum.kind <= SqlType::Numeric && sum.style.form == OutputForm::Plain {
                    sum = scalars.cast(sum, SqlType::Numeric)?.with_form(OutputForm::Float);
                }
                scalars.call("/", [sum, self.bind_count(call, value)?])?
            }
            ("min" | "bool_and", [value]) => self.bind_min_max(call, min_max::min_udaf(), value)?,
            ("max" | "bool_or", [value]) => self.bind_min_max(call, min_max::max_udaf(), value)?,
            ("first_value", [value]) => {
                value.with_expr(self.defer_aggregate(call, first_last::first_value_udaf(), &[value])?)
            }
            ("last_value", [value]) => {
                value.with_expr(self.defer_aggregate(call, first_last::last_value_udaf(), &[value])?)
            }
            ("stddev" | "stddev_samp", [value]) => scalars.call("sqrt", [self.bind_variance(call, value)?])?,
            ("var" | "var_samp" | "var_sample" | "variance", [value]) => self.bind_variance(call, value)?,
            ("median", [value]) if value.style.form == OutputForm::Decimal => {
                let median = self.defer_aggregate(call, median_udaf(), &[value])?;
                Term::new(median, SqlType::Numeric).with_form(OutputForm::Decimal)
            }
            ("median", [value]) => self.bind_float_aggregate(call, median_udaf(), &[value])?,
            ("percentile_cont" | "quantile_cont" | "approx_percentile_cont", _) => self.bind_percentile(call)?,
            ("array_agg" | "string_agg" | "percentile_disc", _) => self.bind_collecting_aggregate(call)?,
            ("approx_distinct", [value]) => {
                let text = scalars.cast(scalars.equality_key(value.clone())?, SqlType::Text)?;
                let estimate = cast(self.defer_aggregate(call, approx_distinct_udaf(), &[&text])?, DataType::Int64);
                Term::new(coalesce(estimate, lit(0_i64)), SqlType::BigInt)
            }
            _ => refuse!("{} takes one value", call.name),
        })
    }

    /// Registers a call of one of the engine's aggregates, and returns the pending column of its result.
    pub(super) fn defer_aggregate(
        &mut self,
        call: &FunctionCall<'_>,
        function: Arc<AggregateUDF>,
        arguments: &[&Term],
    ) -> Result<Expr> {
        let is_integer = matches!(arguments[0].kind, SqlType::Int | SqlType::BigInt);
        let mut arguments: Vec<Expr> = arguments.iter().map(|term| term.expr.clone()).collect();
        let is_ordered = call.name.ends_with("_value");
        // The engine would evaluate the argument for all rows, even those that the filter excludes, and might fail.
        if let Some(filter) = call.filter.clone() {
            arguments[0] = case([(filter, arguments[0].clone())], None);
        }
        let mut order = self.bind_sort_keys(call.order)?;
        if let Some(over) = call.over {
            let can_slide = call.name == "count" || call.name == "sum" && is_integer;
            if (call.is_distinct && !can_slide || call.name.starts_with("approx")) && self.has_sliding_frame(call)? {
                refuse!("DISTINCT and estimates need a frame from UNBOUNDED PRECEDING here");
            }
            return self.defer_window(function.into(), arguments, call, over);
        } else if self.uses_only_outer_columns(order.iter().map(|key| &key.expr).chain(&arguments).collect())? {
            refuse!("{} has only columns of an enclosing query: compute it there, in a subquery in FROM", call.name);
        }
        // Only `first_value` and `last_value` depend on the order, and the engine panics on a repeated key.
        let mut seen = std::collections::HashSet::new();
        order.retain(|key| is_ordered && seen.insert(key.expr.clone()));
        let filter = call.filter.clone().filter(|_| is_ordered).map(Box::new);
        let aggregate = AggregateFunction::new_udf(function, arguments, call.is_distinct, filter, order, call.nulls);
        Ok(self.defer(PendingColumn::Aggregate(Expr::AggregateFunction(aggregate))))
    }

    /// Returns whether a call, including its subqueries, uses only columns of enclosing queries. PostgreSQL would then
    /// aggregate in the enclosing query.
    fn uses_only_outer_columns<'e>(&'e self, mut exprs: Vec<&'e Expr>) -> Result<bool> {
        let mut has_outer = false;
        let mut names = Vec::new();
        while let Some(expr) = exprs.pop() {
            has_outer |= expr.contains_outer();
            for column in expr.column_refs() {
                let (plan, inner_condition) = match self.scope.pending.get(&column.name) {
                    Some(PendingColumn::Exists(plan, condition)) => (plan, condition.as_ref()),
                    Some(PendingColumn::ScalarSubquery(plan, _)) => (plan, None),
                    _ => {
                        names.push(column.name.clone());
                        continue;
                    }
                };
                let free_columns = outer_columns(plan)?;
                has_outer |= !free_columns.is_empty();
                names.extend(free_columns.into_keys());
                exprs.extend(inner_condition);
            }
        }
        let mut local_columns = self.scope.attributes.iter().flat_map(|attribute| attribute.term.expr.column_refs());
        Ok(has_outer && !local_columns.any(|column| names.contains(&column.name)))
    }

    fn bind_count(&mut self, call: &FunctionCall<'_>, value: &Term) -> Result<Term> {
        let count = self.defer_aggregate(call, count_udaf(), &[&self.scalars.equality_key(value.clone())?])?;
        Ok(Term::new(coalesce(count, lit(0_i64)), SqlType::BigInt))
    }

    fn bind_sum(&mut self, call: &FunctionCall<'_>, value: &Term) -> Result<Term> {
        let scalars = self.scalars;
        match value.kind {
            SqlType::Int | SqlType::BigInt => {
                let function =
                    if call.is_distinct && self.has_sliding_frame(call)? { distinct_sum::udaf() } else { sum_udaf() };
                let summand = value.with_expr(cast(value.expr.clone(), distinct_sum::INTEGER_SUM_TYPE));
                let expr = cast(self.defer_aggregate(call, function, &[&summand])?, SqlType::Numeric.data_type());
                let sum = Term {
                    expr,
                    kind: SqlType::Numeric,
                    style: ValueStyle { scale: Some(0), ..ValueStyle::default() },
                };
                scalars.cast(sum, if value.kind == SqlType::Int { SqlType::BigInt } else { SqlType::Numeric })
            }
            SqlType::Numeric => Ok(value.with_expr(self.defer_aggregate(
                call,
                sum_udaf(),
                &[&scalars.call("as summand", [value.clone()])?],
            )?)),
            SqlType::Interval => {
                scalars.call("in range", [value.with_expr(self.defer_aggregate(call, sum_udaf(), &[value])?)])
            }
            // The engine subtracts the values that leave a frame, which would leave their rounding errors behind.
            SqlType::Float if self.has_sliding_frame(call)? => {
                scalars.cast(self.bind_sum(call, &scalars.call("as written", [value.clone()])?)?, SqlType::Float)
            }
            _ => self.bind_float_aggregate(call, sum_udaf(), &[value]),
        }
    }

    fn bind_variance(&mut self, call: &FunctionCall<'_>, value: &Term) -> Result<Term> {
        if !self.has_sliding_frame(call)? {
            return self.bind_float_aggregate(call, var_samp_udaf(), &[value]);
        }
        let value = self.scalars.call("as written", [self.float_argument(call, value)?])?;
        let square = self.scalars.call("*", [value.clone(), value.clone()])?;
        let sums = [self.bind_count(call, &value)?, self.bind_sum(call, &value)?, self.bind_sum(call, &square)?];
        self.scalars.call("variance of", sums)
    }

    fn bind_min_max(&mut self, call: &FunctionCall<'_>, function: Arc<AggregateUDF>, value: &Term) -> Result<Term> {
        self.scalars.sort_key(value.clone())?;
        let value =
            self.scalars.cast(value.clone(), if call.name.starts_with("bool") { SqlType::Bool } else { value.kind })?;
        Ok(value.with_expr(self.defer_aggregate(call, function, &[&value])?))
    }

    fn bind_float_aggregate(
        &mut self,
        call: &FunctionCall<'_>,
        function: Arc<AggregateUDF>,
        values: &[&Term],
    ) -> Result<Term> {
        let values = values.iter().map(|term| self.float_argument(call, term)).collect::<Result<Vec<_>>>()?;
        let aggregate = self.defer_aggregate(call, function, &values.iter().collect::<Vec<_>>())?;
        self.scalars.call("in range", [Term::new(aggregate, SqlType::Float)])
    }

    pub(super) fn float_argument(&self, call: &FunctionCall<'_>, value: &Term) -> Result<Term> {
        if !value.kind.is_number() && value.kind != SqlType::Unknown {
            let name = call.name;
            let kind = value.kind.name();
            refuse!("{name} takes numbers, not {kind}: write CAST(x AS NUMERIC), or extract(epoch FROM x) for times");
        }
        self.scalars.cast(value.clone(), SqlType::Float)
    }

    fn bind_percentile(&mut self, call: &FunctionCall<'_>) -> Result<Term> {
        // The approximate variant accepts one more argument, for its precision.
        let is_estimate = call.name.starts_with("approx");
        let (value, fraction, is_descending) = match (call.order, call.arguments.as_slice()) {
            ([order], [fraction, rest @ ..]) if rest.len() <= is_estimate.into() => {
                let (value, options) = order_key(order)?;
                (self.bind_expr(value)?, fraction, options.asc == Some(false))
            }
            ([], [value, fraction, rest @ ..]) if rest.len() <= is_estimate.into() => (value.clone(), fraction, false),
            _ => refuse!("write {}(0.95) WITHIN GROUP (ORDER BY x)", call.name),
        };
        let fraction = self.float_argument(call, fraction)?;
        let fraction = if is_descending { self.scalars.call("-", [Term::int(1), fraction])? } else { fraction };
        if is_estimate {
            if !matches!(fraction.expr.as_literal(), Some(ScalarValue::Float64(Some(0.0..=1.0)))) {
                refuse!("a percentile is a constant between 0 and 1");
            }
            return self.bind_float_aggregate(call, approx_percentile_cont_udaf(), &[&value, &fraction]);
        }
        let values = self.defer_aggregate(call, array_agg_udaf(), &[&self.float_argument(call, &value)?])?;
        self.scalars.call("percentile of", [Term::new(values, SqlType::Floats), fraction])
    }
}
