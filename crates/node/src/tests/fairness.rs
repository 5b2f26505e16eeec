//! Tests of a busy tenant beside quiet ones. Time is virtual, so they measure queuing, and no processor time.

use super::test_cluster::TestCluster;
use futures::future::join_all;
use machine::command::Command;
use machine::draft::AuditDraft;
use model::{GroupId, NodeId, TenantId};
use replica::Node;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use transport::{NetworkConditions, PathQuality};

const GROUP: GroupId = GroupId::new(0);
const LOAD_DURATION: Duration = Duration::from_secs(1);

/// A network on which a commit takes 20 ms.
struct SlowNetwork;

impl NetworkConditions for SlowNetwork {
    fn quality(&self, _: NodeId, _: NodeId) -> PathQuality {
        PathQuality { delay: Duration::from_millis(10), ..PathQuality::default() }
    }
}

/// Commits a command through a tenant's queue, and returns its latency.
async fn commit(node: &Node, tenant: u64) -> Duration {
    let started = Instant::now();
    let command = Command::Audit(AuditDraft::new(audit::Action::TableOpen));
    node.propose_for(TenantId::new(tenant), GROUP, &command).await.unwrap();
    started.elapsed()
}

/// Returns the number of commands that 64 clients of one tenant commit.
async fn busy_tenant_commits(node: &Node) -> usize {
    let deadline = Instant::now() + LOAD_DURATION;
    let client = async |_: u32| {
        let mut count = 0_usize;
        while Instant::now() < deadline {
            commit(node, 100).await;
            count += 1;
        }
        count
    };
    join_all((0..64).map(client)).await.into_iter().sum()
}

/// Returns the longest latency of five tenants that send one command each.
async fn quiet_tenants_latency(node: &Node) -> Duration {
    let tenant = async |number: u64| {
        sleep(Duration::from_millis(173 * number)).await;
        commit(node, number).await
    };
    join_all((1..=5).map(tenant)).await.into_iter().max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn busy_tenant_does_not_starve_quiet_ones() {
    let cluster = TestCluster::start(&[3]).await;
    cluster.network.set_conditions(SlowNetwork);
    let leader = cluster.node(1).data_groups[&GROUP].group.leader().unwrap().get();
    for node in [leader, leader % 3 + 1].map(|id| cluster.node(id)) {
        let commits_alone = busy_tenant_commits(node).await;
        let idle_latency = quiet_tenants_latency(node).await;
        let (commits_shared, shared_latency) = tokio::join!(busy_tenant_commits(node), quiet_tenants_latency(node));
        assert!(
            commits_shared * 10 >= commits_alone * 7,
            "{commits_shared} commands beside others, {commits_alone} alone"
        );
        assert!(
            shared_latency <= idle_latency * 3,
            "{shared_latency:?} beside a busy tenant, {idle_latency:?} without"
        );
    }
    cluster.stop().await;
}
