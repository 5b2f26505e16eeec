//! Writes a version of the settings to this node's disk, with absolute paths, and loads each of its areas. Blocks.
//!
//! Settings come through the API, so they must not make the node read its keys and send them away. They may read only
//! the files that the machine's owner has allowed.

use super::document::{FlatKeys, RULES_KEY, SettingsDocument, SettingsSection, nest};
use super::files::{EXCEPTIONS_FOLDER, FileTexts, SECRETS_FOLDER, is_safe_path};
use super::local;
use super::references::{
    ReferenceKind, find_strings, join_normalized, parent, replace_in_text, replace_in_value, rules_folder,
};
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
const BACKUP_FILE: &str = "backup.toml";
const LOG_FOLDER: &str = "/var/log";
const ERRORS_SHOWN_MAX: usize = 10;

/// The parts of the settings that work or fail independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum SettingsArea {
    Rules,
    Pipeline,
    /// The backups and the object storage.
    Backup,
}

pub(crate) type AreaErrors = BTreeMap<SettingsArea, String>;

impl SettingsArea {
    pub const ALL: [Self; 3] = [Self::Rules, Self::Pipeline, Self::Backup];

    fn for_key(key: &str) -> Self {
        match key {
            "backup" | "object_storage" => Self::Backup,
            RULES_KEY | "rule_pack" | "skip_invalid_rules" | "detection.rollout" | "detection.blocks" => Self::Rules,
            _ => Self::Pipeline,
        }
    }
}

/// A version on the disk. Dropping it deletes its folder.
pub(crate) struct InstalledSettings {
    node: Arc<Node>,
    local_config: Config,
    pub folder: TempDir,
    files: FileTexts,
    keys: FlatKeys,
}

pub(crate) struct InstalledRules {
    pub snapshot: RuleSnapshot,
    pub blocks: BlocksConfig,
    /// The errors in the rules. They make a new version invalid. A stored version still runs, since a later release may
    /// find errors in it.
    error: Option<String>,
}

impl InstalledSettings {
    pub fn write(node: &Arc<Node>, local_config: &Config, files: FileTexts) -> Result<Self> {
        let keys = SettingsDocument::parse(&files)?.keys_for_node(&node.region.name, &node.local.name);
        let settings_dir = join_normalized(&std::path::absolute(&local_config.data)?, folders::SETTINGS);
        fs::create_dir_all(&settings_dir).with_context(|| settings_dir.display().to_string())?;
        let folder = TempDir::with_prefix_in("version-", settings_dir)?;
        for (name, text) in &files {
            ensure!(is_safe_path(name), "{name:?} is outside the folder");
            let path = folder.path().join(name);
            fs::create_dir_all(parent(&path)).and_then(|()| fs::write(&path, text)).with_context(|| name.clone())?;
        }
        Ok(Self { node: Arc::clone(node), local_config: local_config.clone(), folder, files, keys })
    }

    /// Returns the reasons for which this node could not run the version.
    pub fn check(&self) -> AreaErrors {
        let rules = self.load_rules().and_then(|rules| rules.error.map_or(Ok(()), |reason| Err(anyhow!(reason))));
        let stores = self
            .load_backup()
            .and_then(|destination| check_destination(destination.as_ref()))
            .and_then(|()| self.check_object_storage());
        let results = [rules, self.load_pipeline().map(drop), stores];
        SettingsArea::ALL
            .into_iter()
            .zip(results)
            .filter_map(|(area, result)| Some((area, self.format_error(&result.err()?))))
            .collect()
    }

    /// Returns an error with the paths that the author of the settings knows.
    pub fn format_error(&self, error: &anyhow::Error) -> String {
        format!("{error:#}").replace(&format!("{}/", self.folder.path().display()), "")
    }

    pub fn log_filter(&self) -> &str {
        self.keys.get("log").and_then(toml::Value::as_str).unwrap_or(&self.local_config.telemetry.log)
    }

