//! Finds the records that violate a change of their table: derives the new constraints from the old and the new
//! definition, and checks records against them.
//!
//! It does no I/O and knows no permissions: the caller passes only constraints and records that the session may see.

use crate::patterns::PatternCache;
use crate::types::TableCheck;
use api::types::Obstacle;
use machine::control::table::TableDetails;
use model::index::{append_value, field_value};
use model::{Field, FieldHistories, FieldId, FieldRule, Index, Record, Table, TableId, Value};
use replication::evolve::resolve_record;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;

/// The number of records that are listed. Further ones are only counted.
const OBSTACLES_MAX: usize = 100;
/// The memory limit for the values of new unique indexes, in bytes. See [`RecordChecker::is_full`].
const UNIQUE_BYTES_MAX: usize = 64 << 20;
/// The memory overhead of one such value, in addition to its record's key, in bytes.
const UNIQUE_ENTRY_BYTES: usize = 80;

/// The definition of a table before or after a change.
#[derive(Clone)]
pub(super) struct TableDefinition {
    pub table: Table,
    pub details: TableDetails,
}

/// A condition that a record must meet after a change, and need not meet before it.
pub(super) enum NewConstraint {
    /// The text in this field can be read as the field's new type.
    Conversion(Field),
    /// The value satisfies these rules, of which `references` is ignored.
    Rule(FieldId, FieldRule),
    /// The value is a key of this table.
    Reference(FieldId, TableId),
    /// No earlier record has the same values.
    Unique(Index),
    /// The expiry time in this field is not before the given time, in Unix milliseconds.
    NotExpired(FieldId, i64),
}

impl NewConstraint {
    /// Returns the constraints that a change adds.
    pub fn from_change(before: &TableDefinition, after: &TableDefinition, now_ms: u64) -> Vec<Self> {
        let mut constraints = Vec::new();
        let no_rule = FieldRule::default();
        for field in &after.table.fields {
            let old = before.table.field_by_id(field.id);
            if old.is_some_and(|old| old.kind.parses_as(field.kind)) {
                constraints.push(Self::Conversion(field.clone()));
            }
            let Some(rule) = after.details.rules.get(&field.id) else { continue };
            let old_rule =
                before.details.rules.get(&field.id).filter(|_| old.is_some_and(|old| old.kind == field.kind));
            let mut added = tightened_rules(old_rule.unwrap_or(&no_rule), rule);
            // No record has a value in a new field.
            if old.is_none() {
                added = FieldRule { required: added.required, ..FieldRule::default() };
            }
            constraints.extend(added.references.take().map(|table| Self::Reference(field.id, table)));
            if added != no_rule {
                constraints.push(Self::Rule(field.id, added));
            }
        }
        let is_old = |id: &FieldId| before.table.field_by_id(*id).is_some();
        let was_unique = |index: &Index| before.details.indexes.iter().any(|old| old.id == index.id && old.unique);
        let unique = after.details.indexes.iter().filter(|index| index.unique && !was_unique(index));
        constraints
            .extend(unique.cloned().map(Self::Unique).filter(|constraint| constraint.fields().iter().all(is_old)));
        let expires_at = after.details.expires_at.filter(|id| is_old(id) && before.details.expires_at != Some(*id));
        constraints.extend(expires_at.map(|id| Self::NotExpired(id, now_ms.cast_signed())));
        constraints
    }

    pub fn fields(&self) -> Vec<FieldId> {
        match self {
            Self::Conversion(Field { id, .. })
            | Self::Rule(id, _)
            | Self::Reference(id, _)
            | Self::NotExpired(id, _) => vec![*id],
            Self::Unique(index) => index.fields.iter().map(|column| column.field).collect(),
        }
    }

    /// Returns the names that its fields have in a table.
    pub fn field_names(&self, table: &Table) -> Vec<String> {
        self.fields().into_iter().filter_map(|id| table.field_by_id(id)).map(|field| field.name.clone()).collect()
    }
}

/// Returns the parts of `new` that refuse a value which the same part of `old` accepts.
fn tightened_rules(old: &FieldRule, new: &FieldRule) -> FieldRule {
    let accepts =
        |rule: FieldRule, limit: &Option<Value>| limit.as_ref().is_some_and(|bound| rule.check(bound).is_ok());
    let is_minimum_relaxed = accepts(FieldRule { minimum: new.minimum.clone(), ..FieldRule::default() }, &old.minimum);
    let is_maximum_relaxed = accepts(FieldRule { maximum: new.maximum.clone(), ..FieldRule::default() }, &old.maximum);
    let allows_old_values = !old.allowed.is_empty() && old.allowed.iter().all(|value| new.allowed.contains(value));
    FieldRule {
        required: new.required && !old.required,
        minimum: new.minimum.clone().filter(|_| !is_minimum_relaxed),
        maximum: new.maximum.clone().filter(|_| !is_maximum_relaxed),
        min_length: new.min_length.filter(|minimum| old.min_length.is_none_or(|old| *minimum > old)),
        max_length: new.max_length.filter(|maximum| old.max_length.is_none_or(|old| *maximum < old)),
        pattern: new.pattern.clone().filter(|_| new.pattern != old.pattern),
        allowed: if allows_old_values { Vec::new() } else { new.allowed.clone() },
        default: None,
        references: new.references.filter(|_| new.references != old.references),
    }
}

/// The reason why a record violates a constraint; for a unique index, also the key of the record with the same values.
type ConstraintFailure = (String, Option<String>);

