//! Notifies external receivers about stored records. Each sink has two leased tasks: for pages, and for the rest.
//!
//! Each reads the change log of alerts, incidents and notifications. A notification has the same key at every attempt,
//! so receivers can recognise duplicates.
//!
//! Invariant: the stored position moves past a notification only after it was accepted, or atomically with the row or
//! record that says that it was postponed, withdrawn or rejected. So none is lost.

use super::page::{self, PageOutcome, PageRecord};
use super::queue::{Lane, OutboxQueue, POSTPONED_MAX, QueueItem, SourceRecord};
use super::records::{from_entry, from_source};
use super::rejected::{self, RejectedNotification, load_rejected};
use crate::incidents::cache::IncidentCache;
use crate::incidents::change_log::{self, CHECKPOINT_CHANGES, ChangeLogEntry, POSITION_KEY};
use crate::incidents::tickets::records::{self, sink_response_write};
use api::ApiResult;
use async_trait::async_trait;
use incidents::IncidentInput;
use machine::command::{RecordTransaction, RowUpdate};
use machine::control::platform;
use model::codec::{decode, encode};
use model::{TenantId, VersionVector};
use pipeline::sink::{Notification, Sink, SinkError, Topic};
use replica::Node;
use replica::audit_log::record::platform_draft;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use replica::platform::platform_transaction;
use replica::problems::internal_problem;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The key prefix of rows for postponed notifications. The notification's key follows.
const POSTPONED_PREFIX: &[u8] = b"w";
const POSTPONED_ROW_VERSION: u8 = 1;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The age of the oldest records that a new sink is notified about.
const LOOK_BACK_MS: u64 = 3_600_000;

/// The leased task that sends one lane of a sink's notifications.
pub struct Outbox {
    sink: Arc<dyn Sink>,
    lane: Lane,
    cache: Arc<IncidentCache>,
}

/// The stored row of a postponed notification: format version, source, and the time since which it waits.
type PostponedRow = (u8, SourceRecord, u64);

impl Outbox {
    /// Returns the leased tasks of a sink: one for pages, which wait for nothing else, and one for the rest.
    pub fn lanes(sink: &Arc<dyn Sink>, cache: &Arc<IncidentCache>) -> [Self; 2] {
        [Lane::Pages, Lane::Other].map(|lane| Self { sink: Arc::clone(sink), lane, cache: Arc::clone(cache) })
    }

    fn accepts(&self, notification: &Notification) -> bool {
        self.is_in_lane(notification) && self.sink.accepts(notification)
    }

    /// Returns whether this lane sends a notification, if the sink wants it.
    fn is_in_lane(&self, notification: &Notification) -> bool {
        (notification.topic == Topic::Page) == (self.lane == Lane::Pages)
    }
}

#[async_trait]
impl LeasedTask for Outbox {
    fn name(&self) -> String {
        match self.lane {
            Lane::Pages => format!("sink/{}/calls", self.sink.name()),
            Lane::Other => format!("sink/{}", self.sink.name()),
        }
    }

    async fn run(&self, lease: LeaseHandle) -> LeaseLost {
        let Err(lost) = NotificationSender::run(lease, self).await;
        lost
    }
}

/// Returns the keys of a sink's postponed notifications, and the time since which each waits.
pub(crate) fn load_postponed(node: &Node, sink: &str) -> io::Result<Vec<(String, u64)>> {
    let mut postponed = Vec::new();
    for task in [format!("sink/{sink}/calls"), format!("sink/{sink}")] {
        for (key, row) in node.home_group().machine.task_rows(&task, POSTPONED_PREFIX)? {
            if let Ok((POSTPONED_ROW_VERSION, _, since_ms)) = decode::<PostponedRow>(&row) {
                postponed.push((String::from_utf8_lossy(&key[POSTPONED_PREFIX.len()..]).into_owned(), since_ms));
            }
        }
    }
    Ok(postponed)
}

