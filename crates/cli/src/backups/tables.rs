//! Writes restored tables into a running cluster, through its API.
//!
//! The tenant is first restored into a temporary store, [`RestoredTenant`]. A [`TableRestore`] then copies the records
//! of each table, and adds constraints and indexes last. Running it again completes an interrupted restore.
//!
//! Invariant: no value from before a record's erasure is copied, and records go only into a new table or one that an
//! earlier run restored from the same table and point in time.

use super::options::progress_bar;
use crate::connection::Client;
use crate::connection::error_kind;
use crate::terminal::show::now_ms;
use anyhow::{Context as _, Result, bail};
use backup::restore::RestoreSource;
use backup::restore::scratch::RestoredTenant;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_client::Kind;
use model::limit::FIELDS_MAX;
use model::{Record, Table};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use store::types::{ErasureList, FieldSpec, NewTable, TableChanges, TableSource, TableView};
use tokio::task::block_in_place;

/// The number of records in a transaction.
const BATCH_RECORDS: usize = 100;
/// The size in bytes at which a transaction's JSON is full. It leaves room in the request for one more field.
const BATCH_BYTES: usize = 256 * 1024;
const CONCURRENCY: usize = 8;
const IS_BUCKET_HINT: &str = "it is a bucket, which `holdfast restore recordings` restores";

/// The time of the last erasure of each record key, in Unix milliseconds.
type ErasureTimes = BTreeMap<String, u64>;

/// Restores a tenant from the backups into a temporary store inside `folder`.
pub(super) fn unpack(source: &RestoreSource, tenant: &str, folder: &Path) -> Result<RestoredTenant> {
    let bar = progress_bar("reading", 0)?;
    let scratch = RestoredTenant::restore(source, tenant, folder, &|size_bytes| {
        bar.inc_length(size_bytes);
        bar.inc(size_bytes);
    });
    bar.finish_and_clear();
    scratch
}

/// Fails unless the user can create tables and write to them. A grant that is limited to tables covers no new one.
pub(super) async fn require_roles(client: &Client, tenant: &str) -> Result<()> {
    let me = client.me().await?;
    let is_permitted = |action: &str| me.permissions.iter().any(|permission| permission == action);
    let is_unrestricted = |role: &iam::types::HeldRole| role.tables.is_none() && role.withheld.is_none();
    let mut agents = me.roles.iter().filter(|held| held.role == "agent").peekable();
    let can_write = if agents.peek().is_some() { agents.any(is_unrestricted) } else { is_permitted("record.write") };
    if let Some(reason) = me.roles.iter().find_map(|held| held.withheld.as_ref()).filter(|_| !can_write) {
        anyhow::bail!("a restore needs the role `agent` for all tables, and a role of yours is withheld: {reason}");
    }
    anyhow::ensure!(
        me.user.tenant.as_deref() == Some(tenant) && is_permitted("table.manage") && can_write,
        "log in as a user of {tenant} with the roles `tenant-admin` and `agent`, both for all tables"
    );
    Ok(())
}

/// Restores the tables with these names, or all. Only a dry run may lack a client.
pub(super) async fn restore(
    client: Option<&Client>,
    scratch: &RestoredTenant,
    names: &[String],
    suffix: &str,
    dry_run: bool,
    (with_expiry, renews_retention): (bool, bool),
) -> Result<()> {
    let tenant = &scratch.tenant.name;
    let mut jobs = Vec::new();
    // All tables are checked before any is written.
    for table in select_tables(scratch, names)? {
        let job = TableRestore::new(client, scratch, table, suffix).await?;
        // A copy beside the live table also serves to inspect records that have expired.
        jobs.push(TableRestore {
            keeps_expired: !with_expiry && job.target_name != table.name,
            renews_retention,
            ..job
        });
    }
    for job in jobs {
        let count = job.copy_records(client.filter(|_| !dry_run)).await?;
        let name = &job.target_name;
        let source_name = &job.table.name;
        match client.filter(|_| !dry_run) {
            Some(client) => job
                .apply_settings(client, true)
                .await
                .map(|()| println!("{tenant}/{name}: {count} records of {source_name}"))?,
            None => println!("{tenant}/{source_name}: {count} records would be in {tenant}/{name}"),
        }
        if let Some(field) = scratch.describe(job.table).expires_at.filter(|_| job.keeps_expired) {
            let command = format!("holdfast tables change {tenant}/{name} --expires-at {field}");
            eprintln!("holdfast: the records of {name} do not expire until `{command}`");
        }
    }
    Ok(())
}

