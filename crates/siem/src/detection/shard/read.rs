//! Reads the region's streams for a shard, and passes their events to its detectors.

use super::Runner;
use crate::detection::probed::is_of_probe;
use crate::ingest::event_log::Taken;
use crate::ingest::follower::Followed;
use crate::ingest::streams::{self, Turn};
use detection::engine::Effect;
use machine::command::Command;
use machine::draft::AuditDraft;
use replica::audit_log::record::platform_draft;
use replica::leases::handle::propose_with_retry;

/// The result of reading one batch of every stream.
#[derive(Default)]
pub(super) struct Round {
    pub count: usize,
    /// Whether more events may be waiting.
    pub has_more: bool,
    /// The gaps in audit logs: the log, and the first and the last missing entry.
    pub gaps: Vec<(String, u64, u64)>,
}

impl Runner {
    /// Reads one batch of every stream, and passes its events to the detectors.
    pub(super) fn read(&mut self, effects: &mut Vec<Effect>) -> Round {
        let now_ms = self.lease.node.world.clock.wall_ms();
        let mut round = Round::default();
        let mut read_ms = now_ms;
        let names = streams::detected(&self.lease.node);
        self.gauges.keep(&names);
        for stream in names {
            let Some((from, turn)) = self.next_batch(&stream, &mut read_ms) else { continue };
            // With a backlog, for example after an outage, the detector's time advances only to the last event read.
            let mut behind_ms = 0;
            if turn.is_full {
                round.has_more = true;
                let last = turn.newest_ms();
                read_ms = read_ms.min(last.unwrap_or(0));
                behind_ms = now_ms.saturating_sub(last.unwrap_or(now_ms));
            }
            self.gauges.lag(&stream, behind_ms);
            if let Some(last) = turn.last {
                self.cursor.next.insert(stream.clone(), last + 1);
                self.is_dirty = true;
            }
            let mut next = from;
            for (sequence, event) in turn.events {
                if sequence > next && streams::is_audit(&stream) {
                    round.gaps.push((stream.clone(), next, sequence - 1));
                }
                next = sequence + 1;
                round.count += 1;
                match event {
                    Some(event) if is_of_probe(&event.raw) => {}
                    Some(event) => self.process(&event, effects),
                    None => self.gauges.rejected("unreadable"),
                }
            }
        }
        self.detector.flush(now_ms, effects);
        self.read_ms = self.read_ms.max(read_ms);
        round
    }

    /// Returns the next batch of a stream, and the position at which it should start. Lowers `watermark_ms` to the time
    /// from which the stream may have entries that this node has not seen.
    fn next_batch(&mut self, stream: &str, read_ms: &mut u64) -> Option<(u64, Turn)> {
        let node = &*self.lease.node;
        let addresses = self.addresses.as_deref();
        let position = self.cursor.next.get(stream).copied().unwrap_or(0);
        if let Some(Followed { batch, read_ms: known_ms, overdue_ms }) = self.follower.take(addresses, stream, position)
        {
            *read_ms = known_ms.min(*read_ms);
            if let Some(overdue_ms) = overdue_ms {
                self.gauges.lag(stream, overdue_ms);
            }
            return batch;
        }
        // Entries that retention has purged are skipped, and are no gap.
        let from = streams::first(node, stream).map(|first| position.max(first));
        match from.and_then(|from| Ok((from, streams::try_turn(node, addresses, stream, from)?))) {
            Ok(batch) => Some(batch),
            Err(error) => {
                tracing::error!(%error, stream, "a stream cannot be read; retrying");
                *read_ms = self.read_ms.min(*read_ms);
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

    fn process(&mut self, event: &Taken, effects: &mut Vec<Effect>) {
        let raw = &event.raw;
        let owner = event.owner();
        let now_ms = self.lease.node.world.clock.wall_ms();
        if let Err(reject) = self.detector.process_raw_batched(now_ms, raw, owner, effects) {
            self.gauges.rejected(reject.reason.label());
            tracing::debug!(position = ?raw.position, reason = %reject.reason, "an event was rejected");
        }
        self.rollouts.process(now_ms, raw, owner);
    }
}
