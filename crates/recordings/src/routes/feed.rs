//! The route for following the changes of a bucket, by long polling.

use super::parameters::BucketPath;
use crate::feed::BucketFeed;
use crate::types::RecordingChangeList;
use api::ApiResult;
use api::extract::{Query, State, page_limit};
use api::headers::{FeedHeaderDoc, consumer_token};
use api::types::Requester;
use axum::response::Response;
use http::HeaderMap;
use identity::Action;
use serde::Deserialize;
use std::sync::Arc;
use store::records::routes::feed::{changes_response, parse_wait};
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<BucketFeed>> {
    OpenApiRouter::new().routes(routes!(follow_bucket))
}

/// The parameters of a consumer.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct FollowQuery {
    /// The time in seconds to wait for the first change: 0 to 20, default 20.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(maximum = 20)]
    wait: Option<u64>,
    /// The highest number of changes to return: 1 to 500, default 100.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// Whether to begin now, also if the request has a token.
    now: Option<bool>,
}

/// Follow the uploads, deletions and erasures of a bucket
///
/// Send the `Holdfast-Session` of the previous response to get the changes after it. Without one, the response has no
/// changes, and the token for those to come. The token works in every region. With `Accept: text/event-stream`, changes
/// come as server-sent events, as those of a table do.
#[utoipa::path(get, path = "/v1/tenants/{tenant}/buckets/{bucket}/changes", tag = "recordings",
    params(BucketPath, FollowQuery, FeedHeaderDoc),
    responses((status = 200, headers(("Holdfast-Session" = String)),
        content((RecordingChangeList = "application/json"), (String = "text/event-stream")))))]
async fn follow_bucket(
    feed: State<BucketFeed>,
    requester: Requester,
    path: BucketPath,
    Query(query): Query<FollowQuery>,
    headers: HeaderMap,
) -> ApiResult<Response> {
    let bounds = (parse_wait(query.wait)?, page_limit(query.limit)?);
    let token = consumer_token(&headers)?;
    let token = token.filter(|_| query.now != Some(true));
    let bucket = path.authorize(&feed.recordings, &requester, Action::RecordRead).await?;
    let read = feed.follow(&requester, &bucket, token.as_deref(), bounds).await?;
    changes_response(&headers, &read, &read.value.changes, (read.value.more, false))
}
