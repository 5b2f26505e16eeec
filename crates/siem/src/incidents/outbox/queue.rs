//! The unsent notifications of one lane of a sink. Does no I/O.
//!
//! New notifications are sent in order. One that fails is postponed with exponential backoff, so that it delays no
//! other, and is given up after a day. The whole lane backs off as well while the sink accepts nothing. Pages that were
//! planned together for one contact form a burst, and are returned together so that they can be combined.

use super::page;
use model::TableId;
use pipeline::sink::Notification;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The maximum number of postponed notifications. Beyond it, the oldest is given up if the lane sends pages, or if a
/// notification was postponed because of its own receiver. Otherwise no more are read.
pub(super) const POSTPONED_MAX: usize = 256;
/// The maximum number of notifications that are sent at once.
const BATCH_MAX: usize = 64;
/// The time for which a page waits for the rest of its burst.
const BURST_WAIT_MS: u64 = 3_000;
/// The age at which a notification that was never accepted is given up.
const AGE_MS_MAX: u64 = 24 * 3_600_000;
/// The backoff after the first failed attempt. It doubles each time, up to the maximum.
const BACKOFF_MS_MIN: u64 = 500;
/// The maximum backoff of a notification, and of a sink that accepts nothing.
const BACKOFF_MS_MAX: u64 = 60_000;
/// The maximum backoff of a lane of pages whose sink accepts nothing.
const PAGE_BACKOFF_MS_MAX: u64 = 10_000;

/// Each sink has two lanes, so that pages to people never wait for other notifications.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    Pages,
    Other,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct QueueItem {
    pub(super) source: SourceRecord,
    pub(super) notification: Notification,
    /// The time since which it waits to be sent, in milliseconds since 1970.
    pub(super) queued_ms: u64,
    /// The sink's last error.
    pub(super) last_error: String,
    /// The contact and the size of the burst, if this page belongs to one.
    burst: Option<(String, usize)>,
    attempts: u32,
    /// The time of its next attempt, while it is postponed.
    retry_ms: u64,
}

/// A record of the platform that a notification reports.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SourceRecord {
    pub(crate) table: TableId,
    pub(crate) key: String,
}

impl QueueItem {
    pub fn new(source: SourceRecord, notification: Notification, queued_ms: u64) -> Self {
        let burst = page::burst_key(&notification);
        Self { source, notification, queued_ms, last_error: String::new(), burst, attempts: 0, retry_ms: queued_ms }
    }

    /// Returns the contact, if this page belongs to a burst.
    fn contact(&self) -> Option<&str> {
        self.burst.as_ref().map(|(contact, _)| contact.as_str())
    }

    /// Returns the time until which it waits for the rest of its burst.
    fn burst_deadline_ms(&self) -> u64 {
        if self.burst.is_some() { self.queued_ms.saturating_add(BURST_WAIT_MS) } else { 0 }
    }

    pub(super) fn with_error(self, last_error: String) -> Self {
        Self { last_error, ..self }
    }
}

pub(super) struct OutboxQueue {
    lane: Lane,
    incoming: VecDeque<QueueItem>,
    /// The postponed notifications, by key.
    postponed: BTreeMap<String, QueueItem>,
    /// The number of failed attempts since the sink last accepted something.
    failures: u32,
    /// The time before which the lane sends nothing.
    retry_ms: u64,
}

impl OutboxQueue {
    pub const fn new(lane: Lane) -> Self {
        Self { lane, incoming: VecDeque::new(), postponed: BTreeMap::new(), failures: 0, retry_ms: 0 }
    }

    /// Adds a notification, unless one with the same key is here already.
    pub fn push(&mut self, item: QueueItem) {
        if !self.contains(&item.notification.key) {
            self.incoming.push_back(item);
        }
    }

    pub fn restore(&mut self, item: QueueItem) {
        self.postponed.insert(item.notification.key.clone(), item);
    }

    pub fn contains(&self, key: &str) -> bool {
        self.postponed.contains_key(key) || self.incoming.iter().any(|item| item.notification.key == key)
    }

    pub fn iter(&self) -> impl Iterator<Item = &QueueItem> {
        self.incoming.iter().chain(self.postponed.values())
    }

    /// Returns whether all new notifications were sent or postponed, so that the position may be stored.
    pub(super) fn is_drained(&self) -> bool {
        self.incoming.is_empty()
    }

