//! Routes for single records and for ranges of keys.

use crate::records::{Records, filter};
use api::ApiResult;
use api::extract::{At, InTable, Json, NoQuery, Query, State, check_key, check_new_key, page_limit, parameters};
use api::headers::{
    KnownHeaderDoc, PREFERENCE_APPLIED, PreconditionDoc, REPLAYED, ReadHead, ReadHeaderDoc, SESSION, WriteHead,
    WriteHeaderDoc, WriteHeaders,
};
use api::openapi::parameters::{RecordDoc, TableDoc, TenantDoc};
use api::page::Seal;
use api::problem::Problem;
use api::response::{empty, header, json, quoted};
use api::types::{
    Change, Durable, Etag, KeyRange, Level, Patch, Precondition, PutBody, ReadOptions, RecordAt, RecordView, ValueForm,
    Written,
};
use api::types::{RecordList, Who};
use axum::extract::FromRequestParts;
use axum::response::Response;
use http::header::{ETAG, LOCATION};
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use model::limit::{FIELDS_MAX, NAME_BYTES_MAX};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Records>> {
    OpenApiRouter::new()
        .routes(routes!(insert_record))
        .routes(routes!(get_record, put_record, patch_record, delete_record))
        .routes(routes!(query_records))
}

/// The parameters of a read of one record.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReadQuery {
    /// The consistency level: `local`, `linearizable` (default) or `session` (with `Holdfast-Session`).
    #[param(inline)]
    level: Option<Level>,
    /// The names of the fields to return, separated by commas; all if absent.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}(,[a-z][a-z0-9_-]{0,63}){0,255}$", example = "name,city")]
    fields: Option<String>,
    /// The format of values: `text` writes whole numbers as text, which no parser rounds, and times as RFC 3339.
    /// Default `number`.
    #[param(inline)]
    values: Option<ValueForm>,
    /// Return the record as it was at this time in this region: RFC 3339, or milliseconds since 1970 UTC. The table
    /// must keep earlier versions.
    #[serde(default, deserialize_with = "api::number::optional_time")]
    #[param(value_type = Option<String>, example = "2026-12-18T01:00:00Z")]
    at: Option<u64>,
}

/// The parameters of a list of records.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct RangeQuery {
    /// The consistency level: `local`, `linearizable` (default) or `session` (with `Holdfast-Session`).
    #[param(inline)]
    level: Option<Level>,
    /// The names of the fields to return, separated by commas; all if absent.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}(,[a-z][a-z0-9_-]{0,63}){0,255}$", example = "name,city")]
    fields: Option<String>,
    /// The format of values: `text` writes whole numbers as text, which no parser rounds, and times as RFC 3339.
    /// Default `number`.
    #[param(inline)]
    values: Option<ValueForm>,
    /// The first key, inclusive.
    #[param(min_length = 1, max_length = 512)]
    from: Option<String>,
    /// The end of the range, exclusive.
    #[param(min_length = 1, max_length = 512)]
    to: Option<String>,
    /// Return only records whose keys have this prefix.
    #[param(min_length = 1, max_length = 512)]
    prefix: Option<String>,
    /// Return only records that fulfil these conditions: comparisons (`=`, `!=`, `<`, `<=`, `>`, `>=`) of fields with
    /// values, joined by `AND`. Texts may be quoted as in JSON; one that ends with `*` stands for all that begin with
    /// it. Needs an index, and cannot be combined with ranges of keys.
    #[param(min_length = 1, max_length = 4096, example = "city = \"Basel\" AND name = \"An*\"")]
    filter: Option<String>,
    /// The name of the field by which to sort, with ` desc` after it for the last ones first. Needs an index.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}( (asc|desc))?$", example = "name")]
    order: Option<String>,
    /// The highest number of records to return: 1 to 500, default 100.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page. All other parameters except `limit` and `values` must be the same.
    /// If the table, the index or a field that the list names has been replaced since, the token is refused.
    #[param(max_length = 16384)]
    page_token: Option<String>,
}

/// The parameters of a list of records. If a parameter is unknown, the error explains how to filter, because clients
/// often try to use the names of fields.
pub(crate) struct Range(RangeQuery);

