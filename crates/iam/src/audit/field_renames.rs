//! The former names of renamed and retired fields, read from the control plane's audit log: its state has only the
//! current ones.

use super::reader::{AuditLogReader, expect_ready};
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
pub(super) struct FieldRenames {
    /// The index of the next entry.
    next_index: u64,
    former_fields: FormerFields,
}

impl FieldRenames {
    /// Reads the entries that were appended since the last call, and returns all former names.
    pub(super) fn catch_up(&mut self, log: &AuditLogReader) -> ApiResult<FormerFields> {
        self.read_new_entries(log).map_err(|error| internal_problem("the audit log cannot be read", &error))?;
        if self.next_index < log.size {
            let detail = "this node is still reading the history of field names, which a limit on fields needs: retry";
            return Err(Problem::unavailable(UnavailableReason::Starting, detail, RETRY_AFTER));
        }
        Ok(self.former_fields.clone())
    }

    fn read_new_entries(&mut self, log: &AuditLogReader) -> io::Result<()> {
        if self.next_index < log.first_index {
            self.former_fields.known_from_ms = expect_ready(log.entry_time_ms(log.first_index))?.unwrap_or(u64::MAX);
            self.next_index = log.first_index;
        }
        let table_update = Finder::new(r#""action":"table.update""#);
        for _ in 0..CHUNKS_MAX {
            if self.next_index >= log.size {
                break;
            }
            for leaf in expect_ready(log.leaves(self.next_index, CHUNK_ENTRIES))? {
                let event = table_update.find(&leaf).and_then(|_| AuditEvent::decode(&leaf).ok());
                if let Some(AuditEvent { resource: Some(table), outcome: Outcome::Success, .. }) = event {
                    let changes =
                        expect_ready(log.detail(self.next_index))?.and_then(|bytes| Detail::decode(&bytes).ok()?.new);
                    self.add_table_change(table, changes);
                }
                self.next_index += 1;
            }
        }
        Ok(())
    }

    /// Adds a change of a table. If its values are gone, any name may have been given up.
    fn add_table_change(&mut self, table: String, changes: Option<Value>) {
        let Some(changes) = changes else {
            self.former_fields.names.insert(table, None);
            return;
        };
        let renamed = changes["rename_fields"].as_object().into_iter().flat_map(|names| names.keys().cloned());
        let retired = changes["retire_fields"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let former_names: Vec<String> = renamed.chain(retired.map(str::to_owned)).collect();
        if !former_names.is_empty()
            && let Some(names) = self.former_fields.names.entry(table).or_insert_with(|| Some(BTreeSet::new()))
        {
            names.extend(former_names);
        }
    }
}
