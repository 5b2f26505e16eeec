//! Reads all records of a table without copying them, for reports.

use crate::keys;
use crate::reads::reader::Reader;
use model::{TableId, TenantId};
use std::io;
use std::ops::ControlFlow;

impl Reader {
    /// Calls `each` with the key and the stored form of the records from the key `from` on that are before `to`, in
    /// order, until it breaks. Deleted and hidden records are among them.
    pub fn visit(
        &self,
        (tenant, table): (TenantId, TableId),
        (from, to): (&str, Option<&str>),
        mut each: impl FnMut(&str, &[u8]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let end = to.map_or_else(|| keys::table_end(tenant, table), |to| keys::record(tenant, table, to));
        let first = keys::record(tenant, table, from);
        if first >= end {
            return Ok(());
        }
        self.space.visit(keys::DATA, &first, &end, &mut |key, row| each(keys::record_key(key), row))
    }
}
