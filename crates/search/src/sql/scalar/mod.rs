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

use super::environment::Environment;
use super::refusal::{SEE_MANUAL, refusal, refuse};
use super::term::{Form, Kind, SCALE, Style, Term};
use datafusion::arrow::array::timezone::Tz;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{Expr, lit};
use model::sql::Dialect;

pub(super) use array::NO_ARRAY;
pub(super) use interval::Span;
pub(super) use kernel::{Kernel, Overload};
pub(super) use text::KEYWORDS;

/// The text functions that PostgreSQL also defines for `bytea`. Casting bytes to text first would give another result.
const BY_POSITION: [&str; 8] = ["btrim", "length", "ltrim", "overlay", "rtrim", "strpos", "substr", "substring"];

pub(super) fn overloads() -> impl Iterator<Item = &'static Overload> {
    let values = [text::OVERLOADS, pattern::OVERLOADS, numeric::OVERLOADS, time::OVERLOADS, interval::OVERLOADS];
    values.into_iter().chain([json::OVERLOADS, array::OVERLOADS, series::OVERLOADS]).flatten()
}

/// Builds calls for a query's dialect and zone.
#[derive(Clone, Copy)]
pub(super) struct Scalars {
    pub(super) dialect: Dialect,
    pub(super) zone: Tz,
    /// Whether an error gives null.
    pub(super) is_lenient: bool,
}

impl Scalars {
    pub(super) fn of(environment: &Environment<'_>) -> Self {
        Self { dialect: environment.dialect, zone: environment.zone, is_lenient: false }
    }

    pub(super) fn is_legacy(self) -> bool {
        self.dialect == Dialect::Legacy
    }

    /// Returns the builder for syntax that has PostgreSQL's semantics in both dialects.
    pub(super) fn postgresql(self) -> Self {
        Self { dialect: Dialect::Postgresql, ..self }
    }

