//! Reads and conditional writes of the platform tenant's records, most of which consist of one JSON field (`JSON_FIELD`).

use crate::node::Node;
use crate::problems::{internal_problem, submit_problem};
use api::ApiResult;
use api::problem::Problem;
use machine::command::{
    Command, OperationChange, Outcome, ReadResult, RecordOperation, RecordSelection, RecordTransaction,
    TransactionRefusal, WriteCondition,
};
use machine::control::platform::JSON_FIELD;
use machine::draft::AuditDraft;
use model::{FieldId, FieldState, MergeRule, Record, Stamp, TableId, TenantId, Value};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

impl Node {
    /// Reads records of the platform's own tenant from this node's state.
    pub fn platform_records(&self, table: TableId, select: &RecordSelection) -> ApiResult<ReadResult> {
        let machine = &self.home_group().machine;
        machine
            .read_local(TenantId::PLATFORM, table, select)
            .map_err(|error| internal_problem("the platform's records cannot be read", &error))
    }

    /// Returns a record and its version from this node's state.
    pub fn json_record<T: DeserializeOwned>(&self, table: TableId, key: &str) -> ApiResult<Option<(Stamp, T)>> {
        let page = self.platform_records(table, &RecordSelection::Key(key.to_owned()))?;
        Ok(page.records.first().and_then(|(key, record)| decode_record(key, record)))
    }

    /// Returns the first record whose key begins with `prefix`.
    pub fn first_json_record<T: DeserializeOwned>(&self, table: TableId, prefix: &str) -> ApiResult<Option<T>> {
        let select = RecordSelection::Range { from: prefix.to_owned(), to: None, after: None, limit: 1 };
        let page = self.platform_records(table, &select)?;
        let first = page.records.first().filter(|(key, _)| key.starts_with(prefix));
        Ok(first.and_then(|(key, record)| decode_record(key, record)).map(|(_, value)| value))
    }

    /// Returns all records whose keys begin with `prefix`, by key.
    pub fn json_records<T: DeserializeOwned>(
        &self,
        table: TableId,
        prefix: &str,
    ) -> ApiResult<Vec<(String, Stamp, T)>> {
        let mut records = Vec::new();
        self.for_each_record(table, prefix, |key, record| {
            records.extend(decode_record(&key, &record).map(|(version, value)| (key, version, value)));
        })?;
        Ok(records)
    }

    /// Passes every record whose key begins with `prefix` to `visit`, in key order.
    pub fn for_each_record(
        &self,
        table: TableId,
        prefix: &str,
        mut visit: impl FnMut(String, Record),
    ) -> ApiResult<()> {
        let mut after = None;
        loop {
            let limit = model::limit::PAGE_RECORDS_MAX as u32;
            let select = RecordSelection::Range { from: prefix.to_owned(), to: None, after, limit };
            let page = self.platform_records(table, &select)?;
            for (key, record) in page.records {
                if !key.starts_with(prefix) {
                    return Ok(());
                }
                visit(key, record);
            }
            match page.next_cursor {
                Some(last_key) => after = Some(last_key),
                None => return Ok(()),
            }
        }
    }

    /// Writes a record whose only field is `value` as JSON. Returns a conflict if the precondition does not hold.
    pub async fn store_json(
        &self,
        table: TableId,
        key: String,
        condition: WriteCondition,
        value: &impl Serialize,
        draft: AuditDraft,
    ) -> ApiResult<()> {
        self.store_record(table, key, condition, vec![json_field(to_json(value)?)], Vec::new(), draft).await
    }

    /// Writes a record with the given fields. Returns a conflict if the precondition does not hold.
    pub async fn store_record(
        &self,
        table: TableId,
        key: String,
        condition: WriteCondition,
        set: Vec<(FieldId, MergeRule, Value)>,
        increment: Vec<(FieldId, i64)>,
        draft: AuditDraft,
    ) -> ApiResult<()> {
        let resource = draft.resource.clone().unwrap_or_else(|| format!("platform/{}/{key}", table.get()));
        let change = OperationChange::Upsert { set, increment };
        let operation = RecordOperation {
            table,
            key,
            condition,
            visible_fields: None,
            change,
            resource,
            field_names: BTreeMap::new(),
        };
        self.store_records(vec![operation], draft).await
    }

    /// Writes records, all of them or none, and waits until this node has applied them.
    pub async fn store_records(&self, operations: Vec<RecordOperation>, draft: AuditDraft) -> ApiResult<()> {
        let command = Command::Transact(platform_transaction(operations, draft));
        match self.propose_and_apply(self.home_group_id(), &command).await.map_err(submit_problem)? {
            Outcome::Written(_) => Ok(()),
            Outcome::Refused(TransactionRefusal::PreconditionFailed(_)) => {
                Err(Problem::conflict("the object has changed in the meantime: read it again, then retry"))
            }
            other => Err(internal_problem("a write of platform records was refused", &format!("{other:?}"))),
        }
    }
}

/// Returns the operation that writes a record, for use in a transaction.
pub fn put_operation(
    table: TableId,
    key: String,
    condition: WriteCondition,
    value: &impl Serialize,
    resource: String,
) -> ApiResult<RecordOperation> {
    Ok(put_json_operation(table, key, condition, to_json(value)?, resource))
}

/// Like [`put_operation`], for a value that is JSON already.
pub fn put_json_operation(
    table: TableId,
    key: String,
    condition: WriteCondition,
    json: String,
    resource: String,
) -> RecordOperation {
    let change = OperationChange::Upsert { set: vec![json_field(json)], increment: Vec::new() };
    RecordOperation { table, key, condition, visible_fields: None, change, resource, field_names: BTreeMap::new() }
}

fn to_json(value: &impl Serialize) -> ApiResult<String> {
    serde_json::to_string(value).map_err(|error| internal_problem("a record cannot be encoded as JSON", &error))
}

fn json_field(json: String) -> (FieldId, MergeRule, Value) {
    (JSON_FIELD, MergeRule::Lww, Value::Text(json))
}

/// Returns the name of an enum variant without fields, as it is stored.
pub fn variant_name(variant: &impl Serialize) -> String {
    let json = serde_json::to_value(variant).unwrap_or_default();
    json.as_str().unwrap_or_default().to_owned()
}

/// Returns a transaction of the platform's own tenant.
pub fn platform_transaction(operations: Vec<RecordOperation>, draft: AuditDraft) -> RecordTransaction {
    RecordTransaction {
        tenant: TenantId::PLATFORM,
        schema_version: 1,
        operations,
        idempotency: None,
        draft,
        trace: None,
    }
}

/// Decodes a record. Logs and skips records that cannot be decoded, so that one faulty record does not hide the others.
pub fn decode_record<T: DeserializeOwned>(key: &str, record: &Record) -> Option<(Stamp, T)> {
    let Some(Value::Text(json)) = record.fields.get(&JSON_FIELD).map(FieldState::value) else { return None };
    match serde_json::from_str(&json) {
        Ok(value) => Some((record.version(), value)),
        Err(error) => {
            tracing::error!(%error, key, "a record of the platform cannot be read");
            None
        }
    }
}
