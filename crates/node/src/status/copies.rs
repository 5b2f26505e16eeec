//! The findings about the copies of data: a region's copies, one node's files, and the copies that healing rebuilds.

use super::StatusChecker;
use super::finding::FindingSet;
use crate::cluster::missing;
use crate::types::ClusterStatus;
use crate::types::StatusLevel::{self, Critical, Unknown, Warning};
use machine::compat::since;
use model::GroupId;
use model::topology::{HEALING_AUTHOR, NodeState, REPLICATION_FACTOR};
use recordings::repair::{LocalFilesReport, ObjectStorageReport};
use replica::backlog::{self, BacklogRequest, BacklogScope};

const NODES_COMMAND: &str = "holdfast cluster nodes";

impl StatusChecker {
    /// Checks the region's copies. Returns the text to show if there is no finding.
    pub(super) async fn check_copies(&self, findings: &mut FindingSet, status: &ClusterStatus) -> &'static str {
        let node = &self.node;
        let topology = self.node.topology();
        let file_subjects = ["recordings", "archived events"].map(|kind| format!("{kind} in region {}", status.region));
        if status.stuck.iter().any(|item| file_subjects.contains(&item.what))
            || !missing::describe_missing(node, |region| region == node.region.id).is_empty()
        {
            findings.add(
                Critical,
                "copies",
                "some data is missing, or lacks copies",
                "see the findings of replication",
            );
        }
        // A draining node is never ready, but still votes.
        let is_running = |id, name: &String| {
            let is_draining = topology.node_state(id) == Some(NodeState::Draining);
            status
                .nodes
                .iter()
                .any(|member| member.node == *name && member.answers && (member.not_ready.is_none() || is_draining))
        };
        let members = node.region_nodes();
        let running = Vec::from_iter(members.iter().filter(|member| is_running(member.id, &member.name)));
        let groups = Vec::from_iter(status.groups.iter().filter(|group| group.group != GroupId::CONTROL.name()));
        // A region of one node is a deliberate choice, so it gets no warning about redundancy.
        let is_single = members.len() == 1;
        let at_risk = groups.iter().filter(|group| {
            running.iter().filter(|member| group.voters.contains(&member.name)).count() <= group.voters.len() / 2 + 1
        });
        if groups.len() < node.data_groups.keys().count() {
            findings.add(Unknown, "copies", "some groups do not respond", "holdfast cluster status");
        } else if !is_single && at_risk.count() > 0 {
            let next_step = match members.len() < REPLICATION_FACTOR {
                true => "add a third node: holdfast cluster add-node",
                false => "start or replace the missing nodes: holdfast cluster nodes",
            };
            findings.add(Warning, "copies", "the region stops if it loses another node", next_step);
        }
        let control = node.control();
        if control.feature_version >= since::COMPARED_HISTORIES
            && groups.iter().all(|group| group.leader.is_some())
            && !self.overview.confirm_replicas(&running.iter().map(|member| member.id).collect()).await
        {
            findings.add(Unknown, "copies", "the replicas have not been compared lately", "holdfast cluster compare");
        }
        for item in self.overview.stuck_replicas() {
            findings.add(
                Critical,
                "copies",
                format!("the replicas of {} differ", item.what),
                "holdfast cluster compare",
            );
        }
        let mut tenants = backlog::tenants_with_blobs(&control, node.region.id);
        // A region that is being filled is not relied on yet.
        tenants.retain(|id| control.tenants.get(id).is_some_and(|tenant| tenant.allows_region(node.region.id)));
        if !tenants.is_empty() {
            let request = BacklogRequest { epoch: 0, scope: BacklogScope::All };
            let backlogs = request.send(node, running.iter().map(|member| member.id).collect()).await;
            if tenants.iter().any(|id| backlogs.get(id).is_none_or(|backlog| backlog.is_partial)) {
                findings.add(
                    Unknown,
                    "copies",
                    "the recordings and archived events are not compared with their files yet",
                    "holdfast status",
                );
            }
        }
        match is_single {
            true => "no data is missing; the region has one node, and so one copy",
            false => "no data is missing, and the region can lose a node",
        }
    }

    /// Checks this node's files of recordings and of events.
    pub(super) fn check_files(&self, findings: &mut FindingSet) {
        let mut add = |level, text: String, next_step| findings.add(level, "files", text, next_step);
        let check_disk = "check the disk";
        let LocalFilesReport { unchecked_reason, lost_bytes, damaged } =
            self.overview.recordings.repair.local_files_report().unwrap_or_default();
        if let Some(reason) = unchecked_reason {
            add(Unknown, format!("its files {reason}"), "holdfast status");
        }
        if lost_bytes > 0 {
            let text = format!("{lost_bytes} bytes of recordings or events have vanished from its disk lately");
            add(Warning, text, "find out what deletes them; the node fetches them again from other copies");
        }
        if damaged > 0 {
            add(Warning, format!("{damaged} of its files of recordings or events are damaged"), check_disk);
        }
        if let Some(worker) = self.search.archive_worker() {
            if let broken @ 1.. = worker.broken_files(&self.node).len() {
                let next_step = "see holdfast events status; searches name these files, and lack their events";
                add(Warning, format!("{broken} files of its archive of events are damaged or given up"), next_step);
            }
            if let Some(reason) = worker.write_error() {
                add(Warning, format!("events cannot be archived: {reason}"), "make room, or start the missing nodes");
            }
            if let Some(reason) = worker.handover_error() {
                add(
                    Warning,
                    format!("its archive of events is not handed over: {reason}"),
                    "see docs/operate/upgrades.md",
                );
            }
            if worker.is_nearly_full(&self.node) {
                let text = "its archive of events is nearly full, and then deletes days before they expire";
                add(
                    Warning,
                    text.into(),
                    "raise archive.max_bytes or shorten the retention; see holdfast events status",
                );
            }
        }
        findings.ok_if_empty("files", "this process has seen no file vanish lately, and found no damaged file");
        if let Some(report) = self.overview.recordings.repair.object_storage_report() {
            check_object_store(findings, report);
        }
    }

    pub(super) fn check_healing(&self, findings: &mut FindingSet) {
        let topology = self.node.topology();
        for (_, member) in topology.cluster.nodes().filter(|(_, member)| topology.is_evacuated(member.id)) {
            let mut drained = FindingSet::new(Some(&member.name));
            drained.add(Warning, "healing", "has drained it, because it did not respond", NODES_COMMAND);
            findings.items.append(&mut drained.items);
        }
        if let Some(change) = topology.running.as_ref().filter(|change| change.author == HEALING_AUTHOR) {
            findings.add(StatusLevel::Ok, "healing", format!("is at work: {}", change.title), "");
        }
        if !self.node.control.group.has_live_leader() {
            findings.add(Unknown, "healing", "the control group has no leader", "holdfast cluster status");
        }
        findings.ok_if_empty("healing", "has drained no node");
    }
}

