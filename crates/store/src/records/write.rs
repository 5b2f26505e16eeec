//! Writes of records, single or in transactions.
//!
//! A handler converts the request and commits it. If the state machine knows a newer schema than this node, the handler
//! waits for that schema and starts again. A request that cannot be converted may be a retry from before a change of
//! the table, so `replay_or_fail` looks for its stored result. *Strong* tables are written in the tenant's home region.

use super::change::{ConvertedChange, RecordReference};
use super::comparison::{self, TransactionMode};
use super::read::to_record_view;
use super::replay::idempotency_key;
use super::{Records, etag};
use crate::defects;
use crate::replication::home::{self, ForwardError, forward_error_to_problem};
use crate::types::{
    Durable, HIDDEN_FIELD_REQUIRED, OperationResult, RecordChange, TransactionOperation, TransactionResponse,
    ValueForm, WriteResponse,
};
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::{Precondition, RecordAt, Requester, WriteOptions};
use identity::Action;
use machine::command::{
    Command, ConstraintsByTable, Deferral, DiffCommand, FieldDiff, OperationChange, Outcome, RecordOperation,
    RecordTransaction, TransactionRefusal, WriteCommand, WriteCondition, WriteResult as CommittedWrite,
};
use machine::compat::since;
use machine::control::table::column_names;
use machine::draft::AuditDraft;
use machine::records::generated;
use model::{FieldId, Record, RegionId, Tenant, limit};
use replica::control::UPGRADE_REQUIRED;
use replica::problems::{RETRY_AFTER, internal_problem, submit_problem};
use replica::release::ReleaseGate;
use replica::telemetry::trace;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tracing::Instrument as _;

/// The time that a node has to learn of a constraint that its region enforces already.
const SCHEMA_TIMEOUT: Duration = Duration::from_secs(2);
/// The time to wait until a write in the home region has replicated to this one, so that local reads see it.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The additional data that a caller wants with the result of a transaction.
enum ResultDetail {
    None,
    /// The resulting records. The audit draft records that they were read.
    Records(Box<AuditDraft>),
    /// The differences. See [`DiffCommand::dry_run`] for the drafts.
    Differences(Option<Vec<AuditDraft>>),
}

/// A durable transaction, with the records or the differences of its [`ResultDetail`].
type CommitResult = (CommittedWrite, Vec<Option<Record>>, Vec<Vec<FieldDiff>>);

impl Records {
    /// Changes one record. See [`Precondition`] for how each precondition applies to each [`RecordChange`].
    pub async fn write_record(
        &self,
        requester: &Requester,
        location: &RecordAt,
        change: RecordChange,
        precondition: Precondition,
        options: &WriteOptions,
    ) -> ApiResult<WriteResponse> {
        let span = trace::child_of_request(
            tracing::debug_span!("write", node = %self.node.local.name),
            requester.caller.trace,
        );
        let handler = async {
            let gate = options.returns_record.then(|| ReleaseGate::open(&self.node, requester));
            let (target, readable, (written, records, _)) = loop {
                let control_version = self.node.control().version;
                let target = self
                    .node
                    .authorize_table(requester, required_action(&change), &location.tenant, &location.table)
                    .await?;
                let mut operations = Vec::with_capacity(1);
                // "Exists, with none of these tags" takes two operations: a check of existence, then the change.
                if matches!(precondition.split().0, Precondition::ExistsOtherwise(_)) {
                    let mut exists = self
                        .convert_request(requester, &target, &location.key, None, &Precondition::Exists, "")
                        .await?;
                    // As in every write, a record exists whichever fields it has.
                    exists.operation.visible_fields = None;
                    operations.push(exists);
                }
                match self.convert_request(requester, &target, &location.key, Some(&change), &precondition, "").await {
                    Ok(operation) => operations.push(operation),
                    Err(problem) => {
                        let count = operations.len() + 1;
                        let written =
                            Box::pin(self.replay_or_fail(problem, requester, target.tenant.id, options, count)).await?;
                        break (target, None, (written, Vec::new(), Vec::new()));
                    }
                }
                let readable = match options.returns_record {
                    true => Some(
                        self.node
                            .authorize_table(requester, Action::RecordRead, &location.tenant, &location.table)
                            .await?,
                    ),
                    false => None,
                };
                let detail = readable.as_ref().map_or(ResultDetail::None, |readable| {
                    let resource = readable.record_resource(&location.key);
                    let fields = &readable.table.fields;
                    ResultDetail::Records(Box::new(self.read_draft(
                        requester,
                        audit::Action::RecordView,
                        resource,
                        fields,
                    )))
                });
                match self.commit(requester, &target.tenant, operations, options, detail).await? {
                    Some(committed) => break (target, readable, committed),
                    None => self.wait_for_newer_control(control_version).await?,
                }
            };
            let (existed, version) = written.operations.last().copied().unwrap_or((false, None));
            let key = matches!(change, RecordChange::Insert(_)).then(|| generated::key(written.stamp, 0));
            let record =
                records.last().and_then(Option::as_ref).zip(readable.as_ref()).and_then(|(record, readable)| {
                    to_record_view(
                        readable,
                        &readable.table.fields,
                        ValueForm::Number,
                        key.as_ref().unwrap_or(&location.key),
                        record,
                    )
                });
            let record = self.node.export_written(requester, readable.as_ref(), record).await;
            let durable = self.wait_durable(&target.tenant, written.stamp, options.durability).await;
            // The write has succeeded, so a session that has lost its rights meanwhile only gets no record.
            let record = match &gate {
                Some(gate) if gate.confirm().await.is_ok() => record,
                _ => None,
            };
            Ok(WriteResponse {
                durable,
                key,
                created: !existed && version.is_some(),
                etag: version.map(etag::from_stamp),
                token: self.sign_token(target.tenant.id, written.vector)?,
                replayed: written.replayed,
                record,
            })
        };
        handler.instrument(span).await
    }

