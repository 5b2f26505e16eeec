//! Reads single records, and checks any record in a response against the model.
//!
//! A [`Baseline`] is the model's state when the request was sent, and `Model::history` gives the states that a record
//! may have for it. Fields are compared by their stem, the part of the name that a rename keeps. A record's `tag`
//! identifies its last write.

use super::client::{Baseline, Client};
use crate::model::table::{Constraint, Role, stem};
use crate::{Check, Route};
use serde_json::Value;
use std::collections::BTreeMap;

impl Client {
    /// Reports a violation that concerns a record.
    pub fn violation(&self, check: Check, baseline: &Baseline, key: &str, why: &str) {
        let model = self.model();
        let writes = model.history(baseline.table, key, &baseline.seen, self.run.now()).describe();
        let node = self.run.name(baseline.node);
        let tenant = self.tenant().name;
        let table = &model.tables[baseline.table].name;
        self.run.violation(check, &format!("{node} {tenant}/{table}/{key}: {why}; its last writes: {writes}"));
    }

    /// Checks a record with all its fields, or its absence, unless a lost region or a discarded table prevents that.
    // Invariant (clients): A read has every write that its level and its session promise, and no value that is gone.
    pub fn judge_record(&self, baseline: &Baseline, key: &str, record: Option<&Value>) {
        let mut model = self.model();
        let now = self.run.now();
        if !baseline.can_judge(&model) {
            return;
        }
        let table = &model.tables[baseline.table];
        let history = model.history(baseline.table, key, &baseline.seen, now);
        let fields = record.and_then(|record| record["fields"].as_object()).into_iter().flatten();
        let mut fields: BTreeMap<&str, Option<&Value>> =
            fields.map(|(name, value)| (stem(name), Some(value))).collect();
        // A node that had the table's current schema throughout must show no retired field.
        let is_settled = baseline.is_settled(&model);
        let retired = fields.keys().find(|field| is_settled && table.name_of(field).is_none()).copied();
        // Check absent fields too. A node with an older schema may lack the `extra` fields, which come and go, and a
        // `score` that was written under its next merge rule.
        let is_known = |field: &&str| is_settled || !field.starts_with("extra") && *field != "score";
        for field in table.names().map(stem).filter(is_known) {
            fields.entry(field).or_default();
        }
        let is_erased =
            model.erasures.iter().any(|one| one.table == baseline.table && one.keys.iter().any(|of| of == key));
        let units = fields.get("units").copied().flatten().and_then(Value::as_i64);
        // Until all regions have erased a record, one region's decrements may show without the stock that they took.
        let may_be_negative = table.constraint != Constraint::Holds || is_erased && !self.run.is_over();
        let judged = match (record, retired) {
            (None, _) if history.may_be_absent() => Ok(Vec::new()),
            (None, _) => Err((Check::Records, "record is missing".to_owned())),
            (Some(_), _) if !history.may_exist() => Err((Check::Records, "record must not exist".to_owned())),
            (Some(_), Some(field)) => Err((Check::Access, format!("retired field '{field}' is shown"))),
            _ if units.is_some_and(|units| units < 0) && !may_be_negative => {
                Err((Check::Stock, format!("stock is negative: {units:?}")))
            }
            _ => fields.iter().map(|(field, found)| history.judge(field, *found)).collect(),
        };
        let tag = fields.get("tag").copied().flatten();
        let is_tag_of =
            |write| model.writers(baseline.table, key, "tag").any(|(by, value)| by == write && Some(value) == tag);
        match judged {
            Ok(writes) => {
                // Record the writes that the region has shown, unless it may have only a part of them from a snapshot.
                let is_whole = !self.may_be_partial(&model);
                let shown = writes.into_iter().flatten().filter(|write| is_whole && is_tag_of(*write)).collect();
                drop(history);
                baseline.region.into_iter().for_each(|region| model.shown.entry(region).or_default().join(&shown));
            }
            Err((check, why)) => {
                // A record that shows an erased write, or exists though erased, violates `Removal` instead.
                let is_left = history.erased().any(is_tag_of) || history.erased().count() > 0 && !history.may_exist();
                let check = if is_left && record.is_some() { Check::Removal } else { check };
                drop(history);
                drop(model);
                self.violation(check, baseline, key, &why);
            }
        }
    }

    /// Returns whether a region may be installing a snapshot, during which it can show a part of a transaction.
    pub fn may_be_partial(&self, model: &crate::model::Model) -> bool {
        self.has(crate::Feature::Snapshots) || model.losses > 0 || model.has_early_purge
    }

    /// Reads any record at any level.
    pub async fn get(&mut self) {
        let stock = self.table(Role::Stock).filter(|_| self.random.percent(30));
        let Some(table) = stock.or_else(|| self.table(Role::Notes)) else { return };
        let key = if stock.is_some() { format!("i{}", self.random.below(super::draw::ITEMS)) } else { self.key() };
        self.get_record(table, &key).await;
    }

    /// Reads a record, and returns its entity tag.
    pub async fn get_record(&mut self, table: usize, key: &str) -> Option<String> {
        let node = self.node();
        let level = self.level();
        let call = self.call(Route::Get, table, key);
        let (baseline, response) = self.read(node, table, Some(level), call.clone()).await?;
        match response.status {
            200 => self.judge_record(&baseline, key, Some(&response.body)),
            404 => self.judge_record(&baseline, key, None),
            _ => self.run.unexpected(node, &call, &response),
        }
        response.body["etag"].as_str().map(str::to_owned)
    }
}
