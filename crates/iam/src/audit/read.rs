//! Requests for the audit log: entries, tiles and checkpoints.

use super::reader::{LogReader, log_name};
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
const SCANNED_MAX: usize = 20_000;
/// Old and new values of this many bytes count as one more examined entry.
const BYTES_PER_SCAN: usize = 1024;
/// The time that a page waits for the entries of reads that this node has just answered.
const READS_WAIT: Duration = Duration::from_secs(1);
const CHUNK: u64 = 64;
const HIDDEN_NAMES: &str = "the names of recordings are among the values, which this session may not see: give the id \
                            of a version, as `holdfast recordings list --versions` shows it to a reader of the bucket";
const HIDDEN_KEYS: &str = "the keys that a query has listed are among the values, which this session may not see";
const NAMES_OF_RECORDINGS: &str = "a recording's name is compared as it is, without s3://BUCKET or a first slash, and \
                                   is gone after an erasure: then give the id of its version";
const LIMITED: &str = "this session sees only the entries of the tables to which its role is limited";

impl Auditor {
    /// Lists entries of the audit log, newest first. `filter.page.after` is the `next` of the previous page.
    pub async fn audit_entries(&self, who: &Requester, filter: &AuditFilter) -> ApiResult<AuditList> {
        let gate = ReleaseGate::open(&self.node, who);
        let own = self.may_audit(who, "audit").await?;
        let note = self.unknown_name(who, filter, own.as_deref());
        if own.is_some() && filter.tenant.is_some() && filter.tenant != own {
            return Ok(AuditList { entries: Vec::new(), next: None, note });
        }
        let filter = AuditFilter { tenant: own.or_else(|| filter.tenant.clone()), ..filter.clone() };
        reads::wait_all_written(&self.node, READS_WAIT).await;
        let readers = self.audit_readers(filter.log.as_deref()).await?;
        if readers.is_empty() {
            let region = &self.node.region.name;
            let example = log_name(&self.node, self.node.home_group_id());
            let advice = format!("region {region} has no such log: name one like {example}, at a node of its region");
            return Err(Problem::invalid("log", advice));
        }
        let rights = self.entry_rights(who).await?;
        let named = filter.tenant.clone();
        let caveat = self.caveat(who, &filter);
        // A page without matches reads thousands of entries. Therefore limit the number of such reads, and run them on
        // blocking threads.
        let permit = Arc::clone(&self.pages).acquire_owned().await;
        let permit = permit.map_err(|error| internal_problem("semaphore closed", &error))?;
        let read = async move {
            let sight = move |event: &AuditEvent| rights.visibility(event);
            let list = list(&readers, &filter, &sight).await;
            drop(permit);
            list
        };
        let mut page = blocking::run(read).await??;
        release_entries(&gate, &mut page.entries, named).await?;
        page.note = note.or(page.note).or(caveat.map(str::to_owned)).filter(|_| page.entries.is_empty());
        Ok(page)
    }

    /// Returns a note if a filter names a tenant, a table or an account that the session knows not to exist.
    fn unknown_name(&self, who: &Requester, filter: &AuditFilter, own: Option<&str>) -> Option<String> {
        let control = self.node.control();
        let selected = own.or(filter.tenant.as_deref());
        let tenants =
            Vec::from_iter(control.tenants.values().filter(|tenant| selected.is_none_or(|name| name == tenant.name)));
        let has_table = |name: &str| {
            tenants.iter().flat_map(|tenant| control.all_tables(tenant.id)).any(|table| table.name == name)
        };
        let has_login = |login: &str| {
            control.user(login).is_some_and(|account| own.is_none() || account.tenant == who.session.tenant())
        };
        let table = filter.table.as_deref().filter(|_| can_read_all_tables(&self.node, &who.session));
        unknown_tenant_note(filter.tenant.as_deref(), own, |name| control.tenant_ids.contains_key(name))
            .or_else(|| unknown_name_note("table or bucket", table, has_table))
            .or_else(|| unknown_name_note("login", filter.actor.as_deref(), has_login))
    }

