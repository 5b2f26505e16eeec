//! Drops the columns that nothing uses, so that the node neither sends nor audits them. The engine's own rule also
//! drops grouping keys that it wrongly considers functionally dependent on others.

use super::plan;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Column, Result};
use datafusion::logical_expr::{Expr, LogicalPlan, TableScanBuilder};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the plan with only the required columns.
pub(super) fn prune(node: LogicalPlan, wanted: &BTreeSet<Column>) -> Result<LogicalPlan> {
    let columns = node.schema().columns();
    // The expressions of an operator define its last columns.
    let kept = |exprs: Vec<Expr>| -> Vec<Expr> {
        let names = &columns[columns.len() - exprs.len()..];
        exprs.into_iter().zip(names).filter(|(_, name)| wanted.contains(name)).map(|(expr, _)| expr).collect()
    };
    let input = |input: Arc<LogicalPlan>, exprs: &[Expr]| prune(Arc::unwrap_or_clone(input), &used_by(exprs));
    let pruned = match node {
        LogicalPlan::Projection(projection) => {
            let exprs = kept(projection.expr);
            plan::project(input(projection.input, &exprs)?, exprs)?
        }
        LogicalPlan::Aggregate(groups) => {
            let keys = groups.group_expr;
            let totals = kept(groups.aggr_expr);
            plan::aggregate(input(groups.input, &[&keys[..], &totals].concat())?, keys, totals)?
        }
        LogicalPlan::TableScan(scan) => {
            let positions = (0..columns.len()).filter(|at| wanted.contains(&columns[*at])).collect();
            let narrow = TableScanBuilder::new(scan.table_name, scan.source).with_projection(Some(positions));
            LogicalPlan::TableScan(narrow.with_filters(scan.filters).with_fetch(scan.fetch).build()?)
        }
        other => {
            let needed = wanted | &used_by(&other.expressions());
            other.map_children(|child| prune(child, &needed).map(Transformed::yes))?.data.recompute_schema()?
        }
    };
    let columns: Vec<Column> = columns.into_iter().filter(|one| wanted.contains(one)).collect();
    if columns == pruned.schema().columns() {
        Ok(pruned)
    } else {
        plan::project(pruned, columns.into_iter().map(Expr::Column))
    }
}

fn used_by(exprs: &[Expr]) -> BTreeSet<Column> {
    exprs.iter().flat_map(Expr::column_refs).cloned().collect()
}
