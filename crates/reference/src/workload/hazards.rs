//! Chooses the hazards of a topology change. They last until the change ends, or reports that it waits for them.

use super::run::Run;
use crate::Node;
use crate::random::Random;
use crate::topology::Hazard;

/// `victim` is the running node that the change removes, and `other` any node.
pub(super) fn draw(run: &Run, random: &mut Random, victim: Option<Node>, other: Node) -> Vec<Hazard> {
    let archive = run.archive.lock().clone();
    let mut hazards = Vec::new();
    let files = archive.files.into_values().collect();
    match victim.filter(|node| node.region == archive.region) {
        Some(node) if random.percent(70) => hazards.push(Hazard::LastCopies(files, node)),
        _ => hazards.extend(random.percent(35).then_some(Hazard::Unreadable(files))),
    }
    hazards.extend(random.percent(20).then_some(Hazard::SlowLink(other)));
    hazards.extend((random.percent(50) || victim.is_some()).then_some(Hazard::SinkDown));
    hazards
}