    /// Returns a reason for which a list can be empty although something has happened.
    fn caveat(&self, who: &Requester, filter: &AuditFilter) -> Option<&'static str> {
        if !can_read_all_tables(&self.node, &who.session) {
            return Some(LIMITED);
        }
        let control = self.node.control();
        let table = control.tenant(filter.tenant.as_deref()?)?.table_or_bucket(filter.table.as_deref()?)?;
        (table.is_bucket() && !is_version_id(filter.key.as_deref()?)).then_some(NAMES_OF_RECORDINGS)
    }

    /// Lists the audit logs of this region with their sizes and root hashes.
    pub async fn audit_logs(&self, who: &Requester) -> ApiResult<AuditLogs> {
        self.may_audit_platform(who, "audit/logs").await?;
        let readers = self.audit_readers(None).await?;
        let view = |reader: LogReader| {
            let signer = reader.signer(&self.node.audit_signer())?;
            Ok(AuditLogView {
                name: reader.name,
                origin: reader.origin,
                first: reader.first,
                size: reader.size,
                root: Hash::from_bytes(reader.root).to_base64(),
                verifier: signer.public_key().to_string(),
            })
        };
        Ok(AuditLogs { logs: readers.into_iter().map(view).collect::<ApiResult<_>>()? })
    }

    /// Returns a file of a log: its checkpoint, a hash tile or an entry tile (C2SP tlog-tiles).
    pub async fn audit_log_file(&self, who: &Requester, log: &str, file: LogFile) -> ApiResult<Bytes> {
        self.may_audit_platform(who, "audit/files").await?;
        let reader = self.audit_readers(Some(log)).await?.pop().ok_or(Problem::not_found("log"))?;
        match file {
            LogFile::Checkpoint => Ok(reader.signed(&self.node.audit_signer())?.into()),
            LogFile::Tile(tile) => {
                let first = tile.first_index();
                let width = usize::from(tile.width());
                let height = match tile.kind() {
                    tile::TileKind::Hashes { level } => u32::from(level) * u32::from(tile::TILE_HEIGHT),
                    tile::TileKind::Entries => 0,
                };
                // Retention purges entries, not hashes. A tile must end within its level's `size >> height` nodes.
                let is_removed = tile.kind() == tile::TileKind::Entries && first < reader.first;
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
                        release_leaves(&self.node, who, &leaves).await?;
                        let encoded = tile::encode_entries(&leaves);
                        encoded.map(Bytes::from).map_err(|error| internal_problem("an entry is too long", &error))
                    }
                }
            }
        }
    }

    /// Proves that an entry which the session may see is in its log.
    pub async fn audit_proof(&self, who: &Requester, log: &str, index: u64) -> ApiResult<AuditProof> {
        let gate = ReleaseGate::open(&self.node, who);
        let what = format!("audit/logs/{log}/proofs/{index}");
        self.may_audit(who, &what).await?;
        let rights = self.entry_rights(who).await?;
        let reader = self.audit_readers(Some(log)).await?.pop();
        let reader = reader.filter(|log| (log.first..log.size).contains(&index)).ok_or(Problem::not_found("entry"))?;
        let (event, leaf) = ReverseCursor::new(&reader, index + 1).await?.next.ok_or(Problem::not_found("entry"))?;
        if !rights.visibility(&event).ok_or(Problem::not_found("entry"))?.shows_whole_leaf(&event) {
            let detail = "a proof has the whole entry, and this one names fields that the session may not see: ask an \
                          auditor without a limit on fields";
            return Err(self.node.deny(who, what, "limited to fields", Problem::forbidden(detail)).await);
        }
        self.node.audit_tenant_views(who, &what, BTreeSet::from_iter(event.tenant)).await?;
        gate.confirm().await?;
        let path = reader.inclusion(index).await?;
        let signer = reader.signer(&self.node.audit_signer())?;
        Ok(AuditProof {
            leaf: String::from_utf8_lossy(&leaf).into_owned(),
            index,
            hashes: path.iter().map(Hash::to_base64).collect(),
            checkpoint: reader.checkpoint(&signer)?,
            verifier: signer.public_key().to_string(),
        })
    }

    /// Opens the log with a name, or else all logs of this region: that of each data group, and the control plane's.
    /// Entries stay where they were written when a tenant moves, so any log may have some of a tenant.
    pub(crate) async fn audit_readers(&self, name: Option<&str>) -> ApiResult<Vec<LogReader>> {
        let mut opening = Vec::new();
        for group in self.node.data_groups.keys().copied().chain([GroupId::CONTROL]) {
            if name.is_none_or(|name| name == log_name(&self.node, group)) {
                opening.push(LogReader::open(&self.node, group, Freshness::Applied));
            }
        }
        join_all(opening).await.into_iter().collect()
    }

    async fn entry_rights(&self, who: &Requester) -> ApiResult<EntryRights> {
        let mut rights = EntryRights::for_session(&self.node, &who.session);
        if rights.limits_fields() {
            let control = LogReader::control(&self.node);
            let permit = Arc::clone(&self.pages).acquire_owned().await;
            let permit = permit.map_err(|error| internal_problem("semaphore closed", &error))?;
            let renames = Arc::clone(&self.renames);
            let read = move || {
                let former = renames.lock().catch_up(&control);
                drop(permit);
                former
            };
            rights.former_fields = run_blocking(read).await??;
        }
        Ok(rights)
    }

    /// Checks and audits access to entries. Returns the only tenant whose entries the session may see, if it has one.
    async fn may_audit(&self, who: &Requester, what: &str) -> ApiResult<Option<String>> {
        self.node.authorize(who, Action::AuditRead, who.session.tenant(), what).await?;
        self.node.audit_view(who, what).await?;
        // A tenant's auditor sees the entries of its own tenant; the platform's auditor sees all.
        Ok((who.session.tenant() != TenantId::PLATFORM)
            .then(|| self.node.tenant_name(who.session.tenant()).unwrap_or_default()))
    }

    /// Checks and audits access to whole logs. Entries concern all tenants, so that only the platform's own auditors
    /// have access.
    pub(super) async fn may_audit_platform(&self, who: &Requester, what: &str) -> ApiResult<()> {
        if who.session.tenant() != TenantId::PLATFORM {
            self.node.authorize(who, Action::AuditRead, who.session.tenant(), what).await?;
            let detail = "a log has the entries of all tenants, so only the platform's auditors can read and verify it \
                          as a whole: prove your tenant's entries with GET /v1/audit/logs/{log}/proofs/{index}";
            return Err(self.node.deny(who, what.to_owned(), "whole logs", Problem::forbidden(detail)).await);
        }
        self.node.authorize(who, Action::AuditRead, TenantId::PLATFORM, what).await?;
        self.refuse_limited(who, what).await?;
        self.node.audit_view(who, what).await
    }

    /// Refuses an auditor who is limited to tables, for a response that covers all tables.
    pub(crate) async fn refuse_limited(&self, who: &Requester, what: &str) -> ApiResult<()> {
        if can_read_all_tables(&self.node, &who.session) {
            return Ok(());
        }
        let detail = "this covers all tables, and the session's role `auditor` is limited to some: ask an auditor \
                      without a limit, or list your tables' entries with GET /v1/audit/entries";
        Err(self.node.deny(who, what.to_owned(), "limited to tables", Problem::forbidden(detail)).await)
    }
}

