//! Audit log entries of reads that a node has already served. It sends them in batches, and each is written once.

use crate::command::{Outcome, ReadAudits};
use crate::data::Step;
use crate::keys;
use crate::view::stored;
use model::Hlc;
use model::codec::encode;
use std::io;

/// An entry that is delayed by more than this gets the time of its read. Others get the time of the log, whose order
/// matters to detection.
const LATE_MS: u64 = 1_000;

impl Step<'_> {
    /// Writes the entries that are not in the log yet. A node resends a batch if it did not learn the outcome.
    pub(crate) fn audit_reads(&mut self, views: &ReadAudits) -> io::Result<Outcome> {
        let key = keys::audited_reads(views.node);
        let known: Option<(u64, u64)> = self.view.get(keys::META, &key)?.as_deref().map(stored).transpose()?;
        let next = known.filter(|(boot_id, _)| *boot_id == views.boot_id).map_or(0, |(_, next)| next);
        let now = self.audit_time();
        for ((at_ms, draft), _) in views.drafts.iter().zip(views.first..).filter(|(_, number)| *number >= next) {
            let is_late = at_ms.saturating_add(LATE_MS) < now.wall_ms();
            self.index_draft(draft);
            self.state.log_writer.record(self.view, draft, if is_late { Hlc::new(*at_ms, 0) } else { now });
        }
        let end = next.max(views.first + views.drafts.len() as u64);
        self.view.put(keys::META, key, encode(&(views.boot_id, end)));
        Ok(Outcome::Noted)
    }
}
