//! Healing: one of five nodes dies and two join, and the cluster rebalances without an operator.

use super::load::{Load, TENANT};
use super::operator::{Operator, items, run};
use crate::backups::{RECIPIENT, back_up, done, files, now};
use crate::bed::{Bed, until};
use crate::people::{self, Tenant, record};
use crate::settings::append;
use crate::site::{Site, is_archived};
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
async fn of_five_nodes_one_dies_and_two_join() {
    let _alone = super::LARGE_CLUSTER.lock().await;
    let bed = Bed::start_changed(&["--regions", "eu", "--nodes", "5"], super::configure).await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let tenant = Tenant::create(&admin, TENANT).await;
    let buckets = format!("/v1/tenants/{TENANT}/buckets");
    tenant.admin.post(&buckets, json!({"name": "calls"})).await.is(201);
    for number in 0..RECORDINGS {
        let recording = json!({"name": format!("call-{number}"), "content": "UklG".repeat(50_000)});
        tenant.agent.post(&format!("{buckets}/calls/recordings"), recording).await.is(201);
    }
    let mut others = Vec::new();
    for name in (0..TENANTS).map(|number| format!("t{number}")) {
        let agent = Tenant::create(&admin, &name).await.agent;
        for key in ["a", "b", "c", "d"] {
            agent
                .put(&record(&name, key), json!({"fields": {"name": incompressible(&format!("{name}{key}"))}}))
                .await
                .is(201);
        }
        others.push((name, agent));
    }
    let load = Load::start(admin.base(), &bed.path("ca.pem"), &tenant).await;
    let mut operator = Operator::new(bed, &admin.token.unwrap(), load);
    assert_eq!(operator.json("cluster nodes").await["healing"]["enabled"], true);
    operator.done("cluster healing on --dead-after 10s --yes").await;
    operator.fetch_authorities().await;

    operator.step("the founders share the data", async |operator| settle(operator, 5).await).await;
    let moving = now().await;
    operator.bed.kill("eu-2");
    operator.step("a dead node's copies are rebuilt", async |operator| settle(operator, 4).await).await;
    operator.add_node("eu-6", "--region eu").await;
    operator.add_node("eu-7", "--region eu").await;
    operator.step("new nodes take their share", async |operator| settle(operator, 6).await).await;
    operator.check("each recording has three copies", recordings).await;
    operator.check("every node serves searches", searches).await;
    operator.check("the backups have no gap", async |operator| backups(operator, &moving).await).await;
    operator.load.stop().await;
    operator.load.verify(operator.client("eu-7").base()).await;
    for (name, agent) in others {
        agent.get(&record(&name, "d")).await.is(200);
    }
    operator.finish();
}

#[tokio::test]
async fn a_group_whose_leader_has_no_destination_is_backed_up() {
    let _alone = super::LARGE_CLUSTER.lock().await;
    let configure = |bed: &Bed| {
        let section = format!("[backup]\nto = {:?}\nrecipients = [{RECIPIENT:?}]\n", bed.path("backups"));
        std::fs::create_dir_all(bed.path("backups")).unwrap();
        ["eu-1", "eu-2", "eu-4", "eu-5"].iter().for_each(|node| append(&bed.config(node), &section));
    };
    let site = Site::on(Bed::start_changed(&["--regions", "eu", "--nodes", "5"], configure).await, &["eu"]).await;
    done(&site.run("cluster healing off --yes"));
    done(&site.run("cluster add-groups --total 12 --yes"));
    done(&site.run("cluster rebalance --yes"));
    until("eu-3 leads a group that the possible makers of backups lack", async || {
        let topology = site.admin.get("/v1/topology").await.is(200).json();
        let nodes = items(&topology["regions"][0]["nodes"]);
        let is_remote = |group| nodes[..2].iter().all(|node| !items(&node["holds"]).contains(group));
        items(&nodes[2]["leads"]).iter().any(is_remote).then_some(())
    })
    .await;
    site.write("eu-1", "new").await;
    back_up(&site.bed, &site.admin);
}

/// Returns 50 kB. Sizes are estimated with one ratio of compression for each group, which a repeated letter distorts.
fn incompressible(seed: &str) -> String {
    (0..1_136).map(|number| STANDARD.encode(Sha256::digest(format!("{seed}{number}")))).collect()
}

/// Waits until `count` nodes are active, with three copies of each group and similar shares of records and leaders.
async fn settle(operator: &mut Operator, count: usize) {
    let home = operator.bed.cluster.home_group().get();
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let topology = operator.json("cluster nodes").await;
        let nodes: Vec<&Value> =
            items(&topology["regions"][0]["nodes"]).iter().filter(|one| one["state"] == "active").collect();
        let copies = |list: &str, group| nodes.iter().filter(|one| items(&one[list]).contains(&json!(group))).count();
        let is_whole =
            |group| copies("groups", group) == 3 && copies("holds", group) == if group == home { count } else { 3 };
        let sizes: Vec<u64> = nodes.iter().map(|one| one["record_bytes"].as_u64().unwrap_or(0)).collect();
        let is_even = sizes.iter().max().unwrap() * 2 < sizes.iter().min().unwrap() * 3;
        let is_led_evenly = nodes.iter().all(|one| items(&one["leads"]).len() <= 2);
        let has_rebalanced =
            topology["running"].is_null() && !topology["finished"][0]["title"].to_string().contains("grow");
        if nodes.len() == count && (0..=count as u16).all(is_whole) && is_even && is_led_evenly && has_rebalanced {
            return eprintln!("    bytes of records: {sizes:?}");
        }
    }
}

async fn recordings(operator: &mut Operator) {
    until("the files are in their places", async || {
        let mut copies = BTreeMap::<_, usize>::new();
        for node in SURVIVORS {
            let own = files(Path::new(&operator.bed.path(&format!("nodes/{node}/data/recordings"))));
            own.first()?;
            own.iter().for_each(|path| *copies.entry(path.file_name().unwrap().to_owned()).or_default() += 1);
        }
        // The archive adds its first files after a minute.
        let recordings = copies.keys().filter(|name| !is_archived(name)).count();
        (recordings == RECORDINGS && copies.values().all(|count| *count == 3)).then_some(())
    })
    .await;
}

async fn searches(operator: &mut Operator) {
    let search = json!({"query": "operation:topology.adopt"});
    let mut counts = Vec::new();
    for node in ["eu-1", "eu-5", "eu-7"] {
        let client = operator.client(node);
        let job = client.post("/v1/events/search", search.clone()).await.json();
        let path = format!("/v1/events/jobs/{}", job["id"].as_str().unwrap_or_else(|| panic!("{job}")));
        counts.push(
            until("the search ends", async || {
                Some(client.get(&path).await.is(200).json())
                    .filter(|job| job["state"] == "done")
                    .map(|job| items(&job["rows"]).len())
            })
            .await,
        );
    }
    assert_eq!(counts, [1; 3]);
}

async fn backups(operator: &mut Operator, at: &str) {
    super::checks::backup(operator).await;
    let config = operator.bed.config("eu-1");
    let identity = operator.bed.path("backup.key");
    let listed = done(&run(&["backups", "list", "--config", &config]).await);
    assert!(!listed.contains("gap"), "{listed}");
    done(&run(&["backups", "verify", "--config", &config, "--identity", &identity, "--at", at]).await);
}
