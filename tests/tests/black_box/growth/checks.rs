//! The checks that run between the changes of the topology. No later change depends on one of them.

use super::load::{EARLY, TENANT};
use super::operator::{Operator, items, run};
use crate::backups::done;
use crate::bed::until;
use crate::client::Client;
use crate::people::{self, record};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub async fn refused_plans(operator: &mut Operator) {
    operator.refused("cluster remove-node eu-3 --yes", "would have 2 copies instead of 3").await;
    operator.refused("cluster remove-node eu-3 --dead --yes", "eu-3 responds").await;
    assert!(operator.json("cluster nodes").await["running"].is_null());
}

/// Returns the tenant's group: the one to which a move of its partition has nothing to do.
async fn group_of_tenant(operator: &Operator) -> u16 {
    for group in 0..operator.bed.cluster.groups {
        let plan = operator.json(&format!("cluster move-partition {TENANT} --group {group} --plan")).await;
        if items(&plan["steps"]).is_empty() {
            return group;
        }
    }
    panic!("the tenant is in no group");
}

/// Returns the head of each stream of each shard, or `None` while a shard does not run.
async fn heads(node: &Client) -> Option<BTreeMap<String, u64>> {
    let status = node.get("/v1/detection").await.is(200).json();
    let mut heads = BTreeMap::new();
    for shard in items(&status["shards"]) {
        shard["node"].as_str()?;
        for stream in items(&shard["streams"]) {
            heads.insert(format!("{} {}", shard["shard"], stream["stream"]), stream["head"].as_u64().unwrap());
        }
    }
    Some(heads)
}

pub async fn node_without_the_group(operator: &mut Operator) {
    let group = json!(group_of_tenant(operator).await);
    let nodes = operator.nodes("eu").await;
    let find = |holds: bool| {
        let node = nodes.iter().find(|node| items(&node["holds"]).contains(&group) == holds);
        node.and_then(|node| node["name"].as_str()).unwrap_or_else(|| panic!("group {group}: {nodes:#?}"))
    };
    let holder = find(true);
    let other = find(false);

    let agent = operator.client(other).with(operator.load.token());
    for level in ["", "?level=local"] {
        let found = agent.get(&format!("{}{level}", record(TENANT, EARLY))).await.is(200).json();
        assert_eq!(found["fields"]["name"], EARLY);
    }

    // This entry has stayed in the group that the tenant had at first.
    let list = format!("audit list --tenant {TENANT} --key {EARLY} --action record.put");
    let entries = operator.json_at(other, &list).await;
    assert_eq!(items(&entries["entries"]).len(), 1, "{entries:#}");
    let verified = operator.json_at(other, "audit verify").await;
    let logs = items(&verified["logs"]);
    let has_entries = |log: &Value| log["log"] == *format!("eu-{group}") && log["entries"].as_u64() > Some(0);
    assert!(verified["verified"] == true && logs.iter().any(has_entries), "{verified:#}");

    let holder = operator.client(holder);
    let other = operator.client(other);
    let known = until("all shards of detection run", async || heads(&holder).await).await;
    assert!(known.values().any(|head| *head > 0), "{known:?}");
    until(&format!("the other node knows these streams too: {known:?}"), async || {
        let heads = heads(&other).await?;
        known.iter().all(|(stream, head)| heads.get(stream) >= Some(head)).then_some(())
    })
    .await;
}

/// Backs up the region that gets the commands, and rebuilds it from its backups.
pub async fn backup(operator: &mut Operator) {
    operator.done("backups create").await;
    let config = operator.bed.config(operator.via);
    let identity = operator.bed.path("backup.key");
    done(&run(&["backups", "verify", "--config", &config, "--identity", &identity]).await);
}

pub async fn audited_changes(operator: &mut Operator) {
    for (action, least) in [("topology.adopt", 1), ("node.join", 5), ("node.address", 1), ("node.destroy", 5)] {
        let found = operator.json(&format!("audit list --action {action}")).await;
        let succeeded = items(&found["entries"]).iter().filter(|entry| entry["event"]["outcome"] == "success");
        assert!(succeeded.count() >= least, "{action}: {found:#}");
    }
    for node in ["us-1", "ap-1"] {
        assert_eq!(operator.json_at(node, "audit verify").await["verified"], true);
    }
}

pub async fn rotate_session_key(operator: &mut Operator) {
    let trust = operator.json("cluster rotate-session-key").await;
    assert!(trust["next_session_key"].is_u64(), "{trust:#}");
}

fn online_authorities(trust: &Value) -> Vec<&Value> {
    items(&trust["authorities"]).iter().filter(|one| one["online"] == true).map(|one| &one["id"]).collect()
}

pub async fn rotate_authority(operator: &mut Operator) {
    let trust = operator.json("cluster rotate-authority --api-after 0 --yes").await;
    assert_eq!(online_authorities(&trust).len(), 2, "{trust:#}");
    operator.fetch_authorities().await;
}

pub async fn rotations_end(operator: &mut Operator) {
    let admin = operator.client(operator.via);
    let trust = until("the authority is retired, and the new session key signs", async || {
        let trust = admin.get("/v1/trust").await.is(200).json();
        (trust["rotation"].is_null() && trust["next_session_key"].is_null()).then_some(trust)
    })
    .await;
    let online = online_authorities(&trust);
    assert_eq!((online.len(), items(&trust["session_keys"]).len()), (1, 2), "{trust:#}");
    let joined = items(&trust["nodes"]).iter().find(|node| node["node"] == "ap-1").unwrap();
    assert_eq!([&joined["link"]["authority"], &joined["api"]["authority"]], [online[0]; 2], "{trust:#}");

    // The load goes on with a session of the old key.
    let agent = people::login(&admin.without(), &format!("{TENANT}-ann"), people::CHOSEN, None).await;
    let elsewhere = operator.client("ap-1").with(agent.token.as_deref().unwrap());
    until("ap accepts a session of the new key", async || {
        (elsewhere.get(&record(TENANT, EARLY)).await.status == 200).then_some(())
    })
    .await;
}

pub async fn nothing_is_lost(operator: &mut Operator) {
    operator.load.stop().await;
    for node in ["us-1", "ap-1"] {
        operator.load.verify(operator.client(node).base()).await;
    }
    operator.done("cluster compare").await;
}
