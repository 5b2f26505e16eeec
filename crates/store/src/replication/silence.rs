//! Writes an audit log entry if another region has been silent for a while, so that detection rules can act on it.
//!
//! Invariant: a leader audits each period of silence once, and retries until that entry is committed.

use super::links::Links;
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
const SILENT_AFTER: Duration = Duration::from_secs(60);

/// A link without a stream.
#[derive(Clone, Copy)]
struct Silence {
    since: Instant,
    is_recorded: bool,
}

/// Runs until the node stops. Acts only while this node leads group 0, so that one node records each silence.
pub async fn run(node: Arc<Node>, links: Arc<Links>) {
    let group_zero = GroupId::new(0);
    let mut silences: BTreeMap<RegionId, Silence> = BTreeMap::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if !node.data_groups[&group_zero].group.is_leader() {
            silences.clear();
            continue;
        }
        let peers = peers(&node);
        silences.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            if links.views.lock().get(&(group_zero, peer)).is_some_and(|link| link.connected) {
                silences.remove(&peer);
                continue;
            }
            let silence = silences.entry(peer).or_insert(Silence { since: Instant::now(), is_recorded: false });
            if !silence.is_recorded && silence.since.elapsed() >= SILENT_AFTER {
                // A failed proposal is repeated in the next round.
                silence.is_recorded = record(&node, group_zero, peer, silence.since.elapsed()).await;
            }
        }
    }
}

/// Returns the regions that are expected to have a link. A new one may not have been started yet.
fn peers(node: &Node) -> Vec<RegionId> {
    let topology = node.topology();
    let here = node.region.id;
    let regions = topology.cluster.regions.iter().map(|region| region.id);
    regions.filter(|id| *id != here && topology.is_serving(*id) && topology.is_replication_source(here)).collect()
}

async fn record(node: &Node, group: GroupId, peer: RegionId, silent: Duration) -> bool {
    let draft = AuditDraft {
        refused: Some(format!("nothing heard for {} s", silent.as_secs())),
        resource: Some(format!("regions/{}", node.region_name(peer))),
        node: node.local.id,
        ..AuditDraft::new(audit::Action::ReplicationSilence)
    };
    node.propose(group, &Command::Audit(draft)).await.is_ok()
}
