//! Literals, parameters and casts.

use super::array::cast_to_array;
use super::{Binder, legacy};
use crate::sql::refusal::{SEE_MANUAL, refuse, unsupported};
use crate::sql::scalar::{Scalars, written_scale};
use crate::sql::term::{Form, Kind, SCALE, Term};
use datafusion::common::Result;
use datafusion::logical_expr::lit;
use datafusion::sql::sqlparser::ast::{self, DataType as Type, ExactNumberInfo as Digits, TimezoneInfo, Value};
use model::sql::types;
use serde_json::Value as Json;

impl<'a> Binder<'a> {
    pub(super) fn literal(&mut self, literal: &ast::ValueWithSpan) -> Result<Term> {
        let ast::ValueWithSpan { value, span: _ } = literal;
        match value {
            Value::Null => Ok(Term::null(Kind::Unknown)),
            Value::Boolean(value) => Ok(Term::bool(lit(*value))),
            Value::Number(digits, false) => self.number(digits),
            Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => Ok(Term::quoted(text)),
            Value::DollarQuotedString(ast::DollarQuotedString { value, tag: _ }) => Ok(Term::quoted(value)),
            Value::HexStringLiteral(digits) => {
                self.scalars.postgresql().cast(Term::quoted(&format!("\\x{digits}")), Kind::Bytes)
            }
            Value::Placeholder(name) => self.typed_parameter(name),
            _ => Err(unsupported(value, "write a text in single quotes")),
        }
    }

    /// A number with a point is exact, unless it has more digits than a numeric, or the dialect is the legacy one.
    pub(super) fn number(&self, digits: &str) -> Result<Term> {
        if let Ok(whole) = digits.parse() {
            return Ok(Term::int(whole));
        } else if self.scalars.is_legacy() {
            return self.scalars.cast(Term::quoted(digits), Kind::Float);
        }
        match self.scalars.cast(Term::quoted(digits), Kind::Numeric) {
            Ok(exact) if written_scale(digits) <= Some(SCALE.into()) => {
                Ok(exact.in_form(if digits.contains(['.', 'e', 'E']) { Form::Float } else { Form::Decimal }))
            }
            _ => self.scalars.cast(Term::quoted(digits), Kind::Float),
        }
    }

    /// Returns a parameter with the type that a client of the port has declared for it.
    fn typed_parameter(&mut self, name: &str) -> Result<Term> {
        let (position, value) = self.parameter(name)?;
        let mut term = self.json(value)?;
        let Some(oid) = self.environment.session.and_then(|session| session.parameter_types.get(position)) else {
            return Ok(term);
        };
        let kind = Kind::from_oid(types::element_oid(*oid).unwrap_or(*oid));
        let scalars = self.scalars;
        let convert = |text: Term| if kind == Kind::Unknown { Ok(text) } else { scalars.cast(text, kind) };
        term =
            if types::element_oid(*oid).is_some() { cast_to_array(scalars, term, &convert)? } else { convert(term)? };
        term.style.parameter = Some(position);
        Ok(term)
    }

    /// Infers the type of an untyped parameter from the value that it is used with.
    pub(super) fn infer(&self, term: &Term, like: &Term) {
        if let (Some(position), Kind::Unknown) = (term.style.parameter, term.kind) {
            self.environment.inferred.lock().entry(position).or_insert(like.oid());
        }
    }

    /// Returns the position of a parameter, and its value.
    pub(super) fn parameter(&mut self, name: &str) -> Result<(usize, &'a Json)> {
        let Some(number @ 1..) = name.strip_prefix('$').and_then(|number| number.parse::<usize>().ok()) else {
            return Err(unsupported(name, "write parameters as $1, $2 and so on"));
        };
        let given = self.environment.parameters;
        let Some(value) = given.get(number - 1) else { refuse!("{name} has no value: {} were given", given.len()) };
        self.parameters_used = self.parameters_used.max(number);
        Ok((number - 1, value))
    }

    pub(super) fn json(&self, value: &Json) -> Result<Term> {
        match value {
            Json::Null => Ok(Term::null(Kind::Unknown)),
            Json::Bool(value) => Ok(Term::bool(lit(*value))),
            Json::Number(number) if let Some(whole) = number.as_i64() => Ok(Term::int(whole).in_form(Form::Parameter)),
            Json::Number(number) => self.number(&number.to_string()),
            Json::String(text) => Ok(Term::quoted(text).in_form(Form::Parameter)),
            Json::Object(only)
                if only.len() == 1
                    && let Some(Json::String(digits)) = only.get("$decimal") =>
            {
                Ok(self.scalars.cast(Term::quoted(digits), Kind::Numeric)?.in_form(Form::Decimal))
            }
            Json::Array(all) if all.iter().any(|one| one.get("$decimal").is_some()) => {
                refuse!("a list has no decimals: give a number or a text, as it is stored")
            }
            Json::Array(_) | Json::Object(_) => self.scalars.cast(Term::quoted(&value.to_string()), Kind::Json),
        }
    }

