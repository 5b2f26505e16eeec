//! The settings in the nodes' own files: reads them in the form in which they are stored, and merges those of all nodes.

use super::collect;
use super::document::{DEAD_LETTERS, DETECTION, Keys, OF_A_NODE, RULES, flatten, nest};
use super::files::{Files, ROOT};
use super::references::{Reference, joined, parent, replace_in_text, replace_in_value, rules_folder};
use crate::config::{self, Config};
use anyhow::{Context as _, Result, bail};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use toml::Value;

/// The size beyond which a list stays on the nodes.
const LIST_BYTES_MAX: usize = 1 << 20;
/// The sections that are never stored, and should be equal in a region.
const UNSTORED: [&str; 3] = ["archive", "sessions", "api"];

/// The value of one key in TOML, with the files that it refers to.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Part {
    value: String,
    files: Files,
}

pub(crate) type Parts = BTreeMap<String, Part>;

struct Reader<'a> {
    /// The folder of `node.toml`.
    folder: &'a Path,
    files: Files,
    /// The files that stay on the node.
    inputs: Vec<PathBuf>,
}

impl Reader<'_> {
    /// Returns the path by which stored settings name a file that is given relative to `base`.
    fn take(&mut self, base: &Path, reference: Reference, given: &str) -> Result<Option<PathBuf>> {
        let path = joined(base, given);
        Ok(Some(match reference {
            Reference::Rules => {
                collect::rules(rules_folder(&path), Path::new("rules"), &mut self.files)?;
                joined(Path::new("rules"), path.strip_prefix(rules_folder(&path))?)
            }
            Reference::Pipeline => {
                let text = replace_in_text(&collect::text(&path)?, &mut |inner, given| {
                    self.take(parent(&path), inner, given)
                })?;
                self.files.insert("pipeline.toml".into(), text);
                "pipeline.toml".into()
            }
            Reference::List => match collect::text(&path).ok().filter(|text| text.len() <= LIST_BYTES_MAX) {
                Some(text) => {
                    let name = format!("lists/{}", path.file_name().unwrap_or_default().display());
                    add(&mut self.files, name.clone(), &text)?;
                    name.into()
                }
                None => {
                    self.inputs.push(path.clone());
                    path
                }
            },
            Reference::Input | Reference::Output => {
                self.inputs.extend((reference == Reference::Input).then(|| path.clone()));
                path.strip_prefix(self.folder).unwrap_or(&path).into()
            }
            Reference::Literal | Reference::Other => return Ok(None),
        }))
    }
}

fn add(files: &mut Files, name: String, text: &str) -> Result<()> {
    match files.insert(name.clone(), text.into()) {
        Some(other) if other != text => bail!("two different files would become {name}: rename one"),
        _ => Ok(()),
    }
}

pub(super) fn is_of_stored_section(key: &str) -> bool {
    matches!(key, "backup" | "object_storage") || key.starts_with(DETECTION) && key != DEAD_LETTERS
}

pub(super) fn keys(config: &Config) -> Result<Keys> {
    Ok(flatten(toml::from_str(&config::read(&config.path)?)?))
}

/// Returns the retention, the holds and the size limit of the archive as TOML.
pub(crate) fn archive_section(config: &Config) -> Result<String> {
    let Some(Value::Table(mut section)) = keys(config)?.remove("archive") else { return Ok(String::new()) };
    section.retain(|key, value| key != "enabled" || value.as_bool() == Some(true));
    Ok(format!("\n{}", toml::to_string(&BTreeMap::from([("archive", section)]))?))
}

/// Returns the keys that can be stored, and the files of the node that they name.
fn read(config: &Config, with_rules: bool) -> Result<(Parts, Vec<PathBuf>)> {
    let mut keys = keys(config)?;
    let folder = joined(parent(&config.path), "");
    let mut parts = Parts::new();
    keys.retain(|key, _| is_of_stored_section(key) && key != RULES);
    keys.extend([("rule_pack".into(), config.rule_pack.into()), ("log".into(), config.telemetry.log.clone().into())]);
    if let Some(rules) = config.detection.rules.as_ref().filter(|_| with_rules) {
        keys.insert(RULES.into(), std::path::absolute(rules)?.display().to_string().into());
    }
    let mut reader = Reader { folder: &folder, files: Files::new(), inputs: Vec::new() };
    for (key, value) in keys {
        let value = replace_in_value(&key, &value, &mut |reference, given| reader.take(&folder, reference, given))?;
        parts.insert(key, Part { value: value.to_string(), files: std::mem::take(&mut reader.files) });
    }
    Ok((parts, reader.inputs))
}

