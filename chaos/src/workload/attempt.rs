//! Executes one operation, retrying until its timeout, and determines its outcome.

use super::{Errand, Shared};
use crate::client::{Answer, CALL_WITHIN, WAITING_CALL_WITHIN, call};
use crate::history::{Operation, OperationKind, OperationOutcome};
use holdfast_client::{Failure, Method, Request};
use serde_json::json;
use std::time::Duration;

/// The time from the start of an operation until the client gives up.
const OPERATION_WITHIN_US: u64 = 10_000_000;
/// The pause after all nodes of the region were tried without success.
const ROUND_PAUSE: Duration = Duration::from_millis(25);

/// The result of one attempt.
enum Attempt {
    Done(Box<Answer>),
    /// The operation was certainly not applied, and no other node will apply it either.
    Refused(String),
    /// This node did not apply the operation, but another one may.
    Elsewhere(String),
    /// The outcome is unknown.
    Lost(String),
}

impl Shared {
    /// Executes an operation and records it in the history. Returns the session's new consistency token.
    pub(super) async fn carry_out(&self, mut errand: Errand) -> Option<String> {
        let (place, mut operation) = self.begin(errand.act.clone(), errand.home);
        let answered = self.repeat(&mut errand, &mut operation).await;
        operation.act = errand.act;
        let mut seen = None;
        if let Some((index, answer)) = answered {
            if let OperationKind::RegisterRead { value, .. } | OperationKind::RoamRead { value, .. } =
                &mut operation.act
            {
                *value = answer.body["fields"]["value"].as_u64();
            }
            operation.outcome = OperationOutcome::Ok;
            operation.served = Some(self.endpoint(index).region);
            operation.request = Some(answer.request);
            operation.is_replayed = answer.is_replayed;
            seen = answer.seen;
        }
        self.end(place, operation);
        seen
    }

    /// Tries nodes until one succeeds, and returns its index and response. Records the outcome and error of failed
    /// attempts in the operation.
    async fn repeat(&self, errand: &mut Errand, operation: &mut Operation) -> Option<(usize, Box<Answer>)> {
        let give_up_us = operation.invoked_us + OPERATION_WITHIN_US;
        let mut region = errand.home;
        operation.outcome = OperationOutcome::Failed;
        while self.now_us() < give_up_us {
            if errand.may_leave && operation.outcome == OperationOutcome::Failed && self.compass.is_gone(region) {
                region = (region + 1) % self.settings.regions.len();
                self.leave(errand);
            }
            for index in self.compass.round(region) {
                match self.attempt(errand, index).await {
                    Attempt::Done(answer) => return Some((index, answer)),
                    Attempt::Refused(why) => {
                        operation.error = Some(why);
                        return None;
                    }
                    Attempt::Elsewhere(why) => operation.error = Some(why),
                    Attempt::Lost(why) => {
                        if errand.act.is_write() {
                            operation.outcome = OperationOutcome::Unknown;
                        }
                        operation.error = Some(why);
                    }
                }
                if self.now_us() >= give_up_us {
                    break;
                }
            }
            if operation.outcome == OperationOutcome::Unknown || !errand.may_leave || !self.compass.is_gone(region) {
                tokio::time::sleep(ROUND_PAUSE).await;
            }
        }
        None
    }

    /// Replaces an operation on a register by a creation when the client fails over, because registers are linearizable
    /// only in their home region.
    fn leave(&self, errand: &mut Errand) {
        if matches!(errand.act, OperationKind::RegisterRead { .. } | OperationKind::RegisterWrite { .. }) {
            errand.act = self.create(errand.home, errand.number);
        }
    }

    async fn attempt(&self, errand: &Errand, index: usize) -> Attempt {
        let call = self.call(errand);
        match self.client.send(self.endpoint(index), &call).await {
            Ok(answer) if answer.is_success() => Attempt::Done(Box::new(answer)),
            Ok(answer) if answer.status == 404 && !errand.act.is_write() => Attempt::Done(Box::new(answer)),
            Ok(answer) => {
                let why = format!("{}: {}", self.endpoint(index).node, answer.problem());
                match answer.status {
                    // This node did not apply it: 425 (replica is behind) or 429 (too many requests).
                    425 | 429 => Attempt::Elsewhere(why),
                    500.. => {
                        self.compass.slow(index);
                        Attempt::Lost(why)
                    }
                    _ => Attempt::Refused(why),
                }
            }
            Err(Failure::NotSent { why, .. }) => {
                self.compass.refused(index);
                Attempt::Elsewhere(format!("{}: {why}", self.endpoint(index).node))
            }
            Err(Failure::Lost(why)) => {
                self.compass.slow(index);
                Attempt::Lost(format!("{}: {why}", self.endpoint(index).node))
            }
        }
    }

    fn call(&self, errand: &Errand) -> Request {
        let path = format!("{}/records/{}", self.settings.table, errand.act.key());
        let (method, query, body) = match &errand.act {
            OperationKind::Create { .. } => (Method::PUT, "", Some(json!({"fields": {"value": errand.number}}))),
            OperationKind::RegisterWrite { value, .. }
            | OperationKind::HotWrite { value, .. }
            | OperationKind::RoamWrite { value, .. } => (Method::PATCH, "", Some(json!({"set": {"value": value}}))),
            OperationKind::Add { .. } => (Method::PATCH, "", Some(json!({"increment": {"count": 1}}))),
            OperationKind::RegisterRead { .. } => (Method::GET, "?level=linearizable", None),
            OperationKind::RoamRead { .. } => (Method::GET, "?level=session", None),
        };
        let is_patch = method == Method::PATCH;
        let within =
            if matches!(errand.act, OperationKind::RoamRead { .. }) { WAITING_CALL_WITHIN } else { CALL_WITHIN };
        let mut call = call(method, format!("{path}{query}"), &self.settings.token).within(within);
        if let Some(body) = body {
            let home = &self.settings.regions[errand.home];
            call = call.json(&body).header("idempotency-key", format!("{}-{home}-{}", self.run, errand.number));
        }
        if is_patch {
            call = call.header("if-match", "*");
        }
        match &errand.seen {
            Some(seen) => call.header("holdfast-session", seen),
            None => call,
        }
    }
}
