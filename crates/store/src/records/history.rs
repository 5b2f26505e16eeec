//! Counts records, and reads their earlier versions.
//!
//! Both commit their audit entry first. Once this node has applied that entry, its own state is recent enough to read.

use super::cursor::{Basis, bind, invalid_token, unbind};
use super::find::{Asked, Finder, Query};
use super::images::matches;
use super::read::{requested_fields, view};
use super::report::copy_target;
use super::{Records, versions};
use crate::types::{KeyRange, Read, ReadOptions, RecordCount, VersionPage};
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::{PageBounds, RecordView, VersionView};
use machine::command::{Command, IndexRange, RecordSearch};
use machine::draft::AuditDraft;
use machine::history::RecordVersion;
use machine::reads::reader::PartitionReader;
use machine::records::index::{IndexPhase, IndexState};
use model::codec::encode;
use model::filter::Filter;
use model::{FieldId, Hlc, Record, TenantId};
use replica::auth::authorize::AuthorizedTable;
use replica::problems::{RETRY_AFTER, internal_problem, submit_problem};
use replica::release::mask::visible_ids;
use replica::release::table_read::TableRead;
use replica::wait::{run_blocking, wait_for_index};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The time that a count may take.
const COUNT_WAIT: Duration = Duration::from_secs(10);

impl Records {
    /// Commits the audit entry of a read, and waits until this node has applied it, and so all earlier writes.
    pub(super) async fn audit_and_sync(&self, tenant: TenantId, draft: AuditDraft) -> ApiResult<()> {
        let data = self.node.tenant_group(tenant);
        let done =
            data.proposer.propose(tenant, encode(&Command::Audit(draft)).into()).await.map_err(submit_problem)?;
        wait_for_index(data, done.index).await
    }

    /// Returns a snapshot of the tenant's partition.
    pub(super) fn reader(&self, tenant: TenantId) -> ApiResult<PartitionReader> {
        let reader = self.node.tenant_group(tenant).machine.reader(self.node.tenant_partition(tenant));
        reader.map_err(|error| match error.kind() {
            machine::partitions::MOVED => replica::problems::submit_problem(replica::raft::batch::SubmitError::Moved),
            _ => internal_problem("cannot read the group's state", &error),
        })
    }

    pub(super) async fn count_records(
        &self,
        reading: &TableRead<'_>,
        range: &KeyRange,
        options: &ReadOptions,
    ) -> ApiResult<Read<RecordCount>> {
        let TableRead { requester: who, target, .. } = reading;
        let id = target.tenant.id;
        let table = target.table.id;
        let query = Asked::parse(range)?.resolve(target)?;
        self.catch_up(id, options.token.as_deref()).await?;
        // Checked before auditing, so that a refused count leaves no entry.
        range_of(target, self.node.tenant_group(id).machine.indexes(id, table), &query)?;
        let resource = format!("{}*", target.record_resource(""));
        let draft = self.read_draft(who, audit::Action::RecordQuery, resource, &[]);
        self.audit_and_sync(id, draft).await?;
        let reader = self.reader(id)?;
        let clock = Arc::clone(&self.node.world.clock);
        let (found, fields) = range_of(target, reader.indexes(id, table), &query)?;
        let vector = reader.vector();
        let until = clock.monotonic() + COUNT_WAIT;
        let mut unrestricted = copy_target(target);
        let restricted = std::mem::take(&mut unrestricted.restricted);
        let count = move || -> io::Result<Option<u64>> {
            // A count with a filter would reveal the values of restricted records. One without says what is stored.
            let mut withheld = 0;
            for key in restricted.keys().into_iter().filter(|_| query.filter != Filter::EVERYTHING) {
                let record = reader.record(id, table, key)?.map(|(record, _)| record);
                withheld += u64::from(matches(&unrestricted, &query.filter, key, record.as_ref()));
            }
            let may_continue = || clock.monotonic() < until;
            let all = match found {
                Counted::Range(range) => reader.count(id, table, range.as_ref(), fields.as_ref(), may_continue),
                Counted::Search(search) => reader.count_matches(id, table, &search, fields.as_ref(), may_continue),
            };
            Ok(all?.map(|all| all.saturating_sub(withheld)))
        };
        match run_blocking(count).await?.map_err(|error| internal_problem("records cannot be counted", &error))? {
            Some(count) => Ok(Read { value: RecordCount { count }, token: self.sign(id, vector)? }),
            None => {
                let detail = "there are too many records to count in time: narrow the filter, or add an index";
                Err(Problem::unavailable(UnavailableReason::Timeout, detail, RETRY_AFTER))
            }
        }
    }

