//! Sends writes, enters them in the model, and checks their responses.
//!
//! `Client::start_write` enters a write before it is sent; `Client::acknowledge` and `Client::check_refusal` check the
//! response. A [`Baseline`] is the model's state when the request was sent, with the writes that it must see. A table's
//! constraint is its minimum (stock), or that it is strong: all its writes go through the home region.

use super::client::{Baseline, Client};
use super::run::RequestOutcome;
use crate::model::filter::{Filter, fold};
use crate::model::record::{FieldEffect, FieldEffects, RecordChange, RecordWrite};
use crate::model::table::{ConstraintState, MergeRule, TableRole, field_stem, merge_rule};
use crate::model::{TenantModel, Write, WriteId};
use crate::route::ApiCall;
use crate::{Check, Feature, Response, Route};
use serde_json::{Map, Value, json};

/// The number of attempts for a write whose outcome is unknown, all with the same idempotency key.
const ATTEMPTS_MAX: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Precondition {
    Any,
    Absent,
    Exists,
    EtagMatches(String),
    /// The record exists, and matches.
    If(Filter),
    /// A patch that creates a missing record.
    Create,
    /// A put under a generated key.
    GeneratedKey,
}

/// Returns the seat that a value names, in any spelling.
fn normalise_seat(value: &Value) -> String {
    fold(&value.to_string())
}

#[derive(Clone, Debug)]
pub struct WriteOperation {
    pub table: usize,
    pub key: String,
    change: RecordChange,
    condition: Precondition,
    /// Whether the constraint of its table held when it was sent.
    is_constrained: bool,
}

impl WriteOperation {
    pub fn new(table: usize, key: &str, change: RecordChange, condition: Precondition) -> Self {
        Self { table, key: key.to_owned(), change, condition, is_constrained: false }
    }

    fn effect(&self, field: &str) -> Option<&FieldEffect> {
        let (RecordChange::Put(fields) | RecordChange::Patch(fields)) = &self.change else { return None };
        fields.get(field)
    }

    /// Returns the members of the request's body that say what changes.
    fn body(&self, model: &TenantModel) -> Value {
        let members = |fields: &FieldEffects, increments: bool| -> Map<String, Value> {
            let member = |(field, effect): (&String, &FieldEffect)| {
                let name = model.tables[self.table].current_field_name(field).unwrap_or(field).to_owned();
                match effect {
                    FieldEffect::Set(value) => (!increments).then(|| (name, value.clone())),
                    FieldEffect::Add(delta) => increments.then(|| (name, json!(delta))),
                }
            };
            fields.iter().filter_map(member).collect()
        };
        match &self.change {
            RecordChange::Put(fields) => json!({"fields": members(fields, false)}),
            RecordChange::Patch(fields) => {
                let mut body = json!({"set": members(fields, false), "increment": members(fields, true)});
                match self.condition {
                    Precondition::If(filter) => body["if"] = json!(filter.to_string()),
                    Precondition::Create => body["create"] = json!(true),
                    _ => {}
                }
                body
            }
            RecordChange::Delete => json!({}),
        }
    }

    fn transaction_body(&self, model: &TenantModel) -> Value {
        let mut body = self.body(model);
        body["op"] = json!(self.route().operation().0.to_lowercase());
        body["table"] = json!(model.tables[self.table].name);
        body["key"] = json!(self.key);
        match &self.condition {
            Precondition::Any => body["overwrite"] = json!(true),
            Precondition::Absent => body["if_none_match"] = json!("*"),
            Precondition::Exists => body["if_match"] = json!("*"),
            Precondition::EtagMatches(tag) => body["if_match"] = json!(tag),
            Precondition::If(filter) => body["if"] = json!(filter.to_string()),
            Precondition::Create => {}
            Precondition::GeneratedKey => drop(body.as_object_mut().and_then(|members| members.remove("key"))),
        }
        body
    }

    const fn route(&self) -> Route {
        match self.change {
            RecordChange::Put(_) => Route::Put,
            RecordChange::Patch(_) => Route::Patch,
            RecordChange::Delete => Route::Delete,
        }
    }
}

struct PendingWrite {
    id: WriteId,
    operations: Vec<WriteOperation>,
    /// The baseline of each operation's table.
    baselines: Vec<Baseline>,
    /// The number of other regions that have to confirm it.
    remote_acks: usize,
    /// Whether it was sent more than once, perhaps to other nodes.
    is_retried: bool,
}

