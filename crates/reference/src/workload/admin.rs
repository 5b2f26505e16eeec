//! A tenant's administrator, who changes and copies tables and erases records while the clients work.
//!
//! A table's `constraint` is added once: a minimum for stock, a unique index for seats, `strong` for notes. `pause`
//! returns false once the run is over. A request with an `Unknown` outcome may still take effect at any time.

use super::client::Client;
use super::draw::ITEMS;
use super::run::{Outcome, items, next_page};
use super::setup;
use super::write::{Condition, Operation};
use crate::model::record::{Change, Effect};
use crate::model::table::{Constraint, Role, stem};
use crate::model::{Erasure, Write};
use crate::route::Call;
use crate::{Check, Feature, Node, Route};
use serde_json::{Value, json};

/// The indexes that come and go beside those on `group` and `rank`.
const INDEXES: [[&str; 2]; 3] = [["group", "tag"], ["group", "rank"], ["rank", "tag"]];

impl Client {
    pub fn as_admin(&self, call: Call) -> Call {
        call.bearer(&self.tenant().admin)
    }

    /// Reads the description of a table at a node, which must not be older than the one that it showed before.
    pub async fn describe(&mut self, node: Node, table: usize) -> Option<Value> {
        let baseline = self.baseline(node, table, None);
        let before = self.model().tables[table].versions.get(&node).copied();
        let call = self.as_admin(self.call(Route::Table, table, ""));
        match self.run.send(node, &call).await {
            Outcome::Done(response) => {
                // A relayed request is served by any node.
                let before = before.filter(|_| !self.run.is_elastic());
                if let Some(later) = self.model().tables[table].describe(node, &response.body, before) {
                    let node = self.run.name(node);
                    let name = &response.body["name"];
                    let version = &response.body["version"];
                    self.run
                        .violation(Check::Control, &format!("{node} shows version {version} of {name} after {later}"));
                }
                return Some(response.body);
            }
            // A node that has shown the table may refuse only because the table or tenant was discarded.
            Outcome::Refused(response) if before.is_some() && !self.is_hidden(&baseline, &call, &response) => {
                self.run.unexpected(node, &call, &response);
            }
            _ => {}
        }
        None
    }

    pub async fn describe_any(&mut self) {
        let node = self.node();
        let count = self.model().tables.len();
        let table = self.random.index(count);
        self.describe(node, table).await;
    }

    /// Waits until every node of the tenant has the newest description of a table, with all its indexes.
    pub async fn await_table(&mut self, table: usize) -> Result<(), String> {
        let until = tokio::time::Instant::now() + self.run.settings.patience;
        for node in self.run.nodes(self.tenant().regions()) {
            loop {
                let view = self.describe(node, table).await.unwrap_or_default();
                let is_ready =
                    view["indexes"].as_array().is_some_and(|all| all.iter().all(|index| index["ready"] == true));
                if is_ready && view["version"] == self.model().tables[table].version() {
                    break;
                }
                if tokio::time::Instant::now() >= until {
                    let name = &self.model().tables[table].name;
                    return Err(format!("{} shows {}/{name} as {view}", self.run.name(node), self.tenant().name));
                }
                self.pause(100, 100).await;
            }
        }
        Ok(())
    }

    /// Changes tables until the run is over.
    pub async fn change_tables(mut self) {
        // No field gets the name of one that a restore has undone.
        let first = 1 + 1_000 * self.run.restores;
        for number in first.. {
            if !self.pause(100, 1_500).await {
                return;
            }
            self.switch_region();
            let Some((table, changes)) = self.generate_change(number) else { continue };
            let node = self.node();
            let is_constraint = ["strong", "add_unique_indexes"].iter().any(|of| changes.get(of).is_some());
            let is_constraint = is_constraint || self.model().tables[table].role == Role::Stock;
            // A change is made on the version that the node has, which is the newest one or is refused.
            if self
                .describe(node, table)
                .await
                .is_none_or(|view| view["version"] != self.model().tables[table].version())
            {
                continue;
            }
            // Mark the change as in flight before it is sent. The mark is reset if the change is refused.
            let before = {
                let known = &mut self.model().tables[table];
                known.constraint = if is_constraint { Constraint::Requested } else { known.constraint };
                known.retired.extend(changes["retire_fields"][0].as_str().map(|name| stem(name).to_owned()));
                let version = known.version();
                std::mem::replace(&mut known.changed_from, version)
            };
            let call = self.as_admin(self.call(Route::ChangeTable, table, "")).json(changes.clone());
            match self.run.send(node, &call).await {
                Outcome::Done(response) => {
                    let known = &mut self.model().tables[table];
                    known.view = if response.body["version"].as_u64() > Some(known.version()) {
                        response.body
                    } else {
                        known.view.take()
                    };
                    if is_constraint && response.status == 200 {
                        known.constraint = Constraint::Holds;
                    }
                }
                Outcome::Refused(_) | Outcome::Unavailable => self.model().tables[table].changed_from = before,
                Outcome::Unknown => continue,
            }
            self.use_new_field(table, &changes["add_fields"][0]).await;
            if changes.get("add_unique_indexes").is_some() {
                self.switch_region();
                self.sell_seat().await;
            }
        }
    }