impl<S: Send + Sync> FromRequestParts<S> for Range {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        parameters(&parts.uri).map(Self).map_err(|mut wrong| {
            if wrong.is_unknown {
                wrong.message += "; to find records by the values of their fields, use 'filter'";
            }
            Problem::invalid(wrong.name, wrong.message)
        })
    }
}

/// The parameters of a write of one record.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct WriteQuery {
    /// A filter, as for lists, that the record must match. It needs no index, and stands in for `If-Match`.
    #[serde(rename = "if")]
    #[param(min_length = 1, max_length = 4096, example = "city = \"Basel\"")]
    condition: Option<String>,
}

/// The result of a write.
#[derive(Serialize, ToSchema)]
pub(crate) struct WriteView {
    /// The key, if it was generated.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The record's new entity tag; `null` after a deletion.
    etag: Option<Etag>,
    /// The durability reached: `as_asked`, or `locally` if other regions did not confirm in time. In that case do not
    /// repeat the write, but poll its durability.
    durable: Durable,
    /// The record as the write left it, if `Prefer: return=representation` asked for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    record: Option<RecordView>,
}

pub(crate) fn read_options(
    level: Option<Level>,
    fields: Option<&str>,
    values: Option<ValueForm>,
    token: Option<String>,
) -> Result<ReadOptions, Problem> {
    let level = level.unwrap_or_default();
    if level == Level::Session && token.is_none() {
        return Err(Problem::invalid("Holdfast-Session", "level=session requires a consistency token"));
    }
    let fields = fields.map(|names| {
        let names: Vec<String> = names.split(',').map(str::to_owned).collect();
        let fits = names.len() <= FIELDS_MAX && names.iter().all(|n| !n.is_empty() && n.len() <= NAME_BYTES_MAX);
        fits.then_some(names).ok_or_else(|| Problem::invalid("fields", "names of fields, separated by commas"))
    });
    Ok(ReadOptions {
        level,
        fields: fields.transpose()?,
        token,
        values: values.unwrap_or_default(),
        ..ReadOptions::default()
    })
}

/// Get a record
///
/// The audit log has the read a moment after the response, and before it that the session reads this table.
#[utoipa::path(get, path = "/v1/tenants/{tenant}/tables/{table}/records/{key}", tag = "records",
    params(TenantDoc, TableDoc, RecordDoc, ReadQuery, ReadHeaderDoc, KnownHeaderDoc),
    responses((status = 200, body = RecordView, headers(("ETag" = String), ("Holdfast-Session" = String))),
        (status = 304)))]
async fn get_record(
    topic: State<Records>,
    who: Who,
    At(at): At,
    Query(query): Query<ReadQuery>,
    head: ReadHead,
) -> ApiResult<Response> {
    let options = read_options(query.level, query.fields.as_deref(), query.values, head.token)?;
    let options = ReadOptions { at_ms: query.at, ..options };
    let read = topic.get_record(&who, &at, &options).await?;
    let etag = &read.value.etag;
    let mut response = match head.conditions.is_known(etag)? {
        true => empty(StatusCode::NOT_MODIFIED),
        false => json(StatusCode::OK, &read.value)?,
    };
    response.headers_mut().insert(ETAG, quoted(etag)?);
    response.headers_mut().insert(SESSION, header(&read.token)?);
    Ok(response)
}

/// Create a record with a generated key
///
/// Keys sort by the time of their creation. A retry with the same `Idempotency-Key` gets the same key.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/tables/{table}/records", tag = "records", request_body = PutBody,
    params(TenantDoc, TableDoc, WriteHeaderDoc),
    responses((status = 201, body = WriteView),
        (status = 202, description = "Durable in this region only, so far", body = WriteView)))]
async fn insert_record(
    topic: State<Records>,
    who: Who,
    at: InTable,
    _: NoQuery,
    headers: WriteHeaders,
    body: Json<PutBody>,
) -> ApiResult<Response> {
    let at = RecordAt { tenant: at.tenant, table: at.table, key: String::new() };
    let head = WriteHead { precondition: Precondition::Unstated, headers };
    write(&topic, &who, &at, "POST", Change::Insert(body.value.fields), head, &body.bytes).await
}

