//! Reads of history: versions, conflicts, and the values in the audit log. A write is recognised by its unique `tag`.

use super::client::{Baseline, Client};
use super::run::{RequestOutcome, items, next_page_token};
use crate::model::record::is_same_value;
use crate::model::table::{MergeRule, TableRole, field_stem, merge_rule};
use crate::{Check, Node, Response, Route};
use serde_json::Value;
use std::collections::BTreeSet;

const AUDIT_LOG: &str = "the audit log";

/// Returns the tags among the values of records.
fn collect_tags<'a>(records: impl Iterator<Item = &'a Value>) -> BTreeSet<String> {
    records.filter_map(|fields| fields["tag"].as_str()).map(str::to_owned).collect()
}

impl Client {
    /// Reads the conflicts, or the versions or audit entries of a random record.
    pub async fn read_history(&mut self) {
        let node = self.random_node();
        let key = self.random_key();
        let Some(table) = self.random_table(TableRole::Notes) else { return };
        match self.random.below(4) {
            0 => drop(self.read_conflicts(node).await),
            1 => drop(self.read_audit_tags(node, table, &key).await),
            _ => drop(self.read_versions(node, table, &key).await),
        }
    }

    /// Reads all versions of a record, and one of them by its time. Returns their tags.
    pub async fn read_versions(&mut self, node: Node, table: usize, key: &str) -> Option<BTreeSet<String>> {
        let call = self.table_call(Route::Versions, table, key).query("limit", self.random.between(5, 60));
        let mut first_baseline = None::<Baseline>;
        let mut token = None;
        let mut versions = Vec::new();
        loop {
            let (baseline, response) = self.read(node, table, None, call.clone().page(token.as_deref())).await?;
            (response.status == 200).then_some(())?;
            versions.extend_from_slice(items(&response, "versions"));
            first_baseline.get_or_insert(baseline);
            token = next_page_token(&response);
            if token.is_none() {
                break;
            }
        }
        let baseline = first_baseline?;
        let tags = collect_tags(versions.iter().map(|version| &version["record"]["fields"]));
        self.check_history(&baseline, key, &tags, "its versions");
        let began_ms = self.random.pick(&versions).and_then(|version| version["began_ms"].as_u64());
        if let Some(began_ms) = began_ms {
            let call = self.table_call(Route::Get, table, key).query("at", began_ms);
            let (baseline, response) = self.read(node, table, None, call).await?;
            let fields = response.body["fields"].as_object().into_iter().flatten();
            fields.for_each(|(name, value)| self.check_value_was_written(&baseline, key, name, value, "a version"));
        }
        Some(tags)
    }

    /// Reads the entries of the audit log about a record. Returns the tags in their old and new values.
    pub async fn read_audit_tags(&mut self, node: Node, table: usize, key: &str) -> Option<BTreeSet<String>> {
        // An entry is found at a node once that has applied it.
        let (baseline, _) = self.read(node, table, None, self.table_call(Route::Get, table, key)).await?;
        let name = self.model().tables[table].name.clone();
        let mut tags = BTreeSet::new();
        for action in ["record.put", "record.patch", "record.delete"] {
            let call = Route::AuditEntries.call(&[]).bearer(&self.tenant().auditor_token).query("limit", 500);
            let call = call.query("table", &name).query("key", key).query("action", action);
            let mut token = None;
            loop {
                let RequestOutcome::Done(response) = self.run.send(node, &call.clone().page(token.as_deref())).await
                else {
                    return None;
                };
                let details = items(&response, "entries").iter().map(|entry| &entry["detail"]);
                tags.extend(collect_tags(details.flat_map(|detail| [&detail["old"], &detail["new"]])));
                token = next_page_token(&response);
                if token.is_none() {
                    break;
                }
            }
        }
        self.check_history(&baseline, key, &tags, AUDIT_LOG);
        Some(tags)
    }

