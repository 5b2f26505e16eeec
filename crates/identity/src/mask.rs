//! Field masks: a field that is not granted behaves exactly like one that does not exist.
//!
//! To guarantee this, names are resolved in the masked table, and every response, filter and entity tag is built from
//! the masked record: code that works on the masked data cannot leak anything.

use model::{FieldId, Record, Stamp, Table};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// The fields of a table that a session can access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldMask(Option<BTreeSet<FieldId>>);

impl FieldMask {
    /// Allows every field, including those added later.
    pub const fn all() -> Self {
        Self(None)
    }
    pub const fn only(fields: BTreeSet<FieldId>) -> Self {
        Self(Some(fields))
    }
    /// Whether every field is granted.
    pub const fn allows_all(&self) -> bool {
        self.0.is_none()
    }
    pub fn allows(&self, field: FieldId) -> bool {
        self.0.as_ref().is_none_or(|fields| fields.contains(&field))
    }
    /// Allows the fields that either mask allows.
    pub fn union(self, other: Self) -> Self {
        Self(self.0.zip(other.0).map(|(mut fields, other_fields)| {
            fields.extend(other_fields);
            fields
        }))
    }
    /// Returns the table without the fields that are not granted.
    pub fn apply_to_table<'a>(&self, table: &'a Table) -> Cow<'a, Table> {
        if table.fields.iter().all(|field| self.allows(field.id)) {
            return Cow::Borrowed(table);
        }
        let mut masked = table.clone();
        masked.fields.retain(|field| self.allows(field.id));
        Cow::Owned(masked)
    }
    /// Returns the record as if the fields that are not granted had never been written.
    pub fn apply_to_record<'a>(&self, record: &'a Record) -> Cow<'a, Record> {
        if record.fields.keys().all(|field| self.allows(*field)) {
            return Cow::Borrowed(record);
        }
        let mut masked = record.clone();
        masked.fields.retain(|field, _| self.allows(*field));
        Cow::Owned(masked)
    }
    /// Returns the version of the masked record, from which its entity tag is made.
    pub fn masked_version(&self, record: &Record) -> Stamp {
        self.apply_to_record(record).version()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Field, FieldKind, FieldState, Hlc, MergeRule, Origin, TableId, Value};

    fn field(id: u16, name: &str) -> Field {
        Field { id: FieldId::new(id), name: name.into(), kind: FieldKind::Text, merge: MergeRule::Lww }
    }
    fn register_at(time: u64) -> FieldState {
        let stamp = Stamp { hlc: Hlc::new(time, 0), origin: Origin::default(), sequence: time };
        FieldState::Register { value: Value::Int(1), stamp }
    }

    #[test]
    fn masked_field_behaves_as_missing() {
        let mask = FieldMask::only([FieldId::new(1)].into());
        let name = field(1, "name");
        let table = |fields: Vec<Field>| Table { id: TableId::new(1), name: "guests".into(), fields, version: 3 };
        let full_table = table(vec![name.clone(), field(2, "card")]);
        assert_eq!(*mask.apply_to_table(&full_table), table(vec![name]));

        let record = |fields: &[(u16, u64)]| Record {
            fields: fields.iter().map(|(id, time)| (FieldId::new(*id), register_at(*time))).collect(),
            tombstone: None,
        };
        let masked = record(&[(1, 10)]);
        assert_eq!(*mask.apply_to_record(&record(&[(1, 10), (2, 20)])), masked);
        assert_eq!(
            mask.masked_version(&record(&[(1, 10), (2, 20)])),
            masked.version(),
            "the entity tag reveals no change"
        );
        assert!(!mask.apply_to_record(&record(&[(2, 20)])).exists(), "a record with only masked fields is absent");
    }

    #[test]
    fn union_of_field_masks_allows_fields_of_either_mask() {
        let only = |id| FieldMask::only([FieldId::new(id)].into());
        assert!(matches!(FieldMask::all().apply_to_record(&Record::default()), Cow::Borrowed(_)));
        assert!(FieldMask::all().union(only(1)).allows_all() && only(1).union(FieldMask::all()).allows_all());
        let both = only(1).union(only(2));
        assert!(both.allows(FieldId::new(1)) && both.allows(FieldId::new(2)) && !both.allows(FieldId::new(3)));
    }
}
