//! Generates writes: keys, values of every type, and the transactions of bank, stock and seats.

use super::client::Client;
use super::write::{Precondition, WriteOperation};
use crate::Feature;
use crate::model::record::{FieldEffect, FieldEffects, RecordChange};
use crate::model::table::{ConstraintState, MergeRule, TableRole, field_stem, merge_rule};
use serde_json::{Value, json};

/// The number of keys in a table of notes. A few hot keys get most writes, so that the others are often stable.
pub const NOTE_KEY_COUNT: u64 = 20;
const HOT_KEY_COUNT: u64 = 3;
/// The number of items in stock.
pub const ITEM_COUNT: u64 = 3;
/// The values of the field `group`.
pub const GROUPS: [&str; 2] = ["Basel", "Zürich"];
/// The values of the field `name`.
const NAMES: [&str; 6] = ["Anna", "ÄNNA", "Müller, Änne", "Anne-Anna Mull", "Zoë", ""];
/// The members of the field `phones`.
const PHONES: [&str; 5] = ["+41", "+4144", "+4161", "+4930", "110"];
/// A duration in milliseconds that no run reaches, even by a clock that is hours ahead.
pub const NEVER_MS: u64 = 86_400_000;
/// The placeholder of a `tag`, which `Client::start_write` replaces once the write has an id.
pub const TAG_PLACEHOLDER: Value = Value::Null;
/// The time for which clients compete for the same few seats, in milliseconds.
const SEAT_WINDOW_MS: u128 = 400;

/// Returns the key of a note. Keys contain characters that test the encoding of paths and the order of lists.
pub fn note_key(number: u64) -> String {
    format!("{}{number:02}", ["k", "k/", "ü "][number as usize % 3])
}

pub fn with_tag(mut fields: FieldEffects) -> FieldEffects {
    fields.insert("tag".into(), FieldEffect::Set(TAG_PLACEHOLDER));
    fields
}

fn single_field(field: &str, effect: FieldEffect) -> FieldEffects {
    [(field.to_owned(), effect)].into()
}

impl Client {
    pub fn random_key(&mut self) -> String {
        let key_count = if self.random.chance(65) { HOT_KEY_COUNT } else { NOTE_KEY_COUNT };
        note_key(self.random.below(key_count))
    }

    /// Generates a value for a field with this description.
    pub fn random_value(&mut self, field: &Value) -> Value {
        let name = field_stem(field["name"].as_str().unwrap_or_default());
        let number = self.random.next_u64();
        let is_large = self.has_feature(Feature::LargeRecords) && self.random.chance(70);
        let size = if is_large { self.run.settings.large_value_bytes / 16 } else { 1 };
        match (name, field["kind"].as_str().unwrap_or_default()) {
            ("group", _) => json!(GROUPS[number as usize % GROUPS.len()]),
            ("rank" | "hits" | "score" | "peak" | "low", _) => json!(number % 100),
            _ if self.random.chance(5) => Value::Null,
            ("body" | "blob", _) => json!(format!("{number:016x}").repeat(size)),
            ("name", _) => json!(NAMES[number as usize % NAMES.len()]),
            ("phones", _) => (0..number % 4).map(|_| PHONES[self.random.index(PHONES.len())]).collect(),
            ("until", _) => self.random_expiry(),
            (_, "bool") => json!(number.is_multiple_of(2)),
            (_, "int") => json!(number as i64),
            (_, "float") => json!(number as f64 / 1e19),
            (_, "time") => json!(number % 4_000_000_000_000),
            (_, "date") => json!(format!("{}-{:02}-{:02}", 1900 + number % 200, 1 + number % 12, 1 + number % 28)),
            (_, "decimal") => json!(format!("{}.{:02}", number % 1_000_000, number % 100)),
            (_, "list") => json!([number % 1_000, "a\"\n", [null, true]]),
            (_, "map") => json!({"ä": number % 1_000, "": {"b": 0.1}}),
            _ => json!(format!("t\u{0}😀{number}")),
        }
    }

    /// Generates a time of expiry: in a few seconds, or after the run.
    pub fn random_expiry(&mut self) -> Value {
        let remaining_ms = if self.random.chance(50) { self.random.between(500, 8_000) } else { 2 * NEVER_MS };
        json!(self.run.cluster.unix_ms() + remaining_ms)
    }

