//! Changes of a field's type and merge rule.

use super::state::TableDetails;
use super::table::column_names;
use model::{Column, FieldHistory, FieldId, FieldKind, MergeRule, Table};

/// The highest number of slots of a field: ids under which records store its values (see [`model::evolve`]).
const SLOTS_MAX: usize = 16;

impl TableDetails {
    /// Changes the type or merge rule of the field at index `position`. The error says why that is impossible and what to do.
    pub(super) fn change_field_type(
        &mut self,
        table: &mut Table,
        position: usize,
        kind: FieldKind,
        merge: MergeRule,
    ) -> Result<(), String> {
        let next_id = self.next_field_id(table)?;
        let field = &mut table.fields[position];
        if (field.kind, field.merge) == (kind, merge) {
            return Ok(());
        }
        let from = field.kind;
        let is_possible = |to: &FieldKind| *to != from && (from.can_become(*to) || from.parses_as(*to));
        if from != kind && !is_possible(&kind) {
            let possible: Vec<&str> = FieldKind::ALL.into_iter().filter(is_possible).map(FieldKind::name).collect();
            let possible = if possible.is_empty() { "no other type".into() } else { possible.join(" or ") };
            return Err(format!(
                "'{}' is {} and can become {possible}, not {}: add another field and copy the values",
                field.name,
                field.kind.name(),
                kind.name()
            ));
        }
        let history = self.evolved.entry(field.id).or_insert_with(|| FieldHistory::new(field));
        let keeps_slot = (merge, history.current_slot().merge) == (MergeRule::Lww, MergeRule::Lww);
        if !keeps_slot && history.slots.len() >= SLOTS_MAX {
            return Err(format!("'{}' has changed too often: add another field and copy the values", field.name));
        }
        history.change(next_id, kind, merge);
        field.kind = kind;
        field.merge = merge;
        let id = field.id;
        // The rules applied to the previous type. The request sets new ones.
        self.rules.remove(&id);
        if let Some(index) = self.indexes.iter().find(|index| index.unique && index.has_field(id)) {
            let fields = column_names(table, index);
            return Err(format!("the unique index on {fields} is in the way: drop it, and add it again afterwards"));
        }
        let is_unsuited = |column: &Column| column.field == id && column.form.check_kind(kind).is_err();
        if let Some(index) = self.indexes.iter().find(|index| index.fields.iter().any(is_unsuited)) {
            return Err(format!(
                "the index on {} does not suit the new type: drop it first",
                column_names(table, index)
            ));
        }
        // Values of another type sort differently. A new index id makes each region rebuild the index.
        for index in self.indexes.iter_mut().filter(|index| index.has_field(id)) {
            index.id = self.next_index;
            self.next_index = self.next_index.checked_add(1).ok_or("the table has had too many indexes")?;
        }
        Ok(())
    }

    /// Returns an id that no field of the table ever had.
    pub(super) fn next_field_id(&self, table: &Table) -> Result<FieldId, String> {
        let field_ids = table.fields.iter().chain(&self.retired).map(|field| field.id);
        let slots = self.evolved.values().flat_map(|field| &field.slots).map(|slot| slot.id);
        let last = field_ids.chain(slots).map(FieldId::get).max().unwrap_or(0);
        Ok(FieldId::new(last.checked_add(1).ok_or("the table has had too many fields")?))
    }
}
