//! Requests for the audit log: entries, tiles and checkpoints.

use super::reader::{AuditLogReader, log_name};
use super::{Auditor, blocking};
use crate::types::{AuditFilter, AuditList, AuditLogView, AuditLogs, AuditProof, LogFile};
use api::ApiResult;
use api::list::{unknown_name_note, unknown_tenant_note};
use api::problem::Problem;
use api::types::{AuditEntry, Requester};
use audit::{AuditEvent, Hash, tile};
use bytes::Bytes;
use futures::future::join_all;
use identity::Action;
use machine::reads::page::PAGE_BYTES;
use model::{GroupId, TenantId};
use replica::audit_log::holder::{Freshness, read_problem};
use replica::audit_log::reads;
use replica::audit_log::scan::{AuditRowKind, LogScan};
use replica::problems::internal_problem;
use replica::release::ReleaseGate;
use replica::release::entries::{EntryRights, EntryVisibility, can_read_all_tables, release_entries, release_leaves};
use replica::wait::run_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The highest number of entries examined for one page, so that filters without matches end too.
const SCANNED_ENTRIES_MAX: usize = 20_000;
/// Old and new values of this many bytes count as one more examined entry.
const BYTES_PER_SCANNED_ENTRY: usize = 1024;
/// The time that a page waits for the entries of reads that this node has just answered.
const PENDING_READS_TIMEOUT: Duration = Duration::from_secs(1);
const CHUNK_ENTRIES: u64 = 64;
const HIDDEN_NAMES_NOTE: &str = "the names of recordings are among the values, which this session may not see: give the id \
                            of a version, as `holdfast recordings list --versions` shows it to a reader of the bucket";
const HIDDEN_KEYS_NOTE: &str = "the keys that a query has listed are among the values, which this session may not see";
const RECORDING_NAMES_NOTE: &str = "a recording's name is compared as it is, without s3://BUCKET or a first slash, and \
                                   is gone after an erasure: then give the id of its version";
const LIMITED_TABLES_NOTE: &str = "this session sees only the entries of the tables to which its role is limited";

impl Auditor {
    /// Lists entries of the audit log, newest first. `filter.page.after` is the `next` of the previous page.
    pub async fn audit_entries(&self, requester: &Requester, filter: &AuditFilter) -> ApiResult<AuditList> {
        let gate = ReleaseGate::open(&self.node, requester);
        let own_tenant = self.authorize_entries(requester, "audit").await?;
        let note = self.unknown_name_note(requester, filter, own_tenant.as_deref());
        if own_tenant.is_some() && filter.tenant.is_some() && filter.tenant != own_tenant {
            return Ok(AuditList { entries: Vec::new(), next: None, note });
        }
        let filter = AuditFilter { tenant: own_tenant.or_else(|| filter.tenant.clone()), ..filter.clone() };
        reads::wait_all_written(&self.node, PENDING_READS_TIMEOUT).await;
        let readers = self.open_readers(filter.log.as_deref()).await?;
        if readers.is_empty() {
            let region = &self.node.region.name;
            let example = log_name(&self.node, self.node.home_group_id());
            let advice = format!("region {region} has no such log: name one like {example}, at a node of its region");
            return Err(Problem::invalid("log", advice));
        }
        let rights = self.entry_rights(requester).await?;
        let filter_tenant = filter.tenant.clone();
        let empty_note = self.empty_result_note(requester, &filter);
        // A page without matches reads thousands of entries. Therefore limit the number of such reads, and run them on
        // blocking threads.
        let permit = Arc::clone(&self.page_permits).acquire_owned().await;
        let permit = permit.map_err(|error| internal_problem("semaphore closed", &error))?;
        let read = async move {
            let visibility = move |event: &AuditEvent| rights.visibility(event);
            let result = build_page(&readers, &filter, &visibility).await;
            drop(permit);
            result
        };
        let mut page = blocking::run(read).await??;
        release_entries(&gate, &mut page.entries, filter_tenant).await?;
        page.note = note.or(page.note).or(empty_note.map(str::to_owned)).filter(|_| page.entries.is_empty());
        Ok(page)
    }

