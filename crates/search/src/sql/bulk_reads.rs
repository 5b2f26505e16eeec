//! Bounds how many records of a table can contribute values to one row of a result. The rules about bulk reads need
//! this.
//!
//! Each aggregate, window function and repeated use of a table can bring the values of another record into a row.
//! `string_agg`, `array_agg` and a recursion can bring those of all records.

use super::scalar::Kernel;
use super::{plan, recursion};
use datafusion::common::JoinType;
use datafusion::common::tree_node::TreeNode as _;
use datafusion::logical_expr::{Expr, LogicalPlan};
use std::collections::BTreeMap;

/// Returns the highest bound of any table in the plan.
pub(super) fn records_per_row(plan: &LogicalPlan) -> usize {
    if plan.exists(|node| Ok(collects_all_rows(node))).unwrap_or(true) {
        return usize::MAX;
    }
    records_by_table(plan).into_values().max().unwrap_or(1)
}

fn collects_all_rows(node: &LogicalPlan) -> bool {
    let is_collection = |part: &Expr| {
        Ok(Kernel::match_call(part).is_some_and(|(overload, _)| ["array of", "string of"].contains(&overload.names[0])))
    };
    match node {
        LogicalPlan::TableScan(scan) => plan::label(scan.table_name.table()) == recursion::SCAN_LABEL,
        _ => node.expressions().iter().any(|expr| expr.exists(is_collection).unwrap_or(true)),
    }
}

fn records_by_table(plan: &LogicalPlan) -> BTreeMap<&str, usize> {
    let factor = match plan {
        LogicalPlan::TableScan(scan) => return [(scan.table_name.table(), 1)].into(),
        LogicalPlan::Join(join) if matches!(join.join_type, JoinType::LeftSemi | JoinType::LeftAnti) => {
            return records_by_table(&join.left);
        }
        LogicalPlan::Aggregate(aggregate) if !plan::picks_one_row(aggregate) => aggregate.aggr_expr.len().max(1),
        LogicalPlan::Window(window) => window.window_expr.len() + 1,
        _ => 1,
    };
    let combine = if matches!(plan, LogicalPlan::Union(_)) { usize::max } else { usize::saturating_add };
    let mut counts = BTreeMap::new();
    for (table, count) in plan.inputs().into_iter().flat_map(records_by_table) {
        let total = counts.entry(table).or_default();
        *total = combine(*total, count.saturating_mul(factor));
    }
    counts
}