    /// Changes several records of one tenant: all or nothing.
    pub async fn transact(
        &self,
        requester: &Requester,
        tenant: &str,
        requested: Vec<TransactionOperation>,
        options: &WriteOptions,
    ) -> ApiResult<TransactionResponse> {
        self.transact_with_mode(TransactionMode::Plain, requester, tenant, requested, options).await
    }

    pub(super) async fn transact_with_mode(
        &self,
        mode: TransactionMode,
        requester: &Requester,
        tenant: &str,
        requested: Vec<TransactionOperation>,
        options: &WriteOptions,
    ) -> ApiResult<TransactionResponse> {
        let span = trace::child_of_request(
            tracing::debug_span!("transact", node = %self.node.local.name),
            requester.caller.trace,
        );
        let handler = async {
            let gate = (mode != TransactionMode::Plain).then(|| ReleaseGate::open(&self.node, requester));
            let mut comparable = Vec::new();
            let (tenant_info, (written, _, differences)) = 'attempts: loop {
                let control_version = self.node.control().version;
                let tenant_info = self.node.authorize_tenant(requester, tenant).await?;
                if mode != TransactionMode::Plain && self.node.control().feature_version < since::WRITE_DIFFS {
                    return Err(Problem::conflict(UPGRADE_REQUIRED));
                }
                comparable.clear();
                let mut operations = Vec::with_capacity(requested.len());
                let mut touched = BTreeSet::new();
                for (index, request) in requested.iter().enumerate() {
                    let action = request.change.as_ref().map_or(Action::RecordRead, required_action);
                    let target = self.node.authorize_table(requester, action, tenant, &request.table).await?;
                    let path = format!("operations[{index}]");
                    if !is_insert(request) && !touched.insert((target.table.id, &request.key)) {
                        return Err(Problem::invalid(path, "this record already has an operation in the transaction"));
                    }
                    comparable.extend(
                        (mode != TransactionMode::Plain).then(|| self.comparable_fields(requester, &target, request)),
                    );
                    let change = request.change.as_ref();
                    let precondition = &request.precondition;
                    match self.convert_request(requester, &target, &request.key, change, precondition, &path).await {
                        Ok(mut operation) => {
                            if let Some(written_ms) = request.written_ms {
                                self.node
                                    .authorize(
                                        requester,
                                        Action::TableManage,
                                        tenant_info.id,
                                        &target.record_resource(&request.key),
                                    )
                                    .await?;
                                operation.set_written_ms(written_ms);
                            }
                            operations.push(operation);
                        }
                        Err(problem) => {
                            let is_restricted = matches!(problem, Problem::NotInstructed { .. })
                                && target.restricted.contains(&request.key);
                            let problem = problem.in_operation(is_restricted.then_some(index));
                            let count = requested.len();
                            let written =
                                Box::pin(self.replay_or_fail(problem, requester, tenant_info.id, options, count))
                                    .await?;
                            break 'attempts (tenant_info, (written, Vec::new(), Vec::new()));
                        }
                    }
                }
                let detail = match mode {
                    TransactionMode::Plain => ResultDetail::None,
                    TransactionMode::Compare => ResultDetail::Differences(None),
                    TransactionMode::DryRun => {
                        ResultDetail::Differences(Some(self.dry_run_drafts(requester, tenant, &requested)))
                    }
                };
                match self.commit(requester, &tenant_info, operations, options, detail).await? {
                    Some(committed) => break (tenant_info, committed),
                    None => self.wait_for_newer_control(control_version).await?,
                }
            };
            let is_check = mode == TransactionMode::DryRun || requested.iter().all(|request| request.change.is_none());
            let results = match mode {
                TransactionMode::DryRun => vec![OperationResult { etag: None, key: None }; requested.len()],
                TransactionMode::Plain | TransactionMode::Compare => operation_results(&requested, &written),
            };
            // A transaction of checks writes nothing, so that there is no durability to wait for.
            let durable = match is_check {
                true => Durable::AsAsked,
                false => self.wait_durable(&tenant_info, written.stamp, options.durability).await,
            };
            // The write has succeeded, so a session that has lost its rights meanwhile only gets no comparison.
            if let Some(gate) = &gate
                && gate.confirm().await.is_err()
            {
                comparable.clear();
            }
            let comparison = gate.map(|_| {
                let mut comparison = comparison::summarize(&requested, &written, &comparable, &differences);
                let control = self.node.control();
                let is_erased =
                    |index: &usize| comparison::recreates_erased_data(&control, &tenant_info, &requested[*index]);
                comparison.erased = comparison.created.iter().copied().filter(is_erased).collect();
                comparison
            });
            let token = self.sign_token(tenant_info.id, written.vector)?;
            Ok(TransactionResponse { durable, results, comparison, token, replayed: written.replayed })
        };
        handler.instrument(span).await
    }

    /// Commits a transaction. Returns `None` if it was built from an outdated schema or list of regions.
    async fn commit(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        mut changes: Vec<ConvertedChange>,
        options: &WriteOptions,
        detail: ResultDetail,
    ) -> ApiResult<Option<CommitResult>> {
        self.check_durability(tenant, options.durability)?;
        let home = home::home_region(&self.node, tenant);
        let machine = &self.node.tenant_group(tenant.id).machine;
        let is_strong = changes.iter().any(|change| change.is_strong) && !machine.has_defect(defects::HOME_IGNORED);
        let Ok(residence) = home::known_residence(&self.node, tenant, is_strong) else { return Ok(None) };
        let tables: ConstraintsByTable = changes
            .iter_mut()
            .map(|operation| (operation.operation.table, std::mem::take(&mut operation.table)))
            .collect();
        let (operations, references) = append_reference_checks(tenant, changes);
        let count = operations.len() - references.len();
        let is_dry_run = matches!(detail, ResultDetail::Differences(Some(_)));
        let is_write =
            !is_dry_run && operations.iter().any(|operation| !matches!(operation.change, OperationChange::Check));
        let transaction = RecordTransaction {
            tenant: tenant.id,
            schema_version: tenant.tables.iter().map(|table| table.version).max().unwrap_or(0),
            operations,
            idempotency: idempotency_key(&self.node, &requester.session, options),
            draft: self.node.caller_draft(
                requester,
                if is_dry_run { audit::Action::RecordCheck } else { audit::Action::OF_EACH_RECORD },
            ),
            trace: trace::current_trace(),
        };
        // With one region, no other can supply stock, so a shortage is final.
        let has_requested_stock = tenant.allowed_regions.len() == 1;
        // 1. Proposes the command here or in the home region.
        let base = WriteCommand { transaction, tables, home, has_requested_stock, read_audit: None, residence };
        let mut command = match detail {
            ResultDetail::None => Command::Write(base),
            ResultDetail::Records(view) => Command::Write(WriteCommand { read_audit: Some(*view), ..base }),
            ResultDetail::Differences(dry_run) => Command::Diff(DiffCommand { write: base, dry_run }),
        };
        let mut outcome = if is_strong && home != self.node.region.id {
            Box::pin(self.commit_remote(tenant, home, &command, options)).await?
        } else {
            self.catch_up_to_write(requester, tenant, options.token.as_deref()).await?;
            if let Some(guard) = self.rpo_guard(tenant).filter(|_| is_write) {
                Box::pin(self.admit_write(requester, tenant, guard)).await?;
            }
            let outcome = self.node.propose_for(tenant.id, self.node.tenant_group_id(tenant.id), &command).await;
            outcome.map_err(submit_problem)?
        };
        // 2. Retries a command that was deferred here, and fetches stock for it. The home region does so by itself.
        if matches!(outcome, Outcome::Deferred(_)) && (!is_strong || home == self.node.region.id) {
            outcome = match Box::pin(home::retry_deferred(&self.node, &mut command, outcome))
                .await
                .map_err(submit_problem)?
            {
                (Outcome::Deferred(Deferral::StockNeeded(_)), Some(unreachable_region)) => {
                    return Err(stock_unreachable_error(&self.node.region_name(unreachable_region)));
                }
                (outcome, _) => outcome,
            };
        }
        if matches!(outcome, Outcome::Deferred(Deferral::StockNeeded(_)))
            && machine.has_defect(defects::TRANSACTION_MOVED)
        {
            outcome = Box::pin(self.commit_in_region_with_stock(tenant, &command, outcome, options)).await?;
        }
        let (Command::Write(WriteCommand { transaction, .. })
        | Command::Diff(DiffCommand { write: WriteCommand { transaction, .. }, .. })) = command
        else {
            unreachable!("the command was built above as a write or a comparison")
        };
        let (mut written, mut records, differences) = match outcome {
            Outcome::Written(written) => (written, Vec::new(), Vec::new()),
            Outcome::WrittenWithRecords(written, records) => (written, records, Vec::new()),
            Outcome::WrittenWithDiff(written, differences) => (written, Vec::new(), differences),
            Outcome::Refused(refusal) => {
                return Err(self.explain_refusal(tenant, refusal, &transaction.operations, &references));
            }
            Outcome::Deferred(Deferral::Outdated) => return Ok(None),
            Outcome::Deferred(deferral) => return Err(deferral_to_problem(&deferral)),
            other => return Err(internal_problem("a transaction had an unexpected result", &format!("{other:?}"))),
        };
        // Drops the results of the existence checks that `append_reference_checks` appended.
        written.operations.truncate(count);
        records.truncate(count);
        Ok(Some((written, records, differences)))
    }

    /// Waits until this node's copy of the control plane is newer than `control_version`.
    async fn wait_for_newer_control(&self, control_version: u64) -> ApiResult<()> {
        let mut changes = self.node.control.machine.subscribe();
        let updated =
            tokio::time::timeout(SCHEMA_TIMEOUT, changes.wait_for(|_| self.node.control().version > control_version));
        if matches!(updated.await, Ok(Ok(_))) { Ok(()) } else { Err(deferral_to_problem(&Deferral::Outdated)) }
    }

    async fn commit_remote(
        &self,
        tenant: &Tenant,
        region: RegionId,
        command: &Command,
        options: &WriteOptions,
    ) -> ApiResult<Outcome> {
        let seen =
            options.token.as_deref().map(|token| self.parse_token(tenant.id, token)).transpose()?.unwrap_or_default();
        let response = home::forward(&self.node, region, command.clone(), seen).await;
        let (_, outcome) = response.map_err(|error| forward_error_to_problem(error, &self.node.region_name(region)))?;
        if let Outcome::Written(written)
        | Outcome::WrittenWithRecords(written, _)
        | Outcome::WrittenWithDiff(written, _) = &outcome
        {
            self.node.wait_for_version(tenant.id, &written.vector, REPLICATION_TIMEOUT).await;
        }
        Ok(outcome)
    }

    /// Runs `defects::TRANSACTION_MOVED`: tries the transaction in each other region, instead of fetching stock.
    async fn commit_in_region_with_stock(
        &self,
        tenant: &Tenant,
        command: &Command,
        last_result: Outcome,
        options: &WriteOptions,
    ) -> ApiResult<Outcome> {
        let seen =
            options.token.as_deref().map(|token| self.parse_token(tenant.id, token)).transpose()?.unwrap_or_default();
        let mut last_result = Ok(last_result);
        for region in self.node.other_regions(tenant) {
            match home::forward(&self.node, region, command.clone(), seen.clone()).await {
                Ok((_, Outcome::Refused(_) | Outcome::Deferred(_))) => {}
                Ok((_, outcome)) => return Ok(outcome),
                Err(ForwardError::Unreachable | ForwardError::Behind) => {
                    last_result = Err(stock_unreachable_error(&self.node.region_name(region)))
                }
                Err(error) => return Err(forward_error_to_problem(error, &self.node.region_name(region))),
            }
        }
        last_result
    }

    /// Converts a refusal to a problem. `operations` ends with one existence check for each of `references`.
    fn explain_refusal(
        &self,
        tenant: &Tenant,
        refusal: TransactionRefusal,
        operations: &[RecordOperation],
        references: &[RecordReference],
    ) -> Problem {
        let count = operations.len() - references.len();
        if let TransactionRefusal::NotFound(index) | TransactionRefusal::PreconditionFailed(index) = refusal
            && let Some(reference) = (index as usize).checked_sub(count).and_then(|index| references.get(index))
        {
            let message = format!("there is no record '{}' to refer to", reference.key);
            return Problem::invalid(reference.path.clone(), message);
        }
        let TransactionRefusal::NotUnique(operation_index, index) = refusal else {
            return refusal_to_problem(refusal, &operations[..count]);
        };
        let operation = &operations[operation_index as usize];
        let details = self.node.control().details(tenant.id, operation.table);
        let index = details.as_ref().and_then(|details| details.indexes.iter().find(|candidate| candidate.id == index));
        let table = tenant.tables.iter().find(|table| table.id == operation.table);
        let is_visible = |id: &FieldId| operation.visible_fields.as_ref().is_none_or(|seen| seen.contains(id));
        let field_names =
            match index.filter(|index| index.fields.iter().all(|column| is_visible(&column.field))).zip(table) {
                Some((index, table)) => column_names(table, index),
                None => "values".to_owned(),
            };
        let message = format!("another record has the same {field_names}, which must be unique");
        Problem::conflict(message)
            .in_operation(has_multiple_records(&operations[..count]).then_some(operation_index as usize))
    }
}

