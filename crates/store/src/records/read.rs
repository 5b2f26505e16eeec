//! Reads of records at each consistency level, and of the durability of writes.
//!
//! A read is repeated if its [`TableRead`] became outdated meanwhile.

use super::{Records, etag};
use crate::replication::home::{self, forward_error_to_problem};
use crate::types::{
    ChangeList, DuplicateList, DurabilityView, FeedOptions, Level, ReadOptions, ReadResponse, RecordCount,
    RecordListOptions, ValueForm, VersionPage,
};
use api::ApiResult;
use api::problem::Problem;
use api::types::{PageBounds, RecordAt, RecordView, Requester};
use machine::command::{Command, Outcome, ReadCommand, ReadResult, RecordSelection, TransactionRefusal};
use machine::draft::AuditDraft;
use machine::reads::page::READ_TOO_LARGE;
use model::codec::{CodecError, decode, encode};
use model::{Field, FieldId, Record, RegionId, Value, VersionVector};
use replica::auth::authorize::AuthorizedTable;
use replica::problems::{RETRY_AFTER, internal_problem, submit_problem};
use replica::raft::batch::SubmitError;
use replica::release::mask::mask_record;
use replica::release::table_read::TableRead;
use replica::telemetry::trace;
use replica::wait::wait_for_index;
use replication::evolve::unconvertible_fields;
use std::borrow::Cow;
use tracing::Instrument as _;

/// The audit entry of a read, before its records are known.
#[derive(Clone)]
pub(super) struct ReadAuditEntry {
    draft: AuditDraft,
    /// Whether a budget or a recipient can still refuse the records once they are read.
    is_guarded: bool,
}

impl ReadAuditEntry {
    /// Returns the draft for a read that goes through the Raft log. At that point, it is not yet known whether the
    /// records will be released.
    pub(super) fn command_draft(&self) -> AuditDraft {
        let action = if self.is_guarded { audit::Action::RecordCheck } else { self.draft.action.clone() };
        AuditDraft { action, ..self.draft.clone() }
    }

    /// Returns the draft that must still be written after [`Self::command_draft`], if any.
    pub(super) fn follow_up_draft(&self) -> Option<AuditDraft> {
        self.is_guarded.then(|| self.draft.clone())
    }
}

/// Records, with the entry for [`replica::Node::audit_release`] unless a command in the log has written it.
pub(super) type FetchedRecords = (ReadResult, Option<AuditDraft>);

