//! Tests of sessions in a region that is cut off while a user is deleted.

use super::fixture::{log_in, until};
use super::machines::Machines;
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

/// Returns the responses of the third region to a session of the first and to one of its own, a minute after the cut.
async fn after_a_minute(when_cut_off: CutOffPolicy) -> [&'static str; 2] {
    let machines = Machines::start(&[1, 1, 1]).await;
    let mut tasks = JoinSet::new();
    for node in [1, 2, 3].map(|id| machines.node(id)) {
        node.auth.confirmation.get_or_init(|| AccountConfirmation::new(when_cut_off));
        tasks.spawn(run_confirmation(Arc::clone(node)));
    }
    let foreign = log_in(machines.topics(1), "ada").await;
    let local = log_in(machines.topics(3), "ada").await;
    let answer = async |at, who: &Caller| {
        machines.node(at).authenticate(who.clone()).await.map_or_else(|problem| problem.kind(), |_| "in")
    };
    tokio::time::sleep(MINUTE).await;
    assert_eq!(answer(3, &foreign).await, "in", "nothing is cut yet");

    machines.network.partition(&[NodeId::new(1), NodeId::new(2)], &[NodeId::new(3)]);
    let cut = Instant::now();
    let control = machines.node(1).control();
    let ada = control.user("ada").unwrap();
    let (account, profile) = control.profile(ada.id).after_leaving(ada);
    let leave = ControlCommand::UpsertUser { account, profile, draft: AuditDraft::new(audit::Action::UserDelete) };
    let left = until("the user is deleted", async || machines.node(1).propose_control(&leave).await.ok()).await;
    assert!(matches!(left, ControlOutcome::User(_)), "{left:?}");
    tokio::time::sleep_until(cut + MINUTE).await;
    assert_eq!(answer(2, &foreign).await, "session-revoked");
    assert_eq!(machines.node(2).accepted_sessions(), CutOffPolicy::All);
    let answers = [answer(3, &foreign).await, answer(3, &local).await];

    machines.network.heal_all();
    until("the region is back", async || (machines.node(3).accepted_sessions() == CutOffPolicy::All).then_some(()))
        .await;
    assert_eq!([answer(3, &foreign).await, answer(3, &local).await], ["session-revoked"; 2]);
    tasks.shutdown().await;
    machines.stop().await;
    answers
}

// Invariant (sessions): A region that is cut off refuses foreign sessions within a minute.
#[tokio::test(start_paused = true)]
async fn a_region_that_is_cut_off_refuses_foreign_sessions_within_a_minute() {
    assert_eq!(after_a_minute(CutOffPolicy::Local).await, ["session-expired", "in"]);
}

#[tokio::test(start_paused = true)]
async fn a_strict_region_that_is_cut_off_refuses_everybody() {
    assert_eq!(after_a_minute(CutOffPolicy::None).await, ["no-quorum"; 2]);
}

#[tokio::test(start_paused = true)]
async fn with_the_baseline_trust_ends_after_an_hour_unless_nobody_else_can_revoke() {
    use model::register::{EntryContent, RegisterChange};
    // The last node had been cut off for 40 minutes when it started.
    for (regions, before, expected) in [
        (&[1, 1, 1][..], 0, [CutOffPolicy::Local, CutOffPolicy::None]),
        (&[1, 1], 0, [CutOffPolicy::Local; 2]),
        (&[1, 1, 1], 40, [CutOffPolicy::None; 2]),
    ] {
        let machines = Machines::start(regions).await;
        let node = machines.node(1);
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
            .get_or_init(|| AccountConfirmation::new(CutOffPolicy::Local).with_age_at_start(before * MINUTE));
        for honoured in expected {
            tokio::time::advance(31 * MINUTE).await;
            assert_eq!(node.accepted_sessions(), honoured);
        }
        machines.stop().await;
    }
}
