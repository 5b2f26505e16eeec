//! The unsent notifications of one lane of a sink. New ones are sent in order, and postponed ones by turns. None is
//! kept forever.
//!
//! Pure. A receiver that asks for a later attempt delays nobody else: its notification is postponed, and the next one
//! is sent.

use super::page;
use model::TableId;
use pipeline::sink::Notice;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The maximum number of postponed notifications. Beyond it, the oldest is given up if the lane sends pages, or if a
/// notification was postponed because of its own receiver. Otherwise no more are read.
pub(super) const WAITING_MAX: usize = 256;
/// The maximum number of notifications that are sent at once.
const BATCH_MAX: usize = 64;
/// The time that one of several simultaneous pages to the same contact waits for the others.
const CROWD_WAIT_MS: u64 = 3_000;
/// The age at which a notification that was never accepted is given up.
const KEPT_MS: u64 = 24 * 3_600_000;
/// The pause after a failed attempt. It doubles each time, up to the longest one.
const PAUSE_MS_MIN: u64 = 500;
/// The longest pause of a notification, and of a sink that accepts nothing.
const PAUSE_MS_MAX: u64 = 60_000;
/// The longest pause of a lane of pages whose sink accepts nothing.
const CALL_PAUSE_MS_MAX: u64 = 10_000;

/// The kind of notifications that a lane sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Pages to people.
    Calls,
    /// All other notifications.
    Rest,
}

/// An unsent notification.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Item {
    /// The record that it reports.
    pub(super) source: Source,
    pub(super) notice: Notice,
    /// The time since which it waits to be sent, in milliseconds since 1970.
    pub(super) since_ms: u64,
    /// The sink's last error.
    pub(super) reason: String,
    /// The contact, and the number of simultaneous pages to it, if this is one of many.
    crowd: Option<(String, usize)>,
    attempts: u32,
    again_ms: u64,
}

/// A record of the platform that a notification reports.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Source {
    pub(crate) table: TableId,
    pub(crate) key: String,
}

impl Item {
    pub fn new(source: Source, notice: Notice, since_ms: u64) -> Self {
        let crowd = page::crowd(&notice);
        Self { source, notice, since_ms, reason: String::new(), crowd, attempts: 0, again_ms: since_ms }
    }

    /// Returns the contact, if this is one of many pages to it.
    fn way(&self) -> Option<&str> {
        self.crowd.as_ref().map(|(way, _)| way.as_str())
    }

    /// Returns the time until which it waits for the others.
    fn waits_until_ms(&self) -> u64 {
        if self.crowd.is_some() { self.since_ms.saturating_add(CROWD_WAIT_MS) } else { 0 }
    }

    /// Sets the sink's error.
    pub(super) fn because(self, reason: String) -> Self {
        Self { reason, ..self }
    }
}

/// The unsent notifications of a lane.
pub(super) struct Queue {
    lane: Lane,
    fresh: VecDeque<Item>,
    /// The postponed notifications, by key.
    waiting: BTreeMap<String, Item>,
    /// The number of failed attempts since the sink last accepted something.
    failed: u32,
    again_ms: u64,
}

impl Queue {
    pub const fn new(lane: Lane) -> Self {
        Self { lane, fresh: VecDeque::new(), waiting: BTreeMap::new(), failed: 0, again_ms: 0 }
    }

    /// Adds a notification, unless one with the same key is here already.
    pub fn push(&mut self, item: Item) {
        if !self.has(&item.notice.key) {
            self.fresh.push_back(item);
        }
    }

    /// Adds a postponed notification.
    pub fn restore(&mut self, item: Item) {
        self.waiting.insert(item.notice.key.clone(), item);
    }

    pub fn has(&self, key: &str) -> bool {
        self.waiting.contains_key(key) || self.fresh.iter().any(|item| item.notice.key == key)
    }

    /// Returns all unsent notifications.
    pub fn iter(&self) -> impl Iterator<Item = &Item> {
        self.fresh.iter().chain(self.waiting.values())
    }

    /// Returns whether all new notifications were sent or postponed, so that the position may be stored.
    pub(super) fn is_read(&self) -> bool {
        self.fresh.is_empty()
    }

