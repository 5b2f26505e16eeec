//! Erases old and new values from the audit log.
//!
//! Invariant: the entries themselves never change. They keep the digests of the values, so proofs still verify.

use super::task::{ErasureError, ErasureJob};
use audit::{AuditEvent, Detail};
use machine::compat::since;
use machine::control::ControlState;
use machine::control::erasure::{Erasure, ErasureChange, ErasureScope};
use machine::control::follow_up::UNDONE_TABLE;
use machine::keys;
use machine::retention::erase::EraseCommand;
use model::Tenant;
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use storage::StateStore;

/// The number of entries that are read at once.
const SCAN_ENTRIES_MAX: usize = 1_000;
/// The maximum size of the values that one command removes, in bytes. Each replica reads them to find their chunks.
const VALUES_BYTES_MAX: usize = 4 << 20;
/// The factor by which a redacted list counts towards that size. Unlike a removed value, it is part of the command.
const LIST_WEIGHT: usize = 16;

/// Matches the audit entries whose values must be erased.
#[derive(Default)]
pub(super) struct AuditEntryMatcher {
    tenant: String,
    /// The resource names of the erased records; `None` if the whole tenant is erased.
    records: Option<BTreeSet<String>>,
    /// Pairs of a table's resource name and the text `"KEY@`, by which entries of reads list an erased record.
    key_patterns: Vec<(String, String)>,
    /// The accounts of a deleted tenant, which administrators of the platform may have created.
    users: BTreeSet<String>,
    /// The time at which the erasure of the records had ended before a restore. Later entries are about new records.
    until_ms: Option<u64>,
    /// The number of the erasure, if lists of keys are redacted rather than removed as a whole.
    redacting_erasure: Option<u64>,
}

/// The indices of the entries whose values are removed, each with the redacted list that replaces them, if any.
pub(super) type Removals = Vec<(u64, Option<Vec<u8>>)>;

impl AuditEntryMatcher {
    pub(super) fn new(control: &ControlState, id: u64, erasure: &Erasure, tenant_info: &Tenant) -> Self {
        let tenant = tenant_info.name.clone();
        let ErasureScope::Records(records) = &erasure.subject else {
            let users = control.users.values().filter(|account| account.tenant == tenant_info.id);
            let users = users.map(|account| format!("users/{}", account.login)).collect();
            return Self { tenant, records: None, users, ..Self::default() };
        };
        let mut resources = BTreeSet::new();
        let mut key_patterns = Vec::new();
        let mut add = |table: &str, key: &str| {
            let location = format!("tenants/{tenant}/tables/{table}");
            resources.insert(format!("{location}/records/{key}"));
            // Reads list what was seen as `KEY@VERSION`.
            key_patterns
                .push((location, serde_json::json!(format!("{key}@")).to_string().trim_end_matches('"').to_owned()));
        };
        for table in control.all_tables(tenant_info.id) {
            let former = control.former_names.get(&(tenant_info.id, table.id)).into_iter().flatten();
            for name in former.chain([&table.name]) {
                records.get(&table.id).into_iter().flatten().for_each(|key| add(name, key));
            }
        }
        let undone = records.get(&UNDONE_TABLE).into_iter().flatten().filter_map(|record| record.split_once('/'));
        undone.for_each(|(name, key)| add(name, key));
        // Only an erasure that a restore has restarted is in `pre_restore_progress`.
        let until_ms = control.pre_restore_progress.get(&id).and_then(|cut| cut.ended_ms);
        let redacting_erasure = (control.feature_version >= since::SHORTENED_LISTS).then_some(id);
        Self { tenant, records: Some(resources), key_patterns, users: BTreeSet::new(), until_ms, redacting_erasure }
    }

