//! The final checks of a run: in a healthy, idle cluster, every node must agree with the responses that clients got.

use super::client::{Client, Level};
use super::draw::{GROUPS, NEVER_MS};
use super::follow::Follower;
use super::pages::{Query, SEARCHES};
use super::run::{Run, items, next_page};
use super::write::{Condition, Operation};
use crate::model::record::{Change, Effect};
use crate::model::table::{Constraint, Role};
use crate::{Check, Feature, Node, Random, Route};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::Instant;

/// The error is a violation: the check that failed, and a message.
pub(super) type Verdict<T = ()> = Result<T, (Check, String)>;

pub(super) fn no_service(why: String) -> (Check, String) {
    (Check::Service, why)
}

/// Waits for replication, then checks feeds, tables, erasures, recordings and convergence. Tenants and tables that may
/// be discarded are skipped. Legal holds are released first, because they block expiry and erasure.
pub async fn all(run: &Arc<Run>, followers: Vec<Follower>) -> Verdict {
    let client = |tenant| Client::new(run, tenant, Random::new(run.swarm.seed, 0xf1a1));
    let (mut present, discarded): (Vec<Client>, Vec<Client>) =
        (0..run.tenants.len()).map(client).partition(|client| !client.model().presence.is_in_doubt);
    for client in &mut present {
        replicate(client).await.map_err(no_service)?;
    }
    for follower in followers {
        follower.finish().await;
    }
    for client in &mut present {
        client.end_hold().await?;
    }
    for client in &mut present {
        let tables: Vec<usize> = (0..client.model().tables.len()).collect();
        for table in tables {
            if !client.model().tables[table].presence.is_in_doubt && !run.has_failed() {
                client.verify(table).await?;
            }
        }
        client.verify_erasures().await?;
        if client.has(Feature::Recordings) && !run.has_failed() {
            client.verify_recordings().await?;
        }
    }
    for client in discarded.iter().filter(|client| client.model().is_destroyed) {
        await_tenant_erasure(client).await?;
    }
    run.retry(|| compare(run)).await.map_err(|why| (Check::Convergence, why))
}

/// Waits until all regions of a tenant have all its acknowledged writes. Changes replicate in order, so it is enough
/// that one more write from each region is confirmed by all others.
pub async fn replicate(client: &mut Client) -> Result<(), String> {
    let run = &client.run;
    let tenant = client.tenant();
    let durable = client.model().acknowledged_writes();
    let put = json!({"op": "put", "table": "marks", "key": "mark", "fields": {"n": 1}, "overwrite": true});
    let call = Route::Transact.call(&[tenant.name]).bearer(&tenant.agent).json(json!({"operations": [put]}));
    let regions = tenant.regions();
    let call = match regions.len() - 1 {
        0 => call,
        others => call.header("holdfast-durability", format_args!("remote:{others}")),
    };
    for region in &regions {
        let write = async || match run.attempt(run.first_node(*region), &call).await?.status {
            200 => Ok(()),
            _ => Err(format!("a write of {} in {} reaches no other regions", tenant.name, run.region_name(*region))),
        };
        run.retry(&write).await?;
    }
    regions.iter().for_each(|region| client.model().apply(*region, &durable));
    Ok(())
}

/// Waits until a tenant that was deleted permanently is erased.
async fn await_tenant_erasure(client: &Client) -> Verdict {
    let run = &client.run;
    let name = client.tenant().name;
    let call = Route::Erasures.call(&[]).bearer(&run.admin);
    let has_ended = async || {
        let list = run.attempt(run.first_node(run.serving()[0]), &call).await?;
        let erasure = items(&list, "erasures").iter().find(|one| one["tenant"] == name && one["whole"] == true);
        erasure
            .filter(|erasure| !erasure["ended_ms"].is_null())
            .map(drop)
            .ok_or(format!("{name} is not erased: {erasure:?}"))
    };
    // A hold that was requested without a response may have come after the deletion, and cannot be ended any more.
    if !client.model().may_be_held {
        run.retry(&has_ended).await.map_err(|why| (Check::Removal, why))?;
        run.report.lock().erased.push(format!("{name}~"));
    }
    Ok(())
}

/// Checks that all regions report the same state of each partition that they hold completely.
async fn compare(run: &Run) -> Result<(), String> {
    let mut known: BTreeMap<String, Value> = BTreeMap::new();
    for region in run.serving() {
        let hashes = run.attempt(run.first_node(region), &Route::Convergence.call(&[]).bearer(&run.admin)).await?;
        for partition in items(&hashes, "partitions").iter().filter(|partition| partition["whole"] == true) {
            let first = known.entry(partition["partition"].to_string()).or_insert_with(|| partition.clone());
            if first != partition {
                return Err(format!("{} has {partition}, another region {first}", run.region_name(region)));
            }
        }
    }
    Ok(())
}

