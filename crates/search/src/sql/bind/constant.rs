//! Literals, parameters and casts.

use super::array::cast_to_array;
use super::{Binder, legacy};
use crate::sql::refusal::{SEE_MANUAL, refuse, unsupported};
use crate::sql::scalar::{ScalarBuilder, written_scale};
use crate::sql::term::{NUMERIC_SCALE, OutputForm, SqlType, Term};
use datafusion::common::Result;
use datafusion::logical_expr::lit;
use datafusion::sql::sqlparser::ast::{self, DataType as Type, ExactNumberInfo as Digits, TimezoneInfo, Value};
use model::sql::types;
use serde_json::Value as Json;

impl<'a> Binder<'a> {
    pub(super) fn bind_literal(&mut self, literal: &ast::ValueWithSpan) -> Result<Term> {
        let ast::ValueWithSpan { value, span: _ } = literal;
        match value {
            Value::Null => Ok(Term::null(SqlType::Unknown)),
            Value::Boolean(value) => Ok(Term::bool(lit(*value))),
            Value::Number(digits, false) => self.bind_number(digits),
            Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => Ok(Term::untyped_literal(text)),
            Value::DollarQuotedString(ast::DollarQuotedString { value, tag: _ }) => Ok(Term::untyped_literal(value)),
            Value::HexStringLiteral(digits) => self
                .scalars
                .with_postgresql_dialect()
                .cast(Term::untyped_literal(&format!("\\x{digits}")), SqlType::Bytes),
            Value::Placeholder(name) => self.bind_parameter(name),
            _ => Err(unsupported(value, "write a text in single quotes")),
        }
    }

    /// A number with a point is exact, unless it has more digits than a numeric, or the dialect is the legacy one.
    pub(super) fn bind_number(&self, digits: &str) -> Result<Term> {
        if let Ok(integer) = digits.parse() {
            return Ok(Term::int(integer));
        } else if self.scalars.is_legacy() {
            return self.scalars.cast(Term::untyped_literal(digits), SqlType::Float);
        }
        match self.scalars.cast(Term::untyped_literal(digits), SqlType::Numeric) {
            Ok(numeric) if written_scale(digits) <= Some(NUMERIC_SCALE.into()) => Ok(numeric
                .with_form(if digits.contains(['.', 'e', 'E']) { OutputForm::Float } else { OutputForm::Decimal })),
            _ => self.scalars.cast(Term::untyped_literal(digits), SqlType::Float),
        }
    }

    /// Returns a parameter with the type that a client of the port has declared for it.
    fn bind_parameter(&mut self, name: &str) -> Result<Term> {
        let (position, value) = self.resolve_parameter(name)?;
        let mut term = self.bind_json_value(value)?;
        let Some(oid) = self.environment.port_session.and_then(|session| session.parameter_types.get(position)) else {
            return Ok(term);
        };
        let kind = SqlType::from_oid(types::element_oid(*oid).unwrap_or(*oid));
        let scalars = self.scalars;
        let convert = |text: Term| if kind == SqlType::Unknown { Ok(text) } else { scalars.cast(text, kind) };
        term =
            if types::element_oid(*oid).is_some() { cast_to_array(scalars, term, &convert)? } else { convert(term)? };
        term.style.parameter_index = Some(position);
        Ok(term)
    }

    /// Infers the type of an untyped parameter from the value that it is used with.
    pub(super) fn infer_parameter_type(&self, term: &Term, other: &Term) {
        if let (Some(position), SqlType::Unknown) = (term.style.parameter_index, term.kind) {
            self.environment.inferred_types.lock().entry(position).or_insert(other.oid());
        }
    }

    /// Returns the position of a parameter, and its value.
    pub(super) fn resolve_parameter(&mut self, name: &str) -> Result<(usize, &'a Json)> {
        let Some(number @ 1..) = name.strip_prefix('$').and_then(|number| number.parse::<usize>().ok()) else {
            return Err(unsupported(name, "write parameters as $1, $2 and so on"));
        };
        let parameters = self.environment.parameters;
        let Some(value) = parameters.get(number - 1) else {
            refuse!("{name} has no value: {} were given", parameters.len())
        };
        self.parameters_used = self.parameters_used.max(number);
        Ok((number - 1, value))
    }

    pub(super) fn bind_json_value(&self, value: &Json) -> Result<Term> {
        match value {
            Json::Null => Ok(Term::null(SqlType::Unknown)),
            Json::Bool(value) => Ok(Term::bool(lit(*value))),
            Json::Number(number) if let Some(integer) = number.as_i64() => {
                Ok(Term::int(integer).with_form(OutputForm::Parameter))
            }
            Json::Number(number) => self.bind_number(&number.to_string()),
            Json::String(text) => Ok(Term::untyped_literal(text).with_form(OutputForm::Parameter)),
            Json::Object(object)
                if object.len() == 1
                    && let Some(Json::String(digits)) = object.get("$decimal") =>
            {
                Ok(self.scalars.cast(Term::untyped_literal(digits), SqlType::Numeric)?.with_form(OutputForm::Decimal))
            }
            Json::Array(items) if items.iter().any(|item| item.get("$decimal").is_some()) => {
                refuse!("a list has no decimals: give a number or a text, as it is stored")
            }
            Json::Array(_) | Json::Object(_) => {
                self.scalars.cast(Term::untyped_literal(&value.to_string()), SqlType::Json)
            }
        }
    }

