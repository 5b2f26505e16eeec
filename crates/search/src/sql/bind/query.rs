//! `WITH`, set operations, `VALUES` and limits.

use super::from::apply_alias;
use super::select::QueryTail;
use super::stage::ClauseInput;
use super::{Attribute, Binder, Relation, check_distinct};
use crate::sql::parse::count_references;
use crate::sql::plan;
use crate::sql::refusal::{SEE_MANUAL, refuse, unsupported};
use crate::sql::term::{SqlType, Term, null_safe_eq};
use datafusion::common::{JoinType, Result};
use datafusion::functions_window::row_number::row_number_udwf;
use datafusion::logical_expr::{Expr, LogicalPlan, cast, ident};
use datafusion::sql::sqlparser::ast::{
    self, Cte, Fetch, LimitClause, Offset, OrderBy, OrderByKind, Parens, Query, SetExpr, SetOperator, SetQuantifier,
    Values, With,
};
use std::collections::BTreeSet;

impl Binder<'_> {
    pub(super) fn bind_query(&mut self, query: &Query) -> Result<Relation> {
        // A lock would end with the query, which reads a snapshot.
        #[rustfmt::skip]
        let Query {
            with, body, order_by, limit_clause, fetch, locks: _, pipe_operators,
            for_clause: None, settings: None, format_clause: None,
        } = query else {
            refuse!("a query ends with ORDER BY, LIMIT or OFFSET")
        };
        if let Some(operator) = pipe_operators.first() {
            return Err(unsupported(operator, SEE_MANUAL));
        }
        let tail = self.bind_order_and_limit(order_by.as_ref(), limit_clause.as_ref(), fetch.as_ref())?;
        let outer_cte_count = self.ctes.len();
        with.iter().try_for_each(|with| self.bind_ctes(with))?;
        let relation = self.nested(|binder| binder.bind_body(body, &tail));
        self.ctes.truncate(outer_cte_count);
        relation
    }

    fn bind_ctes(&mut self, with: &With) -> Result<()> {
        let With { with_token: _, recursive, cte_tables } = with;
        check_distinct(cte_tables.iter().map(|cte| &cte.alias.name))?;
        for (index, cte) in cte_tables.iter().enumerate() {
            // `MATERIALIZED` is ignored: a CTE that depends on row order is computed once anyway, and others give equal
            // rows.
            let Cte { alias, query, from: None, materialized: _, closing_paren_token: _ } = cte else {
                return Err(unsupported(cte, "write WITH name AS (SELECT …)"));
            };
            let is_used = |other: &Cte| *recursive && count_references(query, &other.alias.name.value) > 0;
            if let Some(later) = cte_tables[index + 1..].iter().find(|later| is_used(later)) {
                refuse!("'{}' is used before it is defined: put it earlier in WITH", later.alias.name.value);
            }
            let relation = if is_used(cte) {
                self.nested(|binder| binder.bind_recursive_cte(query, alias))?
            } else {
                apply_alias(self.nested(|binder| binder.bind_query(query))?, alias)?
            };
            self.ctes.push((alias.name.value.clone(), relation));
        }
        Ok(())
    }

    fn bind_order_and_limit<'s>(
        &mut self,
        order_by: Option<&'s OrderBy>,
        limit: Option<&LimitClause>,
        fetch: Option<&Fetch>,
    ) -> Result<QueryTail<'s>> {
        let order = match order_by {
            None => &[][..],
            Some(OrderBy { kind: OrderByKind::Expressions(keys), interpolate: None }) => keys,
            Some(other) => return Err(unsupported(other, "name the columns, or their positions")),
        };
        let (limit, offset) = match limit {
            None => (None, None),
            Some(LimitClause::LimitOffset { limit, offset, limit_by }) if limit_by.is_empty() => {
                (limit.as_ref(), offset.as_ref().map(|Offset { value, rows: _ }| value))
            }
            Some(LimitClause::OffsetCommaLimit { offset, limit }) => (Some(limit), Some(offset)),
            Some(other) => return Err(unsupported(other, "number the rows with row_number() OVER (PARTITION BY …)")),
        };
        let mut count = |sql: Option<&ast::Expr>, default| sql.map_or(Ok(default), |sql| self.bind_row_count(sql));
        let skip = count(offset, None)?.unwrap_or(0);
        Ok(match fetch {
            None => QueryTail { order, skip, fetch: count(limit, None)?, with_ties: false },
            Some(Fetch { with_ties, percent: false, quantity }) if limit.is_none() => {
                if *with_ties && order.is_empty() {
                    refuse!("WITH TIES needs ORDER BY, or else all rows tie");
                }
                QueryTail { order, skip, fetch: count(quantity.as_ref(), Some(1))?, with_ties: *with_ties }
            }
            Some(other) => return Err(unsupported(other, "write one LIMIT with a number of rows")),
        })
    }

    /// Binds a table of `WITH RECURSIVE` that names itself.
    fn bind_recursive_cte(&mut self, query: &Query, alias: &ast::TableAlias) -> Result<Relation> {
        let name = &alias.name.value;
        let has_no_clauses =
            query.with.is_none() && query.order_by.is_none() && query.limit_clause.is_none() && query.fetch.is_none();
        let (seed, step, is_distinct) = match &*query.body {
            SetExpr::SetOperation { left, op: SetOperator::Union, set_quantifier, right }
                if has_no_clauses
                    && matches!(set_quantifier, SetQuantifier::All | SetQuantifier::Distinct | SetQuantifier::None)
                    && (count_references(left, name), count_references(right, name)) == (0, 1) =>
            {
                (left, right, *set_quantifier != SetQuantifier::All)
            }
            _ => refuse!("write {name} AS (SELECT … UNION ALL SELECT … FROM {name}), with {name} once, and no LIMIT"),
        };
        let seed = apply_alias(self.bind_body(seed, &QueryTail::default())?, alias)?;
        self.plan_recursion(name, seed, is_distinct, |binder| binder.bind_body(step, &QueryTail::default()))
    }

    fn bind_body(&mut self, body: &SetExpr, tail: &QueryTail<'_>) -> Result<Relation> {
        let Relation { plan, attributes } = match body {
            SetExpr::Select(select) => return self.bind_select(select, tail),
            SetExpr::Query(query) => self.bind_query(query)?,
            SetExpr::Values(Values { explicit_row: _, value_keyword: _, rows }) => {
                let rows = rows.iter().map(|row| self.with_scope(Vec::new(), |binder| binder.bind_values_row(row)));
                rows.collect::<Result<_>>().and_then(|rows| self.union_all(rows))?
            }
            SetExpr::SetOperation { op: SetOperator::Union, set_quantifier: SetQuantifier::All, left: _, right: _ } => {
                let mut first = body;
                let mut others = Vec::new();
                while let SetExpr::SetOperation {
                    left,
                    op: SetOperator::Union,
                    set_quantifier: SetQuantifier::All,
                    right,
                } = first
                {
                    others.push(&**right);
                    first = left;
                }
                let parts = others.into_iter().chain([first]).rev();
                let parts = parts.map(|part| self.nested(|binder| binder.bind_body(part, &QueryTail::default())));
                parts.collect::<Result<_>>().and_then(|parts| self.union_all(parts))?
            }
            SetExpr::SetOperation { left, op, set_quantifier, right } => {
                let [left, right] =
                    [left, right].map(|side| self.nested(|binder| binder.bind_body(side, &QueryTail::default())));
                self.plan_set_operation([left?, right?], *op, *set_quantifier)?
            }
            _ => return Err(unsupported(body, SEE_MANUAL)),
        };
        self.with_scope(attributes.clone(), |binder| {
            let mut input = ClauseInput::new(plan);
            let mut order = binder.bind_order_by(tail, &attributes)?;
            for key in &mut order {
                key.expr = binder.resolve_pending(&mut input, key.expr.clone())?;
            }
            binder.sort_limit_project(input.plan, attributes, order, tail)
        })
    }

    fn bind_values_row(&mut self, row: &Parens<Vec<ast::Expr>>) -> Result<Relation> {
        let Parens { opening_token: _, content, closing_token: _ } = row;
        let mut input = ClauseInput::new(plan::one_row()?);
        let mut attributes = Vec::new();
        for (term, number) in self.bind_exprs(content)?.into_iter().zip(1..) {
            let term = term.with_expr(self.resolve_pending(&mut input, term.expr.clone())?);
            attributes.push(Attribute::new(&format!("column{number}"), term));
        }
        Ok(Relation { plan: input.plan, attributes })
    }

    /// Builds `UNION ALL`, with the names of the first part.
    fn union_all(&self, parts: Vec<Relation>) -> Result<Relation> {
        let (plans, attributes) = self.unify_columns(parts)?;
        Ok(Relation { plan: plan::union(plans)?, attributes })
    }

    /// Gives the columns of all parts the same names and types.
    fn unify_columns(&self, parts: Vec<Relation>) -> Result<(Vec<LogicalPlan>, Vec<Attribute>)> {
        let mut attributes = parts[0].attributes.clone();
        let mut rows = vec![Vec::new(); parts.len()];
        if parts.iter().any(|part| part.attributes.len() != attributes.len()) {
            refuse!("all parts of UNION, INTERSECT, EXCEPT and VALUES need the same number of columns");
        }
        for (index, attribute) in attributes.iter_mut().enumerate() {
            let terms = self
                .scalars
                .coerce_to_common_type(parts.iter().map(|part| constant_or_column(part, index)).collect())?;
            let name = self.names.fresh(&attribute.name);
            attribute.term = terms[0].with_column(&name);
            rows.iter_mut().zip(terms).for_each(|(row, term)| row.push(term.expr.alias(&name)));
        }
        let plans = parts.into_iter().zip(rows).map(|(part, row)| plan::project(part.plan, row));
        Ok((plans.collect::<Result<_>>()?, attributes))
    }

    /// `INTERSECT` and `EXCEPT` are joins, which keep only one side in memory. With `ALL`, duplicates are numbered.
    fn plan_set_operation(
        &self,
        mut sides: [Relation; 2],
        op: SetOperator,
        quantifier: SetQuantifier,
    ) -> Result<Relation> {
        if matches!(quantifier, SetQuantifier::ByName | SetQuantifier::AllByName | SetQuantifier::DistinctByName) {
            align_by_name(&mut sides)?;
        }
        let keeps_duplicates = matches!(quantifier, SetQuantifier::All | SetQuantifier::AllByName);
        let (mut plans, attributes) = self.unify_columns(sides.into())?;
        let right = plans.pop_if(|_| op != SetOperator::Union);
        let right = right.map(|plan| self.project(plan, attributes.clone())).transpose()?;
        let mut left = Relation { plan: plan::union(plans)?, attributes };
        if !keeps_duplicates {
            left.plan = self.remove_duplicates(left.plan, &mut left.attributes, &mut [])?;
        }
        let Some(right) = right else { return Ok(left) };
        let (left_plan, left_keys) = self.row_keys(&left, keeps_duplicates)?;
        let (right_plan, right_keys) = self.row_keys(&right, keeps_duplicates)?;
        let conditions =
            left_keys.into_iter().zip(right_keys).map(|(a, b)| null_safe_eq(a.expr, b.expr, &a.kind.data_type()));
        let kind = if op == SetOperator::Intersect { JoinType::LeftSemi } else { JoinType::LeftAnti };
        Ok(Relation { plan: plan::join(left_plan, kind, right_plan, conditions)?, attributes: left.attributes })
    }

    /// Returns the values by which the rows of a side are compared.
    fn row_keys(&self, side: &Relation, is_numbered: bool) -> Result<(LogicalPlan, Vec<Term>)> {
        let mut keys = side
            .attributes
            .iter()
            .map(|attribute| self.scalars.equality_key(attribute.term.clone()))
            .collect::<Result<Vec<_>>>()?;
        if !is_numbered {
            return Ok((side.plan.clone(), keys));
        }
        let window = (keys.iter().map(|key| key.expr.clone()).collect(), Vec::new());
        let (plan, number) = plan::number_rows(side.plan.clone(), row_number_udwf(), window, &self.names)?;
        keys.push(Term::new(cast(number, SqlType::BigInt.data_type()), SqlType::BigInt));
        Ok((plan, keys))
    }
}

