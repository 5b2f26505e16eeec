//! The final checks of a run: in a healthy, idle cluster, every node must agree with the responses that clients got.

use super::client::{Client, ReadLevel};
use super::follow::FeedConsumer;
use super::generate::{GROUPS, NEVER_MS};
use super::pages::{ListQuery, SEARCHES};
use super::run::{RunState, items, next_page_token};
use super::write::{Precondition, WriteOperation};
use crate::model::record::{FieldEffect, RecordChange};
use crate::model::table::{ConstraintState, TableRole};
use crate::{Check, Feature, Node, Random, Route};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::Instant;

/// The error is a violation: the check that failed, and a message.
pub(super) type CheckResult<T = ()> = Result<T, (Check, String)>;

pub(super) fn service_violation(error: String) -> (Check, String) {
    (Check::Service, error)
}

/// Waits for replication, then checks feeds, tables, erasures, recordings and convergence. Tenants and tables that may
/// be discarded are skipped. Legal holds are released first, because they block expiry and erasure.
pub async fn check_all(run: &Arc<RunState>, consumers: Vec<FeedConsumer>) -> CheckResult {
    let client = |tenant| Client::new(run, tenant, Random::new(run.swarm.seed, 0xf1a1));
    let (mut live, discarded): (Vec<Client>, Vec<Client>) =
        (0..run.tenants.len()).map(client).partition(|client| !client.model().discard_state.may_be_discarded);
    for client in &mut live {
        wait_for_replication(client).await.map_err(service_violation)?;
    }
    for consumer in consumers {
        consumer.finish().await;
    }
    for client in &mut live {
        client.release_legal_hold().await?;
    }
    for client in &mut live {
        let tables: Vec<usize> = (0..client.model().tables.len()).collect();
        for table in tables {
            if !client.model().tables[table].discard_state.may_be_discarded && !run.has_failed() {
                client.verify_table(table).await?;
            }
        }
        client.verify_erasures().await?;
        if client.has_feature(Feature::Recordings) && !run.has_failed() {
            client.verify_recordings().await?;
        }
    }
    for client in discarded.iter().filter(|client| client.model().is_destroyed) {
        wait_for_tenant_erasure(client).await?;
    }
    run.retry(|| check_convergence(run)).await.map_err(|error| (Check::Convergence, error))
}

/// Waits until all regions of a tenant have all its acknowledged writes. Changes replicate in order, so it is enough
/// that one more write from each region is confirmed by all others.
pub async fn wait_for_replication(client: &mut Client) -> Result<(), String> {
    let run = &client.run;
    let tenant = client.tenant();
    let durable = client.model().acknowledged_writes();
    let put = json!({"op": "put", "table": "marks", "key": "mark", "fields": {"n": 1}, "overwrite": true});
    let call = Route::Transact.call(&[tenant.name]).bearer(&tenant.agent_token).json(json!({"operations": [put]}));
    let regions = tenant.regions();
    let call = match regions.len() - 1 {
        0 => call,
        other_count => call.header("holdfast-durability", format_args!("remote:{other_count}")),
    };
    for region in &regions {
        let write = async || match run.try_send(run.first_node(*region), &call).await?.status {
            200 => Ok(()),
            _ => Err(format!("a write of {} in {} reaches no other regions", tenant.name, run.region_name(*region))),
        };
        run.retry(&write).await?;
    }
    regions.iter().for_each(|region| client.model().mark_applied(*region, &durable));
    Ok(())
}

/// Waits until a tenant that was deleted permanently is erased.
async fn wait_for_tenant_erasure(client: &Client) -> CheckResult {
    let run = &client.run;
    let name = client.tenant().name;
    let call = Route::Erasures.call(&[]).bearer(&run.admin_token);
    let check_ended = async || {
        let list = run.try_send(run.first_node(run.serving_regions()[0]), &call).await?;
        let erasure = items(&list, "erasures").iter().find(|entry| entry["tenant"] == name && entry["whole"] == true);
        erasure
            .filter(|erasure| !erasure["ended_ms"].is_null())
            .map(drop)
            .ok_or(format!("{name} is not erased: {erasure:?}"))
    };
    // A hold that was requested without a response may have come after the deletion, and cannot be ended any more.
    if !client.model().has_uncertain_hold {
        run.retry(&check_ended).await.map_err(|error| (Check::Removal, error))?;
        run.report.lock().erased_texts.push(format!("{name}~"));
    }
    Ok(())
}

/// Checks that all regions report the same state of each partition that they hold completely.
async fn check_convergence(run: &RunState) -> Result<(), String> {
    let mut reference_states: BTreeMap<String, Value> = BTreeMap::new();
    for region in run.serving_regions() {
        let hashes =
            run.try_send(run.first_node(region), &Route::Convergence.call(&[]).bearer(&run.admin_token)).await?;
        for partition in items(&hashes, "partitions").iter().filter(|partition| partition["whole"] == true) {
            let first = reference_states.entry(partition["partition"].to_string()).or_insert_with(|| partition.clone());
            if first != partition {
                return Err(format!("{} has {partition}, another region {first}", run.region_name(region)));
            }
        }
    }
    Ok(())
}

