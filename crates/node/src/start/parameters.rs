//! The parameters of a node's start, and the steps that follow from the state of its disk.
//!
//! Invariant: if the region starts over, its new incarnation is stored before the recovery returns, and so before any
//! data group is opened in it.

use crate::rejoin::region::RegionIncarnation;
use crate::rejoin::{NoSurvivorError, Rejoiner, restored};
use crate::topics::TopicSettings;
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
pub enum DiskState {
    /// The data that the node acknowledged.
    Intact,
    /// Empty, because the cluster is new, or because this node joins an adopted one.
    New,
    /// The data was lost. The disk is empty, or has only the data groups of a restore. Each group must remove the node
    /// and add it again. If the node stops before [`crate::start::RunningNode::finish_rejoin`] has returned, its next
    /// start is `Lost` again, or [`Self::CatchingUp`] once the [`StoreIncarnationFn`] was called.
    Lost(StoreIncarnationFn, Option<Box<RestoreReport>>),
    /// Incomplete data of a region that starts over after losing its disks.
    CatchingUp,
    /// The data of a restore, with which the cluster starts over.
    Restored,
}

/// Stores the new incarnation of a region that starts over, before any data is written in it.
pub type StoreIncarnationFn = Box<dyn FnOnce(u16) -> io::Result<()> + Send + Sync>;

/// The recovery that remains after a node's start. `RunningNode::finish_rejoin` does it, and ends in `Complete`.
pub(super) enum PendingRecovery {
    /// Nothing remains.
    Complete,
    /// The node is new, and has to be admitted.
    Joining,
    /// The data groups have to add the node again.
    Rejoining(Rejoiner),
    /// The region starts over with this node and has to fetch its data from the other regions.
    CatchingUp,
    /// The cluster starts over with this node, which has to repeat erasures.
    Restored,
}

impl DiskState {
    /// Rejoins the control group if the disk was lost, updates the region's incarnation, and returns the remaining
    /// work.
    pub(super) async fn recover(
        self,
        params: &StartParams,
        rejoiner: Option<Rejoiner>,
        control: &ControlGroup,
        region: &mut Region,
    ) -> Result<PendingRecovery, NodeStartError> {
        let (store_incarnation, restored, rejoiner) = match (self, rejoiner) {
            (Self::Lost(store_incarnation, restored), Some(rejoiner)) => (store_incarnation, restored, rejoiner),
            (Self::CatchingUp, _) => return Ok(PendingRecovery::CatchingUp),
            (Self::Restored, _) => {
                let Some(running_node) =
                    restored::find_running_cluster(&params.cluster, &*params.world.link, &params.name).await
                else {
                    return Ok(PendingRecovery::Restored);
                };
                let reason = format!("node {running_node} runs already: start this one with --rejoin");
                return Err(NodeStartError::UnusableRestore(reason));
            }
            (Self::New, _) if params.topology.get().is_adopted() => return Ok(PendingRecovery::Joining),
            _ => return Ok(PendingRecovery::Complete),
        };
        // Either the region starts over with this node, in a new incarnation, or other nodes have kept its data.
        let resolved = match restored {
            Some(restored) => RegionIncarnation::New(
                rejoiner
                    .rejoin_restored(control, &restored, params.defect)
                    .await
                    .map_err(NodeStartError::UnusableRestore)?,
            ),
            None => {
                rejoiner.rejoin_control(control).await?;
                let no_tables = (!params.defect.has(machine::defects::GAPS_NOT_RECORDED)).then(Default::default);
                rejoiner.resolve_incarnation(control, no_tables.as_ref()).await
            }
        };
        let (RegionIncarnation::Existing(incarnation) | RegionIncarnation::New(incarnation)) = resolved;
        region.incarnation = incarnation;
        rejoiner.gates.set_incarnation(incarnation);
        if resolved == RegionIncarnation::Existing(incarnation) {
            return Ok(PendingRecovery::Rejoining(rejoiner));
        }
        store_incarnation(incarnation)?;
        Ok(PendingRecovery::CatchingUp)
    }
}

/// The parameters of a node's start.
pub struct StartParams {
    /// The regions and nodes at the start, with the incarnation of this node's data.
    pub cluster: Arc<Cluster>,
    /// The topology that this node had stored, or else one that is built from `cluster`. The node keeps it up to date.
    pub topology: KnownTopology,
    /// The name of this node in the description.
    pub name: String,
    pub world: World,
    /// The Raft timing inside the region.
    pub timing: Timing,
    /// The key that signs this region's audit checkpoints.
    pub audit_key: SigningKey,
    pub settings: TopicSettings,
    /// The journals of served reads.
    pub journals: Arc<dyn JournalStore>,
    pub disk: DiskState,
    /// The first session key and administrator. Only set at the first start of a cluster.
    pub bootstrap: Option<(SessionKey, Account)>,
    /// **For tests only.** A defect that is planted in this node.
    pub defect: model::PlantedDefect,
    /// **For tests only.** Overrides of the state machine's size limits.
    pub sizes: machine::ChunkSizes,
}

/// The reason why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum NodeStartError {
    /// The cluster's description does not contain the node.
    #[error("node '{0}' is not in the cluster's description")]
    UnknownNode(String),
    /// The disk failed, or contains unreadable data.
    #[error("the disk failed: {0}")]
    Disk(#[from] io::Error),
    /// A group did not start.
    #[error(transparent)]
    Group(#[from] StartError),
    /// This node lost its disk, and all other nodes lost theirs.
    #[error(transparent)]
    NoSurvivor(#[from] NoSurvivorError),
    /// The restored data of this node cannot be used in this way.
    #[error("{0}")]
    UnusableRestore(String),
}