impl Client {
    /// Writes one record, or several in a transaction. Returns whether that was acknowledged.
    pub async fn write(&mut self, operations: Vec<WriteOperation>) -> bool {
        if operations.is_empty() {
            return false;
        }
        let mut pending = self.start_write(operations);
        let call = self.build_write_call(&pending);
        let mut node = pending.baselines[0].node;
        let mut has_unknown_outcome = false;
        for _ in 0..ATTEMPTS_MAX {
            match self.run.send(node, &call).await {
                RequestOutcome::Done(response) => {
                    self.acknowledge(&pending, &response);
                    return true;
                }
                // The first attempt may still be on its way.
                RequestOutcome::Refused(_) if has_unknown_outcome => return false,
                RequestOutcome::Refused(response) => {
                    self.check_refusal(&pending, &call, &response);
                    break;
                }
                RequestOutcome::Unavailable if !has_unknown_outcome => break,
                RequestOutcome::Unavailable | RequestOutcome::Unknown => has_unknown_outcome = true,
            }
            self.pause(100, 1_500).await;
            // A region that has lost its disks does not know the idempotency key.
            if !pending.baselines[0].has_no_loss(&self.model()) {
                return false;
            }
            node = self.random_node();
            pending.is_retried = true;
        }
        // After an attempt with an unknown outcome, the write may still take effect at any time.
        self.model().writes[pending.id].is_refused = !has_unknown_outcome;
        self.fail_over();
        false
    }

    fn start_write(&mut self, mut operations: Vec<WriteOperation>) -> PendingWrite {
        let node = self.random_node();
        let regions = self.tenant().regions();
        let is_moving = self.model().is_moving();
        let strong_constraints: Vec<ConstraintState> = {
            let model = self.model();
            let tables = operations.iter().map(|operation| &model.tables[operation.table]);
            tables.filter(|table| table.role != TableRole::Stock).map(|table| table.constraint).collect()
        };
        // A write of a strong table takes effect in the home region; while it becomes strong, the region is unknown.
        let region = match () {
            () if is_moving && strong_constraints.iter().any(|constraint| *constraint != ConstraintState::Absent) => {
                None
            }
            () if strong_constraints.contains(&ConstraintState::Enforced) || node.region == regions[0] => {
                Some(regions[0])
            }
            () if strong_constraints.contains(&ConstraintState::Requested) => None,
            () => Some(node.region),
        };
        let baselines: Vec<Baseline> =
            operations.iter().map(|operation| self.take_baseline(node, operation.table, region)).collect();
        let waits_for_remote =
            self.has_feature(Feature::Durability) && self.random.chance(20) && regions.len() > 1 && !is_moving;
        let remote_acks = if waits_for_remote { 1 + self.random.index(regions.len() - 1) } else { 0 };
        let mut model = self.model();
        let sent_at = self.run.now();
        let id = model.writes.len();
        model.writes.push(Write { region, sent_at, predecessors: baselines[0].visible.clone(), ..Write::default() });
        for operation in &mut operations {
            if let RecordChange::Put(fields) | RecordChange::Patch(fields) = &mut operation.change
                && let Some(tag) = fields.get_mut("tag")
            {
                *tag = FieldEffect::Set(json!(format!(
                    "{}~{id}~{}~{}~",
                    self.tenant().name,
                    operation.table,
                    operation.key
                )));
            }
            let table = &mut model.tables[operation.table];
            operation.is_constrained = table.constraint == ConstraintState::Enforced;
            let creates = operation.condition == Precondition::Create;
            let entry = RecordWrite { write: id, change: operation.change.clone(), has_current_schema: false, creates };
            table.records.entry(operation.key.clone()).or_default().push(entry);
        }
        PendingWrite { id, operations, baselines, remote_acks, is_retried: false }
    }

