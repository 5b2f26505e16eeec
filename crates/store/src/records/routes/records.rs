//! Routes for single records.

use crate::records::Records;
use crate::types::{Durable, Level, Patch, PutBody, ReadOptions, RecordChange, ValueForm, WriteResponse};
use api::ApiResult;
use api::extract::{Json, NoQuery, Query, RecordPath, State, TablePath, check_new_key};
use api::headers::{
    IfNoneMatchHeaderDoc, PREFERENCE_APPLIED, PreconditionDoc, REPLAYED, ReadHeaderDoc, ReadHeaders,
    RecordWriteHeaders, SESSION, WriteHeaderDoc, WriteHeaders,
};
use api::openapi::parameters::{RecordDoc, TableDoc, TenantDoc};
use api::problem::Problem;
use api::response::{empty, etag_header, header_value, json};
use api::types::Requester;
use api::types::{Etag, Precondition, RecordAt, RecordView};
use axum::response::Response;
use http::header::{ETAG, LOCATION};
use http::{HeaderValue, StatusCode};
use model::limit::{FIELDS_MAX, NAME_BYTES_MAX};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Records>> {
    OpenApiRouter::new().routes(routes!(insert_record)).routes(routes!(
        get_record,
        put_record,
        patch_record,
        delete_record
    ))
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
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    #[param(value_type = Option<String>, example = "2026-12-18T01:00:00Z")]
    at: Option<u64>,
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
        let is_valid =
            names.len() <= FIELDS_MAX && names.iter().all(|name| !name.is_empty() && name.len() <= NAME_BYTES_MAX);
        is_valid.then_some(names).ok_or_else(|| Problem::invalid("fields", "names of fields, separated by commas"))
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
    params(TenantDoc, TableDoc, RecordDoc, ReadQuery, ReadHeaderDoc, IfNoneMatchHeaderDoc),
    responses((status = 200, body = RecordView, headers(("ETag" = String), ("Holdfast-Session" = String))),
        (status = 304)))]
async fn get_record(
    topic: State<Records>,
    requester: Requester,
    RecordPath(location): RecordPath,
    Query(query): Query<ReadQuery>,
    request_headers: ReadHeaders,
) -> ApiResult<Response> {
    let options = read_options(query.level, query.fields.as_deref(), query.values, request_headers.token)?;
    let options = ReadOptions { at_ms: query.at, ..options };
    let read = topic.get_record(&requester, &location, &options).await?;
    let etag = &read.value.etag;
    let mut response = match request_headers.conditions.is_not_modified(etag)? {
        true => empty(StatusCode::NOT_MODIFIED),
        false => json(StatusCode::OK, &read.value)?,
    };
    response.headers_mut().insert(ETAG, etag_header(etag)?);
    response.headers_mut().insert(SESSION, header_value(&read.token)?);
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
    requester: Requester,
    location: TablePath,
    _: NoQuery,
    headers: WriteHeaders,
    body: Json<PutBody>,
) -> ApiResult<Response> {
    let location = RecordAt { tenant: location.tenant, table: location.table, key: String::new() };
    let request_headers = RecordWriteHeaders { precondition: Precondition::Unstated, headers };
    handle_write(
        &topic,
        &requester,
        &location,
        "POST",
        RecordChange::Insert(body.value.fields),
        request_headers,
        &body.bytes,
    )
    .await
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
    requester: Requester,
    RecordPath(location): RecordPath,
    Query(query): Query<WriteQuery>,
    request_headers: RecordWriteHeaders,
    body: Json<PutBody>,
) -> ApiResult<Response> {
    check_new_key("key", &location.key, &request_headers.precondition)?;
    let request_headers =
        RecordWriteHeaders { precondition: request_headers.precondition.and(query.condition), ..request_headers };
    handle_write(
        &topic,
        &requester,
        &location,
        "PUT",
        RecordChange::Put(body.value.fields),
        request_headers,
        &body.bytes,
    )
    .await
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
    requester: Requester,
    RecordPath(location): RecordPath,
    _: NoQuery,
    request_headers: RecordWriteHeaders,
    body: Json<Patch>,
) -> ApiResult<Response> {
    if body.value.create {
        check_new_key("key", &location.key, &request_headers.precondition)?;
    } else if body.value.condition.is_none() {
        require_precondition(&request_headers)?;
    }
    check_patch("body", &body.value)?;
    handle_write(&topic, &requester, &location, "PATCH", RecordChange::Patch(body.value), request_headers, &body.bytes)
        .await
}

