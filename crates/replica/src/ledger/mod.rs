//! The ledger of processing: the data that went to recipients (`deliveries`), and the purposes for which tables were
//! used (`uses`).
//!
//! Sinks and backups only count in memory, while an export waits for its line. `flush` stores the counts in records of the
//! platform, whose keys begin with the tenant's id. They have names and numbers, never a tenant's values.

mod counts;
mod deliveries;
mod flush;
mod row;
mod uses;

pub use counts::{Amount, BACKUP, Days, Delivery, EXPORT, Ledger, SINK, SinkSummary, Use};
pub use uses::SET_UP_MS;
