//! A tenant's administrator, who changes and copies tables and erases records while the clients work.
//!
//! A table's `constraint` is added once: a minimum for stock, a unique index for seats, `strong` for notes. `pause`
//! returns false once the run is over. A request with an `Unknown` outcome may still take effect at any time.

use super::client::Client;
use super::generate::ITEM_COUNT;
use super::run::{RequestOutcome, items, next_page_token};
use super::setup;
use super::write::{Precondition, WriteOperation};
use crate::model::record::{FieldEffect, RecordChange};
use crate::model::table::{ConstraintState, TableRole, field_stem};
use crate::model::{Erasure, Write};
use crate::route::ApiCall;
use crate::{Check, Feature, Node, Route};
use serde_json::{Value, json};

/// The indexes that come and go beside those on `group` and `rank`.
const INDEXES: [[&str; 2]; 3] = [["group", "tag"], ["group", "rank"], ["rank", "tag"]];

impl Client {
    pub fn as_admin(&self, call: ApiCall) -> ApiCall {
        call.bearer(&self.tenant().admin_token)
    }

    /// Reads the description of a table at a node, which must not be older than the one that it showed before.
    pub async fn describe_table(&mut self, node: Node, table: usize) -> Option<Value> {
        let baseline = self.take_baseline(node, table, None);
        let previous_version = self.model().tables[table].node_versions.get(&node).copied();
        let call = self.as_admin(self.table_call(Route::Table, table, ""));
        match self.run.send(node, &call).await {
            RequestOutcome::Done(response) => {
                // A relayed request is served by any node.
                let previous_version = previous_version.filter(|_| !self.run.changes_topology());
                if let Some(newer_version) =
                    self.model().tables[table].observe_view(node, &response.body, previous_version)
                {
                    let node = self.run.node_name(node);
                    let name = &response.body["name"];
                    let version = &response.body["version"];
                    self.run.report_violation(
                        Check::Control,
                        &format!("{node} shows version {version} of {name} after {newer_version}"),
                    );
                }
                return Some(response.body);
            }
            // A node that has shown the table may refuse only because the table or tenant was discarded.
            RequestOutcome::Refused(response)
                if previous_version.is_some() && !self.check_discard_refusal(&baseline, &call, &response) =>
            {
                self.run.report_unexpected(node, &call, &response);
            }
            _ => {}
        }
        None
    }

    pub async fn describe_random_table(&mut self) {
        let node = self.random_node();
        let count = self.model().tables.len();
        let table = self.random.index(count);
        self.describe_table(node, table).await;
    }

    /// Waits until every node of the tenant has the newest description of a table, with all its indexes.
    pub async fn wait_for_table(&mut self, table: usize) -> Result<(), String> {
        let deadline = tokio::time::Instant::now() + self.run.settings.timeout;
        for node in self.run.nodes(self.tenant().regions()) {
            loop {
                let view = self.describe_table(node, table).await.unwrap_or_default();
                let is_ready = view["indexes"]
                    .as_array()
                    .is_some_and(|indexes| indexes.iter().all(|index| index["ready"] == true));
                if is_ready && view["version"] == self.model().tables[table].version() {
                    break;
                }
                if tokio::time::Instant::now() >= deadline {
                    let name = &self.model().tables[table].name;
                    return Err(format!("{} shows {}/{name} as {view}", self.run.node_name(node), self.tenant().name));
                }
                self.pause(100, 100).await;
            }
        }
        Ok(())
    }

