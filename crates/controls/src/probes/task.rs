//! The leased task that runs each probe once an hour in each region.

use super::Prober;
use super::probe::{Probe, all_probes};
use super::requests::observation_name;
use crate::types::CheckState;
use api::ApiResult;
use async_trait::async_trait;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use replica::observation::REFRESH_INTERVAL_MS;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The first backoff after a round in which a probe had no result. It doubles up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_secs(20);
const BACKOFF_MAX: Duration = Duration::from_secs(10 * 60);
/// Regions change the same tenant in their probes, and would collide again if they retried at the same time.
const REGION_OFFSET: Duration = Duration::from_secs(10);

pub fn leased_tasks(prober: &Arc<Prober>) -> Vec<Arc<dyn LeasedTask>> {
    vec![Arc::clone(prober) as Arc<dyn LeasedTask>]
}

#[async_trait]
impl LeasedTask for Prober {
    fn name(&self) -> String {
        "probes".into()
    }

    async fn run(&self, _lease: LeaseHandle) -> LeaseLost {
        let regions = self.node.serving_regions();
        let position = regions.iter().position(|region| *region == self.node.region.id).unwrap_or_default();
        let offset = REGION_OFFSET * position as u32;
        let mut delay = POLL_INTERVAL;
        let mut backoff = BACKOFF_MIN;
        loop {
            tokio::time::sleep(delay).await;
            let result = self.run_due().await;
            if let Err(error) = &result {
                tracing::warn!(%error, "the probes could not be run; retrying");
            }
            if matches!(result, Ok(true)) {
                delay = POLL_INTERVAL;
                backoff = BACKOFF_MIN;
            } else {
                delay = backoff + offset;
                backoff = (backoff * 2).min(BACKOFF_MAX);
            }
        }
    }
}

impl Prober {
    /// Runs the probes without a recent result in this region. Returns whether all have one now.
    async fn run_due(&self) -> ApiResult<bool> {
        let is_serving = self.node.topology().is_serving(self.node.region.id);
        let due = if self.node.has_probes() && is_serving { self.due_probes()? } else { Vec::new() };
        if due.is_empty() {
            return Ok(true);
        }
        let router = self.prepare().await?;
        let mut is_complete = true;
        for probe in due {
            let finding = self.run_and_record(router.clone(), probe).await?;
            if finding.state != CheckState::Passed {
                tracing::warn!(probe = %probe.name, detail = %finding.detail, "a probe has not passed");
            }
            is_complete &= finding.state != CheckState::Missing;
        }
        Ok(is_complete)
    }

    fn due_probes(&self) -> ApiResult<Vec<&'static Probe>> {
        let mut recent = self.node.observations()?;
        let now_ms = self.node.world.clock.wall_ms();
        recent.retain(|observation| {
            observation.subject == self.node.region.name
                && now_ms < observation.at_ms.saturating_add(REFRESH_INTERVAL_MS)
        });
        let is_due = |probe: &&Probe| {
            let name = observation_name(probe);
            recent.iter().all(|observation| observation.name != name)
        };
        Ok(all_probes().iter().filter(is_due).collect())
    }
}
