//! Decides whether a stored record, conflict, recording or audit value is the person's.

use super::identifiers::{IdentifyingFields, is_distinctive};
use super::recording::RecordingTexts;
use super::result::{MatchEvidence, PersonMatch, PersonSearchResult, SearchCriteria};
use super::terms::{self, MatchDegree};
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
pub(super) struct ValueLocation<'a> {
    pub table: TableId,
    pub key: &'a str,
    pub place: MatchPlace,
    pub time_ms: u64,
}

pub(super) struct PersonMatcher<'a> {
    control: &'a ControlState,
    criteria: &'a SearchCriteria,
    /// The tables that the tenant has or had, each with its copies and restores.
    tables: BTreeMap<TableId, (&'a Table, BTreeSet<TableId>)>,
    /// The keys of the person's records, which recordings may have as their subject.
    subjects: BTreeSet<&'a str>,
    ignores_types: bool,
    /// Whether another person is also involved in the record or recording that is being matched.
    is_shared: bool,
    pub result: PersonSearchResult,
}

impl<'a> PersonMatcher<'a> {
    pub fn new(node: &Node, control: &'a ControlState, criteria: &'a SearchCriteria) -> Self {
        let tenant = criteria.tenant;
        let has_values = criteria.person.has_values;
        let tables = control.all_tables(tenant).filter(|table| has_values || table.is_bucket());
        let tables = tables.map(|table| (table.id, (table, control.related_tables(tenant, table.id)))).collect();
        let records = iter_keys(&criteria.known).filter(|(table, _)| has_values && !control.is_bucket(tenant, *table));
        let subjects = records.map(|(_, key)| key).collect();
        let ignores_types = node.home_group().machine.has_defect(defects::TYPES_IGNORED);
        Self {
            control,
            criteria,
            tables,
            subjects,
            ignores_types,
            is_shared: false,
            result: PersonSearchResult::default(),
        }
    }

