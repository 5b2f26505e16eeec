//! Merges the auditd records of one action, so that a rule can match a command line together with its executable and
//! parent.
//!
//! The kernel writes `SYSCALL` first. No record waits for another: each later one is filled from a cache of earlier
//! ones.

use crate::event::{Event, FIELDS_MAX, HOST_FIELD, PARSER_FIELD, TENANT_FIELD};
use crate::id::{EventId, IdHasher};
use std::collections::BTreeMap;

/// The number of actions, and of processes, that are cached at least.
const CACHE_ENTRIES_MIN: usize = 8_192;
/// The length in bytes at which a cached value is truncated.
const VALUE_BYTES_MAX: usize = 512;
/// The names in rules for the fields of `SYSCALL`. The first that exists counts.
const SYSCALL_ALIASES: [(&str, &str); 8] = [
    ("Image", "exe"),
    ("ProcessId", "pid"),
    ("ParentProcessId", "ppid"),
    ("User", "UID"),
    ("LogonId", "auid"),
    ("actor.user.name", "AUID"),
    ("actor.user.uid", "auid"),
    ("process.name", "comm"),
];

type CachedFields = Vec<(&'static str, String)>;

/// A cache of the latest actions and processes of all hosts. It has two generations: a full one replaces the previous
/// one.
#[derive(Debug, Default)]
pub struct AuditdMerger {
    current: BTreeMap<EventId, CachedFields>,
    previous: BTreeMap<EventId, CachedFields>,
}

impl AuditdMerger {
    /// Caches the fields of an audit record, or fills it from earlier ones. Other events stay unchanged.
    pub fn merge(&mut self, event: &mut Event) {
        if event.text(PARSER_FIELD) != Some("auditd") {
            return;
        }
        let Some(action_key) = cache_key(event, "action", &["metadata.correlation_uid", "_AUDIT_ID"]) else { return };
        match event.text("type") {
            Some("SYSCALL") => {
                let mut values = copy_fields(event, &SYSCALL_ALIASES);
                if event.text("uid") == Some("0") {
                    values.push(("User", "root".into()));
                }
                self.insert(action_key, values);
            }
            Some("EXECVE") => {
                self.fill_from_cache(Some(action_key), event);
                self.fill_from_cache(cache_key(event, "process", &["ParentProcessId"]), event);
                if let Some(process_key) = cache_key(event, "process", &["ProcessId"]) {
                    self.insert(
                        process_key,
                        copy_fields(event, &[("ParentImage", "Image"), ("ParentCommandLine", "CommandLine")]),
                    );
                }
                // Without `SYSCALL`, as after a restart, the first argument is the best guess.
                if let Some(name) = event.text("a0").filter(|_| event.text("Image").is_none()) {
                    let path = if name.contains('/') { name.to_owned() } else { format!("?/{name}") };
                    add_field(event, "Image", &path);
                }
            }
            Some("PATH") => self.fill_from_cache(Some(action_key), event),
            _ => {}
        }
    }

    fn insert(&mut self, key: EventId, values: CachedFields) {
        if self.current.len() >= 2 * CACHE_ENTRIES_MIN {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.insert(key, values);
    }

    fn fill_from_cache(&self, key: Option<EventId>, event: &mut Event) {
        let cached = key.and_then(|key| self.current.get(&key).or_else(|| self.previous.get(&key)));
        cached.into_iter().flatten().for_each(|(name, value)| add_field(event, name, value));
    }
}

fn add_field(event: &mut Event, name: &str, value: &str) {
    if event.fields.len() < FIELDS_MAX {
        event.fields.entry(name.to_owned()).or_insert_with(|| value.into());
    }
}

/// Returns the key for the first of these fields, which is unique only on one host of one tenant.
fn cache_key(event: &Event, kind: &str, fields: &[&str]) -> Option<EventId> {
    let id = fields.iter().find_map(|field| event.text(field))?;
    let mut hasher = IdHasher::new(kind);
    for part in [event.text(TENANT_FIELD), event.text(HOST_FIELD), Some(id)] {
        hasher.add_part(part.unwrap_or_default().as_bytes());
    }
    Some(EventId::from_hasher(hasher))
}

fn copy_fields(event: &Event, names: &[(&'static str, &str)]) -> CachedFields {
    let truncate = |text: &str| text[..text.floor_char_boundary(VALUE_BYTES_MAX)].to_owned();
    let value = |field: &str| event.text(field).filter(|text| *text != "unset").map(truncate);
    names.iter().filter_map(|(name, field)| Some((*name, value(field)?))).collect()
}
