//! Binds the aggregates that collect values, and set-returning functions.

use super::array::check_flat;
use super::call::Call;
use super::window::order_key;
use super::{Binder, Pending, Relation};
use crate::sql::order_text::order_text;
use crate::sql::plan;
use crate::sql::refusal::refuse;
use crate::sql::scalar::Scalars;
use crate::sql::term::{Kind, Term, case, coalesce};
use datafusion::common::Result;
use datafusion::functions_aggregate::array_agg::{array_agg, array_agg_udaf};
use datafusion::logical_expr::{Expr, lit};
use datafusion::sql::sqlparser::ast;

impl Binder<'_> {
    /// Binds `array_agg`, `string_agg` and `percentile_disc`. The engine collects each value as a text entry that
    /// starts with its sort key.
    pub(super) fn collection(&mut self, call: &Call<'_>) -> Result<Term> {
        let scalars = self.scalars;
        let value = match (call.name, call.arguments.as_slice(), call.order) {
            _ if call.nulls.is_some() => refuse!("{} takes no NULLS: write FILTER (WHERE x IS NOT NULL)", call.name),
            ("percentile_disc", [all], _) if all.kind == Kind::Array => refuse!("write a call for each fraction"),
            ("percentile_disc", [_], [order]) => self.expr(order_key(order)?.0)?,
            ("percentile_disc", ..) => refuse!("write percentile_disc(0.95) WITHIN GROUP (ORDER BY x)"),
            ("string_agg", [value, _], _) if value.kind != Kind::Bytes => scalars.cast(value.clone(), Kind::Text)?,
            ("array_agg", [value], _) => value.clone(),
            _ => refuse!("write array_agg(x ORDER BY x), or string_agg(text, ', ' ORDER BY text)"),
        };
        let mut order = self.order(call.order)?;
        if call.is_distinct {
            let own = scalars.key(value.clone())?.expr;
            if order.iter().any(|key| key.expr != own && key.expr != call.arguments[0].expr) {
                refuse!("with DISTINCT, {} is ordered by its own value: write ORDER BY and that value", call.name);
            }
            order.push(own.sort(true, false));
        }
        let separator = call.arguments.get(1).map(|one| scalars.cast(one.clone(), Kind::Text)).transpose()?;
        let separator = separator.map_or(lit(""), |one| coalesce(one.expr, lit("")));
        let entry = entry(scalars, order_text(order), separator, &value)?;
        let all = Term::new(self.total(call, array_agg_udaf(), &[&entry])?, Kind::Texts);
        match call.name {
            "array_agg" => Ok(scalars.call("array of", [all])?.with_elements(value.postgresql_kind())),
            "string_agg" => scalars.call("string of", [all]),
            _ => {
                let text = scalars.call("percentile among", [all, self.float(call, &call.arguments[0])?])?;
                let found = scalars.input(text.expr, value.postgresql_kind())?;
                Ok(if found.kind == value.kind { value.with(found.expr) } else { found })
            }
        }
    }

    /// Binds `ARRAY(SELECT …)`.
    pub(super) fn array_of_rows(&mut self, query: &ast::Query) -> Result<Term> {
        let Relation { plan, attributes } = self.subquery(query)?;
        let [only] = attributes.as_slice() else { refuse!("the subquery of ARRAY has one column") };
        let mut all = array_agg(entry(self.scalars, lit(""), lit(""), &only.term)?.expr);
        let plan = plan::aggregate(plan, Vec::new(), vec![self.rename(&mut all, "")])?;
        let mut array = self.scalars.call("array of", [Term::new(all, Kind::Texts)])?;
        let plan = plan::project(plan, [self.rename(&mut array.expr, "")])?;
        let value = self.defer(Pending::Single(plan, array.expr));
        Ok(Term::new(coalesce(value, lit("[]")), Kind::Array).with_elements(only.term.postgresql_kind()))
    }

    /// Returns the column that will have each element of a list, outside of `FROM`.
    pub(super) fn rows_of(&mut self, list: Term) -> Result<Term> {
        let kind = list.element();
        let element = self.defer(Pending::Rows(list.expr));
        self.scalars.input(element, kind)
    }

    /// Returns `x = ANY (array)` without a join, if equal values of both have equal texts.
    pub(super) fn has_element(&self, array: &Term, value: &Term) -> Result<Option<Expr>> {
        let both = (array.element(), value.postgresql_kind());
        if both != (Kind::Text, Kind::Text) && !(both.0.is_integer() && both.1.is_integer()) {
            return Ok(None);
        }
        let has = self.scalars.call("has element", [array.clone(), self.scalars.output(value.clone())?])?;
        Ok(Some(case([(array.expr.clone().eq(lit("[]")), lit(false))], Some(has.expr))))
    }
}

fn entry(scalars: Scalars, order: Expr, separator: Expr, value: &Term) -> Result<Term> {
    check_flat(value)?;
    let parts =
        [Term::new(order.clone(), Kind::Text), Term::new(separator, Kind::Text), scalars.output(value.clone())?];
    Ok(Term::new(coalesce(scalars.call("as entry", parts)?.expr, order), Kind::Text))
}