fn select_tables<'a>(scratch: &'a RestoredTenant, names: &[String]) -> Result<Vec<&'a Table>> {
    let tenant = &scratch.tenant;
    let tables = || tenant.tables.iter().filter(|table| !table.is_bucket());
    if names.is_empty() {
        for bucket in tenant.tables.iter().filter(|table| table.is_bucket()) {
            eprintln!("holdfast: {}/{} is left out: {IS_BUCKET_HINT}", tenant.name, bucket.name);
        }
        return Ok(tables().collect());
    }
    if let Some(bucket) = names.iter().find(|name| tenant.bucket(name).is_some()) {
        bail!("{}/{bucket}: {IS_BUCKET_HINT}", tenant.name);
    }
    let table_names = || tables().map(|table| table.name.as_str()).collect::<Vec<_>>().join(", ");
    let find = |name: &String| {
        tenant.table(name).with_context(|| {
            format!("{} had no table '{name}' at that point in time; it had {}", tenant.name, table_names())
        })
    };
    names.iter().map(find).collect()
}

/// Returns the erased keys of this table, of tables that were restored from it, and of any other table of its name.
async fn load_erasures(client: &Client, table: &Table) -> Result<ErasureTimes> {
    let list: ErasureList = client.read("/v1/erasures").await.context("cannot read the erasures to apply")?;
    let mut erased = ErasureTimes::new();
    for erasure in &list.erasures {
        // `ids` has a table's own id and those of the tables that it was restored from; `keys` is by table name.
        let related =
            erasure.tables.iter().filter(|other| other.ids.contains(&table.id.get())).map(|other| &other.name);
        for key in related.chain([&table.name]).filter_map(|name| erasure.keys.get(name)).flatten() {
            let last_ms = erased.entry(key.clone()).or_default();
            *last_ms = erasure.requested_ms.max(*last_ms);
        }
    }
    Ok(erased)
}

pub(super) struct TableRestore<'a> {
    scratch: &'a RestoredTenant,
    table: &'a Table,
    /// The name of the new table.
    pub(super) target_name: String,
    erased: ErasureTimes,
    /// Whether an earlier attempt has created the new table.
    target_exists: bool,
    /// Whether the new table gets no `expires_at`, so that expired records stay.
    keeps_expired: bool,
    /// Whether the retention of its records begins again.
    renews_retention: bool,
}

impl<'a> TableRestore<'a> {
    pub(super) async fn new(
        client: Option<&Client>,
        scratch: &'a RestoredTenant,
        table: &'a Table,
        suffix: &str,
    ) -> Result<Self> {
        let mut job = Self::with_name(scratch, table, format!("{}{suffix}", table.name));
        Table { name: job.target_name.clone(), ..table.clone() }
            .check()
            .with_context(|| format!("--suffix: {}", job.target_name))?;
        if let Some(client) = client {
            (job.erased, job.target_exists) = (load_erasures(client, table).await?, job.can_resume(client).await?);
        }
        Ok(job)
    }

    pub(super) const fn with_name(scratch: &'a RestoredTenant, table: &'a Table, name: String) -> Self {
        Self {
            scratch,
            table,
            target_name: name,
            erased: ErasureTimes::new(),
            target_exists: false,
            keeps_expired: false,
            renews_retention: false,
        }
    }

    pub(super) fn path(&self, rest: &str) -> String {
        format!("/v1/tenants/{}/{rest}", self.scratch.tenant.name)
    }

    pub(super) fn source(&self) -> TableSource {
        TableSource { table: self.table.id.get(), moment_ms: self.scratch.point_in_time_ms }
    }

    /// Returns whether an earlier attempt has created the new table. Any other table of that name is an error.
    async fn can_resume(&self, client: &Client) -> Result<bool> {
        let Some(existing) = client.find::<TableView>(&self.path(&format!("tables/{}", self.target_name))).await?
        else {
            return Ok(false);
        };
        let name = format!("{}/{}", self.scratch.tenant.name, self.target_name);
        let source = existing.restored_from;
        match source
            .filter(|source| source.table == self.table.id.get())
            .map(|source| backup::format_time(source.moment_ms))
        {
            _ if source == Some(self.source()) => Ok(true),
            Some(point_in_time) => {
                bail!(
                    "{name} is from another time: choose another --suffix, drop it, or complete it with --at {point_in_time}"
                )
            }
            None => bail!("{name} exists and holds other records: choose another --suffix"),
        }
    }

