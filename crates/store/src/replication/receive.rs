//! Enforces data residency on the changes that a region has pulled, before it proposes them.
//!
//! Invariant: the content of another region's change is dropped or skipped only after this node has confirmed that its
//! copy of the control plane is current.

use super::residency::{self, Intake};
use machine::control::ControlState;
use replica::Node;
use replication::Change;
use std::sync::Arc;

/// Pairs each change with whether this region needs its content. Returns `None` if that cannot be decided now.
pub(super) async fn checked(
    node: &Node,
    mut control: Arc<ControlState>,
    changes: Vec<Change>,
) -> Option<Vec<(Change, bool)>> {
    // Skipped content is never sent again, so an outdated list of the tenant's regions must not decide that.
    if passes_over(node, &control, &changes) {
        node.confirmed_now_ms().await?;
        control = node.control();
    }
    let paired = changes.into_iter().map(|change| match intake(node, &control, &change) {
        Intake::Content => (change, true),
        Intake::Dropped => (change.without_content(), false),
        Intake::Header | Intake::Skipped => (change, false),
    });
    Some(paired.collect())
}

/// Returns whether this region would drop content that was sent, or skip content that another region has written for
/// it.
fn passes_over(node: &Node, control: &ControlState, changes: &[Change]) -> bool {
    let mut foreign = changes.iter().filter(|change| change.header.origin.region != node.region.id);
    foreign.any(|change| matches!(intake(node, control, change), Intake::Dropped | Intake::Skipped))
}

fn intake(node: &Node, control: &ControlState, change: &Change) -> Intake {
    let topology = &*control.topology;
    let here = node.region.id;
    if node.home_group().machine.has_defect(machine::defects::LEAVER_SUPPLIED)
        && residency::has_left(topology, change, here)
    {
        return Intake::Content;
    }
    residency::intake(topology, control.tenants.get(&change.header.tenant).map(Arc::as_ref), change, here)
}
