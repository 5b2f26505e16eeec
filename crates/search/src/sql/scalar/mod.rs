//! Functions, operators and casts with PostgreSQL's semantics. Every conversion between types is decided here.

mod array;
mod catalog;
mod interval;
mod json;
mod kernel;
mod legacy;
mod legacy_calls;
mod number_pattern;
mod numeric;
mod pattern;
mod regex;
mod series;
mod text;
mod time;
mod time_pattern;
mod values;

use super::environment::QueryEnvironment;
use super::refusal::{SEE_MANUAL, refusal, refuse};
use super::term::{NUMERIC_SCALE, OutputForm, SqlType, Term, ValueStyle};
use datafusion::arrow::array::timezone::Tz;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{Expr, lit};
use model::sql::Dialect;

pub(super) use array::INVALID_ARRAY;
pub(super) use interval::IntervalValue;
pub(super) use kernel::{Kernel, Overload};
pub(super) use text::KEYWORDS;

/// The text functions that PostgreSQL also defines for `bytea`. Casting bytes to text first would give another result.
const POSITIONAL_FUNCTIONS: [&str; 8] =
    ["btrim", "length", "ltrim", "overlay", "rtrim", "strpos", "substr", "substring"];

pub(super) fn standard_overloads() -> impl Iterator<Item = &'static Overload> {
    let values = [text::OVERLOADS, pattern::OVERLOADS, numeric::OVERLOADS, time::OVERLOADS, interval::OVERLOADS];
    values.into_iter().chain([json::OVERLOADS, array::OVERLOADS, series::OVERLOADS]).flatten()
}

/// Builds calls for a query's dialect and zone.
#[derive(Clone, Copy)]
pub(super) struct ScalarBuilder {
    pub(super) dialect: Dialect,
    pub(super) zone: Tz,
    /// Whether an error gives null.
    pub(super) is_lenient: bool,
}

impl ScalarBuilder {
    pub(super) fn new(environment: &QueryEnvironment<'_>) -> Self {
        Self { dialect: environment.dialect, zone: environment.zone, is_lenient: false }
    }

    pub(super) fn is_legacy(self) -> bool {
        self.dialect == Dialect::Legacy
    }

    /// Returns the builder for syntax that has PostgreSQL's semantics in both dialects.
    pub(super) fn with_postgresql_dialect(self) -> Self {
        Self { dialect: Dialect::Postgresql, ..self }
    }