impl Client {
    async fn end_hold(&mut self) -> Verdict {
        let node = self.node();
        let now = self.run.now();
        self.model().holds.iter_mut().for_each(|(_, ended)| *ended = ended.or(Some(now)));
        self.run.must_send(node, &self.hold(None)).await.map(drop).map_err(no_service)
    }

    /// Reads a whole list at a node, and checks it.
    async fn list(&mut self, node: Node, table: usize, query: Query) -> Verdict<Vec<Value>> {
        let call = query.of(self.call(Route::List, table, "")).query("limit", 500);
        let until = Instant::now() + self.run.settings.patience;
        let mut token = None;
        let mut records = Vec::new();
        let mut first = None;
        loop {
            match self.read(node, table, Some(Level::Linearizable), call.clone().page(token.as_deref())).await {
                Some((baseline, page)) if page.status == 200 => {
                    for record in items(&page, "records") {
                        self.judge_record(&baseline, record["key"].as_str().unwrap_or_default(), Some(record));
                    }
                    records.extend_from_slice(items(&page, "records"));
                    let first = first.get_or_insert(baseline);
                    token = next_page(&page);
                    if token.is_none() {
                        self.judge_list(first, query, &records, true);
                        return Ok(records);
                    }
                }
                other if Instant::now() >= until => {
                    let node = self.run.name(node);
                    let why = other.map(|(_, page)| page.body);
                    return Err(no_service(format!("{node} does not list {}: {why:?}", call.request.path)));
                }
                _ => drop(self.pause(200, 200).await),
            }
        }
    }

    /// Lists a table at every node. Then all its records must expire, or all its stock must sell, if either applies.
    async fn verify(&mut self, table: usize) -> Verdict {
        self.await_table(table).await.map_err(no_service)?;
        let (role, expires) = {
            let known = &self.model().tables[table];
            (known.role, known.lifetime.is_some() || known.epoch_ms.is_some())
        };
        if role == Role::Tickets {
            return self.verify_tickets().await;
        }
        let mut records = Vec::new();
        for node in self.run.nodes(self.tenant().regions()) {
            records = self.list(node, table, Query::Prefix("")).await?;
            match role {
                Role::Notes if node == self.run.first_node(node.region) => {
                    self.list(node, table, Query::Group(GROUPS[node.region % GROUPS.len()])).await?;
                    self.list(node, table, Query::Rank(0, false)).await?;
                    if self.has(Feature::Queries) {
                        self.verify_queries(node, table).await?;
                    }
                }
                Role::Bank => {
                    let baseline = self.baseline(node, table, None);
                    self.judge_sum(&baseline, &records);
                }
                _ => {}
            }
        }
        if expires {
            return self.await_expiry(table).await;
        }
        if role == Role::Stock && self.model().tables[table].constraint == Constraint::Holds {
            return self.sell_out(table, &records).await;
        }
        Ok(())
    }

    /// Checks that a node serves searches, dry runs and SQL, whose refusals under faults are no violation.
    async fn verify_queries(&mut self, node: Node, table: usize) -> Verdict {
        // Each region takes a third of them.
        for (filter, order) in SEARCHES.into_iter().skip(node.region % 3).step_by(3) {
            self.list(node, table, Query::Search(filter, order)).await?;
        }
        let until = Instant::now() + self.run.settings.patience;
        loop {
            // After a change of the topology, the node may not have the tenant's records.
            let checks = self.run.is_elastic() || self.dry_run(node, table).await;
            let reports = !self.has(Feature::Sql) || table > 0 || self.report(node, table, false).await;
            let reports = reports && (!self.has(Feature::Port) || table > 0 || self.report(node, table, true).await);
            if checks && reports {
                return Ok(());
            }
            if Instant::now() >= until {
                let what = if checks { "query in SQL" } else { "dry run" };
                return Err(no_service(format!("{} serves no {what}", self.run.name(node))));
            }
            self.pause(200, 200).await;
        }
    }

    async fn verify_tickets(&mut self) -> Verdict {
        let until = Instant::now() + self.run.settings.patience;
        for node in self.run.nodes(self.tenant().regions()) {
            while !self.read_tickets(node).await {
                if Instant::now() >= until {
                    return Err(no_service(format!("{} does not list the tickets", self.run.name(node))));
                }
                self.pause(200, 200).await;
            }
        }
        Ok(())
    }