    /// Changes tables until the run is over.
    pub async fn change_tables(mut self) {
        // No field gets the name of one that a restore has undone.
        let first = 1 + 1_000 * self.run.restore_count;
        for number in first.. {
            if !self.pause(100, 1_500).await {
                return;
            }
            self.switch_region();
            let Some((table, changes)) = self.generate_change(number) else { continue };
            let node = self.random_node();
            let is_constraint = ["strong", "add_unique_indexes"].iter().any(|member| changes.get(member).is_some());
            let is_constraint = is_constraint || self.model().tables[table].role == TableRole::Stock;
            // A change is based on the node's version of the table, and is refused unless that is the newest version.
            if self
                .describe_table(node, table)
                .await
                .is_none_or(|view| view["version"] != self.model().tables[table].version())
            {
                continue;
            }
            // Mark the change as in flight before it is sent. The mark is reset if the change is refused.
            let previous_base = {
                let table_model = &mut self.model().tables[table];
                table_model.constraint =
                    if is_constraint { ConstraintState::Requested } else { table_model.constraint };
                table_model
                    .retired_fields
                    .extend(changes["retire_fields"][0].as_str().map(|name| field_stem(name).to_owned()));
                let version = table_model.version();
                std::mem::replace(&mut table_model.last_change_base, version)
            };
            let call = self.as_admin(self.table_call(Route::ChangeTable, table, "")).json(changes.clone());
            match self.run.send(node, &call).await {
                RequestOutcome::Done(response) => {
                    let table_model = &mut self.model().tables[table];
                    table_model.view = if response.body["version"].as_u64() > Some(table_model.version()) {
                        response.body
                    } else {
                        table_model.view.take()
                    };
                    if is_constraint && response.status == 200 {
                        table_model.constraint = ConstraintState::Enforced;
                    }
                }
                RequestOutcome::Refused(_) | RequestOutcome::Unavailable => {
                    self.model().tables[table].last_change_base = previous_base
                }
                RequestOutcome::Unknown => continue,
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
        let change = RecordChange::Patch([(name.to_owned(), FieldEffect::Set(self.random_value(field)))].into());
        let key = self.random_key();
        if self.model().tables[table].current_field_name(name).is_some() {
            self.write(vec![WriteOperation::new(table, &key, change, Precondition::Exists)]).await;
        }
    }

    fn generate_change(&mut self, number: u64) -> Option<(usize, Value)> {
        let role = [
            TableRole::Notes,
            TableRole::Notes,
            TableRole::Notes,
            TableRole::Notes,
            TableRole::Stock,
            TableRole::Seats,
        ][self.random.index(6)];
        let table = self.random_table(role)?;
        let roll = self.random.below(12);
        let choice = self.random.index(6);
        let model = self.model();
        let table_model = &model.tables[table];
        let changes_fields = self.has_feature(Feature::FieldChanges);
        let is_unconstrained = table_model.constraint != ConstraintState::Enforced;
        let extra_field = table_model.field_names().find(|name| name.starts_with("extra"));
        let changes = match (role, roll) {
            (TableRole::Stock, _) if is_unconstrained => json!({"change_fields": [setup::units_field(true)]}),
            (TableRole::Seats, _) if is_unconstrained => {
                json!({"add_unique_indexes": setup::unique_seat_indexes(&self.run.swarm)})
            }
            (TableRole::Stock | TableRole::Seats, _) => return None,
            (_, 0) if is_unconstrained && self.has_feature(Feature::StrongTables) => json!({"strong": true}),
            (_, 1..4) if changes_fields => json!({"add_fields": [{"name": format!("extra{number}"), "kind": "text"}]}),
            (_, 4) if changes_fields => json!({"retire_fields": [extra_field?]}),
            (_, 5) if changes_fields => {
                let field = ["ratio", "price", "hits"][choice % 3];
                json!({"rename_fields": {table_model.current_field_name(field)?: format!("{field}_{number}")}})
            }
            (_, 6) if changes_fields => json!({"change_fields": [{"name": "level", "kind": "text"}]}),
            (_, 7 | 8) if changes_fields => {
                json!({"change_fields": [{"name": "score", "kind": "int", "merge": "counter"}]})
            }
            _ if self.has_feature(Feature::Indexes) => {
                let index = json!(INDEXES[choice % INDEXES.len()]);
                let has_index =
                    table_model.view["indexes"].as_array()?.iter().any(|table_model| table_model["fields"] == index);
                json!({if has_index { "drop_indexes" } else { "add_indexes" }: [index]})
            }
            _ => return None,
        };
        Some((table, changes))
    }

    /// Copies tables until the run is over. A copy must have its source's records as they were at one point in time.
    pub async fn copy_tables(mut self) {
        for number in 1.. {
            if !self.has_feature(Feature::TableCopies) || !self.pause(500, 3_000).await {
                return;
            }
            if self.should_skip_during_move() {
                continue;
            }
            let bank = self.random_table(TableRole::Bank).filter(|_| self.random.chance(70));
            let Some(table) = bank.or_else(|| self.random_table(TableRole::Notes)) else { continue };
            let name = format!("copy{number}");
            let tenant = self.tenant().name;
            let node = self.random_node();
            self.session = None;
            let baseline = self.take_baseline(node, table, Some(self.tenant().home())).applied_only().for_copy();
            self.model().tables[table].is_copied = true;
            let call = self.as_admin(self.table_call(Route::CopyTable, table, "")).json(json!({"name": name}));
            let RequestOutcome::Done(_) = self.run.send(node, &call).await else { continue };
            let Some(records) = self.read_copy(&name).await else { continue };
            let has_no_move = baseline.has_no_move(&self.model());
            let baseline = if has_no_move { baseline } else { self.session_baseline(baseline) };
            for record in &records {
                self.check_record(&baseline, record["key"].as_str().unwrap_or_default(), Some(record));
            }
            self.check_copy(&baseline, &records);
            if bank.is_some() && !self.may_be_partial(&self.model()) {
                self.check_bank_total(&baseline, &records);
            }
            self.run.send(node, &self.as_admin(Route::DropTable.call(&[tenant, &name]))).await;
        }
    }

    /// Waits until a copy is there, and reads it in the home region.
    async fn read_copy(&mut self, name: &str) -> Option<Vec<Value>> {
        let tenant = self.tenant().name;
        let node = loop {
            self.pause(100, 400).await.then_some(())?;
            let node = self.random_node();
            if let RequestOutcome::Done(list) = self.run.send(node, &self.as_admin(Route::Tables.call(&[tenant]))).await
                && items(&list, "tables").iter().any(|table| table["name"] == name)
            {
                break node;
            }
        };
        let call = Route::List.call(&[tenant, name]).bearer(&self.tenant().agent_token).query("limit", 500);
        let call = call.query("level", "home");
        let mut records = Vec::new();
        let mut token = None;
        loop {
            let RequestOutcome::Done(page) = self.run.send(node, &call.clone().page(token.as_deref())).await else {
                return None;
            };
            records.extend_from_slice(items(&page, "records"));
            token = next_page_token(&page);
            if token.is_none() {
                return Some(records);
            }
        }
    }

    /// Erases records until the run is over.
    pub async fn erase_records(mut self) {
        while self.has_feature(Feature::Erasures) && self.pause(500, 4_000).await {
            self.switch_region();
            self.poll_erasures().await;
            let stock = self.random_table(TableRole::Stock).filter(|_| self.random.chance(15));
            let stock = stock.filter(|table| self.model().tables[*table].constraint == ConstraintState::Enforced);
            let Some(table) = stock.or_else(|| self.random_table(TableRole::Notes)) else { continue };
            let keys = if stock.is_some() {
                vec![format!("i{}", self.random.below(ITEM_COUNT))]
            } else {
                vec![self.random_key(), self.random_key()]
            };
            let node = self.random_node();
            let baseline = self.take_baseline(node, table, None);
            let name = self.model().tables[table].name.clone();
            let call = self.as_admin(Route::Erase.call(&[self.tenant().name])).json(json!({"records": {name: keys}}));
            let (write, index) = {
                let mut model = self.model();
                let write = model.writes.len();
                let pending_regions = Default::default();
                // The control plane stores an erasure, so it survives the loss of any one region.
                model.writes.push(Write { sent_at: self.run.now(), is_remote: true, ..Write::default() });
                model.erasures.push(Erasure { write, table, keys, number: None, pending_regions, deleted_at: None });
                (write, model.erasures.len() - 1)
            };
            let outcome = self.run.send(node, &call).await;
            let mut model = self.model();
            match outcome {
                RequestOutcome::Done(response) => {
                    model.writes[write].acknowledged_at = Some(self.run.now());
                    model.erasures[index].number = response.body["id"].as_u64();
                    model.erasures[index]
                        .pending_regions
                        .extend(self.run.region_indexes(&response.body["pending_regions"]));
                    // If no region is pending, and none was lost meanwhile, every region must show the erasure.
                    let is_certain = baseline.has_no_loss(&model) && baseline.has_no_move(&model);
                    if model.erasures[index].pending_regions.is_empty() && is_certain {
                        self.tenant()
                            .regions()
                            .iter()
                            .for_each(|region| model.mark_applied(*region, &[write].into_iter().collect()));
                    }
                }
                RequestOutcome::Refused(_) | RequestOutcome::Unavailable => model.writes[write].is_refused = true,
                RequestOutcome::Unknown => {}
            }
        }
    }

    /// Records which erasures all regions have carried out. Returns whether all erasures have ended.
    pub async fn poll_erasures(&mut self) -> bool {
        let node = self.random_node();
        let RequestOutcome::Done(list) = self.run.send(node, &self.as_admin(Route::Erasures.call(&[]))).await else {
            return false;
        };
        let mut model = self.model();
        let mut all_ended = true;
        for erasure in model.erasures.iter_mut().filter(|erasure| erasure.number.is_some()) {
            let listed = items(&list, "erasures").iter().find(|entry| entry["id"].as_u64() == erasure.number);
            if listed.is_some_and(|listed| listed["deleted"] == true) {
                erasure.deleted_at.get_or_insert(self.run.now());
            }
            all_ended &= listed.is_some();
        }
        all_ended && items(&list, "erasures").iter().all(|listed| !listed["ended_ms"].is_null())
    }
}
