//! Reads the region's streams for a shard, and passes their events to its detectors.

use super::ShardRunner;
use crate::detection::probe_filter::is_probe_event;
use crate::ingest::event_log::LoggedEvent;
use crate::ingest::follower::RemoteLogState;
use crate::ingest::streams::{self, StreamBatch};
use detection::engine::Effect;
use machine::command::Command;
use machine::draft::AuditDraft;
use replica::audit_log::record::platform_draft;
use replica::leases::handle::propose_with_retry;

/// The result of reading one batch of every stream.
#[derive(Default)]
pub(super) struct ReadRound {
    pub count: usize,
    /// Whether more events may be waiting.
    pub has_more: bool,
    /// The gaps in audit logs: the log, and the first and the last missing entry.
    pub gaps: Vec<(String, u64, u64)>,
}

impl ShardRunner {
    /// Reads one batch of every stream, and passes its events to the detectors.
    pub(super) fn read_streams(&mut self, effects: &mut Vec<Effect>) -> ReadRound {
        let now_ms = self.lease.node.world.clock.wall_ms();
        let mut round = ReadRound::default();
        let mut watermark_ms = now_ms;
        let names = streams::detection_names(&self.lease.node);
        self.metrics.retain_streams(&names);
        for stream in names {
            let Some((from, batch)) = self.next_batch(&stream, &mut watermark_ms) else { continue };
            // With a backlog, for example after an outage, the detector's time advances only to the last event read.
            let mut lag_ms = 0;
            if batch.is_full {
                round.has_more = true;
                let last = batch.newest_ms();
                watermark_ms = watermark_ms.min(last.unwrap_or(0));
                lag_ms = now_ms.saturating_sub(last.unwrap_or(now_ms));
            }
            self.metrics.set_lag(&stream, lag_ms);
            if let Some(last) = batch.last {
                self.cursor.next.insert(stream.clone(), last + 1);
                self.is_dirty = true;
            }
            let mut next = from;
            for (sequence, event) in batch.events {
                if sequence > next && streams::is_audit(&stream) {
                    round.gaps.push((stream.clone(), next, sequence - 1));
                }
                next = sequence + 1;
                round.count += 1;
                match event {
                    Some(event) if is_probe_event(&event.raw) => {}
                    Some(event) => self.process(&event, effects),
                    None => self.metrics.count_rejected("unreadable"),
                }
            }
        }
        self.detector.flush(now_ms, effects);
        self.watermark_ms = self.watermark_ms.max(watermark_ms);
        round
    }

    /// Returns the next batch of a stream, and the position at which it should start. Lowers `watermark_ms` to the time
    /// from which the stream may have entries that this node has not seen.
    fn next_batch(&mut self, stream: &str, watermark_ms: &mut u64) -> Option<(u64, StreamBatch)> {
        let node = &*self.lease.node;
        let addresses = self.addresses.as_deref();
        let position = self.cursor.next.get(stream).copied().unwrap_or(0);
        if let Some(RemoteLogState { batch, watermark_ms: stream_watermark_ms, overdue_ms }) =
            self.follower.take_remote(addresses, stream, position)
        {
            *watermark_ms = stream_watermark_ms.min(*watermark_ms);
            if let Some(overdue_ms) = overdue_ms {
                self.metrics.set_lag(stream, overdue_ms);
            }
            return batch;
        }
        // Entries that retention has purged are skipped, and are no gap.
        let from = streams::first_position(node, stream).map(|first| position.max(first));
        match from.and_then(|from| Ok((from, streams::read_batch(node, addresses, stream, from)?))) {
            Ok(batch) => Some(batch),
            Err(error) => {
                tracing::error!(%error, stream, "a stream cannot be read; retrying");
                *watermark_ms = self.watermark_ms.min(*watermark_ms);
                None
            }
        }
    }

    /// Writes audit log entries about missing entries.
    pub(super) async fn record_gaps(&self, gaps: Vec<(String, u64, u64)>) {
        for (log, first, last) in gaps {
            tracing::error!(log, first, last, "entries of an audit log are missing");
            let values = serde_json::to_string(&format!("entries {first} to {last} are not there")).ok();
            let draft = AuditDraft {
                values: Some((None, values)),
                ..platform_draft(&self.lease.node, audit::Action::AuditGap, log)
            };
            propose_with_retry(&self.lease.node, &Command::Audit(draft)).await;
        }
    }

    fn process(&mut self, event: &LoggedEvent, effects: &mut Vec<Effect>) {
        let raw = &event.raw;
        let owner = event.owner();
        let now_ms = self.lease.node.world.clock.wall_ms();
        if let Err(reject) = self.detector.process_raw_batched(now_ms, raw, owner, effects) {
            self.metrics.count_rejected(reject.reason.label());
            tracing::debug!(position = ?raw.position, reason = %reject.reason, "an event was rejected");
        }
        self.rollouts.process(now_ms, raw, owner);
    }
}