/// Create or replace a record
///
/// Without a precondition, the request only creates: replacing an existing record needs `If-Match` or `if`.
#[utoipa::path(put, path = "/v1/tenants/{tenant}/tables/{table}/records/{key}", tag = "records", request_body = PutBody,
    params(TenantDoc, TableDoc, RecordDoc, WriteQuery, PreconditionDoc, WriteHeaderDoc),
    responses((status = 200, body = WriteView), (status = 201, body = WriteView),
        (status = 202, description = "Durable in this region only, so far", body = WriteView)))]
async fn put_record(
    topic: State<Records>,
    who: Who,
    At(at): At,
    Query(query): Query<WriteQuery>,
    head: WriteHead,
    body: Json<PutBody>,
) -> ApiResult<Response> {
    check_new_key("key", &at.key, &head.precondition)?;
    let head = WriteHead { precondition: head.precondition.and(query.condition), ..head };
    write(&topic, &who, &at, "PUT", Change::Put(body.value.fields), head, &body.bytes).await
}

/// Change fields of a record, or increment its counters
///
/// It needs `If-Match`, unless the body has `create` or `if`.
#[utoipa::path(patch, path = "/v1/tenants/{tenant}/tables/{table}/records/{key}", tag = "records", request_body = Patch,
    params(TenantDoc, TableDoc, RecordDoc, PreconditionDoc, WriteHeaderDoc),
    responses((status = 200, body = WriteView), (status = 201, body = WriteView),
        (status = 202, description = "Durable in this region only, so far", body = WriteView)))]
async fn patch_record(
    topic: State<Records>,
    who: Who,
    At(at): At,
    _: NoQuery,
    head: WriteHead,
    body: Json<Patch>,
) -> ApiResult<Response> {
    if body.value.create {
        check_new_key("key", &at.key, &head.precondition)?;
    } else if body.value.condition.is_none() {
        require_precondition(&head)?;
    }
    check_patch("body", &body.value)?;
    write(&topic, &who, &at, "PATCH", Change::Patch(body.value), head, &body.bytes).await
}

/// Delete a record
#[utoipa::path(delete, path = "/v1/tenants/{tenant}/tables/{table}/records/{key}", tag = "records",
    params(TenantDoc, TableDoc, RecordDoc, WriteQuery, PreconditionDoc, WriteHeaderDoc),
    responses((status = 204), (status = 202, description = "Durable in this region only, so far", body = WriteView)))]
async fn delete_record(
    topic: State<Records>,
    who: Who,
    At(at): At,
    Query(query): Query<WriteQuery>,
    head: WriteHead,
) -> ApiResult<Response> {
    let head = WriteHead { precondition: head.precondition.and(query.condition), ..head };
    require_precondition(&head)?;
    write(&topic, &who, &at, "DELETE", Change::Delete, head, &[]).await
}

/// Refuses changes without a precondition, because they could overwrite changes that the client has not seen.
fn require_precondition(head: &WriteHead) -> Result<(), Problem> {
    match head.precondition {
        Precondition::Unstated => Err(Problem::PreconditionMissing),
        _ => Ok(()),
    }
}

/// Refuses a patch that changes nothing, or that both sets and increments a field.
pub(crate) fn check_patch(at: &str, patch: &Patch) -> Result<(), Problem> {
    if patch.set.is_empty() && patch.increment.is_empty() {
        return Err(Problem::invalid(at, "'set' or 'increment' must name a field"));
    }
    match patch.increment.keys().find(|name| patch.set.contains_key(*name)) {
        Some(name) => Err(Problem::invalid(at, format!("'{name}' is both set and incremented"))),
        None => Ok(()),
    }
}

async fn write(
    topic: &Records,
    who: &Who,
    at: &RecordAt,
    method: &'static str,
    change: Change,
    head: WriteHead,
    body: &[u8],
) -> ApiResult<Response> {
    let options = head.headers.options(method, &[&at.tenant, &at.table, &at.key], &head.precondition, body);
    let deleted = change == Change::Delete;
    let written = topic.write_record(who, at, change, head.precondition, &options).await?;
    written_response(&at.tenant, written, deleted)
}

