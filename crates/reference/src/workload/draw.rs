//! Generates writes: keys, values of every type, and the transactions of bank, stock and seats.

use super::client::Client;
use super::write::{Condition, Operation};
use crate::Feature;
use crate::model::record::{Change, Effect, Effects};
use crate::model::table::{Constraint, Role, Rule, rule, stem};
use serde_json::{Value, json};

/// The number of keys in a table of notes. A few hot keys get most writes, so that the others are often stable.
pub const NOTE_KEYS: u64 = 20;
const HOT_KEYS: u64 = 3;
/// The number of items in stock.
pub const ITEMS: u64 = 3;
/// The values of the field `group`.
pub const GROUPS: [&str; 2] = ["Basel", "Zürich"];
/// The values of the field `name`.
const NAMES: [&str; 6] = ["Anna", "ÄNNA", "Müller, Änne", "Anne-Anna Mull", "Zoë", ""];
/// The members of the field `phones`.
const PHONES: [&str; 5] = ["+41", "+4144", "+4161", "+4930", "110"];
/// A duration in milliseconds that no run reaches, even by a clock that is hours ahead.
pub const NEVER_MS: u64 = 86_400_000;
/// The placeholder of a `tag`, which `Client::begin` replaces once the write has an id.
pub const TAG: Value = Value::Null;
/// The time for which clients compete for the same few seats, in milliseconds.
const SEAT_MS: u128 = 400;

/// Returns the key of a note. Keys contain characters that test the encoding of paths and the order of lists.
pub fn note_key(number: u64) -> String {
    format!("{}{number:02}", ["k", "k/", "ü "][number as usize % 3])
}

pub fn tagged(mut fields: Effects) -> Effects {
    fields.insert("tag".into(), Effect::Set(TAG));
    fields
}

fn one(field: &str, effect: Effect) -> Effects {
    [(field.to_owned(), effect)].into()
}

impl Client {
    pub fn key(&mut self) -> String {
        let keys = if self.random.percent(65) { HOT_KEYS } else { NOTE_KEYS };
        note_key(self.random.below(keys))
    }

