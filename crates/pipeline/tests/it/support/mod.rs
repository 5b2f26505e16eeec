//! Shared code for tests of sources, sinks and topologies.
#![allow(dead_code, reason = "each test binary uses a part")]

pub mod feed;
pub mod receiver;
pub mod smtp;
pub mod tls;

use bytes::Bytes;
use events::Position;
use pipeline::source::{SourceBatch, channel};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, Sender};

/// The time limit for everything that tests wait for.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A clock that always shows the same time.
pub struct ConstantClock;
pub const NOW_MS: u64 = 1_795_467_600_000;

impl model::time::Clock for ConstantClock {
    fn wall_ms(&self) -> u64 {
        NOW_MS
    }
    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

pub fn clock() -> Arc<dyn model::time::Clock> {
    Arc::new(ConstantClock)
}

/// The events or lines from a source. Acknowledges each batch as it is received.
pub struct EventReceiver {
    batches: Receiver<SourceBatch>,
    pending: VecDeque<Result<(u64, Bytes), &'static str>>,
}

impl EventReceiver {
    pub async fn next(&mut self) -> Result<(u64, Bytes), &'static str> {
        while self.pending.is_empty() {
            let next = tokio::time::timeout(TEST_TIMEOUT, self.batches.recv());
            let Some(batch) = next.await.expect("nothing came") else { return Err("ended") };
            let sequence = |position: Option<Position>| position.expect("these sources have positions").sequence;
            self.pending.extend(batch.events.into_iter().map(|raw| Ok((sequence(raw.position), raw.bytes))));
            self.pending.extend(batch.rejects.into_iter().map(|reject| Err(reject.reason.label())));
            if let Some(done) = batch.done {
                let _ = done.send(());
            }
        }
        self.pending.pop_front().expect("it was filled")
    }
}

pub fn event_channel() -> (Sender<SourceBatch>, EventReceiver) {
    let (out, batches) = channel();
    (out, EventReceiver { batches, pending: VecDeque::new() })
}
