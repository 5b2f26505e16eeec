//! The leased task that reconciles a region's events. It does nothing until a site is registered.
//!
//! Its findings are stored atomically with its position in the event log, so a node that takes it over continues there.

use super::Sites;
use super::absence::Absences;
use super::findings::Findings;
use super::roster::{Roster, SITE};
use super::signal::Signal;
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
enum Stop {
    #[error("lease lost")]
    Lost,
    #[error(transparent)]
    Disk(#[from] io::Error),
    #[error("{0}")]
    Records(Problem),
}

struct Reconciler(Arc<Node>);

pub fn tasks(sites: &Arc<Sites>) -> Vec<Arc<dyn LeasedTask>> {
    vec![Arc::new(Reconciler(Arc::clone(&sites.node)))]
}

#[async_trait]
impl LeasedTask for Reconciler {
    fn name(&self) -> String {
        SITES_TASK.into()
    }

    fn runtime<'a>(&self, world: &'a World) -> Option<&'a Handle> {
        Some(&world.background)
    }

    async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
        let node = &*self.0;
        let mut unconfirmed = 0_u32;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let first_ms =
                node.control().register(TenantId::PLATFORM).entries_of_kind(SITE).map(|site| site.created_ms).min();
            let Some(first_ms) = first_ms else { continue };
            // The end is fixed first, so that the confirmed grants are at least as new as every event.
            let end = (node.world.clock.wall_ms(), streams::head(node, &stream(node)));
            unconfirmed = if node.confirmed_now_ms().await.is_some() { 0 } else { unconfirmed.saturating_add(1) };
            if (1..=UNCONFIRMED_ROUNDS_MAX).contains(&unconfirmed) {
                continue;
            }
            match round(node, &mut lease, first_ms, end, unconfirmed > 0).await {
                Ok(()) => {}
                Err(Stop::Lost) => return LeaseLost,
                Err(error) => tracing::error!(%error, "the events of sites cannot be reconciled; retrying"),
            }
        }
    }
}

fn stream(node: &Node) -> String {
    format!("events/{}", node.region.name)
}

/// Reconciles the events before the position `head`, then checks the deadlines as of `now_ms`.
async fn round(
    node: &Node,
    lease: &mut LeaseHandle,
    first_ms: u64,
    (now_ms, head): (u64, u64),
    is_cut_off: bool,
) -> Result<(), Stop> {
    let control = node.control();
    let stream = stream(node);
    let (absences, row) = Absences::read(node, &control)?;
    let roster = Roster { control: &control, absences: &absences };
    let mut rows = Vec::from_iter(row);
    let position = |next: u64| -> RowUpdate { (SITES_POSITION_KEY.to_vec(), Some(encode(&next))) };
    let mut next = match sites_position(node)? {
        Some(next) => next,
        None => {
            let first = first_since(node, &stream, head, first_ms)?;
            rows.push(position(first));
            first
        }
    };
    while next < head {
        let mut findings = Findings::new(node, roster, now_ms);
        let from = next;
        while next < head && next - from < EVENTS_MAX && findings.batch.count() < WRITES_MAX {
            next = read(node, &stream, (next, head), &mut findings)?;
            tokio::task::yield_now().await;
        }
        rows.push(position(next));
        report(lease, std::mem::take(&mut rows), findings).await?;
    }
    let mut findings = Findings::new(node, roster, now_ms);
    findings.check_deadlines(is_cut_off).map_err(Stop::Records)?;
    report(lease, rows, findings).await
}

/// Processes one batch of events, and returns the position after it.
fn read(node: &Node, stream: &str, (from, head): (u64, u64), findings: &mut Findings<'_>) -> Result<u64, Stop> {
    let turn = streams::read_batch(node, None, stream, from)?;
    let events = turn.events.iter().filter(|(position, _)| *position < head);
    for taken in events.filter_map(|(_, taken)| taken.as_ref()) {
        if let Some(signal) = Signal::of(taken) {
            findings.take(signal, taken.raw.received_ms).map_err(Stop::Records)?;
        }
    }
    Ok(turn.last.map_or(head, |last| head.min(last + 1)))
}

async fn report(lease: &mut LeaseHandle, rows: Vec<RowUpdate>, findings: Findings<'_>) -> Result<(), Stop> {
    let writes = findings.batch.finish().map_err(Stop::Records)?;
    if rows.is_empty() && writes.is_empty() {
        return Ok(());
    }
    lease.checkpoint(rows, writes).await.map_err(|LeaseLost| Stop::Lost)
}

/// Returns the position after the last event that was received before a time.
fn first_since(node: &Node, stream: &str, head: u64, since_ms: u64) -> io::Result<u64> {
    let mut first = head;
    loop {
        let turn = streams::read_batch_backwards(node, None, stream, first)?;
        for (position, taken) in &turn.events {
            if taken.as_ref().is_some_and(|taken| taken.raw.received_ms < since_ms) {
                return Ok(first);
            }
            first = *position;
        }
        if !turn.is_full {
            return Ok(first);
        }
    }
}