    /// Patches a new field alone, right after it was added.
    async fn use_new_field(&mut self, table: usize, field: &Value) {
        let Some(name) = field["name"].as_str() else { return };
        let change = Change::Patch([(name.to_owned(), Effect::Set(self.value(field)))].into());
        let key = self.key();
        if self.model().tables[table].name_of(name).is_some() {
            self.write(vec![Operation::new(table, &key, change, Condition::Exists)]).await;
        }
    }

    fn generate_change(&mut self, number: u64) -> Option<(usize, Value)> {
        let role = [Role::Notes, Role::Notes, Role::Notes, Role::Notes, Role::Stock, Role::Seats][self.random.index(6)];
        let table = self.table(role)?;
        let roll = self.random.below(12);
        let which = self.random.index(6);
        let model = self.model();
        let known = &model.tables[table];
        let fields = self.has(Feature::Fields);
        let is_open = known.constraint != Constraint::Holds;
        let extra = known.names().find(|name| name.starts_with("extra"));
        let changes = match (role, roll) {
            (Role::Stock, _) if is_open => json!({"change_fields": [setup::units(true)]}),
            (Role::Seats, _) if is_open => json!({"add_unique_indexes": setup::unique_seats(&self.run.swarm)}),
            (Role::Stock | Role::Seats, _) => return None,
            (_, 0) if is_open && self.has(Feature::Strong) => json!({"strong": true}),
            (_, 1..4) if fields => json!({"add_fields": [{"name": format!("extra{number}"), "kind": "text"}]}),
            (_, 4) if fields => json!({"retire_fields": [extra?]}),
            (_, 5) if fields => {
                let field = ["ratio", "price", "hits"][which % 3];
                json!({"rename_fields": {known.name_of(field)?: format!("{field}_{number}")}})
            }
            (_, 6) if fields => json!({"change_fields": [{"name": "level", "kind": "text"}]}),
            (_, 7 | 8) if fields => json!({"change_fields": [{"name": "score", "kind": "int", "merge": "counter"}]}),
            _ if self.has(Feature::Indexes) => {
                let index = json!(INDEXES[which % INDEXES.len()]);
                let has_it = known.view["indexes"].as_array()?.iter().any(|known| known["fields"] == index);
                json!({if has_it { "drop_indexes" } else { "add_indexes" }: [index]})
            }
            _ => return None,
        };
        Some((table, changes))
    }

    /// Copies tables until the run is over. A copy must have its source's records as they were at one point in time.
    pub async fn copy(mut self) {
        for number in 1.. {
            if !self.has(Feature::Copies) || !self.pause(500, 3_000).await {
                return;
            }
            if self.yields_to_move() {
                continue;
            }
            let bank = self.table(Role::Bank).filter(|_| self.random.percent(70));
            let Some(table) = bank.or_else(|| self.table(Role::Notes)) else { continue };
            let name = format!("copy{number}");
            let tenant = self.tenant().name;
            let node = self.node();
            self.session = None;
            let baseline = self.baseline(node, table, Some(self.tenant().home())).applied_only().unsettled();
            self.model().tables[table].is_copied = true;
            let call = self.as_admin(self.call(Route::CopyTable, table, "")).json(json!({"name": name}));
            let Outcome::Done(_) = self.run.send(node, &call).await else { continue };
            let Some(records) = self.read_copy(&name).await else { continue };
            let is_in_place = baseline.is_in_place(&self.model());
            let baseline = if is_in_place { baseline } else { self.anywhere(baseline) };
            for record in &records {
                self.judge_record(&baseline, record["key"].as_str().unwrap_or_default(), Some(record));
            }
            self.judge_copy(&baseline, &records);
            if bank.is_some() && !self.may_be_partial(&self.model()) {
                self.judge_sum(&baseline, &records);
            }
            self.run.send(node, &self.as_admin(Route::DropTable.call(&[tenant, &name]))).await;
        }
    }