    /// Returns whether a record must stay erased: the erasure came after the backup, or the record has values from
    /// before the erasure, as it may in a region that the erasure had not reached yet.
    fn is_erased(&self, key: &str, record: &Record) -> bool {
        self.scratch.is_erased(self.table, key, record)
            || self.erased.get(key).is_some_and(|at_ms| {
                *at_ms >= self.scratch.point_in_time_ms
                    || record.visible_fields().any(|(_, state)| state.stamp().hlc.wall_ms() < *at_ms)
            })
    }

    /// Creates the table without constraints, which stored records need not meet, and writes the records. Returns their
    /// number. Without a client it only counts them.
    pub(super) async fn copy_records(&self, client: Option<&Client>) -> Result<usize> {
        if let Some(client) = client.filter(|_| !self.target_exists) {
            let field = |field: &model::Field| FieldSpec {
                name: field.name.clone(),
                kind: field.kind,
                merge: field.merge,
                ..Default::default()
            };
            let name = self.target_name.clone();
            let fields = self.table.fields.iter().map(field).collect();
            let (indexes, unique_indexes, strong, history_days, combine_reads, expires_at) = Default::default();
            let restored_from = Some(self.source());
            let new = NewTable {
                name,
                fields,
                indexes,
                unique_indexes,
                strong,
                history_days,
                combine_reads,
                expires_at,
                restored_from,
            };
            client.post(&self.path("tables"), &new).await.map_err(|error| match error_kind(&error) {
                Some(Kind::ApprovalRequired) => {
                    self.approval_error(error, "needs an approval, and later another for its rules")
                }
                _ => error,
            })?;
        }
        // Copies page by page. `parts` has the operations of each record; none if the table has none of its fields.
        let mut after = None;
        let mut count = 0;
        let mut skipped = 0;
        let path = self.path("transactions");
        let period_ms = self.scratch.latest_retention_ms(self.table).filter(|_| !self.renews_retention);
        let mut expired = 0;
        let is_expired = |record: &Record| period_ms.is_some_and(|ms| record.written_at().wall_ms() + ms < now_ms());
        loop {
            let (mut records, next) = block_in_place(|| self.scratch.records(self.table, after))?;
            let erased: Vec<_> = records.extract_if(.., |(key, record)| self.is_erased(key, record)).collect();
            if let Some(client) = client.filter(|_| self.target_exists) {
                self.erase(client, erased.into_iter().map(|(key, _)| key).collect()).await?;
            }
            expired += records.iter().filter(|(_, record)| is_expired(record)).count();
            let parts: Vec<_> = records.iter().map(|(key, record)| self.operations(key, record)).collect();
            let nonempty = parts.iter().filter(|parts| !parts.is_empty()).count();
            count += nonempty;
            skipped = skipped + parts.len() - nonempty;
            // Round N writes part N of each record, so that the `put` of a large record precedes its `patch`es.
            for part in 0..parts.iter().map(Vec::len).max().unwrap_or(0) {
                let Some(client) = client else { break };
                let batches = into_batches(parts.iter().filter_map(|parts| parts.get(part).cloned()).collect());
                let written =
                    stream::iter(batches).map(async |batch| client.post(&path, &json!({"operations": batch})).await);
                let written = written.buffer_unordered(CONCURRENCY).try_for_each(|_| async { Ok(()) });
                written.await.context("run this again: it writes the same records again")?;
            }
            let Some(next) = next else { break };
            after = Some(next);
        }
        if expired > 0 {
            eprintln!(
                "holdfast: warning: {expired} records of {} are past its retention period as of the last backup, and \
                 expire again: lengthen the period first, or use `restore tables --renew`",
                self.table.name
            );
        }
        if skipped > 0 {
            println!(
                "{skipped} records of {} had only values of fields that were removed, and are left out",
                self.table.name
            );
        }
        Ok(count)
    }

    /// Erases the records with these keys from the new table, if an earlier attempt copied them before they were erased
    /// from the source.
    async fn erase(&self, client: &Client, keys: Vec<String>) -> Result<()> {
        let mut records = Vec::new();
        for key in keys {
            let path = self.path(&format!("tables/{}/records/{}", self.target_name, holdfast_client::encode(&key)));
            records.extend(client.find::<Value>(&path).await?.map(|_| key));
        }
        if !records.is_empty() {
            let result = client.post(&self.path("erasures"), &json!({"records": {&self.target_name: records}})).await;
            result.with_context(|| {
                format!("{} has records that were erased from {} since", self.target_name, self.table.name)
            })?;
        }
        Ok(())
    }

