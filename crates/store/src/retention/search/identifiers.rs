//! The fields in which a person's value means that the record is theirs. In another field, the customer number 4711 may
//! just be the duration of a call.

use machine::control::ControlState;
use model::register::kind;
use model::{TableId, TenantId, Value};
use std::collections::BTreeSet;

/// The minimum number of digits at which a match in a text is unlikely to be a coincidence.
const DIGITS_MIN: usize = 7;

/// The declared fields of a table and of its copies and restores; `None` while its tenant has declared none at all.
pub struct IdentifyingFields<'a>(Option<BTreeSet<&'a str>>);

impl<'a> IdentifyingFields<'a> {
    pub fn for_table(control: &'a ControlState, tenant: TenantId, table: TableId) -> Self {
        let register = control.register(tenant);
        let relatives = control.related_tables(tenant, table);
        let is_related = |name: &str| {
            control.all_tables(tenant).any(|candidate| candidate.name == name && relatives.contains(&candidate.id))
        };
        let entries = register.open_entries(kind::IDENTIFIERS).filter(|entry| is_related(&entry.content.id));
        let mut names: BTreeSet<&str> = entries.flat_map(|entry| entry.list("fields")).collect();
        for table in control.all_tables(tenant).filter(|candidate| relatives.contains(&candidate.id)) {
            let renamed = Vec::from_iter(names.iter().flat_map(|name| control.renamed_from(tenant, table, name)));
            names.extend(renamed);
        }
        Self(register.open_entries(kind::IDENTIFIERS).next().map(|_| names))
    }

    /// Returns whether a match in a field is certain. Applications of earlier releases declare no fields; for them, a
    /// mail address or a long number in any text counts.
    pub fn identifies(&self, field: &str, value: &Value) -> bool {
        match (&self.0, value) {
            (Some(declared), _) => declared.contains(field),
            (None, Value::Text(text) | Value::List(text) | Value::Map(text)) => is_distinctive(text),
            (None, _) => false,
        }
    }
}

/// Returns whether a text has a mail address or a long number.
pub(super) fn is_distinctive(text: &str) -> bool {
    text.contains('@')
        || text.contains("%40")
        || text.matches(|character: char| character.is_ascii_digit()).count() >= DIGITS_MIN
}
