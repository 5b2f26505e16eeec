//! Tests of sessions in a region that is cut off while a user is deleted.

use super::fixture::{log_in, wait_for};
use super::test_cluster::TestCluster;
use api::types::Caller;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::NodeId;
use replica::auth::confirmation::AccountConfirmation;
use replica::auth::confirmation::CutOffPolicy;
use replica::auth::session::run_confirmation;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

const MINUTE: Duration = Duration::from_secs(60);

/// Cuts off the third region. Returns its responses, a minute later, to a session created in the first region and to a
/// session created in the third.
async fn responses_while_cut_off(when_cut_off: CutOffPolicy) -> [&'static str; 2] {
    let cluster = TestCluster::start(&[1, 1, 1]).await;
    let mut tasks = JoinSet::new();
    for node in [1, 2, 3].map(|id| cluster.node(id)) {
        node.auth.confirmation.get_or_init(|| AccountConfirmation::new(when_cut_off));
        tasks.spawn(run_confirmation(Arc::clone(node)));
    }
    let foreign = log_in(cluster.topics(1), "ada").await;
    let local = log_in(cluster.topics(3), "ada").await;
    let authenticate_at = async |node_id, caller: &Caller| {
        cluster.node(node_id).authenticate(caller.clone()).await.map_or_else(|problem| problem.kind(), |_| "in")
    };
    tokio::time::sleep(MINUTE).await;
    assert_eq!(authenticate_at(3, &foreign).await, "in", "nothing is cut yet");

    cluster.network.partition(&[NodeId::new(1), NodeId::new(2)], &[NodeId::new(3)]);
    let cut_at = Instant::now();
    let control = cluster.node(1).control();
    let ada = control.user("ada").unwrap();
    let (account, profile) = control.profile(ada.id).after_leaving(ada);
    let leave = ControlCommand::UpsertUser { account, profile, draft: AuditDraft::new(audit::Action::UserDelete) };
    let outcome = wait_for("the user is deleted", async || cluster.node(1).propose_control(&leave).await.ok()).await;
    assert!(matches!(outcome, ControlOutcome::User(_)), "{outcome:?}");
    tokio::time::sleep_until(cut_at + MINUTE).await;
    assert_eq!(authenticate_at(2, &foreign).await, "session-revoked");
    assert_eq!(cluster.node(2).accepted_sessions(), CutOffPolicy::All);
    let responses = [authenticate_at(3, &foreign).await, authenticate_at(3, &local).await];

    cluster.network.heal_all();
    wait_for("the region is back", async || (cluster.node(3).accepted_sessions() == CutOffPolicy::All).then_some(()))
        .await;
    assert_eq!([authenticate_at(3, &foreign).await, authenticate_at(3, &local).await], ["session-revoked"; 2]);
    tasks.shutdown().await;
    cluster.stop().await;
    responses
}

// Invariant (sessions): A region that is cut off refuses foreign sessions within a minute.
#[tokio::test(start_paused = true)]
async fn isolated_region_refuses_sessions_created_in_other_regions() {
    assert_eq!(responses_while_cut_off(CutOffPolicy::Local).await, ["session-expired", "in"]);
}

#[tokio::test(start_paused = true)]
async fn isolated_region_can_be_configured_to_refuse_all_sessions() {
    assert_eq!(responses_while_cut_off(CutOffPolicy::None).await, ["no-quorum"; 2]);
}

#[tokio::test(start_paused = true)]
async fn baseline_policy_rejects_sessions_after_region_is_isolated_for_an_hour() {
    use model::register::{EntryContent, RegisterChange};
    // The last node had been cut off for 40 minutes when it started.
    for (regions, cut_off_minutes, expected) in [
        (&[1, 1, 1][..], 0, [CutOffPolicy::Local, CutOffPolicy::None]),
        (&[1, 1], 0, [CutOffPolicy::Local; 2]),
        (&[1, 1, 1], 40, [CutOffPolicy::None; 2]),
    ] {
        let cluster = TestCluster::start(regions).await;
        let node = cluster.node(1);
        let changes = vec![RegisterChange::Put(EntryContent {
            kind: "safeguard".into(),
            id: "baseline".into(),
            ..EntryContent::default()
        })];
        let tenant = model::TenantId::PLATFORM;
        let draft = AuditDraft::new(audit::Action::RegisterPut);
        node.propose_control(&ControlCommand::Register { tenant, changes, draft }).await.unwrap();
        // No task renews the confirmation, so the node counts as cut off.
        node.auth
            .confirmation
            .get_or_init(|| AccountConfirmation::new(CutOffPolicy::Local).with_age_at_start(cut_off_minutes * MINUTE));
        for policy in expected {
            tokio::time::advance(31 * MINUTE).await;
            assert_eq!(node.accepted_sessions(), policy);
        }
        cluster.stop().await;
    }
}
