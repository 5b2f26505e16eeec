//! Audits values of records that a response shows outside a read of their table, as queries of that table.

use super::gate::Gate;
use api::ApiResult;
use futures::future::try_join_all;
use machine::draft::AuditDraft;
use model::TenantId;
use std::collections::{BTreeMap, BTreeSet};

/// The number of entries that one request writes at once.
const ENTRIES_AT_ONCE: usize = 64;

/// The records in a response, by the names of their tenant and table.
#[derive(Default)]
pub struct Shown(BTreeMap<(String, String), Listed>);

#[derive(Default)]
struct Listed {
    fields: BTreeSet<String>,
    /// `KEY@VERSION` for each record, as in all entries of reads: erasures and the filter `key` look for that form.
    records: Vec<String>,
}

impl Shown {
    /// Adds fields of a record. `version` tells its values from others of the same record, and has no `@`.
    pub fn add<'a>(
        &mut self,
        (tenant, table, key): (&str, &str, &str),
        version: &str,
        fields: impl IntoIterator<Item = &'a String>,
    ) {
        let listed = self.0.entry((tenant.to_owned(), table.to_owned())).or_default();
        listed.fields.extend(fields.into_iter().cloned());
        listed.records.push(format!("{key}@{version}"));
    }

    /// Charges the records to the budgets of their tables, unless they are exported.
    pub async fn spend_budgets(&self, gate: &Gate<'_>) -> ApiResult<()> {
        let control = gate.node.control();
        for ((tenant, table), Listed { fields, records }) in &self.0 {
            let Some(tenant) = control.tenant_ids.get(tenant).and_then(|id| control.tenants.get(id)) else { continue };
            let found =
                tenant.table_or_bucket(table).or_else(|| control.all_tables(tenant.id).find(|one| one.name == *table));
            if let Some(table) = found.filter(|_| gate.node.recipient(gate.who).is_none()) {
                gate.node.spend_budget(gate.who, (tenant, table), fields, records.len() as u64).await?;
            }
        }
        Ok(())
    }

    /// Commits one `record.query` about `tenants/T/tables/N/{route}` for each table to the log of its tenant, and then
    /// confirms the request's rights.
    pub async fn release(self, gate: &Gate<'_>, route: &str) -> ApiResult<()> {
        let drafts = self.drafts(gate, route);
        for some in drafts.chunks(ENTRIES_AT_ONCE) {
            let mut writes = Vec::with_capacity(some.len());
            for (tenant, draft) in some {
                writes.push(gate.node.record(*tenant, draft.clone()));
            }
            try_join_all(writes).await?;
        }
        gate.confirm().await
    }

    fn drafts(self, gate: &Gate<'_>, route: &str) -> Vec<(TenantId, AuditDraft)> {
        let control = gate.node.control();
        let draft = |((tenant, table), listed): ((String, String), Listed)| {
            let id = control.tenant_ids.get(&tenant).copied().unwrap_or(TenantId::PLATFORM);
            let draft = AuditDraft {
                resource: Some(format!("tenants/{tenant}/tables/{table}/{route}")),
                tenant: Some(tenant),
                fields: listed.fields.into_iter().collect(),
                values: Some((None, serde_json::to_string(&listed.records).ok())),
                ..gate.node.draft(gate.who, audit::Action::RecordQuery)
            };
            (id, draft)
        };
        self.0.into_iter().map(draft).collect()
    }
}