    /// Returns a note if a filter names a tenant, a table or an account that the session knows not to exist.
    fn unknown_name_note(
        &self,
        requester: &Requester,
        filter: &AuditFilter,
        own_tenant: Option<&str>,
    ) -> Option<String> {
        let control = self.node.control();
        let selected = own_tenant.or(filter.tenant.as_deref());
        let tenants =
            Vec::from_iter(control.tenants.values().filter(|tenant| selected.is_none_or(|name| name == tenant.name)));
        let has_table = |name: &str| {
            tenants.iter().flat_map(|tenant| control.all_tables(tenant.id)).any(|table| table.name == name)
        };
        let has_login = |login: &str| {
            control
                .user(login)
                .is_some_and(|account| own_tenant.is_none() || account.tenant == requester.session.tenant())
        };
        let table = filter.table.as_deref().filter(|_| can_read_all_tables(&self.node, &requester.session));
        unknown_tenant_note(filter.tenant.as_deref(), own_tenant, |name| control.tenant_ids.contains_key(name))
            .or_else(|| unknown_name_note("table or bucket", table, has_table))
            .or_else(|| unknown_name_note("login", filter.actor.as_deref(), has_login))
    }

    /// Returns a reason for which a list can be empty although something has happened.
    fn empty_result_note(&self, requester: &Requester, filter: &AuditFilter) -> Option<&'static str> {
        if !can_read_all_tables(&self.node, &requester.session) {
            return Some(LIMITED_TABLES_NOTE);
        }
        let control = self.node.control();
        let table = control.tenant(filter.tenant.as_deref()?)?.table_or_bucket(filter.table.as_deref()?)?;
        (table.is_bucket() && !is_version_id(filter.key.as_deref()?)).then_some(RECORDING_NAMES_NOTE)
    }

    /// Lists the audit logs of this region with their sizes and root hashes.
    pub async fn audit_logs(&self, requester: &Requester) -> ApiResult<AuditLogs> {
        self.authorize_whole_logs(requester, "audit/logs").await?;
        let readers = self.open_readers(None).await?;
        let view = |reader: AuditLogReader| {
            let signer = reader.signer(&self.node.audit_signer())?;
            Ok(AuditLogView {
                name: reader.name,
                origin: reader.origin,
                first: reader.first_index,
                size: reader.size,
                root: Hash::from_bytes(reader.root).to_base64(),
                verifier: signer.public_key().to_string(),
            })
        };
        Ok(AuditLogs { logs: readers.into_iter().map(view).collect::<ApiResult<_>>()? })
    }

    /// Returns a file of a log: its checkpoint, a hash tile or an entry tile (C2SP tlog-tiles).
    pub async fn audit_log_file(&self, requester: &Requester, log: &str, file: LogFile) -> ApiResult<Bytes> {
        self.authorize_whole_logs(requester, "audit/files").await?;
        let reader = self.open_readers(Some(log)).await?.pop().ok_or(Problem::not_found("log"))?;
        match file {
            LogFile::Checkpoint => Ok(reader.signed_checkpoint(&self.node.audit_signer())?.into()),
            LogFile::Tile(tile) => {
                let first = tile.first_index();
                let width = usize::from(tile.width());
                let height = match tile.kind() {
                    tile::TileKind::Hashes { level } => u32::from(level) * u32::from(tile::TILE_HEIGHT),
                    tile::TileKind::Entries => 0,
                };
                // Retention purges entries, not hashes. A tile must end within its level's `size >> height` nodes.
                let is_removed = tile.kind() == tile::TileKind::Entries && first < reader.first_index;
                if is_removed || width as u64 > (reader.size >> height.min(63)).saturating_sub(first) {
                    return Err(Problem::not_found("tile"));
                }
                match tile.kind() {
                    tile::TileKind::Hashes { level } => {
                        let hashes = reader.hashes(level, first, width).await.map_err(read_problem)?;
                        Ok(tile::encode_hashes(&hashes).into())
                    }
                    tile::TileKind::Entries => {
                        let leaves = reader.leaves(first, width).await.map_err(read_problem)?;
                        release_leaves(&self.node, requester, &leaves).await?;
                        let encoded = tile::encode_entries(&leaves);
                        encoded.map(Bytes::from).map_err(|error| internal_problem("an entry is too long", &error))
                    }
                }
            }
        }
    }

    /// Proves that an entry which the session may see is in its log.
    pub async fn audit_proof(&self, requester: &Requester, log: &str, index: u64) -> ApiResult<AuditProof> {
        let gate = ReleaseGate::open(&self.node, requester);
        let resource = format!("audit/logs/{log}/proofs/{index}");
        self.authorize_entries(requester, &resource).await?;
        let rights = self.entry_rights(requester).await?;
        let reader = self.open_readers(Some(log)).await?.pop();
        let reader =
            reader.filter(|log| (log.first_index..log.size).contains(&index)).ok_or(Problem::not_found("entry"))?;
        let (event, leaf) = ReverseCursor::new(&reader, index + 1).await?.next.ok_or(Problem::not_found("entry"))?;
        if !rights.visibility(&event).ok_or(Problem::not_found("entry"))?.shows_whole_leaf(&event) {
            let detail = "a proof has the whole entry, and this one names fields that the session may not see: ask an \
                          auditor without a limit on fields";
            return Err(self.node.deny(requester, resource, "limited to fields", Problem::forbidden(detail)).await);
        }
        self.node.audit_tenant_views(requester, &resource, BTreeSet::from_iter(event.tenant)).await?;
        gate.confirm().await?;
        let path = reader.inclusion_proof(index).await?;
        let signer = reader.signer(&self.node.audit_signer())?;
        Ok(AuditProof {
            leaf: String::from_utf8_lossy(&leaf).into_owned(),
            index,
            hashes: path.iter().map(Hash::to_base64).collect(),
            checkpoint: reader.sign_checkpoint(&signer)?,
            verifier: signer.public_key().to_string(),
        })
    }

    /// Opens the log with a name, or else all logs of this region: that of each data group, and the control plane's.
    /// Entries stay where they were written when a tenant moves, so any log may have some of a tenant.
    pub(crate) async fn open_readers(&self, name: Option<&str>) -> ApiResult<Vec<AuditLogReader>> {
        let mut readers = Vec::new();
        for group in self.node.data_groups.keys().copied().chain([GroupId::CONTROL]) {
            if name.is_none_or(|name| name == log_name(&self.node, group)) {
                readers.push(AuditLogReader::open(&self.node, group, Freshness::Applied));
            }
        }
        join_all(readers).await.into_iter().collect()
    }

    async fn entry_rights(&self, requester: &Requester) -> ApiResult<EntryRights> {
        let mut rights = EntryRights::for_session(&self.node, &requester.session);
        if rights.limits_fields() {
            let control = AuditLogReader::open_control(&self.node);
            let permit = Arc::clone(&self.page_permits).acquire_owned().await;
            let permit = permit.map_err(|error| internal_problem("semaphore closed", &error))?;
            let renames = Arc::clone(&self.field_renames);
            let read = move || {
                let former_fields = renames.lock().catch_up(&control);
                drop(permit);
                former_fields
            };
            rights.former_fields = run_blocking(read).await??;
        }
        Ok(rights)
    }

    /// Checks and audits access to entries. Returns the only tenant whose entries the session may see, if it has one.
    async fn authorize_entries(&self, requester: &Requester, resource: &str) -> ApiResult<Option<String>> {
        self.node.authorize(requester, Action::AuditRead, requester.session.tenant(), resource).await?;
        self.node.audit_view(requester, resource).await?;
        // A tenant's auditor sees the entries of its own tenant; the platform's auditor sees all.
        Ok((requester.session.tenant() != TenantId::PLATFORM)
            .then(|| self.node.tenant_name(requester.session.tenant()).unwrap_or_default()))
    }

    /// Checks and audits access to whole logs. Entries concern all tenants, so that only the platform's own auditors
    /// have access.
    pub(super) async fn authorize_whole_logs(&self, requester: &Requester, resource: &str) -> ApiResult<()> {
        if requester.session.tenant() != TenantId::PLATFORM {
            self.node.authorize(requester, Action::AuditRead, requester.session.tenant(), resource).await?;
            let detail = "a log has the entries of all tenants, so only the platform's auditors can read and verify it \
                          as a whole: prove your tenant's entries with GET /v1/audit/logs/{log}/proofs/{index}";
            return Err(self.node.deny(requester, resource.to_owned(), "whole logs", Problem::forbidden(detail)).await);
        }
        self.node.authorize(requester, Action::AuditRead, TenantId::PLATFORM, resource).await?;
        self.require_all_tables(requester, resource).await?;
        self.node.audit_view(requester, resource).await
    }

    /// Refuses an auditor who is limited to tables, for a response that covers all tables.
    pub(crate) async fn require_all_tables(&self, requester: &Requester, resource: &str) -> ApiResult<()> {
        if can_read_all_tables(&self.node, &requester.session) {
            return Ok(());
        }
        let detail = "this covers all tables, and the session's role `auditor` is limited to some: ask an auditor \
                      without a limit, or list your tables' entries with GET /v1/audit/entries";
        Err(self.node.deny(requester, resource.to_owned(), "limited to tables", Problem::forbidden(detail)).await)
    }
}

