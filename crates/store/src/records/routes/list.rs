//! Routes that read several records: lists and lookups.

use super::records::read_options;
use crate::records::Records;
use crate::types::{Level, Lookup, LookupResult, RecordListOptions, ValueForm};
use api::ApiResult;
use api::extract::{Json, Query, State, TablePath, check_key, page_limit, parse_query};
use api::headers::{ReadHeaderDoc, ReadHeaders, SESSION};
use api::openapi::parameters::{TableDoc, TenantDoc};
use api::page::PageSealer;
use api::problem::Problem;
use api::response::{header_value, json, record_page};
use api::types::{RecordList, Requester};
use axum::extract::FromRequestParts;
use axum::response::Response;
use http::StatusCode;
use http::request::Parts;
use model::limit::PAGE_RECORDS_MAX;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Records>> {
    OpenApiRouter::new().routes(routes!(query_records)).routes(routes!(lookup_records))
}

/// The parameters of a list of records.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct RangeQuery {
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
    /// Return only records that fulfil these conditions: comparisons (`=`, `!=`, `<`, `<=`, `>`, `>=`, `IN`) of fields
    /// with values, joined by `AND`, `OR`, `NOT` and parentheses. Texts may be quoted as in JSON; one that ends with
    /// `*` stands for all that begin with it. `fold(name)` ignores case and accents, `phones:"+4930123"` finds a member
    /// of a list, and `words(name):"ann mul"` the beginnings of words. Needs an index, and cannot be combined with
    /// ranges of keys.
    #[param(min_length = 1, max_length = 4096, example = "city = \"Basel\" AND name = \"An*\"")]
    filter: Option<String>,
    /// Up to four fields by which to sort, separated by commas, each with ` desc` after it for the last ones first.
    /// `fold(name)` ignores case and accents, and `key` may come last. Needs an index, or a filter that leaves few
    /// records.
    #[param(min_length = 1, max_length = 512, example = "name")]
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
struct RangeQueryExtractor(RangeQuery);

impl<S: Send + Sync> FromRequestParts<S> for RangeQueryExtractor {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        parse_query(&parts.uri).map(Self).map_err(|mut error| {
            if error.is_unknown {
                error.message += "; to find records by the values of their fields, use 'filter'";
            }
            Problem::invalid(error.name, error.message)
        })
    }
}

/// The parameters of a lookup.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct LookupQuery {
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
}

/// List records, by key or by the values of their fields
#[utoipa::path(get, path = "/v1/tenants/{tenant}/tables/{table}/records", tag = "records",
    params(TenantDoc, TableDoc, RangeQuery, ReadHeaderDoc),
    responses((status = 200, body = RecordList, headers(("Holdfast-Session" = String)))))]
async fn query_records(
    topic: State<Records>,
    requester: Requester,
    path: TablePath,
    RangeQueryExtractor(query): RangeQueryExtractor,
    headers: ReadHeaders,
) -> ApiResult<Response> {
    for (name, bound) in [("from", &query.from), ("to", &query.to), ("prefix", &query.prefix)] {
        bound.as_deref().map_or(Ok(()), |bound| check_key(name, bound))?;
    }
    let options = read_options(query.level, query.fields.as_deref(), query.values, headers.token)?;
    let parameters = [Some(path.tenant.as_str()), Some(&path.table), query.from.as_deref(), query.to.as_deref()];
    let more_parameters =
        [query.prefix.as_deref(), query.fields.as_deref(), query.filter.as_deref(), query.order.as_deref()];
    let sealer = PageSealer::new(
        topic.node.page_secrets(),
        &requester.session,
        "records/2",
        &[parameters, more_parameters].concat(),
    );
    let range = RecordListOptions {
        after: sealer.open(query.page_token.as_deref())?,
        limit: page_limit(query.limit)?,
        from: query.from,
        to: query.to,
        prefix: query.prefix,
        filter: query.filter,
        order: query.order,
    };
    let read = topic.list_records(&requester, &path.tenant, &path.table, &range, &options).await?;
    let next_page_token = read.value.next.map(|after| sealer.seal(&after));
    let mut response = record_page(&RecordList { records: read.value.records, next_page_token })?;
    response.headers_mut().insert(SESSION, header_value(&read.token)?);
    Ok(response)
}

/// Get several records by their keys
///
/// All records are those of one moment, and must have less than 4 MiB together. The request changes nothing, and can
/// be repeated.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/tables/{table}/lookup", tag = "records", request_body = Lookup,
    params(TenantDoc, TableDoc, LookupQuery, ReadHeaderDoc),
    responses((status = 200, body = LookupResult, headers(("Holdfast-Session" = String)))))]
async fn lookup_records(
    topic: State<Records>,
    requester: Requester,
    path: TablePath,
    Query(query): Query<LookupQuery>,
    headers: ReadHeaders,
    body: Json<Lookup>,
) -> ApiResult<Response> {
    let keys = body.value.keys;
    if !(1..=PAGE_RECORDS_MAX).contains(&keys.len()) {
        return Err(Problem::invalid("keys", format!("1 to {PAGE_RECORDS_MAX}, not {}", keys.len())));
    }
    keys.iter().try_for_each(|key| check_key("keys", key))?;
    let options = read_options(query.level, query.fields.as_deref(), query.values, headers.token)?;
    let read = topic.lookup(&requester, &path.tenant, &path.table, keys, &options).await?;
    let mut response = json(StatusCode::OK, &read.value)?;
    response.headers_mut().insert(SESSION, header_value(&read.token)?);
    Ok(response)
}
