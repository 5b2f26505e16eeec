//! The file `settings.toml`. Its keys apply to all nodes, unless `[regions.NAME]` or `[nodes.NAME]` overrides them.

use super::files::{Files, ROOT};
use anyhow::{Context as _, Result, ensure};
use backup::TierConfig;
use backup::schedule::destination::BackupConfig;
use serde::Deserialize;
use siem::config::DetectionConfig;
use std::collections::BTreeMap;
use toml::{Table, Value};
use tracing_subscriber::filter::LevelFilter;

pub(super) const DETECTION: &str = "detection";
pub(super) const RULES: &str = "detection.rules";
/// The default of [`RULES`].
pub(super) const RULES_FOLDER: &str = "rules";
pub(super) const PIPELINE: &str = "detection.pipeline";
pub(super) const DEAD_LETTERS: &str = "detection.dead_letters_bytes_max";
/// The keys in which the nodes of a region may differ, because they have addresses or affect no other node.
pub(crate) const OF_A_NODE: [&str; 5] =
    ["log", PIPELINE, "detection.syslog_udp", "detection.syslog_tcp", "detection.file"];

/// The values that are overridden as a unit: each key of `[detection]`, as `detection.KEY`, and every other top-level
/// key.
pub(super) type Keys = BTreeMap<String, Value>;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Section {
    pub rule_pack: Option<bool>,
    /// Whether a version with invalid rules is accepted, as public packs have some.
    pub skip_invalid_rules: bool,
    pub log: Option<String>,
    pub detection: DetectionConfig,
    pub backup: Option<BackupConfig>,
    pub object_storage: Option<TierConfig>,
    regions: BTreeMap<String, Section>,
    nodes: BTreeMap<String, Section>,
}

pub(super) struct Document {
    common: Keys,
    pub regions: BTreeMap<String, Keys>,
    pub nodes: BTreeMap<String, Keys>,
}

impl Document {
    pub fn of(files: &Files) -> Result<Self> {
        let text =
            files.get(ROOT).context("the cluster stores no settings.toml: run `holdfast settings import` first")?;
        // Parse into the typed form first, because only its errors have line numbers.
        let top: Section = toml::from_str(text).context(ROOT)?;
        let mut inner = top.regions.values().chain(top.nodes.values());
        ensure!(
            inner.all(|one| one.regions.is_empty() && one.nodes.is_empty()),
            "{ROOT}: regions and nodes are not nested"
        );
        let mut table: Table = toml::from_str(text)?;
        let mut sections = |name: &str| -> Result<BTreeMap<String, Keys>> {
            let all: BTreeMap<String, Table> = table.remove(name).map(Value::try_into).transpose()?.unwrap_or_default();
            Ok(all.into_iter().map(|(name, table)| (name, flatten(table))).collect())
        };
        let mut document = Self { regions: sections("regions")?, nodes: sections("nodes")?, common: flatten(table) };
        document.common.entry(RULES.into()).or_insert_with(|| RULES_FOLDER.into());
        for (node, key) in document.nodes.iter().flat_map(|(node, keys)| keys.keys().map(move |key| (node, key))) {
            ensure!(OF_A_NODE.contains(&key.as_str()), "{ROOT}: nodes.{node}.{key}: set it for the whole region");
        }
        ensure!(document.values(DEAD_LETTERS).next().is_none(), "{ROOT}: {DEAD_LETTERS} belongs into node.toml");
        for part in document.texts("log").flat_map(|filter| filter.split(',')) {
            let level = part.rsplit('=').next().unwrap_or(part).trim();
            ensure!(
                level.parse::<LevelFilter>().is_ok(),
                "{ROOT}: log: '{level}' is not a level: use error, warn, info or debug"
            );
        }
        Ok(document)
    }

    pub fn keys_of(&self, region: &str, node: &str) -> Keys {
        [&self.common]
            .into_iter()
            .chain(self.regions.get(region))
            .chain(self.nodes.get(node))
            .flat_map(Keys::clone)
            .collect()
    }

    pub fn sections(&self) -> impl Iterator<Item = &Keys> {
        [&self.common].into_iter().chain(self.regions.values()).chain(self.nodes.values())
    }

    fn values(&self, key: &'static str) -> impl Iterator<Item = &Value> {
        self.sections().filter_map(move |keys| keys.get(key))
    }

    /// Returns the string values of a key in all sections.
    pub fn texts(&self, key: &'static str) -> impl Iterator<Item = &str> {
        self.values(key).filter_map(Value::as_str)
    }
}

pub(super) fn flatten(mut table: Table) -> Keys {
    let detection = table.remove(DETECTION).and_then(|section| section.try_into::<Table>().ok()).unwrap_or_default();
    detection.into_iter().map(|(key, value)| (format!("{DETECTION}.{key}"), value)).chain(table).collect()
}

/// Turns keys with dots into nested tables.
pub(super) fn nest(keys: impl IntoIterator<Item = (String, Value)>) -> Table {
    let mut table = Table::new();
    let mut inner = BTreeMap::<String, Keys>::new();
    for (key, value) in keys {
        match key.split_once('.') {
            Some((first, rest)) => inner.entry(first.into()).or_default().insert(rest.into(), value),
            None => table.insert(key, value),
        };
    }
    table.extend(inner.into_iter().map(|(name, keys)| (name, nest(keys).into())));
    table
}