/// The text of a quoted constant decides which types it can take.
fn constant_or_column(part: &Relation, index: usize) -> Term {
    let term = &part.attributes[index].term;
    let constant = part.plan.expressions().into_iter().find_map(|expr| match expr {
        Expr::Alias(alias) if term.kind == SqlType::Unknown && term.expr == ident(&alias.name) => Some(*alias.expr),
        _ => None,
    });
    constant.filter(|expr| expr.as_literal().is_some()).map_or_else(|| term.clone(), |expr| term.with_expr(expr))
}

/// Gives both sides the columns of either, with nulls for those that one lacks.
fn align_by_name(sides: &mut [Relation; 2]) -> Result<()> {
    let mut names: Vec<String> =
        sides.iter().flat_map(|side| &side.attributes).map(|attribute| attribute.name.clone()).collect();
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    for side in sides {
        if side.attributes.iter().map(|attribute| &attribute.name).collect::<BTreeSet<_>>().len()
            < side.attributes.len()
        {
            refuse!("BY NAME needs a name of its own for each column: give them with AS");
        }
        let column = |name: &String| match side.attributes.iter().find(|attribute| attribute.name == *name) {
            Some(existing) => existing.clone(),
            None => Attribute::new(name, Term::null(SqlType::Unknown)),
        };
        side.attributes = names.iter().map(column).collect();
    }
    Ok(())
}
