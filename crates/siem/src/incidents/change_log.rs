//! Reads this region's change log of the platform's own records, in order: the input of grouping and of the outbox.
//!
//! A record and its change log entry are stored in the same batch, and readers store their position in a row of their
//! leased task. So every stored record is reported, and nothing that was not stored.

use model::codec::decode;
use model::{FieldId, PartitionId, TableId, TenantId, Value};
use replica::Node;
use replica::leases::handle::LeaseHandle;
use replication::op::{FieldWrite, OpKind};
use std::io;
use std::ops::Bound;

/// The key of a leased task's row with its position in the change log.
pub const POSITION_KEY: &[u8] = b"c";
/// The number of changes after which a task stores its position even if none concerned it, so that they can be purged.
pub const CHECKPOINT_CHANGES: u64 = 1_000;
/// The pause after a disk error.
const RETRY_DELAY: std::time::Duration = std::time::Duration::from_secs(1);
const BATCH_CHANGES_MAX: usize = 256;

/// A change log entry: one record that was written.
#[derive(Clone, Debug, PartialEq)]
pub struct ChangeLogEntry {
    /// The time of the change, in milliseconds since 1970.
    pub at_ms: u64,
    pub table: TableId,
    pub key: String,
    /// The fields that were set.
    pub fields: Vec<(FieldId, Value)>,
}

impl ChangeLogEntry {
    /// Returns the text that a field was set to.
    pub fn text(&self, field: FieldId) -> Option<&str> {
        self.fields.iter().find_map(|(id, value)| match value {
            Value::Text(text) if *id == field => Some(text.as_str()),
            _ => None,
        })
    }
    /// Returns the number that a field was set to.
    pub fn number(&self, field: FieldId) -> Option<u64> {
        self.fields.iter().find_map(|(id, value)| match value {
            Value::Int(number) if *id == field => u64::try_from(*number).ok(),
            _ => None,
        })
    }
}

/// Returns the position that a leased task has stored, or `None` if there is none or it is invalid. Retries after a
/// disk error, since starting from the beginning would repeat everything.
pub async fn load_position(lease: &LeaseHandle, key: &[u8]) -> Option<u64> {
    loop {
        match lease.row(key) {
            Ok(None) => return None,
            Ok(Some(bytes)) => {
                let position = decode(&bytes);
                if let Err(error) = &position {
                    tracing::error!(%error, task = lease.task(), "the position in the change log cannot be decoded");
                }
                return position.ok();
            }
            Err(error) => {
                tracing::error!(%error, task = lease.task(), "the position in the change log cannot be read");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Returns the entries after a position, and the position to continue from, which is unchanged if nothing is new.
pub fn read_after(node: &Node, position: u64) -> io::Result<(Vec<ChangeLogEntry>, u64)> {
    let partition: PartitionId = node.tenant_partition(TenantId::PLATFORM);
    let from = Bound::Excluded(position);
    let origin = node.region.origin();
    let (changes, _) = node.home_group().machine.changes_from(partition, origin, from, false, BATCH_CHANGES_MAX)?;
    let end = changes.last().map_or(position, |change| change.header.sequence);
    let platform_changes = changes.iter().filter(|change| change.header.tenant == TenantId::PLATFORM);
    let entries = platform_changes.flat_map(|change| {
        let at_ms = change.header.hlc.wall_ms();
        let ops = change.body().into_iter().flat_map(|body| &body.ops);
        ops.filter_map(move |op| {
            let OpKind::Upsert { fields } = &op.kind else { return None };
            let set = fields.iter().filter_map(|(id, write)| match write {
                FieldWrite::Set { value, .. } => Some((*id, value.clone())),
                _ => None,
            });
            Some(ChangeLogEntry { at_ms, table: op.table, key: op.key.clone(), fields: set.collect() })
        })
    });
    Ok((entries.collect(), end))
}

/// Waits until there may be new entries, or for `timeout`.
pub async fn wait_for_changes(node: &Node, timeout: std::time::Duration) {
    let mut changes = node.home_group().machine.subscribe_platform();
    let _ = tokio::time::timeout(timeout, changes.changed()).await;
}