/// A log that is read from its end to its beginning.
struct ReverseCursor<'a> {
    reader: &'a AuditLogReader,
    /// The index after the next entry.
    end: u64,
    /// The next entry, decoded and as it is stored; `None` at the beginning of the log.
    next: Option<(AuditEvent, Vec<u8>)>,
    /// The entries before it that were read already, newest last.
    leaves: Vec<Vec<u8>>,
    /// The old and new values that another node has sent ahead, newest last. They are complete from `details_from` on.
    details: Vec<(u64, Vec<u8>)>,
    details_from: u64,
}

impl<'a> ReverseCursor<'a> {
    async fn new(reader: &'a AuditLogReader, end: u64) -> ApiResult<Self> {
        let mut cursor =
            Self { reader, end, next: None, leaves: Vec::new(), details: Vec::new(), details_from: u64::MAX };
        cursor.next = cursor.read_before(end).await?;
        Ok(cursor)
    }

    /// Returns the next entry. Its index is then `end`.
    async fn pop(&mut self) -> ApiResult<Option<(AuditEvent, Vec<u8>)>> {
        let end = self.end.saturating_sub(1);
        let previous = self.read_before(end).await?;
        self.end = end;
        Ok(std::mem::replace(&mut self.next, previous))
    }

    /// Returns the old and new values of the entry that was taken last.
    async fn detail(&mut self) -> io::Result<Option<Vec<u8>>> {
        let index = self.end;
        if !self.reader.is_remote() {
            return self.reader.detail(index).await;
        }
        // A request for each entry would take too long.
        if index < self.details_from {
            let first = (index + 1).saturating_sub(CHUNK_ENTRIES);
            let scan = LogScan::backwards(AuditRowKind::Details, first..index + 1, CHUNK_ENTRIES as usize);
            let scanned = self.reader.scan(scan, index + 1).await?;
            self.details_from =
                scanned.rows.last().filter(|_| scanned.may_have_more).map_or(first, |(oldest, _)| *oldest);
            self.details = scanned.rows.into_iter().rev().collect();
        }
        self.details.retain(|(entry_index, _)| *entry_index <= index);
        Ok(self.details.pop_if(|(entry_index, _)| *entry_index == index).map(|(_, detail)| detail))
    }