    /// Generates a value for a field with this description.
    pub fn value(&mut self, field: &Value) -> Value {
        let name = stem(field["name"].as_str().unwrap_or_default());
        let number = self.random.next_u64();
        let is_large = self.has(Feature::Large) && self.random.percent(70);
        let size = if is_large { self.run.settings.large_bytes / 16 } else { 1 };
        match (name, field["kind"].as_str().unwrap_or_default()) {
            ("group", _) => json!(GROUPS[number as usize % GROUPS.len()]),
            ("rank" | "hits" | "score" | "peak" | "low", _) => json!(number % 100),
            _ if self.random.percent(5) => Value::Null,
            ("body" | "blob", _) => json!(format!("{number:016x}").repeat(size)),
            ("name", _) => json!(NAMES[number as usize % NAMES.len()]),
            ("phones", _) => (0..number % 4).map(|_| PHONES[self.random.index(PHONES.len())]).collect(),
            ("until", _) => self.due_time(),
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
    pub fn due_time(&mut self) -> Value {
        let left_ms = if self.random.percent(50) { self.random.between(500, 8_000) } else { 2 * NEVER_MS };
        json!(self.run.cluster.unix_ms() + left_ms)
    }

    /// Generates some fields of a note, always with a `tag`, which identifies the write. Only hot keys get large
    /// values, so that many small records follow a large one.
    pub fn fields(&mut self, table: usize, key: &str, is_put: bool) -> Effects {
        let is_hot = (0..HOT_KEYS).any(|number| note_key(number) == key);
        let described = self.model().tables[table].fields().to_vec();
        let mut fields = Effects::new();
        for field in &described {
            let name = stem(field["name"].as_str().unwrap_or_default());
            let percent = match name {
                "group" | "rank" | "name" | "phones" | "until" if is_put => 90,
                "body" | "blob" if self.has(Feature::Large) => 50 * u64::from(is_hot),
                _ if rule(name) == Rule::Counter => 35 * u64::from(self.has(Feature::Counters)),
                _ => 12,
            };
            if self.random.percent(percent) {
                let adds = !is_put && field["merge"] == "counter" && self.random.percent(70);
                let by = self.random.between(0, 12) as i64 - 3;
                fields.insert(name.to_owned(), if adds { Effect::Add(by) } else { Effect::Set(self.value(field)) });
            }
        }
        tagged(fields)
    }

    /// Writes a note, or several in a transaction.
    pub async fn write_notes(&mut self) {
        let count = if self.has(Feature::Transactions) && self.random.percent(30) { 3 } else { 1 };
        let mut operations: Vec<Operation> = Vec::new();
        for _ in 0..count {
            let (Some(table), key) = (self.table(Role::Notes), self.key()) else { return };
            let (change, condition) = match self.random.below(20) {
                0..3 if self.has(Feature::Deletes) => (Change::Delete, Condition::Exists),
                2 | 3 => (Change::Put(self.fields(table, &key, true)), Condition::Absent),
                4..6 => (Change::Put(self.fields(table, &key, true)), Condition::Exists),
                6..9 => (Change::Put(self.fields(table, &key, true)), Condition::Any),
                _ => (Change::Patch(self.fields(table, &key, false)), Condition::Exists),
            };
            if operations.iter().all(|other| (other.table, &other.key) != (table, &key)) {
                operations.push(Operation::new(table, &key, change, condition));
            }
        }
        let first = operations.first().map(|operation| (operation.table, operation.key.clone()));
        // Another client reads it at once, while other nodes may lack it.
        if let (true, Some((table, key))) = (self.write(operations).await && self.random.percent(20), first) {
            self.session = None;
            self.get_record(table, &key).await;
        }
    }

    /// Reads a record, and changes it unless somebody else has.
    pub async fn compare_and_swap(&mut self) {
        let seats = self.table(Role::Seats).filter(|_| self.random.percent(50));
        let Some(table) = seats.or_else(|| self.table(Role::Notes)) else { return };
        let key = if seats.is_some() { format!("o{}", self.seat().saturating_sub(3)) } else { self.key() };
        let Some(tag) = self.get_record(table, &key).await else { return };
        let change = Change::Patch(tagged(Effects::new()));
        self.write(vec![Operation::new(table, &key, change, Condition::Matches(tag))]).await;
    }

    /// Generates a change of the stock. Until the minimum holds, clients take no more than there was at the beginning.
    fn stock(&mut self, table: usize, item: u64, may_add: bool) -> Option<Operation> {
        let key = format!("i{item}");
        let amount = self.random.between(1, 9) as i64;
        let holds = self.model().tables[table].constraint == Constraint::Holds;
        let units = |effect| tagged(one("units", effect));
        let (change, condition) = match self.random.below(20) {
            0..2 if holds && may_add && self.has(Feature::Deletes) => (Change::Delete, Condition::Exists),
            2..5 if holds && may_add => (Change::Put(units(Effect::Set(json!(amount)))), Condition::Any),
            5..11 if may_add => (Change::Patch(units(Effect::Add(amount))), Condition::Exists),
            _ if holds || self.taken(table, &key) + amount <= UNITS => {
                (Change::Patch(units(Effect::Add(-amount))), Condition::Exists)
            }
            _ => return None,
        };
        Some(Operation::new(table, &key, change, condition))
    }

    /// Returns the sum of all requested decrements of an item.
    fn taken(&self, table: usize, key: &str) -> i64 {
        let model = self.model();
        let taken = model.tables[table].records.get(key).into_iter().flatten().map(|entry| match &entry.change {
            Change::Patch(fields) => {
                if let Some(Effect::Add(by)) = fields.get("units") {
                    -by
                } else {
                    0
                }
            }
            _ => 0,
        });
        taken.filter(|taken| *taken > 0).sum()
    }

    /// Changes the stock of one or two items.
    pub async fn change_stock(&mut self) {
        let Some(table) = self.table(Role::Stock) else { return };
        let first = self.random.below(ITEMS);
        let count = 1 + u64::from(self.random.percent(25));
        let operations = (first..first + count).filter_map(|item| self.stock(table, item % ITEMS, true)).collect();
        self.write(operations).await;
    }

    fn seat(&mut self) -> u64 {
        (self.run.now().as_millis() / SEAT_MS) as u64 + self.random.below(2)
    }

    /// Sells a seat, with or without taking stock for it.
    pub async fn sell_seat(&mut self) {
        let Some(table) = self.table(Role::Seats) else { return };
        // An order that replaced a concurrent one would free its seat.
        let is_strong = self.model().tables[table].constraint == Constraint::Holds;
        let key = match is_strong && self.random.percent(50) {
            true => format!("o{}", self.seat()),
            false => format!("x{}", self.random.next_u64()),
        };
        let row = if self.has(Feature::Queries) { ["s", "S", "Ś"][self.random.index(3)] } else { "s" };
        let order = Change::Put(tagged(one("seat", Effect::Set(json!(format!("{row}{}", self.seat()))))));
        let stock = self.table(Role::Stock).filter(|_| self.random.percent(50));
        let item = self.random.below(ITEMS);
        let taken = stock.and_then(|stock| self.stock(stock, item, false));
        self.write([Operation::new(table, &key, order, Condition::Absent)].into_iter().chain(taken).collect()).await;
    }

    /// Moves amounts between the first and the last accounts, or reads their sum, until the run is over.
    pub async fn bank(mut self, transfers: bool) {
        let Some(table) = self.table(Role::Bank) else { return };
        let accounts = self.model().tables[table].records.len() as u64;
        let pause_ms = u64::try_from(self.run.settings.pause.as_millis()).unwrap_or(0);
        self.region = 0;
        while self.pause(0, if transfers { 2 * pause_ms } else { pause_ms * accounts / 8 }).await {
            if self.random.percent(5) {
                self.switch_region();
            }
            if !transfers {
                self.audit_bank(table).await;
                continue;
            }
            let amount = self.random.between(0, 40) as i64 - 20;
            let offsets = [self.random.below(4), self.random.below(4)];
            let add = |account: u64, by| {
                let change = Change::Patch(one("balance", Effect::Add(by)));
                Operation::new(table, &format!("a{account:03}"), change, Condition::Exists)
            };
            self.write(vec![add(offsets[0], amount), add(accounts - 1 - offsets[1], -amount)]).await;
        }
    }
}

/// The balance with which each account starts.
pub const BALANCE: i64 = 100;
/// The stock with which each item starts.
pub const UNITS: i64 = 20;
