//! The parameters of a node's start, and the steps that follow from the state of its disk.
//!
//! Invariant: if the region starts over, its new incarnation is stored before the recovery returns, and so before any
//! data group is opened in it.

use crate::rejoin::region::NewIncarnation;
use crate::rejoin::{NothingKept, Rejoin, restored};
use crate::topics::Settings;
use backup::restore::region::RestoreReport;
use consensus::{StartError, Timing};
use identity::{Account, SessionKey};
use keyring::SigningKey;
use machine::state::known_topology::KnownTopology;
use model::cluster::{Cluster, Region};
use replica::ControlGroup;
use replica::audit_log::journal::JournalStore;
use replica::world::World;
use std::io;
use std::sync::Arc;

/// The state of a node's disk at the start.
pub enum Disk {
    /// The data that the node acknowledged.
    Kept,
    /// Empty, because the cluster is new, or because this node joins an adopted one.
    New,
    /// Empty, because the data was lost, or with only the data groups of a restore. Each group must remove the node and
    /// add it again. If the node stops before [`crate::start::Running::finish_rejoin`] has returned, its next start is
    /// `Lost` again, or [`Disk::Begun`] once the [`Keep`] was called.
    Lost(Keep, Option<Box<RestoreReport>>),
    /// Incomplete data of a region that starts over after losing its disks.
    Begun,
    /// The data of a restore, with which the cluster starts over.
    Restored,
}

/// Stores the new incarnation of a region that starts over, before any data is written in it.
pub type Keep = Box<dyn FnOnce(u16) -> io::Result<()> + Send + Sync>;

/// The recovery that remains after a node's start. `Running::finish_rejoin` does it, and ends in `Complete`.
pub(super) enum Recovery {
    /// Nothing remains.
    Complete,
    /// The node is new, and has to be admitted.
    Joining,
    /// The data groups have to add the node again.
    Rejoining(Rejoin),
    /// The region starts over with this node and has to fetch its data from the other regions.
    CatchingUp,
    /// The cluster starts over with this node, which has to repeat erasures.
    Restored,
}

impl Disk {
    /// Rejoins the control group if the disk was lost, updates the region's incarnation, and returns the remaining
    /// work.
    pub(super) async fn recover(
        self,
        start: &Start,
        rejoin: Option<Rejoin>,
        control: &ControlGroup,
        region: &mut Region,
    ) -> Result<Recovery, StartFailed> {
        let (keep, restored, rejoin) = match (self, rejoin) {
            (Self::Lost(keep, restored), Some(rejoin)) => (keep, restored, rejoin),
            (Self::Begun, _) => return Ok(Recovery::CatchingUp),
            (Self::Restored, _) => {
                let Some(other) = restored::other_cluster(&start.cluster, &*start.world.link, &start.name).await else {
                    return Ok(Recovery::Restored);
                };
                let reason = format!("node {other} runs already: start this one with --rejoin");
                return Err(StartFailed::Restored(reason));
            }
            (Self::New, _) if start.topology.get().is_adopted() => return Ok(Recovery::Joining),
            _ => return Ok(Recovery::Complete),
        };
        // Either the region starts over with this node, in a new incarnation, or other nodes have kept its data.
        let anew = match restored {
            Some(restored) => NewIncarnation::Yes(
                rejoin.restored(control, &restored, start.defect).await.map_err(StartFailed::Restored)?,
            ),
            None => {
                rejoin.control(control).await?;
                let nothing = (!start.defect.has(machine::defects::LOSS_UNNOTED)).then(Default::default);
                rejoin.region(control, nothing.as_ref()).await
            }
        };
        let (NewIncarnation::No(incarnation) | NewIncarnation::Yes(incarnation)) = anew;
        region.incarnation = incarnation;
        rejoin.gates.set_incarnation(incarnation);
        if anew == NewIncarnation::No(incarnation) {
            return Ok(Recovery::Rejoining(rejoin));
        }
        keep(incarnation)?;
        Ok(Recovery::CatchingUp)
    }
}

/// The parameters of a node's start.
pub struct Start {
    /// The regions and nodes at the start, with the incarnation of this node's data.
    pub cluster: Arc<Cluster>,
    /// The topology that this node had stored, or else that of `cluster`. The node keeps it up to date.
    pub topology: KnownTopology,
    /// The name of this node in the description.
    pub name: String,
    pub world: World,
    /// The Raft timing inside the region.
    pub timing: Timing,
    /// The key that signs this region's audit checkpoints.
    pub audit_key: SigningKey,
    pub settings: Settings,
    /// The journals of served reads.
    pub journals: Arc<dyn JournalStore>,
    pub disk: Disk,
    /// The first session key and administrator. Only set at the first start of a cluster.
    pub bootstrap: Option<(SessionKey, Account)>,
    /// **For tests only.** A defect that is planted in this node.
    pub defect: model::PlantedDefect,
    /// **For tests only.** Overrides of the state machine's size limits.
    pub sizes: machine::ChunkSizes,
}

/// The reason why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartFailed {
    /// The cluster's description does not contain the node.
    #[error("node '{0}' is not in the cluster's description")]
    Unknown(String),
    /// The disk failed, or contains unreadable data.
    #[error("the disk failed: {0}")]
    Disk(#[from] io::Error),
    /// A group did not start.
    #[error(transparent)]
    Group(#[from] StartError),
    /// This node lost its disk, and all other nodes lost theirs.
    #[error(transparent)]
    NothingKept(#[from] NothingKept),
    /// The restored data of this node cannot be used in this way.
    #[error("{0}")]
    Restored(String),
}
