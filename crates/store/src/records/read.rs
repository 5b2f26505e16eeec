//! Reads of records at each consistency level, and of the durability of writes.
//!
//! A read is repeated if its [`TableRead`] became outdated meanwhile.

use super::{Records, etag};
use crate::replication::home::{self, remote_problem};
use crate::types::{
    ChangeList, DuplicateList, DurabilityView, Follow, KeyRange, Level, Read, ReadOptions, RecordCount, ValueForm,
    VersionPage,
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
pub(super) struct ReadEntry {
    draft: AuditDraft,
    /// Whether a budget or a recipient can still refuse the records once they are read.
    is_guarded: bool,
}

impl ReadEntry {
    /// Returns the draft for a read that goes through the Raft log. At that point, it is not yet known whether the
    /// records will be released.
    pub(super) fn for_command(&self) -> AuditDraft {
        let action = if self.is_guarded { audit::Action::RecordCheck } else { self.draft.action.clone() };
        AuditDraft { action, ..self.draft.clone() }
    }

    /// Returns the draft that must still be written after [`Self::command_draft`], if any.
    pub(super) fn after_command(&self) -> Option<AuditDraft> {
        self.is_guarded.then(|| self.draft.clone())
    }
}

/// Records, with the entry for [`replica::Node::audit_release`] unless a command in the log has written it.
pub(super) type Fetched = (ReadResult, Option<AuditDraft>);

impl Records {
    /// Reads one record, or returns [`Problem::NotFound`]. The read is journaled for the audit log before this returns.
    pub async fn get_record(
        &self,
        who: &Requester,
        at: &RecordAt,
        options: &ReadOptions,
    ) -> ApiResult<Read<RecordView>> {
        let span =
            trace::child_of_request(tracing::debug_span!("read", node = %self.node.local.name), who.caller.trace);
        let work = async {
            let mut reading = TableRead::start(&self.node, who, &at.tenant, &at.table).await?;
            if options.is_for_subject {
                reading.include_restricted();
            }
            loop {
                self.refuse_restricted(who, &reading.target, &at.key).await?;
                let response = match options.at_ms {
                    Some(at_ms) => Box::pin(self.record_at(&reading, &at.key, at_ms, options)).await,
                    None => self.read_one(&reading, &at.key, options).await,
                };
                if reading.is_current().await? {
                    return response;
                }
            }
        };
        work.instrument(span).await
    }

    pub async fn count(
        &self,
        who: &Requester,
        tenant: &str,
        table: &str,
        range: &KeyRange,
        options: &ReadOptions,
    ) -> ApiResult<Read<RecordCount>> {
        let mut reading = TableRead::start(&self.node, who, tenant, table).await?;
        loop {
            let response = self.count_records(&reading, range, options).await;
            self.node.require_fields(&reading.target, false).await?;
            if reading.is_current().await? {
                return response;
            }
        }
    }

    /// Lists the versions of a record, newest first. `page.after` is the `next` of the previous page.
    pub async fn versions(
        &self,
        who: &Requester,
        at: &RecordAt,
        page: &PageBounds,
        options: &ReadOptions,
    ) -> ApiResult<Read<VersionPage>> {
        let mut reading = TableRead::start(&self.node, who, &at.tenant, &at.table).await?;
        loop {
            self.refuse_restricted(who, &reading.target, &at.key).await?;
            let response = self.record_versions(&reading, &at.key, page, options).await;
            if reading.is_current().await? {
                return response;
            }
        }
    }

    /// Lists records that have the same values in these fields. `page.after` is the `next` of the previous page.
    pub async fn duplicates(
        &self,
        who: &Requester,
        tenant: &str,
        table: &str,
        fields: &[String],
        page: &PageBounds,
    ) -> ApiResult<DuplicateList> {
        let mut reading = TableRead::start(&self.node, who, tenant, table).await?;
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
    pub async fn changes(
        &self,
        who: &Requester,
        tenant: &str,
        table: &str,
        follow: &Follow,
        options: &ReadOptions,
    ) -> ApiResult<Read<ChangeList>> {
        self.follow(TableRead::start(&self.node, who, tenant, table).await?, follow, options).await
    }

    /// Returns which other regions have made the writes of a consistency token (from `Holdfast-Session`) durable.
    pub async fn durability(&self, who: &Requester, tenant: &str, token: &str) -> ApiResult<DurabilityView> {
        let tenant = self.node.authorize_tenant(who, tenant).await?;
        let seen = self.seen_by(tenant.id, token)?;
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
    pub(super) async fn refuse_restricted(
        &self,
        who: &Requester,
        target: &AuthorizedTable,
        key: &str,
    ) -> ApiResult<()> {
        if !target.restricted.contains(key) {
            return Ok(());
        }
        let problem = Problem::NotInstructed { detail: "a data subject has had this record restricted".into() };
        Err(Box::pin(self.node.deny(who, target.record_resource(key), "restricted", problem)).await)
    }

    pub(super) fn read_draft(
        &self,
        who: &Requester,
        action: audit::Action,
        resource: String,
        wanted: &[Field],
    ) -> AuditDraft {
        let fields = wanted.iter().map(|field| field.name.clone()).collect();
        AuditDraft { resource: Some(resource), fields, ..self.node.caller_draft(who, action) }
    }

    pub(super) fn read_entry(&self, who: &Requester, target: &AuthorizedTable, draft: AuditDraft) -> ReadEntry {
        ReadEntry { draft, is_guarded: self.node.has_budgets(target.tenant.id) || self.node.recipient(who).is_some() }
    }

    async fn read_one(&self, reading: &TableRead<'_>, key: &str, options: &ReadOptions) -> ApiResult<Read<RecordView>> {
        let TableRead { requester: who, target, .. } = reading;
        let wanted = requested_fields(target, options)?;
        let draft = self.read_draft(who, audit::Action::RecordView, target.record_resource(key), &wanted);
        let entry = self.read_entry(who, target, draft);
        // A data subject gets all of their own records.
        let is_guarded = entry.is_guarded && (!options.is_for_subject || self.node.recipient(who).is_some());
        let (found, draft) = self.read_at_level(target, RecordSelection::Key(key.to_owned()), options, entry).await?;
        reading.require_schema(&found.records).await?;
        let mut view =
            found.records.iter().find_map(|(key, record)| view(target, &wanted, options.values, key, record));
        let released = match view.as_mut().filter(|_| is_guarded) {
            Some(view) => self.node.export_records(who, target, &wanted, std::slice::from_mut(view)).await,
            None => Ok(()),
        };
        self.node.audit_release(target, draft, released).await?;
        Ok(Read { value: view.ok_or(Problem::not_found("record"))?, token: self.sign(target.tenant.id, found.vector)? })
    }

    /// Reads at the requested consistency level. Rare paths are boxed to keep the future small.
    pub(super) async fn read_at_level(
        &self,
        target: &AuthorizedTable,
        select: RecordSelection,
        options: &ReadOptions,
        entry: ReadEntry,
    ) -> ApiResult<Fetched> {
        let tenant = target.tenant.id;
        let table = target.table.id;
        let command = || ReadCommand { tenant, table, select: select.clone(), draft: entry.for_command() };
        let logged = |found: ReadResult| {
            let draft = entry.after_command().map(|draft| with_results(draft, target, &select, &found));
            (found, draft)
        };
        let home = home::of(&self.node, &target.tenant);
        if options.level == Level::Home && home != self.node.region.id {
            let seen = options.token.as_deref().map(|token| self.seen_by(tenant, token)).transpose()?;
            return Box::pin(self.read_remote(home, command(), seen.unwrap_or_default())).await.map(logged);
        }
        self.catch_up(tenant, options.token.as_deref()).await?;
        let data = self.node.tenant_group(tenant);
        let may_lose_home = options.level == Level::Home;
        // These levels wait until this node has applied the leader's read index. Without one, the read is a command.
        if matches!(options.level, Level::Linearizable | Level::Home) {
            match data.group.read_index().await {
                Some(index) => wait_for_index(data, index).await?,
                None => {
                    if let Some(found) = Box::pin(self.read_through_log(command())).await? {
                        if may_lose_home {
                            Box::pin(home::confirm_home(&self.node, &target.tenant)).await.map_err(submit_problem)?;
                        }
                        return Ok(logged(found));
                    }
                }
            }
        }
        let found = data.machine.read_local(tenant, table, &select);
        // The region may have handed the tenant over, or begun to erase it, while the read waited.
        self.node.check_residency(&target.tenant)?;
        if may_lose_home && !home::is_still_home(&self.node, &target.tenant) {
            return Err(submit_problem(SubmitError::Moved));
        }
        let found = found.map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => Problem::conflict("the required index has just been dropped"),
            READ_TOO_LARGE => unsortable(),
            machine::partitions::MOVED => submit_problem(replica::raft::batch::SubmitError::Moved),
            _ => internal_problem("a local read failed", &error),
        })?;
        let draft = with_results(entry.draft, target, &select, &found);
        Ok((found, Some(draft)))
    }

    async fn read_remote(&self, region: RegionId, read: ReadCommand, seen: VersionVector) -> ApiResult<ReadResult> {
        match home::forward(&self.node, region, Command::Read(read), seen).await {
            Ok((_, Outcome::Records(found))) => Ok(found),
            Ok((_, Outcome::Refused(TransactionRefusal::TooLarge))) => Err(unsortable()),
            Ok((_, Outcome::Refused(_))) => Err(Problem::conflict("the index is not ready in the other region")),
            Ok((_, Outcome::ReadLimitReached)) => Err(Problem::TooManyRequests { retry_after: RETRY_AFTER }),
            Ok((_, other)) => {
                Err(internal_problem("a read in another region had an unexpected result", &format!("{other:?}")))
            }
            Err(error) => Err(remote_problem(error, &self.node.region_name(region))),
        }
    }

    /// Reads through the log. Returns `None` if the result was too large for the entry (`ReadLimitReached`) or for the link to
    /// the leader (empty). This node has then applied the entry, and its local state is recent enough to read.
    async fn read_through_log(&self, read: ReadCommand) -> ApiResult<Option<ReadResult>> {
        let data = self.node.tenant_group(read.tenant);
        let tenant = read.tenant;
        let command = encode(&Command::Read(read));
        let done = data.proposer.propose(tenant, command.into()).await.map_err(submit_problem)?;
        match decode(&done.result) {
            Ok(Outcome::Records(found)) => Ok(Some(found)),
            Ok(Outcome::Refused(TransactionRefusal::TooLarge)) => Err(unsortable()),
            Ok(Outcome::Refused(_)) => Err(Problem::conflict("the required index has just been dropped")),
            Ok(Outcome::Moved) => Err(submit_problem(SubmitError::Moved)),
            Ok(Outcome::ReadLimitReached) | Err(CodecError::Empty) => {
                wait_for_index(data, done.index).await.map(|()| None)
            }
            other => Err(internal_problem("a read had an unexpected result", &format!("{other:?}"))),
        }
    }
}

/// Returns the error for [`READ_TOO_LARGE`]. Sorts and lookups replace it with their own.
pub(super) fn unsortable() -> Problem {
    let message = "too many records are equal in the index for this list to sort them. If it has fields that the \
                   session may not see, add an index on just the fields of the filter and the order; if texts of the \
                   order share their first 256 bytes, use SQL";
    Problem::invalid("filter", message)
}

/// Returns the records that a reader gets as the audit log lists them: `KEY@VERSION`.
pub(super) fn audited(target: &AuthorizedTable, records: &[(String, Record)]) -> Vec<String> {
    let shown = records.iter().filter(|(key, _)| !target.restricted.contains(key));
    shown.map(|(key, record)| format!("{key}@{}", record.version().hlc)).collect()
}

/// Adds the records that a read saw to its audit draft.
fn with_results(
    mut draft: AuditDraft,
    target: &AuthorizedTable,
    select: &RecordSelection,
    found: &ReadResult,
) -> AuditDraft {
    let mut seen = audited(target, &found.records);
    if let RecordSelection::Key(key) = select {
        draft.refused = seen.is_empty().then(|| "not found".to_owned());
        if target.details.as_ref().is_some_and(|details| details.combines_reads) {
            // Reads that differ only in their list of records share an audit entry, so everything else is made equal.
            seen.resize_with(1, || format!("{key}@none"));
            draft.action = audit::Action::RecordQuery;
            draft.resource = Some(target.record_resource("*"));
            draft.request_id = None;
        }
    }
    AuditDraft { values: Some((None, serde_json::to_string(&seen).ok())), ..draft }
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
pub(super) fn view(
    target: &AuthorizedTable,
    wanted: &[Field],
    values: ValueForm,
    key: &str,
    record: &Record,
) -> Option<RecordView> {
    let known = mask_record(target, key, record);
    if !known.exists() {
        return None;
    }
    let name = |id: FieldId| wanted.iter().find(|field| field.id == id).map(|field| &field.name);
    let fields = known
        .visible_fields()
        .filter_map(|(id, state)| Some((name(id)?, state.value())))
        .filter(|(_, value)| !value.is_absent())
        .map(|(name, value)| match value {
            // A text is the same in both forms, and may be long.
            Value::Text(text) => (name.clone(), text.into()),
            other => (name.clone(), values.write(&other)),
        })
        .collect();
    let version = known.version();
    let unconverted = unconvertible_fields(record, &known, target.evolved_fields()).filter_map(name).cloned().collect();
    let etag = etag::of(version);
    let updated_ms = version.hlc.wall_ms();
    Some(RecordView { key: key.to_owned(), etag, updated_ms, fields, unconverted })
}
