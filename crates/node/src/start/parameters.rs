//! The parameters of a node's start, and the steps that follow from the state of its disk.

use crate::rejoin::region::NewIncarnation;
use crate::rejoin::{NothingKept, Rejoin, restored};
use crate::topics::Settings;
use backup::restore::region::Restored;
use consensus::{StartError, Timing};
use identity::{Account, SessionKey};
use keyring::SigningKey;
use model::cluster::{Cluster, Region};
use replica::ControlGroup;
use replica::audit_log::journal::Journals;
use replica::world::World;
use std::io;
use std::sync::Arc;

/// The state of a node's disk at the start.
pub enum Disk {
    /// The data that the node acknowledged.
    Kept,
    /// Empty, because the cluster is new.
    New,
    /// Empty, because the data was lost, or with only the data groups of a restore. Each group must remove the node and add
    /// it again before it counts as a member. If the node stops before [`crate::start::Running::come_back`] has returned, its next
    /// start is the same; or [`Disk::Begun`], once [`Keep`] was called.
    Lost(Keep, Option<Box<Restored>>),
    /// Incomplete data of a region that starts over after losing its disks.
    Begun,
    /// The data of a restore, with which the cluster starts over.
    Restored,
}

/// Stores the new incarnation of a region that starts over, before any data is written in it.
pub type Keep = Box<dyn FnOnce(u16) -> io::Result<()> + Send + Sync>;

/// The steps that a node has left before it can work for others.
pub(super) enum Back {
    /// None: the node is complete.
    Whole,
    /// The data groups have to add the node again.
    Returns(Rejoin),
    /// The region starts over with this node and has to fetch its data from the other regions.
    Begins,
    /// The cluster starts over with this node, which has to repeat erasures.
    Restored,
}

impl Disk {
    /// Returns the steps that a node has left, and rejoins the control group if it lost its disk. Updates the region's
    /// incarnation.
    pub(super) async fn back(
        self,
        start: &Start,
        comeback: Option<Rejoin>,
        control: &ControlGroup,
        region: &mut Region,
    ) -> Result<Back, StartFailed> {
        let (keep, restored, comeback) = match (self, comeback) {
            (Self::Lost(keep, restored), Some(comeback)) => (keep, restored, comeback),
            (Self::Begun, _) => return Ok(Back::Begins),
            (Self::Restored, _) => {
                let Some(other) = restored::other_cluster(&start.cluster, &*start.world.link, &start.name).await else {
                    return Ok(Back::Restored);
                };
                let reason = format!("node {other} runs already: start this one with --rejoin");
                return Err(StartFailed::Restored(reason));
            }
            _ => return Ok(Back::Whole),
        };
        let anew = match restored {
            Some(restored) => NewIncarnation::Yes(
                comeback.restored(control, &restored, start.defect).await.map_err(StartFailed::Restored)?,
            ),
            None => {
                comeback.control(control).await?;
                comeback.region(control).await
            }
        };
        let (NewIncarnation::No(incarnation) | NewIncarnation::Yes(incarnation)) = anew;
        region.incarnation = incarnation;
        comeback.gates.is_of(incarnation);
        if anew == NewIncarnation::No(incarnation) {
            return Ok(Back::Returns(comeback));
        }
        keep(incarnation)?;
        Ok(Back::Begins)
    }
}

/// The parameters of a node's start.
pub struct Start {
    /// The cluster's description.
    pub cluster: Arc<Cluster>,
    /// The name of this node in the description.
    pub name: String,
    /// The environment of the node.
    pub world: World,
    /// The Raft timing inside the region.
    pub timing: Timing,
    /// The key that signs this region's audit checkpoints.
    pub audit_key: SigningKey,
    /// The settings of the topics.
    pub settings: Settings,
    /// The journals of answered reads.
    pub journals: Arc<dyn Journals>,
    /// The state of this node's disk.
    pub disk: Disk,
    /// The first session key and administrator. Only set at the first start of a cluster.
    pub bootstrap: Option<(SessionKey, Account)>,
    /// **For tests only.** A defect that is planted in this node.
    pub defect: model::Planted,
    /// **For tests only.** Other sizes than the default ones.
    pub sizes: machine::Sizes,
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
