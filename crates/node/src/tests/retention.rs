//! Tests the rate at which expired data is purged.

use super::fixture::wait_for;
use super::table_fixture::draft;
use super::test_cluster::{TABLE, TestCluster};
use futures::future::join_all;
use machine::control::ControlCommand;
use machine::control::retention::RetentionChange;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use transport::PathQuality;

#[tokio::test(start_paused = true)]
async fn backlog_of_expired_records_is_purged_without_pausing() {
    // Regular rounds are an eighth of this apart.
    let period = Duration::from_secs(480);
    let cluster = TestCluster::start(&[3]).await;
    let keys: Vec<String> = (0..12_000).map(|number| format!("{number:05}")).collect();
    for batch in keys.chunks(100) {
        join_all(batch.iter().map(|key| cluster.write(1, "acme", key))).await;
    }
    sleep(period + Duration::from_secs(10)).await;
    // With such slow commits, a round has time for two thirds of the records.
    cluster.network.set_conditions(|_, _| PathQuality { delay: Duration::from_millis(40), ..PathQuality::default() });
    let changes = vec![RetentionChange::Table(cluster.tenant_id("acme"), TABLE, Some(period.as_millis() as u64))];
    cluster.node(1).propose_control(&ControlCommand::ChangeRetention { changes, draft: draft() }).await.unwrap();
    let wait_deleted =
        async |key| wait_for(key, async || (!cluster.has_record(1, "acme", key)).then(Instant::now)).await;
    let first = wait_deleted("00000").await;
    let last = wait_deleted("11999").await;
    assert!((10..60).contains(&(last - first).as_secs()), "{:?}", last - first);
    cluster.stop().await;
}
