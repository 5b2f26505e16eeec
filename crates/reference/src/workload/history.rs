//! Reads of history: versions, conflicts, and the values in the audit log. A write is recognised by its unique `tag`.

use super::client::{Baseline, Client};
use super::run::{Outcome, items, next_page};
use crate::model::record::is_same;
use crate::model::table::{Role, Rule, rule, stem};
use crate::{Check, Node, Response, Route};
use serde_json::Value;
use std::collections::BTreeSet;

const AUDIT_LOG: &str = "the audit log";

/// Returns the tags among the values of records.
fn tags<'a>(records: impl Iterator<Item = &'a Value>) -> BTreeSet<String> {
    records.filter_map(|fields| fields["tag"].as_str()).map(str::to_owned).collect()
}

impl Client {
    /// Reads the conflicts, or the versions or audit entries of a random record.
    pub async fn read_history(&mut self) {
        let node = self.node();
        let key = self.key();
        let Some(table) = self.table(Role::Notes) else { return };
        match self.random.below(4) {
            0 => drop(self.conflicts(node).await),
            1 => drop(self.audited(node, table, &key).await),
            _ => drop(self.versions(node, table, &key).await),
        }
    }

    /// Reads all versions of a record, and one of them by its time. Returns their tags.
    pub async fn versions(&mut self, node: Node, table: usize, key: &str) -> Option<BTreeSet<String>> {
        let call = self.call(Route::Versions, table, key).query("limit", self.random.between(5, 60));
        let mut first = None::<Baseline>;
        let mut token = None;
        let mut versions = Vec::new();
        loop {
            let (baseline, response) = self.read(node, table, None, call.clone().page(token.as_deref())).await?;
            (response.status == 200).then_some(())?;
            versions.extend_from_slice(items(&response, "versions"));
            first.get_or_insert(baseline);
            token = next_page(&response);
            if token.is_none() {
                break;
            }
        }
        let baseline = first?;
        let found = tags(versions.iter().map(|version| &version["record"]["fields"]));
        self.judge_past(&baseline, key, &found, "its versions");
        let began = self.random.pick(&versions).and_then(|version| version["began_ms"].as_u64());
        if let Some(began) = began {
            let call = self.call(Route::Get, table, key).query("at", began);
            let (baseline, response) = self.read(node, table, None, call).await?;
            let fields = response.body["fields"].as_object().into_iter().flatten();
            fields.for_each(|(name, value)| self.judge_written(&baseline, key, name, value, "a version"));
        }
        Some(found)
    }

    /// Reads the entries of the audit log about a record. Returns the tags in their old and new values.
    pub async fn audited(&mut self, node: Node, table: usize, key: &str) -> Option<BTreeSet<String>> {
        // An entry is found at a node once that has applied it.
        let (baseline, _) = self.read(node, table, None, self.call(Route::Get, table, key)).await?;
        let name = self.model().tables[table].name.clone();
        let mut found = BTreeSet::new();
        for action in ["record.put", "record.patch", "record.delete"] {
            let call = Route::AuditEntries.call(&[]).bearer(&self.tenant().auditor).query("limit", 500);
            let call = call.query("table", &name).query("key", key).query("action", action);
            let mut token = None;
            loop {
                let Outcome::Done(response) = self.run.send(node, &call.clone().page(token.as_deref())).await else {
                    return None;
                };
                let details = items(&response, "entries").iter().map(|entry| &entry["detail"]);
                found.extend(tags(details.flat_map(|detail| [&detail["old"], &detail["new"]])));
                token = next_page(&response);
                if token.is_none() {
                    break;
                }
            }
        }
        self.judge_past(&baseline, key, &found, AUDIT_LOG);
        Some(found)
    }

