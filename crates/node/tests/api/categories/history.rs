//! A seeded history of tables in two regions. Its administrator classifies each field once, and corrects nothing.

use crate::fixture::{Client, wait_until};
use crate::globex::{expect_ok, send};
use crate::noninterference::store::Random;
use crate::transfers::put_attested_entry;
use identity::{Grant, Role};
use model::{Field, FieldKind, Table, TableId};
use serde_json::Value::Null;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use transport::{MemoryNetwork, PathQuality};

pub const ACME: &str = "/v1/tenants/acme";
/// The prefix of every value of a hidden field.
pub const MARKER: &str = "marker-of-a-card";
/// The names are few, so that they are often used again.
const TABLES: [&str; 3] = ["calls", "old", "new"];
const FIELDS: [&str; 4] = ["a", "b", "c", "d"];

pub struct TableHistory {
    /// The clients of alice, whose purpose may use everything.
    pub regions: [Client; 2],
    pub random: Random,
    /// The changes of tables and categories, for the message of a failure.
    pub steps: Vec<String>,
    /// The position in each table's feed before its first write.
    pub feed_positions: BTreeMap<TableId, String>,
    network: MemoryNetwork,
    /// Every state that a table has had, with its time.
    backups: Vec<(Table, u64)>,
}

pub fn acme_tables(client: &Client) -> Vec<Table> {
    client.node.control().tenant("acme").unwrap().tables.clone()
}

pub fn is_hidden(field: &Field) -> bool {
    field.kind == FieldKind::Text
}

impl TableHistory {
    /// Starts a tenant whose agreement hides `payment` from bob, the auditor ivy, the recipient and the platform.
    pub async fn start(seed: u64) -> Self {
        let network = MemoryNetwork::new(seed);
        let mut random = Random(seed);
        let regions = Client::start_regions(&network, ["eu", "us"]).await;
        let alice = &regions[0];
        for (auditor, tenant) in [("ivy", "acme"), ("ida", "acme"), ("aud", "platform")] {
            alice.add_user(auditor, tenant, Grant::unrestricted(Role::Auditor)).await;
        }
        for (login, purpose) in [("alice", "billing"), ("ida", "billing"), ("bob", "support"), ("ivy", "support")] {
            put_attested_entry(alice, "acme", ("application", login), &format!("purpose={purpose}")).await;
        }
        put_attested_entry(alice, "acme", ("nda", "n"), "categories=traffic").await;
        put_attested_entry(
            alice,
            "acme",
            ("recipient", "printer"),
            "country=DE purpose=billing nda=n categories=traffic",
        )
        .await;
        let terms = "purposes=billing,support,security categories=traffic,payment regions=eu,us recipients=printer \
                     limits=support:traffic;security:traffic";
        put_attested_entry(alice, "acme", ("agreement", "dpa"), terms).await;
        let [delay, jitter] = [20, 40].map(|ms| Duration::from_millis(random.below(ms)));
        network.set_conditions(move |_, _| PathQuality { delay, jitter, loss_ppm: 0 });
        let (steps, feed_positions, backups) = Default::default();
        let mut history = Self { regions, random, steps, feed_positions, network, backups };
        history.alter_table("calls", json!({"history_days": 1, "add_indexes": [["b"]]})).await;
        history.classify("calls", |_| true).await;
        history.write_records().await;
        history
    }

    /// Changes a table and writes records. Sometimes the regions are cut off from each other before both know the
    /// change.
    pub async fn step(&mut self) {
        self.heal().await;
        let now_ms = self.regions[0].node.now_ms();
        self.backups.extend(acme_tables(&self.regions[0]).into_iter().map(|table| (table, now_ms)));
        self.regions.rotate_left(self.random.below(2) as usize);
        while Box::pin(self.try_change()).await.is_none() {}
        if self.random.below(4) == 0 {
            let [first, second] = self.regions.each_ref().map(|client| client.node.local.id);
            self.network.partition(&[first], &[second]);
            self.steps.push("the regions are cut apart".into());
        }
        self.write_records().await;
    }

    /// Connects the regions, and waits until both know all tables and categories.
    pub async fn heal(&self) {
        self.network.heal_all();
        for client in &self.regions {
            wait_until(async || client.node.confirmed_now_ms().await).await;
        }
    }