struct NotificationSender<'a> {
    lease: LeaseHandle,
    outbox: &'a Outbox,
    queue: OutboxQueue,
    /// The position in the change log up to which entries were read.
    position: u64,
    /// The position that was stored last.
    checkpointed: u64,
    /// The time of the oldest change to notify about, in milliseconds since 1970.
    since_ms: u64,
    /// Whether there were notifications for this sink since the last stored position.
    has_queued: bool,
    /// The rows, transactions and incident commands that the next checkpoint stores.
    rows: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The keys of postponed notifications that have a row.
    postponed: BTreeSet<String>,
    writes: Vec<RecordTransaction>,
    inputs: Vec<IncidentInput>,
    /// The platform's version vector when rejected notifications were last checked for replay requests.
    replay_check_vector: Option<VersionVector>,
}

impl<'a> NotificationSender<'a> {
    async fn run(lease: LeaseHandle, outbox: &'a Outbox) -> Result<std::convert::Infallible, LeaseLost> {
        let stored = change_log::load_position(&lease, POSITION_KEY).await;
        let now_ms = lease.node.now_ms();
        let mut sender = Self {
            outbox,
            queue: OutboxQueue::new(outbox.lane),
            position: stored.unwrap_or(0),
            checkpointed: stored.unwrap_or(0),
            since_ms: if stored.is_some() { 0 } else { now_ms.saturating_sub(LOOK_BACK_MS) },
            has_queued: false,
            rows: BTreeMap::new(),
            postponed: BTreeSet::new(),
            writes: Vec::new(),
            inputs: Vec::new(),
            replay_check_vector: None,
            lease,
        };
        while let Err(error) = sender.restore().await {
            tracing::error!(%error, "the postponed notifications cannot be read");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        loop {
            sender.step().await?;
        }
    }

    /// Queues the notifications that earlier leaseholders postponed, and deletes the rows of those that are gone.
    async fn restore(&mut self) -> ApiResult<()> {
        let rows = self
            .lease
            .rows(POSTPONED_PREFIX)
            .map_err(|error| internal_problem("a task's state cannot be read", &error))?;
        for (key, value) in rows {
            let Ok((POSTPONED_ROW_VERSION, source, since_ms)) = decode::<PostponedRow>(&value) else {
                tracing::error!(key = %String::from_utf8_lossy(&key), "a postponed notification cannot be decoded");
                continue;
            };
            let name = String::from_utf8_lossy(&key[POSTPONED_PREFIX.len()..]).into_owned();
            match from_source(&self.outbox.cache, &source, &name).await? {
                Some(notification) => {
                    self.postponed.insert(notification.key.clone());
                    self.queue.restore(QueueItem::new(source, notification, since_ms));
                }
                None => drop(self.rows.insert(key, None)),
            }
        }
        Ok(())
    }

    /// Reads new notifications if the queue has room, sends one batch, stores the results, and waits if it was idle.
    async fn step(&mut self) -> Result<(), LeaseLost> {
        let node = Arc::clone(&self.lease.node);
        let mut is_idle = true;
        if self.queue.has_room() {
            match self.read_new().await {
                Ok(has_read) => is_idle = !has_read,
                // The position does not move, so the records are read again later.
                Err(error) => tracing::error!(%error, task = self.lease.task(), "new notifications cannot be read"),
            }
        }
        let items = self.queue.next_batch(node.now_ms());
        if !items.is_empty() {
            is_idle = false;
            self.deliver(items).await;
        }
        self.checkpoint().await?;
        if is_idle {
            let timeout = self.queue.next_due_ms().map(|at_ms| at_ms.saturating_sub(node.now_ms()).max(1));
            let timeout =
                timeout.map_or(Duration::MAX, Duration::from_millis).min(node.world.until_next_tick(POLL_INTERVAL));
            change_log::wait_for_changes(&node, timeout).await;
        }
        Ok(())
    }

    /// Queues new notifications, and rejected ones that an operator replays. Returns whether the position has moved.
    async fn read_new(&mut self) -> ApiResult<bool> {
        let node = Arc::clone(&self.lease.node);
        // Read before the records, which are therefore at least as new.
        let vector = node.home_group().machine.vector(node.tenant_partition(TenantId::PLATFORM));
        if self.replay_check_vector.as_ref() != Some(&vector) {
            let sink = self.outbox.sink.name();
            let is_replay =
                |candidate: &RejectedNotification| candidate.is_replay_requested && candidate.region == node.region.id;
            for rejection in load_rejected(&node, Some(sink))?.into_iter().filter(is_replay) {
                // The sink's filter does not count, since an operator has asked for the notification.
                let rebuilt = from_source(&self.outbox.cache, &rejection.source, &rejection.key).await?;
                if let Some(notification) = rebuilt.filter(|candidate| self.outbox.is_in_lane(candidate)) {
                    self.queue.push(QueueItem::new(rejection.source, notification, node.now_ms()));
                }
            }
            self.replay_check_vector = Some(vector);
        }
        let result = change_log::read_after(&node, self.position);
        let (entries, end) = result.map_err(|error| internal_problem("the change log cannot be read", &error))?;
        let mut items = Vec::new();
        let outbox = self.outbox;
        // All pages are in the table of notifications, so their lane skips the other tables.
        let may_be_in_lane =
            |candidate: &&ChangeLogEntry| self.outbox.lane == Lane::Other || candidate.table == platform::NOTIFICATIONS;
        for candidate in entries.iter().filter(may_be_in_lane).filter(|candidate| candidate.at_ms >= self.since_ms) {
            for notification in
                from_entry(&outbox.cache, candidate, |notification| outbox.accepts(notification)).await?
            {
                let source = SourceRecord { table: candidate.table, key: candidate.key.clone() };
                items.push(QueueItem::new(source, notification, node.now_ms()));
            }
        }
        self.has_queued |= !items.is_empty();
        items.into_iter().for_each(|item| self.queue.push(item));
        let has_read = end != self.position;
        self.position = end;
        Ok(has_read)
    }

    /// Sends notifications in order until one is not accepted.
    async fn deliver(&mut self, items: Vec<QueueItem>) {
        let node = Arc::clone(&self.lease.node);
        let mut sendable = Vec::with_capacity(items.len());
        for mut item in items {
            // The incident may have changed since this notification was postponed. Rebuild it, so that it does not
            // report an outdated status.
            if item.notification.topic == Topic::Incident
                && self.postponed.contains(&item.notification.key)
                && let Ok(Some(current)) = from_source(&self.outbox.cache, &item.source, &item.notification.key).await
            {
                item.notification = current;
            }
            match self.obsolete_reason(&item).await {
                None => sendable.push(item),
                Some(obsolete) => self.on_withdrawn(&node, &item, &obsolete),
            }
        }
        if sendable.is_empty() {
            return;
        }
        let batch: Vec<Notification> = sendable.iter().map(|item| item.notification.clone()).collect();
        let combined = page::combine(&batch).filter(|_| self.outbox.lane == Lane::Pages && batch.len() > 1);
        if let Some(combined) = combined {
            return self.deliver_combined(&node, sendable, &combined).await;
        }
        let (accepted, outcome) = self.outbox.sink.deliver(&batch).await;
        let mut rest = sendable.split_off(accepted.min(sendable.len()));
        if !sendable.is_empty() {
            self.queue.reset_backoff();
        }
        sendable.iter().for_each(|item| self.on_accepted(&node, item));
        // `sendable` now has the accepted ones. An error is about the first of `rest`; the others were not attempted.
        let Err(sink_error) = outcome else { return self.queue.put_back(rest) };
        if rest.is_empty() {
            return;
        }
        let item = rest.remove(0);
        self.queue.put_back(rest);
        match sink_error {
            SinkError::Permanent(reason) => self.on_rejected(&node, item.with_error(reason)),
            sink_error => self.postpone(&node, vec![item], &sink_error),
        }
    }

    /// Sends several pages to the same contact as one. The sink's response counts for each of them.
    async fn deliver_combined(&mut self, node: &Node, items: Vec<QueueItem>, combined: &Notification) {
        let (accepted, outcome) = self.outbox.sink.deliver(std::slice::from_ref(combined)).await;
        match outcome {
            _ if accepted > 0 => {
                self.queue.reset_backoff();
                items.iter().for_each(|item| self.on_accepted(node, item));
            }
            Ok(()) => self.queue.put_back(items),
            Err(SinkError::Permanent(reason)) => {
                items.into_iter().for_each(|item| self.on_rejected(node, item.with_error(reason.clone())));
            }
            Err(sink_error) => self.postpone(node, items, &sink_error),
        }
    }

    /// Postpones notifications that the sink does not accept now. The lane backs off too, unless only these failed.
    fn postpone(&mut self, node: &Node, items: Vec<QueueItem>, sink_error: &SinkError) {
        let Some((wait, reason)) = sink_error.retry_hint() else { return };
        let is_item_error = matches!(sink_error, SinkError::TemporaryForItem(_));
        if is_item_error {
            self.queue.reset_backoff()
        } else {
            self.queue.back_off(wait, node.now_ms())
        }
        for item in items {
            self.count_outcome("later");
            tracing::warn!(sink = self.outbox.sink.name(), key = item.notification.key, reason, "delivery postponed");
            self.insert_row(&item);
            let given_up = self.queue.postpone(item, reason.to_owned(), node.now_ms());
            // A full queue stops reading, so one failing receiver must not fill it and block the others.
            let evict = || if is_item_error { self.queue.evict_oldest(POSTPONED_MAX - 1) } else { None };
            if let Some(given_up) = given_up.or_else(evict) {
                let reason = format!("given up: {}", given_up.last_error);
                self.on_rejected(node, given_up.with_error(reason));
            }
        }
    }

    async fn obsolete_reason(&self, item: &QueueItem) -> Option<String> {
        if item.notification.topic != Topic::Page || !self.outbox.sink.can_page() {
            return None;
        }
        // If the incidents cannot be read, people are paged: one page too many is better than one too few.
        let others = self.queue.iter().map(|other| &other.notification);
        self.outbox.cache.read(|engine| page::obsolete_reason(engine, &item.notification, others)).await.ok().flatten()
    }

    fn count_outcome(&self, label: &str) {
        self.lease.node.metrics.notifications.with_label_values(&[self.outbox.sink.name(), label]).inc();
    }

    fn on_accepted(&mut self, node: &Node, item: &QueueItem) {
        self.count_outcome("taken");
        self.delete_row(&item.notification.key);
        self.record_page(node, &item.notification, PageOutcome::Taken, "taken");
        self.record_ticket(node, &item.notification, None);
        self.clear_rejections(node, &item.notification);
    }

    fn on_withdrawn(&mut self, node: &Node, item: &QueueItem, reason: &str) {
        self.count_outcome("withdrawn");
        self.delete_row(&item.notification.key);
        self.record_page(node, &item.notification, PageOutcome::Withdrawn, "withdrawn");
        self.inputs.extend(page::not_sent_command(&item.notification, reason));
        self.clear_rejections(node, &item.notification);
    }

    fn on_rejected(&mut self, node: &Node, item: QueueItem) {
        let sink = self.outbox.sink.name();
        match rejected::rejection_writes(node, sink, &item) {
            Ok(writes) => self.writes.extend(writes),
            Err(error) => {
                // Keep it postponed, also for the next leaseholder: the next attempt stores the rejection.
                tracing::error!(%error, key = item.notification.key, "a rejected notification cannot be stored yet");
                self.insert_row(&item);
                return self.queue.postpone_rejected(item, node.now_ms());
            }
        }
        tracing::error!(
            sink,
            key = item.notification.key,
            reason = item.last_error,
            "a notification was rejected permanently"
        );
        self.count_outcome("refused");
        self.delete_row(&item.notification.key);
        self.record_page(node, &item.notification, PageOutcome::Refused, "refused");
        if item.notification.topic == Topic::Page && self.outbox.sink.can_page() {
            self.inputs.extend(page::not_sent_command(&item.notification, &format!("{sink}: {}", item.last_error)));
        }
        self.record_ticket(node, &item.notification, Some(item.last_error));
    }

    /// Deletes the record of a rejected notification that is now accepted or no longer wanted. For a ticket, this
    /// includes the records of earlier revisions.
    fn clear_rejections(&mut self, node: &Node, notification: &Notification) {
        let sink = self.outbox.sink.name();
        let revision = records::parse_key(&notification.key);
        let ticket = notification.key.rsplit_once('/').filter(|_| revision.is_some());
        let prefix = ticket.map_or(notification.key.as_str(), |(ticket, _)| ticket);
        let is_resolved = |rejection: &RejectedNotification| match (revision, records::parse_key(&rejection.key)) {
            (Some((_, sent)), Some((_, refused))) => refused <= sent,
            _ => rejection.key == notification.key,
        };
        let records = node.json_records::<RejectedNotification>(
            platform::REJECTED_NOTIFICATIONS,
            &RejectedNotification::record_key(sink, prefix),
        );
        let rejections = records.unwrap_or_default().into_iter().map(|(_, _, rejection)| rejection);
        for rejection in rejections.filter(is_resolved) {
            let draft = platform_draft(node, audit::Action::NotificationUpdate, String::new());
            self.writes.push(platform_transaction(vec![RejectedNotification::delete(sink, &rejection.key)], draft));
        }
    }

    /// Adds the row of a postponed notification, so that the position in the change log may move past it.
    fn insert_row(&mut self, item: &QueueItem) {
        if self.postponed.insert(item.notification.key.clone()) {
            let row = encode(&(POSTPONED_ROW_VERSION, item.source.clone(), item.queued_ms));
            self.rows.insert(postponed_key(&item.notification.key), Some(row));
        }
    }

    fn delete_row(&mut self, key: &str) {
        if self.postponed.remove(key) {
            self.rows.insert(postponed_key(key), None);
        }
    }

    /// Stores the outcome of a page, if the sink reaches people (`can_page`), which a file or a log does not.
    fn record_page(&mut self, node: &Node, notification: &Notification, outcome: PageOutcome, label: &str) {
        if notification.topic != Topic::Page || !self.outbox.sink.can_page() {
            return;
        }
        node.metrics.pages.with_label_values(&[label]).inc();
        if let Ok(operation) = PageRecord::put(notification, self.outbox.sink.name(), outcome, node.now_ms()) {
            self.writes.push(platform_transaction(
                vec![operation],
                platform_draft(node, audit::Action::EscalationStep, String::new()),
            ));
        }
    }

    /// Stores the sink's response in the ticket that the notification is about, if any.
    fn record_ticket(&mut self, node: &Node, notification: &Notification, rejection: Option<String>) {
        if notification.topic == Topic::Ticket {
            let draft = platform_draft(node, audit::Action::TicketUpdate, notification.key.clone());
            self.writes.extend(sink_response_write(node, self.outbox.sink.name(), notification, rejection, &draft));
        }
    }

    /// Stores pending changes, and the position if all new notifications were sent or postponed.
    async fn checkpoint(&mut self) -> Result<(), LeaseLost> {
        // A new position alone is worth a checkpoint only if it passes notifications, or many other changes.
        let is_far_ahead = self.position >= self.checkpointed + CHECKPOINT_CHANGES;
        let has_advanced =
            self.queue.is_drained() && (self.has_queued || is_far_ahead) && self.position != self.checkpointed;
        if !has_advanced && self.rows.is_empty() && self.writes.is_empty() && self.inputs.is_empty() {
            return Ok(());
        }
        if self.queue.is_drained() {
            self.rows.insert(POSITION_KEY.to_vec(), Some(encode(&self.position)));
            self.checkpointed = self.position;
            self.has_queued = false;
        }
        let rows: Vec<RowUpdate> = std::mem::take(&mut self.rows).into_iter().collect();
        let writes = std::mem::take(&mut self.writes);
        let inputs = std::mem::take(&mut self.inputs);
        if inputs.is_empty() {
            return self.lease.checkpoint(rows, writes).await;
        }
        let draft = platform_draft(&self.lease.node, audit::Action::IncidentUpdate, String::new());
        // Commands for incidents go through the cache, which returns `false` while the incidents cannot be read.
        while !self
            .outbox
            .cache
            .checkpoint(&mut self.lease, rows.clone(), writes.clone(), &inputs, &draft, |_| true)
            .await?
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn postponed_key(key: &str) -> Vec<u8> {
    [POSTPONED_PREFIX, key.as_bytes()].concat()
}
