//! Makes `AND` short-circuit, so that a condition that can fail never sees rows that other conditions rule out, as in
//! `n <> 0 AND x / n > 1`. The engine would evaluate all conditions for a whole batch.

use super::scalar::Kernel;
use super::term::{SqlType, case};
use datafusion::common::tree_node::TreeNode as _;
use datafusion::logical_expr::{Expr, lit};

/// Joins conditions with `AND`. Conditions without function calls come first, so that file statistics can still prune
/// by them.
pub(crate) fn conjunction(conditions: impl IntoIterator<Item = Expr>) -> Expr {
    let has_call = |condition: &Expr| condition.exists(|part| Ok(Kernel::match_call(part).is_some())).unwrap_or(true);
    let (mut with_calls, without_calls): (Vec<_>, Vec<_>) = conditions.into_iter().partition(has_call);
    let without_calls = without_calls.into_iter().reduce(Expr::and).unwrap_or(lit(true));
    with_calls.sort_by_key(may_fail);
    let Some(last) = with_calls.pop() else { return without_calls };
    let earlier = std::iter::once(without_calls.clone()).chain(with_calls);
    without_calls.and(case(earlier.map(|condition| (condition.is_not_true(), lit(false))), Some(last)))
}

/// Returns whether a condition has a call that fails for ordinary values.
pub(super) fn may_fail(condition: &Expr) -> bool {
    let is_fallible = |part: &Expr| {
        Kernel::match_call(part).is_some_and(|(overload, arguments)| match overload.names[0] {
            "/" | "%" => arguments[1].as_literal().is_none(),
            "::" => overload.parameters == [SqlType::Text],
            name => ["ln", "log10", "sqrt", "to_date", "to_timestamp", "jsonb_array_length"].contains(&name),
        })
    };
    condition.exists(|part| Ok(is_fallible(part))).unwrap_or(true)
}
