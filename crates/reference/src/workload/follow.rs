//! A consumer of a table's change feed, which moves between regions and sometimes pauses for seconds.
//!
//! It counts the received changes by key and field, and `catch_up` compares the counts with the model's writes. It
//! starts again after a restore or the loss of a region, or when its changes are purged (410).

use super::client::{Baseline, Client, ReadLevel};
use super::run::{RequestOutcome, items};
use crate::model::record::{FieldEffect, RecordChange};
use crate::model::table::{MergeRule, field_stem, merge_rule};
use crate::{Check, Node, Response, Route};
use std::collections::{BTreeMap, BTreeSet};

/// The table that is followed.
const TABLE: usize = 0;
/// The field name under which deletions are counted.
const DELETED: &str = "";

/// A consumer's position in the feed, and the changes that it has received since it started.
struct FeedCursor {
    token: String,
    /// The first write that was sent after the start.
    first_write: usize,
    loss_count: u64,
    change_ids: BTreeSet<String>,
    /// The number of changes, by key and field.
    counts: BTreeMap<(String, String), usize>,
}

pub struct FeedConsumer {
    client: Client,
    cursor: Option<FeedCursor>,
}

impl FeedConsumer {
    pub const fn new(client: Client) -> Self {
        Self { client, cursor: None }
    }

    /// Follows until the run is over.
    pub async fn follow(mut self) -> Self {
        loop {
            let pause_ms_max = if self.client.random.chance(3) { 6_000 } else { 20 };
            if !self.client.pause(0, pause_ms_max).await {
                return self;
            }
            if self.client.random.chance(5) {
                self.client.switch_region();
            }
            let node = self.client.random_node();
            let loss_count = self.client.model().loss_count;
            self.cursor.take_if(|cursor| cursor.loss_count != loss_count);
            match () {
                () if self.cursor.is_none() => self.start(node, loss_count).await,
                () if self.client.random.chance(15) => self.catch_up(node).await,
                () => drop(self.poll(node, 2).await),
            }
        }
    }

    /// Starts at the consistency token of a list.
    async fn start(&mut self, node: Node, loss_count: u64) {
        let call = self.client.table_call(Route::List, TABLE, "").query("limit", 1);
        let listed = self.client.read(node, TABLE, Some(ReadLevel::Linearizable), call).await;
        let Some(token) = listed.and_then(|(_, response)| response.session) else {
            self.client.pause(100, 500).await;
            return;
        };
        let first_write = self.client.model().writes.len();
        self.cursor =
            Some(FeedCursor { token, first_write, loss_count, change_ids: BTreeSet::new(), counts: BTreeMap::new() });
    }

    /// Requests the next changes. Returns their number.
    async fn poll(&mut self, node: Node, wait_seconds: u64) -> Option<usize> {
        let client = &mut self.client;
        let token = &self.cursor.as_ref()?.token;
        let call = client
            .table_call(Route::Changes, TABLE, "")
            .query("wait", wait_seconds)
            .query("limit", client.random.between(1, 40));
        let call = call.bearer(&client.tenant().agent_token).header("holdfast-session", token);
        client.session = None;
        let baseline = client.take_baseline(node, TABLE, None);
        match client.run.send(node, &call).await {
            RequestOutcome::Done(response) => return Some(self.consume(&baseline, &response)),
            RequestOutcome::Refused(response) if response.status == 410 => self.cursor = None,
            RequestOutcome::Refused(response) if !client.check_discard_refusal(&baseline, &call, &response) => {
                client.run.report_unexpected(node, &call, &response);
            }
            _ => {}
        }
        self.client.fail_over();
        self.client.pause(100, 500).await;
        None
    }

    fn consume(&mut self, baseline: &Baseline, response: &Response) -> usize {
        let (changes, Some(cursor)) = (items(response, "changes"), &mut self.cursor) else { return 0 };
        cursor.token = response.session.clone().unwrap_or_default();
        for change in changes {
            let key = change["key"].as_str().unwrap_or_default();
            if !cursor.change_ids.insert(change["id"].to_string()) {
                self.client.report_record_violation(
                    Check::Feed,
                    baseline,
                    key,
                    &format!("change {} arrived twice", change["id"]),
                );
            }
            let names = change["changed"].as_array().into_iter().flatten().filter_map(|name| name.as_str());
            let mut fields: Vec<&str> = names.map(field_stem).collect();
            fields.extend(fields.is_empty().then_some(DELETED));
            for field in fields {
                *cursor.counts.entry((key.to_owned(), field.to_owned())).or_default() += 1;
            }
            self.client.check_record(baseline, key, Some(&change["record"]).filter(|record| !record.is_null()));
        }
        changes.len()
    }

    /// Reads all changes that a node has, and checks that none is missing that its region has acknowledged.
    // Invariant (clients): A change-feed consumer gets every change once, or learns that some are gone.
    pub async fn catch_up(&mut self, node: Node) {
        // A linearizable read of any key yields `baseline.applied`, the writes that the node must have from now on.
        let call = self.client.table_call(Route::Get, TABLE, "none");
        let Some((baseline, _)) = self.client.read(node, TABLE, Some(ReadLevel::Linearizable), call).await else {
            return;
        };
        loop {
            match self.poll(node, 0).await {
                Some(0) => break,
                Some(_) => {}
                None => return,
            }
        }
        let (Some(cursor), model) = (&self.cursor, self.client.model()) else { return };
        let table = &model.tables[TABLE];
        let mut expected: BTreeMap<(String, String), usize> = BTreeMap::new();
        // Expect a change for each field that such a write has changed since the beginning, unless it is being retired.
        for (key, entries) in table.records.iter().filter(|_| cursor.loss_count == model.loss_count) {
            for entry in entries
                .iter()
                .filter(|entry| entry.write >= cursor.first_write && baseline.applied.contains(entry.write))
            {
                let fields = match &entry.change {
                    RecordChange::Delete => vec![DELETED],
                    RecordChange::Put(fields) | RecordChange::Patch(fields) => {
                        // A `max` or `min` field changes only if the new value exceeds the old one, so no change is
                        // expected for it.
                        let changes_value = |(field, effect): &(&String, &FieldEffect)| {
                            (merge_rule(field) == MergeRule::Lww || matches!(effect, FieldEffect::Add(_)))
                                && table.is_not_retired(field)
                        };
                        fields.iter().filter(changes_value).map(|(field, _)| field.as_str()).collect()
                    }
                };
                fields.into_iter().for_each(|field| *expected.entry((key.clone(), field.to_owned())).or_default() += 1);
            }
        }
        drop(model);
        let received = |key_field| cursor.counts.get(key_field).copied().unwrap_or(0);
        if let Some((key_field, count)) = expected.iter().find(|(key_field, count)| received(*key_field) < **count) {
            let message = format!("a consumer got {} of {count} changes of '{}'", received(key_field), key_field.1);
            self.client.report_record_violation(Check::Feed, &baseline, &key_field.0, &message);
        }
    }

    /// Checks the consumer once all clients have stopped.
    pub async fn finish(mut self) {
        let node = self.client.random_node();
        self.catch_up(node).await;
    }
}
