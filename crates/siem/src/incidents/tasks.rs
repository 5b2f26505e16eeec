//! The leased tasks of incidents.

use super::Incidents;
use super::escalation::task::EscalationTask;
use super::grouping::AlertGrouping;
use super::outbox::task::Outbox;
use replica::leases::handle::LeasedTask;
use std::sync::Arc;

impl Incidents {
    pub fn tasks(&self) -> Vec<Arc<dyn LeasedTask>> {
        let mut tasks = self.consumers();
        tasks.push(Arc::new(EscalationTask { cache: Arc::clone(&self.cache), sinks: self.sinks.clone() }));
        tasks
    }

    /// Returns the tasks that follow the platform's change log.
    pub(crate) fn consumers(&self) -> Vec<Arc<dyn LeasedTask>> {
        let mut tasks: Vec<Arc<dyn LeasedTask>> = vec![Arc::new(AlertGrouping(Arc::clone(&self.cache)))];
        let lanes = self.sinks.current().into_iter().flat_map(|sink| Outbox::lanes(&sink, &self.cache));
        tasks.extend(lanes.map(|lane| Arc::new(lane) as Arc<dyn LeasedTask>));
        tasks
    }
}