impl Client {
    async fn release_legal_hold(&mut self) -> CheckResult {
        let node = self.random_node();
        let now = self.run.now();
        self.model().legal_holds.iter_mut().for_each(|(_, ended)| *ended = ended.or(Some(now)));
        self.run.must_send(node, &self.legal_hold_call(None)).await.map(drop).map_err(service_violation)
    }

    /// Reads a whole list at a node, and checks it.
    async fn list_and_check(&mut self, node: Node, table: usize, query: ListQuery) -> CheckResult<Vec<Value>> {
        let call = query.apply_to(self.table_call(Route::List, table, "")).query("limit", 500);
        let deadline = Instant::now() + self.run.settings.timeout;
        let mut token = None;
        let mut records = Vec::new();
        let mut first_baseline = None;
        loop {
            match self.read(node, table, Some(ReadLevel::Linearizable), call.clone().page(token.as_deref())).await {
                Some((baseline, page)) if page.status == 200 => {
                    for record in items(&page, "records") {
                        self.check_record(&baseline, record["key"].as_str().unwrap_or_default(), Some(record));
                    }
                    records.extend_from_slice(items(&page, "records"));
                    let first_baseline = first_baseline.get_or_insert(baseline);
                    token = next_page_token(&page);
                    if token.is_none() {
                        self.check_list(first_baseline, query, &records, true);
                        return Ok(records);
                    }
                }
                other if Instant::now() >= deadline => {
                    let node = self.run.node_name(node);
                    let body = other.map(|(_, page)| page.body);
                    return Err(service_violation(format!("{node} does not list {}: {body:?}", call.request.path)));
                }
                _ => drop(self.pause(200, 200).await),
            }
        }
    }

    /// Lists a table at every node. Then all its records must expire, or all its stock must sell, if either applies.
    async fn verify_table(&mut self, table: usize) -> CheckResult {
        self.wait_for_table(table).await.map_err(service_violation)?;
        let (role, expires) = {
            let table_model = &self.model().tables[table];
            (table_model.role, table_model.lifetime.is_some() || table_model.run_start_ms.is_some())
        };
        if role == TableRole::Tickets {
            return self.verify_tickets().await;
        }
        let mut records = Vec::new();
        for node in self.run.nodes(self.tenant().regions()) {
            records = self.list_and_check(node, table, ListQuery::Prefix("")).await?;
            match role {
                TableRole::Notes if node == self.run.first_node(node.region) => {
                    self.list_and_check(node, table, ListQuery::Group(GROUPS[node.region % GROUPS.len()])).await?;
                    self.list_and_check(node, table, ListQuery::Rank(0, false)).await?;
                    if self.has_feature(Feature::Queries) {
                        self.verify_queries(node, table).await?;
                    }
                }
                TableRole::Bank => {
                    let baseline = self.take_baseline(node, table, None);
                    self.check_bank_total(&baseline, &records);
                }
                _ => {}
            }
        }
        if expires {
            return self.wait_for_expiry(table).await;
        }
        if role == TableRole::Stock && self.model().tables[table].constraint == ConstraintState::Enforced {
            return self.sell_out(table, &records).await;
        }
        Ok(())
    }

    /// Checks that a node serves searches, dry runs and SQL, whose refusals under faults are no violation.
    async fn verify_queries(&mut self, node: Node, table: usize) -> CheckResult {
        // Each region takes a third of them.
        for (filter, order) in SEARCHES.into_iter().skip(node.region % 3).step_by(3) {
            self.list_and_check(node, table, ListQuery::Search(filter, order)).await?;
        }
        let deadline = Instant::now() + self.run.settings.timeout;
        loop {
            // After a change of the topology, the node may not have the tenant's records.
            let dry_run_ok = self.run.changes_topology() || self.dry_run(node, table).await;
            let sql_ok = !self.has_feature(Feature::Sql) || table > 0 || self.query_sql(node, table, false).await;
            let sql_ok = sql_ok
                && (!self.has_feature(Feature::PostgresPort) || table > 0 || self.query_sql(node, table, true).await);
            if dry_run_ok && sql_ok {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let request_kind = if dry_run_ok { "query in SQL" } else { "dry run" };
                return Err(service_violation(format!("{} serves no {request_kind}", self.run.node_name(node))));
            }
            self.pause(200, 200).await;
        }
    }

