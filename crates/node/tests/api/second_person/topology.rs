//! New nodes and changes of the topology need a second person, once the platform controls its changes.

use crate::globex::{Globex, accepted, assert_refused};
use crate::instructions::put;
use identity::{Grant, Role};
use serde_json::{Value, json};

const TOKENS: &str = "POST /v1/topology/tokens";
const CHANGES: &str = "POST /v1/topology/changes";

#[tokio::test(start_paused = true)]
async fn only_the_approved_token_is_issued_and_only_the_approved_change_begins() {
    let globex = Globex::start().await;
    put(&globex, "carol", "safeguard/changes", json!({})).await;
    globex.client.add_user("paula", "platform", Grant::whole(Role::PlatformAdmin)).await;
    let node = &globex.client.node;

    let invitation = |name: &str| json!({"name": name, "region": node.region.name});
    assert_refused(&globex.send("ada", TOKENS, invitation("new")).await, 403, "forbidden");
    let proposal = globex.propose("carol", TOKENS, invitation("new")).await;
    assert_eq!(globex.vote("carol", proposal, true).await.status, 403);
    accepted(&globex.vote("paula", proposal, true).await);
    globex.propose("carol", TOKENS, invitation("other")).await;
    assert!(node.topology().tokens.is_empty());
    assert!(globex.ok("carol", TOKENS, invitation("new")).await["token"].is_string());

    let change = |rack: &str| -> Value {
        json!({"epoch": node.topology().epoch, "change": {"type": "set_rack", "node": node.local.name, "rack": rack}})
    };
    let rack = || node.topology().members[&node.local.id].rack.clone();
    let proposal = globex.propose("carol", CHANGES, change("r1")).await;
    accepted(&globex.vote("paula", proposal, true).await);
    globex.propose("carol", CHANGES, change("r2")).await;
    assert_eq!(rack(), None);
    globex.ok("carol", CHANGES, change("r1")).await;
    assert_eq!(rack().as_deref(), Some("r1"));
}
