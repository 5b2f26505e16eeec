//! The ledger of processing: the data that went to recipients (`deliveries`), and the purposes for which tables were
//! used (`uses`).
//!
//! Sinks and backups only count in memory, while an export waits until its count is stored. `flush` stores the counts
//! in records of the platform, whose keys begin with the tenant's id. These records have names and numbers, never a
//! tenant's values.

mod counts;
mod deliveries;
mod flush;
mod row;
mod uses;

pub use counts::{
    BACKUP_CHANNEL_PREFIX, DayRange, DeliveryAmount, DeliveryKey, EXPORT_CHANNEL, Ledger, SINK_CHANNEL_PREFIX,
    SinkSummary, TableUse,
};
pub use uses::SET_UP_GRACE_MS;
