//! The route that lists deliveries.

use super::Processing;
use crate::types::DeliveryList;
use api::ApiResult;
use api::extract::{Query, State};
use api::list::{check_lengths, check_period_units, parse_page, reversed_period_note, seal_next_position};
use api::page::PageSealer;
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use model::duration::DAY_MS;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The length of the period if its start is not given.
const DEFAULT_PERIOD_MS: u64 = 30 * DAY_MS;

pub fn router() -> OpenApiRouter<Arc<Processing>> {
    OpenApiRouter::new().routes(routes!(list_deliveries))
}

/// The parameters of a list of deliveries.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeliveryQuery {
    /// Return only deliveries of this tenant. Default: the session's own; all for the platform's staff.
    #[param(max_length = 512)]
    tenant: Option<String>,
    /// Return only deliveries to this recipient.
    #[param(max_length = 512)]
    recipient: Option<String>,
    /// Begin with the day of this time, in Unix milliseconds or RFC 3339. Default: 30 days before the end.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    from_ms: Option<u64>,
    /// Return only days that begin before this time. Default: up to today.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    to_ms: Option<u64>,
    /// The highest number of deliveries to return: 1 to 500, default 100.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page. All other parameters must be the same.
    #[param(max_length = 4096)]
    page_token: Option<String>,
}

/// List the data that went to recipients, by tenant and day
///
/// It has exports, sinks and backups. Those of other nodes appear within a minute.
#[utoipa::path(get, path = "/v1/deliveries", tag = "controls", params(DeliveryQuery),
    responses((status = 200, body = DeliveryList)))]
async fn list_deliveries(
    processing: State<Processing>,
    requester: Requester,
    Query(query): Query<DeliveryQuery>,
) -> ApiResult<Response> {
    check_lengths([("tenant", &query.tenant), ("recipient", &query.recipient)])?;
    check_period_units(query.from_ms, query.to_ms)?;
    let from = query.from_ms.map(|ms| ms.to_string());
    let to = query.to_ms.map(|ms| ms.to_string());
    let parameters = [&query.tenant, &query.recipient, &from, &to].map(Option::as_deref);
    let sealer = PageSealer::new(processing.node.page_secrets(), &requester.session, "deliveries", &parameters);
    let page = parse_page(&sealer, query.limit, query.page_token.as_deref())?;
    let to_ms = query.to_ms.unwrap_or_else(|| processing.node.world.clock.wall_ms() + 1);
    let period_ms = query.from_ms.unwrap_or(to_ms.saturating_sub(DEFAULT_PERIOD_MS))..to_ms;
    let filter = (query.tenant.as_deref(), query.recipient.as_deref());
    let mut list = processing.list_deliveries(&requester, filter, period_ms, &page).await?;
    list.note = list.note.or_else(|| reversed_period_note(query.from_ms, query.to_ms));
    seal_next_position(&sealer, &mut list.next_page_token);
    json(StatusCode::OK, &list)
}
