//! The registers of all tenants: their rows, and the changes to them. The crate `controls` validates the contents.

use super::state::{ControlOutcome, ControlState, RetentionKind};
use super::{categories, site_history};
use crate::draft::AuditDraft;
use crate::keys;
use crate::view::StateView;
use model::TableId;
use model::cluster::Cluster;
use model::codec::encode;
use model::duration::DAY_MS;
use model::register::{
    ENTRIES_MAX, EVIDENCE_PER_TOPIC_MAX, EntryContent, EntryKey, Evidence, Register, RegisterChange, RegisterEntry,
    kind, safeguard,
};
use model::{TenantId, UserId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The name of the tenant in which probes try violations.
pub const PROBE_TENANT: &str = "holdfast-probes";
/// The name of the tenant in which drills write.
pub const DRILL_TENANT: &str = "holdfast-drills";
/// The kind of the entries that are requests of data subjects.
pub const REQUEST_KIND: &str = "request";

/// The time for which closed entries stay in full registers, if yearly reports, late events or change feeds read them.
const CLOSED_RETENTION_MS: u64 = 400 * DAY_MS;
/// The number of entries that a purge removes beyond the excess, because each purge makes every node reload its state.
const PURGE_HEADROOM: usize = 1_000;

static EMPTY_REGISTER: Register = Register::EMPTY;

/// The people behind a change: its author, and the second person who approved it.
#[derive(Clone, Copy, Default)]
pub(super) struct ChangeSigners {
    pub by: Option<UserId>,
    pub approved_by: Option<UserId>,
}

impl ControlState {
    pub fn register(&self, tenant: TenantId) -> &Register {
        self.registers.get(&tenant).map_or(&EMPTY_REGISTER, |register| &**register)
    }

    /// Returns the entry that enables a safeguard, one of [`model::register::safeguard`]. It does not expire.
    pub fn safeguard(&self, tenant: TenantId, name: &str) -> Option<&Arc<RegisterEntry>> {
        self.register(tenant).get(kind::SAFEGUARD, name).filter(|entry| entry.is_open())
    }

    /// Returns whether a safeguard of the platform binds a tenant. The tenants of probes and drills are exempt, because
    /// they hold nobody's data.
    pub fn is_bound_by_safeguard(&self, tenant: TenantId, name: &str) -> bool {
        self.safeguard(TenantId::PLATFORM, name).is_some()
            && ![self.probe_tenant, self.drill_tenant].contains(&Some(tenant))
    }

    /// Returns whether a customer has a bucket.
    pub fn has_recordings(&self) -> bool {
        self.table_details
            .iter()
            .any(|((tenant, _), details)| details.bucket.is_some() && Some(*tenant) != self.probe_tenant)
    }

    pub fn has_baseline(&self) -> bool {
        self.safeguard(TenantId::PLATFORM, safeguard::BASELINE).is_some()
    }

    /// Returns whether the processing of a record is restricted, also in copies and restores of its table.
    pub fn is_restricted(&self, tenant: TenantId, table: TableId, key: &str) -> bool {
        let register = self.register(tenant);
        let is_open =
            |table| register.get(kind::RESTRICTION, &restriction_id(table, key)).is_some_and(|entry| entry.is_open());
        register.entries_of_kind(kind::RESTRICTION).next().is_some()
            && self.related_tables(tenant, table).into_iter().any(is_open)
    }

    pub(super) fn insert_entry(&mut self, tenant: TenantId, entry: RegisterEntry) {
        Arc::make_mut(self.registers.entry(tenant).or_default()).insert(entry);
    }
}

/// Returns the id of the entry that restricts a record.
pub fn restriction_id(table: TableId, key: &str) -> String {
    format!("{}/{key}", table.get())
}

/// Makes all changes or none.
pub(super) fn apply_changes(
    control: &mut ControlState,
    view: &mut StateView,
    cluster: &Cluster,
    (tenant, mut changes): (TenantId, Vec<RegisterChange>),
    (signers, now_ms): (ChangeSigners, u64),
) -> ControlOutcome {
    let Some(tenant_info) = control.tenants.get(&tenant).filter(|_| !control.is_deleted(tenant)) else {
        return ControlOutcome::Missing;
    };
    let register = control.register(tenant);
    let mut changed = BTreeMap::<EntryKey, RegisterEntry>::new();
    let dropped_corrections = add_corrections(control, tenant, &mut changes);
    for change in changes {
        if let RegisterChange::Put(content) = &change
            && let Some(region) = uninstructed_region(cluster, &tenant_info.allowed_regions, content)
        {
            return ControlOutcome::Invalid(format!("the tenant's data is also in region {region}: name it"));
        }
        // A field that was renamed since the entry was checked would get the category of the wildcard `*`.
        if let RegisterChange::Put(content) = &change
            && let Some(table) = tenant_info.table(&content.id).filter(|_| content.kind == kind::CATEGORIES)
            && let Some(name) = control.unknown_field(tenant, table, content)
        {
            return ControlOutcome::Invalid(format!("'{name}' is not a field of the table {}", table.name));
        }
        let key = (change.key().0.to_owned(), change.key().1.to_owned());
        let before =
            changed.remove(&key).or_else(|| register.get(&key.0, &key.1).map(|entry| RegisterEntry::clone(entry)));
        match apply_to_entry(before, change, signers, now_ms) {
            Ok(entry) => drop(changed.insert(key, entry)),
            Err(reason) => return ControlOutcome::Invalid(format!("{} {}: {reason}", key.0, key.1)),
        }
    }
    changed.retain(|(kind, id), entry| register.get(kind, id).is_none_or(|stored| **stored != *entry));
    let added = changed.keys().filter(|(kind, id)| register.get(kind, id).is_none()).count();
    let excess = (register.count() + added).saturating_sub(ENTRIES_MAX);
    let purgeable =
        purgeable_entries(control, tenant, now_ms).filter(|entry| !changed.contains_key(&entry.content.key()));
    if purgeable.take(excess).count() < excess && added > 0 {
        return ControlOutcome::Invalid(format!(
            "a tenant has at most {ENTRIES_MAX} entries in its registers: close some"
        ));
    }
    for entry in changed.into_values() {
        if entry.content.kind == kind::CATEGORIES {
            categories::reclassify(control, view, tenant, &entry.content);
        }
        site_history::save_previous_entry(control, view, tenant, &entry);
        put(control, view, tenant, entry);
    }
    for (table, entry) in dropped_corrections {
        categories::correct_dropped(control, view, (tenant, table), entry);
    }
    ControlOutcome::Done
}

/// Adds the changes that carry corrected categories into the copies of their tables, unless a copy has a change of its
/// own. Returns the entries for dropped copies, which are not in the register.
fn add_corrections(
    control: &ControlState,
    tenant: TenantId,
    changes: &mut Vec<RegisterChange>,
) -> Vec<(TableId, EntryContent)> {
    let correct = |change: &RegisterChange| match change {
        RegisterChange::Put(new) if new.kind == kind::CATEGORIES => categories::corrected_copies(control, tenant, new),
        _ => Vec::new(),
    };
    let is_dropped =
        |(id, _): &(TableId, EntryContent)| control.dropped_tables(tenant).any(|(table, _)| table.id == *id);
    let (dropped, live): (Vec<_>, Vec<_>) = changes.iter().flat_map(correct).partition(is_dropped);
    for (_, entry) in live {
        if changes.iter().all(|change| change.key() != (kind::CATEGORIES, &entry.id)) {
            changes.push(RegisterChange::Put(entry));
        }
    }
    dropped
}

/// Returns the closed entries that may make room for new ones.
pub(super) fn purgeable_entries(
    control: &ControlState,
    tenant: TenantId,
    now_ms: u64,
) -> impl Iterator<Item = &Arc<RegisterEntry>> {
    control.register(tenant).entries().filter(move |entry| {
        let retention_ms = match entry.content.kind.as_str() {
            // A closed agreement still forbids processing, and visits are found through their site.
            kind::AGREEMENT | kind::SAFEGUARD | kind::SITE => return false,
            kind::RESTRICTION => CLOSED_RETENTION_MS.max(control.retention.period_ms(RetentionKind::Changes)),
            REQUEST_KIND | kind::BADGE | kind::RECIPIENT | kind::RELEASE | "certificate" | "server" => {
                CLOSED_RETENTION_MS
            }
            _ => 0,
        };
        entry.closed_ms.is_some_and(|closed_ms| now_ms.saturating_sub(closed_ms) >= retention_ms)
    })
}

/// Removes the entries that were closed first, if the registers are over their limit. Returns the audit draft of that.
pub(super) fn purge(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    now_ms: u64,
    cause: &AuditDraft,
) -> Option<AuditDraft> {
    let excess = control.register(tenant).count().checked_sub(ENTRIES_MAX).filter(|excess| *excess > 0)?;
    let mut closed: Vec<Arc<RegisterEntry>> = purgeable_entries(control, tenant, now_ms).cloned().collect();
    closed.sort_by_key(|entry| entry.closed_ms);
    closed.truncate(excess + PURGE_HEADROOM);
    let values = serde_json::json!({"entries": closed.len(), "closed_until_ms": closed.last()?.closed_ms});
    for RegisterEntry { content, .. } in closed.iter().map(Arc::as_ref) {
        view.delete(keys::DATA, row_key(tenant, content));
        Arc::make_mut(control.registers.entry(tenant).or_default()).remove(&content.kind, &content.id);
        site_history::delete_entry_history(control, view, tenant, &content.key());
    }
    Some(AuditDraft {
        action: audit::Action::RegisterPurge,
        resource: Some("registers".into()),
        values: Some((None, Some(values.to_string()))),
        ..cause.clone()
    })
}

/// Returns a region with the tenant's data that an agreement leaves out. Data replicates to all of them.
fn uninstructed_region<'a>(
    cluster: &'a Cluster,
    allowed: &[model::RegionId],
    content: &EntryContent,
) -> Option<&'a str> {
    let listed = content.fields.get("regions").map_or("", String::as_str);
    let mut used = allowed.iter().filter_map(|id| Some(cluster.region(*id)?.name.as_str()));
    used.find(|region| {
        content.kind == kind::AGREEMENT && model::register::split_list(listed).all(|name| name != *region)
    })
}

