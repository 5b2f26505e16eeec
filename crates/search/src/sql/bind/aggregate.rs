//! Binds aggregates, of groups and over windows. Sums of integers, numerics and intervals are exact.

use super::call::Call;
use super::window::order_key;
use super::{Binder, Pending, legacy};
use crate::sql::decorrelate::outer_columns;
use crate::sql::distinct_sum;
use crate::sql::refusal::refuse;
use crate::sql::term::{Form, Kind, Style, Term, case, coalesce};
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
    pub(super) fn aggregate(&mut self, call: &Call<'_>) -> Result<Term> {
        let scalars = self.scalars;
        Ok(match (call.name, call.arguments.as_slice()) {
            ("count", []) => self.count_of(call, &Term::int(1))?,
            ("count", [value]) => self.count_of(call, value)?,
            ("count", row) if scalars.is_legacy() && !call.is_distinct => {
                self.count_of(call, &legacy::complete(row))?
            }
            ("sum", [value]) if scalars.is_legacy() && value.kind == Kind::BigInt => {
                scalars.cast(self.sum(call, value)?, Kind::BigInt)?
            }
            ("sum", [value]) => self.sum(call, value)?,
            ("avg" | "mean", [value]) => {
                let mut sum = self.sum(call, value)?;
                if scalars.is_legacy() && matches!(value.kind, Kind::Int | Kind::BigInt) {
                    sum = scalars.cast(sum, Kind::Float)?;
                } else if sum.kind <= Kind::Numeric && sum.style.form == Form::Plain {
                    sum = scalars.cast(sum, Kind::Numeric)?.in_form(Form::Float);
                }
                scalars.call("/", [sum, self.count_of(call, value)?])?
            }
            ("min" | "bool_and", [value]) => self.extreme(call, min_max::min_udaf(), value)?,
            ("max" | "bool_or", [value]) => self.extreme(call, min_max::max_udaf(), value)?,
            ("first_value", [value]) => value.with(self.total(call, first_last::first_value_udaf(), &[value])?),
            ("last_value", [value]) => value.with(self.total(call, first_last::last_value_udaf(), &[value])?),
            ("stddev" | "stddev_samp", [value]) => scalars.call("sqrt", [self.variance(call, value)?])?,
            ("var" | "var_samp" | "var_sample" | "variance", [value]) => self.variance(call, value)?,
            ("median", [value]) if value.style.form == Form::Decimal => {
                let median = self.total(call, median_udaf(), &[value])?;
                Term::new(median, Kind::Numeric).in_form(Form::Decimal)
            }
            ("median", [value]) => self.of_floats(call, median_udaf(), &[value])?,
            ("percentile_cont" | "quantile_cont" | "approx_percentile_cont", _) => self.percentile(call)?,
            ("array_agg" | "string_agg" | "percentile_disc", _) => self.collection(call)?,
            ("approx_distinct", [value]) => {
                let text = scalars.cast(scalars.key(value.clone())?, Kind::Text)?;
                let estimate = cast(self.total(call, approx_distinct_udaf(), &[&text])?, DataType::Int64);
                Term::new(coalesce(estimate, lit(0_i64)), Kind::BigInt)
            }
            _ => refuse!("{} takes one value", call.name),
        })
    }

    /// Registers a call of one of the engine's aggregates, and returns the pending column of its result.
    pub(super) fn total(&mut self, call: &Call<'_>, function: Arc<AggregateUDF>, arguments: &[&Term]) -> Result<Expr> {
        let is_whole = matches!(arguments[0].kind, Kind::Int | Kind::BigInt);
        let mut arguments: Vec<Expr> = arguments.iter().map(|one| one.expr.clone()).collect();
        let is_ordered = call.name.ends_with("_value");
        // The engine would evaluate the argument for all rows, even those that the filter excludes, and might fail.
        if let Some(filter) = call.filter.clone() {
            arguments[0] = case([(filter, arguments[0].clone())], None);
        }
        let mut order = self.order(call.order)?;
        if let Some(over) = call.over {
            let can_slide = call.name == "count" || call.name == "sum" && is_whole;
            if (call.is_distinct && !can_slide || call.name.starts_with("approx")) && self.is_sliding(call)? {
                refuse!("DISTINCT and estimates need a frame from UNBOUNDED PRECEDING here");
            }
            return self.over(function.into(), arguments, call, over);
        } else if self.is_outer(order.iter().map(|key| &key.expr).chain(&arguments).collect())? {
            refuse!("{} has only columns of an enclosing query: compute it there, in a subquery in FROM", call.name);
        }
        // Only `first_value` and `last_value` depend on the order, and the engine panics on a repeated key.
        let mut seen = std::collections::HashSet::new();
        order.retain(|key| is_ordered && seen.insert(key.expr.clone()));
        let filter = call.filter.clone().filter(|_| is_ordered).map(Box::new);
        let total = AggregateFunction::new_udf(function, arguments, call.is_distinct, filter, order, call.nulls);
        Ok(self.defer(Pending::Aggregate(Expr::AggregateFunction(total))))
    }

    /// Returns whether all columns of a call, in its subqueries too, are those of enclosing queries. PostgreSQL
    /// then groups the rows of such a query.
    fn is_outer<'e>(&'e self, mut exprs: Vec<&'e Expr>) -> Result<bool> {
        let mut has_outer = false;
        let mut names = Vec::new();
        while let Some(expr) = exprs.pop() {
            has_outer |= expr.contains_outer();
            for column in expr.column_refs() {
                let (plan, inner) = match self.scope.pending.get(&column.name) {
                    Some(Pending::Exists(plan, condition)) => (plan, condition.as_ref()),
                    Some(Pending::Single(plan, _)) => (plan, None),
                    _ => {
                        names.push(column.name.clone());
                        continue;
                    }
                };
                let free = outer_columns(plan)?;
                has_outer |= !free.is_empty();
                names.extend(free.into_keys());
                exprs.extend(inner);
            }
        }
        let mut own = self.scope.attributes.iter().flat_map(|one| one.term.expr.column_refs());
        Ok(has_outer && !own.any(|column| names.contains(&column.name)))
    }

    fn count_of(&mut self, call: &Call<'_>, value: &Term) -> Result<Term> {
        let count = self.total(call, count_udaf(), &[&self.scalars.key(value.clone())?])?;
        Ok(Term::new(coalesce(count, lit(0_i64)), Kind::BigInt))
    }

    fn sum(&mut self, call: &Call<'_>, value: &Term) -> Result<Term> {
        let scalars = self.scalars;
        match value.kind {
            Kind::Int | Kind::BigInt => {
                let function =
                    if call.is_distinct && self.is_sliding(call)? { distinct_sum::function() } else { sum_udaf() };
                let summand = value.with(cast(value.expr.clone(), distinct_sum::WHOLE));
                let expr = cast(self.total(call, function, &[&summand])?, Kind::Numeric.data_type());
                let sum = Term { expr, kind: Kind::Numeric, style: Style { scale: Some(0), ..Style::default() } };
                scalars.cast(sum, if value.kind == Kind::Int { Kind::BigInt } else { Kind::Numeric })
            }
            Kind::Numeric => {
                Ok(value.with(self.total(call, sum_udaf(), &[&scalars.call("as summand", [value.clone()])?])?))
            }
            Kind::Interval => scalars.call("in range", [value.with(self.total(call, sum_udaf(), &[value])?)]),
            // The engine subtracts the values that leave a frame, which would leave their rounding errors behind.
            Kind::Float if self.is_sliding(call)? => {
                scalars.cast(self.sum(call, &scalars.call("as written", [value.clone()])?)?, Kind::Float)
            }
            _ => self.of_floats(call, sum_udaf(), &[value]),
        }
    }

    fn variance(&mut self, call: &Call<'_>, value: &Term) -> Result<Term> {
        if !self.is_sliding(call)? {
            return self.of_floats(call, var_samp_udaf(), &[value]);
        }
        let value = self.scalars.call("as written", [self.float(call, value)?])?;
        let square = self.scalars.call("*", [value.clone(), value.clone()])?;
        let sums = [self.count_of(call, &value)?, self.sum(call, &value)?, self.sum(call, &square)?];
        self.scalars.call("variance of", sums)
    }

    fn extreme(&mut self, call: &Call<'_>, function: Arc<AggregateUDF>, value: &Term) -> Result<Term> {
        self.scalars.sort_key(value.clone())?;
        let value =
            self.scalars.cast(value.clone(), if call.name.starts_with("bool") { Kind::Bool } else { value.kind })?;
        Ok(value.with(self.total(call, function, &[&value])?))
    }

    fn of_floats(&mut self, call: &Call<'_>, function: Arc<AggregateUDF>, values: &[&Term]) -> Result<Term> {
        let values = values.iter().map(|one| self.float(call, one)).collect::<Result<Vec<_>>>()?;
        let total = self.total(call, function, &values.iter().collect::<Vec<_>>())?;
        self.scalars.call("in range", [Term::new(total, Kind::Float)])
    }

    pub(super) fn float(&self, call: &Call<'_>, value: &Term) -> Result<Term> {
        if !value.kind.is_number() && value.kind != Kind::Unknown {
            let name = call.name;
            let kind = value.kind.name();
            refuse!("{name} takes numbers, not {kind}: write CAST(x AS NUMERIC), or extract(epoch FROM x) for times");
        }
        self.scalars.cast(value.clone(), Kind::Float)
    }

    fn percentile(&mut self, call: &Call<'_>) -> Result<Term> {
        // The approximate variant accepts one more argument, for its precision.
        let is_estimate = call.name.starts_with("approx");
        let (value, fraction, is_descending) = match (call.order, call.arguments.as_slice()) {
            ([order], [fraction, rest @ ..]) if rest.len() <= is_estimate.into() => {
                let (value, options) = order_key(order)?;
                (self.expr(value)?, fraction, options.asc == Some(false))
            }
            ([], [value, fraction, rest @ ..]) if rest.len() <= is_estimate.into() => (value.clone(), fraction, false),
            _ => refuse!("write {}(0.95) WITHIN GROUP (ORDER BY x)", call.name),
        };
        let fraction = self.float(call, fraction)?;
        let fraction = if is_descending { self.scalars.call("-", [Term::int(1), fraction])? } else { fraction };
        if is_estimate {
            if !matches!(fraction.expr.as_literal(), Some(ScalarValue::Float64(Some(0.0..=1.0)))) {
                refuse!("a percentile is a constant between 0 and 1");
            }
            return self.of_floats(call, approx_percentile_cont_udaf(), &[&value, &fraction]);
        }
        let all = self.total(call, array_agg_udaf(), &[&self.float(call, &value)?])?;
        self.scalars.call("percentile of", [Term::new(all, Kind::Floats), fraction])
    }
}
