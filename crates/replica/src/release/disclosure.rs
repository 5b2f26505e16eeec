//! Audits values of records that a response shows outside a read of their table, as queries of that table.

use super::gate::ReleaseGate;
use api::ApiResult;
use futures::future::try_join_all;
use machine::draft::AuditDraft;
use model::TenantId;
use std::collections::{BTreeMap, BTreeSet};

/// The number of entries that one request writes at once.
const CONCURRENT_ENTRIES_MAX: usize = 64;

/// The records in a response, by the names of their tenant and table.
#[derive(Default)]
pub struct DisclosedRecords(BTreeMap<(String, String), TableDisclosure>);

#[derive(Default)]
struct TableDisclosure {
    fields: BTreeSet<String>,
    /// `KEY@VERSION` for each record, as in all entries of reads: erasures and the filter `key` look for that form.
    records: Vec<String>,
}

impl DisclosedRecords {
    /// Adds fields of a record. `version` tells its values from others of the same record, and has no `@`.
    pub fn add<'a>(
        &mut self,
        (tenant, table, key): (&str, &str, &str),
        version: &str,
        fields: impl IntoIterator<Item = &'a String>,
    ) {
        let disclosure = self.0.entry((tenant.to_owned(), table.to_owned())).or_default();
        disclosure.fields.extend(fields.into_iter().cloned());
        disclosure.records.push(format!("{key}@{version}"));
    }

    /// Charges the records to the budgets of their tables, unless they are exported.
    pub async fn spend_budgets(&self, gate: &ReleaseGate<'_>) -> ApiResult<()> {
        let control = gate.node.control();
        for ((tenant, table), TableDisclosure { fields, records }) in &self.0 {
            let Some(tenant) = control.tenant_ids.get(tenant).and_then(|id| control.tenants.get(id)) else { continue };
            let stored_table = tenant
                .table_or_bucket(table)
                .or_else(|| control.all_tables(tenant.id).find(|candidate| candidate.name == *table));
            if let Some(table) = stored_table.filter(|_| gate.node.recipient(gate.requester).is_none()) {
                gate.node.spend_budget(gate.requester, (tenant, table), fields, records.len() as u64).await?;
            }
        }
        Ok(())
    }

    /// Commits one `record.query` about `tenants/T/tables/N/{route}` for each table to the log of its tenant, and then
    /// confirms the request's rights.
    pub async fn release(self, gate: &ReleaseGate<'_>, route: &str) -> ApiResult<()> {
        let drafts = self.into_drafts(gate, route);
        for chunk in drafts.chunks(CONCURRENT_ENTRIES_MAX) {
            let mut writes = Vec::with_capacity(chunk.len());
            for (tenant, draft) in chunk {
                writes.push(gate.node.write_audit(*tenant, draft.clone()));
            }
            try_join_all(writes).await?;
        }
        gate.confirm().await
    }

    fn into_drafts(self, gate: &ReleaseGate<'_>, route: &str) -> Vec<(TenantId, AuditDraft)> {
        let control = gate.node.control();
        let draft = |((tenant, table), disclosure): ((String, String), TableDisclosure)| {
            let id = control.tenant_ids.get(&tenant).copied().unwrap_or(TenantId::PLATFORM);
            let draft = AuditDraft {
                resource: Some(format!("tenants/{tenant}/tables/{table}/{route}")),
                tenant: Some(tenant),
                fields: disclosure.fields.into_iter().collect(),
                values: Some((None, serde_json::to_string(&disclosure.records).ok())),
                ..gate.node.caller_draft(gate.requester, audit::Action::RecordQuery)
            };
            (id, draft)
        };
        self.0.into_iter().map(draft).collect()
    }
}
