//! Writes the batches of an import as transactions, or has the cluster check them, and finds the rows that it refuses.

use super::counts::ImportCounts;
use super::progress::Refusal;
use super::rows::ValidRow;
use crate::connection::Client;
use crate::data::name::TableName;
use crate::terminal::show::sanitise;
use anyhow::Result;
use holdfast_client::{Kind, Problem, Violation};
use model::MergeRule;
use replica::control::UPGRADE_REQUIRED;
use serde::Deserialize;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use store::types::{Comparison, FieldSpec as Field, HIDDEN_FIELD_REQUIRED, LookupResult};

/// Consecutive rows of the file: the valid ones, which form one transaction, and those refused between them.
#[derive(Default)]
pub(super) struct ImportBatch {
    pub(super) rows: Vec<ValidRow>,
    pub(super) size_bytes: usize,
    pub(super) refused: Vec<Refusal>,
    pub(super) next_line: u64,
    pub(super) counts: ImportCounts,
}

pub(super) struct BatchSender<'a> {
    client: &'a Client,
    table: &'a TableName,
    fields: &'a [Field],
    is_merge: bool,
    is_dry_run: bool,
    /// False once the cluster has refused to compare: it has nodes of an earlier release, or allows no dry run.
    pub(super) is_comparing: Cell<bool>,
    /// The keys of the records that a dry run would have created, if later rows can refer to them.
    created_keys: RefCell<HashSet<String>>,
}

#[derive(Deserialize)]
struct TransactionResponse {
    comparison: Option<Comparison>,
}

impl<'a> BatchSender<'a> {
    pub(super) fn new(
        client: &'a Client,
        table: &'a TableName,
        fields: &'a [Field],
        merges: bool,
        is_dry_run: bool,
    ) -> Self {
        Self {
            client,
            table,
            fields,
            is_merge: merges,
            is_dry_run,
            is_comparing: Cell::new(true),
            created_keys: RefCell::default(),
        }
    }

