//! The route that lists records with the same values.

use crate::records::Records;
use crate::types::DuplicateList;
use api::ApiResult;
use api::extract::{Query, State, TablePath};
use api::list::{parse_page, seal_next_position};
use api::openapi::parameters::{TableDoc, TenantDoc};
use api::page::PageSealer;
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Records>> {
    OpenApiRouter::new().routes(routes!(duplicates))
}

/// The parameters of a list of duplicates.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct DuplicatesQuery {
    /// The names of the fields that records have in common, separated by commas; `fold(name)` ignores case and accents.
    /// They need an index.
    #[param(pattern = "^[a-z][a-z0-9_()-]{0,69}(,[a-z][a-z0-9_()-]{0,69}){0,255}$", example = "name,city")]
    fields: String,
    /// The highest number of values to return: 1 to 500, default 100.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page.
    #[param(max_length = 16384)]
    page_token: Option<String>,
}

/// List records with the same values
///
/// A unique index refuses new duplicates and leaves those that exist. This lists them, in this region, so that they can be
/// changed. Null is never a duplicate. A page can have none before the last one.
#[utoipa::path(get, path = "/v1/tenants/{tenant}/tables/{table}/duplicates", tag = "records",
    params(TenantDoc, TableDoc, DuplicatesQuery), responses((status = 200, body = DuplicateList)))]
async fn duplicates(
    topic: State<Records>,
    requester: Requester,
    path: TablePath,
    Query(query): Query<DuplicatesQuery>,
) -> ApiResult<Response> {
    let parameters = [Some(path.tenant.as_str()), Some(&path.table), Some(&query.fields)];
    let sealer = PageSealer::new(topic.node.page_secrets(), &requester.session, "duplicates/2", &parameters);
    let page = parse_page(&sealer, query.limit, query.page_token.as_deref())?;
    let fields: Vec<String> = query.fields.split(',').map(str::to_owned).collect();
    let mut list = topic.get_duplicates(&requester, &path.tenant, &path.table, &fields, &page).await?;
    seal_next_position(&sealer, &mut list.next);
    json(StatusCode::OK, &list)
}
