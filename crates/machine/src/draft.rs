//! Audit drafts: a request handler fills one in, and the state machine appends it to the audit log at commit.

pub(crate) mod grant;

use model::{NodeId, SessionId};
use serde::{Deserialize, Serialize};

/// The draft of an audit log entry: an operation and its actor. Becomes an [`audit::AuditEvent`] when it is applied.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AuditDraft {
    /// The action. Its name is encoded, so that entries keep their meaning when the catalogue changes.
    pub action: audit::Action,
    /// The reason for a refusal; `None` if the operation succeeded.
    pub refused: Option<String>,
    pub tenant: Option<String>,
    pub user: Option<String>,
    pub session: Option<SessionId>,
    /// The address of the client's connection.
    pub address: Option<String>,
    /// The name of the affected resource.
    pub resource: Option<String>,
    /// The names of the fields that were read or written.
    pub fields: Vec<String>,
    pub request_id: Option<String>,
    /// The node that received the request.
    pub node: NodeId,
    /// The old and new values, as JSON text.
    pub values: Option<(Option<String>, Option<String>)>,
}

impl AuditDraft {
    /// Creates the draft of a successful action, without any details.
    pub const fn new(action: audit::Action) -> Self {
        Self {
            action,
            refused: None,
            tenant: None,
            user: None,
            session: None,
            address: None,
            resource: None,
            fields: Vec::new(),
            request_id: None,
            node: NodeId::new(0),
            values: None,
        }
    }
}

impl AuditDraft {
    /// Returns the draft of a truncation, with the first entry that is left.
    #[must_use]
    pub fn with_first_entry(self, first: u64) -> Self {
        let new = serde_json::json!({ "first": first }).to_string();
        Self { values: Some((None, Some(new))), ..self }
    }
}

#[cfg(test)]
mod tests {
    use audit::Action;
    use model::codec::{decode, encode};

    #[test]
    fn unknown_audit_action_round_trips_by_name() {
        for name in ["record.put", "view", "of.another.version", Action::OF_EACH_RECORD.as_str()] {
            let bytes = encode(&(name, "the next field"));
            let (action, next): (Action, String) = decode(&bytes).unwrap();
            assert_eq!((action.as_str(), next.as_str()), (name, "the next field"));
            assert_eq!(encode(&(action, next)), bytes);
        }
    }
}