    /// Returns what is left of the values of a matching entry: the other records of a list.
    fn redacted_values(&self, event: &AuditEvent, values: &[u8]) -> Option<Vec<u8>> {
        let records = self.records.as_ref()?;
        let resource = event.resource.as_deref()?;
        let table = resource.split('/').take(4).collect::<Vec<_>>().join("/");
        let is_erased = |key: &str| records.contains(&format!("{table}/records/{key}"));
        let redacted = Detail::decode(values).ok()?.redact(self.redacting_erasure?, is_erased)?.encode();
        Detail::is_redacted(&redacted, &event.action).then_some(redacted)
    }

    /// Returns whether an entry is about the erased data. `detail` reads its old and new values.
    fn matches(&self, event: &AuditEvent, detail: impl FnOnce() -> io::Result<Option<Vec<u8>>>) -> io::Result<bool> {
        let resource = event.resource.as_deref().unwrap_or_default();
        let is_same_tenant = event.tenant.as_deref() == Some(&self.tenant);
        let Some(records) = &self.records else {
            let resource_tenant = || resource.strip_prefix("tenants/")?.split('/').next();
            return Ok(is_same_tenant || resource_tenant() == Some(&self.tenant) || self.users.contains(resource));
        };
        if self.until_ms.is_some_and(|until_ms| event.time_ms > until_ms) {
            return Ok(false);
        }
        // Another tenant's entry never matches, and one that names an erased record does. Other entries match only if
        // they are about its table, and their values list its key.
        if !is_same_tenant || records.contains(resource) {
            return Ok(is_same_tenant);
        }
        let is_name_char = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.');
        let is_about =
            |table: &str| resource.strip_prefix(table).is_some_and(|suffix| !suffix.starts_with(is_name_char));
        let mut key_patterns = self.key_patterns.iter().filter(|(table, _)| is_about(table)).peekable();
        if key_patterns.peek().is_none() {
            return Ok(false);
        }
        let values = detail()?.unwrap_or_default();
        let values = String::from_utf8_lossy(&values);
        Ok(values.contains('@') && key_patterns.any(|(_, key)| values.contains(key)))
    }
}

