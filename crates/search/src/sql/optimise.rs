//! The optimiser rules that the engine may apply. Before adding one, run the comparison with PostgreSQL (`tests`).

use super::guard::conjunction;
use super::plan;
use super::prune::prune;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::functions_aggregate::expr_fn::{count, max, min, sum};
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, LogicalPlanBuilder, Volatility, create_udf, ident};
use datafusion::optimizer::eliminate_cross_join::EliminateCrossJoin;
use datafusion::optimizer::extract_equijoin_predicate::ExtractEquijoinPredicate;
use datafusion::optimizer::push_down_filter::PushDownFilter;
use datafusion::optimizer::push_down_limit::PushDownLimit;
use datafusion::optimizer::{Optimizer, OptimizerContext};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::combine_partial_final_agg::CombinePartialFinalAggregate;
use datafusion::physical_optimizer::join_selection::JoinSelection;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties as _};
use std::sync::Arc;

pub(super) fn session(mut session: SessionStateBuilder) -> SessionState {
    // The engine's two planners disagree on which `CASE` can be null.
    session.config().get_or_insert_default().options_mut().execution.skip_physical_aggregate_schema_check = true;
    let session = session.with_physical_optimizer_rules(vec![
        Arc::new(JoinSelection::new()),
        Arc::new(CombinePartialFinalAggregate::new()),
        Arc::new(Requirements),
    ]);
    session.with_analyzer_rules(Vec::new()).with_optimizer_rules(Vec::new()).build()
}

pub(super) fn rewrite(plan: LogicalPlan) -> Result<LogicalPlan> {
    let optimiser = Optimizer::with_rules(vec![
        Arc::new(ExtractEquijoinPredicate::new()),
        Arc::new(EliminateCrossJoin::new()),
        Arc::new(PushDownLimit::new()),
        Arc::new(PushDownFilter::new()),
    ]);
    let plan = plan.transform_up(|node| group_twice(node)?.transform_data(fence))?.data;
    let plan = optimiser.optimize(plan, &OptimizerContext::new(), |_, _| {})?;
    let all = plan.schema().columns().into_iter().collect();
    let guarded = prune(plan, &all)?.transform_up(|node| match node {
        LogicalPlan::Filter(_) => {
            node.map_expressions(|all| Ok(Transformed::yes(conjunction(split_conjunction_owned(all)))))
        }
        LogicalPlan::Window(_) | LogicalPlan::Sort(_) | LogicalPlan::Aggregate(_) => node.map_children(opaque),
        _ => Ok(Transformed::no(node)),
    });
    Ok(guarded?.data)
}

/// Puts a limit above an aggregate without groups. The engine would push a constant condition below the aggregate,
/// whose row would then pass; it pushes none below a limit.
fn fence(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match &node {
        LogicalPlan::Aggregate(total) if total.group_expr.is_empty() => {
            LogicalPlanBuilder::new(node).limit(0, Some(1))?.build().map(Transformed::yes)
        }
        _ => Ok(Transformed::no(node)),
    }
}

/// For `count(DISTINCT x)`, the engine takes kilobytes for each group. Grouping by `x` first takes bytes.
fn group_twice(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    const VALUE: &str = "distinct";
    let LogicalPlan::Aggregate(Aggregate { input, group_expr: keys, aggr_expr: totals, .. }) = &node else {
        return Ok(Transformed::no(node));
    };
    let Some(value) = totals.iter().find_map(counted_once).filter(|_| !keys.is_empty()) else {
        return Ok(Transformed::no(node));
    };
    let merged = totals.iter().map(|total| {
        let name = total.schema_name().to_string();
        let merged =
            if counted_once(total) == Some(value) { count(ident(VALUE)) } else { merger(total)?(ident(&name)) };
        Some(merged.alias(name))
    });
    let Some(merged) = merged.collect() else { return Ok(Transformed::no(node)) };
    let rows = plan::extend((**input).clone(), [value.clone().alias(VALUE)])?;
    let others = totals.iter().filter(|total| counted_once(total).is_none()).cloned().collect();
    let parts = plan::aggregate(rows, [keys.clone(), vec![ident(VALUE)]].concat(), others)?;
    plan::aggregate(parts, keys.clone(), merged).map(Transformed::yes)
}

/// Returns the argument of `count(DISTINCT …)`.
fn counted_once(total: &Expr) -> Option<&Expr> {
    plan::aggregate_call(total).filter(|call| call.params.distinct && call.func.name() == "count")?.params.args.first()
}

/// Returns the function that merges the partial results of an aggregate.
fn merger(total: &Expr) -> Option<fn(Expr) -> Expr> {
    match plan::aggregate_call(total).filter(|call| !call.params.distinct)?.func.name() {
        "count" | "sum" => Some(sum),
        "min" => Some(min),
        "max" => Some(max),
        _ => None,
    }
}

/// Hides from the engine which columns are constant, equal or sorted. It infers that wrongly after outer joins and
/// windows, and then skips a sort.
fn opaque(input: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    // The engine treats a call with only constant arguments as constant, unless it has no arguments.
    let varying =
        create_udf("varying", vec![], DataType::Null, Volatility::Volatile, Arc::new(|_| Ok(ScalarValue::Null.into())));
    let schema = Arc::clone(input.schema());
    let columns = schema.fields().iter().map(|field| {
        let name = field.name();
        let kind = field.data_type().clone();
        let same = create_udf(
            "opaque",
            vec![kind.clone(), DataType::Null],
            kind,
            Volatility::Volatile,
            Arc::new(|all| Ok(all[0].clone())),
        );
        same.call(vec![ident(name), varying.call(vec![])]).alias(name)
    });
    plan::project(input, columns).map(Transformed::yes)
}

/// Gives each operator one stream in the order that it needs. The engine's own rule also moves and removes sorts.
#[derive(Debug)]
struct Requirements;

impl PhysicalOptimizerRule for Requirements {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        let satisfied = plan.transform_up(|node| {
            let wanted = node.downcast_ref::<GlobalLimitExec>().and_then(|limit| Some(limit.skip() + limit.fetch()?));
            let children = node.children().into_iter().cloned().zip(node.required_input_ordering());
            let children = children.map(|(child, order)| match order {
                Some(order) => Ok(Arc::new(SortExec::new(order.into_single().into(), child)) as _),
                None => stop_after(child, wanted),
            });
            let node = replace_children_if_necessary(Arc::clone(&node), children.collect::<Result<_>>()?)?;
            let has_streams = node.output_partitioning().partition_count() > 1;
            Ok(Transformed::yes(if has_streams { Arc::new(CoalescePartitionsExec::new(node)) } else { node }))
        });
        Ok(satisfied?.data)
    }

    fn name(&self) -> &str {
        "requirements"
    }

    fn schema_check(&self) -> bool {
        false
    }
}

/// Passes a limit on to the filter below it, which would otherwise read on until it has a whole batch.
fn stop_after(node: Arc<dyn ExecutionPlan>, rows: Option<usize>) -> Result<Arc<dyn ExecutionPlan>> {
    match (rows, node.name()) {
        (Some(_), "FilterExec") => Ok(node.with_fetch(rows).unwrap_or(node)),
        (Some(_), "ProjectionExec") => {
            Ok(node.map_children(|input| stop_after(input, rows).map(Transformed::yes))?.data)
        }
        _ => Ok(node),
    }
}