/// A log that is read from its end to its beginning.
struct ReverseCursor<'a> {
    reader: &'a LogReader,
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
    async fn new(reader: &'a LogReader, end: u64) -> ApiResult<Self> {
        let mut log = Self { reader, end, next: None, leaves: Vec::new(), details: Vec::new(), details_from: u64::MAX };
        log.next = log.read(end).await?;
        Ok(log)
    }

    /// Returns the next entry. Its index is then `end`.
    async fn take(&mut self) -> ApiResult<Option<(AuditEvent, Vec<u8>)>> {
        let end = self.end.saturating_sub(1);
        let before = self.read(end).await?;
        self.end = end;
        Ok(std::mem::replace(&mut self.next, before))
    }

    /// Returns the old and new values of the entry that was taken last.
    async fn detail(&mut self) -> io::Result<Option<Vec<u8>>> {
        let index = self.end;
        if !self.reader.is_remote() {
            return self.reader.detail(index).await;
        }
        // A request for each entry would take too long.
        if index < self.details_from {
            let first = (index + 1).saturating_sub(CHUNK);
            let scan = LogScan::backwards(AuditRowKind::Details, first..index + 1, CHUNK as usize);
            let scanned = self.reader.scan(scan, index + 1).await?;
            self.details_from =
                scanned.rows.last().filter(|_| scanned.may_have_more).map_or(first, |(oldest, _)| *oldest);
            self.details = scanned.rows.into_iter().rev().collect();
        }
        self.details.retain(|(of, _)| *of <= index);
        Ok(self.details.pop_if(|(of, _)| *of == index).map(|(_, detail)| detail))
    }

    /// Reads the entry before an index.
    async fn read(&mut self, end: u64) -> ApiResult<Option<(AuditEvent, Vec<u8>)>> {
        if self.leaves.is_empty() && end > self.reader.first {
            let first = end.saturating_sub(CHUNK).max(self.reader.first);
            self.leaves = self.reader.leaves_in(first..end).await.map_err(read_problem)?;
        }
        let Some(leaf) = self.leaves.pop() else { return Ok(None) };
        let event =
            AuditEvent::decode(&leaf).map_err(|error| internal_problem("cannot decode an audit log entry", &error))?;
        Ok(Some((event, leaf)))
    }
}

