//! The release of audit log entries: the entries, field names and values that a session may see.
//!
//! Grants refer to tables and fields by id, while entries contain the names that they had at the time. A limited
//! auditor therefore sees a name only if every table or field that may have had that name is granted.

use super::disclosure::DisclosedRecords;
use super::gate::{ReleaseGate, TenantConsent, rights_changed_problem};
use crate::auth::authorize::NONEXISTENT_TENANT;
use crate::node::Node;
use api::ApiResult;
use api::types::{AuditEntry, Requester};
use audit::AuditEvent;
use identity::role::TableCoverage;
use identity::{Action, FieldMask, Grant, Session};
use machine::control::ControlState;
use model::sensitive::Masker;
use model::{Table, TableId, TenantId};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The time for which nodes may still use a table after it was dropped.
const DROP_DELAY_MS: u64 = 60_000;
/// The id under which a session's look at whole logs is remembered like an open table. No table has it.
const WHOLE_LOGS_TABLE: TableId = TableId::new(0);

/// A session's rights to the audit log.
pub struct EntryRights {
    /// The history of field names. It must be set if [`EntryRights::limits_fields`].
    pub former_fields: FormerFields,
    control: Arc<ControlState>,
    tenant: TenantId,
    /// The name of the session's tenant. Entries without a tenant are of the platform.
    tenant_name: String,
    /// The grants that permit reading entries.
    entry_grants: Vec<Grant>,
    /// The grants that permit seeing the values of the session's tenant.
    value_grants: Vec<Grant>,
    sees_other_tenants_values: bool,
    consent: TenantConsent,
}

/// The names that fields have given up, by being renamed or retired.
#[derive(Clone, Default)]
pub struct FormerFields {
    /// The names by the resource of their table, `tenants/T/tables/N`; `None` if they are not known.
    pub names: BTreeMap<String, Option<BTreeSet<String>>>,
    /// The time before which changes are not known, in Unix milliseconds.
    pub known_from_ms: u64,
}

/// The parts of an entry that a session may see.
pub struct EntryVisibility {
    names: VisibleFields,
    values: VisibleFields,
}

#[derive(PartialEq, Eq)]
enum VisibleFields {
    None,
    Named(BTreeSet<String>),
    All,
}

/// The table that a resource is in, and the key if it is a record.
struct TableResource<'a> {
    tenant: &'a str,
    table: &'a str,
    key: Option<&'a str>,
}

impl EntryRights {
    pub fn for_session(node: &Node, session: &Session) -> Self {
        let capability = node.capability(session);
        let tenant = session.tenant();
        // `NONEXISTENT_TENANT` is the id of no tenant, so only a permission for all tenants covers it.
        let sees_other_tenants_values =
            capability.permitting_grants(Action::AuditValues, NONEXISTENT_TENANT).any(is_unlimited);
        let entry_grants = capability.permitting_grants(Action::AuditRead, tenant).cloned().collect();
        let value_grants = capability.permitting_grants(Action::AuditValues, tenant).cloned().collect();
        Self {
            former_fields: FormerFields::default(),
            control: node.control(),
            tenant,
            tenant_name: node.tenant_name(tenant).unwrap_or_default(),
            entry_grants,
            value_grants,
            sees_other_tenants_values,
            consent: TenantConsent::for_session(node, session),
        }
    }

    /// Returns whether a grant is limited to some fields of a table.
    pub fn limits_fields(&self) -> bool {
        let limits = self.entry_grants.iter().chain(&self.value_grants).filter_map(|grant| grant.tables.as_ref());
        limits.flat_map(|tables| tables.values()).any(|fields| fields.is_some())
    }

    /// Returns the visible parts of an entry, or `None` if it is left out.
    pub fn visibility(&self, event: &AuditEvent) -> Option<EntryVisibility> {
        if self.tenant != TenantId::PLATFORM && event.tenant.as_ref() != Some(&self.tenant_name) {
            return None;
        }
        let table_resource = event.resource.as_deref().and_then(TableResource::parse);
        let has_key = table_resource.as_ref().is_some_and(|table_resource| table_resource.key.is_some());
        let action = event.action.as_str();
        let is_about_records = has_key || action.starts_with("record.") || action.starts_with("recording.");
        let names = match self.covered_fields(&self.entry_grants, table_resource.as_ref(), event.time_ms) {
            VisibleFields::None if is_about_records || table_resource.is_some() => return None,
            VisibleFields::Named(names) if is_about_records => {
                if !event.fields.is_empty() && !event.fields.iter().any(|name| names.contains(name)) {
                    return None;
                }
                VisibleFields::Named(names)
            }
            // The `fields` of other entries are not those of a table.
            _ => VisibleFields::All,
        };
        let values = match event.tenant.as_deref().filter(|tenant| *tenant != self.tenant_name) {
            Some(other) if self.sees_other_tenants_values && self.consent.admits_values(other) => VisibleFields::All,
            Some(_) => VisibleFields::None,
            None => match self.covered_fields(&self.value_grants, table_resource.as_ref(), event.time_ms) {
                VisibleFields::Named(_) if !has_key => VisibleFields::None,
                values => values,
            },
        };
        Some(EntryVisibility { names, values })
    }

