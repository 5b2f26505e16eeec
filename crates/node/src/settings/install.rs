//! Writes a version of the settings to this node's disk, with absolute paths, and loads each of its areas. Blocks.
//!
//! Settings come through the API, so they must not make the node read its keys and send them away. They may read only
//! the files that the machine's owner has allowed.

use super::document::{Document, Keys, RULES, Section, nest};
use super::files::{EXCEPTIONS, Files, SECRETS, is_plain};
use super::own;
use super::references::{Reference, joined, parent, replace_in_text, replace_in_value, rules_folder, strings};
use crate::config::{self, Config};
use crate::host::folders;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use backup::TierConfig;
use backup::schedule::destination::Destination;
use replica::Node;
use serde::{Deserialize, Serialize};
use siem::config::{BlocksConfig, DetectionConfig};
use siem::ingest::topology;
use siem::rules::snapshot::RuleSnapshot;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

/// The file with the section `[backup]` in force, for commands on this machine.
const BACKUP: &str = "backup.toml";
const LOGS: &str = "/var/log";
const ERRORS_SHOWN: usize = 10;

/// The parts of the settings that work or fail independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Area {
    Rules,
    Pipeline,
    /// The backups and the object storage.
    Backup,
}

pub(crate) type Faults = BTreeMap<Area, String>;

impl Area {
    pub const ALL: [Self; 3] = [Self::Rules, Self::Pipeline, Self::Backup];

    fn of(key: &str) -> Self {
        match key {
            "backup" | "object_storage" => Self::Backup,
            RULES | "rule_pack" | "skip_invalid_rules" | "detection.rollout" | "detection.blocks" => Self::Rules,
            _ => Self::Pipeline,
        }
    }
}

/// A version on the disk. Dropping it deletes its folder.
pub(crate) struct Installed {
    node: Arc<Node>,
    own: Config,
    pub folder: TempDir,
    files: Files,
    keys: Keys,
}

pub(crate) struct Rules {
    pub snapshot: RuleSnapshot,
    pub blocks: BlocksConfig,
    /// The reason to refuse them in a new version. A later release may find errors in a stored one, which still runs.
    invalid: Option<String>,
}

impl Installed {
    pub fn write(node: &Arc<Node>, own: &Config, files: Files) -> Result<Self> {
        let keys = Document::of(&files)?.keys_of(&node.region.name, &node.local.name);
        let all = joined(&std::path::absolute(&own.data)?, folders::SETTINGS);
        fs::create_dir_all(&all).with_context(|| all.display().to_string())?;
        let folder = TempDir::with_prefix_in("version-", all)?;
        for (name, text) in &files {
            ensure!(is_plain(name), "{name:?} is outside the folder");
            let path = folder.path().join(name);
            fs::create_dir_all(parent(&path)).and_then(|()| fs::write(&path, text)).with_context(|| name.clone())?;
        }
        Ok(Self { node: Arc::clone(node), own: own.clone(), folder, files, keys })
    }

    /// Returns the reasons for which this node could not run the version.
    pub fn check(&self) -> Faults {
        let rules = self.rules().and_then(|rules| rules.invalid.map_or(Ok(()), |why| Err(anyhow!(why))));
        let stores = self.backup().and_then(|to| reach(to.as_ref())).and_then(|()| self.reach_object_storage());
        let results = [rules, self.pipeline().map(drop), stores];
        Area::ALL
            .into_iter()
            .zip(results)
            .filter_map(|(area, result)| Some((area, self.explain(&result.err()?))))
            .collect()
    }

    /// Returns an error with the paths that the author of the settings knows.
    pub fn explain(&self, error: &anyhow::Error) -> String {
        format!("{error:#}").replace(&format!("{}/", self.folder.path().display()), "")
    }

    pub fn log(&self) -> &str {
        self.keys.get("log").and_then(toml::Value::as_str).unwrap_or(&self.own.telemetry.log)
    }

