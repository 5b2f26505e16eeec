//! The settings in the nodes' own files: reads them in the form in which they are stored, and merges those of all nodes.

use super::collect;
use super::document::{DEAD_LETTERS_KEY, DETECTION_KEY, FlatKeys, PER_NODE_KEYS, RULES_KEY, flatten, nest};
use super::files::{FileTexts, ROOT_FILE};
use super::references::{ReferenceKind, join_normalized, parent, replace_in_text, replace_in_value, rules_folder};
use crate::config::{self, Config};
use anyhow::{Context as _, Result, bail};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use toml::Value;

/// The size beyond which a list stays on the nodes.
const LIST_BYTES_MAX: usize = 1 << 20;
/// The sections that are never stored, and should be equal in a region.
const LOCAL_SECTIONS: [&str; 3] = ["archive", "sessions", "api"];

/// The value of one key in TOML, with the files that it refers to.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LocalSetting {
    value: String,
    files: FileTexts,
}

pub(crate) type LocalSettings = BTreeMap<String, LocalSetting>;

struct LocalReader<'a> {
    /// The folder of `node.toml`.
    folder: &'a Path,
    files: FileTexts,
    /// The files that stay on the node.
    inputs: Vec<PathBuf>,
}

impl LocalReader<'_> {
    /// Returns the path by which stored settings name a file that is given relative to `base`.
    fn import_path(&mut self, base: &Path, reference: ReferenceKind, raw_path: &str) -> Result<Option<PathBuf>> {
        let path = join_normalized(base, raw_path);
        Ok(Some(match reference {
            ReferenceKind::Rules => {
                collect::add_rules(rules_folder(&path), Path::new("rules"), &mut self.files)?;
                join_normalized(Path::new("rules"), path.strip_prefix(rules_folder(&path))?)
            }
            ReferenceKind::Pipeline => {
                let text = replace_in_text(&collect::read_text(&path)?, &mut |nested, raw_path| {
                    self.import_path(parent(&path), nested, raw_path)
                })?;
                self.files.insert("pipeline.toml".into(), text);
                "pipeline.toml".into()
            }
            ReferenceKind::List => match collect::read_text(&path).ok().filter(|text| text.len() <= LIST_BYTES_MAX) {
                Some(text) => {
                    let name = format!("lists/{}", path.file_name().unwrap_or_default().display());
                    add_file(&mut self.files, name.clone(), &text)?;
                    name.into()
                }
                None => {
                    self.inputs.push(path.clone());
                    path
                }
            },
            ReferenceKind::Input | ReferenceKind::Output => {
                self.inputs.extend((reference == ReferenceKind::Input).then(|| path.clone()));
                path.strip_prefix(self.folder).unwrap_or(&path).into()
            }
            ReferenceKind::InlineSecret | ReferenceKind::Other => return Ok(None),
        }))
    }
}

fn add_file(files: &mut FileTexts, name: String, text: &str) -> Result<()> {
    match files.insert(name.clone(), text.into()) {
        Some(other) if other != text => bail!("two different files would become {name}: rename one"),
        _ => Ok(()),
    }
}

pub(super) fn is_storable_key(key: &str) -> bool {
    matches!(key, "backup" | "object_storage") || key.starts_with(DETECTION_KEY) && key != DEAD_LETTERS_KEY
}

pub(super) fn read_keys(config: &Config) -> Result<FlatKeys> {
    Ok(flatten(toml::from_str(&config::read_file(&config.path)?)?))
}

/// Returns the retention, the holds and the size limit of the archive as TOML.
pub(crate) fn archive_section(config: &Config) -> Result<String> {
    let Some(Value::Table(mut section)) = read_keys(config)?.remove("archive") else { return Ok(String::new()) };
    section.retain(|key, value| key != "enabled" || value.as_bool() == Some(true));
    Ok(format!("\n{}", toml::to_string(&BTreeMap::from([("archive", section)]))?))
}

/// Returns the keys that can be stored, and the files of the node that they name.
fn read_storable(config: &Config, with_rules: bool) -> Result<(LocalSettings, Vec<PathBuf>)> {
    let mut keys = read_keys(config)?;
    let folder = join_normalized(parent(&config.path), "");
    let mut settings = LocalSettings::new();
    keys.retain(|key, _| is_storable_key(key) && key != RULES_KEY);
    keys.extend([("rule_pack".into(), config.rule_pack.into()), ("log".into(), config.telemetry.log.clone().into())]);
    if let Some(rules) = config.detection.rules.as_ref().filter(|_| with_rules) {
        keys.insert(RULES_KEY.into(), std::path::absolute(rules)?.display().to_string().into());
    }
    let mut reader = LocalReader { folder: &folder, files: FileTexts::new(), inputs: Vec::new() };
    for (key, value) in keys {
        let value = replace_in_value(&key, &value, &mut |reference, raw_path| {
            reader.import_path(&folder, reference, raw_path)
        })?;
        settings.insert(key, LocalSetting { value: value.to_string(), files: std::mem::take(&mut reader.files) });
    }
    Ok((settings, reader.inputs))
}

