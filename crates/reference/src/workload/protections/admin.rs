//! The administrator of the protected tenant, who sends one change at a time, and the second person who approves it.

use super::setup::{TABLES, agreement_call, random_target};
use crate::model::protection::Protection;
use crate::route::ApiCall;
use crate::workload::run::{PROTECTED_TENANT, RequestOutcome, RunState};
use crate::{Check, Node, Random, Route};
use serde_json::json;
use std::sync::Arc;

/// Changes protections and tables until the run is over.
pub async fn run_admin(run: Arc<RunState>, mut random: Random) {
    while !run.is_over() {
        let (node, table, key) = random_target(&run, &mut random);
        let change = |table, body| Route::ChangeTable.call(&[PROTECTED_TENANT, table]).json(body);
        match random.below(12) {
            0 => toggle(&run, node, Protection::StrictMode).await,
            1 | 2 => toggle(&run, node, Protection::CategoryLimit).await,
            3 if random.chance(50) => swap_by_plan(&run, node).await,
            3 => drop(submit(&run, node, change(TABLES[0], json!({"swap_with": TABLES[1]})), true).await),
            4 | 5 => {
                let names = if random.chance(60) { json!({"card": "pan"}) } else { json!({"pan": "card"}) };
                submit(&run, node, change(table, json!({"rename_fields": names})), true).await;
            }
            6 | 7 => try_erase_restricted(&run, node, table, key).await,
            _ => toggle(&run, node, Protection::Restriction(key)).await,
        }
        tokio::time::sleep(random.millis(20, 300)).await;
    }
}

/// Repeats the changes that are not acknowledged, until they are.
pub async fn complete_pending(run: &RunState) -> Result<(), String> {
    let switches = run.protected.model.lock().switches.clone();
    for (protection, switch) in switches.into_iter().filter(|(_, switch)| switch.is_pending) {
        let node = run.nodes(run.serving_regions()).into_iter().find(|node| switch.is_current(*node));
        let node = node.expect("the node that acknowledged the last change knows it");
        let attempt = async || {
            toggle(run, node, protection).await;
            if run.protected.model.lock().switch_mut(protection).is_pending {
                Err(format!("cannot toggle protection {protection:?}"))
            } else {
                Ok(())
            }
        };
        run.retry(&attempt).await?;
    }
    Ok(())
}

/// Turns a protection on or off, or repeats the request that did not succeed in that. Strict mode stays on.
async fn toggle(run: &RunState, node: Node, protection: Protection) {
    let mut switch = run.protected.model.lock().switch_mut(protection).clone();
    let is_final = switch.has_unknown_outcome || protection == Protection::StrictMode && switch.is_on();
    // A node that is behind would find nothing to change.
    if !switch.is_current(node) || is_final && !switch.is_pending {
        return;
    }
    if !switch.is_pending {
        switch.toggle();
        run.protected.model.lock().switch_mut(protection).toggle();
    }
    let step = |key, step| Route::TakeStep.call(&[key]).json(json!({"step": step}));
    let (call, needs_approval) = match protection {
        Protection::CategoryLimit => (agreement_call(run, switch.is_on()), true),
        Protection::StrictMode => (Route::Strict.call(&[PROTECTED_TENANT]).json(json!({"enabled": true})), false),
        Protection::Restriction(key) if switch.is_on() => (step(key, "restrict"), false),
        Protection::Restriction(key) => (step(key, "lift"), true),
    };
    // The repetition of a change that has taken effect needs no approval.
    let outcome = submit(run, node, call.clone(), needs_approval && !switch.has_unknown_outcome).await;
    let mut model = run.protected.model.lock();
    match outcome {
        // A repetition may change nothing, and then shows only that the node knows this protection.
        RequestOutcome::Done(_) if switch.has_unknown_outcome => {
            model.switch_mut(protection).is_pending = false;
            model.switch_mut(protection).observe(node, switch.toggles_known_to(node), switch.is_on());
        }
        RequestOutcome::Done(_) => {
            model.switch_mut(protection).is_pending = false;
            model.catch_up(node);
        }
        RequestOutcome::Unknown => model.switch_mut(protection).has_unknown_outcome = true,
        RequestOutcome::Refused(response) if response.body["proposal"].is_null() => {
            run.report_unexpected(node, &call, &response)
        }
        RequestOutcome::Refused(_) | RequestOutcome::Unavailable => {}
    }
}

