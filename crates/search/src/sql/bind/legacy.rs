//! The syntax that the legacy dialect reads differently. Each function returns `None` for all else.

use super::Binder;
use crate::sql::scalar::ScalarBuilder;
use crate::sql::term::{OutputForm, SqlType, Term, case};
use datafusion::common::Result;
use datafusion::logical_expr::{Expr, lit};
use datafusion::sql::sqlparser::ast::{self, CastKind, DataType as Type, ExactNumberInfo as Digits, Expr as Sql};

/// The digits after the point of `DECIMAL` without a precision.
const DEFAULT_SCALE: i64 = 10;

impl Binder<'_> {
    pub(super) fn bind_legacy_call(&self, name: &str, arguments: &[Term]) -> Option<Result<Term>> {
        match name {
            _ if !self.scalars.is_legacy() => None,
            "date_part" | "datepart" => Some(self.scalars.call("extract", arguments)),
            "round" | "||" => Some(self.scalars.call(name, arguments)),
            _ => None,
        }
    }

    /// Returns the text in `TIMESTAMP '…' AT TIME ZONE '…'`, which is a time in the named zone.
    pub(super) fn legacy_timestamp_text(&self, time: &Sql) -> Option<Sql> {
        let (value, to) = match time {
            _ if !self.scalars.is_legacy() => return None,
            Sql::Nested(inner) => return self.legacy_timestamp_text(inner),
            Sql::TypedString(ast::TypedString { data_type, value, uses_odbc_syntax: _ }) => {
                (Sql::Value(value.clone()), data_type)
            }
            Sql::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr, data_type, array: false, format: None } => {
                (Sql::clone(expr), data_type)
            }
            _ => return None,
        };
        let is_text = matches!(&value, Sql::Value(text) if text.clone().into_string().is_some());
        (is_text && matches!(to, Type::Timestamp(..))).then_some(value)
    }
}

/// Returns the value that `count(a, b)` counts: one for each row without a null.
pub(super) fn one_if_no_nulls(row: &[Term]) -> Term {
    let is_complete = row.iter().map(|term| term.expr.clone().is_not_null()).fold(lit(true), Expr::and);
    Term::new(case([(is_complete, lit(1_i64))], None), SqlType::Int)
}

/// Rewrites a legacy cast in terms of other casts, which `any_cast` binds.
pub(super) fn bind_cast(
    scalars: ScalarBuilder,
    term: &Term,
    to: &Type,
    any_cast: fn(ScalarBuilder, Term, &Type) -> Result<Term>,
) -> Result<Option<Term>> {
    let cast_as = |to: Type| any_cast(scalars, term.clone(), &to);
    let cast = match to {
        _ if !scalars.is_legacy() => return Ok(None),
        Type::TinyInt(Some(_)) => cast_as(Type::TinyInt(None))?,
        Type::SmallInt(Some(_)) => cast_as(Type::SmallInt(None))?,
        Type::Int(Some(_)) | Type::Integer(Some(_)) => cast_as(Type::Int(None))?,
        Type::BigInt(Some(_)) => cast_as(Type::BigInt(None))?,
        Type::TinyIntUnsigned(_)
        | Type::SmallIntUnsigned(_)
        | Type::IntUnsigned(_)
        | Type::IntegerUnsigned(_)
        | Type::BigIntUnsigned(_) => scalars.call("as unsigned", [cast_as(Type::BigInt(None))?])?,
        Type::BigInt(None) | Type::Int8(None) | Type::Double(Digits::None) | Type::DoublePrecision | Type::Float8
            if term.style.has_nanos && (term.kind == SqlType::Instant || term.style.form == OutputForm::Duration) =>
        {
            let nanos = scalars.call("*", [scalars.cast(term.clone(), SqlType::BigInt)?, Term::int(1_000_000)])?;
            any_cast(scalars, Term::new(nanos.expr, SqlType::BigInt), to)?
        }
        Type::Float(Digits::Precision(_)) => cast_as(Type::DoublePrecision)?,
        Type::Numeric(Digits::None) | Type::Decimal(Digits::None) => {
            cast_as(Type::Decimal(Digits::PrecisionAndScale(38, DEFAULT_SCALE)))?
        }
        Type::Char(length) => cast_as(Type::Varchar(*length))?,
        Type::Timestamp(digits, _) => {
            let instant = Term::new(scalars.cast(term.clone(), SqlType::Instant)?.expr, SqlType::Instant);
            let mut instant = match digits {
                Some(0) => scalars.call("date_trunc", [Term::untyped_literal("second"), instant])?,
                Some(3) => scalars.call("date_trunc", [Term::untyped_literal("millisecond"), instant])?,
                _ => instant,
            };
            instant.style.has_nanos = !matches!(digits, Some(0 | 3));
            instant.style.omits_offset = true;
            instant
        }
        _ => return Ok(None),
    };
    Ok(Some(cast))
}
