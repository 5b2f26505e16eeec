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
const FILE: &str = "born";

/// The settings that must not change while a node has data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Label {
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
pub(crate) enum Found {
    /// No label: no node has completed a start with this folder.
    Nothing,
    /// The name of the node, written by an earlier version.
    Name(String),
    Label(Label),
}

impl Found {
    pub(crate) fn read(data: &Path) -> anyhow::Result<Self> {
        let path = data.join(FILE);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Self::Nothing),
            Err(error) => return Err(error).with_context(|| path.display().to_string()),
        };
        if !text.contains('=') {
            return Ok(Self::Name(text.trim().to_owned()));
        }
        let label = toml::from_str(&text).with_context(|| format!("{}: invalid label", path.display()))?;
        Ok(Self::Label(label))
    }

    /// Returns the settings that differ from the data's, each with the old value.
    pub(crate) fn contradictions(&self, cluster: &Cluster, node: &str) -> Vec<String> {
        match self {
            Self::Nothing => Vec::new(),
            // Earlier versions allowed renaming a node. Only the name of another existing node shows that the data is
            // not this node's.
            Self::Name(name) if name != node && cluster.node_by_name(name).is_some() => {
                vec![format!("node = \"{node}\"; it is the data of \"{name}\"")]
            }
            Self::Name(_) => Vec::new(),
            Self::Label(label) => label.contradictions(cluster, node),
        }
    }
}

impl Label {
    /// Creates the label of a node's data from the cluster's description, with the current incarnation of its region.
    pub(crate) fn of(cluster: &Cluster, node: &str, catches_up: bool) -> Self {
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
    pub(crate) fn write(&self, data: &Path) -> anyhow::Result<()> {
        let path = data.join(FILE);
        let temporary = data.join("born.new");
        let text = "# What this data belongs to. Written by the node, which refuses to start on it as anything else.\n"
            .to_owned()
            + &toml::to_string(self)?;
        let written = File::create(&temporary)
            .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
            .and_then(|()| std::fs::rename(&temporary, &path))
            .and_then(|()| File::open(data)?.sync_all());
        written.with_context(|| path.display().to_string())
    }

    fn contradictions(&self, now: &Cluster, node: &str) -> Vec<String> {
        let mut all = Vec::new();
        let mut compare = |what: &str, now: &dyn std::fmt::Display, before: &dyn std::fmt::Display| {
            let now = now.to_string();
            let before = before.to_string();
            if now != before {
                all.push(format!("{what} = {now}; the data was written with {what} = {before}"));
            }
        };
        compare("name", &format!("\"{}\"", now.name), &format!("\"{}\"", self.cluster));
        compare("partitions", &now.partitions, &self.partitions);
        compare("groups", &now.groups, &self.groups);
        // Reports the name only if it stands for another node id than the data's.
        if now.node_by_name(node).map(|(_, node)| node.id.get()) != self.nodes.get(&self.node).copied() {
            compare("node", &format!("\"{node}\""), &format!("\"{}\"", self.node));
        }
        for region in &now.regions {
            let name = &region.name;
            let id = region.id.get();
            if let Some(before) = self.regions.get(name).filter(|before| **before != id) {
                all.push(format!("region \"{name}\" has id = {id}; the data was written with id = {before}"));
            } else if let Some((before, _)) = self.regions.iter().find(|(before, of)| **of == id && *before != name) {
                all.push(format!("region {id} has name = \"{name}\"; the data was written with name = \"{before}\""));
            }
        }
        // Renaming a node is allowed; only its id must not change.
        for (_, node) in now.nodes() {
            if let Some(before) = self.nodes.get(&node.name).filter(|before| **before != node.id.get()) {
                all.push(format!(
                    "node \"{}\" has id = {}; the data was written with id = {before}",
                    node.name,
                    node.id.get()
                ));
            }
        }
        let incarnation = now.node_by_name(node).map_or(0, |(region, _)| region.incarnation);
        if incarnation > self.incarnation {
            all.push(format!(
                "incarnation = {incarnation}; the data is of incarnation {}, and a region that lost its disks is given \
                 its next one when its nodes are started with --rejoin",
                self.incarnation
            ));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO: &str = "name = 'c'\nenvironment = 'development'\npartitions = 64\ngroups = 2\n\
        [[regions]]\nid = 1\nname = 'eu'\n\
        [[regions.nodes]]\nid = 1\nname = 'eu-1'\nlink = '127.0.0.1:1'\napi = '127.0.0.1:2'\nmetrics = '127.0.0.1:3'\n\
        [[regions]]\nid = 2\nname = 'us'\n\
        [[regions.nodes]]\nid = 2\nname = 'us-1'\nlink = '127.0.0.1:4'\napi = '127.0.0.1:5'\nmetrics = '127.0.0.1:6'\n";

    fn messages(before: &Label, node: &str, from: &str, to: &str) -> String {
        assert!(TWO.contains(from), "{from}");
        let now = Cluster::parse(&TWO.replace(from, to)).unwrap();
        Found::Label(before.clone()).contradictions(&now, node).join("\n")
    }

    #[test]
    fn what_may_not_change_is_refused_with_its_old_value() {
        let before = Label::of(&Cluster::parse(TWO).unwrap(), "eu-1", false);
        for (from, to, expect) in [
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
            let message = messages(&before, "eu-1", from, to);
            assert!(message.starts_with(expect) && message.lines().count() == 1, "{to}: {message}");
        }
        assert_eq!(messages(&before, "us-1", "c", "c"), "node = \"us-1\"; the data was written with node = \"eu-1\"");
    }

    #[test]
    fn addresses_names_of_nodes_and_what_is_added_or_taken_away_may_change() {
        let before = Label::of(&Cluster::parse(TWO).unwrap(), "eu-1", false);
        assert_eq!(messages(&before, "eu-a", "name = 'eu-1'", "name = 'eu-a'"), "");
        assert_eq!(messages(&before, "eu-1", "127.0.0.1:4", "us.example.com:7400"), "");
        assert_eq!(messages(&before, "eu-1", "environment = 'development'", "environment = 'production'"), "");
        let (without, _) = TWO.split_once("[[regions]]\nid = 2").unwrap();
        let without = Cluster::parse(without).unwrap();
        assert!(Found::Label(before).contradictions(&without, "eu-1").is_empty());
        let fewer = Label::of(&without, "eu-1", false);
        assert_eq!(messages(&fewer, "eu-1", "c", "c"), "");
    }

    #[test]
    fn a_label_is_read_as_it_was_written_and_so_is_the_name_that_stood_there_before() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(Found::read(data.path()).unwrap(), Found::Nothing);
        std::fs::write(data.path().join(FILE), "eu-1").unwrap();
        let cluster = Cluster::parse(TWO).unwrap();
        let found = Found::read(data.path()).unwrap();
        assert_eq!(found, Found::Name("eu-1".into()));
        assert!(found.contradictions(&cluster, "eu-1").is_empty());
        assert_eq!(found.contradictions(&cluster, "us-1"), ["node = \"us-1\"; it is the data of \"eu-1\""]);
        let renamed = Cluster::parse(&TWO.replace("'eu-1'", "'eu-a'")).unwrap();
        assert!(found.contradictions(&renamed, "eu-a").is_empty());
        let label = Label::of(&cluster, "eu-1", true);
        label.write(data.path()).unwrap();
        assert_eq!(Found::read(data.path()).unwrap(), Found::Label(label));
    }
}