    /// Of two overloads that fit equally well, the first one counts.
    fn overloads(self) -> impl Iterator<Item = &'static Overload> {
        legacy::OVERLOADS.iter().filter(move |_| self.is_legacy()).chain(overloads()).chain(catalog::OVERLOADS)
    }

    pub(super) fn call(self, name: &str, arguments: impl Into<Vec<Term>>) -> Result<Term> {
        if self.is_legacy() { self.call_legacy(name, arguments.into()) } else { self.resolve(name, &arguments.into()) }
    }

    /// Calls the overload to whose parameters the arguments convert at the least cost.
    fn resolve(self, name: &str, arguments: &[Term]) -> Result<Term> {
        let named = || self.overloads().filter(|one| one.names.contains(&name));
        let kinds: Vec<Kind> = arguments.iter().map(|one| one.kind).collect();
        let mut fitting: Vec<_> = named().filter_map(|one| Some((call_cost(&kinds, one)?, one))).collect();
        fitting.sort_by_key(|(cost, _)| *cost);
        let mut first_error = None;
        // A quoted constant may fit only a later one, as in `at - '1 day'`.
        for (_, overload) in fitting {
            let converted = arguments.iter().zip(overload.parameters).map(|(one, kind)| self.cast(one.clone(), *kind));
            match converted.collect() {
                Ok(converted) => return Ok(self.apply(overload, converted, &kinds)),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        let list = |kinds: &[Kind]| kinds.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(", ");
        let offered = overloads().filter(|one| one.names.contains(&name));
        let offered: Vec<String> = offered.map(|one| format!("({})", list(one.parameters))).collect();
        Err(first_error.unwrap_or_else(|| match offered.len() {
            0 => refusal(format!("there is no function or operator '{name}': {}", instead_of(name))),
            1..=4 => refusal(format!("{name} takes {}, not ({})", offered.join(" or "), list(&kinds))),
            _ => refusal(format!("{name} does not take ({}): convert a value with CAST", list(&kinds))),
        }))
    }

    fn apply(self, overload: &'static Overload, arguments: Vec<Term>, given: &[Kind]) -> Term {
        let is_small = overload.result == Kind::BigInt && given.iter().all(|kind| *kind <= Kind::Int);
        let kind = if is_small { Kind::Int } else { overload.result };
        let style = style_of(overload, &arguments);
        Term { expr: self.kernel(overload).call(arguments.into_iter().map(|one| one.expr).collect()), kind, style }
    }

    fn kernel(self, overload: &'static Overload) -> Kernel {
        Kernel::new(overload, self.dialect, self.zone, self.is_lenient)
    }

    pub(super) fn cast(self, term: Term, kind: Kind) -> Result<Term> {
        let from = if matches!(term.kind, Kind::Unknown | Kind::Json) { Kind::Text } else { widened(term.kind) };
        if term.kind == kind || from == widened(kind) {
            return Ok(if kind == Kind::Text { Term::new(term.expr, kind) } else { Term { kind, ..term } });
        } else if term.is_null() {
            return Ok(Term::null(kind));
        } else if let (Kind::Float, Some(Ok(number))) = (kind, term.as_text().map(str::parse::<f64>))
            && number.is_infinite()
        {
            return Ok(Term::new(lit(number), kind));
        } else if kind == Kind::Text && term.style.rounds_to_even {
            return self.cast(self.cast(term, Kind::Float)?, kind);
        } else if let (Kind::Numeric, Kind::Text, Some(scale)) = (from, kind, term.style.scale) {
            return self.call("as text", [term, Term::int(scale.into())]);
        } else if self.is_legacy() && (term.kind, term.style.form, kind) == (Kind::Interval, Form::Duration, Kind::Text)
        {
            let digits = Term::int(if term.style.has_nanos { 9 } else { 3 });
            return self.call("as duration", [term, digits]);
        } else if widened(kind) == Kind::BigInt && term.style.rounds_to_even {
            return self.cast(Term::new(self.call("round to even", [term])?.expr, Kind::Numeric), kind);
        } else if let (Form::Parameter, Kind::Local | Kind::Instant, Some(text)) =
            (term.style.form, kind, term.as_text())
        {
            return self.cast(Term::quoted(&time::as_stored(text)), kind);
        }
        let is_wanted =
            |one: &&Overload| one.names == ["::"] && one.parameters == [from] && one.result == widened(kind);
        let Some(overload) = self.overloads().find(is_wanted) else {
            return match (from, kind) {
                (Kind::Bool | Kind::Instant | Kind::Interval, Kind::Numeric | Kind::Float) => {
                    self.cast(self.cast(term, Kind::BigInt)?, kind)
                }
                (Kind::Numeric, Kind::Bool) => self.cast(self.cast(term, Kind::Float)?, kind),
                (_, Kind::Bool) => refuse!("{} is not a condition: compare it with a value", term.kind.name()),
                (Kind::BigInt, Kind::Local | Kind::Instant)
                    if term.style.form == Form::Parameter && term.as_int().is_some_and(time::may_be_millis) =>
                {
                    refuse!(
                        "a number may be milliseconds: write to_timestamp_millis(x), or to_timestamp(x) for seconds"
                    )
                }
                (Kind::BigInt, Kind::Local | Kind::Instant) => self.cast(self.call("to_timestamp", [term])?, kind),
                _ => refuse!("{} cannot be converted to {}: {SEE_MANUAL}", term.kind.name(), kind.name()),
            };
        };
        if let (Kind::Unknown, Some(text)) = (term.kind, term.as_text())
            && let Some(Err(why)) = self.kernel(overload).fold(std::slice::from_ref(&term.expr))
        {
            refuse!("'{text:.80}' as {}: {why}", kind.name());
        }
        let term = vec![term];
        Ok(Term { kind, ..self.in_zone_of(&term).apply(overload, term, &[]) })
    }

    /// Converts values that are compared with each other. A text takes the type of the others.
    pub(super) fn comparable(self, terms: Vec<Term>) -> Result<Vec<Term>> {
        let terms = self.exact_beside_decimals(terms, |one| one.expr.as_literal().is_some())?;
        let there = self.in_zone_of(&terms);
        let kind = common(terms.iter().map(|one| one.kind).filter(|kind| *kind != Kind::Text))?;
        let is_json = kind == Kind::Text && terms.iter().any(|one| one.style.form == Form::Json);
        terms
            .into_iter()
            .map(|one| there.cast(one, kind).map(|one| if is_json { one.in_form(Form::Json) } else { one }))
            .collect()
    }

    /// Converts alternatives, such as the branches of `CASE`, to one type. If there is a text among them, all become
    /// texts.
    pub(super) fn alike(self, terms: Vec<Term>) -> Result<Vec<Term>> {
        let terms = self.exact_beside_decimals(terms, |_| true)?;
        let kinds = || terms.iter().map(|one| one.kind);
        if terms.iter().all(|one| one.kind == Kind::Unknown) {
            return Ok(terms);
        }
        let kind = if kinds().any(|kind| kind == Kind::Text) { Kind::Text } else { common(kinds())? };
        let convert = |kind| terms.iter().map(|one| self.cast(one.clone(), kind)).collect::<Result<Vec<_>>>();
        let kept = terms
            .iter()
            .find(|one| one.kind == kind && matches!(one.style.form, Form::Decimal | Form::Json))
            .map(|one| one.style.form);
        // A label such as 'total' makes texts of numbers. A number that is out of range does not.
        let mut numbers = terms.iter().filter_map(|one| one.as_text()?.parse().ok());
        let has_label = kind.is_number() && numbers.all(f64::is_finite);
        let terms = convert(kind).or_else(|error| if has_label { convert(Kind::Text) } else { Err(error) })?;
        let mut style = Style::inherited(kind, &terms);
        style.form = kept.unwrap_or(style.form);
        Ok(terms.into_iter().map(|one| Term { style, ..one }).collect())
    }

    /// Converts a timestamp to an instant in the timestamp's own zone, and returns the builder for that zone.
    pub(super) fn moment(self, term: Term) -> Result<(Term, Self)> {
        let there = Self { zone: term.style.zone.unwrap_or(self.zone), ..self };
        Ok((there.cast(undo_reading(term), Kind::Instant)?, there))
    }

    /// Returns the expression by which the engine tells whether two values are equal.
    pub(super) fn key(self, term: Term) -> Result<Term> {
        match (term.kind, term.style.form) {
            (Kind::Interval, _) => self.call("length of", [term]),
            (Kind::Text, Form::Json) => self.call("as canonical", [term]),
            // Equal values of these types can have different texts.
            (Kind::Array, _) if matches!(term.element(), Kind::Numeric | Kind::Interval) => {
                refuse!("arrays of numerics and of intervals are not compared: compare x::text, or their elements")
            }
            _ => Ok(term),
        }
    }

    /// Returns the expression by which the engine sorts values.
    pub(super) fn sort_key(self, term: Term) -> Result<Term> {
        if term.kind == Kind::Json {
            refuse!("members of lists and maps have no order: take them with ->>, and CAST them to their type");
        } else if term.kind == Kind::Array {
            refuse!("arrays have no order: write x[1], or array_to_string(x, ',')");
        }
        self.key(term)
    }

    /// Returns the text that PostgreSQL sends for a value. Unlike a cast, it writes booleans as `t` and `f`.
    pub(super) fn output(self, term: Term) -> Result<Term> {
        let scalars = self.postgresql();
        match term.postgresql_kind() {
            Kind::Bool => scalars.call("left", [scalars.cast(term, Kind::Text)?, Term::int(1)]),
            Kind::Json => scalars.cast(scalars.key(term)?, Kind::Text),
            _ => scalars.cast(term, Kind::Text),
        }
    }

    /// Returns the value of a text from [`Self::output`].
    pub(super) fn input(self, text: Expr, kind: Kind) -> Result<Term> {
        let value = self.postgresql().cast(Term::new(text, Kind::Text), kind)?;
        Ok(if kind == Kind::Numeric { value.in_form(Form::Decimal) } else { value })
    }
}

/// Undoes a conversion from an instant to local time, which is ambiguous in the hour that daylight saving time repeats.
pub(super) fn undo_reading(term: Term) -> Term {
    match Kernel::called(&term.expr) {
        Some((Overload { parameters: [.., Kind::Instant], result: Kind::Local, .. }, [zone @ .., moment]))
            if zone.is_empty() || term.style.zone.is_some() =>
        {
            Term { kind: Kind::Instant, ..term.with(moment.clone()) }
        }
        _ => term,
    }
}

fn widened(kind: Kind) -> Kind {
    if kind == Kind::Int { Kind::BigInt } else { kind }
}

fn common(kinds: impl Iterator<Item = Kind>) -> Result<Kind> {
    let mut known = kinds.filter(|kind| *kind != Kind::Unknown);
    let first = known.next().unwrap_or(Kind::Text);
    known.try_fold(first, |a, b| {
        if a != b && !(a.is_number() && b.is_number()) && !(a.is_point_in_time() && b.is_point_in_time()) {
            let instead = match (a.min(b).is_number(), a.max(b)) {
                (true, Kind::Interval) => "write INTERVAL '60 seconds', or n * INTERVAL '1 second'",
                (true, Kind::Date | Kind::Local | Kind::Instant) => {
                    "write to_timestamp_millis(x) for a time in milliseconds"
                }
                _ => "convert one with CAST",
            };
            refuse!("{} and {} do not go together: {instead}", a.name(), b.name());
        }
        Ok(a.max(b))
    })
}

/// Returns the cost of converting the arguments, or `None` if they do not fit. Costs up to 3 rank conversions as
/// PostgreSQL does. Higher ones are conversions for which it demands a cast.
fn call_cost(kinds: &[Kind], overload: &Overload) -> Option<u32> {
    use Kind::{BigInt, Date, Float, Instant, Interval, Json, Local, Numeric, Text, Unknown};
    let is_function = overload.names[0].starts_with(char::is_alphabetic);
    let cost = |(from, to): (&Kind, &Kind)| match (widened(*from), *to) {
        (from, to) if from == to => Some(0),
        (Unknown, to) if !is_function && to != Json && kinds.iter().any(|kind| widened(*kind) == to) => Some(0),
        (Unknown, Text) | (Text, Json) => Some(1),
        // `day - '7'` means days, where an interval would count seconds.
        (Unknown, BigInt) if kinds.contains(&Date) => Some(1),
        // PostgreSQL has `to_char` for whole numbers too, and a quoted constant is a time there.
        (BigInt, Numeric) | (Unknown, Instant) if overload.names[0] == "to_char" => Some(1),
        (Unknown, Float | Instant | Interval) | (BigInt | Numeric, Float) | (Date | Local, Instant) => Some(2),
        (Unknown, _) | (BigInt, Numeric) | (Date, Local) => Some(3),
        (Float, Numeric) | (Numeric, BigInt) | (Text, Instant) if is_function => Some(10),
        (Text, Interval | BigInt) if is_function => Some(20),
        (Kind::Bytes, Text) if BY_POSITION.contains(&overload.names[0]) => None,
        (from, Text) if from < Json && (is_function || overload.names == ["||"]) => Some(30),
        _ => None,
    };
    (kinds.len() == overload.parameters.len()).then(|| kinds.iter().zip(overload.parameters).map(cost).sum())?
}

fn style_of(overload: &Overload, arguments: &[Term]) -> Style {
    let style = Style::inherited(overload.result, arguments);
    let scaled = |scale: Option<i64>| Style { scale: scale.map(|scale| scale.clamp(0, SCALE.into()) as u8), ..style };
    let in_form = |form| Style { form, ..style };
    match (overload.result, overload.names[0], arguments) {
        (Kind::Numeric, "*", [a, b]) => scaled(a.style.scale.zip(b.style.scale).map(|(a, b)| i64::from(a + b))),
        (Kind::Numeric, "/", _) => scaled(None),
        (Kind::Numeric, "sqrt" | "power", _) => Style { form: Form::Float, ..scaled(None) },
        (Kind::Numeric, "sign", _) => Style { form: Form::Float, ..scaled(Some(0)) },
        (Kind::Numeric, "round" | "trunc", [_, digits]) => Style { rounds_to_even: false, ..scaled(digits.as_int()) },
        (Kind::Numeric, "trunc" | "ceil" | "floor", _) if style.form == Form::Plain => {
            Style { form: Form::Float, ..scaled(Some(0)) }
        }
        (Kind::Numeric, "round" | "round to even" | "trunc" | "ceil" | "floor", _) => scaled(Some(0)),
        (Kind::Numeric, "extract", [part, of]) => match part.as_text().map(interval::unit).as_deref() {
            Some("epoch") => Style { form: Form::Float, ..scaled(Some(if of.kind == Kind::Date { 0 } else { 6 })) },
            Some("second") => scaled(Some(6)),
            Some("millisecond") => scaled(Some(3)),
            other => scaled(other.map(|_| 0)),
        },
        (Kind::Numeric, "::", [from]) => match from.kind {
            Kind::Int | Kind::BigInt => scaled(Some(0)),
            Kind::Float => in_form(Form::Float),
            _ => scaled(from.as_text().and_then(written_scale)),
        },
        (Kind::Interval, "-", [a, _]) if a.kind.is_point_in_time() => in_form(Form::Duration),
        (Kind::Local, "timezone", [name, _]) => {
            Style { zone: name.as_text().and_then(|name| time::named_zone(name).ok()), ..style }
        }
        (Kind::Local, "+" | "-" | "::", _) if arguments.iter().all(is_whole_days) => in_form(Form::Date),
        (Kind::Texts, "unnest", [list]) => Style { element: list.style.element, ..style },
        (Kind::Texts, "generate_series", [first, ..]) => Style { element: Some(first.kind), ..style },
        (Kind::Texts, "generate_subscripts", _) => Style { element: Some(Kind::Int), ..style },
        (Kind::Local, ..) => in_form(Form::Plain),
        _ => style,
    }
}

/// Returns the number of digits after the point with which a number is written.
pub(super) fn written_scale(text: &str) -> Option<i64> {
    Some(text.trim().parse::<bigdecimal::BigDecimal>().ok()?.fractional_digit_count())
}

fn is_whole_days(term: &Term) -> bool {
    term.kind == Kind::Date || term.style.form == Form::Date || as_span(term).is_some_and(|span| span.micros == 0)
}

pub(super) fn as_span(term: &Term) -> Option<Span> {
    let Expr::Literal(ScalarValue::Decimal256(packed, _, 0), _) = term.expr else { return None };
    packed.map(Span::unpack)
}

fn instead_of(function: &str) -> &'static str {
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
