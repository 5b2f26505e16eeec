//! A text that sorts like the keys of `ORDER BY`, for the aggregates that sort their values themselves.

use datafusion::arrow::array::StringArray;
use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::row::{RowConverter, SortField};
use datafusion::common::Result;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, SortExpr, Volatility, lit,
};
use std::sync::Arc;

/// The text has only hexadecimal digits.
pub(super) fn order_text(order: Vec<SortExpr>) -> Expr {
    if order.is_empty() {
        return lit("");
    }
    let options: Vec<_> = order.iter().map(|key| SortOptions::new(!key.asc, key.nulls_first)).collect();
    let name = format!("order {options:?}");
    let function = OrderText { name, options, signature: Signature::variadic_any(Volatility::Immutable) };
    ScalarUDF::from(function).call(order.into_iter().map(|key| key.expr).collect())
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct OrderText {
    name: String,
    options: Vec<SortOptions>,
    signature: Signature,
}

impl ScalarUDFImpl for OrderText {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let keys = call.args.iter().map(|key| key.to_array(call.number_rows)).collect::<Result<Vec<_>>>()?;
        let fields = keys.iter().zip(&self.options);
        let fields = fields.map(|(key, options)| SortField::new_with_options(key.data_type().clone(), *options));
        let rows = RowConverter::new(fields.collect())?.convert_columns(&keys)?;
        Ok(ColumnarValue::Array(Arc::new(StringArray::from_iter_values(rows.iter().map(hex::encode)))))
    }
}
