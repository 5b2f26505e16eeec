//! The format of `packs.toml`. Unknown keys are errors.

use crate::sigma::{RuleError, RuleErrorKind};
use serde::Deserialize;
use std::path::PathBuf;
use std::sync::Arc;
use toml::Spanned;

/// The content of the file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PacksFile {
    /// The defaults for all tenants.
    #[serde(default)]
    pub(super) tenants: TenantDefaults,
    #[serde(default)]
    pub(super) pack: Vec<Spanned<PackConfig>>,
    #[serde(default)]
    pub(super) tenant: Vec<Spanned<TenantConfig>>,
}

/// Quotas and residency of tenants.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct TenantDefaults {
    /// The maximum number of a tenant's own rules, including copies of rules that its filters narrow.
    pub(super) rules_max: usize,
    /// The maximum number of alerts that one rule may raise in an hour.
    pub(super) alerts_per_rule_hour: u32,
    /// Whether alerts contain text of the tenant's events, which then leaves its region.
    pub(super) alerts_show_text: bool,
}

impl Default for TenantDefaults {
    fn default() -> Self {
        Self { rules_max: 500, alerts_per_rule_hour: 100, alerts_show_text: false }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PackConfig {
    pub(super) name: String,
    /// The folders with rules, relative to the file.
    pub(super) folders: Vec<PathBuf>,
    /// Whether subfolders are read.
    #[serde(default)]
    pub(super) nested: bool,
    /// Pipeline files, or `ocsf` for the built-in pipeline, applied in this order.
    #[serde(default)]
    pub(super) pipelines: Vec<String>,
    /// The tenants that have the pack; `*` stands for all tenants. Without this key the pack is for the platform and
    /// reads all events.
    pub(super) tenants: Option<Vec<String>>,
    /// Whether the pack only counts the alerts that it would raise.
    #[serde(default)]
    pub(super) shadow: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TenantConfig {
    pub(super) name: String,
    /// A file or folder of rules and filters, relative to the file. The default is `tenants/<name>`, if it exists.
    pub(super) rules: Option<PathBuf>,
    /// The pipelines for the tenant's own rules, as for packs. The tenant's filters use the pipelines of the rules that
    /// they narrow.
    #[serde(default)]
    pub(super) pipelines: Vec<String>,
    /// The ids of pack rules that are disabled for the tenant.
    #[serde(default)]
    pub(super) disable: Vec<String>,
    pub(super) rules_max: Option<usize>,
    pub(super) alerts_per_rule_hour: Option<u32>,
    pub(super) alerts_show_text: Option<bool>,
}

pub(super) fn parse(file: &Arc<str>, text: &str) -> Result<PacksFile, RuleError> {
    toml::from_str(text).map_err(|error| {
        let line = line_at(text, error.span().map_or(0, |span| span.start));
        RuleError {
            file: file.clone(),
            line,
            reason: RuleErrorKind::Configuration { message: error.message().to_owned() },
        }
    })
}

/// Returns the line of a byte position in a text, from 1.
pub(super) fn line_at(text: &str, offset: usize) -> u32 {
    let before = text.as_bytes().get(..offset).unwrap_or_default();
    u32::try_from(before.iter().filter(|byte| **byte == b'\n').count()).unwrap_or(u32::MAX - 1) + 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn packs_file_parser_never_panics_on_arbitrary_text(text: String, keys in "(\\[\\[(pack|tenant)\\]\\]|name|folders|rules| = |\\[|\\]|\"|\n|a){0,20}") {
            for text in [text, keys] {
                if let Err(error) = parse(&"packs.toml".into(), &text) {
                    prop_assert!(error.line as usize <= text.lines().count() + 1);
                }
            }
        }
    }
}
