//! Healing: one of five nodes dies and two join, and the cluster rebalances without an operator.

use super::load::{Load, TENANT};
use super::operator::{Operator, json_items, run_command};
use crate::backups::{RECIPIENT, back_up, expect_success, list_files, timestamp_now};
use crate::fixture::{Fixture, is_archived};
use crate::harness::{TestCluster, wait_until};
use crate::people::{self, TestTenant, record_path};
use crate::settings::append_to_file;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

const SURVIVORS: [&str; 6] = ["eu-1", "eu-3", "eu-4", "eu-5", "eu-6", "eu-7"];
const RECORDINGS: usize = 24;
const TENANTS: usize = 12;

#[tokio::test(flavor = "multi_thread")]
async fn automatic_healing_replaces_dead_node_and_rebalances_onto_new_nodes() {
    let _exclusive = super::LARGE_CLUSTER.lock().await;
    let cluster = TestCluster::start_configured(&["--regions", "eu", "--nodes", "5"], super::configure_nodes).await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let tenant = TestTenant::create(&admin, TENANT).await;
    let buckets = format!("/v1/tenants/{TENANT}/buckets");
    tenant.admin.post(&buckets, json!({"name": "calls"})).await.assert_status(201);
    for number in 0..RECORDINGS {
        let recording = json!({"name": format!("call-{number}"), "content": "UklG".repeat(50_000)});
        tenant.agent.post(&format!("{buckets}/calls/recordings"), recording).await.assert_status(201);
    }
    let mut others = Vec::new();
    for name in (0..TENANTS).map(|number| format!("t{number}")) {
        let agent = TestTenant::create(&admin, &name).await.agent;
        for key in ["a", "b", "c", "d"] {
            agent
                .put(
                    &record_path(&name, key),
                    json!({"fields": {"name": incompressible_text(&format!("{name}{key}"))}}),
                )
                .await
                .assert_status(201);
        }
        others.push((name, agent));
    }
    let load = Load::start(admin.base_url(), &cluster.path("ca.pem"), &tenant).await;
    let mut operator = Operator::new(cluster, &admin.token.unwrap(), load);
    assert_eq!(operator.run_json("cluster nodes").await["healing"]["enabled"], true);
    operator.run_ok("cluster healing on --dead-after 10s --yes").await;
    operator.fetch_authorities().await;

    operator.step("the founders share the data", async |operator| wait_until_balanced(operator, 5).await).await;
    let before_failure = timestamp_now().await;
    operator.cluster.kill("eu-2");
    operator.step("a dead node's copies are rebuilt", async |operator| wait_until_balanced(operator, 4).await).await;
    operator.add_node("eu-6", "--region eu").await;
    operator.add_node("eu-7", "--region eu").await;
    operator.step("new nodes take their share", async |operator| wait_until_balanced(operator, 6).await).await;
    operator.check("each recording has three copies", check_recordings).await;
    operator.check("every node serves searches", check_searches).await;
    operator.check("the backups have no gap", async |operator| check_backups(operator, &before_failure).await).await;
    operator.load.stop().await;
    operator.load.verify(operator.client("eu-7").base_url()).await;
    for (name, agent) in others {
        agent.get(&record_path(&name, "d")).await.assert_status(200);
    }
    operator.finish();
}

#[tokio::test]
async fn backup_includes_group_whose_leader_has_no_backup_destination() {
    let _exclusive = super::LARGE_CLUSTER.lock().await;
    let configure = |cluster: &TestCluster| {
        let section = format!("[backup]\nto = {:?}\nrecipients = [{RECIPIENT:?}]\n", cluster.path("backups"));
        std::fs::create_dir_all(cluster.path("backups")).unwrap();
        ["eu-1", "eu-2", "eu-4", "eu-5"].iter().for_each(|node| append_to_file(&cluster.config_path(node), &section));
    };
    let fixture =
        Fixture::new(TestCluster::start_configured(&["--regions", "eu", "--nodes", "5"], configure).await, &["eu"])
            .await;
    expect_success(&fixture.run("cluster healing off --yes"));
    expect_success(&fixture.run("cluster add-groups --total 12 --yes"));
    expect_success(&fixture.run("cluster rebalance --yes"));
    wait_until("eu-3 leads a group that the possible makers of backups lack", async || {
        let topology = fixture.admin.get("/v1/topology").await.assert_status(200).json();
        let nodes = json_items(&topology["regions"][0]["nodes"]);
        let is_remote = |group| nodes[..2].iter().all(|node| !json_items(&node["holds"]).contains(group));
        json_items(&nodes[2]["leads"]).iter().any(is_remote).then_some(())
    })
    .await;
    fixture.write_sample("eu-1", "new").await;
    back_up(&fixture.cluster, &fixture.admin);
}