    /// Generates some fields of a note, always with a `tag`, which identifies the write. Only hot keys get large
    /// values, so that many small records follow a large one.
    pub fn random_fields(&mut self, table: usize, key: &str, is_put: bool) -> FieldEffects {
        let is_hot = (0..HOT_KEY_COUNT).any(|number| note_key(number) == key);
        let descriptions = self.model().tables[table].fields().to_vec();
        let mut fields = FieldEffects::new();
        for field in &descriptions {
            let name = field_stem(field["name"].as_str().unwrap_or_default());
            let percent = match name {
                "group" | "rank" | "name" | "phones" | "until" if is_put => 90,
                "body" | "blob" if self.has_feature(Feature::LargeRecords) => 50 * u64::from(is_hot),
                _ if merge_rule(name) == MergeRule::Counter => 35 * u64::from(self.has_feature(Feature::Counters)),
                _ => 12,
            };
            if self.random.chance(percent) {
                let is_increment = !is_put && field["merge"] == "counter" && self.random.chance(70);
                let delta = self.random.between(0, 12) as i64 - 3;
                fields.insert(
                    name.to_owned(),
                    if is_increment { FieldEffect::Add(delta) } else { FieldEffect::Set(self.random_value(field)) },
                );
            }
        }
        with_tag(fields)
    }

    /// Writes a note, or several in a transaction.
    pub async fn write_notes(&mut self) {
        let count = if self.has_feature(Feature::Transactions) && self.random.chance(30) { 3 } else { 1 };
        let mut operations: Vec<WriteOperation> = Vec::new();
        for _ in 0..count {
            let (Some(table), key) = (self.random_table(TableRole::Notes), self.random_key()) else { return };
            let (change, condition) = match self.random.below(20) {
                0..3 if self.has_feature(Feature::Deletes) => (RecordChange::Delete, Precondition::Exists),
                2 | 3 => (RecordChange::Put(self.random_fields(table, &key, true)), Precondition::Absent),
                4..6 => (RecordChange::Put(self.random_fields(table, &key, true)), Precondition::Exists),
                6..9 => (RecordChange::Put(self.random_fields(table, &key, true)), Precondition::Any),
                _ => (RecordChange::Patch(self.random_fields(table, &key, false)), Precondition::Exists),
            };
            if operations.iter().all(|other| (other.table, &other.key) != (table, &key)) {
                operations.push(WriteOperation::new(table, &key, change, condition));
            }
        }
        let first = operations.first().map(|operation| (operation.table, operation.key.clone()));
        // Another client reads it at once, while other nodes may lack it.
        if let (true, Some((table, key))) = (self.write(operations).await && self.random.chance(20), first) {
            self.session = None;
            self.get_record(table, &key).await;
        }
    }

    /// Reads a record, and changes it unless somebody else has.
    pub async fn compare_and_swap(&mut self) {
        let seats = self.random_table(TableRole::Seats).filter(|_| self.random.chance(50));
        let Some(table) = seats.or_else(|| self.random_table(TableRole::Notes)) else { return };
        let key =
            if seats.is_some() { format!("o{}", self.random_seat().saturating_sub(3)) } else { self.random_key() };
        let Some(etag) = self.get_record(table, &key).await else { return };
        let change = RecordChange::Patch(with_tag(FieldEffects::new()));
        self.write(vec![WriteOperation::new(table, &key, change, Precondition::EtagMatches(etag))]).await;
    }

    /// Generates a change of the stock. Until the minimum holds, clients take no more than there was at the beginning.
    fn random_stock_change(&mut self, table: usize, item: u64, may_add: bool) -> Option<WriteOperation> {
        let key = format!("i{item}");
        let amount = self.random.between(1, 9) as i64;
        let has_minimum = self.model().tables[table].constraint == ConstraintState::Enforced;
        let units = |effect| with_tag(single_field("units", effect));
        let (change, condition) = match self.random.below(20) {
            0..2 if has_minimum && may_add && self.has_feature(Feature::Deletes) => {
                (RecordChange::Delete, Precondition::Exists)
            }
            2..5 if has_minimum && may_add => {
                (RecordChange::Put(units(FieldEffect::Set(json!(amount)))), Precondition::Any)
            }
            5..11 if may_add => (RecordChange::Patch(units(FieldEffect::Add(amount))), Precondition::Exists),
            _ if has_minimum || self.requested_decrements(table, &key) + amount <= INITIAL_UNITS => {
                (RecordChange::Patch(units(FieldEffect::Add(-amount))), Precondition::Exists)
            }
            _ => return None,
        };
        Some(WriteOperation::new(table, &key, change, condition))
    }

