//! The dial plan of an exchange, which decides about numbers that are ambiguous without it.

use super::number::{country, with_plus, without_punctuation};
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
    /// The prefix of calls abroad.
    international: String,
    /// The prefix of national calls, if the country has one.
    #[serde(default)]
    national: String,
    /// The digits that are dialled before all others for an outside line.
    #[serde(default)]
    outside_line: String,
    /// The length of a national number without any prefix. Longer numbers begin with a calling code.
    #[serde(default = "ten")]
    national_digits: usize,
}

fn ten() -> usize {
    10
}

impl DialPlan {
    /// Returns whether the country is a calling code, and the prefixes are digits.
    pub fn is_valid(&self) -> bool {
        let is_code = !self.country.starts_with('0') && (1..=3).contains(&self.country.len());
        let mut optional = [&self.national, &self.outside_line].into_iter();
        is_code
            && is_digits(&self.country)
            && is_digits(&self.international)
            && optional.all(|prefix| prefix.is_empty() || is_digits(prefix))
    }

    /// Reads the other party of an outbound or inbound call anew. Other events stay as they are.
    pub fn apply(&self, fields: &mut Fields) {
        let text = |name: &str| fields.get(name).and_then(Value::as_str);
        let (field, written, outside_line) = match text("call.direction") {
            Some("outbound") => ("call.destination", text("call.to"), self.outside_line.as_str()),
            Some("inbound") => ("call.caller", text("call.from"), ""),
            _ => return,
        };
        let Some(written) = written.map(str::to_owned) else { return };
        let plain = without_punctuation(&written);
        let number = self.international_form(plain.strip_prefix(outside_line).unwrap_or(&plain));
        let code = number.as_deref().and_then(country);
        fields.insert("call.is_abroad".into(), code.is_some_and(|code| code != self.country).into());
        match code {
            Some(code) => fields.insert("call.country".into(), code.into()),
            None => fields.remove("call.country"),
        };
        fields.insert(field.into(), number.unwrap_or(written).into());
    }

    fn international_form(&self, number: &str) -> Option<String> {
        if let Some(digits) = number.strip_prefix('+').or_else(|| number.strip_prefix(self.international.as_str())) {
            return with_plus(digits);
        }
        let national = match number.strip_prefix(self.national.as_str()).filter(|_| !self.national.is_empty()) {
            Some(national) => national,
            None if number.len() > self.national_digits && !number.starts_with('0') => return with_plus(number),
            // A local number lacks its area code.
            None if number.len() < self.national_digits => return None,
            None => number,
        };
        with_plus(&format!("{}{national}", self.country))
    }
}
