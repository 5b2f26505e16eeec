//! The route for following the changes of a table: by long polling, or as server-sent events.

use super::records::read_options;
use crate::records::Records;
use crate::types::{ChangeList, FeedOptions, ReadResponse, ValueForm};
use api::ApiResult;
use api::extract::{Query, State, TablePath, page_limit};
use api::headers::{FeedHeaderDoc, SESSION, consumer_token};
use api::openapi::parameters::{TableDoc, TenantDoc};
use api::problem::Problem;
use api::response::{header_value, json, raw, to_json_bytes};
use api::types::Requester;
use axum::response::Response;
use bytes::Bytes;
use http::header::ACCEPT;
use http::{HeaderMap, StatusCode};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The longest time in seconds that a request waits for changes. It is shorter than the time limit of requests.
const WAIT_SECONDS_MAX: u64 = 20;
/// The media type of server-sent events.
const EVENT_STREAM: &str = "text/event-stream";
/// The time that a client waits before it reconnects, in milliseconds.
const RETRY_MS: u32 = 100;

pub(super) fn router() -> OpenApiRouter<Arc<Records>> {
    OpenApiRouter::new().routes(routes!(follow))
}

/// The parameters of a consumer.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct FollowQuery {
    /// The time in seconds to wait for the first change: 0 to 20, default 20.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(maximum = 20)]
    wait: Option<u64>,
    /// The highest number of transactions to return: 1 to 500, default 100. A response ends with the one that brings it
    /// to 1 MiB. A transaction is divided only if its records have more than 16 MiB.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The names of the fields to return, separated by commas; all if absent.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}(,[a-z][a-z0-9_-]{0,63}){0,255}$", example = "name,city")]
    fields: Option<String>,
    /// The format of values, as in reads of records.
    #[param(inline)]
    values: Option<ValueForm>,
    /// Only the changes of records that match before or after them. The grammar is that of lists; no index is needed,
    /// but the table's `history_days`. Its fields are added to `fields`.
    #[param(example = "state != \"ended\"")]
    filter: Option<String>,
    /// Whether each change has `old` and `new`: the record just before and after it. Needs the table's `history_days`.
    images: Option<bool>,
    /// Whether the beginning and the end of a data subject's restriction come as changes with `restricted`: the first
    /// like a deletion, the second with the record.
    restrictions: Option<bool>,
    /// Whether the consumer keeps a copy of the records. It then gets `410` once records look different without a
    /// change, as after a restriction, and `425` from a region that is behind its position. If this is absent, the feed
    /// goes on, and says `stale` instead.
    live: Option<bool>,
}

/// Follow the changes of a table
///
/// Send the `Holdfast-Session` of the previous response to get the changes after it; that of a read or write begins
/// there. Without one, the response has no changes, and the token for those to come. The token works in every region.
/// With `Accept: text/event-stream`, changes come as server-sent events named `change`, followed by one named
/// `position`; clients connect again by themselves.
#[utoipa::path(get, path = "/v1/tenants/{tenant}/tables/{table}/changes", tag = "records",
    params(TenantDoc, TableDoc, FollowQuery, FeedHeaderDoc),
    responses((status = 200, headers(("Holdfast-Session" = String)),
        content((ChangeList = "application/json"), (String = "text/event-stream")))))]
async fn follow(
    topic: State<Records>,
    requester: Requester,
    path: TablePath,
    Query(query): Query<FollowQuery>,
    headers: HeaderMap,
) -> ApiResult<Response> {
    let follow = FeedOptions {
        wait: parse_wait(query.wait)?,
        limit: page_limit(query.limit)?,
        live: query.live,
        filter: query.filter.filter(|filter| !filter.trim().is_empty()),
        images: query.images.unwrap_or(false),
        restrictions: query.restrictions.unwrap_or(false),
    };
    let options = read_options(None, query.fields.as_deref(), query.values, consumer_token(&headers)?)?;
    let read = topic.get_changes(&requester, &path.tenant, &path.table, &follow, &options).await?;
    changes_response(&headers, &read, &read.value.changes, (read.value.more, read.value.stale))
}

/// Validates the parameter `wait`.
pub fn parse_wait(seconds: Option<u64>) -> ApiResult<Duration> {
    match seconds.unwrap_or(WAIT_SECONDS_MAX) {
        seconds @ ..=WAIT_SECONDS_MAX => Ok(Duration::from_secs(seconds)),
        _ => Err(Problem::invalid("wait", format!("0 to {WAIT_SECONDS_MAX} seconds"))),
    }
}

/// Returns a list of changes as JSON, or its parts as server-sent events if the request accepts them.
pub fn changes_response(
    headers: &HeaderMap,
    read: &ReadResponse<impl Serialize>,
    changes: &[impl Serialize],
    (more, stale): (bool, bool),
) -> ApiResult<Response> {
    let accept = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let mut response = match accept.contains(EVENT_STREAM) {
        true => raw(StatusCode::OK, EVENT_STREAM, encode_events(changes, &read.token, more, stale)?),
        false => json(StatusCode::OK, &read.value)?,
    };
    response.headers_mut().insert(SESSION, header_value(&read.token)?);
    Ok(response)
}

/// Returns changes as server-sent events. Only the end has an id: a client that has not read up to there gets all of
/// them again.
fn encode_events(changes: &[impl Serialize], token: &str, more: bool, stale: bool) -> Result<Bytes, Problem> {
    let mut text = format!("retry: {RETRY_MS}\n\n").into_bytes();
    for change in changes {
        // JSON has no line breaks, which would divide the data.
        text.extend([b"event: change\ndata: ", &*to_json_bytes(change)?, b"\n\n"].concat());
    }
    let stale = if stale { r#","stale":true"# } else { "" };
    // Some clients drop the id of a block without data. The event name hides it from handlers of `change` events.
    text.extend(format!("event: position\nid: {token}\ndata: {{\"more\":{more}{stale}}}\n\n").into_bytes());
    Ok(text.into())
}
