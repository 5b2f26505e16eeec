//! Lists over several pages, counts, and the sum of the bank.
//!
//! A [`Baseline`] is the model's state when a request was sent, and a [`History`] has the states that a record may have
//! for it.

use super::client::{Baseline, Client, Level};
use super::draw::{BALANCE, GROUPS};
use super::run::{items, next_page};
use crate::model::filter::{Filter, compare};
use crate::model::record::History;
use crate::model::table::{Role, Table};
use crate::route::Call;
use crate::{Check, Feature, Route};
use serde_json::Value;
use std::collections::BTreeMap;

/// Filters with orders that the indexes of notes serve: by one range, by merged ones, or by a sort. In most of them a
/// record can have several entries.
pub const SEARCHES: [(Filter, &str); 8] = {
    use Filter::{And, Groups, Name, Not, Or, Phone, Rank, Words};
    [
        (Name("ÄNN"), "fold(name) desc"),
        (Phone("+41"), ""),
        (Words("ann"), ""),
        (Words("ann MÜL"), "rank desc"),
        (Groups(&GROUPS), "group,fold(name) desc"),
        (Or(&Groups(&["Basel"]), &Rank(50)), ""),
        (Or(&Name("zoe"), &Rank(30)), "group desc,rank"),
        (And(&Or(&Phone("+4"), &Words("zoë")), &Not(&Rank(70))), "key desc"),
    ]
};