    /// Reads the entry before an index.
    async fn read_before(&mut self, end: u64) -> ApiResult<Option<(AuditEvent, Vec<u8>)>> {
        if self.leaves.is_empty() && end > self.reader.first_index {
            let first = end.saturating_sub(CHUNK_ENTRIES).max(self.reader.first_index);
            self.leaves = self.reader.leaves_in(first..end).await.map_err(read_problem)?;
        }
        let Some(leaf) = self.leaves.pop() else { return Ok(None) };
        let event =
            AuditEvent::decode(&leaf).map_err(|error| internal_problem("cannot decode an audit log entry", &error))?;
        Ok(Some((event, leaf)))
    }
}

/// Merges the logs, newest first, into a page of entries that match a filter. The page ends at the requested number,
/// after the entry that reaches the size limit, or at [`SCANNED_ENTRIES_MAX`].
async fn build_page(
    readers: &[AuditLogReader],
    filter: &AuditFilter,
    visibility: &(dyn Fn(&AuditEvent) -> Option<EntryVisibility> + Sync),
) -> ApiResult<AuditList> {
    // The position in each log, which decreases from page to page. The page token contains these positions.
    let mut ends: BTreeMap<String, u64> = match &filter.page.after {
        Some(after) => serde_json::from_str(after).map_err(|_| Problem::invalid("page_token", "invalid token"))?,
        None => BTreeMap::new(),
    };
    let mut cursors = Vec::with_capacity(readers.len());
    for reader in readers {
        let end = ends.get(&reader.name).copied().unwrap_or(reader.size);
        cursors.push(ReverseCursor::new(reader, end).await?);
    }
    let mut entries = Vec::new();
    let mut scanned_count = 0;
    let mut size_bytes = 0;
    let mut note = None;
    let has_more = loop {
        let Some(cursor) = newest_cursor(&mut cursors) else { break false };
        if entries.len() >= filter.page.limit || size_bytes >= PAGE_BYTES || scanned_count >= SCANNED_ENTRIES_MAX {
            break true;
        }
        let Some((event, leaf)) = cursor.pop().await? else { continue };
        scanned_count += 1;
        let Some((value_filter, visibility)) =
            match_event(&event, filter).and_then(|value_filter| Some((value_filter, visibility(&event)?)))
        else {
            continue;
        };
        if matches!(value_filter, ValueFilter::NamesRecording(key) if !is_version_id(key)) && !visibility.has_values() {
            // Without one of these filters, the key may be a record's key.
            if filter.table.is_some() || filter.action.is_some() {
                return Err(Problem::invalid("key", HIDDEN_NAMES_NOTE));
            }
            note = Some(HIDDEN_NAMES_NOTE);
        }
        if matches!(value_filter, ValueFilter::ListsKey(_)) && !visibility.has_values() {
            note = Some(HIDDEN_KEYS_NOTE);
        }
        let (entry, entry_bytes) = build_entry(cursor, &leaf, value_filter, &visibility).await?;
        scanned_count += entry_bytes / BYTES_PER_SCANNED_ENTRY;
        if let Some(entry) = entry {
            entries.push(entry);
            size_bytes += entry_bytes;
        }
    };
    ends.extend(cursors.into_iter().map(|cursor| (cursor.reader.name.clone(), cursor.end)));
    // A clock that was far ahead may have stamped earlier entries of a log with later times.
    entries.sort_by_key(|entry| std::cmp::Reverse(entry.event["time_ms"].as_u64()));
    let next = has_more.then(|| serde_json::to_string(&ends).expect("names and numbers have a JSON form"));
    Ok(AuditList { entries, next, note: note.map(str::to_owned) })
}

