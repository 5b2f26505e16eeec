//! The administrator of the protected tenant, who sends one change at a time, and the second person who approves it.

use super::setup::{TABLES, agreement, draw};
use crate::model::protection::Rule;
use crate::route::Call;
use crate::workload::run::{Outcome, PROTECTED, Run};
use crate::{Check, Node, Random, Route};
use serde_json::json;
use std::sync::Arc;

/// Changes protections and tables until the run is over.
pub async fn administer(run: Arc<Run>, mut random: Random) {
    while !run.is_over() {
        let (node, table, key) = draw(&run, &mut random);
        let change = |table, body| Route::ChangeTable.call(&[PROTECTED, table]).json(body);
        match random.below(12) {
            0 => turn(&run, node, Rule::Strict).await,
            1 | 2 => turn(&run, node, Rule::Limit).await,
            3 if random.percent(50) => swap_by_plan(&run, node).await,
            3 => drop(submit(&run, node, change(TABLES[0], json!({"swap_with": TABLES[1]})), true).await),
            4 | 5 => {
                let names = if random.percent(60) { json!({"card": "pan"}) } else { json!({"pan": "card"}) };
                submit(&run, node, change(table, json!({"rename_fields": names})), true).await;
            }
            6 | 7 => erase(&run, node, table, key).await,
            _ => turn(&run, node, Rule::Restriction(key)).await,
        }
        tokio::time::sleep(random.millis(20, 300)).await;
    }
}

/// Repeats the changes that are not acknowledged, until they are.
pub async fn complete(run: &Run) -> Result<(), String> {
    let switches = run.protected.model.lock().switches.clone();
    for (rule, switch) in switches.into_iter().filter(|(_, switch)| switch.is_pending) {
        let node = run.nodes(run.serving()).into_iter().find(|node| switch.is_current(*node));
        let node = node.expect("the node that acknowledged the last change knows it");
        let attempt = async || {
            turn(run, node, rule).await;
            if run.protected.model.lock().of(rule).is_pending {
                Err(format!("cannot toggle protection {rule:?}"))
            } else {
                Ok(())
            }
        };
        run.retry(&attempt).await?;
    }
    Ok(())
}

/// Turns a protection on or off, or repeats the request that did not succeed in that. Strict mode stays on.
async fn turn(run: &Run, node: Node, rule: Rule) {
    let mut switch = run.protected.model.lock().of(rule).clone();
    let is_final = switch.is_stuck || rule == Rule::Strict && switch.is_on();
    // A node that is behind would find nothing to change.
    if !switch.is_current(node) || is_final && !switch.is_pending {
        return;
    }
    if !switch.is_pending {
        switch.turn();
        run.protected.model.lock().of(rule).turn();
    }
    let step = |key, step| Route::TakeStep.call(&[key]).json(json!({"step": step}));
    let (call, is_guarded) = match rule {
        Rule::Limit => (agreement(run, switch.is_on()), true),
        Rule::Strict => (Route::Strict.call(&[PROTECTED]).json(json!({"enabled": true})), false),
        Rule::Restriction(key) if switch.is_on() => (step(key, "restrict"), false),
        Rule::Restriction(key) => (step(key, "lift"), true),
    };
    // The repetition of a change that has taken effect needs no approval.
    let outcome = submit(run, node, call.clone(), is_guarded && !switch.is_stuck).await;
    let mut model = run.protected.model.lock();
    match outcome {
        // A repetition may change nothing, and then shows only that the node knows this protection.
        Outcome::Done(_) if switch.is_stuck => {
            model.of(rule).is_pending = false;
            model.of(rule).observe(node, switch.known_to(node), switch.is_on());
        }
        Outcome::Done(_) => {
            model.of(rule).is_pending = false;
            model.catch_up(node);
        }
        Outcome::Unknown => model.of(rule).is_stuck = true,
        Outcome::Refused(response) if response.body["proposal"].is_null() => run.unexpected(node, &call, &response),
        Outcome::Refused(_) | Outcome::Unavailable => {}
    }
}

/// Sends a change, approves its proposal if there is one, and sends it again. In strict mode, a change with
/// `is_guarded` must not succeed without an approval.
async fn submit(run: &Run, node: Node, call: Call, is_guarded: bool) -> Outcome {
    let tenant = &run.protected;
    let request = format!("{} {}", call.request.path, json!(call.request.body));
    let call = call.bearer(&tenant.admin);
    let mut outcome = run.send(node, &call).await;
    if let Outcome::Refused(response) = &outcome
        && let Some(number) = response.body["proposal"].as_u64()
    {
        let approve = |by| Route::Decide.call(&[&number.to_string()]).bearer(by).json(json!({"approve": true}));
        if let Outcome::Done(_) = run.send(node, &approve(&tenant.admin)).await {
            run.violation(Check::Protections, &format!("the author of {request} has approved it"));
        }
        tenant.model.lock().approvals.entry(request.clone()).or_default().0 += 1;
        run.send(node, &approve(&tenant.approver)).await;
        outcome = run.send(node, &call).await;
    }
    let mut model = tenant.model.lock();
    let strict = model.of(Rule::Strict);
    if is_guarded && strict.is_on() && !strict.is_pending && matches!(outcome, Outcome::Done(_)) {
        let (sent, used) = model.approvals.entry(request.clone()).or_default();
        *used += 1;
        if used > sent {
            run.violation(Check::Protections, &format!("{request} needed no second person in strict mode"));
        }
    }
    outcome
}

/// Swaps the tables as the step of a plan, whose approval must count only once.
async fn swap_by_plan(run: &Run, node: Node) {
    let tenant = &run.protected;
    let body = json!({"swap_with": TABLES[1]});
    let step =
        json!({"method": "PATCH", "path": format!("/v1/tenants/{PROTECTED}/tables/{}", TABLES[0]), "body": body});
    let plan = Route::ProposePlan.call(&[]).bearer(&tenant.admin).json(json!({"tenant": PROTECTED, "steps": [step]}));
    let Outcome::Refused(response) = run.send(node, &plan).await else { return };
    let Some(number) = response.body["proposal"].as_u64().map(|number| number.to_string()) else { return };
    run.send(node, &Route::Decide.call(&[&number]).bearer(&tenant.approver).json(json!({"approve": true}))).await;
    let swap = Route::ChangeTable
        .call(&[PROTECTED, TABLES[0]])
        .bearer(&tenant.admin)
        .header("holdfast-proposal", &number)
        .json(body);
    if let [Outcome::Done(_), Outcome::Done(_)] = [run.send(node, &swap).await, run.send(node, &swap).await] {
        run.violation(Check::Protections, &format!("a step of the plan {number} was taken twice"));
    }
    run.send(node, &Route::EndPlan.call(&[&number]).bearer(&tenant.admin)).await;
}

/// Tries to erase a record if it is restricted. A node that is behind must refuse too.
async fn erase(run: &Run, node: Node, table: &str, key: &'static str) {
    let switch = run.protected.model.lock().of(Rule::Restriction(key)).clone();
    if !switch.is_on() || switch.is_pending {
        return;
    }
    let call = Route::Erase.call(&[PROTECTED]).bearer(&run.protected.admin).json(json!({"records": {table: [key]}}));
    match run.send(node, &call).await {
        Outcome::Done(_) => run.violation(Check::Protections, &format!("the restricted {table}/{key} is erased")),
        Outcome::Refused(response) if response.status != 409 => run.unexpected(node, &call, &response),
        Outcome::Unknown => run.protected.model.lock().of(Rule::Restriction(key)).is_stuck = true,
        Outcome::Refused(_) | Outcome::Unavailable => {}
    }
}