    /// Returns a generator for draws whose number depends on timing, so that a seed always makes the same changes.
    pub fn fork_random(&mut self) -> Random {
        Random(self.random.below(u64::MAX))
    }

    pub fn pick<T>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let mut items = Vec::from_iter(items);
        (!items.is_empty()).then(|| items.swap_remove(self.random.below(items.len() as u64) as usize))
    }

    /// Draws a change, and makes it if it is possible.
    async fn try_change(&mut self) -> Option<()> {
        let live = acme_tables(&self.regions[0]);
        let free_name = self.pick(TABLES.into_iter().filter(|name| live.iter().all(|table| table.name != *name)));
        let table = self.pick(&live);
        let other = self.pick(&live);
        match self.random.below(16) {
            0 => self.create_table(free_name?).await,
            1 | 2 => self.copy_table(&table?.name, free_name?).await,
            3 | 4 => self.restore_backup(free_name?).await?,
            5 => self.send_change(format!("DELETE {ACME}/tables/{}", table?.name), Null).await,
            6 | 7 => self.restore_dropped(free_name?).await?,
            8..=10 if table != other => self.alter_table(&table?.name, json!({"swap_with": other?.name})).await,
            _ => self.change_fields(table?).await?,
        }
        Some(())
    }

    async fn change_fields(&mut self, table: &Table) -> Option<()> {
        let name = &table.name;
        let from = &self.pick(&table.fields)?.name;
        let to = self.random.pick(&FIELDS);
        match (self.random.below(3), table.field(to)) {
            (0, None) => self.alter_table(name, json!({"rename_fields": {from: to}})).await,
            (0, Some(_)) if from != to => self.alter_table(name, json!({"rename_fields": {from: to, to: from}})).await,
            (1, None) => {
                let field = json!({"name": to, "kind": self.random.pick(&["text", "int"])});
                self.alter_table(name, json!({"add_fields": [field]})).await;
                self.classify(name, |field| field.name == to).await;
            }
            (2, Some(_)) if table.fields.len() > 1 => {
                let view = expect_ok(&self.regions[0].get(&format!("{ACME}/tables/{name}")).await);
                let indexes = view["indexes"].as_array().into_iter().flatten().map(|index| &index["fields"]);
                let indexes: Vec<_> = indexes.filter(|fields| fields[0] == to).collect();
                self.alter_table(name, json!({"drop_indexes": indexes, "retire_fields": [to]})).await;
                if self.random.below(2) == 0 {
                    self.classify(name, |_| false).await;
                }
            }
            _ => return None,
        }
        Some(())
    }

    async fn create_table(&mut self, name: &str) {
        let field = |name| json!({"name": name, "kind": self.random.pick(&["text", "int"])});
        let body = json!({"name": name, "fields": FIELDS.map(field)[..2], "history_days": 1});
        self.send_change(format!("POST {ACME}/tables"), body).await;
        self.classify(name, |_| true).await;
    }

    async fn copy_table(&mut self, from: &str, name: &str) {
        self.send_change(format!("POST {ACME}/tables/{from}/copy"), json!({"name": name})).await;
        wait_until(async || self.table(name)).await;
    }

    /// Creates a table as `holdfast restore table` does, which then fills it by ordinary writes.
    async fn restore_backup(&mut self, name: &str) -> Option<()> {
        let (past_table, backup_ms) = self.pick(self.backups.clone())?;
        let fields: Vec<_> =
            past_table.fields.iter().map(|field| json!({"name": field.name, "kind": field.kind})).collect();
        let source = json!({"table": past_table.id.get(), "moment_ms": backup_ms});
        let body = json!({"name": name, "fields": fields, "history_days": 1, "restored_from": source});
        self.send_change(format!("POST {ACME}/tables"), body).await;
        // A name that has stood for both categories is unclassified. Only then does the administrator step in.
        let past_fields =
            self.backups.iter().filter(|(table, _)| table.id == past_table.id).flat_map(|(table, _)| &table.fields);
        let differs =
            |field: &&Field| past_table.field(&field.name).is_some_and(|namesake| namesake.kind != field.kind);
        let ambiguous: BTreeSet<String> = past_fields.filter(differs).map(|field| field.name.clone()).collect();
        let entry = self.categories(name).await;
        let is_unclassified =
            |name: &str| entry.get(name).or(entry.get("*")).is_none_or(|category| category == "unclassified");
        if !ambiguous.is_empty() {
            self.classify(name, |field| ambiguous.contains(&field.name) && is_unclassified(&field.name)).await;
        }
        Some(())
    }

    async fn restore_dropped(&mut self, name: &str) -> Option<()> {
        let control = self.regions[0].node.control();
        let dropped = control.dropped_tables(control.tenant("acme")?.id);
        let (_, dropped_ms) = self.pick(dropped.filter(|(table, _)| table.name == name))?;
        self.send_change(format!("POST {ACME}/tables/{name}/restore?dropped_ms={dropped_ms}"), Null).await;
        Some(())
    }

    /// Edits a table's categories: classifies the chosen fields, and removes the entries of fields that the table no
    /// longer has.
    async fn classify(&mut self, name: &str, is_chosen: impl Fn(&Field) -> bool) {
        let table = self.table(name).unwrap();
        let mut entry = self.categories(name).await;
        entry.retain(|name, _| name == "*" || table.field(name).is_some());
        if table.fields.iter().all(&is_chosen) {
            let default_category = self.random.pick(&[Some("traffic"), Some("traffic"), Some("payment"), None]);
            entry = default_category.map(|category| ("*".to_owned(), json!(category))).into_iter().collect();
        }
        for field in table.fields.iter().filter(|field| is_chosen(field)) {
            let category = json!(if is_hidden(field) { "payment" } else { "traffic" });
            entry.remove(&field.name);
            if entry.get("*") != Some(&category) {
                entry.insert(field.name.clone(), category);
            }
        }
        self.send_change(format!("PUT /v1/registers/categories/{name}"), json!({"title": "t", "fields": entry})).await;
        // A node that knows a new field but not yet this entry gives the field the default category `*`, so wait for
        // all nodes.
        self.heal().await;
    }

    async fn categories(&self, table: &str) -> Map<String, Value> {
        let entry = self.regions[0].get(&format!("/v1/registers/categories/{table}")).await.json();
        entry["fields"].as_object().filter(|_| entry["closed_ms"].is_null()).cloned().unwrap_or_default()
    }

    fn table(&self, name: &str) -> Option<Table> {
        acme_tables(&self.regions[0]).into_iter().find(|table| table.name == name)
    }

    async fn alter_table(&mut self, table: &str, changes: Value) {
        self.send_change(format!("PATCH {ACME}/tables/{table}"), changes).await;
    }

    async fn send_change(&mut self, request: String, body: Value) {
        self.steps.push(format!("{request} {body}"));
        let response = send(&self.regions[0], &request, &body).await;
        assert!(response.status.is_success(), "{}\n  {}", response.text(), self.steps.join("\n  "));
    }

    /// Writes to each table in both regions at once, which leaves conflicts. A region that is behind may refuse.
    async fn write_records(&mut self) {
        let mut random = self.fork_random();
        for alice in self.regions.clone() {
            for table in acme_tables(&alice) {
                let path = format!("{ACME}/tables/{}", table.name);
                if !self.feed_positions.contains_key(&table.id) {
                    let feed = alice.get(&format!("{path}/changes?wait=0")).await;
                    let position = feed.status.is_success().then(|| feed.header("holdfast-session").to_owned());
                    self.feed_positions.extend(position.map(|position| (table.id, position)));
                }
                let number = random.below(1_000);
                let value = |field| if is_hidden(field) { json!(format!("{MARKER}-{number}")) } else { json!(number) };
                let fields: Value = table.fields.iter().map(|field| (&field.name, value(field))).collect();
                let put =
                    |key| json!({"op": "put", "table": table.name, "key": key, "fields": fields, "overwrite": true});
                let record = format!("{path}/records/l");
                let if_exists = [("if-match", "*")];
                match random.below(8) {
                    0 => alice.send("DELETE", &record, &if_exists, "").await,
                    1 => alice.send_json("PUT", &record, &if_exists, json!({"fields": fields})).await,
                    2 => alice.send_json("PATCH", &record, &if_exists, json!({"set": fields})).await,
                    3 => alice.post(&format!("{path}/records"), json!({"fields": fields})).await,
                    _ => alice.post(&format!("{ACME}/transactions"), json!({"operations": [put("k"), put("l")]})).await,
                };
            }
        }
    }
}
