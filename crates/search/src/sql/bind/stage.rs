//! Adds the operators that the expressions of a clause need: joins for subqueries, and windows.

use super::{Binder, Pending, ungrouped};
use crate::sql::decorrelate::{decorrelate, decorrelate_exists};
use crate::sql::plan;
use crate::sql::refusal::refuse;
use crate::sql::term::{Kind, Term, case};
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::common::{JoinType, Result};
use datafusion::functions_aggregate::expr_fn::{count, min};
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, LogicalPlanBuilder, Operator, ident, lit};
use std::mem::take;

/// The rows on which a clause works.
#[derive(Clone)]
pub(super) struct Stage {
    pub(super) plan: LogicalPlan,
    /// The plan before any pending columns were added. Correlated subqueries take their domain from it.
    base: LogicalPlan,
    /// Expressions that the plan already computes, each with the expression that reads its value.
    pub(super) computed: Vec<(Expr, Expr)>,
    pub(super) allows_windows: bool,
    /// The lists to unnest, each with the name of its column. `None` in clauses that allow no set-returning function.
    pub(super) lists: Option<Vec<(Expr, String)>>,
}

impl Stage {
    pub(super) fn new(plan: LogicalPlan) -> Self {
        Self { base: plan.clone(), plan, computed: Vec::new(), allows_windows: false, lists: None }
    }

    /// Repeats each row for the elements of its lists, which advance together.
    pub(super) fn unnest(&mut self) -> Result<()> {
        let Some(lists) = self.lists.take().filter(|lists| !lists.is_empty()) else { return Ok(()) };
        let names: Vec<String> = lists.iter().map(|(_, name)| name.clone()).collect();
        let extended = plan::extend(take(&mut self.plan), lists.into_iter().map(|(list, name)| list.alias(name)))?;
        self.plan = plan::unnest(extended, &names)?;
        Ok(())
    }
}

