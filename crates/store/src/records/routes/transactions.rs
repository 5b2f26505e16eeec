//! Routes for transactions on several records, for concurrent overwrites and for the durability of writes.

use super::records::{add_write_headers, check_integers, check_patch};
use crate::records::Records;
use crate::records::comparison::TransactionMode;
use crate::types::{
    Comparison, ConflictList, DurabilityView, Durable, OperationResult, Patch, RecordChange, TransactionOperation,
    ValueForm,
};
use api::ApiResult;
use api::extract::{Json, NoQuery, Query, State, TenantPath, check_key, check_new_key};
use api::headers::{ConditionalHeaders, ReadHeaders, SESSION, TokenHeaderDoc, WriteHeaderDoc, WriteHeaders};
use api::list::{parse_page, seal_next_position};
use api::openapi::parameters::TenantDoc;
use api::page::PageSealer;
use api::problem::Problem;
use api::response::{header_value, json};
use api::types::{Etag, Fields, Precondition, Requester};
use axum::response::Response;
use http::StatusCode;
use model::limit::TRANSACTION_OPERATIONS_MAX;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Records>> {
    OpenApiRouter::new().routes(routes!(transact)).routes(routes!(conflicts)).routes(routes!(durability))
}

/// Operations that are executed all or not at all.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"operations": [
    {"op": "put", "table": "contacts", "key": "c-9", "fields": {"name": "Barbara"}},
    {"op": "patch", "table": "contacts", "key": "c-1", "increment": {"visits": 1}, "if_match": "*"},
]}))]
pub(crate) struct Transaction {
    /// 1 to 128 operations. All preconditions are checked against the state before the transaction.
    #[schema(min_items = 1, max_items = 128)]
    operations: Vec<OperationBody>,
}

/// An operation on one record.
///
/// `if_match` is `*` (the record exists) or an entity tag without quotes; `if_none_match` is `*` (the record does not
/// exist). An operation with `if` needs the record to exist, unless it has `overwrite` or `create`.
#[derive(Deserialize, ToSchema)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum OperationBody {
    /// Replaces all fields of the record. Without `if_match`, `if` or `overwrite`, it only creates the record.
    #[schema(title = "PutOperation")]
    Put {
        #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$")]
        table: String,
        /// Without it, a new record gets a generated key, which the result has.
        #[schema(min_length = 1, max_length = 512)]
        key: Option<String>,
        #[schema(schema_with = api::openapi::schemas::fields)]
        fields: Fields,
        #[schema(pattern = r#"^(\*|[!#-~]{1,128})$"#)]
        if_match: Option<String>,
        #[schema(pattern = r"^\*$")]
        if_none_match: Option<String>,
        /// Whether to create or replace the record, whichever is needed.
        #[serde(default)]
        overwrite: bool,
        /// A filter, as for lists, that the record must match if it exists.
        #[serde(rename = "if")]
        #[schema(min_length = 1, max_length = 4096)]
        condition: Option<String>,
        /// For restores: the time from which the record's retention counts, in Unix milliseconds. It needs the right to
        /// manage tables.
        written_ms: Option<u64>,
    },
    /// Sets fields or increments counters.
    #[schema(title = "PatchOperation")]
    Patch {
        #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$")]
        table: String,
        #[schema(min_length = 1, max_length = 512)]
        key: String,
        #[serde(default)]
        #[schema(value_type = BTreeMap<String, Value>)]
        set: Fields,
        #[serde(default, deserialize_with = "api::number::integer_map")]
        increment: BTreeMap<String, i64>,
        #[schema(pattern = r#"^(\*|[!#-~]{1,128})$"#)]
        if_match: Option<String>,
        /// Whether to create the record if it does not exist. Then `set` may be empty, which leaves an existing one.
        #[serde(default)]
        create: bool,
        /// A filter, as for lists, that the record must match if it exists.
        #[serde(rename = "if")]
        #[schema(min_length = 1, max_length = 4096)]
        condition: Option<String>,
        /// For restores: the time from which the record's retention counts, in Unix milliseconds. It needs the right to
        /// manage tables.
        written_ms: Option<u64>,
    },
    /// Deletes the record.
    #[schema(title = "DeleteOperation")]
    Delete {
        #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$")]
        table: String,
        #[schema(min_length = 1, max_length = 512)]
        key: String,
        #[schema(pattern = r#"^(\*|[!#-~]{1,128})$"#)]
        if_match: Option<String>,
        /// A filter, as for lists, that the record must match if it exists.
        #[serde(rename = "if")]
        #[schema(min_length = 1, max_length = 4096)]
        condition: Option<String>,
    },
    /// Checks the precondition and changes nothing.
    #[schema(title = "CheckOperation")]
    Check {
        #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$")]
        table: String,
        #[schema(min_length = 1, max_length = 512)]
        key: String,
        #[schema(pattern = r#"^(\*|[!#-~]{1,128})$"#)]
        if_match: Option<String>,
        #[schema(pattern = r"^\*$")]
        if_none_match: Option<String>,
        /// A filter, as for lists, that the record must match if it exists.
        #[serde(rename = "if")]
        #[schema(min_length = 1, max_length = 4096)]
        condition: Option<String>,
    },
}