    pub(super) fn interval(&mut self, interval: &ast::Interval) -> Result<Term> {
        let refused = || unsupported(interval, "write INTERVAL '1.5 hours', or n * INTERVAL '1 hour'");
        #[rustfmt::skip]
        let ast::Interval {
            value, leading_field, leading_precision: None, last_field: None, fractional_seconds_precision: None,
        } = interval else {
            return Err(refused());
        };
        let text = match (self.expr_as(value, Kind::Text)?.as_text(), leading_field) {
            (Some(text), None) => text.to_owned(),
            // With any other unit, PostgreSQL would drop the fraction.
            (Some(count), Some(unit))
                if count.parse::<i64>().is_ok() || *unit == ast::DateTimeField::Second || self.scalars.is_legacy() =>
            {
                format!("{count} {unit}")
            }
            _ => return Err(refused()),
        };
        self.scalars.cast(Term::quoted(&text), Kind::Interval)
    }
}

pub(super) fn cast(scalars: Scalars, term: Term, to: &Type) -> Result<Term> {
    if let Some(cast) = legacy::cast(scalars, &term, to, cast)? {
        return Ok(cast);
    }
    let plain = |kind| scalars.cast(term.clone(), kind);
    let narrow = |bits| scalars.call("with bits", [plain(Kind::Int)?, Term::int(bits)]);
    match to {
        Type::Bool | Type::Boolean => plain(Kind::Bool),
        Type::TinyInt(None) => narrow(8),
        Type::SmallInt(None) | Type::Int2(None) => narrow(16),
        Type::Int(None) | Type::Integer(None) | Type::Int4(None) => narrow(32),
        Type::BigInt(None) | Type::Int8(None) => plain(Kind::BigInt),
        Type::Double(Digits::None) | Type::Float(Digits::None) | Type::DoublePrecision | Type::Float8 => {
            plain(Kind::Float)
        }
        Type::Real | Type::Float4 => scalars.call("as real", [plain(Kind::Float)?]),
        Type::Numeric(digits) | Type::Decimal(digits) => {
            let mut exact = plain(Kind::Numeric)?.in_form(Form::Decimal);
            exact.style.rounds_to_even = false;
            let (precision, scale) = match *digits {
                Digits::None => return Ok(exact),
                Digits::Precision(precision) => (precision, 0),
                Digits::PrecisionAndScale(precision, scale) => (precision, scale.clamp(-1_000, 1_000)),
            };
            let rounded = scalars.call("round", [exact, Term::int(scale)])?;
            scalars.call("with digits", [rounded, Term::int(precision.min(1_000) as i64 - scale)])
        }
        Type::Text | Type::String(None) | Type::Varchar(None) | Type::CharacterVarying(None) => plain(Kind::Text),
        Type::Varchar(Some(ast::CharacterLength::IntegerLength { length, unit: None })) => {
            scalars.call("left", [plain(Kind::Text)?, Term::int((*length).try_into().unwrap_or(i64::MAX))])
        }
        Type::Bytea => plain(Kind::Bytes),
        Type::Date => plain(Kind::Date),
        Type::Time(None, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => plain(Kind::Time),
        Type::Timestamp(digits, zone) => {
            let has_zone = matches!(zone, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone);
            let time = plain(if has_zone { Kind::Instant } else { Kind::Local })?.in_form(Form::Plain);
            let Some(digits @ ..6) = *digits else { return Ok(time) };
            // A local time is rounded as if it were an instant in UTC.
            let arguments = [Term::new(time.expr.clone(), Kind::Instant), Term::int(10_i64.pow(6 - digits as u32))];
            Ok(time.with(scalars.call("round time", arguments)?.expr))
        }
        Type::Interval { fields: None, precision: None } => plain(Kind::Interval),
        Type::Array(ast::ArrayElemTypeDef::SquareBracket(element, _)) => {
            cast_to_array(scalars, term, &|one| cast(scalars, one, element))
        }
        Type::JSONB => plain(Kind::Json),
        Type::JSON => Err(unsupported(to, "write JSONB")),
        Type::Char(_) | Type::Character(_) => Err(unsupported(to, "write TEXT, or rpad(x, n) for a fixed width")),
        _ => Err(unsupported(to, SEE_MANUAL)),
    }
}
