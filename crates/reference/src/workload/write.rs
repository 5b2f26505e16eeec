//! Sends writes, enters them in the model, and checks their responses.
//!
//! `Client::begin` enters a write before it is sent; `Client::acknowledge` and `Client::judge_refusal` check the
//! response. A [`Baseline`] is the model's state when the request was sent, with the writes that it must see. A table's
//! constraint is its minimum (stock), or that it is strong: all its writes go through the home region.

use super::client::{Baseline, Client};
use super::run::Outcome;
use crate::model::filter::{Filter, fold};
use crate::model::record::{Change, Effect, Effects, Entry};
use crate::model::table::{Constraint, Role, Rule, rule, stem};
use crate::model::{Model, Write, WriteId};
use crate::route::Call;
use crate::{Check, Feature, Response, Route};
use serde_json::{Map, Value, json};

/// The number of attempts for a write whose outcome is unknown, all with the same idempotency key.
const ATTEMPTS: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    Any,
    Absent,
    Exists,
    Matches(String),
    /// The record exists, and matches.
    If(Filter),
    /// A patch that creates a missing record.
    Create,
    /// A put under a generated key.
    NewKey,
}

/// Returns the seat that a value names, in any spelling.
fn seat_of(value: &Value) -> String {
    fold(&value.to_string())
}

#[derive(Clone, Debug)]
pub struct Operation {
    pub table: usize,
    pub key: String,
    change: Change,
    condition: Condition,
    /// Whether the constraint of its table held when it was sent.
    is_constrained: bool,
}

impl Operation {
    pub fn new(table: usize, key: &str, change: Change, condition: Condition) -> Self {
        Self { table, key: key.to_owned(), change, condition, is_constrained: false }
    }

    fn effect(&self, field: &str) -> Option<&Effect> {
        let (Change::Put(fields) | Change::Patch(fields)) = &self.change else { return None };
        fields.get(field)
    }

    /// Returns the members of the request's body that say what changes.
    fn body(&self, model: &Model) -> Value {
        let members = |fields: &Effects, adds: bool| -> Map<String, Value> {
            let member = |(field, effect): (&String, &Effect)| {
                let name = model.tables[self.table].name_of(field).unwrap_or(field).to_owned();
                match effect {
                    Effect::Set(value) => (!adds).then(|| (name, value.clone())),
                    Effect::Add(by) => adds.then(|| (name, json!(by))),
                }
            };
            fields.iter().filter_map(member).collect()
        };
        match &self.change {
            Change::Put(fields) => json!({"fields": members(fields, false)}),
            Change::Patch(fields) => {
                let mut body = json!({"set": members(fields, false), "increment": members(fields, true)});
                match self.condition {
                    Condition::If(filter) => body["if"] = json!(filter.to_string()),
                    Condition::Create => body["create"] = json!(true),
                    _ => {}
                }
                body
            }
            Change::Delete => json!({}),
        }
    }

    fn in_transaction(&self, model: &Model) -> Value {
        let mut body = self.body(model);
        body["op"] = json!(self.route().operation().0.to_lowercase());
        body["table"] = json!(model.tables[self.table].name);
        body["key"] = json!(self.key);
        match &self.condition {
            Condition::Any => body["overwrite"] = json!(true),
            Condition::Absent => body["if_none_match"] = json!("*"),
            Condition::Exists => body["if_match"] = json!("*"),
            Condition::Matches(tag) => body["if_match"] = json!(tag),
            Condition::If(filter) => body["if"] = json!(filter.to_string()),
            Condition::Create => {}
            Condition::NewKey => drop(body.as_object_mut().and_then(|members| members.remove("key"))),
        }
        body
    }

    const fn route(&self) -> Route {
        match self.change {
            Change::Put(_) => Route::Put,
            Change::Patch(_) => Route::Patch,
            Change::Delete => Route::Delete,
        }
    }
}

struct PendingWrite {
    id: WriteId,
    operations: Vec<Operation>,
    /// The baseline of each operation's table.
    baselines: Vec<Baseline>,
    /// The number of other regions that have to confirm it.
    remote: usize,
    /// Whether it was sent more than once, perhaps to other nodes.
    is_repeated: bool,
}

