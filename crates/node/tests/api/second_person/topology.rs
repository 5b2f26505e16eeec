//! Adoption, new nodes and changes of the topology need a second person, once the platform controls its changes.

use crate::agreements::put_entry;
use crate::globex::{Globex, assert_refused, expect_ok};
use identity::{Grant, Role};
use machine::control::ControlCommand;
use model::NodeId;
use model::topology::FormerNode;
use serde_json::{Value, json};

const ADOPTION: &str = "POST /v1/topology/adoption";
const DESTRUCTIONS: &str = "POST /v1/topology/destructions";
const TOKENS: &str = "POST /v1/topology/tokens";
const CHANGES: &str = "POST /v1/topology/changes";

#[tokio::test(start_paused = true)]
async fn join_tokens_and_topology_changes_require_second_person_approval() {
    let globex = Globex::start().await;
    put_entry(&globex, "carol", "safeguard/changes", json!({})).await;
    globex.client.add_user("paula", "platform", Grant::unrestricted(Role::PlatformAdmin)).await;
    let node = &globex.client.node;

    let invitation = |name: &str| json!({"name": name, "region": node.region.name});
    assert_refused(&globex.send("ada", TOKENS, invitation("new")).await, 403, "forbidden");
    // The first token proposes the adoption first.
    let adoption = globex.propose("carol", TOKENS, invitation("new")).await;
    assert_eq!(globex.propose("carol", ADOPTION, Value::Null).await, adoption);
    assert!(!node.is_adopted());
    expect_ok(&globex.vote("paula", adoption, true).await);
    let proposal = globex.propose("carol", TOKENS, invitation("new")).await;
    assert!(node.is_adopted());
    assert_eq!(globex.vote("carol", proposal, true).await.status, 403);
    expect_ok(&globex.vote("paula", proposal, true).await);
    globex.propose("carol", TOKENS, invitation("other")).await;
    assert!(node.topology().tokens.is_empty());
    assert!(globex.send_ok("carol", TOKENS, invitation("new")).await["token"].is_string());

    let change = |rack: &str| -> Value {
        json!({"epoch": node.topology().epoch, "change": {"type": "set_rack", "node": node.local.name, "rack": rack}})
    };
    let rack = || node.topology().members[&node.local.id].rack.clone();
    let proposal = globex.propose("carol", CHANGES, change("r1")).await;
    expect_ok(&globex.vote("paula", proposal, true).await);
    globex.propose("carol", CHANGES, change("r2")).await;
    assert_eq!(rack(), None);
    globex.send_ok("carol", CHANGES, change("r1")).await;
    assert_eq!(rack().as_deref(), Some("r1"));
}

#[tokio::test(start_paused = true)]
async fn recording_disk_destruction_requires_second_person_approval() {
    let globex = Globex::start().await;
    put_entry(&globex, "carol", "safeguard/changes", json!({})).await;
    globex.client.add_user("paula", "platform", Grant::unrestricted(Role::PlatformAdmin)).await;
    let node = &globex.client.node;
    let former_id = NodeId::new(9);
    let mut next = node.topology().next();
    let region = node.region.name.clone();
    next.former_nodes.insert(former_id, FormerNode { name: "gone".into(), region, removed_ms: 0, destruction: None });
    let draft = machine::draft::AuditDraft::new(audit::Action::TopologyFinish);
    node.propose_control(&ControlCommand::Topology { update: Box::new(next.into()), draft }).await.unwrap();

    let statement = |evidence: &str| json!({"node": "gone", "evidence": evidence});
    let proposal = globex.propose("carol", DESTRUCTIONS, statement("certificate 1")).await;
    expect_ok(&globex.vote("paula", proposal, true).await);
    globex.propose("carol", DESTRUCTIONS, statement("certificate 2")).await;
    assert!(!node.topology().former_nodes[&former_id].is_unreadable());
    globex.send_ok("carol", DESTRUCTIONS, statement("certificate 1")).await;
    assert!(node.topology().former_nodes[&former_id].is_unreadable());
}

#[tokio::test(start_paused = true)]
async fn settings_change_requires_approval_of_that_exact_change() {
    let globex = Globex::start().await;
    put_entry(&globex, "carol", "safeguard/changes", json!({})).await;
    globex.client.add_user("paula", "platform", Grant::unrestricted(Role::PlatformAdmin)).await;
    let request = "PATCH /v1/settings";
    let settings = |level| json!({"files": {"settings.toml": format!("log = '{level}'")}});
    assert_refused(&globex.send("ada", request, settings("warn")).await, 403, "forbidden");
    let proposal = globex.propose("carol", request, settings("warn")).await;
    expect_ok(&globex.vote("paula", proposal, true).await);
    globex.propose("carol", request, settings("error")).await;
    assert_eq!(globex.send_ok("carol", request, settings("warn")).await["version"], 1);
    let plan = json!({"tenant": "platform", "steps": [{"method": "PATCH", "path": "/v1/settings"}]});
    assert_refused(&globex.send("carol", "POST /v1/access/plans", plan).await, 422, "steps");
}
