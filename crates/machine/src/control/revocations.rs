//! Applies later revocations to a restored control plane.
//!
//! Invariant: a restore does not give back an account, a credential or a role that the last backup shows as revoked.

use super::state::Control;
use super::{access, user};
use crate::view::View;
use identity::access::{AccessGrant, WorkflowStage};
use identity::{Account, Grant, Profile};

/// Narrows a restored control plane by that of the last backup. Nobody gains a role that was given later.
pub(super) fn carry(control: &mut Control, view: &mut View, latest: &Control) {
    for (id, then) in control.users.clone() {
        let Some(last) = latest.users.get(&id).filter(|last| last.login == then.login) else { continue };
        let grants = then.grants.iter().flat_map(|grant| remaining(grant, last, latest)).collect();
        // A credential is revoked by replacing it, so the last ones count.
        let account = Account { grants, disabled: then.disabled || last.disabled, ..Account::clone(last) };
        if account != *then {
            user::put(control, view, account);
        }
        let before = control.profile(id);
        let mut profile = Profile::clone(&latest.profile(id));
        profile.superior = before.superior;
        if let Some((program, earlier)) = profile.service_account.as_mut().zip(before.service_account.as_ref()) {
            program.owner = earlier.owner;
        }
        if profile.version != before.version {
            user::put_profile(control, view, id, profile);
        }
    }
    for (id, then) in control.access.accesses.clone() {
        let last = latest.access.accesses.get(&id).filter(|last| last.request == then.request);
        if let Some(last) =
            last.filter(|last| matches!(last.stage, WorkflowStage::Revoked(_) | WorkflowStage::Suspended(_)))
        {
            access::put(control, view, AccessGrant::clone(last));
        }
    }
}

/// Returns the parts of a grant that the account still had in the last backup.
fn remaining(grant: &Grant, last: &Account, latest: &Control) -> Vec<Grant> {
    // A grant of a group that has replaced a direct role took nothing away.
    let granted = latest
        .access
        .of(last.id)
        .filter(|one| matches!(one.stage, WorkflowStage::Granted(_)) && latest.has_had_grants());
    let is_replaced =
        granted.flat_map(|one| latest.access.signed_roles(one)).any(|role| role.effective_grant().includes(grant));
    if is_replaced || last.grants.iter().any(|held| held.includes(grant)) {
        return vec![grant.clone()];
    }
    let common = |held: &Grant| {
        // A swap has moved the grant to a restored table, and taken nothing away.
        let mut held = held.clone();
        for (table, fields) in grant.tables.iter().flatten() {
            if let Some(kept) =
                held.tables.as_mut().filter(|_| latest.former_names.contains_key(&(last.tenant, *table)))
                && latest.relatives(last.tenant, *table).iter().any(|other| kept.contains_key(other))
            {
                kept.entry(*table).or_insert_with(|| fields.clone());
            }
        }
        grant.intersection(&held)
    };
    last.grants.iter().filter_map(common).collect()
}