impl Records {
    /// Reads one record, or returns [`Problem::NotFound`]. The read is journaled for the audit log before this returns.
    pub async fn get_record(
        &self,
        requester: &Requester,
        location: &RecordAt,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<RecordView>> {
        let span =
            trace::child_of_request(tracing::debug_span!("read", node = %self.node.local.name), requester.caller.trace);
        let handler = async {
            let mut reading = TableRead::start(&self.node, requester, &location.tenant, &location.table).await?;
            if options.is_for_subject {
                reading.include_restricted();
            }
            loop {
                self.reject_if_restricted(requester, &reading.target, &location.key).await?;
                let response = match options.at_ms {
                    Some(at_ms) => Box::pin(self.read_record_at(&reading, &location.key, at_ms, options)).await,
                    None => self.read_one(&reading, &location.key, options).await,
                };
                if reading.is_current().await? {
                    return response;
                }
            }
        };
        handler.instrument(span).await
    }

    pub async fn get_count(
        &self,
        requester: &Requester,
        tenant: &str,
        table: &str,
        range: &RecordListOptions,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<RecordCount>> {
        let mut reading = TableRead::start(&self.node, requester, tenant, table).await?;
        loop {
            let response = self.count_records(&reading, range, options).await;
            self.node.require_fields(&reading.target, false).await?;
            if reading.is_current().await? {
                return response;
            }
        }
    }

    /// Lists the versions of a record, newest first. `page.after` is the `next` of the previous page.
    pub async fn list_versions(
        &self,
        requester: &Requester,
        location: &RecordAt,
        page: &PageBounds,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<VersionPage>> {
        let mut reading = TableRead::start(&self.node, requester, &location.tenant, &location.table).await?;
        loop {
            self.reject_if_restricted(requester, &reading.target, &location.key).await?;
            let response = self.read_version_page(&reading, &location.key, page, options).await;
            if reading.is_current().await? {
                return response;
            }
        }
    }

    /// Lists records that have the same values in these fields. `page.after` is the `next` of the previous page.
    pub async fn get_duplicates(
        &self,
        requester: &Requester,
        tenant: &str,
        table: &str,
        fields: &[String],
        page: &PageBounds,
    ) -> ApiResult<DuplicateList> {
        let mut reading = TableRead::start(&self.node, requester, tenant, table).await?;
        loop {
            let response = self.list_duplicates(&reading, fields, page).await;
            self.node.require_fields(&reading.target, false).await?;
            if reading.is_current().await? {
                return response;
            }
        }
    }

    /// Returns the changes of a table after the consistency token `options.token`. Without a token it returns no
    /// changes, only the current position.
    pub async fn get_changes(
        &self,
        requester: &Requester,
        tenant: &str,
        table: &str,
        follow: &FeedOptions,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<ChangeList>> {
        self.poll_changes(TableRead::start(&self.node, requester, tenant, table).await?, follow, options).await
    }

    /// Returns which other regions have made the writes of a consistency token (from `Holdfast-Session`) durable.
    pub async fn get_durability(&self, requester: &Requester, tenant: &str, token: &str) -> ApiResult<DurabilityView> {
        let tenant = self.node.authorize_tenant(requester, tenant).await?;
        let seen = self.parse_token(tenant.id, token)?;
        let progress = self.node.tenant_group(tenant.id).machine.region_progress();
        let partition = self.node.tenant_partition(tenant.id);
        let (durable, pending) = self.node.other_regions(&tenant).into_iter().partition::<Vec<_>, _>(|region| {
            let vector = progress.get(region).and_then(|partitions| partitions.get(&partition));
            vector.is_some_and(|vector| vector.covers(&seen))
        });
        let names =
            |regions: Vec<model::RegionId>| regions.into_iter().map(|region| self.node.region_name(region)).collect();
        Ok(DurabilityView { durable_in: names(durable), pending_in: names(pending) })
    }

    /// Refuses a request that names a restricted record, which would otherwise look as if it were missing.
    pub(super) async fn reject_if_restricted(
        &self,
        requester: &Requester,
        target: &AuthorizedTable,
        key: &str,
    ) -> ApiResult<()> {
        if !target.restricted.contains(key) {
            return Ok(());
        }
        let problem = Problem::NotInstructed { detail: "a data subject has had this record restricted".into() };
        Err(Box::pin(self.node.deny(requester, target.record_resource(key), "restricted", problem)).await)
    }

    pub(super) fn read_draft(
        &self,
        requester: &Requester,
        action: audit::Action,
        resource: String,
        requested: &[Field],
    ) -> AuditDraft {
        let fields = requested.iter().map(|field| field.name.clone()).collect();
        AuditDraft { resource: Some(resource), fields, ..self.node.caller_draft(requester, action) }
    }

    pub(super) fn read_audit_entry(
        &self,
        requester: &Requester,
        target: &AuthorizedTable,
        draft: AuditDraft,
    ) -> ReadAuditEntry {
        ReadAuditEntry {
            draft,
            is_guarded: self.node.has_budgets(target.tenant.id) || self.node.recipient(requester).is_some(),
        }
    }

    async fn read_one(
        &self,
        reading: &TableRead<'_>,
        key: &str,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<RecordView>> {
        let TableRead { requester, target, .. } = reading;
        let requested = requested_fields(target, options)?;
        let draft = self.read_draft(requester, audit::Action::RecordView, target.record_resource(key), &requested);
        let audit_entry = self.read_audit_entry(requester, target, draft);
        // A data subject gets all of their own records.
        let is_guarded =
            audit_entry.is_guarded && (!options.is_for_subject || self.node.recipient(requester).is_some());
        let (result, draft) =
            self.read_at_level(target, RecordSelection::Key(key.to_owned()), options, audit_entry).await?;
        reading.require_schema(&result.records).await?;
        let mut view = result
            .records
            .iter()
            .find_map(|(key, record)| to_record_view(target, &requested, options.values, key, record));
        let released = match view.as_mut().filter(|_| is_guarded) {
            Some(view) => self.node.export_records(requester, target, &requested, std::slice::from_mut(view)).await,
            None => Ok(()),
        };
        self.node.audit_release(target, draft, released).await?;
        Ok(ReadResponse {
            value: view.ok_or(Problem::not_found("record"))?,
            token: self.sign_token(target.tenant.id, result.vector)?,
        })
    }

    /// Reads at the requested consistency level. Rare paths are boxed to keep the future small.
    pub(super) async fn read_at_level(
        &self,
        target: &AuthorizedTable,
        select: RecordSelection,
        options: &ReadOptions,
        audit_entry: ReadAuditEntry,
    ) -> ApiResult<FetchedRecords> {
        let tenant = target.tenant.id;
        let table = target.table.id;
        let command = || ReadCommand { tenant, table, select: select.clone(), draft: audit_entry.command_draft() };
        let with_follow_up_draft = |result: ReadResult| {
            let draft = audit_entry.follow_up_draft().map(|draft| with_results(draft, target, &select, &result));
            (result, draft)
        };
        let home = home::home_region(&self.node, &target.tenant);
        if options.level == Level::Home && home != self.node.region.id {
            let seen = options.token.as_deref().map(|token| self.parse_token(tenant, token)).transpose()?;
            return Box::pin(self.read_remote(home, command(), seen.unwrap_or_default()))
                .await
                .map(with_follow_up_draft);
        }
        self.catch_up(tenant, options.token.as_deref()).await?;
        let data = self.node.tenant_group(tenant);
        let may_lose_home = options.level == Level::Home;
        // These levels wait until this node has applied the leader's read index. Without one, the read is a command.
        if matches!(options.level, Level::Linearizable | Level::Home) {
            match data.group.read_index().await {
                Some(index) => wait_for_index(data, index).await?,
                None => {
                    if let Some(result) = Box::pin(self.read_through_log(command())).await? {
                        if may_lose_home {
                            Box::pin(home::confirm_home(&self.node, &target.tenant)).await.map_err(submit_problem)?;
                        }
                        return Ok(with_follow_up_draft(result));
                    }
                }
            }
        }
        let result = data.machine.read_local(tenant, table, &select);
        // The region may have handed the tenant over, or begun to erase it, while the read waited.
        self.node.check_residency(&target.tenant)?;
        if may_lose_home && !home::is_still_home(&self.node, &target.tenant) {
            return Err(submit_problem(SubmitError::Moved));
        }
        let result = result.map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => Problem::conflict("the required index has just been dropped"),
            READ_TOO_LARGE => unsortable_error(),
            machine::partitions::MOVED => submit_problem(replica::raft::batch::SubmitError::Moved),
            _ => internal_problem("a local read failed", &error),
        })?;
        let draft = with_results(audit_entry.draft, target, &select, &result);
        Ok((result, Some(draft)))
    }

    async fn read_remote(&self, region: RegionId, read: ReadCommand, seen: VersionVector) -> ApiResult<ReadResult> {
        match home::forward(&self.node, region, Command::Read(read), seen).await {
            Ok((_, Outcome::Records(result))) => Ok(result),
            Ok((_, Outcome::Refused(TransactionRefusal::TooLarge))) => Err(unsortable_error()),
            Ok((_, Outcome::Refused(_))) => Err(Problem::conflict("the index is not ready in the other region")),
            Ok((_, Outcome::ReadLimitReached)) => Err(Problem::TooManyRequests { retry_after: RETRY_AFTER }),
            Ok((_, other)) => {
                Err(internal_problem("a read in another region had an unexpected result", &format!("{other:?}")))
            }
            Err(error) => Err(forward_error_to_problem(error, &self.node.region_name(region))),
        }
    }

    /// Reads through the log. Returns `None` if the result was too large for the entry (`ReadLimitReached`) or for the link to
    /// the leader (empty). This node has then applied the entry, and its local state is recent enough to read.
    async fn read_through_log(&self, read: ReadCommand) -> ApiResult<Option<ReadResult>> {
        let data = self.node.tenant_group(read.tenant);
        let tenant = read.tenant;
        let command = encode(&Command::Read(read));
        let committed = data.proposer.propose(tenant, command.into()).await.map_err(submit_problem)?;
        match decode(&committed.result) {
            Ok(Outcome::Records(result)) => Ok(Some(result)),
            Ok(Outcome::Refused(TransactionRefusal::TooLarge)) => Err(unsortable_error()),
            Ok(Outcome::Refused(_)) => Err(Problem::conflict("the required index has just been dropped")),
            Ok(Outcome::Moved) => Err(submit_problem(SubmitError::Moved)),
            Ok(Outcome::ReadLimitReached) | Err(CodecError::Empty) => {
                wait_for_index(data, committed.index).await.map(|()| None)
            }
            other => Err(internal_problem("a read had an unexpected result", &format!("{other:?}"))),
        }
    }
}

/// Returns the error for [`READ_TOO_LARGE`]. Sorts and lookups replace it with their own.
pub(super) fn unsortable_error() -> Problem {
    let message = "too many records are equal in the index for this list to sort them. If it has fields that the \
                   session may not see, add an index on just the fields of the filter and the order; if texts of the \
                   order share their first 256 bytes, use SQL";
    Problem::invalid("filter", message)
}

/// Returns the records that a reader gets as the audit log lists them: `KEY@VERSION`.
pub(super) fn audit_labels(target: &AuthorizedTable, records: &[(String, Record)]) -> Vec<String> {
    let unrestricted = records.iter().filter(|(key, _)| !target.restricted.contains(key));
    unrestricted.map(|(key, record)| format!("{key}@{}", record.version().hlc)).collect()
}

/// Adds the records that a read saw to its audit draft.
fn with_results(
    mut draft: AuditDraft,
    target: &AuthorizedTable,
    select: &RecordSelection,
    result: &ReadResult,
) -> AuditDraft {
    let mut labels = audit_labels(target, &result.records);
    if let RecordSelection::Key(key) = select {
        draft.refused = labels.is_empty().then(|| "not found".to_owned());
        if target.details.as_ref().is_some_and(|details| details.combines_reads) {
            // Reads that differ only in their list of records share an audit entry, so everything else is made equal.
            labels.resize_with(1, || format!("{key}@none"));
            draft.action = audit::Action::RecordQuery;
            draft.resource = Some(target.record_resource("*"));
            draft.request_id = None;
        }
    }
    AuditDraft { values: Some((None, serde_json::to_string(&labels).ok())), ..draft }
}

/// Returns the requested fields, or all that the session may see.
pub(super) fn requested_fields<'a>(target: &'a AuthorizedTable, options: &ReadOptions) -> ApiResult<Cow<'a, [Field]>> {
    let Some(names) = &options.fields else { return Ok(Cow::Borrowed(&target.table.fields)) };
    let field = |name: &String| {
        target.table.field(name).cloned().ok_or_else(|| Problem::invalid("fields", format!("no field '{name}'")))
    };
    names.iter().map(field).collect()
}

/// Converts a record to the view of the session, or returns `None` if the session may see nothing of it.
pub(super) fn to_record_view(
    target: &AuthorizedTable,
    requested: &[Field],
    values: ValueForm,
    key: &str,
    record: &Record,
) -> Option<RecordView> {
    let visible = mask_record(target, key, record);
    if !visible.exists() {
        return None;
    }
    let name = |id: FieldId| requested.iter().find(|field| field.id == id).map(|field| &field.name);
    let fields = visible
        .visible_fields()
        .filter_map(|(id, state)| Some((name(id)?, state.value())))
        .filter(|(_, value)| !value.is_absent())
        .map(|(name, value)| match value {
            // A text is the same in both forms, and may be long.
            Value::Text(text) => (name.clone(), text.into()),
            other => (name.clone(), values.encode(&other)),
        })
        .collect();
    let version = visible.version();
    let unconverted =
        unconvertible_fields(record, &visible, target.field_histories()).filter_map(name).cloned().collect();
    let etag = etag::from_stamp(version);
    let updated_ms = version.hlc.wall_ms();
    Some(RecordView { key: key.to_owned(), etag, updated_ms, fields, unconverted })
}
