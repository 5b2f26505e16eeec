//! Converts a requested change to an operation: names become ids, JSON becomes values, and field rules are checked.

use super::{Records, etag, filter};
use crate::defects;
use crate::patterns::PatternCache;
use crate::retention::erasure::task::raise_fence_everywhere;
use crate::types::{Patch, RecordChange};
use api::ApiResult;
use api::problem::{Problem, UnavailableReason, Violation};
use api::types::{Fields, Precondition, Requester};
use identity::{Action, Capability, FieldMask, Session};
use machine::command::{OperationChange, RecordOperation, TableConstraints, ValueConditions, WriteCondition};
use model::filter::Filter;
use model::{Field, FieldId, FieldRule, Hlc, MergeRule, Record, TableId, Value};
use replica::auth::authorize::AuthorizedTable;
use replica::problems::RETRY_AFTER;
use replica::release::mask::visible_ids;
use replication::stamp::SKEW_MS_MAX;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The size limit of the filter in `if`, in bytes.
const FILTER_BYTES_MAX: usize = 4096;

/// A record that must exist because a field names it.
pub(super) struct RecordReference {
    pub table: TableId,
    pub key: String,
    /// The path of the field in the request body, for error messages.
    pub path: String,
    /// The ids of the fields that the session may see in that table; `None` for all.
    pub visible_fields: Option<BTreeSet<FieldId>>,
}

pub(super) struct ConvertedChange {
    pub operation: RecordOperation,
    pub references: Vec<RecordReference>,
    /// Whether the write takes effect in the tenant's home region.
    pub is_strong: bool,
    pub table: TableConstraints,
}

impl ConvertedChange {
    /// Sets the record's write time, so that a restored or imported record keeps its original age.
    pub(super) fn set_written_ms(&mut self, written_ms: u64) {
        if let OperationChange::Put(set)
        | OperationChange::Patch { set, .. }
        | OperationChange::CreateOrPatch { set, .. } = &mut self.operation.change
        {
            set.push((Record::WRITTEN_AT, MergeRule::Lww, Value::Time(written_ms.try_into().unwrap_or(i64::MAX))));
        }
    }
}

/// Parses one change, and collects its violations.
struct ChangeParser<'a> {
    target: &'a AuthorizedTable,
    patterns: &'a PatternCache,
    /// The path of the change in the request body with a trailing dot, or empty.
    path: String,
    violations: Vec<Violation>,
    references: Vec<RecordReference>,
}

type Assignments = Vec<(FieldId, MergeRule, Value)>;

impl Records {
    /// Converts a requested change; `None` only checks the precondition. The error lists all violations.
    pub(super) async fn convert_request(
        &self,
        requester: &Requester,
        target: &AuthorizedTable,
        key: &str,
        change: Option<&RecordChange>,
        precondition: &Precondition,
        path: &str,
    ) -> ApiResult<ConvertedChange> {
        if target.restricted.contains(key) && !self.is_restore_write(requester, target, change, precondition) {
            self.reject_if_restricted(requester, target, key).await?;
        }
        if matches!(change, Some(RecordChange::Put(_) | RecordChange::Patch(_))) {
            for (id, erasure) in target.control.pending_erasures(target.tenant.id, target.table.id, key) {
                // A region that applies the erasure later would delete the new record too.
                if let Some(region) = Box::pin(raise_fence_everywhere(&self.node, id, &erasure)).await.first() {
                    let detail =
                        format!("this key is being erased, and {region} has yet to do so: nothing was written");
                    return Err(Problem::unavailable(UnavailableReason::NoQuorum, detail, RETRY_AFTER));
                }
            }
        }
        let patch = if let Some(RecordChange::Patch(patch)) = change { Some(patch) } else { None };
        let is_insert = matches!(change, Some(RecordChange::Insert(_)));
        let creates = patch.is_some_and(|patch| patch.create);
        let (base, filter_text) = precondition.split();
        let filter_text = filter_text.or(patch.and_then(|patch| patch.condition.as_deref()));
        if is_insert {
            let mut converted = self.convert_change(&requester.session, target, "", change, base, path)?;
            converted.operation.condition = WriteCondition::NewKey;
            return Ok(converted);
        }
        let needs_record = filter_text.is_some() && !creates && *base == Precondition::Unstated;
        let base = if needs_record { &Precondition::Exists } else { base };
        let mut converted = self.convert_change(&requester.session, target, key, change, base, path)?;
        let filter = match filter_text {
            Some(filter_text) => Some(Box::pin(self.convert_filter(requester, target, filter_text, path)).await?),
            None => None,
        };
        let filter = filter.filter(|_| !self.node.home_group().machine.has_defect(defects::CONDITION_IGNORED));
        let expires_at = target.details.as_ref().and_then(|details| details.expires_at).filter(|_| change.is_some());
        let expires_at = expires_at.filter(|_| !self.node.control().retention.holds.contains_key(&target.tenant.id));
        if filter.is_some() || expires_at.is_some() {
            let base = std::mem::replace(&mut converted.operation.condition, WriteCondition::Always);
            converted.operation.condition =
                WriteCondition::OnValues(Box::new(ValueConditions { base, filter, expires_at }));
        }
        Ok(converted)
    }

