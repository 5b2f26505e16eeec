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
struct Late(NodeId, NodeId);

impl NetworkConditions for Late {
    fn quality(&self, from: NodeId, to: NodeId) -> PathQuality {
        PathQuality {
            delay: if (from, to) == (self.0, self.1) { DELAY } else { Duration::ZERO },
            ..PathQuality::default()
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_command_gets_its_outcome_from_a_leader_that_has_handed_over() {
    let network = MemoryNetwork::new(7);
    let mut nodes = Client::start_regions(&network, ["eu", "us", "ap"]).await;
    nodes.sort_by_key(|client| client.node.control.group.is_leader());
    let [sender, next, leader] = nodes.each_ref().map(|client| &client.node);
    network.set_conditions(Late(leader.local.id, sender.local.id));
    let command = ControlCommand::Audit(AuditDraft::new(audit::Action::DataCompact));
    let began = Instant::now();
    let hand_over = async {
        sleep(DELAY / 10).await;
        leader.control.group.transfer_leader(next.local.id).await.unwrap();
        sender.control.group.watch_leadership().wait_for(|pulse| pulse.leader == Some(next.local.id)).await.unwrap();
        assert!(began.elapsed() < DELAY, "the new leader is known before the response arrives");
    };
    let (outcome, ()) = tokio::join!(sender.propose_control(&command), hand_over);
    outcome.unwrap();
}
