//! The checks that run between the changes of the topology. No later change depends on one of them.

use super::load::{COUNTER_KEY, TENANT};
use super::operator::{Operator, json_items, run_command};
use crate::backups::expect_success;
use crate::client::Client;
use crate::harness::wait_until;
use crate::people::{self, record_path};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub async fn unsafe_plans_are_refused(operator: &mut Operator) {
    operator.run_refused("cluster remove-node eu-3 --yes", "would have 2 copies instead of 3").await;
    operator.run_refused("cluster remove-node eu-3 --dead --yes", "eu-3 responds").await;
    assert!(operator.run_json("cluster nodes").await["running"].is_null());
}

/// Returns the tenant's group: the one to which a move of its partition has nothing to do.
async fn tenant_group(operator: &Operator) -> u16 {
    for group in 0..operator.cluster.description.groups {
        let plan = operator.run_json(&format!("cluster move-partition {TENANT} --group {group} --plan")).await;
        if json_items(&plan["steps"]).is_empty() {
            return group;
        }
    }
    panic!("the tenant is in no group");
}

/// Returns the head of each stream of each shard, or `None` while a shard does not run.
async fn stream_heads(node: &Client) -> Option<BTreeMap<String, u64>> {
    let status = node.get("/v1/detection").await.assert_status(200).json();
    let mut heads = BTreeMap::new();
    for shard in json_items(&status["shards"]) {
        shard["node"].as_str()?;
        for stream in json_items(&shard["streams"]) {
            heads.insert(format!("{} {}", shard["shard"], stream["stream"]), stream["head"].as_u64().unwrap());
        }
    }
    Some(heads)
}

pub async fn non_holder_serves_tenant(operator: &mut Operator) {
    let group = json!(tenant_group(operator).await);
    let nodes = operator.nodes("eu").await;
    let find = |holds: bool| {
        let node = nodes.iter().find(|node| json_items(&node["holds"]).contains(&group) == holds);
        node.and_then(|node| node["name"].as_str()).unwrap_or_else(|| panic!("group {group}: {nodes:#?}"))
    };
    let holder = find(true);
    let other = find(false);

    let agent = operator.client(other).with_token(operator.load.token());
    for level in ["", "?level=local"] {
        let result = agent.get(&format!("{}{level}", record_path(TENANT, COUNTER_KEY))).await.assert_status(200).json();
        assert_eq!(result["fields"]["name"], COUNTER_KEY);
    }

    // This entry has stayed in the group that the tenant had at first.
    let list = format!("audit list --tenant {TENANT} --key {COUNTER_KEY} --action record.put");
    let entries = operator.run_json_at(other, &list).await;
    assert_eq!(json_items(&entries["entries"]).len(), 1, "{entries:#}");
    let verified = operator.run_json_at(other, "audit verify").await;
    let logs = json_items(&verified["logs"]);
    let has_entries = |log: &Value| log["log"] == *format!("eu-{group}") && log["entries"].as_u64() > Some(0);
    assert!(verified["verified"] == true && logs.iter().any(has_entries), "{verified:#}");

    let holder = operator.client(holder);
    let other = operator.client(other);
    let holder_heads = wait_until("all shards of detection run", async || stream_heads(&holder).await).await;
    assert!(holder_heads.values().any(|head| *head > 0), "{holder_heads:?}");
    wait_until(&format!("the other node knows these streams too: {holder_heads:?}"), async || {
        let heads = stream_heads(&other).await?;
        holder_heads.iter().all(|(stream, head)| heads.get(stream) >= Some(head)).then_some(())
    })
    .await;
}

/// Backs up the region that gets the commands, and rebuilds it from its backups.
pub async fn back_up_and_verify(operator: &mut Operator) {
    operator.run_ok("backups create").await;
    let config = operator.cluster.config_path(operator.target_node);
    let identity = operator.cluster.path("backup.key");
    expect_success(&run_command(&["backups", "verify", "--config", &config, "--identity", &identity]).await);
}

pub async fn changes_are_audited(operator: &mut Operator) {
    for (action, count_min) in [("topology.adopt", 1), ("node.join", 5), ("node.address", 1), ("node.destroy", 5)] {
        let result = operator.run_json(&format!("audit list --action {action}")).await;
        let succeeded = json_items(&result["entries"]).iter().filter(|entry| entry["event"]["outcome"] == "success");
        assert!(succeeded.count() >= count_min, "{action}: {result:#}");
    }
    for node in ["us-1", "ap-1"] {
        assert_eq!(operator.run_json_at(node, "audit verify").await["verified"], true);
    }
}

pub async fn rotate_session_key(operator: &mut Operator) {
    let trust = operator.run_json("cluster rotate-session-key").await;
    assert!(trust["next_session_key"].is_u64(), "{trust:#}");
}

fn online_authorities(trust: &Value) -> Vec<&Value> {
    json_items(&trust["authorities"])
        .iter()
        .filter(|authority| authority["online"] == true)
        .map(|authority| &authority["id"])
        .collect()
}

pub async fn rotate_authority(operator: &mut Operator) {
    let trust = operator.run_json("cluster rotate-authority --api-after 0 --yes").await;
    assert_eq!(online_authorities(&trust).len(), 2, "{trust:#}");
    operator.fetch_authorities().await;
}

pub async fn rotations_finish(operator: &mut Operator) {
    let admin = operator.client(operator.target_node);
    let trust = wait_until("the authority is retired, and the new session key signs", async || {
        let trust = admin.get("/v1/trust").await.assert_status(200).json();
        (trust["rotation"].is_null() && trust["next_session_key"].is_null()).then_some(trust)
    })
    .await;
    let online = online_authorities(&trust);
    assert_eq!((online.len(), json_items(&trust["session_keys"]).len()), (1, 2), "{trust:#}");
    let joined = json_items(&trust["nodes"]).iter().find(|node| node["node"] == "ap-1").unwrap();
    assert_eq!([&joined["link"]["authority"], &joined["api"]["authority"]], [online[0]; 2], "{trust:#}");

    // The load goes on with a session of the old key.
    let agent = people::login(&admin.without_token(), &format!("{TENANT}-ann"), people::CHOSEN_PASSWORD, None).await;
    let ap_agent = operator.client("ap-1").with_token(agent.token.as_deref().unwrap());
    wait_until("ap accepts a session of the new key", async || {
        (ap_agent.get(&record_path(TENANT, COUNTER_KEY)).await.status == 200).then_some(())
    })
    .await;
}

pub async fn verify_acknowledged_writes(operator: &mut Operator) {
    operator.load.stop().await;
    for node in ["us-1", "ap-1"] {
        operator.load.verify(operator.client(node).base_url()).await;
    }
    operator.run_ok("cluster compare").await;
}
