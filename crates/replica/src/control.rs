//! Requests that change the control plane: tenants, tables and accounts.

use crate::node::Node;
use crate::problems::{failed_in_control, internal};
use api::ApiResult;
use api::problem::Problem;
use machine::compat::since;
use machine::control::{ControlCommand, ControlOutcome};

/// The reason for refusing something that nodes of an earlier release cannot apply.
pub const OLD_NODES: &str = "this requires all nodes of the cluster to be upgraded";

impl Node {
    /// Returns the mail addresses of those accounts that have one.
    pub fn email_addresses(&self, logins: &[String]) -> Vec<String> {
        let control = self.control();
        logins.iter().filter_map(|login| control.profile(control.user(login)?.id).email.clone()).collect()
    }

    /// Proposes a person's control command, and converts the refusals of strict mode to problems.
    pub async fn submit(&self, command: &ControlCommand) -> ApiResult<ControlOutcome> {
        match self.propose_control(command).await.map_err(failed_in_control)? {
            ControlOutcome::Forbidden(reason) => Err(Problem::forbidden(reason)),
            ControlOutcome::Proposed(proposal) => Err(Problem::ApprovalRequired { proposal: proposal.id }),
            outcome => Ok(outcome),
        }
    }

    /// Like [`Node::submit`], and converts the other refusals too. `what` names the object that the command creates.
    pub async fn command(&self, command: &ControlCommand, what: &'static str) -> ApiResult<ControlOutcome> {
        match self.submit(command).await? {
            ControlOutcome::Exists => Err(Problem::conflict(format!("a {what} with this name already exists"))),
            ControlOutcome::Missing => Err(Problem::not_found("tenant")),
            ControlOutcome::Invalid(reason) => Err(Problem::invalid(what, reason)),
            done => Ok(done),
        }
    }

    /// Refuses a command that older nodes in the cluster could not apply.
    pub fn require_upgraded(&self) -> ApiResult<()> {
        let edition = self.control.machine.edition();
        let edition = edition.map_err(|error| internal("the control plane cannot be read", &error))?;
        if edition >= since::MANAGEMENT { Ok(()) } else { Err(Problem::conflict(OLD_NODES)) }
    }
}
