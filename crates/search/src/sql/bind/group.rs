//! `GROUP BY`, with grouping sets.

use super::stage::ClauseInput;
use super::{Attribute, Binder, PendingColumn, find_attribute};
use crate::sql::decorrelate::outer_columns;
use crate::sql::plan;
use crate::sql::refusal::{refuse, unsupported};
use crate::sql::term::{SqlType, Term, case};
use datafusion::common::{JoinType, Result};
use datafusion::functions_aggregate::expr_fn::min;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, ident, lit};
use datafusion::sql::sqlparser::ast::{Expr as Sql, GroupByExpr};
use std::collections::BTreeSet;

/// PostgreSQL's limit too.
const GROUPING_SETS_MAX: usize = 4_096;

pub(super) struct GroupingSets {
    keys: Vec<Term>,
    /// The positions of each set's keys.
    sets: Vec<Vec<usize>>,
}

impl Binder<'_> {
    /// Returns `None` if the clauses that are bound so far do not group the rows.
    pub(super) fn bind_group_by(
        &mut self,
        group_by: &GroupByExpr,
        items: &[Attribute],
        has_having: bool,
    ) -> Result<Option<GroupingSets>> {
        let mut grouping = GroupingSets { keys: Vec::new(), sets: vec![Vec::new()] };
        let is_aggregate =
            |item: &PendingColumn| matches!(item, PendingColumn::Aggregate(_) | PendingColumn::Grouping(_));
        let parts = match group_by {
            GroupByExpr::Expressions(parts, modifiers) if modifiers.is_empty() => parts,
            GroupByExpr::All(modifiers) if modifiers.is_empty() => {
                let is_key = |term: &&Term| {
                    let mut pending =
                        term.expr.column_refs().into_iter().filter_map(|item| self.scope.pending.get(&item.name));
                    !pending.any(|item| is_aggregate(item) || matches!(item, PendingColumn::Window(_)))
                };
                grouping.sets[0] =
                    items.iter().map(|item| &item.term).filter(is_key).map(|item| grouping.add_key(item)).collect();
                return Ok(Some(grouping));
            }
            _ => return Err(unsupported(group_by, "write GROUP BY ROLLUP (…)")),
        };
        for part in parts {
            let choices = self.bind_grouping_sets(part, items, &mut grouping)?;
            grouping.sets = cross_product(&grouping.sets, &choices)?;
        }
        let is_optional = |index: usize| grouping.sets.iter().any(|set| !set.contains(&index));
        if grouping.keys.iter().enumerate().any(|(index, key)| key.expr.as_literal().is_some() && is_optional(index)) {
            refuse!("ROLLUP, CUBE and GROUPING SETS take no constants: select them in a subquery");
        }
        Ok((has_having || !parts.is_empty() || self.scope.pending.values().any(is_aggregate)).then_some(grouping))
    }

    /// Returns whether `name` is a table's column that is not grouped, so that only aggregates can use it.
    pub(super) fn is_ungrouped(&self, grouping: &GroupingSets, name: &str) -> bool {
        let Ok(Some(column)) = find_attribute(&self.scope.attributes, None, name) else { return false };
        if self.dependent_fields(grouping).any(|other| other.expr == column.term.expr) {
            return false;
        }
        let mut used = grouping.keys.iter().flat_map(|key| key.expr.column_refs());
        !used.any(|other| column.term.expr.try_as_col() == Some(other) || self.scope.pending.contains_key(&other.name))
    }

    /// Returns the fields of the tables whose key is in every set. Each has one value in a group.
    fn dependent_fields(&self, grouping: &GroupingSets) -> impl Iterator<Item = &Term> {
        let is_grouped =
            |key: &Term| grouping.sets.iter().all(|set| set.iter().any(|index| grouping.keys[*index].expr == key.expr));
        let tables: Vec<_> = self.keyed_tables.iter().filter(|columns| is_grouped(&columns[0])).collect();
        tables.into_iter().flat_map(|columns| &columns[1..])
    }

    /// Groups also by the dependent fields that the later clauses use.
    pub(super) fn add_dependent_fields<'e>(
        &self,
        grouping: &mut GroupingSets,
        exprs: impl Iterator<Item = &'e Expr>,
    ) -> Result<()> {
        let column_names =
            |expr: &Expr| expr.column_refs().into_iter().map(|column| column.name.clone()).collect::<Vec<_>>();
        let mut used: BTreeSet<String> = exprs.flat_map(column_names).collect();
        for pending in self.scope.pending.values() {
            match pending {
                PendingColumn::Window(expr) | PendingColumn::Unnest(expr) => used.extend(column_names(expr)),
                PendingColumn::ScalarSubquery(plan, _) => used.extend(outer_columns(plan)?.into_keys()),
                PendingColumn::Exists(plan, condition) => {
                    used.extend(outer_columns(plan)?.into_keys().chain(condition.iter().flat_map(column_names)));
                }
                PendingColumn::Aggregate(_) | PendingColumn::Grouping(_) => {}
            }
        }
        let is_used = |field: &&Term| field.expr.try_as_col().is_some_and(|column| used.contains(&column.name));
        for field in self.dependent_fields(grouping).filter(is_used).cloned().collect::<Vec<_>>() {
            let new_index = grouping.keys.len();
            if grouping.add_key(&field) == new_index {
                grouping.sets.iter_mut().for_each(|set| set.push(new_index));
            }
        }
        Ok(())
    }

    fn bind_grouping_sets(
        &mut self,
        part: &Sql,
        items: &[Attribute],
        grouping: &mut GroupingSets,
    ) -> Result<Vec<Vec<usize>>> {
        let mut bind_key = |sql: &Sql| {
            // Unlike in `ORDER BY`, a column of a table wins over one of the result.
            let is_input = matches!(sql, Sql::Identifier(name) if find_attribute(&self.scope.attributes, None, &name.value)?.is_some());
            Ok(grouping.add_key(&self.bind_item_or_expr(sql, if is_input { &[] } else { items })?))
        };
        let mut bind_lists = |lists: &[Vec<Sql>]| -> Result<Vec<Vec<usize>>> {
            lists.iter().map(|list| list.iter().map(&mut bind_key).collect()).collect()
        };
        match part {
            Sql::GroupingSets(lists) => bind_lists(lists),
            Sql::Rollup(lists) => bind_lists(lists)
                .map(|key_lists| (0..=key_lists.len()).map(|count| key_lists[..count].concat()).collect()),
            Sql::Cube(lists) => bind_lists(lists)?
                .into_iter()
                .try_fold(vec![vec![]], |sets, keys| cross_product(&sets, &[keys, vec![]])),
            Sql::Tuple(list) => bind_lists(std::slice::from_ref(list)),
            single => bind_lists(&[vec![single.clone()]]),
        }
    }

    /// Adds the aggregation to the plan. Each row is repeated for each set, with nulls for the keys that are not in the
    /// set.
    pub(super) fn plan_grouping(
        &self,
        mut input: ClauseInput,
        GroupingSets { keys, sets }: &GroupingSets,
    ) -> Result<ClauseInput> {
        let mut aggregates = Vec::new();
        let mut results = Vec::new();
        for (name, pending) in &self.scope.pending {
            if let PendingColumn::Aggregate(aggregate) = pending {
                aggregates.push(self.resolve_pending(&mut input, aggregate.clone())?.alias(name));
                results.push(ident(name));
            }
        }
        let mut values = Vec::new();
        input.unnest_lists = Some(Vec::new());
        for key in keys {
            values.push(key.with_expr(self.resolve_pending(&mut input, key.expr.clone())?));
        }
        input.unnest()?;
        // A column keeps its name, by which subqueries refer to it.
        let name =
            |key: &Term| key.expr.try_as_col().map_or_else(|| self.names.fresh(""), |column| column.name.clone());
        let names: Vec<String> = keys.iter().map(name).chain([self.names.fresh("")]).collect();
        let project_output = |plan, keys: Vec<Expr>| {
            plan::project(plan, keys.into_iter().zip(&names).map(|(key, name)| key.alias(name)).chain(results.clone()))
        };
        let set_numbers = |is_wanted: &dyn Fn(&Vec<usize>) -> bool| -> Vec<Expr> {
            (0_i64..).zip(sets).filter(|(_, set)| is_wanted(set)).map(|(number, _)| lit(number)).collect()
        };
        let has_key = |set: Expr, key: usize| set.in_list(set_numbers(&|set| set.contains(&key)), false);
        let mut branches = Vec::new();
        let non_empty_sets = set_numbers(&|set| !set.is_empty());
        if let [set_number] = non_empty_sets.as_slice() {
            let (plan, keys) = self.plan_distinct(input.plan.clone(), values, aggregates.clone())?;
            branches.push(project_output(plan, [keys, vec![set_number.clone()]].concat())?);
        } else if !non_empty_sets.is_empty() {
            let mut set = ident("column1");
            let set_table =
                LogicalPlanBuilder::values(non_empty_sets.into_iter().map(|expr| vec![expr]).collect())?.build()?;
            let set_table = plan::project(set_table, [self.alias_as_column(&mut set, "")])?;
            let mask_key = |(index, key): (usize, &Term)| {
                key.with_expr(case([(has_key(set.clone(), index), key.expr.clone())], None))
            };
            let keys = values.iter().enumerate().map(mask_key).chain([Term::new(set.clone(), SqlType::Int)]).collect();
            let repeated = plan::join(set_table, JoinType::Inner, input.plan.clone(), None)?;
            branches.push(
                self.plan_distinct(repeated, keys, aggregates.clone())
                    .and_then(|(plan, keys)| project_output(plan, keys))?,
            );
        }
        // An empty set has a row even for no input.
        for number in set_numbers(&Vec::is_empty) {
            let nulls = keys.iter().map(|key| Term::null(key.kind).expr).chain([number]).collect();
            branches.push(project_output(plan::aggregate(input.plan.clone(), Vec::new(), aggregates.clone())?, nulls)?);
        }
        let mut grouped = ClauseInput::new(plan::union(branches)?);
        let varying = keys.iter().zip(&names).filter(|(key, _)| key.expr.as_literal().is_none());
        grouped.computed = varying.map(|(key, name)| (key.expr.clone(), ident(name))).collect();
        for (name, pending) in &self.scope.pending {
            let PendingColumn::Grouping(arguments) = pending else { continue };
            let bits = arguments.iter().try_fold(lit(0_i64), |bits, expr| {
                let Some(index) = keys.iter().position(|key| key.expr == *expr).filter(|_| arguments.len() < 32) else {
                    refuse!("grouping takes up to 31 expressions of GROUP BY")
                };
                Ok(bits * lit(2_i64)
                    + case([(has_key(ident(&names[keys.len()]), index), lit(0_i64))], Some(lit(1_i64))))
            });
            grouped.computed.push((ident(name), bits?));
        }
        Ok(grouped)
    }

    /// Returns a plan with one row for each distinct combination of the keys, and the columns that hold the keys.
    pub(super) fn plan_distinct(
        &self,
        plan: LogicalPlan,
        keys: Vec<Term>,
        mut aggregates: Vec<Expr>,
    ) -> Result<(LogicalPlan, Vec<Expr>)> {
        let mut definitions = Vec::new();
        let mut groups = Vec::new();
        let mut columns = Vec::new();
        for key in keys {
            let mut column = self.scalars.equality_key(key.clone())?.expr;
            let key_equals_value = column == key.expr;
            definitions.push(self.alias_as_column(&mut column, ""));
            groups.push(column.clone());
            if !key_equals_value {
                column = min(key.expr);
                aggregates.push(self.alias_as_column(&mut column, ""));
            }
            columns.push(column);
        }
        Ok((plan::aggregate(plan::extend(plan, definitions)?, groups, aggregates)?, columns))
    }
}

impl GroupingSets {
    fn add_key(&mut self, key: &Term) -> usize {
        self.keys.iter().position(|existing| existing.expr == key.expr).unwrap_or_else(|| {
            self.keys.push(key.clone());
            self.keys.len() - 1
        })
    }
}

fn cross_product(left: &[Vec<usize>], right: &[Vec<usize>]) -> Result<Vec<Vec<usize>>> {
    if left.len() * right.len() > GROUPING_SETS_MAX {
        refuse!("GROUP BY has more than {GROUPING_SETS_MAX} sets: name those that you need in GROUPING SETS");
    }
    Ok(left.iter().flat_map(|a| right.iter().map(move |b| [&a[..], b].concat())).collect())
}
