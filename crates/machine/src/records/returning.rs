//! The entry points of `WriteCommand` and `WriteCommandV2` transactions, whose response may contain the written records, as with SQL's
//! `RETURNING`: a caller learns the value that its increment led to.

use crate::command::write::WriteConstraints;
use crate::command::{
    IDEMPOTENCY_TTL_MS, Outcome, PAGE_BYTES, RecordTransaction, TransactionRefusal, WriteCommand, WriteCommandV2,
};
use crate::data::Executor;
use crate::draft::AuditDraft;
use crate::keys;
use crate::view::decode_row;
use model::codec::encode;
use model::{FieldId, Record, TableId, TenantId};
use std::io;

/// Returns the key of an extra row (`key/part`) beside the result of a request; `None` without an idempotency key.
fn extra_row_key(transaction: &RecordTransaction, suffix: &str) -> Option<Vec<u8>> {
    let key = transaction.idempotency.as_ref()?.stored_key();
    Some(keys::idempotency(transaction.tenant, &format!("{key}/{suffix}")))
}

impl Executor<'_> {
    /// Executes a transaction of feature version 3.
    pub(crate) fn execute_write(&mut self, write: WriteCommand) -> io::Result<Outcome> {
        let WriteCommand { mut transaction, tables, home, has_requested_stock, mut read_audit, residence } = write;
        self.generate_keys(&mut transaction, read_audit.as_mut())?;
        self.transact_returning(
            transaction,
            &WriteConstraints { tables, home: Some(home), has_requested_stock, residence },
            read_audit,
        )
    }

    /// Executes a transaction of feature version 2.
    pub(crate) fn execute_write_v2(&mut self, write: WriteCommandV2) -> io::Result<Outcome> {
        let WriteCommandV2 { transaction, stock_fields, evolved, read_audit } = write;
        let mut constraints = WriteConstraints::default();
        stock_fields
            .into_iter()
            .for_each(|(table, field)| constraints.tables.entry(table).or_default().stock_fields.extend([field]));
        evolved.into_iter().for_each(|(table, fields)| constraints.tables.entry(table).or_default().evolved = fields);
        let refusal_key = extra_row_key(&transaction, "below-zero");
        // A refusal for lack of stock is stored and repeated: the request may since have succeeded in another region,
        // and a retry must not take effect here as well.
        if let Some(refusal_key) = &refusal_key
            && let Some(bytes) = self.view.get(keys::IDEMPOTENCY, refusal_key)?
        {
            let (refused_ms, operation, field): (u64, u32, FieldId) = decode_row(&bytes)?;
            if self.wall_ms <= refused_ms.saturating_add(IDEMPOTENCY_TTL_MS) {
                let refusal = TransactionRefusal::BelowZero(operation, field);
                self.audit(&AuditDraft {
                    refused: Some(refusal.reason().into()),
                    ..self.first_operation_draft(&transaction)
                });
                return Ok(Outcome::Refused(refusal));
            }
        }
        let outcome = self.transact_returning(transaction, &constraints, read_audit)?;
        if let (Outcome::Refused(TransactionRefusal::BelowZero(operation, field)), Some(refusal_key)) =
            (&outcome, refusal_key)
        {
            self.view.put(keys::IDEMPOTENCY, refusal_key, encode(&(self.wall_ms, operation, field)));
        }
        Ok(outcome)
    }

    /// Executes a transaction, and returns its records if `read_audit`, the audit draft of that read, is set. They are left
    /// out if they are large, or if another region executed the transaction.
    fn transact_returning(
        &mut self,
        transaction: RecordTransaction,
        constraints: &WriteConstraints,
        read_audit: Option<AuditDraft>,
    ) -> io::Result<Outcome> {
        let Some(mut draft) = read_audit else { return self.transact(transaction, constraints) };
        // A repeated request gets the same records, whatever they are by now.
        let tenant = transaction.tenant;
        let row = extra_row_key(&transaction, "records");
        let targets: Vec<(TableId, String)> =
            transaction.operations.iter().map(|operation| (operation.table, operation.key.clone())).collect();
        let outcome = self.transact(transaction, constraints)?;
        let Outcome::Written(result) = &outcome else { return Ok(outcome) };
        let records: Vec<Option<Record>> = if result.replayed {
            let Some(bytes) = row.map(|row| self.view.get(keys::IDEMPOTENCY, &row)).transpose()?.flatten() else {
                return Ok(outcome);
            };
            decode_row(&bytes)?
        } else {
            let Some(records) = self.load_if_small(tenant, &targets)? else { return Ok(outcome) };
            if let Some(row) = row {
                self.view.put(keys::IDEMPOTENCY, row, encode(&records));
            }
            records
        };
        let versions = targets
            .iter()
            .zip(&records)
            .filter_map(|((_, key), record)| Some(format!("{key}@{}", record.as_ref()?.version().hlc)));
        draft.values = Some((None, serde_json::to_string(&versions.collect::<Vec<_>>()).ok()));
        self.audit(&draft);
        Ok(Outcome::WrittenWithRecords(result.clone(), records))
    }

    /// Returns the records that exist, or `None` if together they are too large for a response.
    fn load_if_small(
        &self,
        tenant: TenantId,
        targets: &[(TableId, String)],
    ) -> io::Result<Option<Vec<Option<Record>>>> {
        let mut records = Vec::with_capacity(targets.len());
        let mut size_bytes = 0;
        for (table, key) in targets {
            let row = self.view.get(keys::DATA, &keys::record(tenant, *table, key))?;
            size_bytes += row.as_ref().map_or(0, Vec::len);
            if size_bytes > PAGE_BYTES {
                return Ok(None);
            }
            let record: Option<Record> = row.as_deref().map(decode_row).transpose()?;
            records.push(record.filter(Record::exists));
        }
        Ok(Some(records))
    }
}
