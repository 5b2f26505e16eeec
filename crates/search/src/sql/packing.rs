//! The number of a table's records whose values one row of a result can have, for the rules about bulk reads.
//!
//! Each total, window function and repeated use of a table can bring the values of another record into a row.

use datafusion::common::JoinType;
use datafusion::logical_expr::LogicalPlan;
use std::collections::BTreeMap;

/// Returns the number for the table that has the highest.
pub(super) fn records_per_row(plan: &LogicalPlan) -> usize {
    by_table(plan).into_values().max().unwrap_or(1)
}

fn by_table(plan: &LogicalPlan) -> BTreeMap<&str, usize> {
    let factor = match plan {
        LogicalPlan::TableScan(scan) => return [(scan.table_name.table(), 1)].into(),
        LogicalPlan::Join(join) if matches!(join.join_type, JoinType::LeftSemi | JoinType::LeftAnti) => {
            return by_table(&join.left);
        }
        LogicalPlan::Aggregate(groups) if !super::plan::picks_one_row(groups) => groups.aggr_expr.len().max(1),
        LogicalPlan::Window(window) => window.window_expr.len() + 1,
        _ => 1,
    };
    let combine = if matches!(plan, LogicalPlan::Union(_)) { usize::max } else { usize::saturating_add };
    let mut all = BTreeMap::new();
    for (table, count) in plan.inputs().into_iter().flat_map(by_table) {
        let total = all.entry(table).or_default();
        *total = combine(*total, count.saturating_mul(factor));
    }
    all
}