impl Binder<'_> {
    /// Rewrites an expression over the columns of the input, and adds operators for the pending columns that it uses.
    pub(super) fn provide(&self, stage: &mut Stage, expr: Expr) -> Result<Expr> {
        self.provide_beside(stage, expr, &LogicalPlan::default())
    }

    pub(super) fn provide_beside(&self, stage: &mut Stage, expr: Expr, other: &LogicalPlan) -> Result<Expr> {
        let provided = expr.transform_down(|part| {
            let known = stage.computed.iter().find(|(known, _)| *known == part);
            let value = match (known, &part) {
                (Some((_, value)), _) => value.clone(),
                (_, Expr::Column(one)) if !plan::has(&stage.plan, &one.name) && !plan::has(other, &one.name) => {
                    let value = self.add(stage, &one.name)?;
                    stage.computed.push((part, value.clone()));
                    value
                }
                _ => return Ok(Transformed::no(part)),
            };
            Ok(Transformed::new(value, true, TreeNodeRecursion::Jump))
        });
        Ok(provided?.data)
    }

    fn add(&self, stage: &mut Stage, pending: &str) -> Result<Expr> {
        // Both sides of a join may compute the same subquery.
        let name = &self.names.fresh("");
        match self.scope.pending.get(pending).cloned().ok_or_else(|| ungrouped(pending))? {
            Pending::Aggregate(_) | Pending::Grouping(_) => {
                refuse!("an aggregate cannot be in WHERE, ON, GROUP BY or another aggregate: use HAVING or a subquery")
            }
            Pending::Window(_) if !stage.allows_windows => {
                refuse!(
                    "a window function cannot be in WHERE, HAVING, an aggregate or a window: move it into a subquery"
                )
            }
            Pending::Window(call) => return self.add_windows(stage, &call).map(|()| ident(pending)),
            Pending::Rows(list) => {
                let Some(mut lists) = stage.lists.take() else {
                    refuse!("a function that gives rows cannot be here: write FROM calls, unnest(tags) AS tag")
                };
                lists.push((self.provide(stage, list)?, name.clone()));
                stage.lists = Some(lists);
            }
            Pending::Exists(subquery, condition) => {
                let lists = stage.lists.take();
                let condition = condition.map(|one| self.provide_beside(stage, one, &subquery)).transpose()?;
                stage.lists = lists;
                let unnest = if condition.is_none() { decorrelate_exists } else { decorrelate };
                let (subquery, keys) = unnest(subquery, &stage.base, &self.names)?;
                let kept = plan::columns(&stage.plan);
                let joined = mark(take(&mut stage.plan), subquery, keys.into_iter().chain(condition).collect())?;
                stage.plan = plan::project(joined, kept.into_iter().chain([ident("mark").alias(name)]))?;
            }
            Pending::Single(subquery, column) => {
                let (subquery, keys) = decorrelate(subquery, &stage.base, &self.names)?;
                let is_key = |one: &Expr| keys.iter().any(|key| key.exists(|part| Ok(part == one)).unwrap_or(false));
                let groups = plan::columns(&subquery).into_iter().filter(is_key);
                let rows = self.names.fresh("");
                let totals = vec![min(column).alias(name), count(lit(1)).alias(&rows)];
                let values = plan::aggregate(subquery, groups.collect(), totals)?;
                stage.plan = plan::join(values, JoinType::Right, take(&mut stage.plan), keys)?;
                // Several rows are an error only where the value is used.
                let is_single = self.scalars.call("is single", [Term::new(ident(rows), Kind::BigInt)])?;
                return Ok(case([(is_single.expr, ident(name))], None));
            }
        }
        Ok(ident(name))
    }

    /// Adds all calls with the partition and order of this one together, so that they break ties alike.
    fn add_windows(&self, stage: &mut Stage, first: &Expr) -> Result<()> {
        let order = |call: &Expr| match call {
            Expr::WindowFunction(call) => Some((call.params.partition_by.clone(), call.params.order_by.clone())),
            _ => None,
        };
        stage.allows_windows = false;
        let lists = stage.lists.take();
        let calls = self.scope.pending.iter().filter_map(|(name, pending)| match pending {
            Pending::Window(call) if order(call) == order(first) => Some(self.provide(stage, call.clone().alias(name))),
            _ => None,
        });
        let calls = calls.collect::<Result<_>>()?;
        stage.lists = lists;
        stage.plan = plan::window(take(&mut stage.plan), calls, &self.names)?;
        stage.allows_windows = true;
        Ok(())
    }

    /// Applies the conditions without subqueries first, which narrows the domain of the others.
    pub(super) fn filter(&self, stage: &mut Stage, condition: Expr) -> Result<()> {
        // After a grouping, a part of the condition may be a key, and must stay as it is.
        let conditions =
            if stage.computed.is_empty() { split_conjunction_owned(null_as_false(condition)) } else { vec![condition] };
        let is_pending = |one: &Expr| one.column_refs().iter().any(|one| self.scope.pending.contains_key(&one.name));
        let (late, early): (Vec<_>, Vec<_>) = conditions.into_iter().partition(is_pending);
        let early = early.into_iter().map(|one| self.provide(stage, one)).collect::<Result<Vec<_>>>()?;
        stage.plan = plan::filter(take(&mut stage.plan), early)?;
        stage.base = stage.plan.clone();
        let late = late.into_iter().map(|one| self.provide(stage, one)).collect::<Result<Vec<_>>>()?;
        stage.plan = plan::filter(take(&mut stage.plan), late)?;
        Ok(())
    }
}

/// Adds the column `mark`, which says whether a row has a match in the subquery.
fn mark(rows: LogicalPlan, partners: LogicalPlan, conditions: Vec<Expr>) -> Result<LogicalPlan> {
    if !conditions.is_empty() {
        return plan::join(rows, JoinType::LeftMark, partners, conditions);
    }
    // The engine would keep all rows in memory, and look at all pairs.
    let any = LogicalPlanBuilder::new(partners).limit(0, Some(1))?.build()?;
    let joined = plan::join(plan::project(any, [lit(true).alias("any")])?, JoinType::Right, rows, None)?;
    plan::extend(joined, [ident("any").is_not_null().alias("mark")])
}

/// Drops `OR (x AND NULL)`, which lets no row pass. `IN (SELECT …)` needs further joins only for that part.
fn null_as_false(condition: Expr) -> Expr {
    let Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) = condition else {
        return condition;
    };
    let null = Term::null(Kind::Bool).expr;
    match &*right {
        Expr::BinaryExpr(both) if (op, both.op) == (Operator::Or, Operator::And) && *both.right == null => *left,
        _ => datafusion::logical_expr::binary_expr(null_as_false(*left), op, null_as_false(*right)),
    }
}
