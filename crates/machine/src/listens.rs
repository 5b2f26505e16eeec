//! The index of listens (reads of recordings) in a group's audit log, by the recording's version and by its name.
//!
//! A new entry is indexed in the batch that writes it. Entries from before an upgrade or a restore are backfilled in
//! batches, newest first.

use crate::command::Outcome;
use crate::data::Step;
use crate::draft::AuditDraft;
use crate::keys;
use crate::view::stored;
use audit::{Action, AuditEvent, Detail};
use model::codec::encode;
use std::io;
use std::ops::Bound;
use storage::StateStore;

/// The row with the number of the entry from which the index is complete.
const FROM: &[u8] = b"k";
/// The number of entries that one command backfills. Writes of the group wait for it.
const STEP_ENTRIES: u64 = 2_048;

/// Returns the key prefix of the listens to a version. The number of the entry follows.
pub fn of_version(id: &str) -> Vec<u8> {
    [b"kv", id.as_bytes()].concat()
}

/// Returns the key prefix of the listens to a name, and to many others: no erasure removes these rows, so their hash is
/// too short to identify a name.
pub fn of_name(name: &str) -> Vec<u8> {
    [b"kn", &blake3::hash(name.as_bytes()).as_bytes()[..2]].concat()
}

/// Returns the number of the entry from which the index is complete.
pub fn indexed_from(space: &dyn StateStore) -> io::Result<u64> {
    space.get(keys::DUTY, FROM)?.as_deref().map_or(Ok(u64::MAX), stored)
}

/// Returns the numbers of the entries with a prefix that are before `end`, the latest first.
pub fn find(space: &dyn StateStore, prefix: &[u8], end: u64, limit: usize) -> io::Result<Vec<u64>> {
    let to = [prefix, &keys::number(end)].concat();
    let rows = space.scan(keys::DUTY, Bound::Included(prefix), Bound::Excluded(&to), true, limit)?;
    Ok(rows.iter().filter_map(|(key, _)| key.last_chunk().copied().map(u64::from_be_bytes)).collect())
}

impl Step<'_> {
    /// Indexes the next entry, if it is a listen.
    pub(crate) fn index_draft(&mut self, draft: &AuditDraft) {
        if draft.action == Action::RecordingListen {
            let values = draft.values.as_ref().and_then(|(_, new)| serde_json::from_str(new.as_deref()?).ok());
            self.index_listen(&keys::number(self.state.log_writer.size()), draft.resource.as_deref(), values);
        }
    }

    pub(crate) fn index_earlier_listens(&mut self) -> io::Result<Outcome> {
        let end = self.view.get(keys::DUTY, FROM)?.as_deref().map_or(Ok(self.state.log_writer.size()), stored)?;
        let start = end.saturating_sub(STEP_ENTRIES);
        let from = keys::number(start);
        let to = keys::number(end);
        let leaves =
            self.view.scan(keys::AUDIT_LEAF, Bound::Included(&from), Bound::Excluded(&to), STEP_ENTRIES as usize)?;
        // The entries before an empty range are purged too.
        self.view.put(keys::DUTY, FROM, encode(&if leaves.is_empty() { 0 } else { start }));
        for (number, leaf) in leaves {
            if str::from_utf8(&leaf).is_ok_and(|text| text.contains(Action::RecordingListen.as_str()))
                && let Ok(AuditEvent { action: Action::RecordingListen, resource, .. }) = AuditEvent::decode(&leaf)
            {
                let values = self.view.get(keys::AUDIT_DETAIL, &number)?.and_then(|row| Detail::decode(&row).ok()?.new);
                self.index_listen(&number, resource.as_deref(), values);
            }
        }
        Ok(Outcome::Noted)
    }

    fn index_listen(&mut self, number: &[u8], resource: Option<&str>, values: Option<serde_json::Value>) {
        let version = resource.and_then(|resource| resource.rsplit('/').next()).map(of_version);
        for prefix in version.into_iter().chain(values.unwrap_or_default()["recording"]["name"].as_str().map(of_name)) {
            self.view.put(keys::DUTY, [&prefix, number].concat(), []);
        }
    }
}
