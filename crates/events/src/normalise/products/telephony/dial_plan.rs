//! The dial plan of an exchange, which decides about numbers that are ambiguous without it.

use super::number::{calling_code, strip_punctuation, with_plus};
use super::parties::outgoing_number;
use super::text::is_digits;
use crate::event::Fields;
use serde::Deserialize;
use serde_json::Value;

/// The forms of the numbers in an exchange's call records.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DialPlan {
    /// The calling code of the exchange's country.
    country: String,
    /// The prefixes of calls abroad.
    #[serde(deserialize_with = "one_or_more")]
    international: Vec<String>,
    /// The codes that may be dialled before a number. `X` is any digit.
    #[serde(default)]
    skip: Vec<String>,
    /// The prefix of national calls, if the country has one.
    #[serde(default)]
    national: String,
    /// The digits that are dialled before all others for an outside line.
    #[serde(default)]
    outside_line: String,
    /// The length of a national number without any prefix. Longer numbers begin with a calling code.
    #[serde(default = "default_national_digits")]
    national_digits: usize,
}

fn one_or_more<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let value = Value::deserialize(deserializer)?;
    serde_json::from_value(if value.is_array() { value } else { vec![value].into() }).map_err(serde::de::Error::custom)
}

fn default_national_digits() -> usize {
    10
}

impl DialPlan {
    /// Returns whether the country is a calling code, and the prefixes are digits.
    pub fn is_valid(&self) -> bool {
        let is_code = !self.country.starts_with('0') && (1..=3).contains(&self.country.len());
        let mut optional = [&self.national, &self.outside_line].into_iter();
        is_code
            && is_digits(&self.country)
            && !self.international.is_empty()
            && self.international.iter().all(|prefix| is_digits(prefix))
            && !self.skip.contains(&String::new())
            && optional.all(|prefix| prefix.is_empty() || is_digits(prefix))
    }

    /// Parses the other party's number of an outbound or inbound call again, with this plan. Other events stay
    /// unchanged.
    pub fn apply(&self, fields: &mut Fields) {
        let text = |name: &str| fields.get(name).and_then(Value::as_str);
        let (field, raw_number, outside_line) = match text("call.direction") {
            Some("outbound") => (
                "call.destination",
                Some(outgoing_number(fields)),
                if Some(outgoing_number(fields)) == text("call.to") { self.outside_line.as_str() } else { "" },
            ),
            Some("inbound") => ("call.caller", text("call.from"), ""),
            _ => return,
        };
        let Some(raw_number) = raw_number.filter(|number| !number.is_empty()).map(str::to_owned) else { return };
        let stripped = strip_punctuation(&raw_number);
        let mut dialled = stripped.strip_prefix(outside_line).unwrap_or(&stripped);
        let starts_with_code = |number: &str, code: &str| {
            number.len() > code.len()
                && code
                    .bytes()
                    .zip(number.bytes())
                    .all(|(pattern, digit)| pattern == digit || pattern == b'X' && digit.is_ascii_digit())
        };
        let is_outbound = field == "call.destination";
        while is_outbound && let Some(code) = self.skip.iter().find(|code| starts_with_code(dialled, code)) {
            dialled = &dialled[code.len()..];
        }
        // A code that the plan does not list may precede the international prefix.
        let after_code =
            || (1..8).find_map(|offset| with_plus(self.strip_international_prefix(dialled.get(offset..)?)?));
        let is_long = is_outbound && dialled.bytes().filter(u8::is_ascii_digit).count() > self.national_digits;
        let number = self.to_international(dialled).or_else(|| is_long.then(after_code)?);
        let code = number.as_deref().and_then(calling_code).or(is_long.then_some("unknown"));
        fields.insert("call.is_abroad".into(), code.is_some_and(|code| code != self.country).into());
        match code {
            Some(code) => fields.insert("call.country".into(), code.into()),
            None => fields.remove("call.country"),
        };
        fields.insert(field.into(), number.unwrap_or(raw_number).into());
    }

    fn strip_international_prefix<'a>(&self, number: &'a str) -> Option<&'a str> {
        self.international
            .iter()
            .map(String::as_str)
            .chain(["+"])
            .filter_map(|prefix| number.strip_prefix(prefix))
            .min_by_key(|rest| rest.len())
    }

    fn to_international(&self, number: &str) -> Option<String> {
        if let Some(digits) = self.strip_international_prefix(number) {
            return with_plus(digits);
        }
        let national = match number.strip_prefix(self.national.as_str()).filter(|_| !self.national.is_empty()) {
            Some(national) if national.starts_with('0') => return None,
            Some(national) => national,
            None if number.len() > self.national_digits && !number.starts_with('0') => {
                return with_plus(number).filter(|_| number.len() <= 15);
            }
            // A local number lacks its area code.
            None if number.len() < self.national_digits => return None,
            None => number,
        };
        // Numbers in Germany and Austria go on with the extension of a company.
        let digits_max = self.national_digits
            + match self.country.as_str() {
                "1" => 0,
                "43" | "49" => 3,
                _ => 1,
            };
        with_plus(&format!("{}{national}", self.country)).filter(|_| national.len() <= digits_max)
    }
}