pub(super) fn export_settings(config: &Config) -> Result<LocalSettings> {
    let mut settings = read_storable(config, true)?.0;
    for text in settings.values().filter_map(|setting| setting.files.get("pipeline.toml")) {
        replace_in_text(text, &mut |reference, _| refuse_literal(reference).map(|()| None))?;
    }
    if config.load_rules().is_ok_and(|(_, errors)| !errors.is_empty()) {
        settings.insert("skip_invalid_rules".into(), LocalSetting { value: "true".into(), files: FileTexts::new() });
    }
    Ok(settings)
}

pub(super) fn refuse_literal(reference: ReferenceKind) -> Result<()> {
    anyhow::ensure!(
        reference != ReferenceKind::InlineSecret,
        "secrets stay on the nodes: write {{ file = \"secrets/NAME\" }}"
    );
    Ok(())
}

/// Returns the secrets, logs and large lists that the node's own files name.
pub(super) fn input_files(config: &Config) -> Vec<PathBuf> {
    read_storable(config, false).map(|(_, inputs)| inputs).unwrap_or_default()
}

/// Returns a hash of each key that applies on this node and should be equal in its region.
pub(crate) fn setting_hashes(config: &Config, is_stored: bool) -> Result<BTreeMap<String, [u8; 32]>> {
    let local_only = read_keys(config)?.into_iter().filter(|(key, _)| LOCAL_SECTIONS.contains(&key.as_str()));
    let mut settings: LocalSettings = local_only
        .map(|(key, value)| (key, LocalSetting { value: value.to_string(), files: FileTexts::new() }))
        .collect();
    if !is_stored {
        settings.extend(
            read_storable(config, true)?
                .0
                .into_iter()
                .filter(|(key, setting)| !PER_NODE_KEYS.contains(&key.as_str()) || !setting.files.is_empty()),
        );
    }
    // Sources listen on the addresses of their machine.
    for text in settings.values_mut().filter_map(|setting| setting.files.get_mut("pipeline.toml")) {
        let mut topology: toml::Table = toml::from_str(text)?;
        topology.remove("sources");
        *text = topology.to_string();
    }
    Ok(settings.into_iter().map(|(key, setting)| (key, blake3::hash(&model::codec::encode(&setting)).into())).collect())
}

/// Writes each key at the widest scope in which the nodes agree: cluster, region or node. If the nodes of a region must
/// agree and do not, the first of `preferred_nodes` in that region decides.
pub(super) fn merge(
    regions: &BTreeMap<String, BTreeMap<String, LocalSettings>>,
    preferred_nodes: &[&str],
) -> Result<FileTexts> {
    let all_nodes = || regions.values().flat_map(BTreeMap::values);
    let mut scoped: Vec<(String, &String, Option<&LocalSetting>)> = Vec::new();
    for key in all_nodes().flat_map(LocalSettings::keys).collect::<BTreeSet<_>>() {
        let mut by_region = Vec::new();
        for (region, nodes) in regions {
            let preferred = preferred_nodes.iter().find_map(|name| nodes.get(*name));
            match common_value(nodes.values().map(|settings| settings.get(key))) {
                Some(setting) => by_region.push((format!("regions/{region}/"), key, setting)),
                None if PER_NODE_KEYS.contains(&key.as_str()) => scoped
                    .extend(nodes.iter().map(|(node, settings)| (format!("nodes/{node}/"), key, settings.get(key)))),
                None => {
                    let preferred = preferred.with_context(|| {
                        format!("the nodes of region {region} differ in {key}: name the right one with --from")
                    })?;
                    by_region.push((format!("regions/{region}/"), key, preferred.get(key)));
                }
            }
        }
        match common_value(by_region.iter().map(|(.., setting)| *setting)).filter(|_| by_region.len() == regions.len())
        {
            Some(setting) => scoped.push((String::new(), key, setting)),
            None => scoped.extend(by_region),
        }
    }
    let mut keys = FlatKeys::new();
    let mut files = FileTexts::new();
    for (prefix, key, setting) in scoped {
        let Some(setting) = setting else { continue };
        let mut add_prefix = |reference, path: &str| {
            Ok(matches!(reference, ReferenceKind::Rules | ReferenceKind::Pipeline | ReferenceKind::List)
                .then(|| Path::new(&prefix).join(path)))
        };
        keys.insert(
            prefix.replace('/', ".") + key,
            replace_in_value(key, &setting.value.parse::<Value>()?, &mut add_prefix)?,
        );
        setting.files.iter().try_for_each(|(name, text)| add_file(&mut files, format!("{prefix}{name}"), text))?;
    }
    files.insert(ROOT_FILE.into(), toml::to_string(&nest(keys))?);
    Ok(files)
}

fn common_value<T: PartialEq>(mut values: impl Iterator<Item = T>) -> Option<T> {
    values.next().filter(|first| values.all(|other| other == *first))
}
