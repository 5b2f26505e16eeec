//! Tests of a new strict cluster, and of the exposures that strict mode refuses.

use super::fixture::{Fixture, FixtureOptions, account, bootstrap, until};
use super::machines::Machines;
use crate::bootstrap::{FirstState, set_up_strict};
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

fn strict_state() -> FirstState {
    let (key, account) = bootstrap(account("ada", TenantId::PLATFORM, &[Role::PlatformAdmin]));
    FirstState { key, account, is_strict: true, settings: Default::default(), authority: None }
}

/// Starts the task of a node with one exposure, and returns its gate.
fn expose(node: &Arc<Node>) -> Gate {
    let gate = Gate::new(ExposureGateState::Undecided);
    tokio::spawn(exposure::run(Arc::clone(node), gate.clone(), vec![EXPOSURE.to_owned()]));
    gate
}

async fn switch(node: &Node, change: StrictChange) {
    let draft = AuditDraft::new(audit::Action::StrictEnable);
    node.propose_control(&ControlCommand::Strict { tenant: TenantId::PLATFORM, change, draft }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_new_strict_cluster_is_strict_before_it_has_an_account() {
    let fixture = Fixture::with_options(FixtureOptions::default()).await;
    let node = &fixture.node;
    let gate = expose(&fixture.node);
    tokio::spawn(set_up_strict(Arc::clone(node), Arc::clone(&fixture.topics.topology), strict_state()));
    let mut changes = node.control.machine.subscribe();
    while node.control().session_keys.is_empty() {
        assert_ne!(gate.state(), ExposureGateState::Open);
        changes.changed().await.unwrap();
    }
    let control = node.control();
    assert!(control.is_strict(TenantId::PLATFORM));
    assert!(control.effective_account(control.user("ada").unwrap().id, fixture.now_ms()).unwrap().must_change);
    fixture.until(|_| gate.state() == ExposureGateState::Closed).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_secrets_of_a_strict_cluster_do_not_change_one_that_is_set_up() {
    let first = Some(account("bob", TenantId::PLATFORM, &[Role::PlatformAdmin]));
    let fixture = Fixture::with_options(FixtureOptions { first, ..FixtureOptions::default() }).await;
    fixture.until(|fixture| !fixture.node.control().session_keys.is_empty()).await;
    set_up_strict(Arc::clone(&fixture.node), Arc::clone(&fixture.topics.topology), strict_state()).await;
    assert!(!fixture.node.control().is_strict(TenantId::PLATFORM));
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_exposure_is_known_in_all_regions_and_its_gate_follows_the_switch() {
    let machines = Machines::start(&[1, 1]).await;
    let here = machines.node(1);
    let there = machines.node(2);
    let gate = expose(there);
    let is_at = async |passage: ExposureGateState| {
        until("the gate follows", async || (gate.state() == passage).then_some(())).await;
    };
    is_at(ExposureGateState::Open).await;
    let listed = until("the exposure is published", async || here.exposures().ok().filter(|all| !all.is_empty())).await;
    assert_eq!(listed, [("n2".to_owned(), EXPOSURE.to_owned())]);

    switch(here, StrictChange::Enable).await;
    is_at(ExposureGateState::Closed).await;
    let stuck = machines.topics(1).overview.whole_status().await.unwrap().stuck;
    assert!(stuck.iter().any(|one| one.what == "node n2" && one.why.ends_with(EXPOSURE)));
    machines.write(2, "acme", "the store still works").await;

    switch(here, StrictChange::Disable).await;
    is_at(ExposureGateState::Open).await;
    machines.stop().await;
}