    /// Waits until all records have expired; if they do so at a time of their own, those whose time is within the run.
    async fn await_expiry(&mut self, table: usize) -> Verdict {
        let until = Instant::now() + self.run.settings.patience;
        let epoch_ms = self.model().tables[table].epoch_ms;
        // The only node of a region writes by its own clock until it reaches another, and such a record expires late.
        let has_single_node = self.run.cluster.regions().iter().any(|(_, nodes)| *nodes == 1);
        let latest_ms = self.run.cluster.unix_ms() + self.run.settings.skew.as_millis() as u64;
        let is_due = |record: &&Value| match epoch_ms {
            Some(epoch_ms) => record["fields"]["until"].as_u64().is_some_and(|ms| ms < epoch_ms + NEVER_MS),
            None => !(has_single_node && record["updated_ms"].as_u64().is_some_and(|ms| ms > latest_ms)),
        };
        loop {
            let node = self.node();
            let left = self.list(node, table, Query::Prefix("")).await?.iter().filter(is_due).count();
            if left == 0 || self.run.has_failed() {
                return Ok(());
            }
            if Instant::now() >= until {
                return Err((Check::Removal, format!("{left} records of {} do not expire", self.tenant().name)));
            }
            self.pause(1_000, 1_000).await;
        }
    }

    /// Takes all stock of all items in one transaction, wherever it was added.
    // Invariant (clients): All stock can be taken, wherever it was added.
    async fn sell_out(&mut self, table: usize, items: &[Value]) -> Verdict {
        let take = |item: &Value| {
            let units = item["fields"]["units"].as_i64().filter(|units| *units > 0)?;
            let change = Change::Patch([("units".to_owned(), Effect::Add(-units))].into());
            Some(Operation::new(table, item["key"].as_str()?, change, Condition::Exists))
        };
        let operations: Vec<Operation> = items.iter().filter_map(take).collect();
        for _ in 0..5 {
            if operations.is_empty() || self.write(operations.clone()).await {
                return Ok(());
            }
            self.pause(500, 500).await;
        }
        Err((Check::Stock, format!("the stock of {} cannot be taken: {}", self.tenant().name, Value::from(items))))
    }

    /// Waits for the certificates of all erasures, and checks that no region has anything of the records.
    // Invariant (erasure): Nothing of erased records is left in any region.
    async fn verify_erasures(&mut self) -> Verdict {
        let until = Instant::now() + self.run.settings.patience;
        while !self.note_erasures().await {
            if Instant::now() >= until {
                return Err((Check::Removal, format!("an erasure of {} does not end", self.tenant().name)));
            }
            self.pause(500, 500).await;
        }
        // Collect for each erased record the `tag` values, unique to each write, that must be gone.
        let durable = self.model().durable();
        let mut erased = Vec::new();
        self.tenant().regions().iter().for_each(|region| self.model().apply(*region, &durable));
        {
            let model = self.model();
            for erasure in model.erasures.iter().filter(|erasure| !model.tables[erasure.table].presence.is_in_doubt) {
                for key in &erasure.keys {
                    let gone: BTreeSet<_> =
                        model.history(erasure.table, key, &durable, self.run.now()).erased().collect();
                    let tags = model.writers(erasure.table, key, "tag").filter(|(write, _)| gone.contains(write));
                    let tags: BTreeSet<String> = tags.filter_map(|(_, tag)| Some(tag.as_str()?.to_owned())).collect();
                    erased.push((erasure.table, key.clone(), tags));
                }
            }
        }
        // A later erasure of a record takes all that an earlier one takes.
        let erased: BTreeMap<_, _> = erased.into_iter().map(|(table, key, tags)| ((table, key), tags)).collect();
        for region in self.tenant().regions().into_iter().filter(|_| !erased.is_empty()) {
            let node = self.run.first_node(region);
            self.region = region;
            let mut left = self.conflicts(node).await.unwrap_or_default();
            for (table, key) in erased.keys() {
                self.get_record(*table, key).await;
                left.extend(self.versions(node, *table, key).await.unwrap_or_default());
                left.extend(self.audited(node, *table, key).await.unwrap_or_default());
            }
            if let Some(tag) = erased.values().flatten().find(|tag| left.contains(*tag)) {
                return Err((Check::Removal, format!("{} still has the erased {tag}", self.run.name(node))));
            }
        }
        let model = self.model();
        // The caller searches the nodes' storage for these tags. An erasure does not reach an unfinished copy.
        let uncopied = erased.into_iter().filter(|((table, _), _)| !model.tables[*table].is_copied);
        self.run.report.lock().erased.extend(uncopied.flat_map(|(_, tags)| tags));
        Ok(())
    }
}
