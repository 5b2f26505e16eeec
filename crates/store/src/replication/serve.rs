//! Serves another region's pull: sends the missing changes within the receiver's credit, and stores acknowledgements.
//!
//! Invariant: an acknowledgement is stored only after `lineage` has verified that the peer's sequence numbers refer to
//! this region's history.

use super::{lineage, residency};
use machine::command::Command;
use model::{GroupId, PartitionId};
use replica::Node;
use replication::serve::{DeliveryForm, PullSender, SendStep};
use replication::wire::{PartitionVersions, ReceiverMessage, SourceMessage};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use transport::{FrameSink, FrameSource, FrameStream, Peer};

/// The minimum interval between two messages that report this region's version vectors (heads) to the receiver.
const HEADS_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum number of acknowledgements waiting to be stored. Waiting ones are merged.
const ACKS_MAX: usize = 64;
/// The pause before a failed proposal of acknowledgements is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The interval at which an idle stream checks that this node still holds its group.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Serves one stream until it ends.
pub async fn serve(node: Arc<Node>, peer: Peer, stream: Box<dyn FrameStream>) {
    let (sink, mut source) = stream.split();
    let mut serving = PullSender::new(node.region.id, peer.region);
    // The pull names the group. Any message may carry `durable`: an acknowledgement of stored changes.
    let (group, durable) = loop {
        let Ok(Some(frame)) = source.receive().await else { return };
        let Ok(durable) = handle_request(&mut serving, &frame) else { return };
        if let Some(group) = serving.group() {
            break (group, durable);
        }
    };
    if !node.data_groups.contains_key(&group) || !node.holds(group) {
        return;
    }
    let (acks, acknowledged) = mpsc::channel(ACKS_MAX);
    let served = served(&node, group, &serving);
    // The peer may have none of the changes that a rollback has undone in one partition, and would take the new ones.
    let is_continued = lineage::is_continued(&node, group, &peer, &served).await;
    if node.divergence().is_some() {
        return;
    }
    let storing = store_acks(&node, group, &peer, &served, is_continued, acknowledged);
    let sending = Sending { node: &node, group, served: served.clone(), serving, acks };
    tokio::select! {
        biased;
        _ = sending.run(sink, source, durable) => {}
        () = storing => {}
    }
}

/// Returns the wanted partitions that a group has.
fn served(node: &Node, group: GroupId, serving: &PullSender) -> BTreeSet<PartitionId> {
    let is_wanted = |one: &PartitionId| serving.partitions().is_none_or(|wanted| wanted.contains(one));
    let all = (0..node.partitioning.partitions).map(PartitionId::new);
    all.filter(|one| is_wanted(one) && node.data_groups[&group].machine.owns(*one)).collect()
}

/// The source's end of a stream.
struct Sending<'a> {
    node: &'a Node,
    group: GroupId,
    serving: PullSender,
    /// The partitions with which the stream began. It ends when they change: the next pull has the receiver's versions
    /// of new ones.
    served: BTreeSet<PartitionId>,
    acks: mpsc::Sender<PartitionVersions>,
}

