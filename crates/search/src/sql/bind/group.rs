//! `GROUP BY`, with grouping sets.

use super::stage::Stage;
use super::{Attribute, Binder, Pending, find};
use crate::sql::decorrelate::outer_columns;
use crate::sql::plan;
use crate::sql::refusal::{refuse, unsupported};
use crate::sql::term::{Kind, Term, case};
use datafusion::common::{JoinType, Result};
use datafusion::functions_aggregate::expr_fn::min;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, ident, lit};
use datafusion::sql::sqlparser::ast::{Expr as Sql, GroupByExpr};
use std::collections::BTreeSet;

/// PostgreSQL's limit too.
const SETS_MAX: usize = 4_096;

pub(super) struct Grouping {
    keys: Vec<Term>,
    /// The positions of each set's keys.
    sets: Vec<Vec<usize>>,
}

impl Binder<'_> {
    /// Returns `None` if the clauses that are bound so far do not group the rows.
    pub(super) fn grouping(
        &mut self,
        by: &GroupByExpr,
        items: &[Attribute],
        has_having: bool,
    ) -> Result<Option<Grouping>> {
        let mut grouping = Grouping { keys: Vec::new(), sets: vec![Vec::new()] };
        let is_total = |one: &Pending| matches!(one, Pending::Aggregate(_) | Pending::Grouping(_));
        let parts = match by {
            GroupByExpr::Expressions(parts, modifiers) if modifiers.is_empty() => parts,
            GroupByExpr::All(modifiers) if modifiers.is_empty() => {
                let is_key = |term: &&Term| {
                    let mut pending =
                        term.expr.column_refs().into_iter().filter_map(|one| self.scope.pending.get(&one.name));
                    !pending.any(|one| is_total(one) || matches!(one, Pending::Window(_)))
                };
                grouping.sets[0] =
                    items.iter().map(|one| &one.term).filter(is_key).map(|one| grouping.add(one)).collect();
                return Ok(Some(grouping));
            }
            _ => return Err(unsupported(by, "write GROUP BY ROLLUP (…)")),
        };
        for part in parts {
            let choices = self.sets(part, items, &mut grouping)?;
            grouping.sets = product(&grouping.sets, &choices)?;
        }
        let is_optional = |at: usize| grouping.sets.iter().any(|set| !set.contains(&at));
        if grouping.keys.iter().enumerate().any(|(at, key)| key.expr.as_literal().is_some() && is_optional(at)) {
            refuse!("ROLLUP, CUBE and GROUPING SETS take no constants: select them in a subquery");
        }
        Ok((has_having || !parts.is_empty() || self.scope.pending.values().any(is_total)).then_some(grouping))
    }

    /// Returns whether a table has such a column, and only aggregates can use it.
    pub(super) fn drops(&self, grouping: &Grouping, name: &str) -> bool {
        let Ok(Some(column)) = find(&self.scope.attributes, None, name) else { return false };
        if self.dependents(grouping).any(|one| one.expr == column.term.expr) {
            return false;
        }
        let mut used = grouping.keys.iter().flat_map(|key| key.expr.column_refs());
        !used.any(|one| column.term.expr.try_as_col() == Some(one) || self.scope.pending.contains_key(&one.name))
    }

    /// Returns the fields of the tables whose key is in every set. Each has one value in a group.
    fn dependents(&self, grouping: &Grouping) -> impl Iterator<Item = &Term> {
        let is_grouped =
            |key: &Term| grouping.sets.iter().all(|set| set.iter().any(|at| grouping.keys[*at].expr == key.expr));
        let rows: Vec<_> = self.keyed_rows.iter().filter(|row| is_grouped(&row[0])).collect();
        rows.into_iter().flat_map(|row| &row[1..])
    }

    /// Groups also by the dependent fields that the later clauses use.
    pub(super) fn add_dependents<'e>(
        &self,
        grouping: &mut Grouping,
        exprs: impl Iterator<Item = &'e Expr>,
    ) -> Result<()> {
        let names = |expr: &Expr| expr.column_refs().into_iter().map(|one| one.name.clone()).collect::<Vec<_>>();
        let mut used: BTreeSet<String> = exprs.flat_map(names).collect();
        for pending in self.scope.pending.values() {
            match pending {
                Pending::Window(expr) | Pending::Rows(expr) => used.extend(names(expr)),
                Pending::Single(plan, _) => used.extend(outer_columns(plan)?.into_keys()),
                Pending::Exists(plan, condition) => {
                    used.extend(outer_columns(plan)?.into_keys().chain(condition.iter().flat_map(names)));
                }
                Pending::Aggregate(_) | Pending::Grouping(_) => {}
            }
        }
        let is_used = |field: &&Term| field.expr.try_as_col().is_some_and(|column| used.contains(&column.name));
        for field in self.dependents(grouping).filter(is_used).cloned().collect::<Vec<_>>() {
            let count = grouping.keys.len();
            if grouping.add(&field) == count {
                grouping.sets.iter_mut().for_each(|set| set.push(count));
            }
        }
        Ok(())
    }

    fn sets(&mut self, part: &Sql, items: &[Attribute], grouping: &mut Grouping) -> Result<Vec<Vec<usize>>> {
        let mut key = |sql: &Sql| {
            // Unlike in `ORDER BY`, a column of a table wins over one of the result.
            let is_input =
                matches!(sql, Sql::Identifier(name) if find(&self.scope.attributes, None, &name.value)?.is_some());
            Ok(grouping.add(&self.item_or_expr(sql, if is_input { &[] } else { items })?))
        };
        let mut bind = |lists: &[Vec<Sql>]| -> Result<Vec<Vec<usize>>> {
            lists.iter().map(|list| list.iter().map(&mut key).collect()).collect()
        };
        match part {
            Sql::GroupingSets(lists) => bind(lists),
            Sql::Rollup(lists) => bind(lists).map(|all| (0..=all.len()).map(|count| all[..count].concat()).collect()),
            Sql::Cube(lists) => {
                bind(lists)?.into_iter().try_fold(vec![vec![]], |sets, one| product(&sets, &[one, vec![]]))
            }
            Sql::Tuple(list) => bind(std::slice::from_ref(list)),
            single => bind(&[vec![single.clone()]]),
        }
    }

    /// Adds the aggregation to the plan. Each row is repeated for each set, with nulls for the keys that are not in the
    /// set.
    pub(super) fn group(&self, mut stage: Stage, Grouping { keys, sets }: &Grouping) -> Result<Stage> {
        let mut totals = Vec::new();
        let mut results = Vec::new();
        for (name, pending) in &self.scope.pending {
            if let Pending::Aggregate(total) = pending {
                totals.push(self.provide(&mut stage, total.clone())?.alias(name));
                results.push(ident(name));
            }
        }
        let mut values = Vec::new();
        stage.lists = Some(Vec::new());
        for key in keys {
            values.push(key.with(self.provide(&mut stage, key.expr.clone())?));
        }
        stage.unnest()?;
        // A column keeps its name, by which subqueries refer to it.
        let name =
            |key: &Term| key.expr.try_as_col().map_or_else(|| self.names.fresh(""), |column| column.name.clone());
        let names: Vec<String> = keys.iter().map(name).chain([self.names.fresh("")]).collect();
        let output = |plan, keys: Vec<Expr>| {
            plan::project(plan, keys.into_iter().zip(&names).map(|(key, name)| key.alias(name)).chain(results.clone()))
        };
        let numbers = |is_wanted: &dyn Fn(&Vec<usize>) -> bool| -> Vec<Expr> {
            (0_i64..).zip(sets).filter(|(_, set)| is_wanted(set)).map(|(number, _)| lit(number)).collect()
        };
        let has_key = |set: Expr, key: usize| set.in_list(numbers(&|set| set.contains(&key)), false);
        let mut branches = Vec::new();
        let filled = numbers(&|set| !set.is_empty());
        if let [only] = filled.as_slice() {
            let (plan, keys) = self.distinct(stage.plan.clone(), values, totals.clone())?;
            branches.push(output(plan, [keys, vec![only.clone()]].concat())?);
        } else if !filled.is_empty() {
            let mut set = ident("column1");
            let all = LogicalPlanBuilder::values(filled.into_iter().map(|one| vec![one]).collect())?.build()?;
            let all = plan::project(all, [self.rename(&mut set, "")])?;
            let masked =
                |(at, key): (usize, &Term)| key.with(case([(has_key(set.clone(), at), key.expr.clone())], None));
            let keys = values.iter().enumerate().map(masked).chain([Term::new(set.clone(), Kind::Int)]).collect();
            let repeated = plan::join(all, JoinType::Inner, stage.plan.clone(), None)?;
            branches.push(self.distinct(repeated, keys, totals.clone()).and_then(|(plan, keys)| output(plan, keys))?);
        }
        // An empty set has a row even for no input.
        for number in numbers(&Vec::is_empty) {
            let nulls = keys.iter().map(|key| Term::null(key.kind).expr).chain([number]).collect();
            branches.push(output(plan::aggregate(stage.plan.clone(), Vec::new(), totals.clone())?, nulls)?);
        }
        let mut grouped = Stage::new(plan::union(branches)?);
        let varying = keys.iter().zip(&names).filter(|(key, _)| key.expr.as_literal().is_none());
        grouped.computed = varying.map(|(key, name)| (key.expr.clone(), ident(name))).collect();
        for (name, pending) in &self.scope.pending {
            let Pending::Grouping(asked) = pending else { continue };
            let bits = asked.iter().try_fold(lit(0_i64), |bits, one| {
                let Some(at) = keys.iter().position(|key| key.expr == *one).filter(|_| asked.len() < 32) else {
                    refuse!("grouping takes up to 31 expressions of GROUP BY")
                };
                Ok(bits * lit(2_i64) + case([(has_key(ident(&names[keys.len()]), at), lit(0_i64))], Some(lit(1_i64))))
            });
            grouped.computed.push((ident(name), bits?));
        }
        Ok(grouped)
    }

    /// Returns a row for each distinct combination of the keys, and the columns that have these.
    pub(super) fn distinct(
        &self,
        plan: LogicalPlan,
        keys: Vec<Term>,
        mut totals: Vec<Expr>,
    ) -> Result<(LogicalPlan, Vec<Expr>)> {
        let mut definitions = Vec::new();
        let mut groups = Vec::new();
        let mut columns = Vec::new();
        for key in keys {
            let mut column = self.scalars.key(key.clone())?.expr;
            let is_own_key = column == key.expr;
            definitions.push(self.rename(&mut column, ""));
            groups.push(column.clone());
            if !is_own_key {
                column = min(key.expr);
                totals.push(self.rename(&mut column, ""));
            }
            columns.push(column);
        }
        Ok((plan::aggregate(plan::extend(plan, definitions)?, groups, totals)?, columns))
    }
}

impl Grouping {
    fn add(&mut self, key: &Term) -> usize {
        self.keys.iter().position(|known| known.expr == key.expr).unwrap_or_else(|| {
            self.keys.push(key.clone());
            self.keys.len() - 1
        })
    }
}

fn product(left: &[Vec<usize>], right: &[Vec<usize>]) -> Result<Vec<Vec<usize>>> {
    if left.len() * right.len() > SETS_MAX {
        refuse!("GROUP BY has more than {SETS_MAX} sets: name those that you need in GROUPING SETS");
    }
    Ok(left.iter().flat_map(|a| right.iter().map(move |b| [&a[..], b].concat())).collect())
}
