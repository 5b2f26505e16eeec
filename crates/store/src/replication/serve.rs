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
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The interval at which an idle stream checks that this node still holds its group.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Serves one stream until it ends.
pub async fn serve(node: Arc<Node>, peer: Peer, stream: Box<dyn FrameStream>) {
    let (sink, mut source) = stream.split();
    let mut protocol = PullSender::new(node.region.id, peer.region);
    // The pull names the group. Any message may carry `durable`: an acknowledgement of stored changes.
    let (group, durable) = loop {
        let Ok(Some(frame)) = source.receive().await else { return };
        let Ok(durable) = handle_request(&mut protocol, &frame) else { return };
        if let Some(group) = protocol.group() {
            break (group, durable);
        }
    };
    if !node.data_groups.contains_key(&group) || !node.holds(group) {
        return;
    }
    let (acks, ack_receiver) = mpsc::channel(ACKS_MAX);
    let partitions = served_partitions(&node, group, &protocol);
    // The peer may have none of the changes that a rollback has undone in one partition, and would take the new ones.
    let is_continued = lineage::verify_against_peer(&node, group, &peer, &partitions).await;
    if node.divergence().is_some() {
        return;
    }
    let store_task = store_acks(&node, group, &peer, &partitions, is_continued, ack_receiver);
    let sender = StreamSender { node: &node, group, partitions: partitions.clone(), protocol, acks };
    tokio::select! {
        biased;
        _ = sender.run(sink, source, durable) => {}
        () = store_task => {}
    }
}

/// Returns the wanted partitions that a group has.
fn served_partitions(node: &Node, group: GroupId, protocol: &PullSender) -> BTreeSet<PartitionId> {
    let is_wanted =
        |partition: &PartitionId| protocol.partitions().is_none_or(|requested| requested.contains(partition));
    let all_partitions = (0..node.partitioning.partitions).map(PartitionId::new);
    all_partitions
        .filter(|partition| is_wanted(partition) && node.data_groups[&group].machine.owns(*partition))
        .collect()
}

/// The source's end of a stream.
struct StreamSender<'a> {
    node: &'a Node,
    group: GroupId,
    protocol: PullSender,
    /// The partitions with which the stream began. It ends when they change: the next pull has the receiver's versions
    /// of new ones.
    partitions: BTreeSet<PartitionId>,
    acks: mpsc::Sender<PartitionVersions>,
}

impl StreamSender<'_> {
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
            let next = if is_truncated { None } else { next_response(node, group, &mut self.protocol, &heads) };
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
                    let durable = handle_request(&mut self.protocol, &frame).ok()?;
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
        let vectors = self.node.data_groups[&self.group].machine.vectors();
        self.partitions
            .iter()
            .map(|partition| (*partition, vectors.get(partition).cloned().unwrap_or_default()))
            .collect()
    }

    fn is_current(&self) -> bool {
        let node = self.node;
        let peer = self.protocol.peer();
        node.known_topology
            .with(|topology| topology.is_replication_source(peer) && topology.is_replication_source(node.region.id))
            && node.holds(self.group)
            && served_partitions(node, self.group, &self.protocol) == self.partitions
    }

    async fn acknowledge(&self, durable: Option<PartitionVersions>) -> Option<()> {
        let Some(mut durable) = durable else { return Some(()) };
        durable.retain(|partition, _| self.partitions.contains(partition));
        self.acks.send(durable).await.ok()
    }
}

/// The receiver has violated the protocol, so the stream must end. The cause is already logged.
struct BrokenStreamError;

/// Handles a message. Returns the versions that are durable at the receiver, if the message contains any.
fn handle_request(protocol: &mut PullSender, frame: &[u8]) -> Result<Option<PartitionVersions>, BrokenStreamError> {
    let request = ReceiverMessage::decode(frame).map_err(|error| {
        tracing::warn!(%error, "a region sent an invalid request");
        BrokenStreamError
    })?;
    protocol.handle_message(request).map_err(|error| {
        tracing::warn!(%error, "a region broke the protocol");
        BrokenStreamError
    })
}

/// Returns the next response, or `None` while a tenant is unknown here: its allowed regions are then unknown too.
fn next_response(
    node: &Node,
    group: GroupId,
    protocol: &mut PullSender,
    heads: &PartitionVersions,
) -> Option<SendStep> {
    let machine = &node.data_groups[&group].machine;
    let control = node.control();
    let has_unknown_tenant = Cell::new(false);
    let topology = &*control.topology;
    let peer = protocol.peer();
    // Works on a copy, which is discarded if it meets an unknown tenant.
    let mut attempt = protocol.clone();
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
                if machine.has_defect(machine::defects::CONTENT_SENT_TO_FORMER_REGION)
                    && residency::is_for_former_region(topology, change, peer) =>
            {
                DeliveryForm::WithContent
            }
            Some(tenant) => residency::decide_supply(topology, tenant, change, node.region.id, peer),
            None => {
                has_unknown_tenant.set(true);
                DeliveryForm::HeaderOnly
            }
        },
    );
    if has_unknown_tenant.get() {
        return None;
    }
    *protocol = attempt;
    Some(next)
}

/// Stores acknowledgements in the group's log, so that the whole region has them. Makes one proposal at a time.
async fn store_acks(
    node: &Node,
    group: GroupId,
    peer: &Peer,
    partitions: &BTreeSet<PartitionId>,
    mut is_continued: bool,
    mut ack_receiver: mpsc::Receiver<PartitionVersions>,
) {
    let region = peer.region;
    while let Some(mut vectors) = ack_receiver.recv().await {
        loop {
            while let Ok(more) = ack_receiver.try_recv() {
                for (partition, vector) in more {
                    vectors.entry(partition).or_default().join(&vector);
                }
            }
            // After a rollback of this region, the peer's numbers stand for other changes than they do here.
            is_continued = is_continued || lineage::verify_against_peer(node, group, peer, partitions).await;
            if !is_continued {
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
            let stored = node.data_groups[&group].machine.region_progress();
            if let Some(stored) = stored.get(&region) {
                vectors.retain(|partition, vector| !stored.get(partition).is_some_and(|stored| stored.covers(vector)));
            }
            if vectors.is_empty() {
                break;
            }
            let command = Command::Acknowledge { region, vectors: vectors.clone() };
            let Err(error) = node.propose(group, &command).await else { break };
            // Must be retried: without further changes the receiver sends no other acknowledgement.
            tracing::debug!(%group, %error, "an acknowledgement of a region is not stored yet");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}