    pub fn rules(&self) -> Result<Rules> {
        let Section { rule_pack, skip_invalid_rules, detection: config, .. } =
            toml::from_str(&self.section(Area::Rules)?)?;
        let is_filter =
            |name: &str| Path::new(name).starts_with(EXCEPTIONS) && (name.ends_with(".yml") || name.ends_with(".yaml"));
        let exceptions =
            self.files.iter().filter(|(name, _)| is_filter(name)).map(|(name, text)| (name.clone(), text.clone()));
        let (snapshot, mut errors) = RuleSnapshot::load(rule_pack.unwrap_or(true), &config, exceptions.collect())?;
        errors.retain(|error| !skip_invalid_rules || is_filter(&error.file));
        let first: Vec<String> = errors.iter().take(ERRORS_SHOWN).map(ToString::to_string).collect();
        let invalid = (!errors.is_empty()).then(|| format!("invalid rules ({}): {}", errors.len(), first.join("; ")));
        Ok(Rules { snapshot, blocks: config.blocks, invalid })
    }

    pub fn pipeline(&self) -> Result<DetectionConfig> {
        let Section { detection, .. } = toml::from_str(&self.section(Area::Pipeline)?)?;
        let dead_letters_bytes_max = self.own.detection.dead_letters_bytes_max;
        let mut config =
            Config { detection: DetectionConfig { dead_letters_bytes_max, ..detection }, ..self.own.clone() };
        config.check().map_err(anyhow::Error::msg)?;
        if config.is_inert() {
            config.make_inert();
        }
        topology::check(&config.detection)?;
        Ok(config.detection)
    }

    pub fn backup(&self) -> Result<Option<Destination>> {
        let Section { backup, .. } = toml::from_str(&self.section(Area::Backup)?)?;
        let region = &self.node.region.name;
        let environment = self.node.cluster().environment;
        backup
            .filter(|_| !self.own.is_inert())
            .map(|config| Destination::new(&config, region, environment, &self.own.data))
            .transpose()
    }

    pub fn object_storage(&self) -> Result<Option<TierConfig>> {
        let Section { backup, object_storage, .. } = toml::from_str(&self.section(Area::Backup)?)?;
        object_storage.map(|config| config.validate(backup.as_ref()).map(|()| config)).transpose()
    }

    fn reach_object_storage(&self) -> Result<()> {
        let old = with_stored_backup(self.own.clone())?.object_storage;
        let new = self.object_storage()?;
        let cluster = self.node.cluster();
        let place = (cluster.name.as_str(), self.node.region.name.as_str());
        let recordings = self.own.data.join(folders::RECORDINGS);
        super::object_storage::check_change(old.as_ref(), new.as_ref(), place, &recordings).context("object_storage")
    }

    /// Writes this version's backup section to a file, in which commands on this machine find the backups.
    pub fn note_backup(&self) -> Result<()> {
        Ok(fs::write(self.own.data.join(folders::SETTINGS).join(BACKUP), self.section(Area::Backup)?)?)
    }

    /// Returns the keys of an area in TOML, with the paths of this node.
    fn section(&self, area: Area) -> Result<String> {
        let mut keys = Keys::new();
        for (key, value) in self.keys.iter().filter(|(key, _)| Area::of(key) == area) {
            keys.insert(
                key.clone(),
                replace_in_value(key, value, &mut |reference, given| self.locate(Path::new(""), reference, given))?,
            );
        }
        Ok(toml::to_string(&nest(keys))?)
    }

