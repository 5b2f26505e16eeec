//! Decides whether a stored record, conflict, recording or audit value is the person's.

use super::described::Described;
use super::found::{Evidence, Found, Hit, Sought};
use super::identifiers::{Identifiers, is_unmistakable};
use super::terms::{self, Degree};
use crate::defects;
use crate::types::{MatchPlace, MatchReason};
use machine::control::ControlState;
use machine::control::follow_up::{contains_key, iter_keys};
use machine::control::restriction::parse_id;
use model::{Field, FieldId, FieldState, MergeRule, Record, Table, TableId, Value};
use replica::Node;
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// The record and the kind of storage in which a value was found, and the time at which it was written.
#[derive(Clone, Copy)]
pub(super) struct At<'a> {
    pub table: TableId,
    pub key: &'a str,
    pub place: MatchPlace,
    pub ms: u64,
}

pub(super) struct Judge<'a> {
    control: &'a ControlState,
    sought: &'a Sought,
    /// The tables that the tenant has or had, each with its copies and restores.
    tables: BTreeMap<TableId, (&'a Table, BTreeSet<TableId>)>,
    /// The keys of the person's records, which recordings may have as their subject.
    subjects: BTreeSet<&'a str>,
    ignores_types: bool,
    /// Whether another person is also involved in the record or recording that is being matched.
    is_shared: bool,
    pub found: Found,
}

impl<'a> Judge<'a> {
    pub fn new(node: &Node, control: &'a ControlState, sought: &'a Sought) -> Self {
        let tenant = sought.tenant;
        let has_values = sought.person.has_values;
        let tables = control.all_tables(tenant).filter(|table| has_values || table.is_bucket());
        let tables = tables.map(|table| (table.id, (table, control.related_tables(tenant, table.id)))).collect();
        let records = iter_keys(&sought.known).filter(|(table, _)| has_values && !control.is_bucket(tenant, *table));
        let subjects = records.map(|(_, key)| key).collect();
        let ignores_types = node.home_group().machine.has_defect(defects::TYPES_IGNORED);
        Self { control, sought, tables, subjects, ignores_types, is_shared: false, found: Found::default() }
    }