    pub(super) fn bind_interval(&mut self, interval: &ast::Interval) -> Result<Term> {
        let error = || unsupported(interval, "write INTERVAL '1.5 hours', or n * INTERVAL '1 hour'");
        #[rustfmt::skip]
        let ast::Interval {
            value, leading_field, leading_precision: None, last_field: None, fractional_seconds_precision: None,
        } = interval else {
            return Err(error());
        };
        let text = match (self.bind_expr_as(value, SqlType::Text)?.as_text(), leading_field) {
            (Some(text), None) => text.to_owned(),
            // With any other unit, PostgreSQL would drop the fraction.
            (Some(count), Some(unit))
                if count.parse::<i64>().is_ok() || *unit == ast::DateTimeField::Second || self.scalars.is_legacy() =>
            {
                format!("{count} {unit}")
            }
            _ => return Err(error()),
        };
        self.scalars.cast(Term::untyped_literal(&text), SqlType::Interval)
    }
}

pub(super) fn bind_cast(scalars: ScalarBuilder, term: Term, to: &Type) -> Result<Term> {
    if let Some(cast) = legacy::bind_cast(scalars, &term, to, bind_cast)? {
        return Ok(cast);
    }
    let cast_to = |kind| scalars.cast(term.clone(), kind);
    let narrow = |bits| scalars.call("with bits", [cast_to(SqlType::Int)?, Term::int(bits)]);
    match to {
        Type::Bool | Type::Boolean => cast_to(SqlType::Bool),
        Type::TinyInt(None) => narrow(8),
        Type::SmallInt(None) | Type::Int2(None) => narrow(16),
        Type::Int(None) | Type::Integer(None) | Type::Int4(None) => narrow(32),
        Type::BigInt(None) | Type::Int8(None) => cast_to(SqlType::BigInt),
        Type::Double(Digits::None) | Type::Float(Digits::None) | Type::DoublePrecision | Type::Float8 => {
            cast_to(SqlType::Float)
        }
        Type::Real | Type::Float4 => scalars.call("as real", [cast_to(SqlType::Float)?]),
        Type::Numeric(digits) | Type::Decimal(digits) => {
            let mut numeric = cast_to(SqlType::Numeric)?.with_form(OutputForm::Decimal);
            numeric.style.rounds_to_even = false;
            let (precision, scale) = match *digits {
                Digits::None => return Ok(numeric),
                Digits::Precision(precision) => (precision, 0),
                Digits::PrecisionAndScale(precision, scale) => (precision, scale.clamp(-1_000, 1_000)),
            };
            let rounded = scalars.call("round", [numeric, Term::int(scale)])?;
            scalars.call("with digits", [rounded, Term::int(precision.min(1_000) as i64 - scale)])
        }
        Type::Text | Type::String(None) | Type::Varchar(None) | Type::CharacterVarying(None) => cast_to(SqlType::Text),
        Type::Varchar(Some(ast::CharacterLength::IntegerLength { length, unit: None })) => {
            scalars.call("left", [cast_to(SqlType::Text)?, Term::int((*length).try_into().unwrap_or(i64::MAX))])
        }
        Type::Bytea => cast_to(SqlType::Bytes),
        Type::Date => cast_to(SqlType::Date),
        Type::Time(None, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => cast_to(SqlType::Time),
        Type::Timestamp(digits, zone) => {
            let has_zone = matches!(zone, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone);
            let time = cast_to(if has_zone { SqlType::Instant } else { SqlType::Local })?.with_form(OutputForm::Plain);
            let Some(digits @ ..6) = *digits else { return Ok(time) };
            // A local time is rounded as if it were an instant in UTC.
            let arguments = [Term::new(time.expr.clone(), SqlType::Instant), Term::int(10_i64.pow(6 - digits as u32))];
            Ok(time.with_expr(scalars.call("round time", arguments)?.expr))
        }
        Type::Interval { fields: None, precision: None } => cast_to(SqlType::Interval),
        Type::Array(ast::ArrayElemTypeDef::SquareBracket(element, _)) => {
            cast_to_array(scalars, term, &|item| bind_cast(scalars, item, element))
        }
        Type::JSONB => cast_to(SqlType::Json),
        Type::JSON => Err(unsupported(to, "write JSONB")),
        Type::Char(_) | Type::Character(_) => Err(unsupported(to, "write TEXT, or rpad(x, n) for a fixed width")),
        _ => Err(unsupported(to, SEE_MANUAL)),
    }
}
