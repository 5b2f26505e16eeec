//! Makes `AND` short-circuit, so that a condition that can fail never sees rows that other conditions rule out, as in
//! `n <> 0 AND x / n > 1`. The engine would evaluate all conditions for a whole batch.

use super::scalar::Kernel;
use super::term::{Kind, case};
use datafusion::common::tree_node::TreeNode as _;
use datafusion::logical_expr::{Expr, lit};

/// Joins conditions with `AND`. Those without calls come first, and stay visible to the statistics of files.
pub(crate) fn conjunction(conditions: impl IntoIterator<Item = Expr>) -> Expr {
    let has_call = |one: &Expr| one.exists(|part| Ok(Kernel::called(part).is_some())).unwrap_or(true);
    let (mut calls, plain): (Vec<_>, Vec<_>) = conditions.into_iter().partition(has_call);
    let plain = plain.into_iter().reduce(Expr::and).unwrap_or(lit(true));
    calls.sort_by_key(may_fail);
    let Some(last) = calls.pop() else { return plain };
    let earlier = std::iter::once(plain.clone()).chain(calls);
    plain.and(case(earlier.map(|one| (one.is_not_true(), lit(false))), Some(last)))
}

/// Returns whether a condition has a call that fails for ordinary values.
pub(super) fn may_fail(condition: &Expr) -> bool {
    let is_partial = |part: &Expr| {
        Kernel::called(part).is_some_and(|(overload, arguments)| match overload.names[0] {
            "/" | "%" => arguments[1].as_literal().is_none(),
            "::" => overload.parameters == [Kind::Text],
            name => ["ln", "log10", "sqrt", "to_date", "to_timestamp", "jsonb_array_length"].contains(&name),
        })
    };
    condition.exists(|part| Ok(is_partial(part))).unwrap_or(true)
}
