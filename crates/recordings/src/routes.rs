//! The routes of the Core API for buckets and recordings. They are thin: [`crate::objects`] checks and audits.
//!
//! The name of a recording is never in a path, and no route logs one: names often contain telephone numbers.

mod buckets;
mod feed;
mod listen_index;
mod listeners;
mod objects;
mod parameters;
mod player;
mod range;
mod restore;
mod search;
mod views;

pub use feed::router as feed_router;
pub(crate) use listen_index::index_listens;
pub use player::{PLAYER_CSP, playable_type};
pub(crate) use search::register;

use crate::Recordings;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;

pub fn router() -> OpenApiRouter<Arc<Recordings>> {
    buckets::router()
        .merge(objects::router())
        .merge(player::router())
        .merge(listeners::router())
        .merge(restore::router())
}
