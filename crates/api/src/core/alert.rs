//! Operations on alerts.

use super::Answer;
use crate::types::{AlertDetail, AlertFilter, AlertList, Caller, EventExplanation};
use identity::Session;

/// Reads of alerts.
#[async_trait::async_trait]
pub trait Alerts {
    /// Lists alerts, newest first. `filter.page.after` is the `next` of the previous page.
    async fn alerts(&self, caller: &Caller, session: &Session, filter: &AlertFilter) -> Answer<AlertList>;
    /// Returns one alert with its events.
    async fn alert(&self, caller: &Caller, session: &Session, id: &str) -> Answer<AlertDetail>;
    /// Explains why an event is part of an alert. The session must be allowed to find the event by a search.
    async fn explain_event(
        &self,
        caller: &Caller,
        session: &Session,
        id: &str,
        event: &str,
    ) -> Answer<EventExplanation>;
}
