//! Commits a transaction in this region: waits for what the state machine defers it for, and fetches the stock it lacks.
//!
//! A transaction never goes to the region that has the stock. It would be judged there by another view of unique values and
//! versions than that of the region in which all their writes meet.

use crate::driver::home;
use crate::driver::raft::proposer::ProposeFailed;
use crate::node::Node;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use machine::Defect;
use machine::command::{Command, Deferral, Outcome, Write};
use machine::draft::AuditDraft;
use machine::stock::{Handover, Want};
use model::{RegionId, VersionVector};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The time for which a deferred transaction is tried again. After it, the caller gets the deferral.
const DEFERRED_WAIT: Duration = Duration::from_secs(3);
/// The first pause between two attempts. Each further one is twice as long.
const PAUSE_FIRST: Duration = Duration::from_millis(10);

/// The result of asking the other regions for stock.
#[derive(PartialEq)]
enum Fetched {
    /// A region has handed over all that was asked for.
    Enough,
    /// Every region has handed over what it could.
    Everything,
    /// This region did not answer in time.
    Unanswered(RegionId),
}

/// Goes on with a command whose first attempt had this outcome. Also returns a region that did not answer the last
/// request for stock.
pub async fn complete(
    node: &Node,
    command: &mut Command,
    mut outcome: Outcome,
) -> Result<(Outcome, Option<RegionId>), ProposeFailed> {
    let (until, mut pause, mut silent) = (Instant::now() + DEFERRED_WAIT, PAUSE_FIRST, None);
    let group = node.cluster.group(command.tenant());
    let is_moved = node.data[&group].machine.has(Defect::TransactionMoved);
    while Instant::now() < until {
        match (&outcome, &mut *command) {
            (Outcome::Deferred(Deferral::Stock(wants)), Command::Write(write)) if !is_moved => {
                let fetched = fetch(node, write, wants, until).await;
                write.has_asked = fetched == Fetched::Everything;
                silent = if let Fetched::Unanswered(region) = fetched { Some(region) } else { None };
                // Others may take what arrives, or ask for it back.
                tokio::time::sleep(pause - PAUSE_FIRST).await;
            }
            (Outcome::Deferred(Deferral::Index | Deferral::Expiring), _) => tokio::time::sleep(pause).await,
            _ => break,
        }
        pause *= 2;
        outcome = node.propose(group, command).await?;
    }
    Ok((outcome, silent))
}

/// Asks all other regions of the tenant for stock, and waits until what they hand over is here.
async fn fetch(node: &Node, write: &Write, wants: &[Want], until: Instant) -> Fetched {
    let tenant = write.transact.tenant;
    let mut others = node.control().tenants.get(&tenant).map(|owner| node.other_regions(owner)).unwrap_or_default();
    let evolved = write.tables.iter().map(|(id, table)| (*id, table.evolved.clone())).collect();
    let draft = AuditDraft {
        action: audit::Action::StockMove,
        resource: Some(format!("regions/{}", node.region.name)),
        ..write.transact.draft.clone()
    };
    let regions = u16::try_from(others.len() + 1).unwrap_or(u16::MAX);
    let handover =
        Handover { tenant, to: node.region.id, home: write.home, regions, wants: wants.to_vec(), evolved, draft };
    let ask = async |region: RegionId| {
        let asked = home::ask(node, region, Command::Hand(handover.clone()), VersionVector::new()).await;
        let Ok((_, Outcome::Handed(changes, is_all))) = asked else { return None };
        node.has_seen(tenant, &changes, DEFERRED_WAIT).await.then_some((region, is_all))
    };
    let mut answers: FuturesUnordered<_> = others.iter().copied().map(ask).collect();
    while let Ok(Some(answer)) = timeout_at(until, answers.next()).await {
        match answer {
            Some((_, true)) => return Fetched::Enough,
            Some((region, false)) => others.retain(|other| *other != region),
            None => {}
        }
    }
    others.first().copied().map_or(Fetched::Everything, Fetched::Unanswered)
}
