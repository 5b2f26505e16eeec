//! Serves another region's pull: sends the missing changes within the receiver's credit, and stores acknowledgements.

use machine::command::Command;
use model::{GroupId, RegionId};
use replica::Node;
use replication::serve::{Next, Serve};
use replication::wire::{Answer, Ask, Vectors};
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use transport::{FrameStream, Peer};

/// The minimum interval between two messages that report this region's version vectors (heads) to the receiver.
const HEADS_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum number of acknowledgements waiting to be stored. Waiting ones are merged.
const ACKS_MAX: usize = 64;
/// The pause before a failed proposal of acknowledgements is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Serves one stream until it ends.
pub async fn serve(node: Arc<Node>, peer: Peer, stream: Box<dyn FrameStream>) {
    let (mut sink, mut source) = stream.split();
    let mut serving = Serve::new(node.region.id, peer.region);
    // The first message names the group. Any message may carry `durable`: an acknowledgement of stored changes.
    let Ok(Some(first)) = source.receive().await else { return };
    let Some(durable) = handle_request(&mut serving, &first) else { return };
    let Some(group) = serving.group().filter(|group| node.data.contains_key(group)) else { return };
    let (acks, acknowledged) = mpsc::channel(ACKS_MAX);
    let storing = store_acks(Arc::clone(&node), group, peer.region, acknowledged);
    let sending = async {
        let machine = &node.data[&group].machine;
        let (mut applied, mut control) = (machine.changes(), node.control.machine.changes());
        let mut sent_heads: Option<Vectors> = None;
        // After `Truncated` the receiver fetches a snapshot. Nothing is sent until its next request.
        let mut is_truncated = false;
        let mut heads_due = tokio::time::Instant::now();
        if let Some(durable) = durable {
            let _ = acks.send(durable).await;
        }
        // Each pass sends one response and the heads, if they are new and due. It then waits for a message, a commit, a
        // change of tenants or the heads' turn, but not if it has just sent a response: there may be more.
        loop {
            let heads = Vectors::clone(&machine.vectors());
            let next = if is_truncated { None } else { next(&node, group, &mut serving, &heads) };
            is_truncated |= matches!(next, Some(Next::Truncated { .. }));
            let response = match next {
                Some(Next::Changes(changes)) => Some(Answer::Changes(changes)),
                Some(Next::Truncated { partition, origin }) => Some(Answer::Truncated { partition, origin }),
                Some(Next::Idle | Next::NoCredit) | None => None,
            };
            let is_idle = response.is_none();
            if let Some(response) = response
                && sink.send(response.encode().into()).await.is_err()
            {
                return;
            }
            let are_heads_sent = sent_heads.as_ref() == Some(&heads);
            if !are_heads_sent && tokio::time::Instant::now() >= heads_due {
                heads_due = tokio::time::Instant::now() + HEADS_INTERVAL;
                if sink.send(Answer::Heads(heads.clone()).encode().into()).await.is_err() {
                    return;
                }
                sent_heads = Some(heads);
                continue;
            }
            tokio::select! {
                biased;
                // Messages are read even while there are changes to send, so that acknowledgements do not have to wait.
                frame = source.receive() => {
                    let Ok(Some(frame)) = frame else { return };
                    let Some(durable) = handle_request(&mut serving, &frame) else { return };
                    is_truncated = false;
                    if let Some(durable) = durable
                        && acks.send(durable).await.is_err()
                    {
                        return;
                    }
                }
                changed = applied.changed() => if changed.is_err() { return },
                changed = control.changed() => if changed.is_err() { return },
                () = std::future::ready(()), if !is_idle => {}
                () = tokio::time::sleep_until(heads_due), if !are_heads_sent => {}
            }
        }
    };
    tokio::select! {
        biased;
        () = sending => {}
        () = storing => {}
    }
}

/// Handles a message. Returns the versions that are durable at the receiver, if the message contains any. The outer
/// `None` means that the stream breaks the protocol and must end.
fn handle_request(serving: &mut Serve, frame: &[u8]) -> Option<Option<Vectors>> {
    let request =
        Ask::decode(frame).inspect_err(|error| tracing::warn!(%error, "a region sent an invalid request")).ok()?;
    serving.ask(request).inspect_err(|error| tracing::warn!(%error, "a region broke the protocol")).ok()
}

/// Returns the next response, or `None` while a tenant is unknown here: its allowed regions are then unknown too.
fn next(node: &Node, group: GroupId, serving: &mut Serve, heads: &Vectors) -> Option<Next> {
    let machine = &node.data[&group].machine;
    let control = node.control();
    let unknown = Cell::new(false);
    // Works on a copy, which is discarded if it meets an unknown tenant.
    let mut attempt = serving.clone();
    let next = attempt.next(
        heads,
        |partition, origin, sequence| match machine.changes_after(partition, origin, sequence - 1, 1) {
            Ok(changes) => changes.into_iter().next().filter(|change| change.header.sequence == sequence),
            Err(error) => {
                tracing::error!(%error, "a change record cannot be read");
                None
            }
        },
        |tenant, region| match control.tenants.get(&tenant) {
            // If a tenant is allowed in one region only, its content was never here. A region that lost its disks then
            // gets the changes without content.
            Some(tenant) => tenant.allows(region) && tenant.allowed_regions.len() > 1,
            None => {
                unknown.set(true);
                false
            }
        },
    );
    if unknown.get() {
        return None;
    }
    *serving = attempt;
    Some(next)
}

/// Stores acknowledgements in the group's log, so that the whole region has them. Makes one proposal at a time.
async fn store_acks(node: Arc<Node>, group: GroupId, region: RegionId, mut acknowledged: mpsc::Receiver<Vectors>) {
    while let Some(mut vectors) = acknowledged.recv().await {
        loop {
            while let Ok(more) = acknowledged.try_recv() {
                for (partition, vector) in more {
                    vectors.entry(partition).or_default().join(&vector);
                }
            }
            let known = node.data[&group].machine.progress();
            if let Some(known) = known.get(&region) {
                vectors.retain(|partition, vector| !known.get(partition).is_some_and(|known| known.covers(vector)));
            }
            if vectors.is_empty() {
                break;
            }
            let command = Command::Progress { region, vectors: vectors.clone() };
            let Err(failed) = node.propose(group, &command).await else { break };
            // Must be retried: without further changes the receiver sends no other acknowledgement.
            tracing::debug!(%group, %failed, "an acknowledgement of a region is not stored yet");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
