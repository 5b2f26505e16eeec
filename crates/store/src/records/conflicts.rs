//! Lists conflicts: writes that lost against concurrent ones. Conflicts in fields that the session may not read are
//! skipped, and do not count towards the page size.

use super::Records;
use super::cursor::{Basis, bind, invalid_token, unbind};
use crate::types::{ConflictList, ValueForm};
use api::ApiResult;
use api::types::{ConflictView, PageBounds, Requester};
use identity::{Action, Capability};
use machine::draft::AuditDraft;
use machine::reads::page::PAGE_BYTES;
use model::codec::encode;
use model::{FieldId, Stamp, Tenant};
use replica::problems::internal_problem;
use replica::release::{DisclosedRecords, ReleaseGate};
use replication::{Conflict, ConflictSide};

/// The number of stored conflicts that are read at once.
const CONFLICTS_AT_ONCE: usize = 500;
/// Maximum number of batches that are read for one page. At the limit, the page may be short.
const READS_MAX: usize = 10;

impl Records {
    /// Lists concurrent overwrites with the values that lost, newest first. `page.after` is the previous `next`.
    pub async fn conflicts(
        &self,
        who: &Requester,
        tenant: &str,
        page: &PageBounds,
        values: ValueForm,
    ) -> ApiResult<ConflictList> {
        let gate = ReleaseGate::open(&self.node, who);
        let tenant = self.node.authorize_tenant(who, tenant).await?;
        let bases = [Basis::region(&self.node)];
        let after = page.after.as_deref().map(|bound| unbind(&bases, bound)).transpose()?;
        let after = after.map(hex::decode).transpose().map_err(|_| invalid_token())?;
        let capability = self.node.capability(&who.session);
        let view = |conflict: &Conflict| self.conflict_view(&tenant, &capability, conflict, values);
        let (mut conflicts, last) = self.conflict_page(&tenant, after, page.limit, view)?;
        let next = last.map(|id| bind(&bases, &hex::encode(id)));
        let resource = Some(format!("tenants/{}/conflicts", tenant.name));
        let fields = conflicts.iter().map(|conflict| format!("{}/{}", conflict.table, conflict.key)).collect();
        self.node
            .write_audit(
                tenant.id,
                AuditDraft { resource, fields, ..self.node.caller_draft(who, audit::Action::RecordView) },
            )
            .await?;
        let mut shown = DisclosedRecords::default();
        for ConflictView { table, key, field, lost_ms, .. } in &conflicts {
            shown.add((tenant.name.as_str(), table.as_str(), key.as_str()), &lost_ms.to_string(), field);
        }
        let fields = conflicts.iter().filter_map(|one| Some((one.table.clone(), one.field.clone()?))).collect();
        shown.spend_budgets(&gate).await?;
        self.node.export(who, &tenant, fields, &mut conflicts).await?;
        shown.release(&gate, "conflicts").await?;
        Ok(ConflictList { conflicts, next })
    }

    /// Returns the next conflicts that have a view, and the row to continue after, if there may be more.
    fn conflict_page(
        &self,
        tenant: &Tenant,
        mut after: Option<Vec<u8>>,
        limit: usize,
        view: impl Fn(&Conflict) -> Option<ConflictView>,
    ) -> ApiResult<(Vec<ConflictView>, Option<Vec<u8>>)> {
        let mut found = Vec::new();
        let mut size_bytes = 0;
        for _ in 0..READS_MAX {
            let rows =
                self.node.tenant_group(tenant.id).machine.conflicts(tenant.id, after.as_deref(), CONFLICTS_AT_ONCE);
            let (rows, more) = rows.map_err(|error| internal_problem("the conflict list cannot be read", &error))?;
            for (id, conflict) in rows {
                after = Some(id);
                let Some(visible) = view(&conflict) else { continue };
                found.push(visible);
                size_bytes += encode(&conflict).len();
                if found.len() >= limit || size_bytes >= PAGE_BYTES {
                    return Ok((found, after));
                }
            }
            if !more {
                return Ok((found, None));
            }
        }
        Ok((found, after))
    }

    /// Returns the view of a conflict, or `None` if the session may not read its field, the field or its table is gone,
    /// or an unfinished erasure will remove its values.
    fn conflict_view(
        &self,
        tenant: &Tenant,
        capability: &Capability,
        conflict: &Conflict,
        values: ValueForm,
    ) -> Option<ConflictView> {
        let table = tenant.tables.iter().find(|table| table.id == conflict.table && !table.is_bucket())?;
        let mask = capability.check_table(Action::RecordRead, table.id).ok()?;
        let field = table.field_by_id(self.field_of(tenant, conflict)).filter(|field| mask.allows(field.id))?;
        let erased = self.node.control().erased_until(self.node.region.id, tenant.id, table.id, &conflict.key);
        let is_restricted = self.node.control().restrictions(tenant.id, table.id).contains(&conflict.key);
        if is_restricted || erased.is_some_and(|until| conflict.loser.stamp.hlc <= until) {
            return None;
        }
        let json =
            |side: &ConflictSide| side.value.as_ref().map_or(serde_json::Value::Null, |value| values.write(value));
        let region = |stamp: Stamp| self.node.region_name(stamp.origin.region);
        Some(ConflictView {
            table: table.name.clone(),
            key: conflict.key.clone(),
            field: Some(field.name.clone()),
            lost: json(&conflict.loser),
            won: json(&conflict.winner),
            lost_region: region(conflict.loser.stamp),
            won_region: region(conflict.winner.stamp),
            lost_ms: conflict.loser.stamp.hlc.wall_ms(),
            won_ms: conflict.winner.stamp.hlc.wall_ms(),
        })
    }

    /// Returns the field of a conflict. If the merge rule was changed, records have its values under other ids too.
    fn field_of(&self, tenant: &Tenant, conflict: &Conflict) -> FieldId {
        let details = self.node.control().details(tenant.id, conflict.table).unwrap_or_default();
        let has_slot = |field: &model::FieldHistory| field.slots.iter().any(|slot| slot.id == conflict.field);
        details.evolved.iter().find(|(_, field)| has_slot(field)).map_or(conflict.field, |(id, _)| *id)
    }
}
