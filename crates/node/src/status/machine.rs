//! The findings about one node: its certificates, its disk, its files, its pipeline and its settings.

use super::Examiner;
use super::finding::{Finding, Findings};
use crate::settings::applied::Applied;
use crate::settings::own;
use crate::types::StatusLevel::{self, Critical, Unknown, Warning};
use replica::call::Call;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use topology::join::NodeAddresses;

pub(super) const AREAS: [&str; 5] = ["certificates", "disks", "files", "pipeline", "settings"];
/// The areas that a node of the previous release does not report.
pub(super) const NEW_AREAS: [&str; 2] = ["files", "pipeline"];
/// The free share of a disk, in percent, below which it is critical, and below which it gets a warning.
const PERCENT_MIN: [u64; 2] = [5, 15];

#[derive(Serialize, Deserialize)]
pub(super) struct Examine;

#[derive(Serialize, Deserialize)]
pub(super) struct Machine {
    pub findings: Vec<Finding>,
    pub applied: Applied,
    /// The hashes of the keys that apply from the node's local files.
    hashes: BTreeMap<String, [u8; 32]>,
}

impl Call for Examine {
    const NAME: &'static str = "status.machine";
    const TIMEOUT: Duration = Duration::from_secs(5);
    const CROSSES_REGIONS: bool = true;
    type Response = Machine;
}

impl Examiner {
    pub(super) async fn machine(&self) -> Option<Machine> {
        let node = &*self.node;
        let applied = self.settings.report()?;
        let own = self.settings.own.get()?.clone();
        let mut found = Findings::about(Some(&node.local.name));
        let is_stored = applied.version > 0;
        match self.certificates.get().and_then(|concerns| concerns()) {
            None => found.add(Unknown, "certificates", "not read yet", "holdfast cluster certificates"),
            Some(all) => all.iter().for_each(|(level, text, next)| found.add(*level, "certificates", text, next)),
        }
        found.otherwise_well("certificates", "none needs renewing by hand");
        let incomplete = node.metrics.recordings.with_label_values(&["incomplete"]).get() as u64;
        if incomplete > 0 {
            let why = format!("{incomplete} files of the tenants that it leads lack a copy, which a node cannot store");
            found.add(Warning, "disks", why, "free or enlarge that node's disk, or add a node");
        }
        let [free, size] = ["free", "size"].map(|what| node.metrics.disk_bytes.with_label_values(&[what]).get() as u64);
        match (100 * free).checked_div(size) {
            None => found.add(Unknown, "disks", "not measured yet", "holdfast status"),
            Some(percent) if percent < PERCENT_MIN[1] => found.add(
                level(percent, PERCENT_MIN),
                "disks",
                format!("{percent} % are free"),
                "enlarge the disk, or see holdfast cluster nodes and holdfast retention show",
            ),
            Some(_) => found.otherwise_well("disks", format!("{} % or more are free", PERCENT_MIN[1])),
        }
        self.files(&mut found);
        super::pipeline::examine(self.pipeline.get().cloned(), &node.world.background, &mut found).await;
        if node
            .topology()
            .cluster
            .node(node.local.id)
            .is_some_and(|(_, known)| NodeAddresses::from_config(known) != NodeAddresses::from_config(&node.local))
        {
            let next = "start the node that had them with its new ones, or read this node's log";
            found.add(Warning, "settings", "the cluster does not have the addresses in its cluster.toml yet", next);
        }
        for why in applied.faults.values() {
            found.add(
                Critical,
                "settings",
                why,
                if is_stored {
                    "mend that on the node, or holdfast settings rollback"
                } else {
                    "mend the node's files"
                },
            );
        }
        let hashes = node.world.background.spawn_blocking(move || own::hashes(&own, is_stored)).await.ok()?;
        let hashes =
            hashes.inspect_err(|error| found.add(Warning, "settings", format!("{error:#}"), "holdfast check-config"));
        Some(Machine { findings: found.all, applied, hashes: hashes.unwrap_or_default() })
    }
}

const fn level(value: u64, [critical, _]: [u64; 2]) -> StatusLevel {
    if value < critical { Critical } else { Warning }
}

/// Compares the settings of a region's nodes with each other, and with the stored `version`.
pub(super) fn compare(found: &mut Findings, nodes: &[(&str, &Machine)], version: u64) {
    let those = |is_so: &dyn Fn(&Machine) -> bool| {
        Vec::from_iter(nodes.iter().filter(|(_, one)| is_so(one)).map(|(name, _)| *name)).join(", ")
    };
    let Some((first, model)) = nodes.first() else { return };
    let next = if version == 0 {
        "make the files equal, or holdfast settings import"
    } else {
        "make node.toml equal in that, and restart"
    };
    for key in nodes.iter().flat_map(|(_, one)| one.hashes.keys()).collect::<BTreeSet<_>>() {
        let others = those(&|one| one.hashes.get(key) != model.hashes.get(key));
        if !others.is_empty() {
            found.add(Warning, "settings", format!("{key} differs between {first} and {others}"), next);
        }
    }
    let able = |one: &Machine| {
        BTreeSet::from_iter(one.applied.offers().into_iter().filter_map(|(task, fits)| fits.then_some(task)))
    };
    let all: BTreeSet<String> = nodes.iter().flat_map(|(_, one)| able(one)).collect();
    for (name, one) in nodes {
        let left = Vec::from_iter(&all - &able(one)).join(", ");
        if one.applied.version < version {
            found.add(
                Warning,
                "settings",
                format!("{name} still runs version {}", one.applied.version),
                "holdfast settings status",
            );
        } else if !left.is_empty() {
            found.add(
                Warning,
                "settings",
                format!("{name} cannot run these tasks, and leaves them to others: {left}"),
                "holdfast settings status",
            );
        }
    }
}
