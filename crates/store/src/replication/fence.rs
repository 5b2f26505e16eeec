//! Raises a fence in all regions of a tenant, in two steps: each region commits the fence and returns the changes that
//! preceded it; then each confirms that it has those changes of all the others.

use super::home;
use futures::future::join_all;
use machine::command::{Command, Outcome};
use machine::compat::since;
use machine::fence::Fence;
use model::{RegionId, Tenant, VersionVector};
use replica::Node;
use std::time::Duration;

/// The time that the regions have for each of the two steps.
const STEP_WAIT: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Returns the regions that have not confirmed the fence; all of them while a node runs an earlier edition.
pub async fn raise(node: &Node, owner: &Tenant, fence: Fence) -> Vec<RegionId> {
    let mut pending = owner.allowed_regions.clone();
    if node.control().edition < since::FENCES {
        return pending;
    }
    let command = Command::Fence(owner.id, fence);
    let mut raised = send_to_all(node, &pending, &command, &VersionVector::new()).await;
    if raised.len() > 1 {
        let (regions, mut before) =
            (raised.iter().map(|(region, _)| *region).collect::<Vec<_>>(), VersionVector::new());
        raised.iter().for_each(|(_, changes)| before.join(changes));
        raised = send_to_all(node, &regions, &command, &before).await;
    }
    pending.retain(|region| raised.iter().all(|(done, _)| done != region));
    pending
}

/// Returns the regions that have the fence and the changes `seen`, each with its own changes before the fence.
async fn send_to_all(
    node: &Node,
    regions: &[RegionId],
    command: &Command,
    seen: &VersionVector,
) -> Vec<(RegionId, VersionVector)> {
    let send = async |region: RegionId| {
        loop {
            let outcome = match region == node.region.id {
                true => home::execute(node, command.clone(), seen).await,
                false => home::forward(node, region, command.clone(), seen.clone()).await.map(|(_, outcome)| outcome),
            };
            if let Ok(Outcome::Reached(changes)) = outcome {
                return (region, changes);
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    };
    let responses = join_all(regions.iter().map(|region| tokio::time::timeout(STEP_WAIT, send(*region)))).await;
    responses.into_iter().flatten().collect()
}