pub(super) fn parts(config: &Config) -> Result<Parts> {
    let mut parts = read(config, true)?.0;
    for text in parts.values().filter_map(|part| part.files.get("pipeline.toml")) {
        replace_in_text(text, &mut |reference, _| refuse_literal(reference).map(|()| None))?;
    }
    if config.rules().is_ok_and(|(_, errors)| !errors.is_empty()) {
        parts.insert("skip_invalid_rules".into(), Part { value: "true".into(), files: Files::new() });
    }
    Ok(parts)
}

pub(super) fn refuse_literal(reference: Reference) -> Result<()> {
    anyhow::ensure!(reference != Reference::Literal, "secrets stay on the nodes: write {{ file = \"secrets/NAME\" }}");
    Ok(())
}

/// Returns the secrets, logs and large lists that the node's own files name.
pub(super) fn inputs(config: &Config) -> Vec<PathBuf> {
    read(config, false).map(|(_, inputs)| inputs).unwrap_or_default()
}

/// Returns a hash of each key that applies on this node and should be equal in its region.
pub(crate) fn hashes(config: &Config, is_stored: bool) -> Result<BTreeMap<String, [u8; 32]>> {
    let unstored = keys(config)?.into_iter().filter(|(key, _)| UNSTORED.contains(&key.as_str()));
    let mut parts: Parts =
        unstored.map(|(key, value)| (key, Part { value: value.to_string(), files: Files::new() })).collect();
    if !is_stored {
        parts.extend(
            read(config, true)?
                .0
                .into_iter()
                .filter(|(key, part)| !OF_A_NODE.contains(&key.as_str()) || !part.files.is_empty()),
        );
    }
    // Sources listen on the addresses of their machine.
    for text in parts.values_mut().filter_map(|part| part.files.get_mut("pipeline.toml")) {
        let mut topology: toml::Table = toml::from_str(text)?;
        topology.remove("sources");
        *text = topology.to_string();
    }
    Ok(parts.into_iter().map(|(key, part)| (key, blake3::hash(&model::codec::encode(&part)).into())).collect())
}

/// Writes each key at the widest scope in which the nodes agree: cluster, region or node. If the nodes of a region must
/// agree and do not, the first of `preferred_nodes` in that region decides.
pub(super) fn merge(regions: &BTreeMap<String, BTreeMap<String, Parts>>, winners: &[&str]) -> Result<Files> {
    let all = || regions.values().flat_map(BTreeMap::values);
    let mut placed: Vec<(String, &String, Option<&Part>)> = Vec::new();
    for key in all().flat_map(Parts::keys).collect::<BTreeSet<_>>() {
        let mut by_region = Vec::new();
        for (region, nodes) in regions {
            let winner = winners.iter().find_map(|name| nodes.get(*name));
            match agreed(nodes.values().map(|parts| parts.get(key))) {
                Some(part) => by_region.push((format!("regions/{region}/"), key, part)),
                None if OF_A_NODE.contains(&key.as_str()) => {
                    placed.extend(nodes.iter().map(|(node, parts)| (format!("nodes/{node}/"), key, parts.get(key))))
                }
                None => {
                    let winner = winner.with_context(|| {
                        format!("the nodes of region {region} differ in {key}: name the right one with --from")
                    })?;
                    by_region.push((format!("regions/{region}/"), key, winner.get(key)));
                }
            }
        }
        match agreed(by_region.iter().map(|(.., part)| *part)).filter(|_| by_region.len() == regions.len()) {
            Some(part) => placed.push((String::new(), key, part)),
            None => placed.extend(by_region),
        }
    }
    let mut keys = Keys::new();
    let mut files = Files::new();
    for (place, key, part) in placed {
        let Some(part) = part else { continue };
        let mut below = |reference, path: &str| {
            Ok(matches!(reference, Reference::Rules | Reference::Pipeline | Reference::List)
                .then(|| Path::new(&place).join(path)))
        };
        keys.insert(place.replace('/', ".") + key, replace_in_value(key, &part.value.parse::<Value>()?, &mut below)?);
        part.files.iter().try_for_each(|(name, text)| add(&mut files, format!("{place}{name}"), text))?;
    }
    files.insert(ROOT.into(), toml::to_string(&nest(keys))?);
    Ok(files)
}

fn agreed<T: PartialEq>(mut all: impl Iterator<Item = T>) -> Option<T> {
    all.next().filter(|first| all.all(|other| other == *first))
}
