//! Applies later revocations to a restored control plane.
//!
//! Invariant: a restore does not give back an account, a credential or a role that the last backup shows as revoked.

use super::state::ControlState;
use super::{access, user};
use crate::view::StateView;
use identity::access::{AccessGrant, WorkflowStage};
use identity::{Account, Grant, Profile};

/// Removes from a restored control plane the rights that are revoked in the last backup. Nobody gains a role that was
/// given later.
pub(super) fn carry_over(control: &mut ControlState, view: &mut StateView, latest: &ControlState) {
    for (id, restored) in control.users.clone() {
        let Some(newest) = latest.users.get(&id).filter(|newest| newest.login == restored.login) else { continue };
        let grants = restored.grants.iter().flat_map(|grant| remaining_grants(grant, newest, latest)).collect();
        // A credential is revoked by replacing it, so the last ones count.
        let account = Account { grants, disabled: restored.disabled || newest.disabled, ..Account::clone(newest) };
        if account != *restored {
            user::put(control, view, account);
        }
        let before = control.profile(id);
        let mut profile = Profile::clone(&latest.profile(id));
        profile.superior = before.superior;
        if let Some((service_account, restored_account)) =
            profile.service_account.as_mut().zip(before.service_account.as_ref())
        {
            service_account.owner = restored_account.owner;
        }
        if profile.version != before.version {
            user::put_profile(control, view, id, profile);
        }
    }
    for (id, restored) in control.access.grants.clone() {
        let newest = latest.access.grants.get(&id).filter(|newest| newest.request == restored.request);
        if let Some(newest) =
            newest.filter(|newest| matches!(newest.stage, WorkflowStage::Revoked(_) | WorkflowStage::Suspended(_)))
        {
            access::put(control, view, AccessGrant::clone(newest));
        }
    }
}

/// Returns the parts of a grant that the account still had in the last backup.
fn remaining_grants(grant: &Grant, newest: &Account, latest: &ControlState) -> Vec<Grant> {
    // A grant of a group that has replaced a direct role took nothing away.
    let granted = latest
        .access
        .for_user(newest.id)
        .filter(|access| matches!(access.stage, WorkflowStage::Granted(_)) && latest.was_grants_safeguard_enabled());
    let is_replaced = granted
        .flat_map(|access| latest.access.signed_roles(access))
        .any(|role| role.effective_grant().includes(grant));
    if is_replaced || newest.grants.iter().any(|held| held.includes(grant)) {
        return vec![grant.clone()];
    }
    let intersect = |held: &Grant| {
        // A swap has moved the grant to a restored table, and taken nothing away.
        let mut held = held.clone();
        for (table, fields) in grant.tables.iter().flatten() {
            if let Some(held_tables) =
                held.tables.as_mut().filter(|_| latest.former_names.contains_key(&(newest.tenant, *table)))
                && latest.related_tables(newest.tenant, *table).iter().any(|other| held_tables.contains_key(other))
            {
                held_tables.entry(*table).or_insert_with(|| fields.clone());
            }
        }
        grant.intersection(&held)
    };
    newest.grants.iter().filter_map(intersect).collect()
}
