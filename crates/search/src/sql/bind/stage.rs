//! Adds the operators that the expressions of a clause need: joins for subqueries, and windows.

use super::{Binder, PendingColumn, ungrouped_error};
use crate::sql::decorrelate::{decorrelate, decorrelate_exists};
use crate::sql::plan;
use crate::sql::refusal::refuse;
use crate::sql::term::{SqlType, Term, case};
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::common::{JoinType, Result};
use datafusion::functions_aggregate::expr_fn::{count, min};
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, LogicalPlanBuilder, Operator, ident, lit};
use std::mem::take;

/// The rows on which a clause works.
#[derive(Clone)]
pub(super) struct ClauseInput {
    pub(super) plan: LogicalPlan,
    /// The plan before any pending columns were added. Correlated subqueries take their domain from it.
    base: LogicalPlan,
    /// Expressions that the plan already computes, each with the expression that reads its value.
    pub(super) computed: Vec<(Expr, Expr)>,
    pub(super) allows_windows: bool,
    /// The lists to unnest, each with the name of its column. `None` in clauses that allow no set-returning function.
    pub(super) unnest_lists: Option<Vec<(Expr, String)>>,
}

impl ClauseInput {
    pub(super) fn new(plan: LogicalPlan) -> Self {
        Self { base: plan.clone(), plan, computed: Vec::new(), allows_windows: false, unnest_lists: None }
    }

    /// Repeats each row for the elements of its lists, which advance together.
    pub(super) fn unnest(&mut self) -> Result<()> {
        let Some(lists) = self.unnest_lists.take().filter(|lists| !lists.is_empty()) else { return Ok(()) };
        let names: Vec<String> = lists.iter().map(|(_, name)| name.clone()).collect();
        let extended = plan::extend(take(&mut self.plan), lists.into_iter().map(|(list, name)| list.alias(name)))?;
        self.plan = plan::unnest(extended, &names)?;
        Ok(())
    }
}