    /// Checks that a record's history in a region has the tags of that region's writes, and no tag that nobody wrote.
    // Invariant (clients): Versions and the audit log have what was written.
    fn check_history(&self, baseline: &Baseline, key: &str, tags: &BTreeSet<String>, source: &str) {
        let model = self.model();
        let written: Vec<_> = model.field_writes(baseline.table, key, "tag").collect();
        let is_erased = model
            .erasures
            .iter()
            .any(|erasure| erasure.table == baseline.table && erasure.keys.iter().any(|erased_key| erased_key == key));
        // The history must be complete unless the record was erased, a region lost its disks, or the table was created
        // during the run: such a table keeps versions only once its regions know that it does.
        let must_be_complete = baseline.is_checkable(&model)
            && !is_erased
            && !model.has_lost_history
            && !model.tables[baseline.table].is_created_during_run;
        let must_be_complete = must_be_complete && !model.left_regions.contains(&baseline.node.region);
        let is_expected = |write| {
            must_be_complete
                && baseline.applied.contains(write)
                && model.writes[write].region == Some(baseline.node.region)
        };
        let missing = written
            .iter()
            .find(|(write, tag)| is_expected(*write) && tag.as_str().is_some_and(|tag| !tags.contains(tag)));
        let missing = missing.map(|(_, tag)| format!("{tag} is not in {source}"));
        // The audit log of a restored region goes on to the end of the last backup that was used.
        let is_undone = |tag: &str| source == AUDIT_LOG && model.is_undone_tag(baseline.table, key, tag);
        let phantom = tags.iter().find(|tag| written.iter().all(|(_, value)| value != tag) && !is_undone(tag));
        let error = missing.or(phantom.map(|tag| format!("nobody wrote {tag}, which is in {source}")));
        drop(model);
        error.into_iter().for_each(|message| self.report_record_violation(Check::History, baseline, key, &message));
    }

    /// Checks that somebody wrote a value of an `lww` field.
    fn check_value_was_written(&self, baseline: &Baseline, key: &str, name: &str, value: &Value, source: &str) {
        let is_written = self
            .model()
            .field_writes(baseline.table, key, field_stem(name))
            .any(|(_, written)| is_same_value(Some(written), Some(value)));
        if merge_rule(field_stem(name)) == MergeRule::Lww && !value.is_null() && !is_written {
            self.report_record_violation(
                Check::History,
                baseline,
                key,
                &format!("nobody wrote the '{name}' of {source}"),
            );
        }
    }

    /// Reads the conflicts of the tenant. Returns the tags among their values.
    pub async fn read_conflicts(&mut self, node: Node) -> Option<BTreeSet<String>> {
        let call = Route::Conflicts.call(&[self.tenant().name]).bearer(&self.tenant().agent_token).query("limit", 500);
        let mut tags = BTreeSet::new();
        let mut token = None;
        loop {
            let RequestOutcome::Done(response) = self.run.send(node, &call.clone().page(token.as_deref())).await else {
                return None;
            };
            tags.extend(self.check_conflicts(node, &response));
            token = next_page_token(&response);
            if token.is_none() {
                return Some(tags);
            }
        }
    }

    /// Checks that both values of each conflict were written, and that the loser had not seen the winner. Returns tags.
    fn check_conflicts(&mut self, node: Node, response: &Response) -> Vec<String> {
        let mut tags = Vec::new();
        for conflict in items(response, "conflicts") {
            let table = self.model().tables.iter().position(|table| conflict["table"] == table.name);
            let (Some(table), Some(key), Some(name)) = (table, conflict["key"].as_str(), conflict["field"].as_str())
            else {
                continue;
            };
            let baseline = self.take_baseline(node, table, None);
            let values = [&conflict["lost"], &conflict["won"]];
            values.iter().for_each(|value| self.check_value_was_written(&baseline, key, name, value, "a conflict"));
            if name == "tag" {
                tags.extend(values.iter().filter_map(|value| value.as_str()).map(str::to_owned));
                let model = self.model();
                let write = |tag| {
                    model.field_writes(table, key, "tag").find(|(_, value)| *value == tag).map(|(write, _)| write)
                };
                let is_ordered = write(values[0])
                    .zip(write(values[1]))
                    .is_some_and(|(lost, won)| model.writes[lost].predecessors.contains(won));
                drop(model);
                if is_ordered {
                    self.report_record_violation(
                        Check::History,
                        &baseline,
                        key,
                        &format!("{} lost to a write that it had seen", values[0]),
                    );
                }
            }
        }
        tags
    }
}
