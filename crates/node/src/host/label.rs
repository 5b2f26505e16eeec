//! The label of a data folder: the cluster and node that the data belongs to. It is stored with the data, so that a
//! mistake in the cluster's description is detected.

use anyhow::Context;
use model::cluster::Cluster;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;

/// The name of the label file. Earlier versions wrote only the node's name into it.
const LABEL_FILE: &str = "born";

/// The settings that must not change while a node has data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FolderLabel {
    cluster: String,
    pub(crate) node: String,
    partitions: u16,
    groups: u16,
    /// The incarnation of the region. It increases when the region starts over after losing its disks.
    pub(crate) incarnation: u16,
    /// Whether this node started a new incarnation of the region, and is still missing data that the other regions
    /// have.
    #[serde(default)]
    pub(crate) catches_up: bool,
    /// The ids of the regions by name.
    regions: BTreeMap<String, u16>,
    /// The ids of the nodes by name.
    nodes: BTreeMap<String, u64>,
}

/// The label that was found in a data folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StoredLabel {
    /// No label: no node has completed a start with this folder.
    Absent,
    /// The name of the node, written by an earlier version.
    NodeName(String),
    Full(FolderLabel),
}

impl StoredLabel {
    pub(crate) fn read(data_dir: &Path) -> anyhow::Result<Self> {
        let path = data_dir.join(LABEL_FILE);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Self::Absent),
            Err(error) => return Err(error).with_context(|| path.display().to_string()),
        };
        if !text.contains('=') {
            return Ok(Self::NodeName(text.trim().to_owned()));
        }
        let label = toml::from_str(&text).with_context(|| format!("{}: invalid label", path.display()))?;
        Ok(Self::Full(label))
    }

    /// Returns the settings that differ from the data's, each with the old value.
    pub(crate) fn mismatches(&self, cluster: &Cluster, node: &str) -> Vec<String> {
        match self {
            Self::Absent => Vec::new(),
            // Earlier versions allowed renaming a node. Only the name of another existing node shows that the data is
            // not this node's.
            Self::NodeName(name) if name != node && cluster.node_by_name(name).is_some() => {
                vec![format!("node = \"{node}\"; it is the data of \"{name}\"")]
            }
            Self::NodeName(_) => Vec::new(),
            Self::Full(label) => label.mismatches(cluster, node),
        }
    }
}

impl FolderLabel {
    /// Creates the label of a node's data from the cluster's description, with the current incarnation of its region.
    pub(crate) fn new(cluster: &Cluster, node: &str, catches_up: bool) -> Self {
        Self {
            cluster: cluster.name.clone(),
            node: node.to_owned(),
            partitions: cluster.partitions,
            groups: cluster.groups,
            incarnation: cluster.node_by_name(node).map_or(0, |(region, _)| region.incarnation),
            catches_up,
            regions: cluster.regions.iter().map(|region| (region.name.clone(), region.id.get())).collect(),
            nodes: cluster.nodes().map(|(_, node)| (node.name.clone(), node.id.get())).collect(),
        }
    }

    /// Writes the label atomically: a crash leaves either the old or the new one.
    pub(crate) fn write(&self, data_dir: &Path) -> anyhow::Result<()> {
        let path = data_dir.join(LABEL_FILE);
        let temporary = data_dir.join("born.new");
        let text = "# What this data belongs to. Written by the node, which refuses to start on it as anything else.\n"
            .to_owned()
            + &toml::to_string(self)?;
        let written = File::create(&temporary)
            .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
            .and_then(|()| std::fs::rename(&temporary, &path))
            .and_then(|()| File::open(data_dir)?.sync_all());
        written.with_context(|| path.display().to_string())
    }