    /// Returns whether more may be read. While only incomplete bursts wait, reading must go on to complete them.
    pub(super) fn has_room(&self) -> bool {
        match self.lane {
            Lane::Pages => self.incoming.len() < POSTPONED_MAX && self.incoming.iter().all(|item| item.burst.is_some()),
            Lane::Other => self.is_drained() && self.postponed.len() < POSTPONED_MAX,
        }
    }

    /// Returns the notifications to send now: new ones before postponed ones. Pages go one by one, or as a burst.
    pub fn next_batch(&mut self, now_ms: u64) -> Vec<QueueItem> {
        if now_ms < self.retry_ms {
            return Vec::new();
        }
        if self.lane == Lane::Pages {
            return self.next_pages(now_ms);
        }
        if !self.incoming.is_empty() {
            return self.incoming.drain(..BATCH_MAX.min(self.incoming.len())).collect();
        }
        let due = self.due_keys(now_ms);
        due.into_iter().take(BATCH_MAX).filter_map(|key| self.postponed.remove(&key)).collect()
    }

    /// Returns the first new page that is ready, or else the first due one, together with the rest of its burst.
    fn next_pages(&mut self, now_ms: u64) -> Vec<QueueItem> {
        // A new page is ready if it is in no burst, if its wait is over, or if its whole burst or a full batch is here.
        let mut arrived: BTreeMap<&str, usize> = BTreeMap::new();
        self.incoming
            .iter()
            .filter_map(QueueItem::contact)
            .for_each(|contact| *arrived.entry(contact).or_default() += 1);
        let is_complete = |(burst_contact, size): &(String, usize)| {
            arrived.get(burst_contact.as_str()) >= Some(&(*size).min(BATCH_MAX))
        };
        let is_ready =
            |item: &QueueItem| now_ms >= item.burst_deadline_ms() || item.burst.as_ref().is_some_and(is_complete);
        if let Some(index) = self.incoming.iter().position(is_ready) {
            let Some(first) = self.incoming.remove(index) else { return Vec::new() };
            let mut batch = vec![first];
            for item in std::mem::take(&mut self.incoming) {
                let joins = item.contact().is_some() && item.contact() == batch[0].contact() && batch.len() < BATCH_MAX;
                if joins { batch.push(item) } else { self.incoming.push_back(item) }
            }
            return batch;
        }
        let mut due = self.due_keys(now_ms).into_iter();
        let Some(first) = due.next().and_then(|key| self.postponed.remove(&key)) else { return Vec::new() };
        let joins = |key: &String| first.contact().is_some() && self.postponed[key].contact() == first.contact();
        let others: Vec<String> = due.filter(joins).take(BATCH_MAX - 1).collect();
        let others: Vec<QueueItem> = others.into_iter().filter_map(|key| self.postponed.remove(&key)).collect();
        std::iter::once(first).chain(others).collect()
    }

    /// Returns the keys of the postponed notifications that are due, in the order in which they became due.
    fn due_keys(&self, now_ms: u64) -> Vec<String> {
        let mut due: Vec<(u64, String)> = self
            .postponed
            .iter()
            .filter(|(_, item)| item.retry_ms <= now_ms)
            .map(|(key, item)| (item.retry_ms, key.clone()))
            .collect();
        due.sort_unstable();
        due.into_iter().map(|(_, key)| key).collect()
    }

    /// Returns the time at which the next notification is due.
    pub(super) fn next_due_ms(&self) -> Option<u64> {
        let incoming = self.incoming.iter().map(QueueItem::burst_deadline_ms);
        let first = incoming.chain(self.postponed.values().map(|item| item.retry_ms)).min()?;
        Some(first.max(self.retry_ms))
    }

    /// Puts back notifications that were not attempted.
    pub(super) fn put_back(&mut self, items: Vec<QueueItem>) {
        for item in items.into_iter().rev() {
            self.incoming.push_front(item);
        }
    }

    /// Ends the sink's backoff, since it has accepted something.
    pub(super) const fn reset_backoff(&mut self) {
        self.failures = 0;
        self.retry_ms = 0;
    }

    /// Postpones a notification that the sink has rejected, if the rejection could not be stored.
    pub(super) fn postpone_rejected(&mut self, mut item: QueueItem, now_ms: u64) {
        item.retry_ms = now_ms.saturating_add(BACKOFF_MS_MAX);
        self.restore(item);
    }

