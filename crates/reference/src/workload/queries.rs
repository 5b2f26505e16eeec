//! Reads other than lists that use one snapshot: lookups, exports, SQL queries, and dry runs of a table change.

use super::client::{Baseline, Client};
use super::generate::{INITIAL_BALANCE, note_key};
use super::pages::{ListQuery, record_key};
use super::run::{RequestOutcome, items, next_page_token};
use crate::model::filter::Filter;
use crate::model::table::TableRole;
use crate::{Check, Feature, Node, Route};
use serde_json::{Value, json};
use std::collections::BTreeSet;

impl Client {
    /// Sends the requests of the seeds from [`crate::FIRST_QUERIES_SEED`] on, until the run is over.
    pub async fn run_queries(mut self) {
        let pause_ms = u64::try_from(self.run.settings.mean_pause.as_millis()).unwrap_or(0);
        while self.pause(0, 2 * pause_ms).await {
            if self.random.chance(12) {
                self.switch_region();
            }
            let bank = self.random_table(TableRole::Bank).filter(|_| self.random.chance(25));
            let (node, Some(table)) = (self.random_node(), bank.or_else(|| self.random_table(TableRole::Notes))) else {
                continue;
            };
            match self.random.below(100) {
                0..20 if self.has_feature(Feature::Conditions) => self.write_if().await,
                20..30 if self.has_feature(Feature::Conditions) => self.create_or_increment().await,
                30..38 if self.has_feature(Feature::Conditions) => self.open_ticket().await,
                38..40 if self.has_feature(Feature::Conditions) => _ = self.read_tickets(node).await,
                40..55 if self.has_feature(Feature::ExpiryFields) => self.extend_expiry().await,
                55..67 => self.scan().await,
                67..72 => self.count_records().await,
                72..84 => self.look_up(node, table).await,
                84..88 => self.export(node, table).await,
                88..92 if bank.is_none() => _ = self.dry_run(node, table).await,
                92..94 if self.has_feature(Feature::Sql) => {
                    let uses_postgres_port = self.has_feature(Feature::PostgresPort) && self.random.chance(50);
                    self.query_sql(node, table, uses_postgres_port).await;
                }
                _ => {}
            }
        }
    }

    fn is_bank(&self, table: usize) -> bool {
        self.model().tables[table].role == TableRole::Bank
    }

    /// Reads all accounts, or some notes, by their keys.
    async fn look_up(&mut self, node: Node, table: usize) {
        let mut keys: Vec<String> = match self.is_bank(table) {
            true => self.model().tables[table].records.keys().cloned().collect(),
            false => BTreeSet::from([self.random_key(), self.random_key(), self.random_key(), note_key(99)])
                .into_iter()
                .collect(),
        };
        let first = self.random.index(keys.len());
        keys.rotate_left(first);
        let level = self.random_level();
        let call = self.table_call(Route::Lookup, table, "").json(json!({"keys": keys}));
        let Some((baseline, response)) = self.read(node, table, Some(level), call.clone()).await else { return };
        if response.status != 200 {
            return self.run.report_unexpected(node, &call, &response);
        }
        let records = items(&response, "records");
        let missing = items(&response, "missing");
        let mut next_records = records.iter().peekable();
        let mut next_missing = missing.iter();
        for key in &keys {
            let record = next_records.next_if(|record| record_key(record) == key);
            if record.is_none() && next_missing.next().is_none_or(|next| next != key) {
                return self.report_record_violation(
                    Check::Pages,
                    &baseline,
                    key,
                    "missing or out of order in a lookup",
                );
            }
            self.check_record(&baseline, key, record);
        }
        if self.is_bank(table) && !self.may_be_partial(&self.model()) {
            self.check_bank_total(&baseline, records);
        }
    }

    /// Exports a table in small pages, between which its records change.
    // Invariant (clients): All pages of an export are from one snapshot.
    async fn export(&mut self, node: Node, table: usize) {
        let is_bank = self.is_bank(table);
        let count = self.model().tables[table].records.len() as u64;
        let query = if is_bank || self.random.chance(30) {
            ListQuery::Prefix("")
        } else {
            ListQuery::Search(self.random_filter(), "")
        };
        let call = query.apply_to(self.table_call(Route::Export, table, "")).query("limit", 1 + count / 5);
        let Some((baseline, mut page)) = self.read(node, table, None, call.clone()).await else { return };
        if page.status != 200 {
            return self.run.report_unexpected(node, &call, &page);
        }
        let first_later_write = self.model().writes.len();
        let mut records = items(&page, "records").to_vec();
        // Later pages are sent without the session: they read the first page's snapshot, whatever the region has by
        // now.
        let call = call.bearer(&self.tenant().agent_token);
        while let Some(token) = next_page_token(&page) {
            self.pause(0, 300).await;
            // A restart, an erasure or a change of the table ends an export.
            let RequestOutcome::Done(next) = self.run.send(node, &call.clone().page(Some(&token))).await else {
                return;
            };
            page = next;
            records.extend_from_slice(items(&page, "records"));
        }
        for record in &records {
            let write = self.model().find_write_by_tag(table, record_key(record), &record["fields"]["tag"]);
            if write.is_some_and(|write| write >= first_later_write) {
                self.report_record_violation(
                    Check::Atomicity,
                    &baseline,
                    record_key(record),
                    "written after the export started",
                );
            }
            self.check_record(&baseline, record_key(record), Some(record));
        }
        self.check_list(&baseline, query, &records, true);
        if is_bank && !self.may_be_partial(&self.model()) {
            self.check_bank_total(&baseline, &records);
        }
    }

