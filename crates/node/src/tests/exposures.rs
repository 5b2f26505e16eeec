//! Tests of a new strict cluster, and of the exposures that strict mode refuses.

use super::fixture::{FixtureOptions, NodeFixture, bootstrap_with, new_account, wait_for};
use super::test_cluster::TestCluster;
use crate::bootstrap::{InitialState, set_up_strict};
use crate::host::exposure;
use identity::Role;
use identity::strict::StrictChange;
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use model::TenantId;
use pipeline::gate::{ExposureGateState, Gate};
use replica::Node;
use std::sync::Arc;

const EXPOSURE: &str = "metrics.token: anybody can read /metrics";

fn strict_state() -> InitialState {
    let (session_key, admin) = bootstrap_with(new_account("ada", TenantId::PLATFORM, &[Role::PlatformAdmin]));
    InitialState { session_key, admin, is_strict: true, settings: Default::default(), authority: None }
}

/// Starts the task of a node with one exposure, and returns its gate.
fn spawn_exposure(node: &Arc<Node>) -> Gate {
    let gate = Gate::new(ExposureGateState::Undecided);
    tokio::spawn(exposure::run(Arc::clone(node), gate.clone(), vec![EXPOSURE.to_owned()]));
    gate
}

async fn set_strict(node: &Node, change: StrictChange) {
    let draft = AuditDraft::new(audit::Action::StrictEnable);
    node.propose_control(&ControlCommand::Strict { tenant: TenantId::PLATFORM, change, draft }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn bootstrap_enables_strict_mode_before_creating_first_account() {
    let fixture = NodeFixture::with_options(FixtureOptions::default()).await;
    let node = &fixture.node;
    let gate = spawn_exposure(&fixture.node);
    tokio::spawn(set_up_strict(Arc::clone(node), Arc::clone(&fixture.topics.topology), strict_state()));
    let mut changes = node.control.machine.subscribe();
    while node.control().session_keys.is_empty() {
        assert_ne!(gate.state(), ExposureGateState::Open);
        changes.changed().await.unwrap();
    }
    let control = node.control();
    assert!(control.is_strict(TenantId::PLATFORM));
    assert!(control.effective_account(control.user("ada").unwrap().id, fixture.now_ms()).unwrap().must_change);
    fixture.wait_until(|_| gate.state() == ExposureGateState::Closed).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn strict_bootstrap_leaves_existing_cluster_unchanged() {
    let first_account = Some(new_account("bob", TenantId::PLATFORM, &[Role::PlatformAdmin]));
    let fixture = NodeFixture::with_options(FixtureOptions { first_account, ..FixtureOptions::default() }).await;
    fixture.wait_until(|fixture| !fixture.node.control().session_keys.is_empty()).await;
    set_up_strict(Arc::clone(&fixture.node), Arc::clone(&fixture.topics.topology), strict_state()).await;
    assert!(!fixture.node.control().is_strict(TenantId::PLATFORM));
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn strict_mode_closes_unprotected_network_listener() {
    let cluster = TestCluster::start(&[1, 1]).await;
    let admin_node = cluster.node(1);
    let exposed_node = cluster.node(2);
    let gate = spawn_exposure(exposed_node);
    let wait_for_gate_state = async |expected_state: ExposureGateState| {
        wait_for("the gate follows", async || (gate.state() == expected_state).then_some(())).await;
    };
    wait_for_gate_state(ExposureGateState::Open).await;
    let listed = wait_for("the exposure is published", async || {
        admin_node.exposures().ok().filter(|exposures| !exposures.is_empty())
    })
    .await;
    assert_eq!(listed, [("n2".to_owned(), EXPOSURE.to_owned())]);

    set_strict(admin_node, StrictChange::Enable).await;
    wait_for_gate_state(ExposureGateState::Closed).await;
    let stuck = cluster.topics(1).overview.collect_status().await.unwrap().stuck;
    assert!(stuck.iter().any(|item| item.what == "node n2" && item.why.ends_with(EXPOSURE)));
    cluster.write(2, "acme", "the store still works").await;

    set_strict(admin_node, StrictChange::Disable).await;
    wait_for_gate_state(ExposureGateState::Open).await;
    cluster.stop().await;
}
