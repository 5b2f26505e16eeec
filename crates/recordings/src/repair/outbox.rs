//! The queue of repair messages from this node to the nodes of its region.
//!
//! Invariant: while this node runs, a message is retried until its receiver acknowledges it or leaves the topology. A
//! deletion that does not fit the queue becomes a request to sweep its slot.

use blobs::BlobName;
use futures::future::join_all;
use model::NodeId;
use parking_lot::Mutex;
use replica::Node;
use replica::call::Call;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The highest number of deletions that are queued for one node. For further deletions, the node is asked to sweep
/// their slots instead.
const QUEUED_DELETIONS_MAX: usize = 16_384;
const BATCH_DELETIONS_MAX: usize = 512;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default, Serialize, Deserialize)]
pub(super) struct RepairMessage {
    /// The blobs whose rows are deleted for good.
    pub(super) deleted: Vec<BlobName>,
    /// The slots whose files the receiver is to compare with their rows.
    pub(super) slots: BTreeSet<u8>,
    /// Whether the sender has started, and may have missed or lost files.
    pub(super) has_restarted: bool,
}

impl Call for RepairMessage {
    const NAME: &'static str = "recordings.tidy";
    type Response = ();
}

impl RepairMessage {
    fn merge(&mut self, other: &Self) {
        let capacity = QUEUED_DELETIONS_MAX.saturating_sub(self.deleted.len()).min(other.deleted.len());
        let (fitting, rest) = other.deleted.split_at(capacity);
        self.deleted.extend_from_slice(fitting);
        self.slots.extend(other.slots.iter().copied().chain(rest.iter().map(BlobName::slot)));
        self.has_restarted |= other.has_restarted;
    }
}

#[derive(Default)]
struct OutboxState {
    /// The message for each node, with the time from which it may be sent.
    pending: BTreeMap<NodeId, (Instant, RepairMessage)>,
    is_sending: bool,
}

pub(super) struct RepairOutbox {
    node: Arc<Node>,
    state: Mutex<OutboxState>,
    added: Notify,
}

impl RepairOutbox {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, state: Mutex::default(), added: Notify::new() }
    }

    pub(super) fn announce_restart(&self) {
        self.broadcast(&RepairMessage { has_restarted: true, ..RepairMessage::default() });
    }

    pub(super) fn broadcast(&self, message: &RepairMessage) {
        for node in self.node.topology().nodes_in(self.node.region.id) {
            self.enqueue(node, message);
        }
    }

    pub(super) fn enqueue(&self, node: NodeId, message: &RepairMessage) {
        self.state
            .lock()
            .pending
            .entry(node)
            .or_insert_with(|| (Instant::now(), RepairMessage::default()))
            .1
            .merge(message);
        self.added.notify_one();
    }

    pub(super) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.pending.is_empty() && !state.is_sending
    }

    /// Runs until the node stops.
    pub(super) async fn run(&self) {
        loop {
            let mut calls = Vec::new();
            for (to, message) in self.take_due() {
                calls.push(self.send(to, message));
            }
            join_all(calls).await;
            match self.finish_sending() {
                Some(due) if due <= Instant::now() => tokio::task::yield_now().await,
                Some(due) => timeout_at(due, self.added.notified()).await.unwrap_or(()),
                None => self.added.notified().await,
            }
        }
    }

    fn take_due(&self) -> Vec<(NodeId, RepairMessage)> {
        let topology = self.node.topology();
        let mut state = self.state.lock();
        let mut due_messages = Vec::new();
        state.pending.retain(|to, (due, message)| {
            if topology.node_state(*to).is_none() {
                return false;
            }
            if *due > Instant::now() {
                return true;
            }
            let rest = RepairMessage {
                deleted: message.deleted.split_off(message.deleted.len().min(BATCH_DELETIONS_MAX)),
                ..RepairMessage::default()
            };
            due_messages.push((*to, std::mem::replace(message, rest)));
            !message.deleted.is_empty()
        });
        state.is_sending = !due_messages.is_empty();
        due_messages
    }

    async fn send(&self, to: NodeId, message: RepairMessage) {
        if self.node.call(to, &message).await.is_err() {
            self.enqueue(to, &message);
            self.state.lock().pending.entry(to).and_modify(|(due, _)| *due = Instant::now() + RETRY_INTERVAL);
        }
    }

    /// Returns the time of the next message.
    fn finish_sending(&self) -> Option<Instant> {
        let mut state = self.state.lock();
        state.is_sending = false;
        state.pending.values().map(|(due, _)| *due).min()
    }
}
