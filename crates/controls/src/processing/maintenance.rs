//! The background task of every node: flushes the ledger, checks the node's sinks, and removes old records of the
//! ledger.

use api::ApiResult;
use machine::command::{Command, RecordSelection};
use machine::control::ControlState;
use machine::control::destroy::DiscardedData;
use machine::control::platform::{DELIVERIES, PROCESSING};
use machine::control::transfer::SECURITY_EVENTS;
use machine::draft::AuditDraft;
use machine::retention::cleanup::{ExpiredRecords, PurgeCommand};
use model::duration::DAY_MS;
use model::limit::TRANSACTION_OPERATIONS_MAX;
use model::{Hlc, TableId, TenantId};
use replica::Node;
use replica::ledger::SinkSummary;
use replica::problems::submit_problem;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(60);
/// The time for which a record of the ledger is retained after its last change: three years.
const RETENTION_MS: u64 = 1_096 * DAY_MS;
/// The shorter retention for the tenant of the probes, which create new ledger records every day.
const PROBES_RETENTION_MS: u64 = 7 * DAY_MS;

/// Runs until the node stops.
pub async fn run(node: Arc<Node>) {
    let mut last_sweep_day = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        if let Err(error) = run_once(&node, &mut last_sweep_day).await {
            tracing::warn!(%error, "cannot store deliveries and uses; retrying in a minute");
        }
    }
}

async fn run_once(node: &Node, last_sweep_day: &mut Option<u64>) -> ApiResult<()> {
    node.flush_ledger().await?;
    let sinks = node.ledger.sinks.lock().clone();
    if let Some(sinks) = sinks.filter(|_| node.has_probes()) {
        let finding = check_sinks(&node.control(), &sinks, node.world.clock.wall_ms());
        node.store_observation("sinks", &node.local.name, finding).await?;
    }
    let today = Some(node.world.clock.wall_ms() / DAY_MS);
    if *last_sweep_day != today && node.home_group().group.is_leader() {
        sweep(node, DELIVERIES).await?;
        sweep(node, PROCESSING).await?;
        *last_sweep_day = today;
    }
    Ok(())
}

/// Lists the types of the sinks, or says that the recipient of one may get no events. Tenants read observations, so
/// it leaves out the names, which may be those of other tenants.
fn check_sinks(control: &ControlState, sinks: &[SinkSummary], now_ms: u64) -> Result<String, String> {
    let may_receive = |id: &str| control.check_transfer(TenantId::PLATFORM, id, &[SECURITY_EVENTS], now_ms).is_ok();
    let kinds: Vec<&str> = sinks.iter().map(|sink| sink.kind).collect();
    match sinks.iter().find(|sink| !sink.recipient.as_deref().is_some_and(may_receive)) {
        Some(sink) => {
            Err(format!("a sink of the type {} names no recipient that may get {SECURITY_EVENTS}", sink.kind))
        }
        None if sinks.is_empty() => Ok("the node has no sinks".into()),
        None => Ok(format!("the node has sinks of these types: {}", kinds.join(", "))),
    }
}

/// Removes the records that are too old, and those of tenants that were destroyed. A legal hold keeps them.
async fn sweep(node: &Node, table: TableId) -> ApiResult<()> {
    let mut after = None;
    loop {
        let select =
            RecordSelection::Range { from: String::new(), to: None, after, limit: TRANSACTION_OPERATIONS_MAX as u32 };
        let page = node.platform_records(table, &select)?;
        let expired_keys = |now_ms: u64| {
            let control = node.control();
            let expired_keys =
                page.records.iter().filter(|(key, record)| is_expired(&control, key, record.version().hlc, now_ms));
            expired_keys.map(|(key, _)| key.clone()).collect::<Vec<_>>()
        };
        // Before anything is deleted, a majority must confirm the current time and that this node knows every legal
        // hold.
        if !expired_keys(node.world.clock.wall_ms()).is_empty()
            && let Some(now_ms) = node.confirmed_now_ms().await
        {
            expire(node, table, expired_keys(now_ms), now_ms).await?;
        }
        after = page.next_cursor;
        if after.is_none() {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}

fn is_expired(control: &ControlState, key: &str, changed_at: Hlc, now_ms: u64) -> bool {
    let Some(tenant) = key.split('/').next().and_then(|id| id.parse().ok()).map(TenantId::new) else { return false };
    let retention_ms = if control.probe_tenant == Some(tenant) { PROBES_RETENTION_MS } else { RETENTION_MS };
    let is_obsolete = changed_at.wall_ms().saturating_add(retention_ms) < now_ms
        || control.is_destroyed(DiscardedData::Tenant(tenant));
    is_obsolete && !control.retention.holds.contains_key(&tenant)
}

async fn expire(node: &Node, table: TableId, keys: Vec<String>, now_ms: u64) -> ApiResult<()> {
    let tenant = Some("platform".into());
    let resource = Some(format!("platform/{}", table.get()));
    let draft = AuditDraft { tenant, resource, node: node.local.id, ..AuditDraft::new(audit::Action::RecordExpire) };
    let before = Hlc::new(now_ms, 0);
    let expired = ExpiredRecords { tenant: TenantId::PLATFORM, table, schema_version: 1, keys, before, draft };
    node.propose(node.home_group_id(), &Command::Purge(PurgeCommand::Expire(expired)))
        .await
        .map(drop)
        .map_err(submit_problem)
}
