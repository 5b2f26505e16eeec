//! The routes for records.

mod count;
mod duplicates;
mod export;
pub mod feed;
mod history;
mod list;
mod records;
mod sql;
mod transactions;

use super::Records;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;

pub fn router() -> OpenApiRouter<Arc<Records>> {
    count::router()
        .merge(duplicates::router())
        .merge(export::router())
        .merge(feed::router())
        .merge(history::router())
        .merge(list::router())
        .merge(records::router())
        .merge(sql::router())
        .merge(transactions::router())
}
