//! `WITH`, set operations, `VALUES` and limits.

use super::from::aliased;
use super::select::Tail;
use super::stage::Stage;
use super::{Attribute, Binder, Relation, check_distinct};
use crate::sql::parse::uses;
use crate::sql::plan;
use crate::sql::refusal::{SEE_MANUAL, refuse, unsupported};
use crate::sql::term::{Kind, Term, same};
use datafusion::common::{JoinType, Result};
use datafusion::functions_window::row_number::row_number_udwf;
use datafusion::logical_expr::{Expr, LogicalPlan, cast, ident};
use datafusion::sql::sqlparser::ast::{
    self, Cte, Fetch, LimitClause, Offset, OrderBy, OrderByKind, Parens, Query, SetExpr, SetOperator, SetQuantifier,
    Values, With,
};
use std::collections::BTreeSet;

impl Binder<'_> {
    pub(super) fn query(&mut self, query: &Query) -> Result<Relation> {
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
        let tail = self.tail(order_by.as_ref(), limit_clause.as_ref(), fetch.as_ref())?;
        let before = self.defined.len();
        with.iter().try_for_each(|with| self.define(with))?;
        let relation = self.deeper(|binder| binder.body(body, &tail));
        self.defined.truncate(before);
        relation
    }

    fn define(&mut self, with: &With) -> Result<()> {
        let With { with_token: _, recursive, cte_tables } = with;
        check_distinct(cte_tables.iter().map(|table| &table.alias.name))?;
        for (at, table) in cte_tables.iter().enumerate() {
            // `MATERIALIZED` is ignored: a CTE that depends on row order is computed once anyway, and others give equal
            // rows.
            let Cte { alias, query, from: None, materialized: _, closing_paren_token: _ } = table else {
                return Err(unsupported(table, "write WITH name AS (SELECT …)"));
            };
            let is_used = |other: &Cte| *recursive && uses(query, &other.alias.name.value) > 0;
            if let Some(later) = cte_tables[at + 1..].iter().find(|later| is_used(later)) {
                refuse!("'{}' is used before it is defined: put it earlier in WITH", later.alias.name.value);
            }
            let relation = if is_used(table) {
                self.deeper(|binder| binder.recursive(query, alias))?
            } else {
                aliased(self.deeper(|binder| binder.query(query))?, alias)?
            };
            self.defined.push((alias.name.value.clone(), relation));
        }
        Ok(())
    }

    fn tail<'s>(
        &mut self,
        order_by: Option<&'s OrderBy>,
        limit: Option<&LimitClause>,
        fetch: Option<&Fetch>,
    ) -> Result<Tail<'s>> {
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
        let mut count = |sql: Option<&ast::Expr>, default| sql.map_or(Ok(default), |sql| self.count(sql));
        let skip = count(offset, None)?.unwrap_or(0);
        Ok(match fetch {
            None => Tail { order, skip, fetch: count(limit, None)?, has_ties: false },
            Some(Fetch { with_ties, percent: false, quantity }) if limit.is_none() => {
                if *with_ties && order.is_empty() {
                    refuse!("WITH TIES needs ORDER BY, or else all rows tie");
                }
                Tail { order, skip, fetch: count(quantity.as_ref(), Some(1))?, has_ties: *with_ties }
            }
            Some(other) => return Err(unsupported(other, "write one LIMIT with a number of rows")),
        })
    }

    /// Binds a table of `WITH RECURSIVE` that names itself.
    fn recursive(&mut self, query: &Query, alias: &ast::TableAlias) -> Result<Relation> {
        let name = &alias.name.value;
        let is_bare =
            query.with.is_none() && query.order_by.is_none() && query.limit_clause.is_none() && query.fetch.is_none();
        let (seed, step, is_distinct) = match &*query.body {
            SetExpr::SetOperation { left, op: SetOperator::Union, set_quantifier, right }
                if is_bare
                    && matches!(set_quantifier, SetQuantifier::All | SetQuantifier::Distinct | SetQuantifier::None)
                    && (uses(left, name), uses(right, name)) == (0, 1) =>
            {
                (left, right, *set_quantifier != SetQuantifier::All)
            }
            _ => refuse!("write {name} AS (SELECT … UNION ALL SELECT … FROM {name}), with {name} once, and no LIMIT"),
        };
        let seed = aliased(self.body(seed, &Tail::default())?, alias)?;
        self.recursion(name, seed, is_distinct, |binder| binder.body(step, &Tail::default()))
    }

    fn body(&mut self, body: &SetExpr, tail: &Tail<'_>) -> Result<Relation> {
        let Relation { plan, attributes } = match body {
            SetExpr::Select(select) => return self.select(select, tail),
            SetExpr::Query(query) => self.query(query)?,
            SetExpr::Values(Values { explicit_row: _, value_keyword: _, rows }) => {
                let rows = rows.iter().map(|row| self.scoped(Vec::new(), |binder| binder.values(row)));
                rows.collect::<Result<_>>().and_then(|rows| self.append(rows))?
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
                let parts = parts.map(|part| self.deeper(|binder| binder.body(part, &Tail::default())));
                parts.collect::<Result<_>>().and_then(|parts| self.append(parts))?
            }
            SetExpr::SetOperation { left, op, set_quantifier, right } => {
                let [left, right] = [left, right].map(|side| self.deeper(|binder| binder.body(side, &Tail::default())));
                self.set_operation([left?, right?], *op, *set_quantifier)?
            }
            _ => return Err(unsupported(body, SEE_MANUAL)),
        };
        self.scoped(attributes.clone(), |binder| {
            let mut stage = Stage::new(plan);
            let mut order = binder.order_by(tail, &attributes)?;
            for key in &mut order {
                key.expr = binder.provide(&mut stage, key.expr.clone())?;
            }
            binder.finish(stage.plan, attributes, order, tail)
        })
    }

    fn values(&mut self, row: &Parens<Vec<ast::Expr>>) -> Result<Relation> {
        let Parens { opening_token: _, content, closing_token: _ } = row;
        let mut stage = Stage::new(plan::one_row()?);
        let mut attributes = Vec::new();
        for (term, number) in self.exprs(content)?.into_iter().zip(1..) {
            let term = term.with(self.provide(&mut stage, term.expr.clone())?);
            attributes.push(Attribute::new(&format!("column{number}"), term));
        }
        Ok(Relation { plan: stage.plan, attributes })
    }

    /// Builds `UNION ALL`, with the names of the first part.
    fn append(&self, parts: Vec<Relation>) -> Result<Relation> {
        let (plans, attributes) = self.unify(parts)?;
        Ok(Relation { plan: plan::union(plans)?, attributes })
    }

    /// Gives the columns of all parts the same names and types.
    fn unify(&self, parts: Vec<Relation>) -> Result<(Vec<LogicalPlan>, Vec<Attribute>)> {
        let mut attributes = parts[0].attributes.clone();
        let mut rows = vec![Vec::new(); parts.len()];
        if parts.iter().any(|part| part.attributes.len() != attributes.len()) {
            refuse!("all parts of UNION, INTERSECT, EXCEPT and VALUES need the same number of columns");
        }
        for (at, attribute) in attributes.iter_mut().enumerate() {
            let terms = self.scalars.alike(parts.iter().map(|part| constant_or_column(part, at)).collect())?;
            let name = self.names.fresh(&attribute.name);
            attribute.term = terms[0].in_column(&name);
            rows.iter_mut().zip(terms).for_each(|(row, term)| row.push(term.expr.alias(&name)));
        }
        let plans = parts.into_iter().zip(rows).map(|(part, row)| plan::project(part.plan, row));
        Ok((plans.collect::<Result<_>>()?, attributes))
    }

    /// `INTERSECT` and `EXCEPT` are joins, which keep only one side in memory. With `ALL`, duplicates are numbered.
    fn set_operation(&self, mut sides: [Relation; 2], op: SetOperator, quantifier: SetQuantifier) -> Result<Relation> {
        if matches!(quantifier, SetQuantifier::ByName | SetQuantifier::AllByName | SetQuantifier::DistinctByName) {
            align_by_name(&mut sides)?;
        }
        let keeps_duplicates = matches!(quantifier, SetQuantifier::All | SetQuantifier::AllByName);
        let (mut plans, attributes) = self.unify(sides.into())?;
        let right = plans.pop_if(|_| op != SetOperator::Union);
        let right = right.map(|plan| self.project(plan, attributes.clone())).transpose()?;
        let mut left = Relation { plan: plan::union(plans)?, attributes };
        if !keeps_duplicates {
            left.plan = self.without_duplicates(left.plan, &mut left.attributes, &mut [])?;
        }
        let Some(right) = right else { return Ok(left) };
        let (kept, keys) = self.keyed(&left, keeps_duplicates)?;
        let (other, other_keys) = self.keyed(&right, keeps_duplicates)?;
        let equal = keys.into_iter().zip(other_keys).map(|(a, b)| same(a.expr, b.expr, &a.kind.data_type()));
        let kind = if op == SetOperator::Intersect { JoinType::LeftSemi } else { JoinType::LeftAnti };
        Ok(Relation { plan: plan::join(kept, kind, other, equal)?, attributes: left.attributes })
    }

    /// Returns the values by which the rows of a side are compared.
    fn keyed(&self, side: &Relation, is_numbered: bool) -> Result<(LogicalPlan, Vec<Term>)> {
        let mut keys =
            side.attributes.iter().map(|one| self.scalars.key(one.term.clone())).collect::<Result<Vec<_>>>()?;
        if !is_numbered {
            return Ok((side.plan.clone(), keys));
        }
        let window = (keys.iter().map(|key| key.expr.clone()).collect(), Vec::new());
        let (plan, number) = plan::number(side.plan.clone(), row_number_udwf(), window, &self.names)?;
        keys.push(Term::new(cast(number, Kind::BigInt.data_type()), Kind::BigInt));
        Ok((plan, keys))
    }
}