    /// Waits until a copy is there, and reads it in the home region.
    async fn read_copy(&mut self, name: &str) -> Option<Vec<Value>> {
        let tenant = self.tenant().name;
        let node = loop {
            self.pause(100, 400).await.then_some(())?;
            let node = self.node();
            if let Outcome::Done(list) = self.run.send(node, &self.as_admin(Route::Tables.call(&[tenant]))).await
                && items(&list, "tables").iter().any(|table| table["name"] == name)
            {
                break node;
            }
        };
        let call = Route::List.call(&[tenant, name]).bearer(&self.tenant().agent).query("limit", 500);
        let call = call.query("level", "home");
        let mut records = Vec::new();
        let mut token = None;
        loop {
            let Outcome::Done(page) = self.run.send(node, &call.clone().page(token.as_deref())).await else {
                return None;
            };
            records.extend_from_slice(items(&page, "records"));
            token = next_page(&page);
            if token.is_none() {
                return Some(records);
            }
        }
    }

    /// Erases records until the run is over.
    pub async fn erase(mut self) {
        while self.has(Feature::Erasures) && self.pause(500, 4_000).await {
            self.switch_region();
            self.note_erasures().await;
            let stock = self.table(Role::Stock).filter(|_| self.random.percent(15));
            let stock = stock.filter(|table| self.model().tables[*table].constraint == Constraint::Holds);
            let Some(table) = stock.or_else(|| self.table(Role::Notes)) else { continue };
            let keys = if stock.is_some() {
                vec![format!("i{}", self.random.below(ITEMS))]
            } else {
                vec![self.key(), self.key()]
            };
            let node = self.node();
            let baseline = self.baseline(node, table, None);
            let name = self.model().tables[table].name.clone();
            let call = self.as_admin(Route::Erase.call(&[self.tenant().name])).json(json!({"records": {name: keys}}));
            let (write, index) = {
                let mut model = self.model();
                let write = model.writes.len();
                let pending = Default::default();
                // The control plane stores an erasure, so it survives the loss of any one region.
                model.writes.push(Write { sent: self.run.now(), is_remote: true, ..Write::default() });
                model.erasures.push(Erasure { write, table, keys, number: None, pending, deleted: None });
                (write, model.erasures.len() - 1)
            };
            let outcome = self.run.send(node, &call).await;
            let mut model = self.model();
            match outcome {
                Outcome::Done(response) => {
                    model.writes[write].acknowledged = Some(self.run.now());
                    model.erasures[index].number = response.body["id"].as_u64();
                    model.erasures[index].pending.extend(self.run.positions(&response.body["pending_regions"]));
                    // If no region is pending, and none was lost meanwhile, every region must show the erasure.
                    let is_certain = baseline.is_lossless(&model) && baseline.is_in_place(&model);
                    if model.erasures[index].pending.is_empty() && is_certain {
                        self.tenant()
                            .regions()
                            .iter()
                            .for_each(|region| model.apply(*region, &[write].into_iter().collect()));
                    }
                }
                Outcome::Refused(_) | Outcome::Unavailable => model.writes[write].is_refused = true,
                Outcome::Unknown => {}
            }
        }
    }

    /// Records which erasures all regions have carried out. Returns whether all erasures have ended.
    pub async fn note_erasures(&mut self) -> bool {
        let node = self.node();
        let Outcome::Done(list) = self.run.send(node, &self.as_admin(Route::Erasures.call(&[]))).await else {
            return false;
        };
        let mut model = self.model();
        let mut has_ended = true;
        for erasure in model.erasures.iter_mut().filter(|erasure| erasure.number.is_some()) {
            let listed = items(&list, "erasures").iter().find(|one| one["id"].as_u64() == erasure.number);
            if listed.is_some_and(|listed| listed["deleted"] == true) {
                erasure.deleted.get_or_insert(self.run.now());
            }
            has_ended &= listed.is_some();
        }
        has_ended && items(&list, "erasures").iter().all(|listed| !listed["ended_ms"].is_null())
    }
}
