//! Counts records, and reads their earlier versions.
//!
//! Both commit their audit entry first. Once this node has applied that entry, its own state is recent enough to read.

use super::bulk_read::clone_target;
use super::cursor::{CursorScope, decode_cursor, encode_cursor, invalid_token};
use super::find::{IndexSelector, ParsedQuery, ResolvedQuery};
use super::images::record_matches;
use super::read::{requested_fields, to_record_view};
use super::{Records, versions};
use crate::types::{ReadOptions, ReadResponse, RecordCount, RecordListOptions, VersionPage};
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
const COUNT_TIMEOUT: Duration = Duration::from_secs(10);

impl Records {
    /// Commits the audit entry of a read, and waits until this node has applied it, and so all earlier writes.
    pub(super) async fn audit_and_sync(&self, tenant: TenantId, draft: AuditDraft) -> ApiResult<()> {
        let data = self.node.tenant_group(tenant);
        let committed =
            data.proposer.propose(tenant, encode(&Command::Audit(draft)).into()).await.map_err(submit_problem)?;
        wait_for_index(data, committed.index).await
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
        range: &RecordListOptions,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<RecordCount>> {
        let TableRead { requester, target, .. } = reading;
        let tenant_id = target.tenant.id;
        let table = target.table.id;
        let query = ParsedQuery::parse(range)?.resolve(target)?;
        self.catch_up(tenant_id, options.token.as_deref()).await?;
        // Checked before auditing, so that a refused count leaves no entry.
        plan_count(target, self.node.tenant_group(tenant_id).machine.indexes(tenant_id, table), &query)?;
        let resource = format!("{}*", target.record_resource(""));
        let draft = self.read_draft(requester, audit::Action::RecordQuery, resource, &[]);
        self.audit_and_sync(tenant_id, draft).await?;
        let reader = self.reader(tenant_id)?;
        let clock = Arc::clone(&self.node.world.clock);
        let (plan, fields) = plan_count(target, reader.indexes(tenant_id, table), &query)?;
        let vector = reader.vector();
        let deadline = clock.monotonic() + COUNT_TIMEOUT;
        let mut unrestricted = clone_target(target);
        let restricted = std::mem::take(&mut unrestricted.restricted);
        let count = move || -> io::Result<Option<u64>> {
            // A filtered count leaves out restricted records, because it would reveal their values. An unfiltered count
            // includes every stored record.
            let mut withheld = 0;
            for key in restricted.keys().into_iter().filter(|_| query.filter != Filter::EVERYTHING) {
                let record = reader.record(tenant_id, table, key)?.map(|(record, _)| record);
                withheld += u64::from(record_matches(&unrestricted, &query.filter, key, record.as_ref()));
            }
            let may_continue = || clock.monotonic() < deadline;
            let total = match plan {
                CountPlan::Range(range) => {
                    reader.count(tenant_id, table, range.as_ref(), fields.as_ref(), may_continue)
                }
                CountPlan::Search(search) => {
                    reader.count_matches(tenant_id, table, &search, fields.as_ref(), may_continue)
                }
            };
            Ok(total?.map(|total| total.saturating_sub(withheld)))
        };
        match run_blocking(count).await?.map_err(|error| internal_problem("records cannot be counted", &error))? {
            Some(count) => {
                Ok(ReadResponse { value: RecordCount { count }, token: self.sign_token(tenant_id, vector)? })
            }
            None => {
                let detail = "there are too many records to count in time: narrow the filter, or add an index";
                Err(Problem::unavailable(UnavailableReason::Timeout, detail, RETRY_AFTER))
            }
        }
    }

    /// Returns a record as it was at a time in this region.
    pub(super) async fn read_record_at(
        &self,
        reading: &TableRead<'_>,
        key: &str,
        at_ms: u64,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<RecordView>> {
        let read = self.read_versions(reading, key, Hlc::new(at_ms, u16::MAX), None, options).await?;
        if read.value.versions.is_empty() && !versions::is_history_retained(&reading.target) {
            let message = "this table keeps no earlier versions: set its 'history_days'";
            return Err(Problem::invalid("at", message));
        }
        let record = read.value.versions.into_iter().next().and_then(|version| version.record);
        Ok(ReadResponse { value: record.ok_or(Problem::not_found("version of this record"))?, token: read.token })
    }

    pub(super) async fn read_version_page(
        &self,
        reading: &TableRead<'_>,
        key: &str,
        page: &PageBounds,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<VersionPage>> {
        let scopes = [CursorScope::for_table(&reading.target), CursorScope::for_region(&self.node)];
        let last = page.after.as_deref().map(|cursor| decode_cursor(&scopes, cursor)).transpose()?;
        let last: Option<u64> = last.map(str::parse).transpose().map_err(|_| invalid_token())?;
        let until_hlc = Hlc::from_bits(last.map_or(u64::MAX, |last| last.saturating_sub(1)));
        let mut read = self.read_versions(reading, key, until_hlc, Some(page.limit), options).await?;
        read.value.next = read.value.next.map(|last| encode_cursor(&scopes, &last));
        Ok(read)
    }

    async fn read_versions(
        &self,
        reading: &TableRead<'_>,
        key: &str,
        until_hlc: Hlc,
        limit: Option<usize>,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<VersionPage>> {
        let TableRead { requester, target, .. } = reading;
        let tenant_id = target.tenant.id;
        let fields = requested_fields(target, options)?;
        self.catch_up(tenant_id, options.token.as_deref()).await?;
        let draft = self.read_draft(requester, audit::Action::RecordView, target.record_resource(key), &fields);
        let entry = self.read_audit_entry(requester, target, draft);
        self.audit_and_sync(tenant_id, entry.command_draft()).await?;
        let reader = self.reader(tenant_id)?;
        let stored = versions::read_page(&reader, target, key, until_hlc, limit);
        let vector = reader.vector();
        drop(reader);
        let (stored, next) = stored.map_err(|error| internal_problem("versions cannot be read", &error))?;
        reading.require_schema(&stored).await?;
        let next = next.map(|last| last.bits().to_string());
        // An unfinished erasure hides the versions that began before it was requested, or have a value from before.
        let erased_until = self.node.control().erased_until(self.node.region.id, tenant_id, target.table.id, key);
        let is_erased = |version: &RecordVersion| versions::is_erased(target, key, erased_until, version);
        let versions = stored.iter().filter(|version| !is_erased(version)).map(|(start_hlc, record)| VersionView {
            began_ms: start_hlc.wall_ms(),
            record: to_record_view(target, &fields, options.values, key, record),
        });
        let mut versions: Vec<VersionView> = versions.collect();
        let released = self.node.export_table(requester, target, &fields, &mut versions).await;
        self.node.audit_release(target, entry.follow_up_draft(), released).await?;
        Ok(ReadResponse { value: VersionPage { versions, next }, token: self.sign_token(tenant_id, vector)? })
    }
}

enum CountPlan {
    /// A range of an index, or `None` for the records themselves.
    Range(Option<IndexRange>),
    Search(RecordSearch),
}

/// Returns the records to count, and the field mask that they must pass.
fn plan_count(
    target: &AuthorizedTable,
    index_states: io::Result<Vec<IndexState>>,
    query: &ResolvedQuery,
) -> ApiResult<(CountPlan, Option<BTreeSet<FieldId>>)> {
    let index_states = index_states.map_err(|error| internal_problem("the indexes cannot be read", &error))?;
    let fields = visible_ids(target);
    if query.filter == Filter::EVERYTHING {
        // A single-valued index has each record once, and is smaller than the table. It cannot apply a field mask.
        let is_complete = |state: &&IndexState| state.phase == IndexPhase::Ready && !state.index.is_multi_valued();
        let complete_index = index_states.iter().find(is_complete).filter(|_| fields.is_none());
        let range = complete_index.map(|state| IndexRange { index: state.index.id, ..IndexRange::default() });
        return Ok((CountPlan::Range(range), fields));
    }
    // A filter that needs a value excludes hidden records by itself, and the count may then read only the index.
    let fields = fields.filter(|_| query.filter.uses_key() || query.filter.matches("", &Record::default()));
    let selector = IndexSelector { target, index_states: &index_states, query };
    if let Some(range) = selector.range_for_count()? {
        return Ok((CountPlan::Range(Some(range)), fields));
    }
    let plan = selector.plans().into_iter().next().ok_or_else(|| selector.no_plan_error(true))?;
    Ok((CountPlan::Search(selector.build_search(plan, None, 0)), fields))
}