/// The records of a list, and their order.
#[derive(Clone, Copy, Debug)]
pub enum Query {
    /// Those whose keys begin with this, by key.
    Prefix(&'static str),
    /// Those of a group, in any order.
    Group(&'static str),
    /// Those of this rank or a higher one, by rank; descending if the flag is set.
    Rank(i64, bool),
    /// Those that match a filter, in this order; in any if it is empty.
    Search(Filter, &'static str),
    /// Those that match a filter, from this key on, by key.
    From(&'static str, Filter),
}

impl Query {
    fn filter(self, call: Call) -> Call {
        match self {
            Self::Prefix(_) => call,
            Self::Group(group) => call.query("filter", format_args!("group = \"{group}\"")),
            Self::Rank(least, _) => call.query("filter", format_args!("rank >= {least}")),
            Self::Search(filter, _) => call.query("filter", filter),
            Self::From(first, filter) => call.query("filter", format_args!("key >= \"{first}\" AND {filter}")),
        }
    }

    /// Adds a condition on the key to a search in any order.
    fn with_keys(self, is_wanted: bool) -> Self {
        match self {
            Self::Search(filter, "") if is_wanted => Self::From("k/", filter),
            other => other,
        }
    }

    pub fn of(self, call: Call) -> Call {
        match self {
            Self::Prefix("") | Self::Group(_) | Self::Search(_, "") => self.filter(call),
            Self::Search(_, order) => self.filter(call).query("order", order),
            Self::From(..) => self.filter(call).query("order", "key"),
            Self::Prefix(prefix) => call.query("prefix", prefix),
            Self::Rank(_, descends) => self.filter(call).query("order", if descends { "rank desc" } else { "rank" }),
        }
    }

    fn matches(self, record: &Value) -> bool {
        match self {
            Self::Prefix(prefix) => key_of(record).starts_with(prefix),
            Self::Group(group) => record["fields"]["group"] == group,
            Self::Rank(least, _) => Filter::Rank(least).holds(&record["fields"]),
            Self::Search(filter, _) => filter.holds(&record["fields"]),
            Self::From(first, filter) => key_of(record) >= first && filter.holds(&record["fields"]),
        }
    }

    /// Returns whether a record must match, and whether it may.
    fn judge(self, key: &str, history: &History<'_>) -> (bool, bool) {
        let (must, may) = match self {
            Self::Prefix(prefix) => (key.starts_with(prefix), key.starts_with(prefix)),
            Self::Group(group) => {
                let values = history.values("group");
                let matching = values.iter().flatten().filter(|(_, value)| *value == group).count();
                (matching == values.len(), matching > 0)
            }
            Self::Rank(least, _) => return Filter::Rank(least).judge(history),
            Self::Search(filter, _) => return filter.judge(history),
            Self::From(first, filter) => return if key >= first { filter.judge(history) } else { (false, false) },
        };
        (must && !history.may_be_absent(), may && history.may_exist())
    }

    fn is_in_order(self, one: &Value, next: &Value) -> bool {
        let rank = |record: &Value| record["fields"]["rank"].as_i64();
        match self {
            Self::Prefix(_) | Self::From(..) => one["key"].as_str() < next["key"].as_str(),
            Self::Group(_) => true,
            Self::Rank(_, false) => rank(one) <= rank(next),
            Self::Rank(_, true) => rank(one) >= rank(next),
            Self::Search(_, order) => compare(order, one, next).is_le(),
        }
    }
}

pub fn key_of(record: &Value) -> &str {
    record["key"].as_str().unwrap_or_default()
}

impl Client {
    pub fn filter(&mut self) -> Filter {
        SEARCHES[self.random.index(SEARCHES.len())].0
    }

    fn query(&mut self) -> Query {
        if self.has(Feature::Queries) && self.random.percent(70) {
            let (filter, order) = SEARCHES[self.random.index(SEARCHES.len())];
            return Query::Search(filter, order);
        }
        match self.random.below(5) {
            0 => Query::Prefix(["", "k", "k/", "ü"][self.random.index(4)]),
            1 => Query::Rank(self.random.below(70) as i64, self.random.percent(50)),
            _ => Query::Group(GROUPS[self.random.index(GROUPS.len())]),
        }
    }

    /// Reads a whole table in one page, which also covers records that are rarely read by key.
    pub async fn read_all(&mut self) {
        let Some(table) = self.table(Role::Notes) else { return };
        let node = self.node();
        let level = self.level();
        let call = self.call(Route::List, table, "").query("limit", 500);
        let Some((baseline, page)) = self.read(node, table, Some(level), call).await else { return };
        if page.status == 200 && next_page(&page).is_none() {
            let records = items(&page, "records");
            records.iter().for_each(|record| self.judge_record(&baseline, key_of(record), Some(record)));
            self.judge_list(&baseline, Query::Prefix(""), records, true);
        }
    }

    /// Reads a list in small pages, with pauses in which records, indexes and the region change.
    pub async fn scan(&mut self) {
        let Some(table) = self.table(Role::Notes) else { return };
        let query = self.query();
        let limit = self.random.between(2, 6);
        let level = self.level();
        let query = query.with_keys(limit == 3);
        let call = query.of(self.call(Route::List, table, "")).query("limit", limit);
        let mut first = None::<Baseline>;
        let mut token = None;
        let mut records = Vec::new();
        loop {
            let node = self.node();
            let page = call.clone().page(token.as_deref());
            // A list may end with a refusal, if its index is not ready or was dropped.
            let Some((baseline, response)) = self.read(node, table, Some(level), page).await else { return };
            match response.status {
                200 => records.extend_from_slice(items(&response, "records")),
                400 | 409 | 410 | 422 => return,
                _ => return self.run.unexpected(node, &call, &response),
            }
            items(&response, "records")
                .iter()
                .for_each(|record| self.judge_record(&baseline, key_of(record), Some(record)));
            // Later pages see what the session has seen, not what one region has shown.
            let first = first.get_or_insert(baseline.applied_only());
            token = next_page(&response);
            if token.is_none() {
                return self.judge_list(first, query, &records, false);
            }
            self.pause(0, 300).await;
            if self.random.percent(10) {
                self.switch_region();
            }
        }
    }

    /// Checks that a list has every record that matched all the time, once and in order. A record that changes may move
    /// past the cursor of an index, unless the list is from one snapshot.
    // Invariant (clients): A list has every record that matches, once and in order.
    pub fn judge_list(&self, baseline: &Baseline, query: Query, records: &[Value], is_one_page: bool) {
        self.judge_entries(baseline, query, records, is_one_page, false);
    }

    /// Checks the list of a table's copy. A copy keeps the periods and the ages, and a later write renews only the
    /// source's record, so a record that has changed since may have expired in the copy.
    pub fn judge_copy(&self, baseline: &Baseline, records: &[Value]) {
        let expires = |table: &Table| table.lifetime.is_some() || table.epoch_ms.is_some();
        let expires_apart = expires(&self.model().tables[baseline.table]);
        self.judge_entries(baseline, Query::Prefix(""), records, true, expires_apart);
    }

    fn judge_entries(
        &self,
        baseline: &Baseline,
        query: Query,
        records: &[Value],
        is_one_page: bool,
        expires_apart: bool,
    ) {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        records.iter().for_each(|record| *counts.entry(key_of(record)).or_default() += 1);
        let is_wrong = |record: &&Value| !query.matches(record);
        let mut wrong = records.iter().find(is_wrong).map(|record| (key_of(record).to_owned(), "does not match"));
        let mut pairs = records.windows(2).filter(|pair| !query.is_in_order(&pair[0], &pair[1]));
        wrong = wrong.or(pairs.next().map(|pair| (key_of(&pair[1]).to_owned(), "is out of order")));
        let model = self.model();
        let mut check = Check::Pages;
        for key in model.tables[baseline.table].records.keys().filter(|_| baseline.can_judge(&model)) {
            let history = model.history(baseline.table, key, &baseline.seen, self.run.now());
            // The record cannot move past the cursor: one page, order by key, or no change during the list.
            let stays = is_one_page || matches!(query, Query::Prefix(_)) || history.is_at_rest();
            match counts.get(key.as_str()) {
                None if expires_apart && !history.is_at_rest() => {}
                None if stays && query.judge(key, &history).0 => {
                    wrong = Some((key.clone(), "is missing"));
                    // No cursor or index has a part in a list of all keys.
                    check = if is_one_page && matches!(query, Query::Prefix("")) { Check::Records } else { check };
                }
                Some(2..) if stays => wrong = Some((key.clone(), "is listed twice")),
                _ => {}
            }
        }
        drop(model);
        if let Some((key, what)) = wrong {
            self.violation(check, baseline, &key, &format!("record {what} in {query:?}"));
        }
    }

    /// Counts records, or lists those that share a value.
    pub async fn count(&mut self) {
        let Some(table) = self.table(Role::Notes) else { return };
        if self.random.percent(25) {
            return self.duplicates(table).await;
        }
        let query = Some(self.query()).filter(|query| !matches!(query, Query::Prefix(_))).unwrap_or(Query::Prefix(""));
        let node = self.node();
        let query = query.with_keys(node.region == 1);
        let call = query.filter(self.call(Route::Count, table, ""));
        let Some((baseline, response)) = self.read(node, table, None, call).await else { return };
        let (Some(count), model) = (response.body["count"].as_u64(), self.model()) else { return };
        let mut least = 0;
        let mut most = 0;
        for key in model.tables[table].records.keys() {
            let (must, may) = query.judge(key, &model.history(table, key, &baseline.seen, self.run.now()));
            least = least + u64::from(must);
            most = most + u64::from(may);
        }
        if baseline.can_judge(&model) && !(least..=most).contains(&count) {
            let node = self.run.name(node);
            let table = &model.tables[table].name;
            self.run.violation(
                Check::Pages,
                &format!("{node} counts {count} in {table} for {query:?}, not {least} to {most}"),
            );
        }
    }

    async fn duplicates(&mut self, table: usize) {
        // The route takes no session.
        self.session = None;
        let node = self.node();
        let call = self.call(Route::Duplicates, table, "").query("fields", "group");
        let Some((baseline, response)) = self.read(node, table, None, call).await else { return };
        for same in items(&response, "duplicates") {
            for key in same["keys"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                let model = self.model();
                let judged = model
                    .history(table, key, &baseline.seen, self.run.now())
                    .judge("group", same["fields"].get("group"));
                let wrong = judged.err().filter(|_| baseline.can_judge(&model));
                drop(model);
                if let Some((_, why)) = wrong {
                    self.violation(Check::Pages, &baseline, key, &format!("among the duplicates {why}"));
                }
            }
        }
    }

    /// Reads all accounts in one page, by key or by balance.
    pub async fn audit_bank(&mut self, table: usize) {
        let call = self.call(Route::List, table, "").query("limit", 500);
        let call = if self.random.percent(70) { call.query("order", "balance") } else { call };
        let node = self.node();
        let level = [Level::Linearizable, Level::Local][self.random.index(2)];
        let Some((baseline, response)) = self.read(node, table, Some(level), call).await else { return };
        if response.status == 200 && next_page(&response).is_none() && !self.may_be_partial(&self.model()) {
            self.judge_sum(&baseline, items(&response, "records"));
        }
    }

    /// Checks that accounts have all the money of the bank.
    // Invariant (clients): A page or a copy has all of a transaction or nothing.
    pub fn judge_sum(&self, baseline: &Baseline, accounts: &[Value]) {
        let count = self.model().tables[baseline.table].records.len();
        let sum: i64 = accounts.iter().filter_map(|account| account["fields"]["balance"].as_i64()).sum();
        if (accounts.len(), sum) != (count, count as i64 * BALANCE) {
            let why = format!(
                "{} shows {} of {count} accounts, with {sum} together",
                self.run.name(baseline.node),
                accounts.len()
            );
            self.run.violation(Check::Atomicity, &why);
        }
    }
}
