//! Lists over several pages, counts, and the sum of the bank.
//!
//! A [`Baseline`] is the model's state when a request was sent, and a [`RecordHistory`] has the states that a record may have
//! for it.

use super::client::{Baseline, Client, ReadLevel};
use super::generate::{GROUPS, INITIAL_BALANCE};
use super::run::{items, next_page_token};
use crate::model::filter::{Filter, compare_records};
use crate::model::record::RecordHistory;
use crate::model::table::{TableModel, TableRole};
use crate::route::ApiCall;
use crate::{Check, Feature, Route};
use serde_json::Value;
use std::collections::BTreeMap;

/// Filters with orders that the indexes of notes serve: by one range, by merged ones, or by a sort. In most of them a
/// record can have several entries.
pub const SEARCHES: [(Filter, &str); 8] = {
    use Filter::{And, GroupIn, NamePrefix, Not, Or, PhonePrefix, RankAtLeast, WordPrefixes};
    [
        (NamePrefix("ÄNN"), "fold(name) desc"),
        (PhonePrefix("+41"), ""),
        (WordPrefixes("ann"), ""),
        (WordPrefixes("ann MÜL"), "rank desc"),
        (GroupIn(&GROUPS), "group,fold(name) desc"),
        (Or(&GroupIn(&["Basel"]), &RankAtLeast(50)), ""),
        (Or(&NamePrefix("zoe"), &RankAtLeast(30)), "group desc,rank"),
        (And(&Or(&PhonePrefix("+4"), &WordPrefixes("zoë")), &Not(&RankAtLeast(70))), "key desc"),
    ]
};