/// The text of a quoted constant decides which types it can take.
fn constant_or_column(part: &Relation, at: usize) -> Term {
    let term = &part.attributes[at].term;
    let constant = part.plan.expressions().into_iter().find_map(|expr| match expr {
        Expr::Alias(alias) if term.kind == Kind::Unknown && term.expr == ident(&alias.name) => Some(*alias.expr),
        _ => None,
    });
    constant.filter(|expr| expr.as_literal().is_some()).map_or_else(|| term.clone(), |expr| term.with(expr))
}

/// Gives both sides the columns of either, with nulls for those that one lacks.
fn align_by_name(sides: &mut [Relation; 2]) -> Result<()> {
    let mut names: Vec<String> = sides.iter().flat_map(|side| &side.attributes).map(|one| one.name.clone()).collect();
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    for side in sides {
        if side.attributes.iter().map(|one| &one.name).collect::<BTreeSet<_>>().len() < side.attributes.len() {
            refuse!("BY NAME needs a name of its own for each column: give them with AS");
        }
        let column = |name: &String| match side.attributes.iter().find(|one| one.name == *name) {
            Some(own) => own.clone(),
            None => Attribute::new(name, Term::null(Kind::Unknown)),
        };
        side.attributes = names.iter().map(column).collect();
    }
    Ok(())
}