const fn is_insert(operation: &TransactionOperation) -> bool {
    matches!(operation.change, Some(RecordChange::Insert(_)))
}

fn operation_results(requested: &[TransactionOperation], written: &CommittedWrite) -> Vec<OperationResult> {
    let mut etags = written.operations.iter().map(|(_, version)| version.map(etag::from_stamp));
    // A result from another region has no items for checks, but each result must be at the index of its operation.
    let omits_checks = written.operations.len() < requested.len();
    let result = |(index, operation): (usize, &TransactionOperation)| OperationResult {
        etag: if omits_checks && operation.change.is_none() { None } else { etags.next().flatten() },
        key: is_insert(operation).then(|| generated::key(written.stamp, index)),
    };
    requested.iter().enumerate().map(result).collect()
}

fn stock_unreachable_error(region: &str) -> Problem {
    let detail = format!(
        "a counter's share in this region is too small to stay above zero, and region {region}, which may have more, \
         cannot be reached; nothing was done"
    );
    Problem::unavailable(UnavailableReason::NoQuorum, detail, RETRY_AFTER)
}

fn deferral_to_problem(deferral: &Deferral) -> Problem {
    let reason = match deferral {
        Deferral::Outdated => "this node has not learned of the last change of the table yet, or the tenant is moving",
        Deferral::IndexNotReady => "a unique index of the table is being built: retry when it is ready",
        Deferral::Expiring => "the record has expired, and is deleted once all regions of the tenant respond",
        Deferral::StockNeeded(_) => {
            "this needs stock that another region holds or may hold, and it has not been handed over"
        }
    };
    Problem::unavailable(UnavailableReason::NoQuorum, format!("{reason}; nothing was done"), RETRY_AFTER)
}

