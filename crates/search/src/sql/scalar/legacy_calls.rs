//! The types and zones of calls in the legacy dialect.
//!
//! The dialect has no local timestamps. Every time is an instant, and its style names the zone in which it is shown.

use super::{Scalars, interval};
use crate::sql::refusal::refuse;
use crate::sql::term::{Form, Kind, SCALE, Term};
use datafusion::common::Result;

/// The digits that a quotient of decimals has beyond those of its dividend.
const QUOTIENT_DIGITS: u8 = 4;

impl Scalars {
    pub(super) fn call_legacy(self, name: &str, arguments: Vec<Term>) -> Result<Term> {
        let there = self.in_zone_of(&arguments);
        let mut term = match (name, arguments.as_slice()) {
            ("timezone", [zone, time]) => return self.at_time_zone(zone, time),
            ("extract", [part, of]) => {
                let function = if of.style.form == Form::Duration { "total of" } else { name };
                let is_epoch = part.as_text().is_some_and(|part| interval::unit(part) == "epoch");
                return self.cast(there.resolve(function, &arguments)?, if is_epoch { Kind::Float } else { Kind::Int });
            }
            ("round", [whole, digits @ ..]) if matches!(whole.kind, Kind::Int | Kind::BigInt) => {
                let exact = [&[self.cast(whole.clone(), Kind::Numeric)?], digits].concat();
                return self.cast(self.resolve(name, &exact)?, whole.kind);
            }
            ("/", [a, b]) if a.kind.max(b.kind) == Kind::Numeric => {
                let scale = self.cast(a.clone(), Kind::Numeric)?.style.scale;
                let scale = scale.map(|scale| SCALE.min(scale + QUOTIENT_DIGITS));
                let all: Vec<Term> = arguments.iter().cloned().chain(scale.map(|n| Term::int(n.into()))).collect();
                let mut quotient = self.resolve(name, &all)?;
                quotient.style.scale = scale;
                return Ok(quotient);
            }
            ("||", [a, b]) if a.kind != b.kind => {
                return self.resolve(name, &[self.cast(a.clone(), Kind::Text)?, self.cast(b.clone(), Kind::Text)?]);
            }
            _ => there.resolve(name, &arguments)?,
        };
        if term.kind == Kind::Local && term.style.form == Form::Date {
            term = self.cast(term, Kind::Date)?;
        } else if term.kind == Kind::Local && arguments.iter().any(|one| one.kind == Kind::Interval) {
            // Hours are added to the instant of midnight, even on a day on which daylight saving time starts or ends.
            let moment = |one: &Term| self.cast(one.clone(), one.kind.max(Kind::Instant));
            term = self.resolve(name, &arguments.iter().map(moment).collect::<Result<Vec<_>>>()?)?;
        } else if term.kind == Kind::Local {
            term = self.cast(term, Kind::Instant)?;
        }
        term.style.has_nanos = ["to_timestamp", "date_bin"].contains(&name)
            || arguments.iter().any(|one| one.style.has_nanos && one.kind >= Kind::Instant);
        term.style.is_bare |= name.starts_with("to_timestamp") || arguments.iter().any(|one| one.kind == Kind::Date);
        Ok(term)
    }

    /// An instant stays the same. A text or a date is interpreted in that zone.
    fn at_time_zone(self, name: &Term, time: &Term) -> Result<Term> {
        let name = name.as_text().map(|name| if name.eq_ignore_ascii_case("utc") { "UTC" } else { name });
        let Some(zone) = name.and_then(|name| name.parse().ok()) else {
            refuse!("name a time zone by a constant, such as 'Europe/Berlin' or '+01:00'")
        };
        let mut moment = Self { zone, ..self }.cast(time.clone(), Kind::Instant)?;
        moment.style.zone = Some(zone);
        moment.style.is_bare = false;
        moment.style.has_nanos = true;
        Ok(moment)
    }

    /// Returns the builder for the zone of the first time among some values.
    pub(super) fn in_zone_of(self, terms: &[Term]) -> Self {
        let first = terms.iter().find(|one| one.kind == Kind::Instant).filter(|_| self.is_legacy());
        Self { zone: first.and_then(|one| one.style.zone).unwrap_or(self.zone), ..self }
    }

    /// Turns some floats into decimals if a decimal is among the values, which would otherwise become a float.
    pub(super) fn exact_beside_decimals(self, terms: Vec<Term>, is_meant: fn(&Term) -> bool) -> Result<Vec<Term>> {
        if !self.is_legacy() || terms.iter().all(|one| one.kind != Kind::Numeric) {
            return Ok(terms);
        }
        let scale = terms.iter().find_map(|one| one.style.scale);
        let exact = |one: Term| {
            let mut exact = self.resolve("as written", &[one])?;
            exact.style.scale = scale;
            Ok(exact)
        };
        terms
            .into_iter()
            .map(|one| if one.kind == Kind::Float && is_meant(&one) { exact(one) } else { Ok(one) })
            .collect()
    }
}