/// Returns an entry as it is after a change.
pub(super) fn apply_to_entry(
    before: Option<RegisterEntry>,
    change: RegisterChange,
    ChangeSigners { by, approved_by }: ChangeSigners,
    now_ms: u64,
) -> Result<RegisterEntry, &'static str> {
    let require_open =
        |before: Option<RegisterEntry>| before.filter(RegisterEntry::is_open).ok_or("there is no such open entry");
    match change {
        RegisterChange::Put(content) => {
            let before = before.unwrap_or(RegisterEntry { created_ms: now_ms, ..RegisterEntry::default() });
            // A new approval of the same content renews a sign-off that has become void.
            let is_renewed = approved_by.is_some() && content.kind == kind::RELEASE;
            if before.is_open() && before.content == content && !is_renewed {
                return Ok(before);
            }
            let version = before.version + 1;
            let acknowledged = BTreeMap::new();
            Ok(RegisterEntry {
                content,
                version,
                changed_ms: now_ms,
                by,
                approved_by,
                closed_ms: None,
                acknowledged,
                ..before
            })
        }
        RegisterChange::Close(_) => Ok(RegisterEntry { closed_ms: Some(now_ms), ..require_open(before)? }),
        RegisterChange::Attest(_, evidence) => {
            Ok(add_evidence(require_open(before)?, Evidence { arrived_ms: now_ms, ..evidence }))
        }
        RegisterChange::Acknowledge(_, version, user) => {
            let mut entry = require_open(before)?;
            if entry.version != version {
                return Err("it has changed since you read it: read it again");
            }
            entry.acknowledged.insert(user, now_ms);
            Ok(entry)
        }
    }
}

