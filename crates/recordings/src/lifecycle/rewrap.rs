//! Wraps the keys of blobs with the tenant's current key. Their files do not change.

use crate::error::Result;
use crate::keys::{self, TenantKey};
use crate::row::{Body, Content, Layout, Row, Version};
use crate::rows::{ATTEMPTS_MAX, Rows, Write, contended};
use blobs::Id;

/// The number of rows that are rewritten at once, and so share entries of the Raft log.
const ROWS_AT_ONCE: usize = 64;

/// Rewraps the page of rows after a key, and returns the key at which the next one begins.
pub(super) async fn page(rows: &Rows<'_>, after: Option<String>) -> Result<Option<String>> {
    let (key, None) = TenantKey::current(rows).await? else { return Ok(None) };
    let (found, next) = rows.by_key(after, ROWS_AT_ONCE).await?;
    let mut writes = Vec::new();
    for (id, _) in found.iter().filter_map(Row::blob).filter(|(_, blob)| blob.tenant_key != key.id) {
        writes.push(rewrap(rows, &key, id));
    }
    futures::future::try_join_all(writes).await.map(|_| next)
}

async fn rewrap(rows: &Rows<'_>, key: &TenantKey, id: Id) -> Result<()> {
    for _ in 0..ATTEMPTS_MAX {
        let Some(stored) = rows.get(id).await? else { return Ok(()) };
        let mut row = stored.row.clone();
        let mut guards = vec![stored.guard()];
        let blob = match &mut row {
            Row::Version(Version { body: Body::Content(Content { layout: Layout::Whole(blob), .. }), .. }) => blob,
            // Another region may be deleting a part that no version lists.
            Row::Part(part) => {
                let lists_it =
                    |row: &Row| matches!(row, Row::Version(one) if one.parts().iter().any(|listed| listed.id == id));
                let Some(owner) = rows.get(part.upload).await?.filter(|owner| lists_it(&owner.row)) else {
                    return Ok(());
                };
                guards.push(owner.guard());
                &mut part.blob
            }
            _ => return Ok(()),
        };
        let wrapped = key.wrap(rows.blob_name(id), &keys::of_blob(rows, id, blob).await?, blob.size, blob.hash);
        if rows.node.home_group().machine.has_defect(crate::defects::KEY_NOT_REWRAPPED) {
            blob.tenant_key = key.id
        } else {
            *blob = wrapped
        }
        let ops = vec![row.write(rows.table, Some(&stored.row))];
        if rows.write(Write { guards, ops, is_strong: true, ..Write::default() }).await?.is_some() {
            return Ok(());
        }
    }
    Err(contended())
}
