//! Erases old and new values from the audit log.
//!
//! Invariant: the entries themselves never change. They keep the digests of the values, so proofs still verify.

use super::task::{ErasureError, Work};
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
const ENTRIES: usize = 1_000;
/// The maximum size of the values that one command removes, in bytes. Each replica reads them to find their chunks.
const VALUES_BYTES: usize = 4 << 20;
/// The factor by which a redacted list counts towards that size. Unlike a removed value, it is part of the command.
const LIST_WEIGHT: usize = 16;

/// Matches the audit entries whose values must be erased.
#[derive(Default)]
pub(super) struct Matcher {
    tenant: String,
    /// The resource names of the erased records; `None` if the whole tenant is erased.
    records: Option<BTreeSet<String>>,
    /// Pairs of a table's resource name and the text `"KEY@`, by which entries of reads list an erased record.
    listed: Vec<(String, String)>,
    /// The accounts of a deleted tenant, which administrators of the platform may have created.
    users: BTreeSet<String>,
    /// The time at which the erasure of the records had ended before a restore. Later entries are about new records.
    until_ms: Option<u64>,
    /// The number of the erasure, if lists of keys are redacted rather than removed as a whole.
    shortens: Option<u64>,
}

/// The indices of the entries whose values are removed, each with the redacted list that replaces them, if any.
pub(super) type Removals = Vec<(u64, Option<Vec<u8>>)>;

impl Matcher {
    pub(super) fn of(control: &ControlState, id: u64, erasure: &Erasure, owner: &Tenant) -> Self {
        let tenant = owner.name.clone();
        let ErasureScope::Records(records) = &erasure.subject else {
            let users = control.users.values().filter(|account| account.tenant == owner.id);
            let users = users.map(|account| format!("users/{}", account.login)).collect();
            return Self { tenant, records: None, users, ..Self::default() };
        };
        let mut named = BTreeSet::new();
        let mut listed = Vec::new();
        let mut add = |table: &str, key: &str| {
            let location = format!("tenants/{tenant}/tables/{table}");
            named.insert(format!("{location}/records/{key}"));
            // Reads list what was seen as `KEY@VERSION`.
            listed.push((location, serde_json::json!(format!("{key}@")).to_string().trim_end_matches('"').to_owned()));
        };
        for table in control.all_tables(owner.id) {
            let former = control.former_names.get(&(owner.id, table.id)).into_iter().flatten();
            for name in former.chain([&table.name]) {
                records.get(&table.id).into_iter().flatten().for_each(|key| add(name, key));
            }
        }
        let undone = records.get(&UNDONE_TABLE).into_iter().flatten().filter_map(|record| record.split_once('/'));
        undone.for_each(|(name, key)| add(name, key));
        // Only an erasure that a restore has restarted is in `cuts`.
        let until_ms = control.pre_restore_progress.get(&id).and_then(|cut| cut.ended_ms);
        let shortens = (control.feature_version >= since::SHORTENED_LISTS).then_some(id);
        Self { tenant, records: Some(named), listed, users: BTreeSet::new(), until_ms, shortens }
    }

    /// Returns what is left of the values of a matching entry: the other records of a list.
    fn rest(&self, event: &AuditEvent, values: &[u8]) -> Option<Vec<u8>> {
        let records = self.records.as_ref()?;
        let resource = event.resource.as_deref()?;
        let table = resource.split('/').take(4).collect::<Vec<_>>().join("/");
        let is_erased = |key: &str| records.contains(&format!("{table}/records/{key}"));
        let rest = Detail::decode(values).ok()?.redact(self.shortens?, is_erased)?.encode();
        Detail::is_redacted(&rest, &event.action).then_some(rest)
    }

    /// Returns whether an entry is about the erased data. `detail` reads its old and new values.
    fn matches(&self, event: &AuditEvent, detail: impl FnOnce() -> io::Result<Option<Vec<u8>>>) -> io::Result<bool> {
        let resource = event.resource.as_deref().unwrap_or_default();
        let is_of_tenant = event.tenant.as_deref() == Some(&self.tenant);
        let Some(records) = &self.records else {
            let of_tenant = || resource.strip_prefix("tenants/")?.split('/').next();
            return Ok(is_of_tenant || of_tenant() == Some(&self.tenant) || self.users.contains(resource));
        };
        if self.until_ms.is_some_and(|until_ms| event.time_ms > until_ms) {
            return Ok(false);
        }
        // Another tenant's entry never matches, and one that names an erased record does. Other entries match only if
        // they are about its table, and their values list its key.
        if !is_of_tenant || records.contains(resource) {
            return Ok(is_of_tenant);
        }
        let is_name = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.');
        let is_about = |table: &str| resource.strip_prefix(table).is_some_and(|rest| !rest.starts_with(is_name));
        let mut listed = self.listed.iter().filter(|(table, _)| is_about(table)).peekable();
        if listed.peek().is_none() {
            return Ok(false);
        }
        let values = detail()?.unwrap_or_default();
        let values = String::from_utf8_lossy(&values);
        Ok(values.contains('@') && listed.any(|(_, key)| values.contains(key)))
    }
}

