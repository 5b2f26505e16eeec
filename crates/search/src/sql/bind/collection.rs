//! Binds the aggregates that collect values, and set-returning functions.

use super::array::check_not_nested;
use super::call::FunctionCall;
use super::window::order_key;
use super::{Binder, PendingColumn, Relation};
use crate::sql::order_text::order_text;
use crate::sql::plan;
use crate::sql::refusal::refuse;
use crate::sql::scalar::ScalarBuilder;
use crate::sql::term::{SqlType, Term, case, coalesce};
use datafusion::common::Result;
use datafusion::functions_aggregate::array_agg::{array_agg, array_agg_udaf};
use datafusion::logical_expr::{Expr, lit};
use datafusion::sql::sqlparser::ast;

impl Binder<'_> {
    /// Binds `array_agg`, `string_agg` and `percentile_disc`. The engine collects each value as a text entry that
    /// starts with its sort key.
    pub(super) fn bind_collecting_aggregate(&mut self, call: &FunctionCall<'_>) -> Result<Term> {
        let scalars = self.scalars;
        let value = match (call.name, call.arguments.as_slice(), call.order) {
            _ if call.nulls.is_some() => refuse!("{} takes no NULLS: write FILTER (WHERE x IS NOT NULL)", call.name),
            ("percentile_disc", [list], _) if list.kind == SqlType::Array => refuse!("write a call for each fraction"),
            ("percentile_disc", [_], [order]) => self.bind_expr(order_key(order)?.0)?,
            ("percentile_disc", ..) => refuse!("write percentile_disc(0.95) WITHIN GROUP (ORDER BY x)"),
            ("string_agg", [value, _], _) if value.kind != SqlType::Bytes => {
                scalars.cast(value.clone(), SqlType::Text)?
            }
            ("array_agg", [value], _) => value.clone(),
            _ => refuse!("write array_agg(x ORDER BY x), or string_agg(text, ', ' ORDER BY text)"),
        };
        let mut order = self.bind_sort_keys(call.order)?;
        if call.is_distinct {
            let value_key = scalars.equality_key(value.clone())?.expr;
            if order.iter().any(|key| key.expr != value_key && key.expr != call.arguments[0].expr) {
                refuse!("with DISTINCT, {} is ordered by its own value: write ORDER BY and that value", call.name);
            }
            order.push(value_key.sort(true, false));
        }
        let separator = call.arguments.get(1).map(|term| scalars.cast(term.clone(), SqlType::Text)).transpose()?;
        let separator = separator.map_or(lit(""), |term| coalesce(term.expr, lit("")));
        let entry = encode_entry(scalars, order_text(order), separator, &value)?;
        let list = Term::new(self.defer_aggregate(call, array_agg_udaf(), &[&entry])?, SqlType::Texts);
        match call.name {
            "array_agg" => Ok(scalars.call("array of", [list])?.with_element_kind(value.postgresql_kind())),
            "string_agg" => scalars.call("string of", [list]),
            _ => {
                let text = scalars.call("percentile among", [list, self.float_argument(call, &call.arguments[0])?])?;
                let percentile = scalars.input_text(text.expr, value.postgresql_kind())?;
                Ok(if percentile.kind == value.kind { value.with_expr(percentile.expr) } else { percentile })
            }
        }
    }

    /// Binds `ARRAY(SELECT …)`.
    pub(super) fn bind_array_subquery(&mut self, query: &ast::Query) -> Result<Term> {
        let Relation { plan, attributes } = self.bind_subquery(query)?;
        let [column] = attributes.as_slice() else { refuse!("the subquery of ARRAY has one column") };
        let mut entries = array_agg(encode_entry(self.scalars, lit(""), lit(""), &column.term)?.expr);
        let plan = plan::aggregate(plan, Vec::new(), vec![self.alias_as_column(&mut entries, "")])?;
        let mut array = self.scalars.call("array of", [Term::new(entries, SqlType::Texts)])?;
        let plan = plan::project(plan, [self.alias_as_column(&mut array.expr, "")])?;
        let value = self.defer(PendingColumn::ScalarSubquery(plan, array.expr));
        Ok(Term::new(coalesce(value, lit("[]")), SqlType::Array).with_element_kind(column.term.postgresql_kind()))
    }

    /// Returns the column that will have each element of a list, outside of `FROM`.
    pub(super) fn defer_unnest(&mut self, list: Term) -> Result<Term> {
        let kind = list.element_kind();
        let element = self.defer(PendingColumn::Unnest(list.expr));
        self.scalars.input_text(element, kind)
    }

    /// Builds `x = ANY (array)` without a join. Returns `None` unless the value and the elements can be compared by
    /// their text forms.
    pub(super) fn array_contains(&self, array: &Term, value: &Term) -> Result<Option<Expr>> {
        let kinds = (array.element_kind(), value.postgresql_kind());
        if kinds != (SqlType::Text, SqlType::Text) && !(kinds.0.is_integer() && kinds.1.is_integer()) {
            return Ok(None);
        }
        let contains = self.scalars.call("has element", [array.clone(), self.scalars.output_text(value.clone())?])?;
        Ok(Some(case([(array.expr.clone().eq(lit("[]")), lit(false))], Some(contains.expr))))
    }
}

fn encode_entry(scalars: ScalarBuilder, order: Expr, separator: Expr, value: &Term) -> Result<Term> {
    check_not_nested(value)?;
    let parts = [
        Term::new(order.clone(), SqlType::Text),
        Term::new(separator, SqlType::Text),
        scalars.output_text(value.clone())?,
    ];
    Ok(Term::new(coalesce(scalars.call("as entry", parts)?.expr, order), SqlType::Text))
}
