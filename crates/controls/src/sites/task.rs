//! The leased task that reconciles a region's events. It does nothing until a site is registered.
//!
//! Its findings are stored atomically with its position in the event log, so a node that takes it over continues there.

use super::Sites;
use super::absence::Absences;
use super::findings::SiteFindings;
use super::roster::{Roster, SITE};
use super::signal::SiteSignal;
use api::problem::Problem;
use async_trait::async_trait;
use machine::command::RowUpdate;
use model::TenantId;
use model::codec::encode;
use replica::Node;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use replica::world::World;
use siem::consumers::{SITES_POSITION_KEY, SITES_TASK, sites_position};
use siem::ingest::streams;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The number of rounds for which a region that is cut off waits for newer grants. Then it uses those that it has.
const UNCONFIRMED_ROUNDS_MAX: u32 = 5;
/// A checkpoint takes no further batch of events once it has this many writes, or covers this many events.
const WRITES_MAX: usize = 512;
const EVENTS_MAX: u64 = 100_000;

/// The reason why a round ended early.
#[derive(Debug, thiserror::Error)]
enum ReconcileError {
    #[error("lease lost")]
    LeaseLost,
    #[error(transparent)]
    Disk(#[from] io::Error),
    #[error("{0}")]
    Records(Problem),
}

struct SiteReconciler(Arc<Node>);

pub fn leased_tasks(sites: &Arc<Sites>) -> Vec<Arc<dyn LeasedTask>> {
    vec![Arc::new(SiteReconciler(Arc::clone(&sites.node)))]
}

#[async_trait]
impl LeasedTask for SiteReconciler {
    fn name(&self) -> String {
        SITES_TASK.into()
    }

    fn runtime<'a>(&self, world: &'a World) -> Option<&'a Handle> {
        Some(&world.background)
    }

    async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
        let node = &*self.0;
        let mut unconfirmed_rounds = 0_u32;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let first_ms =
                node.control().register(TenantId::PLATFORM).entries_of_kind(SITE).map(|site| site.created_ms).min();
            let Some(first_ms) = first_ms else { continue };
            // The end is fixed first, so that the confirmed grants are at least as new as every event.
            let end = (node.world.clock.wall_ms(), streams::head(node, &stream_name(node)));
            unconfirmed_rounds =
                if node.confirmed_now_ms().await.is_some() { 0 } else { unconfirmed_rounds.saturating_add(1) };
            if (1..=UNCONFIRMED_ROUNDS_MAX).contains(&unconfirmed_rounds) {
                continue;
            }
            match run_round(node, &mut lease, first_ms, end, unconfirmed_rounds > 0).await {
                Ok(()) => {}
                Err(ReconcileError::LeaseLost) => return LeaseLost,
                Err(error) => tracing::error!(%error, "the events of sites cannot be reconciled; retrying"),
            }
        }
    }
}

fn stream_name(node: &Node) -> String {
    format!("events/{}", node.region.name)
}

/// Reconciles the events before the position `head`, then checks the deadlines as of `now_ms`.
async fn run_round(
    node: &Node,
    lease: &mut LeaseHandle,
    first_ms: u64,
    (now_ms, head): (u64, u64),
    is_cut_off: bool,
) -> Result<(), ReconcileError> {
    let control = node.control();
    let stream = stream_name(node);
    let (absences, row) = Absences::load(node, &control)?;
    let roster = Roster { control: &control, absences: &absences };
    let mut rows = Vec::from_iter(row);
    let position_row = |next: u64| -> RowUpdate { (SITES_POSITION_KEY.to_vec(), Some(encode(&next))) };
    let mut next = match sites_position(node)? {
        Some(next) => next,
        None => {
            let first = first_position_since(node, &stream, head, first_ms)?;
            rows.push(position_row(first));
            first
        }
    };
    while next < head {
        let mut findings = SiteFindings::new(node, roster, now_ms);
        let from = next;
        while next < head && next - from < EVENTS_MAX && findings.batch.count() < WRITES_MAX {
            next = process_batch(node, &stream, (next, head), &mut findings)?;
            tokio::task::yield_now().await;
        }
        rows.push(position_row(next));
        store_checkpoint(lease, std::mem::take(&mut rows), findings).await?;
    }
    let mut findings = SiteFindings::new(node, roster, now_ms);
    findings.check_deadlines(is_cut_off).map_err(ReconcileError::Records)?;
    store_checkpoint(lease, rows, findings).await
}

/// Processes one batch of events, and returns the position after it.
fn process_batch(
    node: &Node,
    stream: &str,
    (from, head): (u64, u64),
    findings: &mut SiteFindings<'_>,
) -> Result<u64, ReconcileError> {
    let batch = streams::read_batch(node, None, stream, from)?;
    let events = batch.events.iter().filter(|(position, _)| *position < head);
    for event in events.filter_map(|(_, event)| event.as_ref()) {
        if let Some(signal) = SiteSignal::from_event(event) {
            findings.process(signal, event.raw.received_ms).map_err(ReconcileError::Records)?;
        }
    }
    Ok(batch.last.map_or(head, |last| head.min(last + 1)))
}

async fn store_checkpoint(
    lease: &mut LeaseHandle,
    rows: Vec<RowUpdate>,
    findings: SiteFindings<'_>,
) -> Result<(), ReconcileError> {
    let writes = findings.batch.finish().map_err(ReconcileError::Records)?;
    if rows.is_empty() && writes.is_empty() {
        return Ok(());
    }
    lease.checkpoint(rows, writes).await.map_err(|LeaseLost| ReconcileError::LeaseLost)
}

/// Returns the position after the last event that was received before a time.
fn first_position_since(node: &Node, stream: &str, head: u64, since_ms: u64) -> io::Result<u64> {
    let mut first = head;
    loop {
        let batch = streams::read_batch_backwards(node, None, stream, first)?;
        for (position, event) in &batch.events {
            if event.as_ref().is_some_and(|event| event.raw.received_ms < since_ms) {
                return Ok(first);
            }
            first = *position;
        }
        if !batch.is_full {
            return Ok(first);
        }
    }
}