    /// Returns the absolute path of a reference in a file whose stored folder is `base`.
    fn locate(&self, base: &Path, reference: Reference, given: &str) -> Result<Option<PathBuf>> {
        own::refuse_literal(reference)?;
        let stored = joined(base, given);
        let local = joined(parent(&self.own.path), given);
        let name = stored.display().to_string();
        let copy = joined(self.folder.path(), &stored);
        let content = || self.files.get(&name).with_context(|| format!("{name} is not among the stored files"));
        match reference {
            Reference::Rules => self.prepare_rules(&stored)?,
            Reference::Pipeline => {
                let mut locate = |inner, given: &str| {
                    if inner == Reference::Pipeline { Ok(None) } else { self.locate(parent(&stored), inner, given) }
                };
                // The comment shows the loader that the file is not cut off.
                let text = replace_in_text(content()?, &mut locate).with_context(|| name.clone())?
                    + "\n# End of the stored file.\n";
                if config::read(&copy)? != text {
                    fs::write(&copy, text)?;
                }
            }
            Reference::List if stored.is_relative() => drop(content()?),
            Reference::List | Reference::Input => return self.offered(local).map(Some),
            Reference::Output if local.starts_with(parent(parent(self.folder.path()))) => {
                bail!("{given} is in the node's data")
            }
            Reference::Output => return Ok(Some(local)),
            // A loader may treat a string as a path although `references` does not classify it as one.
            _ if copy.is_file() && !is_plain(&name) => return self.offered(copy).map(|_| None),
            _ => return Ok(None),
        }
        Ok(Some(copy))
    }

    fn prepare_rules(&self, stored: &Path) -> Result<()> {
        let folder = rules_folder(stored);
        ensure!(is_plain(&folder.display().to_string()), "name a folder beside settings.toml, such as \"rules\"");
        for (name, text) in
            self.files.iter().filter(|(name, _)| Path::new(name).starts_with(folder) && name.ends_with(".toml"))
        {
            for (_, _, path) in strings(text).with_context(|| name.clone())? {
                ensure!(joined(folder, &path).starts_with(folder), "{name}: {path} is outside the folder of the rules");
            }
        }
        // Empty folders are not stored.
        Ok(fs::create_dir_all(self.folder.path().join(folder))?)
    }

    fn offered(&self, path: PathBuf) -> Result<PathBuf> {
        let folders =
            [Path::new(SECRETS), Path::new(LOGS)].into_iter().chain(self.own.readable.iter().map(PathBuf::as_path));
        let is_inside = folders.map(|one| joined(parent(&self.own.path), one)).any(|folder| path.starts_with(folder));
        // A pattern such as `.*` also matches `..`.
        let may_climb = path
            .iter()
            .filter_map(|part| part.to_str())
            .any(|part| part.starts_with('.') && part.contains(['*', '?', '[']));
        if is_inside && !may_climb || own::inputs(&self.own).contains(&path) {
            return Ok(path);
        }
        bail!(
            "stored settings may not read {}: move it to {SECRETS}/ beside node.toml, or list its folder in `readable` there",
            path.display()
        )
    }
}

/// Fails if the folder or the credentials of a destination are missing.
pub(crate) fn reach(to: Option<&Destination>) -> Result<()> {
    to.map(Destination::open_store).transpose().map(drop).context("backup.to")
}

/// Deletes the versions that a killed node has left.
pub(crate) fn clean(own: &Config) {
    for entry in fs::read_dir(own.data.join(folders::SETTINGS)).into_iter().flatten().flatten() {
        // A leftover only takes room.
        let _ = fs::remove_dir_all(entry.path());
    }
}

/// Returns the keys of a node's own file that are ignored, because it has run stored settings.
pub fn ignored_keys(config: &Config) -> Result<Vec<String>> {
    if !config.data.join(folders::SETTINGS).join(BACKUP).exists() {
        return Ok(Vec::new());
    }
    Ok(own::keys(config)?.into_keys().filter(|key| key == "rule_pack" || own::is_of_stored_section(key)).collect())
}

/// Gives a node's configuration the stored `[backup]` and `[object_storage]` that it has last run, if its disk has them.
pub fn with_stored_backup(mut config: Config) -> Result<Config> {
    let path = config.data.join(folders::SETTINGS).join(BACKUP);
    if path.exists() {
        let section: Section = toml::from_str(&config::read(&path)?).with_context(|| path.display().to_string())?;
        config.backup = section.backup;
        config.object_storage = section.object_storage;
    }
    Ok(config)
}
