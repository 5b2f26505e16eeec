//! The settings of a connection. A value that would change results, but is not supported, is refused.

use crate::error::{INVALID_VALUE, NO_OBJECT, NOT_SUPPORTED, PgError, Result};
use std::collections::BTreeMap;

/// Like the headers `Holdfast-Recipient` and `Holdfast-Session`.
pub(crate) const RECIPIENT_SETTING: &str = "holdfast.recipient";
pub(crate) const SESSION_SETTING: &str = "holdfast.session";
const CONNECTION_SETTING: &str = "holdfast.connection";
pub(crate) const ISOLATION_MESSAGE: &str = "each statement reads a snapshot of its own, so the only isolation level is READ \
                                    COMMITTED: put what must be consistent into one query";
const VALUE_BYTES_MAX: usize = api::limit::TOKEN_BYTES_MAX;

#[derive(Clone, Copy)]
enum SettingRule {
    /// Takes any value.
    Free,
    /// Never changes its value. Setting it to one of these values, in any letter case, succeeds without effect.
    Fixed(&'static [&'static str]),
    /// Has its own arm in [`Settings::set`].
    Checked,
}

use SettingRule::{Checked, Fixed, Free};

/// The name, the default and the rule of each setting. The first [`REPORTED_COUNT`] are sent to the client when they change.
const DEFINITIONS: [(&str, &str, SettingRule); 34] = [
    ("application_name", "", Free),
    ("client_encoding", "UTF8", Fixed(&["utf8", "utf-8", "'utf-8'", "unicode", "sql_ascii"])),
    ("DateStyle", "ISO, MDY", Fixed(&["iso", "iso, mdy", "iso,mdy", "iso, dmy", "iso, ymd"])),
    ("default_transaction_read_only", "on", Fixed(&["on", "true", "off", "false"])),
    ("in_hot_standby", "off", Fixed(&[])),
    ("integer_datetimes", "on", Fixed(&[])),
    ("IntervalStyle", "postgres", Fixed(&["postgres"])),
    ("is_superuser", "off", Fixed(&[])),
    ("server_encoding", "UTF8", Fixed(&[])),
    ("server_version", concat!("15.0 (Holdfast ", env!("CARGO_PKG_VERSION"), ")"), Fixed(&[])),
    ("standard_conforming_strings", "on", Fixed(&["on", "true"])),
    ("TimeZone", "UTC", Checked),
    ("bytea_output", "hex", Fixed(&["hex"])),
    ("client_min_messages", "notice", Free),
    ("default_table_access_method", "heap", Fixed(&[])),
    ("default_transaction_isolation", "read committed", Fixed(&["read committed", "read uncommitted"])),
    ("extra_float_digits", "1", Free),
    (CONNECTION_SETTING, "", Fixed(&[])),
    (RECIPIENT_SETTING, "", Free),
    (SESSION_SETTING, "", Free),
    ("idle_in_transaction_session_timeout", "0", Free),
    ("jit", "off", Free),
    ("lc_collate", "C.UTF-8", Fixed(&[])),
    ("lc_ctype", "C.UTF-8", Fixed(&[])),
    ("lock_timeout", "0", Free),
    ("max_identifier_length", "64", Fixed(&[])),
    ("max_index_keys", "32", Fixed(&[])),
    ("row_security", "on", Free),
    ("search_path", "\"$user\", public", Checked),
    ("server_version_num", "150000", Fixed(&[])),
    ("statement_timeout", "0", Checked),
    ("transaction_isolation", "read committed", Fixed(&["read committed", "read uncommitted"])),
    ("transaction_read_only", "on", Fixed(&["on", "true", "off", "false"])),
    ("work_mem", "256MB", Free),
];
const REPORTED_COUNT: usize = 12;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settings(Vec<String>);

impl Default for Settings {
    fn default() -> Self {
        Self(DEFINITIONS.iter().map(|(_, default, _)| (*default).to_owned()).collect())
    }
}

fn setting_index(name: &str) -> Result<usize> {
    let unknown =
        || PgError::new(NO_OBJECT, format!("unrecognized configuration parameter \"{name:.64}\": SHOW ALL lists them"));
    DEFINITIONS.iter().position(|(known, ..)| known.eq_ignore_ascii_case(name)).ok_or_else(unknown)
}

/// Returns the name of a setting as PostgreSQL spells it.
pub(crate) fn canonical_name(name: &str) -> Result<&'static str> {
    setting_index(name).map(|index| DEFINITIONS[index].0)
}

impl Settings {
    /// Reads the settings from the parameters of a startup message. The parameter `options` holds further settings as
    /// `-c NAME=VALUE`.
    pub(crate) fn from_startup(parameters: &BTreeMap<String, String>) -> Result<Self> {
        let mut settings = Self::default();
        let options = parameters.get("options").map(|options| options.replace("\\ ", "\0")).unwrap_or_default();
        for option in options.split_whitespace().filter(|word| *word != "-c") {
            let option = option.strip_prefix("-c").or(option.strip_prefix("--")).unwrap_or(option);
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            settings.set(&name.replace('-', "_"), &value.replace('\0', " "))?;
        }
        let is_setting = |name: &str| !["user", "options"].contains(&name) && !name.starts_with("_pq_.");
        parameters
            .iter()
            .filter(|(name, _)| is_setting(name))
            .try_for_each(|(name, value)| settings.set(name, value))?;
        Ok(settings)
    }

