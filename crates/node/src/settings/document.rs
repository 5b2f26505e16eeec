//! The file `settings.toml`. Its keys apply to all nodes, unless `[regions.NAME]` or `[nodes.NAME]` overrides them.

use super::files::{FileTexts, ROOT_FILE};
use anyhow::{Context as _, Result, ensure};
use backup::TierConfig;
use backup::schedule::destination::BackupConfig;
use serde::Deserialize;
use siem::config::DetectionConfig;
use std::collections::BTreeMap;
use toml::{Table, Value};
use tracing_subscriber::filter::LevelFilter;

pub(super) const DETECTION_KEY: &str = "detection";
pub(super) const RULES_KEY: &str = "detection.rules";
/// The default of [`RULES_KEY`].
pub(super) const RULES_FOLDER: &str = "rules";
pub(super) const PIPELINE_KEY: &str = "detection.pipeline";
pub(super) const DEAD_LETTERS_KEY: &str = "detection.dead_letters_bytes_max";
/// The keys in which the nodes of a region may differ, because they have addresses or affect no other node.
pub(crate) const PER_NODE_KEYS: [&str; 5] =
    ["log", PIPELINE_KEY, "detection.syslog_udp", "detection.syslog_tcp", "detection.file"];

/// The values that are overridden as a unit: each key of `[detection]`, as `detection.KEY`, and every other top-level
/// key.
pub(super) type FlatKeys = BTreeMap<String, Value>;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct SettingsSection {
    pub rule_pack: Option<bool>,
    /// Whether a version with invalid rules is accepted, as public packs have some.
    pub skip_invalid_rules: bool,
    pub log: Option<String>,
    pub detection: DetectionConfig,
    pub backup: Option<BackupConfig>,
    pub object_storage: Option<TierConfig>,
    regions: BTreeMap<String, SettingsSection>,
    nodes: BTreeMap<String, SettingsSection>,
}

pub(super) struct SettingsDocument {
    common: FlatKeys,
    pub regions: BTreeMap<String, FlatKeys>,
    pub nodes: BTreeMap<String, FlatKeys>,
}

impl SettingsDocument {
    pub fn parse(files: &FileTexts) -> Result<Self> {
        let text = files
            .get(ROOT_FILE)
            .context("the cluster stores no settings.toml: run `holdfast settings import` first")?;
        // Parse into the typed form first, because only its errors have line numbers.
        let root: SettingsSection = toml::from_str(text).context(ROOT_FILE)?;
        let mut subsections = root.regions.values().chain(root.nodes.values());
        ensure!(
            subsections.all(|section| section.regions.is_empty() && section.nodes.is_empty()),
            "{ROOT_FILE}: regions and nodes are not nested"
        );
        let mut table: Table = toml::from_str(text)?;
        let mut sections = |name: &str| -> Result<BTreeMap<String, FlatKeys>> {
            let tables: BTreeMap<String, Table> =
                table.remove(name).map(Value::try_into).transpose()?.unwrap_or_default();
            Ok(tables.into_iter().map(|(name, table)| (name, flatten(table))).collect())
        };
        let mut document = Self { regions: sections("regions")?, nodes: sections("nodes")?, common: flatten(table) };
        document.common.entry(RULES_KEY.into()).or_insert_with(|| RULES_FOLDER.into());
        for (node, key) in document.nodes.iter().flat_map(|(node, keys)| keys.keys().map(move |key| (node, key))) {
            ensure!(
                PER_NODE_KEYS.contains(&key.as_str()),
                "{ROOT_FILE}: nodes.{node}.{key}: set it for the whole region"
            );
        }
        ensure!(
            document.values(DEAD_LETTERS_KEY).next().is_none(),
            "{ROOT_FILE}: {DEAD_LETTERS_KEY} belongs into node.toml"
        );
        for directive in document.string_values("log").flat_map(|filter| filter.split(',')) {
            let level = directive.rsplit('=').next().unwrap_or(directive).trim();
            ensure!(
                level.parse::<LevelFilter>().is_ok(),
                "{ROOT_FILE}: log: '{level}' is not a level: use error, warn, info or debug"
            );
        }
        Ok(document)
    }

    pub fn keys_for_node(&self, region: &str, node: &str) -> FlatKeys {
        [&self.common]
            .into_iter()
            .chain(self.regions.get(region))
            .chain(self.nodes.get(node))
            .flat_map(FlatKeys::clone)
            .collect()
    }

    pub fn sections(&self) -> impl Iterator<Item = &FlatKeys> {
        [&self.common].into_iter().chain(self.regions.values()).chain(self.nodes.values())
    }

    fn values(&self, key: &'static str) -> impl Iterator<Item = &Value> {
        self.sections().filter_map(move |keys| keys.get(key))
    }

    /// Returns the string values of a key in all sections.
    pub fn string_values(&self, key: &'static str) -> impl Iterator<Item = &str> {
        self.values(key).filter_map(Value::as_str)
    }
}

pub(super) fn flatten(mut table: Table) -> FlatKeys {
    let detection =
        table.remove(DETECTION_KEY).and_then(|section| section.try_into::<Table>().ok()).unwrap_or_default();
    detection.into_iter().map(|(key, value)| (format!("{DETECTION_KEY}.{key}"), value)).chain(table).collect()
}

/// Turns keys with dots into nested tables.
pub(super) fn nest(keys: impl IntoIterator<Item = (String, Value)>) -> Table {
    let mut table = Table::new();
    let mut nested = BTreeMap::<String, FlatKeys>::new();
    for (key, value) in keys {
        match key.split_once('.') {
            Some((first, rest)) => nested.entry(first.into()).or_default().insert(rest.into(), value),
            None => table.insert(key, value),
        };
    }
    table.extend(nested.into_iter().map(|(name, keys)| (name, nest(keys).into())));
    table
}
