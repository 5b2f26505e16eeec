//! The findings about one node: its certificates, its disk, its files, its pipeline and its settings.

use super::StatusChecker;
use super::finding::{Finding, FindingSet};
use crate::settings::applied::AppliedSettings;
use crate::settings::local;
use crate::types::StatusLevel::{self, Critical, Unknown, Warning};
use replica::call::Call;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use topology::join::NodeAddresses;

pub(super) const AREAS: [&str; 5] = ["certificates", "disks", "files", "pipeline", "settings"];
/// The areas that a node of the previous release does not report.
pub(super) const AREAS_SINCE_LAST_RELEASE: [&str; 2] = ["files", "pipeline"];
/// The free share of a disk, in percent, below which it is critical, and below which it gets a warning.
const FREE_PERCENT_THRESHOLDS: [u64; 2] = [5, 15];

#[derive(Serialize, Deserialize)]
pub(super) struct CheckMachine;

#[derive(Serialize, Deserialize)]
pub(super) struct MachineReport {
    pub findings: Vec<Finding>,
    pub applied: AppliedSettings,
    /// The hashes of the keys that apply from the node's local files.
    hashes: BTreeMap<String, [u8; 32]>,
}

impl Call for CheckMachine {
    const NAME: &'static str = "status.machine";
    const TIMEOUT: Duration = Duration::from_secs(5);
    const CROSSES_REGIONS: bool = true;
    type Response = MachineReport;
}

impl StatusChecker {
    pub(super) async fn check_machine(&self) -> Option<MachineReport> {
        let node = &*self.node;
        let applied = self.settings.applied_settings()?;
        let local_config = self.settings.local_config.get()?.clone();
        let mut findings = FindingSet::new(Some(&node.local.name));
        let is_stored = applied.version > 0;
        match self.certificate_findings.get().and_then(|read_findings| read_findings()) {
            None => findings.add(Unknown, "certificates", "not read yet", "holdfast cluster certificates"),
            Some(expiring) => expiring
                .iter()
                .for_each(|(level, text, next_step)| findings.add(*level, "certificates", text, next_step)),
        }
        findings.ok_if_empty("certificates", "none needs renewing by hand");
        let incomplete = node.metrics.recordings.with_label_values(&["incomplete"]).get() as u64;
        if incomplete > 0 {
            let reason =
                format!("{incomplete} files of the tenants that it leads lack a copy, which a node cannot store");
            findings.add(Warning, "disks", reason, "free or enlarge that node's disk, or add a node");
        }
        let [free, size] =
            ["free", "size"].map(|label| node.metrics.disk_bytes.with_label_values(&[label]).get() as u64);
        match (100 * free).checked_div(size) {
            None => findings.add(Unknown, "disks", "not measured yet", "holdfast status"),
            Some(percent) if percent < FREE_PERCENT_THRESHOLDS[1] => findings.add(
                level_for(percent, FREE_PERCENT_THRESHOLDS),
                "disks",
                format!("{percent} % are free"),
                "enlarge the disk, or see holdfast cluster nodes and holdfast retention show",
            ),
            Some(_) => findings.ok_if_empty("disks", format!("{} % or more are free", FREE_PERCENT_THRESHOLDS[1])),
        }
        self.check_files(&mut findings);
        super::pipeline::check(self.pipeline.get().cloned(), &node.world.background, &mut findings).await;
        if node
            .topology()
            .cluster
            .node(node.local.id)
            .is_some_and(|(_, member)| NodeAddresses::from_config(member) != NodeAddresses::from_config(&node.local))
        {
            let next_step = "start the node that had them with its new ones, or read this node's log";
            findings.add(
                Warning,
                "settings",
                "the cluster does not have the addresses in its cluster.toml yet",
                next_step,
            );
        }
        for reason in applied.errors.values() {
            findings.add(
                Critical,
                "settings",
                reason,
                if is_stored {
                    "mend that on the node, or holdfast settings rollback"
                } else {
                    "mend the node's files"
                },
            );
        }
        let hashes =
            node.world.background.spawn_blocking(move || local::setting_hashes(&local_config, is_stored)).await.ok()?;
        let hashes = hashes
            .inspect_err(|error| findings.add(Warning, "settings", format!("{error:#}"), "holdfast check-config"));
        Some(MachineReport { findings: findings.items, applied, hashes: hashes.unwrap_or_default() })
    }
}

const fn level_for(value: u64, [critical, _]: [u64; 2]) -> StatusLevel {
    if value < critical { Critical } else { Warning }
}

/// Compares the settings of a region's nodes with each other, and with the stored `version`.
pub(super) fn compare_settings(findings: &mut FindingSet, nodes: &[(&str, &MachineReport)], version: u64) {
    let names_where = |predicate: &dyn Fn(&MachineReport) -> bool| {
        Vec::from_iter(nodes.iter().filter(|(_, report)| predicate(report)).map(|(name, _)| *name)).join(", ")
    };
    let Some((first, reference)) = nodes.first() else { return };
    let next_step = if version == 0 {
        "make the files equal, or holdfast settings import"
    } else {
        "make node.toml equal in that, and restart"
    };
    for key in nodes.iter().flat_map(|(_, report)| report.hashes.keys()).collect::<BTreeSet<_>>() {
        let differing = names_where(&|report| report.hashes.get(key) != reference.hashes.get(key));
        if !differing.is_empty() {
            findings.add(Warning, "settings", format!("{key} differs between {first} and {differing}"), next_step);
        }
    }
    let runnable_tasks = |report: &MachineReport| {
        BTreeSet::from_iter(report.applied.offers().into_iter().filter_map(|(task, can_run)| can_run.then_some(task)))
    };
    let all_tasks: BTreeSet<String> = nodes.iter().flat_map(|(_, report)| runnable_tasks(report)).collect();
    for (name, report) in nodes {
        let skipped_tasks = Vec::from_iter(&all_tasks - &runnable_tasks(report)).join(", ");
        if report.applied.version < version {
            findings.add(
                Warning,
                "settings",
                format!("{name} still runs version {}", report.applied.version),
                "holdfast settings status",
            );
        } else if !skipped_tasks.is_empty() {
            findings.add(
                Warning,
                "settings",
                format!("{name} cannot run these tasks, and leaves them to others: {skipped_tasks}"),
                "holdfast settings status",
            );
        }
    }
}
