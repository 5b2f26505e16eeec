//! Checks availability with a client that retries each request at the nodes that the cluster lists. Every request must
//! succeed within a timeout.

use super::run::RunState;
use crate::{Check, Random, Route};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
/// A request that takes longer is noted in the log of the run.
const SLOW_THRESHOLD: Duration = Duration::from_secs(1);

/// Writes a record and reads it, in one region or in any of the tenant's. Fails with the last refusal.
pub(super) async fn write_and_read(
    run: &RunState,
    tenant: usize,
    region: Option<usize>,
    random: &mut Random,
    timeout: Duration,
) -> Result<(), String> {
    let tenant = &run.tenants[tenant];
    let deadline = Instant::now() + timeout;
    let put = json!({"op": "put", "table": "marks", "key": "steady", "fields": {"n": 1}, "overwrite": true});
    let write = Route::Transact.call(&[tenant.name]).bearer(&tenant.agent_token).json(json!({"operations": [put]}));
    let read = Route::Get.call(&[tenant.name, "marks", "steady"]).bearer(&tenant.agent_token);
    for call in [write, read] {
        loop {
            let nodes = run.nodes(region.map_or_else(|| tenant.regions(), |region| vec![region]));
            match run.try_send(nodes[random.index(nodes.len())], &call).await {
                Ok(_) => break,
                Err(error) if Instant::now() >= deadline => {
                    return Err(format!("{} is not served for {timeout:?}: {error}", tenant.name));
                }
                Err(_) => tokio::time::sleep(REQUEST_INTERVAL).await,
            }
        }
    }
    Ok(())
}

/// Sends requests until the run has failed.
pub(super) async fn monitor(run: &RunState, tenant: usize, timeout: Duration) {
    let mut random = Random::new(run.swarm.seed, 0x57ea + tenant as u64);
    while !run.has_failed() {
        let started_at = Instant::now();
        if let Err(error) = write_and_read(run, tenant, None, &mut random, timeout).await {
            return run.report_violation(Check::Progress, &error);
        }
        if started_at.elapsed() > SLOW_THRESHOLD {
            run.cluster.log(&format!(
                "a client of {} has waited {:.1?}",
                run.tenants[tenant].name,
                started_at.elapsed()
            ));
        }
        tokio::time::sleep(REQUEST_INTERVAL * run.swarm.pause_factor()).await;
    }
}