/// Returns the log whose next entry is the newest.
fn newest_cursor<'a, 'r>(cursors: &'a mut [ReverseCursor<'r>]) -> Option<&'a mut ReverseCursor<'r>> {
    let with_times = cursors.iter_mut().filter_map(|cursor| Some((cursor.next.as_ref()?.0.time_ms, cursor)));
    with_times.max_by_key(|(time_ms, _)| *time_ms).map(|(_, cursor)| cursor)
}

/// The condition on an entry's old and new values that remains after the filter has matched its other fields.
#[derive(Clone, Copy)]
enum ValueFilter<'a> {
    Any,
    /// The values are those of a query that has returned the record with this key.
    ListsKey(&'a str),
    /// The values are those of a recording with this name. Its resource has only the id of the version.
    NamesRecording(&'a str),
}

impl ValueFilter<'_> {
    fn matches(self, detail: Option<&serde_json::Value>) -> bool {
        let names_recording = |detail: &serde_json::Value, name| {
            ["old", "new"].iter().any(|side| detail[side]["recording"]["name"] == name)
        };
        match self {
            Self::Any => true,
            Self::ListsKey(key) => detail.is_some_and(|detail| lists_key(detail, key)),
            Self::NamesRecording(name) => detail.is_some_and(|detail| names_recording(detail, name)),
        }
    }
}