    /// Splits a record into a `put` and, if it is large, further `patch`es. Returns each with its size in bytes.
    fn operations(&self, key: &str, record: &Record) -> Vec<(usize, Value)> {
        let mut parts: Vec<(usize, Map<String, Value>)> = Vec::new();
        for (name, value) in record
            .visible_fields()
            .filter_map(|(id, state)| Some((&self.table.field_by_id(id)?.name, state.value().to_json())))
        {
            if parts
                .last()
                .is_none_or(|(size_bytes, fields)| *size_bytes >= BATCH_BYTES || fields.len() + 1 >= FIELDS_MAX)
            {
                parts.push((key.len(), Map::new()));
            }
            let (size_bytes, fields) = parts.last_mut().expect("a part was pushed above");
            *size_bytes += name.len() + value.to_string().len();
            fields.insert(name.clone(), value);
        }
        let operation = |(index, (size_bytes, fields))| {
            let mut operation = match index {
                0 => json!({"op": "put", "table": self.target_name, "key": key, "fields": fields, "overwrite": true}),
                _ => json!({"op": "patch", "table": self.target_name, "key": key, "set": fields}),
            };
            if !self.renews_retention {
                operation["written_ms"] = record.written_at().wall_ms().into();
            }
            (size_bytes, operation)
        };
        parts.into_iter().enumerate().map(operation).collect()
    }

    /// Gives the table the constraints, indexes and settings that it had.
    pub(super) async fn apply_settings(&self, client: &Client, with_references: bool) -> Result<()> {
        // Without `..`, so that a new setting cannot be forgotten.
        let TableView {
            mut fields,
            indexes,
            strong,
            history_days,
            combine_reads,
            expires_at,
            id: _,
            name: _,
            version: _,
            etag: _,
            copied_from: _,
            restored_from: _,
            pending_regions: _,
            check: _,
        } = self.scratch.describe(self.table);
        // A reference to the table itself moves to the new table. One to a table that is gone is dropped.
        for field in &mut fields {
            let Some(target) = field.references.take().filter(|_| with_references) else { continue };
            let target = if target == self.table.name { self.target_name.clone() } else { target };
            let kind = if self.scratch.tenant.bucket(&target).is_some() { "buckets" } else { "tables" };
            match client.find::<serde_json::Value>(&self.path(&format!("{kind}/{target}"))).await? {
                Some(_) => field.references = Some(target),
                None => {
                    println!("{}.{} refers to no table, because there is no {target} now", self.target_name, field.name)
                }
            }
        }
        let indexes = |unique| {
            indexes.iter().filter(|index| index.unique == unique).map(|index| index.fields.clone()).collect::<Vec<_>>()
        };
        let changes = TableChanges {
            add_indexes: indexes(false),
            add_unique_indexes: indexes(true),
            change_fields: fields,
            strong: Some(strong),
            expires_at: expires_at.filter(|_| !self.keeps_expired),
            history_days: Some(history_days),
            combine_reads: Some(combine_reads),
            ..Default::default()
        };
        let changed = client.patch(&self.path(&format!("tables/{}", self.target_name)), &changes).await;
        changed.map(drop).map_err(|error| match error_kind(&error) {
            Some(Kind::ApprovalRequired) => {
                self.approval_error(error, "has its records; its rules and indexes need an approval")
            }
            _ => error.context("the records are there, but not the rules and indexes: run this again"),
        })
    }

    /// Explains a missing approval, without the client's remark that nothing was changed: earlier steps may be done.
    fn approval_error(&self, error: anyhow::Error, state: &str) -> anyhow::Error {
        let error = error.downcast::<holdfast_client::Error>().map_or_else(|other| other, anyhow::Error::new);
        // Without --at, the repeated command would restore a later backup than the approved one.
        let name = &self.target_name;
        let point_in_time = backup::format_time(self.scratch.point_in_time_ms);
        error.context(format!(
            "{name} {state}. After the approval, repeat it with --at {point_in_time} or a handover for that time"
        ))
    }
}

fn into_batches(operations: Vec<(usize, Value)>) -> Vec<Vec<Value>> {
    let mut batches = vec![Vec::new()];
    let mut size_bytes = 0;
    for (operation_bytes, operation) in operations {
        let last = batches.last_mut().expect("batches is never empty");
        if last.len() >= BATCH_RECORDS || size_bytes + operation_bytes > BATCH_BYTES {
            batches.push(vec![operation]);
            size_bytes = operation_bytes;
        } else {
            last.push(operation);
            size_bytes += operation_bytes;
        }
    }
    batches.retain(|batch| !batch.is_empty());
    batches
}
