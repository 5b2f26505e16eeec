//! Groups alerts into incidents. One node of the region does this at a time, and each alert counts once.
//!
//! Invariant: the changes of incidents are stored atomically with the position in this region's change log, from which
//! the alerts are read.

use super::cache::IncidentCache;
use super::change_log::{self, CHECKPOINT_CHANGES, ChangeLogEntry, POSITION_KEY};
use crate::detection::transactions::{COUNT, ENTITIES, LAST_MS, SUPERSEDED_BY, decode_entities};
use async_trait::async_trait;
use detection::AlertId;
use incidents::IncidentInput;
use machine::control::platform::{self, JSON_FIELD};
use model::codec::encode;
use replica::audit_log::record::platform_draft;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub struct AlertGrouping(pub(super) Arc<IncidentCache>);

#[async_trait]
impl LeasedTask for AlertGrouping {
    fn name(&self) -> String {
        "desk".into()
    }

    async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
        // If reading starts from the beginning again, alerts that are already grouped change nothing.
        let mut position = change_log::load_position(&lease, POSITION_KEY).await.unwrap_or(0);
        let mut checkpointed = position;
        loop {
            let (entries, end) = match change_log::read_after(&lease.node, position) {
                Ok(batch) => batch,
                Err(error) => {
                    tracing::error!(%error, "the change log cannot be read");
                    (Vec::new(), position)
                }
            };
            if end == position {
                change_log::wait_for_changes(&lease.node, lease.node.world.until_next_tick(POLL_INTERVAL)).await;
                continue;
            }
            let inputs: Vec<IncidentInput> = entries.iter().flat_map(engine_inputs).collect();
            // If there were no alerts, the position is stored later, together with the next ones.
            if !inputs.is_empty() || end >= checkpointed + CHECKPOINT_CHANGES {
                if store_checkpoint(&self.0, &mut lease, &inputs, end).await.is_err() {
                    return LeaseLost;
                }
                checkpointed = end;
            }
            position = end;
        }
    }
}

/// Stores the changes that follow from alerts, and the position. Retries while the incidents cannot be read.
async fn store_checkpoint(
    cache: &IncidentCache,
    lease: &mut LeaseHandle,
    inputs: &[IncidentInput],
    position: u64,
) -> Result<(), LeaseLost> {
    let draft = platform_draft(&lease.node, audit::Action::IncidentUpdate, String::new());
    loop {
        let row = (POSITION_KEY.to_vec(), Some(encode(&position)));
        if cache.checkpoint(lease, vec![row], Vec::new(), inputs, &draft, |_| true).await? {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the engine's inputs from an alert's record: it is new (`JSON_FIELD` has its JSON), superseded or extended.
fn engine_inputs(entry: &ChangeLogEntry) -> Vec<IncidentInput> {
    let Some(alert) = entry.key.parse::<AlertId>().ok().filter(|_| entry.table == platform::ALERTS) else {
        return Vec::new();
    };
    let mut inputs = Vec::new();
    if let Some(json) = entry.text(JSON_FIELD) {
        match serde_json::from_str(json) {
            Ok(alert) => inputs.push(IncidentInput::Alert(alert)),
            Err(error) => tracing::error!(%error, %alert, "an alert cannot be read"),
        }
    }
    if let Some(by) = entry.text(SUPERSEDED_BY).and_then(|by| by.parse().ok()) {
        inputs.push(IncidentInput::Superseded { old: alert, by });
    }
    if let (Some(count), Some(last_ms)) = (entry.number(COUNT), entry.number(LAST_MS)) {
        inputs.push(IncidentInput::Extended { alert, count, last_ms, entities: decode_entities(entry.text(ENTITIES)) });
    }
    inputs
}