    /// Returns a table unless the search is not about it.
    pub fn table(&self, id: TableId) -> Option<&'a Table> {
        self.tables.get(&id).map(|(table, _)| *table)
    }

    fn add_match(
        &mut self,
        location: ValueLocation<'_>,
        (reason, is_doubtful): (MatchReason, bool),
        field: &str,
        subject: Option<&str>,
    ) {
        if contains_key(&self.criteria.spared, location.table, location.key) {
            return;
        }
        let is_later = location.time_ms > self.criteria.until_ms;
        let is_doubtful = is_doubtful || self.is_shared && reason != MatchReason::Named;
        let evidence = MatchEvidence {
            is_later,
            is_doubtful,
            reason,
            place: location.place,
            at_ms: location.time_ms,
            field: field.into(),
        };
        let exists = location.place == MatchPlace::Record;
        let subject = subject.map(str::to_owned);
        self.result
            .add((location.table, location.key.into()), PersonMatch { evidence, exists, has_later: is_later, subject });
    }

    fn add_match_by_degree(&mut self, location: ValueLocation<'_>, degree: Option<MatchDegree>, field: &str) {
        match degree {
            Some(MatchDegree::Exact) => self.add_match(location, (MatchReason::Value, false), field, None),
            Some(MatchDegree::Mention) => self.add_match(location, (MatchReason::Mention, true), field, None),
            None => {}
        }
    }

    /// Returns `Some(true)` for a record of the person, and `Some(false)` if a related table has one of this key.
    fn lookup_known(&self, table: TableId, key: &str) -> Option<bool> {
        let is_known_in = |table: &TableId| contains_key(&self.criteria.known, *table, key);
        (self.tables.get(&table)?.1.iter().any(is_known_in) && !contains_key(&self.criteria.spared, table, key))
            .then(|| is_known_in(&table))
    }

    pub fn match_key(&mut self, location: ValueLocation<'_>) {
        self.add_match_by_degree(location, terms::match_text(&self.criteria.person, location.key), "key");
        match self.lookup_known(location.table, location.key) {
            Some(true) => self.add_match(location, (MatchReason::Named, false), "key", None),
            Some(false) => self.add_match(location, (MatchReason::Copy, true), "key", None),
            None if self.subjects.contains(location.key) => {
                self.result.ambiguous_keys.insert(location.key.into());
            }
            None => {}
        }
    }

    pub fn match_record(&mut self, location: ValueLocation<'_>, record: &Record) {
        self.is_shared = self.refers_to_several(location.table, record);
        let times = || record.visible_fields().map(|(_, state)| state.stamp().hlc.wall_ms());
        let later_ms = times().max().filter(|time_ms| *time_ms > self.criteria.until_ms);
        times()
            .min()
            .into_iter()
            .chain(later_ms)
            .for_each(|time_ms| self.match_key(ValueLocation { time_ms, ..location }));
        for (id, state) in record.visible_fields() {
            match state {
                FieldState::Register { value, stamp } => {
                    self.match_stored_value(ValueLocation { time_ms: stamp.hlc.wall_ms(), ..location }, id, value)
                }
                FieldState::Extreme { candidates } => {
                    candidates.iter().for_each(|(stamp, value)| {
                        self.match_stored_value(ValueLocation { time_ms: stamp.hlc.wall_ms(), ..location }, id, value)
                    });
                }
                FieldState::Counter { .. } => {}
            }
        }
        self.is_shared = false;
    }

    /// Returns whether a record refers to one of the person's, and to somebody else's in the same table.
    fn refers_to_several(&self, table: TableId, record: &Record) -> bool {
        let Some(details) = self.control.table_details.get(&(self.criteria.tenant, table)) else { return false };
        let references = details.rules.iter().filter_map(|(field, rule)| Some((field, rule.references?)));
        let parties = references.filter_map(|(field, target)| match record.fields.get(field)? {
            FieldState::Register { value: Value::Text(key), .. } => {
                Some((target, self.lookup_known(target, key).is_some()))
            }
            _ => None,
        });
        let parties: BTreeSet<(TableId, bool)> = parties.collect();
        parties.iter().any(|(target, is_known)| *is_known && parties.contains(&(*target, false)))
    }

    /// Returns the fields that a table has or had.
    fn fields(&self, table: TableId) -> impl Iterator<Item = &'a Field> + use<'a> {
        let retired = self.control.table_details.get(&(self.criteria.tenant, table)).map(|details| &details.retired);
        self.table(table).map(|table| &table.fields).into_iter().chain(retired).flatten()
    }

    /// Matches a value that is stored under the id of a field, or of one of its slots.
    pub fn match_stored_value(&mut self, location: ValueLocation<'_>, id: FieldId, value: &Value) {
        let details = self.control.table_details.get(&(self.criteria.tenant, location.table));
        let mut field_histories = details.into_iter().flat_map(|details| &details.evolved);
        let id =
            field_histories.find(|(_, field)| field.slots.iter().any(|slot| slot.id == id)).map_or(id, |(id, _)| *id);
        let name = self.fields(location.table).find(|field| field.id == id).map_or("", |field| &field.name);
        self.match_value(location, (Some(id), name), value);
    }

    /// Matches the old or new values of an audit entry, which name the fields as they were called then.
    pub fn match_audit_values(
        &mut self,
        location: ValueLocation<'_>,
        action: &audit::Action,
        values: &serde_json::Map<String, Json>,
    ) {
        if self.table(location.table).is_some_and(Table::is_bucket) {
            let text = |member: &str| values.get("recording").and_then(|content| content[member].as_str());
            let subjects =
                text("subject").into_iter().flat_map(|content| content.split(',')).map(|part| part.trim().into());
            let name = text("name").map(str::to_owned);
            let subjects = subjects.collect();
            if *action == audit::Action::RecordingDelete
                && text("name").is_some_and(|name| {
                    self.criteria.linked_names.contains(&self.delete_marker_hash(location.table, name))
                })
            {
                self.add_match(location, (MatchReason::Reference, false), "name", None);
            }
            let sources = text("sources").into_iter().flat_map(|content| content.split(',')).filter_map(parse_id);
            let sources = sources.map(|(bucket, id)| (bucket, id.to_owned())).collect();
            return self
                .match_recording(location, &RecordingTexts { name, subjects, sources, ..RecordingTexts::default() });
        }
        self.match_key(location);
        for (name, json) in values {
            let field = self.fields(location.table).find(|field| field.name == *name);
            let value = match (field.and_then(|field| Value::from_json(field.kind, json).ok()), json) {
                _ if field.is_some_and(|field| field.merge == MergeRule::Counter) => continue,
                (Some(typed), _) => typed,
                (None, Json::String(text)) => Value::Text(text.clone()),
                (None, other) => Value::List(format!("[{other}]")),
            };
            self.match_value(location, (field.map(|field| field.id), name), &value);
        }
    }

    /// Matches one value. A field without an id was renamed since, and may be any of the table's references.
    fn match_value(&mut self, location: ValueLocation<'_>, (id, name): (Option<FieldId>, &str), value: &Value) {
        let control = self.control;
        let SearchCriteria { tenant, person, known, until_ms, .. } = self.criteria;
        let degree = match value {
            Value::Decimal(amount) if self.ignores_types => {
                terms::match_text(person, &amount.to_string().replace('.', ""))
            }
            _ => terms::match_value(person, value),
        };
        let identifies = || IdentifyingFields::for_table(control, *tenant, location.table).identifies(name, value);
        match degree {
            Some(MatchDegree::Exact) if !self.ignores_types && !identifies() => {
                self.add_match(location, (MatchReason::Value, true), name, None);
            }
            _ => self.add_match_by_degree(location, degree, name),
        }
        let (Value::Text(text), Some(details)) = (value, control.table_details.get(&(*tenant, location.table))) else {
            return;
        };
        let rules = details.rules.iter().filter(|(field_id, _)| id.is_none_or(|id| id == **field_id));
        for target in rules.filter_map(|(_, rule)| rule.references) {
            if control.is_bucket(*tenant, target) {
                let is_persons_record =
                    contains_key(known, location.table, location.key) && location.time_ms <= *until_ms;
                self.result.linked_names.extend(is_persons_record.then(|| terms::name_hash(person, target, text)));
            } else if let Some(is_exact) = self.lookup_known(target, text) {
                // A contact that refers to a contact is another person.
                let is_peer = self.tables[&target].1.contains(&location.table);
                self.add_match(location, (MatchReason::Reference, is_peer || !is_exact || id.is_none()), name, None);
            }
        }
    }

    pub fn match_recording(&mut self, location: ValueLocation<'_>, texts: &RecordingTexts) {
        let SearchCriteria { person, known, linked_names, .. } = self.criteria;
        if contains_key(known, location.table, location.key) {
            // No later recording gets this id.
            self.add_match(ValueLocation { time_ms: 0, ..location }, (MatchReason::Named, false), "id", None);
        }
        let is_other = |subject: &String| {
            !self.subjects.contains(subject.as_str()) && terms::match_text(person, subject) != Some(MatchDegree::Exact)
        };
        self.is_shared = person.has_values && texts.subjects.len() > 1 && texts.subjects.iter().any(is_other);
        let is_certain = |text: &String| {
            text.split([';', '"'])
                .any(|part| is_distinctive(part) && terms::match_text(person, part) == Some(MatchDegree::Exact))
        };
        for (field, degree) in texts.matching_parts(person, location.table) {
            if (field, degree) == ("metadata", MatchDegree::Exact) && !texts.metadata.iter().any(is_certain) {
                self.add_match(location, (MatchReason::Value, true), field, None);
            } else {
                self.add_match_by_degree(location, Some(degree), field);
            }
        }
        if texts
            .name
            .as_ref()
            .is_some_and(|name| linked_names.contains(&terms::name_hash(person, location.table, name)))
        {
            self.add_match(location, (MatchReason::Referenced, false), "name", None);
        }
        self.result.has_copies |= person.has_values && !texts.sources.is_empty();
        if person.has_values && texts.sources.iter().any(|(bucket, id)| contains_key(known, *bucket, id)) {
            self.add_match(location, (MatchReason::Copy, false), "source", None);
        }
        for subject in &texts.subjects {
            if self.subjects.contains(subject.as_str()) {
                self.add_match(location, (MatchReason::Reference, false), "subject", Some(subject));
            }
        }
        self.is_shared = false;
        let hit = self
            .result
            .hits
            .get(&(location.table, location.key.to_owned()))
            .filter(|hit| !hit.evidence.is_doubtful && !hit.evidence.is_later);
        let marker = hit.and(texts.name.as_ref()).map(|name| self.delete_marker_hash(location.table, name));
        self.result.linked_names.extend(marker);
    }

    /// Returns the hash that finds the delete markers of a name, whose audit entries contain the name too. It cannot
    /// collide with that of a name, because no name has a zero byte.
    fn delete_marker_hash(&self, bucket: TableId, name: &str) -> u128 {
        terms::name_hash(&self.criteria.person, bucket, &format!("{name}\0"))
    }
}
