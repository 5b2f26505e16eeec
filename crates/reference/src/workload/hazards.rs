//! Chooses the hazards of a topology change. They last until the change ends, or reports that it waits for them.

use super::run::RunState;
use crate::Node;
use crate::random::Random;
use crate::topology::Hazard;

/// `victim` is the running node that the change removes, and `other` any node.
pub(super) fn generate(run: &RunState, random: &mut Random, victim: Option<Node>, other: Node) -> Vec<Hazard> {
    let idle_tenant = run.idle_tenant.lock().clone();
    let mut hazards = Vec::new();
    let files = idle_tenant.files.into_values().collect();
    match victim.filter(|node| node.region == idle_tenant.region) {
        Some(node) if random.chance(70) => hazards.push(Hazard::LastCopies(files, node)),
        _ => hazards.extend(random.chance(35).then_some(Hazard::Unreadable(files))),
    }
    hazards.extend(random.chance(20).then_some(Hazard::SlowLink(other)));
    hazards.extend((random.chance(50) || victim.is_some()).then_some(Hazard::SinkDown));
    hazards
}
