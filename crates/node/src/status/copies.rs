//! The findings about the copies of data: in a region, on one node, and those that healing rebuilds.

use super::Examiner;
use super::finding::Findings;
use crate::cluster::missing;
use crate::types::ClusterStatus;
use crate::types::StatusLevel::{self, Critical, Unknown, Warning};
use machine::compat::since;
use model::GroupId;
use model::topology::{HEALING_AUTHOR, NodeState, REPLICATION_FACTOR};
use recordings::repair::{LocalFilesReport, ObjectStorageReport};
use replica::backlog::{self, BacklogRequest, BacklogScope};

const NODES: &str = "holdfast cluster nodes";

impl Examiner {
    /// Checks the region's copies. Returns the text to show if there is no finding.
    pub(super) async fn copies(&self, found: &mut Findings, status: &ClusterStatus) -> &'static str {
        let node = &self.node;
        let topology = self.node.topology();
        let files = ["recordings", "archived events"].map(|kind| format!("{kind} in region {}", status.region));
        if status.stuck.iter().any(|item| files.contains(&item.what))
            || !missing::reasons(node, |region| region == node.region.id).is_empty()
        {
            found.add(Critical, "copies", "some data is missing, or lacks copies", "see the findings of replication");
        }
        // A draining node is never ready, but still votes.
        let runs = |id, name: &String| {
            let is_draining = topology.node_state(id) == Some(NodeState::Draining);
            status.nodes.iter().any(|one| one.node == *name && one.answers && (one.not_ready.is_none() || is_draining))
        };
        let members = node.region_nodes();
        let running = Vec::from_iter(members.iter().filter(|one| runs(one.id, &one.name)));
        let groups = Vec::from_iter(status.groups.iter().filter(|group| group.group != GroupId::CONTROL.name()));
        // A region of one node is a deliberate choice, so it gets no warning about redundancy.
        let is_single = members.len() == 1;
        let exposed = groups.iter().filter(|group| {
            running.iter().filter(|one| group.voters.contains(&one.name)).count() <= group.voters.len() / 2 + 1
        });
        if groups.len() < node.data_groups.keys().count() {
            found.add(Unknown, "copies", "some groups do not respond", "holdfast cluster status");
        } else if !is_single && exposed.count() > 0 {
            let next = match members.len() < REPLICATION_FACTOR {
                true => "add a third node: holdfast cluster add-node",
                false => "start or replace the missing nodes: holdfast cluster nodes",
            };
            found.add(Warning, "copies", "the region stops if it loses another node", next);
        }
        let control = node.control();
        if control.feature_version >= since::COMPARED_HISTORIES
            && groups.iter().all(|group| group.leader.is_some())
            && !self.overview.are_replicas_compared(&running.iter().map(|one| one.id).collect()).await
        {
            found.add(Unknown, "copies", "the replicas have not been compared lately", "holdfast cluster compare");
        }
        for item in self.overview.stuck_replicas() {
            found.add(Critical, "copies", format!("the replicas of {} differ", item.what), "holdfast cluster compare");
        }
        let mut tenants = backlog::tenants_with_blobs(&control, node.region.id);
        // A region that is being filled is not relied on yet.
        tenants.retain(|id| control.tenants.get(id).is_some_and(|tenant| tenant.allows_region(node.region.id)));
        if !tenants.is_empty() {
            let request = BacklogRequest { epoch: 0, scope: BacklogScope::All };
            let all = request.send(node, running.iter().map(|one| one.id).collect()).await;
            if tenants.iter().any(|id| all.get(id).is_none_or(|arrears| arrears.is_partial)) {
                found.add(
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
    pub(super) fn files(&self, found: &mut Findings) {
        let mut add = |level, text: String, next| found.add(level, "files", text, next);
        let check = "check the disk";
        let LocalFilesReport { unchecked_reason: unchecked, lost_bytes, damaged } =
            self.overview.recordings.repair.local_files_report().unwrap_or_default();
        if let Some(why) = unchecked {
            add(Unknown, format!("its files {why}"), "holdfast status");
        }
        if lost_bytes > 0 {
            let text = format!("{lost_bytes} bytes of recordings or events have vanished from its disk lately");
            add(Warning, text, "find out what deletes them; the node fetches them again from other copies");
        }
        if damaged > 0 {
            add(Warning, format!("{damaged} of its files of recordings or events are damaged"), check);
        }
        if let Some(worker) = self.search.archive_worker() {
            if let broken @ 1.. = worker.broken_files(&self.node).len() {
                let next = "see holdfast events status; searches name these files, and lack their events";
                add(Warning, format!("{broken} files of its archive of events are damaged or given up"), next);
            }
            if let Some(why) = worker.write_error() {
                add(Warning, format!("events cannot be archived: {why}"), "make room, or start the missing nodes");
            }
            if let Some(why) = worker.handover_error() {
                add(
                    Warning,
                    format!("its archive of events is not handed over: {why}"),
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
        found.otherwise_well("files", "this process has seen no file vanish lately, and found no damaged file");
        if let Some(report) = self.overview.recordings.repair.object_storage_report() {
            objects(found, report);
        }
    }

    pub(super) fn healing(&self, found: &mut Findings) {
        let topology = self.node.topology();
        for (_, one) in topology.cluster.nodes().filter(|(_, one)| topology.is_evacuated(one.id)) {
            let mut drained = Findings::about(Some(&one.name));
            drained.add(Warning, "healing", "has drained it, because it did not respond", NODES);
            found.all.append(&mut drained.all);
        }
        if let Some(running) = topology.running.as_ref().filter(|running| running.author == HEALING_AUTHOR) {
            found.add(StatusLevel::Ok, "healing", format!("is at work: {}", running.title), "");
        }
        if !self.node.control.group.has_live_leader() {
            found.add(Unknown, "healing", "the control group has no leader", "holdfast cluster status");
        }
        found.otherwise_well("healing", "has drained no node");
    }
}

/// Checks the object store, as one node sees it.
fn objects(found: &mut Findings, report: ObjectStorageReport) {
    let ObjectStorageReport { location, stubs, objects, access, lost, blockers: obstacles } = report;
    let mut add = |level, text: String, next| found.add(level, "files", text, next);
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
        let next = "check object_storage.to; if no other region replaces them, `holdfast restore recordings` or `restore events`";
        add(Critical, format!("{lost} of its objects in {location} are lost or damaged"), next);
    }
    for obstacle in obstacles {
        add(Warning, obstacle, "see docs/operate/object-storage.md");
    }
}
