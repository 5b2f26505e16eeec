//! Checks availability with a client that retries each request at the nodes that the cluster lists. Every request must
//! succeed within a timeout.

use super::run::Run;
use crate::{Check, Random, Route};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

const PAUSE: Duration = Duration::from_millis(100);
/// A request that takes longer is noted in the log of the run.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// Writes a record and reads it, in one region or in any of the tenant's. Fails with the last refusal.
pub(super) async fn serve(
    run: &Run,
    tenant: usize,
    region: Option<usize>,
    random: &mut Random,
    within: Duration,
) -> Result<(), String> {
    let tenant = &run.tenants[tenant];
    let until = Instant::now() + within;
    let put = json!({"op": "put", "table": "marks", "key": "steady", "fields": {"n": 1}, "overwrite": true});
    let write = Route::Transact.call(&[tenant.name]).bearer(&tenant.agent).json(json!({"operations": [put]}));
    let read = Route::Get.call(&[tenant.name, "marks", "steady"]).bearer(&tenant.agent);
    for call in [write, read] {
        loop {
            let nodes = run.nodes(region.map_or_else(|| tenant.regions(), |region| vec![region]));
            match run.attempt(nodes[random.index(nodes.len())], &call).await {
                Ok(_) => break,
                Err(why) if Instant::now() >= until => {
                    return Err(format!("{} is not served for {within:?}: {why}", tenant.name));
                }
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }
    Ok(())
}

/// Sends requests until the run has failed.
pub(super) async fn insist(run: &Run, tenant: usize, within: Duration) {
    let mut random = Random::new(run.swarm.seed, 0x57ea + tenant as u64);
    while !run.has_failed() {
        let began = Instant::now();
        if let Err(why) = serve(run, tenant, None, &mut random, within).await {
            return run.violation(Check::Progress, &why);
        }
        if began.elapsed() > SLOW_AFTER {
            run.cluster.note(&format!("a client of {} has waited {:.1?}", run.tenants[tenant].name, began.elapsed()));
        }
        tokio::time::sleep(PAUSE * run.swarm.slowness()).await;
    }
}
