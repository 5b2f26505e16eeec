//! A notification sink outside the cluster. It records what it accepts, and sometimes fails temporarily.

use crate::random::Random;
use async_trait::async_trait;
use parking_lot::Mutex;
use pipeline::sink::{Notification, Sink, SinkError, Topic};
use std::collections::BTreeMap;

/// The share of deliveries that fail temporarily. Half of them still accept their first notification.
const REFUSED_PERCENT: u64 = 20;

/// The notifications that were received under one key.
#[derive(Clone, Debug)]
pub struct ReceivedNotification {
    /// The topic of the first notification.
    pub topic: Topic,
    pub count: u64,
    /// Whether a later notification had another body than the first.
    pub has_conflicting_bodies: bool,
    body: String,
}

/// The notification target that all nodes share.
pub struct ExternalSink {
    received: Mutex<BTreeMap<String, ReceivedNotification>>,
    random: Mutex<Random>,
}

impl ExternalSink {
    pub fn new(seed: u64) -> Self {
        Self { received: Mutex::default(), random: Mutex::new(Random::new(seed, 0x0075)) }
    }

    pub fn received(&self) -> BTreeMap<String, ReceivedNotification> {
        self.received.lock().clone()
    }

    fn record(&self, notification: &Notification) {
        let Notification { topic, body, .. } = notification;
        let first = ReceivedNotification { topic: *topic, count: 0, has_conflicting_bodies: false, body: body.clone() };
        let mut by_key = self.received.lock();
        let received = by_key.entry(notification.key.clone()).or_insert(first);
        received.count += 1;
        received.has_conflicting_bodies |= received.body != *body;
    }
}

#[async_trait]
impl Sink for ExternalSink {
    fn name(&self) -> &str {
        "outside"
    }
    fn accepts(&self, notification: &Notification) -> bool {
        matches!(notification.topic, Topic::Alert | Topic::Incident)
    }
    async fn deliver(&self, batch: &[Notification]) -> (usize, Result<(), SinkError>) {
        let (is_refused, accepts_first) = {
            let mut random = self.random.lock();
            (random.chance(REFUSED_PERCENT), random.chance(50))
        };
        let accepted = if is_refused { usize::from(accepts_first).min(batch.len()) } else { batch.len() };
        batch[..accepted].iter().for_each(|notification| self.record(notification));
        (accepted, if is_refused { Err(SinkError::Temporary("busy".into())) } else { Ok(()) })
    }
}
