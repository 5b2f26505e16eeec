//! Commits a transaction in this region: waits while the state machine defers it, and fetches the stock it
//! lacks.
//!
//! A transaction never goes to the region that has the stock. It would be judged there by another view of unique values
//! and versions than that of the region in which all their writes meet.

use api::problem::{Problem, Unavailable};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use machine::Defect;
use machine::command::{Command, Deferral, Outcome, Write};
use machine::draft::AuditDraft;
use machine::stock::{Handover, Want};
use model::codec::{decode, encode};
use model::{NodeId, RegionId, Tenant, TenantId, VersionVector};
use replica::Node;
use replica::problems::{RETRY_AFTER, failed};
use replica::raft::batch::ProposeFailed;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use transport::{LinkError, Peer, Service};

/// The time for which a deferred transaction is tried again. After it, the caller gets the deferral.
const DEFERRED_WAIT: Duration = Duration::from_secs(3);
/// The first pause between two attempts. Each further one is twice as long.
const PAUSE_FIRST: Duration = Duration::from_millis(10);
/// The time that the other region has to see what the caller has seen.
const SEEN_WAIT: Duration = Duration::from_secs(2);
/// The time that the other region has to respond.
const ANSWER_WAIT: Duration = Duration::from_secs(10);

/// The result of asking the other regions for stock.
#[derive(PartialEq)]
enum Fetched {
    /// A region has handed over all that was asked for.
    Enough,
    /// Every region has handed over what it could.
    Everything,
    /// This region did not respond in time.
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
        let asked = ask(node, region, Command::Hand(handover.clone()), VersionVector::new()).await;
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

/// The reason why a command did not take effect in another region, or may not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum HomeFailed {
    /// No node of the region can be reached. Nothing was done.
    #[error("no node of the region can be reached")]
    Unreachable,
    /// The region has not received everything yet that the caller has seen. Nothing was done.
    #[error("the region has not caught up with the consistency token")]
    Behind,
    /// The region's group could not do it.
    #[error(transparent)]
    Group(ProposeFailed),
}

/// A command for another region.
#[derive(Serialize, Deserialize)]
struct Request {
    command: Command,
    /// The changes that the caller has seen.
    seen: VersionVector,
}

/// Carries out a command in another region.
pub async fn ask(
    node: &Node,
    region: RegionId,
    command: Command,
    seen: VersionVector,
) -> Result<(Command, Outcome), HomeFailed> {
    let request = Request { command, seen };
    let bytes = bytes::Bytes::from(encode(&request));
    for to in nodes_of(node, region) {
        let answer = match node.world.link.call(to, Service::Home, bytes.clone(), ANSWER_WAIT).await {
            Ok(answer) => decode(&answer).unwrap_or(Err(HomeFailed::Group(ProposeFailed::Unknown))),
            // Nothing was sent or done, so that another node can be asked.
            Err(LinkError::Unreachable(_) | LinkError::Refused(_)) => continue,
            Err(_) => Err(HomeFailed::Group(ProposeFailed::Unknown)),
        };
        let outcome: Vec<u8> = answer?;
        let outcome = decode(&outcome).map_err(|_| HomeFailed::Group(ProposeFailed::Unknown))?;
        return Ok((request.command, outcome));
    }
    Err(HomeFailed::Unreachable)
}

/// Returns the nodes of a region, beginning with one that differs between the nodes of this region.
pub(crate) fn nodes_of(node: &Node, region: RegionId) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> =
        node.cluster.region(region).into_iter().flat_map(|region| &region.nodes).map(|node| node.id).collect();
    let own = node.region.nodes.iter().position(|other| other.id == node.local.id).unwrap_or(0);
    let count = nodes.len().max(1);
    nodes.rotate_left(own % count);
    nodes
}

/// Answers a node of another region, or refuses it.
pub async fn answer(node: &Node, peer: &Peer, request: &[u8]) -> Option<Vec<u8>> {
    let Request { command, seen } = decode(request).ok()?;
    let (control, tenant) = (node.control(), command.tenant());
    let owner =
        control.tenants.get(&tenant).filter(|owner| tenant != TenantId::PLATFORM && owner.allows(node.region.id))?;
    let is_allowed = match &command {
        Command::Transact(_) | Command::Read(_) | Command::Exact(_) | Command::Write(_) => owner.allows(peer.region),
        Command::Hand(handover) => handover.to == peer.region && owner.allows(peer.region),
        Command::Fence(..) => true,
        _ => false,
    };
    if !is_allowed {
        return None;
    }
    Some(encode(&carry_out(node, command, &seen).await.map(|outcome| encode(&outcome))))
}

/// Carries out a command in this region, once it has the changes `seen`.
pub async fn carry_out(node: &Node, mut command: Command, seen: &VersionVector) -> Result<Outcome, HomeFailed> {
    let tenant = command.tenant();
    if !node.has_seen(tenant, seen, SEEN_WAIT).await {
        return Err(HomeFailed::Behind);
    }
    let outcome = node.propose(node.cluster.group(tenant), &command).await.map_err(HomeFailed::Group)?;
    let (outcome, _) = complete(node, &mut command, outcome).await.map_err(HomeFailed::Group)?;
    Ok(outcome)
}

/// Returns the region in which the strong tables of a tenant are written.
pub fn of(node: &Node, tenant: &Tenant) -> RegionId {
    tenant.allowed_regions.first().copied().unwrap_or(node.region.id)
}

/// Converts the failure of a command in another region to a problem.
pub(crate) fn abroad(failure: HomeFailed, region: &str) -> Problem {
    let detail = match failure {
        HomeFailed::Unreachable => {
            format!("this takes effect in region {region}, which cannot be reached; nothing was done")
        }
        HomeFailed::Behind => {
            format!("region {region} has not caught up with the consistency token; nothing was done")
        }
        HomeFailed::Group(failure) => return failed(failure),
    };
    Problem::unavailable(Unavailable::NoQuorum, detail, RETRY_AFTER)
}