fn is_version_id(key: &str) -> bool {
    key.len() == 32 && key.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Applies a filter to an entry without reading its values. Returns the condition on those, or `None` if it does not
/// match.
fn match_event<'f>(event: &AuditEvent, filter: &'f AuditFilter) -> Option<ValueFilter<'f>> {
    let equals = |expected: &Option<String>, value: Option<&str>| {
        expected.as_ref().is_none_or(|expected| value == Some(expected))
    };
    let resource = event.resource.as_deref().unwrap_or_default();
    // A resource is a path of kinds and names, such as `tenants/T/tables/N/records/KEY`. The key may contain slashes.
    let resource_has = |expected: &Option<String>, kind: &str| {
        expected.as_ref().is_none_or(|expected| {
            let mut parts = resource.splitn(6, '/');
            std::iter::from_fn(|| Some((parts.next()?, parts.next()?)))
                .any(|(name, value)| name == kind && value == expected)
        })
    };
    let selects_queries = filter.action.as_deref() == Some(audit::Action::RecordQuery.as_str());
    let value_filter = match filter.key.as_deref().filter(|_| !resource_has(&filter.key, "records")) {
        None => ValueFilter::Any,
        Some(key) if selects_queries => ValueFilter::ListsKey(key),
        Some(key) if event.action.as_str().starts_with("recording.") => ValueFilter::NamesRecording(key),
        Some(_) => return None,
    };
    let matches = equals(&filter.tenant, event.tenant.as_deref())
        && equals(&filter.actor, event.user.as_deref())
        && equals(&filter.action, Some(event.action.as_str()))
        && filter.outcome.is_none_or(|outcome| outcome == event.outcome)
        && !(filter.omits_views && event.action == audit::Action::View)
        && resource_has(&filter.table, "tables")
        && filter.from_ms.is_none_or(|from| event.time_ms >= from)
        && filter.to_ms.is_none_or(|to| event.time_ms < to);
    matches.then_some(value_filter)
}

/// Returns the entry that was taken last if it has the wanted values, and its stored size in bytes.
async fn build_entry(
    cursor: &mut ReverseCursor<'_>,
    leaf: &[u8],
    value_filter: ValueFilter<'_>,
    visibility: &EntryVisibility,
) -> ApiResult<(Option<AuditEntry>, usize)> {
    let detail = if visibility.has_values() { cursor.detail().await.map_err(read_problem)? } else { None };
    let size_bytes = leaf.len() + detail.as_ref().map_or(0, Vec::len);
    let detail = detail.and_then(|bytes| visibility.mask_detail(serde_json::from_slice(&bytes).ok()?));
    if !value_filter.matches(detail.as_ref()) {
        return Ok((None, size_bytes));
    }
    let json =
        serde_json::from_slice(leaf).map_err(|error| internal_problem("an audit log entry is not JSON", &error))?;
    let entry =
        AuditEntry { log: cursor.reader.name.clone(), index: cursor.end, event: visibility.mask_event(json), detail };
    Ok((Some(entry), size_bytes))
}