    /// Returns a table unless the search is not about it.
    pub fn table(&self, id: TableId) -> Option<&'a Table> {
        self.tables.get(&id).map(|(table, _)| *table)
    }

    fn note(&mut self, at: At<'_>, (reason, is_doubtful): (MatchReason, bool), field: &str, subject: Option<&str>) {
        if contains_key(&self.sought.spared, at.table, at.key) {
            return;
        }
        let is_later = at.ms > self.sought.until_ms;
        let is_doubtful = is_doubtful || self.is_shared && reason != MatchReason::Named;
        let evidence = Evidence { is_later, is_doubtful, reason, place: at.place, at_ms: at.ms, field: field.into() };
        let exists = at.place == MatchPlace::Record;
        let subject = subject.map(str::to_owned);
        self.found.add((at.table, at.key.into()), Hit { evidence, exists, has_later: is_later, subject });
    }

    fn note_degree(&mut self, at: At<'_>, degree: Option<Degree>, field: &str) {
        match degree {
            Some(Degree::Whole) => self.note(at, (MatchReason::Value, false), field, None),
            Some(Degree::Mention) => self.note(at, (MatchReason::Mention, true), field, None),
            None => {}
        }
    }

    /// Returns `Some(true)` for a record of the person, and `Some(false)` if a related table has one of this key.
    fn known(&self, table: TableId, key: &str) -> Option<bool> {
        let is_in = |table: &TableId| contains_key(&self.sought.known, *table, key);
        (self.tables.get(&table)?.1.iter().any(is_in) && !contains_key(&self.sought.spared, table, key))
            .then(|| is_in(&table))
    }

    pub fn key(&mut self, at: At<'_>) {
        self.note_degree(at, terms::in_text(&self.sought.person, at.key), "key");
        match self.known(at.table, at.key) {
            Some(true) => self.note(at, (MatchReason::Named, false), "key", None),
            Some(false) => self.note(at, (MatchReason::Copy, true), "key", None),
            None if self.subjects.contains(at.key) => drop(self.found.namesakes.insert(at.key.into())),
            None => {}
        }
    }

    pub fn record(&mut self, at: At<'_>, record: &Record) {
        self.is_shared = self.refers_to_several(at.table, record);
        let times = || record.visible_fields().map(|(_, state)| state.stamp().hlc.wall_ms());
        let later = times().max().filter(|ms| *ms > self.sought.until_ms);
        times().min().into_iter().chain(later).for_each(|ms| self.key(At { ms, ..at }));
        for (id, state) in record.visible_fields() {
            match state {
                FieldState::Register { value, stamp } => self.stored(At { ms: stamp.hlc.wall_ms(), ..at }, id, value),
                FieldState::Extreme { candidates } => {
                    candidates
                        .iter()
                        .for_each(|(stamp, value)| self.stored(At { ms: stamp.hlc.wall_ms(), ..at }, id, value));
                }
                FieldState::Counter { .. } => {}
            }
        }
        self.is_shared = false;
    }

    /// Returns whether a record refers to one of the person's, and to somebody else's in the same table.
    fn refers_to_several(&self, table: TableId, record: &Record) -> bool {
        let Some(details) = self.control.table_details.get(&(self.sought.tenant, table)) else { return false };
        let references = details.rules.iter().filter_map(|(field, rule)| Some((field, rule.references?)));
        let parties = references.filter_map(|(field, target)| match record.fields.get(field)? {
            FieldState::Register { value: Value::Text(key), .. } => Some((target, self.known(target, key).is_some())),
            _ => None,
        });
        let parties: BTreeSet<(TableId, bool)> = parties.collect();
        parties.iter().any(|(target, is_known)| *is_known && parties.contains(&(*target, false)))
    }

    /// Returns the fields that a table has or had.
    fn fields(&self, table: TableId) -> impl Iterator<Item = &'a Field> + use<'a> {
        let retired = self.control.table_details.get(&(self.sought.tenant, table)).map(|details| &details.retired);
        self.table(table).map(|table| &table.fields).into_iter().chain(retired).flatten()
    }

    /// Matches a value that is stored under the id of a field, or of one of its slots.
    pub fn stored(&mut self, at: At<'_>, id: FieldId, value: &Value) {
        let details = self.control.table_details.get(&(self.sought.tenant, at.table));
        let mut evolved = details.into_iter().flat_map(|details| &details.evolved);
        let id = evolved.find(|(_, field)| field.slots.iter().any(|slot| slot.id == id)).map_or(id, |(id, _)| *id);
        let name = self.fields(at.table).find(|field| field.id == id).map_or("", |field| &field.name);
        self.value(at, (Some(id), name), value);
    }

    /// Matches the old or new values of an audit entry, which name the fields as they were called then.
    pub fn audited(&mut self, at: At<'_>, action: &audit::Action, values: &serde_json::Map<String, Json>) {
        if self.table(at.table).is_some_and(Table::is_bucket) {
            let text = |member: &str| values.get("recording").and_then(|all| all[member].as_str());
            let subjects = text("subject").into_iter().flat_map(|all| all.split(',')).map(|one| one.trim().into());
            let name = text("name").map(str::to_owned);
            let subjects = subjects.collect();
            if *action == audit::Action::RecordingDelete
                && text("name").is_some_and(|name| self.sought.linked.contains(&self.marker(at.table, name)))
            {
                self.note(at, (MatchReason::Reference, false), "name", None);
            }
            let sources = text("sources").into_iter().flat_map(|all| all.split(',')).filter_map(parse_id);
            let sources = sources.map(|(bucket, id)| (bucket, id.to_owned())).collect();
            return self.recording(at, &Described { name, subjects, sources, ..Described::default() });
        }
        self.key(at);
        for (name, json) in values {
            let field = self.fields(at.table).find(|field| field.name == *name);
            let value = match (field.and_then(|field| Value::from_json(field.kind, json).ok()), json) {
                _ if field.is_some_and(|field| field.merge == MergeRule::Counter) => continue,
                (Some(typed), _) => typed,
                (None, Json::String(text)) => Value::Text(text.clone()),
                (None, other) => Value::List(format!("[{other}]")),
            };
            self.value(at, (field.map(|field| field.id), name), &value);
        }
    }

    /// Matches one value. A field without an id was renamed since, and may be any of the table's references.
    fn value(&mut self, at: At<'_>, (id, name): (Option<FieldId>, &str), value: &Value) {
        let control = self.control;
        let Sought { tenant, person, known, until_ms, .. } = self.sought;
        let degree = match value {
            Value::Decimal(amount) if self.ignores_types => {
                terms::in_text(person, &amount.to_string().replace('.', ""))
            }
            _ => terms::in_value(person, value),
        };
        let identifies = || Identifiers::of(control, *tenant, at.table).has(name, value);
        match degree {
            Some(Degree::Whole) if !self.ignores_types && !identifies() => {
                self.note(at, (MatchReason::Value, true), name, None);
            }
            _ => self.note_degree(at, degree, name),
        }
        let (Value::Text(text), Some(details)) = (value, control.table_details.get(&(*tenant, at.table))) else {
            return;
        };
        let rules = details.rules.iter().filter(|(of, _)| id.is_none_or(|id| id == **of));
        for target in rules.filter_map(|(_, rule)| rule.references) {
            if control.is_bucket(*tenant, target) {
                let is_own = contains_key(known, at.table, at.key) && at.ms <= *until_ms;
                self.found.linked.extend(is_own.then(|| terms::name(person, target, text)));
            } else if let Some(is_exact) = self.known(target, text) {
                // A contact that refers to a contact is another person.
                let is_peer = self.tables[&target].1.contains(&at.table);
                self.note(at, (MatchReason::Reference, is_peer || !is_exact || id.is_none()), name, None);
            }
        }
    }

    pub fn recording(&mut self, at: At<'_>, described: &Described) {
        let Sought { person, known, linked, .. } = self.sought;
        if contains_key(known, at.table, at.key) {
            // No later recording gets this id.
            self.note(At { ms: 0, ..at }, (MatchReason::Named, false), "id", None);
        }
        let is_other = |subject: &String| {
            !self.subjects.contains(subject.as_str()) && terms::in_text(person, subject) != Some(Degree::Whole)
        };
        self.is_shared = person.has_values && described.subjects.len() > 1 && described.subjects.iter().any(is_other);
        let is_certain = |text: &String| {
            text.split([';', '"']).any(|one| is_unmistakable(one) && terms::in_text(person, one) == Some(Degree::Whole))
        };
        for (field, degree) in described.matches(person, at.table) {
            if (field, degree) == ("metadata", Degree::Whole) && !described.metadata.iter().any(is_certain) {
                self.note(at, (MatchReason::Value, true), field, None);
            } else {
                self.note_degree(at, Some(degree), field);
            }
        }
        if described.name.as_ref().is_some_and(|name| linked.contains(&terms::name(person, at.table, name))) {
            self.note(at, (MatchReason::Referenced, false), "name", None);
        }
        self.found.has_copies |= person.has_values && !described.sources.is_empty();
        if person.has_values && described.sources.iter().any(|(bucket, id)| contains_key(known, *bucket, id)) {
            self.note(at, (MatchReason::Copy, false), "source", None);
        }
        for subject in &described.subjects {
            if self.subjects.contains(subject.as_str()) {
                self.note(at, (MatchReason::Reference, false), "subject", Some(subject));
            }
        }
        self.is_shared = false;
        let hit = self
            .found
            .hits
            .get(&(at.table, at.key.to_owned()))
            .filter(|hit| !hit.evidence.is_doubtful && !hit.evidence.is_later);
        let marker = hit.and(described.name.as_ref()).map(|name| self.marker(at.table, name));
        self.found.linked.extend(marker);
    }

    /// Returns the hash that finds the delete markers of a name, whose audit entries contain the name too. It cannot
    /// collide with that of a name, because no name has a zero byte.
    fn marker(&self, bucket: TableId, name: &str) -> u128 {
        terms::name(&self.sought.person, bucket, &format!("{name}\0"))
    }
}
