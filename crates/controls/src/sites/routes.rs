//! The routes for sites, their visits and their reviews.

use super::Sites;
use crate::types::{SignSiteReview, SiteList, SiteReconciliation, SiteView};
use api::ApiResult;
use api::extract::{Json, NoQuery, Path, Query, State};
use api::problem::Problem;
use api::response::{check_reason_size, json};
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

const ID_CHARACTERS_MAX: usize = 128;

pub fn router() -> OpenApiRouter<Arc<Sites>> {
    OpenApiRouter::new()
        .routes(routes!(list_sites))
        .routes(routes!(show_site))
        .routes(routes!(reconcile_site))
        .routes(routes!(review_site))
}

/// The site in a path.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct SitePath {
    /// The site's id in the register `site`.
    #[param(min_length = 1, max_length = 128, example = "fra1")]
    site: String,
}

/// The period of a reconciliation.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct PeriodQuery {
    /// The beginning; by default the end of the last review.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    from_ms: Option<u64>,
    /// The end, exclusive; by default and at the latest two seconds ago.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    until_ms: Option<u64>,
}

impl SitePath {
    fn id(&self) -> ApiResult<&str> {
        if self.site.chars().count() > ID_CHARACTERS_MAX {
            return Err(Problem::invalid("site", format!("has at most {ID_CHARACTERS_MAX} characters")));
        }
        Ok(&self.site)
    }
}

/// List the platform's sites
#[utoipa::path(get, path = "/v1/sites", tag = "controls", responses((status = 200, body = SiteList)))]
async fn list_sites(sites: State<Sites>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &sites.list(&requester).await?)
}

/// Get a site with its people, evidence, readers and sensors
#[utoipa::path(get, path = "/v1/sites/{site}", tag = "controls", params(SitePath),
    responses((status = 200, body = SiteView)))]
async fn show_site(
    sites: State<Sites>,
    requester: Requester,
    Path(site): Path<SitePath>,
    _: NoQuery,
) -> ApiResult<Response> {
    json(StatusCode::OK, &sites.show(&requester, site.id()?).await?)
}

/// Get the visits of a site, compared with the grants
///
/// A visit belongs to the period in which it took place, and to the one in which it was reported.
#[utoipa::path(get, path = "/v1/sites/{site}/visits", tag = "controls", params(SitePath, PeriodQuery),
    responses((status = 200, body = SiteReconciliation)))]
async fn reconcile_site(
    sites: State<Sites>,
    requester: Requester,
    Path(site): Path<SitePath>,
    Query(period): Query<PeriodQuery>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &sites.reconcile(&requester, site.id()?, period.from_ms, period.until_ms).await?)
}

/// Sign the review of a site's visits
///
/// It becomes the site's evidence `entry-review`.
#[utoipa::path(post, path = "/v1/sites/{site}/reviews", tag = "controls", params(SitePath),
    request_body = SignSiteReview, responses((status = 200, body = SiteReconciliation)))]
async fn review_site(
    sites: State<Sites>,
    requester: Requester,
    Path(site): Path<SitePath>,
    _: NoQuery,
    request: Json<SignSiteReview>,
) -> ApiResult<Response> {
    let request = request.value;
    check_reason_size(request.why.as_ref())?;
    if request.hash.len() != 64 || !request.hash.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
        return Err(Problem::invalid("hash", "must be the 64 hexadecimal digits that the visits came with"));
    }
    json(StatusCode::OK, &sites.sign_review(&requester, site.id()?, request).await?)
}