    fn build_write_call(&mut self, pending: &PendingWrite) -> ApiCall {
        let call = match &pending.operations[..] {
            [operation] if operation.condition != Precondition::Any => {
                let route =
                    if operation.condition == Precondition::GeneratedKey { Route::Insert } else { operation.route() };
                let call = self.table_call(route, operation.table, &operation.key);
                let call = match &operation.condition {
                    Precondition::EtagMatches(tag) => call.header("if-match", format_args!("\"{tag}\"")),
                    Precondition::Exists => call.header("if-match", "*"),
                    Precondition::Absent | Precondition::Any => call.header("if-none-match", "*"),
                    Precondition::If(filter) if route != Route::Patch => call.query("if", filter),
                    Precondition::If(_) | Precondition::Create | Precondition::GeneratedKey => call,
                };
                let call = if self.random.chance(40) { call.header("prefer", "return=representation") } else { call };
                if operation.route() == Route::Delete { call } else { call.json(operation.body(&self.model())) }
            }
            all_operations => {
                let model = self.model();
                let operations: Vec<Value> =
                    all_operations.iter().map(|operation| operation.transaction_body(&model)).collect();
                Route::Transact.call(&[self.tenant().name]).json(json!({"operations": operations}))
            }
        };
        let call = self.as_agent(call).header("idempotency-key", format_args!("w{}", pending.id));
        if pending.remote_acks > 0 {
            call.header("holdfast-durability", format_args!("remote:{}", pending.remote_acks))
        } else {
            call
        }
    }

    /// Returns the baseline of a write. If its table may have become strong meanwhile, or the home may have moved, the
    /// write may have gone to another region, and then needs to see only the writes of its session.
    fn effective_baseline(&self, pending: &PendingWrite) -> Baseline {
        let mut model = self.model();
        let mut baseline = pending.baselines[0].clone();
        let has_no_move = baseline.has_no_move(&model);
        let is_at_home = baseline.region == Some(self.tenant().home());
        let may_be_elsewhere = |operation: &WriteOperation| {
            let table = &model.tables[operation.table];
            let may_be_strong = table.role != TableRole::Stock && table.constraint != ConstraintState::Absent;
            may_be_strong && (!has_no_move || !is_at_home && !operation.is_constrained)
        };
        // A region that was rolled back may have forgotten that a table is strong.
        if pending.operations.iter().any(may_be_elsewhere) || model.forked_region == Some(baseline.node.region) {
            baseline = self.session_baseline(baseline);
            model.writes[pending.id].region = None;
            model.writes[pending.id].predecessors = baseline.visible.clone();
        }
        baseline
    }

    fn acknowledge(&mut self, pending: &PendingWrite, response: &Response) {
        let mut baseline = self.effective_baseline(pending);
        let mut model = self.model();
        let now = self.run.now();
        for (operation, table_baseline) in pending.operations.iter().zip(&pending.baselines) {
            let has_current_schema = !pending.is_retried && table_baseline.has_current_schema(&model);
            let entries = model.tables[operation.table].records.get_mut(&operation.key).into_iter().flatten();
            entries
                .filter(|entry| entry.write == pending.id)
                .for_each(|entry| entry.has_current_schema = has_current_schema);
            if table_baseline.is_checkable(&model) {
                self.check_success(&mut model, pending.id, operation, &baseline);
            }
        }
        model.writes[pending.id].acknowledged_at = Some(now);
        baseline.applied.insert(pending.id);
        baseline.visible.insert(pending.id);
        // Other regions confirmed it (202 says they did not). Which ones is known only if it waited for all.
        if pending.remote_acks > 0 && response.status != 202 && baseline.has_no_loss(&model) {
            model.writes[pending.id].is_remote = true;
            let regions = self.tenant().regions();
            if pending.remote_acks + 1 == regions.len() && baseline.has_no_move(&model) {
                regions.into_iter().for_each(|region| model.mark_applied(region, &baseline.applied));
            }
        }
        drop(model);
        self.update_session(&baseline, &baseline.applied, response);
        for (index, operation) in pending
            .operations
            .iter()
            .enumerate()
            .filter(|(_, operation)| operation.condition == Precondition::GeneratedKey)
        {
            let result = response.body["results"].get(index).unwrap_or(&response.body);
            self.check_generated_key(
                &pending.baselines[index],
                &operation.key,
                result["key"].as_str().unwrap_or_default(),
            );
        }
        // A returned record is checked like a read, and a counter that was just set must show exactly that value.
        if let (Some(fields), [operation]) = (response.body["record"]["fields"].as_object(), &pending.operations[..]) {
            self.check_record(&baseline, &operation.key, Some(&response.body["record"]));
            let is_mismatch = |(name, actual): &(&String, &Value)| {
                let is_counter = matches!(merge_rule(field_stem(name)), MergeRule::Counter | MergeRule::Stock)
                    && field_stem(name) != "score";
                is_counter
                    && matches!(operation.effect(field_stem(name)), Some(FieldEffect::Set(value)) if value != *actual)
            };
            if let Some((name, actual)) = fields.iter().find(is_mismatch) {
                self.report_record_violation(
                    Check::Counters,
                    &baseline,
                    &operation.key,
                    &format!("'{name}' was set, and reads {actual}"),
                );
            }
        }
    }

