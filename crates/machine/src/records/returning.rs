//! The entry points of `Write` and `Exact` transactions, whose response may contain the written records, as with SQL's
//! `RETURNING`: a caller learns the value that its increment led to.

use crate::command::write::Rules;
use crate::command::{Exact, IDEMPOTENCY_KEPT_MS, Outcome, PAGE_BYTES, Refusal, Transact, Write};
use crate::data::Step;
use crate::draft::AuditDraft;
use crate::keys;
use crate::view::stored;
use model::codec::encode;
use model::{FieldId, Record, TableId, TenantId};
use std::io;

/// Returns the key of an extra row (`key/part`) beside the result of a request; `None` without an idempotency key.
fn row_of(transact: &Transact, part: &str) -> Option<Vec<u8>> {
    let key = transact.idempotency.as_ref()?.stored_key();
    Some(keys::idempotency(transact.tenant, &format!("{key}/{part}")))
}

impl Step<'_> {
    /// Executes a transaction of feature version 3.
    pub(crate) fn execute_write(&mut self, write: Write) -> io::Result<Outcome> {
        let Write { mut transact, tables, home, has_asked, mut view, residence } = write;
        self.generate_keys(&mut transact, view.as_mut())?;
        self.returning(transact, &Rules { tables, home: Some(home), has_asked, residence }, view)
    }

    /// Executes a transaction of feature version 2.
    pub(crate) fn execute_exact(&mut self, exact: Exact) -> io::Result<Outcome> {
        let Exact { transact, floors, evolved, view } = exact;
        let mut rules = Rules::default();
        floors.into_iter().for_each(|(table, field)| rules.tables.entry(table).or_default().floors.extend([field]));
        evolved.into_iter().for_each(|(table, fields)| rules.tables.entry(table).or_default().evolved = fields);
        let below = row_of(&transact, "below-zero");
        // A refusal for lack of stock is stored and repeated: the request may since have succeeded in another region,
        // and a retry must not take effect here as well.
        if let Some(below) = &below
            && let Some(bytes) = self.view.get(keys::IDEMPOTENCY, below)?
        {
            let (refused_ms, operation, field): (u64, u32, FieldId) = stored(&bytes)?;
            if self.wall_ms <= refused_ms.saturating_add(IDEMPOTENCY_KEPT_MS) {
                let refusal = Refusal::BelowZero(operation, field);
                self.audit(&AuditDraft { refused: Some(refusal.reason().into()), ..self.draft_of_first(&transact) });
                return Ok(Outcome::Refused(refusal));
            }
        }
        let outcome = self.returning(transact, &rules, view)?;
        if let (Outcome::Refused(Refusal::BelowZero(operation, field)), Some(below)) = (&outcome, below) {
            self.view.put(keys::IDEMPOTENCY, below, encode(&(self.wall_ms, operation, field)));
        }
        Ok(outcome)
    }

    /// Executes a transaction, and returns its records if `view`, the audit draft of that read, is set. They are left
    /// out if they are large, or if another region executed the transaction.
    fn returning(&mut self, transact: Transact, rules: &Rules, view: Option<AuditDraft>) -> io::Result<Outcome> {
        let Some(mut draft) = view else { return self.transact(transact, rules) };
        // A repeated request gets the same records, whatever they are by now.
        let tenant = transact.tenant;
        let row = row_of(&transact, "records");
        let targets: Vec<(TableId, String)> =
            transact.operations.iter().map(|operation| (operation.table, operation.key.clone())).collect();
        let outcome = self.transact(transact, rules)?;
        let Outcome::Written(written) = &outcome else { return Ok(outcome) };
        let records: Vec<Option<Record>> = if written.replayed {
            let Some(bytes) = row.map(|row| self.view.get(keys::IDEMPOTENCY, &row)).transpose()?.flatten() else {
                return Ok(outcome);
            };
            stored(&bytes)?
        } else {
            let Some(records) = self.load_small(tenant, &targets)? else { return Ok(outcome) };
            if let Some(row) = row {
                self.view.put(keys::IDEMPOTENCY, row, encode(&records));
            }
            records
        };
        let seen = targets
            .iter()
            .zip(&records)
            .filter_map(|((_, key), record)| Some(format!("{key}@{}", record.as_ref()?.version().hlc)));
        draft.values = Some((None, serde_json::to_string(&seen.collect::<Vec<_>>()).ok()));
        self.audit(&draft);
        Ok(Outcome::WrittenAs(written.clone(), records))
    }

    /// Returns the records that exist, or `None` if together they are too large for a response.
    fn load_small(&self, tenant: TenantId, targets: &[(TableId, String)]) -> io::Result<Option<Vec<Option<Record>>>> {
        let mut records = Vec::with_capacity(targets.len());
        let mut size_bytes = 0;
        for (table, key) in targets {
            let row = self.view.get(keys::DATA, &keys::record(tenant, *table, key))?;
            size_bytes += row.as_ref().map_or(0, Vec::len);
            if size_bytes > PAGE_BYTES {
                return Ok(None);
            }
            let record: Option<Record> = row.as_deref().map(stored).transpose()?;
            records.push(record.filter(Record::exists));
        }
        Ok(Some(records))
    }
}