    /// Returns a record as it was at a time in this region.
    pub(super) async fn record_at(
        &self,
        reading: &TableRead<'_>,
        key: &str,
        at_ms: u64,
        options: &ReadOptions,
    ) -> ApiResult<Read<RecordView>> {
        let read = self.versions_of(reading, key, Hlc::new(at_ms, u16::MAX), None, options).await?;
        if read.value.versions.is_empty() && !versions::are_held(&reading.target) {
            let message = "this table keeps no earlier versions: set its 'history_days'";
            return Err(Problem::invalid("at", message));
        }
        let found = read.value.versions.into_iter().next().and_then(|version| version.record);
        Ok(Read { value: found.ok_or(Problem::not_found("version of this record"))?, token: read.token })
    }

    pub(super) async fn record_versions(
        &self,
        reading: &TableRead<'_>,
        key: &str,
        page: &PageBounds,
        options: &ReadOptions,
    ) -> ApiResult<Read<VersionPage>> {
        let bases = [Basis::table(&reading.target), Basis::region(&self.node)];
        let last = page.after.as_deref().map(|bound| unbind(&bases, bound)).transpose()?;
        let last: Option<u64> = last.map(str::parse).transpose().map_err(|_| invalid_token())?;
        let until = Hlc::from_bits(last.map_or(u64::MAX, |last| last.saturating_sub(1)));
        let mut read = self.versions_of(reading, key, until, Some(page.limit), options).await?;
        read.value.next = read.value.next.map(|last| bind(&bases, &last));
        Ok(read)
    }

    async fn versions_of(
        &self,
        reading: &TableRead<'_>,
        key: &str,
        until: Hlc,
        limit: Option<usize>,
        options: &ReadOptions,
    ) -> ApiResult<Read<VersionPage>> {
        let TableRead { requester: who, target, .. } = reading;
        let id = target.tenant.id;
        let wanted = requested_fields(target, options)?;
        self.catch_up(id, options.token.as_deref()).await?;
        let draft = self.read_draft(who, audit::Action::RecordView, target.record_resource(key), &wanted);
        let entry = self.read_entry(who, target, draft);
        self.audit_and_sync(id, entry.for_command()).await?;
        let reader = self.reader(id)?;
        let found = versions::page(&reader, target, key, until, limit);
        let vector = reader.vector();
        drop(reader);
        let (found, next) = found.map_err(|error| internal_problem("versions cannot be read", &error))?;
        reading.require_schema(&found).await?;
        let next = next.map(|last| last.bits().to_string());
        // An unfinished erasure hides the versions that began before it was requested, or have a value from before.
        let erased = self.node.control().erased_until(self.node.region.id, id, target.table.id, key);
        let is_erased = |version: &RecordVersion| versions::is_erased(target, key, erased, version);
        let versions = found.iter().filter(|version| !is_erased(version)).map(|(began, record)| VersionView {
            began_ms: began.wall_ms(),
            record: view(target, &wanted, options.values, key, record),
        });
        let mut versions: Vec<VersionView> = versions.collect();
        let released = self.node.export_table(who, target, &wanted, &mut versions).await;
        self.node.audit_release(target, entry.after_command(), released).await?;
        Ok(Read { value: VersionPage { versions, next }, token: self.sign(id, vector)? })
    }
}

enum Counted {
    /// A range of an index, or `None` for the records themselves.
    Range(Option<IndexRange>),
    Search(RecordSearch),
}

/// Returns the records to count, and the field mask that they must pass.
fn range_of(
    target: &AuthorizedTable,
    states: io::Result<Vec<IndexState>>,
    query: &Query,
) -> ApiResult<(Counted, Option<BTreeSet<FieldId>>)> {
    let states = states.map_err(|error| internal_problem("the indexes cannot be read", &error))?;
    let fields = visible_ids(target);
    if query.filter == Filter::EVERYTHING {
        // A single-valued index has each record once, and is smaller than the table. It cannot apply a field mask.
        let is_complete = |state: &&IndexState| state.phase == IndexPhase::Ready && !state.index.is_multi_valued();
        let any = states.iter().find(is_complete).filter(|_| fields.is_none());
        let range = any.map(|state| IndexRange { index: state.index.id, ..IndexRange::default() });
        return Ok((Counted::Range(range), fields));
    }
    // A filter that needs a value excludes hidden records by itself, and the count may then read only the index.
    let fields = fields.filter(|_| query.filter.uses_key() || query.filter.matches("", &Record::default()));
    let finder = Finder { target, states: &states, query };
    if let Some(range) = finder.counted_range()? {
        return Ok((Counted::Range(Some(range)), fields));
    }
    let plan = finder.plans().into_iter().next().ok_or_else(|| finder.refusal(true))?;
    Ok((Counted::Search(finder.search(plan, None, 0)), fields))
}