    /// Returns whether more may be read. While pages wait for others to the same contact, those must be read.
    pub(super) fn has_room(&self) -> bool {
        match self.lane {
            Lane::Calls => self.fresh.len() < WAITING_MAX && self.fresh.iter().all(|item| item.crowd.is_some()),
            Lane::Rest => self.is_read() && self.waiting.len() < WAITING_MAX,
        }
    }

    /// Returns the notifications to send now: new ones before postponed ones. Pages are sent one by one, except those
    /// to the same contact.
    pub fn next(&mut self, now_ms: u64) -> Vec<Item> {
        if now_ms < self.again_ms {
            return Vec::new();
        }
        if self.lane == Lane::Calls {
            return self.next_calls(now_ms);
        }
        if !self.fresh.is_empty() {
            return self.fresh.drain(..BATCH_MAX.min(self.fresh.len())).collect();
        }
        let due = self.due(now_ms);
        due.into_iter().take(BATCH_MAX).filter_map(|key| self.waiting.remove(&key)).collect()
    }

    fn next_calls(&mut self, now_ms: u64) -> Vec<Item> {
        let mut there: BTreeMap<&str, usize> = BTreeMap::new();
        self.fresh.iter().filter_map(Item::way).for_each(|way| *there.entry(way).or_default() += 1);
        let is_whole = |(way, size): &(String, usize)| there.get(way.as_str()) >= Some(&(*size).min(BATCH_MAX));
        let is_ready = |item: &Item| now_ms >= item.waits_until_ms() || item.crowd.as_ref().is_some_and(is_whole);
        if let Some(place) = self.fresh.iter().position(is_ready) {
            let Some(first) = self.fresh.remove(place) else { return Vec::new() };
            let mut together = vec![first];
            for item in std::mem::take(&mut self.fresh) {
                let is_with = item.way().is_some() && item.way() == together[0].way() && together.len() < BATCH_MAX;
                if is_with { together.push(item) } else { self.fresh.push_back(item) }
            }
            return together;
        }
        let mut due = self.due(now_ms).into_iter();
        let Some(first) = due.next().and_then(|key| self.waiting.remove(&key)) else { return Vec::new() };
        let is_with = |key: &String| first.way().is_some() && self.waiting[key].way() == first.way();
        let others: Vec<String> = due.filter(is_with).take(BATCH_MAX - 1).collect();
        let others: Vec<Item> = others.into_iter().filter_map(|key| self.waiting.remove(&key)).collect();
        std::iter::once(first).chain(others).collect()
    }

    /// Returns the keys of the postponed notifications that are due, in the order in which they became due.
    fn due(&self, now_ms: u64) -> Vec<String> {
        let mut due: Vec<(u64, String)> = self
            .waiting
            .iter()
            .filter(|(_, item)| item.again_ms <= now_ms)
            .map(|(key, item)| (item.again_ms, key.clone()))
            .collect();
        due.sort_unstable();
        due.into_iter().map(|(_, key)| key).collect()
    }

    /// Returns the time at which the next notification is due.
    pub(super) fn next_ms(&self) -> Option<u64> {
        let fresh = self.fresh.iter().map(Item::waits_until_ms);
        let first = fresh.chain(self.waiting.values().map(|item| item.again_ms)).min()?;
        Some(first.max(self.again_ms))
    }

    /// Puts back notifications that were not attempted.
    pub(super) fn put_back(&mut self, items: Vec<Item>) {
        for item in items.into_iter().rev() {
            self.fresh.push_front(item);
        }
    }

    /// Ends the sink's pause, since it has accepted something.
    pub(super) const fn took(&mut self) {
        (self.failed, self.again_ms) = (0, 0);
    }

    /// Postpones a notification that the sink has rejected, if the rejection could not be stored.
    pub(super) fn hold(&mut self, mut item: Item, now_ms: u64) {
        item.again_ms = now_ms.saturating_add(PAUSE_MS_MAX);
        self.restore(item);
    }

