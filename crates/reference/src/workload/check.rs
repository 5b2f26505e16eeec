//! Reads single records, and checks any record in a response against the model.
//!
//! A [`Baseline`] is the model's state when the request was sent, and `TenantModel::history` gives the states that a record
//! may have for it. Fields are compared by their stem, the part of the name that a rename keeps. A record's `tag`
//! identifies its last write.

use super::client::{Baseline, Client};
use crate::model::table::{ConstraintState, TableRole, field_stem};
use crate::{Check, Route};
use serde_json::Value;
use std::collections::BTreeMap;

impl Client {
    /// Reports a violation that concerns a record.
    pub fn report_record_violation(&self, check: Check, baseline: &Baseline, key: &str, message: &str) {
        let model = self.model();
        let writes = model.history(baseline.table, key, &baseline.visible, self.run.now()).describe();
        let node = self.run.node_name(baseline.node);
        let tenant = self.tenant().name;
        let table = &model.tables[baseline.table].name;
        self.run
            .report_violation(check, &format!("{node} {tenant}/{table}/{key}: {message}; its last writes: {writes}"));
    }

    /// Checks a record with all its fields, or its absence, unless a lost region or a discarded table prevents that.
    // Invariant (clients): A read has every write that its level and its session promise, and no value that is gone.
    pub fn check_record(&self, baseline: &Baseline, key: &str, record: Option<&Value>) {
        let mut model = self.model();
        let now = self.run.now();
        if !baseline.is_checkable(&model) {
            return;
        }
        let table = &model.tables[baseline.table];
        let history = model.history(baseline.table, key, &baseline.visible, now);
        let fields = record.and_then(|record| record["fields"].as_object()).into_iter().flatten();
        let mut fields: BTreeMap<&str, Option<&Value>> =
            fields.map(|(name, value)| (field_stem(name), Some(value))).collect();
        // A node that had the table's current schema throughout must show no retired field.
        let has_current_schema = baseline.has_current_schema(&model);
        let retired =
            fields.keys().find(|field| has_current_schema && table.current_field_name(field).is_none()).copied();
        // Check absent fields too. A node with an older schema may lack the `extra` fields, which come and go, and a
        // `score` that was written under its next merge rule.
        let is_known_to_node = |field: &&str| has_current_schema || !field.starts_with("extra") && *field != "score";
        for field in table.field_names().map(field_stem).filter(is_known_to_node) {
            fields.entry(field).or_default();
        }
        let is_erased = model
            .erasures
            .iter()
            .any(|erasure| erasure.table == baseline.table && erasure.keys.iter().any(|erased_key| erased_key == key));
        let units = fields.get("units").copied().flatten().and_then(Value::as_i64);
        // Until all regions have erased a record, one region's decrements may show without the stock that they took.
        let may_be_negative = table.constraint != ConstraintState::Enforced || is_erased && !self.run.is_over();
        let result = match (record, retired) {
            (None, _) if history.may_be_absent() => Ok(Vec::new()),
            (None, _) => Err((Check::Records, "record is missing".to_owned())),
            (Some(_), _) if !history.may_exist() => Err((Check::Records, "record must not exist".to_owned())),
            (Some(_), Some(field)) => Err((Check::Access, format!("retired field '{field}' is shown"))),
            _ if units.is_some_and(|units| units < 0) && !may_be_negative => {
                Err((Check::Stock, format!("stock is negative: {units:?}")))
            }
            _ => fields.iter().map(|(field, actual)| history.check_field(field, *actual)).collect(),
        };
        let tag = fields.get("tag").copied().flatten();
        let wrote_tag = |write| {
            model.field_writes(baseline.table, key, "tag").any(|(writer, value)| writer == write && Some(value) == tag)
        };
        match result {
            Ok(writes) => {
                // Record the writes that the region has shown, unless it may have only a part of them from a snapshot.
                let is_complete = !self.may_be_partial(&model);
                let shown = writes.into_iter().flatten().filter(|write| is_complete && wrote_tag(*write)).collect();
                drop(history);
                baseline
                    .region
                    .into_iter()
                    .for_each(|region| model.shown_writes.entry(region).or_default().union_with(&shown));
            }
            Err((check, message)) => {
                // A record that shows an erased write, or exists though erased, violates `Removal` instead.
                let survived_erasure = history.erased_writes().any(wrote_tag)
                    || history.erased_writes().count() > 0 && !history.may_exist();
                let check = if survived_erasure && record.is_some() { Check::Removal } else { check };
                drop(history);
                drop(model);
                self.report_record_violation(check, baseline, key, &message);
            }
        }
    }

    /// Returns whether a region may be installing a snapshot, during which it can show a part of a transaction.
    pub fn may_be_partial(&self, model: &crate::model::TenantModel) -> bool {
        self.has_feature(crate::Feature::Snapshots) || model.loss_count > 0 || model.has_early_purge
    }

    /// Reads any record at any level.
    pub async fn get_random_record(&mut self) {
        let stock = self.random_table(TableRole::Stock).filter(|_| self.random.chance(30));
        let Some(table) = stock.or_else(|| self.random_table(TableRole::Notes)) else { return };
        let key = if stock.is_some() {
            format!("i{}", self.random.below(super::generate::ITEM_COUNT))
        } else {
            self.random_key()
        };
        self.get_record(table, &key).await;
    }

    /// Reads a record, and returns its entity tag.
    pub async fn get_record(&mut self, table: usize, key: &str) -> Option<String> {
        let node = self.random_node();
        let level = self.random_level();
        let call = self.table_call(Route::Get, table, key);
        let (baseline, response) = self.read(node, table, Some(level), call.clone()).await?;
        match response.status {
            200 => self.check_record(&baseline, key, Some(&response.body)),
            404 => self.check_record(&baseline, key, None),
            _ => self.run.report_unexpected(node, &call, &response),
        }
        response.body["etag"].as_str().map(str::to_owned)
    }
}
