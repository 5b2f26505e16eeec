//! Audit log entries for granted and revoked roles, so that changes of privileges are always visible.

use crate::draft::AuditDraft;
use identity::Account;
use std::collections::BTreeSet;

/// Returns an audit draft for all roles that an account gained, and one for all that it lost. They are recorded in
/// addition to the draft of the change itself.
pub(crate) fn role_change_drafts(before: Option<&Account>, after: &Account, operation: &AuditDraft) -> Vec<AuditDraft> {
    let roles = |account: &Account| account.grants.iter().map(|grant| grant.role.name()).collect::<BTreeSet<_>>();
    let old = before.map(roles).unwrap_or_default();
    let new = roles(after);
    let draft = |action, fields| AuditDraft { action, fields, values: None, ..operation.clone() };
    let difference =
        |from: &BTreeSet<&str>, without: &BTreeSet<&str>| from.difference(without).map(|&name| name.into()).collect();
    [(audit::Action::RoleGrant, difference(&new, &old)), (audit::Action::RoleRevoke, difference(&old, &new))]
        .into_iter()
        .filter(|(_, fields): &(_, Vec<String>)| !fields.is_empty())
        .map(|(action, fields)| draft(action, fields))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::account;
    use identity::Role;

    #[test]
    fn role_change_audit_lists_only_gained_and_lost_roles() {
        let operation = AuditDraft { resource: Some("users/ann".into()), ..AuditDraft::new(audit::Action::UserCreate) };
        let audited = |before: Option<&Account>, after: &Account| {
            let drafts = role_change_drafts(before, after, &operation);
            assert!(drafts.iter().all(|draft| draft.resource == operation.resource && draft.values.is_none()));
            drafts.into_iter().map(|draft| (draft.action, draft.fields.join(","))).collect::<Vec<_>>()
        };
        let expected = |action, fields: &str| (action, fields.to_owned());
        let reader = account(&[Role::Reader]);
        let both = account(&[Role::Soc, Role::Reader]);
        assert_eq!(audited(None, &both), [expected(audit::Action::RoleGrant, "reader,soc")]);
        assert_eq!(audited(Some(&reader), &both), [expected(audit::Action::RoleGrant, "soc")]);
        assert_eq!(
            audited(Some(&both), &account(&[Role::Agent])),
            [expected(audit::Action::RoleGrant, "agent"), expected(audit::Action::RoleRevoke, "reader,soc")]
        );
        assert_eq!(audited(Some(&both), &both), []);
    }
}