impl Client {
    /// Writes one record, or several in a transaction. Returns whether that was acknowledged.
    pub async fn write(&mut self, operations: Vec<Operation>) -> bool {
        if operations.is_empty() {
            return false;
        }
        let mut sending = self.begin(operations);
        let call = self.request(&sending);
        let mut node = sending.baselines[0].node;
        let mut is_unknown = false;
        for _ in 0..ATTEMPTS {
            match self.run.send(node, &call).await {
                Outcome::Done(response) => {
                    self.acknowledge(&sending, &response);
                    return true;
                }
                // The first attempt may still be on its way.
                Outcome::Refused(_) if is_unknown => return false,
                Outcome::Refused(response) => {
                    self.judge_refusal(&sending, &call, &response);
                    break;
                }
                Outcome::Unavailable if !is_unknown => break,
                Outcome::Unavailable | Outcome::Unknown => is_unknown = true,
            }
            self.pause(100, 1_500).await;
            // A region that has lost its disks does not know the idempotency key.
            if !sending.baselines[0].is_lossless(&self.model()) {
                return false;
            }
            node = self.node();
            sending.is_repeated = true;
        }
        // After an attempt with an unknown outcome, the write may still take effect at any time.
        self.model().writes[sending.id].is_refused = !is_unknown;
        self.fail_over();
        false
    }

    fn begin(&mut self, mut operations: Vec<Operation>) -> PendingWrite {
        let node = self.node();
        let regions = self.tenant().regions();
        let is_moving = self.model().is_moving();
        let strong: Vec<Constraint> = {
            let model = self.model();
            let tables = operations.iter().map(|operation| &model.tables[operation.table]);
            tables.filter(|table| table.role != Role::Stock).map(|table| table.constraint).collect()
        };
        // A write of a strong table takes effect in the home region; while it becomes strong, the region is unknown.
        let region = match () {
            () if is_moving && strong.iter().any(|constraint| *constraint != Constraint::Absent) => None,
            () if strong.contains(&Constraint::Holds) || node.region == regions[0] => Some(regions[0]),
            () if strong.contains(&Constraint::Requested) => None,
            () => Some(node.region),
        };
        let baselines: Vec<Baseline> = operations.iter().map(|one| self.baseline(node, one.table, region)).collect();
        let waits = self.has(Feature::Durability) && self.random.percent(20) && regions.len() > 1 && !is_moving;
        let remote = if waits { 1 + self.random.index(regions.len() - 1) } else { 0 };
        let mut model = self.model();
        let sent = self.run.now();
        let id = model.writes.len();
        model.writes.push(Write { region, sent, saw: baselines[0].seen.clone(), ..Write::default() });
        for operation in &mut operations {
            if let Change::Put(fields) | Change::Patch(fields) = &mut operation.change
                && let Some(tag) = fields.get_mut("tag")
            {
                *tag =
                    Effect::Set(json!(format!("{}~{id}~{}~{}~", self.tenant().name, operation.table, operation.key)));
            }
            let table = &mut model.tables[operation.table];
            operation.is_constrained = table.constraint == Constraint::Holds;
            let creates = operation.condition == Condition::Create;
            let entry = Entry { write: id, change: operation.change.clone(), is_settled: false, creates };
            table.records.entry(operation.key.clone()).or_default().push(entry);
        }
        PendingWrite { id, operations, baselines, remote, is_repeated: false }
    }

