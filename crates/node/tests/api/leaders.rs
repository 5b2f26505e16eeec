//! Tests of requests during a transfer of leadership.

use crate::fixture::Client;
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use model::NodeId;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use transport::{MemoryNetwork, NetworkConditions, PathQuality};

const DELAY: Duration = Duration::from_millis(200);

/// A network in which the messages from one node to another are late.
struct DelayedLink(NodeId, NodeId);

impl NetworkConditions for DelayedLink {
    fn quality(&self, from: NodeId, to: NodeId) -> PathQuality {
        PathQuality {
            delay: if (from, to) == (self.0, self.1) { DELAY } else { Duration::ZERO },
            ..PathQuality::default()
        }
    }
}

#[tokio::test(start_paused = true)]
async fn forwarded_command_completes_across_leader_transfer() {
    let network = MemoryNetwork::new(7);
    let mut nodes = Client::start_regions(&network, ["eu", "us", "ap"]).await;
    nodes.sort_by_key(|client| client.node.control.group.is_leader());
    let [sender, next_leader, leader] = nodes.each_ref().map(|client| &client.node);
    network.set_conditions(DelayedLink(leader.local.id, sender.local.id));
    let command = ControlCommand::Audit(AuditDraft::new(audit::Action::DataCompact));
    let started_at = Instant::now();
    let transfer = async {
        sleep(DELAY / 10).await;
        leader.control.group.transfer_leader(next_leader.local.id).await.unwrap();
        sender
            .control
            .group
            .watch_leadership()
            .wait_for(|status| status.leader == Some(next_leader.local.id))
            .await
            .unwrap();
        assert!(started_at.elapsed() < DELAY, "the new leader is known before the response arrives");
    };
    let (outcome, ()) = tokio::join!(sender.propose_control(&command), transfer);
    outcome.unwrap();
}