fn add_evidence(mut entry: RegisterEntry, new: Evidence) -> RegisterEntry {
    let is_same = |existing: &Evidence| *existing == Evidence { arrived_ms: existing.arrived_ms, ..new.clone() };
    if entry.evidence.iter().any(is_same) {
        return entry;
    }
    let topic = new.topic.clone();
    entry.evidence.insert(entry.evidence.partition_point(|existing| existing.dated_ms <= new.dated_ms), new);
    let mut excess =
        entry.evidence.iter().filter(|existing| existing.topic == topic).count().saturating_sub(EVIDENCE_PER_TOPIC_MAX);
    entry.evidence.retain(|existing| {
        let is_dropped = excess > 0 && existing.topic == topic;
        excess -= usize::from(is_dropped);
        !is_dropped
    });
    entry
}

/// Copies into a restored state the entries that one person must not be able to undo with a restore: the `latest`
/// agreement, safeguards and restrictions, and the requests through which restrictions are lifted.
pub(super) fn carry_over(control: &mut ControlState, view: &mut StateView, latest: &ControlState) {
    for tenant in control.tenants.keys().copied().collect::<Vec<_>>() {
        let latest_register = latest.register(tenant);
        let carried = latest_register
            .entries_of_kind(kind::AGREEMENT)
            .chain(latest_register.open_entries(kind::SAFEGUARD))
            .chain(latest_register.entries_of_kind(REQUEST_KIND));
        carried.for_each(|entry| put(control, view, tenant, RegisterEntry::clone(entry)));
        let tables: BTreeSet<TableId> = control.all_tables(tenant).map(|table| table.id).collect();
        for restriction in latest_register.open_entries(kind::RESTRICTION) {
            let Some((table, key)) = restriction.content.id.split_once('/') else { continue };
            let Ok(table) = table.parse().map(TableId::new) else { continue };
            // A table that was copied or restored after the restored point in time has its records from one that
            // exists.
            let relative = || latest.related_tables(tenant, table).intersection(&tables).next().copied();
            let table = if tables.contains(&table) { table } else { relative().unwrap_or(table) };
            let mut entry = RegisterEntry::clone(restriction);
            entry.content.id = restriction_id(table, key);
            put(control, view, tenant, entry);
        }
    }
}

/// Deletes the register of an erased tenant.
pub(super) fn clear_tenant(control: &mut ControlState, view: &mut StateView, tenant: TenantId) {
    categories::clear_tenant(control, view, tenant);
    for entry in control.registers.remove(&tenant).iter().flat_map(|register| register.entries()) {
        view.delete(keys::DATA, row_key(tenant, &entry.content));
    }
}

pub(super) fn put(control: &mut ControlState, view: &mut StateView, tenant: TenantId, entry: RegisterEntry) {
    view.put(keys::DATA, row_key(tenant, &entry.content), encode(&(tenant, &entry)));
    control.insert_entry(tenant, entry);
}

fn row_key(tenant: TenantId, content: &EntryContent) -> Vec<u8> {
    [b"R".as_slice(), &tenant.get().to_be_bytes(), content.kind.as_bytes(), b"/", content.id.as_bytes()].concat()
}