/// Returns 50 kB. Sizes are estimated with one ratio of compression for each group, which a repeated letter distorts.
fn incompressible_text(seed: &str) -> String {
    (0..1_136).map(|number| STANDARD.encode(Sha256::digest(format!("{seed}{number}")))).collect()
}

/// Waits until `count` nodes are active, with three copies of each group and similar shares of records and leaders.
async fn wait_until_balanced(operator: &mut Operator, count: usize) {
    let home = operator.cluster.description.home_group().get();
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let topology = operator.run_json("cluster nodes").await;
        let nodes: Vec<&Value> =
            json_items(&topology["regions"][0]["nodes"]).iter().filter(|node| node["state"] == "active").collect();
        let copies =
            |list: &str, group| nodes.iter().filter(|node| json_items(&node[list]).contains(&json!(group))).count();
        let is_replicated =
            |group| copies("groups", group) == 3 && copies("holds", group) == if group == home { count } else { 3 };
        let sizes: Vec<u64> = nodes.iter().map(|node| node["record_bytes"].as_u64().unwrap_or(0)).collect();
        let is_even = sizes.iter().max().unwrap() * 2 < sizes.iter().min().unwrap() * 3;
        let is_led_evenly = nodes.iter().all(|node| json_items(&node["leads"]).len() <= 2);
        let has_rebalanced =
            topology["running"].is_null() && !topology["finished"][0]["title"].to_string().contains("grow");
        if nodes.len() == count && (0..=count as u16).all(is_replicated) && is_even && is_led_evenly && has_rebalanced {
            return eprintln!("    bytes of records: {sizes:?}");
        }
    }
}

async fn check_recordings(operator: &mut Operator) {
    wait_until("the files are in their places", async || {
        let mut copies = BTreeMap::<_, usize>::new();
        for node in SURVIVORS {
            let paths = list_files(Path::new(&operator.cluster.path(&format!("nodes/{node}/data/recordings"))));
            paths.first()?;
            paths.iter().for_each(|path| *copies.entry(path.file_name().unwrap().to_owned()).or_default() += 1);
        }
        // The archive adds its first files after a minute.
        let recordings = copies.keys().filter(|name| !is_archived(name)).count();
        (recordings == RECORDINGS && copies.values().all(|count| *count == 3)).then_some(())
    })
    .await;
}

async fn check_searches(operator: &mut Operator) {
    let search = json!({"query": "operation:topology.adopt"});
    let mut counts = Vec::new();
    for node in ["eu-1", "eu-5", "eu-7"] {
        let client = operator.client(node);
        let job = client.post("/v1/events/search", search.clone()).await.json();
        let path = format!("/v1/events/jobs/{}", job["id"].as_str().unwrap_or_else(|| panic!("{job}")));
        counts.push(
            wait_until("the search ends", async || {
                Some(client.get(&path).await.assert_status(200).json())
                    .filter(|job| job["state"] == "done")
                    .map(|job| json_items(&job["rows"]).len())
            })
            .await,
        );
    }
    assert_eq!(counts, [1; 3]);
}

async fn check_backups(operator: &mut Operator, restore_time: &str) {
    super::checks::back_up_and_verify(operator).await;
    let config = operator.cluster.config_path("eu-1");
    let identity = operator.cluster.path("backup.key");
    let listed = expect_success(&run_command(&["backups", "list", "--config", &config]).await);
    assert!(!listed.contains("gap"), "{listed}");
    expect_success(
        &run_command(&["backups", "verify", "--config", &config, "--identity", &identity, "--at", restore_time]).await,
    );
}
