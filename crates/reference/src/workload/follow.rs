//! A consumer of a table's change feed, which moves between regions and sometimes pauses for seconds.
//!
//! It counts the received changes by key and field, and `catch_up` compares the counts with the model's writes. It
//! starts again after a restore or the loss of a region, or when its changes are purged (410).

use super::client::{Baseline, Client, Level};
use super::run::{Outcome, items};
use crate::model::record::{Change, Effect};
use crate::model::table::{Rule, rule, stem};
use crate::{Check, Node, Response, Route};
use std::collections::{BTreeMap, BTreeSet};

/// The table that is followed.
const TABLE: usize = 0;
/// The field name under which deletions are counted.
const DELETED: &str = "";

/// A consumer's position in the feed, and the changes that it has received since it started.
struct Followed {
    token: String,
    /// The first write that was sent after the start.
    first: usize,
    losses: u64,
    ids: BTreeSet<String>,
    /// The number of changes, by key and field.
    counts: BTreeMap<(String, String), usize>,
}

pub struct Follower {
    client: Client,
    followed: Option<Followed>,
}

impl Follower {
    pub const fn new(client: Client) -> Self {
        Self { client, followed: None }
    }

    /// Follows until the run is over.
    pub async fn follow(mut self) -> Self {
        loop {
            let longest_ms = if self.client.random.percent(3) { 6_000 } else { 20 };
            if !self.client.pause(0, longest_ms).await {
                return self;
            }
            if self.client.random.percent(5) {
                self.client.switch_region();
            }
            let node = self.client.node();
            let losses = self.client.model().losses;
            self.followed.take_if(|followed| followed.losses != losses);
            match () {
                () if self.followed.is_none() => self.begin(node, losses).await,
                () if self.client.random.percent(15) => self.catch_up(node).await,
                () => drop(self.poll(node, 2).await),
            }
        }
    }

    /// Starts at the consistency token of a list.
    async fn begin(&mut self, node: Node, losses: u64) {
        let call = self.client.call(Route::List, TABLE, "").query("limit", 1);
        let listed = self.client.read(node, TABLE, Some(Level::Linearizable), call).await;
        let Some(token) = listed.and_then(|(_, response)| response.session) else {
            self.client.pause(100, 500).await;
            return;
        };
        let first = self.client.model().writes.len();
        self.followed = Some(Followed { token, first, losses, ids: BTreeSet::new(), counts: BTreeMap::new() });
    }

    /// Requests the next changes. Returns their number.
    async fn poll(&mut self, node: Node, wait_seconds: u64) -> Option<usize> {
        let client = &mut self.client;
        let token = &self.followed.as_ref()?.token;
        let call = client
            .call(Route::Changes, TABLE, "")
            .query("wait", wait_seconds)
            .query("limit", client.random.between(1, 40));
        let call = call.bearer(&client.tenant().agent).header("holdfast-session", token);
        client.session = None;
        let baseline = client.baseline(node, TABLE, None);
        match client.run.send(node, &call).await {
            Outcome::Done(response) => return Some(self.consume(&baseline, &response)),
            Outcome::Refused(response) if response.status == 410 => self.followed = None,
            Outcome::Refused(response) if !client.is_hidden(&baseline, &call, &response) => {
                client.run.unexpected(node, &call, &response);
            }
            _ => {}
        }
        self.client.fail_over();
        self.client.pause(100, 500).await;
        None
    }

    fn consume(&mut self, baseline: &Baseline, response: &Response) -> usize {
        let (changes, Some(followed)) = (items(response, "changes"), &mut self.followed) else { return 0 };
        followed.token = response.session.clone().unwrap_or_default();
        for change in changes {
            let key = change["key"].as_str().unwrap_or_default();
            if !followed.ids.insert(change["id"].to_string()) {
                self.client.violation(Check::Feed, baseline, key, &format!("change {} arrived twice", change["id"]));
            }
            let names = change["changed"].as_array().into_iter().flatten().filter_map(|name| name.as_str());
            let mut fields: Vec<&str> = names.map(stem).collect();
            fields.extend(fields.is_empty().then_some(DELETED));
            for field in fields {
                *followed.counts.entry((key.to_owned(), field.to_owned())).or_default() += 1;
            }
            self.client.judge_record(baseline, key, Some(&change["record"]).filter(|record| !record.is_null()));
        }
        changes.len()
    }

    /// Reads all changes that a node has, and checks that none is missing that its region has acknowledged.
    // Invariant (clients): A change-feed consumer gets every change once, or learns that some are gone.
    pub async fn catch_up(&mut self, node: Node) {
        // A linearizable read of any key yields `baseline.applied`, the writes that the node must have from now on.
        let call = self.client.call(Route::Get, TABLE, "none");
        let Some((baseline, _)) = self.client.read(node, TABLE, Some(Level::Linearizable), call).await else { return };
        loop {
            match self.poll(node, 0).await {
                Some(0) => break,
                Some(_) => {}
                None => return,
            }
        }
        let (Some(followed), model) = (&self.followed, self.client.model()) else { return };
        let table = &model.tables[TABLE];
        let mut expected: BTreeMap<(String, String), usize> = BTreeMap::new();
        // Expect a change for each field that such a write has changed since the beginning, unless it is being retired.
        for (key, entries) in table.records.iter().filter(|_| followed.losses == model.losses) {
            for entry in
                entries.iter().filter(|entry| entry.write >= followed.first && baseline.applied.has(entry.write))
            {
                let fields = match &entry.change {
                    Change::Delete => vec![DELETED],
                    Change::Put(fields) | Change::Patch(fields) => {
                        // An extreme that is not exceeded does not change.
                        let changes = |(field, effect): &(&String, &Effect)| {
                            (rule(field) == Rule::Lww || matches!(effect, Effect::Add(_))) && table.is_staying(field)
                        };
                        fields.iter().filter(changes).map(|(field, _)| field.as_str()).collect()
                    }
                };
                fields.into_iter().for_each(|field| *expected.entry((key.clone(), field.to_owned())).or_default() += 1);
            }
        }
        drop(model);
        let got = |key_field| followed.counts.get(key_field).copied().unwrap_or(0);
        if let Some((key_field, count)) = expected.iter().find(|(key_field, count)| got(*key_field) < **count) {
            let why = format!("a consumer got {} of {count} changes of '{}'", got(key_field), key_field.1);
            self.client.violation(Check::Feed, &baseline, &key_field.0, &why);
        }
    }

    /// Checks the consumer once all clients have stopped.
    pub async fn finish(mut self) {
        let node = self.client.node();
        self.catch_up(node).await;
    }
}
