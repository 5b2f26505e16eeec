//! Writes that need no prior read: conditional writes, upserts, inserts with a generated key, and changes of the
//! expiry.
//!
//! The model stores a record with a generated key under a key of its own choice, which is also the end of its `tag`.

use super::client::{Baseline, Client, ReadLevel};
use super::generate::with_tag;
use super::pages::record_key;
use super::run::{items, next_page_token};
use super::write::{Precondition, WriteOperation};
use crate::model::record::{FieldEffect, FieldEffects, RecordChange};
use crate::model::table::TableRole;
use crate::{Check, Feature, Node, Route};
use std::collections::BTreeSet;

impl Client {
    /// Changes a note if it matches a filter.
    pub async fn write_if(&mut self) {
        let (Some(table), key) = (self.random_table(TableRole::Notes), self.random_key()) else { return };
        let change = match self.random.below(10) {
            0 if self.has_feature(Feature::Deletes) => RecordChange::Delete,
            0..3 => RecordChange::Put(self.random_fields(table, &key, true)),
            _ => RecordChange::Patch(self.random_fields(table, &key, false)),
        };
        let mut operations = vec![WriteOperation::new(table, &key, change, Precondition::If(self.random_filter()))];
        operations.extend(self.new_ticket().filter(|_| self.random.chance(25)));
        self.write(operations).await;
    }

    /// Counts a hit on a note, which may not exist.
    pub async fn create_or_increment(&mut self) {
        let (Some(table), key) = (self.random_table(TableRole::Notes), self.random_key()) else { return };
        let mut fields = self.random_fields(table, &key, false);
        fields.insert("hits".into(), FieldEffect::Add(1));
        let mut operations = Vec::from_iter(self.new_ticket().filter(|_| self.random.chance(25)));
        operations.push(WriteOperation::new(table, &key, RecordChange::Patch(fields), Precondition::Create));
        self.write(operations).await;
    }

    /// Gives a note another time of expiry, and changes none of its other fields.
    pub async fn extend_expiry(&mut self) {
        let table = self.model().tables.iter().position(|table| table.run_start_ms.is_some());
        let (Some(table), key) = (table, self.random_key()) else { return };
        let change =
            RecordChange::Patch(with_tag([("until".to_owned(), FieldEffect::Set(self.random_expiry()))].into()));
        self.write(vec![WriteOperation::new(table, &key, change, Precondition::Exists)]).await;
    }

    fn new_ticket(&mut self) -> Option<WriteOperation> {
        let table = self.random_table(TableRole::Tickets)?;
        let key = format!("t{}", self.random.next_u64());
        Some(WriteOperation::new(
            table,
            &key,
            RecordChange::Put(with_tag(FieldEffects::new())),
            Precondition::GeneratedKey,
        ))
    }

    pub async fn open_ticket(&mut self) {
        let operations = Vec::from_iter(self.new_ticket());
        self.write(operations).await;
    }

    /// Reads all tickets. Returns whether the node has listed them.
    pub async fn read_tickets(&mut self, node: Node) -> bool {
        let Some(table) = self.random_table(TableRole::Tickets) else { return false };
        let call = self.table_call(Route::List, table, "").query("limit", 500);
        let result = self.read(node, table, Some(ReadLevel::Linearizable), call).await;
        let Some((baseline, page)) = result.filter(|(_, page)| page.status == 200) else { return false };
        let mut missing: BTreeSet<String> = self.model().tables[table].records.keys().cloned().collect();
        for record in items(&page, "records") {
            let key = record["fields"]["tag"].as_str().and_then(|tag| tag.rsplit('~').nth(1)).unwrap_or_default();
            missing.remove(key);
            self.check_record(&baseline, key, Some(record));
            self.check_generated_key(&baseline, key, record_key(record));
        }
        if next_page_token(&page).is_none() {
            missing.iter().for_each(|key| self.check_record(&baseline, key, None));
        }
        true
    }

    /// Checks that a ticket has one generated key, however often its write was sent, and that no other one has it.
    // Invariant (clients): A write gets one generated key, which no other record has.
    pub fn check_generated_key(&self, baseline: &Baseline, key: &str, generated: &str) {
        let mut model = self.model();
        let keys = &mut model.tables[baseline.table].generated_keys;
        let conflict = keys.iter().find(|(model_key, stored_key)| (*model_key == key) != (*stored_key == generated));
        let message = conflict
            .map(|(model_key, stored_key)| format!("it has the key '{generated}', and {model_key} has '{stored_key}'"));
        keys.entry(key.to_owned()).or_insert_with(|| generated.to_owned());
        // A region that has lost its disks does not know the idempotency key.
        let may_be_lost =
            model.field_writes(baseline.table, key, "tag").any(|(write, _)| model.writes[write].may_be_lost);
        drop(model);
        if let Some(message) = message.filter(|_| !may_be_lost) {
            self.report_record_violation(Check::Uniqueness, baseline, key, &message);
        }
    }
}