    pub fn load_rules(&self) -> Result<InstalledRules> {
        let SettingsSection { rule_pack, skip_invalid_rules, detection: config, .. } =
            toml::from_str(&self.section_toml(SettingsArea::Rules)?)?;
        let is_filter = |name: &str| {
            Path::new(name).starts_with(EXCEPTIONS_FOLDER) && (name.ends_with(".yml") || name.ends_with(".yaml"))
        };
        let exceptions =
            self.files.iter().filter(|(name, _)| is_filter(name)).map(|(name, text)| (name.clone(), text.clone()));
        let (snapshot, mut errors) = RuleSnapshot::load(rule_pack.unwrap_or(true), &config, exceptions.collect())?;
        errors.retain(|error| !skip_invalid_rules || is_filter(&error.file));
        let shown: Vec<String> = errors.iter().take(ERRORS_SHOWN_MAX).map(ToString::to_string).collect();
        let error = (!errors.is_empty()).then(|| format!("invalid rules ({}): {}", errors.len(), shown.join("; ")));
        Ok(InstalledRules { snapshot, blocks: config.blocks, error })
    }

    pub fn load_pipeline(&self) -> Result<DetectionConfig> {
        let SettingsSection { detection, .. } = toml::from_str(&self.section_toml(SettingsArea::Pipeline)?)?;
        let dead_letters_bytes_max = self.local_config.detection.dead_letters_bytes_max;
        let mut config =
            Config { detection: DetectionConfig { dead_letters_bytes_max, ..detection }, ..self.local_config.clone() };
        config.validate().map_err(anyhow::Error::msg)?;
        if config.is_inert() {
            config.make_inert();
        }
        topology::check(&config.detection)?;
        Ok(config.detection)
    }

    pub fn load_backup(&self) -> Result<Option<Destination>> {
        let SettingsSection { backup, .. } = toml::from_str(&self.section_toml(SettingsArea::Backup)?)?;
        let region = &self.node.region.name;
        let environment = self.node.cluster().environment;
        backup
            .filter(|_| !self.local_config.is_inert())
            .map(|config| Destination::new(&config, region, environment, &self.local_config.data))
            .transpose()
    }

    pub fn load_object_storage(&self) -> Result<Option<TierConfig>> {
        let SettingsSection { backup, object_storage, .. } = toml::from_str(&self.section_toml(SettingsArea::Backup)?)?;
        object_storage.map(|config| config.validate(backup.as_ref()).map(|()| config)).transpose()
    }

    fn check_object_storage(&self) -> Result<()> {
        let old = with_stored_backup(self.local_config.clone())?.object_storage;
        let new = self.load_object_storage()?;
        let cluster = self.node.cluster();
        let cluster_and_region = (cluster.name.as_str(), self.node.region.name.as_str());
        let recordings = self.local_config.data.join(folders::RECORDINGS);
        super::object_storage::check_change(old.as_ref(), new.as_ref(), cluster_and_region, &recordings)
            .context("object_storage")
    }

    /// Writes this version's backup section to a file, in which commands on this machine find the backups.
    pub fn write_backup_file(&self) -> Result<()> {
        Ok(fs::write(
            self.local_config.data.join(folders::SETTINGS).join(BACKUP_FILE),
            self.section_toml(SettingsArea::Backup)?,
        )?)
    }

    /// Returns the keys of an area in TOML, with the paths of this node.
    fn section_toml(&self, area: SettingsArea) -> Result<String> {
        let mut keys = FlatKeys::new();
        for (key, value) in self.keys.iter().filter(|(key, _)| SettingsArea::for_key(key) == area) {
            keys.insert(
                key.clone(),
                replace_in_value(key, value, &mut |reference, raw_path| {
                    self.resolve_path(Path::new(""), reference, raw_path)
                })?,
            );
        }
        Ok(toml::to_string(&nest(keys))?)
    }

