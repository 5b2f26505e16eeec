//! Tests of the cluster status that each node reports when something is wrong.

use super::fixture::until;
use super::machines::Machines;
use crate::types::ClusterStatus;

/// Returns a line for each item that a node reports as stuck.
async fn stuck(machines: &Machines, at: u64) -> Vec<String> {
    let ClusterStatus { stuck, .. } = machines.topics(at).overview.whole_status().await.unwrap();
    stuck.into_iter().map(|one| format!("{}: {}", one.what, one.why)).collect()
}

/// Waits until every running node reports exactly the expected lines.
async fn all_say(machines: &Machines, expect: &[&str]) {
    for at in machines.lives.keys() {
        let mut last = Vec::new();
        let said = async {
            until("the expected status", async || {
                last = stuck(machines, *at).await;
                (last == expect).then_some(())
            })
            .await;
        };
        if tokio::time::timeout(std::time::Duration::from_secs(60), said).await.is_err() {
            panic!("node {at} reports {last:#?}, not {expect:#?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_is_told_by_every_other_and_so_is_its_return() {
    let mut machines = Machines::start(&[3, 1]).await;
    machines.write(1, "acme", "k").await;
    all_say(&machines, &[]).await;
    let disk = machines.kill(2).await;
    all_say(&machines, &["node n2: does not respond"]).await;
    let status = machines.topics(4).overview.whole_status().await.unwrap();
    let answers: Vec<bool> = status.nodes.iter().map(|node| node.answers).collect();
    assert_eq!(answers, [true, false, true, true]);
    machines.begin(2, disk, crate::start::Disk::Kept).await.unwrap();
    all_say(&machines, &[]).await;
    machines.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_region_that_does_not_answer_is_told_by_followers_too_and_is_not_said_to_be_level() {
    let mut machines = Machines::start(&[3, 1]).await;
    machines.write(1, "acme", "k").await;
    machines.everywhere(&["k"]).await;
    machines.kill(4).await;
    machines.write(1, "acme", "only here").await;
    tokio::time::sleep(std::time::Duration::from_secs(40)).await;
    for at in 1..=3 {
        let said = stuck(&machines, at).await;
        assert!(said.contains(&"region r2: none of its nodes responds".to_owned()), "node {at}: {said:?}");
        assert!(said.iter().any(|one| one.contains("in r2: it lacks writes made here")), "node {at}: {said:?}");
        let status = machines.topics(at).overview.whole_status().await.unwrap();
        assert_eq!(status.links.len(), 2, "a follower knows the links of its region");
        assert!(status.links.iter().all(|link| link.behind.is_none() && link.state == "lagging"), "{:?}", status.links);
        assert!(status.links.iter().any(|link| link.exposed_ms > 30_000), "{:?}", status.links);
    }
    machines.stop().await;
}
