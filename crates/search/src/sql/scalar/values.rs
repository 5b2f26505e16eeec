//! Reads the arguments of each type from arrays, and writes results.

use datafusion::arrow::array::{ArrayRef, AsArray as _, StringArray};
use datafusion::arrow::datatypes::{Date32Type, Float64Type, Int64Type, TimestampMicrosecondType};
use datafusion::common::ScalarValue;
use datafusion::common::utils::SingleRowListArrayBuilder;
use std::sync::Arc;

/// An error is a constant, so it cannot quote a value.
pub(super) type ScalarResult<T> = Result<T, &'static str>;

/// The texts of the elements of an array.
pub(super) type ArrayElements = Vec<Option<String>>;

pub(super) const OUT_OF_RANGE: &str = "a number is out of range: cast whole numbers to NUMERIC before you calculate";

/// The codecs of these two types are in the modules `numeric` and `interval`.
pub(super) struct Numeric;
pub(super) struct Interval;

pub(super) trait ScalarCodec {
    type Argument<'a>;
    type Result;
    fn read(array: &ArrayRef, row: usize) -> Self::Argument<'_>;
    fn write(value: Option<Self::Result>) -> ScalarResult<ScalarValue>;
}

macro_rules! codecs {
    ($array:ident, $row:ident, $value:ident;
     $($kind:ident: $argument:ty = $read:expr, $result:ty = $write:expr;)*) => {$(
        pub(super) struct $kind;
        impl ScalarCodec for $kind {
            type Argument<'a> = $argument;
            type Result = $result;
            fn read($array: &ArrayRef, $row: usize) -> Self::Argument<'_> {
                $read
            }
            fn write($value: Option<$result>) -> ScalarResult<ScalarValue> {
                Ok($write)
            }
        }
    )*};
}

codecs! { array, row, value;
    Bool: bool = array.as_boolean().value(row), bool = value.into();
    Int: i64 = array.as_primitive::<Int64Type>().value(row), i64 = value.into();
    // The sum turns -0 into 0, which the engine would tell apart.
    Float: f64 = array.as_primitive::<Float64Type>().value(row), f64 = value.map(|value| value + 0.0).into();
    Date: i32 = array.as_primitive::<Date32Type>().value(row), i32 = ScalarValue::Date32(value);
    Instant: i64 = array.as_primitive::<TimestampMicrosecondType>().value(row),
        i64 = ScalarValue::TimestampMicrosecond(value, None);
    Text: &'a str = array.as_string::<i32>().value(row), String = ScalarValue::Utf8(value);
    Bytes: &'a [u8] = array.as_binary::<i32>().value(row), Vec<u8> = ScalarValue::Binary(value);
    Array: ArrayElements = serde_json::from_str(array.as_string::<i32>().value(row)).unwrap_or_default(),
        ArrayElements = ScalarValue::Utf8(value.map(|elements| serde_json::Value::from(elements).to_string()));
    Texts: ArrayRef = array.as_list::<i32>().value(row), ArrayElements =
        SingleRowListArrayBuilder::new(Arc::new(StringArray::from(value.unwrap_or_default()))).build_list_scalar();
}

pub(super) use {Instant as Local, Int as BigInt, Int as Time, Text as Json, Texts as Floats};