    /// Pauses the lane because the sink accepts nothing now, at least for as long as the sink has asked for.
    pub fn back_off(&mut self, wait: Duration, now_ms: u64) {
        let min_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        let max_ms = if self.lane == Lane::Pages { PAGE_BACKOFF_MS_MAX } else { BACKOFF_MS_MAX };
        self.retry_ms = now_ms.saturating_add(backoff_ms(self.failures, max_ms).max(min_ms));
        self.failures = self.failures.saturating_add(1);
    }

    /// Postpones a notification. Returns one that is given up: this one if it is too old, or the oldest page if too
    /// many are postponed.
    pub(super) fn postpone(&mut self, mut item: QueueItem, error: String, now_ms: u64) -> Option<QueueItem> {
        item.retry_ms = now_ms.saturating_add(backoff_ms(item.attempts, BACKOFF_MS_MAX));
        item.attempts = item.attempts.saturating_add(1);
        item.last_error = error;
        if now_ms.saturating_sub(item.queued_ms) >= AGE_MS_MAX {
            return Some(item);
        }
        self.postponed.insert(item.notification.key.clone(), item);
        if self.lane == Lane::Pages { self.evict_oldest(POSTPONED_MAX) } else { None }
    }

    /// Removes and returns the oldest postponed notification, if there are more than `count_max`.
    pub(super) fn evict_oldest(&mut self, count_max: usize) -> Option<QueueItem> {
        let oldest = self.postponed.iter().map(|(key, item)| (item.queued_ms, key)).min();
        let (_, oldest) = oldest.filter(|_| self.postponed.len() > count_max)?;
        let oldest = oldest.clone();
        self.postponed.remove(&oldest)
    }
}

