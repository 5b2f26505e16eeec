//! Gives the operands of comparisons the meaning that they have in PostgreSQL, before the engine unifies their types.
//!
//! The engine would begin a date at midnight in UTC, whatever the zone of the time beside it, and would round `1234.56`
//! to a binary fraction before it compares it with a decimal.

use super::times::add_seconds;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr_rewriter::FunctionRewrite;
use datafusion::logical_expr::{Expr, ExprSchemable as _, Operator, cast, lit};

const COMPARISONS: [Operator; 8] = [
    Operator::Eq,
    Operator::NotEq,
    Operator::Lt,
    Operator::LtEq,
    Operator::Gt,
    Operator::GtEq,
    Operator::IsDistinctFrom,
    Operator::IsNotDistinctFrom,
];
/// The functions that return one of their arguments.
const CHOICES: [&str; 5] = ["coalesce", "nvl", "nullif", "greatest", "least"];
/// The type of a number that is compared with a decimal. It holds every value of a field, and their sums.
const EXACT: DataType = DataType::Decimal256(60, 20);

#[derive(Debug)]
pub(super) struct Operands;

impl FunctionRewrite for Operands {
    fn name(&self) -> &str {
        "operands"
    }

    fn rewrite(&self, mut expr: Expr, schema: &DFSchema, _: &ConfigOptions) -> Result<Transformed<Expr>> {
        let is_comparison = !matches!(expr, Expr::ScalarFunction(_));
        let operands: Vec<&mut Expr> = match &mut expr {
            Expr::BinaryExpr(binary) if COMPARISONS.contains(&binary.op) => {
                vec![binary.left.as_mut(), binary.right.as_mut()]
            }
            Expr::Between(between) => vec![between.expr.as_mut(), between.low.as_mut(), between.high.as_mut()],
            Expr::InList(list) => std::iter::once(list.expr.as_mut()).chain(&mut list.list).collect(),
            Expr::ScalarFunction(call) if CHOICES.contains(&call.func.name()) => call.args.iter_mut().collect(),
            _ => Vec::new(),
        };
        // The engine reports an operand without a type later.
        let types: Vec<DataType> = operands.iter().map(|one| one.get_type(schema).unwrap_or(DataType::Null)).collect();
        let zoned = types.iter().find(|kind| matches!(kind, DataType::Timestamp(_, Some(_))));
        let has_decimal = is_comparison
            && types.iter().any(|kind| matches!(kind, DataType::Decimal128(..) | DataType::Decimal256(..)));
        let mut is_changed = false;
        for (operand, kind) in operands.into_iter().zip(&types) {
            let is_local = matches!(kind, DataType::Date32 | DataType::Utf8 | DataType::Timestamp(_, None));
            let changed = match (&*operand, zoned) {
                (_, Some(zoned)) if is_local => {
                    let mut local = operand.clone();
                    add_seconds(&mut local);
                    cast(local, zoned.clone())
                }
                (Expr::Literal(ScalarValue::Float64(Some(number)), _), _) if has_decimal => {
                    cast(lit(number.to_string()), EXACT)
                }
                _ => continue,
            };
            *operand = changed;
            is_changed = true;
        }
        Ok(Transformed::new_transformed(expr, is_changed))
    }
}