/// Checks records against constraints. Records must be passed in the order of their keys.
pub(super) struct RecordChecker {
    /// The fields whose type or merge rule had already changed before this change.
    previous_histories: FieldHistories,
    after: TableDefinition,
    constraints: Vec<NewConstraint>,
    patterns: PatternCache,
    unique: UniqueValues,
    pub result: TableCheck,
}

impl RecordChecker {
    pub fn new(before: TableDefinition, after: TableDefinition, constraints: Vec<NewConstraint>) -> Self {
        let (patterns, unique, result) = Default::default();
        Self { previous_histories: before.details.evolved, after, constraints, patterns, unique, result }
    }

    /// Returns whether its memory is used up, so that no further record may be added.
    pub const fn is_full(&self) -> bool {
        self.unique.size_bytes >= UNIQUE_BYTES_MAX
    }

    /// Checks a stored record. `exists` returns whether a table has a record with a key.
    pub fn check_record(
        &mut self,
        key: &str,
        stored: &Record,
        exists: impl Fn(TableId, &str) -> io::Result<bool>,
    ) -> io::Result<()> {
        let record = resolve_record(stored, &self.after.details.evolved);
        let mut first = None;
        // Continues after a failure, because later records are compared with the unique values of this one.
        for constraint in &self.constraints {
            let failure: Option<ConstraintFailure> = match constraint {
                NewConstraint::Conversion(field) => {
                    let is_lost = field_value(&record, field.id) == Value::Null
                        && field_value(&resolve_record(stored, &self.previous_histories), field.id) != Value::Null;
                    is_lost.then(|| (format!("the text cannot be read as {}", field.kind.name()), None))
                }
                NewConstraint::Rule(id, rule) => {
                    check_rule(&self.patterns, rule, &field_value(&record, *id)).err().map(|reason| (reason, None))
                }
                NewConstraint::Reference(id, table) => match field_value(&record, *id) {
                    Value::Text(to) if !exists(*table, &to)? => Some(("it refers to no record".to_owned(), None)),
                    _ => None,
                },
                NewConstraint::Unique(index) => {
                    let other = self.unique.insert(index, key, &record);
                    other.map(|other| ("another record has the same values".to_owned(), Some(other)))
                }
                NewConstraint::NotExpired(id, now_ms) => {
                    matches!(field_value(&record, *id), Value::Time(expiry_ms) if expiry_ms < *now_ms)
                        .then(|| ("the time has passed, so the record would be deleted at once".to_owned(), None))
                }
            };
            first = first.or(failure.map(|failure| (constraint, failure)));
        }
        self.result.checked += 1;
        let Some((constraint, (reason, same_as))) = first else { return Ok(()) };
        self.result.count += 1;
        if self.result.obstacles.len() < OBSTACLES_MAX {
            let fields = constraint.field_names(&self.after.table);
            self.result.obstacles.push(Obstacle { key: key.to_owned(), fields, reason, same_as });
        }
        Ok(())
    }
}

fn check_rule(patterns: &PatternCache, rule: &FieldRule, value: &Value) -> Result<(), String> {
    rule.check(value)?;
    match (&rule.pattern, value) {
        (Some(pattern), Value::Text(text)) if !patterns.matches(pattern, text)? => {
            Err(format!("it does not match {pattern}"))
        }
        _ => Ok(()),
    }
}

/// The first key for each hash of the values of a unique index.
#[derive(Default)]
struct UniqueValues {
    first_keys: BTreeMap<[u8; 16], String>,
    size_bytes: usize,
}

impl UniqueValues {
    /// Returns the key of an earlier record with the same values. Null is never a duplicate.
    fn insert(&mut self, index: &Index, key: &str, record: &Record) -> Option<String> {
        let mut bytes = index.id.to_be_bytes().to_vec();
        for value in index.values(record) {
            // An index key has only a prefix of a long value, so the full bytes are hashed too.
            let raw: &[u8] = match &value {
                Value::Null => return None,
                Value::Text(text) => text.as_bytes(),
                Value::Bytes(raw) => raw,
                _ => &[],
            };
            append_value(&mut bytes, &value);
            bytes.extend((raw.len() as u64).to_be_bytes());
            bytes.extend_from_slice(raw);
        }
        let mut hash = [0; 16];
        hash.copy_from_slice(&blake3::hash(&bytes).as_bytes()[..16]);
        match self.first_keys.entry(hash) {
            Entry::Occupied(first) => Some(first.get().clone()),
            Entry::Vacant(vacant) => {
                self.size_bytes += UNIQUE_ENTRY_BYTES + key.len();
                vacant.insert(key.to_owned());
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_change_checks_records_only_against_tightened_constraints() {
        let rule = |minimum: i64, maximum: i64, allowed: &[i64]| FieldRule {
            required: true,
            minimum: Some(Value::Int(minimum)),
            maximum: Some(Value::Int(maximum)),
            allowed: allowed.iter().copied().map(Value::Int).collect(),
            ..FieldRule::default()
        };
        let old = rule(1, 9, &[1, 2]);
        assert_eq!(tightened_rules(&old, &old), FieldRule::default());
        assert_eq!(tightened_rules(&old, &rule(0, 10, &[1, 2, 3])), FieldRule::default());
        assert_eq!(tightened_rules(&old, &rule(2, 8, &[2])), FieldRule { required: false, ..rule(2, 8, &[2]) });
        assert_eq!(tightened_rules(&FieldRule::default(), &old), old);
    }
}
