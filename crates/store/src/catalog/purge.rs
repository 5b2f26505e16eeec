//! Deletes all records of a table or tenant that clients cannot write to, by changes that reach every region.

use machine::command::Command;
use machine::draft::AuditDraft;
use machine::forget::{Expired, PurgeCommand};
use machine::keys;
use model::codec::decode;
use model::{Hlc, Record, TableId, TenantId, limit};
use replica::Node;
use replica::raft::batch::ProposeFailed;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;

/// The maximum size of one scan, in bytes.
const ROWS_BYTES: usize = 1 << 20;

/// Deletes the records whose storage keys are in `from..to`. Returns whether there were any.
pub async fn delete_all<E: From<io::Error> + From<ProposeFailed>>(
    node: &Node,
    tenant: TenantId,
    (from, to): (Vec<u8>, Vec<u8>),
    draft: &AuditDraft,
) -> Result<bool, E> {
    let (space, mut from, mut has_any) = (node.data_of(tenant).machine.read_space(), Bound::Included(from), false);
    loop {
        let (start, end) = (from.as_ref().map(Vec::as_slice), Bound::Excluded(to.as_slice()));
        let rows = space.scan_within(keys::DATA, start, end, false, limit::TRANSACTION_OPERATIONS_MAX, ROWS_BYTES)?;
        let Some((last, _)) = rows.last() else { return Ok(has_any) };
        from = Bound::Excluded(last.clone());
        let mut existing: BTreeMap<TableId, Vec<String>> = BTreeMap::new();
        for (row, record) in &rows {
            if decode::<Record>(record).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?.exists() {
                let (_, table, key) = keys::parse_record(row);
                existing.entry(table).or_default().push(key.to_owned());
            }
        }
        for (table, keys) in existing {
            has_any = true;
            let before = Hlc::from_bits(u64::MAX);
            let all = Expired { tenant, table, schema_version: 1, keys, before, draft: draft.clone() };
            node.propose_and_apply(node.group_of(tenant), &Command::Purge(PurgeCommand::Records(all))).await?;
        }
        tokio::task::yield_now().await;
    }
}
