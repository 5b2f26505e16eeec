//! Routes for reading alerts.

use crate::incidents::Incidents;
use crate::types::{AlertDetail, AlertFilter, AlertList, EventExplanation, Severity};
use api::ApiResult;
use api::extract::{NoQuery, Path, Query, State};
use api::list::{
    check_lengths, check_period_units, parse_entity, parse_page, reversed_period_note, seal_next_position,
};
use api::openapi::parameters::IdDoc;
use api::page::PageSealer;
use api::problem::Problem;
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Incidents>> {
    OpenApiRouter::new().routes(routes!(alerts)).routes(routes!(alert)).routes(routes!(explain_event))
}

/// The parameters of a list of alerts.
#[derive(Deserialize, Serialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct AlertQuery {
    /// Return only alerts of the rule with this id or name.
    #[param(max_length = 512)]
    rule: Option<String>,
    /// Return only alerts of at least this severity.
    #[param(inline)]
    severity: Option<Severity>,
    /// Return only alerts of this tenant.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "acme")]
    tenant: Option<String>,
    /// Return only alerts that involve this entity, given as kind and name, such as `user:ann`.
    #[param(
        max_length = 512,
        pattern = "^(user|address|session|host|tenant|node|region|badge|number):.+$",
        example = "user:ann"
    )]
    entity: Option<String>,
    /// Return only alerts completed at or after this time, in Unix milliseconds or RFC 3339.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    from_ms: Option<u64>,
    /// Return only alerts completed before this time.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    to_ms: Option<u64>,
    /// Whether to include alerts that a late event invalidated.
    superseded: Option<bool>,
    /// Whether to count the alerts of all pages by rule.
    #[serde(skip_serializing)]
    counts: Option<bool>,
    /// The highest number of alerts to return: 1 to 500, default 100.
    #[serde(skip_serializing)]
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page. All other parameters must be the same.
    #[serde(skip_serializing)]
    #[param(max_length = 4096)]
    page_token: Option<String>,
}

impl AlertQuery {
    /// Returns the parameters that a page token is bound to: everything that determines which alerts are in the list.
    fn token_scope(&self) -> Result<String, Problem> {
        serde_json::to_string(self).map_err(|_| Problem::Internal)
    }

    fn into_filter(self, seal: &PageSealer) -> Result<AlertFilter, Problem> {
        check_lengths([("rule", &self.rule), ("tenant", &self.tenant), ("entity", &self.entity)])?;
        check_period_units(self.from_ms, self.to_ms)?;
        Ok(AlertFilter {
            rule: self.rule,
            severity: self.severity,
            tenant: self.tenant,
            entity: self.entity.as_deref().map(parse_entity).transpose()?,
            from_ms: self.from_ms,
            to_ms: self.to_ms,
            superseded: self.superseded.unwrap_or(false),
            counts: self.counts.unwrap_or(false),
            page: parse_page(seal, self.limit, self.page_token.as_deref())?,
        })
    }
}

/// List alerts, newest first
#[utoipa::path(get, path = "/v1/alerts", tag = "detection", params(AlertQuery),
    responses((status = 200, body = AlertList)))]
async fn alerts(topic: State<Incidents>, requester: Requester, Query(query): Query<AlertQuery>) -> ApiResult<Response> {
    let scope = query.token_scope()?;
    let seal = PageSealer::new(topic.node.page_secrets(), &requester.session, "alerts", &[Some(&scope)]);
    let filter = query.into_filter(&seal)?;
    let mut list = topic.list_alerts(&requester, &filter).await?;
    list.note = list.note.or_else(|| reversed_period_note(filter.from_ms, filter.to_ms));
    seal_next_position(&seal, &mut list.next);
    json(StatusCode::OK, &list)
}

/// Get an alert with its events
#[utoipa::path(get, path = "/v1/alerts/{id}", tag = "detection", params(IdDoc),
    responses((status = 200, body = AlertDetail)))]
async fn alert(
    topic: State<Incidents>,
    requester: Requester,
    Path(id): Path<String>,
    _: NoQuery,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.get_alert(&requester, &id).await?)
}

/// Explain why an event is part of an alert
///
/// The event is read from the archive of the responding node, and audited like a search. The response is 404 if the
/// archive does not have it, or if a search of the session would leave it out.
#[utoipa::path(get, path = "/v1/alerts/{id}/events/{event}", tag = "detection",
    params(IdDoc, ("event" = String, Path, description = "The id of one of the alert's events.")),
    responses((status = 200, body = EventExplanation)))]
async fn explain_event(
    topic: State<Incidents>,
    requester: Requester,
    Path((id, event)): Path<(String, String)>,
    _: NoQuery,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.explain_event(&requester, &id, &event).await?)
}
