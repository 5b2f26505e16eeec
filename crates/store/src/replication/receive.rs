//! Enforces data residency on the changes that a region has pulled, before it proposes them.
//!
//! Invariant: the content of another region's change is dropped or skipped only after this node has confirmed that its
//! copy of the control plane is current.

use super::residency::{self, IntakeDecision};
use machine::control::ControlState;
use replica::Node;
use replication::Change;
use std::sync::Arc;

/// Pairs each change with whether this region needs its content. Returns `None` if that cannot be decided now.
pub(super) async fn apply_residency(
    node: &Node,
    mut control: Arc<ControlState>,
    changes: Vec<Change>,
) -> Option<Vec<(Change, bool)>> {
    // Skipped content is never sent again, so an outdated list of the tenant's regions must not decide that.
    if skips_content(node, &control, &changes) {
        node.confirmed_now_ms().await?;
        control = node.control();
    }
    let paired = changes.into_iter().map(|change| match decide_intake(node, &control, &change) {
        IntakeDecision::RequireContent => (change, true),
        IntakeDecision::DropContent => (change.without_content(), false),
        IntakeDecision::HeaderOnly | IntakeDecision::SkipContent => (change, false),
    });
    Some(paired.collect())
}

/// Returns whether this region would drop content that was sent, or skip content that another region has written for
/// it.
fn skips_content(node: &Node, control: &ControlState, changes: &[Change]) -> bool {
    let mut foreign = changes.iter().filter(|change| change.header.origin.region != node.region.id);
    foreign.any(|change| {
        matches!(decide_intake(node, control, change), IntakeDecision::DropContent | IntakeDecision::SkipContent)
    })
}

fn decide_intake(node: &Node, control: &ControlState, change: &Change) -> IntakeDecision {
    let topology = &*control.topology;
    let local_region = node.region.id;
    if node.home_group().machine.has_defect(machine::defects::CONTENT_SENT_TO_FORMER_REGION)
        && residency::is_for_former_region(topology, change, local_region)
    {
        return IntakeDecision::RequireContent;
    }
    residency::decide_intake(
        topology,
        control.tenants.get(&change.header.tenant).map(Arc::as_ref),
        change,
        local_region,
    )
}