/// Merges the logs, newest first, into a page of entries that match a filter. The page ends at the requested number,
/// after the entry that reaches the size limit, or at [`SCANNED_MAX`].
async fn list(
    readers: &[LogReader],
    filter: &AuditFilter,
    sight: &(dyn Fn(&AuditEvent) -> Option<EntryVisibility> + Sync),
) -> ApiResult<AuditList> {
    // The position in each log, which decreases from page to page. The page token contains these positions.
    let mut ends: BTreeMap<String, u64> = match &filter.page.after {
        Some(after) => serde_json::from_str(after).map_err(|_| Problem::invalid("page_token", "invalid token"))?,
        None => BTreeMap::new(),
    };
    let mut logs = Vec::with_capacity(readers.len());
    for reader in readers {
        let end = ends.get(&reader.name).copied().unwrap_or(reader.size);
        logs.push(ReverseCursor::new(reader, end).await?);
    }
    let mut entries = Vec::new();
    let mut scanned = 0;
    let mut size_bytes = 0;
    let mut note = None;
    let more = loop {
        let Some(log) = newest(&mut logs) else { break false };
        if entries.len() >= filter.page.limit || size_bytes >= PAGE_BYTES || scanned >= SCANNED_MAX {
            break true;
        }
        let Some((event, leaf)) = log.take().await? else { continue };
        scanned += 1;
        let Some((wanted, sight)) = select(&event, filter).and_then(|wanted| Some((wanted, sight(&event)?))) else {
            continue;
        };
        if matches!(wanted, Values::Naming(key) if !is_version_id(key)) && !sight.has_values() {
            // Without one of these filters, the key may be that of a record.
            if filter.table.is_some() || filter.action.is_some() {
                return Err(Problem::invalid("key", HIDDEN_NAMES));
            }
            note = Some(HIDDEN_NAMES);
        }
        if matches!(wanted, Values::Listing(_)) && !sight.has_values() {
            note = Some(HIDDEN_KEYS);
        }
        let (entry, entry_bytes) = entry(log, &leaf, wanted, &sight).await?;
        scanned += entry_bytes / BYTES_PER_SCAN;
        if let Some(entry) = entry {
            entries.push(entry);
            size_bytes += entry_bytes;
        }
    };
    ends.extend(logs.into_iter().map(|log| (log.reader.name.clone(), log.end)));
    // A clock that was far ahead may have stamped earlier entries of a log with later times.
    entries.sort_by_key(|entry| std::cmp::Reverse(entry.event["time_ms"].as_u64()));
    let next = more.then(|| serde_json::to_string(&ends).expect("names and numbers have a JSON form"));
    Ok(AuditList { entries, next, note: note.map(str::to_owned) })
}