    /// Sums up the bank, or selects notes, in SQL. Returns whether the query had a result.
    pub async fn query_sql(&mut self, node: Node, table: usize, uses_postgres_port: bool) -> bool {
        let is_bank = self.is_bank(table);
        let min_rank = self.random_rank();
        let name = self.model().tables[table].name.clone();
        let (filter, condition) = match self.random.chance(50) {
            true => (Filter::RankAtLeast(min_rank), format!("\"rank\" >= {min_rank}")),
            false => (Filter::GroupIn(&["Basel"]), "\"group\" = 'Basel'".to_owned()),
        };
        let sql = match is_bank {
            true => format!("SELECT count(*), sum(balance) FROM {name}"),
            false => format!("SELECT \"key\" FROM {name} WHERE {condition}"),
        };
        let call = Route::Sql.call(&[self.tenant().name]).json(json!({"sql": sql}));
        let call = if uses_postgres_port { call.header(crate::POSTGRES_PORT_HEADER, self.tenant().name) } else { call };
        let result = self.read(node, table, None, call).await;
        // A table that the node does not have is an error of the query.
        let Some((baseline, response)) = result.filter(|(_, response)| response.status == 200) else { return false };
        let rows = items(&response, "rows");
        let count = self.model().tables[table].records.len() as i64;
        if !is_bank {
            let keys: Vec<&str> = rows.iter().filter_map(|row| row[0].as_str()).collect();
            self.check_matching_keys(Check::Pages, &baseline, filter, &keys, "a query in SQL");
        } else if rows != [json!([count, count * INITIAL_BALANCE])] && !self.may_be_partial(&self.model()) {
            let message = format!("{} sums {count} accounts up as {}", self.run.node_name(node), Value::from(rows));
            self.run.report_violation(Check::Atomicity, &message);
        }
        true
    }

    fn random_rank(&mut self) -> i64 {
        self.random.below(100) as i64
    }

    /// Dry-runs a maximum for the field `rank`, and checks the records that violate it. Returns whether the node has
    /// examined them.
    pub async fn dry_run(&mut self, node: Node, table: usize) -> bool {
        // The route takes no session.
        self.session = None;
        let max_rank = self.random_rank();
        let baseline = self.take_baseline(node, table, Some(node.region));
        let changes = json!({"change_fields": [{"name": "rank", "kind": "int", "maximum": max_rank}]});
        let call = self.as_admin(self.table_call(Route::ChangeTable, table, "")).query("dry_run", true).json(changes);
        let RequestOutcome::Done(response) = self.run.send(node, &call).await else { return false };
        let check = &response.body["check"];
        // A node without the tenant's records leaves all fields unchecked.
        let is_checked = check["complete"] == true && check["unchecked"] == json!([]);
        if is_checked {
            let keys: Vec<&str> = check["obstacles"].as_array().into_iter().flatten().map(record_key).collect();
            self.check_matching_keys(
                Check::Pages,
                &baseline,
                Filter::RankAtLeast(max_rank + 1),
                &keys,
                "a dry run's obstacles",
            );
        }
        is_checked
    }

    /// Checks that `keys` has each record that must match exactly once, and no record that cannot match. `source` names
    /// the response in the violation.
    pub fn check_matching_keys(&self, check: Check, baseline: &Baseline, filter: Filter, keys: &[&str], source: &str) {
        let model = self.model();
        let model_keys = model.tables[baseline.table].records.keys().map(String::as_str);
        let all_keys: BTreeSet<&str> =
            model_keys.chain(keys.iter().copied()).filter(|_| baseline.is_checkable(&model)).collect();
        let mismatch = all_keys.into_iter().find_map(|key| {
            let (must, may) =
                filter.must_and_may_match(&model.history(baseline.table, key, &baseline.visible, self.run.now()));
            let count = keys.iter().filter(|listed| **listed == key).count();
            (count < usize::from(must) || count > usize::from(may)).then(|| (key.to_owned(), count))
        });
        drop(model);
        if let Some((key, count)) = mismatch {
            self.report_record_violation(
                check,
                baseline,
                &key,
                &format!("occurs {count} times in {source} for {filter}"),
            );
        }
    }
}
