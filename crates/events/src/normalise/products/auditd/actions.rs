//! Merges the auditd records of one action, so that a rule can match a command line together with its executable and
//! parent.
//!
//! The kernel writes `SYSCALL` first. No record waits for another: each later one is filled from a cache of earlier
//! ones.

use crate::event::{Event, FIELDS_MAX, HOST_FIELD, PARSER_FIELD, TENANT_FIELD};
use crate::id::{Digest, EventId};
use std::collections::BTreeMap;

/// The number of actions, and of processes, that are cached at least.
const REMEMBERED: usize = 8_192;
/// The length in bytes at which a cached value is truncated.
const VALUE_BYTES_MAX: usize = 512;
/// The names in rules for the fields of `SYSCALL`. The first that exists counts.
const NAMES: [(&str, &str); 8] = [
    ("Image", "exe"),
    ("ProcessId", "pid"),
    ("ParentProcessId", "ppid"),
    ("User", "UID"),
    ("LogonId", "auid"),
    ("actor.user.name", "AUID"),
    ("actor.user.uid", "auid"),
    ("process.name", "comm"),
];

type Values = Vec<(&'static str, String)>;

/// A cache of the latest actions and processes of all hosts. It has two generations: a full one replaces the previous
/// one.
#[derive(Debug, Default)]
pub struct Actions {
    new: BTreeMap<EventId, Values>,
    old: BTreeMap<EventId, Values>,
}

impl Actions {
    /// Caches the fields of an audit record, or fills it from earlier ones. Other events stay unchanged.
    pub fn merge(&mut self, event: &mut Event) {
        if event.text(PARSER_FIELD) != Some("auditd") {
            return;
        }
        let Some(action) = key(event, "action", &["metadata.correlation_uid", "_AUDIT_ID"]) else { return };
        match event.text("type") {
            Some("SYSCALL") => {
                let mut values = copied(event, &NAMES);
                if event.text("uid") == Some("0") {
                    values.push(("User", "root".into()));
                }
                self.remember(action, values);
            }
            Some("EXECVE") => {
                self.complete(Some(action), event);
                self.complete(key(event, "process", &["ParentProcessId"]), event);
                if let Some(process) = key(event, "process", &["ProcessId"]) {
                    self.remember(
                        process,
                        copied(event, &[("ParentImage", "Image"), ("ParentCommandLine", "CommandLine")]),
                    );
                }
                // Without `SYSCALL`, as after a restart, the first argument is the best guess.
                if let Some(name) = event.text("a0").filter(|_| event.text("Image").is_none()) {
                    let path = if name.contains('/') { name.to_owned() } else { format!("?/{name}") };
                    add(event, "Image", &path);
                }
            }
            Some("PATH") => self.complete(Some(action), event),
            _ => {}
        }
    }

    fn remember(&mut self, key: EventId, values: Values) {
        if self.new.len() >= 2 * REMEMBERED {
            self.old = std::mem::take(&mut self.new);
        }
        self.new.insert(key, values);
    }

    fn complete(&self, key: Option<EventId>, event: &mut Event) {
        let known = key.and_then(|key| self.new.get(&key).or_else(|| self.old.get(&key)));
        known.into_iter().flatten().for_each(|(name, value)| add(event, name, value));
    }
}

fn add(event: &mut Event, name: &str, value: &str) {
    if event.fields.len() < FIELDS_MAX {
        event.fields.entry(name.to_owned()).or_insert_with(|| value.into());
    }
}

/// Returns the key for the first of these fields, which is unique only on one host of one tenant.
fn key(event: &Event, kind: &str, fields: &[&str]) -> Option<EventId> {
    let id = fields.iter().find_map(|field| event.text(field))?;
    let mut hash = Digest::new(kind);
    for part in [event.text(TENANT_FIELD), event.text(HOST_FIELD), Some(id)] {
        hash.part(part.unwrap_or_default().as_bytes());
    }
    Some(EventId::from_hasher(hash))
}

fn copied(event: &Event, names: &[(&'static str, &str)]) -> Values {
    let short = |text: &str| text[..text.floor_char_boundary(VALUE_BYTES_MAX)].to_owned();
    let value = |field: &str| event.text(field).filter(|text| *text != "unset").map(short);
    names.iter().filter_map(|(name, field)| Some((*name, value(field)?))).collect()
}
