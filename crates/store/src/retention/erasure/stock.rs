//! Writes off the stock that an erasure has overdrawn.
//!
//! A region that has raised its fence may take units that a second region adds, or sees, before raising its own fence.
//! The second region then erases the units, and the decrement stays. New units can hide that until a cut-off region's
//! decrement of them arrives, however late, so the check goes on after the erasure has ended. It stops once all such
//! decrements are here, and no key has a record.
//!
//! Invariant: stock is written off only after this region has applied the fences of all regions.

use super::task::{ErasureError, ErasureJob, erasure_draft};
use super::watch::StockWatch;
use machine::command::{Command, RecordSelection};
use machine::control::erasure::ErasureScope;
use machine::retention::cleanup::{OverdrawnStock, PurgeCommand};

impl ErasureJob<'_> {
    pub(super) async fn watch_stock(&self, watch: &mut StockWatch) -> Result<(), ErasureError> {
        let applied = self.applied_vector();
        let is_empty = self.write_off_stock().await?;
        *watch =
            watch.next((&self.erasure.deleted.clone().unwrap_or_default(), &self.remote_vectors()), &applied, is_empty);
        Ok(())
    }

    /// Sets negative stock under the erased keys to zero, once all fences have arrived; until then, a fence may still
    /// correct it. Returns whether the keys of tables with stock are known to have no record.
    pub(super) async fn write_off_stock(&self) -> Result<bool, ErasureError> {
        let control = self.node.control();
        let tenant = self.tenant.id;
        let ErasureScope::Records(records) = &self.erasure.subject else { return Ok(true) };
        let has_fences = self.erasure.deleted.as_ref().is_some_and(|deleted| self.applied_vector().covers(deleted));
        if !has_fences {
            return Ok(false);
        }
        let mut is_empty = true;
        for table in control.all_tables(tenant) {
            let Some((keys, details)) = records.get(&table.id).zip(control.details(tenant, table.id)) else { continue };
            let stock_fields = details.stock_fields(table).filter(|field| details.was_stock_at(*field, self.id));
            for field in stock_fields.collect::<Vec<_>>() {
                for key in keys {
                    tokio::task::yield_now().await;
                    let page = self.data.machine.read_local(tenant, table.id, &RecordSelection::Key(key.clone()))?;
                    let Some((key, record)) = page.records.into_iter().next() else { continue };
                    is_empty = false;
                    let draft = erasure_draft(self.node, self.id, tenant, audit::Action::RecordErase);
                    let evolved = details.evolved.clone();
                    let stock = OverdrawnStock { tenant, table: table.id, key, field, evolved, draft };
                    if stock.applies_to(&record) {
                        let command = Command::Purge(PurgeCommand::WriteOffStock(stock));
                        self.node.propose_and_apply(self.data.group.id(), &command).await?;
                    }
                }
            }
        }
        Ok(is_empty)
    }
}
