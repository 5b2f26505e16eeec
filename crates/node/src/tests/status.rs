//! Tests of the cluster status that each node reports when something is wrong.

use super::fixture::wait_for;
use super::test_cluster::TestCluster;
use crate::types::ClusterStatus;

/// Returns a line for each item that a node reports as stuck.
async fn stuck_lines(cluster: &TestCluster, node_id: u64) -> Vec<String> {
    let ClusterStatus { stuck, .. } = cluster.topics(node_id).overview.collect_status().await.unwrap();
    stuck.into_iter().map(|item| format!("{}: {}", item.what, item.why)).collect()
}

/// Waits until every running node reports exactly the expected lines.
async fn wait_all_report(cluster: &TestCluster, expected: &[&str]) {
    for node_id in cluster.nodes.keys() {
        let mut last = Vec::new();
        let converged = async {
            wait_for("the expected status", async || {
                last = stuck_lines(cluster, *node_id).await;
                (last == expected).then_some(())
            })
            .await;
        };
        if tokio::time::timeout(std::time::Duration::from_secs(60), converged).await.is_err() {
            panic!("node {node_id} reports {last:#?}, not {expected:#?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn all_nodes_report_dead_node_until_it_returns() {
    let mut cluster = TestCluster::start(&[3, 1]).await;
    cluster.write(1, "acme", "k").await;
    wait_all_report(&cluster, &[]).await;
    let disk = cluster.kill(2).await;
    wait_all_report(&cluster, &["node n2: does not respond"]).await;
    let status = cluster.topics(4).overview.collect_status().await.unwrap();
    let responds: Vec<bool> = status.nodes.iter().map(|node| node.answers).collect();
    assert_eq!(responds, [true, false, true, true]);
    cluster.start_node(2, disk, crate::start::DiskState::Intact).await.unwrap();
    wait_all_report(&cluster, &[]).await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn followers_report_unreachable_region_as_lagging() {
    let mut cluster = TestCluster::start(&[3, 1]).await;
    cluster.write(1, "acme", "k").await;
    cluster.wait_replicated(&["k"]).await;
    cluster.kill(4).await;
    cluster.write(1, "acme", "only here").await;
    tokio::time::sleep(std::time::Duration::from_secs(40)).await;
    for node_id in 1..=3 {
        let lines = stuck_lines(&cluster, node_id).await;
        assert!(lines.contains(&"region r2: none of its nodes responds".to_owned()), "node {node_id}: {lines:?}");
        assert!(
            lines.iter().any(|line| line.contains("in r2: it lacks writes made here")),
            "node {node_id}: {lines:?}"
        );
        let status = cluster.topics(node_id).overview.collect_status().await.unwrap();
        assert_eq!(status.links.len(), 2, "a follower knows the links of its region");
        assert!(status.links.iter().all(|link| link.behind.is_none() && link.state == "lagging"), "{:?}", status.links);
        assert!(status.links.iter().any(|link| link.exposed_ms > 30_000), "{:?}", status.links);
    }
    cluster.stop().await;
}
