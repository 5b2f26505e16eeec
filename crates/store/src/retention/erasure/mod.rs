//! Erasure of tenants, and of the records of persons. Start at [`task`], which lists the steps.

mod departed;
pub mod follow_up;
mod former_groups;
mod parse;
mod recordings;
mod records;
mod replicas;
mod requests;
mod stock;
pub mod task;
mod values;
mod watch;

pub use parse::ErasurePlan;

/// Registers the handlers of the requests of other nodes.
pub fn register(calls: &mut replica::call::CallRegistry, topic: &std::sync::Arc<super::Retention>) {
    former_groups::register(calls, &topic.node);
    replicas::register(calls, &topic.node);
    super::search::scan::register(calls, topic);
}