    /// Pauses the lane because the sink accepts nothing now, at least for as long as the sink has asked for.
    pub fn rest(&mut self, wait: Duration, now_ms: u64) {
        let least_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        let most_ms = if self.lane == Lane::Calls { CALL_PAUSE_MS_MAX } else { PAUSE_MS_MAX };
        self.again_ms = now_ms.saturating_add(pause_ms(self.failed, most_ms).max(least_ms));
        self.failed = self.failed.saturating_add(1);
    }

    /// Postpones a notification. Returns the one that is given up for it, which may be the same.
    pub(super) fn later(&mut self, mut item: Item, reason: String, now_ms: u64) -> Option<Item> {
        item.again_ms = now_ms.saturating_add(pause_ms(item.attempts, PAUSE_MS_MAX));
        item.attempts = item.attempts.saturating_add(1);
        item.reason = reason;
        if now_ms.saturating_sub(item.since_ms) >= KEPT_MS {
            return Some(item);
        }
        self.waiting.insert(item.notice.key.clone(), item);
        if self.lane == Lane::Calls { self.oldest_beyond(WAITING_MAX) } else { None }
    }

    /// Removes and returns the oldest postponed notification, if there are more than `most`.
    pub(super) fn oldest_beyond(&mut self, most: usize) -> Option<Item> {
        let oldest = self.waiting.iter().map(|(key, item)| (item.since_ms, key)).min();
        let (_, oldest) = oldest.filter(|_| self.waiting.len() > most)?;
        let oldest = oldest.clone();
        self.waiting.remove(&oldest)
    }
}

