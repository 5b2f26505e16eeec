//! Lists conflicts: writes that lost against concurrent ones. Conflicts in fields that the session may not read are
//! skipped, and do not count towards the page size.

use super::Records;
use super::cursor::{CursorScope, decode_cursor, encode_cursor, invalid_token};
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
const CONFLICT_BATCH_SIZE: usize = 500;
/// Maximum number of batches that are read for one page. At the limit, the page may be short.
const READS_MAX: usize = 10;

impl Records {
    /// Lists concurrent overwrites with the values that lost, newest first. `page.after` is the previous `next`.
    pub async fn list_conflicts(
        &self,
        requester: &Requester,
        tenant: &str,
        page: &PageBounds,
        values: ValueForm,
    ) -> ApiResult<ConflictList> {
        let gate = ReleaseGate::open(&self.node, requester);
        let tenant = self.node.authorize_tenant(requester, tenant).await?;
        let scopes = [CursorScope::for_region(&self.node)];
        let after = page.after.as_deref().map(|cursor| decode_cursor(&scopes, cursor)).transpose()?;
        let after = after.map(hex::decode).transpose().map_err(|_| invalid_token())?;
        let capability = self.node.capability(&requester.session);
        let to_view = |conflict: &Conflict| self.conflict_view(&tenant, &capability, conflict, values);
        let (mut conflicts, last) = self.conflict_page(&tenant, after, page.limit, to_view)?;
        let next = last.map(|id| encode_cursor(&scopes, &hex::encode(id)));
        let resource = Some(format!("tenants/{}/conflicts", tenant.name));
        let fields = conflicts.iter().map(|conflict| format!("{}/{}", conflict.table, conflict.key)).collect();
        self.node
            .write_audit(
                tenant.id,
                AuditDraft { resource, fields, ..self.node.caller_draft(requester, audit::Action::RecordView) },
            )
            .await?;
        let mut disclosed = DisclosedRecords::default();
        for ConflictView { table, key, field, lost_ms, .. } in &conflicts {
            disclosed.add((tenant.name.as_str(), table.as_str(), key.as_str()), &lost_ms.to_string(), field);
        }
        let fields = conflicts.iter().filter_map(|item| Some((item.table.clone(), item.field.clone()?))).collect();
        disclosed.spend_budgets(&gate).await?;
        self.node.export(requester, &tenant, fields, &mut conflicts).await?;
        disclosed.release(&gate, "conflicts").await?;
        Ok(ConflictList { conflicts, next })
    }

    /// Returns the next conflicts that have a view, and the row to continue after, if there may be more.
    fn conflict_page(
        &self,
        tenant: &Tenant,
        mut after: Option<Vec<u8>>,
        limit: usize,
        to_view: impl Fn(&Conflict) -> Option<ConflictView>,
    ) -> ApiResult<(Vec<ConflictView>, Option<Vec<u8>>)> {
        let mut views = Vec::new();
        let mut size_bytes = 0;
        for _ in 0..READS_MAX {
            let rows =
                self.node.tenant_group(tenant.id).machine.conflicts(tenant.id, after.as_deref(), CONFLICT_BATCH_SIZE);
            let (rows, has_more) =
                rows.map_err(|error| internal_problem("the conflict list cannot be read", &error))?;
            for (id, conflict) in rows {
                after = Some(id);
                let Some(visible) = to_view(&conflict) else { continue };
                views.push(visible);
                size_bytes += encode(&conflict).len();
                if views.len() >= limit || size_bytes >= PAGE_BYTES {
                    return Ok((views, after));
                }
            }
            if !has_more {
                return Ok((views, None));
            }
        }
        Ok((views, after))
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
        let field =
            table.field_by_id(self.conflict_field_id(tenant, conflict)).filter(|field| mask.allows(field.id))?;
        let erased_until = self.node.control().erased_until(self.node.region.id, tenant.id, table.id, &conflict.key);
        let is_restricted = self.node.control().restrictions(tenant.id, table.id).contains(&conflict.key);
        if is_restricted || erased_until.is_some_and(|cutoff| conflict.loser.stamp.hlc <= cutoff) {
            return None;
        }
        let to_json =
            |side: &ConflictSide| side.value.as_ref().map_or(serde_json::Value::Null, |value| values.encode(value));
        let region = |stamp: Stamp| self.node.region_name(stamp.origin.region);
        Some(ConflictView {
            table: table.name.clone(),
            key: conflict.key.clone(),
            field: Some(field.name.clone()),
            lost: to_json(&conflict.loser),
            won: to_json(&conflict.winner),
            lost_region: region(conflict.loser.stamp),
            won_region: region(conflict.winner.stamp),
            lost_ms: conflict.loser.stamp.hlc.wall_ms(),
            won_ms: conflict.winner.stamp.hlc.wall_ms(),
        })
    }

    /// Returns the field of a conflict. If the merge rule was changed, records have its values under other ids too.
    fn conflict_field_id(&self, tenant: &Tenant, conflict: &Conflict) -> FieldId {
        let details = self.node.control().details(tenant.id, conflict.table).unwrap_or_default();
        let has_slot = |field: &model::FieldHistory| field.slots.iter().any(|slot| slot.id == conflict.field);
        details.evolved.iter().find(|(_, field)| has_slot(field)).map_or(conflict.field, |(id, _)| *id)
    }
}
