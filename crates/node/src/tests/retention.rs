//! Tests the rate at which expired data is purged.

use super::fixture::until;
use super::machines::{Machines, TABLE};
use super::shop::draft;
use futures::future::join_all;
use machine::control::ControlCommand;
use machine::control::retention::RetentionChange;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use transport::PathQuality;

#[tokio::test(start_paused = true)]
async fn a_backlog_does_not_wait_for_the_regular_rounds() {
    // Regular rounds are an eighth of this apart.
    let period = Duration::from_secs(480);
    let machines = Machines::start(&[3]).await;
    let keys: Vec<String> = (0..12_000).map(|number| format!("{number:05}")).collect();
    for some in keys.chunks(100) {
        join_all(some.iter().map(|key| machines.write(1, "acme", key))).await;
    }
    sleep(period + Duration::from_secs(10)).await;
    // With such slow commits, a round has time for two thirds of the records.
    machines.network.set_conditions(|_, _| PathQuality { delay: Duration::from_millis(40), ..PathQuality::default() });
    let changes = vec![RetentionChange::Table(machines.tenant("acme"), TABLE, Some(period.as_millis() as u64))];
    machines.node(1).propose_control(&ControlCommand::ChangeRetention { changes, draft: draft() }).await.unwrap();
    let deleted = async |key| until(key, async || (!machines.has(1, "acme", key)).then(Instant::now)).await;
    let first = deleted("00000").await;
    let last = deleted("11999").await;
    assert!((10..60).contains(&(last - first).as_secs()), "{:?}", last - first);
    machines.stop().await;
}