/// Appends an existence check for each referenced record, unless the transaction writes that record itself.
fn append_reference_checks(
    tenant: &Tenant,
    changes: Vec<ConvertedChange>,
) -> (Vec<RecordOperation>, Vec<RecordReference>) {
    let mut operations: Vec<RecordOperation> = Vec::new();
    let mut references: Vec<RecordReference> = Vec::new();
    for change in changes {
        operations.push(change.operation);
        references.extend(change.references);
    }
    let is_written = |reference: &RecordReference| {
        let is_target =
            |operation: &&RecordOperation| operation.table == reference.table && operation.key == reference.key;
        operations
            .iter()
            .find(is_target)
            .filter(|operation| operation.condition != WriteCondition::NewKey)
            .is_some_and(|operation| !matches!(operation.change, OperationChange::Delete | OperationChange::Check))
    };
    references.retain(|reference| !is_written(reference));
    operations.extend(references.iter().map(|reference| {
        let table = tenant.tables.iter().find(|table| table.id == reference.table).map_or("", |table| &table.name);
        RecordOperation {
            table: reference.table,
            key: reference.key.clone(),
            condition: WriteCondition::Exists,
            visible_fields: reference.visible_fields.clone(),
            change: OperationChange::Check,
            resource: format!("tenants/{}/tables/{table}/records/{}", tenant.name, reference.key),
            field_names: BTreeMap::new(),
        }
    }));
    (operations, references)
}

