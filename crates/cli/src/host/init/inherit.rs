//! The settings that a joining node copies from the `node.toml` of another node, with `holdfast join --like`.

use super::files::copy_folder;
use anyhow::{Context as _, Result};
use node::config::Config;
use std::path::{Component, Path, PathBuf};
use toml::{Table, Value};

/// The keys that differ from node to node.
const PER_NODE_KEYS: [&str; 7] = ["readable", "node", "cluster", "data", "listen", "tls", "keys"];

pub(super) struct InheritedSettings {
    folder: PathBuf,
    has_rule_pack: bool,
    /// The keys of `[s3]` other than its addresses, as text.
    s3_limits: String,
    sections: Table,
}

impl InheritedSettings {
    pub fn read(path: &Path) -> Result<Self> {
        let context = || format!("--like {}", path.display());
        let text = std::fs::read_to_string(path).with_context(context)?;
        let has_rule_pack = toml::from_str::<Config>(&text).with_context(context)?.rule_pack;
        let mut sections: Table = toml::from_str(&text).with_context(context)?;
        sections.retain(|key, _| !PER_NODE_KEYS.contains(&key) && key != "rule_pack");
        let mut s3 = sections.remove("s3").and_then(|s3| s3.as_table().cloned()).unwrap_or_default();
        s3.retain(|key, _| key != "listen" && key != "url");
        let folder = std::path::absolute(path)?.parent().context("the path has no parent folder")?.to_owned();
        Ok(Self { folder, has_rule_pack, s3_limits: toml::to_string(&s3)?, sections })
    }

    pub const fn has_rule_pack(&self) -> bool {
        self.has_rule_pack
    }

    pub fn s3_limits(&self) -> String {
        self.s3_limits.clone()
    }

    /// Returns the sections as text for a node in another folder, and copies the files that they name.
    pub fn copy_to(mut self, to: &Path) -> Result<String> {
        for (key, value) in &mut self.sections {
            relocate_paths(key, value, &self.folder, to)?;
        }
        Ok(format!("\n{}", toml::to_string(&self.sections)?))
    }
}

/// Makes the relative paths in a value work in another folder: inputs are copied, and other paths become absolute.
fn relocate_paths(key: &str, value: &mut Value, from: &Path, to: &Path) -> Result<()> {
    let text = match value {
        Value::Table(table) => {
            return table.iter_mut().try_for_each(|(key, value)| relocate_paths(key, value, from, to));
        }
        Value::String(text) if !text.is_empty() && !text.contains("://") => text,
        _ => return Ok(()),
    };
    let source = from.join(text.as_str());
    let target = to.join(text.as_str());
    let is_inside = Path::new(text.as_str()).components().all(|part| matches!(part, Component::Normal(_)));
    // A followed file is written by others, and all nodes of a region share the destination of backups.
    if is_inside && source.is_file() && key != "file" {
        std::fs::create_dir_all(target.parent().unwrap_or(to))?;
        std::fs::copy(&source, &target).with_context(|| source.display().to_string())?;
    } else if is_inside && source.is_dir() && key == "rules" {
        copy_folder(&source, &target)?;
    } else if is_inside && !source.exists() && ["rules", "pipeline"].contains(&key) {
        anyhow::bail!(
            "--like: {} is missing: put it there, or store the settings with `holdfast settings import`",
            source.display()
        );
    } else if source.exists() || key == "to" {
        *text = source.display().to_string();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_node_inherits_only_shared_settings_and_files() {
        let from = tempfile::tempdir().unwrap();
        let to = tempfile::tempdir().unwrap();
        let text = "node = 'a'\ncluster = 'c'\ndata = 'd'\nrule_pack = true\nkeys = { audit = 'audit.key' }\n\
            tls = { authority = 'a', certificate = 'a', key = 'a', api_certificate = 'a', api_key = 'a' }\n\
            s3 = { listen = '10.1.0.11:7403', url = 'https://a', link_minutes = 5 }\n\
            metrics = { token = 'metrics.token' }\nbackup = { to = 'backups', recipients = ['age1'] }\n";
        for (name, content) in [("node.toml", text), ("metrics.token", "t"), ("audit.key", "k")] {
            std::fs::write(from.path().join(name), content).unwrap();
        }
        let inherited = InheritedSettings::read(&from.path().join("node.toml")).unwrap();
        assert!(inherited.has_rule_pack());
        assert_eq!(inherited.s3_limits(), "link_minutes = 5\n");
        let copied: Table = toml::from_str(&inherited.copy_to(to.path()).unwrap()).unwrap();
        assert_eq!(copied.len(), 2, "{copied}");
        assert_eq!(copied["backup"]["to"].as_str(), from.path().join("backups").to_str());
        assert_eq!(copied["metrics"]["token"].as_str(), Some("metrics.token"));
        assert!(to.path().join("metrics.token").exists() && !to.path().join("audit.key").exists());
    }
}
