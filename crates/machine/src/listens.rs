//! The index of listens (reads of recordings) in a group's audit log, by the recording's version and by its name.
//!
//! A new entry is indexed in the batch that writes it. Entries from before an upgrade or a restore are backfilled in
//! batches, newest first.

use crate::command::Outcome;
use crate::data::Executor;
use crate::draft::AuditDraft;
use crate::keys;
use crate::view::decode_row;
use audit::{Action, AuditEvent, Detail};
use model::codec::encode;
use std::io;
use std::ops::Bound;
use storage::StateStore;

/// The row with the number of the entry from which the index is complete.
const INDEXED_FROM_KEY: &[u8] = b"k";
/// The number of entries that one command backfills. Writes of the group wait for it.
const BACKFILL_BATCH_ENTRIES: u64 = 2_048;

/// Returns the key prefix of the listens to a version. The number of the entry follows.
pub fn version_prefix(id: &str) -> Vec<u8> {
    [b"kv", id.as_bytes()].concat()
}

/// Returns the key prefix of the listens to a recording's name. Many names share a prefix: no erasure removes these
/// rows, so the hash is deliberately too short to identify a name.
pub fn name_prefix(name: &str) -> Vec<u8> {
    [b"kn", &blake3::hash(name.as_bytes()).as_bytes()[..2]].concat()
}

/// Returns the number of the entry from which the index is complete.
pub fn indexed_from(state_store: &dyn StateStore) -> io::Result<u64> {
    state_store.get(keys::AUXILIARY, INDEXED_FROM_KEY)?.as_deref().map_or(Ok(u64::MAX), decode_row)
}

/// Returns the numbers of the entries with a prefix that are before `end`, the latest first.
pub fn find(state_store: &dyn StateStore, prefix: &[u8], end: u64, limit: usize) -> io::Result<Vec<u64>> {
    let to = [prefix, &keys::number(end)].concat();
    let rows = state_store.scan(keys::AUXILIARY, Bound::Included(prefix), Bound::Excluded(&to), true, limit)?;
    Ok(rows.iter().filter_map(|(key, _)| key.last_chunk().copied().map(u64::from_be_bytes)).collect())
}

impl Executor<'_> {
    /// Indexes the next entry, if it is a listen.
    pub(crate) fn index_if_listen(&mut self, draft: &AuditDraft) {
        if draft.action == Action::RecordingListen {
            let values = draft.values.as_ref().and_then(|(_, new)| serde_json::from_str(new.as_deref()?).ok());
            self.index_listen(&keys::number(self.state.log_writer.size()), draft.resource.as_deref(), values);
        }
    }

    pub(crate) fn backfill_listens(&mut self) -> io::Result<Outcome> {
        let end = self
            .view
            .get(keys::AUXILIARY, INDEXED_FROM_KEY)?
            .as_deref()
            .map_or(Ok(self.state.log_writer.size()), decode_row)?;
        let start = end.saturating_sub(BACKFILL_BATCH_ENTRIES);
        let from = keys::number(start);
        let to = keys::number(end);
        let leaves = self.view.scan(
            keys::AUDIT_LEAF,
            Bound::Included(&from),
            Bound::Excluded(&to),
            BACKFILL_BATCH_ENTRIES as usize,
        )?;
        // The entries before an empty range are purged too.
        self.view.put(keys::AUXILIARY, INDEXED_FROM_KEY, encode(&if leaves.is_empty() { 0 } else { start }));
        for (number, leaf) in leaves {
            if str::from_utf8(&leaf).is_ok_and(|text| text.contains(Action::RecordingListen.as_str()))
                && let Ok(AuditEvent { action: Action::RecordingListen, resource, .. }) = AuditEvent::decode(&leaf)
            {
                let values = self.view.get(keys::AUDIT_DETAIL, &number)?.and_then(|row| Detail::decode(&row).ok()?.new);
                self.index_listen(&number, resource.as_deref(), values);
            }
        }
        Ok(Outcome::Done)
    }

    fn index_listen(&mut self, number: &[u8], resource: Option<&str>, values: Option<serde_json::Value>) {
        let version = resource.and_then(|resource| resource.rsplit('/').next()).map(version_prefix);
        for prefix in
            version.into_iter().chain(values.unwrap_or_default()["recording"]["name"].as_str().map(name_prefix))
        {
            self.view.put(keys::AUXILIARY, [&prefix, number].concat(), []);
        }
    }
}
