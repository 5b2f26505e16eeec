//! The types and zones of calls in the legacy dialect.
//!
//! The dialect has no local timestamps. Every time is an instant, and its style names the zone in which it is shown.

use super::{ScalarBuilder, interval};
use crate::sql::refusal::refuse;
use crate::sql::term::{NUMERIC_SCALE, OutputForm, SqlType, Term};
use datafusion::common::Result;

/// The digits that a quotient of decimals has beyond those of its dividend.
const QUOTIENT_EXTRA_DIGITS: u8 = 4;

impl ScalarBuilder {
    pub(super) fn call_legacy(self, name: &str, arguments: Vec<Term>) -> Result<Term> {
        let zoned = self.in_zone_of(&arguments);
        let mut term = match (name, arguments.as_slice()) {
            ("timezone", [zone, time]) => return self.at_time_zone(zone, time),
            ("extract", [part, source]) => {
                let function = if source.style.form == OutputForm::Duration { "total of" } else { name };
                let is_epoch = part.as_text().is_some_and(|part| interval::canonical_unit(part) == "epoch");
                return self.cast(
                    zoned.resolve_overload(function, &arguments)?,
                    if is_epoch { SqlType::Float } else { SqlType::Int },
                );
            }
            ("round", [integer, digits @ ..]) if matches!(integer.kind, SqlType::Int | SqlType::BigInt) => {
                let numeric_arguments = [&[self.cast(integer.clone(), SqlType::Numeric)?], digits].concat();
                return self.cast(self.resolve_overload(name, &numeric_arguments)?, integer.kind);
            }
            ("/", [a, b]) if a.kind.max(b.kind) == SqlType::Numeric => {
                let scale = self.cast(a.clone(), SqlType::Numeric)?.style.scale;
                let scale = scale.map(|scale| NUMERIC_SCALE.min(scale + QUOTIENT_EXTRA_DIGITS));
                let scaled_arguments: Vec<Term> =
                    arguments.iter().cloned().chain(scale.map(|n| Term::int(n.into()))).collect();
                let mut quotient = self.resolve_overload(name, &scaled_arguments)?;
                quotient.style.scale = scale;
                return Ok(quotient);
            }
            ("||", [a, b]) if a.kind != b.kind => {
                return self.resolve_overload(
                    name,
                    &[self.cast(a.clone(), SqlType::Text)?, self.cast(b.clone(), SqlType::Text)?],
                );
            }
            _ => zoned.resolve_overload(name, &arguments)?,
        };
        if term.kind == SqlType::Local && term.style.form == OutputForm::Date {
            term = self.cast(term, SqlType::Date)?;
        } else if term.kind == SqlType::Local && arguments.iter().any(|argument| argument.kind == SqlType::Interval) {
            // Hours are added to the instant of midnight, even on a day on which daylight saving time starts or ends.
            let to_instant = |argument: &Term| self.cast(argument.clone(), argument.kind.max(SqlType::Instant));
            term = self.resolve_overload(name, &arguments.iter().map(to_instant).collect::<Result<Vec<_>>>()?)?;
        } else if term.kind == SqlType::Local {
            term = self.cast(term, SqlType::Instant)?;
        }
        term.style.has_nanos = ["to_timestamp", "date_bin"].contains(&name)
            || arguments.iter().any(|argument| argument.style.has_nanos && argument.kind >= SqlType::Instant);
        term.style.omits_offset |=
            name.starts_with("to_timestamp") || arguments.iter().any(|argument| argument.kind == SqlType::Date);
        Ok(term)
    }

    /// An instant stays the same. A text or a date is interpreted in that zone.
    fn at_time_zone(self, name: &Term, time: &Term) -> Result<Term> {
        let name = name.as_text().map(|name| if name.eq_ignore_ascii_case("utc") { "UTC" } else { name });
        let Some(zone) = name.and_then(|name| name.parse().ok()) else {
            refuse!("name a time zone by a constant, such as 'Europe/Berlin' or '+01:00'")
        };
        let mut instant = Self { zone, ..self }.cast(time.clone(), SqlType::Instant)?;
        instant.style.zone = Some(zone);
        instant.style.omits_offset = false;
        instant.style.has_nanos = true;
        Ok(instant)
    }

    /// Returns the builder for the zone of the first time among some values.
    pub(super) fn in_zone_of(self, terms: &[Term]) -> Self {
        let first = terms.iter().find(|term| term.kind == SqlType::Instant).filter(|_| self.is_legacy());
        Self { zone: first.and_then(|term| term.style.zone).unwrap_or(self.zone), ..self }
    }

    /// Turns some floats into decimals if a decimal is among the values, which would otherwise become a float.
    pub(super) fn promote_floats_to_decimals(
        self,
        terms: Vec<Term>,
        should_promote: fn(&Term) -> bool,
    ) -> Result<Vec<Term>> {
        if !self.is_legacy() || terms.iter().all(|term| term.kind != SqlType::Numeric) {
            return Ok(terms);
        }
        let scale = terms.iter().find_map(|term| term.style.scale);
        let promoted = |term: Term| {
            let mut promoted = self.resolve_overload("as written", &[term])?;
            promoted.style.scale = scale;
            Ok(promoted)
        };
        terms
            .into_iter()
            .map(|term| if term.kind == SqlType::Float && should_promote(&term) { promoted(term) } else { Ok(term) })
            .collect()
    }
}