/// Returns the log whose next entry is the newest.
fn newest<'a, 'r>(logs: &'a mut [ReverseCursor<'r>]) -> Option<&'a mut ReverseCursor<'r>> {
    let timed = logs.iter_mut().filter_map(|log| Some((log.next.as_ref()?.0.time_ms, log)));
    timed.max_by_key(|(time_ms, _)| *time_ms).map(|(_, log)| log)
}

/// The condition on an entry's old and new values that remains after the filter has matched its other fields.
#[derive(Clone, Copy)]
enum Values<'a> {
    Any,
    /// The values are those of a query that has returned the record with this key.
    Listing(&'a str),
    /// The values are those of a recording with this name. Its resource has only the id of the version.
    Naming(&'a str),
}

impl Values<'_> {
    fn are(self, detail: Option<&serde_json::Value>) -> bool {
        let names = |detail: &serde_json::Value, name| {
            ["old", "new"].iter().any(|side| detail[side]["recording"]["name"] == name)
        };
        match self {
            Self::Any => true,
            Self::Listing(key) => detail.is_some_and(|detail| lists(detail, key)),
            Self::Naming(name) => detail.is_some_and(|detail| names(detail, name)),
        }
    }
}

fn is_version_id(key: &str) -> bool {
    key.len() == 32 && key.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Applies a filter to an entry without reading its values. Returns the condition on those, or `None` if it does not
/// match.
fn select<'f>(event: &AuditEvent, filter: &'f AuditFilter) -> Option<Values<'f>> {
    let is = |wanted: &Option<String>, value: Option<&str>| wanted.as_ref().is_none_or(|wanted| value == Some(wanted));
    let resource = event.resource.as_deref().unwrap_or_default();
    // A resource is a path of kinds and names, such as `tenants/T/tables/N/records/KEY`. The key may contain slashes.
    let inside = |wanted: &Option<String>, kind: &str| {
        wanted.as_ref().is_none_or(|wanted| {
            let mut parts = resource.splitn(6, '/');
            std::iter::from_fn(|| Some((parts.next()?, parts.next()?)))
                .any(|(name, value)| name == kind && value == wanted)
        })
    };
    let is_of_queries = filter.action.as_deref() == Some(audit::Action::RecordQuery.as_str());
    let values = match filter.key.as_deref().filter(|_| !inside(&filter.key, "records")) {
        None => Values::Any,
        Some(key) if is_of_queries => Values::Listing(key),
        Some(key) if event.action.as_str().starts_with("recording.") => Values::Naming(key),
        Some(_) => return None,
    };
    let matches = is(&filter.tenant, event.tenant.as_deref())
        && is(&filter.actor, event.user.as_deref())
        && is(&filter.action, Some(event.action.as_str()))
        && filter.outcome.is_none_or(|outcome| outcome == event.outcome)
        && !(filter.omits_views && event.action == audit::Action::View)
        && inside(&filter.table, "tables")
        && filter.from_ms.is_none_or(|from| event.time_ms >= from)
        && filter.to_ms.is_none_or(|to| event.time_ms < to);
    matches.then_some(values)
}

/// Returns the entry that was taken last if it has the wanted values, and its stored size in bytes.
async fn entry(
    log: &mut ReverseCursor<'_>,
    leaf: &[u8],
    wanted: Values<'_>,
    sight: &EntryVisibility,
) -> ApiResult<(Option<AuditEntry>, usize)> {
    let detail = if sight.has_values() { log.detail().await.map_err(read_problem)? } else { None };
    let size_bytes = leaf.len() + detail.as_ref().map_or(0, Vec::len);
    let detail = detail.and_then(|bytes| sight.mask_detail(serde_json::from_slice(&bytes).ok()?));
    if !wanted.are(detail.as_ref()) {
        return Ok((None, size_bytes));
    }
    let json =
        serde_json::from_slice(leaf).map_err(|error| internal_problem("an audit log entry is not JSON", &error))?;
    let entry = AuditEntry { log: log.reader.name.clone(), index: log.end, event: sight.mask_event(json), detail };
    Ok((Some(entry), size_bytes))
}

