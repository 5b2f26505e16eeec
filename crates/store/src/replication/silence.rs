//! Writes an audit log entry if another region has been silent for a while, so that detection rules can act on it.
//!
//! Invariant: a leader audits each period of silence once, and retries until that entry is committed.

use super::links::ReplicationLinks;
use machine::command::Command;
use machine::draft::AuditDraft;
use model::{GroupId, RegionId};
use replica::Node;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A region is silent once its link for group 0 has had no stream for this long. A restart takes less time.
const SILENCE_THRESHOLD: Duration = Duration::from_secs(60);

/// A link without a stream.
#[derive(Clone, Copy)]
struct Silence {
    since: Instant,
    is_recorded: bool,
}

/// Runs until the node stops. Acts only while this node leads group 0, so that one node records each silence.
pub async fn run(node: Arc<Node>, links: Arc<ReplicationLinks>) {
    let group_zero = GroupId::new(0);
    let mut silences: BTreeMap<RegionId, Silence> = BTreeMap::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if !node.data_groups[&group_zero].group.is_leader() {
            silences.clear();
            continue;
        }
        let peers = expected_peers(&node);
        silences.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            if links.views.lock().get(&(group_zero, peer)).is_some_and(|link| link.connected) {
                silences.remove(&peer);
                continue;
            }
            let silence = silences.entry(peer).or_insert(Silence { since: Instant::now(), is_recorded: false });
            if !silence.is_recorded && silence.since.elapsed() >= SILENCE_THRESHOLD {
                // A failed proposal is repeated in the next round.
                silence.is_recorded = audit_silence(&node, group_zero, peer, silence.since.elapsed()).await;
            }
        }
    }
}

/// Returns the regions that are expected to have a link. A new one may not have been started yet.
fn expected_peers(node: &Node) -> Vec<RegionId> {
    let topology = node.topology();
    let local_region = node.region.id;
    let regions = topology.cluster.regions.iter().map(|region| region.id);
    regions
        .filter(|id| *id != local_region && topology.is_serving(*id) && topology.is_replication_source(local_region))
        .collect()
}

async fn audit_silence(node: &Node, group: GroupId, peer: RegionId, duration: Duration) -> bool {
    let draft = AuditDraft {
        refused: Some(format!("nothing heard for {} s", duration.as_secs())),
        resource: Some(format!("regions/{}", node.region_name(peer))),
        node: node.local.id,
        ..AuditDraft::new(audit::Action::ReplicationSilence)
    };
    node.propose(group, &Command::Audit(draft)).await.is_ok()
}
