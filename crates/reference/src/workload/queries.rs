//! Reads other than lists that use one snapshot: lookups, exports, SQL queries, and dry runs of a table change.

use super::client::{Baseline, Client};
use super::draw::{BALANCE, note_key};
use super::pages::{Query, key_of};
use super::run::{Outcome, items, next_page};
use crate::model::filter::Filter;
use crate::model::table::Role;
use crate::{Check, Feature, Node, Route};
use serde_json::{Value, json};
use std::collections::BTreeSet;

impl Client {
    /// Sends the requests of the seeds from [`crate::QUERIES_FROM`] on, until the run is over.
    pub async fn serve_calls(mut self) {
        let pause_ms = u64::try_from(self.run.settings.pause.as_millis()).unwrap_or(0);
        while self.pause(0, 2 * pause_ms).await {
            if self.random.percent(12) {
                self.switch_region();
            }
            let bank = self.table(Role::Bank).filter(|_| self.random.percent(25));
            let (node, Some(table)) = (self.node(), bank.or_else(|| self.table(Role::Notes))) else { continue };
            match self.random.below(100) {
                0..20 if self.has(Feature::Conditions) => self.write_if().await,
                20..30 if self.has(Feature::Conditions) => self.create_or_increment().await,
                30..38 if self.has(Feature::Conditions) => self.open_ticket().await,
                38..40 if self.has(Feature::Conditions) => _ = self.read_tickets(node).await,
                40..55 if self.has(Feature::DueTimes) => self.extend().await,
                55..67 => self.scan().await,
                67..72 => self.count().await,
                72..84 => self.look_up(node, table).await,
                84..88 => self.export(node, table).await,
                88..92 if bank.is_none() => _ = self.dry_run(node, table).await,
                92..94 if self.has(Feature::Sql) => {
                    let is_through_port = self.has(Feature::Port) && self.random.percent(50);
                    self.report(node, table, is_through_port).await;
                }
                _ => {}
            }
        }
    }

    fn is_bank(&self, table: usize) -> bool {
        self.model().tables[table].role == Role::Bank
    }

    /// Reads all accounts, or some notes, by their keys.
    async fn look_up(&mut self, node: Node, table: usize) {
        let mut keys: Vec<String> = match self.is_bank(table) {
            true => self.model().tables[table].records.keys().cloned().collect(),
            false => BTreeSet::from([self.key(), self.key(), self.key(), note_key(99)]).into_iter().collect(),
        };
        let first = self.random.index(keys.len());
        keys.rotate_left(first);
        let level = self.level();
        let call = self.call(Route::Lookup, table, "").json(json!({"keys": keys}));
        let Some((baseline, response)) = self.read(node, table, Some(level), call.clone()).await else { return };
        if response.status != 200 {
            return self.run.unexpected(node, &call, &response);
        }
        let records = items(&response, "records");
        let missing = items(&response, "missing");
        let mut found = records.iter().peekable();
        let mut absent = missing.iter();
        for key in &keys {
            let record = found.next_if(|record| key_of(record) == key);
            if record.is_none() && absent.next().is_none_or(|next| next != key) {
                return self.violation(Check::Pages, &baseline, key, "missing or out of order in a lookup");
            }
            self.judge_record(&baseline, key, record);
        }
        if self.is_bank(table) && !self.may_be_partial(&self.model()) {
            self.judge_sum(&baseline, records);
        }
    }

    /// Exports a table in small pages, between which its records change.
    // Invariant (clients): All pages of an export are from one snapshot.
    async fn export(&mut self, node: Node, table: usize) {
        let is_bank = self.is_bank(table);
        let count = self.model().tables[table].records.len() as u64;
        let query =
            if is_bank || self.random.percent(30) { Query::Prefix("") } else { Query::Search(self.filter(), "") };
        let call = query.of(self.call(Route::Export, table, "")).query("limit", 1 + count / 5);
        let Some((baseline, mut page)) = self.read(node, table, None, call.clone()).await else { return };
        if page.status != 200 {
            return self.run.unexpected(node, &call, &page);
        }
        let later = self.model().writes.len();
        let mut records = items(&page, "records").to_vec();
        // Later pages are sent without the session: they read the first page's snapshot, whatever the region has by
        // now.
        let call = call.bearer(&self.tenant().agent);
        while let Some(token) = next_page(&page) {
            self.pause(0, 300).await;
            // A restart, an erasure or a change of the table ends an export.
            let Outcome::Done(next) = self.run.send(node, &call.clone().page(Some(&token))).await else { return };
            page = next;
            records.extend_from_slice(items(&page, "records"));
        }
        for record in &records {
            let write = self.model().writer_of(table, key_of(record), &record["fields"]["tag"]);
            if write.is_some_and(|write| write >= later) {
                self.violation(Check::Atomicity, &baseline, key_of(record), "written after the export started");
            }
            self.judge_record(&baseline, key_of(record), Some(record));
        }
        self.judge_list(&baseline, query, &records, true);
        if is_bank && !self.may_be_partial(&self.model()) {
            self.judge_sum(&baseline, &records);
        }
    }