    /// Checks that the precondition of an operation could hold, and that it got nothing that another write has.
    // Invariant (clients): Unique values, new keys of strong tables and entity tags go to one write.
    fn check_success(&self, model: &mut TenantModel, id: WriteId, operation: &WriteOperation, baseline: &Baseline) {
        let WriteOperation { table, key, condition, is_constrained, .. } = operation;
        let history = model.history(*table, key, &baseline.visible, self.run.now()).without(id);
        let is_possible = match condition {
            Precondition::Any | Precondition::Create | Precondition::GeneratedKey => true,
            Precondition::Absent => history.may_be_absent(),
            Precondition::Exists | Precondition::EtagMatches(_) => history.may_exist(),
            Precondition::If(filter) => filter.must_and_may_match(&history).1,
        };
        let path = format!("{}/{}/{key}", self.tenant().name, model.tables[*table].name);
        if !is_possible {
            let check = if matches!(condition, Precondition::If(_)) { Check::Conditions } else { Check::Records };
            self.run
                .report_violation(check, &format!("{path}: {id} passed {condition:?} after {}", history.describe()));
        }
        // Only one write may match an entity tag in a region, or get a seat or an order's key under the constraint.
        let mut claims = Vec::new();
        if let (Precondition::EtagMatches(tag), Some(region)) = (condition, baseline.region) {
            claims.push((format!("{path} at {tag} in region {region}"), true));
        }
        if let Some(FieldEffect::Set(seat)) = operation.effect("seat") {
            let seat = normalise_seat(seat);
            claims
                .extend([(format!("seat {seat}"), *is_constrained), (format!("the new key {path}"), *is_constrained)]);
        }
        for (resource, is_constrained) in claims {
            if let Some(other) = model.claim(resource.clone(), id, is_constrained) {
                self.run.report_violation(Check::Uniqueness, &format!("writes {other} and {id} both got {resource}"));
            }
        }
    }

    /// Checks that a refusal has a cause: a discarded table or tenant, or an operation whose conditions may fail.
    fn check_refusal(&self, pending: &PendingWrite, call: &ApiCall, response: &Response) {
        let baseline = self.effective_baseline(pending);
        if self.check_discard_refusal(&baseline, call, response) {
            return;
        }
        let model = self.model();
        let now = self.run.now();
        let has_cause = |(operation, table_baseline): (&WriteOperation, &Baseline)| {
            let history = model.history(operation.table, &operation.key, &baseline.visible, now).without(pending.id);
            let is_sold = |seat: &Value| {
                let mut orders = model.tables[operation.table].records.keys();
                orders.any(|key| {
                    let mut sales = model.field_writes(operation.table, key, "seat");
                    sales.any(|(delta, sold)| delta != pending.id && normalise_seat(sold) == normalise_seat(seat))
                })
            };
            let is_possible = match (response.status, &operation.condition) {
                (404 | 412, Precondition::Exists) | (404, Precondition::If(_)) => history.may_be_absent(),
                (412, Precondition::If(filter)) => !filter.must_and_may_match(&history).0,
                (412, Precondition::Absent) => history.may_exist(),
                (404 | 412, Precondition::EtagMatches(_)) => true,
                // The table has changed while the filter was parsed.
                (409, Precondition::If(_)) => !table_baseline.has_current_schema(&model),
                // The stock may be too low, or another write may have the seat.
                (409, _) => match (operation.effect("units"), operation.effect("seat")) {
                    (Some(FieldEffect::Add(delta)), _) => {
                        *delta < 0 && history.counter_range("units").start().saturating_add(*delta) < 0
                    }
                    (_, Some(FieldEffect::Set(seat))) => is_sold(seat),
                    _ => false,
                },
                // The node may know the fields by other names or types.
                (422, _) => !table_baseline.has_current_schema(&model),
                _ => false,
            };
            is_possible || !table_baseline.is_checkable(&model)
        };
        if !pending.operations.iter().zip(&pending.baselines).any(has_cause) {
            let check = match response.status {
                404 | 412 => Check::Records,
                409 if pending.operations.iter().any(|operation| operation.effect("units").is_some()) => Check::Stock,
                _ => Check::Service,
            };
            drop(model);
            let message = format!("write {} was refused without a cause: {}", pending.id, response.body);
            self.report_record_violation(check, &baseline, &pending.operations[0].key, &message);
        }
    }
}