impl Binder<'_> {
    /// Rewrites an expression over the columns of the input, and adds operators for the pending columns that it uses.
    pub(super) fn resolve_pending(&self, input: &mut ClauseInput, expr: Expr) -> Result<Expr> {
        self.resolve_pending_with(input, expr, &LogicalPlan::default())
    }

    pub(super) fn resolve_pending_with(
        &self,
        input: &mut ClauseInput,
        expr: Expr,
        other: &LogicalPlan,
    ) -> Result<Expr> {
        let resolved = expr.transform_down(|part| {
            let computed = input.computed.iter().find(|(computed, _)| *computed == part);
            let value = match (computed, &part) {
                (Some((_, value)), _) => value.clone(),
                (_, Expr::Column(column))
                    if !plan::has_column(&input.plan, &column.name) && !plan::has_column(other, &column.name) =>
                {
                    let value = self.add_pending_column(input, &column.name)?;
                    input.computed.push((part, value.clone()));
                    value
                }
                _ => return Ok(Transformed::no(part)),
            };
            Ok(Transformed::new(value, true, TreeNodeRecursion::Jump))
        });
        Ok(resolved?.data)
    }

    fn add_pending_column(&self, input: &mut ClauseInput, pending: &str) -> Result<Expr> {
        // Both sides of a join may compute the same subquery.
        let name = &self.names.fresh("");
        match self.scope.pending.get(pending).cloned().ok_or_else(|| ungrouped_error(pending))? {
            PendingColumn::Aggregate(_) | PendingColumn::Grouping(_) => {
                refuse!("an aggregate cannot be in WHERE, ON, GROUP BY or another aggregate: use HAVING or a subquery")
            }
            PendingColumn::Window(_) if !input.allows_windows => {
                refuse!(
                    "a window function cannot be in WHERE, HAVING, an aggregate or a window: move it into a subquery"
                )
            }
            PendingColumn::Window(call) => return self.add_windows(input, &call).map(|()| ident(pending)),
            PendingColumn::Unnest(list) => {
                let Some(mut lists) = input.unnest_lists.take() else {
                    refuse!("a function that gives rows cannot be here: write FROM calls, unnest(tags) AS tag")
                };
                lists.push((self.resolve_pending(input, list)?, name.clone()));
                input.unnest_lists = Some(lists);
            }
            PendingColumn::Exists(subquery, condition) => {
                let lists = input.unnest_lists.take();
                let condition = condition.map(|expr| self.resolve_pending_with(input, expr, &subquery)).transpose()?;
                input.unnest_lists = lists;
                let decorrelate_fn = if condition.is_none() { decorrelate_exists } else { decorrelate };
                let (subquery, keys) = decorrelate_fn(subquery, &input.base, &self.names)?;
                let columns = plan::columns(&input.plan);
                let joined = mark_join(take(&mut input.plan), subquery, keys.into_iter().chain(condition).collect())?;
                input.plan = plan::project(joined, columns.into_iter().chain([ident("mark").alias(name)]))?;
            }
            PendingColumn::ScalarSubquery(subquery, column) => {
                let (subquery, keys) = decorrelate(subquery, &input.base, &self.names)?;
                let is_key = |expr: &Expr| keys.iter().any(|key| key.exists(|part| Ok(part == expr)).unwrap_or(false));
                let groups = plan::columns(&subquery).into_iter().filter(is_key);
                let count_column = self.names.fresh("");
                let aggregates = vec![min(column).alias(name), count(lit(1)).alias(&count_column)];
                let values = plan::aggregate(subquery, groups.collect(), aggregates)?;
                input.plan = plan::join(values, JoinType::Right, take(&mut input.plan), keys)?;
                // Several rows are an error only where the value is used.
                let is_single = self.scalars.call("is single", [Term::new(ident(count_column), SqlType::BigInt)])?;
                return Ok(case([(is_single.expr, ident(name))], None));
            }
        }
        Ok(ident(name))
    }

    /// Adds, in one operator, all window calls with the same partition and order as `first`, so that they break ties
    /// alike.
    fn add_windows(&self, input: &mut ClauseInput, first: &Expr) -> Result<()> {
        let window_keys = |call: &Expr| match call {
            Expr::WindowFunction(call) => Some((call.params.partition_by.clone(), call.params.order_by.clone())),
            _ => None,
        };
        input.allows_windows = false;
        let lists = input.unnest_lists.take();
        let calls = self.scope.pending.iter().filter_map(|(name, pending)| match pending {
            PendingColumn::Window(call) if window_keys(call) == window_keys(first) => {
                Some(self.resolve_pending(input, call.clone().alias(name)))
            }
            _ => None,
        });
        let calls = calls.collect::<Result<_>>()?;
        input.unnest_lists = lists;
        input.plan = plan::window(take(&mut input.plan), calls, &self.names)?;
        input.allows_windows = true;
        Ok(())
    }

    /// Applies the conditions without subqueries first, which narrows the domain of the others.
    pub(super) fn apply_filter(&self, input: &mut ClauseInput, condition: Expr) -> Result<()> {
        // After a grouping, a part of the condition may be a key, and must stay as it is.
        let conditions =
            if input.computed.is_empty() { split_conjunction_owned(null_as_false(condition)) } else { vec![condition] };
        let is_pending =
            |part: &Expr| part.column_refs().iter().any(|part| self.scope.pending.contains_key(&part.name));
        let (with_subquery, without_subquery): (Vec<_>, Vec<_>) = conditions.into_iter().partition(is_pending);
        let without_subquery =
            without_subquery.into_iter().map(|part| self.resolve_pending(input, part)).collect::<Result<Vec<_>>>()?;
        input.plan = plan::filter(take(&mut input.plan), without_subquery)?;
        input.base = input.plan.clone();
        let with_subquery =
            with_subquery.into_iter().map(|part| self.resolve_pending(input, part)).collect::<Result<Vec<_>>>()?;
        input.plan = plan::filter(take(&mut input.plan), with_subquery)?;
        Ok(())
    }
}

/// Adds the column `mark`, which says whether a row has a match in the subquery.
fn mark_join(rows: LogicalPlan, subquery: LogicalPlan, conditions: Vec<Expr>) -> Result<LogicalPlan> {
    if !conditions.is_empty() {
        return plan::join(rows, JoinType::LeftMark, subquery, conditions);
    }
    // The engine would keep all rows in memory, and look at all pairs.
    let first_row = LogicalPlanBuilder::new(subquery).limit(0, Some(1))?.build()?;
    let joined = plan::join(plan::project(first_row, [lit(true).alias("any")])?, JoinType::Right, rows, None)?;
    plan::extend(joined, [ident("any").is_not_null().alias("mark")])
}

/// Drops `OR (x AND NULL)`, which lets no row pass. `IN (SELECT …)` needs further joins only for that part.
fn null_as_false(condition: Expr) -> Expr {
    let Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) = condition else {
        return condition;
    };
    let null = Term::null(SqlType::Bool).expr;
    match &*right {
        Expr::BinaryExpr(inner) if (op, inner.op) == (Operator::Or, Operator::And) && *inner.right == null => *left,
        _ => datafusion::logical_expr::binary_expr(null_as_false(*left), op, null_as_false(*right)),
    }
}
