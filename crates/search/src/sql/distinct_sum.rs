//! `sum(DISTINCT …)` of integers in a sliding window frame. The engine's own implementation wraps around at 64 bits.

use datafusion::arrow::array::{ArrayRef, AsArray as _};
use datafusion::arrow::datatypes::{DataType, Decimal128Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{Accumulator, AggregateUDF, Volatility, create_udaf};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The type in which integers are summed.
pub(super) const INTEGER_SUM_TYPE: DataType = DataType::Decimal128(38, 0);

pub(super) fn udaf() -> Arc<AggregateUDF> {
    let arguments = vec![INTEGER_SUM_TYPE];
    let state = Arc::default();
    create_udaf(
        "distinct sum",
        arguments,
        INTEGER_SUM_TYPE.into(),
        Volatility::Immutable,
        Arc::new(|_| Ok(Box::<DistinctSumAccumulator>::default())),
        state,
    )
    .into()
}

#[derive(Debug, Default)]
struct DistinctSumAccumulator {
    counts: BTreeMap<i128, i64>,
    sum: i128,
}

impl DistinctSumAccumulator {
    fn add(&mut self, values: &ArrayRef, delta: i64) {
        for value in values.as_primitive::<Decimal128Type>().iter().flatten() {
            let before = self.counts.remove(&value).unwrap_or(0);
            let after = before + delta;
            self.counts.extend((after > 0).then_some((value, after)));
            self.sum += value * i128::from(after.signum() - before.signum());
        }
    }
}

impl Accumulator for DistinctSumAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0], 1);
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0], -1);
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        ScalarValue::new_primitive::<Decimal128Type>((!self.counts.is_empty()).then_some(self.sum), &INTEGER_SUM_TYPE)
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.counts.len() * size_of::<(i128, i64)>()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a window accumulator has no partial state")
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        internal_err!("a window accumulator has no partial state")
    }
}
