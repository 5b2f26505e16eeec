//! The state of a node's disk at its start, and the steps that follow from it.

use super::{Start, StartFailed};
use crate::driver::raft::rejoin::{self, Anew, Comeback};
use crate::node::ControlGroup;
use crate::restore::region::Restored;
use model::cluster::Region;
use std::io;

/// The state of a node's disk at the start.
pub enum Disk {
    /// The data that the node acknowledged.
    Kept,
    /// Empty, because the cluster is new.
    New,
    /// Empty, because the data was lost, or with only the data groups of a restore. Each group must remove the node and add
    /// it again before it counts as a member. If the node stops before [`super::Running::come_back`] has returned, its next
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
    Returns(Comeback),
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
        comeback: Option<Comeback>,
        control: &ControlGroup,
        region: &mut Region,
    ) -> Result<Back, StartFailed> {
        let (keep, restored, comeback) = match (self, comeback) {
            (Self::Lost(keep, restored), Some(comeback)) => (keep, restored, comeback),
            (Self::Begun, _) => return Ok(Back::Begins),
            (Self::Restored, _) => {
                let Some(other) = rejoin::other_cluster(&start.cluster, &*start.world.link, &start.name).await else {
                    return Ok(Back::Restored);
                };
                let reason = format!("node {other} runs already: start this one with --rejoin");
                return Err(StartFailed::Restored(reason));
            }
            _ => return Ok(Back::Whole),
        };
        let anew = match restored {
            Some(restored) => {
                Anew::Yes(comeback.restored(control, &restored, start.defect).await.map_err(StartFailed::Restored)?)
            }
            None => {
                comeback.control(control).await?;
                comeback.region(control).await
            }
        };
        let (Anew::No(incarnation) | Anew::Yes(incarnation)) = anew;
        region.incarnation = incarnation;
        comeback.router.is_of(incarnation);
        if anew == Anew::No(incarnation) {
            return Ok(Back::Returns(comeback));
        }
        keep(incarnation)?;
        Ok(Back::Begins)
    }
}
