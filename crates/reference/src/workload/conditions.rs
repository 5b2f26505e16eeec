//! Writes that need no prior read: conditional writes, upserts, inserts with a generated key, and changes of the
//! expiry.
//!
//! The model stores a record with a generated key under a key of its own choice, which is also the end of its `tag`.

use super::client::{Baseline, Client, Level};
use super::draw::tagged;
use super::pages::key_of;
use super::run::{items, next_page};
use super::write::{Condition, Operation};
use crate::model::record::{Change, Effect, Effects};
use crate::model::table::Role;
use crate::{Check, Feature, Node, Route};
use std::collections::BTreeSet;

impl Client {
    /// Changes a note if it matches a filter.
    pub async fn write_if(&mut self) {
        let (Some(table), key) = (self.table(Role::Notes), self.key()) else { return };
        let change = match self.random.below(10) {
            0 if self.has(Feature::Deletes) => Change::Delete,
            0..3 => Change::Put(self.fields(table, &key, true)),
            _ => Change::Patch(self.fields(table, &key, false)),
        };
        let mut operations = vec![Operation::new(table, &key, change, Condition::If(self.filter()))];
        operations.extend(self.ticket().filter(|_| self.random.percent(25)));
        self.write(operations).await;
    }

    /// Counts a hit on a note, which may not exist.
    pub async fn create_or_increment(&mut self) {
        let (Some(table), key) = (self.table(Role::Notes), self.key()) else { return };
        let mut fields = self.fields(table, &key, false);
        fields.insert("hits".into(), Effect::Add(1));
        let mut operations = Vec::from_iter(self.ticket().filter(|_| self.random.percent(25)));
        operations.push(Operation::new(table, &key, Change::Patch(fields), Condition::Create));
        self.write(operations).await;
    }

    /// Gives a note another time of expiry, and changes none of its other fields.
    pub async fn extend(&mut self) {
        let table = self.model().tables.iter().position(|table| table.epoch_ms.is_some());
        let (Some(table), key) = (table, self.key()) else { return };
        let change = Change::Patch(tagged([("until".to_owned(), Effect::Set(self.due_time()))].into()));
        self.write(vec![Operation::new(table, &key, change, Condition::Exists)]).await;
    }

    fn ticket(&mut self) -> Option<Operation> {
        let table = self.table(Role::Tickets)?;
        let key = format!("t{}", self.random.next_u64());
        Some(Operation::new(table, &key, Change::Put(tagged(Effects::new())), Condition::NewKey))
    }

    pub async fn open_ticket(&mut self) {
        let operations = Vec::from_iter(self.ticket());
        self.write(operations).await;
    }

    /// Reads all tickets. Returns whether the node has listed them.
    pub async fn read_tickets(&mut self, node: Node) -> bool {
        let Some(table) = self.table(Role::Tickets) else { return false };
        let call = self.call(Route::List, table, "").query("limit", 500);
        let read = self.read(node, table, Some(Level::Linearizable), call).await;
        let Some((baseline, page)) = read.filter(|(_, page)| page.status == 200) else { return false };
        let mut missing: BTreeSet<String> = self.model().tables[table].records.keys().cloned().collect();
        for record in items(&page, "records") {
            let key = record["fields"]["tag"].as_str().and_then(|tag| tag.rsplit('~').nth(1)).unwrap_or_default();
            missing.remove(key);
            self.judge_record(&baseline, key, Some(record));
            self.judge_generated(&baseline, key, key_of(record));
        }
        if next_page(&page).is_none() {
            missing.iter().for_each(|key| self.judge_record(&baseline, key, None));
        }
        true
    }

    /// Checks that a ticket has one generated key, however often its write was sent, and that no other one has it.
    // Invariant (clients): A write gets one generated key, which no other record has.
    pub fn judge_generated(&self, baseline: &Baseline, key: &str, generated: &str) {
        let mut model = self.model();
        let keys = &mut model.tables[baseline.table].generated;
        let other = keys.iter().find(|(of, known)| (*of == key) != (*known == generated));
        let why = other.map(|(of, known)| format!("it has the key '{generated}', and {of} has '{known}'"));
        keys.entry(key.to_owned()).or_insert_with(|| generated.to_owned());
        // A region that has lost its disks does not know the idempotency key.
        let may_be_lost = model.writers(baseline.table, key, "tag").any(|(write, _)| model.writes[write].may_be_lost);
        drop(model);
        if let Some(why) = why.filter(|_| !may_be_lost) {
            self.violation(Check::Uniqueness, baseline, key, &why);
        }
    }
}
