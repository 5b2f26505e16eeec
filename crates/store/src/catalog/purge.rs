//! Deletes all records of a table or tenant that clients can no longer write to. The deletions are ordinary changes, so
//! they replicate to every region.

use machine::command::Command;
use machine::draft::AuditDraft;
use machine::keys;
use machine::retention::cleanup::{ExpiredRecords, PurgeCommand};
use model::codec::decode;
use model::{Hlc, Record, TableId, TenantId, limit};
use replica::raft::batch::SubmitError;
use replica::{DataGroup, Node};
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;

/// The maximum size of one scan, in bytes.
const SCAN_BYTES_MAX: usize = 1 << 20;

/// Deletes the records in a range of storage keys. Returns whether there were any.
pub async fn delete_all<E: From<io::Error> + From<SubmitError>>(
    node: &Node,
    tenant: TenantId,
    rows: (Vec<u8>, Vec<u8>),
    draft: &AuditDraft,
) -> Result<bool, E> {
    TenantReplica::new(node, node.tenant_group(tenant), tenant).delete_all(rows, draft).await
}

/// A tenant's data in one replica of a group. Work in several steps uses it to detect that the tenant or the replica
/// has moved in the meantime.
pub(super) struct TenantReplica<'a> {
    node: &'a Node,
    data: &'a DataGroup,
    tenant: TenantId,
    /// The generation of the partition, and the number of deletions of the replica.
    version: (u64, u64),
}

impl<'a> TenantReplica<'a> {
    pub(super) fn new(node: &'a Node, data: &'a DataGroup, tenant: TenantId) -> Self {
        let version = (data.machine.generation(node.tenant_partition(tenant)), data.group.deletion_count());
        Self { node, data, tenant, version }
    }

    /// Fails if the partition or the replica has moved since [`Self::new`]. Earlier reads may then have seen an empty
    /// state.
    pub(super) fn ensure_not_moved(&self) -> Result<(), SubmitError> {
        let Self { node, data, tenant, version } = *self;
        let is_held = node.holds(data.group.id()) && data.machine.is_open_in_store(node.tenant_partition(tenant));
        if is_held && Self::new(node, data, tenant).version == version { Ok(()) } else { Err(SubmitError::Moved) }
    }

    pub(super) async fn delete_all<E: From<io::Error> + From<SubmitError>>(
        &self,
        (from, to): (Vec<u8>, Vec<u8>),
        draft: &AuditDraft,
    ) -> Result<bool, E> {
        let Self { node, data, tenant, .. } = *self;
        let state_store = data.machine.read_store();
        let mut from = Bound::Included(from);
        let mut has_any = false;
        loop {
            let start = from.as_ref().map(Vec::as_slice);
            let end = Bound::Excluded(to.as_slice());
            let rows = state_store.scan_bounded(
                keys::DATA,
                start,
                end,
                false,
                limit::TRANSACTION_OPERATIONS_MAX,
                SCAN_BYTES_MAX,
            )?;
            self.ensure_not_moved()?;
            let Some((last, _)) = rows.last() else { return Ok(has_any) };
            from = Bound::Excluded(last.clone());
            let mut existing: BTreeMap<TableId, Vec<String>> = BTreeMap::new();
            for (row, record) in &rows {
                if decode::<Record>(record).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?.exists()
                {
                    let (_, table, key) = keys::parse_record(row);
                    existing.entry(table).or_default().push(key.to_owned());
                }
            }
            for (table, keys) in existing {
                has_any = true;
                let before = Hlc::from_bits(u64::MAX);
                let expired = ExpiredRecords { tenant, table, schema_version: 1, keys, before, draft: draft.clone() };
                node.propose_and_apply(data.group.id(), &Command::Purge(PurgeCommand::Records(expired))).await?;
            }
            tokio::task::yield_now().await;
        }
    }
}