    /// Of two overloads that fit equally well, the first one counts.
    fn overloads(self) -> impl Iterator<Item = &'static Overload> {
        legacy::OVERLOADS.iter().filter(move |_| self.is_legacy()).chain(standard_overloads()).chain(catalog::OVERLOADS)
    }

    pub(super) fn call(self, name: &str, arguments: impl Into<Vec<Term>>) -> Result<Term> {
        if self.is_legacy() {
            self.call_legacy(name, arguments.into())
        } else {
            self.resolve_overload(name, &arguments.into())
        }
    }

    /// Calls the overload to whose parameters the arguments convert at the least cost.
    fn resolve_overload(self, name: &str, arguments: &[Term]) -> Result<Term> {
        let candidates = || self.overloads().filter(|candidate| candidate.names.contains(&name));
        let kinds: Vec<SqlType> = arguments.iter().map(|candidate| candidate.kind).collect();
        let mut viable: Vec<_> =
            candidates().filter_map(|candidate| Some((call_cost(&kinds, candidate)?, candidate))).collect();
        viable.sort_by_key(|(cost, _)| *cost);
        let mut first_error = None;
        // A quoted constant may convert only for a later overload, as in `at - '1 day'`.
        for (_, overload) in viable {
            let converted =
                arguments.iter().zip(overload.parameters).map(|(candidate, kind)| self.cast(candidate.clone(), *kind));
            match converted.collect() {
                Ok(converted) => return Ok(self.apply(overload, converted, &kinds)),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        let format_types = |kinds: &[SqlType]| kinds.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(", ");
        let signatures = standard_overloads().filter(|candidate| candidate.names.contains(&name));
        let signatures: Vec<String> =
            signatures.map(|candidate| format!("({})", format_types(candidate.parameters))).collect();
        Err(first_error.unwrap_or_else(|| match signatures.len() {
            0 => refusal(format!("there is no function or operator '{name}': {}", alternative_for(name))),
            1..=4 => refusal(format!("{name} takes {}, not ({})", signatures.join(" or "), format_types(&kinds))),
            _ => refusal(format!("{name} does not take ({}): convert a value with CAST", format_types(&kinds))),
        }))
    }

    fn apply(self, overload: &'static Overload, arguments: Vec<Term>, argument_kinds: &[SqlType]) -> Term {
        let is_int = overload.result == SqlType::BigInt && argument_kinds.iter().all(|kind| *kind <= SqlType::Int);
        let kind = if is_int { SqlType::Int } else { overload.result };
        let style = result_style(overload, &arguments);
        Term { expr: self.kernel(overload).call(arguments.into_iter().map(|term| term.expr).collect()), kind, style }
    }

    fn kernel(self, overload: &'static Overload) -> Kernel {
        Kernel::new(overload, self.dialect, self.zone, self.is_lenient)
    }

    pub(super) fn cast(self, term: Term, kind: SqlType) -> Result<Term> {
        let from =
            if matches!(term.kind, SqlType::Unknown | SqlType::Json) { SqlType::Text } else { widen_int(term.kind) };
        if term.kind == kind || from == widen_int(kind) {
            return Ok(if kind == SqlType::Text { Term::new(term.expr, kind) } else { Term { kind, ..term } });
        } else if term.is_null() {
            return Ok(Term::null(kind));
        } else if let (SqlType::Float, Some(Ok(number))) = (kind, term.as_text().map(str::parse::<f64>))
            && number.is_infinite()
        {
            return Ok(Term::new(lit(number), kind));
        } else if kind == SqlType::Text && term.style.rounds_to_even {
            return self.cast(self.cast(term, SqlType::Float)?, kind);
        } else if let (SqlType::Numeric, SqlType::Text, Some(scale)) = (from, kind, term.style.scale) {
            return self.call("as text", [term, Term::int(scale.into())]);
        } else if self.is_legacy()
            && (term.kind, term.style.form, kind) == (SqlType::Interval, OutputForm::Duration, SqlType::Text)
        {
            let digits = Term::int(if term.style.has_nanos { 9 } else { 3 });
            return self.call("as duration", [term, digits]);
        } else if widen_int(kind) == SqlType::BigInt && term.style.rounds_to_even {
            return self.cast(Term::new(self.call("round to even", [term])?.expr, SqlType::Numeric), kind);
        } else if let (OutputForm::Parameter, SqlType::Local | SqlType::Instant, Some(text)) =
            (term.style.form, kind, term.as_text())
        {
            return self.cast(Term::untyped_literal(&time::truncate_to_millis(text)), kind);
        }
        let is_matching_cast = |candidate: &&Overload| {
            candidate.names == ["::"] && candidate.parameters == [from] && candidate.result == widen_int(kind)
        };
        let Some(overload) = self.overloads().find(is_matching_cast) else {
            return match (from, kind) {
                (SqlType::Bool | SqlType::Instant | SqlType::Interval, SqlType::Numeric | SqlType::Float) => {
                    self.cast(self.cast(term, SqlType::BigInt)?, kind)
                }
                (SqlType::Numeric, SqlType::Bool) => self.cast(self.cast(term, SqlType::Float)?, kind),
                (_, SqlType::Bool) => refuse!("{} is not a condition: compare it with a value", term.kind.name()),
                (SqlType::BigInt, SqlType::Local | SqlType::Instant)
                    if term.style.form == OutputForm::Parameter && term.as_int().is_some_and(time::may_be_millis) =>
                {
                    refuse!(
                        "a number may be milliseconds: write to_timestamp_millis(x), or to_timestamp(x) for seconds"
                    )
                }
                (SqlType::BigInt, SqlType::Local | SqlType::Instant) => {
                    self.cast(self.call("to_timestamp", [term])?, kind)
                }
                _ => refuse!("{} cannot be converted to {}: {SEE_MANUAL}", term.kind.name(), kind.name()),
            };
        };
        if let (SqlType::Unknown, Some(text)) = (term.kind, term.as_text())
            && let Some(Err(reason)) = self.kernel(overload).fold_constants(std::slice::from_ref(&term.expr))
        {
            refuse!("'{text:.80}' as {}: {reason}", kind.name());
        }
        let term = vec![term];
        Ok(Term { kind, ..self.in_zone_of(&term).apply(overload, term, &[]) })
    }

    /// Converts values that are compared with each other. A text takes the type of the others.
    pub(super) fn coerce_for_comparison(self, terms: Vec<Term>) -> Result<Vec<Term>> {
        let terms = self.promote_floats_to_decimals(terms, |term| term.expr.as_literal().is_some())?;
        let zoned = self.in_zone_of(&terms);
        let kind = common_type(terms.iter().map(|term| term.kind).filter(|kind| *kind != SqlType::Text))?;
        let is_json = kind == SqlType::Text && terms.iter().any(|term| term.style.form == OutputForm::Json);
        terms
            .into_iter()
            .map(|term| {
                zoned.cast(term, kind).map(|term| if is_json { term.with_form(OutputForm::Json) } else { term })
            })
            .collect()
    }

    /// Converts alternatives, such as the branches of `CASE`, to one type. If there is a text among them, all become
    /// texts.
    pub(super) fn coerce_to_common_type(self, terms: Vec<Term>) -> Result<Vec<Term>> {
        let terms = self.promote_floats_to_decimals(terms, |_| true)?;
        let kinds = || terms.iter().map(|term| term.kind);
        if terms.iter().all(|term| term.kind == SqlType::Unknown) {
            return Ok(terms);
        }
        let kind = if kinds().any(|kind| kind == SqlType::Text) { SqlType::Text } else { common_type(kinds())? };
        let convert = |kind| terms.iter().map(|term| self.cast(term.clone(), kind)).collect::<Result<Vec<_>>>();
        let preserved_form = terms
            .iter()
            .find(|term| term.kind == kind && matches!(term.style.form, OutputForm::Decimal | OutputForm::Json))
            .map(|term| term.style.form);
        // If numbers are mixed with a label such as 'total', all become texts. A number that is out of range is an
        // error instead.
        let mut numbers = terms.iter().filter_map(|term| term.as_text()?.parse().ok());
        let may_fall_back_to_text = kind.is_number() && numbers.all(f64::is_finite);
        let terms =
            convert(kind).or_else(|error| if may_fall_back_to_text { convert(SqlType::Text) } else { Err(error) })?;
        let mut style = ValueStyle::from_operands(kind, &terms);
        style.form = preserved_form.unwrap_or(style.form);
        Ok(terms.into_iter().map(|term| Term { style, ..term }).collect())
    }

    /// Converts a timestamp to an instant in the timestamp's own zone, and returns the builder for that zone.
    pub(super) fn instant_and_zone(self, term: Term) -> Result<(Term, Self)> {
        let zoned = Self { zone: term.style.zone.unwrap_or(self.zone), ..self };
        Ok((zoned.cast(undo_local_cast(term), SqlType::Instant)?, zoned))
    }

    /// Returns the expression by which the engine tells whether two values are equal.
    pub(super) fn equality_key(self, term: Term) -> Result<Term> {
        match (term.kind, term.style.form) {
            (SqlType::Interval, _) => self.call("length of", [term]),
            (SqlType::Text, OutputForm::Json) => self.call("as canonical", [term]),
            // Equal values of these types can have different texts.
            (SqlType::Array, _) if matches!(term.element_kind(), SqlType::Numeric | SqlType::Interval) => {
                refuse!("arrays of numerics and of intervals are not compared: compare x::text, or their elements")
            }
            _ => Ok(term),
        }
    }

    /// Returns the expression by which the engine sorts values.
    pub(super) fn sort_key(self, term: Term) -> Result<Term> {
        if term.kind == SqlType::Json {
            refuse!("members of lists and maps have no order: take them with ->>, and CAST them to their type");
        } else if term.kind == SqlType::Array {
            refuse!("arrays have no order: write x[1], or array_to_string(x, ',')");
        }
        self.equality_key(term)
    }

    /// Returns the text that PostgreSQL sends for a value. Unlike a cast, it writes booleans as `t` and `f`.
    pub(super) fn output_text(self, term: Term) -> Result<Term> {
        let scalars = self.with_postgresql_dialect();
        match term.postgresql_kind() {
            SqlType::Bool => scalars.call("left", [scalars.cast(term, SqlType::Text)?, Term::int(1)]),
            SqlType::Json => scalars.cast(scalars.equality_key(term)?, SqlType::Text),
            _ => scalars.cast(term, SqlType::Text),
        }
    }

    /// Returns the value of a text from [`Self::output_text`].
    pub(super) fn input_text(self, text: Expr, kind: SqlType) -> Result<Term> {
        let value = self.with_postgresql_dialect().cast(Term::new(text, SqlType::Text), kind)?;
        Ok(if kind == SqlType::Numeric { value.with_form(OutputForm::Decimal) } else { value })
    }
}

/// Undoes a conversion from an instant to local time, which is ambiguous in the hour that daylight saving time repeats.
pub(super) fn undo_local_cast(term: Term) -> Term {
    match Kernel::match_call(&term.expr) {
        Some((Overload { parameters: [.., SqlType::Instant], result: SqlType::Local, .. }, [zone @ .., instant]))
            if zone.is_empty() || term.style.zone.is_some() =>
        {
            Term { kind: SqlType::Instant, ..term.with_expr(instant.clone()) }
        }
        _ => term,
    }
}

fn widen_int(kind: SqlType) -> SqlType {
    if kind == SqlType::Int { SqlType::BigInt } else { kind }
}

fn common_type(kinds: impl Iterator<Item = SqlType>) -> Result<SqlType> {
    let mut typed = kinds.filter(|kind| *kind != SqlType::Unknown);
    let first = typed.next().unwrap_or(SqlType::Text);
    typed.try_fold(first, |a, b| {
        if a != b && !(a.is_number() && b.is_number()) && !(a.is_point_in_time() && b.is_point_in_time()) {
            let advice = match (a.min(b).is_number(), a.max(b)) {
                (true, SqlType::Interval) => "write INTERVAL '60 seconds', or n * INTERVAL '1 second'",
                (true, SqlType::Date | SqlType::Local | SqlType::Instant) => {
                    "write to_timestamp_millis(x) for a time in milliseconds"
                }
                _ => "convert one with CAST",
            };
            refuse!("{} and {} do not go together: {advice}", a.name(), b.name());
        }
        Ok(a.max(b))
    })
}

/// Returns the cost of converting the arguments, or `None` if they do not fit. Costs up to 3 rank conversions as
/// PostgreSQL does. Higher ones are conversions for which it demands a cast.
fn call_cost(kinds: &[SqlType], overload: &Overload) -> Option<u32> {
    use SqlType::{BigInt, Date, Float, Instant, Interval, Json, Local, Numeric, Text, Unknown};
    let is_function = overload.names[0].starts_with(char::is_alphabetic);
    let cost = |(from, to): (&SqlType, &SqlType)| match (widen_int(*from), *to) {
        (from, to) if from == to => Some(0),
        (Unknown, to) if !is_function && to != Json && kinds.iter().any(|kind| widen_int(*kind) == to) => Some(0),
        (Unknown, Text) | (Text, Json) => Some(1),
        // `day - '7'` means days, where an interval would count seconds.
        (Unknown, BigInt) if kinds.contains(&Date) => Some(1),
        // PostgreSQL has `to_char` for whole numbers too, and a quoted constant is a time there.
        (BigInt, Numeric) | (Unknown, Instant) if overload.names[0] == "to_char" => Some(1),
        (Unknown, Float | Instant | Interval) | (BigInt | Numeric, Float) | (Date | Local, Instant) => Some(2),
        (Unknown, _) | (BigInt, Numeric) | (Date, Local) => Some(3),
        (Float, Numeric) | (Numeric, BigInt) | (Text, Instant) if is_function => Some(10),
        (Text, Interval | BigInt) if is_function => Some(20),
        (SqlType::Bytes, Text) if POSITIONAL_FUNCTIONS.contains(&overload.names[0]) => None,
        (from, Text) if from < Json && (is_function || overload.names == ["||"]) => Some(30),
        _ => None,
    };
    (kinds.len() == overload.parameters.len()).then(|| kinds.iter().zip(overload.parameters).map(cost).sum())?
}

fn result_style(overload: &Overload, arguments: &[Term]) -> ValueStyle {
    let style = ValueStyle::from_operands(overload.result, arguments);
    let with_scale = |scale: Option<i64>| ValueStyle {
        scale: scale.map(|scale| scale.clamp(0, NUMERIC_SCALE.into()) as u8),
        ..style
    };
    let with_form = |form| ValueStyle { form, ..style };
    match (overload.result, overload.names[0], arguments) {
        (SqlType::Numeric, "*", [a, b]) => with_scale(a.style.scale.zip(b.style.scale).map(|(a, b)| i64::from(a + b))),
        (SqlType::Numeric, "/", _) => with_scale(None),
        (SqlType::Numeric, "sqrt" | "power", _) => ValueStyle { form: OutputForm::Float, ..with_scale(None) },
        (SqlType::Numeric, "sign", _) => ValueStyle { form: OutputForm::Float, ..with_scale(Some(0)) },
        (SqlType::Numeric, "round" | "trunc", [_, digits]) => {
            ValueStyle { rounds_to_even: false, ..with_scale(digits.as_int()) }
        }
        (SqlType::Numeric, "trunc" | "ceil" | "floor", _) if style.form == OutputForm::Plain => {
            ValueStyle { form: OutputForm::Float, ..with_scale(Some(0)) }
        }
        (SqlType::Numeric, "round" | "round to even" | "trunc" | "ceil" | "floor", _) => with_scale(Some(0)),
        (SqlType::Numeric, "extract", [part, source]) => {
            match part.as_text().map(interval::canonical_unit).as_deref() {
                Some("epoch") => ValueStyle {
                    form: OutputForm::Float,
                    ..with_scale(Some(if source.kind == SqlType::Date { 0 } else { 6 }))
                },
                Some("second") => with_scale(Some(6)),
                Some("millisecond") => with_scale(Some(3)),
                other => with_scale(other.map(|_| 0)),
            }
        }
        (SqlType::Numeric, "::", [from]) => match from.kind {
            SqlType::Int | SqlType::BigInt => with_scale(Some(0)),
            SqlType::Float => with_form(OutputForm::Float),
            _ => with_scale(from.as_text().and_then(written_scale)),
        },
        (SqlType::Interval, "-", [a, _]) if a.kind.is_point_in_time() => with_form(OutputForm::Duration),
        (SqlType::Local, "timezone", [name, _]) => {
            ValueStyle { zone: name.as_text().and_then(|name| time::parse_zone_name(name).ok()), ..style }
        }
        (SqlType::Local, "+" | "-" | "::", _) if arguments.iter().all(is_whole_days) => with_form(OutputForm::Date),
        (SqlType::Texts, "unnest", [list]) => ValueStyle { element_kind: list.style.element_kind, ..style },
        (SqlType::Texts, "generate_series", [first, ..]) => ValueStyle { element_kind: Some(first.kind), ..style },
        (SqlType::Texts, "generate_subscripts", _) => ValueStyle { element_kind: Some(SqlType::Int), ..style },
        (SqlType::Local, ..) => with_form(OutputForm::Plain),
        _ => style,
    }
}

/// Returns the number of digits after the point with which a number is written.
pub(super) fn written_scale(text: &str) -> Option<i64> {
    Some(text.trim().parse::<bigdecimal::BigDecimal>().ok()?.fractional_digit_count())
}

fn is_whole_days(term: &Term) -> bool {
    term.kind == SqlType::Date
        || term.style.form == OutputForm::Date
        || as_interval(term).is_some_and(|interval| interval.micros == 0)
}

pub(super) fn as_interval(term: &Term) -> Option<IntervalValue> {
    let Expr::Literal(ScalarValue::Decimal256(packed, _, 0), _) = term.expr else { return None };
    packed.map(IntervalValue::unpack)
}

fn alternative_for(function: &str) -> &'static str {
    match function {
        "to_local_time" => "write x::timestamp, or x AT TIME ZONE 'UTC'",
        "group_concat" | "listagg" => "write string_agg(x, ', ' ORDER BY x)",
        "json_agg" | "jsonb_agg" => "write array_agg(x ORDER BY x)",
        "regexp_split_to_table" | "string_to_table" => "write unnest(string_to_array(x, ','))",
        "unaccent" => "write fold(x)",
        "age" | "datediff" | "date_diff" | "timestampdiff" => "write a - b, or extract(epoch FROM a - b) for seconds",
        "make_interval" | "dateadd" | "date_add" => "write x + n * INTERVAL '1 day'",
        "if" | "iif" => "write CASE WHEN … THEN … ELSE … END",
        "year" | "month" | "day" | "hour" => "write extract(year FROM x), or another unit",
        "strftime" => "write to_char(x, 'YYYY-MM-DD')",
        "to_number" => "write x::numeric",
        "regexp_match" | "regexp_substr" => "write substring(x FROM 'pattern')",
        "every" => "write bool_and(x)",
        "mode" => "write GROUP BY x ORDER BY count(*) DESC LIMIT 1",
        "repeat" => "write rpad('', n * length(x), x)",
        "width_bucket" => "write floor(x / width)",
        "justify_hours" | "justify_interval" => "write extract(epoch FROM x), or to_char(x, 'HH24:MI:SS')",
        "array_position" | "array_append" => "write x = ANY (a) to find an element, and a || x to add one",
        "row" => "write (a, b)",
        "#>" | "#>>" | "json_extract" | "jsonb_extract_path_text" => "write x -> 'a' ->> 'b'",
        _ => SEE_MANUAL,
    }
}
