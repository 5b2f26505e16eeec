//! A pipeline source that reads the audit logs of the region's groups.
//!
//! Reading is a leased task, so that one node of the region does it at a time. The position in each log is a row of the
//! task's state.
//!
//! Invariant: a position advances only after the pipeline has stored the preceding entries durably. The next
//! leaseholder may send entries again, with the same ids, but omits none.

use super::follower::LogFollower;
use super::streams::{self, StreamBatch};
use async_trait::async_trait;
use detection::RawEvent;
use futures::future::BoxFuture;
use model::codec::{decode, encode};
use pipeline::source::{Source, SourceBatch, SourceCounters};
use pipeline::transform::enrich::CountryLookup;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The key of the row with the positions.
const POSITIONS_KEY: &[u8] = b"p";

/// The channel to the pipeline; `None` while the pipeline is not running.
type PipelineChannel = watch::Receiver<Option<mpsc::Sender<SourceBatch>>>;

/// Creates the source and the leased task that feeds it.
pub(super) fn open(addresses: Option<Arc<CountryLookup>>) -> (AuditSource, AuditReader) {
    let (channel_sender, channel) = watch::channel(None);
    let counters = Arc::<SourceCounters>::default();
    (AuditSource { channel_sender, counters: Arc::clone(&counters) }, AuditReader { channel, addresses, counters })
}

/// The source in the pipeline. It only hands the pipeline's channel to the [`AuditReader`].
#[derive(Clone)]
pub(super) struct AuditSource {
    channel_sender: watch::Sender<Option<mpsc::Sender<SourceBatch>>>,
    counters: Arc<SourceCounters>,
}

impl Source for AuditSource {
    fn counters(&self) -> Arc<SourceCounters> {
        Arc::clone(&self.counters)
    }
    fn successor(&self) -> Option<Box<dyn Source>> {
        Some(Box::new(self.clone()))
    }
    fn run(self: Box<Self>, out: mpsc::Sender<SourceBatch>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            self.channel_sender.send_replace(Some(out.clone()));
            out.closed().await;
            Ok(())
        })
    }
}

impl Drop for AuditSource {
    fn drop(&mut self) {
        // The pipeline ends when all senders of batches are dropped.
        self.channel_sender.send_replace(None);
    }
}

/// The leased task that reads the audit logs of a region.
pub(super) struct AuditReader {
    channel: PipelineChannel,
    addresses: Option<Arc<CountryLookup>>,
    counters: Arc<SourceCounters>,
}

#[async_trait]
impl LeasedTask for AuditReader {
    fn name(&self) -> String {
        "pipeline/audit".to_owned()
    }

    async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
        let stored = lease.load_rows(POSITIONS_KEY).await.pop().and_then(|(_, row)| decode(&row).ok());
        let mut positions: BTreeMap<String, u64> = stored.unwrap_or_default();
        let mut channel = self.channel.clone();
        let follower = LogFollower::new(Arc::clone(&lease.node));
        loop {
            // The source was dropped, so that the pipeline will not run again. Wait until the node stops.
            if channel.wait_for(Option::is_some).await.is_err() {
                return std::future::pending().await;
            }
            let mut has_published = false;
            for log in streams::names(&lease.node).into_iter().filter(|stream| streams::is_audit(stream)) {
                let entries =
                    follower.next_batch(self.addresses.as_deref(), &log, positions.get(&log).copied().unwrap_or(0));
                has_published |= self.publish(entries, &channel, log, &mut positions).await;
            }
            if !has_published {
                let _ = tokio::time::timeout(lease.node.world.until_next_tick(POLL_INTERVAL), follower.changed()).await;
            } else if lease
                .checkpoint(vec![(POSITIONS_KEY.to_vec(), Some(encode(&positions)))], Vec::new())
                .await
                .is_err()
            {
                return LeaseLost;
            }
        }
    }
}

impl AuditReader {
    /// Sends the next entries of a log to the pipeline. Returns whether its position has advanced.
    async fn publish(
        &self,
        entries: StreamBatch,
        channel: &PipelineChannel,
        log: String,
        positions: &mut BTreeMap<String, u64>,
    ) -> bool {
        let Some(last) = entries.last else { return false };
        let next = last + 1;
        let events: Vec<RawEvent> = entries.events.into_iter().filter_map(|(_, event)| Some(event?.raw)).collect();
        let add = |counter: &AtomicU64, count: u64| counter.fetch_add(count, Ordering::Relaxed);
        add(&self.counters.events, events.len() as u64);
        add(&self.counters.bytes, events.iter().map(|event| event.bytes.len() as u64).sum());
        let (done, stored_durably) = oneshot::channel();
        let batch = SourceBatch { events, rejects: Vec::new(), done: Some(done) };
        // Drop the sender after use: when the pipeline stops, it waits until all senders are dropped.
        let Some(out) = channel.borrow().clone() else { return false };
        if out.send(batch).await.is_err() {
            return false;
        }
        drop(out);
        // Entries that were not stored durably are read again.
        let is_durable = stored_durably.await.is_ok();
        if is_durable {
            positions.insert(log, next);
        } else {
            add(&self.counters.retried_batches, 1);
        }
        is_durable
    }
}