    async fn verify_tickets(&mut self) -> CheckResult {
        let deadline = Instant::now() + self.run.settings.timeout;
        for node in self.run.nodes(self.tenant().regions()) {
            while !self.read_tickets(node).await {
                if Instant::now() >= deadline {
                    return Err(service_violation(format!("{} does not list the tickets", self.run.node_name(node))));
                }
                self.pause(200, 200).await;
            }
        }
        Ok(())
    }

    /// Waits until all records have expired. If each record has its own expiry time, waits only for those whose time is
    /// within the run.
    async fn wait_for_expiry(&mut self, table: usize) -> CheckResult {
        let deadline = Instant::now() + self.run.settings.timeout;
        let run_start_ms = self.model().tables[table].run_start_ms;
        // The only node of a region writes by its own clock until it reaches another, and such a record expires late.
        let has_single_node = self.run.cluster.regions().iter().any(|(_, nodes)| *nodes == 1);
        let latest_ms = self.run.cluster.unix_ms() + self.run.settings.clock_skew.as_millis() as u64;
        let must_expire = |record: &&Value| match run_start_ms {
            Some(run_start_ms) => record["fields"]["until"].as_u64().is_some_and(|ms| ms < run_start_ms + NEVER_MS),
            None => !(has_single_node && record["updated_ms"].as_u64().is_some_and(|ms| ms > latest_ms)),
        };
        loop {
            let node = self.random_node();
            let remaining =
                self.list_and_check(node, table, ListQuery::Prefix("")).await?.iter().filter(must_expire).count();
            if remaining == 0 || self.run.has_failed() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err((Check::Removal, format!("{remaining} records of {} do not expire", self.tenant().name)));
            }
            self.pause(1_000, 1_000).await;
        }
    }

    /// Takes all stock of all items in one transaction, wherever it was added.
    // Invariant (clients): All stock can be taken, wherever it was added.
    async fn sell_out(&mut self, table: usize, items: &[Value]) -> CheckResult {
        let take = |item: &Value| {
            let units = item["fields"]["units"].as_i64().filter(|units| *units > 0)?;
            let change = RecordChange::Patch([("units".to_owned(), FieldEffect::Add(-units))].into());
            Some(WriteOperation::new(table, item["key"].as_str()?, change, Precondition::Exists))
        };
        let operations: Vec<WriteOperation> = items.iter().filter_map(take).collect();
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
    async fn verify_erasures(&mut self) -> CheckResult {
        let deadline = Instant::now() + self.run.settings.timeout;
        while !self.poll_erasures().await {
            if Instant::now() >= deadline {
                return Err((Check::Removal, format!("an erasure of {} does not end", self.tenant().name)));
            }
            self.pause(500, 500).await;
        }
        // Collect for each erased record the `tag` values, unique to each write, that must be gone.
        let durable = self.model().durable_writes();
        let mut erased = Vec::new();
        self.tenant().regions().iter().for_each(|region| self.model().mark_applied(*region, &durable));
        {
            let model = self.model();
            for erasure in
                model.erasures.iter().filter(|erasure| !model.tables[erasure.table].discard_state.may_be_discarded)
            {
                for key in &erasure.keys {
                    let erased_writes: BTreeSet<_> =
                        model.history(erasure.table, key, &durable, self.run.now()).erased_writes().collect();
                    let tags = model
                        .field_writes(erasure.table, key, "tag")
                        .filter(|(write, _)| erased_writes.contains(write));
                    let tags: BTreeSet<String> = tags.filter_map(|(_, tag)| Some(tag.as_str()?.to_owned())).collect();
                    erased.push((erasure.table, key.clone(), tags));
                }
            }
        }
        // A later erasure of a record removes everything that an earlier erasure removes.
        let erased: BTreeMap<_, _> = erased.into_iter().map(|(table, key, tags)| ((table, key), tags)).collect();
        for region in self.tenant().regions().into_iter().filter(|_| !erased.is_empty()) {
            let node = self.run.first_node(region);
            self.region = region;
            let mut remaining_tags = self.read_conflicts(node).await.unwrap_or_default();
            for (table, key) in erased.keys() {
                self.get_record(*table, key).await;
                remaining_tags.extend(self.read_versions(node, *table, key).await.unwrap_or_default());
                remaining_tags.extend(self.read_audit_tags(node, *table, key).await.unwrap_or_default());
            }
            if let Some(tag) = erased.values().flatten().find(|tag| remaining_tags.contains(*tag)) {
                return Err((Check::Removal, format!("{} still has the erased {tag}", self.run.node_name(node))));
            }
        }
        let model = self.model();
        // The caller searches the nodes' storage for these tags. An erasure does not reach an unfinished copy.
        let uncopied = erased.into_iter().filter(|((table, _), _)| !model.tables[*table].is_copied);
        self.run.report.lock().erased_texts.extend(uncopied.flat_map(|(_, tags)| tags));
        Ok(())
    }
}