    pub(crate) fn set_connection_id(&mut self, number: i32) {
        self.0[setting_index(CONNECTION_SETTING).expect("the connection setting is defined")] = number.to_string();
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        setting_index(name).ok().map(|index| self.0[index].as_str())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        DEFINITIONS.iter().zip(&self.0).map(|((name, ..), value)| (*name, value.as_str()))
    }

    pub(crate) fn reported(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.iter().take(REPORTED_COUNT)
    }

    pub(crate) fn copy_from(&mut self, other: &Self, name: &str) -> Result<()> {
        setting_index(name).map(|index| self.0[index].clone_from(&other.0[index]))
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<()> {
        let index = setting_index(name)?;
        let (name, default, rule) = DEFINITIONS[index];
        let invalid =
            |hint: &str| PgError::new(INVALID_VALUE, format!("invalid value for parameter \"{name}\": {hint}"));
        self.0[index] = match (rule, name) {
            _ if value.len() > VALUE_BYTES_MAX => return Err(invalid("it is too long")),
            (Fixed(accepted), _)
                if accepted.iter().any(|accepted_value| accepted_value.eq_ignore_ascii_case(value)) =>
            {
                return Ok(());
            }
            (Fixed(_), _) if name.ends_with("isolation") => return Err(PgError::new(NOT_SUPPORTED, ISOLATION_MESSAGE)),
            (Fixed(_), _) => return Err(invalid(&format!("it is always '{default}' here"))),
            (Checked, "TimeZone") => {
                normalize_time_zone(value).ok_or_else(|| invalid("name a zone, such as 'Europe/Berlin'"))?
            }
            (Checked, "search_path") if !value.contains("public") => return Err(invalid("all tables are in public")),
            (Checked, "statement_timeout") if parse_duration_ms(value).is_none() => {
                return Err(invalid("write 5000, or '5s'"));
            }
            (Checked | Free, _) => value.to_owned(),
        };
        Ok(())
    }

    /// Returns the zone as queries take it: a name, or an offset with the sign of ISO 8601.
    pub(crate) fn time_zone(&self) -> String {
        let zone = self.get("timezone").unwrap_or_default();
        zone.strip_prefix('<').and_then(|rest| rest.split_once('>')).map_or(zone, |(offset, _)| offset).to_owned()
    }

    pub(crate) fn timeout_ms(&self) -> Option<u64> {
        self.get("statement_timeout").and_then(parse_duration_ms).filter(|time_ms| *time_ms > 0)
    }
}

fn parse_duration_ms(text: &str) -> Option<u64> {
    let (count, unit) = text.split_at(text.find(|character: char| !character.is_ascii_digit()).unwrap_or(text.len()));
    let units = [("", 1), ("ms", 1), ("s", 1_000), ("min", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    Some(u64::from(count.parse::<u32>().ok()?) * units.iter().find(|(name, _)| *name == unit.trim())?.1)
}

/// Returns a zone as PostgreSQL shows it. A bare number of hours is east of Greenwich; any other offset is west of it.
fn normalize_time_zone(text: &str) -> Option<String> {
    if text.eq_ignore_ascii_case("utc") {
        return Some("UTC".into());
    }
    let prefixed = text.split_at_checked(3).filter(|(name, _)| ["GMT", "UTC"].contains(&&*name.to_ascii_uppercase()));
    let offset = prefixed.map_or(text, |(_, offset)| offset);
    let (hours, minutes) = offset
        .strip_prefix(['+', '-'])
        .unwrap_or(offset)
        .split_once(':')
        .unwrap_or((offset.trim_start_matches(['+', '-']), "0"));
    let (Ok(hours @ ..=15), Ok(minutes @ ..=59)) = (hours.parse::<u8>(), minutes.parse::<u8>()) else {
        return jiff::tz::db().get(text).ok()?.iana_name().map(str::to_owned);
    };
    let is_east = offset.starts_with('-') == (prefixed.is_some() || offset.contains(':'));
    let (iso, posix) = if is_east { ('+', '-') } else { ('-', '+') };
    Some(format!("<{iso}{hours:02}:{minutes:02}>{posix}{hours:02}:{minutes:02}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_zone_offsets_use_postgresql_sign_convention() {
        let zones = [("-7", "-07:00"), ("2", "+02:00"), ("+02:00", "-02:00"), ("GMT-05:30", "+05:30"), ("utc", "UTC")];
        for (input, expected) in zones {
            let mut settings = Settings::default();
            settings.set("timezone", input).unwrap();
            assert_eq!(settings.time_zone(), expected, "{input}");
        }
    }

    #[test]
    fn postgres_startup_options_are_parsed_into_session_settings() {
        let options = [("options".to_owned(), r"-c statement_timeout=5s --application-name=a\ b".to_owned())];
        let settings = Settings::from_startup(&options.into()).unwrap();
        assert_eq!((settings.timeout_ms(), settings.get("application_name")), (Some(5_000), Some("a b")));
    }
}