fn backoff_ms(attempts: u32, max_ms: u64) -> u64 {
    BACKOFF_MS_MIN.saturating_mul(1 << attempts.min(16)).min(max_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use detection::Severity;
    use pipeline::sink::Topic;
    use proptest::prelude::*;

    fn item(key: &str, queued_ms: u64) -> QueueItem {
        let notification = Notification {
            key: key.into(),
            topic: Topic::Page,
            tenant: "acme".into(),
            at_ms: queued_ms,
            severity: Severity::High,
            subject: String::new(),
            to: Vec::new(),
            body: "{}".into(),
        };
        QueueItem::new(SourceRecord { table: TableId::new(6), key: key.into() }, notification, queued_ms)
    }

    fn keys(items: &[QueueItem]) -> Vec<&str> {
        items.iter().map(|item| item.notification.key.as_str()).collect()
    }

    // Invariant (incidents): A receiver that asks to retry later does not delay others.
    #[test]
    fn failing_notification_recipient_does_not_block_others() {
        let mut queue = OutboxQueue::new(Lane::Pages);
        ["ann", "bob"].into_iter().for_each(|key| queue.push(item(key, 0)));
        let ann = queue.next_batch(0).pop().unwrap();
        queue.back_off(Duration::ZERO, 0);
        assert_eq!(queue.postpone(ann, "mailbox full".into(), 0), None);
        assert!(queue.next_batch(499).is_empty(), "the lane backs off");
        assert_eq!(keys(&queue.next_batch(500)), ["bob"]);
        queue.reset_backoff();
        assert!(queue.is_drained() && queue.has_room());
        assert_eq!((queue.next_due_ms(), keys(&queue.next_batch(500))), (Some(500), vec!["ann"]));
    }

    #[test]
    fn outbox_backoff_honours_retry_after_of_sink() {
        for lane in [Lane::Pages, Lane::Other] {
            let mut queue = OutboxQueue::new(lane);
            ["ann", "bob"].into_iter().for_each(|key| queue.push(item(key, 0)));
            let mut items = queue.next_batch(0);
            let ann = items.remove(0);
            queue.put_back(items);
            queue.back_off(Duration::from_secs(300), 0);
            assert_eq!(queue.postpone(ann, "answer 429".into(), 0), None);
            assert!(queue.next_batch(299_999).is_empty());
            assert_eq!((queue.next_due_ms(), queue.next_batch(300_000).len()), (Some(300_000), 1));
        }
    }

    #[test]
    fn outbox_batches_bursts_of_paging_notifications() {
        let page = |key: &str, receiver: &str, burst_size: usize| {
            let mut item = item(&format!("page/{key}"), 0);
            item.notification.body = serde_json::json!({
                "incident": detection::IncidentId::from_bytes([7; 16]),
                "receiver": receiver,
                "together": burst_size,
            })
            .to_string();
            QueueItem::new(item.source, item.notification, 0)
        };
        let mut queue = OutboxQueue::new(Lane::Pages);
        ["a", "b", "c"].into_iter().for_each(|key| queue.push(page(key, "pager", 5)));
        queue.push(page("z", "other", 1));
        assert_eq!(keys(&queue.next_batch(1)), ["page/z"]);
        assert!(queue.next_batch(1).is_empty() && queue.has_room() && queue.next_due_ms() == Some(BURST_WAIT_MS));
        queue.push(page("x", "other", 5));
        ["d", "e"].into_iter().for_each(|key| queue.push(page(key, "pager", 5)));
        let burst = queue.next_batch(1);
        assert_eq!(keys(&burst), ["page/a", "page/b", "page/c", "page/d", "page/e"]);
        queue.back_off(Duration::ZERO, 1);
        burst.into_iter().for_each(|item| assert!(queue.postpone(item, "busy".into(), 1).is_none()));
        assert_eq!(queue.next_batch(501).len(), 5, "they stay together");
        assert_eq!(keys(&queue.next_batch(BURST_WAIT_MS)), ["page/x"]);
        // Pages to two contacts alternate. They are read until all pages to one contact are here.
        let mut queue = OutboxQueue::new(Lane::Pages);
        for number in 0..80 {
            assert!(queue.has_room());
            queue.push(page(&number.to_string(), ["pager", "other"][number % 2], 40));
        }
        assert_eq!([queue.next_batch(1).len(), queue.next_batch(1).len()], [40, 40]);
    }

    #[test]
    fn notification_expires_after_one_day_with_last_error() {
        let mut queue = OutboxQueue::new(Lane::Other);
        queue.push(item("a", 0));
        let mut now_ms = 0;
        let given_up = loop {
            let item = queue.next_batch(now_ms).pop().unwrap();
            queue.back_off(Duration::ZERO, now_ms);
            if let Some(given_up) = queue.postpone(item, "answer 500".into(), now_ms) {
                break given_up;
            }
            now_ms = queue.next_due_ms().unwrap();
        };
        assert_eq!((given_up.last_error.as_str(), queue.next_due_ms()), ("answer 500", None));
        assert!((AGE_MS_MAX..AGE_MS_MAX + BACKOFF_MS_MAX).contains(&now_ms), "{now_ms}");
    }

    #[test]
    fn full_outbox_evicts_only_on_call_pages() {
        for (lane, evicts) in [(Lane::Pages, true), (Lane::Other, false)] {
            let mut queue = OutboxQueue::new(lane);
            for number in 0..=POSTPONED_MAX as u64 {
                let postponed = item(&number.to_string(), number);
                let evicted = queue.postpone(postponed, String::new(), number);
                let expected = (evicts && number == POSTPONED_MAX as u64).then_some("0");
                assert_eq!(evicted.as_ref().map(|item| item.notification.key.as_str()), expected);
            }
            assert_eq!(queue.has_room(), evicts);
            while queue.evict_oldest(POSTPONED_MAX - 1).is_some() {}
            assert!(queue.has_room());
        }
    }

    proptest! {
        #[test]
        fn outbox_delivers_every_notification_once_despite_failures(responses in proptest::collection::vec(any::<bool>(), 0..60)) {
            let mut queue = OutboxQueue::new(Lane::Pages);
            (0..20).for_each(|number| queue.push(item(&number.to_string(), 0)));
            let mut delivered = Vec::new();
            let mut now_ms = 0;
            let mut responses = responses.into_iter();
            while let Some(next_ms) = queue.next_due_ms() {
                now_ms = next_ms.max(now_ms);
                let item = queue.next_batch(now_ms).pop().unwrap();
                if responses.next().unwrap_or(true) {
                    queue.reset_backoff();
                    delivered.push(item.notification.key.parse::<u32>().unwrap());
                } else {
                    queue.back_off(Duration::ZERO, now_ms);
                    prop_assert!(queue.postpone(item, String::new(), now_ms).is_none());
                }
            }
            delivered.sort_unstable();
            prop_assert_eq!(delivered, (0..20).collect::<Vec<u32>>());
        }
    }
}