impl Work<'_> {
    fn matcher(&self) -> Matcher {
        Matcher::of(&self.node.control(), self.id, self.erasure, self.owner)
    }

    /// Removes the values from the log of the tenant's group. Returns how many there were.
    pub(super) async fn purge_values(&self) -> Result<u64, ErasureError> {
        let space = self.data.machine.read_store();
        let matcher = self.matcher();
        let size = self.data.machine.audit_head().0;
        let mut next = 0;
        let mut count = 0;
        while next < size {
            let found = find(&*space, &matcher, &mut next, size)?;
            if !found.is_empty() {
                count += found.len() as u64;
                for command in removal(found) {
                    self.erase(command).await?;
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(count)
    }

    /// Removes the values from the control plane's audit log, whose entries describe tables and accounts.
    pub(super) async fn purge_values_of_control(&self) -> Result<(), ErasureError> {
        let machine = &self.node.control.machine;
        let space = machine.read_store();
        let matcher = self.matcher();
        let size = machine.audit_head().0;
        let mut next = 0;
        loop {
            let found = find(&*space, &matcher, &mut next, size)?;
            let is_end = next >= size;
            if is_end || !found.is_empty() {
                self.report(ErasureChange::AuditValuesRemoved(
                    self.id,
                    found.into_iter().map(|(index, _)| index).collect(),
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
pub(super) fn removal(entries: Removals) -> Vec<EraseCommand> {
    let mut rows = Vec::new();
    let mut lists = Vec::new();
    for (index, rest) in entries {
        match rest {
            Some(list) => lists.push((index, list)),
            None => rows.push((keys::AUDIT_DETAIL.0, keys::number(index).to_vec())),
        }
    }
    let rows = (!rows.is_empty()).then_some(EraseCommand::Rows(rows));
    rows.into_iter().chain((!lists.is_empty()).then_some(EraseCommand::AuditKeyLists(lists))).collect()
}

/// Scans one batch of entries from `next`, which it advances. Returns those with values to erase.
pub(super) fn find(space: &dyn StateStore, matcher: &Matcher, next: &mut u64, size: u64) -> io::Result<Removals> {
    let from = keys::number(*next);
    let to = keys::number(size);
    let range = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
    let leaves = space.scan(keys::AUDIT_LEAF, range.0, range.1, false, ENTRIES)?;
    let mut found = Vec::new();
    let mut last = size;
    let mut size_bytes = 0;
    for (key, leaf) in leaves {
        let detail = || space.get(keys::AUDIT_DETAIL, &key);
        let event = AuditEvent::decode(&leaf).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let index = key.as_slice().try_into().map_or(size, u64::from_be_bytes);
        if event.detail_digest.is_some()
            && matcher.matches(&event, detail)?
            && let Some(values) = detail()?
        {
            let rest = matcher.rest(&event, &values);
            size_bytes += values.len() + LIST_WEIGHT * rest.as_ref().map_or(0, Vec::len);
            if rest.as_ref() != Some(&values) {
                found.push((index, rest));
            }
        }
        last = index + 1;
        if size_bytes >= VALUES_BYTES {
            break;
        }
    }
    *next = last;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use audit::event::DetailDigest;
    use storage::{Batch, Engine as _, MemoryEngine};

    #[test]
    fn reads_of_a_table_with_a_longer_name_keep_their_values() {
        let listed = vec![("tenants/acme/tables/calls".into(), "\"k@".into())];
        let matcher = Matcher { tenant: "acme".into(), records: Some(BTreeSet::new()), listed, ..Matcher::default() };
        let matches = |table: &str| {
            let event = AuditEvent::new(1, "eu", "eu-1", 0, audit::Action::RecordQuery, audit::Outcome::Success);
            let resource = Some(format!("tenants/acme/tables/{table}"));
            let event = AuditEvent { tenant: Some("acme".into()), resource, ..event };
            matcher.matches(&event, || Ok(Some(b"\"k@1".to_vec()))).unwrap()
        };
        assert_eq!(["calls", "calls/records", "calls2/records", "calls-old"].map(matches), [true, true, false, false]);
    }

    #[test]
    fn large_values_are_found_a_few_at_a_time() {
        let space = MemoryEngine::new().state_store("data", &keys::KEYSPACES).unwrap();
        let mut batch = Batch::default();
        let event = AuditEvent {
            tenant: Some("acme".into()),
            detail_digest: Some(DetailDigest::from_encoded(b"")),
            ..AuditEvent::new(1, "eu", "eu-1", 0, audit::Action::RecordPut, audit::Outcome::Success)
        };
        for index in 0..3 {
            batch.put(keys::AUDIT_LEAF, keys::number(index), event.encode());
            batch.put(keys::AUDIT_DETAIL, keys::number(index), vec![0; VALUES_BYTES / 2]);
        }
        space.write(batch).unwrap();
        let matcher = Matcher { tenant: "acme".into(), ..Matcher::default() };
        let mut next = 0;
        assert_eq!(
            [(); 2].map(|()| find(&*space, &matcher, &mut next, 3).unwrap()),
            [vec![(0, None), (1, None)], vec![(2, None)]]
        );
        assert_eq!(next, 3);
    }
}
