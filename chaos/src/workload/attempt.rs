//! Executes one operation, retrying until its timeout, and determines its outcome.

use super::{LoadState, OperationPlan};
use crate::client::{ApiResponse, LOAD_REQUEST_TIMEOUT, SESSION_READ_TIMEOUT, api_request};
use crate::history::{Operation, OperationKind, OperationOutcome};
use holdfast_client::{Failure, Method, Request};
use serde_json::json;
use std::time::Duration;

/// The time from the start of an operation until the client gives up.
const OPERATION_TIMEOUT_US: u64 = 10_000_000;
/// The pause after all nodes of the region were tried without success.
const RETRY_BACKOFF: Duration = Duration::from_millis(25);

/// The result of one attempt.
enum AttemptOutcome {
    Done(Box<ApiResponse>),
    /// The operation was certainly not applied, and no other node will apply it either.
    Refused(String),
    /// This node did not apply the operation, but another one may.
    TryNextNode(String),
    /// The outcome is unknown.
    Unknown(String),
}

impl LoadState {
    /// Executes an operation and records it in the history. Returns the session's new consistency token.
    pub(super) async fn execute(&self, mut plan: OperationPlan) -> Option<String> {
        let (history_index, mut operation) = self.record_start(plan.kind.clone(), plan.home);
        let result = self.send_with_retries(&mut plan, &mut operation).await;
        operation.act = plan.kind;
        let mut consistency_token = None;
        if let Some((index, response)) = result {
            if let OperationKind::RegisterRead { value, .. } | OperationKind::RoamRead { value, .. } =
                &mut operation.act
            {
                *value = response.body["fields"]["value"].as_u64();
            }
            operation.outcome = OperationOutcome::Ok;
            operation.served = Some(self.endpoint(index).region);
            operation.request = Some(response.request_id);
            operation.is_replayed = response.is_replayed;
            consistency_token = response.consistency_token;
        }
        self.record_end(history_index, operation);
        consistency_token
    }

    /// Tries nodes until one succeeds, and returns its index and response. Records the outcome and error of failed
    /// attempts in the operation.
    async fn send_with_retries(
        &self,
        plan: &mut OperationPlan,
        operation: &mut Operation,
    ) -> Option<(usize, Box<ApiResponse>)> {
        let deadline_us = operation.invoked_us + OPERATION_TIMEOUT_US;
        let mut region = plan.home;
        operation.outcome = OperationOutcome::Failed;
        while self.now_us() < deadline_us {
            if plan.may_fail_over
                && operation.outcome == OperationOutcome::Failed
                && self.selector.is_region_down(region)
            {
                region = (region + 1) % self.settings.regions.len();
                self.adapt_for_failover(plan);
            }
            for index in self.selector.candidates(region) {
                match self.attempt(plan, index).await {
                    AttemptOutcome::Done(response) => return Some((index, response)),
                    AttemptOutcome::Refused(reason) => {
                        operation.error = Some(reason);
                        return None;
                    }
                    AttemptOutcome::TryNextNode(reason) => operation.error = Some(reason),
                    AttemptOutcome::Unknown(reason) => {
                        if plan.kind.is_write() {
                            operation.outcome = OperationOutcome::Unknown;
                        }
                        operation.error = Some(reason);
                    }
                }
                if self.now_us() >= deadline_us {
                    break;
                }
            }
            if operation.outcome == OperationOutcome::Unknown
                || !plan.may_fail_over
                || !self.selector.is_region_down(region)
            {
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
        None
    }

    /// Replaces an operation on a register by a creation when the client fails over, because registers are linearizable
    /// only in their home region.
    fn adapt_for_failover(&self, plan: &mut OperationPlan) {
        if matches!(plan.kind, OperationKind::RegisterRead { .. } | OperationKind::RegisterWrite { .. }) {
            plan.kind = self.create_operation(plan.home, plan.number);
        }
    }

    async fn attempt(&self, plan: &OperationPlan, index: usize) -> AttemptOutcome {
        let request = self.build_request(plan);
        match self.client.send(self.endpoint(index), &request).await {
            Ok(response) if response.is_success() => AttemptOutcome::Done(Box::new(response)),
            Ok(response) if response.status == 404 && !plan.kind.is_write() => AttemptOutcome::Done(Box::new(response)),
            Ok(response) => {
                let reason = format!("{}: {}", self.endpoint(index).node, response.describe_problem());
                match response.status {
                    // This node did not apply it: 425 (replica is behind) or 429 (too many requests).
                    425 | 429 => AttemptOutcome::TryNextNode(reason),
                    500.. => {
                        self.selector.mark_slow(index);
                        AttemptOutcome::Unknown(reason)
                    }
                    _ => AttemptOutcome::Refused(reason),
                }
            }
            Err(Failure::NotSent { why: reason, .. }) => {
                self.selector.mark_refusing(index);
                AttemptOutcome::TryNextNode(format!("{}: {reason}", self.endpoint(index).node))
            }
            Err(Failure::Lost(reason)) => {
                self.selector.mark_slow(index);
                AttemptOutcome::Unknown(format!("{}: {reason}", self.endpoint(index).node))
            }
        }
    }

    fn build_request(&self, plan: &OperationPlan) -> Request {
        let path = format!("{}/records/{}", self.settings.table_path, plan.kind.key());
        let (method, query, body) = match &plan.kind {
            OperationKind::Create { .. } => (Method::PUT, "", Some(json!({"fields": {"value": plan.number}}))),
            OperationKind::RegisterWrite { value, .. }
            | OperationKind::HotWrite { value, .. }
            | OperationKind::RoamWrite { value, .. } => (Method::PATCH, "", Some(json!({"set": {"value": value}}))),
            OperationKind::Add { .. } => (Method::PATCH, "", Some(json!({"increment": {"count": 1}}))),
            OperationKind::RegisterRead { .. } => (Method::GET, "?level=linearizable", None),
            OperationKind::RoamRead { .. } => (Method::GET, "?level=session", None),
        };
        let is_patch = method == Method::PATCH;
        let timeout = if matches!(plan.kind, OperationKind::RoamRead { .. }) {
            SESSION_READ_TIMEOUT
        } else {
            LOAD_REQUEST_TIMEOUT
        };
        let mut request = api_request(method, format!("{path}{query}"), &self.settings.token).within(timeout);
        if let Some(body) = body {
            let home = &self.settings.regions[plan.home];
            request = request.json(&body).header("idempotency-key", format!("{}-{home}-{}", self.run, plan.number));
        }
        if is_patch {
            request = request.header("if-match", "*");
        }
        match &plan.consistency_token {
            Some(consistency_token) => request.header("holdfast-session", consistency_token),
            None => request,
        }
    }
}
