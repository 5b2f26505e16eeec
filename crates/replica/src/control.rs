//! Requests that change the control plane: tenants, tables and accounts.

use crate::node::Node;
use crate::problems::control_submit_problem;
use api::ApiResult;
use api::headers::ConditionalHeaders;
use api::problem::Problem;
use machine::compat::since;
use machine::control::etag::TaggedObject;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;

/// The reason for refusing something that nodes of an earlier release cannot apply.
pub const UPGRADE_REQUIRED: &str = "this requires all nodes of the cluster to be upgraded";

/// The tag that an object had when the conditions of a request were checked.
pub struct ExpectedTag {
    object: TaggedObject,
    tag: Option<String>,
}

fn check_outcome(outcome: ControlOutcome, object_kind: &'static str) -> ApiResult<ControlOutcome> {
    match outcome {
        ControlOutcome::Exists => Err(Problem::conflict(format!("a {object_kind} with this name already exists"))),
        ControlOutcome::Missing => Err(Problem::not_found("tenant")),
        ControlOutcome::Invalid(reason) => Err(Problem::invalid(object_kind, reason)),
        other => Ok(other),
    }
}

impl Node {
    /// Returns the mail addresses of those accounts that have one.
    pub fn email_addresses(&self, logins: &[String]) -> Vec<String> {
        let control = self.control();
        logins.iter().filter_map(|login| control.profile(control.user(login)?.id).email.clone()).collect()
    }

    /// Proposes a person's control command, and converts the refusals of strict mode to problems.
    pub async fn submit_control(&self, command: &ControlCommand) -> ApiResult<ControlOutcome> {
        match self.propose_control(command).await.map_err(control_submit_problem)? {
            ControlOutcome::Forbidden(reason) => Err(Problem::forbidden(reason)),
            ControlOutcome::Proposed(proposal) => Err(Problem::ApprovalRequired { proposal: proposal.id }),
            outcome => Ok(outcome),
        }
    }

    /// Checks a request's conditions against an object. Returns the tag that the object must still have when the
    /// change is applied, if there are conditions.
    pub async fn expect_tag(
        &self,
        conditions: &ConditionalHeaders,
        object: TaggedObject,
    ) -> ApiResult<Option<ExpectedTag>> {
        self.confirm_control_if_conditional(conditions).await?;
        let control = self.control();
        let tag = control.etag(&object);
        conditions.require(tag.as_deref())?;
        let is_conditional = conditions.has_condition() && control.feature_version >= since::MATCHED_TAGS;
        Ok(is_conditional.then_some(ExpectedTag { object, tag }))
    }

    /// Like [`Node::execute_control`], but fails with `412` if the object has lost the expected tag. `draft` records that.
    pub async fn execute_control_if_match(
        &self,
        expected: Option<ExpectedTag>,
        (command, draft): (ControlCommand, AuditDraft),
        object_kind: &'static str,
    ) -> ApiResult<ControlOutcome> {
        let Some(ExpectedTag { object, tag }) = expected else {
            return self.execute_control(&command, object_kind).await;
        };
        match self.submit_control(&ControlCommand::IfMatch { object, tag, command: Box::new(command), draft }).await? {
            ControlOutcome::Exists => Err(Problem::PreconditionFailed { operation: None }),
            outcome => check_outcome(outcome, object_kind),
        }
    }

    /// Like [`Node::submit_control`], and converts the other refusals too. `object_kind` names the object that the command creates.
    pub async fn execute_control(
        &self,
        command: &ControlCommand,
        object_kind: &'static str,
    ) -> ApiResult<ControlOutcome> {
        check_outcome(self.submit_control(command).await?, object_kind)
    }
}