fn pause_ms(attempts: u32, most_ms: u64) -> u64 {
    PAUSE_MS_MIN.saturating_mul(1 << attempts.min(16)).min(most_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use detection::Severity;
    use pipeline::sink::Topic;
    use proptest::prelude::*;

    fn item(key: &str, since_ms: u64) -> Item {
        let notice = Notice {
            key: key.into(),
            topic: Topic::Page,
            tenant: "acme".into(),
            at_ms: since_ms,
            severity: Severity::High,
            subject: String::new(),
            to: Vec::new(),
            body: "{}".into(),
        };
        Item::new(Source { table: TableId::new(6), key: key.into() }, notice, since_ms)
    }

    fn keys(items: &[Item]) -> Vec<&str> {
        items.iter().map(|item| item.notice.key.as_str()).collect()
    }

    #[test]
    fn one_receiver_that_says_later_keeps_nobody_else_waiting() {
        let mut queue = Queue::new(Lane::Calls);
        ["ann", "bob"].into_iter().for_each(|key| queue.push(item(key, 0)));
        let ann = queue.next(0).pop().unwrap();
        queue.rest(Duration::ZERO, 0);
        assert_eq!(queue.later(ann, "mailbox full".into(), 0), None);
        assert!(queue.next(499).is_empty(), "the sink rests for a moment");
        assert_eq!(keys(&queue.next(500)), ["bob"]);
        queue.took();
        assert!(queue.is_read() && queue.has_room());
        assert_eq!((queue.next_ms(), keys(&queue.next(500))), (Some(500), vec!["ann"]));
    }

    #[test]
    fn a_sink_is_left_alone_for_as_long_as_it_says() {
        for lane in [Lane::Calls, Lane::Rest] {
            let mut queue = Queue::new(lane);
            ["ann", "bob"].into_iter().for_each(|key| queue.push(item(key, 0)));
            let mut items = queue.next(0);
            let ann = items.remove(0);
            queue.put_back(items);
            queue.rest(Duration::from_secs(300), 0);
            assert_eq!(queue.later(ann, "answer 429".into(), 0), None);
            assert!(queue.next(299_999).is_empty());
            assert_eq!((queue.next_ms(), queue.next(300_000).len()), (Some(300_000), 1));
        }
    }

    #[test]
    fn many_calls_to_the_same_way_are_told_at_once_and_one_alone_waits_for_nobody() {
        let page = |key: &str, receiver: &str, together: usize| {
            let mut item = item(&format!("page/{key}"), 0);
            item.notice.body = serde_json::json!({
                "incident": detection::IncidentId::from_bytes([7; 16]),
                "receiver": receiver,
                "together": together,
            })
            .to_string();
            Item::new(item.source, item.notice, 0)
        };
        let mut queue = Queue::new(Lane::Calls);
        ["a", "b", "c"].into_iter().for_each(|key| queue.push(page(key, "pager", 5)));
        queue.push(page("z", "other", 1));
        assert_eq!(keys(&queue.next(1)), ["page/z"]);
        assert!(queue.next(1).is_empty() && queue.has_room() && queue.next_ms() == Some(CROWD_WAIT_MS));
        queue.push(page("x", "other", 5));
        ["d", "e"].into_iter().for_each(|key| queue.push(page(key, "pager", 5)));
        let told = queue.next(1);
        assert_eq!(keys(&told), ["page/a", "page/b", "page/c", "page/d", "page/e"]);
        queue.rest(Duration::ZERO, 1);
        told.into_iter().for_each(|item| assert!(queue.later(item, "busy".into(), 1).is_none()));
        assert_eq!(queue.next(501).len(), 5, "they stay together");
        assert_eq!(keys(&queue.next(CROWD_WAIT_MS)), ["page/x"]);
        // Pages to two contacts arrive by turns. They are read until all pages to one contact are here.
        let mut queue = Queue::new(Lane::Calls);
        for number in 0..80 {
            assert!(queue.has_room());
            queue.push(page(&number.to_string(), ["pager", "other"][number % 2], 40));
        }
        assert_eq!([queue.next(1).len(), queue.next(1).len()], [40, 40]);
    }

    #[test]
    fn what_nobody_takes_for_a_day_is_given_up_with_the_reason() {
        let mut queue = Queue::new(Lane::Rest);
        queue.push(item("a", 0));
        let mut now_ms = 0;
        let given_up = loop {
            let item = queue.next(now_ms).pop().unwrap();
            queue.rest(Duration::ZERO, now_ms);
            if let Some(given_up) = queue.later(item, "answer 500".into(), now_ms) {
                break given_up;
            }
            now_ms = queue.next_ms().unwrap();
        };
        assert_eq!((given_up.reason.as_str(), queue.next_ms()), ("answer 500", None));
        assert!((KEPT_MS..KEPT_MS + PAUSE_MS_MAX).contains(&now_ms), "{now_ms}");
    }

    #[test]
    fn a_call_finds_room_and_all_else_is_not_read_while_too_much_waits() {
        for (lane, gives_up) in [(Lane::Calls, true), (Lane::Rest, false)] {
            let mut queue = Queue::new(lane);
            for number in 0..=WAITING_MAX as u64 {
                let put_off = item(&number.to_string(), number);
                let gone = queue.later(put_off, String::new(), number);
                let expected = (gives_up && number == WAITING_MAX as u64).then_some("0");
                assert_eq!(gone.as_ref().map(|item| item.notice.key.as_str()), expected);
            }
            assert_eq!(queue.has_room(), gives_up);
            while queue.oldest_beyond(WAITING_MAX - 1).is_some() {}
            assert!(queue.has_room());
        }
    }

    proptest! {
        #[test]
        fn nothing_is_lost_and_nothing_is_told_twice(answers in proptest::collection::vec(any::<bool>(), 0..60)) {
            let mut queue = Queue::new(Lane::Calls);
            (0..20).for_each(|number| queue.push(item(&number.to_string(), 0)));
            let (mut told, mut now_ms) = (Vec::new(), 0);
            let mut answers = answers.into_iter();
            while let Some(next_ms) = queue.next_ms() {
                now_ms = next_ms.max(now_ms);
                let item = queue.next(now_ms).pop().unwrap();
                if answers.next().unwrap_or(true) {
                    queue.took();
                    told.push(item.notice.key.parse::<u32>().unwrap());
                } else {
                    queue.rest(Duration::ZERO, now_ms);
                    prop_assert!(queue.later(item, String::new(), now_ms).is_none());
                }
            }
            told.sort_unstable();
            prop_assert_eq!(told, (0..20).collect::<Vec<u32>>());
        }
    }
}
