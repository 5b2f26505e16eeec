//! Service accounts whose owner is disabled or has left. They need a new owner and a new secret.

use super::state::Control;
use crate::draft::AuditDraft;
use crate::keys;
use crate::view::View;
use identity::service_account::ServiceAccountSecret;
use identity::{Account, Profile};
use model::SessionId;
use model::codec::encode;

/// Returns an audit draft for each service account that loses its owner if `account` is stored.
pub(super) fn drafts(control: &Control, account: &Account, cause: &AuditDraft) -> Vec<AuditDraft> {
    if !account.disabled || control.users.get(&account.id).is_none_or(|known| known.disabled) {
        return Vec::new();
    }
    let is_owned = |profile: &Profile| profile.program.as_ref().is_some_and(|program| program.owner == account.id);
    let owned = control.profiles.iter().filter(|(_, profile)| is_owned(profile));
    let draft = |orphan: &Account| AuditDraft {
        action: audit::Action::ProgramOrphaned,
        tenant: control.tenants.get(&orphan.tenant).map(|tenant| tenant.name.clone()),
        resource: Some(format!("programs/{}", orphan.login)),
        values: None,
        ..cause.clone()
    };
    owned.filter_map(|(id, _)| control.users.get(id)).filter(|one| !one.disabled).map(|one| draft(one)).collect()
}

/// Remembers the secrets of an orphan that is about to get a new owner, since the former one may know them.
pub(super) fn note_exposed(control: &mut Control, view: &mut View, account: &Account, next: &Profile) {
    let known = control.profile(account.id);
    let Some((old, new)) = known.program.as_ref().zip(next.program.as_ref()) else { return };
    if old.owner != new.owner && control.is_orphaned(account.id) {
        let secrets: Vec<SessionId> = old.secrets.iter().map(ServiceAccountSecret::session).collect();
        let key = [b"h".as_slice(), &account.id.get().to_be_bytes()].concat();
        view.put(keys::DATA, key, encode(&(account.id, &secrets)));
        control.access.exposed.insert(account.id, secrets);
    }
}
