//! Builds the engine's logical operators. Every column has a unique name, so the engine never has to resolve one.

use datafusion::common::{Column, JoinConstraint, JoinType, NullEquality, Result, UnnestOptions};
use datafusion::logical_expr::expr::{AggregateFunction, WindowFunction};
use datafusion::logical_expr::{
    Aggregate, Expr, Filter, Join, LogicalPlan, LogicalPlanBuilder, Projection, SortExpr, Union, Unnest, Window,
    WindowFrame, WindowUDF, ident, lit,
};
use std::cell::Cell;
use std::sync::Arc;

/// Generates unique column names of the form `LABEL#NUMBER`.
#[derive(Default)]
pub(super) struct NameGenerator(Cell<usize>);

impl NameGenerator {
    pub(super) fn fresh(&self, label: &str) -> String {
        format!("{label}#{}", self.0.replace(self.0.get() + 1))
    }
}

/// Returns the name that the query has for a column.
pub(super) fn label(name: &str) -> &str {
    name.rsplit_once('#').map_or(name, |(label, _)| label)
}

pub(super) fn has_column(plan: &LogicalPlan, name: &str) -> bool {
    plan.schema().has_column_with_unqualified_name(name)
}

pub(super) fn columns(plan: &LogicalPlan) -> Vec<Expr> {
    plan.schema().columns().into_iter().map(Expr::Column).collect()
}

pub(super) fn one_row() -> Result<LogicalPlan> {
    LogicalPlanBuilder::empty(true).build()
}

pub(super) fn project(plan: LogicalPlan, exprs: impl IntoIterator<Item = Expr>) -> Result<LogicalPlan> {
    Projection::try_new(exprs.into_iter().collect(), plan.into()).map(LogicalPlan::Projection)
}

pub(super) fn extend(plan: LogicalPlan, extra: impl IntoIterator<Item = Expr>) -> Result<LogicalPlan> {
    let exprs: Vec<Expr> = columns(&plan).into_iter().chain(extra).collect();
    if exprs.len() == plan.schema().fields().len() { Ok(plan) } else { project(plan, exprs) }
}

pub(super) fn filter(plan: LogicalPlan, conditions: impl IntoIterator<Item = Expr>) -> Result<LogicalPlan> {
    let Some(condition) = conditions.into_iter().reduce(Expr::and) else { return Ok(plan) };
    Filter::try_new(condition, plan.into()).map(LogicalPlan::Filter)
}

pub(super) fn join(
    left: LogicalPlan,
    kind: JoinType,
    right: LogicalPlan,
    conditions: impl IntoIterator<Item = Expr>,
) -> Result<LogicalPlan> {
    let condition = conditions.into_iter().reduce(Expr::and).or((kind != JoinType::Inner).then(|| lit(true)));
    let on = JoinConstraint::On;
    let nulls = NullEquality::NullEqualsNothing;
    Join::try_new(left.into(), right.into(), Vec::new(), condition, kind, on, nulls, false).map(LogicalPlan::Join)
}

pub(super) fn aggregate(plan: LogicalPlan, keys: Vec<Expr>, aggregates: Vec<Expr>) -> Result<LogicalPlan> {
    if keys.is_empty() && aggregates.is_empty() {
        return one_row();
    }
    Aggregate::try_new(plan.into(), keys, aggregates).map(LogicalPlan::Aggregate)
}

pub(super) fn aggregate_call(definition: &Expr) -> Option<&AggregateFunction> {
    let Expr::Alias(alias) = definition else { return None };
    if let Expr::AggregateFunction(call) = &*alias.expr { Some(call) } else { None }
}

/// Returns whether all aggregates take their value from the same row of a group, as for `DISTINCT ON`.
pub(super) fn picks_one_row(aggregate: &Aggregate) -> bool {
    let mut orders = aggregate.aggr_expr.iter().map(|definition| {
        let AggregateFunction { func, params } = aggregate_call(definition)?;
        (func.name() == "first_value" && params.filter.is_none() && params.null_treatment.is_none())
            .then_some(&params.order_by)
    });
    orders.next().flatten().is_some_and(|first| orders.all(|order| order == Some(first)))
}

/// Appends plans whose columns have the same names.
pub(super) fn union(mut plans: Vec<LogicalPlan>) -> Result<LogicalPlan> {
    if plans.len() == 1 {
        return Ok(plans.remove(0));
    }
    Union::try_new(plans.into_iter().map(Arc::new).collect()).map(LogicalPlan::Union)
}

/// Computes the keys as columns first, because the engine cannot tell for every expression that rows are sorted by it.
pub(super) fn window(plan: LogicalPlan, mut calls: Vec<Expr>, names: &NameGenerator) -> Result<LogicalPlan> {
    let mut computed: Vec<(Expr, String)> = Vec::new();
    for call in calls.iter_mut().filter_map(window_call) {
        let keys = call.params.partition_by.iter_mut().chain(call.params.order_by.iter_mut().map(|key| &mut key.expr));
        for key in keys.filter(|key| key.try_as_col().is_none()) {
            let index = computed.iter().position(|(existing, _)| existing == key).unwrap_or_else(|| {
                computed.push((key.clone(), names.fresh("")));
                computed.len() - 1
            });
            *key = ident(&computed[index].1);
        }
        let mut seen = std::collections::BTreeSet::new();
        call.params.partition_by.retain(|key| seen.insert(key.to_string()));
    }
    let plan = extend(plan, computed.into_iter().map(|(key, name)| key.alias(name)))?;
    Window::try_new(calls, plan.into()).map(LogicalPlan::Window)
}

pub(super) fn window_call(definition: &mut Expr) -> Option<&mut WindowFunction> {
    let Expr::Alias(alias) = definition else { return None };
    if let Expr::WindowFunction(call) = alias.expr.as_mut() { Some(call) } else { None }
}

/// Numbers the rows of each partition. Returns the column of the numbers.
pub(super) fn number_rows(
    plan: LogicalPlan,
    function: Arc<WindowUDF>,
    (partition, order): (Vec<Expr>, Vec<SortExpr>),
    names: &NameGenerator,
) -> Result<(LogicalPlan, Expr)> {
    let mut call = WindowFunction::new(function, Vec::new());
    let name = names.fresh("");
    call.params.partition_by = partition;
    call.params.order_by = order;
    call.params.window_frame = WindowFrame::new(Some(true));
    Ok((window(plan, vec![Expr::from(call).alias(&name)], names)?, ident(name)))
}

/// Repeats each row for each element of its longest list. The shorter ones give nulls.
pub(super) fn unnest(plan: LogicalPlan, names: &[String]) -> Result<LogicalPlan> {
    let options = UnnestOptions::new().with_preserve_nulls(false);
    Unnest::try_new(plan.into(), names.iter().map(Column::from_name).collect(), options).map(LogicalPlan::Unnest)
}