    /// Checks that a record's history in a region has the tags of that region's writes, and no tag that nobody wrote.
    // Invariant (clients): Versions and the audit log have what was written.
    fn judge_past(&self, baseline: &Baseline, key: &str, found: &BTreeSet<String>, source: &str) {
        let model = self.model();
        let written: Vec<_> = model.writers(baseline.table, key, "tag").collect();
        let is_erased =
            model.erasures.iter().any(|one| one.table == baseline.table && one.keys.iter().any(|of| of == key));
        // The history must be complete unless the record was erased, a region lost its disks, or the table was created
        // during the run: such a table keeps versions only once its regions know that it does.
        let is_kept =
            baseline.can_judge(&model) && !is_erased && !model.has_lost_past && !model.tables[baseline.table].is_late;
        let is_kept = is_kept && !model.left.contains(&baseline.node.region);
        let is_here =
            |write| is_kept && baseline.applied.has(write) && model.writes[write].region == Some(baseline.node.region);
        let missing =
            written.iter().find(|(write, tag)| is_here(*write) && tag.as_str().is_some_and(|tag| !found.contains(tag)));
        let missing = missing.map(|(_, tag)| format!("{tag} is not in {source}"));
        // The audit log of a restored region goes on to the end of the last backup that was used.
        let is_undone = |tag: &str| source == AUDIT_LOG && model.had_tag(baseline.table, key, tag);
        let made_up = found.iter().find(|tag| written.iter().all(|(_, value)| value != tag) && !is_undone(tag));
        let wrong = missing.or(made_up.map(|tag| format!("nobody wrote {tag}, which is in {source}")));
        drop(model);
        wrong.into_iter().for_each(|why| self.violation(Check::History, baseline, key, &why));
    }

    /// Checks that somebody wrote a value of an `lww` field.
    fn judge_written(&self, baseline: &Baseline, key: &str, name: &str, value: &Value, source: &str) {
        let is_written =
            self.model().writers(baseline.table, key, stem(name)).any(|(_, of)| is_same(Some(of), Some(value)));
        if rule(stem(name)) == Rule::Lww && !value.is_null() && !is_written {
            self.violation(Check::History, baseline, key, &format!("nobody wrote the '{name}' of {source}"));
        }
    }

    /// Reads the conflicts of the tenant. Returns the tags among their values.
    pub async fn conflicts(&mut self, node: Node) -> Option<BTreeSet<String>> {
        let call = Route::Conflicts.call(&[self.tenant().name]).bearer(&self.tenant().agent).query("limit", 500);
        let mut found = BTreeSet::new();
        let mut token = None;
        loop {
            let Outcome::Done(response) = self.run.send(node, &call.clone().page(token.as_deref())).await else {
                return None;
            };
            found.extend(self.judge_conflicts(node, &response));
            token = next_page(&response);
            if token.is_none() {
                return Some(found);
            }
        }
    }

    /// Checks that both values of each conflict were written, and that the loser had not seen the winner. Returns tags.
    fn judge_conflicts(&mut self, node: Node, response: &Response) -> Vec<String> {
        let mut tags = Vec::new();
        for conflict in items(response, "conflicts") {
            let table = self.model().tables.iter().position(|table| conflict["table"] == table.name);
            let (Some(table), Some(key), Some(name)) = (table, conflict["key"].as_str(), conflict["field"].as_str())
            else {
                continue;
            };
            let baseline = self.baseline(node, table, None);
            let values = [&conflict["lost"], &conflict["won"]];
            values.iter().for_each(|value| self.judge_written(&baseline, key, name, value, "a conflict"));
            if name == "tag" {
                tags.extend(values.iter().filter_map(|value| value.as_str()).map(str::to_owned));
                let model = self.model();
                let write =
                    |tag| model.writers(table, key, "tag").find(|(_, value)| *value == tag).map(|(write, _)| write);
                let is_ordered =
                    write(values[0]).zip(write(values[1])).is_some_and(|(lost, won)| model.writes[lost].saw.has(won));
                drop(model);
                if is_ordered {
                    self.violation(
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