    /// Returns whether a change fills a table for a restore, which must bring restricted records back too.
    fn is_restore_write(
        &self,
        requester: &Requester,
        target: &AuthorizedTable,
        change: Option<&RecordChange>,
        precondition: &Precondition,
    ) -> bool {
        let control = self.node.control();
        let tenant = target.tenant.id;
        let table = target.table.id;
        let has_filter = matches!(precondition, Precondition::If(..))
            || matches!(change, Some(RecordChange::Patch(patch)) if patch.condition.is_some());
        control.is_staged(tenant, table)
            && matches!(change, Some(RecordChange::Put(_) | RecordChange::Patch(_)))
            && !has_filter
            && control.restricting_requests(tenant, table).is_none()
            && self.node.capability(&requester.session).check_tenant(Action::TableManage, tenant).is_ok()
    }

    /// Returns the filter of `if` with the names of its fields. The response reveals them, so they must be readable.
    async fn convert_filter(
        &self,
        requester: &Requester,
        target: &AuthorizedTable,
        text: &str,
        path: &str,
    ) -> ApiResult<(Filter, Vec<String>)> {
        let path = if path.is_empty() { "if".to_owned() } else { format!("{path}.if") };
        if text.trim().is_empty() || text.len() > FILTER_BYTES_MAX {
            return Err(Problem::invalid(path, format!("a filter has 1 to {FILTER_BYTES_MAX} bytes")));
        }
        let readable =
            self.node.authorize_table(requester, Action::RecordRead, &target.tenant.name, &target.table.name).await?;
        if (readable.table.id, readable.table.version) != (target.table.id, target.table.version) {
            return Err(Problem::conflict("the table was changed concurrently: retry"));
        }
        let filter = filter::resolve(&readable, text, &path)?;
        let ids = filter.fields();
        let fields = readable.table.fields.iter().filter(|field| ids.contains(&field.id));
        let names = fields.map(|field| field.name.clone()).collect();
        Ok((filter, names))
    }

    /// Converts a change with a precondition that has no filter.
    fn convert_change(
        &self,
        session: &Session,
        target: &AuthorizedTable,
        key: &str,
        change: Option<&RecordChange>,
        precondition: &Precondition,
        path: &str,
    ) -> ApiResult<ConvertedChange> {
        let is_put = matches!(change, Some(RecordChange::Put(_)));
        let path = if path.is_empty() { String::new() } else { format!("{path}.") };
        let violations = Vec::new();
        let references = Vec::new();
        let mut parser = ChangeParser { target, patterns: &self.patterns, path, violations, references };
        let change = match change {
            None => OperationChange::Check,
            Some(RecordChange::Delete) => OperationChange::Delete,
            Some(RecordChange::Put(fields) | RecordChange::Insert(fields)) => {
                OperationChange::Put(parser.parse_put(fields))
            }
            Some(RecordChange::Patch(patch)) => parser.parse_patch(patch),
        };
        let ChangeParser { mut violations, mut references, .. } = parser;
        // References to buckets are not checked, because a phone call ends before its recording is uploaded.
        references.retain(|reference| !self.node.control().is_bucket(target.tenant.id, reference.table));
        let capability = self.node.capability(session);
        for reference in &mut references {
            match capability.check_table(Action::RecordRead, reference.table) {
                Ok(mask) => reference.visible_fields = self.visible_field_ids(target, reference.table, mask),
                Err(_) => {
                    let message = "the session may not read the table that this refers to".into();
                    violations.push(Violation { at: reference.path.clone(), message });
                }
            }
        }
        if !violations.is_empty() {
            return Err(Problem::Invalid { violations });
        }
        let condition = to_condition(precondition, is_put);
        let resource = target.record_resource(key);
        let visible_fields = target.visible_fields();
        let mut names = target.field_names();
        let table = target.table.id;
        let mut constraints = self.table_constraints(target);
        for (field, default) in hidden_required_fields(target, &capability) {
            constraints.requires_hidden |= default.is_none();
            constraints.hidden_defaults.extend(default.map(|value| (field.id, field.merge, value.clone())));
            let slot = target.field_histories().get(&field.id).map_or(field.id, |history| history.current_slot().id);
            names.insert(slot, field.name.clone());
        }
        let operation = RecordOperation {
            table,
            key: key.to_owned(),
            condition,
            visible_fields,
            change,
            resource,
            field_names: names,
        };
        let is_strong = target.details.as_ref().is_some_and(|details| details.is_strong);
        Ok(ConvertedChange { operation, references, is_strong, table: constraints })
    }

