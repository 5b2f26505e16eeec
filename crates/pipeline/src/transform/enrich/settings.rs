//! The settings that say how a list is read.

use serde::Deserialize;

/// The column of `detection.addresses` with the country of an address.
pub(super) const COUNTRY_COLUMN: &str = "country";
/// The column that says only that a value is in the list.
pub(super) const LISTED_COLUMN: &str = "listed";

/// The line of an error in a list, from 1, and the reason.
pub(super) type ListLineError = (u64, String);

/// The kind of comparison. The `Debug` output is part of the name of a list's last good copy, so it must not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MatchMode {
    /// Equal texts; case is ignored.
    #[default]
    Same,
    /// Equal texts, including case.
    Exactly,
    /// The key is an address, a network or a range. The narrowest one that contains the value wins.
    Network,
    /// The key is the beginning of a telephone number. The longest one wins.
    Prefix,
}

/// The settings of [`super::EnrichConfig`] that concern the list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ListSettings {
    pub(super) key: Option<String>,
    pub(super) key_end: Option<String>,
    pub(super) header: Vec<String>,
    pub(super) columns: Vec<String>,
    pub(super) numbers: Vec<String>,
    pub(super) matches: MatchMode,
    pub(super) may_shrink: bool,
    /// Whether this is the list of `detection.addresses`.
    pub(super) is_countries: bool,
    /// Whether errors are ignored that leave the rest of the list usable.
    pub(super) is_lenient: bool,
}

impl ListSettings {
    pub(super) fn countries() -> Self {
        Self {
            columns: vec![COUNTRY_COLUMN.to_owned()],
            matches: MatchMode::Network,
            is_countries: true,
            ..Self::default()
        }
    }

    /// Returns the name of the key's column, if the list is expected to name it.
    pub(super) fn key_name(&self) -> Option<&str> {
        self.key.as_deref().or(self.is_countries.then_some("network"))
    }

    /// Returns whether any text can be a key.
    pub(super) fn has_text_keys(&self) -> bool {
        matches!(self.matches, MatchMode::Same | MatchMode::Exactly)
    }

    /// Returns whether a missing column or a foreign encoding is overlooked, as earlier releases did with these settings.
    pub(super) fn is_legacy_lenient(&self) -> bool {
        let has_newer_settings = self.key_end.is_some() || !self.header.is_empty() || !self.numbers.is_empty();
        self.is_lenient && self.key_name().is_some() && !has_newer_settings && self.matches != MatchMode::Prefix
    }

    pub(super) fn includes_column(&self, column: &str) -> bool {
        self.columns.is_empty() || self.columns.iter().any(|included| included == column)
    }

    /// Returns a header's name of a column as the settings write it, which may be in another case.
    pub(super) fn configured_name(&self, name: &str) -> String {
        let others = self.key_end.iter().chain(&self.columns).chain(&self.numbers).map(String::as_str);
        let mut configured = self.key_name().into_iter().chain(others);
        configured.find(|configured| fold_case(configured) == fold_case(name)).unwrap_or(name.trim()).to_owned()
    }
}

pub(super) fn fold_case(text: &str) -> String {
    text.trim().to_lowercase()
}

pub(super) fn missing_column_message(name: &str) -> String {
    format!("there is no column '{name}'")
}

/// Returns the beginning of a list's text for a message.
pub(super) fn quote_excerpt(text: &str) -> String {
    format!("'{}'", text.chars().take(60).flat_map(char::escape_debug).collect::<String>())
}
