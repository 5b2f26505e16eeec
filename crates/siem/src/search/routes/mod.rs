//! The routes for searches, hunts and saved searches.

mod jobs;
mod saved;

use super::Search;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;

pub fn router() -> OpenApiRouter<Arc<Search>> {
    jobs::router().merge(saved::router())
}
