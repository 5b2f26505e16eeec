//! The routes for alerts, incidents, escalation, tickets and notifications.

mod actions;
mod alerts;
mod escalation;
mod incidents;
mod notifications;
mod tickets;

use super::Incidents;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;

pub fn router() -> OpenApiRouter<Arc<Incidents>> {
    actions::router()
        .merge(alerts::router())
        .merge(escalation::router())
        .merge(incidents::router())
        .merge(notifications::router())
        .merge(tickets::router())
}
