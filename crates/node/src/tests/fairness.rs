//! Tests of a busy tenant beside quiet ones. Time is virtual, so they measure queuing, and no processor time.

use super::machines::Machines;
use futures::future::join_all;
use machine::command::Command;
use machine::draft::AuditDraft;
use model::{GroupId, NodeId, TenantId};
use replica::Node;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use transport::{NetworkConditions, PathQuality};

const GROUP: GroupId = GroupId::new(0);
const LASTING: Duration = Duration::from_secs(1);

/// A network on which a commit takes 20 ms.
struct Slow;

impl NetworkConditions for Slow {
    fn quality(&self, _: NodeId, _: NodeId) -> PathQuality {
        PathQuality { delay: Duration::from_millis(10), ..PathQuality::default() }
    }
}

/// Commits a command through a tenant's queue, and returns its latency.
async fn commit(node: &Node, tenant: u64) -> Duration {
    let began = Instant::now();
    let command = Command::Audit(AuditDraft::new(audit::Action::TableOpen));
    node.propose_for(TenantId::new(tenant), GROUP, &command).await.unwrap();
    began.elapsed()
}

/// Returns the number of commands that 64 clients of one tenant commit.
async fn busy(node: &Node) -> usize {
    let end = Instant::now() + LASTING;
    let client = async |_: u32| {
        let mut count = 0_usize;
        while Instant::now() < end {
            commit(node, 100).await;
            count += 1;
        }
        count
    };
    join_all((0..64).map(client)).await.into_iter().sum()
}

/// Returns the longest latency of five tenants that send one command each.
async fn quiet(node: &Node) -> Duration {
    let tenant = async |number: u64| {
        sleep(Duration::from_millis(173 * number)).await;
        commit(node, number).await
    };
    join_all((1..=5).map(tenant)).await.into_iter().max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_busy_tenant_keeps_its_rate_and_quiet_ones_wait_for_one_entry() {
    let machines = Machines::start(&[3]).await;
    machines.network.set_conditions(Slow);
    let leader = machines.node(1).data_groups[&GROUP].group.leader().unwrap().get();
    for node in [leader, leader % 3 + 1].map(|id| machines.node(id)) {
        let alone = busy(node).await;
        let calm = quiet(node).await;
        let (beside, longest) = tokio::join!(busy(node), quiet(node));
        assert!(beside * 10 >= alone * 7, "{beside} commands beside others, {alone} alone");
        assert!(longest <= calm * 3, "{longest:?} beside a busy tenant, {calm:?} without");
    }
    machines.stop().await;
}
