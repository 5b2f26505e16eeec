//! Groups alerts into incidents. One node of the region does this at a time, and each alert counts once.
//!
//! Reads the alerts in this region's change log. The resulting changes are stored together with the position in the
//! log.

use super::cache::Cache;
use super::change_log::{self, ChangeLogEntry, PLACE, STORED_EVERY};
use crate::detection::record::{COUNT, LAST_MS, SUPERSEDED_BY, WHOM, told_whom};
use async_trait::async_trait;
use detection::AlertId;
use incidents::Input;
use machine::control::platform::{self, ONLY};
use model::codec::encode;
use replica::audit_log::record::draft;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use std::sync::Arc;
use std::time::Duration;

/// The maximum time between two checks.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The leased task that groups alerts.
pub struct AlertGrouping(pub(super) Arc<Cache>);

#[async_trait]
impl LeasedTask for AlertGrouping {
    fn task(&self) -> String {
        "desk".into()
    }

    async fn work(&self, mut lease: LeaseHandle) -> LeaseLost {
        // If reading starts from the beginning again, alerts that are already grouped change nothing.
        let mut place = change_log::place(&lease, PLACE).await.unwrap_or(0);
        let mut stored = place;
        loop {
            let (wrote, end) = match change_log::after(&lease.node, place) {
                Ok(read) => read,
                Err(error) => {
                    tracing::error!(%error, "the change log cannot be read");
                    (Vec::new(), place)
                }
            };
            if end == place {
                change_log::more(&lease.node, lease.node.world.until_beat(LOOK_EVERY)).await;
                continue;
            }
            let inputs: Vec<Input> = wrote.iter().flat_map(inputs).collect();
            // If there were no alerts, the position is stored later, together with the next ones.
            if !inputs.is_empty() || end >= stored + STORED_EVERY {
                if file(&self.0, &mut lease, &inputs, end).await.is_err() {
                    return LeaseLost;
                }
                stored = end;
            }
            place = end;
        }
    }
}

/// Stores the changes that follow from alerts, and the position.
async fn file(cache: &Cache, lease: &mut LeaseHandle, inputs: &[Input], place: u64) -> Result<(), LeaseLost> {
    let draft = draft(&lease.node, audit::Action::IncidentUpdate, String::new());
    loop {
        let row = (PLACE.to_vec(), Some(encode(&place)));
        if cache.report(lease, vec![row], Vec::new(), inputs, &draft, |_| true).await? {
            return Ok(());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Returns the incident engine's inputs from one change log entry.
fn inputs(wrote: &ChangeLogEntry) -> Vec<Input> {
    let Some(alert) = wrote.key.parse::<AlertId>().ok().filter(|_| wrote.table == platform::ALERTS) else {
        return Vec::new();
    };
    let mut inputs = Vec::new();
    if let Some(json) = wrote.text(ONLY) {
        match serde_json::from_str(json) {
            Ok(alert) => inputs.push(Input::Alert(alert)),
            Err(error) => tracing::error!(%error, %alert, "an alert cannot be read"),
        }
    }
    if let Some(by) = wrote.text(SUPERSEDED_BY).and_then(|by| by.parse().ok()) {
        inputs.push(Input::Superseded { old: alert, by });
    }
    if let (Some(count), Some(last_ms)) = (wrote.number(COUNT), wrote.number(LAST_MS)) {
        inputs.push(Input::Extended { alert, count, last_ms, whom: told_whom(wrote.text(WHOM)) });
    }
    inputs
}