impl Sending<'_> {
    /// Sends until the stream has to end.
    async fn run(
        mut self,
        mut sink: Box<dyn FrameSink>,
        mut source: Box<dyn FrameSource>,
        durable: Option<PartitionVersions>,
    ) -> Option<()> {
        let node = self.node;
        let group = self.group;
        let mut applied = node.data_groups[&group].machine.subscribe();
        let mut control = node.control.machine.subscribe();
        let mut sent_heads: Option<PartitionVersions> = None;
        // After `Truncated` the receiver fetches a snapshot. Nothing is sent until its next request.
        let mut is_truncated = false;
        let mut heads_due = tokio::time::Instant::now();
        self.acknowledge(durable).await?;
        // Each pass sends one response, and the heads if they are new and due. It then waits for a message, a commit, a
        // change of tenants or the heads' deadline, but not if it has just sent a response: there may be more.
        loop {
            let heads = self.heads();
            let next = if is_truncated { None } else { next(node, group, &mut self.serving, &heads) };
            // Checked after the read, because a partition or replica that is being deleted looks truncated.
            if !self.is_current() {
                return None;
            }
            is_truncated |= matches!(next, Some(SendStep::Truncated { .. }));
            let response = match next {
                Some(SendStep::Changes(changes)) => Some(SourceMessage::Changes(changes)),
                Some(SendStep::Truncated { partition, origin }) => Some(SourceMessage::Truncated { partition, origin }),
                Some(SendStep::Idle | SendStep::NoCredit) | None => None,
            };
            let is_idle = response.is_none();
            if let Some(response) = response {
                sink.send(response.encode().into()).await.ok()?;
            }
            let are_heads_sent = sent_heads.as_ref() == Some(&heads);
            if !are_heads_sent && tokio::time::Instant::now() >= heads_due {
                heads_due = tokio::time::Instant::now() + HEADS_INTERVAL;
                sink.send(SourceMessage::Heads(heads.clone()).encode().into()).await.ok()?;
                sent_heads = Some(heads);
                continue;
            }
            tokio::select! {
                biased;
                // Messages are read even while there are changes to send, so that acknowledgements do not have to wait.
                frame = source.receive() => {
                    let frame = frame.ok().flatten()?;
                    let durable = handle_request(&mut self.serving, &frame).ok()?;
                    is_truncated = false;
                    self.acknowledge(durable).await?;
                }
                changed = applied.changed() => changed.ok()?,
                changed = control.changed() => changed.ok()?,
                () = std::future::ready(()), if !is_idle => {}
                () = tokio::time::sleep_until(heads_due), if !are_heads_sent => {}
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    /// Returns the versions of the served partitions. Those without changes are listed too.
    fn heads(&self) -> PartitionVersions {
        let all = self.node.data_groups[&self.group].machine.vectors();
        self.served.iter().map(|one| (*one, all.get(one).cloned().unwrap_or_default())).collect()
    }

    fn is_current(&self) -> bool {
        let node = self.node;
        let peer = self.serving.peer();
        node.known_topology
            .with(|topology| topology.is_replication_source(peer) && topology.is_replication_source(node.region.id))
            && node.holds(self.group)
            && served(node, self.group, &self.serving) == self.served
    }

    async fn acknowledge(&self, durable: Option<PartitionVersions>) -> Option<()> {
        let Some(mut durable) = durable else { return Some(()) };
        durable.retain(|partition, _| self.served.contains(partition));
        self.acks.send(durable).await.ok()
    }
}

/// The receiver has violated the protocol, so the stream must end. The cause is already logged.
struct BrokenStreamError;

/// Handles a message. Returns the versions that are durable at the receiver, if the message contains any.
fn handle_request(serving: &mut PullSender, frame: &[u8]) -> Result<Option<PartitionVersions>, BrokenStreamError> {
    let request = ReceiverMessage::decode(frame).map_err(|error| {
        tracing::warn!(%error, "a region sent an invalid request");
        BrokenStreamError
    })?;
    serving.handle_message(request).map_err(|error| {
        tracing::warn!(%error, "a region broke the protocol");
        BrokenStreamError
    })
}

/// Returns the next response, or `None` while a tenant is unknown here: its allowed regions are then unknown too.
fn next(node: &Node, group: GroupId, serving: &mut PullSender, heads: &PartitionVersions) -> Option<SendStep> {
    let machine = &node.data_groups[&group].machine;
    let control = node.control();
    let unknown = Cell::new(false);
    let topology = &*control.topology;
    let peer = serving.peer();
    // Works on a copy, which is discarded if it meets an unknown tenant.
    let mut attempt = serving.clone();
    let next = attempt.next_step(
        heads,
        |partition, origin, sequence| match machine.changes_after(partition, origin, sequence - 1, 1) {
            Ok(changes) => changes.into_iter().next().filter(|change| change.header.sequence == sequence),
            Err(error) => {
                tracing::error!(%error, "a change record cannot be read");
                None
            }
        },
        |change| match control.tenants.get(&change.header.tenant) {
            Some(_)
                if machine.has_defect(machine::defects::LEAVER_SUPPLIED)
                    && residency::has_left(topology, change, peer) =>
            {
                DeliveryForm::WithContent
            }
            Some(tenant) => residency::supply(topology, tenant, change, node.region.id, peer),
            None => {
                unknown.set(true);
                DeliveryForm::HeaderOnly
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
async fn store_acks(
    node: &Node,
    group: GroupId,
    peer: &Peer,
    served: &BTreeSet<PartitionId>,
    mut is_continued: bool,
    mut acknowledged: mpsc::Receiver<PartitionVersions>,
) {
    let region = peer.region;
    while let Some(mut vectors) = acknowledged.recv().await {
        loop {
            while let Ok(more) = acknowledged.try_recv() {
                for (partition, vector) in more {
                    vectors.entry(partition).or_default().join(&vector);
                }
            }
            // After a rollback of this region, the peer's numbers stand for other changes than they do here.
            is_continued = is_continued || lineage::is_continued(node, group, peer, served).await;
            if !is_continued {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            let known = node.data_groups[&group].machine.region_progress();
            if let Some(known) = known.get(&region) {
                vectors.retain(|partition, vector| !known.get(partition).is_some_and(|known| known.covers(vector)));
            }
            if vectors.is_empty() {
                break;
            }
            let command = Command::Acknowledge { region, vectors: vectors.clone() };
            let Err(error) = node.propose(group, &command).await else { break };
            // Must be retried: without further changes the receiver sends no other acknowledgement.
            tracing::debug!(%group, %error, "an acknowledgement of a region is not stored yet");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