/// Sends a change, approves its proposal if there is one, and sends it again. In strict mode, a change with
/// `needs_approval` must not succeed without an approval.
async fn submit(run: &RunState, node: Node, call: ApiCall, needs_approval: bool) -> RequestOutcome {
    let tenant = &run.protected;
    let request = format!("{} {}", call.request.path, json!(call.request.body));
    let call = call.bearer(&tenant.admin_token);
    let mut outcome = run.send(node, &call).await;
    if let RequestOutcome::Refused(response) = &outcome
        && let Some(number) = response.body["proposal"].as_u64()
    {
        let approve = |token| Route::Decide.call(&[&number.to_string()]).bearer(token).json(json!({"approve": true}));
        if let RequestOutcome::Done(_) = run.send(node, &approve(&tenant.admin_token)).await {
            run.report_violation(Check::Protections, &format!("the author of {request} has approved it"));
        }
        tenant.model.lock().approvals.entry(request.clone()).or_default().0 += 1;
        run.send(node, &approve(&tenant.approver_token)).await;
        outcome = run.send(node, &call).await;
    }
    let mut model = tenant.model.lock();
    let strict = model.switch_mut(Protection::StrictMode);
    if needs_approval && strict.is_on() && !strict.is_pending && matches!(outcome, RequestOutcome::Done(_)) {
        let (sent_count, used_count) = model.approvals.entry(request.clone()).or_default();
        *used_count += 1;
        if used_count > sent_count {
            run.report_violation(Check::Protections, &format!("{request} needed no second person in strict mode"));
        }
    }
    outcome
}

/// Swaps the tables as the step of a plan, whose approval must count only once.
async fn swap_by_plan(run: &RunState, node: Node) {
    let tenant = &run.protected;
    let body = json!({"swap_with": TABLES[1]});
    let step = json!({"method": "PATCH", "path": format!("/v1/tenants/{PROTECTED_TENANT}/tables/{}", TABLES[0]), "body": body});
    let plan = Route::ProposePlan
        .call(&[])
        .bearer(&tenant.admin_token)
        .json(json!({"tenant": PROTECTED_TENANT, "steps": [step]}));
    let RequestOutcome::Refused(response) = run.send(node, &plan).await else { return };
    let Some(number) = response.body["proposal"].as_u64().map(|number| number.to_string()) else { return };
    run.send(node, &Route::Decide.call(&[&number]).bearer(&tenant.approver_token).json(json!({"approve": true}))).await;
    let swap = Route::ChangeTable
        .call(&[PROTECTED_TENANT, TABLES[0]])
        .bearer(&tenant.admin_token)
        .header("holdfast-proposal", &number)
        .json(body);
    if let [RequestOutcome::Done(_), RequestOutcome::Done(_)] =
        [run.send(node, &swap).await, run.send(node, &swap).await]
    {
        run.report_violation(Check::Protections, &format!("a step of the plan {number} was taken twice"));
    }
    run.send(node, &Route::EndPlan.call(&[&number]).bearer(&tenant.admin_token)).await;
}

/// Tries to erase a record if it is restricted. A node that is behind must refuse too.
async fn try_erase_restricted(run: &RunState, node: Node, table: &str, key: &'static str) {
    let switch = run.protected.model.lock().switch_mut(Protection::Restriction(key)).clone();
    if !switch.is_on() || switch.is_pending {
        return;
    }
    let call = Route::Erase
        .call(&[PROTECTED_TENANT])
        .bearer(&run.protected.admin_token)
        .json(json!({"records": {table: [key]}}));
    match run.send(node, &call).await {
        RequestOutcome::Done(_) => {
            run.report_violation(Check::Protections, &format!("the restricted {table}/{key} is erased"))
        }
        RequestOutcome::Refused(response) if response.status != 409 => run.report_unexpected(node, &call, &response),
        RequestOutcome::Unknown => {
            run.protected.model.lock().switch_mut(Protection::Restriction(key)).has_unknown_outcome = true
        }
        RequestOutcome::Refused(_) | RequestOutcome::Unavailable => {}
    }
}