    /// Returns the ids of the fields that `mask` allows in another table of the target's tenant, or `None` for all.
    fn visible_field_ids(
        &self,
        target: &AuthorizedTable,
        table: TableId,
        mask: FieldMask,
    ) -> Option<BTreeSet<FieldId>> {
        let definition = target.tenant.tables.iter().find(|candidate| candidate.id == table && !mask.allows_all())?;
        let tenant = Arc::clone(&target.tenant);
        let details = self.node.control().details(target.tenant.id, table);
        let table = mask.apply_to_table(definition).into_owned();
        visible_ids(&AuthorizedTable {
            tenant,
            table,
            mask,
            details,
            restricted: Default::default(),
            control: self.node.control(),
        })
    }

    /// Returns the constraints of a table, including constraints on fields that the session may not see. `stock_fields`
    /// are the counters that must not fall below zero. Records expire after the table's retention period, unless a
    /// legal hold applies.
    fn table_constraints(&self, target: &AuthorizedTable) -> TableConstraints {
        let tenant = target.tenant.id;
        let table = target.table.id;
        let control = self.node.control();
        let fields = target
            .tenant
            .tables
            .iter()
            .filter(|candidate| candidate.id == table)
            .flat_map(|candidate| &candidate.fields);
        let stock_fields = fields.filter(|field| target.rule(field.id).is_some_and(|rule| rule.is_stock(field.merge)));
        let indexes = target.details.iter().flat_map(|details| &details.indexes);
        let retention_ms =
            control.retention_ms(tenant, table).filter(|_| !control.retention.holds.contains_key(&tenant));
        // The clock of the home region may be ahead of this one.
        let cutoff = |retention_ms: u64| {
            Hlc::new((self.node.world.clock.wall_ms() + SKEW_MS_MAX).saturating_sub(retention_ms), 0)
        };
        TableConstraints {
            version: target.table.version,
            stock_fields: stock_fields.map(|field| field.id).collect(),
            unique_indexes: indexes.filter(|index| index.unique).map(|index| index.id).collect(),
            evolved: target.field_histories().clone(),
            expires_before: retention_ms.map(cutoff).unwrap_or_default(),
            ..TableConstraints::default()
        }
    }
}

/// Converts the part of a precondition that is about the record's existence and version.
fn to_condition(precondition: &Precondition, is_put: bool) -> WriteCondition {
    let stamps = |tags: &[api::types::Etag]| tags.iter().filter_map(etag::parse).collect();
    match precondition {
        Precondition::Unstated if is_put => WriteCondition::NoBlindOverwrite,
        Precondition::Unstated => WriteCondition::Always,
        Precondition::Exists => WriteCondition::Exists,
        Precondition::Absent => WriteCondition::Absent,
        Precondition::Matches(tags) => WriteCondition::AtVersion(stamps(tags)),
        Precondition::Differs(tags) | Precondition::ExistsOtherwise(tags) => WriteCondition::NotAtVersion(stamps(tags)),
        Precondition::If(base, _) => to_condition(base, is_put),
    }
}

/// Returns the fields in which a new record needs a value that the session may not write, each with its default. A
/// field of a unique index gets none: conflicts would tell whether another record has that value.
fn hidden_required_fields<'a>(
    target: &'a AuthorizedTable,
    capability: &Capability,
) -> Vec<(&'a Field, Option<&'a Value>)> {
    let Some(details) = target.details.as_deref().filter(|details| !details.rules.is_empty()) else {
        return Vec::new();
    };
    // The target's mask may be for reading, in a transaction that also writes the table.
    let Ok(writable) = capability.check_table(Action::RecordWrite, target.table.id) else { return Vec::new() };
    let fields =
        target.tenant.tables.iter().filter(|table| table.id == target.table.id).flat_map(|table| &table.fields);
    let hidden = fields.filter(|field| !writable.allows(field.id)).filter_map(|field| {
        let rule = details.rules.get(&field.id).filter(|rule| rule.required || rule.default.is_some())?;
        let is_unique = details.indexes.iter().any(|index| index.unique && index.has_field(field.id));
        Some((field, rule.default.as_ref().filter(|_| !is_unique)))
    });
    hidden.collect()
}

