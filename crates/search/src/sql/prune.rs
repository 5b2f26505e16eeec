//! Drops the columns that nothing uses, so that the node neither sends nor audits them. The engine's own rule also
//! drops grouping keys that it wrongly considers functionally dependent on others.

use super::plan;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Column, Result};
use datafusion::logical_expr::{Expr, LogicalPlan, TableScanBuilder};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the plan with only the required columns.
pub(super) fn prune_columns(node: LogicalPlan, required: &BTreeSet<Column>) -> Result<LogicalPlan> {
    let columns = node.schema().columns();
    // The expressions of an operator define its last columns.
    let retain_required = |exprs: Vec<Expr>| -> Vec<Expr> {
        let names = &columns[columns.len() - exprs.len()..];
        exprs.into_iter().zip(names).filter(|(_, name)| required.contains(name)).map(|(expr, _)| expr).collect()
    };
    let input = |input: Arc<LogicalPlan>, exprs: &[Expr]| {
        prune_columns(Arc::unwrap_or_clone(input), &referenced_columns(exprs))
    };
    let pruned = match node {
        LogicalPlan::Projection(projection) => {
            let exprs = retain_required(projection.expr);
            plan::project(input(projection.input, &exprs)?, exprs)?
        }
        LogicalPlan::Aggregate(aggregate) => {
            let keys = aggregate.group_expr;
            let aggregates = retain_required(aggregate.aggr_expr);
            plan::aggregate(input(aggregate.input, &[&keys[..], &aggregates].concat())?, keys, aggregates)?
        }
        LogicalPlan::TableScan(scan) => {
            let positions = (0..columns.len()).filter(|index| required.contains(&columns[*index])).collect();
            let builder = TableScanBuilder::new(scan.table_name, scan.source).with_projection(Some(positions));
            LogicalPlan::TableScan(builder.with_filters(scan.filters).with_fetch(scan.fetch).build()?)
        }
        other => {
            let needed = required | &referenced_columns(&other.expressions());
            other.map_children(|child| prune_columns(child, &needed).map(Transformed::yes))?.data.recompute_schema()?
        }
    };
    let columns: Vec<Column> = columns.into_iter().filter(|column| required.contains(column)).collect();
    if columns == pruned.schema().columns() {
        Ok(pruned)
    } else {
        plan::project(pruned, columns.into_iter().map(Expr::Column))
    }
}

fn referenced_columns(exprs: &[Expr]) -> BTreeSet<Column> {
    exprs.iter().flat_map(Expr::column_refs).cloned().collect()
}