    fn mismatches(&self, current: &Cluster, node: &str) -> Vec<String> {
        let mut mismatches = Vec::new();
        let mut compare = |key: &str, current: &dyn std::fmt::Display, stored: &dyn std::fmt::Display| {
            let current = current.to_string();
            let stored = stored.to_string();
            if current != stored {
                mismatches.push(format!("{key} = {current}; the data was written with {key} = {stored}"));
            }
        };
        compare("name", &format!("\"{}\"", current.name), &format!("\"{}\"", self.cluster));
        compare("partitions", &current.partitions, &self.partitions);
        compare("groups", &current.groups, &self.groups);
        // Reports the name only if it stands for another node id than the data's.
        if current.node_by_name(node).map(|(_, node)| node.id.get()) != self.nodes.get(&self.node).copied() {
            compare("node", &format!("\"{node}\""), &format!("\"{}\"", self.node));
        }
        for region in &current.regions {
            let name = &region.name;
            let id = region.id.get();
            if let Some(stored) = self.regions.get(name).filter(|stored| **stored != id) {
                mismatches.push(format!("region \"{name}\" has id = {id}; the data was written with id = {stored}"));
            } else if let Some((stored, _)) =
                self.regions.iter().find(|(stored, stored_id)| **stored_id == id && *stored != name)
            {
                mismatches
                    .push(format!("region {id} has name = \"{name}\"; the data was written with name = \"{stored}\""));
            }
        }
        // Renaming a node is allowed; only its id must not change.
        for (_, node) in current.nodes() {
            if let Some(stored) = self.nodes.get(&node.name).filter(|stored| **stored != node.id.get()) {
                mismatches.push(format!(
                    "node \"{}\" has id = {}; the data was written with id = {stored}",
                    node.name,
                    node.id.get()
                ));
            }
        }
        let incarnation = current.node_by_name(node).map_or(0, |(region, _)| region.incarnation);
        if incarnation > self.incarnation {
            mismatches.push(format!(
                "incarnation = {incarnation}; the data is of incarnation {}, and a region that lost its disks is given \
                 its next one when its nodes are started with --rejoin",
                self.incarnation
            ));
        }
        mismatches
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO_REGIONS: &str = "name = 'c'\nenvironment = 'development'\npartitions = 64\ngroups = 2\n\
        [[regions]]\nid = 1\nname = 'eu'\n\
        [[regions.nodes]]\nid = 1\nname = 'eu-1'\nlink = '127.0.0.1:1'\napi = '127.0.0.1:2'\nmetrics = '127.0.0.1:3'\n\
        [[regions]]\nid = 2\nname = 'us'\n\
        [[regions.nodes]]\nid = 2\nname = 'us-1'\nlink = '127.0.0.1:4'\napi = '127.0.0.1:5'\nmetrics = '127.0.0.1:6'\n";

    fn mismatch_text(stored: &FolderLabel, node: &str, from: &str, to: &str) -> String {
        assert!(TWO_REGIONS.contains(from), "{from}");
        let current = Cluster::parse(&TWO_REGIONS.replace(from, to)).unwrap();
        StoredLabel::Full(stored.clone()).mismatches(&current, node).join("\n")
    }

    #[test]
    fn data_folder_rejects_changes_to_immutable_cluster_settings() {
        let stored = FolderLabel::new(&Cluster::parse(TWO_REGIONS).unwrap(), "eu-1", false);
        for (from, to, expected) in [
            ("groups = 2", "groups = 3", "groups = 3; the data was written with groups = 2"),
            ("partitions = 64", "partitions = 32", "partitions = 32; the data was written with partitions = 64"),
            ("name = 'c'", "name = 'd'", "name = \"d\"; the data was written with name = \"c\""),
            (
                "id = 2\nname = 'us'",
                "id = 3\nname = 'us'",
                "region \"us\" has id = 3; the data was written with id = 2",
            ),
            ("name = 'us'\n", "name = 'usa'\n", "region 2 has name = \"usa\"; the data was written with name = \"us\""),
            ("id = 2\nname = 'us-1'", "id = 7\nname = 'us-1'", "node \"us-1\" has id = 7"),
            ("name = 'eu'\n", "name = 'eu'\nincarnation = 1\n", "incarnation = 1; the data is of incarnation 0"),
        ] {
            let message = mismatch_text(&stored, "eu-1", from, to);
            assert!(message.starts_with(expected) && message.lines().count() == 1, "{to}: {message}");
        }
        assert_eq!(
            mismatch_text(&stored, "us-1", "c", "c"),
            "node = \"us-1\"; the data was written with node = \"eu-1\""
        );
    }

    #[test]
    fn data_folder_stays_valid_when_addresses_names_or_members_change() {
        let stored = FolderLabel::new(&Cluster::parse(TWO_REGIONS).unwrap(), "eu-1", false);
        assert_eq!(mismatch_text(&stored, "eu-a", "name = 'eu-1'", "name = 'eu-a'"), "");
        assert_eq!(mismatch_text(&stored, "eu-1", "127.0.0.1:4", "us.example.com:7400"), "");
        assert_eq!(mismatch_text(&stored, "eu-1", "environment = 'development'", "environment = 'production'"), "");
        let (one_region, _) = TWO_REGIONS.split_once("[[regions]]\nid = 2").unwrap();
        let one_region = Cluster::parse(one_region).unwrap();
        assert!(StoredLabel::Full(stored).mismatches(&one_region, "eu-1").is_empty());
        let one_region_label = FolderLabel::new(&one_region, "eu-1", false);
        assert_eq!(mismatch_text(&one_region_label, "eu-1", "c", "c"), "");
    }

    #[test]
    fn data_folder_identity_is_read_in_current_and_legacy_format() {
        let data_dir = tempfile::tempdir().unwrap();
        assert_eq!(StoredLabel::read(data_dir.path()).unwrap(), StoredLabel::Absent);
        std::fs::write(data_dir.path().join(LABEL_FILE), "eu-1").unwrap();
        let cluster = Cluster::parse(TWO_REGIONS).unwrap();
        let stored = StoredLabel::read(data_dir.path()).unwrap();
        assert_eq!(stored, StoredLabel::NodeName("eu-1".into()));
        assert!(stored.mismatches(&cluster, "eu-1").is_empty());
        assert_eq!(stored.mismatches(&cluster, "us-1"), ["node = \"us-1\"; it is the data of \"eu-1\""]);
        let renamed = Cluster::parse(&TWO_REGIONS.replace("'eu-1'", "'eu-a'")).unwrap();
        assert!(stored.mismatches(&renamed, "eu-a").is_empty());
        let label = FolderLabel::new(&cluster, "eu-1", true);
        label.write(data_dir.path()).unwrap();
        assert_eq!(StoredLabel::read(data_dir.path()).unwrap(), StoredLabel::Full(label));
    }
}
