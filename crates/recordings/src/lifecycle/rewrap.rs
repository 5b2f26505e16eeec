//! Wraps the keys of blobs with the tenant's current key. Their files do not change.

use crate::error::Result;
use crate::keys::{self, TenantKey};
use crate::row::{Content, Layout, Row, Version, VersionBody};
use crate::rows::{ATTEMPTS_MAX, BucketRows, RowWrite, contention_error};
use blobs::Id;

/// The number of rows that are rewritten at once, and so share entries of the Raft log.
const PAGE_ROWS: usize = 64;

/// Rewraps the page of rows after a key, and returns the key at which the next one begins.
pub(super) async fn rewrap_page(rows: &BucketRows<'_>, after: Option<String>) -> Result<Option<String>> {
    let (key, None) = TenantKey::current(rows).await? else { return Ok(None) };
    let (page_rows, next) = rows.page_by_key(after, PAGE_ROWS).await?;
    let mut writes = Vec::new();
    for (id, _) in page_rows.iter().filter_map(Row::blob).filter(|(_, blob)| blob.tenant_key != key.id) {
        writes.push(rewrap_row(rows, &key, id));
    }
    futures::future::try_join_all(writes).await.map(|_| next)
}

async fn rewrap_row(rows: &BucketRows<'_>, key: &TenantKey, id: Id) -> Result<()> {
    for _ in 0..ATTEMPTS_MAX {
        let Some(stored) = rows.get(id).await? else { return Ok(()) };
        let mut row = stored.row.clone();
        let mut guards = vec![stored.guard()];
        let blob = match &mut row {
            Row::Version(Version {
                body: VersionBody::Content(Content { layout: Layout::Whole(blob), .. }), ..
            }) => blob,
            // Another region may be deleting a part that no version lists.
            Row::Part(part) => {
                let lists_part = |row: &Row| matches!(row, Row::Version(version) if version.parts().iter().any(|listed| listed.id == id));
                let Some(owner) = rows.get(part.upload).await?.filter(|owner| lists_part(&owner.row)) else {
                    return Ok(());
                };
                guards.push(owner.guard());
                &mut part.blob
            }
            _ => return Ok(()),
        };
        let wrapped = key.wrap(rows.blob_name(id), &keys::load_blob_key(rows, id, blob).await?, blob.size, blob.hash);
        if rows.node.home_group().machine.has_defect(crate::defects::KEY_NOT_REWRAPPED) {
            blob.tenant_key = key.id
        } else {
            *blob = wrapped
        }
        let ops = vec![row.to_op(rows.table, Some(&stored.row))];
        if rows.write(RowWrite { guards, ops, is_strong: true, ..RowWrite::default() }).await?.is_some() {
            return Ok(());
        }
    }
    Err(contention_error())
}
