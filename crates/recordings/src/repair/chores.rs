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

/// The highest number of deletions that wait for one node. It sweeps the slots of further ones instead.
const DELETED_MAX: usize = 16_384;
const DELETED_AT_ONCE: usize = 512;
const RETRY_PAUSE: Duration = Duration::from_secs(5);

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Tidy {
    /// The blobs whose rows are deleted for good.
    pub(super) deleted: Vec<BlobName>,
    /// The slots whose files the receiver is to compare with their rows.
    pub(super) slots: BTreeSet<u8>,
    /// Whether the sender has started, and may have missed or lost files.
    pub(super) has_restarted: bool,
}

impl Call for Tidy {
    const NAME: &'static str = "recordings.tidy";
    type Response = ();
}

impl Tidy {
    fn add(&mut self, other: &Self) {
        let room = DELETED_MAX.saturating_sub(self.deleted.len()).min(other.deleted.len());
        let (fitting, rest) = other.deleted.split_at(room);
        self.deleted.extend_from_slice(fitting);
        self.slots.extend(other.slots.iter().copied().chain(rest.iter().map(BlobName::slot)));
        self.has_restarted |= other.has_restarted;
    }
}

#[derive(Default)]
struct State {
    /// The message for each node, with the time from which it may be sent.
    owed: BTreeMap<NodeId, (Instant, Tidy)>,
    is_sending: bool,
}

pub(super) struct Chores {
    node: Arc<Node>,
    state: Mutex<State>,
    added: Notify,
}

impl Chores {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, state: Mutex::default(), added: Notify::new() }
    }

    pub(super) fn announce_restart(&self) {
        self.tell_all(&Tidy { has_restarted: true, ..Tidy::default() });
    }

    pub(super) fn tell_all(&self, tidy: &Tidy) {
        for node in self.node.topology().nodes_in(self.node.region.id) {
            self.tell(node, tidy);
        }
    }

    pub(super) fn tell(&self, node: NodeId, tidy: &Tidy) {
        self.state.lock().owed.entry(node).or_insert_with(|| (Instant::now(), Tidy::default())).1.add(tidy);
        self.added.notify_one();
    }

    pub(super) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.owed.is_empty() && !state.is_sending
    }

    /// Runs until the node stops.
    pub(super) async fn run(&self) {
        loop {
            let mut calls = Vec::new();
            for (to, tidy) in self.take_due() {
                calls.push(self.send(to, tidy));
            }
            join_all(calls).await;
            match self.end_round() {
                Some(due) if due <= Instant::now() => tokio::task::yield_now().await,
                Some(due) => timeout_at(due, self.added.notified()).await.unwrap_or(()),
                None => self.added.notified().await,
            }
        }
    }

    fn take_due(&self) -> Vec<(NodeId, Tidy)> {
        let topology = self.node.topology();
        let mut state = self.state.lock();
        let mut taken = Vec::new();
        state.owed.retain(|to, (due, tidy)| {
            if topology.node_state(*to).is_none() {
                return false;
            }
            if *due > Instant::now() {
                return true;
            }
            let rest =
                Tidy { deleted: tidy.deleted.split_off(tidy.deleted.len().min(DELETED_AT_ONCE)), ..Tidy::default() };
            taken.push((*to, std::mem::replace(tidy, rest)));
            !tidy.deleted.is_empty()
        });
        state.is_sending = !taken.is_empty();
        taken
    }

    async fn send(&self, to: NodeId, tidy: Tidy) {
        if self.node.call(to, &tidy).await.is_err() {
            self.tell(to, &tidy);
            self.state.lock().owed.entry(to).and_modify(|(due, _)| *due = Instant::now() + RETRY_PAUSE);
        }
    }

    /// Returns the time of the next message.
    fn end_round(&self) -> Option<Instant> {
        let mut state = self.state.lock();
        state.is_sending = false;
        state.owed.values().map(|(due, _)| *due).min()
    }
}