impl ChangeParser<'_> {
    fn reject(&mut self, member: &str, name: &str, message: impl Into<String>) {
        self.violations.push(Violation { at: format!("{}{member}.{name}", self.path), message: message.into() });
    }

    /// Parses all fields of a record. Omitted fields get their default, if they have one.
    fn parse_put(&mut self, fields: &Fields) -> Assignments {
        let mut assignments = self.parse_values(fields, "fields");
        let target = self.target;
        for field in target.table.fields.iter().filter(|field| !fields.contains_key(&field.name)) {
            match target.rule(field.id) {
                Some(FieldRule { default: Some(value), .. }) => {
                    assignments.push((field.id, field.merge, value.clone()))
                }
                Some(FieldRule { required: true, .. }) => self.reject("fields", &field.name, "a value is required"),
                _ => {}
            }
        }
        assignments
    }

    fn parse_values(&mut self, fields: &Fields, member: &str) -> Assignments {
        let mut assignments = Vec::with_capacity(fields.len());
        if fields.is_empty() {
            let message = "at least one field is needed".into();
            self.violations.push(Violation { at: format!("{}{member}", self.path), message });
        }
        let target = self.target;
        for (name, json) in fields {
            let Some(field) = target.table.field(name) else {
                let field_names: Vec<&str> = target.table.fields.iter().map(|field| field.name.as_str()).collect();
                self.reject(member, name, format!("no such field; the table has {}", field_names.join(", ")));
                continue;
            };
            let value = Value::from_json_exact(field.kind, json).map_err(|error| error.to_string());
            match value.and_then(|value| self.check_rules(field, value, member)) {
                Ok(value) => assignments.push((field.id, field.merge, value)),
                Err(message) => self.reject(member, name, message),
            }
        }
        assignments
    }

    fn check_rules(&mut self, field: &Field, value: Value, member: &str) -> Result<Value, String> {
        let Some(rule) = self.target.rule(field.id) else { return Ok(value) };
        rule.check(&value)?;
        let Value::Text(text) = &value else { return Ok(value) };
        if let Some(pattern) = &rule.pattern
            && !self.patterns.matches(pattern, text)?
        {
            return Err(format!("it does not match {pattern}"));
        }
        if let Some(table) = rule.references {
            let path = format!("{}{member}.{}", self.path, field.name);
            self.references.push(RecordReference { table, key: text.clone(), path, visible_fields: None });
        }
        Ok(value)
    }

    fn parse_patch(&mut self, patch: &Patch) -> OperationChange {
        let set = if patch.set.is_empty() { Vec::new() } else { self.parse_values(&patch.set, "set") };
        let mut increment = Vec::with_capacity(patch.increment.len());
        for (name, delta) in &patch.increment {
            match self.target.table.field(name) {
                Some(field) if field.merge == MergeRule::Counter => increment.push((field.id, *delta)),
                Some(_) => self.reject("increment", name, "only fields with merge 'counter' can be incremented"),
                None => self.reject("increment", name, "no such field"),
            }
            if patch.set.contains_key(name) {
                self.reject("set", name, "set and incremented at once");
            }
        }
        let is_empty = patch.set.is_empty() && patch.increment.is_empty();
        if is_empty && !patch.create {
            let message = "nothing to change: give 'set' or 'increment'".into();
            self.violations.push(Violation { at: self.path.trim_end_matches('.').to_owned(), message });
        }
        if !patch.create {
            return OperationChange::Patch { set, increment };
        }
        let mut defaults = Vec::new();
        let mut missing = None;
        for field in self.target.table.fields.iter().filter(|field| !patch.set.contains_key(&field.name)) {
            match self.target.rule(field.id) {
                Some(FieldRule { default: Some(value), .. }) => defaults.push((field.id, field.merge, value.clone())),
                Some(FieldRule { required: true, .. }) => missing = missing.or(Some(field.id)),
                _ => {}
            }
        }
        if is_empty && defaults.is_empty() {
            // A record exists only if it has a field.
            let field = self.target.table.fields.iter().min_by_key(|field| field.merge != MergeRule::Lww);
            defaults.extend(field.map(|field| (field.id, field.merge, Value::Null)));
        }
        OperationChange::CreateOrPatch { set, increment, defaults, missing }
    }
}