/// Delete a record
#[utoipa::path(delete, path = "/v1/tenants/{tenant}/tables/{table}/records/{key}", tag = "records",
    params(TenantDoc, TableDoc, RecordDoc, WriteQuery, PreconditionDoc, WriteHeaderDoc),
    responses((status = 204), (status = 202, description = "Durable in this region only, so far", body = WriteView)))]
async fn delete_record(
    topic: State<Records>,
    requester: Requester,
    RecordPath(location): RecordPath,
    Query(query): Query<WriteQuery>,
    request_headers: RecordWriteHeaders,
) -> ApiResult<Response> {
    let request_headers =
        RecordWriteHeaders { precondition: request_headers.precondition.and(query.condition), ..request_headers };
    require_precondition(&request_headers)?;
    handle_write(&topic, &requester, &location, "DELETE", RecordChange::Delete, request_headers, &[]).await
}

/// Refuses changes without a precondition, because they could overwrite changes that the client has not seen.
fn require_precondition(request_headers: &RecordWriteHeaders) -> Result<(), Problem> {
    match request_headers.precondition {
        Precondition::Unstated => Err(Problem::PreconditionMissing),
        _ => Ok(()),
    }
}

/// Refuses a patch that changes nothing, or that both sets and increments a field.
pub(crate) fn check_patch(path: &str, patch: &Patch) -> Result<(), Problem> {
    if patch.set.is_empty() && patch.increment.is_empty() {
        return Err(Problem::invalid(path, "'set' or 'increment' must name a field"));
    }
    match patch.increment.keys().find(|name| patch.set.contains_key(*name)) {
        Some(name) => Err(Problem::invalid(path, format!("'{name}' is both set and incremented"))),
        None => Ok(()),
    }
}

async fn handle_write(
    topic: &Records,
    requester: &Requester,
    location: &RecordAt,
    method: &'static str,
    change: RecordChange,
    request_headers: RecordWriteHeaders,
    body: &[u8],
) -> ApiResult<Response> {
    check_integers(body)?;
    let options = request_headers.headers.into_options(
        method,
        &[&location.tenant, &location.table, &location.key],
        &request_headers.precondition,
        body,
    );
    let is_delete = change == RecordChange::Delete;
    let written = topic.write_record(requester, location, change, request_headers.precondition, &options).await?;
    write_response(&location.tenant, written, is_delete)
}

fn write_response(tenant: &str, written: WriteResponse, is_delete: bool) -> ApiResult<Response> {
    let status = match written.durable {
        Durable::Locally => StatusCode::ACCEPTED,
        Durable::AsAsked if is_delete => StatusCode::NO_CONTENT,
        Durable::AsAsked if written.created => StatusCode::CREATED,
        Durable::AsAsked => StatusCode::OK,
    };
    let has_record = written.record.is_some();
    let mut response = match status {
        StatusCode::NO_CONTENT => empty(status),
        _ => {
            let WriteResponse { key, etag, durable, record, .. } = &written;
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
        response.headers_mut().insert(ETAG, etag_header(etag)?);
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
    headers.insert(SESSION, header_value(token)?);
    if durable == Durable::Locally {
        // The token is sent in `Holdfast-Session` and not in the URL, because proxies log URLs.
        headers.insert(LOCATION, header_value(&format!("/v1/tenants/{tenant}/durability"))?);
    }
    if replayed {
        headers.insert(REPLAYED, HeaderValue::from_static("true"));
    }
    Ok(())
}

/// Refuses a write with an integer that was rounded when its body was parsed.
pub(super) fn check_integers(body: &[u8]) -> ApiResult<()> {
    model::value::check_integers(body).map_err(|error| Problem::invalid("body", error.to_string()))
}
