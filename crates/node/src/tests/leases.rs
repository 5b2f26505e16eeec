//! Tests of the assignment and the restart of leased tasks.

use super::fixture::NodeFixture;
use async_trait::async_trait;
use detection::engine::COVERAGE_DEGRADED;
use detection::rollout::RolloutLimits;
use replica::leases::assign::run;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use siem::detection::transactions::degraded_transaction;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A task that first panics, then ends by itself, and then works.
struct FlakyTask(AtomicUsize);

#[async_trait]
impl LeasedTask for FlakyTask {
    fn name(&self) -> String {
        "flaky".into()
    }

    async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
        match self.0.fetch_add(1, Ordering::Relaxed) {
            0 => panic!("planted"),
            1 => LeaseLost,
            _ => {
                let stored = lease.checkpoint(vec![(b"done".to_vec(), Some(b"1".to_vec()))], Vec::new()).await;
                if stored.is_err() { LeaseLost } else { std::future::pending().await }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn failed_leased_task_is_restarted_and_raises_alert() {
    let fixture = NodeFixture::start("", RolloutLimits::default()).await;
    let flaky: Arc<dyn LeasedTask> = Arc::new(FlakyTask(AtomicUsize::new(0)));
    let tasks = tokio::spawn(run(Arc::clone(&fixture.node), vec![flaky], degraded_transaction));
    fixture
        .wait_until(|fixture| !fixture.node.home_group().machine.task_rows("flaky", b"done").unwrap().is_empty())
        .await;
    assert_eq!(fixture.node.metrics.leased_task_failures.with_label_values(&["flaky", "taken_up_again"]).get(), 2);
    assert_eq!(fixture.alert_count(COVERAGE_DEGRADED), 2);
    tasks.abort();
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn oversized_task_checkpoint_raises_alert() {
    struct OversizedTask;
    #[async_trait]
    impl LeasedTask for OversizedTask {
        fn name(&self) -> String {
            "large".into()
        }
        async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
            let text = model::Value::Text("x".repeat(model::limit::VALUE_BYTES_MAX + 1));
            let draft = replica::audit_log::record::platform_draft(
                &lease.node,
                audit::Action::AlertRaised,
                "alerts/large".into(),
            );
            let set = vec![(machine::control::platform::JSON_FIELD, model::MergeRule::Lww, text)];
            let table = machine::control::platform::ALERTS;
            let condition = machine::command::WriteCondition::Absent;
            let write = machine::command::platform_upsert(table, "large".into(), condition, set, draft);
            let row = (b"row".to_vec(), Some(vec![0; 5_000_000]));
            let _ = lease.checkpoint(vec![row, (b"done".to_vec(), Some(vec![1]))], vec![write]).await;
            std::future::pending().await
        }
    }
    let fixture = NodeFixture::start("", RolloutLimits::default()).await;
    let tasks = tokio::spawn(run(
        Arc::clone(&fixture.node),
        vec![Arc::new(OversizedTask) as Arc<dyn LeasedTask>],
        degraded_transaction,
    ));
    fixture.wait_until(|fixture| fixture.alert_count(COVERAGE_DEGRADED) == 1).await;
    let rows = fixture.node.home_group().machine.task_rows("large", b"").unwrap();
    assert_eq!(rows, [(b"done".to_vec(), vec![1])], "the rows that fit are stored");
    for label in ["left_out", "refused"] {
        assert_eq!(fixture.node.metrics.leased_task_failures.with_label_values(&["large", label]).get(), 1, "{label}");
    }
    tasks.abort();
    fixture.stop().await;
}