/// Checks the object store, as one node sees it.
fn check_object_store(findings: &mut FindingSet, report: ObjectStorageReport) {
    let ObjectStorageReport { location, stubs, objects, access, lost, blockers } = report;
    let mut add = |level, text: String, next_step| findings.add(level, "files", text, next_step);
    let Some(location) = location else {
        let text = format!("{} of its files are in object storage, which is no longer configured", stubs.files);
        return add(Critical, text, "set [object_storage] again; bring_back = true returns the files to the disks");
    };
    match (access, objects) {
        (Some(Err(error)), _) => {
            let level = if stubs.files > 0 { Critical } else { Warning };
            add(
                level,
                format!("the object store fails at {location}: {error}"),
                "check the store and [object_storage]",
            );
        }
        (Some(Ok(())), Some(objects)) if stubs.files == 0 => {
            add(
                StatusLevel::Ok,
                format!("none of its files is in {location}; its last check found {objects} objects"),
                "",
            );
        }
        (Some(Ok(())), Some(_)) => add(StatusLevel::Ok, format!("{} of its files are in {location}", stubs.files), ""),
        _ => add(Unknown, format!("the objects in {location} are not checked yet"), "holdfast status"),
    }
    if lost > 0 {
        let next_step = "check object_storage.to; if no other region replaces them, `holdfast restore recordings` or `restore events`";
        add(Critical, format!("{lost} of its objects in {location} are lost or damaged"), next_step);
    }
    for blocker in blockers {
        add(Warning, blocker, "see docs/operate/object-storage.md");
    }
}
