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
pub(super) async fn run(mut whole: LogicalPlan, session: &SessionState) -> Result<LogicalPlan> {
    let memory = MemoryConsumer::new("shared").register(&session.runtime_env().memory_pool);
    while let Some(part) = innermost(&whole)? {
        let batches = collect(part.clone(), session, &memory).await?;
        let schema = batches.first().map_or_else(|| Arc::clone(part.schema().inner()), RecordBatch::schema);
        let table = provider_as_source(Arc::new(MemTable::try_new(schema, vec![batches])?));
        let scan = LogicalPlanBuilder::scan(TableReference::bare("shared"), table, None)?.build()?;
        let columns = scan.schema().columns().into_iter().map(|one| Expr::Column(one.clone()).alias(one.name));
        let stored = plan::project(scan, columns)?;
        let replace = |node| Ok(if node == part { Transformed::yes(stored.clone()) } else { Transformed::no(node) });
        whole = whole.transform_down(replace)?.data;
    }
    Ok(whole)
}

/// Runs a plan, and counts its rows against the query's memory.
pub(super) async fn collect(
    plan: LogicalPlan,
    session: &SessionState,
    memory: &MemoryReservation,
) -> Result<Vec<RecordBatch>> {
    let mut rows = DataFrame::new(session.clone(), optimise::rewrite(plan)?).execute_stream().await?;
    let mut batches = Vec::new();
    while let Some(batch) = rows.try_next().await? {
        memory.try_grow(batch.get_array_memory_size())?;
        batches.push(batch);
    }
    Ok(batches)
}

fn innermost(whole: &LogicalPlan) -> Result<Option<LogicalPlan>> {
    let mut parts = Vec::new();
    whole.apply(|node| {
        parts.extend(Some(node).filter(|node| matches!(node, LogicalPlan::Projection(of) if picks(&of.input))));
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok((0..parts.len()).rfind(|at| parts[..*at].contains(&parts[*at])).map(|at| parts[at].clone()))
}

fn picks(node: &LogicalPlan) -> bool {
    match node {
        LogicalPlan::Limit(_) | LogicalPlan::Window(_) => true,
        LogicalPlan::Aggregate(groups) if plan::picks_one_row(groups) => true,
        LogicalPlan::Projection(_) => false,
        _ => node.inputs().into_iter().any(picks),
    }
}