    /// Returns the fields that refer to records of the same table.
    fn self_references(&self) -> impl Iterator<Item = &'a Field> {
        self.fields.iter().filter(|field| field.references.as_ref() == Some(&self.table.table))
    }

    /// Whether a row may refer to one in an earlier batch, so that batches must be sent one at a time.
    pub(super) fn has_self_references(&self) -> bool {
        self.self_references().next().is_some()
    }

    /// Writes a batch. If the cluster refuses some rows, moves them to `refused` and retries with the others. If it
    /// finds the transaction too large, writes it in parts.
    pub(super) async fn send(&self, batch: Result<ImportBatch>) -> Result<ImportBatch> {
        let mut batch = batch?;
        let mut offset = 0;
        let mut chunk_rows = batch.rows.len();
        while offset < batch.rows.len() {
            let rows = &batch.rows[offset..batch.rows.len().min(offset + chunk_rows)];
            let is_compared = self.is_comparing.get();
            let error = match if is_compared { self.compare(rows).await } else { self.write(rows).await } {
                Ok(counts) => {
                    batch.counts.add(&counts);
                    offset += rows.len();
                    continue;
                }
                Err(error) => error,
            };
            let Some(holdfast_client::Error::Refused(problem)) = error.downcast_ref() else { return Err(error) };
            if matches!(problem.kind, Kind::TooLarge) && rows.len() > 1 {
                chunk_rows = rows.len() / 2;
                continue;
            }
            if is_compared && self.stop_comparing_on(problem) {
                continue;
            }
            let refused = refusals_from_problem(problem, rows);
            if refused.is_empty() {
                return Err(error);
            }
            batch.rows.retain(|row| refused.iter().all(|refusal| refusal.line != row.line));
            batch.refused.extend(refused);
        }
        batch.refused.sort_by_key(|refusal| refusal.line);
        Ok(batch)
    }

    /// Turns comparisons off if the problem is about them, with one warning. Returns whether it is.
    fn stop_comparing_on(&self, problem: &Problem) -> bool {
        let reason = if problem.detail == UPGRADE_REQUIRED
            || problem.violations.iter().any(|violation| violation.at == "query")
        {
            UPGRADE_REQUIRED
        } else if self.is_dry_run && problem.kind == Kind::Forbidden && !problem.detail.ends_with(HIDDEN_FIELD_REQUIRED)
        {
            // A session that may only see the table can still learn how the file is read.
            &problem.detail
        } else {
            return false;
        };
        if self.is_comparing.replace(false) {
            eprintln!("warning: the rows are not compared with the stored records: {}", sanitise(reason));
        }
        true
    }

    async fn compare(&self, rows: &[ValidRow]) -> Result<ImportCounts> {
        let query = if self.is_dry_run { "?dry_run=true" } else { "?compare=true" };
        let comparison = self.transact(query, rows.iter().map(|row| self.operation(row)).collect()).await?;
        if self.is_dry_run && self.has_self_references() {
            let keys = comparison.created.iter().filter_map(|index| Some(rows.get(*index)?.key.clone()));
            self.created_keys.borrow_mut().extend(keys);
        }
        Ok(ImportCounts::from_comparison(comparison, |index| Some(rows.get(index)?.key.clone())))
    }

    /// Writes rows in a way that nodes of earlier releases accept. They reject a patch without a field, so a bare key
    /// has to be looked up.
    async fn write(&self, rows: &[ValidRow]) -> Result<ImportCounts> {
        if self.is_dry_run {
            return Ok(ImportCounts::default());
        }
        let bare_keys: Vec<&String> = rows.iter().filter(|row| row.fields.is_empty()).map(|row| &row.key).collect();
        let mut missing = Vec::new();
        if !bare_keys.is_empty() {
            let path = format!("{}/lookup", self.table.path());
            missing = self.client.post(&path, &json!({"keys": bare_keys})).await?.parse::<LookupResult>()?.missing;
        }
        let table = &self.table.table;
        let operation = |row: &ValidRow| match row.fields.is_empty() {
            false => self.operation(row),
            true if missing.contains(&row.key) => {
                json!({"op": "put", "table": table, "key": row.key, "fields": self.minimal_fields()})
            }
            true => json!({"op": "check", "table": table, "key": row.key, "if_match": "*"}),
        };
        self.transact("", rows.iter().map(operation).collect())
            .await
            .map(|comparison| ImportCounts::from_comparison(comparison, |_| None))
    }

    /// Returns one field for a new record without values. The node adds the other defaults.
    fn minimal_fields(&self) -> Value {
        let field = self.fields.iter().min_by_key(|field| (field.default.is_none(), field.merge != MergeRule::Lww));
        let empty_value = |field: &Field| if field.merge == MergeRule::Counter { 0.into() } else { Value::Null };
        field.iter().map(|field| (&field.name, field.default.clone().unwrap_or_else(|| empty_value(field)))).collect()
    }

    fn operation(&self, row: &ValidRow) -> Value {
        let table = &self.table.table;
        let key = &row.key;
        let mut fields = row.fields.clone();
        for field in self.self_references() {
            // A dry run has not stored the earlier row that this one refers to. Let the record refer to itself instead,
            // which passes the check too.
            let is_pending =
                |value: &&mut Value| value.as_str().is_some_and(|target| self.created_keys.borrow().contains(target));
            if let Some(value) = fields.get_mut(&field.name).filter(is_pending) {
                *value = json!(key);
            }
        }
        // A bare key says nothing about fields, so an existing record keeps its values.
        if self.is_merge || fields.is_empty() {
            json!({"op": "patch", "table": table, "key": key, "set": fields, "create": true})
        } else {
            json!({"op": "put", "table": table, "key": key, "fields": fields, "overwrite": true})
        }
    }

    async fn transact(&self, query: &str, operations: Vec<Value>) -> Result<Comparison> {
        let path = format!("/v1/tenants/{}/transactions{query}", self.table.tenant);
        let response = self.client.post(&path, &json!({"operations": operations})).await?;
        Ok(response.parse::<TransactionResponse>()?.comparison.unwrap_or_default())
    }
}

/// Returns the rows of a transaction that a problem blames; none if it blames no row. The column `all` is a whole row.
fn refusals_from_problem(problem: &Problem, rows: &[ValidRow]) -> Vec<Refusal> {
    let refusal = |index: usize, column: &str, reason: &str| {
        let line = rows.get(index)?.line;
        Some(Refusal { line, column: column.to_owned(), reason: reason.to_owned() })
    };
    // The cluster names no operation if there is only one.
    let is_row_error =
        matches!(problem.kind, Kind::Conflict | Kind::TooLarge) || problem.detail == HIDDEN_FIELD_REQUIRED;
    match (problem.kind, problem.operation.or((is_row_error && rows.len() == 1).then_some(0))) {
        (Kind::Invalid, _) => {
            let violation = |invalid: &Violation| {
                let (index, path) = match invalid.at.strip_prefix("operations[") {
                    Some(rest) => rest.split_once(']')?,
                    None => ("0", invalid.at.strip_prefix("set.").filter(|_| rows.len() == 1)?),
                };
                let column = path.rsplit('.').next().filter(|column| !column.is_empty()).unwrap_or("all");
                refusal(index.parse().ok()?, column, &invalid.message)
            };
            problem.violations.iter().filter_map(violation).collect()
        }
        (
            Kind::Conflict | Kind::TooLarge | Kind::PreconditionRequired | Kind::Forbidden | Kind::NotInstructed,
            Some(index),
        ) => {
            let prefix = format!("operations[{index}]: ");
            let reason = problem.detail.strip_prefix(&prefix).unwrap_or(&problem.detail);
            refusal(index, "all", reason).into_iter().collect()
        }
        _ => Vec::new(),
    }
}