/// The result of a transaction.
#[derive(Serialize, ToSchema)]
pub(crate) struct TransactionView {
    /// The result of each operation, in order.
    results: Vec<OperationResult>,
    /// The durability reached: `as_asked`, or `locally` if other regions did not confirm in time. In that case do not
    /// repeat the transaction, but poll its durability.
    durable: Durable,
    /// The differences that the transaction makes, with `compare` or `dry_run`.
    #[serde(skip_serializing_if = "Option::is_none")]
    comparison: Option<Comparison>,
}

/// The parameters of a transaction.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct TransactionQuery {
    /// Whether to count the records that are created, changed and the same, under `comparison`.
    compare: Option<bool>,
    /// Whether to check and compare the operations, and change nothing. The results then have no tags and no keys.
    dry_run: Option<bool>,
}

fn parse_precondition(
    path: &str,
    if_match: Option<String>,
    if_none_match: Option<String>,
) -> Result<Precondition, Problem> {
    match (if_match.as_deref(), if_none_match.as_deref()) {
        (None, None) => Ok(Precondition::Unstated),
        (Some("*"), None) => Ok(Precondition::Exists),
        (Some(tag), None) => match Etag::new(tag) {
            Some(tag) => Ok(Precondition::Matches(vec![tag])),
            None => Err(Problem::invalid(format!("{path}.if_match"), "'*' or an entity tag without quotes")),
        },
        (None, Some("*")) => Ok(Precondition::Absent),
        (None, Some(_)) => Err(Problem::invalid(format!("{path}.if_none_match"), "only '*'")),
        (Some(_), Some(_)) => Err(Problem::invalid(path, "specify either if_match or if_none_match")),
    }
}

impl OperationBody {
    fn into_operation(self, index: usize) -> Result<TransactionOperation, Problem> {
        let path = format!("operations[{index}]");
        let written_ms = match self {
            Self::Put { written_ms, .. } | Self::Patch { written_ms, .. } => written_ms,
            Self::Delete { .. } | Self::Check { .. } => None,
        };
        let (table, key, precondition, change) = match self {
            Self::Put {
                table,
                key: None,
                fields,
                if_match: None,
                if_none_match: None,
                overwrite: false,
                condition: None,
                written_ms: _,
            } => (table, String::new(), Precondition::Unstated, Some(RecordChange::Insert(fields))),
            Self::Put { key: None, .. } => {
                return Err(Problem::invalid(
                    format!("{path}.key"),
                    "a put with a precondition or overwrite needs a key",
                ));
            }
            Self::Put {
                table,
                key: Some(key),
                fields,
                if_match,
                if_none_match,
                overwrite,
                condition,
                written_ms: _,
            } => {
                let precondition = match (parse_precondition(&path, if_match, if_none_match)?, overwrite) {
                    // Differing from no tags is always true, also for a record that does not exist.
                    (Precondition::Unstated, true) => Precondition::Differs(Vec::new()),
                    (_, true) => return Err(Problem::invalid(path, "a precondition and overwrite exclude each other")),
                    (precondition, false) => precondition,
                };
                check_new_key(&format!("{path}.key"), &key, &precondition)?;
                (table, key, precondition.and(condition), Some(RecordChange::Put(fields)))
            }
            Self::Patch { table, key, set, increment, if_match, create, condition, written_ms: _ } => {
                let patch = Patch { set, increment, create, condition };
                if !(create && patch.set.is_empty()) {
                    check_patch(&path, &patch)?;
                }
                let precondition = parse_precondition(&path, if_match, None)?;
                if create {
                    check_new_key(&format!("{path}.key"), &key, &precondition)?;
                }
                (table, key, precondition, Some(RecordChange::Patch(patch)))
            }
            Self::Delete { table, key, if_match, condition } => {
                (table, key, parse_precondition(&path, if_match, None)?.and(condition), Some(RecordChange::Delete))
            }
            Self::Check { table, key, if_match, if_none_match, condition } => {
                let precondition = parse_precondition(&path, if_match, if_none_match)?.and(condition);
                if precondition == Precondition::Unstated {
                    return Err(Problem::invalid(path, "a check needs if_match or if_none_match, or a filter in if"));
                }
                (table, key, precondition, None)
            }
        };
        model::schema::check_name(&table).map_err(|_| Problem::not_found("table"))?;
        if !matches!(change, Some(RecordChange::Insert(_))) {
            check_key(&format!("{path}.key"), &key)?;
        }
        Ok(TransactionOperation { table, key, precondition, change, written_ms })
    }
}

