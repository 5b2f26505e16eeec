//! Operations on incidents.

use super::Answer;
use crate::types::{
    Caller, IncidentAction, IncidentFilter, IncidentList, IncidentView, IncidentsRevision, Precondition, Timeline,
};
use identity::Session;

/// Reads of incidents, and actions on them.
#[async_trait::async_trait]
pub trait Incidents {
    /// Lists incidents in the requested order.
    async fn incidents(&self, caller: &Caller, session: &Session, filter: &IncidentFilter) -> Answer<IncidentList>;
    /// Returns one incident with its alerts, events, entities, reporting deadlines and history.
    async fn incident(&self, caller: &Caller, session: &Session, id: &str) -> Answer<IncidentView>;
    /// Returns the incident's events, alerts and actions in chronological order.
    async fn incident_timeline(&self, caller: &Caller, session: &Session, id: &str) -> Answer<Timeline>;
    /// Performs an action on an incident. With [`Precondition::Matches`] it is performed only if the incident has one
    /// of these versions; other preconditions are ignored.
    async fn act_on_incident(
        &self,
        caller: &Caller,
        session: &Session,
        id: &str,
        action: IncidentAction,
        precondition: Precondition,
    ) -> Answer<IncidentView>;
    /// Returns a value that changes with the incidents. It shows no data, so it is not audited.
    async fn incidents_revision(&self, caller: &Caller, session: &Session) -> Answer<IncidentsRevision>;
}
