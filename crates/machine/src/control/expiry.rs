//! The field at whose time the records of a table are deleted, and the index that finds them.

use super::state::TableDetails;
use model::{Column, FieldKind, Index, MergeRule, Table};

impl TableDetails {
    /// Returns the index on just the field `expires_at`, if the table has both.
    pub fn expiry_index(&self) -> Option<&Index> {
        let column = Column::from(self.expires_at?);
        self.indexes.iter().find(|index| index.fields == [column])
    }

    pub(super) fn set_expiry(&mut self, table: &Table, name: Option<&str>) -> Result<(), String> {
        let id = |name: &str| table.field(name).map(|field| field.id).ok_or(format!("there is no field '{name}'"));
        self.expires_at = name.map(id).transpose()?;
        Ok(())
    }

    /// Checks that a changed table still has the field of `expires_at`, and its index.
    pub(super) fn check_expiry(&self, table: &Table) -> Result<(), String> {
        let Some(id) = self.expires_at else { return Ok(()) };
        let is_time = |kind, merge| kind == FieldKind::Time && matches!(merge, MergeRule::Lww | MergeRule::Max);
        match table.field_by_id(id).filter(|field| is_time(field.kind, field.merge)) {
            None => Err("'expires_at' needs a field of the kind time, with merge 'lww' or 'max'".into()),
            Some(field) if self.expiry_index().is_none() => {
                Err(format!("'expires_at' needs the index on {}: end the expiry first", field.name))
            }
            Some(_) => Ok(()),
        }
    }
}
