//! The former names of renamed and retired fields, read from the control plane's audit log: its state has only the
//! current ones.

use super::reader::{LogReader, at_once};
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use audit::{AuditEvent, Detail, Outcome};
use memchr::memmem::Finder;
use replica::problems::{RETRY_AFTER, internal_problem};
use replica::release::entries::FormerFields;
use serde_json::Value;
use std::collections::BTreeSet;
use std::io;

const CHUNK_ENTRIES: usize = 1_024;
/// The highest number of chunks that one request reads. Beyond it the request gets `503`, and the next one continues.
const CHUNKS_MAX: usize = 2_048;

/// The changes of tables that this node has read so far.
#[derive(Default)]
pub(super) struct Renames {
    /// The index of the next entry.
    next: u64,
    former: FormerFields,
}

impl Renames {
    /// Reads the entries that were appended since the last call, and returns all former names.
    pub(super) fn catch_up(&mut self, log: &LogReader) -> ApiResult<FormerFields> {
        self.read(log).map_err(|error| internal_problem("the audit log cannot be read", &error))?;
        if self.next < log.size {
            let detail = "this node is still reading the history of field names, which a limit on fields needs: retry";
            return Err(Problem::unavailable(UnavailableReason::Starting, detail, RETRY_AFTER));
        }
        Ok(self.former.clone())
    }

    fn read(&mut self, log: &LogReader) -> io::Result<()> {
        if self.next < log.first {
            self.former.known_from_ms = at_once(log.time_ms(log.first))?.unwrap_or(u64::MAX);
            self.next = log.first;
        }
        let update = Finder::new(r#""action":"table.update""#);
        for _ in 0..CHUNKS_MAX {
            if self.next >= log.size {
                break;
            }
            for leaf in at_once(log.leaves(self.next, CHUNK_ENTRIES))? {
                let event = update.find(&leaf).and_then(|_| AuditEvent::decode(&leaf).ok());
                if let Some(AuditEvent { resource: Some(table), outcome: Outcome::Success, .. }) = event {
                    let changes = at_once(log.detail(self.next))?.and_then(|bytes| Detail::decode(&bytes).ok()?.new);
                    self.add(table, changes);
                }
                self.next += 1;
            }
        }
        Ok(())
    }

    /// Adds a change of a table. If its values are gone, any name may have been given up.
    fn add(&mut self, table: String, changes: Option<Value>) {
        let Some(changes) = changes else {
            self.former.names.insert(table, None);
            return;
        };
        let renamed = changes["rename_fields"].as_object().into_iter().flat_map(|names| names.keys().cloned());
        let retired = changes["retire_fields"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let given_up: Vec<String> = renamed.chain(retired.map(str::to_owned)).collect();
        if !given_up.is_empty()
            && let Some(names) = self.former.names.entry(table).or_insert_with(|| Some(BTreeSet::new()))
        {
            names.extend(given_up);
        }
    }
}
