//! The optimiser rules that the engine may apply. Before adding one, run the comparison with PostgreSQL (`tests`).

use super::guard::conjunction;
use super::plan;
use super::prune::prune_columns;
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

pub(super) fn build_session(mut session: SessionStateBuilder) -> SessionState {
    // The engine's two planners disagree on which `CASE` can be null.
    session.config().get_or_insert_default().options_mut().execution.skip_physical_aggregate_schema_check = true;
    let session = session.with_physical_optimizer_rules(vec![
        Arc::new(JoinSelection::new()),
        Arc::new(CombinePartialFinalAggregate::new()),
        Arc::new(EnforceRequirements),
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
    let plan = plan.transform_up(|node| rewrite_count_distinct(node)?.transform_data(block_filter_pushdown))?.data;
    let plan = optimiser.optimize(plan, &OptimizerContext::new(), |_, _| {})?;
    let output_columns = plan.schema().columns().into_iter().collect();
    let guarded = prune_columns(plan, &output_columns)?.transform_up(|node| match node {
        LogicalPlan::Filter(_) => node.map_expressions(|output_columns| {
            Ok(Transformed::yes(conjunction(split_conjunction_owned(output_columns))))
        }),
        LogicalPlan::Window(_) | LogicalPlan::Sort(_) | LogicalPlan::Aggregate(_) => node.map_children(make_opaque),
        _ => Ok(Transformed::no(node)),
    });
    Ok(guarded?.data)
}

/// Puts a limit above an aggregate without groups. The engine would push a constant condition below the aggregate,
/// whose row would then pass; it pushes none below a limit.
fn block_filter_pushdown(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match &node {
        LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty() => {
            LogicalPlanBuilder::new(node).limit(0, Some(1))?.build().map(Transformed::yes)
        }
        _ => Ok(Transformed::no(node)),
    }
}

/// For `count(DISTINCT x)`, the engine takes kilobytes for each group. Grouping by `x` first takes bytes.
fn rewrite_count_distinct(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    const DISTINCT_COLUMN: &str = "distinct";
    let LogicalPlan::Aggregate(Aggregate { input, group_expr: keys, aggr_expr: aggregates, .. }) = &node else {
        return Ok(Transformed::no(node));
    };
    let Some(value) = aggregates.iter().find_map(count_distinct_argument).filter(|_| !keys.is_empty()) else {
        return Ok(Transformed::no(node));
    };
    let merged = aggregates.iter().map(|aggregate| {
        let name = aggregate.schema_name().to_string();
        let merged = if count_distinct_argument(aggregate) == Some(value) {
            count(ident(DISTINCT_COLUMN))
        } else {
            merge_function(aggregate)?(ident(&name))
        };
        Some(merged.alias(name))
    });
    let Some(merged) = merged.collect() else { return Ok(Transformed::no(node)) };
    let rows = plan::extend((**input).clone(), [value.clone().alias(DISTINCT_COLUMN)])?;
    let others = aggregates.iter().filter(|aggregate| count_distinct_argument(aggregate).is_none()).cloned().collect();
    let partial = plan::aggregate(rows, [keys.clone(), vec![ident(DISTINCT_COLUMN)]].concat(), others)?;
    plan::aggregate(partial, keys.clone(), merged).map(Transformed::yes)
}

/// Returns the argument of `count(DISTINCT …)`.
fn count_distinct_argument(aggregate: &Expr) -> Option<&Expr> {
    plan::aggregate_call(aggregate)
        .filter(|call| call.params.distinct && call.func.name() == "count")?
        .params
        .args
        .first()
}

/// Returns the function that merges the partial results of an aggregate.
fn merge_function(aggregate: &Expr) -> Option<fn(Expr) -> Expr> {
    match plan::aggregate_call(aggregate).filter(|call| !call.params.distinct)?.func.name() {
        "count" | "sum" => Some(sum),
        "min" => Some(min),
        "max" => Some(max),
        _ => None,
    }
}

/// Hides from the engine which columns are constant, equal or sorted. It infers that wrongly after outer joins and
/// windows, and then skips a sort.
fn make_opaque(input: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    // The engine treats a call with only constant arguments as constant, unless it has no arguments.
    let varying =
        create_udf("varying", vec![], DataType::Null, Volatility::Volatile, Arc::new(|_| Ok(ScalarValue::Null.into())));
    let schema = Arc::clone(input.schema());
    let columns = schema.fields().iter().map(|field| {
        let name = field.name();
        let data_type = field.data_type().clone();
        let identity = create_udf(
            "opaque",
            vec![data_type.clone(), DataType::Null],
            data_type,
            Volatility::Volatile,
            Arc::new(|arguments| Ok(arguments[0].clone())),
        );
        identity.call(vec![ident(name), varying.call(vec![])]).alias(name)
    });
    plan::project(input, columns).map(Transformed::yes)
}

/// Gives each operator one stream in the order that it needs. The engine's own rule also moves and removes sorts.
#[derive(Debug)]
struct EnforceRequirements;

impl PhysicalOptimizerRule for EnforceRequirements {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        let rewritten = plan.transform_up(|node| {
            let row_limit =
                node.downcast_ref::<GlobalLimitExec>().and_then(|limit| Some(limit.skip() + limit.fetch()?));
            let children = node.children().into_iter().cloned().zip(node.required_input_ordering());
            let children = children.map(|(child, order)| match order {
                Some(order) => Ok(Arc::new(SortExec::new(order.into_single().into(), child)) as _),
                None => push_limit_to_filter(child, row_limit),
            });
            let node = replace_children_if_necessary(Arc::clone(&node), children.collect::<Result<_>>()?)?;
            let has_partitions = node.output_partitioning().partition_count() > 1;
            Ok(Transformed::yes(if has_partitions { Arc::new(CoalescePartitionsExec::new(node)) } else { node }))
        });
        Ok(rewritten?.data)
    }

    fn name(&self) -> &str {
        "requirements"
    }

    fn schema_check(&self) -> bool {
        false
    }
}

/// Passes a limit on to the filter below it, which would otherwise read on until it has a whole batch.
fn push_limit_to_filter(node: Arc<dyn ExecutionPlan>, row_limit: Option<usize>) -> Result<Arc<dyn ExecutionPlan>> {
    match (row_limit, node.name()) {
        (Some(_), "FilterExec") => Ok(node.with_fetch(row_limit).unwrap_or(node)),
        (Some(_), "ProjectionExec") => {
            Ok(node.map_children(|input| push_limit_to_filter(input, row_limit).map(Transformed::yes))?.data)
        }
        _ => Ok(node),
    }
}