    fn request(&mut self, sending: &PendingWrite) -> Call {
        let call = match &sending.operations[..] {
            [one] if one.condition != Condition::Any => {
                let route = if one.condition == Condition::NewKey { Route::Insert } else { one.route() };
                let call = self.call(route, one.table, &one.key);
                let call = match &one.condition {
                    Condition::Matches(tag) => call.header("if-match", format_args!("\"{tag}\"")),
                    Condition::Exists => call.header("if-match", "*"),
                    Condition::Absent | Condition::Any => call.header("if-none-match", "*"),
                    Condition::If(filter) if route != Route::Patch => call.query("if", filter),
                    Condition::If(_) | Condition::Create | Condition::NewKey => call,
                };
                let call = if self.random.percent(40) { call.header("prefer", "return=representation") } else { call };
                if one.route() == Route::Delete { call } else { call.json(one.body(&self.model())) }
            }
            several => {
                let model = self.model();
                let operations: Vec<Value> = several.iter().map(|one| one.in_transaction(&model)).collect();
                Route::Transact.call(&[self.tenant().name]).json(json!({"operations": operations}))
            }
        };
        let call = self.as_agent(call).header("idempotency-key", format_args!("w{}", sending.id));
        if sending.remote > 0 {
            call.header("holdfast-durability", format_args!("remote:{}", sending.remote))
        } else {
            call
        }
    }

    /// Returns the baseline of a write. If its table may have become strong meanwhile, or the home may have moved, the
    /// write may have gone to another region, and then needs to see only the writes of its session.
    fn effective(&self, sending: &PendingWrite) -> Baseline {
        let mut model = self.model();
        let mut baseline = sending.baselines[0].clone();
        let is_in_place = baseline.is_in_place(&model);
        let is_at_home = baseline.region == Some(self.tenant().home());
        let may_be_elsewhere = |one: &Operation| {
            let table = &model.tables[one.table];
            let may_be_strong = table.role != Role::Stock && table.constraint != Constraint::Absent;
            may_be_strong && (!is_in_place || !is_at_home && !one.is_constrained)
        };
        // A region that was rolled back may have forgotten that a table is strong.
        if sending.operations.iter().any(may_be_elsewhere) || model.forked == Some(baseline.node.region) {
            baseline = self.anywhere(baseline);
            model.writes[sending.id].region = None;
            model.writes[sending.id].saw = baseline.seen.clone();
        }
        baseline
    }

    fn acknowledge(&mut self, sending: &PendingWrite, response: &Response) {
        let mut baseline = self.effective(sending);
        let mut model = self.model();
        let now = self.run.now();
        for (operation, of_table) in sending.operations.iter().zip(&sending.baselines) {
            let is_settled = !sending.is_repeated && of_table.is_settled(&model);
            let entries = model.tables[operation.table].records.get_mut(&operation.key).into_iter().flatten();
            entries.filter(|entry| entry.write == sending.id).for_each(|entry| entry.is_settled = is_settled);
            if of_table.can_judge(&model) {
                self.judge_success(&mut model, sending.id, operation, &baseline);
            }
        }
        model.writes[sending.id].acknowledged = Some(now);
        baseline.applied.insert(sending.id);
        baseline.seen.insert(sending.id);
        // Other regions confirmed it (202 says they did not). Which ones is known only if it waited for all.
        if sending.remote > 0 && response.status != 202 && baseline.is_lossless(&model) {
            model.writes[sending.id].is_remote = true;
            let regions = self.tenant().regions();
            if sending.remote + 1 == regions.len() && baseline.is_in_place(&model) {
                regions.into_iter().for_each(|region| model.apply(region, &baseline.applied));
            }
        }
        drop(model);
        self.update_session(&baseline, &baseline.applied, response);
        for (index, one) in sending.operations.iter().enumerate().filter(|(_, one)| one.condition == Condition::NewKey)
        {
            let result = response.body["results"].get(index).unwrap_or(&response.body);
            self.judge_generated(&sending.baselines[index], &one.key, result["key"].as_str().unwrap_or_default());
        }
        // A returned record is checked like a read, and a counter that was just set must show exactly that value.
        if let (Some(fields), [operation]) = (response.body["record"]["fields"].as_object(), &sending.operations[..]) {
            self.judge_record(&baseline, &operation.key, Some(&response.body["record"]));
            let is_other = |(name, found): &(&String, &Value)| {
                let is_counter = matches!(rule(stem(name)), Rule::Counter | Rule::Stock) && stem(name) != "score";
                is_counter && matches!(operation.effect(stem(name)), Some(Effect::Set(value)) if value != *found)
            };
            if let Some((name, found)) = fields.iter().find(is_other) {
                self.violation(
                    Check::Counters,
                    &baseline,
                    &operation.key,
                    &format!("'{name}' was set, and reads {found}"),
                );
            }
        }
    }