/// Returns whether the values of a read list a record. They have `KEY@VERSION` for each.
fn lists(detail: &serde_json::Value, key: &str) -> bool {
    let mut seen = detail["new"].as_array().into_iter().flatten().filter_map(serde_json::Value::as_str);
    seen.any(|seen| seen.rsplit_once('@').is_some_and(|(seen, _)| seen == key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::reader::{Source, at_once};
    use api::types::PageBounds;
    use audit::{Action, Outcome};
    use machine::keys;
    use storage::{Batch, Engine as _, MemoryEngine};

    /// Creates a log of entries with these times, each with old and new values of this size.
    fn log(name: &str, times_ms: &[u64], size_bytes: usize) -> LogReader {
        let space = MemoryEngine::new().state_store("data", &keys::KEYSPACES).unwrap();
        let detail = serde_json::to_vec(&"x".repeat(size_bytes)).unwrap();
        let mut batch = Batch::default();
        for (index, time_ms) in (0..).zip(times_ms) {
            let event = AuditEvent::new(*time_ms, "eu", "eu-1", 0, Action::RecordPatch, Outcome::Success);
            batch.put(keys::AUDIT_LEAF, keys::number(index), event.encode());
            batch.put(keys::AUDIT_DETAIL, keys::number(index), detail.clone());
        }
        space.write(batch).unwrap();
        let name = name.into();
        let origin = String::new();
        let size = times_ms.len() as u64;
        LogReader { name, origin, first: 0, source: Source::Own(space), size, root: [0; 32] }
    }

    /// Returns the entries of all pages.
    fn pages(logs: &[LogReader], limit: usize) -> Vec<Vec<AuditEntry>> {
        let mut filter = AuditFilter { page: PageBounds { after: None, limit }, ..AuditFilter::default() };
        let mut pages = Vec::new();
        loop {
            let AuditList { entries, next, .. } =
                at_once(list(logs, &filter, &|_: &AuditEvent| Some(EntryVisibility::FULL))).unwrap();
            pages.push(entries);
            filter.page.after = next;
            if filter.page.after.is_none() {
                return pages;
            }
        }
    }

    #[test]
    fn a_page_ends_with_its_bytes_and_all_pages_hold_every_entry_once() {
        let pages = pages(&[log("eu-0", &[7; 5], PAGE_BYTES / 2)], 500);
        let indices = pages.iter().map(|page| page.iter().map(|entry| entry.index).collect::<Vec<_>>());
        assert_eq!(indices.collect::<Vec<_>>(), [vec![4, 3], vec![2, 1], vec![0]]);
    }

    #[test]
    fn a_scan_that_ends_at_its_size_limit_says_so() {
        let log = log("eu-0", &[7; 5], PAGE_BYTES);
        let scanned = |indexes| {
            let scanned = at_once(log.scan(LogScan::backwards(AuditRowKind::Details, indexes, 64), 5)).unwrap();
            (scanned.rows.iter().map(|(index, _)| *index).collect::<Vec<_>>(), scanned.may_have_more)
        };
        assert_eq!([scanned(0..5), scanned(4..9)], [(vec![4, 3], true), (vec![4], false)]);
    }

    #[test]
    fn the_pages_of_several_logs_are_newest_first_as_a_whole() {
        let times_ms: Vec<u64> = (0..3 * CHUNK).collect();
        let of = |name, part: u64| {
            let own = times_ms.iter().copied().filter(|time_ms| time_ms % 5 % 3 == part);
            log(name, &own.collect::<Vec<_>>(), 0)
        };
        let pages = pages(&[of("eu-0", 0), of("eu-1", 1), of("eu-2", 2), log("eu-3", &[], 0)], 7);
        let listed = pages.iter().flatten().map(|entry| entry.event["time_ms"].as_u64().unwrap());
        assert!(listed.eq(times_ms.iter().rev().copied()));
    }
}
