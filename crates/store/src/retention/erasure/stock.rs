//! Writes off the stock that an erasure has overdrawn.
//!
//! A region that has raised its fence may take units that another region adds, or sees, before its own. That one then
//! erases the units, and the decrement stays. New units can hide that until a cut-off region's decrement of them
//! arrives, however late, so the check goes on after the erasure has ended.

use super::task::{ErasureError, Work, draft};
use machine::command::{Command, Select};
use machine::compat::since;
use machine::control::erasure::Subject;
use machine::retention::forget::{Overdrawn, PurgeCommand};

impl Work<'_> {
    /// Sets negative stock under the erased keys to zero, once all fences have arrived. Until then, one may mend it.
    pub(super) async fn write_off_stock(&self) -> Result<(), ErasureError> {
        let (control, tenant) = (self.node.control(), self.owner.id);
        let Subject::Records(records) = &self.erasure.subject else { return Ok(()) };
        let has_fences = self.erasure.deleted.as_ref().is_some_and(|deleted| self.vector().covers(deleted));
        if !has_fences || control.edition < since::WRITE_OFFS {
            return Ok(());
        }
        for table in control.all_tables(tenant) {
            let Some((keys, details)) = records.get(&table.id).zip(control.details(tenant, table.id)) else { continue };
            let fields = table.fields.iter();
            let floors = fields.filter(|field| details.rules.get(&field.id).is_some_and(|of| of.is_floor(field.merge)));
            for field in floors.map(|field| field.id).collect::<Vec<_>>() {
                for key in keys {
                    tokio::task::yield_now().await;
                    let found = self.data.machine.read_local(tenant, table.id, &Select::Key(key.clone()))?;
                    let Some((key, record)) = found.records.into_iter().next() else { continue };
                    let draft = draft(self.node, self.id, tenant, audit::Action::RecordErase);
                    let evolved = details.evolved.clone();
                    let stock = Overdrawn { tenant, table: table.id, key, field, evolved, draft };
                    if stock.applies_to(&record) {
                        let command = Command::Purge(PurgeCommand::Overdrawn(stock));
                        self.node.propose_and_apply(self.data.group.id(), &command).await?;
                    }
                }
            }
        }
        Ok(())
    }
}
