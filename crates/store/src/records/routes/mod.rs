//! The routes for records.

mod count;
mod duplicates;
mod feed;
mod history;
mod records;
mod transactions;

use super::Records;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;

pub fn router() -> OpenApiRouter<Arc<Records>> {
    count::router()
        .merge(duplicates::router())
        .merge(feed::router())
        .merge(history::router())
        .merge(records::router())
        .merge(transactions::router())
}