/// Returns whether the values of a read list a record. They have `KEY@VERSION` for each.
fn lists_key(detail: &serde_json::Value, key: &str) -> bool {
    let mut listed = detail["new"].as_array().into_iter().flatten().filter_map(serde_json::Value::as_str);
    listed.any(|listed| listed.rsplit_once('@').is_some_and(|(listed, _)| listed == key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::reader::{ReaderSource, expect_ready};
    use api::types::PageBounds;
    use audit::{Action, Outcome};
    use machine::keys;
    use storage::{Batch, Engine as _, MemoryEngine};

    /// Creates a log of entries with these times, each with old and new values of this size.
    fn test_log(name: &str, times_ms: &[u64], size_bytes: usize) -> AuditLogReader {
        let state_store = MemoryEngine::new().state_store("data", &keys::KEYSPACES).unwrap();
        let detail = serde_json::to_vec(&"x".repeat(size_bytes)).unwrap();
        let mut batch = Batch::default();
        for (index, time_ms) in (0..).zip(times_ms) {
            let event = AuditEvent::new(*time_ms, "eu", "eu-1", 0, Action::RecordPatch, Outcome::Success);
            batch.put(keys::AUDIT_LEAF, keys::number(index), event.encode());
            batch.put(keys::AUDIT_DETAIL, keys::number(index), detail.clone());
        }
        state_store.write(batch).unwrap();
        let name = name.into();
        let origin = String::new();
        let size = times_ms.len() as u64;
        AuditLogReader { name, origin, first_index: 0, source: ReaderSource::Local(state_store), size, root: [0; 32] }
    }

    /// Returns the entries of all pages.
    fn read_all_pages(logs: &[AuditLogReader], limit: usize) -> Vec<Vec<AuditEntry>> {
        let mut filter = AuditFilter { page: PageBounds { after: None, limit }, ..AuditFilter::default() };
        let mut pages = Vec::new();
        loop {
            let AuditList { entries, next, .. } =
                expect_ready(build_page(logs, &filter, &|_: &AuditEvent| Some(EntryVisibility::FULL))).unwrap();
            pages.push(entries);
            filter.page.after = next;
            if filter.page.after.is_none() {
                return pages;
            }
        }
    }

    #[test]
    fn size_limited_audit_pages_list_every_entry_once() {
        let pages = read_all_pages(&[test_log("eu-0", &[7; 5], PAGE_BYTES / 2)], 500);
        let indices = pages.iter().map(|page| page.iter().map(|entry| entry.index).collect::<Vec<_>>());
        assert_eq!(indices.collect::<Vec<_>>(), [vec![4, 3], vec![2, 1], vec![0]]);
    }

    #[test]
    fn audit_log_scan_reports_when_size_limit_is_reached() {
        let log = test_log("eu-0", &[7; 5], PAGE_BYTES);
        let scanned = |indexes| {
            let scanned = expect_ready(log.scan(LogScan::backwards(AuditRowKind::Details, indexes, 64), 5)).unwrap();
            (scanned.rows.iter().map(|(index, _)| *index).collect::<Vec<_>>(), scanned.may_have_more)
        };
        assert_eq!([scanned(0..5), scanned(4..9)], [(vec![4, 3], true), (vec![4], false)]);
    }

    #[test]
    fn audit_pages_merge_several_logs_newest_first() {
        let times_ms: Vec<u64> = (0..3 * CHUNK_ENTRIES).collect();
        let log_part = |name, part: u64| {
            let part_times_ms = times_ms.iter().copied().filter(|time_ms| time_ms % 5 % 3 == part);
            test_log(name, &part_times_ms.collect::<Vec<_>>(), 0)
        };
        let pages = read_all_pages(
            &[log_part("eu-0", 0), log_part("eu-1", 1), log_part("eu-2", 2), test_log("eu-3", &[], 0)],
            7,
        );
        let listed = pages.iter().flatten().map(|entry| entry.event["time_ms"].as_u64().unwrap());
        assert!(listed.eq(times_ms.iter().rev().copied()));
    }
}
