//! Restores a region that lost all its disks: one of its nodes starts it anew with the data of the other regions.
//!
//! The control plane assigns a new incarnation to the region's changes. Other regions know the sequence numbers of the
//! old one, and these must not be used twice. The other nodes then rejoin the first one as in any running region.

use super::way::{Way, way};
use super::{PAUSE, Patience, Rejoin};
use bytes::Bytes;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::codec::{decode, encode};
use model::{GroupId, RegionId, TenantId};
use replica::{ControlGroup, Node};
use std::time::Duration;
use store::replication::links::Links;
use tokio::time::Instant;

/// A region that does not respond for this long is no longer waited for, if another one has sent everything it had.
const SILENT_AFTER: Duration = Duration::from_secs(60);
/// The interval at which the progress is logged.
const TOLD_EVERY: Duration = Duration::from_secs(10);

/// The state in which a node that lost its disk finds its region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewIncarnation {
    /// Other nodes have kept their data. The region is in this incarnation.
    No(u16),
    /// No node has kept its data. This node starts the region anew in this incarnation.
    Yes(u16),
}

impl Rejoin {
    /// Finds out whether the region has kept data. This node must have rejoined the control group before.
    pub async fn region(&self, control: &ControlGroup) -> NewIncarnation {
        // All groups have the same voters, so one stands for all.
        let (near, group) = (self.near(), GroupId::new(0));
        let mut patience = Patience::default();
        loop {
            let said = self.look(group, &near).await;
            match way(self.place.id, &near, &said) {
                Way::Return => {
                    let known = said.values().filter(|standing| !standing.has_lost).find_map(|one| one.incarnation);
                    return NewIncarnation::No(
                        known.unwrap_or_else(|| control.machine.control().incarnation(&self.region)),
                    );
                }
                Way::Nothing => match near.first().filter(|first| **first < self.place.id) {
                    Some(first) => patience.tell(&format!(
                        "no node of region {} has kept its data; {} begins it anew",
                        self.region.name,
                        self.names(&[*first].into())
                    )),
                    None => {
                        if let Some(incarnation) = self.begins(control).await {
                            return NewIncarnation::Yes(incarnation);
                        }
                    }
                },
                Way::Ask(silent) => {
                    patience.tell(&format!("region {} waits for {}", self.region.name, self.names(&silent)));
                }
                Way::Elect => patience.tell(&format!("region {} has no leader yet", self.region.name)),
                Way::Spare | Way::Lend => {
                    let kept = said.iter().filter(|(_, standing)| !standing.has_lost).map(|(id, _)| *id).collect();
                    patience.tell(&format!(
                        "{} kept its data, which is no majority of region {}: see 'Most disks of a region' in the manual",
                        self.names(&kept),
                        self.region.name
                    ));
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Asks the control plane for an incarnation that the region has never used.
    async fn begins(&self, control: &ControlGroup) -> Option<u16> {
        let draft = AuditDraft {
            resource: Some(format!("regions/{}", self.region.name)),
            values: Some((Some("\"lost all its disks\"".into()), Some("\"begins anew\"".into()))),
            node: self.place.id,
            ..AuditDraft::new(audit::Action::ClusterMember)
        };
        let command = ControlCommand::BeginAnew { region: self.region.id, described: self.region.incarnation, draft };
        let done = control.proposer.propose(TenantId::PLATFORM, Bytes::from(encode(&command))).await.ok()?;
        match decode(&done.result) {
            Ok(ControlOutcome::Incarnation(incarnation)) => {
                tracing::warn!(region = self.region.name, incarnation, "all disks lost: the region starts anew");
                Some(incarnation)
            }
            other => {
                tracing::error!(?other, "the region cannot start a new incarnation");
                None
            }
        }
    }
}

/// Waits until a restored region has everything that the other regions had when they first connected.
pub async fn catch_up(node: &Node, links: &Links) {
    let others: Vec<RegionId> =
        node.cluster.regions.iter().map(|region| region.id).filter(|id| *id != node.region.id).collect();
    let (began, mut told) = (Instant::now(), Instant::now());
    loop {
        let links = links.views.lock().clone();
        let of = |region: RegionId| links.iter().filter(move |((_, from), _)| *from == region).map(|(_, link)| link);
        let is_whole = |region: &&RegionId| {
            of(**region).filter(|link| link.has_caught_up).count() == usize::from(node.cluster.groups)
        };
        let is_heard = |region: &&RegionId| of(**region).any(|link| link.connected);
        let missing: Vec<&RegionId> = others.iter().filter(|region| !is_whole(region)).collect();
        let waits_for_nobody = missing.iter().all(|region| !is_heard(region)) && began.elapsed() >= SILENT_AFTER;
        if missing.is_empty() || missing.len() < others.len() && waits_for_nobody {
            tracing::info!(region = node.region.name, "the region has received the data of the other regions");
            return;
        }
        if told.elapsed() >= TOLD_EVERY {
            told = Instant::now();
            for region in missing {
                let behind: u64 = of(*region).filter_map(|link| link.behind).sum();
                tracing::info!(from = node.region_name(*region), behind, "the region catches up");
            }
        }
        tokio::time::sleep(PAUSE / 5).await;
    }
}