    /// Returns the fields that grants cover in the table of an entry.
    fn covered_fields(
        &self,
        grants: &[Grant],
        table_resource: Option<&TableResource<'_>>,
        time_ms: u64,
    ) -> VisibleFields {
        if grants.iter().any(is_unlimited) {
            return VisibleFields::All;
        }
        let Some(table_resource) = table_resource.filter(|table_resource| table_resource.tenant == self.tenant_name)
        else {
            return VisibleFields::None;
        };
        let mut masks: Vec<(&Table, FieldMask)> = Vec::new();
        for table in self.tables_named(table_resource.table, time_ms) {
            let covering = grants.iter().filter(|grant| grant.coverage(table.id) != TableCoverage::None);
            match covering.map(|grant| grant.mask(table.id)).reduce(FieldMask::union) {
                Some(mask) => masks.push((table, mask)),
                None => return VisibleFields::None,
            }
        }
        if masks.is_empty() {
            return VisibleFields::None;
        }
        masks.retain(|(_, mask)| !mask.allows_all());
        let Some((first, _)) = masks.first() else { return VisibleFields::All };
        let is_granted = |name: &String| {
            masks.iter().all(|(table, mask)| {
                table.field(name).is_some_and(|field| mask.allows(field.id)) && !self.was_reused(table, name, time_ms)
            })
        };
        VisibleFields::Named(first.fields.iter().map(|field| field.name.clone()).filter(is_granted).collect())
    }

    /// Returns the tables that may have had a name at a time. A restored table stands for the one that it replaced.
    fn tables_named(&self, name: &str, time_ms: u64) -> Vec<&Table> {
        let control = &*self.control;
        let tenant = self.tenant;
        let current = control.tenants.get(&tenant).and_then(|owner| owner.table(name));
        let mut excluded: Vec<TableId> =
            current.into_iter().flat_map(|table| control.restore_lineage(tenant, table.id).skip(1)).collect();
        let dropped = control.dropped_tables(tenant).filter(|(_, at_ms)| at_ms.saturating_add(DROP_DELAY_MS) < time_ms);
        excluded.extend(dropped.map(|(table, _)| table.id));
        let is_named = |table: &&Table| self.table_names(table).contains(&name) && !excluded.contains(&table.id);
        control.all_tables(tenant).filter(is_named).collect()
    }

    /// Returns the name of a table, and those that it had before swaps.
    fn table_names<'a>(&'a self, table: &'a Table) -> Vec<&'a str> {
        let former = self.control.former_names.get(&(self.tenant, table.id)).into_iter().flatten();
        former.chain([&table.name]).map(String::as_str).collect()
    }

    /// Returns whether another field of a table may have had this name.
    fn was_reused(&self, table: &Table, field: &str, time_ms: u64) -> bool {
        let had_field = |name: &str| {
            let former = self.former_fields.names.get(&format!("tenants/{}/tables/{name}", self.tenant_name));
            former.is_some_and(|names| names.as_ref().is_none_or(|names| names.contains(field)))
        };
        time_ms < self.former_fields.known_from_ms || self.table_names(table).into_iter().any(had_field)
    }
}

impl EntryVisibility {
    pub const FULL: Self = Self { names: VisibleFields::All, values: VisibleFields::All };

    pub fn has_values(&self) -> bool {
        self.values != VisibleFields::None
    }

    /// Returns whether the entry is visible as it was hashed.
    pub fn shows_whole_leaf(&self, event: &AuditEvent) -> bool {
        event.fields.iter().all(|name| self.names.contains(name))
    }

    /// Removes the hidden names from an entry in JSON.
    pub fn mask_event(&self, mut event: Value) -> Value {
        if let Some(Value::Array(names)) = event.get_mut("fields") {
            names.retain(|name| self.names.contains(name.as_str().unwrap_or_default()));
        }
        event
    }

    /// Removes the hidden values from an entry's old and new values. With a limit on fields, lists of records are
    /// hidden too: their keys and versions depend on all fields.
    pub fn mask_detail(&self, mut detail: Value) -> Option<Value> {
        if self.values == VisibleFields::All {
            return Some(detail);
        }
        let members = detail.as_object_mut().filter(|_| self.has_values())?;
        // With the salt, hidden values could be guessed from the entry's digest.
        members.remove("salt");
        for side in members.values_mut() {
            side.as_object_mut()?.retain(|name, _| self.values.contains(name));
        }
        members.retain(|_, side| side.as_object().is_some_and(|values| !values.is_empty()));
        Some(detail)
    }
}

impl VisibleFields {
    fn contains(&self, name: &str) -> bool {
        match self {
            Self::None => false,
            Self::Named(names) => names.contains(name),
            Self::All => true,
        }
    }
}

impl<'a> TableResource<'a> {
    /// Parses `tenants/T/tables/N`, which `/records/KEY` may follow. A key may contain slashes.
    fn parse(resource: &'a str) -> Option<Self> {
        let (tenant, rest) = resource.strip_prefix("tenants/")?.split_once('/')?;
        let rest = rest.strip_prefix("tables/")?;
        let (table, rest) = rest.split_once('/').unwrap_or((rest, ""));
        Some(Self { tenant, table, key: rest.strip_prefix("records/") })
    }
}