    /// Sums up the bank, or selects notes, in SQL. Returns whether the query had a result.
    pub async fn report(&mut self, node: Node, table: usize, is_through_port: bool) -> bool {
        let is_bank = self.is_bank(table);
        let least = self.rank();
        let name = self.model().tables[table].name.clone();
        let (filter, condition) = match self.random.percent(50) {
            true => (Filter::Rank(least), format!("\"rank\" >= {least}")),
            false => (Filter::Groups(&["Basel"]), "\"group\" = 'Basel'".to_owned()),
        };
        let sql = match is_bank {
            true => format!("SELECT count(*), sum(balance) FROM {name}"),
            false => format!("SELECT \"key\" FROM {name} WHERE {condition}"),
        };
        let call = Route::Sql.call(&[self.tenant().name]).json(json!({"sql": sql}));
        let call = if is_through_port { call.header(crate::THROUGH_PORT, self.tenant().name) } else { call };
        let read = self.read(node, table, None, call).await;
        // A table that the node does not have is an error of the query.
        let Some((baseline, response)) = read.filter(|(_, response)| response.status == 200) else { return false };
        let rows = items(&response, "rows");
        let count = self.model().tables[table].records.len() as i64;
        if !is_bank {
            let keys: Vec<&str> = rows.iter().filter_map(|row| row[0].as_str()).collect();
            self.judge_keys(Check::Pages, &baseline, filter, &keys, "a query in SQL");
        } else if rows != [json!([count, count * BALANCE])] && !self.may_be_partial(&self.model()) {
            let why = format!("{} sums {count} accounts up as {}", self.run.name(node), Value::from(rows));
            self.run.violation(Check::Atomicity, &why);
        }
        true
    }

    fn rank(&mut self) -> i64 {
        self.random.below(100) as i64
    }

    /// Dry-runs a maximum for `rank`, and checks the records that violate it. Returns whether the node has examined
    /// them.
    pub async fn dry_run(&mut self, node: Node, table: usize) -> bool {
        // The route takes no session.
        self.session = None;
        let most = self.rank();
        let baseline = self.baseline(node, table, Some(node.region));
        let changes = json!({"change_fields": [{"name": "rank", "kind": "int", "maximum": most}]});
        let call = self.as_admin(self.call(Route::ChangeTable, table, "")).query("dry_run", true).json(changes);
        let Outcome::Done(response) = self.run.send(node, &call).await else { return false };
        let check = &response.body["check"];
        // A node without the tenant's records leaves all fields unchecked.
        let is_checked = check["complete"] == true && check["unchecked"] == json!([]);
        if is_checked {
            let keys: Vec<&str> = check["obstacles"].as_array().into_iter().flatten().map(key_of).collect();
            self.judge_keys(Check::Pages, &baseline, Filter::Rank(most + 1), &keys, "a dry run's obstacles");
        }
        is_checked
    }

    /// Checks that `source` has the key of each record that must match once, and none of one that cannot.
    pub fn judge_keys(&self, check: Check, baseline: &Baseline, filter: Filter, keys: &[&str], source: &str) {
        let model = self.model();
        let known = model.tables[baseline.table].records.keys().map(String::as_str);
        let all: BTreeSet<&str> = known.chain(keys.iter().copied()).filter(|_| baseline.can_judge(&model)).collect();
        let wrong = all.into_iter().find_map(|key| {
            let (must, may) = filter.judge(&model.history(baseline.table, key, &baseline.seen, self.run.now()));
            let count = keys.iter().filter(|one| **one == key).count();
            (count < usize::from(must) || count > usize::from(may)).then(|| (key.to_owned(), count))
        });
        drop(model);
        if let Some((key, count)) = wrong {
            self.violation(check, baseline, &key, &format!("occurs {count} times in {source} for {filter}"));
        }
    }
}