/// The records of a list, and their order.
#[derive(Clone, Copy, Debug)]
pub enum ListQuery {
    /// The records whose keys begin with this prefix, by key.
    Prefix(&'static str),
    /// The records of a group, in any order.
    Group(&'static str),
    /// The records of this rank or a higher one, by rank; descending if the flag is set.
    Rank(i64, bool),
    /// The records that match a filter, in the given order; in any order if that is empty.
    Search(Filter, &'static str),
    /// The records that match a filter, from this key on, by key.
    FromKey(&'static str, Filter),
}

impl ListQuery {
    fn add_filter(self, call: ApiCall) -> ApiCall {
        match self {
            Self::Prefix(_) => call,
            Self::Group(group) => call.query("filter", format_args!("group = \"{group}\"")),
            Self::Rank(min, _) => call.query("filter", format_args!("rank >= {min}")),
            Self::Search(filter, _) => call.query("filter", filter),
            Self::FromKey(first_key, filter) => {
                call.query("filter", format_args!("key >= \"{first_key}\" AND {filter}"))
            }
        }
    }

    /// Adds a condition on the key to a search in any order.
    fn with_key_range(self, is_enabled: bool) -> Self {
        match self {
            Self::Search(filter, "") if is_enabled => Self::FromKey("k/", filter),
            other => other,
        }
    }

    pub fn apply_to(self, call: ApiCall) -> ApiCall {
        match self {
            Self::Prefix("") | Self::Group(_) | Self::Search(_, "") => self.add_filter(call),
            Self::Search(_, order) => self.add_filter(call).query("order", order),
            Self::FromKey(..) => self.add_filter(call).query("order", "key"),
            Self::Prefix(prefix) => call.query("prefix", prefix),
            Self::Rank(_, is_descending) => {
                self.add_filter(call).query("order", if is_descending { "rank desc" } else { "rank" })
            }
        }
    }

    fn matches(self, record: &Value) -> bool {
        match self {
            Self::Prefix(prefix) => record_key(record).starts_with(prefix),
            Self::Group(group) => record["fields"]["group"] == group,
            Self::Rank(min, _) => Filter::RankAtLeast(min).matches(&record["fields"]),
            Self::Search(filter, _) => filter.matches(&record["fields"]),
            Self::FromKey(first_key, filter) => record_key(record) >= first_key && filter.matches(&record["fields"]),
        }
    }

    /// Returns whether a record must match, and whether it may.
    fn must_and_may_match(self, key: &str, history: &RecordHistory<'_>) -> (bool, bool) {
        let (must, may) = match self {
            Self::Prefix(prefix) => (key.starts_with(prefix), key.starts_with(prefix)),
            Self::Group(group) => {
                let values = history.possible_values("group");
                let matching = values.iter().flatten().filter(|(_, value)| *value == group).count();
                (matching == values.len(), matching > 0)
            }
            Self::Rank(min, _) => return Filter::RankAtLeast(min).must_and_may_match(history),
            Self::Search(filter, _) => return filter.must_and_may_match(history),
            Self::FromKey(first_key, filter) => {
                return if key >= first_key { filter.must_and_may_match(history) } else { (false, false) };
            }
        };
        (must && !history.may_be_absent(), may && history.may_exist())
    }

    fn is_in_order(self, previous: &Value, next: &Value) -> bool {
        let rank = |record: &Value| record["fields"]["rank"].as_i64();
        match self {
            Self::Prefix(_) | Self::FromKey(..) => previous["key"].as_str() < next["key"].as_str(),
            Self::Group(_) => true,
            Self::Rank(_, false) => rank(previous) <= rank(next),
            Self::Rank(_, true) => rank(previous) >= rank(next),
            Self::Search(_, order) => compare_records(order, previous, next).is_le(),
        }
    }
}

pub fn record_key(record: &Value) -> &str {
    record["key"].as_str().unwrap_or_default()
}

impl Client {
    pub fn random_filter(&mut self) -> Filter {
        SEARCHES[self.random.index(SEARCHES.len())].0
    }

    fn random_query(&mut self) -> ListQuery {
        if self.has_feature(Feature::Queries) && self.random.chance(70) {
            let (filter, order) = SEARCHES[self.random.index(SEARCHES.len())];
            return ListQuery::Search(filter, order);
        }
        match self.random.below(5) {
            0 => ListQuery::Prefix(["", "k", "k/", "ü"][self.random.index(4)]),
            1 => ListQuery::Rank(self.random.below(70) as i64, self.random.chance(50)),
            _ => ListQuery::Group(GROUPS[self.random.index(GROUPS.len())]),
        }
    }

    /// Reads a whole table in one page, which also covers records that are rarely read by key.
    pub async fn read_all(&mut self) {
        let Some(table) = self.random_table(TableRole::Notes) else { return };
        let node = self.random_node();
        let level = self.random_level();
        let call = self.table_call(Route::List, table, "").query("limit", 500);
        let Some((baseline, page)) = self.read(node, table, Some(level), call).await else { return };
        if page.status == 200 && next_page_token(&page).is_none() {
            let records = items(&page, "records");
            records.iter().for_each(|record| self.check_record(&baseline, record_key(record), Some(record)));
            self.check_list(&baseline, ListQuery::Prefix(""), records, true);
        }
    }

    /// Reads a list in small pages, with pauses in which records, indexes and the region change.
    pub async fn scan(&mut self) {
        let Some(table) = self.random_table(TableRole::Notes) else { return };
        let query = self.random_query();
        let limit = self.random.between(2, 6);
        let level = self.random_level();
        let query = query.with_key_range(limit == 3);
        let call = query.apply_to(self.table_call(Route::List, table, "")).query("limit", limit);
        let mut first_baseline = None::<Baseline>;
        let mut token = None;
        let mut records = Vec::new();
        loop {
            let node = self.random_node();
            let page = call.clone().page(token.as_deref());
            // A list may end with a refusal, if its index is not ready or was dropped.
            let Some((baseline, response)) = self.read(node, table, Some(level), page).await else { return };
            match response.status {
                200 => records.extend_from_slice(items(&response, "records")),
                400 | 409 | 410 | 422 => return,
                _ => return self.run.report_unexpected(node, &call, &response),
            }
            items(&response, "records")
                .iter()
                .for_each(|record| self.check_record(&baseline, record_key(record), Some(record)));
            // Later pages see what the session has seen, not what one region has shown.
            let first_baseline = first_baseline.get_or_insert(baseline.applied_only());
            token = next_page_token(&response);
            if token.is_none() {
                return self.check_list(first_baseline, query, &records, false);
            }
            self.pause(0, 300).await;
            if self.random.chance(10) {
                self.switch_region();
            }
        }
    }

    /// Checks that a list has every record that matched all the time, once and in order. A record that changes may move
    /// past the cursor of an index, unless the list is from one snapshot.
    // Invariant (clients): A list has every record that matches, once and in order.
    pub fn check_list(&self, baseline: &Baseline, query: ListQuery, records: &[Value], is_one_page: bool) {
        self.check_listed_records(baseline, query, records, is_one_page, false);
    }

    /// Checks the list of a table's copy. A copy keeps the periods and the ages, and a later write renews only the
    /// source's record, so a record that has changed since may have expired in the copy.
    pub fn check_copy(&self, baseline: &Baseline, records: &[Value]) {
        let expires = |table: &TableModel| table.lifetime.is_some() || table.run_start_ms.is_some();
        let may_expire_separately = expires(&self.model().tables[baseline.table]);
        self.check_listed_records(baseline, ListQuery::Prefix(""), records, true, may_expire_separately);
    }

    fn check_listed_records(
        &self,
        baseline: &Baseline,
        query: ListQuery,
        records: &[Value],
        is_one_page: bool,
        may_expire_separately: bool,
    ) {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        records.iter().for_each(|record| *counts.entry(record_key(record)).or_default() += 1);
        let is_mismatch = |record: &&Value| !query.matches(record);
        let mut error =
            records.iter().find(is_mismatch).map(|record| (record_key(record).to_owned(), "does not match"));
        let mut pairs = records.windows(2).filter(|pair| !query.is_in_order(&pair[0], &pair[1]));
        error = error.or(pairs.next().map(|pair| (record_key(&pair[1]).to_owned(), "is out of order")));
        let model = self.model();
        let mut check = Check::Pages;
        for key in model.tables[baseline.table].records.keys().filter(|_| baseline.is_checkable(&model)) {
            let history = model.history(baseline.table, key, &baseline.visible, self.run.now());
            // The record cannot move past the cursor: one page, order by key, or no change during the list.
            let is_position_fixed = is_one_page || matches!(query, ListQuery::Prefix(_)) || history.is_stable();
            match counts.get(key.as_str()) {
                None if may_expire_separately && !history.is_stable() => {}
                None if is_position_fixed && query.must_and_may_match(key, &history).0 => {
                    error = Some((key.clone(), "is missing"));
                    // A single page of all keys uses no cursor or index, so the record itself is missing.
                    check = if is_one_page && matches!(query, ListQuery::Prefix("")) { Check::Records } else { check };
                }
                Some(2..) if is_position_fixed => error = Some((key.clone(), "is listed twice")),
                _ => {}
            }
        }
        drop(model);
        if let Some((key, reason)) = error {
            self.report_record_violation(check, baseline, &key, &format!("record {reason} in {query:?}"));
        }
    }

    /// Counts records, or lists those that share a value.
    pub async fn count_records(&mut self) {
        let Some(table) = self.random_table(TableRole::Notes) else { return };
        if self.random.chance(25) {
            return self.list_duplicates(table).await;
        }
        let query = Some(self.random_query())
            .filter(|query| !matches!(query, ListQuery::Prefix(_)))
            .unwrap_or(ListQuery::Prefix(""));
        let node = self.random_node();
        let query = query.with_key_range(node.region == 1);
        let call = query.add_filter(self.table_call(Route::Count, table, ""));
        let Some((baseline, response)) = self.read(node, table, None, call).await else { return };
        let (Some(count), model) = (response.body["count"].as_u64(), self.model()) else { return };
        let mut min = 0;
        let mut max = 0;
        for key in model.tables[table].records.keys() {
            let (must, may) =
                query.must_and_may_match(key, &model.history(table, key, &baseline.visible, self.run.now()));
            min += u64::from(must);
            max += u64::from(may);
        }
        if baseline.is_checkable(&model) && !(min..=max).contains(&count) {
            let node = self.run.node_name(node);
            let table = &model.tables[table].name;
            self.run.report_violation(
                Check::Pages,
                &format!("{node} counts {count} in {table} for {query:?}, not {min} to {max}"),
            );
        }
    }

    async fn list_duplicates(&mut self, table: usize) {
        // The route takes no session.
        self.session = None;
        let node = self.random_node();
        let call = self.table_call(Route::Duplicates, table, "").query("fields", "group");
        let Some((baseline, response)) = self.read(node, table, None, call).await else { return };
        for duplicate in items(&response, "duplicates") {
            for key in duplicate["keys"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                let model = self.model();
                let result = model
                    .history(table, key, &baseline.visible, self.run.now())
                    .check_field("group", duplicate["fields"].get("group"));
                let error = result.err().filter(|_| baseline.is_checkable(&model));
                drop(model);
                if let Some((_, message)) = error {
                    self.report_record_violation(
                        Check::Pages,
                        &baseline,
                        key,
                        &format!("among the duplicates {message}"),
                    );
                }
            }
        }
    }

    /// Reads all accounts in one page, by key or by balance.
    pub async fn read_bank_total(&mut self, table: usize) {
        let call = self.table_call(Route::List, table, "").query("limit", 500);
        let call = if self.random.chance(70) { call.query("order", "balance") } else { call };
        let node = self.random_node();
        let level = [ReadLevel::Linearizable, ReadLevel::Local][self.random.index(2)];
        let Some((baseline, response)) = self.read(node, table, Some(level), call).await else { return };
        if response.status == 200 && next_page_token(&response).is_none() && !self.may_be_partial(&self.model()) {
            self.check_bank_total(&baseline, items(&response, "records"));
        }
    }

    /// Checks that accounts have all the money of the bank.
    // Invariant (clients): A page or a copy has all of a transaction or nothing.
    pub fn check_bank_total(&self, baseline: &Baseline, accounts: &[Value]) {
        let count = self.model().tables[baseline.table].records.len();
        let sum: i64 = accounts.iter().filter_map(|account| account["fields"]["balance"].as_i64()).sum();
        if (accounts.len(), sum) != (count, count as i64 * INITIAL_BALANCE) {
            let message = format!(
                "{} shows {} of {count} accounts, with {sum} together",
                self.run.node_name(baseline.node),
                accounts.len()
            );
            self.run.report_violation(Check::Atomicity, &message);
        }
    }
}