    /// Returns the sum of all requested decrements of an item.
    fn requested_decrements(&self, table: usize, key: &str) -> i64 {
        let model = self.model();
        let decrements = model.tables[table].records.get(key).into_iter().flatten().map(|entry| match &entry.change {
            RecordChange::Patch(fields) => {
                if let Some(FieldEffect::Add(delta)) = fields.get("units") {
                    -delta
                } else {
                    0
                }
            }
            _ => 0,
        });
        decrements.filter(|decrements| *decrements > 0).sum()
    }

    /// Changes the stock of one or two items.
    pub async fn change_stock(&mut self) {
        let Some(table) = self.random_table(TableRole::Stock) else { return };
        let first = self.random.below(ITEM_COUNT);
        let count = 1 + u64::from(self.random.chance(25));
        let operations = (first..first + count)
            .filter_map(|item| self.random_stock_change(table, item % ITEM_COUNT, true))
            .collect();
        self.write(operations).await;
    }

    fn random_seat(&mut self) -> u64 {
        (self.run.now().as_millis() / SEAT_WINDOW_MS) as u64 + self.random.below(2)
    }

    /// Sells a seat, with or without taking stock for it.
    pub async fn sell_seat(&mut self) {
        let Some(table) = self.random_table(TableRole::Seats) else { return };
        // An order that replaced a concurrent one would free its seat.
        let is_strong = self.model().tables[table].constraint == ConstraintState::Enforced;
        let key = match is_strong && self.random.chance(50) {
            true => format!("o{}", self.random_seat()),
            false => format!("x{}", self.random.next_u64()),
        };
        let row = if self.has_feature(Feature::Queries) { ["s", "S", "Ś"][self.random.index(3)] } else { "s" };
        let order = RecordChange::Put(with_tag(single_field(
            "seat",
            FieldEffect::Set(json!(format!("{row}{}", self.random_seat()))),
        )));
        let stock = self.random_table(TableRole::Stock).filter(|_| self.random.chance(50));
        let item = self.random.below(ITEM_COUNT);
        let stock_change = stock.and_then(|stock| self.random_stock_change(stock, item, false));
        self.write(
            [WriteOperation::new(table, &key, order, Precondition::Absent)].into_iter().chain(stock_change).collect(),
        )
        .await;
    }

    /// Moves amounts between the first and the last accounts, or reads their sum, until the run is over.
    pub async fn run_bank_client(mut self, is_writer: bool) {
        let Some(table) = self.random_table(TableRole::Bank) else { return };
        let account_count = self.model().tables[table].records.len() as u64;
        let pause_ms = u64::try_from(self.run.settings.mean_pause.as_millis()).unwrap_or(0);
        self.region = 0;
        while self.pause(0, if is_writer { 2 * pause_ms } else { pause_ms * account_count / 8 }).await {
            if self.random.chance(5) {
                self.switch_region();
            }
            if !is_writer {
                self.read_bank_total(table).await;
                continue;
            }
            let amount = self.random.between(0, 40) as i64 - 20;
            let offsets = [self.random.below(4), self.random.below(4)];
            let add = |account: u64, delta| {
                let change = RecordChange::Patch(single_field("balance", FieldEffect::Add(delta)));
                WriteOperation::new(table, &format!("a{account:03}"), change, Precondition::Exists)
            };
            self.write(vec![add(offsets[0], amount), add(account_count - 1 - offsets[1], -amount)]).await;
        }
    }
}

/// The balance with which each account starts.
pub const INITIAL_BALANCE: i64 = 100;
/// The stock with which each item starts.
pub const INITIAL_UNITS: i64 = 20;