fn written_response(tenant: &str, written: Written, deleted: bool) -> ApiResult<Response> {
    let status = match written.durable {
        Durable::Locally => StatusCode::ACCEPTED,
        Durable::AsAsked if deleted => StatusCode::NO_CONTENT,
        Durable::AsAsked if written.created => StatusCode::CREATED,
        Durable::AsAsked => StatusCode::OK,
    };
    let has_record = written.record.is_some();
    let mut response = match status {
        StatusCode::NO_CONTENT => empty(status),
        _ => {
            let Written { key, etag, durable, record, .. } = &written;
            json(
                status,
                &WriteView { key: key.clone(), etag: etag.clone(), durable: *durable, record: record.clone() },
            )?
        }
    };
    if has_record {
        response.headers_mut().insert(PREFERENCE_APPLIED, HeaderValue::from_static("return=representation"));
    }
    if let Some(etag) = &written.etag {
        response.headers_mut().insert(ETAG, quoted(etag)?);
    }
    add_write_headers(&mut response, tenant, written.durable, &written.token, written.replayed)?;
    Ok(response)
}

/// Adds the consistency token, the address to poll if the write is durable only locally, and the mark of a replay.
pub(crate) fn add_write_headers(
    response: &mut Response,
    tenant: &str,
    durable: Durable,
    token: &str,
    replayed: bool,
) -> Result<(), Problem> {
    let headers = response.headers_mut();
    headers.insert(SESSION, header(token)?);
    if durable == Durable::Locally {
        // The token is sent in `Holdfast-Session` and not in the URL, because proxies log URLs.
        headers.insert(LOCATION, header(&format!("/v1/tenants/{tenant}/durability"))?);
    }
    if replayed {
        headers.insert(REPLAYED, HeaderValue::from_static("true"));
    }
    Ok(())
}

/// List records, by key or by the values of their fields
#[utoipa::path(get, path = "/v1/tenants/{tenant}/tables/{table}/records", tag = "records",
    params(TenantDoc, TableDoc, RangeQuery, ReadHeaderDoc),
    responses((status = 200, body = RecordList, headers(("Holdfast-Session" = String)))))]
async fn query_records(
    topic: State<Records>,
    who: Who,
    at: InTable,
    Range(query): Range,
    head: ReadHead,
) -> ApiResult<Response> {
    for (name, bound) in [("from", &query.from), ("to", &query.to), ("prefix", &query.prefix)] {
        bound.as_deref().map_or(Ok(()), |bound| check_key(name, bound))?;
    }
    let filter = query.filter.as_deref().map(filter::parse).transpose();
    let filter = filter.map_err(|message| Problem::invalid("filter", message))?.unwrap_or_default();
    let has_keys = query.from.is_some() || query.to.is_some() || query.prefix.is_some();
    if has_keys && (!filter.is_empty() || query.order.is_some()) {
        return Err(Problem::invalid("filter", "records are listed by keys or by fields, not by both"));
    }
    let options = read_options(query.level, query.fields.as_deref(), query.values, head.token)?;
    let parameters = [Some(at.tenant.as_str()), Some(&at.table), query.from.as_deref(), query.to.as_deref()];
    let others = [query.prefix.as_deref(), query.fields.as_deref(), query.filter.as_deref(), query.order.as_deref()];
    let seal = Seal::new(topic.node.page_secret(), &who.session, "records/2", &[parameters, others].concat());
    let (order, descending) = match query.order.as_deref().map(|order| order.split_once(' ').unwrap_or((order, "asc")))
    {
        None => (None, false),
        Some((name, direction @ ("asc" | "desc"))) => (Some(name.to_owned()), direction == "desc"),
        Some(_) => {
            return Err(Problem::invalid("order", "a field name, followed by ' desc' for descending order"));
        }
    };
    let range = KeyRange {
        after: seal.open(query.page_token.as_deref())?,
        limit: page_limit(query.limit)?,
        from: query.from,
        to: query.to,
        prefix: query.prefix,
        filter,
        order,
        descending,
    };
    let read = topic.query(&who, &at.tenant, &at.table, &range, &options).await?;
    let next_page_token = read.value.more.map(|after| seal.seal(&after));
    let mut response = json(StatusCode::OK, &RecordList { records: read.value.records, next_page_token })?;
    response.headers_mut().insert(SESSION, header(&read.token)?);
    Ok(response)
}