/// Returns whether operations concern several records, so that an error has to name one of them.
fn has_multiple_records(operations: &[RecordOperation]) -> bool {
    let is_other = |operation: &RecordOperation| {
        operation.condition == WriteCondition::NewKey
            || (operation.table, &operation.key) != (operations[0].table, &operations[0].key)
    };
    operations.iter().skip(1).any(is_other)
}

fn refusal_to_problem(refusal: TransactionRefusal, operations: &[RecordOperation]) -> Problem {
    let is_multiple = has_multiple_records(operations);
    let operation_index = |index: u32| is_multiple.then_some(index as usize);
    let path = |index: u32, field: FieldId| {
        let location = operations.get(index as usize).map(|operation| field_path(operation, field)).unwrap_or_default();
        if is_multiple { format!("operations[{index}].{location}") } else { location }
    };
    match refusal {
        TransactionRefusal::NotFound(index) => Problem::not_found("record").in_operation(operation_index(index)),
        TransactionRefusal::PreconditionRequired(index) => {
            Problem::PreconditionRequired.in_operation(operation_index(index))
        }
        TransactionRefusal::PreconditionFailed(index) => {
            Problem::PreconditionFailed { operation: operation_index(index) }
        }
        TransactionRefusal::FilterMismatch(index) => Problem::FilterMismatch.in_operation(operation_index(index)),
        TransactionRefusal::FieldRequired(index, field) => {
            Problem::invalid(path(index, field), "the record is new, and needs a value")
        }
        TransactionRefusal::IdempotencyReuse => Problem::IdempotencyReuse,
        TransactionRefusal::TooLarge => Problem::TooLarge { max_bytes: limit::TRANSACTION_BYTES_MAX as u64 },
        TransactionRefusal::OutOfRange(index, field) => {
            let location = path(index, field);
            let minimum = i64::MIN;
            let maximum = i64::MAX;
            Problem::invalid(
                location,
                format!("the counter would leave its range, {minimum} to {maximum}; nothing was changed"),
            )
        }
        TransactionRefusal::BelowZero(index, field) => {
            let name = operations.get(index as usize).and_then(|operation| operation.field_names.get(&field));
            let name = name.map_or("the counter", String::as_str);
            let message = format!("'{name}' would fall below zero");
            Problem::conflict(message).in_operation(operation_index(index))
        }
        TransactionRefusal::NotUnique(..) => Problem::conflict("another record has the same values"),
        TransactionRefusal::HiddenFieldRequired(index) => {
            Problem::forbidden(HIDDEN_FIELD_REQUIRED).in_operation(operation_index(index))
        }
        TransactionRefusal::RecordsTooLarge => {
            let maximum = limit::TRANSACTION_RECORDS_BYTES_MAX / (1024 * 1024);
            let message = format!("the changed records exceed {maximum} MiB in total: change fewer at once");
            Problem::invalid("operations", message)
        }
    }
}

/// Returns the path in the request body at which an operation changes a field.
fn field_path(operation: &RecordOperation, field: FieldId) -> String {
    let member = match &operation.change {
        OperationChange::Put(_) => "fields",
        OperationChange::Patch { increment, .. } | OperationChange::CreateOrPatch { increment, .. }
            if increment.iter().any(|(id, _)| *id == field) =>
        {
            "increment"
        }
        _ => "set",
    };
    format!("{member}.{}", operation.field_names.get(&field).map_or("", String::as_str))
}

const fn required_action(change: &RecordChange) -> Action {
    match change {
        RecordChange::Put(_) | RecordChange::Patch(_) | RecordChange::Insert(_) => Action::RecordWrite,
        RecordChange::Delete => Action::RecordDelete,
    }
}
