//! Node processes: killed, stopped, restarted, without their disk, and with a certificate of another cluster.

use crate::client::Client;
use crate::harness::{TestCluster, wait_until};
use crate::people::{self, TestTenant, record_path};
use reqwest::Method;
use serde_json::json;
use tokio::task::JoinSet;

/// Writes new keys until a request fails. Returns the acknowledged keys.
async fn write_until_failure(agent: Client, writer: usize) -> Vec<String> {
    let mut acknowledged = Vec::new();
    loop {
        let key = format!("w{writer}-{}", acknowledged.len());
        let request =
            agent.request(Method::PUT, &record_path("acme", &key)).json(&json!({"fields": {"name": key.clone()}}));
        match request.try_send().await {
            Ok(response) if response.status == 201 => acknowledged.push(key),
            _ => return acknowledged,
        }
    }
}

/// Reads a record that must exist. While a region has no leader, its nodes return 503 and the read is retried.
async fn read_record(client: &Client, key: &str) -> serde_json::Value {
    wait_until(&format!("{key} can be read"), async || {
        let response = client.request(Method::GET, &record_path("acme", key)).try_send().await.ok()?;
        (response.status != 503).then(|| response.assert_status(200).json())
    })
    .await
}

// Invariant (durability): The built program keeps acknowledged writes over kill −9.
#[tokio::test]
async fn acknowledged_writes_survive_kill_and_restart() {
    let mut cluster = TestCluster::start("eu", "1").await;
    let agent =
        TestTenant::create(&people::login_first_admin(&cluster, &cluster.client("eu-1")).await, "acme").await.agent;
    for round in 0..2 {
        let mut writers = JoinSet::new();
        for writer in 0..8 {
            writers.spawn(write_until_failure(agent.clone(), round * 8 + writer));
        }
        let probe = record_path("acme", &format!("w{}-5", round * 8));
        wait_until("some writes", async || (agent.get(&probe).await.status == 200).then_some(())).await;
        cluster.kill("eu-1");
        let acknowledged = writers.join_all().await.concat();
        cluster.restart("eu-1").await;
        assert!(acknowledged.len() >= 6, "{acknowledged:?}");
        for key in &acknowledged {
            let reading = wait_until("a response other than 503", async || {
                let response = agent.request(Method::GET, &record_path("acme", key)).try_send().await.ok()?;
                (response.status != 503).then_some(response)
            });
            assert_eq!(reading.await.assert_status(200).json()["fields"]["name"], **key);
        }
    }
    cluster.assert_no_panic();
}

#[tokio::test]
async fn region_survives_node_loss_and_lets_node_rejoin() {
    let mut cluster = TestCluster::start("eu", "3").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let agent = TestTenant::create(&admin, "acme").await.agent;
    let client_at = |node: &str| cluster.client(node).with_token(agent.token.as_deref().unwrap());
    let first = client_at("eu-1");
    let second = client_at("eu-2");
    let third = client_at("eu-3");
    // Each node learns of a new session and a new table a moment later.
    for client in [&second, &third] {
        wait_until("the table is known", async || {
            (client.get("/v1/tenants/acme/tables/contacts").await.status == 200).then_some(())
        })
        .await;
    }
    first.put(&record_path("acme", "before"), json!({"fields": {"name": "a"}})).await.assert_status(201);
    for client in [&second, &third] {
        assert_eq!(read_record(client, "before").await["fields"]["name"], "a");
    }
    let status = admin.get("/v1/cluster/status").await.assert_status(200).json();
    let leader = status["groups"].as_array().unwrap().iter().find(|group| group["group"] == "1").unwrap()["leader"]
        .as_str()
        .unwrap()
        .to_owned();
    cluster.kill(&leader);
    let clients = [("eu-1", &first), ("eu-2", &second), ("eu-3", &third)];
    let alive: Vec<&Client> = clients.iter().filter(|(name, _)| *name != leader).map(|(_, client)| *client).collect();
    wait_until("writes go on", async || {
        let request = alive[0].request(Method::PUT, &record_path("acme", "during")).header("idempotency-key", "during");
        let response = request.json(&json!({"fields": {"name": "b"}})).try_send().await.ok()?;
        response.status.is_success().then_some(())
    })
    .await;
    assert_eq!(read_record(alive[1], "during").await["fields"]["name"], "b");

    // The node returns, first with its disk and then without.
    cluster.restart(&leader).await;
    cluster.kill(&leader);
    std::fs::remove_dir_all(cluster.path(&format!("nodes/{leader}/data"))).unwrap();
    cluster.spawn(&leader, &["--rejoin"]);
    cluster.wait_ready(&leader).await;
    let rejoined = clients.iter().find(|(name, _)| *name == leader).unwrap().1;
    for key in ["before", "during"] {
        wait_until("the node has everything", async || {
            let response = rejoined.request(Method::GET, &record_path("acme", key)).try_send().await.ok()?;
            (response.status == 200).then_some(())
        })
        .await;
    }
    cluster.assert_no_panic();
}

#[tokio::test]
async fn sigterm_stops_node_cleanly() {
    let mut cluster = TestCluster::start("eu", "1").await;
    let agent =
        TestTenant::create(&people::login_first_admin(&cluster, &cluster.client("eu-1")).await, "acme").await.agent;
    let mut writers = JoinSet::new();
    for writer in 0..4 {
        writers.spawn(write_until_failure(agent.clone(), writer));
    }
    wait_until("some writes", async || (agent.get(&record_path("acme", "w0-3")).await.status == 200).then_some(()))
        .await;
    let status = cluster.stop("eu-1").await;
    assert!(status.success(), "{status}");
    let acknowledged = writers.join_all().await.concat();
    let log = std::fs::read_to_string(cluster.log_path("eu-1")).unwrap();
    assert!(log.contains("\"stopped\""), "{log}");
    for line in log.lines() {
        assert!(serde_json::from_str::<serde_json::Value>(line).is_ok(), "logs are JSON lines: {line}");
    }
    cluster.restart("eu-1").await;
    for key in &acknowledged {
        read_record(&agent, key).await;
    }
}

#[tokio::test]
async fn node_with_certificate_of_other_cluster_is_refused() {
    let other = TestCluster::init(&["--regions", "eu", "--nodes", "3"]);
    let mut cluster = TestCluster::start("eu", "3").await;
    cluster.kill("eu-3");
    for file in ["node.pem", "node.key"] {
        std::fs::copy(other.path(&format!("nodes/eu-3/{file}")), cluster.path(&format!("nodes/eu-3/{file}"))).unwrap();
    }
    // The node trusts the other nodes' authority, but its own certificate is signed by another cluster's authority.
    cluster.spawn("eu-3", &[]);
    let refusals = async || {
        let (_, metrics) = cluster.http_get("eu-1", "/metrics").await?;
        let line = metrics.lines().find(|line| line.starts_with("holdfast_transport{what=\"refused\"}"))?.to_owned();
        line.rsplit(' ').next()?.parse::<f64>().ok().filter(|count| *count > 0.0)
    };
    wait_until("the others refuse it", refusals).await;
    assert!(!cluster.is_ready("eu-3").await, "the node joined with a foreign certificate");
    cluster.wait_ready("eu-1").await;
    cluster.wait_ready("eu-2").await;
}