/// Returns whether a session may read entries about all tables. Routes that cannot leave out others need that.
pub fn can_read_all_tables(node: &Node, session: &Session) -> bool {
    let capability = node.capability(session);
    capability.permitting_grants(Action::AuditRead, session.tenant()).any(is_unlimited)
}

/// Audits a page of entries for their tenants and for the one that the request names, and confirms the rights.
///
/// Old and new values of records count as reads. Lists of keys do not, so that these entries cause no further ones.
pub async fn release_entries(
    gate: &ReleaseGate<'_>,
    entries: &mut [AuditEntry],
    requested_tenant: Option<String>,
) -> ApiResult<()> {
    let is_list = entries.len() > 1;
    for entry in &mut *entries {
        apply_budget(gate, entry, is_list).await;
    }
    let mut tenants: BTreeSet<String> = requested_tenant.into_iter().collect();
    let mut tenants_with_values = BTreeSet::<&str>::new();
    let mut disclosed = DisclosedRecords::default();
    for entry in &*entries {
        let tenant = entry.event["tenant"].as_str();
        tenants.extend(tenant.map(str::to_owned));
        let Some(detail) = &entry.detail else { continue };
        tenants_with_values.extend(tenant);
        let sides = [&detail["old"], &detail["new"]].into_iter().filter_map(Value::as_object);
        let fields: Vec<&String> = sides.flat_map(|values| values.keys()).collect();
        let table_resource =
            entry.event["resource"].as_str().and_then(TableResource::parse).filter(|_| !fields.is_empty());
        if let Some(TableResource { tenant, table, key: Some(key) }) = table_resource {
            disclosed.add((tenant, table, key), &format!("{}/{}", entry.log, entry.index), fields);
        }
    }

    gate.node.audit_tenant_views(gate.requester, "audit", tenants).await?;
    disclosed.release(gate, "audit").await?;
    let consent = TenantConsent::for_session(gate.node, &gate.requester.session);
    if tenants_with_values.into_iter().all(|tenant| consent.admits_values(tenant)) {
        Ok(())
    } else {
        Err(rights_changed_problem())
    }
}

/// Withholds the values of a record beyond the reader's budget, and masks those in a list. The entry itself stays.
async fn apply_budget(gate: &ReleaseGate<'_>, entry: &mut AuditEntry, is_list: bool) -> Option<()> {
    let node = gate.node;
    let control = gate.node.control();
    let table_resource = TableResource::parse(entry.event["resource"].as_str()?)?;
    let tenant = control
        .tenants
        .get(control.tenant_ids.get(table_resource.tenant)?)
        .filter(|candidate| node.has_budgets(candidate.id))?;
    let (detail, _) = entry.detail.as_mut().zip(table_resource.key)?;
    let fields: BTreeSet<String> = [&detail["old"], &detail["new"]]
        .into_iter()
        .filter_map(Value::as_object)
        .flat_map(|values| values.keys().cloned())
        .collect();
    let table = tenant
        .table_or_bucket(table_resource.table)
        .or_else(|| control.all_tables(tenant.id).find(|candidate| candidate.name == table_resource.table));
    if let Some(table) = table.filter(|_| !fields.is_empty())
        && node.try_spend_budget(gate.requester, (tenant, table), &fields, 1).await.is_err()
    {
        *detail = serde_json::json!({"withheld": "beyond your budget"});
    } else if is_list && node.masks_lists(gate.requester, tenant) && Masker::except([]).mask_json(detail) {
        // With the salt, the masked values could be guessed from the entry's digest.
        detail.as_object_mut()?.remove("salt");
    }
    Some(())
}

/// Audits that a session read the leaves of a tile, for each tenant that they belong to. Verifying a log reads all its
/// tiles, so each tenant gets only one entry per session for as long as a `table.open` entry is valid.
pub async fn release_leaves(node: &Node, requester: &Requester, leaves: &[Vec<u8>]) -> ApiResult<()> {
    let control = node.control();
    let now = node.world.clock.monotonic();
    let mut readers = BTreeMap::new();
    for leaf in leaves {
        let Some(name) = AuditEvent::decode(leaf).ok().and_then(|event| event.tenant) else { continue };
        let Some(tenant) = control.tenant(&name) else { continue };
        let reader = (Some(requester.session.id()), tenant.id, WHOLE_LOGS_TABLE);
        if !node.tenant_group(tenant.id).reads.is_open(&reader, now) {
            readers.insert(name, reader);
        }
    }
    let tenants: BTreeSet<String> = readers.keys().cloned().collect();
    node.audit_tenant_views(requester, "audit/files", tenants).await?;
    for reader in readers.into_values() {
        node.tenant_group(reader.1).reads.mark_open(reader, now);
    }
    Ok(())
}

const fn is_unlimited(grant: &Grant) -> bool {
    grant.tables.is_none()
}