    /// Returns the absolute path of a reference in a file whose stored folder is `base`.
    fn resolve_path(&self, base: &Path, reference: ReferenceKind, raw_path: &str) -> Result<Option<PathBuf>> {
        local::refuse_literal(reference)?;
        let stored_path = join_normalized(base, raw_path);
        let local_path = join_normalized(parent(&self.local_config.path), raw_path);
        let name = stored_path.display().to_string();
        let installed_path = join_normalized(self.folder.path(), &stored_path);
        let content = || self.files.get(&name).with_context(|| format!("{name} is not among the stored files"));
        match reference {
            ReferenceKind::Rules => self.prepare_rules(&stored_path)?,
            ReferenceKind::Pipeline => {
                let mut resolve = |nested, raw_path: &str| {
                    if nested == ReferenceKind::Pipeline {
                        Ok(None)
                    } else {
                        self.resolve_path(parent(&stored_path), nested, raw_path)
                    }
                };
                // The comment shows the loader that the file is not cut off.
                let text = replace_in_text(content()?, &mut resolve).with_context(|| name.clone())?
                    + "\n# End of the stored file.\n";
                if config::read_file(&installed_path)? != text {
                    fs::write(&installed_path, text)?;
                }
            }
            ReferenceKind::List if stored_path.is_relative() => drop(content()?),
            ReferenceKind::List | ReferenceKind::Input => return self.ensure_readable(local_path).map(Some),
            ReferenceKind::Output if local_path.starts_with(parent(parent(self.folder.path()))) => {
                bail!("{raw_path} is in the node's data")
            }
            ReferenceKind::Output => return Ok(Some(local_path)),
            // A loader may treat a string as a path although `references` does not classify it as one.
            _ if installed_path.is_file() && !is_safe_path(&name) => {
                return self.ensure_readable(installed_path).map(|_| None);
            }
            _ => return Ok(None),
        }
        Ok(Some(installed_path))
    }

    fn prepare_rules(&self, stored_path: &Path) -> Result<()> {
        let folder = rules_folder(stored_path);
        ensure!(is_safe_path(&folder.display().to_string()), "name a folder beside settings.toml, such as \"rules\"");
        for (name, text) in
            self.files.iter().filter(|(name, _)| Path::new(name).starts_with(folder) && name.ends_with(".toml"))
        {
            for (_, _, path) in find_strings(text).with_context(|| name.clone())? {
                ensure!(
                    join_normalized(folder, &path).starts_with(folder),
                    "{name}: {path} is outside the folder of the rules"
                );
            }
        }
        // Empty folders are not stored.
        Ok(fs::create_dir_all(self.folder.path().join(folder))?)
    }

    fn ensure_readable(&self, path: PathBuf) -> Result<PathBuf> {
        let folders = [Path::new(SECRETS_FOLDER), Path::new(LOG_FOLDER)]
            .into_iter()
            .chain(self.local_config.readable.iter().map(PathBuf::as_path));
        let is_inside = folders
            .map(|folder| join_normalized(parent(&self.local_config.path), folder))
            .any(|folder| path.starts_with(folder));
        // A pattern such as `.*` also matches `..`.
        let may_escape = path
            .iter()
            .filter_map(|part| part.to_str())
            .any(|part| part.starts_with('.') && part.contains(['*', '?', '[']));
        if is_inside && !may_escape || local::input_files(&self.local_config).contains(&path) {
            return Ok(path);
        }
        bail!(
            "stored settings may not read {}: move it to {SECRETS_FOLDER}/ beside node.toml, or list its folder in `readable` there",
            path.display()
        )
    }
}

/// Fails if the folder or the credentials of a destination are missing.
pub(crate) fn check_destination(destination: Option<&Destination>) -> Result<()> {
    destination.map(Destination::open_store).transpose().map(drop).context("backup.to")
}

/// Deletes the versions that a killed node has left.
pub(crate) fn remove_leftovers(local_config: &Config) {
    for entry in fs::read_dir(local_config.data.join(folders::SETTINGS)).into_iter().flatten().flatten() {
        // A leftover only takes room.
        let _ = fs::remove_dir_all(entry.path());
    }
}

/// Returns the keys of a node's own file that are ignored, because it has run stored settings.
pub fn ignored_keys(config: &Config) -> Result<Vec<String>> {
    if !config.data.join(folders::SETTINGS).join(BACKUP_FILE).exists() {
        return Ok(Vec::new());
    }
    Ok(local::read_keys(config)?.into_keys().filter(|key| key == "rule_pack" || local::is_storable_key(key)).collect())
}

/// Gives a node's configuration the stored `[backup]` and `[object_storage]` that it has last run, if its disk has them.
pub fn with_stored_backup(mut config: Config) -> Result<Config> {
    let path = config.data.join(folders::SETTINGS).join(BACKUP_FILE);
    if path.exists() {
        let section: SettingsSection =
            toml::from_str(&config::read_file(&path)?).with_context(|| path.display().to_string())?;
        config.backup = section.backup;
        config.object_storage = section.object_storage;
    }
    Ok(config)
}
