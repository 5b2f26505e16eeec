//! Audit log entries of reads that a node has already served. It sends them in batches, and each is written once.

use crate::command::{Outcome, ReadAuditBatch};
use crate::data::Executor;
use crate::keys;
use crate::view::decode_row;
use model::Hlc;
use model::codec::encode;
use std::io;

/// An entry that is delayed by more than this gets the time of its read. Others get the time of the log, whose order
/// matters to detection.
const LATE_MS: u64 = 1_000;

impl Executor<'_> {
    /// Writes the entries that are not in the log yet. A node resends a batch if it did not learn the outcome.
    pub(crate) fn audit_reads(&mut self, batch: &ReadAuditBatch) -> io::Result<Outcome> {
        let key = keys::audited_reads(batch.node);
        let progress: Option<(u64, u64)> = self.view.get(keys::META, &key)?.as_deref().map(decode_row).transpose()?;
        let next = progress.filter(|(boot_id, _)| *boot_id == batch.boot_id).map_or(0, |(_, next)| next);
        let now = self.audit_time();
        for ((read_ms, draft), _) in
            batch.drafts.iter().zip(batch.first_sequence..).filter(|(_, number)| *number >= next)
        {
            let is_late = read_ms.saturating_add(LATE_MS) < now.wall_ms();
            self.index_if_listen(draft);
            self.state.log_writer.append(self.view, draft, if is_late { Hlc::new(*read_ms, 0) } else { now });
        }
        let end = next.max(batch.first_sequence + batch.drafts.len() as u64);
        self.view.put(keys::META, key, encode(&(batch.boot_id, end)));
        Ok(Outcome::Done)
    }
}
