//! Commits changes of registers, each with its old and new values in the audit log.

use super::Registers;
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use model::TenantId;
use model::register::{Register, RegisterChange};
use replica::control::ExpectedTag;
use serde_json::{Value, json};

/// The size limit of the old and new values of one command.
const VALUES_BYTES_MAX: usize = 4 * 1024 * 1024;

impl Registers {
    /// Makes all changes in the caller's tenant, or none. It checks neither permissions nor contents.
    pub async fn apply_changes(&self, requester: &Requester, changes: Vec<RegisterChange>) -> ApiResult<()> {
        self.apply_changes_in(requester, requester.session.tenant(), changes, None).await
    }

    pub(super) async fn apply_changes_in(
        &self,
        requester: &Requester,
        tenant: TenantId,
        changes: Vec<RegisterChange>,
        expected: Option<ExpectedTag>,
    ) -> ApiResult<()> {
        let Some(first) = changes.first() else { return Ok(()) };
        let action = match first {
            RegisterChange::Put(_) => audit::Action::RegisterPut,
            RegisterChange::Close(_) => audit::Action::RegisterClose,
            RegisterChange::Attest(..) => audit::Action::RegisterAttest,
            RegisterChange::Acknowledge(..) => audit::Action::RegisterAcknowledge,
        };
        for change in &changes {
            if let RegisterChange::Put(content) = change {
                crate::continuity::check_entry(&self.node, content)?;
            }
        }
        let (kind, id) = first.key();
        let is_single_entry = changes.iter().all(|change| change.key() == (kind, id));
        let resource = if is_single_entry { format!("registers/{kind}/{id}") } else { format!("registers/{kind}") };
        let (old, new) = audit_values(self.node.control().register(tenant), &changes);
        if old.len() + new.len() > VALUES_BYTES_MAX {
            return Err(Problem::invalid("body", "these changes are too large for one request: split them"));
        }
        let draft = AuditDraft {
            tenant: self.node.tenant_name(tenant),
            resource: Some(resource),
            values: Some((Some(old), Some(new))),
            ..self.node.caller_draft(requester, action)
        };
        let command = ControlCommand::Register { tenant, changes, draft: draft.clone() };
        self.node.execute_control_if_match(expected, (command, draft), "entry").await.map(drop)
    }
}

/// Returns the old and the new values as JSON. Those of several changes are listed in the member `changes`.
fn audit_values(register: &Register, changes: &[RegisterChange]) -> (String, String) {
    let describe = |change: &RegisterChange| {
        let (kind, id) = change.key();
        let stored = register.get(kind, id).map(|entry| &entry.content);
        match change {
            RegisterChange::Put(content) => (json!(stored), json!(content)),
            RegisterChange::Close(_) => (json!(stored), json!({"kind": kind, "id": id, "is_closed": true})),
            RegisterChange::Attest(_, evidence) => (Value::Null, json!({"kind": kind, "id": id, "evidence": evidence})),
            RegisterChange::Acknowledge(_, version, _) => {
                (Value::Null, json!({"kind": kind, "id": id, "acknowledged_version": version}))
            }
        }
    };
    let (old, new): (Vec<Value>, Vec<Value>) = changes.iter().map(describe).unzip();
    let to_json = |values: &[Value]| match values {
        [single] => single.to_string(),
        several => json!({"changes": several}).to_string(),
    };
    (to_json(&old), to_json(&new))
}