/// Change several records at once
///
/// The changes are made all or not at all, in this region and in every other.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/transactions", tag = "records", request_body = Transaction,
    params(TenantDoc, TransactionQuery, WriteHeaderDoc),
    responses((status = 200, body = TransactionView),
        (status = 202, description = "Durable in this region only, so far", body = TransactionView)))]
async fn transact(
    topic: State<Records>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    Query(query): Query<TransactionQuery>,
    headers: WriteHeaders,
    conditions: ConditionalHeaders,
    body: Json<Transaction>,
) -> ApiResult<Response> {
    if conditions.has_condition() {
        return Err(Problem::malformed("a transaction has no If-Match or If-None-Match: its operations have theirs"));
    }
    let count = body.value.operations.len();
    if !(1..=TRANSACTION_OPERATIONS_MAX).contains(&count) {
        let message = format!("1 to {TRANSACTION_OPERATIONS_MAX} operations, not {count}");
        return Err(Problem::invalid("operations", message));
    }
    let operations =
        body.value.operations.into_iter().enumerate().map(|(index, operation)| operation.into_operation(index));
    let operations = operations.collect::<Result<Vec<_>, _>>()?;
    check_integers(&body.bytes)?;
    let mut options = headers.into_options("POST", &[&tenant, "transactions"], &Precondition::Unstated, &body.bytes);
    let mode = match (query.dry_run, query.compare) {
        (Some(true), _) => TransactionMode::DryRun,
        (_, Some(true)) => TransactionMode::Compare,
        _ => TransactionMode::Plain,
    };
    // A dry run neither uses up its key, nor gets the result of a write with that key.
    options.idempotency_key.take_if(|_| mode == TransactionMode::DryRun);
    let result = topic.transact_with_mode(mode, &requester, &tenant, operations, &options).await?;
    let status = match result.durable {
        Durable::AsAsked => StatusCode::OK,
        Durable::Locally => StatusCode::ACCEPTED,
    };
    let view = TransactionView { results: result.results, durable: result.durable, comparison: result.comparison };
    let mut response = json(status, &view)?;
    add_write_headers(&mut response, &tenant, result.durable, &result.token, result.replayed)?;
    Ok(response)
}

/// The parameters of a list of concurrent overwrites.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConflictQuery {
    /// The format of values: `text` writes whole numbers as text, which no parser rounds, and times as RFC 3339.
    /// Default `number`.
    #[param(inline)]
    values: Option<ValueForm>,
    /// The highest number of overwrites to return: 1 to 500, default 100.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page.
    #[param(max_length = 4096)]
    page_token: Option<String>,
}

/// List concurrent overwrites, newest first
///
/// If two regions write a field at the same time, one value wins. The value that lost is kept here.
#[utoipa::path(get, path = "/v1/tenants/{tenant}/conflicts", tag = "records", params(TenantDoc, ConflictQuery),
    responses((status = 200, body = ConflictList)))]
async fn conflicts(
    topic: State<Records>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    Query(query): Query<ConflictQuery>,
) -> ApiResult<Response> {
    let sealer = PageSealer::new(topic.node.page_secrets(), &requester.session, "conflicts/2", &[Some(&tenant)]);
    let page = parse_page(&sealer, query.limit, query.page_token.as_deref())?;
    let values = query.values.unwrap_or_default();
    let mut list = topic.list_conflicts(&requester, &tenant, &page, values).await?;
    seal_next_position(&sealer, &mut list.next);
    json(StatusCode::OK, &list)
}

/// Get the durability of writes in other regions
///
/// Send a write's consistency token as `Holdfast-Session`.
#[utoipa::path(get, path = "/v1/tenants/{tenant}/durability", tag = "records", params(TenantDoc, TokenHeaderDoc),
    responses((status = 200, body = DurabilityView)))]
async fn durability(
    topic: State<Records>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
    read_headers: ReadHeaders,
) -> ApiResult<Response> {
    let token =
        read_headers.token.ok_or_else(|| Problem::invalid("Holdfast-Session", "a write's consistency token"))?;
    let view = topic.get_durability(&requester, &tenant, &token).await?;
    let mut response = json(StatusCode::OK, &view)?;
    response.headers_mut().insert(SESSION, header_value(&token)?);
    Ok(response)
}