impl ErasureJob<'_> {
    fn matcher(&self) -> AuditEntryMatcher {
        AuditEntryMatcher::new(&self.node.control(), self.id, self.erasure, self.tenant)
    }

    /// Removes the values from the log of the tenant's group. Returns how many there were.
    pub(super) async fn purge_values(&self) -> Result<u64, ErasureError> {
        let state_store = self.data.machine.read_store();
        let matcher = self.matcher();
        let size = self.data.machine.audit_head().0;
        let mut next = 0;
        let mut count = 0;
        while next < size {
            let removals = find_removals(&*state_store, &matcher, &mut next, size)?;
            if !removals.is_empty() {
                count += removals.len() as u64;
                for command in removal_commands(removals) {
                    self.commit_erase(command).await?;
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(count)
    }

    /// Removes the values from the control plane's audit log, whose entries describe tables and accounts.
    pub(super) async fn purge_control_values(&self) -> Result<(), ErasureError> {
        let machine = &self.node.control.machine;
        let state_store = machine.read_store();
        let matcher = self.matcher();
        let size = machine.audit_head().0;
        let mut next = 0;
        loop {
            let removals = find_removals(&*state_store, &matcher, &mut next, size)?;
            let is_end = next >= size;
            if is_end || !removals.is_empty() {
                self.report_progress(ErasureChange::AuditValuesRemoved(
                    self.id,
                    removals.into_iter().map(|(index, _)| index).collect(),
                    is_end,
                ))
                .await?;
            }
            if is_end {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }
}

/// Returns the commands that remove the values of these entries.
pub(super) fn removal_commands(entries: Removals) -> Vec<EraseCommand> {
    let mut rows = Vec::new();
    let mut lists = Vec::new();
    for (index, redacted) in entries {
        match redacted {
            Some(list) => lists.push((index, list)),
            None => rows.push((keys::AUDIT_DETAIL.0, keys::number(index).to_vec())),
        }
    }
    let rows = (!rows.is_empty()).then_some(EraseCommand::Rows(rows));
    rows.into_iter().chain((!lists.is_empty()).then_some(EraseCommand::AuditKeyLists(lists))).collect()
}

/// Scans one batch of entries from `next`, which it advances. Returns those with values to erase.
pub(super) fn find_removals(
    state_store: &dyn StateStore,
    matcher: &AuditEntryMatcher,
    next: &mut u64,
    size: u64,
) -> io::Result<Removals> {
    let from = keys::number(*next);
    let to = keys::number(size);
    let range = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
    let leaves = state_store.scan(keys::AUDIT_LEAF, range.0, range.1, false, SCAN_ENTRIES_MAX)?;
    let mut removals = Vec::new();
    let mut next_index = size;
    let mut size_bytes = 0;
    for (key, leaf) in leaves {
        let detail = || state_store.get(keys::AUDIT_DETAIL, &key);
        let event = AuditEvent::decode(&leaf).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let index = key.as_slice().try_into().map_or(size, u64::from_be_bytes);
        if event.detail_digest.is_some()
            && matcher.matches(&event, detail)?
            && let Some(values) = detail()?
        {
            let redacted = matcher.redacted_values(&event, &values);
            size_bytes += values.len() + LIST_WEIGHT * redacted.as_ref().map_or(0, Vec::len);
            if redacted.as_ref() != Some(&values) {
                removals.push((index, redacted));
            }
        }
        next_index = index + 1;
        if size_bytes >= VALUES_BYTES_MAX {
            break;
        }
    }
    *next = next_index;
    Ok(removals)
}

#[cfg(test)]
mod tests {
    use super::*;
    use audit::event::DetailDigest;
    use storage::{Batch, Engine as _, MemoryEngine};

    #[test]
    fn audit_erasure_skips_tables_that_only_share_name_prefix() {
        let key_patterns = vec![("tenants/acme/tables/calls".into(), "\"k@".into())];
        let matcher = AuditEntryMatcher {
            tenant: "acme".into(),
            records: Some(BTreeSet::new()),
            key_patterns,
            ..AuditEntryMatcher::default()
        };
        let matches = |table: &str| {
            let event = AuditEvent::new(1, "eu", "eu-1", 0, audit::Action::RecordQuery, audit::Outcome::Success);
            let resource = Some(format!("tenants/acme/tables/{table}"));
            let event = AuditEvent { tenant: Some("acme".into()), resource, ..event };
            matcher.matches(&event, || Ok(Some(b"\"k@1".to_vec()))).unwrap()
        };
        assert_eq!(["calls", "calls/records", "calls2/records", "calls-old"].map(matches), [true, true, false, false]);
    }

    #[test]
    fn large_audit_values_are_erased_in_several_batches() {
        let state_store = MemoryEngine::new().state_store("data", &keys::KEYSPACES).unwrap();
        let mut batch = Batch::default();
        let event = AuditEvent {
            tenant: Some("acme".into()),
            detail_digest: Some(DetailDigest::from_encoded(b"")),
            ..AuditEvent::new(1, "eu", "eu-1", 0, audit::Action::RecordPut, audit::Outcome::Success)
        };
        for index in 0..3 {
            batch.put(keys::AUDIT_LEAF, keys::number(index), event.encode());
            batch.put(keys::AUDIT_DETAIL, keys::number(index), vec![0; VALUES_BYTES_MAX / 2]);
        }
        state_store.write(batch).unwrap();
        let matcher = AuditEntryMatcher { tenant: "acme".into(), ..AuditEntryMatcher::default() };
        let mut next = 0;
        assert_eq!(
            [(); 2].map(|()| find_removals(&*state_store, &matcher, &mut next, 3).unwrap()),
            [vec![(0, None), (1, None)], vec![(2, None)]]
        );
        assert_eq!(next, 3);
    }
}