    /// Checks that the precondition of an operation could hold, and that it got nothing that another write has.
    // Invariant (clients): Unique values, new keys of strong tables and entity tags go to one write.
    fn judge_success(&self, model: &mut Model, id: WriteId, operation: &Operation, baseline: &Baseline) {
        let Operation { table, key, condition, is_constrained, .. } = operation;
        let history = model.history(*table, key, &baseline.seen, self.run.now()).without(id);
        let is_possible = match condition {
            Condition::Any | Condition::Create | Condition::NewKey => true,
            Condition::Absent => history.may_be_absent(),
            Condition::Exists | Condition::Matches(_) => history.may_exist(),
            Condition::If(filter) => filter.judge(&history).1,
        };
        let path = format!("{}/{}/{key}", self.tenant().name, model.tables[*table].name);
        if !is_possible {
            let check = if matches!(condition, Condition::If(_)) { Check::Conditions } else { Check::Records };
            self.run.violation(check, &format!("{path}: {id} passed {condition:?} after {}", history.describe()));
        }
        // Only one write may match an entity tag in a region, or get a seat or an order's key under the constraint.
        let mut claims = Vec::new();
        if let (Condition::Matches(tag), Some(region)) = (condition, baseline.region) {
            claims.push((format!("{path} at {tag} in region {region}"), true));
        }
        if let Some(Effect::Set(seat)) = operation.effect("seat") {
            let seat = seat_of(seat);
            claims
                .extend([(format!("seat {seat}"), *is_constrained), (format!("the new key {path}"), *is_constrained)]);
        }
        for (what, is_constrained) in claims {
            if let Some(other) = model.claim(what.clone(), id, is_constrained) {
                self.run.violation(Check::Uniqueness, &format!("writes {other} and {id} both got {what}"));
            }
        }
    }

    /// Checks that a refusal has a cause: a discarded table or tenant, or an operation whose conditions may fail.
    fn judge_refusal(&self, sending: &PendingWrite, call: &Call, response: &Response) {
        let baseline = self.effective(sending);
        if self.is_hidden(&baseline, call, response) {
            return;
        }
        let model = self.model();
        let now = self.run.now();
        let has_cause = |(operation, of_table): (&Operation, &Baseline)| {
            let history = model.history(operation.table, &operation.key, &baseline.seen, now).without(sending.id);
            let is_sold = |seat: &Value| {
                let mut orders = model.tables[operation.table].records.keys();
                orders.any(|key| {
                    let mut sales = model.writers(operation.table, key, "seat");
                    sales.any(|(by, sold)| by != sending.id && seat_of(sold) == seat_of(seat))
                })
            };
            let is_possible = match (response.status, &operation.condition) {
                (404 | 412, Condition::Exists) | (404, Condition::If(_)) => history.may_be_absent(),
                (412, Condition::If(filter)) => !filter.judge(&history).0,
                (412, Condition::Absent) => history.may_exist(),
                (404 | 412, Condition::Matches(_)) => true,
                // The table has changed while the filter was parsed.
                (409, Condition::If(_)) => !of_table.is_settled(&model),
                // The stock may be too low, or another write may have the seat.
                (409, _) => match (operation.effect("units"), operation.effect("seat")) {
                    (Some(Effect::Add(by)), _) => *by < 0 && history.sum("units").start().saturating_add(*by) < 0,
                    (_, Some(Effect::Set(seat))) => is_sold(seat),
                    _ => false,
                },
                // The node may know the fields by other names or types.
                (422, _) => !of_table.is_settled(&model),
                _ => false,
            };
            is_possible || !of_table.can_judge(&model)
        };
        if !sending.operations.iter().zip(&sending.baselines).any(has_cause) {
            let check = match response.status {
                404 | 412 => Check::Records,
                409 if sending.operations.iter().any(|one| one.effect("units").is_some()) => Check::Stock,
                _ => Check::Service,
            };
            drop(model);
            let why = format!("write {} was refused without a cause: {}", sending.id, response.body);
            self.violation(check, &baseline, &sending.operations[0].key, &why);
        }
    }
}
