//! Commits changes of secrets.

use crate::service::TopologyService;
use api::{ApiResult, Problem};
use machine::control::secrets::{SecretChange, SecretCommand};
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;

pub(super) const RESOURCE: &str = "trust";

pub(super) async fn submit_secret_change(
    service: &TopologyService,
    change: SecretChange,
    effects: Vec<String>,
    draft: AuditDraft,
) -> ApiResult<()> {
    let command = ControlCommand::Secrets { secret_command: Box::new(SecretCommand { change, effects }), draft };
    match service.node.submit_control(&command).await? {
        ControlOutcome::Done => Ok(()),
        ControlOutcome::Invalid(reason) => Err(Problem::conflict(reason)),
        _ => Err(Problem::conflict("another change came first: try again")),
    }
}
