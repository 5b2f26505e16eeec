//! Turns a function of single values into one that the engine calls with arrays. A null argument gives null.

use super::values::{OUT_OF_RANGE, ScalarResult};
use crate::sql::refusal::refusal;
use crate::sql::term::SqlType;
use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::array::{Array as _, ArrayRef, new_empty_array};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit,
};
use model::sql::Dialect;
use std::hash::{Hash, Hasher};
use std::sync::LazyLock;

/// A function, an operator or a cast for arguments of certain types.
#[derive(Debug)]
pub(in crate::sql) struct Overload {
    /// The name and its synonyms. Those with a space are internal.
    pub(in crate::sql) names: &'static [&'static str],
    pub(in crate::sql) parameters: &'static [SqlType],
    pub(in crate::sql) result: SqlType,
    pub(super) body: fn(&[ArrayRef], usize, Tz) -> ScalarResult<ScalarValue>,
}

/// Defines `OVERLOADS`. A body may return an `Option`, and may fail with `?`.
macro_rules! overloads {
    ($zone:tt; $($($name:literal)|+ ($($argument:ident: $kind:ident),*) -> $result:ident = $body:expr;)*) => {
        pub(super) static OVERLOADS: &[super::kernel::Overload] = &[$(super::kernel::Overload {
            names: &[$($name),+],
            parameters: &[$(crate::sql::term::SqlType::$kind),*],
            result: crate::sql::term::SqlType::$result,
            body: |arrays, row, #[allow(unused_variables)] $zone| {
                use super::values::{self, ScalarCodec};
                let [$($argument),*] = arrays else { unreachable!("a call has an argument for each parameter") };
                // A constant is an array of one value.
                $(let $argument = values::$kind::read($argument, row.min($argument.len() - 1));)*
                values::$result::write(Into::into($body))
            },
        }),*];
    };
}
pub(super) use overloads;

#[derive(Debug)]
pub(in crate::sql) struct Kernel {
    overload: &'static Overload,
    dialect: Dialect,
    zone: Tz,
    /// Whether an error gives null, as in `TRY_CAST`.
    is_lenient: bool,
    /// Unique for each overload, dialect and zone, because the engine merges join keys that print alike.
    name: String,
}

impl Kernel {
    pub(super) fn new(overload: &'static Overload, dialect: Dialect, zone: Tz, is_lenient: bool) -> Self {
        let Overload { names, parameters, result, .. } = overload;
        let name = format!("{} {parameters:?} {result:?} {dialect:?} {zone} {is_lenient}", names[0]);
        Self { overload, dialect, zone, is_lenient, name }
    }

    /// Builds the call, or its value if the arguments are constants. An error is deferred until a row evaluates the
    /// call.
    pub(super) fn call(self, arguments: Vec<Expr>) -> Expr {
        match self.fold_constants(&arguments) {
            Some(Ok(value)) => lit(value),
            _ => ScalarUDF::from(self).call(arguments),
        }
    }

    pub(super) fn fold_constants(&self, arguments: &[Expr]) -> Option<ScalarResult<ScalarValue>> {
        let arrays: Option<Vec<_>> = arguments.iter().map(|argument| argument.as_literal()?.to_array().ok()).collect();
        Some(self.evaluate(&arrays?, 0))
    }

    fn evaluate(&self, arrays: &[ArrayRef], row: usize) -> ScalarResult<ScalarValue> {
        // The optimiser probes conditions with arrays of the type `Null`.
        if !arrays.iter().any(|array| array.data_type().is_null() || array.is_null(row.min(array.len() - 1))) {
            let result = (self.overload.body)(arrays, row, self.zone).and_then(|value| match value {
                ScalarValue::Float64(Some(float)) if !float.is_finite() && self.dialect == Dialect::Postgresql => {
                    Err(OUT_OF_RANGE)
                }
                _ => Ok(value),
            });
            if result.is_ok() || !self.is_lenient {
                return result;
            }
        }
        Ok(ScalarValue::try_new_null(&self.overload.result.data_type()).expect("every SQL type has a null value"))
    }

    /// Returns the overload that an expression calls, with its arguments.
    pub(in crate::sql) fn match_call(expr: &Expr) -> Option<(&'static Overload, &[Expr])> {
        let Expr::ScalarFunction(call) = expr else { return None };
        Some((call.func.inner().downcast_ref::<Self>()?.overload, &call.args))
    }
}

impl PartialEq for Kernel {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Kernel {}

impl Hash for Kernel {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for Kernel {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        static ANY: LazyLock<Signature> = LazyLock::new(|| Signature::variadic_any(Volatility::Immutable));
        &ANY
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.overload.result.data_type())
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if call.number_rows == 0 {
            return Ok(new_empty_array(call.return_type()).into());
        }
        let arrays = call.args.iter().map(|argument| argument.to_array(1)).collect::<Result<Vec<_>>>()?;
        let values: ScalarResult<Vec<_>> = (0..call.number_rows).map(|row| self.evaluate(&arrays, row)).collect();
        Ok(ScalarValue::iter_to_array(values.map_err(refusal)?)?.into())
    }
}
