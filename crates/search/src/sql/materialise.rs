//! Materialises subplans that are used several times and depend on the order of rows, such as a CTE with `LIMIT`. Each
//! copy could otherwise pick another of several rows that tie.

use super::{optimise, plan};
use datafusion::arrow::array::RecordBatch;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::common::{Result, TableReference};
use datafusion::datasource::{MemTable, provider_as_source};
use datafusion::execution::SessionState;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder};
use datafusion::prelude::DataFrame;
use futures::TryStreamExt as _;
use std::sync::Arc;

/// Runs each such subplan once, and replaces all its uses by a scan of the result.
pub(super) async fn shared_subplans(mut root: LogicalPlan, session: &SessionState) -> Result<LogicalPlan> {
    let memory = MemoryConsumer::new("shared").register(&session.runtime_env().memory_pool);
    while let Some(subplan) = innermost_shared(&root)? {
        let batches = collect_batches(subplan.clone(), session, &memory).await?;
        let schema = batches.first().map_or_else(|| Arc::clone(subplan.schema().inner()), RecordBatch::schema);
        let table = provider_as_source(Arc::new(MemTable::try_new(schema, vec![batches])?));
        let scan = LogicalPlanBuilder::scan(TableReference::bare("shared"), table, None)?.build()?;
        let columns = scan.schema().columns().into_iter().map(|column| Expr::Column(column.clone()).alias(column.name));
        let materialised = plan::project(scan, columns)?;
        let replace =
            |node| Ok(if node == subplan { Transformed::yes(materialised.clone()) } else { Transformed::no(node) });
        root = root.transform_down(replace)?.data;
    }
    Ok(root)
}

/// Runs a plan, and counts its rows against the query's memory.
pub(super) async fn collect_batches(
    plan: LogicalPlan,
    session: &SessionState,
    memory: &MemoryReservation,
) -> Result<Vec<RecordBatch>> {
    let mut stream = DataFrame::new(session.clone(), optimise::rewrite(plan)?).execute_stream().await?;
    let mut batches = Vec::new();
    while let Some(batch) = stream.try_next().await? {
        memory.try_grow(batch.get_array_memory_size())?;
        batches.push(batch);
    }
    Ok(batches)
}

fn innermost_shared(root: &LogicalPlan) -> Result<Option<LogicalPlan>> {
    let mut subplans = Vec::new();
    root.apply(|node| {
        subplans.extend(Some(node).filter(
            |node| matches!(node, LogicalPlan::Projection(projection) if depends_on_row_order(&projection.input)),
        ));
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok((0..subplans.len())
        .rfind(|index| subplans[..*index].contains(&subplans[*index]))
        .map(|index| subplans[index].clone()))
}

fn depends_on_row_order(node: &LogicalPlan) -> bool {
    match node {
        LogicalPlan::Limit(_) | LogicalPlan::Window(_) => true,
        LogicalPlan::Aggregate(aggregate) if plan::picks_one_row(aggregate) => true,
        LogicalPlan::Projection(_) => false,
        _ => node.inputs().into_iter().any(depends_on_row_order),
    }
}
